"""Keeps the records and numbers of a long run in temporary files."""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property, reduce
from itertools import chain
from operator import iadd
from os import SEEK_END
from tempfile import TemporaryFile
from threading import Lock
from types import GenericAlias
from typing import IO, Any
from weakref import finalize

from msgspec import Struct, msgpack

BATCH_RECORDS = 512
BATCH_NUMBERS = 4_096
"""How many are written at once. Fewer never reach a file."""


class Scratch:
    """A temporary file, which the first write creates."""

    def __init__(self) -> None:
        self._lock = Lock()

    @cached_property
    def _file(self) -> IO[bytes]:
        # Writes come in batches, and the default buffer would take 128 KiB for each of a run's many files.
        file = TemporaryFile(buffering=4_096, prefix="quorum-")  # noqa: SIM115 - it lasts as long as this object
        finalize(self, file.close)
        return file

    def write(self, data: bytes) -> tuple[int, int]:
        """Append bytes, and return their offset and size. Raises OSError if the disk is full."""
        with self._lock:
            return self._file.seek(0, SEEK_END), self._file.write(data)

    def read(self, offset: int, size: int) -> bytes:
        """Return the bytes of one write."""
        with self._lock:
            self._file.seek(offset)
            return self._file.read(size)


class Column[N: (int, float)]:
    """An append-only array of numbers that moves to a temporary file in batches, so that it takes little memory.

    Many columns should share one file.
    """

    def __init__(self, typecode: str, file: Scratch | None = None) -> None:
        self._unwritten: array[N] = array(typecode)
        self._file = file or Scratch()
        self._batches = list[tuple[int, int]]()
        self._written = 0

    def append(self, number: N) -> None:
        """Add a number."""
        if len(self._unwritten) >= BATCH_NUMBERS:
            self._write()
        self._unwritten.append(number)

    def extend(self, numbers: Iterable[N] | bytes) -> None:
        """Add numbers, or their bytes. They stay in one batch, and in memory at least until the next call."""
        if len(self._unwritten) >= BATCH_NUMBERS:
            self._write()
        if isinstance(numbers, bytes):
            self._unwritten.frombytes(numbers)
        else:
            self._unwritten.extend(numbers)

    def _write(self) -> None:
        self._batches.append(self._file.write(self._unwritten.tobytes()))
        self._written = self._written + len(self._unwritten)
        self._unwritten = self._unwritten[:0]

    def batches(self) -> Iterator[array[N]]:
        """Yield all numbers in order, as one array per batch."""
        for batch in self._batches:
            yield array(self._unwritten.typecode, self._file.read(*batch))
        yield self._unwritten[:]

    def whole(self) -> array[N]:
        """Return a copy of all numbers."""
        return reduce(iadd, self.batches())

    def __iter__(self) -> Iterator[N]:
        return chain.from_iterable(self.batches())

    def __len__(self) -> int:
        return self._written + len(self._unwritten)


class Spool[S: Struct]:
    """Sorts records by a unique key in a temporary file. Reading keeps only batches with overlapping keys in memory."""

    def __init__(self, kind: type[S], key: Callable[[S], Any]) -> None:
        self._key = key
        self._kind = kind
        self._file = Scratch()
        self._unwritten: list[S] = []
        self._batches: list[tuple[Any, int, int]] = []
        """Lowest key, offset and size in bytes."""

    def append(self, record: S) -> None:
        """Add a record, which must not change afterwards. Raises OSError if the disk is full."""
        self._unwritten.append(record)
        if len(self._unwritten) >= BATCH_RECORDS:
            lowest = min(map(self._key, self._unwritten))
            self._batches.append((lowest, *self._file.write(msgpack.encode(self._unwritten))))
            self._unwritten = []

    def __iter__(self) -> Iterator[S]:
        return self.read(self._kind)

    def read[B: Struct](self, kind: type[B]) -> Iterator[B]:
        """Return the records in the order of their keys, decoded as `kind`.

        `kind` is the records' class, or a base class with fewer fields. It must have the fields that make up the key.
        """
        return chain.from_iterable(self._released(msgpack.Decoder(GenericAlias(list, kind)).decode))

    def _released(self, decode: Callable[[bytes], Any]) -> Iterator[list[Any]]:
        waiting = list[S]()
        last = sorted(self._unwritten, key=self._key)
        for lowest, offset, size in sorted(self._batches):
            if last and self._key(last[0]) < lowest:
                waiting = waiting + last
                last = []
            waiting.sort(key=self._key)
            count = bisect_left(waiting, lowest, key=self._key)
            yield waiting[:count]
            waiting = waiting[count:] + decode(self._file.read(offset, size))
        yield sorted(waiting + last, key=self._key)
