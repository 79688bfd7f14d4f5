"""Limits on the size of untrusted files: compressed data may expand to `MAX_RATIO` times its size, and lines have a
maximum length.

Within these limits files of any size are read. Beyond them, a file is meant to exhaust the machine, not to record a
market.
"""

from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import BinaryIO, cast

from quorum.schemas.errors import ArchiveError

MAX_RATIO = 100
"""Maximum ratio of decompressed to compressed size. Bars without any movement reach 19 as gzipped CSV, and 55 as JSON.
"""
FREE_BYTES = 256 << 20
"""Any file may expand to this size, regardless of its ratio."""
MAX_LINE_BYTES = 16 << 20


def check_unpacked(place: object, size: int, packed: int) -> None:
    """Raise ArchiveError if a file of `packed` bytes expands to more than the limit."""
    if size > max(FREE_BYTES, MAX_RATIO * packed):
        raise ArchiveError(
            f"{place}: unpacks to more than {MAX_RATIO} times its {packed:,} bytes, so reading stopped; unpack it"
            " yourself if that is expected"
        )


def unpacked(packed: BinaryIO, place: object, size: int) -> BinaryIO:
    """Return the decompressed stream of a gzipped file of `size` bytes. It raises ArchiveError beyond the limit."""
    return cast("BinaryIO", io.BufferedReader(_Bounded(packed, place, size), 1 << 16))


class _Bounded(io.RawIOBase):
    def __init__(self, packed: BinaryIO, place: object, size: int) -> None:
        self._packed, self._place, self._size, self._read = packed, place, size, 0
        self._stream = gzip.GzipFile(fileobj=packed)

    def readable(self) -> bool:
        return True

    def close(self) -> None:
        super().close()
        self._packed.close()

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        try:
            count = self._stream.readinto(buffer)
        except zlib.error as error:
            raise OSError(f"damaged: {error}") from None
        self._read += count
        check_unpacked(self._place, self._read, self._size)
        return count


def lines(stream: BinaryIO, place: object, max_bytes: int = MAX_LINE_BYTES) -> Iterator[bytes]:
    """Yield the lines of a stream with their line ends. Raises ArchiveError if a line exceeds `max_bytes`."""
    for number, line in enumerate(iter(partial(stream.readline, max_bytes + 1), b""), 1):
        if len(line) > max_bytes:
            raise ArchiveError(f"{place}: line {number:,} has more than {max_bytes:,} bytes")
        yield line


def file_lines(path: Path) -> Iterator[bytes]:
    """Yield the `lines` of a file. The default buffer would take a system call for every few lines of a log."""
    with path.open("rb", buffering=1 << 20) as file:
        yield from lines(file, path)
