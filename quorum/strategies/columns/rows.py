"""Keeps a row of numbers for each closed bar, and arranges the rows as tables."""

from array import array
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from quorum.agents.desk import Desk
from quorum.market.calendar import strategy_calendars
from quorum.market.frame import Floats, Ints
from quorum.market.periods import MONTH_S, WEEK_S, first_dates, period_of_bars
from quorum.schemas.fields import MAX_BLOB_BYTES
from quorum.schemas.zones import DAY_S
from quorum.series.bars import TIME
from quorum.series.dates import date_fields, trading_days
from quorum.series.graph import OWN, NodeInput
from quorum.series.streaming import Bars, Indicators
from quorum.strategies.columns.definition import DATES, OHLC, PRICES, ColumnsDefinition
from quorum.strategies.columns.periods import KnownAt

MAX_WARM_UP_BARS = 5_000
CLOSED_UNTIL = "closed_until"
"""Among the `dates` of the last intraday bar of a session: when the next session opens, in s. Other bars have 0."""
_DIVIDENDS = "dividends"


class StoredBars(NamedTuple):
    """The bars of one instrument or of all, in order of time."""

    times: Ints
    """When each bar opened, in s."""
    until: Ints
    """A row stands for the labels before this time: a Friday also for its weekend. That follows from the calendar."""
    columns: dict[str, Floats]
    """Each is float64[rows], or float64[rows, instruments]."""
    dates: dict[str, Floats]
    symbols: dict[str, float]
    """With the time from which each may be shown. An earlier column would reveal that it is going to join."""
    has_dates: bool
    """Whether the times stand for dates, which are the same in every time zone."""
    dividends: dict[str, Floats]
    """For each column of prices with a dividend, in its shape: the factor that each row applies to all earlier ones."""
    bar_s: int = DAY_S
    zone: str | None = None
    known_at: KnownAt | None = None
    """How the strategy's labels are read: on this zone's clock, and with this meaning if they start periods."""
    is_naive: bool = False
    """Whether labels without a zone are on that clock too. Otherwise they are in UTC."""

    def cut(self, lo: int, hi: int) -> StoredBars:
        """Return the rows [lo, hi)."""
        columns, dates = ({name: x[lo:hi] for name, x in each.items()} for each in (self.columns, self.dates))
        dividends = {name: x[lo:hi] for name, x in self.dividends.items()}
        times = self.times[lo:hi]
        return self._replace(times=times, until=self.until[lo:hi], columns=columns, dates=dates, dividends=dividends)

    def adjusted(self, real_row: int = -1) -> StoredBars:
        """Return the table with its prices adjusted for its dividends, so that those of one row stay as they are."""
        columns = dict(self.columns)
        for name, factors in self.dividends.items():
            later = np.ones_like(factors)
            later[:-1] = np.cumprod(factors[:0:-1], axis=0)[::-1]
            columns[name] = columns[name] * (later / later[real_row])
        return self._replace(columns=columns, dividends={})

    def ex_rows(self) -> list[int]:
        """Return the rows, other than the first, at which a dividend lowers any earlier prices."""
        rows = {row for factors in self.dividends.values() for row in np.nonzero(factors != 1.0)[0].tolist()}
        return sorted(rows - {0})


class BarStore:
    """Stores the bars that a vectorized strategy reads: a row of prices, time and series per instrument and bar."""

    def __init__(
        self,
        desk: Desk,
        definition: ColumnsDefinition,
        indicators: Indicators,
        series: Mapping[str, NodeInput],
        priced: Mapping[str, int],
    ) -> None:
        """`priced` has those `series` that are prices, each with the index of their instrument or `OWN`."""
        self._desk = desk
        self.definition = definition
        self._indicators = indicators
        self._series = series
        self._calendars = strategy_calendars(desk.book)
        self._reading = desk.bar_s, definition.tz, definition.known_at, definition.is_naive
        self.most_live = definition.history or max(MAX_WARM_UP_BARS, definition.warm_up)
        self.most = self.most_live if desk.is_live else definition.history
        """Number of rows to keep. Only a replay keeps all."""
        self._keys = [*PRICES, "time", *(f"{name} {indicators.graph.keys[x.node]}" for name, x in series.items())]
        self._slots = [[indicators.slot(each, x.index) for each in series.values()] for x in desk.instrument_list]
        self._numbers = [array("d") for _ in desk.instrument_list]
        self._priced = {**dict.fromkeys(OHLC, OWN), **priced}
        self._dividends = [array("d") for _ in desk.instrument_list]
        """By instrument, in pairs: when the first bar after a dividend opened, and the factor for the earlier bars."""
        self.bytes_per_bar = sum(each.itemsize * len(self._keys) for each in self._numbers)

    @property
    def wanted(self) -> int:
        """Number of past bars to load when a live book starts: the strategy's `history`, if it sets one.

        Otherwise, as many as fill half of the warm-up message, up to `MAX_WARM_UP_BARS`, but at least its `warm_up`.
        """
        room = MAX_BLOB_BYTES // 2 // self.bytes_per_bar
        return self.definition.history or max(min(room, MAX_WARM_UP_BARS), self.definition.warm_up)

    def append(self, bars: Bars) -> None:
        """Append a row for each newly closed bar, and drop the oldest beyond the limit. Update the indicators first."""
        values = self._indicators.values
        is_member = self._indicators.is_member
        kept = (self.most or 0) * len(self._keys)
        for timeframe, k, bar in bars:
            if not timeframe and ((numbers := self._numbers[k]) or is_member[k]):
                numbers.extend(bar[: TIME + 1])
                numbers.extend(map(values.__getitem__, self._slots[k]))
                if kept:
                    del numbers[:-kept]

    def extend(self, indexes: list[int], starts: Ints, prices: Floats, series: Sequence[Floats]) -> None:
        """Do what `append` does for many moments with a bar of each of these instruments.

        `prices` is float64[moments, instruments, 5], and each of `series` is float64[moments, instruments].
        """
        times = np.broadcast_to(starts[:, None], prices.shape[:2])
        rows = np.dstack((prices, times, *series))
        kept = (self.most or 0) * len(self._keys)
        for n, k in enumerate(indexes):
            if (numbers := self._numbers[k]) or self._indicators.is_member[k]:
                numbers.frombytes(rows[:, n].tobytes())
                if kept:
                    del numbers[:-kept]

    def note_dividend(self, k: int, time: int, factor: float) -> None:
        """Note that an instrument's prices before the bar that opens at `time` are to be multiplied by `factor`."""
        self._dividends[k].extend((time, factor))

    def _factors(self, instruments: Sequence[int], times: Ints) -> Floats | None:
        """Return the factors of dividends as float64[times, instruments], or None if these instruments had none."""
        if not any(self._dividends[k] for k in instruments):
            return None
        factors = np.ones((len(times) + 1, len(instruments)))  # the extra row takes those after the last time
        for n, k in enumerate(instruments):
            noted = self._dividends[k]
            np.multiply.at(factors[:, n], times.searchsorted(noted[::2]), noted[1::2])
        return factors[:-1]

    def _with_dividends(self, table: StoredBars, instruments: Sequence[int]) -> StoredBars:
        """Return a table of these instruments with the dividends for each of its columns of prices."""
        own = self._factors(instruments, table.times)
        dividends = {}
        for name, owner in self._priced.items():
            factors = own if owner == OWN else self._factors([owner], table.times)
            if factors is not None:
                column = table.columns[name]
                dividends[name] = np.broadcast_to(factors if column.ndim > 1 else factors[:, 0], column.shape)
        return table._replace(dividends=dividends)

    def missing(self, k: int) -> int:
        """Return how many rows an instrument lacks for the strategy's warm-up."""
        return max(self.definition.warm_up - len(self._numbers[k]) // len(self._keys), 0)

    def end_like(self, other: BarStore, k: int, count: int) -> bool:
        """Return whether an instrument's last two rows exactly equal the two before row `count` of `other`."""
        own = self._numbers[k][-2 * len(self._keys) :]
        end = count * len(self._keys)
        return bool(own) == bool(end) and own.tobytes() == other._numbers[k][end - len(own) : end].tobytes()

    def times(self, k: int) -> Ints:
        """Return when an instrument's bars opened, in s."""
        return np.array(self._numbers[k][TIME :: len(self._keys)]).astype(np.int64)

    def table(self, k: int, symbol: str) -> StoredBars:
        """Return the stored bars of the instrument with index `k` as a table, under the name `symbol`."""
        return self._with_dividends(self._table(k, symbol), [k])

    def _table(self, k: int, symbol: str) -> StoredBars:
        columns = dict(zip((*PRICES, "time", *self._series), self._columns(k), strict=True))
        times = self.times(k)
        del columns["time"]
        length_s = period_of_bars(self._desk.bar_s)
        days = trading_days(self._calendars[k])
        dates = dict(zip(DATES, date_fields(days, times, np.full(len(times), length_s)).T, strict=True))
        dates[CLOSED_UNTIL] = np.zeros(len(times))
        if length_s < DAY_S and (dates["minutes_since_open"] > 0).all():  # or else bars also come between sessions
            _, opens, closes, *_ = days
            next_opens = opens[np.minimum(closes.searchsorted(times, "right") + 1, len(opens) - 1)]
            dates[CLOSED_UNTIL] = np.where(dates["minutes_to_close"] > 0, 0.0, next_opens)
        until = times + length_s * (dates["days_to_next_session"].astype(np.int64) if length_s == DAY_S else 1)
        until = until if length_s % MONTH_S else first_dates(until + WEEK_S, MONTH_S)
        has_dates = length_s >= DAY_S and not (times % DAY_S).any()
        until = before_next(until, times)
        return StoredBars(times, until, columns, dates, {symbol: -np.inf}, has_dates, {}, *self._reading)

    def panel(self, symbols: Sequence[str]) -> StoredBars:
        """Return the rows of all instruments side by side, in alphabetical order. A missing bar is NaN."""
        tables = {symbol: self._table(symbols.index(symbol), symbol) for symbol in sorted(symbols)}
        times = np.unique(np.concatenate([each.times for each in tables.values()]))
        columns = {name: np.full((len(times), len(tables)), np.nan) for name in (*PRICES, *self._series)}
        dates = {name: np.full(len(times), np.inf) for name in (*DATES, CLOSED_UNTIL)}
        until = np.full(len(times), np.iinfo(np.int64).max)
        for n, table in enumerate(tables.values()):
            rows = times.searchsorted(table.times)
            until[rows] = np.minimum(until[rows], table.until)
            for name, column in columns.items():
                column[rows, n] = table.columns[name]
            for name, field in dates.items():  # a month ends when it has ended in all these markets
                field[rows] = np.minimum(field[rows], table.dates[name])
        columns |= {name: np.fmax.reduce(columns[name], 1) for name, x in self._series.items() if x.instrument >= 0}
        if len(set(self._calendars)) > 1:  # another market may still have bars to come
            dates[CLOSED_UNTIL][:] = 0
        is_hidden = self._desk.book.has_members
        has_dates = all(each.has_dates for each in tables.values())
        since = {name: min(x.times[:1], default=np.inf) if is_hidden else -np.inf for name, x in tables.items()}
        whole = StoredBars(times, before_next(until, times), columns, dates, since, has_dates, {}, *self._reading)
        whole = self._with_dividends(whole, [symbols.index(symbol) for symbol in tables])
        return whole.cut(-(self.most or 0), len(times))

    def _columns(self, k: int) -> Floats:
        return np.array(self._numbers[k]).reshape(-1, len(self._keys)).T

    def saved(self, k: int) -> dict[str, bytes]:
        """Return an instrument's columns, and any dividends, as the bytes of their floats."""
        saved = {key: column.tobytes() for key, column in zip(self._keys, self._columns(k), strict=True)}
        if self._dividends[k]:
            saved[_DIVIDENDS] = self._dividends[k].tobytes()
        return saved

    def restore(self, k: int, saved: Mapping[str, bytes]) -> None:
        """Replace an instrument's rows. A column that an edit has added is NaN. Raises ValueError if sizes differ."""
        unknown = np.full_like(np.frombuffer(saved.get("time", b"")), np.nan)
        rows = np.column_stack([np.frombuffer(saved[key]) if key in saved else unknown for key in self._keys])
        self._numbers[k] = array("d", rows[-(self.most or 0) :].tobytes())
        self._dividends[k] = array("d", saved.get(_DIVIDENDS, b""))


def before_next(until: Ints, times: Ints) -> Ints:
    """Let each bar keep its own label, even on a day that the calendar does not expect."""
    until[:-1] = np.minimum(until[:-1], times[1:])
    return until
