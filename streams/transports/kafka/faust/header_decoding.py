"""Lets aiokafka, the client under Faust, read records whose header names are not UTF-8.

This is for correctness, not speed. A broker stores such names, so any producer can write one. aiokafka then raises
UnicodeDecodeError while it unpacks the fetch, before any code of ours sees a record. Its position stays at that record,
so the worker would fail there again after every restart. aiokafka has no setting or hook for this, so `install`
replaces its class for a fetch's batches.

tests/streams/transports/kafka/test_records.py shows the failure. Delete this module when aiokafka no longer has it.
"""

import struct
from collections.abc import Iterator
from logging import getLogger
from typing import Any, NamedTuple

from aiokafka import codec
from aiokafka.consumer import fetcher
from aiokafka.record.memory_records import MemoryRecords
from aiokafka.record.util import decode_varint

from quorum.schemas.wire import Headers
from quorum.streams.supervisor.monitoring.logs import Repeats
from quorum.streams.transports.kafka.records import LOST_HEADERS

_LENGTH = struct.Struct(">8xi")
"""The start of a batch, with the number of bytes that follow."""
_HEAD = struct.Struct(">q13xh4xq22xi")
"""A batch's first offset, attributes, first timestamp and number of records."""
_DECOMPRESS = (bytes, codec.gzip_decode, codec.snappy_decode, codec.lz4_decode, codec.zstd_decode)
log = getLogger("quorum.records.batches")
log.addFilter(Repeats(exempt=""))


def install() -> None:
    """Patch aiokafka in this process so that its consumers can read records whose header names are not UTF-8."""
    fetcher.MemoryRecords = _Batches


class _Batches:
    """The batches of a fetch. The last one may be cut off, and is then fetched again."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def size_in_bytes(self) -> int:
        return len(self._data)

    def has_next(self) -> bool:
        """Return whether another complete batch follows. A fetch may end in the middle of one."""
        has_length_field = self._position + _LENGTH.size <= len(self._data)
        return has_length_field and self._batch_end() <= len(self._data)

    def next_batch(self) -> _Batch:
        """Return the next batch of records in the fetched bytes, and move past it."""
        start = self._position
        self._position = self._batch_end()
        return _Batch(self._data[start : self._position])

    def _batch_end(self) -> int:
        """Return where the next batch ends in the fetched bytes, according to the length field at its start."""
        length: int = _LENGTH.unpack_from(self._data, self._position)[0]
        return self._position + _LENGTH.size + length


class _Batch:
    """aiokafka's own batch, unless that cannot read the headers."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._batch = MemoryRecords(data).next_batch()

    def __getattr__(self, name: str) -> Any:  # noqa: ANN401 - aiokafka's own
        return getattr(self._batch, name)

    def __next__(self) -> object:
        return next(self._batch)  # only for transaction markers, which the broker writes

    def __iter__(self) -> Iterator[object]:
        """Iterate over the records. They are decoded at once, so that a failure comes before the first is used."""
        try:
            return iter([*self._batch])
        except UnicodeDecodeError:
            log.warning("skipped headers whose names are not UTF-8", extra={"offset": self._batch.base_offset})
            return _decode_records(self._data)


class _Record(NamedTuple):
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    timestamp_type: int = 0
    checksum: None = None


class _Cursor:
    """Reads the fields of Kafka's record format, one after the other."""

    def __init__(self, data: bytes) -> None:
        self._data = bytearray(data)
        self.position = 0

    def read_varint(self) -> int:
        """Read an integer in Kafka's variable-length encoding, and move past it."""
        number: int
        number, self.position = decode_varint(self._data, self.position)
        return number

    def read_bytes(self) -> bytes | None:
        """Read a field that is preceded by its size. A negative size means null."""
        size = self.read_varint()
        if size < 0:
            return None
        self.position += size
        return bytes(self._data[self.position - size : self.position])


def _decode_records(batch: bytes) -> Iterator[_Record]:
    """Decode a batch in Kafka's record format, whose structure the broker has checked, and yield its records.

    A record with a header name that is not UTF-8 gets `LOST_HEADERS` in place of its headers.
    """
    first_offset, attributes, first_ms, count = _HEAD.unpack_from(batch)
    decompress = _DECOMPRESS[attributes & 0b111]  # the lowest three bits name the codec
    cursor = _Cursor(decompress(batch[_HEAD.size :]))
    for _ in range(count):
        cursor.read_varint()  # the record's length
        cursor.position += 1  # its attributes

        # A record stores its time and its offset relative to the batch's first.
        timestamp = first_ms + cursor.read_varint()
        offset = first_offset + cursor.read_varint()
        key = cursor.read_bytes()
        value = cursor.read_bytes()
        raw_headers = [(cursor.read_bytes() or b"", cursor.read_bytes()) for _ in range(cursor.read_varint())]
        try:
            headers: Headers = [(name.decode(), content) for name, content in raw_headers]
        except UnicodeDecodeError:
            headers = LOST_HEADERS
        yield _Record(offset, timestamp, key, value, headers)
