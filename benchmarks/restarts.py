"""Restart brokers under books with positions: `python -m benchmarks.restarts --runs 20 [--brokers 3]`.

`quorum live` trades four paper books, each in its own partition of the journal, on 100 ticks a second. A broker gets
SIGTERM and is started again, which may leave a transaction hanging. Nobody intervenes. After each restart, every book
must decide and fill a new order. At the end, a plain consumer compares the journals with the acknowledged ticks and
with the fills. Exits with status 1 if a record is lost or doubled.
"""

import argparse
import json
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from tempfile import mkdtemp

import yaml
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from deploy.kafka.broker import Broker
from deploy.kafka.three_brokers import ThreeBrokers
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import FILLER
from tests.support.integration.failover_checks import CLIENT, Witness, in_log
from tests.support.integration.session import Session
from tests.support.kafka import storage
from tests.support.patience import PATIENCE_S, is_reached
from tests.support.pinned import pinned

PARTITIONS = range(4)
BOOKS = [next(name for n in count() if partition_of(name := f"book-{n}") == partition) for partition in PARTITIONS]
TICKS_PER_S = 100
MAX_UNACKNOWLEDGED = 90 * TICKS_PER_S
SWING_S = 4
"""Seconds after which the price turns, and with it every book, between long and short."""
SETTINGS = {
    "currency": "USD",
    "features": {"bar_s": 1, "ema_fast": 1, "ema_slow": 2, "atr": 2},
    "strategy": {"mode": "advisory", "stop_atr": 20},
    "risk": {"order_quantity": "1"},
}


def instrument_of(book: str) -> str:
    """Return the one instrument that a book trades."""
    return f"{book.upper()}@test"


class FourBooks(Session):
    """The books, their market, and a witness of their topics."""

    def __init__(self, bootstrap: str, folder: Path) -> None:
        """Create the topics and the books' files in `folder`."""
        super().__init__(Kafka(bootstrap=bootstrap), folder)
        create_topics(self.kafka)
        self.books = [folder / f"{book}.yaml" for book in BOOKS]
        for book, path in zip(BOOKS, self.books, strict=True):
            instrument = {"id": instrument_of(book), "shortable": True}
            path.write_text(yaml.safe_dump(pinned({**SETTINGS, "name": book, "instruments": [instrument]})))
        self.witness = Witness(bootstrap, "", PARTITIONS)
        self.acknowledged: dict[str, list[str]] = {instrument_of(book): [] for book in BOOKS}
        """Ids of the ticks that Kafka has confirmed, by instrument."""
        self._swing = 0.1

    def send_ticks(self, stopping: threading.Event) -> None:
        """Move the prices up and down, and publish them with a plain producer."""

        def note(error: KafkaError | None, message: Message) -> None:
            if error is None:
                tick = json.loads(message.value() or b"")
                self.acknowledged[tick["key"]].append(tick["id"])

        settings = {**CLIENT, "bootstrap.servers": self.kafka.bootstrap, "enable.idempotence": True}
        producer = Producer(settings)
        numbers = count()
        while not stopping.wait(len(BOOKS) / TICKS_PER_S):
            now = time.time_ns()
            price = 100 + int(time.time()) // SWING_S % 2 * self._swing
            for key in self.acknowledged:
                head = {"type": "TradeTicked", "id": f"tick-{next(numbers)}", "occurred_at": now, "observed_at": now}
                tick = {**head, "key": key, "price": price, "size": 1_000}
                producer.produce("ticks", json.dumps(tick), key, on_delivery=note)
            producer.poll(0)

            # A producer sometimes never finds a restarted broker again. Its unacknowledged ticks do not count.
            if len(producer) > MAX_UNACKNOWLEDGED:
                producer = Producer(settings)

    def await_trades(self) -> None:
        """Wait until each book has decided and filled a new order, which a stopped book cannot do."""
        since_s = time.time()

        def have_traded() -> bool:
            self.witness.read()
            return all(self.witness.has_traded(book, since_s) for book in BOOKS)

        self.wait_for("all books trade", have_traded)

    def count_positions(self) -> int:
        """Return how many books hold a position."""
        self.witness.read()
        fills_by_book = (self.witness.of(book, "fills", "OrderFilled") for book in BOOKS)
        signs = {"buy": 1, "sell": -1}
        return sum(sum(signs[x["side"]] * float(x["quantity"]) for x in fills) != 0 for fills in fills_by_book)

    def complaints(self) -> list[str]:
        """Hold the price, wait for the last answers, and return what is lost or doubled."""
        self._swing = 0
        time.sleep(SWING_S)
        ticks = {book: list(self.acknowledged[instrument_of(book)]) for book in BOOKS}
        found: list[str] = []

        def is_complete() -> bool:
            self.witness.read()
            found[:] = [each for book in BOOKS for each in in_log(self.witness, book, ticks[book])]
            return not found

        is_reached(is_complete, PATIENCE_S)
        return found


class Fillers:
    """Finds the partitions in which a worker has ended a hanging transaction, by the filler that it writes for that."""

    def __init__(self, bootstrap: str) -> None:
        """Read the books' partitions, aborted records included."""
        settings = {"bootstrap.servers": bootstrap, "group.id": "fillers", "enable.auto.commit": False}
        self._consumer = Consumer({**CLIENT, **settings, "isolation.level": "read_uncommitted"})
        topics = "journal", "paper-fills"
        self._consumer.assign([TopicPartition(topic, n, OFFSET_BEGINNING) for topic in topics for n in PARTITIONS])

    def new_partitions(self) -> list[str]:
        """Return the partitions that have got a filler since the last call."""
        messages = self._consumer.consume(1_000_000, 2)
        return sorted({f"{each.topic()}/{each.partition()}" for each in messages if each.key() == FILLER})

    def close(self) -> None:
        """Disconnect."""
        self._consumer.close()


def restart(run: FourBooks, brokers: Sequence[Broker], start: Callable[[], None], runs: int) -> None:
    """Stop one broker after another, `start` it again, and print what each restart has left hanging."""
    hangs: list[list[str]] = []
    with closing(Fillers(run.kafka.bootstrap)) as fillers:
        for n in range(runs):
            is_reached(lambda: run.count_positions() == len(BOOKS), PATIENCE_S)
            positions = run.count_positions()
            brokers[n % len(brokers)].stop()
            start()
            started_s = time.monotonic()
            run.await_trades()
            waited_s = time.monotonic() - started_s
            hangs.append(fillers.new_partitions())
            hung = ", ".join(hangs[-1]) or "nothing"
            print(f"{n + 1:3}  {positions} positions, all traded after {waited_s:4.1f} s, hung: {hung}", flush=True)
    print(f"{runs} restarts, of which {sum(map(bool, hangs))} left {sum(map(len, hangs))} transactions hanging")


def main() -> int:
    """Run the restarts and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=20, help="number of restarts")
    parser.add_argument("--brokers", type=int, choices=(1, 3), default=1, help="size of the cluster")
    arguments = parser.parse_args()
    folder = Path(mkdtemp(prefix="quorum-restarts-"))
    print(f"logs in {folder}", flush=True)

    with ExitStack() as stack:
        data = Path(stack.enter_context(storage()))
        if arguments.brokers == 1:
            broker = stack.enter_context(Broker(data))
            bootstrap = broker.bootstrap
            brokers = [broker]
            start = broker.start
        else:
            cluster = stack.enter_context(ThreeBrokers(data))
            bootstrap = cluster.bootstrap
            brokers = list(cluster.brokers.values())
            start = cluster.heal

        run = stack.enter_context(closing(FourBooks(bootstrap, folder)))
        stack.enter_context(closing(run.witness))
        run.start("live", "--processes", "1", "--executor", "paper")
        stack.enter_context(Threads()).start("ticks", run.send_ticks)
        run.await_trades()

        restart(run, brokers, start, arguments.runs)
        complaints = run.complaints()

    ticks = sum(map(len, run.acknowledged.values()))
    fills = sum(map(len, run.witness.filled.values()))
    print(*complaints, f"{ticks:,} ticks, {fills:,} fills, {len(complaints)} complaints", sep="\n")
    return int(bool(complaints))


if __name__ == "__main__":
    sys.exit(main())
