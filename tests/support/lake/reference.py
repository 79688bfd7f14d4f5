"""A segment record by record, and its digest written plainly, to check the lake's columnar code against."""

import struct
from collections.abc import Iterable, Mapping
from hashlib import sha256

from quorum.connectors.store.protocol import Store
from quorum.lake.format.chain_elements import SegmentManifest
from quorum.lake.format.chains import read_settled
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.layout import raw_records
from quorum.lake.format.records import read_table


def records_of(store: Store, manifest: SegmentManifest, moved: Mapping[str, str] | None = None) -> list[KafkaRecord]:
    if moved is None:
        moved = read_settled(store, manifest.topic, manifest.partition, []).moved
    return raw_records(read_table(store, [manifest], moved))


def content_sha256(records: Iterable[KafkaRecord]) -> str:
    digest = sha256()
    for record in records:
        parts = record.key, record.headers, record.value
        sizes = (-1 if part is None else len(part) for part in parts)
        digest.update(struct.pack("<qqbiIi", record.offset, record.timestamp_ms, record.timestamp_type, *sizes))
        digest.update(b"".join(filter(None, parts)))
    return digest.hexdigest()
