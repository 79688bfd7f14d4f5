"""Limits on the size of untrusted files: compressed data may expand to `MAX_RATIO` times its size, and lines have a
maximum length.

Within these limits files of any size are read. Beyond them, a file is meant to exhaust the machine, not to record a
market.
"""

import gzip
import io
import zlib
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, cast

from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from zipfile import ZipFile

MAX_RATIO = 100
"""Maximum ratio of decompressed to compressed size. Bars without any movement reach 19 as gzipped CSV, and 55 as JSON.
"""
FREE_BYTES = 256 << 20
"""Any file may expand to this size, regardless of its ratio."""
MAX_LINE_BYTES = 16 << 20
BLOCK_BYTES = 64 << 10
_STORED = 0
_DEFLATED = 8


def check_unpacked(place: object, size: int, packed: int, part: str = "") -> None:
    """Raise ArchiveError if a compressed file of `packed` bytes unpacks to a `size` that suggests a decompression bomb.

    The limit is `MAX_RATIO` times `packed`, but at least `FREE_BYTES`. `place` names the file in the error, and `part`
    the part of it that was being read.
    """
    if size > max(FREE_BYTES, MAX_RATIO * packed):
        raise ArchiveError(
            f"{place}{f', {part}' if part else ''}: unpacks to more than {MAX_RATIO} times its {packed:,} bytes, so"
            " reading stopped; unpack it yourself if that is expected",
            code="unpacks_too_large",
            path=str(place),
        )


def unzipped(archive: ZipFile, name: str, place: object) -> bytes:
    """Return a member of a zip, and unpack no more than its declared size, which the caller has checked.

    `ZipFile.read` notices a false size only afterwards. Raises ArchiveError for bzip2 and LZMA, whose output `zipfile`
    never limits, and what `ZipFile.read` raises.
    """
    member = archive.getinfo(name)
    if member.compress_type not in (_STORED, _DEFLATED):
        raise ArchiveError(f"{place}: cannot be read: its compression method is not deflate; unpack it yourself")
    with archive.open(name) as stream:
        return stream.read(member.file_size + 1)


def unpacked(packed: BinaryIO, place: object, size: int) -> BinaryIO:
    """Return the decompressed stream of a gzipped file of `size` bytes. It raises ArchiveError beyond the limit."""
    return cast("BinaryIO", io.BufferedReader(_Bounded(packed, place, size), 1 << 16))


class _Bounded(io.RawIOBase):
    def __init__(self, packed: BinaryIO, place: object, size: int) -> None:
        self._packed = packed
        self._place = place
        self._size = size
        self._read = 0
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


def line_batches(stream: BinaryIO, place: object) -> Iterator[list[bytes]]:
    """Yield the lines of a stream with their line ends, in batches, which is faster than reading each.

    Raises ArchiveError if a line exceeds `MAX_LINE_BYTES`, after the lines before it.
    """
    count = 0
    while block := stream.read(BLOCK_BYTES):
        *whole, last = io.BytesIO(block).readlines()
        yield whole
        count += len(whole) + 1
        if not last.endswith(b"\n"):
            last += stream.readline(MAX_LINE_BYTES)
        if len(last) > MAX_LINE_BYTES:  # the others are shorter than a block
            raise ArchiveError(f"{place}: line {count:,} has more than {MAX_LINE_BYTES:,} bytes")
        yield [last]


def file_line_batches(path: Path) -> Iterator[list[bytes]]:
    """Yield the `line_batches` of a file."""
    with path.open("rb") as file:
        yield from line_batches(file, path)


def lines(stream: BinaryIO, place: object) -> Iterator[bytes]:
    """Return the `line_batches` of a stream line by line."""
    return chain.from_iterable(line_batches(stream, place))


def file_lines(path: Path) -> Iterator[bytes]:
    """Return the `lines` of a file."""
    return chain.from_iterable(file_line_batches(path))
