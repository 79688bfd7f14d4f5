"""A live session for tests: workers in their own processes, and the sample market replayed as if it were live."""

import json
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import islice, takewhile
from operator import attrgetter
from pathlib import Path

import msgspec
import yaml
from confluent_kafka import Producer

from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.books.files import load_book
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.events.execution import (
    OrderAccepted,
    OrderAnswer,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.topics import FILL_TOPICS, ORDERS, TOPIC_OF, TOPICS, TOPICS_OF
from quorum.schemas.wire import key_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import newest_checkpoint, read_blocks_backwards, read_partition
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, partition_of
from tests.support.patience import PATIENCE_S, is_reached
from tests.support.pinned import pinned

ANSWERS = [
    (topic.name, n)
    for topic in TOPICS
    if topic.name in ("verdicts", "targets", *FILL_TOPICS, "orders")
    for n in range(topic.partitions)
]
QUIET_S = 1.5
"""Seconds without new orders and answers that count as the end: the next clock entry may cause some."""
ROOT = Path(__file__).parents[3]
ARCHIVE = ROOT / "examples" / "archive"
LOG_TAIL_CHARS = 40_000
"""Enough for the stacks of all threads of a worker."""
DUMP_ON_SIGNAL = "import faulthandler, signal; faulthandler.register(signal.SIGUSR1)"


def write_live_book(
    path: Path,
    name: str,
    instruments: Sequence[str] = ("BTC/USD@synthetic",),
    max_order_delay_s: int = 10,
    deadline_s: int = 5,
) -> Book:
    """Write and load a book that acts within seconds."""
    book = {
        "name": name,
        "instruments": [{"id": each} for each in instruments],
        "features": {"ema_fast": 5, "ema_slow": 15},
        "text": {"keys": ["BTC", "ETH"], "max_age_s": 100_000_000},
        "models": {kind: {"kind": kind, "latency_ms": 5} for kind in ("vader", "finance", "trend")},
        "analysts": {
            "models": ["vader", "finance", "trend"],
            "every_min": 1,
            "news_cooldown_s": 1,
            "deadline_s": deadline_s,
        },
        "consensus": {"agree": 3},  # requires a vote, which seldom blocks a trade
        "strategy": {"mode": "advisory", "stop_atr": 3.0, "take_profit_atr": 6.0},
        "risk": {"order_pct": 10.0, "max_order_delay_s": max_order_delay_s},
        "venue": {"latency_ms": 5},
        "mark_every_min": 1,
    }
    path.write_text(yaml.safe_dump(pinned(book)), encoding="utf-8")
    return load_book(path)


def archived_events(archive: Path, book: Book) -> Iterator[Event]:
    """Return a book's inputs from an archive in time order."""
    source = open_archive(archive, book)
    market = (frame.event(row, "", 0) for frame in source.frames() for row in range(len(frame)))
    return merge(archived_inputs(source), market, key=attrgetter("observed_at"))


def sample_events(book: Book, market_events: int) -> Iterator[Event]:
    """Yield the sample's first market events for a book, with the texts in between."""
    for event in archived_events(ARCHIVE, book):
        yield event
        market_events -= type(event) in MARKET_EVENTS
        if not market_events:
            return


def wrongly_answered(run: Path) -> list[str]:
    """Return a run's orders that were not accepted or rejected exactly once.

    An entry may expire unsent instead, but only after the time by which it had to be placed.
    """
    log = RunDir(run)
    answers = Counter(each.order for each in log.events("journal", OrderAccepted))
    answers.update(each.order for each in log.events("journal", OrderRejected))
    expired_at = {each.order: each.occurred_at for each in log.events("journal", OrderExpired)}

    wrong = []
    for order in log.events("orders", OrderRequested):
        is_too_late = order.role == "entry" and expired_at.get(order.id, 0) > order.place_by
        if answers[order.id] != 1 and not (is_too_late and answers[order.id] == 0):
            wrong.append(order.id)
    return wrong


def settings_of(kafka: Kafka) -> dict[str, str]:
    """Return the environment variables for a Kafka connection."""
    return {f"{ENVIRONMENT}{name.upper()}": str(value) for name, value in msgspec.structs.asdict(kafka).items()}


class Session:
    """Workers in one namespace. `close` kills those that are still running."""

    def __init__(self, kafka: Kafka, folder: Path, prelude: str = "") -> None:
        """`folder` receives the workers' logs; `prelude` is Python code that each worker runs first."""
        self.kafka = kafka
        self.folder = folder
        self._prelude = prelude
        self.books: list[Path] = []
        self.root = ROOT
        """Source tree from which the workers run."""
        self._has_started = False
        # A large queue, because a broker may be down while events are sent.
        self._producer = Producer(kafka.producer(queue_buffering_max_messages=1_000_000))
        self._workers: list[subprocess.Popen[bytes]] = []
        self._logs: dict[int, Path] = {}
        self._ended: set[subprocess.Popen[bytes]] = set()
        """Workers that the test has killed or stopped."""

    def kafka_of(self, *arguments: str) -> Kafka:
        """Return the Kafka settings for `quorum ARGUMENTS`."""
        return self.kafka

    def environment(self, *arguments: str) -> dict[str, str]:
        """Return the environment for `quorum ARGUMENTS`."""
        return {**os.environ, **settings_of(self.kafka_of(*arguments))}

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Start `quorum ARGUMENTS`, from the earliest inputs. Unless the first command is `live`, start the books."""
        reads_inputs = arguments[0] == "live" or arguments[2] in ("sequencer", "bars", "sentiment")
        books = [*map(str, self.books), "--yes"] if arguments[0] == "live" else []
        if not books and not self._has_started:
            request_changes(KafkaLog(self.kafka), [load_book(path) for path in self.books], "test")
        self._has_started = True
        return self.spawn(*arguments, *books, *(["--from", "earliest"] if reads_inputs else []), prelude=self._prelude)

    def spawn(self, *arguments: str, prelude: str = "") -> subprocess.Popen[bytes]:
        """Start exactly `quorum ARGUMENTS`, after the Python code `prelude`."""
        code = f"{DUMP_ON_SIGNAL}\n{prelude}\nfrom quorum.cli.main import run; run()"
        command = [sys.executable, "-c", code, *arguments]
        words = arguments[1:] if arguments[0] == "ops" else arguments
        name = "-".join(takewhile(str.isalpha, words[:2]))
        path = self.folder / f"{name}-{len(self._workers)}.log"
        in_one_process = {"LOKY_MAX_CPU_COUNT": "1"} if prelude else {}  # a prelude does not reach a worker's children
        environment = self.environment(*arguments) | in_one_process
        with path.open("wb") as log:
            worker = subprocess.Popen(command, cwd=self.root, env=environment, stdout=log, stderr=log)
        self._workers.append(worker)
        self._logs[worker.pid] = path
        return worker

    def log_of(self, worker: subprocess.Popen[bytes]) -> str:
        """Return what a worker has printed."""
        return self._logs[worker.pid].read_text()

    def kill(self, worker: subprocess.Popen[bytes]) -> None:
        """Kill a worker without warning, as a power cut would."""
        self._end(worker, signal.SIGKILL)
        worker.wait()

    def stop(self, *workers: subprocess.Popen[bytes]) -> None:
        """Stop workers and assert a clean exit. Wait for their start first: until then they handle no signal."""
        self.wait_for(
            "the workers have started", lambda: all(self._logs[worker.pid].stat().st_size for worker in workers)
        )
        for worker in workers:
            self._end(worker, signal.SIGTERM)
        for worker in workers:
            exit_code = worker.wait(PATIENCE_S)
            assert exit_code == 0, f"exit code {exit_code}: {self.log_of(worker)[-LOG_TAIL_CHARS:]}"

    def _end(self, worker: subprocess.Popen[bytes], how: signal.Signals) -> None:
        if worker.poll() is None:
            self._ended.add(worker)
            worker.send_signal(how)

    def close(self) -> None:
        """Kill the workers that are still running."""
        for worker in self._workers:
            if worker.poll() is None:
                self.kill(worker)

    def send_events(
        self, events: Iterable[Event], pause_s: float = 0.0, limit: int | None = None, *, flush: bool = True
    ) -> int:
        """Send up to `limit` events as if observed now, with their original delay, and return how many were sent.

        With `flush`, wait until Kafka has them.
        """
        count = 0
        for event in islice(events, limit):
            now = time.time_ns()
            occurred_at = event.occurred_at + now - event.observed_at
            restamped = msgspec.structs.replace(event, occurred_at=occurred_at, observed_at=now)
            self.send(TOPIC_OF[type(restamped)], encode(restamped), key_of(restamped))
            count += 1
            if pause_s:
                time.sleep(pause_s)
        if flush:
            self._producer.flush()
        return count

    def send_until_traded(self, book: Book, events: Iterator[Event]) -> int:
        """Send events until the book has ordered a new entry and got its fill. Return how many were sent.

        The market waits for the desk. At a fixed pace, each signal could end before a busy machine acts on it.
        """
        earlier = {order.id for order in self._orders(book)}
        sent = 0

        def has_traded() -> bool:
            nonlocal sent
            sent += self.send_events(events, pause_s=0.01, limit=10)
            self.wait_until_processed(book)
            entries = {order.id for order in self._orders(book) if order.role == "entry"} - earlier
            return any(isinstance(answer, OrderFilled) and answer.order in entries for answer in self._answers(book))

        self.wait_for("a new entry is filled", has_traded)
        return sent

    def flush(self) -> None:
        """Wait until Kafka has everything that was sent: a missing event would prove nothing about the workers."""
        left = self._producer.flush(PATIENCE_S)
        assert not left, f"{left} events were not taken by the broker within {PATIENCE_S:g} s"

    def send_unchanged(self, *events: Event) -> None:
        """Send events unchanged, fills as paper fills, and wait until Kafka has them."""
        for event in events:
            self.send(TOPICS_OF[type(event)][-1], encode(event), key_of(event))
        self._producer.flush()

    def send(self, topic: str, value: bytes | None, key: bytes = b"") -> None:
        """Send a raw record."""
        self._producer.produce(self.kafka.name(topic), key=key, value=value)
        self._producer.poll(0)

    def wait_for(self, what: str, done: Callable[[], bool], timeout_s: float = PATIENCE_S) -> None:
        """Wait until a condition is true; on timeout, fail with the workers' logs."""
        assert is_reached(done, timeout_s), f"{what}: not within {timeout_s:g} s\n{self._log_tails()}"

    def _log_tails(self) -> str:
        """Return the ends of the workers' logs, with their exit codes or, if they still run, their stacks."""
        for worker in self._workers:
            if worker.poll() is None:
                worker.send_signal(signal.SIGUSR1)
        time.sleep(1.0)
        states = {self._logs[worker.pid]: self._state(worker) for worker in self._workers}
        return "\n".join(
            f"== {path.name} {states.get(path, '')}\n{path.read_text()[-LOG_TAIL_CHARS:]}"
            for path in sorted(self.folder.glob("*.log"))
        )

    def _state(self, worker: subprocess.Popen[bytes]) -> str:
        code = worker.poll()
        if code is None:
            return "(running)"
        if worker in self._ended:
            return f"(ended by the test, exit code {code})"
        return f"(ENDED BY ITSELF, exit code {code}{f': {signal.strsignal(-code)}' if code < 0 else ''})"

    def wait_for_clocks(self, *books: Book) -> None:
        """Wait until the books have started and their clocks run: earlier events would count as a backlog."""
        now = time.time()
        self.wait_for("the books' clocks run", lambda: all(self.processed_seq(book) > 3 for book in books))
        self.wait_for("the books have caught up", lambda: all(self.processed_at(book) > now for book in books))

    def processed_seq(self, book: Book) -> int:
        """Return the journal position that the book's desk has reached, or 0."""
        return self._progress(book)[0]

    def processed_at(self, book: Book) -> float:
        """Return the time, in seconds, of the last entry that the book's desk has processed, or 0."""
        return self._progress(book)[1] / NS_PER_S

    def _progress(self, book: Book) -> tuple[int, int]:
        entries = [
            decode_trusted(message.value() or b"")
            for message in read_partition(self.kafka, "progress", partition_of(book.name), 0)
            if message.key() == book.name.encode()
        ]
        return max(((progress.seq, progress.observed_at) for progress in entries), default=(0, 0))

    def journaled(self, book: Book) -> Callable[[], bool]:
        """Return a check for whether the book's sequencer has read all records that are on the input topics now."""
        self.flush()
        places = [(topic.name, n) for topic in TOPICS if topic.is_input for n in range(topic.partitions)]
        newest = {
            place: block[-1].offset() or 0
            for place, (_, end) in bounds_of(self.kafka, places, PATIENCE_S).items()
            if end and (block := next(filter(None, read_blocks_backwards(self.kafka, *place)), None))
        }

        def has_read() -> bool:
            offsets = newest_checkpoint(self.kafka, partition_of(book.name)).offsets
            return all(offsets.get(topic, {}).get(str(n), 0) > offset for (topic, n), offset in newest.items())

        return has_read

    def wait_until_processed(self, book: Book) -> None:
        """Wait until the book's desk has processed all records that are on the input topics now."""
        self.wait_for("the inputs are journaled", self.journaled(book))
        seq = newest_checkpoint(self.kafka, partition_of(book.name)).seqs[book.name]
        self.wait_for("the desk has processed them", lambda: self.processed_seq(book) >= seq)

    def wait_until_settled(self, *books: Book) -> None:
        """Wait until the books have processed all events, every order is answered, and only the clock adds entries."""

        def is_settled() -> bool:
            before = bounds_of(self.kafka, ANSWERS, PATIENCE_S)
            for book in books:
                self.wait_until_processed(book)
            time.sleep(QUIET_S)
            return not any(map(self._unanswered, books)) and bounds_of(self.kafka, ANSWERS, PATIENCE_S) == before

        self.wait_for("the answers come to an end", is_settled)

    def _unanswered(self, book: Book) -> set[str]:
        """Return the ids of orders that no executor has answered; it may still be starting."""
        ordered = {order.id for order in self._orders(book)}
        return ordered - {answer.order for answer in self._answers(book)}

    def _orders(self, book: Book) -> list[OrderRequested]:
        messages = read_partition(self.kafka, ORDERS, partition_of(book.name), 0)
        events = (decode_trusted(message.value() or b"") for message in messages)
        return [event for event in events if isinstance(event, OrderRequested) and event.book == book.name]

    def _answers(self, book: Book) -> list[OrderAnswer]:
        """Return the executors' answers in the book's partition."""
        partition = partition_of(book.name)
        messages = (message for topic in FILL_TOPICS for message in read_partition(self.kafka, topic, partition, 0))
        events = (decode_trusted(message.value() or b"") for message in messages)
        return [event for event in events if isinstance(event, OrderAnswer)]

    @staticmethod
    def count_types(run: Path) -> Counter[str]:
        """Count the events in a run's log by type."""
        lines = (line for path in (run / "log").glob("*.jsonl") for line in path.read_bytes().splitlines())
        return Counter(json.loads(line)["type"] for line in lines)
