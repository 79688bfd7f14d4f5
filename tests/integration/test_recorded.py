"""Live equals replay on recorded data: weeks of real bars, tweets and news, and minutes of real ticks.

The data is sent at high speed to live workers that are killed meanwhile, and the journals rebuild every decision
byte for byte. `pytest -s tests/integration/test_recorded.py` prints the counts.
"""

import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from heapq import merge
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest
import yaml
from confluent_kafka import Consumer, TopicPartition

from deploy.kafka.broker import Broker
from quorum.books.files import load_book
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings
from quorum.replay.audit.run import audit
from quorum.runs.log import DERIVED_TOPICS, JOURNAL
from quorum.runs.time_span import parse_span
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    RulesChanged,
    TradeConfirmed,
    TradeDeclined,
)
from quorum.schemas.events.decisions import BreakerTripped, ConfirmationRequested
from quorum.schemas.events.execution import OrderAccepted, OrderAnswer, OrderRejected, OrderRequested
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.integration.faults import Tail
from tests.support.integration.readings import differing_topics, is_crash_warning
from tests.support.integration.session import Session, archived_events
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned

pytestmark = pytest.mark.nightly

ROLES = ("sequencer", "desk", "strategy", "gateway", "executor")
SNAPSHOTS_EVERY_5_S = "from quorum.streams.workers.desk import partition as desk; desk.SNAPSHOT_EVERY_NS = 5 * 10**9"
"""Lets a killed desk resume from a snapshot instead of the start of the journal."""
Command = BookPaused | BookResumed | TradeConfirmed | TradeDeclined | KillSwitchPulled | RulesChanged
STEPS = 400
STEP_S = 0.1
"""Number of steps in the session and seconds per step. Each book's recording is divided evenly over the steps."""
MIN_RESUME_OFFSET = 60
"""Offset in a journal partition by which snapshots have long been saved."""
MAX_LAG = 4_000
"""Maximum number of events that the desk may be behind before the test waits for it."""
QUIET_S = 3.0
EXPECTED_TYPES = (
    "TradeTicked QuoteTicked BarClosed TweetPosted NewsPublished ClockTicked"
    " NewsVetted NewsDiscarded NewsFlagged QuestionAsked VerdictGiven"
    " TradeProposed TradeApproved TradeRejected ConfirmationRequested BreakerTripped BreakerReset"
    " OrderRequested CancelRequested OrderAccepted OrderFilled OrderCanceled PositionChanged"
    " BookPaused BookResumed TradeConfirmed TradeDeclined KillSwitchPulled RulesChanged"
).split()
"""Event types that the session must contain: a replay of few types proves little."""
INPUT_TOPICS = ("ticks", "bars", "tweets", "news", "control")
"""Input topics that the test writes to; the others contain the workers' own answers."""


class Recording(NamedTuple):
    """Files in the shared data, and their import settings."""

    settings: ImportSettings
    files: Sequence[str]


def span(start: str, end: str) -> dict[str, Any]:
    start_ns, end_ns = parse_span(start, end)
    return {"start_ns": start_ns, "end_ns": end_ns}


APRIL_2018 = span("2018-04-11", "2018-04-18")
JANUARY_2022 = span("2022-01-01", "2022-02-01")
PERP = "BTC/USDT@binance-perp"
SPOT = "BTC/USDT@binance-spot"
BTC = "BTC/USD@bitfinex"
ETH = "ETH/USD@bitfinex"
UNNAMED = "BTC/PERP@unnamed"
RECORDINGS = {
    "binance-2024": [
        Recording(
            ImportSettings(kind="ticks", instrument=PERP), ["ticks/binance_usdm_btcusdt_20240808_trades.parquet"]
        ),
        Recording(
            ImportSettings(kind="ticks", instrument=SPOT),
            [f"ticks/binance_spot_btcusdt_20240808_{kind}.parquet" for kind in ("trades", "bookticker")],
        ),
    ],
    "pair-2018": [
        Recording(ImportSettings(kind="bars", instrument=BTC, **APRIL_2018), ["bars/bitfinex_btcusd_1m_2018.parquet"]),
        Recording(ImportSettings(kind="bars", instrument=ETH, **APRIL_2018), ["bars/bitfinex_ethusd_1m_2018.parquet"]),
        Recording(
            ImportSettings(kind="tweets", key=BTC, source="account_bitcoin", **APRIL_2018),
            ["text/tweets_stream_bitcoin_20180416_17.jsonl.gz", "text/tweets_account_bitcoin.jsonl.gz"],
        ),
    ],
    "perp-2022": [
        Recording(
            ImportSettings(kind="bars", instrument=UNNAMED, **JANUARY_2022), ["bars/btc-perp_1m_20211231_20220201.csv"]
        ),
        Recording(
            ImportSettings(kind="news", key=UNNAMED, **JANUARY_2022), ["text/cryptonews_2021_10_to_2022_04.jsonl.gz"]
        ),
    ],
}
OFFLINE = {kind: {"kind": kind, "latency_ms": 5} for kind in ("vader", "finance", "trend")}
DEFAULTS: dict[str, Any] = {
    "models": OFFLINE,
    "analysts": {"models": list(OFFLINE), "every_min": 1, "news_cooldown_s": 2, "deadline_s": 4},
    "consensus": {"agree": 3},
    "strategy": {"mode": "advisory", "stop_atr": 3.0, "take_profit_atr": 6.0, "bias_ttl_min": 1},
    "risk": {"order_pct": 10.0},
    "venue": {"latency_ms": 5, "max_volume_pct": None},
    "mark_every_min": 1,
}
"""Offline voters, asked as often as possible and seldom blocking a trade: a session minute is hours of market time."""
BOOKS: dict[str, dict[str, Any]] = {
    "binance-2024": {
        "instruments": [{"id": PERP, "lot_size": "0.001"}, {"id": SPOT, "lot_size": "0.00001", "shortable": False}],
        "features": {"bar_s": 1, "ema_fast": 1, "ema_slow": 2},
        "text": {"keys": [PERP]},
    },
    "pair-2018": {
        "instruments": [{"id": BTC}, {"id": ETH, "lot_size": "0.001"}],
        "features": {"ema_fast": 120, "ema_slow": 480},
        "text": {"keys": [BTC]},
        "risk": {"order_pct": 10.0, "confirm_above_notional": 2_000.0},
        "breakers": {"flash_move_pct": 1.0, "cooldown_min": 60},
        "venue": {"latency_ms": 5, "max_volume_pct": 10.0},
    },
    "perp-2022": {
        "instruments": [{"id": UNNAMED, "lot_size": "0.001", "tick_size": "0.5"}],
        "features": {"ema_fast": 30, "ema_slow": 90},
        "text": {"keys": [UNNAMED]},
    },
}


class Operator:
    """Sends commands: confirms and declines trades in turn, and resumes a book after a breaker trips."""

    def __init__(self, session: Session, kafka: Kafka, books: Sequence[Book]) -> None:
        self._session = session
        self._consumer = Consumer(kafka.consumer("operator") | {"auto.offset.reset": "earliest"})
        partitions = {partition_of(book.name) for book in books}
        topics = [kafka.name(topic) for topic in ("risk-decisions", "progress")]
        self._consumer.assign([TopicPartition(topic, n, 0) for topic in topics for n in sorted(partitions)])
        self._answered: set[str] = set()
        self._processed = Counter[str]()
        self.sent: list[Event] = []

    def send(self, kind: type[Command], book: str, **fields: Any) -> None:
        now = time.time_ns()
        name = f"operator/{kind.__name__}/{len(self.sent)}"
        event = kind(id=name, key=book, occurred_at=now, observed_at=now, operator="operator", **fields)
        self.sent.append(event)
        self._session.send_events([event], flush=False)

    def poll(self) -> None:
        for message in self._consumer.consume(1_000, 0):
            if message.error() is not None:
                continue  # the broker is down; the consumer recovers by itself
            event = decode_trusted(message.value() or b"")
            if isinstance(event, JournalProcessed):
                self._processed[event.book] = max(self._processed[event.book], event.seq)
                continue
            if event.id in self._answered:
                continue  # a restarted desk repeats it
            self._answered.add(event.id)
            if isinstance(event, ConfirmationRequested):
                self.send((TradeConfirmed, TradeDeclined)[len(self.sent) % 2], event.book, confirmation=event.id)
            elif isinstance(event, BreakerTripped):
                self.send(BookResumed, event.book, reason=event.rule)

    def commands(self, book: str) -> list[Event]:
        return [command for command in self.sent if command.key == book]

    def wait_for_desk(self, sent: int) -> None:
        """Wait until the desk has nearly caught up: if the market runs far ahead of the fills, little is traded."""
        end = time.monotonic() + PATIENCE_S
        self.poll()
        while sent - self._processed.total() > MAX_LAG:
            assert time.monotonic() < end, "the desk does not come after"
            self.poll()
            time.sleep(0.02)

    def close(self) -> None:
        self._consumer.close()


class Supervisor:
    """One worker of each role, and the faults injected into them."""

    def __init__(self, session: Session, books: Sequence[Book], broker: Broker) -> None:
        self._session = session
        self._books = books
        self._broker = broker
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        self._since: dict[str, float] = {}
        for role in ROLES:
            self._start(role)
        self._broker_restart = threading.Thread(target=self._restart_broker)
        self.restarts = 0

    def _start(self, role: str) -> None:
        self._workers[role] = self._session.start("ops", "worker", role, "--worker", role)
        self._since[role] = time.time()

    def kill(self, role: str) -> None:
        """Kill a worker without warning and start it again."""
        self._session.kill(self._workers[role])
        self._start(role)
        self.restarts += 1

    def stop_desk(self) -> None:
        """Stop the desk once it has caught up, and start it again."""
        self._session.wait_for("the desk has caught up", self._is_caught_up)
        self._session.stop(self._workers["desk"])
        self._start("desk")
        self.restarts += 1

    def _is_caught_up(self) -> bool:
        return min(map(self._session.processed_at, self._books)) > self._since["desk"]

    def kill_broker(self) -> None:
        """Kill the broker and restart it on its data, in the background."""
        self._broker_restart.start()
        self.restarts += 1

    def _restart_broker(self) -> None:
        self._broker.kill()
        time.sleep(0.5)
        self._broker.start()

    def wait_for_broker(self) -> None:
        self._broker_restart.join()

    def end(self) -> None:
        """Stop all workers and assert that they exit cleanly."""
        self._session.stop(*self._workers.values())


def recordings(find: Callable[[str], Path], folder: Path, book: Book) -> list[Event]:
    """Import a book's recordings and return them as its inputs in time order."""
    for recording in RECORDINGS[book.name]:
        list(import_files([find(name) for name in recording.files], folder, recording.settings))
    return list(archived_events(folder, book))


def write_book(folder: Path, name: str) -> Book:
    path = folder / f"{name}.yaml"
    path.write_text(yaml.safe_dump(pinned({"name": name, **DEFAULTS, **BOOKS[name]})), encoding="utf-8")
    return load_book(path)


def spread(events: Sequence[Event]) -> list[tuple[int, Event]]:
    """Return each event with the step in which it is sent, proportional to its own time."""
    first = events[0].observed_at
    last = events[-1].observed_at
    return [((event.observed_at - first) * (STEPS - 1) // (last - first), event) for event in events]


def play(session: Session, feeds: dict[str, list[Event]], supervisor: Supervisor, operator: Operator) -> None:
    """Send all recordings from start to end while workers are killed and commands are given."""
    script: dict[int, Callable[[], None]] = {
        40: lambda: supervisor.kill("executor"),
        60: lambda: operator.send(BookPaused, "binance-2024"),
        90: lambda: supervisor.kill("sequencer"),
        100: lambda: operator.send(BookResumed, "binance-2024"),
        140: lambda: supervisor.kill("desk"),
        160: lambda: supervisor.kill("strategy"),
        180: lambda: supervisor.kill("gateway"),
        200: lambda: operator.send(RulesChanged, "perp-2022", changes={"order_pct": 5.0}),
        240: supervisor.stop_desk,
        290: supervisor.kill_broker,
        340: lambda: operator.send(KillSwitchPulled, "perp-2022"),
        350: lambda: operator.send(BookResumed, "perp-2022"),
    }
    steps: list[list[Event]] = [[] for _ in range(STEPS)]
    for step, event in merge(*map(spread, feeds.values()), key=itemgetter(0)):
        steps[step].append(event)
    start = time.monotonic()
    sent = 0
    for n, events in enumerate(steps):
        if n in script:
            script[n]()
        sent += session.send_events(events, flush=False)
        operator.wait_for_desk(sent)
        time.sleep(max(0.0, start + (n + 1) * STEP_S - time.monotonic()))
    supervisor.wait_for_broker()
    session.send_events(())


def wait_until_settled(session: Session, books: Sequence[Book], inputs: dict[str, list[Event]]) -> None:
    """Wait until every book has journaled its inputs, every order is answered, and nothing new arrives."""
    tails = {book.name: Tail(session.kafka, book) for book in books}
    sent_ids = {name: {event.id for event in events} for name, events in inputs.items()}
    seen: list[tuple[int, int]] = []
    since = time.monotonic()

    def is_over() -> bool:
        nonlocal seen, since
        for tail in tails.values():
            tail.read()
        now = [(tail.seq, len(tail.answered)) for tail in tails.values()]
        if now != seen:
            seen = now
            since = time.monotonic()
        is_complete = all(
            sent_ids[name] <= tail.inputs and tail.ordered <= tail.answered and tail.seq <= tail.processed
            for name, tail in tails.items()
        )
        return is_complete and time.monotonic() - since > QUIET_S

    try:
        session.wait_for("all is journaled, answered and processed", is_over, PATIENCE_S)
    finally:
        for tail in tails.values():
            tail.close()


def by_feed(events: Iterable[Event]) -> dict[tuple[str, str], list[Event]]:
    """Group the inputs by topic and key, in their order, without the fields that a journal sets."""
    feeds: dict[tuple[str, str], list[Event]] = {}
    for event in events:
        if (topic := TOPIC_OF[type(event)]) in INPUT_TOPICS and type(event) is not BookChangeRequested:
            bare = msgspec.structs.replace(event, book="", seq=0, occurred_at=0, observed_at=0)
            feeds.setdefault((topic, event.key), []).append(bare)
    return feeds


def derived_in_one_batch(book: Book, entries: Sequence[Event]) -> list[Event]:
    """Process a journal in one batch, not entry by entry like the audit; return what the desk derives."""
    host = BookRunner(book.name)
    return [host.software_event(entries[0].observed_at), *host.feed(entries)]


def events_of(run: Path, topics: Iterable[str]) -> list[Event]:
    lines = (line for topic in topics for line in (run / "log" / f"{topic}.jsonl").read_bytes().splitlines())
    return [decode_trusted(line) for line in lines]


def hours(events: Sequence[Event]) -> float:
    return (events[-1].observed_at - events[0].observed_at) / (60 * NS_PER_MIN)


def resumes(folder: Path) -> list[dict[str, Any]]:
    """Return from the desks' logs how many records each processed when it took over, and up to which offset."""
    lines = [line for log in folder.glob("worker-desk-*.log") for line in log.read_bytes().splitlines()]
    return [msgspec.json.decode(line) for line in lines if b'"caught up"' in line]


def test_recorded_weeks_with_restarts_and_commands_replay_identically(
    shared_data: Callable[[str], Path], make_broker: Callable[..., Broker], tmp_path: Path
) -> None:
    began = time.monotonic()
    books = [write_book(tmp_path, name) for name in BOOKS]
    feeds = {book.name: recordings(shared_data, tmp_path / "archives" / book.name, book) for book in books}
    broker = make_broker()
    kafka = Kafka(bootstrap=broker.bootstrap)
    create_topics(kafka)
    session = Session(kafka, tmp_path, prelude=SNAPSHOTS_EVERY_5_S)
    session.books = [tmp_path / f"{book.name}.yaml" for book in books]
    operator = Operator(session, kafka, books)
    try:
        supervisor = Supervisor(session, books, broker)
        session.wait_for_clocks(*books)
        play(session, feeds, supervisor, operator)
        inputs = {name: [*events, *operator.commands(name)] for name, events in feeds.items()}
        wait_until_settled(session, books, inputs)
        supervisor.end()
        exported = {book.name: export(KafkaLog(kafka), book.name, tmp_path / "runs" / book.name) for book in books}
        letters = [decode_trusted(letter.value() or b"") for letter in read_partition(kafka, "dead-letters", 0, 0)]
    finally:
        operator.close()
        session.close()

    far = [resume for resume in resumes(tmp_path) if resume["offset"] > MIN_RESUME_OFFSET]
    assert far, "a desk took over in the middle"
    assert all(resume["records"] < resume["offset"] / 2 for resume in far), (
        "from a snapshot, not from the journal's begin"
    )
    refused = [letter for letter in letters if letter.position.startswith(INPUT_TOPICS)]  # type: ignore[attr-defined]
    assert not refused, "every input is taken"
    types = Counter[str]()
    for book in books:
        run = tmp_path / "runs" / book.name
        done = exported[book.name]
        audited = audit(run)
        entries = events_of(run, [JOURNAL])
        derived = events_of(run, DERIVED_TOPICS)
        crashes = sum(map(is_crash_warning, derived))
        assert crashes <= supervisor.restarts, "at most one warning for each restart"
        assert audited.journal_entries == done.journal_entries
        assert audited.derived_events == done.derived_events - 1 - crashes, "all but the software's version and crashes"
        assert audited.trusted[-1].endswith("are not rebuilt: 1")
        assert differing_topics(derived_in_one_batch(book, entries), derived) == [], (
            "the same log, however its journal is cut"
        )
        assert by_feed(entries) == by_feed(inputs[book.name]), "none lost, doubled, changed or moved"
        answered = {entry.order for entry in entries if isinstance(entry, OrderAnswer)}
        accepted = [entry.order for entry in entries if isinstance(entry, OrderAccepted | OrderRejected)]
        orders = [event.id for event in derived if isinstance(event, OrderRequested)]
        assert answered == set(orders), "each order is answered"
        assert len(set(accepted)) == len(accepted), "and accepted once"
        types.update(type(event).__name__ for event in (*entries, *derived))
    assert not [name for name in EXPECTED_TYPES if not types[name]]
    sys.stdout.write(
        f"\n{sum(map(len, feeds.values())):,} events of {sum(map(hours, feeds.values())):,.0f} market hours,"
        f" {types.total():,} in the logs, {types['VerdictGiven']} verdicts, {types['OrderRequested']} orders,"
        f" {types['OrderFilled']} fills, {len(operator.sent)} commands, {supervisor.restarts} restarts,"
        f" {sum(done.journal_entries for done in exported.values()):,} journal records and"
        f" {sum(done.derived_events for done in exported.values()):,} derived events rebuilt,"
        f" {time.monotonic() - began:.0f} s\n"
    )
