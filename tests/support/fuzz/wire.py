"""Writes record batches to a broker byte by byte, because client libraries refuse to send most malformed ones."""

import gzip
import socket
import struct
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

import cramjam
from aiokafka.codec import lz4_encode, snappy_encode, zstd_encode
from aiokafka.record.util import calc_crc32c

GZIP = 1
SNAPPY = 2
LZ4 = 3
ZSTD = 4
APPEND_TIME = 8
TRANSACTIONAL = 16
CONTROL = 32
DELETE_HORIZON = 64
_PRODUCE = 0
_VERSION = 7


class Raw(NamedTuple):
    """A record in which every field may hold any bytes."""

    value: bytes | None
    key: bytes | None = None
    headers: Sequence[tuple[bytes | None, bytes | None]] = ()
    timestamp_ms: int = -1
    misframed: Literal["", "offset", "length"] = ""
    """Claim an offset outside the batch, or state the value's length in a form that only the broker can read."""


class Packing(NamedTuple):
    """A batch's attributes, and how its records are compressed."""

    attributes: int = 0
    compress: Callable[[bytes], bytes] = bytes


def _in_two(compress: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
    return lambda data: compress(data[: len(data) // 2]) + compress(data[len(data) // 2 :])


def _padded(compress: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
    return lambda data: compress(data) + b"trailing bytes"


_CODECS: dict[str, Packing] = {
    "gzip": Packing(GZIP, gzip.compress),
    "snappy": Packing(SNAPPY, lambda data: bytes(snappy_encode(data))),
    "raw snappy": Packing(SNAPPY, lambda data: bytes(cramjam.snappy.compress_raw(data))),
    "lz4": Packing(LZ4, lambda data: bytes(lz4_encode(data))),
    "zstd": Packing(ZSTD, lambda data: bytes(zstd_encode(data))),
}
PACKINGS: dict[str, Packing] = {
    "plain": Packing(),
    **_CODECS,
    **{f"{name} in two parts": Packing(codec, _in_two(compress)) for name, (codec, compress) in _CODECS.items()},
    **{f"padded {name}": Packing(codec, _padded(compress)) for name, (codec, compress) in _CODECS.items()},
    **{f"false {name}": Packing(codec) for name, (codec, _) in _CODECS.items()},
    "unknown codec": Packing(7),
    "append time": Packing(APPEND_TIME),
    "transactional": Packing(TRANSACTIONAL),
    "control": Packing(TRANSACTIONAL | CONTROL),
    "delete horizon": Packing(DELETE_HORIZON),
}
"""Ways to pack a batch. The broker refuses some; it stores others that not every client can unpack."""


def batch_of(records: Sequence[Raw], packing: Packing, producer: int | None = None) -> bytes:
    """Return a record batch of format 2. With a producer's id, it has the highest epoch, which fences that one."""
    first = records[0].timestamp_ms
    newest = max(each.timestamp_ms for each in records)
    body = packing.compress(b"".join(_record(each, n, first) for n, each in enumerate(records)))
    sender = (-1, -1, -1) if producer is None else (producer, 2**15 - 1, 0)
    checked = struct.pack(">hiqqqhii", packing.attributes, len(records) - 1, first, newest, *sender, len(records))
    return struct.pack(">qiibI", 0, len(checked + body) + 9, -1, 2, calc_crc32c(checked + body)) + checked + body


def _record(record: Raw, index: int, first_ms: int) -> bytes:
    delta_ms = (record.timestamp_ms - first_ms + 2**63) % 2**64 - 2**63
    value = _sized(record.value)
    if record.misframed == "length":  # Java drops bit 33
        value = _varint(len(record.value or b"") + 2**31) + (record.value or b"")
    offset = 10**6 if record.misframed == "offset" else index
    head = [b"\0", _varint(delta_ms), _varint(offset), _sized(record.key), value]
    headers = [_sized(name) + _sized(value) for name, value in record.headers]
    return _sized(b"".join([*head, _varint(len(headers)), *headers]))


def _sized(data: bytes | None) -> bytes:
    return _varint(-1) if data is None else _varint(len(data)) + data


def _varint(number: int) -> bytes:
    left = (number << 1) ^ (number >> 63)
    digits = bytearray()
    while left >> 7:
        digits.append(left & 0x7F | 0x80)
        left >>= 7
    return bytes([*digits, left])


class RawProducer:
    """A connection to a cluster of one broker without passwords."""

    def __init__(self, bootstrap: str) -> None:
        host, _, port = bootstrap.rpartition(":")
        self._socket = socket.create_connection((host, int(port)))
        self._answers = self._socket.makefile("rb")

    def close(self) -> None:
        self._answers.close()
        self._socket.close()

    def send(
        self, topic: str, partition: int, records: Sequence[Raw], packing: str = "plain", producer: int | None = None
    ) -> bool:
        """Send one batch, and return whether the broker has stored it."""
        name = topic.encode()
        batch = batch_of(records, PACKINGS[packing], producer)
        request = struct.pack(">hhihhhiih", _PRODUCE, _VERSION, 0, -1, -1, 1, 30_000, 1, len(name)) + name
        request += struct.pack(">iii", 1, partition, len(batch)) + batch
        self._socket.sendall(struct.pack(">i", len(request)) + request)
        answer = self._answers.read(int.from_bytes(self._answers.read(4)))
        return not struct.unpack_from(">h", answer, 18 + len(name))[0]
