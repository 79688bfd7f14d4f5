"""The one place that waits for late bars, so that a strategy which compares instruments gets a whole period."""

from bisect import insort
from collections.abc import Iterable, Iterator

from msgspec import Struct

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.snapshot import NEVER
from quorum.market.bar_block import BarBlock
from quorum.market.bars import Candle
from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.zones import DAY_S
from quorum.series.dates import candle_of
from quorum.series.streaming import Bars

LONGEST_WAIT_S = 30
"""How long after the first live bar the others are awaited; at most a twentieth of a bar. A simulated order that is
this late still fills at the next open."""
BEFORE_OPEN_NS = 30 * NS_PER_MIN
"""How long before the open a daily bar is given up. That leaves time for votes and for the opening auction."""
MAX_MISSED = 3
"""Periods that a live feed may miss in a row. After that, nobody waits for it until it sends a bar again."""
Closed = list[tuple[InstrumentState, Candle]]


def closed_of(desk: Desk, bars: Bars) -> Closed:
    """Return bars of the book's own length in the form in which the desk reports them."""
    return [(desk.instrument_list[index], candle_of(bar, desk.bar_s)) for _, index, bar in bars]


def last_closed(desk: Desk, stretch: BarBlock) -> Closed:
    """Return the bars of a stretch's last moment, in the form in which the desk reports them."""
    start = stretch.starts.item(-1)
    bars = (Candle(start, start + desk.bar_s, *prices) for prices in stretch.prices[-1].tolist())
    return [(desk.instrument_list[index], bar) for index, bar in zip(stretch.indexes, bars, strict=True)]


class Waiting(Struct):
    """A snapshot of the closed bars that wait for other instruments' bars of the same period, by instrument id."""

    bars: dict[str, Candle] = {}
    awaited: dict[str, int] = {}
    missed: dict[str, int] = {}
    start: int = 0
    later: list[tuple[str, Candle]] = []


class Moments:
    """Collects the closed bars of all instruments, and passes those of one period to the strategy together."""

    def __init__(self, desk: Desk, compared: Iterable[InstrumentState]) -> None:
        """The `compared` instruments are awaited even if their markets close later, or their feeds are slower."""
        self._desk = desk
        self._compared = set(compared)
        self._grace = min(LONGEST_WAIT_S * NS_PER_S, desk.bar_s * NS_PER_S // 20)
        self.bars: dict[InstrumentState, Candle] = {}
        """The bars that wait for the others of their period."""
        self._later: Closed = []
        """The bars of later periods, oldest first."""
        self._awaited: dict[InstrumentState, int] = {}
        """Until when each missing bar is awaited."""
        self._missed = dict.fromkeys(desk.instrument_list, 0)
        """How many periods in a row each instrument was awaited in vain."""
        self._start = 0
        """Start of the period that is being collected, or else of the last one, in s."""
        self.due = NEVER
        """When the bars that have been collected are handed on without the missing ones, in ns."""
        self._has_missed = False
        """Whether a bar of the last period was awaited in vain."""
        self._has_one_calendar = len({each.calendar for each in desk.instrument_list}) == 1

    def complete(self, closed: Closed, now: int) -> Iterator[Closed]:
        """Add newly closed bars, and yield the bars of each period that is complete for all instruments, or overdue."""
        # Usually nothing is waiting, and every instrument has a bar of the same period.
        if not self.bars and len(closed) == len(self._missed) and len({bar.start for _, bar in closed}) == 1:
            self.note_whole_period(closed[0][1].start)
            yield closed
            return

        for instrument, bar in sorted(closed, key=_start_of):
            if self._compared and (self._later or (self._awaited and instrument.market.bar_delay)):
                self._sort_in(instrument, bar, now)
                continue
            if self._is_later(instrument, bar):
                yield self._release()
            self._add(instrument, bar)

        # Periods are handed on, oldest first, until one has to wait for a missing bar.
        is_catching_up = bool(self._later)
        while self.bars or self._later:
            while self._later and not self._is_later(*self._later[0]):
                self._add(*self._later.pop(0))
            if self.due == NEVER and len(self.bars) < len(self._missed):
                self._awaited = dict(self._deadlines(now, is_catching_up=is_catching_up))
            self.due = max(self._awaited.values(), default=now)
            if self.due > now:
                return
            yield self._release()

    def note_whole_period(self, start: int) -> None:
        """Record that the bars of all instruments for a period have come at once. `start` is in s."""
        self._missed = dict.fromkeys(self._missed, 0)
        self._start = start
        self._has_missed = False

    def passes_at_once(self, count: int) -> bool:
        """Return whether further periods with the bars of the last one, `count` in number, would wait for nothing."""
        return self.due == NEVER and (count == len(self._missed) or (self._has_one_calendar and not self._has_missed))

    def _is_later(self, instrument: InstrumentState, bar: Candle) -> bool:
        """Return whether a bar belongs to a later period than the one that is being collected."""
        return bool(self.bars) and (instrument in self.bars or bar.start >= self._start + self._desk.bar_s)

    def _add(self, instrument: InstrumentState, bar: Candle) -> None:
        """Add a bar to the period that is being collected, and stop waiting for its instrument."""
        self._start = self._start if self.bars else bar.start
        self.bars[instrument] = bar
        self._missed[instrument] = 0
        self._awaited.pop(instrument, None)

    def _sort_in(self, instrument: InstrumentState, bar: Candle, now: int) -> None:
        """Queue a live bar in order of time. After an outage, all bars of one instrument come before the next one's."""
        if bar.start + self._desk.bar_s <= self._start:  # it is older, so the collected bars go back into the queue
            self._later[:0] = self.bars.items()
            self.bars = {}
            self._awaited = {}
            self.due = NEVER
        elif self._is_later(instrument, bar):
            self._awaited = {
                other: min(at, now + self._grace) for other, at in self._awaited.items() if other is not instrument
            }
        insort(self._later, (instrument, bar), key=_start_of)

    def newest(self, instrument: InstrumentState) -> Candle | None:
        """Return an instrument's newest bar that is still waiting for other instruments' bars, or None."""
        return next((bar for each, bar in reversed(self._later) if each is instrument), self.bars.get(instrument))

    def restate(self, instrument: InstrumentState, shares: float) -> None:
        """Adjust an instrument's waiting bars for a split, multiplying their prices by `shares`."""
        if instrument in self.bars:
            self.bars[instrument] = self.bars[instrument].of_shares(shares)
        self._later = [(each, bar.of_shares(shares) if each is instrument else bar) for each, bar in self._later]

    def saved(self) -> Waiting:
        """Return a snapshot of the bars that are waiting for other instruments' bars, and of their deadlines."""
        return Waiting(
            bars={instrument.name: bar for instrument, bar in self.bars.items()},
            awaited={instrument.name: until for instrument, until in self._awaited.items()},
            missed={instrument.name: count for instrument, count in self._missed.items()},
            start=self._start,
            later=[(instrument.name, bar) for instrument, bar in self._later],
        )

    def restore(self, saved: Waiting) -> None:
        """Continue from a state, for the instruments that the book still has."""
        instruments = self._desk.instruments
        self.bars = {instruments[name]: bar for name, bar in saved.bars.items() if name in instruments}
        self._later = [(instruments[name], bar) for name, bar in saved.later if name in instruments]
        self._awaited = {
            instruments[name]: at for name, at in saved.awaited.items() if name in instruments and self.bars
        }
        self._missed = {each: saved.missed.get(name, 0) for name, each in instruments.items()}
        self._start = saved.start
        self.due = max(self._awaited.values(), default=self._desk.now) if self.bars or self._later else NEVER

    def _deadlines(self, now: int, *, is_catching_up: bool) -> Iterable[tuple[InstrumentState, int]]:
        """Yield each instrument whose bar for the present period may still come, with the time until which to wait.

        An archive's bars come exactly at their close, or never.
        """
        # A book that reads each instrument's bars by themselves waits for none.
        reads_other_bars = self._compared or self._desk.book.execution.route  # a route compares all listings
        if not reads_other_bars:
            return

        first, bar = next(iter(self.bars.items()))
        own_close = _close(first.calendar, bar)
        is_live = is_catching_up or first.market.bar_delay
        grace = self._grace if is_live or first.market.forming else 0
        free_until = self._free_until(now) if is_live else 0

        for instrument, missed in self._missed.items():
            is_expected = missed < MAX_MISSED and instrument.market.closed_until < bar.end
            if is_expected and instrument not in self.bars and instrument.spec.is_member(bar.start * NS_PER_S):
                close = _close(instrument.calendar, bar)
                delay = instrument.market.bar_delay
                is_usual = delay < self._desk.bar_s * NS_PER_S and not close <= now < free_until  # not an outage's
                usual = close + delay if is_usual else close

                # A compared instrument is awaited even if its market closes later. Any other is awaited only if it
                # closes at the same time.
                if instrument in self._compared and close >= own_close and (usual > own_close or is_live):
                    yield instrument, now + grace if self._later else max(max(usual, now) + grace, free_until)
                elif close == own_close:
                    yield instrument, max(close, now) + grace if grace else now

    def _free_until(self, now: int) -> int:
        """Return until when the wait for a daily bar costs nothing, because all of the book's markets are closed."""
        opens = (each.calendar.opens_at(now) if each.calendar else now for each in self._missed)
        return min(opens) - BEFORE_OPEN_NS if self._desk.bar_s >= DAY_S else 0

    def _release(self) -> Closed:
        """Return the collected bars and start over. Each instrument that is still awaited has missed this period."""
        for instrument in self._awaited:
            self._missed[instrument] += 1
        self._has_missed = bool(self._awaited)
        closed = list(self.bars.items())
        self.bars = {}
        self._awaited = {}
        self.due = NEVER
        return closed


def _start_of(closed: tuple[InstrumentState, Candle]) -> int:
    return closed[1].start


def _close(calendar: Calendar | None, bar: Candle) -> int:
    """Return when a market closes the period of a bar, in ns; 0 if it does not trade in it."""
    start = bar.start * NS_PER_S
    end = bar.end * NS_PER_S
    opens, closes = calendar.span_of_bar(start, end, end - start) if calendar else (start, end)
    return closes if closes > opens else 0
