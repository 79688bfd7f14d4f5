"""Universes that change: members join, leave, pause and are delisted."""

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorum.agents.policy.rejections import NO_MEMBER
from quorum.agents.settings import new_desk, with_new_settings
from quorum.agents.step import step
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.books.files import build_book, load_book, trust_books
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import ClockTicked, clock_id
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import PositionWanted
from tests.support.agents.builders import T0, at, bar, trade
from tests.support.agents.scene import Scene
from tests.support.cli.commands import quorum
from tests.support.cli.markets import summary_of, write_book
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.universe import DAILY, DAYS, member
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book, rule_file

A, B, C = (f"{name}/USD@x" for name in "ABC")
BREAKERS = {"max_drawdown_pct": 30, "max_daily_loss_pct": 2, "max_rolling_loss_pct": 2.5}
IMPORTS = "from quorum.indicators import market_mean, rank, roc"
DEAREST = rule_file("return LONG if place == 1 else FLAT", "place=rank(close)", IMPORTS)
ROTATION = rule_file(
    "return LONG if place <= 3 else SHORT if gain < mean and slow > 1 else FLAT",
    'place=rank(roc(1)), gain=roc(1), mean=market_mean(roc(1)), slow=rank(close.every("2d"))',
    IMPORTS,
)
CURIOUS = rule_file(
    "return (sum(gains) + closes[0] + 2 * closes[-1] + len(closes) / 7 + count / 11) % 1",
    "gains=across(roc(2)), closes=across(close), count=counted()",
    f"{IMPORTS}\n@indicator\ndef counted(bar, last, closes=across(close)):\n    return len(closes)",
)
"""Its position depends on the length, the order and every value of what it sees."""
CURIOUS_CHECK = Code.of(
    "limits.py",
    """
from quorum import Cap, risk_check

@risk_check
def by_names(entry, account):
    return Cap(entry.notional / len(account.positions) + account.positions["NONE"], " ".join(account.positions))
""",
)
PORTFOLIO = Code.of(
    "mine.py",
    """
from quorum import portfolio
from quorum.indicators import across, roc, window
from quorum.portfolios import equal, top

@portfolio(every="2 sessions")
def weights(day, gain=across(roc(1)), closes=across(window(2))):
    return equal(top(gain, 2), 0.05 * len(closes))
""",
)
Prices = Mapping[str, Sequence[float]]
"""By day; 0 for a day without a bar."""
Lines = dict[str, list[bytes]]


def frames_of(book: Book, prices: Prices, rows: int) -> list[Frame]:
    found = sorted((day, name, price) for name, own in prices.items() for day, price in enumerate(own, 1) if price)
    bars = [bar(1440 * day, price, key=name, interval_s=86_400) for day, name, price in found]
    frame = Frame.of_events(bars, tuple(each.id for each in book.instruments))
    return [frame.cut(lo, lo + rows) for lo in range(0, len(frame), rows)]


def replayed(book: Book, prices: Prices, inputs: Sequence[Event] = (), rows: int = 10_000) -> Lines:
    log = MemoryLog()
    Backtest(book, Data(frames_of(book, prices, rows), inputs), sink=log).complete()
    return log.lines


def fills(lines: Lines) -> list[tuple[int, str, str]]:
    events = [json.loads(line) for line in lines["journal"] if b'"OrderFilled"' in line]
    return [((each["occurred_at"] - T0) // NS_PER_DAY, each["key"], each["side"]) for each in events]


def results(lines: Lines, until_day: int = 100) -> list[list[Any]]:
    """Return signals, orders, positions and equity. Ids depend on how many bars the journal has."""
    names = "type", "observed_at", "key", "position", "weights", "reason", "side", "quantity", "cash", "equity"
    topics = "signals", "proposals", "orders", "portfolio"
    events = (json.loads(line) for topic in topics for line in lines.get(topic, ()))
    return [[each.get(name) for name in names] for each in events if each["observed_at"] < at(1440 * until_day)]


def changing(seed: int) -> tuple[dict[str, list[int]], dict[str, list[float]]]:
    """Return the days on which seven stocks join and leave, and their prices, which begin, pause and end at random."""
    rng = Random(seed)
    days = {}
    prices = {}
    for n in range(7):
        name = f"S{n}/USD@x"
        first = rng.choice((0, 0, 5, 20))
        end = rng.choice((12, 30, 30))
        days[name] = sorted(rng.sample(range(30), rng.randint(1, 4))) if n > 2 else [0]
        prices[name] = [float(rng.randint(95, 105) * (first <= day < end and rng.random() > 0.1)) for day in range(30)]
    return days, prices | {"S0/USD@x": [rng.uniform(95, 105) for _ in range(30)]}


def rotating(days: Mapping[str, list[int]], seed: int = 0) -> Book:
    """Return a book with a rule or, for odd seeds, a portfolio."""
    return rule_book(
        PORTFOLIO if seed % 2 else ROTATION,
        [member(name, *own) for name, own in days.items()],
        breakers=BREAKERS,
        **DAILY,
    )


def imported(folder: Path, prices: Prices) -> Path:
    (folder / "bars").mkdir(parents=True)
    for name, own in prices.items():
        rows = "".join(f"{day},{x},{x},{x},{x},1000000\n" for day, x in zip(DAYS, own, strict=False) if x)
        if rows:
            (folder / "bars" / f"{name.partition('/')[0]}.csv").write_text(f"date,open,high,low,close,volume\n{rows}")
    result = quorum("import", folder / "bars", "--instrument", "{file}/USD@x", "--into", folder / "archive")
    assert result.code == 0, result
    return folder / "archive"


def test_an_instrument_is_held_only_while_it_is_a_member() -> None:
    book = rule_book(rule_file("return LONG"), [member(A, 2, 5, 8)], **DAILY)
    assert fills(replayed(book, {A: [10] * 12})) == [(3, A, "buy"), (5, A, "sell"), (9, A, "buy")]


def test_a_signal_at_the_moment_of_leaving_opens_nothing() -> None:
    lines = replayed(rule_book(rule_file("return LONG"), [member(A, 2, 3)], **DAILY), {A: [10] * 6})
    assert not fills(lines)
    assert b"not in the universe" in lines["signals"][1]


def test_a_resting_entry_is_canceled_when_its_instrument_leaves() -> None:
    book = rule_book(rule_file("return Want(LONG, limit=9)"), [member(A, 0, 2)], **DAILY)
    lines = replayed(book, {A: [10, 10, 8, 8]})
    assert not fills(lines)
    assert b"not in the universe" in lines["orders"][-1]


def test_a_ranking_has_neither_future_nor_former_nor_delisted_members() -> None:
    book = rule_book(DEAREST, [A, B, member(C, 3, 6)], **DAILY)
    when = at(1440 * 9)
    delisting = CorporateActionTaken(id="gone", key=B, occurred_at=when, observed_at=when, action="delisting")
    found = fills(replayed(book, {A: [10] * 12, B: [20] * 9, C: [30] * 12}, [delisting]))
    assert [(day, name) for day, name, side in found if side == "buy"] == [(1, B), (4, C), (7, B), (10, A)]


@pytest.mark.parametrize("day", [0, 2, 3, 7])
@pytest.mark.parametrize("other", [[5, 5], [], [5, 5, 0, 0, 5, 5, 5, 0, 5]])
def test_an_instrument_without_a_bar_delays_nobody(day: int, other: list[float]) -> None:
    book = rule_book(rule_file("return LONG if bar.close > 10 else FLAT", "all=across(close)"), [A, B], **DAILY)
    assert fills(replayed(book, {A: [10] * day + [11] * 3, B: other})) == [(day + 1, A, "buy")]


def clock_tick(minute: float) -> ClockTicked:
    now = at(minute)
    return ClockTicked(id=clock_id("book", now), key="book", occurred_at=now, observed_at=now, book="book")


def decided(scene: Scene, *events: Event) -> list[str]:
    return [each.key for each in scene.send(*events) if type(each) is PositionWanted and each.position]


def hourly(hour: int, key: str, price: float, late_min: float) -> Event:
    return bar(60 * hour, price, key=key, interval_s=3600, observed_at=at(60 * hour + late_min))


def test_a_live_step_waits_for_a_slow_feed_but_soon_no_longer_for_a_dead_one() -> None:
    scene = Scene(rule_book(DEAREST, [A, B], features={"bar_s": 3600}))
    assert decided(scene, hourly(1, A, 10, 0.1), hourly(1, B, 20, 15)) == [B]
    assert not decided(scene, hourly(2, A, 30, 0.1), clock_tick(135), hourly(2, B, 40, 15.5))
    assert not decided(scene, hourly(3, A, 50, 0.1), clock_tick(195.9))
    assert decided(scene, clock_tick(196)) == [A]
    assert not decided(scene, hourly(4, A, 50, 0.1), hourly(5, A, 50, 0.1))
    assert decided(scene, hourly(6, A, 10, 0.1)) == [B]


def test_an_overdue_step_has_the_trades_of_a_bar_that_no_later_trade_has_closed() -> None:
    scene = Scene(rule_book(DEAREST, [A, B], features={"bar_s": 3600}))
    assert not decided(scene, trade(1, 10, 1, A), trade(2, 20, 1, B), trade(61, 10, 2, A))
    assert decided(scene, clock_tick(62)) == [B]


def test_a_running_book_follows_new_dates() -> None:
    desk = new_desk(rule_book(DEAREST, [A, member(B, 5)]))
    for n, (instrument, is_member) in enumerate([(member(B, 4), False), (B, True), (member(B, 5), False)]):
        desk = with_new_settings(desk, rule_book(DEAREST, [instrument, A]))
        step(desk, clock_tick(n))
        assert [NO_MEMBER not in each.restrictions for each in desk.instrument_list] == [is_member, True]


SEEDS = [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12))]


@pytest.mark.parametrize("seed", SEEDS)
def test_altering_the_future_changes_nothing_in_the_past(seed: int) -> None:
    days, prices = changing(seed)
    other_days, other_prices = changing(seed + 100)
    cut = 8 + seed
    mixed = {
        name: [d for d in own if d < cut] + [d for d in other_days[name] if d >= cut] for name, own in days.items()
    }
    past = results(replayed(rotating(days, seed), prices), cut)
    assert any(each[0] == "PositionChanged" for each in past)
    for kept in (filter(mixed.get, days), (name for name in days if days[name][0] < cut)):
        altered = {name: prices[name][:cut] + other_prices[name][cut:] for name in kept}
        assert results(replayed(rotating({name: mixed[name] for name in altered}, seed), altered), cut) == past


@pytest.mark.parametrize("seed", SEEDS[:4])
@pytest.mark.parametrize("rule", [CURIOUS, PORTFOLIO], ids=["rule", "portfolio"])
@pytest.mark.parametrize("is_dated", [True, False], ids=["joins", "is listed"])
def test_no_code_can_tell_that_an_instrument_will_come(seed: int, rule: Code, *, is_dated: bool) -> None:
    days, prices = changing(seed)
    settings = DAILY | {"risk": DAILY["risk"] | {"code": CURIOUS_CHECK}}
    later = (A, "Z/USD@x")
    present = [member(name, *own) if is_dated else name for name, own in days.items()]
    past = results(replayed(rule_book(rule, present, **settings), prices), 15)
    assert any(each[0] == "PositionChanged" for each in past)
    book = rule_book(rule, [*(member(name, 15) if is_dated else name for name in later), *present[::-1]], **settings)
    assert results(replayed(book, prices | {name: [50.0 * is_dated] * 15 + [60.0] * 15 for name in later}), 15) == past


def test_across_has_the_members_with_all_values_in_alphabetical_order() -> None:
    rule = rule_file("return Want(LONG, reason=f'{closes}{means}')", "closes=across(close), means=across(sma(2))")
    book = rule_book(rule, [C, B, A, member("D/USD@x", 9)], **DAILY)
    lines = replayed(book, {A: [1, 3], B: [0, 4], C: [5, 7], "D/USD@x": [8, 8]})
    assert [json.loads(line)["reason"].endswith("[3.0, 7.0][2.0, 6.0]") for line in lines["signals"]] == [True, True]


@pytest.mark.parametrize(
    ("wants", "parameters", "instrument", "words"),
    [
        ("bar.instrument % 2", "", member(A, 1), "depends on later members"),
        ("bar.close > pair", "pair=other()", {"id": "*@x"}, "depends on later members"),
        ("closes[bar.instrument] > 1", "closes=across(close)", {"id": A}, "no place in `across`"),
    ],
)
def test_places_that_mislead_are_refused(
    tmp_path: Path, wants: str, parameters: str, instrument: object, words: str
) -> None:
    imported(tmp_path, {A: [10] * 3})
    with pytest.raises(BookError, match=words):
        load_book(write_book(tmp_path, (A,), wants, parameters, instruments=[instrument]))


@pytest.mark.parametrize("seed", SEEDS)
def test_shuffling_the_instruments_changes_no_event(seed: int, tmp_path: Path) -> None:
    days, prices = changing(seed)
    archive = imported(tmp_path, prices)
    logs = (MemoryLog(), MemoryLog())
    for n, log in enumerate(logs):
        book = rotating(dict(Random(seed + n).sample(list(days.items()), len(days))), seed)
        source = open_archive(archive, book)
        Backtest(book, Data(source.frames(), archived_inputs(source)), sink=log).complete()
        decisions = log.lines["risk-decisions"]  # a breaker sums equity as floats, in the book's order
        decisions[:] = [re.sub(rb'(BreakerTripped.*"value":\d+\.\d{9})\d+', rb"\1", line) for line in decisions]
    assert fills(logs[0].lines)
    assert logs[0].lines == logs[1].lines


@pytest.mark.parametrize("seed", SEEDS)
def test_frames_and_restarts_change_nothing(seed: int) -> None:
    days, prices = changing(seed)
    book = rotating(days, seed)
    log = MemoryLog()
    engine = Backtest(book, Data(()), sink=log)
    frames = list(frames_of(book, prices, 11))
    for n in range(len(frames)):
        next(engine.run(frames[n:]))
        saved = engine.checkpoint()
        engine = Backtest(book, Data(()), sink=log)
        engine.restore(saved)
    engine.complete()
    assert log.lines == replayed(book, prices) == replayed(book, prices, rows=1)


def test_a_pattern_names_delisted_stocks_too_and_a_renamed_one_once(tmp_path: Path) -> None:
    archive = imported(tmp_path / "other", {A: [10] * 3, B: [0] * 4 + [20] * 4, C: [20] * 4})
    (tmp_path / "actions.csv").write_text(f"date,symbol,action,value\n{DAYS[4]},C,rename,B\n")
    assert not quorum("import", tmp_path / "actions.csv", "--instrument", "{symbol}/USD@x", "--into", archive).code
    file = tmp_path / "book.yaml"
    file.write_text(f"name: all\ninstruments: [{{id: '*@x', lot_size: 5, tick_size: 1}}, {{id: {C}, lot_size: 7}}]")
    found = load_book(file, archive=str(archive)).instruments
    assert [(each.id, int(each.lot_size), int(each.tick_size or 0)) for each in found] == [(A, 5, 1), (C, 7, 1)]
    with pytest.raises(BookError, match=r"\*@y matches no instrument"):
        load_book(file, ["instruments.0.id='*@y'"], str(archive))


@pytest.mark.slow
def test_an_audit_needs_no_file_of_members_and_notices_other_dates(tmp_path: Path) -> None:
    imported(tmp_path, {A: [10] * 9, B: [20] * 9})
    (members := tmp_path / "index.csv").write_text(f"symbol,joined,left\nA,{DAYS[2]},\n\nB,1957-03-04,{DAYS[5]}\n")
    settings = {"name": "index", "archive": "archive", "instruments": [{"id": "*/USD@x", "members": members.name}]}
    (tmp_path / "book.yaml").write_text(json.dumps(settings | DAILY | {"strategy": {"rule": "buy_and_hold"}}))
    run = tmp_path / "run"
    assert not quorum("replay", tmp_path / "book.yaml", "--out", run).code
    assert "not in the universe" in (run / "trades.csv").read_text()
    members.unlink()
    assert not quorum("audit", run).code
    (run / "book.json").write_text((run / "book.json").read_text().replace(DAYS[5], DAYS[6]))
    assert quorum("audit", run).code


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (b"ticker,from,to\nA,2024-02-03,\n", "needs the columns symbol,joined,left"),
        (b"\xff\xfe", "has no members"),
        (b"symbol,joined,left\n", "has no members"),
        (b"symbol,joined,left\nA,2024-02-30,\n", "line 2: needs a symbol"),
        (b"symbol,joined,left\nA,2024-02-03,2024-02-03\n", "line 2: needs a symbol"),
        (b"symbol,joined,left\nA,2024-02-03\n", "needs the columns symbol,joined,left"),
        (b"symbol,joined,left\nA,2024-02-03,\nA,2025-01-01,\n", "line 3: A joins while it is a member"),
    ],
)
def test_a_faulty_file_of_members_is_refused(tmp_path: Path, text: bytes, words: str) -> None:
    (tmp_path / "index.csv").write_bytes(text)
    with pytest.raises(BookError, match=words):
        build_book({"name": "index", "instruments": [{"id": "*@x", "members": "index.csv"}]}, tmp_path / "book.yaml")


def test_indicators_that_fit_no_message_are_refused_live() -> None:
    book = rule_book(rule_file("return LONG", "year=window(252)"), [f"S{n}/USD@x" for n in range(330)])
    with pytest.raises(BookError, match="cannot run live: its indicators and history take"):
        trust_books([book])


def test_buy_and_hold_has_no_later_member_and_one_without_prices_is_a_caveat(tmp_path: Path) -> None:
    imported(tmp_path, {A: [10] * 4 + [11] * 5, B: [20] * 3 + [30] * 6})
    instruments = [member(A, 0), member(B, 5), member(C, 3), member("LATER/USD@x", 50)]
    summary = summary_of(write_book(tmp_path, (A,), "LONG", instruments=instruments))
    assert summary["buy_and_hold"]["total_return_pct"] == pytest.approx(10)
    [caveat] = [each for each in summary["caveats"] if "survivorship" in each]
    assert caveat.startswith(f"{C} (from {DAYS[3]}):")


@pytest.mark.parametrize("every", ["week", "2 bars"])
def test_the_calendar_of_a_future_member_moves_no_rebalance(every: str) -> None:
    rule = portfolio_file('return {"A": day.day / 200}', terms=f"every={every!r}")
    stock = {"id": A, "calendar": "weekdays"}
    settings = DAILY | {"calendars": {"weekdays": {"sessions": ["00:00-24:00"]}}}
    prices = {A: [10.0 * (day % 7 < 5) for day in range(25)]}
    alone = replayed(rule_book(rule, [stock], **settings), prices)
    both = replayed(rule_book(rule, [stock, member(B, 40)], **settings), prices | {B: [5.0] * 25})
    assert len(fills(alone)) > 3
    assert results({"orders": both["orders"]}) == results({"orders": alone["orders"]})
