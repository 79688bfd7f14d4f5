"""Everything that a paper executor reads: a journal, its orders and the desk's progress, with the expected answers."""

from collections.abc import Iterable
from typing import NamedTuple, cast

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.step import on_market_data
from quorum.connectors.voters import offline_voters
from quorum.market.frame import Frame
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import MARKET_RANK, Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.runs.log import JOURNAL
from quorum.schemas.base import Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.execution import OrderAnswer, OrderRequested
from quorum.schemas.events.operations import JournalProcessed
from quorum.strategies.host.host import CodeHost
from quorum.streams.workers.paper.account import Order
from tests.support.replay.exchange_cases import IDS, Case
from tests.support.replay.market import Market, book_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.venue import Command, drive, frame_of, sent


class History(NamedTuple):
    """A book's records by topic, each once and in order, and the exchange's answers to them."""

    book: Book
    journal: list[Event]
    orders: list[Order]
    progress: list[JournalProcessed]
    answers: list[OrderAnswer]


class LiveOrder(Engine):
    """Replay in the only order that a live journal can have: a fill follows the row that shows it."""

    def _run_rows(self, frame: Frame, lo: int, hi: int) -> None:
        for i, row in enumerate(frame.rows(lo, hi), lo):
            if self._closed and row[4] > self.now:
                self._answer(self.now)
            self._run_until(row[4], MARKET_RANK)
            if self.exchange.next_touch(frame, i, i + 1) == i:
                self._push(self.exchange.on_row(frame, i))
            else:
                self.exchange.absorb(frame, i, i + 1)
            self._closed += [(self.desk.instrument_list[row[1]], bar) for bar in on_market_data(self.desk, row)]

    def _finish(self) -> None:
        """Leave pending work pending: the journal ends with the last row."""


class RecordingExchange(SimulatedExchange):
    """Simulated exchange that records its answers."""

    def __init__(self, book: Book) -> None:
        super().__init__(book)
        self.answers: list[Event] = []

    def submit(self, order: OrderRequested) -> list[Event]:
        return self._record(super().submit(order))

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        return self._record(super().on_row(frame, row))

    def on_time(self, now: int) -> list[Event]:
        return self._record(super().on_time(now))

    def _record(self, answers: list[Event]) -> list[Event]:
        self.answers += answers
        return answers


def replayed(seed: int, minutes: int = 400, *, engine: type[Engine] = LiveOrder, name: str = "test") -> History:
    """Trade a synthetic market in a local replay and return its history."""
    book = msgspec.structs.replace(book_of(), name=name)
    market = Market(seed, minutes)
    log = MemoryLog()
    exchange = RecordingExchange(book)
    gateway = ReplayGateway(book, RecordedVerdicts(), offline_voters(book))
    desk = Desk(book)
    host = engine(desk, CodeHost(desk), exchange, gateway, log)
    for _ in host.run(market.frames(), market.inputs):
        pass
    others = {entry.seq: entry for entry in map(decode_trusted, log.lines[JOURNAL])}
    rows = iter([(frame, row) for frame in market.frames() for row in range(len(frame))])
    journal: list[Event] = []
    for seq in range(1, host.seq + 1):
        if seq in others:
            journal.append(others[seq])
        else:
            frame, row = next(rows)
            journal.append(frame.event(row, name, seq))
    orders = [event for line in log.lines["orders"] if isinstance(event := decode_trusted(line), Order)]
    return History(
        book, journal, orders, progress_of(book, journal, orders), cast("list[OrderAnswer]", exchange.answers)
    )


def simulate(case: Case) -> History:
    """Send a case's orders to its market; row k is journal record k."""
    commands: dict[int, list[Command]] = {max(after, 1): [] for after in case.commands}
    for after, each in case.commands.items():
        commands[max(after, 1)] += each
    frame = frame_of(case.rows, IDS)
    name = case.book.name
    journal = [frame.event(row, name, row + 1) for row in range(len(frame))]
    orders: list[Order] = [
        msgspec.structs.replace(sent(command, journal[seq - 1].observed_at), book=name, seq=seq)
        for seq in sorted(commands)
        for command in commands[seq]
    ]
    answers = drive(SimulatedExchange(case.book), [frame], commands)
    return History(
        case.book, journal, orders, progress_of(case.book, journal, orders), cast("list[OrderAnswer]", answers)
    )


def progress_of(book: Book, journal: Iterable[Event], orders: Iterable[Order]) -> list[JournalProcessed]:
    """Return the progress of a desk that reports after every entry."""
    made: dict[int, int] = {}
    for order in orders:
        made[order.seq] = made.get(order.seq, 0) + 1
    total = 0
    progress: list[JournalProcessed] = []
    for entry in journal:
        total += made.get(entry.seq, 0)
        progress.append(
            JournalProcessed(
                id=derived_id(book.name, "desk", entry.seq),
                key=book.name,
                occurred_at=entry.observed_at,
                observed_at=entry.observed_at,
                book=book.name,
                seq=entry.seq,
                orders=total,
            )
        )
    return progress


def kinds(history: History) -> set[str]:
    """Return the types of a history's orders and answers."""
    return {type(event).__name__ for event in (*history.orders, *history.answers)}
