"""Stocks are asked about before their open, and the vote trades at that open."""

from datetime import UTC, datetime
from typing import Any

import pytest

from quorum.agents.consensus.schedule import next_question_at
from quorum.connectors.models.prompts import render
from quorum.connectors.voters.portfolio import PerInstrument
from quorum.connectors.voters.protocol import Answer, Opinion, computed
from quorum.market.calendar import calendars
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.events.parts import FigurePart
from quorum.schemas.events.verdicts import QuestionAsked, TextPart, VerdictRequested
from tests.support.agents.builders import at, bar, clock, news
from tests.support.agents.scene import Scene, all_of, only
from tests.support.settings.idle import dropping_idle
from tests.support.simulation.harness import Observer

ACME = "ACME@us"
SONY = "SONY@jp"
COIN = "COIN@x"
HOURS: dict[str, dict[str, Any]] = {
    "us": {"zone": "America/New_York", "sessions": ["09:30-16:00"], "holidays": ["2024-03-29"]},
    "jp": {"zone": "Asia/Tokyo", "sessions": ["09:00-11:30", "12:30-15:00"]},
    "fx": {"zone": "America/New_York", "sessions": ["17:00-17:00"]},
}
CLOSES = {ACME: "20:00", SONY: "06:00", COIN: "00:00"}
DAYS = ("03-26", "03-27", "03-28", "04-01", "04-02")
PROMPT = {"name": "p", "version": 1, "text": "Vote."}


def ns(time: str, year: int = 2024) -> int:
    return int(datetime.fromisoformat(f"{year}-{time}").replace(tzinfo=UTC).timestamp()) * NS_PER_S


def minute(time: str) -> int:
    return (ns(time) - at(0)) // NS_PER_MIN


def book_of(*names: str, bar_s: int = 86_400, **sections: Any) -> Book:
    listed = [{"id": x, "name": "Roadrunner Corp.", "calendar": "" if x == COIN else x[-2:]} for x in names or [ACME]]
    hours = {x["calendar"]: HOURS[x["calendar"]] for x in listed if x["calendar"]}
    usual = {
        "name": "book",
        "instruments": listed,
        "calendars": {name: {"days": ["mon", "tue", "wed", "thu", "fri"], **each} for name, each in hours.items()},
        "features": {"bar_s": bar_s, "ema_fast": 2, "ema_slow": 3, "atr": 2, "rsi": 2},
        "strategy": {"rule": "none"},
        "models": {"one": {"kind": "trend", "latency_ms": 590_000}},
        "analysts": {"models": ["one"], "prompt": PROMPT, **sections.pop("analysts", {})},
        "consensus": {"agree": 1},
        "risk": {"order_pct": 10},
        "venue": {"slippage_bps": 0},
    }
    return parse_book(dropping_idle(usual | sections, "risk.order_pct"))


def bars_of(book: Book) -> list[Event]:
    """Return daily bars that open at 100, 102, 104, 106 and 108, and close 1 higher."""
    bars: list[Event] = [
        bar(minute(f"{day} {CLOSES[x.id]}"), low + 1, low=low, key=x.id, open=low, interval_s=86_400)
        for day, low in zip(DAYS, (100.0, 102.0, 104.0, 106.0, 108.0), strict=True)
        for x in book.instruments
    ]
    return sorted(bars, key=lambda each: each.observed_at)


class Reader:
    """Sells on a recall, and buys on other news."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        text = "".join(part.text for part in request.prompt if isinstance(part, TextPart))
        said = Opinion(action="SELL" if "recall" in text else "BUY" if text else "HOLD", confidence=0.9, reasoning="")
        return computed(said)


def replayed(book: Book, *inputs: Event) -> list[Event]:
    log = Observer(0)
    frame = Frame.of_events(bars_of(book), tuple(each.id for each in book.instruments))
    gateway = ReplayGateway(book, RecordedVerdicts(), {"one": PerInstrument(Reader())})
    Backtest(book, Data([frame], inputs), gateway, sink=log).complete()
    return log.events


def headline(time: str, title: str = "Roadrunner lifts its forecast") -> Event:
    return news(minute(time), title, key="ACME")


@pytest.mark.parametrize(
    ("name", "settings", "times"),
    [
        (ACME, {}, "03-07 21:00, 03-08 14:15, 03-11 13:15"),  # the clocks change
        (ACME, {}, "03-28 00:00, 03-28 13:15, 04-01 13:15"),  # Good Friday
        (ACME, {"analysts": {"deadline_s": 3600}}, "03-28 00:00, 03-28 12:25"),
        (ACME, {"analysts": {"every_min": 10_080}}, "03-20 00:00, 03-25 13:15, 04-01 13:15"),
        (ACME, {"execution": {"at": "same_close"}}, "03-28 00:00, 03-28 20:00, 04-01 20:00"),
        (ACME, {"bar_s": 3600}, "03-28 18:30, 03-28 19:00, 04-01 13:15, 04-01 14:00"),
        (SONY, {}, "03-28 01:00, 03-28 23:45, 03-31 23:45"),
        (SONY, {"bar_s": 3600}, "03-28 01:00, 03-28 02:00, 03-28 03:15, 03-28 04:00"),
        ("EUR/USD@fx", {}, "03-28 01:00, 03-28 21:00, 03-31 20:45"),
        (COIN, {}, "03-29 01:00, 03-30 00:00, 03-31 00:00"),
    ],
)
def test_schedule(name: str, settings: dict[str, Any], times: str) -> None:
    book = book_of(name, **settings)
    expected = [*map(ns, times.split(", "))]
    assert [next_question_at(book, calendars(book)[0], each + 1) for each in expected[:-1]] == expected[1:]


def test_the_deadline_follows_the_bar() -> None:
    assert [book_of(bar_s=each).analysts.deadline_s for each in (60, 3600, 86_400)] == [30, 360, 600]


@pytest.mark.parametrize("time", ["03-28 13:20", "03-30 12:00", "04-01 13:14"])
@pytest.mark.parametrize("more", [{}, {"strategy": {"rule": "portfolio_vote"}}])
def test_a_slow_vote_on_news_gets_the_next_open(time: str, more: dict[str, Any]) -> None:
    log = replayed(book_of(**more), headline(time))
    quoting = [x for x in all_of(QuestionAsked, log) if any(type(part) is TextPart for part in x.prompt)]
    assert [each.observed_at for each in quoting] == [ns("04-01 13:15")]
    assert float(all_of(OrderFilled, log)[0].price) == 106


@pytest.mark.parametrize("mode", ["advisory", "consensus"])
@pytest.mark.parametrize("execution", [{}, {"at": "open"}])
def test_a_signal_at_the_close_waits_for_the_vote(mode: str, execution: dict[str, str]) -> None:
    book = book_of(strategy={"rule": "ema_cross", "mode": mode}, execution=execution)
    log = replayed(book, headline("04-01 11:00"))
    assert all_of(OrderRequested, log)[0].observed_at == ns("04-01 13:24:50")
    assert float(all_of(OrderFilled, log)[0].price) == 106
    vetoed = replayed(book, headline("04-01 11:00", "Roadrunner issues a recall"))
    assert all(each.observed_at > ns("04-02") for each in all_of(OrderRequested, vetoed))


def test_each_market_is_asked_before_its_own_open() -> None:
    asked = all_of(QuestionAsked, replayed(book_of(ACME, SONY, COIN)))
    day = {each.key: each.observed_at for each in asked if ns("03-27") <= each.observed_at < ns("03-28")}
    assert day == {COIN: ns("03-27"), ACME: ns("03-27 13:15"), SONY: ns("03-27 23:45")}


def test_a_late_clock_and_a_restart_leave_the_question_as_in_the_replay() -> None:
    book = book_of()
    text = headline("03-27 11:00")
    scene = Scene(book)
    scene.send(bars_of(book)[0], text)
    scene.restart()
    live = only(QuestionAsked, scene.send(clock(minute("03-27 13:15") + 0.01)))
    assert live.prompt_sha256 == all_of(QuestionAsked, replayed(book, text))[0].prompt_sha256


def revenue(year: int, known: str, value: float) -> Event:
    about = ns("12-31", year)
    name = "revenue_quarterly"
    return SeriesPublished(id=known, key=ACME, occurred_at=about, observed_at=ns(known), name=name, reading=value)


INPUTS = (
    revenue(2022, "03-26 21:00", 6.051e9),
    revenue(2023, "03-26 21:01", 22.1e9),
    headline("03-28 11:00"),
    revenue(2023, "03-28 13:16", 20e9),
)


def test_a_restated_figure_appears_only_once_it_is_known() -> None:
    asked = all_of(QuestionAsked, replayed(book_of(), *INPUTS))
    assert [x.value for each in asked for x in each.prompt if type(x) is FigurePart] == [22.1e9, 22.1e9, 20e9, 20e9]


def shown(*, mask: bool) -> str:
    log = replayed(book_of(ACME, SONY, analysts={"market": SONY, "mask": mask}), *INPUTS)
    return render([each for each in all_of(VerdictRequested, log) if each.key == ACME][1]).user


def test_the_question_shows_name_dates_market_and_fundamentals() -> None:
    assert set(shown(mask=False).splitlines()) >= {
        "Name: Roadrunner Corp.",
        "Now: Thursday 2024-03-28 09:15 (America/New_York)",
        "Last bar: +1.98 %, market +1.94 %",
        "Quarter to 2023-12-31, published at least 40 h ago: revenue 22.1 billion (6.051 billion)",
        '1. source "wire", 2 h old',
    }
    assert "\n2024-03-27,102,103,102,103" in shown(mask=False)


def test_the_mask_hides_them_and_keeps_ages() -> None:
    text = shown(mask=True)
    assert not [x for x in ("Roadrunner", "SONY", "2024-", "2050-", "Thursday", "York", "revenue") if x in text]
    assert '2 h old\n> "ASSET lifts its forecast"' in text
