"""What others do to the topics: they add partitions, use their own partitioners, and leave transactions open."""

import time
from collections.abc import Callable
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import yaml
from confluent_kafka import Producer
from confluent_kafka.admin import NewPartitions, NewTopic

from deploy.kafka.broker import free_port
from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookResumed, TradeRequested
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.topics import CONTROL, PAPER_FILLS, TOPIC_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.ops.status import BookStatus, status_of
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.blocked_partitions import BlockedPartition, TransactionWatch
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PARTITIONS_OF
from tests.support.connectors.receivers import HttpReceiver, running
from tests.support.integration.feeding import published
from tests.support.integration.session import Session
from tests.support.integration.venues import JOURNAL_TIME
from tests.support.patience import PATIENCE_S, wait_for

KEY = "S/USD@x"
BOOK = {
    "name": "s",
    "instruments": [{"id": KEY, "lot_size": 0.0001, "tick_size": 0.01}],
    "strategy": {"rule": "none"},
    "risk": {"order_pct": 5, "manual_trades": True},
}


def grow(kafka: Kafka, count: int, *topics: str) -> None:
    cluster = Cluster(kafka)
    for answer in cluster.admin.create_partitions([NewPartitions(kafka.name(each), count) for each in topics]).values():
        answer.result()
    wait_for(lambda: cluster.partition_counts().items() >= {(kafka.name(each), count) for each in topics})
    bounds_of(kafka, [(topic, n) for topic in topics for n in range(count)], PATIENCE_S)


def trade(price: float, size: float = 1_000.0, at: int = 0) -> TradeTicked:
    at = at or time.time_ns()
    return TradeTicked(id=f"t{at}", key=KEY, occurred_at=at, observed_at=at, price=price, size=size)


def send(kafka: Kafka, event: Event, partition: int = -1, partitioner: str = "murmur2") -> None:
    """Send an event as another program would, by default with Java's partitioner."""
    producer = Producer(kafka.client(partitioner=partitioner))
    key = None if partitioner == "random" else event.key
    producer.produce(kafka.name(TOPIC_OF[type(event)]), encode(event), key, partition)
    assert not producer.flush(PATIENCE_S)


def transactional(kafka: Kafka) -> Producer:
    """Return a producer, and abort what the previous one has left open."""
    producer = Producer(kafka.client(transactional_id=kafka.name("feed"), transaction_timeout_ms=600_000))
    producer.init_transactions(PATIENCE_S)
    return producer


def leave_open(kafka: Kafka, partition: int, tick: TradeTicked) -> None:
    producer = transactional(kafka)
    producer.begin_transaction()
    producer.produce(kafka.name("ticks"), encode(tick), KEY, partition, timestamp=tick.observed_at // NS_PER_MS)
    assert not producer.flush(PATIENCE_S)


class Live(Session):
    """A book that trades by hand, in one process."""

    def begin(self, *options: str) -> None:
        self.books = [self.folder / "s.yaml"]
        self._port = free_port()
        self.books[0].write_text(yaml.safe_dump(BOOK))
        arguments = str(self.books[0]), "--yes", "--worker=a", "--processes=1", f"--metrics-port={self._port}"
        self.worker = self.spawn("live", *arguments, *options, prelude=JOURNAL_TIME)
        self.wait_for_clocks(load_book(self.books[0]))

    def status(self) -> BookStatus:
        with KafkaLog(self.kafka).watcher() as watcher:
            return status_of(watcher.overview.books["s"], time.time_ns())

    def page(self, name: str) -> str:
        try:
            response = urlopen(f"http://127.0.0.1:{self._port}/{name}")
        except HTTPError as error:
            response = error
        with response:
            return str(response.read().decode())

    def tick_until(self, price: float, is_done: Callable[[BookStatus], object]) -> None:
        def tick() -> bool:
            send(self.kafka, trade(price))
            return bool(is_done(self.status()))

        self.wait_for(f"the book has acted on the price {price}", tick)

    def go_long(self) -> None:
        self.tick_until(100, lambda status: status.state == "running")
        now = time.time_ns()
        asked = TradeRequested(
            id="long",
            key="s",
            occurred_at=now,
            observed_at=now,
            operator="ann",
            instrument=KEY,
            target="long",
            stop_price=95.0,
        )
        KafkaLog(self.kafka).publisher().publish([asked])
        self.tick_until(100, lambda status: status.holdings and status.holdings[0].stops)

    def sales(self) -> list[float]:
        fills = (each for each in published(self.kafka, PAPER_FILLS) if isinstance(each, OrderFilled))
        return [round(each.price) for each in fills if each.side == "sell"]


def test_a_stop_trades_on_the_first_tick_of_an_added_partition(kafka: Kafka, tmp_path: Path) -> None:
    with closing(Live(kafka, tmp_path)) as live:
        live.begin()
        live.wait_for("it is not ready", lambda: f"no price of {KEY} has come yet" in live.page("readyz"))
        live.go_long()
        grow(kafka, 16, "ticks")
        send(kafka, trade(85))
        assert bounds_of(kafka, [("ticks", 12)]) == {("ticks", 12): (0, 1)}
        live.wait_for("the stop has traded", lambda: live.sales() == [85])
        live.wait_for("its lag is shown", lambda: 'partition="12",topic="ticks"} 0' in live.page("metrics"))


@pytest.mark.nightly
def test_all_topics_may_grow_while_a_book_is_down_but_a_stray_command_halts_it(kafka: Kafka, tmp_path: Path) -> None:
    def resume() -> BookResumed:
        now = time.time_ns()
        return BookResumed(id=f"resume/{now}", key="s", occurred_at=now, observed_at=now, operator="ann")

    with closing(Live(kafka, tmp_path)) as live:
        live.begin()
        live.go_long()
        live.stop(live.worker)
        grow(kafka, 9, *PARTITIONS_OF)
        send(kafka, trade(99), 8)
        live.begin("--worker=b")
        live.wait_for("the tick is read", lambda: live.status().holdings[0].price == 99)
        send(kafka, resume(), 5)
        live.wait_for("the book halts", lambda: live.status().state == "halted")
        assert f"partition 5 of {CONTROL}" in str(published(kafka, "alerts"))
        assert live.status().holdings[0].stops == (Decimal(95),)
        live.tick_until(94, lambda status: not status.holdings)
        assert live.sales() == [94]
        KafkaLog(kafka).publisher().publish([resume()])
        live.wait_for("it runs again", lambda: live.status().state == "running")
        live.wait_for("it is ready", lambda: "not ready" not in live.page("readyz"))
        export(KafkaLog(kafka), "s", tmp_path / "run")
    audit(tmp_path / "run")


def test_readers_find_the_records_of_any_number_of_partitions(kafka: Kafka) -> None:
    cluster = Cluster(kafka)
    log = KafkaLog(kafka)
    ticks = [trade(1), trade(2)]
    read = list[Event]()
    delete_topics(kafka, ["ticks"])
    cluster.admin.create_topics([NewTopic(kafka.name("ticks"), 1, 1)])[kafka.name("ticks")].result()
    create_topics(kafka)
    with closing(log.tail("ticks")) as tail:

        def has_read(count: int) -> bool:
            read.extend(tail.poll(0.2))
            return len(read) == count

        send(kafka, ticks[0])
        wait_for(lambda: has_read(1))
        grow(kafka, 3, "ticks")
        send(kafka, ticks[1], 2)
        wait_for(lambda: has_read(2))
    assert read == [*log.events("ticks", "")] == ticks
    for partition in range(3):
        newest = trade(3)
        send(kafka, newest, partition)
        assert next(log.newest_in_streams([(TradeTicked, KEY)])) == newest


@pytest.mark.nightly
def test_bars_are_whole_whatever_happens_to_the_partitions(kafka: Kafka, tmp_path: Path) -> None:
    start = (time.time_ns() // NS_PER_HOUR - 1) * NS_PER_HOUR

    def send_minute(minute: int, partition: int = -1) -> None:
        """Send three trades with three partitioners, and one that ends the minute and opens the next."""
        at = start + minute * NS_PER_MIN
        send(kafka, trade(90, 5, at + 20 * NS_PER_S), partition, "consistent")
        send(kafka, trade(101, 2, at + 30 * NS_PER_S), partitioner="random")
        send(kafka, trade(104, 1, at + 40 * NS_PER_S))
        send(kafka, trade(100, 1, at + 70 * NS_PER_S))

    def bars() -> set[tuple[float, ...]]:
        found = (x for x in published(kafka, "bars") if isinstance(x, BarClosed) and x.interval_ns == NS_PER_MIN)
        return {((x.occurred_at - start) // NS_PER_MIN, x.open, x.high, x.low, x.close, x.volume) for x in found}

    with closing(Session(kafka, tmp_path)) as session:
        first = session.start("ops", "worker", "bars", "--worker=a")
        send(kafka, trade(100, 1, start))
        send_minute(0)
        session.wait_for("one bar", lambda: len(bars()) >= 1)
        session.stop(first)
        grow(kafka, 11, "ticks")
        send_minute(1, 10)
        first = session.spawn("ops", "worker", "bars", "--worker=a")
        session.wait_for("partitions were added while it was down", lambda: len(bars()) >= 2)
        second = session.spawn("ops", "worker", "bars", "--worker=b")
        leave_open(kafka, 9, trade(1, 1, start + 130 * NS_PER_S))
        send_minute(2, 9)
        session.wait_for("the blockage is named", lambda: "ticks/9 at offset" in session.log_of(second))
        transactional(kafka)
        session.wait_for("the transaction is aborted", lambda: len(bars()) >= 3)
        grow(kafka, 16, "ticks")
        send_minute(3, 15)
        session.wait_for("partitions were added while two ran", lambda: len(bars()) >= 4)
        session.kill(first)
        send_minute(4)
        session.wait_for("the other takes over", lambda: len(bars()) >= 5)
    assert bars() == {(minute, 100, 104, 90, 104, 9) for minute in range(1, 6)}


def test_one_look_finds_an_old_transaction_but_no_new_one(kafka: Kafka) -> None:
    leave_open(kafka, 1, trade(1, at=time.time_ns() + NS_PER_MIN))
    assert TransactionWatch(kafka, ["ticks"]).refresh_blocked() == []
    leave_open(kafka, 2, trade(1, at=time.time_ns() - NS_PER_MIN))
    send(kafka, trade(2), 2)
    wait_for(
        lambda: (
            TransactionWatch(kafka, ["ticks"]).refresh_blocked() == [BlockedPartition(kafka.namespace, "ticks", 2, 0)]
        )
    )
    transactional(kafka)
    wait_for(lambda: TransactionWatch(kafka, ["ticks"]).refresh_blocked() == [])


@pytest.mark.nightly
def test_a_blocked_partition_is_named_everywhere(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    routes = tmp_path / "routes.yaml"
    named = "ticks/4 at offset"
    channels = {"a": {"kind": "webhook", "url_env": "QUORUM_ALERT_A"}}
    routes.write_text(yaml.safe_dump({"channels": channels, "routes": [{"to": ["a"]}], "grace_s": 1}))
    with running(HttpReceiver()) as http, closing(Live(kafka, tmp_path)) as live:
        monkeypatch.setenv("QUORUM_ALERT_A", f"{http.url}/a")
        live.begin(f"--alerts={routes}")
        live.go_long()
        leave_open(kafka, 4, trade(1))
        send(kafka, trade(85))
        live.wait_for("it is not ready", lambda: named in live.page("readyz"))
        status = live.status()
        assert (named in status.reason, status.is_alarming, status.holdings[0].price) == (True, True, 100)
        assert (status.price_age_s or 0) >= 10
        assert named in live.log_of(live.worker)
        assert 'quorum_partition_blocked{partition="4",topic="ticks"} 1' in live.page("metrics")
        live.wait_for("an alert", lambda: named in str(http.bodies("/a")))
        transactional(kafka)
        live.wait_for("the stop has traded", lambda: live.sales() == [85])
        live.wait_for("it is ready", lambda: "not ready" not in live.page("readyz"))
        assert 'quorum_partition_blocked{partition="4",topic="ticks"} 0' in live.page("metrics")
