"""What replicated clusters answer for a moment while a leader changes. Real faults seldom hit that moment."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest
from confluent_kafka import OFFSET_INVALID, KafkaException
from confluent_kafka import KafkaError as Code

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import FILLS, JOURNAL, TOPICS
from quorum.streams.transports.kafka.failover import retry_during_failover
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.reading import read_journal, read_partition
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.workers.sequencer.inputs import InputPartitions
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.system.kafka.broker import Broker
from tests.support.system.kafka.producer import AdminClient
from tests.support.system.kernel import START, Kernel
from tests.support.system.seams import simulated
from tests.support.system.workers import KAFKA


@pytest.fixture
def broker(monkeypatch: pytest.MonkeyPatch) -> Broker:
    """One of three brokers, with five records on `fills`."""
    monkeypatch.setattr(AdminClient, "list_topics", lambda *_, **__: SimpleNamespace(brokers=[1, 2, 3]))
    broker = Broker(Kernel(1))
    for _ in range(5):
        broker.topics[FILLS][0].append((None, b"{}", None, START // NS_PER_MS), None, START)
    return broker


def run(broker: Broker, work: Callable[[], None]) -> None:
    with simulated(broker, {}):
        broker.kernel.run(work)


@pytest.mark.parametrize(
    ("code", "brokers", "patience_s"),
    [
        (Code._TIMED_OUT, 3, 30),
        (Code.OFFSET_NOT_AVAILABLE, 3, 30),
        (Code.NOT_COORDINATOR, 3, 30),
        (Code.UNKNOWN_TOPIC_OR_PART, 3, 5),
        (Code.TOPIC_AUTHORIZATION_FAILED, 3, 0),
        (Code._TRANSPORT, 1, 10),
        (Code.UNKNOWN_TOPIC_OR_PART, 1, 0),
    ],
)
def test_a_request_is_repeated_while_another_answer_is_possible(
    broker: Broker, code: int, brokers: int, patience_s: int
) -> None:
    def fail(_wait_s: float) -> None:
        raise KafkaException(Code(code))

    def ask() -> None:
        with pytest.raises(KafkaException):
            retry_during_failover(fail, lambda _: brokers, 10)
        assert round((broker.kernel.now - START) / NS_PER_S) == patience_s

    run(broker, ask)


@pytest.mark.parametrize(("short_for_s", "resumes_at"), [(3, 5), (60, 0)])
def test_a_topic_counts_as_replaced_only_if_it_stays_short(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, short_for_s: int, resumes_at: int
) -> None:
    until = broker.kernel.after(short_for_s)
    monkeypatch.setattr(broker.topics[FILLS][0], "end", lambda **_: 2 if broker.kernel.now < until else 5)

    def resume() -> None:
        inputs = InputPartitions(KAFKA, [each for each in TOPICS if each.name == FILLS], {FILLS: {"0": 5}}, "latest")
        assert inputs.next_offsets[0] == resumes_at

    run(broker, resume)


def test_the_offset_that_stands_for_a_silent_leader_is_no_end(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    until = broker.kernel.after(20)
    monkeypatch.setattr(broker.topics[FILLS][0], "end", lambda **_: OFFSET_INVALID if broker.kernel.now < until else 5)

    def ask() -> None:
        assert bounds_of(KAFKA, [(FILLS, 0)]) == {(FILLS, 0): (0, 5)}

    run(broker, ask)


def test_reading_goes_past_the_early_end_that_a_new_leader_shows(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    fills = broker.topics[FILLS][0]
    kernel = broker.kernel
    # The old leader gives one more answer.
    ends = iter([5])
    until = kernel.after(3)
    monkeypatch.setattr(fills, "end", lambda **_: next(ends, 2 if kernel.now < until else 6))
    kernel.at(until, lambda _: fills.append((None, b"{}", None, until // NS_PER_MS), None, until))

    def read() -> None:
        assert [each.offset() for each in read_partition(KAFKA, FILLS, 0, 0, 5)] == [0, 1, 2, 3, 4]

    run(broker, read)


def test_a_sequencer_commits_nothing_after_resuming_from_a_replaced_leader(broker: Broker) -> None:
    kernel = broker.kernel
    n = partition_of("a")

    def opened() -> Journal:
        journal = Journal(KAFKA, n)
        journal.open()
        return journal

    def tick(journal: Journal) -> None:
        journal.write([journal.next_record(journal.clock_event("a", kernel.now), "a")])
        kernel.sleep(1)

    def take_over() -> None:
        tick(opened())
        old_end = broker.topics[JOURNAL][n].end()
        tick(opened())
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(broker.topics[JOURNAL][n], "end", lambda **_: old_end)
            misled = opened()
        with pytest.raises(KafkaError, match="outdated end of journal"):
            tick(misled)
        tick(opened())
        assert [entry.seq for entries in read_journal(KAFKA, "a") for entry in entries] == [1, 2, 3]

    run(broker, take_over)
