"""The borrowing fee of screened short positions. Every other rule for debts hands the book to the full engine."""

import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.reports.measures.curves import last_rows
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.market import ScreenedBars
from quorum.schemas.book.book import Book

FEE_AT_LIMIT = "a borrowing fee has left too little room for an entry under a limit"
ROUNDING_SHARE = 1e-12
"""Share of the starting cash by which floats may leave a balance of 0 below it."""
SAFETY = 2
"""From this multiple of the maintenance margin, the full engine must decide whether the account is liquidated."""


class Debts:
    """Adds up the nightly fees of a screened book's short positions, and watches its loans and its margin."""

    def __init__(self, book: Book, market: ScreenedBars) -> None:
        """Start before the first night."""
        self._book = book
        self._market = market
        yearly_pct = [book.venue.at(each.id).borrow_pct_of(each) for each in book.instruments]
        units = [float(each.lot_size * each.multiplier) for each in book.instruments]
        self._rates = np.multiply(yearly_pct, units) / 36_500
        """What a short lot pays for a night at a price of 1."""
        self._least_share = SAFETY * max(each.maintenance_margin_pct for each in book.instruments) / 100
        self._nightly = np.zeros(len(market.midnights))
        self._nights = 0
        self.paid = 0.0
        """The fees so far."""
        self.paid_by_instrument = np.zeros(len(units))

    def pay_until(self, at: int, short_lots: Floats | float | None) -> None:
        """Pay the nights before `at`, in ns, for the lots that have been short since the last call, if any."""
        market = self._market
        first = self._nights
        self._nights = max(first, market.nights_before(at))
        if first == self._nights or short_lots is None:
            return

        by_instrument = market.night_prices[first : self._nights] * (self._rates * short_lots)
        self.paid_by_instrument += by_instrument.sum(axis=0)
        fees = by_instrument.sum(axis=1)
        self._nightly[first : self._nights] = fees
        self.paid += float(fees.sum())

    def paid_by(self, times: Ints) -> Floats:
        """Return the fees that were paid by each of some ascending times."""
        paid: Floats = np.append(0.0, self._nightly.cumsum())[last_rows(self._market.midnights + 1, times) + 1]
        return paid

    def check_short(self) -> None:
        """Raise NeedsEngineError if the fee of a short position would depend on when it traded inside a bar."""
        if self._market.has_nights_in_bars and self._rates.any():
            raise NeedsEngineError("a short position pays venue.borrow_pct for nights inside its bars")

    def check_balance(self, balance: float) -> None:
        """Raise NeedsEngineError if the cash that bears interest, before the fees, is a loan with a cost."""
        if self._book.venue.debit_pct and balance - self.paid < -ROUNDING_SHARE * float(self._book.cash):
            raise NeedsEngineError("the book has a loan, which pays venue.debit_pct")

    def check_margin(self, cash: Floats | float, worst_values: Floats) -> None:
        """Raise NeedsEngineError if an account may be liquidated. Each row has its positions' worst signed values."""
        equity = cash - self.paid + worst_values.sum(axis=1)
        if (equity <= self._least_share * np.abs(worst_values).sum(axis=1)).any():
            raise NeedsEngineError("the book has lost nearly all its equity")
