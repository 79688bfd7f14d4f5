"""After `fills` was lost, the journal gives the executor its memory back, or the restore says why it cannot."""

import time
from collections.abc import Sequence
from contextlib import nullcontext
from decimal import Decimal
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest
from confluent_kafka import Producer
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.restoring.fills import Completed, complete_fills
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.events.placements import DifferenceFound, PlacementStarted
from quorum.schemas.topics import FILLS, JOURNAL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.admin import create_topics, delete_topics, trim
from quorum.streams.transports.kafka.reading import (
    Reader,
    await_commits,
    bounds,
    newest_checkpoint,
    read_events,
    read_journal,
    read_partition,
)
from quorum.streams.transports.kafka.records import is_already_journaled
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.executor.account_checks import reconciliation
from quorum.streams.workers.executor.signatures import Signer
from quorum.streams.workers.executor.topics import FencedLog, history
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.writer import Journal
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.integration.alerts import alerts
from tests.support.integration.lakes import archiving, in_lake
from tests.support.integration.sequencer import entries, is_ticking, sequencing
from tests.support.integration.venue_book import BOOK, PROMPT
from tests.support.integration.venues import as_desk, trading
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import sparse

N = partition_of(BOOK.name)
NEIGHBOR = replace(BOOK, name=next(name for name in map("b{}".format, count()) if partition_of(name) == N))
Frames = Sequence[tuple[str, int]]
"""For each record of the journal, a letter per answer, and how far `fills` was read."""
LOSSES = [pytest.param("", "a", id="deleted"), pytest.param("a", "d", id="truncated", marks=pytest.mark.nightly)]


def answers(ids: str) -> list[Event]:
    return Signer("test", "secret").signed(replace(sparse(OrderAccepted), id=id, book=BOOK.name) for id in ids)


def prepare(kafka: Kafka, left: str, frames: Frames) -> None:
    as_desk(kafka, BOOK, BookChanged)
    if left:
        FencedLog(kafka, BOOK.name, "test", "secret").append(answers(left))
    producer = Producer(kafka.producer())
    seq = 0
    for ids, read in frames:
        lines = [encode(replace(each, seq=(seq := seq + 1))) for each in answers(ids)]
        position = SequencerCheckpoint({BOOK.name: seq}, {FILLS: {str(N): read}}, {BOOK.name: ("a",)})
        headers = frame_headers(position, len(lines))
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
    found = [(each.offset(), is_already_journaled(each)) for each in read_partition(kafka, FILLS, N, 0)]
    assert (found, bounds(kafka, FILLS, N)) == ([(at, at in skipped) for at in offsets], (0, end))


@pytest.mark.parametrize(
    ("left", "frames", "trimmed", "reason"),
    [
        ("c", [("ab", 3)], 0, "let a sequencer read"),
        ("c", [("ab", 2)], 0, "desk may lack fills"),
        ("c", [("ab", 2), ("c", 4)], 0, "delete it"),
        ("", [("ab", 2), ("", 0)], 1, "does not reach back"),
        ("", [("ab", 2), ("c", 4)], 1, "does not reach back"),
        ("", [], 0, "does not reach back"),
    ],
)
def test_a_history_with_a_hole_is_not_written(
    kafka: Kafka, left: str, frames: Frames, trimmed: int, reason: str
) -> None:
    prepare(kafka, left, frames)
    trim(kafka, JOURNAL, N, trimmed)
    (done,) = complete_fills(kafka)
    assert reason in done.refusal
    assert list(read_events(kafka, FILLS, N, Event)) == answers(left)


def sequence(kafka: Kafka, ids: str, book: Book = BOOK) -> None:
    """Start a sequencer, then write answers, and stop it when it has journaled them."""
    with sequencing(kafka, Registry(KafkaLog(kafka), [BOOK, NEIGHBOR]), BOOK.name):
        wait_for(is_ticking(kafka, BOOK.name, time.time_ns()))
        FencedLog(kafka, book.name, "test", "secret").append([replace(each, book=book.name) for each in answers(ids)])
        wait_for(lambda: ids[-1] in {each.id for each in entries(kafka, book.name)})


def lose_fills(kafka: Kafka) -> None:
    delete_topics(kafka, [FILLS])
    create_topics(kafka)


def remembered(kafka: Kafka, book: Book = BOOK) -> str:
    return "".join(each.id for each in history(kafka, book.name).events)


def test_a_sequencer_skips_restored_records_whose_ids_it_has_forgotten(kafka: Kafka) -> None:
    prepare(kafka, "a", [("a", 1), ("bc", 5), ("d", 1)])  # a sequencer has run since the loss
    complete_fills(kafka)
    with patch("quorum.streams.workers.sequencer.writer.REMEMBERED_IDS", 1):
        sequence(kafka, "e")
    assert journaled(kafka) == "abcde"


def test_a_loss_is_seen_although_another_book_has_made_the_topic_longer_than_before(kafka: Kafka) -> None:
    for book in (BOOK, NEIGHBOR):
        as_desk(kafka, book, BookChanged)
    sequence(kafka, "ab")
    lose_fills(kafka)
    sequence(kafka, "vwxyz", NEIGHBOR)
    with pytest.raises(KafkaError, match="lacks records"):
        remembered(kafka)
    assert remembered(kafka, NEIGHBOR) == "vwxyz"
    complete_fills(kafka)
    sequence(kafka, "c")
    assert remembered(kafka) == "abc"

    lose_fills(kafka)
    complete_fills(kafka)
    assert (remembered(kafka), remembered(kafka, NEIGHBOR)) == ("abc", "vwxyz")
    assert journaled(kafka) == "abc"


@pytest.mark.parametrize(("left", "missed"), LOSSES)
def test_an_executor_that_outlives_a_loss_does_not_hide_it_from_the_next(kafka: Kafka, left: str, missed: str) -> None:
    as_desk(kafka, BOOK, BookChanged)
    for ids in ("ab", "cd"):
        sequence(kafka, ids)
    assert newest_checkpoint(kafka, N).landmarks == {BOOK.name: ("a", "d")}
    lose_fills(kafka)
    prepare(kafka, left, [])
    sequence(kafka, "efghijk")
    with pytest.raises(KafkaError, match=f"such as {missed};"):
        remembered(kafka)
    assert "delete it" in complete_fills(kafka)[0].refusal
    lose_fills(kafka)
    complete_fills(kafka)
    assert remembered(kafka) == "abcdefghijk"
    sequence(kafka, "l")
    assert alerts(kafka) == [(BOOK.name, "critical", "invariant")]


def dated(ids: str, ahead_s: int = 0) -> list[Event]:
    return [replace(each, observed_at=time.time_ns() + ahead_s * NS_PER_S) for each in answers(ids)]


def journaled(kafka: Kafka) -> str:
    return "".join(each.id for each in entries(kafka, BOOK.name) if isinstance(each, OrderAccepted))


@pytest.mark.parametrize(("left", "missed"), LOSSES)
def test_no_record_is_skipped_if_the_topic_regains_its_length_while_no_sequencer_runs(
    kafka: Kafka, left: str, missed: str
) -> None:
    sequence(kafka, "abcd")
    lose_fills(kafka)
    prepare(kafka, left, [])
    FencedLog(kafka, BOOK.name, "test", "secret").append([*answers("e"), *dated("fghij")])
    sequence(kafka, "k")
    assert journaled(kafka) == "abcdefghijk"
    with pytest.raises(KafkaError, match=f"such as {missed};"):
        remembered(kafka)
    sequence(kafka, "l")
    assert alerts(kafka) == [(BOOK.name, "critical", "invariant")]


def test_only_a_record_that_the_journal_cannot_have_shows_a_replaced_partition(kafka: Kafka) -> None:
    journal = Journal(kafka, N)
    journal.open()
    journal.write([journal.next_record(dated("a", -60)[0], BOOK.name)])
    harmless = [*dated("a"), *dated("b", -120), *dated("c", 3600), replace(*dated("d"), book="another")]
    producer = Producer(kafka.producer())
    for value in [*map(encode, harmless), b"junk", encode(*dated("e"))]:
        producer.produce(kafka.name(FILLS), value, partition=N ^ 1)  # as by a user's own executor
    assert producer.flush(PATIENCE_S) == 0
    recalled = journal.open()
    for read, resumes_at in [(5, 5), (6, 0)]:
        journal.offsets = {FILLS: {str(N ^ 1): read}}
        journal.rewind_replaced_fills([BOOK.name], recalled, time.time_ns())
        assert journal.offsets == {FILLS: {str(N ^ 1): resumes_at}}


@pytest.mark.parametrize("outcome", [[], KafkaError("a read has failed")], ids=["blocked", "failed"])
def test_only_a_blocked_partition_is_left_unchecked(kafka: Kafka, outcome: object) -> None:
    journal = Journal(kafka, N)
    journal.open()
    journal.write([journal.next_record(dated("a", -60)[0], BOOK.name)])
    FencedLog(kafka, BOOK.name, "test", "secret").append(dated("b"))
    await_commits(kafka, FILLS, N)
    journal.offsets = {FILLS: {str(N): 9}}
    with (
        patch.object(Reader, "poll", side_effect=[outcome]) as poll,
        pytest.raises(KafkaError) if outcome else nullcontext(),
    ):
        journal.rewind_replaced_fills([BOOK.name], (), time.time_ns())
    assert poll.called


def test_a_journal_without_landmarks_shows_a_loss_by_its_placements(kafka: Kafka) -> None:
    as_desk(kafka, BOOK, OrderRequested)
    journal = Journal(kafka, N)
    journal.open()
    journal.write([journal.next_record(each, BOOK.name) for each in answers("ab")])
    journal.write([journal.next_record(sparse(PlacementStarted), NEIGHBOR.name) for _ in range(2)])
    await_commits(kafka, JOURNAL, N)
    assert [type(each) for each in history(kafka, BOOK.name).events] == [OrderRequested]

    journal.write([journal.next_record(each, BOOK.name) for each in (sparse(PlacementStarted), *answers("c"))])
    await_commits(kafka, JOURNAL, N)
    with pytest.raises(KafkaError, match="lacks records"):
        history(kafka, BOOK.name)


def test_an_answer_in_another_partition_keeps_no_executor_from_starting(kafka: Kafka) -> None:
    sequence(kafka, "a")
    producer = Producer(kafka.producer())
    producer.produce(kafka.name(FILLS), encode(*answers("b")), partition=N ^ 1)
    assert producer.flush(PATIENCE_S) == 0
    sequence(kafka, "z", NEIGHBOR)
    assert "b" in {each.id for each in entries(kafka, BOOK.name)}
    assert remembered(kafka) == "a"


def test_a_position_that_only_the_desk_knows_is_no_agreement(kafka: Kafka) -> None:
    engine = MatchingEngine([SPOT], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    for held, agrees in [(2, False), (0, True)]:
        as_desk(kafka, BOOK, JournalProcessed, gross_quantity=Decimal(held))
        assert reconciliation(BOOK, "test", DirectVenue(engine), KafkaLog(kafka))[1] is agrees


@pytest.mark.nightly
@pytest.mark.parametrize("has_lake", [False, True])
def test_a_kill_closes_the_position_whose_fills_were_lost(kafka: Kafka, tmp_path: Path, has_lake: bool) -> None:
    with trading(kafka, tmp_path) as session:
        engine = session.engine
        executor = session.executor(PROMPT)
        lake = tmp_path / "lake"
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
        session.start("live", "--executor", "paper")
        session.executor(PROMPT)
        assert session.command("control", "kill", BOOK.name, "--yes", "--wait", str(PATIENCE_S)).returncode == 0
        entries = [each for frame in read_journal(kafka, BOOK.name) for each in frame]
        booked = [each.side for each in entries if isinstance(each, OrderFilled)]
        assert booked == [fill.side for fill in engine.fills] == ["buy", "sell"]
        assert not engine.resting
        assert not any(isinstance(each, DifferenceFound) for each in entries)
        assert session.command("books", "export", BOOK.name, "--out", str(tmp_path / "run")).returncode == 0
        assert session.command("audit", str(tmp_path / "run")).returncode == 0
