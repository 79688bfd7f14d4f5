"""Which journal records a desk that is behind processes as one."""

import pytest
from msgspec.structs import replace

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookRetirementRequested, ClockTicked
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.batches import join_into_batches
from tests.support.schemas.samples import sparse

BOOK, NEIGHBOR, *_ = (name for name in map("b{}".format, range(99)) if partition_of(name) == 0)


def record(offset: int, seq: int, book: str = BOOK, kind: type[Event] = ClockTicked) -> JournalFrame:
    entry = replace(sparse(kind), book=book, seq=seq)
    return JournalFrame(0, offset, encode(entry), frame_headers(SequencerCheckpoint({book: seq}), 1))


@pytest.mark.parametrize(
    "odd",
    [
        pytest.param(record(2, 9), id="gap"),
        pytest.param(record(2, 2), id="repeat"),
        pytest.param(record(2, 3, NEIGHBOR), id="other book"),
        pytest.param(record(2, 3, kind=BookRetirementRequested), id="command"),
        pytest.param(record(2, 3)._replace(value=b"?"), id="forged"),
    ],
)
def test_only_routine_records_without_a_gap_are_joined(odd: JournalFrame) -> None:
    batches = list(join_into_batches([record(0, 1), record(1, 2), odd, record(3, 4), record(4, 5)]))
    assert [(batch.first.offset, batch.last_offset) for batch in batches] == [(0, 1), (2, 2), (3, 4)]
    assert [[entry.seq for entry in batch.by_book[BOOK]] for batch in batches[::2]] == [[1, 2], [4, 5]]
