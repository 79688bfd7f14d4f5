"""Lakes of live sessions, from a cluster or an embedded log."""

from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.manifests import ManifestChain
from quorum.runs.log import FileLog
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.transports.embedded import archiver
from quorum.streams.transports.embedded.segment_writer import write_segment
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import BY_BOOK, SequencerCheckpoint, frame_headers
from tests.support.cli.commands import quorum
from tests.support.streams.transports.embedded.rig import BOOK, Rig

Topics = dict[str, list[Any]]
NAME = BOOK.name


def topics_of(rig: Rig) -> Topics:
    found: Topics = {topic: [*rig.log.events(topic, rig.log.book)] for topic in (*FileLog.topics, "progress")}
    for topic, name in (("control", "control"), ("paper-fills", "fills")):
        found[topic] = [replace(entry, seq=0) for entry in found["journal"] if TOPIC_OF[type(entry)] == name]
    return found | {"ticks": [replace(tick, book="", seq=0) for tick in rig.entries(TradeTicked)]}


def record(topic: str, offset: int, event: Event) -> KafkaRecord:
    headers = frame_headers(SequencerCheckpoint(seqs={event.book: event.seq}), 1) if topic == "journal" else []
    return KafkaRecord(offset, event.observed_at // 10**6, 1, event.key.encode(), packed(headers), encode(event))


def partition_for(topic: str) -> int:
    return partition_of(NAME) if topic in {"journal", *BY_BOOK} else 0


def cluster_lake(folder: Path, topics: Topics) -> Path:
    """Archive each topic in up to three segments, as if it were on Kafka."""
    for topic, events in topics.items():
        archived = ManifestChain(FolderStore(folder), topic, partition_for(topic))
        for lo, hi in pairwise(sorted({len(events) * n // 3 for n in range(4)})):
            archived.commit(lo, hi, [record(topic, n, events[n]) for n in range(lo, hi)])
    return folder


def paper_lake(folder: Path, rig: Rig) -> Path:
    small = {"RECENT_NS": NS_PER_S, "SEGMENT_BYTES": 12_000, "REMEMBERED_IDS": 5, "write_in_child": write_segment}
    with pytest.MonkeyPatch.context() as patch:
        for name, value in small.items():
            patch.setattr(archiver, name, value)
        list(archiver.EmbeddedArchiver(rig.log, lambda: rig.now, str(folder)).steps())
    return folder


def succeed(*args: str | Path) -> str:
    result = quorum(*args)
    assert result.code == 0, result
    return result.out


def failure(lake: Path) -> str:
    result = quorum("audit", lake, "--book", NAME)
    assert result.code, result
    assert result.err.count("\n") == 1
    assert "every byte equal" not in result.out
    return result.err
