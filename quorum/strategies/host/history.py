"""Gives a strategy its past bars as arrays or data frames. Only closed bars are stored, so it cannot look ahead."""

from dataclasses import dataclass
from importlib import import_module
from typing import Any

import numpy as np

from quorum.market.frame import Floats
from quorum.series.define import Bar

COLUMNS = "open", "high", "low", "close", "volume", "time"


@dataclass(frozen=True)
class history:  # noqa: N801 - it is written like an indicator
    """Asks for recent bars as arrays, when it is the default of a strategy's parameter.

    A rule then receives the `History` of its instrument, and a portfolio receives the `Histories` of all instruments.

    Raises:
        ValueError: `bars` is not a whole number above 0.

    Example:
        @rule
        def wanted(bar, last, past=history(200)):
            return LONG if talib.RSI(past.close)[-1] < 30 else FLAT
    """

    bars: int | None = None
    """How many of the latest bars to keep for each instrument. None keeps all of them."""

    def __post_init__(self) -> None:
        if self.bars is not None and not (type(self.bars) is int and self.bars > 0):
            raise ValueError(f"history takes a whole number of bars above 0, not {self.bars!r}")


def _column(name: str) -> Any:
    return property(lambda self: self.column(name), doc=f"The column `{name}`; see `column`.")


class History:
    """The latest closed bars of one instrument, oldest first, as a rule receives them from `history(n)`.

    Each column is a read-only NumPy array of float64 with one value per bar. Early in a run there may be fewer than `n`
    bars, so check `len(past)`. The newest bar has its real prices, and earlier ones are adjusted for dividends.

    Attributes:
        open: First prices.
        high: Highest prices.
        low: Lowest prices.
        close: Last prices. `close[-1]` belongs to the bar that has just closed.
        volume: Traded quantities, in units of the instrument.
        time: When each bar opened, in seconds since 1970.
        all: The `Histories` of all instruments, as in `past.all["ETH"].close`.
    """

    open, high, low, close, volume, time = map(_column, COLUMNS)

    def __init__(self, bars: int | None, everything: Histories) -> None:
        self.all = everything
        """The histories of all instruments."""
        self._most = bars
        self._table = np.empty((len(COLUMNS), 0))
        self._start = 0
        self._end = 0

    def __len__(self) -> int:
        return self._end - self._start

    def column(self, name: str) -> Floats:
        """Return one column by its name.

        Args:
            name: `"open"`, `"high"`, `"low"`, `"close"`, `"volume"` or `"time"`.

        Returns:
            A read-only float64 array of shape (bars,). Later bars do not change it, so you may keep it.

        Raises:
            ValueError: There is no such column.
        """
        values = self._table[COLUMNS.index(name), self._start : self._end]
        values.flags.writeable = False
        return values

    def frame(self) -> Any:
        """Return the bars as a pandas DataFrame. pandas must be installed.

        Returns:
            The columns `open`, `high`, `low`, `close` and `volume`, indexed by each bar's opening time in UTC.
        """
        pd = import_module("pandas")  # it is the strategy's dependency, not ours
        index = pd.to_datetime(self.time, unit="s", utc=True)
        return pd.DataFrame({name: self.column(name) for name in COLUMNS[:-1]}, index)

    def append(self, bar: Bar) -> None:
        """Add a bar that has closed."""
        # A full table is replaced, not overwritten, because a strategy may keep columns that it was given.
        if self._end == self._table.shape[1]:
            kept = self._table[:, self._start :]
            self._table = np.hstack([kept, np.zeros((len(COLUMNS), len(self) + 64))])
            self._end = len(self)
            self._start = 0

        self._table[:, self._end] = bar[: len(COLUMNS)]
        self._end += 1
        if self._most and len(self) > self._most:
            self._start += 1

    def adjust(self, factor: float) -> None:
        """Multiply the prices of all bars for a dividend. Columns that were already returned do not change."""
        self._table = self._table.copy()
        self._table[: COLUMNS.index("volume")] *= factor

    def saved(self) -> bytes:
        """Return the stored bars as raw float64 bytes, for `restore`."""
        return self._table[:, self._start : self._end].tobytes()

    def restore(self, saved: bytes) -> None:
        """Replace the bars by the latest of those `saved`."""
        self._table = np.frombuffer(saved).reshape(len(COLUMNS), -1)[:, -(self._most or 0) :]
        self._start = 0
        self._end = self._table.shape[1]


class Histories(dict[str, History]):
    """A dict of each instrument's recent bars (a `History`), by symbol. An instrument appears with its first bar."""

    def __init__(self, bars: int | None) -> None:
        super().__init__()
        self.most = bars

    def frame(self, column: str = "close") -> Any:
        """Return one column of all instruments as a pandas DataFrame. pandas must be installed.

        Args:
            column: `"open"`, `"high"`, `"low"`, `"close"` or `"volume"`.

        Returns:
            A frame of shape (bars, symbols), indexed by opening time in UTC. Symbols are in alphabetical order, and a
            missing bar is NaN.
        """
        pd = import_module("pandas")  # it is the strategy's dependency, not ours
        table = pd.DataFrame({name: pd.Series(each.column(column), each.time) for name, each in sorted(self.items())})
        table.index = pd.to_datetime(table.index, unit="s", utc=True)
        return table.tail(self.most or len(table))

    def of(self, symbol: str) -> History:
        """Return an instrument's `History`, and create an empty one if it has none yet."""
        if symbol not in self:
            self[symbol] = History(self.most, self)
        return self[symbol]
