"""What both ways of screening share: the terms of trading in floats, and the record of what an account has done."""

from math import copysign, floor, inf
from typing import NamedTuple

import numpy as np

from quorum.agents.risk.cash import FULLY_INVESTED
from quorum.display.formats import iso
from quorum.market.frame import Floats, Ints
from quorum.reports.measures.halts import IDLE_SHARE, Stop
from quorum.reports.measures.large_fills import is_refused_for_volume
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.bookings import ScreenedBookings
from quorum.research.screening.debts import Debts
from quorum.research.screening.market import ScreenedBars
from quorum.runs.caveat import MANY_TIMES
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument

ROUNDING = 1 + 5e-14
"""Keeps 2.9999999999999996 lots from being rounded down to 2, and 3.0000000000000004 ticks from being rounded up."""
LONGEST_BACKOFF_S = 3_600


class TradingTerms(NamedTuple):
    """The terms on which one instrument trades. For a portfolio, each field is an array. Quantities are in lots."""

    units: float
    """What a lot gains if the price rises by 1."""
    ticks: float
    """Number of ticks in a price of 1; 0 without a tick size."""
    min_notional: float
    buy_fee: float
    """As a share of the notional. So is `sell_fee`."""
    sell_fee: float
    lot_fee: float
    lowest_side: int
    lot_volume: float
    lot_volume_per_price: float
    """What a lot adds to a bar's volume, if that counts units, and if it counts money. Otherwise 0."""
    full_lots: float
    """A full position if the book states a quantity, and otherwise 0."""
    volume_lots: float
    """Number of lots that may fill for each unit of a bar's volume; infinite without a limit."""

    @classmethod
    def of(cls, book: Book, instrument: Instrument) -> TradingTerms:
        """Return the terms that a book states. Raises NeedsEngineError."""
        fees = book.venue.at(instrument.id)
        lot = float(instrument.lot_size)
        taker_bps = fees.taker_bps + fees.spread_bps / 2
        volume_pct = book.venue.max_volume_pct if instrument.has_volume else None
        if volume_pct and instrument.volume == "notional":
            raise NeedsEngineError("venue.max_volume_pct is set for a volume in money")
        return cls(
            units=float(instrument.lot_size * instrument.multiplier),
            ticks=float(1 / instrument.tick_size) if instrument.tick_size else 0.0,
            min_notional=float(instrument.min_notional),
            buy_fee=(taker_bps + fees.buy_tax_bps) / 10_000,
            sell_fee=(taker_bps + fees.sell_tax_bps) / 10_000,
            lot_fee=float(fees.per_unit(instrument)) * lot,
            lowest_side=-instrument.shortable,
            lot_volume=lot if instrument.volume == "units" else 0.0,
            lot_volume_per_price=lot * float(instrument.multiplier) if instrument.volume == "notional" else 0.0,
            full_lots=float((book.risk.order_quantity or 0) / instrument.lot_size),
            volume_lots=volume_pct / 100 / lot if volume_pct else inf,
        )


class ScreenResult(NamedTuple):
    """The result of screening a book."""

    equity: Floats
    """At the market's `marks`."""
    equity_by_bar: Floats
    """At the close of each row."""
    exposure_by_bar: Floats
    """The absolute notional of all positions then."""
    bookings: ScreenedBookings
    orders: int
    fills: int
    trades: int
    fees: float
    ends_open: bool
    last_fill_at: int
    longest_pause: int
    """The longest time, in ns, for which the book was flat between two fills."""
    refused_from: int
    """Since when every entry has been refused; 0 if the last one was not."""
    fills_at: set[int]
    """The ends of the bars that have a fill."""
    first_signal_at: int = 0
    """When the strategy had warmed up or gave its first signal; 0 if it never did."""

    def stop(self, start: int, end: int) -> tuple[Stop | None, int | None]:
        """Return whether refusals stopped the book before `end`, and from when it was flat, as `Halts` does."""
        is_idle = end - self.last_fill_at > max(self.longest_pause, IDLE_SHARE * (end - start))
        if self.ends_open or not (self.last_fill_at and self.refused_from and is_idle):
            return None, None
        at = min(end, max(self.refused_from, self.last_fill_at))
        idle_days = round((end - at) / NS_PER_DAY, 6)
        return Stop(at=iso(self.refused_from), why="since then all entries were refused", idle_days=idle_days), at


class ScreenedAccount:
    """The cash of a screened book, and its counts. Rows are those of the market."""

    def __init__(self, book: Book, market: ScreenedBars) -> None:
        """Start with the book's cash."""
        self.book = book
        self.market = market
        self.cash = float(book.cash)
        """Before the borrowing fees, which `debts` has."""
        self.debts = Debts(book, market)
        self.bookings = ScreenedBookings(book, market)
        self.slippage = book.venue.slippage_bps / 10_000
        self.full_share = (book.risk.order_pct or book.equal_share_pct(0)) / 100
        self.orders = 0
        self.fills = 0
        self.trades = 0
        self.fees = 0.0
        self.refused_from = 0
        self._fills_at: set[int] = set()
        self._last_fill_at = 0
        self._longest_pause = 0
        self._payouts: list[tuple[int, int, float]] = []

    def asks_for_loan(self, long_share: float) -> bool:
        """Return whether long positions that add up to this share of equity may be bought on credit."""
        return long_share > FULLY_INVESTED

    def note_fill(self, at: int, *, was_flat: bool) -> None:
        """Record the time, in ns, at which a position has changed."""
        if was_flat and self._last_fill_at:
            self._longest_pause = max(self._longest_pause, at - self._last_fill_at)
        self._last_fill_at = at
        self._fills_at.add(at)

    def check_volume(self, beyond_volume: Ints | int, fills: Ints | int) -> None:
        """Raise NeedsEngineError if the engine may refuse the book, given these counts of each instrument's fills."""
        if not np.any(beyond_volume) or "volume" in self.book.replay.allow:
            return
        counts = zip(self.book.instruments, np.ravel(beyond_volume), np.ravel(fills), strict=True)
        if any(is_refused_for_volume(self.book, *each) for each in counts):
            raise NeedsEngineError(f"fills are over {MANY_TIMES} times their bar's volume")

    def note_payout(self, at: int, row: int, gain: float) -> None:
        """Record what a delisting at `at` has paid beyond the last price. The account shows that from `row` on."""
        self._payouts.append((at, row, gain))

    def check_retry(self, row: int, refusals: int) -> None:
        """Raise NeedsEngineError if an entry that the venue has canceled so many times would miss a row's open."""
        wait_s = min(2 ** (refusals - 1), LONGEST_BACKOFF_S) if refusals > 1 else 0
        if not self.market.gets_open(row, wait_s * NS_PER_S + self.book.venue.latency_ms * NS_PER_MS):
            raise NeedsEngineError("many entries in a row were canceled at their fill")

    def check_cancel(self, row: int, instruments: Ints | int = 0) -> None:
        """Raise NeedsEngineError if an order that is canceled at a row's close could still fill at the next open."""
        market = self.market
        is_late = row + 1 < len(market) and market.pause[row + 1] < self.book.venue.latency_ms * NS_PER_MS
        if is_late and market.can_fill[row + 1, instruments].any():
            raise NeedsEngineError("an order was canceled while it waited for trading to resume")

    def result(self, by_bar: Floats, exposure_by_bar: Floats, *, ends_open: bool) -> ScreenResult:
        """Return the result, given the equity at the close of each row before the borrowing fees."""
        market = self.market
        equity = by_bar[market.mark_rows]
        for at, row, gain in self._payouts:
            is_between = (market.marks >= at) & (market.mark_rows < row)
            is_between[-1] = row == len(market)
            equity[is_between] += gain
            by_bar[market.times.searchsorted(at) : row] += gain
        if self.debts.paid:
            equity -= self.debts.paid_by(market.marks)
            by_bar -= self.debts.paid_by(market.times)
        equity[0] = float(self.book.cash)
        if equity.min() <= 0:
            raise NeedsEngineError("the book has lost all its equity")
        return ScreenResult(
            equity=equity,
            equity_by_bar=by_bar,
            exposure_by_bar=exposure_by_bar,
            bookings=self.bookings,
            orders=self.orders,
            fills=self.fills,
            trades=self.trades,
            fees=self.fees,
            ends_open=ends_open,
            last_fill_at=self._last_fill_at,
            longest_pause=self._longest_pause,
            refused_from=self.refused_from,
            fills_at=self._fills_at,
        )


def after_split(lots: float, held: float, ratio: float) -> float:
    """Return the signed lots of a position or a waiting order after a split. Raises NeedsEngineError.

    `held` is the position that the order meets, in old lots; 0 for the position itself.
    """
    is_resizing = lots and held and lots != -held
    if is_resizing and not (float(lots * ratio).is_integer() and float(held * ratio).is_integer()):
        raise NeedsEngineError("a split has left fractions of lots while a position was resized")
    whole = floor(abs(lots) * ratio * ROUNDING)
    if lots and not whole:
        raise NeedsEngineError("a split has left less than a lot")
    return copysign(whole, lots)
