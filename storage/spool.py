"""Sorts more records than should stay in memory, through a temporary file."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import chain
from os import SEEK_END
from tempfile import TemporaryFile
from threading import Lock
from types import GenericAlias
from typing import IO, Any, Generic, TypeVar
from weakref import finalize

from msgspec import Struct, msgpack

S = TypeVar("S", bound=Struct)
B = TypeVar("B", bound=Struct)
BATCH_RECORDS = 512
"""Number of records that are written at once. Fewer never reach a file."""


class Spool(Generic[S]):
    """Records in the order of a unique key. Reading holds only the batches whose ranges of keys overlap."""

    def __init__(self, kind: type[S], key: Callable[[S], Any]) -> None:
        self._key, self._kind, self._lock = key, kind, Lock()
        self._unwritten: list[S] = []
        self._batches: list[tuple[Any, int, int]] = []
        """Lowest key, offset and size in bytes."""

    @cached_property
    def _file(self) -> IO[bytes]:
        file = TemporaryFile(prefix="quorum-")  # noqa: SIM115 - it lasts as long as the spool
        finalize(self, file.close)
        return file

    def append(self, record: S) -> None:
        """Add a record, which must not change afterwards. Raises OSError if the disk is full."""
        self._unwritten.append(record)
        if len(self._unwritten) >= BATCH_RECORDS:
            lowest, offset = min(map(self._key, self._unwritten)), self._file.seek(0, SEEK_END)
            self._batches.append((lowest, offset, self._file.write(msgpack.encode(self._unwritten))))
            self._unwritten = []

    def __iter__(self) -> Iterator[S]:
        return self.read(self._kind)

    def read(self, kind: type[B]) -> Iterator[B]:
        """Return the records with at least the fields of their class or one of its bases, which must have the key."""
        return chain.from_iterable(self._released(msgpack.Decoder(GenericAlias(list, kind)).decode))

    def _released(self, decode: Callable[[bytes], Any]) -> Iterator[list[Any]]:
        waiting, last = list[S](), sorted(self._unwritten, key=self._key)
        for lowest, offset, size in sorted(self._batches):
            if last and self._key(last[0]) < lowest:
                waiting, last = waiting + last, []
            waiting.sort(key=self._key)
            count = bisect_left(waiting, lowest, key=self._key)
            yield waiting[:count]
            with self._lock:
                self._file.seek(offset)
                waiting = waiting[count:] + decode(self._file.read(size))
        yield sorted(waiting + last, key=self._key)
