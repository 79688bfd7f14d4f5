"""The time that a run's figures cover: from its strategy's first signal on.

Before that signal, the strategy was warming up or had nothing to say. An instrument that is listed only for its prices,
such as an exchange rate, does not begin it either. Times are in ns.
"""

from typing import NamedTuple

import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.reports.measures.equity_marks import Marks, Priced
from quorum.reports.measures.trading_days import TradingDays
from quorum.runs.rundir import Prices
from quorum.schemas.book.book import Book

FIRST_SIGNAL = "first_signal_at"
"""The fact in a run's summary from which its own time follows. A run without it is measured whole."""


class OwnTime(NamedTuple):
    """Cuts a run's prices and curves to its strategy's own time."""

    start: int = 0
    """The time of the first sampled price that counts; 0 if all do."""

    @classmethod
    def of(cls, book: Book, prices: Prices, first_signal_at: int, first_order_at: int = 0) -> OwnTime:
        """Return the time from the last price by the first signal. Voters or an operator may have traded before it.

        Either time is 0 if there was none.
        """
        traded = [prices[x.id][0] for x in book.instruments if x.traded and x.id in prices and len(prices[x.id][0])]
        start, last = Priced.at(traded)
        began = min(first_signal_at, first_order_at or first_signal_at)
        if start < began < last:
            start = max(int(at[: at.searchsorted(began, "right")].max(initial=0)) for at in traded)
        return cls(start) if Priced.of(prices).first < start < last else cls()

    def prices(self, book: Book, prices: Prices) -> Prices:
        """Return the prices that count. Each begins with its last one by the start, unless its trading had ended."""
        untraded = {each.id for each in book.instruments if not each.traded}
        found = {}
        for name, (at, price) in prices.items():
            if not len(at) or at[0] >= self.start:
                found[name] = at, price
            elif at[-1] >= self.start or name in untraded:
                first = at.searchsorted(self.start, "right") - 1
                found[name] = np.maximum(at[first:], self.start), price[first:]
        return found

    def times(self, times: Ints) -> Ints:
        """Return the times of an equity curve that count."""
        return np.maximum(times[self._rows(times)], self.start)

    def values(self, times: Ints, values: Floats) -> Floats:
        """Return a curve's values that count. The first is from before anything was traded at the start."""
        return values[self._rows(times)]

    def marks(self, marks: Marks) -> Marks:
        """Return the equity marks that count."""
        return Marks(self.times(marks.times), *(self.values(marks.times, each) for each in marks[1:]))

    def _rows(self, times: Ints) -> Ints:
        before = max(int(times.searchsorted(self.start)) - 1, 0)
        since = max(int(times.searchsorted(self.start, "right")), 1)
        return np.append(before, np.arange(since, len(times)))


def signal_facts(book: Book, prices: Prices, first_signal_at: int) -> dict[str, int]:
    """Return the fact for a run's summary, or none if all of the run is the strategy's own time."""
    return {} if OwnTime.of(book, prices, first_signal_at) == OwnTime() else {FIRST_SIGNAL: first_signal_at}


def days_of_curve(book: Book, prices: Prices, times: Ints) -> TradingDays:
    """Return the trading days of a stored equity curve, given all prices of its run."""
    return TradingDays.of(book, OwnTime(int(times[0])).prices(book, prices))
