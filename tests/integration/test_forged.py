"""Forged records stop no worker, change no result, and are reported."""

import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from quorum.schemas.codec import decode, decode_trusted, encode
from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import BOOKS, CONTROL, DEAD_LETTERS, JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, TOPICS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.command_signing import public_key
from quorum.streams.transports.kafka import reading
from quorum.streams.transports.kafka.reading import newest_checkpoint, read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer import inputs
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.agents.builders import make_book
from tests.support.fuzz.wire import Raw, RawProducer
from tests.support.integration.desk import HISTORY, PARTITION, by_topic, expected, outputs, process_all, publish
from tests.support.integration.executor import canonical, running, wait_for_fills
from tests.support.integration.executor import publish as publish_orders
from tests.support.integration.forging import forge
from tests.support.integration.threads import deciding, patiently, sequencing
from tests.support.patience import wait_for
from tests.support.schemas.samples import full, sparse
from tests.support.streams.papers import History, replayed

GARBAGE = (b"", b"\x00\xff", b"{}", b'{"type":"Unheard"}', b"[" * 100_000, encode(full(BookPaused)))


def alerts(kafka: Kafka) -> list[AlertRaised]:
    events = [decode_trusted(message.value() or b"") for message in read_partition(kafka, "alerts", 0, 0)]
    return [event for event in events if isinstance(event, AlertRaised)]


def test_a_desk_skips_forged_journal_records_and_keeps_them_as_dead_letters(kafka: Kafka) -> None:
    foreign = (*GARBAGE, encode(replace(full(BookPaused), book="", seq=0)))
    forge(kafka, JOURNAL, PARTITION, *foreign)
    publish(kafka, HISTORY, 1)
    forge(kafka, JOURNAL, PARTITION, *foreign)
    process_all(kafka)
    assert outputs(kafka) == by_topic(expected())
    letters = [decode_trusted(message.value() or b"") for message in read_partition(kafka, DEAD_LETTERS, 0, 0)]
    assert {letter.payload for letter in letters if isinstance(letter, RecordRefused)} >= set(foreign[1:5])


@pytest.fixture(scope="module")
def history() -> History:
    return replayed(1)


def test_the_executor_ignores_a_forged_order_and_halts_the_book(kafka: Kafka, history: History) -> None:
    partition = partition_of(history.book.name)
    order = next(order for order in history.orders if isinstance(order, OrderRequested))
    forged = replace(order, id="forged", seq=history.journal[-1].seq - 10)
    for topic in (JOURNAL, ORDERS, PROGRESS, BOOKS):
        forge(kafka, topic, partition, *GARBAGE)
    forge(kafka, ORDERS, partition, encode(forged))
    publish_orders(kafka, history, Random(7))
    with running(PaperExecutor(kafka, partition, [history.book])) as ended:
        found = wait_for_fills(kafka, partition, len(history.answers) + 1)
    assert not ended
    (difference,) = (event for event in found if isinstance(event, DifferenceFound))
    assert decode(encode(difference)).book == history.book.name
    found.remove(difference)
    assert canonical(found) == canonical(history.answers)


@pytest.fixture
def log_in_as(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Return a function that switches to an operator's machine."""
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)
    return lambda name: monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / name))


def test_rejects_commands_not_signed_by_a_listed_operator(kafka: Kafka, log_in_as: Callable[[str], None]) -> None:
    log_in_as("ann")
    book = make_book(name="btc", operators={"ann": public_key("ann")})
    with sequencing(kafka, book), deciding(kafka, book):
        paused = patiently("control", "pause", "btc", "--operator", "ann")
        log_in_as("eve")
        resumed = patiently("control", "resume", "btc", "--operator", "ann")
        public_key("ann")
        forged = patiently("control", "resume", "btc", "--operator", "ann")
    assert paused.code == 0, paused
    for refused, reason in ((resumed, "it is not signed"), (forged, "the signature is not that of the operator's key")):
        assert (refused.code, refused.out) == (2, "")
        assert reason in refused.err
    assert [alert.severity for alert in alerts(kafka)] == ["warning", "critical", "critical"]


def test_a_writer_of_dead_letters_cannot_fence_the_sequencer(kafka: Kafka) -> None:
    with closing(Journal(kafka, 0)) as journal, closing(RawProducer(kafka.bootstrap)) as attacker:
        journal.open()
        journal.write([], [sparse(RecordRefused)])
        junk = Raw(key=b"", value=b"", headers=[], timestamp_ms=time.time_ns() // 10**6)
        assert all(attacker.send(kafka.name("dead-letters"), 0, [junk], producer=n) for n in range(3000))
        for offset in range(1, 5):
            journal.offsets = {"ticks": {"0": offset}}
            journal.write([], [sparse(RecordRefused)])
    wait_for(lambda: newest_checkpoint(kafka, 0).offsets == {"ticks": {"0": 4}})


def test_a_misframed_record_holds_up_no_other_partition(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inputs, "IDLE_TIMEOUT_S", 3.0)
    monkeypatch.setattr(reading, "SILENCE_S", 3.0)
    now_ms = time.time_ns() // 1_000_000
    with closing(RawProducer(kafka.bootstrap)) as attacker:
        for partition, fault in enumerate(("length", "offset")):
            for record in (Raw(b"false", timestamp_ms=now_ms, misframed=fault), Raw(b"next", timestamp_ms=now_ms)):  # type: ignore[arg-type]
                assert attacker.send(kafka.name(PAPER_FILLS), partition, [record])
    pause = replace(sparse(BookPaused), occurred_at=now_ms * 1_000_000, observed_at=now_ms * 1_000_000)
    forge(kafka, CONTROL, 0, encode(pause))
    read: set[tuple[str, int, bytes | None]] = set()

    def has_caught_up() -> bool:
        read.update((record.topic, record.partition, record.value) for record in reader.poll(0.1))
        return len(read) > 1 and not reader.is_behind

    topics = [topic for topic in TOPICS if topic.name in (PAPER_FILLS, CONTROL)]
    with closing(inputs.InputPartitions(kafka, topics, {}, "earliest")) as reader:
        wait_for(has_caught_up)
    assert read == {(CONTROL, 0, encode(pause)), (PAPER_FILLS, 1, b"next")}
    with KafkaLog(kafka).watcher():  # what `quorum status` and `quorum control` read
        pass
