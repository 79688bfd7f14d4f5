"""Plays a live session with planted effects, one event at a time and without Kafka. It shares no code with the gap."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from decimal import Decimal
from heapq import heappop, heappush
from itertools import count
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.running import RunningBook
from quorum.agents.state.snapshot import NEVER
from quorum.connectors.voters import VOTERS
from quorum.market.frame import Frame
from quorum.replay.cassette.gateway import answered
from quorum.replay.engine import CLOCK_RANK, FILLS_RANK, RANK_OF, TARGETS_RANK
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.runs.log import FileLog
from quorum.schemas.base import Event, market_id
from quorum.schemas.book.book import Book, book_of, settings_of
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookChangeRequested, ClockTicked
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.moments import Closed


@dataclass
class Planted:
    """How a session differs from its backtest."""

    extra: Iterable[Event] = ()
    venue: dict[str, Any] = field(default_factory=dict)
    """The venue's true settings."""
    arriving: Callable[[Any], Event | None] = lambda event: event
    """Changes or drops an input on its way to the journal."""
    leaving: Callable[[Any], Event] = lambda event: event
    """Changes one of the desk's events on its way out. If it returns an input, that is journaled."""
    clock_lag_ns: int = 0


def command[E: Event](kind: type[E], at: int, **fields: Any) -> E:
    fields["operator"] = "ann"
    return kind(id=f"{kind.__name__}/{at}", key="btc", occurred_at=at, observed_at=at, **fields)


class Played:
    """A session that is written to a folder as `quorum books export` would write it."""

    def __init__(self, out: Path, book: Book, events: list[Event], planted: Planted) -> None:
        self._book = book
        self._planted = planted
        self._log = FileLog(out)
        self._running = RunningBook(book.name)
        self._exchange = SimulatedExchange(book)
        self._pending: list[tuple[int, int, int, Event]] = []
        self._host: CodeHost | None = None
        self._closed: Closed = []
        self._tick_at = NEVER
        self._pushed = count()
        self._seq = count(1)
        self._now = events[0].observed_at
        self._push([command(BookChangeRequested, self._now, settings=settings_of(book)), *events, *planted.extra])
        end = events[-1].observed_at + 1
        self._push([self._clock(end)])
        self._run_until((end + 1, 0))
        self._log.close()
        (out / "book.json").write_bytes(encode(self._book))
        assert self._running.desk
        self.profit: Decimal = valuation.equity(self._running.desk) - self._book.cash

    def _clock(self, at: int) -> Event:
        return ClockTicked(id=market_id("btc", "clock", next(self._pushed)), key="btc", occurred_at=at, observed_at=at)

    def _run_until(self, end: tuple[int, int]) -> None:
        while self._pending:
            self._tick_at = min(self._tick_at, self._running.due + self._planted.clock_lag_ns)
            clock = (self._tick_at, CLOCK_RANK)
            answer = (self._now if self._closed else NEVER, TARGETS_RANK + 0.5)
            due = min(self._pending[0][:2], clock, (self._exchange.due, FILLS_RANK))
            if answer < min(end, due):
                self._answer()
                continue
            if due >= end:
                return
            if due == (self._exchange.due, FILLS_RANK):
                self._push(self._exchange.on_time(due[0]))
                continue
            event = self._clock(due[0]) if due == clock else heappop(self._pending)[3]
            instruments = tuple(each.id for each in self._book.instruments)
            if type(event) in MARKET_EVENTS and event.key in instruments:
                self._push(self._exchange.on_row(Frame.of_events([event], instruments), 0))
                self._run_until(due)
            elif isinstance(event, FundingSettled):
                self._push(self._exchange.on_funding(event))
            self._journal(event)

    def _journal(self, event: Event) -> None:
        self._now = max(self._now, event.observed_at)
        entry = replace(event, book="btc", seq=next(self._seq), observed_at=self._now)
        self._log.journal(entry)
        before = self._running.desk
        events = self._running.process(entry)
        for each in events:
            self._log.derived(each)
            self._send(self._planted.leaving(each))
        desk = self._running.desk
        assert desk
        if self._host is None or desk is not before:
            self._host = self._host.continued(desk) if self._host else CodeHost(desk)
        self._closed += [(desk.instruments[entry.key], bar) for bar in desk.closed_bars]
        self._push(self._host.follow(entry, events))
        if isinstance(entry, ClockTicked):
            self._tick_at = NEVER

    def _answer(self) -> None:
        desk = self._running.desk
        now = self._now
        answers = list[Event]()
        assert desk
        assert self._host
        self._host.answer(self._closed, now, answers.append)
        same = TargetsStated(
            id=f"same/{desk.seq}", key="btc", occurred_at=now, observed_at=now, targets=(), saw=desk.seq
        )
        self._closed = []
        self._push(answers or [same] * desk.expects_strategy_reply_per_bar)

    def _send(self, event: Event) -> None:
        if isinstance(event, BookChanged):
            book = book_of(event.settings)
            state = self._exchange.snapshot()
            self._exchange = SimulatedExchange(replace(book, venue=replace(book.venue, **self._planted.venue)))
            self._exchange.restore(state)
            self._book = replace(book)
        elif isinstance(event, OrderRequested):
            self._push(self._exchange.submit(event))
        elif isinstance(event, CancelRequested):
            self._push(self._exchange.cancel(event))
        elif isinstance(event, QuestionAsked):
            for one in event.requests():
                self._push([answered(one, VOTERS["trend"].answer(one, 1), self._book.models[one.model].latency_ms)])
        elif type(event) in RANK_OF:
            self._push([event])

    def _push(self, events: Iterable[Event]) -> None:
        for event in filter(None, map(self._planted.arriving, events)):
            rank = CLOCK_RANK if isinstance(event, ClockTicked) else RANK_OF[type(event)]
            heappush(self._pending, (event.observed_at, rank, next(self._pushed), event))
