"""Short notation for markets and orders, and a host that runs the simulated exchange on them.

Times are seconds from T0. The host follows the contract of `SimulatedExchange`, row by row or span by span.
"""

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any, NamedTuple, cast

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.events.execution import (
    CancelRequested,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    OrderType,
    Side,
)

T0 = 1_700_000_040 * NS_PER_S
COIN = "COIN/USD@sim"
BAR_S = 60
Command = OrderRequested | CancelRequested


class Row(NamedTuple):
    """One market event of one instrument, observed `late_s` after it occurred."""

    kind: int
    occurred_s: float
    values: tuple[float, ...]
    instrument: int = 0
    late_s: float = 0.0
    depth: tuple[float, ...] = ()

    @property
    def observed_at(self) -> int:
        return ns(self.occurred_s + self.late_s)


def ns(seconds: float) -> int:
    return T0 + round(seconds * NS_PER_S)


def bar(number: int, prices: str, volume: float = 1000.0) -> Row:
    """Return the bar of the `number`-th minute; prices are "open high low close"."""
    values = [float(price) for price in prices.split()]
    return Row(BAR, (number + 1) * BAR_S, (*values, volume, float(BAR_S * NS_PER_S)))


def trade(at_s: float, price: float, size: float = 1000.0) -> Row:
    return Row(TRADE, at_s, (price, size, 0.0, 0.0, 0.0, 0.0))


def quote(at_s: float, bid: float, ask: float, bid_size: float = 1000.0, ask_size: float = 1000.0) -> Row:
    return Row(QUOTE, at_s, (bid, ask, bid_size, ask_size, 0.0, 0.0))


def frame_of(rows: Sequence[Row], instruments: tuple[str, ...] = (COIN,)) -> Frame:
    occurred_at = np.array([ns(row.occurred_s) for row in rows], np.int64)
    return Frame(
        instruments,
        np.array([row.kind for row in rows], np.int64),
        np.array([row.instrument for row in rows], np.int64),
        np.array([ns(x.occurred_s) - int(x.values[5]) if x.kind == BAR else n for n, x in enumerate(rows)], np.int64),
        occurred_at,
        np.array([row.observed_at for row in rows], np.int64),
        np.array([row.values for row in rows], np.float64).reshape(len(rows), 6),
        depth=np.array([np.array(x.depth).tobytes() for x in rows], object) if any(x.depth for x in rows) else None,
    )


def book_of(instruments: tuple[Instrument, ...] = (), **venue: object) -> Book:
    """Return a book whose venue has no costs, latency or volume cap and fills stops at their trigger by default."""
    free: dict[str, object] = {
        "maker_bps": 0.0,
        "taker_bps": 0.0,
        "slippage_bps": 0.0,
        "borrow_pct": 0.0,
        "debit_pct": 0.0,
        "funding_pct": 0.0,
        "latency_ms": 0,
        "max_volume_pct": None,
        "stop_overrun_pct": 0.0,
    }
    coin = Instrument(id=COIN, lot_size=Decimal("0.1"), tick_size=Decimal("0.5"), min_notional=Decimal(10))
    return Book(
        name="scene", instruments=instruments or (coin,), venue=msgspec.convert({**free, **venue}, VenueSettings)
    )


def order(
    name: str,
    side: Side,
    quantity: str | Decimal = "1",
    *,
    limit: str | None = None,
    stop: str | None = None,
    take_profit: str | None = None,
    reduce: bool = False,
    most: str | None = None,
    expires_s: float | None = None,
    place_by_s: float | None = None,
    instrument: str = COIN,
) -> OrderRequested:
    """Return an order; `send` sets its times."""
    order_type: OrderType = "stop" if stop else "limit" if limit else "take_profit" if take_profit else "market"
    trigger = stop or take_profit
    return OrderRequested(
        id=name,
        key=instrument,
        occurred_at=0,
        observed_at=0,
        book="scene",
        instrument=instrument,
        side=side,
        order_type=order_type,
        quantity=Decimal(quantity),
        role="entry",
        approval="approval",
        limit_price=Decimal(limit) if limit else None,
        trigger_price=Decimal(trigger) if trigger else None,
        max_notional=Decimal(most) if most else None,
        reduce_only=reduce,
        expires_at=0 if expires_s is None else ns(expires_s),
        place_by=0 if place_by_s is None else ns(place_by_s),
    )


def guard(
    name: str,
    side: Side,
    quantity: str | Decimal = "2",
    *,
    stop: str | None = None,
    take_profit: str | None = None,
    entry: str = "in",
    instrument: str = COIN,
) -> OrderRequested:
    """Return a stop or take-profit for an entry, at a price ("95") or away from its first fill ("5 away", "5 %")."""
    level, _, unit = (stop or take_profit or "").partition(" ")
    plain = order(
        name, side, quantity, stop=stop and level, take_profit=take_profit and level, reduce=True, instrument=instrument
    )
    return replace(
        plain,
        role="stop" if stop else "take_profit",
        protects=entry,
        trigger_price=None if unit else Decimal(level),
        trigger_distance=Decimal(level) if unit == "away" else None,
        trigger_pct=Decimal(level) if unit == "%" else None,
    )


def cancel(name: str, instrument: str = COIN) -> CancelRequested:
    return CancelRequested(
        id=f"cancel {name}",
        key=instrument,
        occurred_at=0,
        observed_at=0,
        instrument=instrument,
        order=name,
        reason="not wanted",
    )


def sent(command: Command, at: int) -> Command:
    """Return the command with both times set to `at`, in ns."""
    return replace(command, occurred_at=at, observed_at=at)


def send(exchange: SimulatedExchange, command: Command, at: int) -> list[Event]:
    message = sent(command, at)
    return exchange.submit(message) if isinstance(message, OrderRequested) else exchange.cancel(message)


def settle(exchange: SimulatedExchange, now: int) -> list[Event]:
    """Return all events due by `now`."""
    events: list[Event] = []
    while exchange.due <= now and exchange.due != NEVER:
        events += exchange.on_time(exchange.due)
    return events


def drive(
    exchange: SimulatedExchange,
    frames: Iterable[Frame],
    commands: Mapping[int, Sequence[Command]],
    *,
    spans: bool = False,
) -> list[Event]:
    """Run all frames. `commands[k]` are sent right after the k-th row overall, or before the first if k is 0."""
    events: list[Event] = []
    done = 0
    for frame in frames:
        lo = 0
        n = len(frame)
        if not done:
            events += [e for c in commands.get(0, ()) for e in send(exchange, c, int(frame.observed_at[0]))]
        while lo < n:
            events += settle(exchange, int(frame.observed_at[lo]))
            stop = lo
            end = lo + 1
            if spans:
                to_command = min((k for k in commands if k > done), default=done + n) - done
                end = min(n, lo + to_command, int(np.searchsorted(frame.observed_at, exchange.due)))
                stop = exchange.next_touch(frame, lo, end)
                exchange.absorb(frame, lo, stop)
            if stop < end:
                answers = exchange.on_row(frame, stop)
                assert all(e.observed_at >= frame.observed_at[stop] for e in answers)
                events += answers
                stop += 1
            done += stop - lo
            lo = stop
            for command in commands.get(done, ()):
                events += send(exchange, command, int(frame.observed_at[lo - 1]))
    return events


def play(book: Book, rows: Sequence[Row], commands: Sequence[tuple[float, Command]]) -> list[Event]:
    """Run a scene. Each command is sent at its time, after the rows observed by then."""
    exchange = SimulatedExchange(book)
    events: list[Event] = []
    waiting = sorted(commands, key=lambda pair: pair[0])
    frame = frame_of(rows, tuple(instrument.id for instrument in book.instruments))
    for row in range(len(frame) + 1):
        now = int(frame.observed_at[row]) if row < len(frame) else NEVER
        while waiting and ns(waiting[0][0]) < now:
            at, command = waiting.pop(0)
            events += settle(exchange, ns(at))
            events += send(exchange, command, ns(at))
        events += settle(exchange, now)
        if row < len(frame):
            events += exchange.on_row(frame, row)
    return events


_WORDS: dict[type[Event], str] = {
    OrderAccepted: "accepted",
    OrderRejected: "rejected",
    OrderFilled: "filled",
    OrderCanceled: "canceled",
    OrderExpired: "expired",
}


def describe(event: Event) -> str:
    """Format a venue event as one line: order, outcome, details, time in seconds."""
    name = cast("Any", event).order
    at = f"at {(event.occurred_at - T0) / NS_PER_S:g}s"
    if isinstance(event, OrderFilled):
        left = f", {event.leaves_quantity} left" if event.leaves_quantity else ""
        return f"{name} filled {event.quantity} @ {event.price} as {event.liquidity} {at}{left}"
    reason = getattr(event, "reason", "")
    return f"{name} {_WORDS[type(event)]} {at}{f': {reason}' if reason else ''}"


class Scene(NamedTuple):
    """Market rows and commands, with the venue's expected responses except acceptances."""

    why: str
    rows: list[Row]
    sent: list[tuple[float, Command]]
    answers: list[str]
    venue: dict[str, object] = {}  # noqa: RUF012  # never changed
    instrument: Instrument | None = None


def check_scene(scene: Scene) -> None:
    instruments = (scene.instrument,) if scene.instrument else ()
    events = play(book_of(instruments, **scene.venue), scene.rows, scene.sent)
    assert [describe(e) for e in events if type(e) is not OrderAccepted] == scene.answers


def scenes(*rows: Scene) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("scene", rows, ids=[scene.why for scene in rows])


LONG: tuple[float, Command] = (0, order("in", "buy", "2"))
"""An entry that fills at the open of the first bar."""
SHORT: tuple[float, Command] = (0, order("in", "sell", "2"))
IN_LONG = "in filled 2 @ 100 as taker at 0s"
IN_SHORT = IN_LONG
FLAT = "100 100 100 100"
SECOND: dict[str, object] = {"latency_ms": 1000}
SLOW: dict[str, object] = {"latency_ms": 10_000}
"""An order that is sent at a close arrives inside the next bar, too late for its open."""
LONG_BAR = Row(BAR, 180, (97, 97.5, 96, 97, 1000, 180.0 * NS_PER_S))
"""A three-minute bar over the same time as the first three one-minute bars."""
TENTH: dict[str, object] = {"max_volume_pct": 10.0}
SPOT = Instrument(id=COIN, lot_size=Decimal("0.1"), tick_size=Decimal("0.5"), min_notional=Decimal(10), shortable=False)
"""The default instrument of `book_of`, but not shortable."""
