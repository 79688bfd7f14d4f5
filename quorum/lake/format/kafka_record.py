"""A Kafka record, and the digest of a sequence of records, which does not depend on how the lake encodes them."""

from collections.abc import Iterable, Sequence
from hashlib import sha256
from itertools import pairwise

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.schemas.wire import Headers

_FRAMES = np.dtype("<i8,<i8,i1,<i4,<u4,<i4")
"""Offset, timestamp, timestamp type, and the lengths of key, headers and value. Length -1 is null, not empty."""
_DIGESTED_AT_ONCE = 4_096
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(list[tuple[str, bytes | None]]).decode


class KafkaRecord(msgspec.Struct, frozen=True, gc=False):
    """A Kafka record without its topic and partition.

    Excluded from garbage collection, which would otherwise traverse the million records that an archiver may hold.
    """

    offset: int
    timestamp_ms: int
    timestamp_type: int
    """0: none, 1: creation time, 2: time at which the broker appended the record."""
    key: bytes | None
    headers: bytes
    """Encoded by `packed`."""
    value: bytes | None


def packed(headers: Sequence[tuple[str, str | bytes | None]] | None) -> bytes:
    """Encode a Kafka record's headers as bytes. Without headers, the result is empty."""
    return _pack(headers) if headers else b""


def all_packed(headers: Iterable[object]) -> list[bytes]:
    """Encode the headers of many Kafka records as `packed` does, but without a Python call for each."""
    found = list(map(_pack, headers))
    return [b"" if len(each) == 1 else each for each in found] if 1 in map(len, found) else found


def unpacked(data: bytes) -> Headers:
    """Decode the output of `packed`."""
    return [*_unpack(data)] if data else []


def table_sha256s(table: pa.Table, ends: Sequence[int]) -> list[str]:
    """Return a SHA-256 for each consecutive part of a table of Kafka records, as manifests have in `content_sha256`.

    `table` is a `raw_table`, and `ends` has the row before which each part ends. The digest covers every field of each
    record, prefixed with its length.
    """
    digests = [sha256() for _ in ends]
    bounds = np.array([0, *ends])
    for batch in table.to_batches(_DIGESTED_AT_ONCE):
        if not batch.num_rows:
            continue
        _, starts, data = _framed(batch).buffers()
        cuts = np.frombuffer(starts, np.int32)[bounds.clip(0, batch.num_rows)].tolist()
        for digest, (lo, hi) in zip(digests, pairwise(cuts), strict=True):
            if lo < hi:
                digest.update(data[lo:hi])
        bounds -= batch.num_rows
    return [digest.hexdigest() for digest in digests]


def _framed(batch: pa.RecordBatch) -> pa.BinaryArray:
    """Return the bytes that each record adds to a digest."""
    parts = [batch[name] for name in ("record_key", "headers", "value")]
    fields = [batch[name] for name in ("offset", "timestamp_ms", "timestamp_type")]
    fields += [pc.binary_length(part).fill_null(-1) for part in parts]
    packed_frames = pa.py_buffer(np.rec.fromarrays([field.to_numpy() for field in fields], _FRAMES).tobytes())
    frames = pa.Array.from_buffers(pa.binary(_FRAMES.itemsize), batch.num_rows, [None, packed_frames])
    return pc.binary_join_element_wise(frames.cast(pa.binary()), *parts, b"", null_handling="replace")
