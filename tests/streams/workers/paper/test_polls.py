"""How much work the paper executor does for one poll of Kafka records."""

from collections.abc import Sequence
from itertools import batched
from unittest.mock import patch

import pytest
from confluent_kafka import Message

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.topics import JOURNAL, PROGRESS
from quorum.streams.transports.kafka.records import read_trusted
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.paper import account, executor
from quorum.streams.workers.paper.executor import PaperExecutor
from tests.support.replay.venue import book_of, frame_of, trade
from tests.support.streams.papers import progress_of

BOOK = book_of()
PARTITION = partition_of(BOOK.name)
TICKS = frame_of([trade(second, 100) for second in range(1, 201)])
RECORDS = [TICKS.event(row, BOOK.name, row + 1) for row in range(len(TICKS))]


def journal_message(offset: int, records: Sequence[Event]) -> Message:
    headers = frame_headers(SequencerCheckpoint(seqs={BOOK.name: records[-1].seq}), len(records))
    value = pack([*map(encode, records)])
    return Message(topic=JOURNAL, partition=PARTITION, offset=offset, value=value, headers=[*headers])


def progress_message(offset: int, value: bytes) -> Message:
    return Message(topic=PROGRESS, partition=PARTITION, offset=offset, key=BOOK.name.encode(), value=value)


@pytest.fixture
def poll() -> list[Message]:
    """Return the journal in frames of ten records, followed by the desk's report on each record."""
    frames = [journal_message(*numbered) for numbered in enumerate(batched(RECORDS, 10, strict=True))]
    reports = map(encode, progress_of(BOOK, RECORDS, []))
    return frames + [progress_message(*numbered) for numbered in enumerate(reports)]


def test_a_backlog_longer_than_the_queue_is_read_once(poll: list[Message], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(account, "MAX_WAITING", 50)
    monkeypatch.setattr(executor, "BYTES_AT_ONCE", 3_000)
    paper = PaperExecutor(Kafka(), PARTITION, [BOOK])
    paper._process_messages(poll)
    assert (paper.books[BOOK.name].seq, paper.books[BOOK.name].reread_from) == (len(RECORDS), None)


def test_only_the_last_readable_progress_report_is_decoded(poll: list[Message]) -> None:
    paper = PaperExecutor(Kafka(), PARTITION, [BOOK])
    with patch.object(executor, "read_trusted", wraps=read_trusted) as reading:
        paper._process_messages([*poll, progress_message(len(RECORDS), b"no event")])
    assert (paper.books[BOOK.name].seq, reading.call_count) == (len(RECORDS), 2)
