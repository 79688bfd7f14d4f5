"""A market order at the venue by a bar's open fills there, even if a cancel arrives before the bar is known."""

from decimal import Decimal
from itertools import pairwise
from typing import Any

import pytest

from quorum.market.frame import BAR
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BookPaused, BookResumed
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import CancelRequested, OrderAccepted, OrderFilled
from tests.support.pinned import pinned
from tests.support.replay.venue import (
    COIN,
    FLAT,
    IN_LONG,
    LONG,
    SECOND,
    SLOW,
    TENTH,
    Command,
    Scene,
    bar,
    book_of,
    cancel,
    check_scene,
    describe,
    drive,
    frame_of,
    guard,
    order,
    scenes,
    trade,
)
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run
from tests.support.simulation.hostile import START, Row, Run, Scenario
from tests.support.simulation.hostile import frame_of as market_of

DOWN = "100 100 80 80"


@scenes(
    Scene(
        "a cancel in the middle of the bar comes too late",
        [bar(0, FLAT), bar(1, DOWN)],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a filled 1 @ 100 as taker at 60s"],
    ),
    Scene(
        "before the first bar, too",
        [bar(0, DOWN)],
        [(0, order("a", "buy")), (30, cancel("a"))],
        ["a filled 1 @ 100 as taker at 0s"],
    ),
    Scene(
        "the rest that the bar's volume does not fill is canceled when the cancel arrives",
        [bar(0, FLAT), bar(1, FLAT, 5), bar(2, FLAT)],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a filled 0.5 @ 100 as taker at 60s, 0.5 left", "a canceled at 90s: not wanted"],
        TENTH,
    ),
    Scene(
        "nor does a bar without volume fill anything",
        [bar(0, FLAT), bar(1, FLAT, 0), bar(2, FLAT)],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a canceled at 90s: not wanted"],
        TENTH,
    ),
    Scene(
        "over a gap the cancel comes first",
        [bar(0, FLAT), bar(5, FLAT)],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a canceled at 90s: not wanted"],
    ),
    Scene(
        "at the very open, too",
        [bar(0, FLAT), bar(5, FLAT)],
        [(60, order("a", "buy")), (300, cancel("a"))],
        ["a canceled at 300s: not wanted"],
    ),
    Scene(
        "a bar that opens after a gap and before the cancel fills what arrived in the gap",
        [bar(0, FLAT), bar(5, DOWN)],
        [(70, order("a", "buy")), (330, cancel("a"))],
        ["a filled 1 @ 100 as taker at 300s"],
    ),
    Scene(
        "an expiry is no different",
        [bar(0, FLAT), bar(1, DOWN)],
        [(60, order("a", "buy", expires_s=90))],
        ["a filled 1 @ 100 as taker at 60s"],
    ),
    Scene(
        "an order that arrived inside the bar would fill at its close, and is canceled before",
        [bar(0, FLAT), bar(1, DOWN)],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a canceled at 100s: not wanted"],
        SLOW,
    ),
    Scene(
        "a stop that the open has passed goes before an exit that arrives just after it",
        [bar(0, FLAT), bar(1, "90 90 90 90")],
        [
            (0, order("a", "buy")),
            (0, order("s", "sell", stop="95", reduce=True)),
            (60, order("x", "sell", reduce=True)),
        ],
        [
            "a filled 1 @ 100 as taker at 1s",
            "s filled 1 @ 90 as taker at 60s",
            "x canceled at 61s: no position left to close",
        ],
        SECOND,
    ),
    Scene(
        "an order that arrived just after the open has filled there",
        [bar(0, FLAT), bar(1, "100 100 90 90")],
        [(60, order("a", "buy")), (90, cancel("a"))],
        ["a filled 1 @ 100 as taker at 61s"],
        SECOND,
    ),
    Scene(
        "the rest of an order is at the venue by the next open",
        [bar(0, FLAT, 5), bar(1, "90 90 90 90", 4), bar(2, FLAT)],
        [(-1, order("a", "buy")), (60, cancel("a"))],
        [
            "a filled 0.5 @ 100 as taker at 0s, 0.5 left",
            "a filled 0.4 @ 90 as taker at 60s, 0.1 left",
            "a canceled at 61s: not wanted",
        ],
        {**TENTH, **SECOND},
    ),
    Scene(
        "a stop that is still filling is a market order",
        [bar(0, FLAT), bar(1, "100 100 95 95", 10), bar(2, "90 90 90 90", 5), bar(3, FLAT)],
        [LONG, (60, order("s", "sell", "2", stop="95", reduce=True)), (150, cancel("s"))],
        [
            IN_LONG,
            "s filled 1 @ 95 as taker at 120s, 1 left",
            "s filled 0.5 @ 90 as taker at 120s, 0.5 left",
            "s canceled at 150s: not wanted",
        ],
        TENTH,
    ),
    Scene(
        "one that triggers while its cancel is on its way, too",
        [bar(0, FLAT), bar(1, "100 100 95 95", 10), bar(2, "90 90 90 90", 5), bar(3, FLAT)],
        [(-1, order("in", "buy", "2")), (50, order("s", "sell", "2", stop="95", reduce=True)), (119.5, cancel("s"))],
        [
            IN_LONG,
            "s filled 1 @ 95 as taker at 120s, 1 left",
            "s filled 0.5 @ 90 as taker at 120s, 0.5 left",
            "s canceled at 120.5s: not wanted",
        ],
        {**TENTH, **SECOND},
    ),
    Scene(
        "the stop of an entry lives on if the entry fills, and trades in the same bar",
        [bar(0, FLAT), bar(1, DOWN)],
        [(60, guard("s", "sell", stop="5 away")), (60, order("in", "buy", "2")), (90, cancel("in"))],
        ["in filled 2 @ 100 as taker at 60s", "s filled 2 @ 95 as taker at 120s"],
    ),
    Scene(
        "it ends with the cancel if its stop trades later in the bar",
        [bar(0, FLAT), bar(1, DOWN, 10)],
        [(60, guard("s", "sell", stop="5 away")), (60, order("in", "buy", "2")), (90, cancel("in"))],
        [
            "in filled 1 @ 100 as taker at 60s, 1 left",
            "s filled 1 @ 95 as taker at 120s, 1 left",
            "s canceled at 120s: no position left to close",
            "in canceled at 90s: not wanted",
        ],
        TENTH,
    ),
    Scene(
        "a reversal turns the position at the open",
        [bar(0, FLAT), bar(1, DOWN)],
        [LONG, (60, order("x", "sell", "2", reduce=True)), (60, order("back", "sell", "1")), (90, cancel("back"))],
        [IN_LONG, "x filled 2 @ 100 as taker at 60s", "back filled 1 @ 100 as taker at 60s"],
    ),
    Scene(
        "an instrument whose bars give way to trades answers with the first trade",
        [bar(0, FLAT), trade(80, 90, 5), trade(95, 90)],
        [(60, order("a", "buy")), (70, cancel("a"))],
        ["a canceled at 70s: not wanted"],
    ),
)
def test_a_cancel_after_the_open_does_not_undo_the_fill(scene: Scene) -> None:
    check_scene(scene)


@pytest.mark.parametrize("spans", [False, True])
@pytest.mark.parametrize(("sent_s", "fill"), [(60, "100 as taker at 60s"), (70, "80 as taker at 120s")])
def test_a_cancel_at_the_close_of_the_bar_comes_too_late(sent_s: float, fill: str, *, spans: bool) -> None:
    """Another instrument's row at the same instant may come first and cause the cancel."""
    names = ("A/USD@sim", COIN)
    book = book_of(tuple(Instrument(id=name, min_notional=Decimal(1)) for name in names))
    rows = [bar(0, FLAT)._replace(instrument=1), trade(sent_s, 50), trade(120, 40), bar(1, DOWN)._replace(instrument=1)]
    commands: dict[int, list[Command]] = {2: [order("a", "buy")], 3: [cancel("a")]}
    events = drive(SimulatedExchange(book), [frame_of(rows, names)], commands, spans=spans)
    assert [describe(e) for e in events if type(e) is not OrderAccepted] == [f"a filled 1 @ {fill}"]


@pytest.mark.parametrize(
    ("before", "opens_at", "fills"),
    [
        pytest.param(FLAT, 90, ["s 2"], id="the open has passed the stop"),
        pytest.param("100 100 94 99", 99, ["s 1"], id="the last bar has filled half of the stop"),
        pytest.param(FLAT, 99, ["x 2"], id="the stop is not reached"),
    ],
)
def test_an_open_that_is_reported_ahead_fills_what_its_bar_would(before: str, opens_at: int, fills: list[str]) -> None:
    frame = frame_of([bar(0, FLAT), bar(1, FLAT), bar(2, before, 10), bar(3, f"{opens_at} 101 80 100")])
    commands = {1: [order("in", "buy", "2"), guard("s", "sell", stop="95")], 3: [order("x", "sell", "2", reduce=True)]}
    plain, early = (SimulatedExchange(book_of((), **TENTH | SECOND)) for _ in range(2))
    for exchange in (plain, early):
        drive(exchange, [frame.cut(0, 3)], commands)
    now = int(frame.observed_at[2]) + 2 * NS_PER_S
    ahead = early.on_opens([(frame, 3)], now, now)
    assert [f"{each.order} {each.quantity}" for each in ahead if type(each) is OrderFilled] == fills
    assert [*map(describe, ahead + early.on_row(frame, 3))] == [*map(describe, plain.on_row(frame, 3))]


DAY = float(NS_PER_DAY)
MUCH = 1e7


def market(names: tuple[str, str], commands: tuple[Event, ...] = (), last_day: int = 9) -> Run:
    """Replay daily bars of two instruments: one turns up early, the other a day before both crash.

    `last_day` is the last day with data of the first instrument.
    """
    early = [100, 99, 98, 100, 103, 104, 105, 84, 84, 84]
    late = [100, 99, 98, 97, 96, 95, 99, 79, 79, 79]
    rows = []
    for name, closes in zip(names, (early[: last_day + 1], late), strict=True):
        for day, (first, last) in enumerate(pairwise(closes)):
            opened_at = START + day * NS_PER_DAY
            values = (first, max(first, last), min(first, last), last, MUCH, DAY)
            row = Row(opened_at + NS_PER_DAY, BAR, sorted(names).index(name), opened_at, opened_at + NS_PER_DAY, values)
            rows.append(row)
    book = parse_book(
        pinned(
            {
                "name": "days",
                "instruments": [
                    {"id": name, "lot_size": 1, "min_notional": 1, "shortable": False} for name in sorted(names)
                ],
                "features": {"ema_fast": 1, "ema_slow": 2, "bar_s": 86_400},
                "strategy": {"mode": "advisory"},
                "mark_every_min": 1440,
                "risk": {"order_quantity": 500, "max_position_pct": 80.0, "max_price_age_s": 86_400},
                "breakers": {"max_daily_loss_pct": 5.0, "flash_move_pct": None},
                "venue": {"latency_ms": 0},
            }
        )
    )
    return run(Scenario(0, book, market_of(rows, tuple(sorted(names))), list(commands)))


def story(run: Run, names: tuple[str, str]) -> list[tuple[object, ...]]:
    """Return the fills and the book's equity, independent of the instruments' names."""
    assert violations(run.scenario.book, run.events) == []
    fills = [e for e in run.events if isinstance(e, OrderFilled)]
    describe = sorted((e.occurred_at, names.index(e.key), e.side, e.quantity, e.price) for e in fills)
    return [*describe, *((e.observed_at, e.equity) for e in run.events if isinstance(e, EquityMarked))]


def test_instrument_names_do_not_change_fills_in_a_joint_crash() -> None:
    """The first one's bar breaks the limit, and closes together with the bar that filled the second one."""
    names = ("A/USD@x", "B/USD@x")
    first = market(names)
    second = market((names[1], names[0]))
    assert any(isinstance(event, BreakerTripped) for event in first.events)
    assert not any(isinstance(event, CancelRequested) for event in first.events), "the breaker waits for that fill"
    assert story(first, names) == story(second, (names[1], names[0]))


def test_a_pause_at_noon_does_not_undo_an_entry_filled_at_midnight() -> None:
    names = ("A/USD@x", "B/USD@x")
    noon = START + 3 * NS_PER_DAY + NS_PER_DAY // 2
    command: dict[str, Any] = {"key": "days", "occurred_at": noon, "observed_at": noon, "operator": "ann"}
    later = command | {"observed_at": noon + 1}  # within one moment, the two would cancel out
    paused = market(names, (BookPaused(id="p", **command), BookResumed(id="r", **later)))
    assert any(isinstance(event, CancelRequested) for event in paused.events)
    assert story(paused, names) == story(market(names), names)


def test_a_cancel_stays_unanswered_if_the_data_ends_before_the_next_bar() -> None:
    names = ("A/USD@x", "B/USD@x")
    noon = START + 3 * NS_PER_DAY + NS_PER_DAY // 2
    pause = BookPaused(id="p", key="days", occurred_at=noon, observed_at=noon, operator="ann")
    events = market(names, (pause,), last_day=3).events
    [sent] = [event for event in events if isinstance(event, CancelRequested)]
    kinds = [type(event).__name__ for event in events if getattr(event, "order", "") == sent.order]
    assert kinds == ["OrderAccepted", "CancelRequested"]
