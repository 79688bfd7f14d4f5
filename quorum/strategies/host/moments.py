"""The one place that waits for late bars, so that a strategy answers once for all bars of a period."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct

from quorum.agents.common.bars import Candle
from quorum.agents.common.calendar import Calendar
from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk, Holding
from quorum.schemas.base import NS_PER_S

LONGEST_WAIT_S = 30
"""How long after the first live bar the others are awaited; at most a twentieth of a bar. A simulated order that is
this late still fills at the next open."""
MAX_MISSED = 3
"""Periods that a live feed may miss in a row. After that, nobody waits for it until it sends a bar again."""
Closed = list[tuple[Holding, Candle]]


class Waiting(Struct):
    """The state of `Moments`, by instrument id."""

    bars: dict[str, Candle] = {}
    awaited: dict[str, int] = {}
    missed: dict[str, int] = {}
    start: int = 0


class Moments:
    """Collects closed bars, and hands them on by period."""

    def __init__(self, desk: Desk, compared: Iterable[Holding]) -> None:
        """The `compared` instruments are awaited even if their markets close later, or their feeds are slower."""
        self._desk, self._compared = desk, set(compared)
        self._grace = min(LONGEST_WAIT_S * NS_PER_S, desk.bar_s * NS_PER_S // 20)
        self.bars: dict[Holding, Candle] = {}
        """Those that wait for the others of their period."""
        self._awaited: dict[Holding, int] = {}
        """Until when each missing bar is awaited."""
        self._missed = dict.fromkeys(desk.listed, 0)
        self._start = 0
        self.due = NEVER
        """When the bars that have been collected are handed on without the missing ones, in ns."""

    def complete(self, closed: Closed, now: int) -> Iterator[Closed]:
        """Take the bars that have closed at this moment. Yield those of each period that is complete or overdue."""
        if not self.bars and len(closed) == len(self._missed) and len({bar.start for _, bar in closed}) == 1:
            self._missed, self._start = dict.fromkeys(self._missed, 0), closed[0][1].start  # all have come at once
            yield closed
            return
        for holding, bar in sorted(closed, key=lambda each: each[1].start):
            if self.bars and (holding in self.bars or bar.start >= self._start + self._desk.bar_s):
                yield self._release()
            self._start = self._start if self.bars else bar.start
            self.bars[holding], self._missed[holding] = bar, 0
            self._awaited.pop(holding, None)
        if self.bars:
            if self.due == NEVER and len(self.bars) < len(self._missed):
                self._awaited = dict(self._deadlines(now))
            self.due = max(self._awaited.values(), default=now)
            if self.due <= now:
                yield self._release()

    def saved(self) -> Waiting:
        """Return the state."""
        awaited, missed = ({holding.name: n for holding, n in each.items()} for each in (self._awaited, self._missed))
        return Waiting({holding.name: bar for holding, bar in self.bars.items()}, awaited, missed, self._start)

    def restore(self, saved: Waiting) -> None:
        """Continue from a state, for the instruments that the book still has."""
        holdings = self._desk.holdings
        self.bars = {holdings[name]: bar for name, bar in saved.bars.items() if name in holdings}
        self._awaited = {holdings[name]: at for name, at in saved.awaited.items() if name in holdings and self.bars}
        self._missed, self._start = {each: saved.missed.get(name, 0) for name, each in holdings.items()}, saved.start
        self.due = max(self._awaited.values(), default=self._desk.now) if self.bars else NEVER

    def _deadlines(self, now: int) -> Iterable[tuple[Holding, int]]:
        """Yield the instruments whose bars may still come. An archive's bars come exactly at their close, or never."""
        first, bar = next(iter(self.bars.items()))
        own_close = _close(first.calendar, bar)
        grace = self._grace if first.market.bar_delay or first.market.forming else 0
        for holding, missed in self._missed.items():
            is_expected = missed < MAX_MISSED and holding.market.closed_until < bar.end
            if is_expected and holding not in self.bars and holding.instrument.is_member(bar.start * NS_PER_S):
                close = _close(holding.calendar, bar)
                usual = close + holding.market.bar_delay
                if holding in self._compared and close >= own_close and usual > own_close:
                    yield holding, max(usual, now) + grace
                elif close == own_close:
                    yield holding, max(close, now) + grace if grace else now

    def _release(self) -> Closed:
        for holding in self._awaited:
            self._missed[holding] += 1
        closed, self.bars, self._awaited, self.due = list(self.bars.items()), {}, {}, NEVER
        return closed


def _close(calendar: Calendar | None, bar: Candle) -> int:
    """Return when a market closes the period of a bar, in ns; 0 if it does not trade in it."""
    start, end = bar.start * NS_PER_S, bar.end * NS_PER_S
    opens, closes = calendar.span_of_bar(start, end, end - start) if calendar else (start, end)
    return closes if closes > opens else 0
