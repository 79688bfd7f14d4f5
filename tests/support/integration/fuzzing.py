"""Sends malformed and hostile records to a live session."""

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import orjson
import yaml
from msgspec.structs import replace

from deploy.kafka.broker import free_port
from quorum.books.files import load_book
from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import NS_PER_MS, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.topics import JOURNAL, TOPICS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.commands import positions_of
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.testkit.venue.server import serve
from tests.support.connectors.receivers import HttpReceiver, running
from tests.support.connectors.venues.rig import PRICE
from tests.support.fuzz.records import Forger
from tests.support.fuzz.wire import PACKINGS, Raw, RawProducer
from tests.support.integration.postgres import running_postgres
from tests.support.integration.session import ROOT
from tests.support.integration.venues import VenueSession
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned
from tests.support.schemas.samples import sparse
from tests.support.streams.accounts import REAL_BOOK

WAVE = 25_000
BATCH_SHARE = 0.001
"""A batch has up to this share of all records, or up to 20 in a short run. Each waits for the broker."""
CALM = "calm"
CRASHES = (
    "Traceback",
    "restarting after a crash",
    "has stopped: ",
    "live books are no longer",
    "partition not archived",
)
"""Texts in a log that show a defect, as opposed to a restart that a busy machine may cause."""
RESTARTS = ("restarting after a failure",)


class Result(msgspec.Struct):
    """What a run has done and found."""

    stored: Counter[str] = msgspec.field(default_factory=Counter)
    """Hostile records that the broker has stored, by topic."""
    refused: int = 0
    """Hostile records that the broker itself has refused."""
    trades: Counter[str] = msgspec.field(default_factory=Counter)
    commands: int = 0
    faults: list[str] = []
    restarts: list[str] = []


class Fuzzing(VenueSession):
    """A cluster with its roles. With `only_live`, `quorum live` and the bars run, and no real account."""

    def __init__(self, kafka: Kafka, folder: Path, seed: int, *, only_live: bool = False) -> None:
        super().__init__(kafka, folder)
        self.result = Result()
        self._only_live = only_live
        # The books that hostile events name: one that runs beside each untouched book, and some that do not exist.
        beside = [neighbor_of(CALM), neighbor_of("real")]
        calm, *named = (self._write_book(name) for name in (CALM, *beside, *(f"ghost{n}" for n in range(4))))
        self.books = [folder / f"{name}.yaml" for name in (CALM, *beside, *(() if only_live else ("real",)))]
        self._untouched = [calm] if only_live else [calm, self.book]
        self._forger = Forger(seed, named)
        self._roles = list[subprocess.Popen[bytes]]()
        self._stack = ExitStack()
        self._raw = self._stack.enter_context(closing(RawProducer(kafka.bootstrap)))
        self._receiver = self._stack.enter_context(running(HttpReceiver()))
        self.url = self._stack.enter_context(serve(self.answer))
        self._dsn = "" if only_live else self._stack.enter_context(running_postgres()).dsn()

    def _write_book(self, name: str) -> Book:
        settings = {"name": name, "instruments": [{"id": f"{name.upper()}/USD@paper"}], "risk": REAL_BOOK["risk"]}
        voters = {"models": {"vader": {"kind": "vader"}}, "analysts": {"models": ["vader"]}, "consensus": {"agree": 1}}
        (self.folder / f"{name}.yaml").write_text(yaml.safe_dump(pinned(settings | voters)))
        return load_book(self.folder / f"{name}.yaml")

    def environment(self, *arguments: str) -> dict[str, str]:
        own = {"QUORUM_ALERT_HOOK": f"{self._receiver.url}/hook", "XDG_CONFIG_HOME": str(self.folder / "config")}
        return super().environment(*arguments) | own

    def close(self) -> None:
        for role in self._roles:
            self.kill(role)
        super().close()
        self._stack.close()

    def run(self, records: int) -> Result:
        """Run the whole trial. Raises AssertionError if something that it waits for does not happen."""
        waves = max(2, records // WAVE)
        self._start_roles()
        self.wait_for_clocks(*self._untouched)
        twins = (sparse(TweetPosted), sparse(NewsPublished))  # an id is unique only within its topic
        self.send_events(replace(text, id=id) for id in ("first", "repeated") for text in twins)
        for wave in range(1, waves + 1):
            self._flood(records * wave // waves, max(20, int(records * BATCH_SHARE)))
            self._command("status", "--json" if wave % 2 else "--once")
            if wave == waves // 2:
                self._stop_roles()
                self._start_roles()
            for book in self._untouched:
                self._trade(book)
            self._alert(f"wave {wave} has passed")
            print(f"{self.result.stored.total():,} records so far", flush=True)  # noqa: T201 - the progress of a long run
        self._operate()
        self._read_logs()
        return self.result

    def _start_roles(self) -> None:
        routes = {"channels": {"hook": {"kind": "webhook", "url_env": "QUORUM_ALERT_HOOK"}}}
        path = self.folder / "routes.yaml"
        path.write_text(yaml.safe_dump(routes | {"routes": [{"to": ["hook"], "books": [CALM], "kinds": ["other"]}]}))
        lake = "--lake", str(self.folder / "lake"), "--every", "5"
        live = ("live", "--worker=live", *lake, "--alerts", str(path), "--executor", "paper")
        self._roles = [self.start(*live), self.start("ops", "worker", "bars", "--worker=bars")]
        self.books = self.books[:1]  # forged events may retire the others, and `live` refuses a retired book
        if not self._only_live:
            self._roles += [self.start("ops", "worker", "sentiment", "--worker=texts"), self.executor()]
            self._roles.append(self._start_other("projector", "-m", "quorum.cli", "ops", "lake", "postgres", self._dsn))
            self._roles.append(self._start_other("api", "-m", "quorum.cli", "serve", "--live", f"--port={free_port()}"))
            self._roles.append(self._start_other("status", "-m", "quorum.cli", "status", TTY_COMPATIBLE="1"))
            self._roles.append(self._start_other("example", "examples/execute_orders.py", "example"))

    def _start_other(self, name: str, *arguments: str, **variables: str) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("ab") as log:
            command = [sys.executable, *arguments]
            environment = self.environment() | variables
            return subprocess.Popen(command, cwd=ROOT, env=environment, stdout=log, stderr=log)

    def _stop_roles(self) -> None:
        """Stop the workers, which must exit with 0, and kill the programs that only read."""
        self._check_roles()
        self.stop(*(role for role in self._roles if role in self._workers))
        for role in self._roles:
            self.kill(role)

    def _check_roles(self) -> None:
        ended = [f"{role.args!r} with {role.returncode}" for role in self._roles if role.poll() is not None]
        assert not ended, f"ended: {ended}\n{self._log_tails()}"

    def _until(self, what: str, is_done: Callable[[], bool]) -> None:
        def check() -> bool:
            self._check_roles()
            return is_done()

        self.wait_for(what, check)

    def _flood(self, total: int, max_batch: int) -> None:
        """Write batches to all partitions of all topics in turn, until the broker has stored `total` records."""
        rng = self._forger.rng
        result = self.result
        while result.stored.total() < total:
            for topic in TOPICS:
                records = [self._forger.record(topic) for _ in range(rng.randint(1, max_batch))]
                packing = rng.choice(("plain", "lz4", rng.choice(sorted(PACKINGS))))
                if (topic.name, packing) == (JOURNAL, "padded lz4"):
                    continue  # a known limit; see "What is not covered" in docs/security.md
                if self._raw.send(self.kafka.name(topic.name), rng.randrange(topic.partitions), records, packing):
                    result.stored[topic.name] += len(records)
                else:
                    result.refused += len(records)
        self._end_with_markers()

    def _end_with_markers(self) -> None:
        """End every partition with a committed and an aborted transaction, whose markers take offsets."""
        producer = open_transactions(self.kafka, "fuzz")
        for end in (producer.commit_transaction, producer.abort_transaction):
            producer.begin_transaction()
            for topic in TOPICS:
                for partition in range(topic.partitions):
                    producer.produce(self.kafka.name(topic.name), b"{}", b"key", partition)
            producer.flush(PATIENCE_S)
            end(PATIENCE_S)

    def _quote(self, book: Book) -> None:
        """Send a valid quote with a hostile key and headers."""
        key = book.instruments[0].id
        now = time.time_ns()
        sides: dict[str, Any] = {"bid": float(PRICE), "ask": float(PRICE), "bid_size": 9.0, "ask_size": 9.0}
        quote = QuoteTicked(id=f"{key}/{now}", key=key, occurred_at=now, observed_at=now, **sides)
        headers = [(b"\xff\xfe", b"1"), *self._forger.headers()]
        self._raw.send(self.kafka.name("ticks"), 0, [Raw(encode(quote), b"\xff", headers, now // NS_PER_MS)])

    def _trade(self, book: Book) -> None:
        """Open a position if the book has none, or else close it. Ask again until it does: a backlog delays entries."""
        is_flat = not positions_of(KafkaLog(self.kafka), book.name)
        wanted = {"target": "long", "stop_price": float(PRICE) * 0.9} if is_flat else {"target": "flat"}

        def attempt() -> bool:
            self._quote(book)
            fields = envelope(book.name, "trade", "test") | wanted
            self.send_unchanged(TradeRequested(**fields, instrument=book.instruments[0].id))
            return bool(positions_of(KafkaLog(self.kafka), book.name)) == is_flat

        self._until(f"{book.name} trades", attempt)
        self.result.trades[book.name] += 1

    def _alert(self, text: str) -> None:
        alert = derived_event(
            AlertRaised, text, "fuzz", 0, book=CALM, at=time.time_ns(), severity="critical", text=text
        )
        self.send_unchanged(alert)
        self._until("an alert is delivered", lambda: text.encode() in orjson.dumps(self._receiver.bodies("/hook")))

    def _operate(self) -> None:
        """Run the commands that read topics, with a position open for the kill switch."""
        run = str(self.folder / "run")
        lake = str(self.folder / "lake")
        if not positions_of(KafkaLog(self.kafka), CALM):
            self._trade(self._untouched[0])
        kill = self._start_other("kill", "-m", "quorum.cli", "control", "kill", CALM, "--yes", f"--wait={PATIENCE_S}")

        def has_ended() -> bool:
            self._quote(self._untouched[0])  # a paper order needs a price to fill
            return kill.poll() is not None

        self._until("the kill switch has worked", has_ended)
        self.result.commands += 1
        self.result.faults += [f"control kill: exit code {kill.returncode}"] if kill.returncode else []
        self._command("ops", "letters", "--newest=1000")
        self._stop_roles()
        self._command("books", "export", CALM, "--out", run)
        self._command("audit", run)
        if not self._only_live:
            self._command("status", "--once")
            self._command("ops", "lake", "postgres", self._dsn, "--once")
            self._command("ops", "lake", "verify", lake, "--deep")
            self._command("ops", "lake", "restore", lake, "--namespace", f"restored.{self.kafka.namespace}")

    def _command(self, *arguments: str) -> None:
        done = self.command(*arguments)
        self.result.commands += 1
        if done.returncode:
            self.result.faults.append(f"{' '.join(arguments)}: exit code {done.returncode}: {done.stderr[-2000:]}")

    def _read_logs(self) -> None:
        for path in sorted(self.folder.glob("*.log")):
            for line in path.read_text(errors="replace").splitlines():
                for texts, found in ((CRASHES, self.result.faults), (RESTARTS, self.result.restarts)):
                    if any(text in line for text in texts):
                        found.append(f"{path.name}: {line}")


def neighbor_of(book: str) -> str:
    """Return the name of another book in the same partition."""
    return next(name for n in count() if partition_of(name := f"near-{book}-{n}") == partition_of(book))
