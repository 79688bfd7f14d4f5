"""Replays a book on the reconciling core, one moment after the other. It moves events, and decides nothing.

Within a moment, the journal has commands and fills, then market data, then the strategy's targets, then funding and
corporate actions. A clock tick comes last, if the desk has anything to decide.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from heapq import heappop, heappush
from itertools import repeat

from msgspec.structs import replace

from quorum.agents.common.frame import BAR, QUOTE, Frame, Published
from quorum.agents.common.snapshot import NEVER
from quorum.agents.core.coverage import require_covered
from quorum.agents.core.desk import Desk
from quorum.agents.core.ingestion.prices import Row
from quorum.agents.core.step import see, step
from quorum.agents.series.define import Definition
from quorum.archive.reader.event_reader import RANKS
from quorum.replay.exchange.overnight_costs import is_night_after
from quorum.replay.ports import Exchange
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.actions import ActionApplied, ActionTaken
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.topics import TOPIC_OF
from quorum.storage.log import Log
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.strategy import StrategyHost

FILLS, MARKET, TARGETS, CLOCK = RANKS["fills"], RANKS["ticks"], RANKS["bars"], len(RANKS)
"""Ranks of the events of one moment."""
ROWS_AT_ONCE = 4_096


class MomentLoop:
    """A replay of one book."""

    def __init__(self, book: Book, strategy: Definition, exchange: Exchange, log: Log) -> None:
        """Connect the parts. Raises BookError if the book needs what this core does not have."""
        require_covered(book)
        self.desk, self.exchange, self.log = Desk(book), exchange, log
        self.host = StrategyHost(self.desk, strategy, self._apply)
        self._pending: list[tuple[int, int, int, Event]] = []
        """A heap of the venue's answers and the archive's next input: time, rank, order of arrival, event."""
        self._pushed, self._inputs = 0, iter(list[Event]())
        self._due = 0
        """No row that is observed before this time has to wait for another event."""
        self._closed: Closed = []
        """The bars of the present moment."""
        self._watched: dict[int, tuple[int, float, float]] = {}
        """By instrument: the time, and the prices below and above, from which a row may affect an order."""
        self._series: list[tuple[int, str, int, int, float]] = []
        """The numbers that the strategy has yet to learn, the next one last."""
        self._ends_at = NEVER

    def run(self, frames: Iterable[Frame], inputs: Iterable[Event] = ()) -> Iterator[Frame]:
        """Replay market data and other inputs, both sorted by `observed_at`. Yield each frame once it is done.

        Raises ArchiveError if the strategy reads a series that the frames lack, and whatever the strategy raises.
        """
        self._inputs = iter(inputs)
        self._pull()
        for frame in frames:
            if not self.desk.seq:
                self._series = _numbers(frame.series, self.host.inputs.graph.series)
                self._tick(min([frame.observed_at.item(0), *(each[0] for each in self._pending)]))
            self._run_frame(frame)
            yield frame
        self._answer(self.desk.now)
        self._ends_at = self.desk.now
        self._run_until(self.desk.accounts.mark_at, CLOCK + 1)
        for _, rank, _, event in sorted(self._pending):  # fills that were still on their way
            if rank == FILLS and not is_night_after(event, self._ends_at):
                self._apply(event)

    def _run_frame(self, frame: Frame) -> None:
        desk, exchange, watched, absorbed = self.desk, self.exchange, self._watched, 0
        for i, row in enumerate(_rows(frame)):
            kind, k, _, occurred_at, observed_at, values = row
            if self._closed and observed_at > desk.now:
                self._answer(desk.now)
            if observed_at >= self._due or observed_at > desk.due:
                exchange.absorb(frame, absorbed, absorbed := i)
                self._run_until(observed_at, MARKET)
            wake_at, below, above = watched.get(k) or self._watch(k)
            low, high = (values[2], values[1]) if kind == BAR else (values[0], values[kind == QUOTE])
            if occurred_at - (kind == BAR) >= wake_at or low <= below or high >= above:
                exchange.absorb(frame, absorbed, i)
                absorbed = i + 1
                self._push(exchange.on_row(frame, i))
                while self._pending and self._pending[0] < (observed_at, MARKET):
                    self._apply_pending()
            for bar in see(desk, row):
                self._closed.append((desk.listed[k], bar))
        exchange.absorb(frame, absorbed, len(frame))

    def _watch(self, k: int) -> tuple[int, float, float]:
        buy_below, sell_below, buy_above, sell_above = self.exchange.watch.bounds[k].tolist()
        self._watched[k] = self.exchange.watch.wake_at.item(k), max(buy_below, sell_below), min(buy_above, sell_above)
        return self._watched[k]

    def _answer(self, now: int) -> None:
        """Let the strategy answer the bars of this moment."""
        while self._series and self._series[-1][0] <= now:
            self.host.inputs.publish(*self._series.pop()[1:])
        closed, self._closed = self._closed, []
        self.host.answer(closed, now)
        self._due = min(self._due, self.host.moments.due)

    def _run_until(self, *end: int) -> None:
        """Journal all but market data that comes before `end`, which is a time and a rank."""
        desk, exchange, pending, moments = self.desk, self.exchange, self._pending, self.host.moments
        while True:
            first = min((exchange.due, FILLS), (moments.due, TARGETS), (desk.due, CLOCK))
            if pending and pending[0] < first:
                if pending[0] > end:
                    self._due = pending[0][0]
                    return
                self._apply_pending()
            elif first > end:
                self._due = first[0]
                return
            elif first[1] == CLOCK:
                self._tick(desk.due)
            elif first[1] == FILLS:
                self._push(exchange.on_time(exchange.due))
            else:
                self._answer(moments.due)

    def _tick(self, now: int) -> None:
        name = self.desk.book.name
        self._apply(ClockTicked(id=f"{name}/clock/{self.desk.seq + 1}", key=name, occurred_at=now, observed_at=now))

    def _apply_pending(self) -> None:
        at, rank, _, event = heappop(self._pending)
        if rank != FILLS:
            self._pull()
            if type(event) is FundingSettled:
                self._push(self.exchange.on_funding(event))
            elif type(event) is ActionTaken:
                self._deliver_fills(event)
        if at <= self._ends_at or not is_night_after(event, self._ends_at):
            self._apply(event)

    def _deliver_fills(self, action: ActionTaken) -> None:
        """Journal the fills that are on their way before a corporate action. In a real market, a night lies between."""
        now = action.observed_at
        own = sorted(each for each in self._pending if each[1] == FILLS and each[3].key == action.key)
        while own and type(own[-1][3]) is not OrderFilled:
            own.pop()
        self._pending[:] = sorted(each for each in self._pending if each not in own)
        for *_, answer in own:
            self._apply(replace(answer, occurred_at=min(answer.occurred_at, now), observed_at=now))

    def _apply(self, event: Event) -> None:
        """Journal an input, log what follows from it, and pass the orders on."""
        desk, log = self.desk, self.log
        log.journal(entry := replace(event, book=desk.book.name, seq=desk.seq + 1))
        for each in step(desk, entry):
            log.derived(each)
            if type(each) is OrderRequested:
                self._push(self.exchange.submit(each))
            elif type(each) is CancelRequested:
                self._push(self.exchange.cancel(each))
            elif type(each) is ActionApplied:
                self._push(self.exchange.on_action(each))
                self.host.follow_action(each)

    def _push(self, answers: Iterable[Event]) -> None:
        """Take the answers of the venue, whose orders and deadlines may have changed."""
        self._due = 0
        self._watched.clear()
        for answer in answers:
            self._pushed += 1
            heappush(self._pending, (answer.observed_at, FILLS, self._pushed, answer))

    def _pull(self) -> None:
        """Read the archive's next input."""
        if event := next(self._inputs, None):
            heappush(self._pending, (event.observed_at, RANKS.get(TOPIC_OF[type(event)], 0), 0, event))


def _rows(frame: Frame) -> Iterator[Row]:
    for lo in range(0, len(frame), ROWS_AT_ONCE):
        yield from zip(*(column[lo : lo + ROWS_AT_ONCE].tolist() for column in frame.columns), strict=True)


def _numbers(series: Mapping[str, Published], names: Iterable[str]) -> list[tuple[int, str, int, int, float]]:
    """Return the numbers of some series, the newest first: when observed, name, instrument, about when, and value."""
    numbers: list[tuple[int, str, int, int, float]] = []
    for name in names:
        if name not in series:
            raise ArchiveError(f"the archive has no series {name!r} for this book; add it with `quorum import series`")
        observed_at, about, instrument, value = (column.tolist() for column in series[name])
        numbers += zip(observed_at, repeat(name), instrument, about, value)
    return sorted(numbers, key=lambda each: each[0])[::-1]
