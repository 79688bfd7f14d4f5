"""Byte ranges of an object: their arithmetic, and a file that fetches them on demand."""

import io
from collections.abc import Sequence

from quorum.connectors.store.protocol import Store

GAP_BYTES = 256 << 10
"""Ranges at most this far apart are fetched as one."""
type Ranges = Sequence[tuple[int, int]]
"""Byte ranges, each from its start to before its end."""


def merged(ranges: Ranges, gap: int = 0) -> list[tuple[int, int]]:
    """Return the ranges sorted, joining those that overlap, touch or are at most `gap` apart."""
    found: list[tuple[int, int]] = []
    for lo, hi in sorted(ranges):
        if found and lo <= found[-1][1] + gap:
            found[-1] = found[-1][0], max(found[-1][1], hi)
        else:
            found.append((lo, hi))
    return found


def missing_ranges(wanted: Ranges, available: Ranges) -> list[tuple[int, int]]:
    """Return the parts of `wanted` that are missing from `available`, which is sorted. Small gaps between wanted ranges
    are included.
    """
    found = []
    for lo, hi in merged(wanted, GAP_BYTES):
        at = lo
        for start, end in available:
            if end <= at or start >= hi:
                continue
            if start > at:
                found.append((at, start))
            at = end
        if at < hi:
            found.append((at, hi))
    return found


class RangedFile(io.RawIOBase):
    """A store's object as a file that is read by ranges. Arrow seeks and reads under a lock."""

    def __init__(self, store: Store, key: str, size: int) -> None:
        self._store = store
        self._key = key
        self._size = size
        self._at = 0

    def readable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._at = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._size}[whence]
        return self._at

    def read(self, size: int = -1) -> bytes:
        count = max(0, self._size - self._at) if size < 0 else min(size, max(0, self._size - self._at))
        data = self._store.read(self._key, self._at, count) if count else b""
        self._at += len(data)
        return data
