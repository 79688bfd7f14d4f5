"""Reads the bytes that are appended to a file.

The position is kept only in memory and verified against the bytes before it: a file that has been truncated or
rewritten is read from the start. An open file is read to its end even after it has been renamed or removed.
"""

import os
from collections.abc import Iterator
from pathlib import Path

BLOCK_BYTES = 1_000_000
_PRECEDING_BYTES = 64


class FileTail:
    """An open file that is read as it grows, as by `tail -f`."""

    def __init__(self, path: Path) -> None:
        """Opens the file. Raises OSError."""
        self._file = path.open("rb", buffering=0)
        self.offset = 0
        """Number of bytes read."""
        self._preceding = b""

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    @property
    def size(self) -> int:
        """Current size of the file in bytes."""
        return os.fstat(self._file.fileno()).st_size

    def is_rewritten(self) -> bool:
        """Return whether the file was truncated or rewritten before the position. If so, restart at its beginning."""
        start = self.offset - len(self._preceding)
        if os.pread(self._file.fileno(), len(self._preceding), start) == self._preceding:
            return False
        self.offset = 0
        self._preceding = b""
        return True

    def blocks(self) -> Iterator[bytes]:
        """Yield the bytes after the position, and advance the position. A block may end anywhere.

        Iteration stops if the file is rewritten, even between two blocks; `is_rewritten` detects that.
        """
        while block := self._read_ahead():
            self.offset += len(block)
            self._preceding = (self._preceding + block)[-_PRECEDING_BYTES:]
            yield block

    def _read_ahead(self) -> bytes:
        """Return the bytes after the position, or nothing if the bytes before it have changed.

        Both are read at once, so that no write can come between.
        """
        before = len(self._preceding)
        data = os.pread(self._file.fileno(), before + BLOCK_BYTES, self.offset - before)
        return data[before:] if data.startswith(self._preceding) else b""
