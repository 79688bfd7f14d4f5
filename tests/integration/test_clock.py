"""The sequencer while the system clock is wrong, and after its journal was deleted."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise

import pytest
from confluent_kafka import Producer

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import JOURNAL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.reading import newest_progress, read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import unpack
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.agents.builders import BTC
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.executor import recreate_topic
from tests.support.integration.threads import BOOK, PARTITION, deciding
from tests.support.patience import PATIENCE_S, wait_for

HOUR = 3_600 * NS_PER_S


class WallClock:
    """System clock that the test can set."""

    def __init__(self) -> None:
        self.offset = 0

    def __call__(self) -> int:
        return time.time_ns() + self.offset


@contextmanager
def sequencing(kafka: Kafka, wall_clock: WallClock) -> Iterator[Sequencer]:
    """Run the book's sequencer as a worker does."""
    stopping = threading.Event()
    clock = SteadyClock(wall_clock)
    sequencer = Sequencer(
        kafka, PARTITION, Registry(KafkaLog(kafka), [BOOK]), start="earliest", clock=clock, latest=clock.latest
    )
    thread = threading.Thread(target=sequencer.run, args=(stopping,))
    thread.start()
    try:
        wait_for(lambda: sequencer.journaled_count > 1 or not thread.is_alive())
        yield sequencer
    finally:
        stopping.set()
        thread.join(PATIENCE_S)
    wait_for_commits(kafka, JOURNAL)


def journal(kafka: Kafka) -> list[Event]:
    return [
        decode_trusted(line)
        for message in read_partition(kafka, JOURNAL, PARTITION, 0)
        for line in unpack(message.value() or b"")
    ]


def trade(kafka: Kafka, number: int, at: int) -> None:
    """Produce a trade whose record timestamp also comes from this machine's clock."""
    name = market_id(BTC, "trade", number)
    tick = TradeTicked(id=name, key=BTC, occurred_at=at, observed_at=at, price=1.0, size=1.0, side="buy")
    producer = Producer(kafka.producer())
    producer.produce(kafka.name("ticks"), key=BTC, value=encode(tick), timestamp=at // NS_PER_MS)
    assert producer.flush(PATIENCE_S) == 0


@pytest.mark.parametrize("jump", [HOUR, -HOUR])
def test_a_brief_clock_jump_neither_shifts_the_journal_nor_loses_prices(kafka: Kafka, jump: int) -> None:
    wall_clock = WallClock()
    began = time.time_ns()
    with sequencing(kafka, wall_clock) as sequencer:
        for number, offset in enumerate((0, jump, jump, 0)):
            wall_clock.offset = offset
            trade(kafka, number, wall_clock())
            wait_for(lambda: sum(isinstance(entry, TradeTicked) for entry in journal(kafka)) > number)  # noqa: B023
            entries = sequencer.journaled_count
            wait_for(lambda: sequencer.journaled_count >= entries + 2)  # noqa: B023 - called immediately
    entries_now = journal(kafka)
    now = time.time_ns()
    times = [entry.observed_at for entry in entries_now]
    assert times == sorted(times)
    assert began - NS_PER_S < times[0] < times[-1] <= now
    assert sum(isinstance(entry, TradeTicked) for entry in entries_now) == 4
    clock = [entry.observed_at for entry in entries_now if isinstance(entry, ClockTicked)]
    assert max(after - before for before, after in pairwise(clock)) < PATIENCE_S * NS_PER_S < HOUR


def test_a_journal_written_under_a_fast_clock_continues(kafka: Kafka) -> None:
    wall_clock = WallClock()
    wall_clock.offset = HOUR
    with sequencing(kafka, wall_clock):
        pass
    ahead = journal(kafka)[-1].observed_at
    assert ahead > time.time_ns() + HOUR // 2
    wall_clock.offset = 0
    with sequencing(kafka, wall_clock):
        wait_for(lambda: journal(kafka)[-1].observed_at >= ahead + NS_PER_S)
    assert journal(kafka)[-1].observed_at >= ahead + NS_PER_S


def test_refuses_to_restart_a_deleted_journal_that_a_desk_has_processed(kafka: Kafka) -> None:
    with sequencing(kafka, WallClock()), deciding(kafka):
        wait_for(lambda: bool(newest_progress(kafka, PARTITION, [BOOK.name])))
    recreate_topic(kafka, JOURNAL)
    with pytest.raises(KafkaError, match=r"is empty, but a desk has processed entry .* restore the topic"):
        Sequencer(kafka, PARTITION, Registry(KafkaLog(kafka), [BOOK])).run(threading.Event())
    assert journal(kafka) == []
