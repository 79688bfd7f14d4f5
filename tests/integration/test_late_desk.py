"""After an outage of the desk, overdue entry orders expire instead of trading on outdated decisions."""

import time
from pathlib import Path

import pytest

from quorum.replay.audit.run import audit
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import OrderAccepted, OrderExpired, OrderFilled, OrderRequested
from quorum.schemas.topics import ORDERS, PAPER_FILLS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.integration.session import Session, sample_events, write_live_book

pytestmark = pytest.mark.nightly


def read(kafka: Kafka, topic: str, partition: int) -> list[Event]:
    return [decode(message.value() or b"") for message in read_partition(kafka, topic, partition, 0)]


def test_entry_orders_from_an_outage_expire_while_later_ones_trade(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha", max_order_delay_s=1)
    partition = partition_of("alpha")
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / "alpha.yaml"]
    try:
        workers = {role: session.start("ops", "worker", role) for role in ("sequencer", "desk", "strategy", "executor")}
        session.wait_for_clocks(book)
        session.kill(workers["desk"])
        events = sample_events(book, 5_000)
        session.send_events(events, pause_s=0.01, limit=300)
        session.wait_for("the journal goes on", session.journaled(book))
        time.sleep(1)  # from now on, all orders for these events are overdue
        session.start("ops", "worker", "desk")
        session.wait_for("its orders are answered", lambda: bool(read(kafka, PAPER_FILLS, partition)))
        while not any(isinstance(answer, OrderFilled) for answer in read(kafka, PAPER_FILLS, partition)):
            assert session.send_events(events, pause_s=0.01, limit=50), "the sample ended before an order was filled"
            session.wait_until_processed(book)
        session.wait_until_settled(book)
        export(KafkaLog(kafka), book.name, tmp_path / "run")
    finally:
        session.close()
    audit(tmp_path / "run")
    delays_ns = {
        order.id: message.timestamp()[1] * NS_PER_MS - order.observed_at
        for message in reversed(
            list(read_partition(kafka, ORDERS, partition, 0))
        )  # the first record of an order counts
        if isinstance(order := decode(message.value() or b""), OrderRequested) and order.role == "entry"
    }
    late = {order for order, delay_ns in delays_ns.items() if delay_ns > NS_PER_S}
    prompt = delays_ns.keys() - late
    answers = read(kafka, PAPER_FILLS, partition)
    assert late
    assert late <= {answer.order for answer in answers if isinstance(answer, OrderExpired)}
    assert not late & {answer.order for answer in answers if isinstance(answer, OrderAccepted | OrderFilled)}
    assert prompt & {answer.order for answer in answers if isinstance(answer, OrderFilled)}
