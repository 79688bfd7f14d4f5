"""Fills with their reasons, and the round trips that they form: from flat to flat in one instrument.

Built from `PositionChanged` (the book's own accounting) and the `OrderFilled` that caused it. Money is exact decimals.
The core's `OpenTrade` decides where a round trip ends, so breakers, similar trades and reports count the same ones.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import Literal, NamedTuple, get_args

import numpy as np

from quorum.agents.common.money import ZERO, exact
from quorum.agents.common.position import OpenTrade
from quorum.agents.frame import Floats
from quorum.reports.measures.stops import StopCosts, StopFills
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled, PositionAdjusted
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import Prices, RunDir

EQUITY_STEP = Decimal("0.00000001")


class Fill(NamedTuple):
    """One fill, the position after it, and the book's equity at that moment."""

    event: OrderFilled
    position: PositionChanged
    equity: Decimal
    """Cash and positions after the fill: this instrument at the fill's price, others at their last mark."""


class Adjustment(NamedTuple):
    """Funding or an adjustment, and the position after it."""

    event: FundingPaid | PositionAdjusted
    position: PositionChanged


class RoundTrip(NamedTuple):
    """A position from its first fill to the one that closed it; `closed_at` is None while it is open."""

    instrument: str
    side: Literal["long", "short"]
    opened_at: int
    closed_at: int | None
    quantity: Decimal
    """Largest quantity held."""
    entry_price: Decimal
    """Average price of the fills that increased the position."""
    exit_price: Decimal | None
    """Average price of the fills that reduced the position; None if there are none."""
    gross: Decimal
    """Realized result before fees, after funding and dust."""
    fees: Decimal
    entry_notional: Decimal
    entry_orders: tuple[str, ...]
    exit_orders: tuple[str, ...]
    fills: int

    @property
    def net(self) -> Decimal:
        """Realized result after fees."""
        return self.gross - self.fees


class Activity(NamedTuple):
    """Trading totals that the measures are computed from."""

    nets: tuple[float, ...]
    """Result of each closed round trip after fees, in order of closing."""
    holding_ns: tuple[int, ...]
    """Holding time of each closed round trip."""
    traded_notional: float
    fees: float
    equity: Floats
    gross_exposure: Floats
    """Gross exposure at the same marks as `equity`."""
    in_market_ns: int
    span_ns: int
    orders: int
    fills: int
    stops: StopCosts = StopCosts()


def iso(ns: int) -> str:
    """Format a time as ISO 8601 in UTC, with milliseconds, or with nanoseconds if it needs them."""
    unit: Literal["ms", "ns"] = "ns" if ns % NS_PER_MS else "ms"
    return f"{np.datetime_as_string(np.datetime64(ns, 'ns'), unit=unit)}Z"


def parse_iso(text: str) -> int:
    """Return the time, in ns, that `iso` has formatted."""
    return int(np.datetime64(text.removesuffix("Z"), "ns").astype(np.int64))


def read_bookings(run: RunDir, book: Book, prices: Prices) -> Iterator[Fill | Adjustment]:
    """Yield every fill, payment of funding and adjustment, in order.

    Raises ArchiveError if the log accounts for a fill that its journal does not contain.
    """
    worth = _Worth(book, prices)
    fills: Iterator[Booking] = run.events(JOURNAL, *get_args(Booking))
    for position in run.events("portfolio", PositionChanged):
        fill = next((fill for fill in fills if fill.id == position.cause), None)
        if fill is None:
            raise ArchiveError(
                f"{run.root}: the position {position.id} refers to a fill that is missing from the journal"
            )
        worth.hold(position)
        yield (
            Fill(fill, position, worth.after(fill, position))
            if isinstance(fill, OrderFilled)
            else Adjustment(fill, position)
        )


class _Worth:
    """Tracks the positions, to value the book at each fill."""

    def __init__(self, book: Book, prices: Prices) -> None:
        self.multiplier = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self.prices = prices
        self.open: dict[str, PositionChanged] = {}

    def hold(self, position: PositionChanged) -> None:
        self.open[position.instrument] = position
        if not position.quantity:
            del self.open[position.instrument]

    def after(self, fill: OrderFilled, position: PositionChanged) -> Decimal:
        worth = position.cash
        for held in self.open.values():
            price = fill.price if held is position else self._last_price(held, fill.occurred_at)
            worth += price * held.quantity * self.multiplier[held.instrument]
        return worth.quantize(EQUITY_STEP)

    def _last_price(self, held: PositionChanged, at: int) -> Decimal:
        times, values = self.prices[held.instrument]
        index = int(np.searchsorted(times, at, side="right")) - 1
        return exact(float(values[index])) if index >= 0 else held.average_price


class _Building:
    """A round trip in progress."""

    def __init__(self, fill: Fill | Adjustment, side: Literal["long", "short"]) -> None:
        self.instrument = fill.position.instrument
        self.side = side
        self.opened_at = fill.event.occurred_at
        self.most = self.added = self.added_value = self.reduced = self.reduced_value = ZERO
        self.gross = self.fees = ZERO
        self.entry_orders: dict[str, None] = {}
        self.exit_orders: dict[str, None] = {}
        self.fills = 0

    def add(self, fill: OrderFilled, quantity: Decimal, fee: Decimal, held: Decimal) -> None:
        self.fills += 1
        self.entry_orders[fill.order] = None
        self.added += quantity
        self.added_value += quantity * fill.price
        self.fees += fee
        self.most = max(self.most, held)

    def reduce(self, fill: OrderFilled, quantity: Decimal, fee: Decimal, realised: Decimal) -> None:
        self.fills += 1
        self.exit_orders[fill.order] = None
        self.reduced += quantity
        self.reduced_value += quantity * fill.price
        self.fees += fee
        self.gross += realised

    def done(self, closed_at: int | None, multiplier: Decimal) -> RoundTrip:
        return RoundTrip(
            instrument=self.instrument,
            side=self.side,
            opened_at=self.opened_at,
            closed_at=closed_at,
            quantity=self.most,
            entry_price=self.added_value / self.added,
            exit_price=self.reduced_value / self.reduced if self.reduced else None,
            gross=self.gross,
            fees=self.fees,
            entry_notional=self.added_value * multiplier,
            entry_orders=tuple(self.entry_orders),
            exit_orders=tuple(self.exit_orders),
            fills=self.fills,
        )


class Trading:
    """Builds round trips and totals from fills, one at a time."""

    def __init__(self, book: Book) -> None:
        self.closed: list[RoundTrip] = []
        self.traded_notional = ZERO
        self.fees = self.funding = ZERO
        self.positions: dict[str, PositionChanged] = {}
        """The latest position, by instrument."""
        self.fills = self.maker_fills = 0
        self.stops = StopFills(book)
        self._multiplier = {instrument.id: instrument.multiplier for instrument in book.instruments}
        self._building: dict[str, _Building] = {}
        self._trades: dict[str, OpenTrade] = defaultdict(OpenTrade)
        self._in_market_ns = 0
        self._in_market_since: int | None = None

    def add(self, fill: Fill) -> None:
        """Add a fill. If it reverses a position, its fee belongs to the round trip that it ends."""
        event, position = fill.event, fill.position
        instrument, multiplier = position.instrument, self._multiplier[position.instrument]
        self.positions[instrument] = position
        self.fills += 1
        self.maker_fills += event.liquidity == "maker"
        self.fees += position.fee
        self.traded_notional += event.quantity * event.price * multiplier
        after = position.quantity
        before = after - (event.quantity if event.side == "buy" else -event.quantity)
        opposed = before and (before > 0) != (event.side == "buy")
        closing = min(abs(before), event.quantity) if opposed else ZERO
        if closing:
            self._building[instrument].reduce(event, closing, position.fee, position.realised_pnl)
        if self._trades[instrument].book(position) is not None:
            self.closed.append(self._building.pop(instrument).done(event.occurred_at, multiplier))
        opening = event.quantity - closing
        if opening:
            if instrument not in self._building:
                self._building[instrument] = _Building(fill, "long" if after > 0 else "short")
            self._building[instrument].add(event, opening, ZERO if closing else position.fee, abs(after))
        self._follow_market(event.occurred_at)

    def adjust(self, adjustment: Adjustment) -> None:
        """Add funding or an adjustment to its round trip. Funding that arrives late belongs to the one before."""
        event, position = adjustment
        name, after, at = position.instrument, position.quantity, event.occurred_at
        self.positions[name] = position
        self.funding += event.amount if isinstance(event, FundingPaid) else ZERO
        building, has_ended = self._building.get(name), self._trades[name].book(position) is not None
        if isinstance(event, FundingPaid) and (building is None or at < building.opened_at):
            for i in reversed(range(len(self.closed))):
                trip = self.closed[i]
                if trip.instrument == name and trip.opened_at <= at:
                    self.closed[i] = trip._replace(gross=trip.gross + position.realised_pnl)
                    return
        if building is not None:
            building.gross += position.realised_pnl
            if has_ended:
                self.closed.append(self._building.pop(name).done(at, self._multiplier[name]))
        if after and name not in self._building:  # an executor's mistake, which has tripped a breaker
            building = self._building[name] = _Building(adjustment, "long" if after > 0 else "short")
            building.most = building.added = abs(after)
            building.added_value = abs(after) * position.average_price
        self._follow_market(at)

    def _follow_market(self, at: int) -> None:
        if self._building and self._in_market_since is None:
            self._in_market_since = at
        elif not self._building and self._in_market_since is not None:
            self._in_market_ns += at - self._in_market_since
            self._in_market_since = None

    def open(self) -> list[RoundTrip]:
        """Return the round trips that are still open."""
        return [b.done(None, self._multiplier[name]) for name, b in sorted(self._building.items())]

    def activity(self, equity: Floats, gross_exposure: Floats, orders: int, start: int, end: int) -> Activity:
        """Return the totals from `start` to `end`, in ns. `equity` and `gross_exposure` cover the same time."""
        still_open = 0 if self._in_market_since is None else max(0, end - self._in_market_since)
        return Activity(
            nets=tuple(float(trip.net) for trip in self.closed),
            holding_ns=tuple(trip.closed_at - trip.opened_at for trip in self.closed if trip.closed_at),
            traded_notional=float(self.traded_notional),
            fees=float(self.fees),
            equity=equity,
            gross_exposure=gross_exposure,
            in_market_ns=self._in_market_ns + still_open,
            span_ns=end - start,
            orders=orders,
            fills=self.fills,
            stops=self.stops.total(),
        )
