"""Two books that trade on three brokers while these fail."""

import json
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from random import Random
from secrets import token_hex

import yaml
from confluent_kafka import KafkaError, Message, Producer

from deploy.kafka.broker import Broker
from deploy.kafka.three_brokers import ThreeBrokers
from quorum.books.files import load_book
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.sequencer.writer import transactional_id
from quorum.testkit.venue.server import serve
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.integration.failover_checks import CLIENT, Witness, at_venue, in_log
from tests.support.integration.venues import VenueSession
from tests.support.patience import PATIENCE_S, is_reached
from tests.support.pinned import pinned
from tests.support.streams.accounts import REAL_BOOK

BOOKS = ("paper", "real")
ROLES = ("sequencer", "desk", "strategy", "executor", "venue", "archiver")
"""A process for each. `executor` trades on paper, and `venue` is the executor of the real book."""
QUOTE_S = 0.25
SWING_S = 2
"""Seconds after which the price turns, and with it both books."""
OVERLOADED_S = 45
"""Seconds without a trade after which the market slows down.

A book opens nothing while its strategy owes an answer, and on an overloaded machine that takes longer than a bar.
"""
SETTINGS = {
    "features": {"bar_s": 1, "ema_fast": 1, "ema_slow": 2, "atr": 2},
    "strategy": {"mode": "advisory", "stop_atr": 20},
    "risk": {"order_quantity": "0.01"},
}


class Trading(VenueSession):
    """Two books, their workers, their market, and the cluster beneath them."""

    def __init__(self, cluster: ThreeBrokers, folder: Path) -> None:
        super().__init__(Kafka(bootstrap=cluster.bootstrap, namespace=f"failover-{token_hex(2)}."), folder)
        create_topics(self.kafka)
        self.cluster = cluster
        self._lake = str(folder / "lake")
        self._prelude = ""
        self.books = [folder / "paper.yaml", self.path]
        for path, own in zip(self.books, ({"name": "paper", "accounts": {}}, {}), strict=True):
            path.write_text(yaml.safe_dump(pinned({**REAL_BOOK, **SETTINGS, **own})))
        self.book = load_book(self.path)
        self.engine.unique_ids = "none"  # an order that is sent twice must show
        self.witness = Witness(cluster.bootstrap, self.kafka.namespace, set(map(partition_of, BOOKS)))
        self.workers: dict[str, subprocess.Popen[bytes]] = {}
        self.market = Threads()
        self._quote_s = QUOTE_S
        self._swing = 10
        self.acknowledged: list[str] = []
        """Ids of the quotes that Kafka has confirmed."""

    def start_worker(self, role: str) -> None:
        """Start one of `ROLES`, or `live`, which runs the first four in one process."""
        options = {"archiver": ["--lake", self._lake, "--every", "5"]}.get(role, [])
        arguments = "ops", "worker", role, "--worker", role, *options
        if role == "live":
            self.workers[role] = self.start("live", "--processes", "1", "--executor", "paper")
        else:
            self.workers[role] = self.executor() if role == "venue" else self.start(*arguments)

    def send_quotes(self, stopping: threading.Event) -> None:
        """Move the venue's price up and down, and publish it with a plain producer."""

        def note(error: KafkaError | None, message: Message) -> None:
            if error is None:
                self.acknowledged.append(json.loads(message.value() or b"")["id"])

        producer = Producer({**CLIENT, "bootstrap.servers": self.kafka.bootstrap, "enable.idempotence": True})
        numbers = count()
        key = SPOT.instrument
        while not stopping.wait(self._quote_s):
            now = time.time_ns()
            price = PRICE + int(time.time()) // SWING_S % 2 * self._swing
            with self.engine.lock:
                self.engine.set_price(key, price)
            head = {"type": "QuoteTicked", "id": f"quote-{next(numbers)}", "occurred_at": now, "observed_at": now}
            quote = {**head, "key": key, "bid": float(price), "ask": float(price), "bid_size": 9, "ask_size": 9}
            producer.produce(self.kafka.name("ticks"), json.dumps(quote), key, on_delivery=note)
            producer.poll(0)
        producer.flush(PATIENCE_S)

    def await_trades(self) -> None:
        """Wait until each book has decided and filled a new order. No worker may exit by itself."""
        since_s = time.time()

        def have_traded() -> bool:
            self._quote_s = max(QUOTE_S, (time.time() - since_s - OVERLOADED_S) / 10)
            self.witness.read()
            for role, worker in self.workers.items():
                if worker.poll() is not None:
                    raise AssertionError(f"the {role} has exited:\n{self.log_of(worker)}")
            return all(self.witness.has_traded(book, since_s) for book in BOOKS)

        self.wait_for("both books trade", have_traded)
        self._quote_s = QUOTE_S

    def suffer(self, fault: str, seed: int) -> float:
        """Inject a fault, repair it, and return the longest time between two fills of a book, in seconds."""
        rng = Random(seed)
        before = {book: len(self.witness.filled[book]) for book in BOOKS}
        time.sleep(rng.uniform(0, SWING_S))
        FAULTS[fault](self, rng)
        self.cluster.heal()
        self.await_trades()
        return max(b[0] - a[0] for book, n in before.items() for a, b in pairwise(self.witness.filled[book][n - 1 :]))

    def complaints(self) -> list[str]:
        """Hold the price, wait for the last answers, and return what is lost or doubled."""
        self._swing = 0  # quotes go on, because a paper order fills only at the next one
        time.sleep(SWING_S)
        quotes = list(self.acknowledged)
        found: list[str] = []

        def is_complete() -> bool:
            self.witness.read()
            found[:] = at_venue(self.witness, "real", self.engine)
            found.extend(each for book in BOOKS for each in in_log(self.witness, book, quotes))
            return not found

        is_reached(is_complete, PATIENCE_S)
        return found

    def audit(self, book: str) -> tuple[bool, str]:
        """Audit a book from the lake. Return whether it is equal up to its last fill or further, and the output."""
        last = self.witness.of(book, "journal", "OrderFilled")[-1]["seq"]
        until = time.monotonic() + PATIENCE_S
        while True:
            done = self.command("audit", self._lake, "--book", book)
            equal = re.search(r"equal up to record ([\d,]+)", " ".join(done.stdout.split()))
            is_equal = not done.returncode and equal is not None and int(equal[1].replace(",", "")) >= last
            if is_equal or done.returncode or time.monotonic() > until:  # otherwise the archiver is not there yet
                return is_equal, f"{book}, last fill at entry {last:,}: {done.stdout}{done.stderr}"


@contextmanager
def trading(cluster: ThreeBrokers, folder: Path, roles: Sequence[str] = ROLES) -> Iterator[Trading]:
    """Start the venue, the workers and the market, and wait for the first trades."""
    run = Trading(cluster, folder)
    with serve(run.answer) as run.url, closing(run), closing(run.witness), run.market:
        for role in roles:
            run.start_worker(role)
        run.market.start("quotes", run.send_quotes)
        run.await_trades()
        yield run


def leader(topic: str, run: Trading, rng: Random) -> Broker:
    """Return the leader of a book's partition."""
    book = rng.choice(BOOKS)
    name = "paper-fills" if (book, topic) == ("paper", "fills") else topic
    return run.cluster.leader(run.kafka.name(name), partition_of(book))


def transaction_coordinator(run: Trading, rng: Random) -> Broker:
    """Return the coordinator of the sequencer's or an executor's transactions."""
    ids = transactional_id(partition_of("real"), 0), f"executor-{partition_of('paper')}", "execute-orders-real@test"
    return run.cluster.coordinator("__transaction_state", run.kafka.name(rng.choice(ids)))


def group_coordinator(run: Trading, rng: Random) -> Broker:
    """Return the coordinator of a role's group."""
    group = rng.choice(("sequencer", "desk", "strategy", "executor"))
    return run.cluster.coordinator("__consumer_offsets", run.kafka.name(group))


VICTIMS: dict[str, Callable[[Trading, Random], Broker]] = {
    **{f"{topic}-leader": partial(leader, topic) for topic in ("journal", "orders", "fills")},
    "transaction-coordinator": transaction_coordinator,
    "group-coordinator": group_coordinator,
    "controller": lambda run, _: run.cluster.controller(),
}


def any_victim(run: Trading, rng: Random) -> Broker:
    """Return a broker on which trading depends."""
    return rng.choice(list(VICTIMS.values()))(run, rng)


def kill(victim: str, run: Trading, rng: Random) -> None:
    """Kill a broker with SIGKILL."""
    VICTIMS[victim](run, rng).kill()
    run.await_trades()


def freeze(run: Trading, rng: Random) -> None:
    """A frozen broker keeps its connections open, and still believes that it leads when it wakes up."""
    broker = any_victim(run, rng)
    broker.send_signal(signal.SIGSTOP)
    try:
        run.await_trades()
    finally:
        broker.send_signal(signal.SIGCONT)


def rolling_restart(run: Trading, rng: Random) -> None:
    """Shut down and start each broker in turn, as an upgrade does."""
    for broker in rng.sample(list(run.cluster.brokers.values()), 3):
        broker.stop()
        run.cluster.heal()


def kill_with_workers(how_many: int, run: Trading, rng: Random) -> None:
    """Kill a broker and workers together. They start again at once, while the cluster still names the dead broker."""
    any_victim(run, rng).kill()
    roles = rng.sample(ROLES, how_many)
    for role in roles:
        run.kill(run.workers[role])
    for role in roles:
        run.start_worker(role)
    run.await_trades()


FAULTS: dict[str, Callable[[Trading, Random], None]] = {
    "freeze": freeze,
    "kill-with-two-workers": partial(kill_with_workers, 2),
    "kill-with-all-workers": partial(kill_with_workers, len(ROLES)),
    **{f"kill-{victim}": partial(kill, victim) for victim in VICTIMS},
    "rolling-restart": rolling_restart,
}
