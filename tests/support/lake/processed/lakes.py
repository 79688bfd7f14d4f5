"""Small lakes for tests, written as an archiver writes them."""

from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.layout import raw_table
from quorum.lake.format.records import files_of
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.topics import TOPICS_OF
from quorum.schemas.wire import headers_of, key_of

WRITTEN_MS = 1_704_200_000_000


def kafka_record(offset: int, event: Event) -> KafkaRecord:
    """Return an event as a record of its topic."""
    return KafkaRecord(offset, WRITTEN_MS, 0, key_of(event), packed(headers_of(event)), encode(event))


def write_lake(
    root: Path, events: Iterable[Event], journals: Mapping[str, Iterable[Event]] | None = None
) -> FolderStore:
    """Write events to the raw layer, one partition per topic; `journals` maps books to their journal records.

    An executor's events go to its two topics in turn.
    """
    store = FolderStore(root)
    topics: dict[str, list[Event]] = {}
    for n, event in enumerate(events):
        names = TOPICS_OF[type(event)]
        topics.setdefault(names[n % len(names)], []).append(event)
    for topic, found in topics.items():
        put(store, topic, [kafka_record(offset, event) for offset, event in enumerate(found)])
    entries = [
        encode(msgspec.structs.replace(event, book=book)) for book, found in (journals or {}).items() for event in found
    ]
    if entries:
        put(store, "journal", [KafkaRecord(0, WRITTEN_MS, 0, None, b"", b"\n".join(entries))])
    return store


def put(store: FolderStore, topic: str, records: list[KafkaRecord]) -> None:
    """Write the files of a segment."""
    for file in files_of(topic, 0, records[0].offset, raw_table(0, records)):
        store.put(file.name, file.data)
