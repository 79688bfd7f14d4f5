"""Records a screened account's fills and corporate actions, and computes the measures of its trades from them.

The totals are those that `RoundTripBuilder` and `PositionChanges` compute from the events of the full engine.
"""

from math import nan
from typing import NamedTuple

import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.reports.measures.curves import Valued
from quorum.reports.measures.slippage import BPS
from quorum.reports.measures.trades import Activity, covered_ns
from quorum.research.screening.market import ScreenedBars
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book

ON_ARRIVAL = -1
AT_OPEN = -2
INSIDE_BAR = -3
"""When in its bar a fill happens: as a new order meets the open, as the open passes a resting one, or later."""


class Booking(NamedTuple):
    """The columns of a table of fills and corporate actions. A quantity is what gains 1 if the price rises by 1."""

    row: Floats
    """The first row whose close shows it."""
    when: Floats
    """The time of an action in ns, or for a fill `ON_ARRIVAL`, `AT_OPEN` or `INSIDE_BAR`."""
    instrument: Floats
    position: Floats
    """The signed quantity after it."""
    cash: Floats
    """The change of the cash, after fees."""
    borrowing_paid: Floats
    """The instrument's borrowing fees so far."""
    price: Floats
    bought: Floats
    """The signed quantity of a fill; 0 for an action."""
    market_price: Floats
    """The price before slippage."""


class ScreenedBookings:
    """The bookings of one screened book.

    Attributes:
        rows: Single bookings, with the fields of `Booking`, in order.
        tables: The same for a portfolio, which books many instruments at once: each has a column per booking.
    """

    def __init__(self, book: Book, market: ScreenedBars) -> None:
        """Start without any."""
        self._book = book
        self._market = market
        self.rows: list[tuple[float, ...]] = []
        self.tables: list[Floats] = []
        self.stop_cost = 0.0
        self.stop_slippage = 0.0

    def activity(self, equity: Valued, exposure_by_bar: Floats, orders: int, fills: int, fees: float) -> Activity:
        """Return the trading totals over the time of `equity`, which has a value at each close.

        `exposure_by_bar` is the absolute notional of all positions at the close of each of the market's rows.
        """
        booked = self._by_instrument()
        instruments = booked.instrument.astype(np.int64)
        is_first = np.diff(instruments, prepend=-1) != 0
        before = np.where(is_first, 0.0, np.roll(booked.position, 1))
        at, shown_at = self._times(booked)

        # A round trip has earned what the cash has gained from flat to flat, less the fees for borrowing.
        opens = np.flatnonzero((before == 0) & (booked.position != 0))
        closes = np.flatnonzero((before != 0) & (booked.position == 0))
        closed = opens.searchsorted(closes) - 1
        gains = np.add.reduceat(booked.cash, opens) if len(opens) else np.empty(0)
        nets = gains[closed] - (booked.borrowing_paid[closes] - booked.borrowing_paid[opens[closed]])
        ids = np.array([instrument.id for instrument in self._book.instruments])
        by_closing = np.lexsort((ids[instruments[closes]], shown_at[closes]))

        start = equity.times.item(0)
        end = equity.times.item(-1)
        ends_at = np.full(len(opens), end)
        ends_at[closed] = shown_at[closes]
        slippage = float(((booked.price - booked.market_price) * booked.bought).sum())
        at_market = float(np.abs(booked.market_price * booked.bought).sum())
        return Activity(
            nets=nets[by_closing].data,
            holding_ns=(ends_at - shown_at[opens])[closed].data,
            fees=fees,
            traded_notional=float(np.abs(booked.price * booked.bought).sum()),
            equity=equity.values.data,
            exposure=self._mean_exposure(booked, before, at, equity, exposure_by_bar),
            in_market_ns=covered_ns(shown_at[opens], ends_at),
            span_ns=end - start,
            orders=orders,
            fills=fills,
            stop_cost=self.stop_cost,
            stop_slippage=self.stop_slippage,
            slippage=slippage,
            slippage_bps=slippage / at_market * BPS if at_market else 0.0,
        )

    def _by_instrument(self) -> Booking:
        if not self.tables:
            return Booking(*np.array(self.rows, float).reshape(-1, len(Booking._fields)).T)
        table = np.hstack(self.tables)
        return Booking(*table[:, Booking(*table).instrument.argsort(kind="stable")])

    def _times(self, booked: Booking) -> tuple[Ints, Ints]:
        """Return when each booking occurred, and the time of its price. Bars that have only a close show that one."""
        market = self._market
        rows = np.minimum(booked.row.astype(np.int64), len(market) - 1)
        closes = market.times[rows]
        opens = closes - market.lengths[rows]
        arrivals = np.maximum(opens, market.times[rows - 1] + self._book.venue.latency_ms * NS_PER_MS)

        at = booked.when.astype(np.int64)
        is_fill = at < 0
        at[is_fill] = np.choose(-1 - at[is_fill], (arrivals[is_fill], opens[is_fill], closes[is_fill]))
        has_only_closes = rows < market.first_range_rows[booked.instrument.astype(np.int64)]
        return at, np.where(is_fill & has_only_closes, closes, at)

    def _mean_exposure(self, booked: Booking, before: Floats, at: Ints, equity: Valued, by_bar: Floats) -> float:
        """Return the mean over time of absolute notional / equity; NaN if no time has passed."""
        times, values = equity
        market = self._market
        first = int(market.times.searchsorted(times[0]))
        weights = np.diff(times) / values[:-1]
        if not weights.any():
            return nan
        from_closes = (by_bar[first : first + len(weights)] * weights).sum()

        # A booking between two closes changes the notional for the rest of that time, at its own price.
        rows = booked.row.astype(np.int64)
        notional = np.abs(booked.position * booked.price)
        follows_another = (np.diff(rows, prepend=-1) == 0) & (np.diff(booked.instrument, prepend=-1) == 0)
        at_last_close = np.abs(before * market.price[rows - 1, booked.instrument.astype(np.int64)])
        change = notional - np.where(follows_another, np.roll(notional, 1), at_last_close)
        next_closes = np.clip(rows - first, 1, len(weights))
        from_bookings = (change * (times[next_closes] - at).clip(min=0) / values[next_closes - 1]).sum()
        return float((from_closes + from_bookings) / (times[-1] - times[0]))
