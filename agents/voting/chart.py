"""Keeps the candles and the published numbers that questions show.

Rows are queued, and turned into candles only when these are read. The scan over market data does none of this work.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np

from quorum.agents.common.frame import EVERY_INSTRUMENT, Floats, Frame, Published
from quorum.agents.common.periods import periods_of
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series import bars as b
from quorum.agents.series.quoted import QUOTED, quoted
from quorum.agents.state.view import View
from quorum.agents.state.voting import Candles, ChartState
from quorum.agents.voting.slots import Source
from quorum.schemas.base import MARKET
from quorum.schemas.events.control import Reading

COLUMNS = b.TIME + 1
"""A candle is open, high, low, close, volume, and its opening time in s."""


class Chart:
    """Writes `ChartState` for the voting agent."""

    def __init__(self, view: View, sources: Sequence[Source]) -> None:
        """Keep what these sources need."""
        self._view, self._bar_s, self.sources = view, view.book.features.bar_s, sources
        self._kept = {self._bar_s: 20} if sources else {}
        """Number of candles by length. The book's own come first; they bridge the wait for its history."""
        for each in sources:
            self._kept[each.bar_s] = max(self._kept.get(each.bar_s, 1), each.candles)
        self._periods = {length: periods_of(view.calendars, length) for length in self._kept}
        self.bars_wanted = max([(n + 1) * length // self._bar_s for length, n in self._kept.items()], default=0)
        """Number of the book's bars that fill every slot."""
        self.series = tuple([each.series for each in sources if each.series])
        self._frame: Frame | None = None
        self._lo = self._hi = 0
        """The unread rows of the frame."""

    def initial(self) -> ChartState:
        """Return the state before any market event."""
        n = len(self._view.instruments)
        candles = {
            length: Candles(closed=[np.empty((0, COLUMNS))] * n, forming=np.zeros((n, b.FORMING_WIDTH)))
            for length in self._kept
        }
        return ChartState(bar_s=self._bar_s, candles=candles)

    def queue(self, frame: Frame, lo: int, hi: int) -> None:
        """Queue rows [lo, hi), which have just been applied. Only one frame is kept."""
        if frame is not self._frame or lo != self._hi:
            self.read()
            self._frame, self._lo = frame, lo
        self._hi = hi

    def read(self) -> dict[int, Candles]:
        """Add the unread rows, and return the candles by length."""
        candles, bar_s = self._view.voting.chart.candles, self._bar_s
        if self._frame is not None and self._lo < self._hi:
            forming, periods = candles[bar_s].forming, self._periods[bar_s]
            bars = b.from_events(self._frame.columns, self._lo, self._hi, forming, bar_s, periods)
            for name in filter(QUOTED.__contains__, self.series):
                self._keep_quoted(name, quoted(name, self._frame, self._lo, self._hi)[1])
            self._lo = self._hi
            for k in dict.fromkeys(bars[:, b.INSTRUMENT].tolist()):
                self._add(int(k), bars[bars[:, b.INSTRUMENT] == k])
        return candles

    def _keep_quoted(self, name: str, numbers: Published) -> None:
        """Keep each instrument's latest number of a series of quotes."""
        for k in np.unique(numbers.instrument).tolist():
            if reading := reading_in({name: numbers}, name, k, self._view.instruments[k], NEVER):
                self.publish(reading)

    def _add(self, k: int, bars: Floats) -> None:
        for length, candles in self._view.voting.chart.candles.items():
            if length == self._bar_s:
                new = bars = _later(bars, candles.closed[k])
            else:
                longer = b.resampled(bars, candles.forming, self._bar_s, length, 0, self._periods[length])
                new = _later(longer, candles.closed[k])
            if len(new):
                candles.closed[k] = np.concatenate((candles.closed[k], new[:, :COLUMNS]))[-self._kept[length] :]

    def learn(self, k: int, past: Floats) -> None:
        """Build an instrument's candles again from past bars and its own later ones, unless some lie in between."""
        tables = self.read()
        if not (tables and len(past)):
            return
        own = _later(tables[self._bar_s].closed[k], past)
        if len(own) >= self._kept[self._bar_s]:
            return
        for length, candles in tables.items():
            candles.closed[k] = candles.closed[k][candles.closed[k][:, b.TIME] < past[0, b.TIME]]
            if length != self._bar_s:
                candles.forming[k] = 0.0
        bars = np.zeros((len(past) + len(own), b.WIDTH))
        bars[:, :COLUMNS], bars[:, b.INSTRUMENT] = np.concatenate((past, own)), k
        self._add(k, bars)

    def scale(self, k: int, price: float, volume: float) -> None:
        """Multiply an instrument's prices and volumes by these factors."""
        factors = np.array((price, price, price, price, volume, 1.0))
        for candles in self.read().values():
            candles.closed[k] = candles.closed[k] * factors
            candles.forming[k, :COLUMNS] *= factors

    def publish(self, reading: Reading) -> None:
        """Keep a number that questions show, unless one about a later time is known."""
        if reading.name in self.series and (reading.key == MARKET or reading.key in self._view.index_of):
            known, place = self._view.voting.chart.readings, f"{reading.key}/{reading.name}"
            if place in known:
                known[place] = max(reading, known[place], key=_newness)
            else:  # sorted, since quotes are read sooner or later, depending on where frames were cut
                self._view.voting.chart.readings = dict(sorted((known | {place: reading}).items()))

    def reading(self, name: str, k: int, now: int) -> Reading | None:
        """Return an instrument's latest number of a series. Live, numbers are events; a replay has them in frames."""
        self.read()
        known, key = self._view.voting.chart.readings, self._view.instruments[k]
        archived = None if self._frame is None else reading_in(self._frame.series, name, k, key, now)
        found = known.get(f"{key}/{name}"), known.get(f"{MARKET}/{name}"), archived
        return max(filter(None, found), key=_newness, default=None)


def reading_in(series: Mapping[str, Published], name: str, k: int, key: str, now: int) -> Reading | None:
    """Return the last revision, known at `now`, of the latest number for the instrument `key`, which has index `k`."""
    if (rows := series.get(name)) is None:
        return None
    known = rows.instrument[: rows.observed_at.searchsorted(now, "right")]
    own = np.flatnonzero((known == k) | (known == EVERY_INSTRUMENT))[::-1]
    if not len(own):
        return None
    i = own[rows.occurred_at[own].argmax()]
    key, about, at = key if known[i] == k else MARKET, rows.occurred_at.item(i), rows.observed_at.item(i)
    return Reading(key=key, name=name, about=about, observed_at=at, value=rows.value.item(i))


def _newness(reading: Reading) -> tuple[int, int]:
    return reading.about, reading.observed_at


def _later(bars: Floats, before: Floats) -> Floats:
    """Return the bars that opened after all earlier ones. A feed may repeat what history has brought."""
    times = np.concatenate((before[-1:, b.TIME] if len(before) else (0.0,), bars[:, b.TIME]))
    later: Floats = bars[times[1:] > np.maximum.accumulate(times)[:-1]]
    return later
