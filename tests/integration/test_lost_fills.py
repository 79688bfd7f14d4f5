"""After `fills` was lost, the journal gives the executor its memory back, or the restore says why it cannot."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from decimal import Decimal
from itertools import count
from pathlib import Path

import pytest
from confluent_kafka import Producer
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import FILLS, JOURNAL
from quorum.streams.executor.checks import reconciliation
from quorum.streams.executor.topics import FencedLog, history
from quorum.streams.journal.writer import Journal
from quorum.streams.kafka.admin import delete_topics, trim
from quorum.streams.kafka.reading import bounds, read_back, read_events, read_journal
from quorum.streams.kafka.records import is_moved
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import Position, frame_headers, pack
from quorum.streams.kafkalog import KafkaLog
from quorum.streams.lake.fills import Completed, complete_fills
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import Engine
from tests.connectors.venues.rig import PRICE, SPOT
from tests.integration.lakes import archiving, in_lake
from tests.integration.test_venue import BOOK, PROMPT
from tests.integration.venues import as_desk, trading
from tests.patience import PATIENCE_S
from tests.schemas.samples import sparse

N = partition_of(BOOK.name)
Frames = Sequence[tuple[str, int]]
"""For each record of the journal, a letter per answer, and how far `fills` was read."""


def answers(ids: str) -> list[Event]:
    return [replace(sparse(OrderAccepted), id=id, book=BOOK.name) for id in ids]


def prepare(kafka: Kafka, left: str, frames: Frames) -> None:
    as_desk(kafka, BOOK, BookChanged)
    if left:
        FencedLog(kafka, BOOK.name, "test").append(answers(left))
    producer, seq = Producer(kafka.producer()), 0
    for ids, read in frames:
        lines = [encode(replace(each, seq=(seq := seq + 1))) for each in answers(ids)]
        headers = frame_headers(Position({BOOK.name: seq}, {FILLS: {str(N): read}}), len(lines))
        producer.produce(kafka.name(JOURNAL), pack(lines), partition=N, headers=headers)
    assert producer.flush(PATIENCE_S) == 0


@pytest.mark.parametrize(
    ("left", "frames", "offsets", "skipped", "end"),
    [
        pytest.param("", [("ab", 2), ("cd", 5), ("", 9)], [0, 1, 3, 4], [], 9, id="no lake"),
        pytest.param("ab", [("ab", 2), ("c", 5), ("ad", 9)], [0, 1, 3, 8], [], 9, id="a lagging lake"),
        pytest.param("a", [("a", 1), ("bcd", 5), ("", 1)], [0, 2, 3, 4], [2, 3, 4], 5, id="a sequencer has run"),
        pytest.param("abcd", [("abcd", 6)], [0, 1, 2, 3], [], 7, id="only an offset is lacking"),
        pytest.param("abcd", [("ab", 2)], [0, 1, 2, 3], [], 5, id="the journal lags"),
    ],
)
def test_lost_records_come_back_once_and_are_not_journaled_again(
    *, kafka: Kafka, left: str, frames: Frames, offsets: list[int], skipped: list[int], end: int
) -> None:
    prepare(kafka, left, frames)
    assert complete_fills(kafka) == [Completed(BOOK.name, 4 - len(left))]
    assert complete_fills(kafka) == [Completed(BOOK.name, 0)]
    assert list(read_events(kafka, FILLS, N, Event)) == answers("abcd")
    found = [(each.offset(), is_moved(each)) for each in read_back(kafka, FILLS, N, 0)]
    assert (found, bounds(kafka, FILLS, N)) == ([(at, at in skipped) for at in offsets], (0, end))


@pytest.mark.parametrize(
    ("left", "frames", "trimmed", "reason"),
    [
        ("c", [("ab", 2)], 0, "the journal lacks"),
        ("c", [("ab", 2), ("c", 4)], 0, "delete it"),
        ("", [("ab", 2), ("", 0), ("c", 4)], 0, "may have run"),
        ("", [("ab", 2), ("c", 4)], 1, "does not reach back"),
        ("", [], 0, "does not reach back"),
    ],
)
def test_a_history_with_a_hole_or_a_second_beginning_is_not_written(
    kafka: Kafka, left: str, frames: Frames, trimmed: int, reason: str
) -> None:
    prepare(kafka, left, frames)
    trim(kafka, JOURNAL, N, trimmed)
    (done,) = complete_fills(kafka)
    assert reason in done.refusal
    assert list(read_events(kafka, FILLS, N, Event)) == answers(left)


def test_an_executor_awaits_the_restore_although_sequencers_have_read_the_empty_topic(kafka: Kafka) -> None:
    prepare(kafka, "", [("ab", 4)])
    later = next(name for name in map("b{}".format, count()) if partition_of(name) == N)
    for _ in range(2):
        with closing(Journal(kafka, N)) as journal:
            journal.open()
            journal.offsets[FILLS][str(N)] = 0
            journal.write([journal.entry(journal.clock(later, 1), later)])
        with pytest.raises(KafkaError, match="ends at offset 0, but the journal has read 4"):
            history(kafka, BOOK.name)
        assert history(kafka, later).events == []
    with closing(Journal(kafka, N)) as journal:  # an executor has outlived the loss
        journal.open()
        journal.offsets[FILLS][str(N)] = 1
        journal.write([journal.entry(each, BOOK.name) for each in answers("c")])
    complete_fills(kafka)
    assert history(kafka, BOOK.name).events == answers("abc")


def test_a_position_that_only_the_desk_knows_is_no_agreement(kafka: Kafka) -> None:
    engine = Engine([SPOT], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    for held, agrees in [(2, False), (0, True)]:
        as_desk(kafka, BOOK, JournalProcessed, gross_quantity=Decimal(held))
        assert reconciliation(BOOK, "test", DirectVenue(engine), KafkaLog(kafka))[1] is agrees


@pytest.mark.nightly
@pytest.mark.parametrize("has_lake", [False, True])
def test_a_kill_closes_the_position_whose_fills_were_lost(kafka: Kafka, tmp_path: Path, has_lake: bool) -> None:
    with trading(kafka, tmp_path) as session:
        engine, executor, lake = session.engine, session.executor(PROMPT), tmp_path / "lake"
        if has_lake:
            with archiving(kafka, FolderStore(lake)):
                session.wait_for("it has begun", lambda: bool(in_lake(FolderStore(lake), FILLS, N)))
        session.trade("long")
        session.wait_for("the position has a stop", lambda: bool(engine.resting))
        session.stop(executor)
        session.wait_until_processed(BOOK)
        session.stop(session.live)
        before = [replace(each, observed_at=0) for each in read_events(kafka, FILLS, N, Event)]
        delete_topics(kafka, [FILLS])

        restored = session.command("ops", "lake", "restore", *[str(lake)] * has_lake, "--topic", FILLS)
        assert restored.returncode == 0, restored.stderr
        assert [replace(each, observed_at=0) for each in read_events(kafka, FILLS, N, Event)] == before
        session.start("live")
        session.executor(PROMPT)
        assert session.command("control", "kill", BOOK.name, "--yes", "--wait", str(PATIENCE_S)).returncode == 0
        entries = [each for frame in read_journal(kafka, BOOK.name) for each in frame]
        booked = [each.side for each in entries if isinstance(each, OrderFilled)]
        assert booked == [fill.side for fill in engine.fills] == ["buy", "sell"]
        assert not engine.resting
        assert not any(isinstance(each, DifferenceFound) for each in entries)
        assert session.command("books", "export", BOOK.name, "--out", str(tmp_path / "run")).returncode == 0
        assert session.command("audit", str(tmp_path / "run")).returncode == 0
