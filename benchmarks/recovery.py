"""How long a young book and an old one need to trade again on Kafka: `python -m benchmarks.recovery`.

Real workers write each book's life: trades, and after every 1,000 a bar that causes an order. They are stopped, and
the book is then recovered twice: with all consumer groups deleted, and from its lake in an empty namespace.

A recovery lasts from the start of the four workers until a new bar's order is filled. The time of the restore itself
is printed separately; it copies every record, so it does grow with the book. The command fails if the old book needs
over twice the time of the young one, or if an old order is published again.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from rich.console import Console
from rich.progress import track

from benchmarks.live.cluster import expect, namespace, worker_environment
from benchmarks.live.flips import FLIPS, LOAD, book_file, flip, tick
from deploy.kafka.broker import Broker
from quorum.books.files import load_book
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.topics import ORDERS, PAPER_FILLS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes
from quorum.streams.transports.kafka.reading import Reader, bounds, newest_progress, read_events
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of

BOOK = "bench"
PARTITION = partition_of(BOOK)
ROLES = ("sequencer", "strategy", "desk", "executor")
QUORUM = (sys.executable, "-m", "quorum.cli")
TRADES_A_BAR = 1_000
TRADES_A_ROUND = 10_000
BAR_EVERY_S = 0.2
SETTLE_S = 5.0
MAX_RATIO = 2.0
_bar_numbers = count()


class Recovery(NamedTuple):
    """What one recovery took."""

    seconds: float
    repeated_orders: int


@contextmanager
def workers(kafka: Kafka, *roles: str) -> Iterator[None]:
    """Run a worker for each role, which may be followed by its options. Stop them cleanly at the end."""
    with ExitStack() as stack:
        for role in roles:
            command = [*QUORUM, "ops", "worker", *role.split()]
            worker = subprocess.Popen(command, env=worker_environment(kafka), stderr=subprocess.DEVNULL)  # noqa: S603
            stack.enter_context(worker)
            stack.callback(worker.terminate)
        yield


def send_bar(kafka: Kafka, producer: Producer) -> None:
    """Send a bar that causes an order, and fills the one before."""
    cycle, n = divmod(next(_bar_numbers), len(FLIPS))
    producer.produce(kafka.name("bars"), key=FLIPS[n], value=flip(FLIPS[n], cycle, time.time_ns()))


def trade_once(kafka: Kafka) -> None:
    """Send bars until a new order is filled."""
    producer = Producer(kafka.producer())
    since = time.time_ns()
    ends = {(topic, PARTITION): bounds(kafka, topic, PARTITION)[1] for topic in (ORDERS, PAPER_FILLS)}
    ordered = set[str]()
    filled = set[str]()

    def has_traded() -> bool:
        for _ in FLIPS:
            send_bar(kafka, producer)
        for message in reader.gather(BAR_EVERY_S):
            if (order := read_trusted(message, OrderRequested)) and order.observed_at > since:
                ordered.add(order.id)
            elif fill := read_trusted(message, OrderFilled):
                filled.add(fill.order)
        return bool(ordered & filled)

    with Reader(kafka, ends) as reader:
        expect("a fill", has_traded)
    producer.flush()


def live(kafka: Kafka, entries: int) -> None:
    """Send trades and bars as fast as the desk takes them."""
    producer = Producer(kafka.producer())
    for first in track(range(0, entries, TRADES_A_ROUND), f"{entries:,} entries", console=Console(stderr=True)):
        for number in range(first, first + TRADES_A_ROUND):
            producer.produce(kafka.name("ticks"), key=LOAD, value=tick(number, time.time_ns()))
            if number % TRADES_A_BAR == 0:
                send_bar(kafka, producer)
        producer.flush()
        await_desk(kafka, time.time_ns())


def await_desk(kafka: Kafka, at: int) -> None:
    """Wait until the desk has passed a time, in ns."""
    expect("the desk", lambda: newest_progress(kafka, PARTITION, [BOOK])[BOOK].observed_at > at)


def delete_groups(kafka: Kafka) -> None:
    """Delete the workers' consumer groups with their offsets, as Kafka does after seven idle days."""
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    groups = [each.group_id for each in admin.list_consumer_groups().result().valid]
    for answer in admin.delete_consumer_groups([each for each in groups if each.startswith(kafka.namespace)]).values():
        answer.result()


def recover(kafka: Kafka) -> Recovery:
    """Start the workers, and let the book trade once."""
    began = time.monotonic()
    with workers(kafka, *ROLES):
        trade_once(kafka)
        seconds = time.monotonic() - began
    ids = [each.id for each in read_events(kafka, ORDERS, PARTITION, OrderRequested)]
    return Recovery(seconds, len(ids) - len(set(ids)))


def measure(bootstrap: str, entries: int) -> dict[str, Recovery]:
    """Let a book live for a number of entries, and recover it in both ways."""
    with TemporaryDirectory() as folder, namespace(bootstrap) as kafka, namespace(bootstrap) as empty:
        request_changes(KafkaLog(kafka), [load_book(book_file(Path(folder, "bench.yaml")))], "benchmark")
        with workers(kafka, f"archiver --lake {folder}/lake --every 2"):
            with workers(kafka, *ROLES):
                trade_once(kafka)
                live(kafka, entries)
                trade_once(kafka)
                time.sleep(SETTLE_S)
            time.sleep(SETTLE_S)
        delete_groups(kafka)
        without_offsets = recover(kafka)
        began = time.monotonic()
        restore = [*QUORUM, "ops", "lake", "restore", f"{folder}/lake"]
        subprocess.run(restore, env=worker_environment(empty), check=True, stdout=subprocess.DEVNULL)  # noqa: S603
        print(f"{entries:>9,} entries: the restore took {time.monotonic() - began:.1f} s")
        return {"lost offsets": without_offsets, "after a restore": recover(empty)}


def main() -> None:
    """Print the times of both books."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--entries", type=int, nargs=2, default=(20_000, 2_000_000), metavar=("YOUNG", "OLD"))
    arguments = parser.parse_args()
    with TemporaryDirectory() as folder, Broker(Path(folder)) as broker:
        # The old book goes first, so that a broker that is still warming up does not flatter it.
        old, young = (measure(broker.bootstrap, entries) for entries in reversed(arguments.entries))
    has_failed = False
    for case in young:
        ratio = old[case].seconds / young[case].seconds
        repeated = old[case].repeated_orders + young[case].repeated_orders
        times = f"young {young[case].seconds:.1f} s, old {old[case].seconds:.1f} s"
        print(f"{case}: {times}, ratio {ratio:.2f}, {repeated:,} orders repeated")
        has_failed |= ratio > MAX_RATIO or repeated > 0
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
