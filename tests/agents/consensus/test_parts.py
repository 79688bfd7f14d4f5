"""What a question shows is true, as of its time, the same in bulk, and hidden by the mask."""

import re
from random import Random
from statistics import fmean
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.settings import new_desk
from quorum.agents.step import on_market_data, step
from quorum.connectors.models.mask import as_shown
from quorum.connectors.models.prompts import render
from quorum.market.frame import Frame
from quorum.replay.warm_up_events import WarmUpBuilder, bar_tables
from quorum.research.experiments.model_answers import question_settings
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode, encode, encode_lines
from quorum.schemas.errors import BookError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import BarClosed, SeriesPublished
from quorum.schemas.events.parts import CandlesPart, ValuePart
from quorum.schemas.events.verdicts import InstructionPart, PricePart, QuestionAsked
from tests.support.agents.answers import filled, verdict
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, make_input, quote, trade
from tests.support.agents.scene import Scene, all_of, only

MORE = (
    '{{default}}\n{{sma(30)}} {{obv()}} {{sma(2).every("1h").of("ETH")}}\n{{candles:3,5m,ETH}}\n{{account}}\n{{votes}}'
)


def prompted(question: str = MORE, *, mask: bool = False, **sections: Any) -> Book:
    prompt = {"name": "p", "version": 1, "text": f"Vote.\n---\n{question}"}
    return make_book((BTC, ETH), analysts={"prompt": prompt, "mask": mask}, **sections)


def market(minutes: int, scale: float = 1.0, start: int = 0) -> list[BarClosed]:
    random = Random(1)
    bars = []
    for minute in range(1, minutes + 1):
        for key, level in (BTC, 7000 * scale), (ETH, 300 / scale):
            low, first, close, high = sorted(level * random.uniform(1, 1.004) for _ in range(4))
            bars.append(bar(start + minute, close, high, low, key, open=first, volume=scale * random.uniform(1, 9)))
    return bars


def ask(scene: Scene, minute: int) -> QuestionAsked:
    asked = all_of(QuestionAsked, scene.send(clock(minute)))[0]
    assert decode(encode(asked)) == asked
    return asked


def after(book: Book, *events: Event) -> Scene:
    scene = Scene(book)
    scene.record(clock(0), *events)
    return scene


def parts[P](kind: type[P], asked: QuestionAsked) -> list[P]:
    return [part for part in asked.prompt if isinstance(part, kind)]


def test_candles_and_indicators_are_those_of_the_bars() -> None:
    bars = market(135)
    asked = ask(after(prompted(), *bars), 135)
    own = bars[::2]
    hours, minutes, other = parts(CandlesPart, asked)
    hourly = (own[:60], own[60:120], own[120:])
    assert (minutes.close, minutes.cites) == (tuple(each.close for each in own[-20:]), own[-1].id)
    assert hours.open == tuple(each[0].open for each in hourly)
    assert hours.high == tuple(max(one.high for one in each) for each in hourly)
    assert hours.volume == pytest.approx([sum(one.volume for one in each) for each in hourly])
    assert (hours.is_forming, other.is_forming, other.close[-1], other.cites) == (
        True,
        False,
        bars[-1].close,
        bars[-1].id,
    )
    average, _, longer = parts(ValuePart, asked)
    assert average.value == pytest.approx(fmean(each.close for each in own[-30:]))
    assert longer.value == pytest.approx((bars[119].close + bars[239].close) / 2)


def test_bulk_equals_single_across_a_restart() -> None:
    random = Random(2)
    ticks = [trade(n / 3, random.uniform(99, 100), n, random.choice((BTC, ETH)), size=n / 7) for n in range(1, 400)]
    single = new_desk(prompted())
    bulk = new_desk(prompted())
    for n, tick in enumerate(ticks):
        step(single, tick)
        if n == 200:
            saved = single.snapshot()
            single = new_desk(prompted())
            single.restore(saved)
    for row in Frame.of_events(ticks, (BTC, ETH)).rows(0, len(ticks)):
        on_market_data(bulk, row)
    assert bulk.voting == single.voting


@pytest.mark.parametrize("early", [0, 6])
def test_history_gives_the_candles_that_running_would_have(early: int) -> None:
    book = prompted()
    bars = market(135)
    frames = [Frame.of_events(bars[:260], (BTC, ETH))]
    given = WarmUpBuilder(book).events(bar_tables(frames, book, 60), lambda: frames, at(130 + early / 3), "ann")
    live = bars[258:]  # the feed repeats a bar, and may be ahead of the history
    warmed = ask(after(book, *live[:early], *given, *live[early:]), 135)
    ran = ask(after(book, *bars), 135)
    assert (parts(CandlesPart, warmed), parts(ValuePart, warmed)) == (parts(CandlesPart, ran), parts(ValuePart, ran))


def test_a_split_is_no_crash() -> None:
    split = make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=4.0)
    hours, minutes = parts(CandlesPart, ask(after(prompted(), bar(1, 400.0), split, bar(2, 101.0)), 15))
    assert (minutes.close, minutes.volume, hours.high) == ((100.0, 101.0), (4.0, 1.0), (101.0,))


def traded(scale: float = 1.0, start: int = 0, *, mask: bool = False) -> QuestionAsked:
    """Return a question after two models have bought, and the third would have sold."""
    bars = market(150, scale, start)
    scene = after(prompted(mask=mask, cash=str(100_000 * scale)), *bars[:60])
    votes = map(verdict, ask(scene, start + 30).requests(), ("BUY", "BUY", "SELL"))
    order = only(OrderRequested, scene.send(*votes))
    scene.record(filled(order, str(7000 * scale)), *bars[60:180], clock(start + 90), *bars[180:])
    return ask(scene, start + 150)


def test_a_model_sees_the_position_and_only_its_own_votes() -> None:
    first, _, third = (render(each).user for each in traded().requests())
    assert re.search(r"Position: long [\d.]+ from 7000, \+0\.\d\d % before costs", first)
    assert "Costs: 0.2 % to enter and leave" in first
    [buy], [sell] = (re.findall(r"2 h ago, (\w+) with confidence 1.00: (\w+)", each) for each in (first, third))
    assert (buy[0], sell[0], {buy[1], sell[1]}) == ("BUY", "SELL", {"right", "wrong"})


def test_masked_questions_are_equal_at_any_price_volume_capital_and_date() -> None:
    one, other = (as_shown(each.requests()[0]) for each in (traded(mask=True), traded(4.0, 14_400, mask=True)))
    assert one.prompt == other.prompt
    assert "unknown" not in render(one).user
    assert not re.search("BTC|ETH|USD", render(one).user)
    assert b"USDT" not in encode_lines(one.prompt)


def test_a_revision_counts_only_if_it_is_of_the_latest_number() -> None:
    def published(minute: int, about: int, value: float) -> Event:
        return replace(make_input(SeriesPublished, minute, BTC, name="pe", reading=value), occurred_at=at(about))

    numbers = published(2, 2, 30.0), published(3, 2, 31.0), published(4, 1, 9.0)
    scene = after(prompted('P/E {{series("pe")}}\n{{texts}}'), *numbers, bar(15, 100.0))
    assert render(ask(scene, 15)).user.startswith("P/E 31 (published 12 min ago)")


def test_a_question_shows_the_last_quote() -> None:
    book = prompted('Spread {{series("quote.spread_bps")}}\n{{texts}}')
    scene = after(book, quote(12, 98.0, 102.0, 1), quote(13, 99.0, 101.0, 2), bar(15, 100.0))
    assert render(ask(scene, 15)).user.startswith("Spread 200 (published 2 min ago)")


def test_built_in_voters_pay_for_none_of_it() -> None:
    scene = after(make_book(), bar(1, 100.0))
    assert list(map(type, ask(scene, 15).prompt)) == [InstructionPart, PricePart]
    assert not scene.desk.voting.candles


@pytest.mark.parametrize(
    "change", [{"venue": {"taker_bps": 3}}, {"strategy": {"bias_ttl_min": 90}}, {"strategy": {"rule": "ema_cross"}}]
)
@pytest.mark.parametrize(("question", "distinct"), [("{{default}}\n{{rule}}", 2), ("{{candles}}\n{{texts}}", 1)])
def test_a_setting_makes_new_questions_only_if_it_is_shown(
    change: dict[str, Any], question: str, distinct: int
) -> None:
    books = prompted(question), prompted(question, **change)
    assert len({ask(after(book, bar(1, 100.0)), 15).prompt_sha256 for book in books}) == distinct
    assert len(set(map(question_settings, books))) == distinct


@pytest.mark.parametrize(("parameters", "side"), [({}, "long"), ({"slow.period": 9}, "undecided")])
def test_the_books_averages_stand_in_only_for_a_rule_that_trades_them(parameters: dict[str, int], side: str) -> None:
    strategy = {"rule": "ema_cross", "with": parameters}
    book = prompted("{{default}}\n{{rule}}", strategy=strategy, features={"ema_fast": 2, "ema_slow": 4})
    scene = after(book, *(bar(minute, 100.0 + minute) for minute in range(1, 6)))
    assert f"rule: {side}." in render(ask(scene, 15)).user
    assert book.questions_follow_rule == bool(parameters)


@pytest.mark.parametrize(
    ("slot", "reason"),
    [
        ("__import__('os')", "there is no indicator `__import__`"),
        ("rsi(14).definition.function()", "not callable"),
        ("rsi.function(14)", "it is no indicator"),
        ("sma('x' * 99999999999)", "it is no indicator"),
        ("sma(9 ** 9 ** 9)", "it is no indicator"),
        ("macd()", "single numbers"),
        ("sma(3000)", "more than 2,000 bars"),
        ("close / close.of('ETH')", "must come last"),
        ("close / series('eps')", "a series stands alone"),
        ("series('eps')", "cannot be masked"),
        ("candles:5,90s", "cannot be built"),
        ("candles:5,1h,SPY", "must name one of the book's instruments"),
        ("candles:101", "a count up to 100"),
    ],
)
def test_refuses_a_slot_that_cannot_be_filled(slot: str, reason: str) -> None:
    with pytest.raises(BookError, match=re.escape(reason)):
        new_desk(prompted("{{default}} {{" + slot + "}}", mask=True))
