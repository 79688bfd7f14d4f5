"""The example executors on a real broker: what they make of bars, late ticks and their own history."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from itertools import count
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import PARTITIONS
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.integration.executors import environment_of, node_example
from tests.support.integration.session import ROOT
from tests.support.patience import wait_for

INSTRUMENT = "AAA/USD@mine"
HOUR_NS = 3600 * NS_PER_S
pytestmark = pytest.mark.topics_of("venue", "executor", "prices")


class Topics:
    """Writes what a desk and a feed would, in transactions, and reads the executor's reports."""

    def __init__(self, kafka: Kafka) -> None:
        self.kafka = kafka
        self._numbers = count()
        self._producer = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": f"{kafka.namespace}test"})
        self._producer.init_transactions()
        self._reports: list[dict[str, Any]] = []
        self._consumer = Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "test"})
        self._consumer.assign([TopicPartition(kafka.name("paper-fills"), n, 0) for n in range(PARTITIONS)])
        settings = {"instruments": [{"id": INSTRUMENT, "lot_size": "1", "tick_size": "0.01", "multiplier": "1"}]}
        self.write("books", "BookChanged", book="mine", settings=json.dumps(settings))

    def write(self, topic: str, kind: str, age_ns: int = 0, **fields: Any) -> None:
        at = time.time_ns() - age_ns
        event = {"type": kind, "id": f"{next(self._numbers)}", "key": INSTRUMENT, "occurred_at": at, "observed_at": at}
        self._producer.begin_transaction()
        self._producer.produce(self.kafka.name(topic), json.dumps(event | fields), partition=partition_of("mine"))
        self._producer.commit_transaction()

    def order(self, name: str, side: str, age_ns: int = 0, **fields: Any) -> None:
        terms = {"book": "mine", "instrument": INSTRUMENT, "order_type": "market", "role": "entry", "quantity": "19"}
        self.write("orders", "OrderRequested", age_ns, id=name, side=side, **(terms | fields))

    def bar(self, low: float, close: float, age_ns: int = 0) -> None:
        self.write("bars", "BarClosed", age_ns, open=100, high=101, low=low, close=close, interval_ns=HOUR_NS)

    def reports(self, order: str, kind: str) -> list[dict[str, Any]]:
        records = self._consumer.consume(100, 0.05)
        self._reports += [json.loads(each.value() or b"") for each in records]
        return [each for each in self._reports if (each["order"], each["type"]) == (order, kind)]

    def fill_of(self, order: str) -> tuple[Decimal, Decimal]:
        wait_for(lambda: self.reports(order, "OrderFilled"))
        (fill,) = self.reports(order, "OrderFilled")
        return Decimal(fill["quantity"]), Decimal(fill["price"])


@pytest.fixture(scope="module", params=["python", pytest.param("node", marks=pytest.mark.nightly)])
def program(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    if request.param == "node":
        return ["node", str(node_example(tmp_path_factory.mktemp("example"))), "mine"]
    return [sys.executable, "examples/execute_orders.py", "mine"]


@contextmanager
def running(command: list[str], kafka: Kafka) -> Iterator[None]:
    with subprocess.Popen(command, cwd=ROOT, env=environment_of(kafka)) as process:
        try:
            yield
        finally:
            process.kill()


def test_trades_on_hourly_bars(kafka: Kafka, program: list[str]) -> None:
    topics = Topics(kafka)
    topics.bar(low=90, close=100.5, age_ns=2 * HOUR_NS)
    stop = {"order_type": "stop", "role": "stop", "protects": "entry", "reduce_only": True}
    topics.order("stop", "sell", 2 * HOUR_NS, trigger_distance="5", **stop)
    topics.order("entry", "buy", 2 * HOUR_NS, max_notional="1900")
    with running(program, kafka):
        assert topics.fill_of("entry") == (18, Decimal("100.5")), "at once, and in whole lots"
        topics.bar(low=95, close=100)
        assert topics.fill_of("stop") == (18, Decimal("95.5")), "the low has touched it"


def test_starts_while_ticks_arrive_without_a_pause(kafka: Kafka, program: list[str]) -> None:
    topics = Topics(kafka)
    topics.order("entry", "buy")
    feed = [sys.executable, "-c", "from examples import produce_ticks as feed; feed.PAUSE_S = 0.002; feed.main()"]
    with running([*feed, INSTRUMENT], kafka), running(program, kafka):
        assert topics.fill_of("entry")[0] == 19


def test_a_late_or_bad_tick_triggers_no_stop(kafka: Kafka, program: list[str]) -> None:
    topics = Topics(kafka)
    topics.write("ticks", "TradeTicked", price=101)
    stop = {"order_type": "stop", "role": "stop", "protects": "entry", "reduce_only": True}
    topics.order("stop", "sell", HOUR_NS, trigger_price="95", **stop)
    topics.order("entry", "buy", HOUR_NS)
    with running(program, kafka):
        assert topics.fill_of("entry") == (19, 101)
        topics.write("ticks", "TradeTicked", 45 * NS_PER_S, price=90, observed_at=time.time_ns())
        topics.write("ticks", "TradeTicked", price=0)
        topics.write("ticks", "TradeTicked", price=94)
        assert topics.fill_of("stop") == (19, 94)


def test_exits_that_piled_up_during_an_outage_sell_the_position_once(kafka: Kafka, program: list[str]) -> None:
    topics = Topics(kafka)
    topics.write("ticks", "TradeTicked", price=101)
    topics.order("entry", "buy")
    with running(program, kafka):
        topics.fill_of("entry")
    for name in ("canceled", "first", "second"):
        topics.order(name, "sell", HOUR_NS, role="exit", reduce_only=True)
    topics.write("orders", "CancelRequested", book="mine", order="canceled", reason="the signal has turned")
    with running(program, kafka):
        wait_for(lambda: topics.reports("second", "OrderCanceled"))
    assert topics.fill_of("first") == (19, 101)
    assert topics.reports("canceled", "OrderFilled") + topics.reports("second", "OrderFilled") == []
