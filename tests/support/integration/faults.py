"""A live session on Kafka whose workers and broker are killed."""

import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from random import Random
from tempfile import mkdtemp

import msgspec
import yaml
from confluent_kafka import Consumer, TopicPartition

from deploy.kafka.broker import Broker
from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderAccepted, OrderAnswer, OrderRejected, OrderRequested
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import JOURNAL, ORDERS, PROGRESS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import unpack
from tests.support.integration.fault_count import differing, journal_of, records_of, wrong_positions
from tests.support.integration.fault_kinds import FAULTS, ROLES, disturbed
from tests.support.integration.session import Session, sample_events, write_live_book

EVENTS = 300
"""Number of market events sent in a run."""
PAUSE_S = 0.012
IN_FLIGHT = 15
"""Number of events that may still be on their way at the first fault."""
BARS_TO_A_TEXT = 15
SAMPLE = 1_400
QUIET_S = 1.5
"""Time without new events after which a run has settled."""
FOLLOWED = (JOURNAL, ORDERS, PROGRESS)
BOOKS = 8
"""Number of runs per session, which share its workers."""
PATIENCE_S = 300.0
"""Maximum time from the last event of a run until everything is answered."""
SNAPSHOTS_EACH_SECOND = "from quorum.streams.workers.desk import partition as desk; desk.SNAPSHOT_EVERY_NS = 10**9"
"""Shortens the snapshot interval to 1 s, because the default of 30 s is longer than a run."""


class Result(msgspec.Struct, frozen=True):
    """Result of one run."""

    fault: str
    seed: int
    told: int
    orders: int
    settled_s: float
    """Time from the last event sent until everything was answered."""
    lost: int
    doubled: int
    diverged: bool
    complaints: list[str]


class Tail:
    """Follows a book's partition of the journal, its orders and the progress of its desk."""

    def __init__(self, kafka: Kafka, book: Book) -> None:
        self._book = book
        self._journal = kafka.name(JOURNAL)
        self._consumer = Consumer(kafka.consumer("reader") | {"auto.offset.reset": "earliest"})
        partition = partition_of(book.name)
        self._consumer.assign([TopicPartition(kafka.name(topic), partition, 0) for topic in FOLLOWED])
        self.inputs: set[str] = set()
        self.seq = self.processed = 0
        """Last journal record that is not a clock event, and last entry processed by the desk."""
        self.ordered: set[str] = set()
        self.answered: set[str] = set()

    def read(self) -> None:
        for message in self._consumer.consume(10_000, 0.2):
            if message.error() is not None:
                continue  # the broker is down; the consumer recovers by itself
            value = message.value() or b""
            for line in unpack(value) if message.topic() == self._journal else [value]:
                self._apply(decode_trusted(line))

    def _apply(self, event: Event) -> None:
        if event.book != self._book.name:
            return
        if isinstance(event, OrderRequested):
            self.ordered.add(event.id)
        elif isinstance(event, OrderAnswer):
            self.answered.add(event.order)
        elif isinstance(event, JournalProcessed):
            self.processed = max(self.processed, event.seq)
        if event.seq > self.seq and not isinstance(event, ClockTicked | JournalProcessed):
            self.seq = event.seq
        self.inputs.add(event.id)

    def close(self) -> None:
        self._consumer.close()


class SessionRunner:
    """A broker that runs one session after another."""

    def __init__(self, folder: Path, broker: Broker) -> None:
        self.folder = folder
        self.broker = broker
        self._sessions = 0

    def run(self, plans: Sequence[tuple[str, int]], report: Callable[[list[Result]], None]) -> None:
        """Run the plans and report the results of each session."""
        for lo in range(0, len(plans), BOOKS):
            report(self._session(plans[lo : lo + BOOKS]))

    def _session(self, plans: Sequence[tuple[str, int]]) -> list[Result]:
        self._sessions += 1
        folder = self.folder / f"session-{self._sessions}"
        folder.mkdir()
        kafka = Kafka(bootstrap=self.broker.bootstrap, namespace=f"s{self._sessions}.")
        create_topics(kafka)
        books = [write_book(folder / f"book{n}.yaml", n) for n in range(len(plans))]
        supervisor = Supervisor(self, kafka, folder, [folder / f"{book.name}.yaml" for book in books])
        try:
            supervisor.session.wait_for(
                "every book is on", lambda: all(map(supervisor.session.processed_seq, books)), PATIENCE_S
            )
            runs = [
                Run(supervisor, book, fault, seed).execute() for book, (fault, seed) in zip(books, plans, strict=True)
            ]
            time.sleep(2)
        finally:
            supervisor.session.close()
        return [run.verdict(kafka, folder / f"log-{run.book.name}") for run in runs]


class Supervisor:
    """The workers of a session, one per role, restarted as a supervisor would."""

    def __init__(self, runner: SessionRunner, kafka: Kafka, folder: Path, books: list[Path]) -> None:
        self.runner = runner
        self.kafka = kafka
        self.session = Session(kafka, folder, prelude=SNAPSHOTS_EACH_SECOND)
        self.session.books = books
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        for role in ROLES:
            self.start(role)
        self.session.wait_for_clocks(*map(load_book, books))
        self.restarts = 0

    def start(self, role: str) -> None:
        """Start the role's main worker under a fixed name, so that it keeps its partitions."""
        self._workers[role] = self.session.start("ops", "worker", role, "--worker", f"{role}-0")

    def join(self, role: str) -> subprocess.Popen[bytes]:
        """Start one more worker of a role, which is not restarted when it exits."""
        return self.session.start("ops", "worker", role)

    def kill(self, *roles: str) -> None:
        for role in roles:
            self._workers[role].kill()
        for role in roles:
            self._workers[role].wait()

    def signal(self, role: str, number: int) -> None:
        self._workers[role].send_signal(number)

    def restart_exited(self) -> None:
        """Restart workers that have exited."""
        for role, worker in self._workers.items():
            if worker.poll() is not None:
                self.restarts += 1
                self.start(role)


class Run:
    """One book, one market, one fault."""

    def __init__(self, supervisor: Supervisor, book: Book, fault: str, seed: int) -> None:
        self.supervisor = supervisor
        self.book = book
        self.fault = fault
        self.seed = seed
        self.rng = Random(seed)
        self.sent: list[Event] = []
        self.pending: list[threading.Thread] = []
        """Threads to join at the end of the run."""
        self.after: list[Callable[[], None]] = []
        """Repairs to make after the last event was sent."""
        self._settled_s = 0.0

    def execute(self) -> Run:
        """Send the market events, inject the fault in between, and wait until everything is answered."""
        events = list(islice(market_of(self.book, self.seed), EVENTS))
        at = sorted(self.rng.sample(range(len(events) // 10, len(events) * 9 // 10), 3))
        steps = dict(zip(at, FAULTS[self.fault](self), strict=False))
        session = self.supervisor.session
        began = time.time()
        self._wait_for("the book runs", lambda: session.processed_at(self.book) > began)
        for n, event in enumerate(disturbed(self.rng, events) if self.fault == "producer" else events):
            if n == at[0] - IN_FLIGHT:  # a fault turns waiting events into a backlog, on which no book trades
                self._wait_for("the first events are journaled", session.journaled(self.book))
            if n in steps:
                steps[n]()
            self.supervisor.session.send_events([event], pause_s=PAUSE_S, flush=False)
            if n % 50 == 0:
                self.supervisor.restart_exited()
        self.sent = events
        for thread in self.pending:
            thread.join()
        for repair in self.after:
            repair()
        self.supervisor.session.flush()
        self._settle()
        return self

    def _wait_for(self, what: str, is_done: Callable[[], bool]) -> None:
        def attempt() -> bool:
            self.supervisor.restart_exited()
            return is_done()

        self.supervisor.session.wait_for(what, attempt)

    def _settle(self) -> None:
        start = quiet_since = time.monotonic()
        tail = Tail(self.supervisor.kafka, self.book)
        seen = (0, 0, 0)
        sent_ids = {event.id for event in self.sent}
        try:
            while time.monotonic() - start < PATIENCE_S:
                self.supervisor.restart_exited()
                tail.read()
                now = len(tail.inputs & sent_ids), len(tail.answered), tail.seq
                if now != seen:
                    seen = now
                    quiet_since = time.monotonic()
                is_complete = sent_ids <= tail.inputs and tail.ordered <= tail.answered and tail.seq <= tail.processed
                if is_complete and time.monotonic() - quiet_since > QUIET_S:
                    break
        finally:
            tail.close()
        self._settled_s = quiet_since - start

    def verdict(self, kafka: Kafka, folder: Path) -> Result:
        """Compare the book's log with the events sent, and with a replay of its journal."""
        records = list(records_of(kafka, self.book))
        processed = max((event.seq for topic, event, _ in records if topic == PROGRESS), default=0)
        journal = journal_of(kafka, self.book)
        entries = [entry for entry in journal if entry.seq <= processed]
        done = {entry.id for entry in entries}
        times = Counter(entry.id for entry in journal)
        answers = Counter(entry.order for entry in journal if isinstance(entry, OrderAccepted | OrderRejected))
        answered = {entry.order for entry in entries if isinstance(entry, OrderAnswer)}
        orders = {event.id for topic, event, _ in records if topic == ORDERS and isinstance(event, OrderRequested)}
        lost = [f"{event.id} was not journaled and processed" for event in self.sent if event.id not in done]
        lost += [f"order {order} was not answered" for order in sorted(orders - answered)]
        doubled = [f"{each} is in the journal {count} times" for each, count in times.items() if count > 1]
        doubled += [f"order {order} was answered {count} times" for order, count in answers.items() if count > 1]
        diverged = [*differing(records), *wrong_positions(self.book, entries, records)]
        try:
            export(KafkaLog(kafka), self.book.name, folder)
            audit(folder)
        except QuorumError as error:
            diverged.append(str(error))
        return Result(
            fault=self.fault,
            seed=self.seed,
            told=len(self.sent),
            orders=len(orders),
            settled_s=round(self._settled_s, 1),
            lost=len(lost),
            doubled=len(doubled),
            diverged=bool(diverged),
            complaints=[*lost, *doubled, *diverged][:20],
        )


def write_book(path: Path, n: int) -> Book:
    """Write a book with its own instrument and texts."""
    write_live_book(path, f"book{n}", (f"C{n}/USD@synthetic",), max_order_delay_s=600)  # outlasts each outage
    settings = yaml.safe_load(path.read_text("utf-8"))
    settings["text"]["keys"] = [f"C{n}"]
    # The book changes sides every few bars, sets a deadline of one second, and no vote prevents its trades.
    settings["features"] = {"ema_fast": 1, "ema_slow": 2}
    settings["analysts"]["deadline_s"] = 1
    settings["consensus"]["agree"] = 3
    path.write_text(yaml.safe_dump(settings), encoding="utf-8")
    return load_book(path)


def market_of(book: Book, seed: int) -> Iterator[Event]:
    """Yield the sample market for the book's instrument, with texts in between; the seed selects the start."""
    sample = list(sample_events(write_live_book(Path(mkdtemp()) / "sample.yaml", "sample"), SAMPLE))
    bars = [event for event in sample if isinstance(event, BarClosed)]
    texts = [event for event in sample if not isinstance(event, BarClosed)]
    (instrument,) = book.instruments
    for n, event in enumerate(bars[Random(seed).randrange(SAMPLE - EVENTS) :]):
        yield msgspec.structs.replace(event, id=event.id.replace(event.key, instrument.id), key=instrument.id)
        if n % BARS_TO_A_TEXT == 0:
            text = texts[n // BARS_TO_A_TEXT % len(texts)]
            yield msgspec.structs.replace(text, id=f"{book.name}/{n}/{text.id}", key=book.text.keys[0])
