"""Reads a growing file by complete lines. A line is complete once its line break is written.

The position is kept only in memory and verified against the bytes before it: a file that has been truncated or
rewritten is read from the start. An open file is read to its end even after it has been renamed or removed.
"""

import csv
import io
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quorum.connectors.external_data import SEPARATORS, try_decode

MAX_LINE_BYTES = 1_000_000
"""Maximum length of a line, and size of one read."""
_PRECEDING_BYTES = 64


class FileTail:
    """An open file that is read line by line as it grows, as by `tail -f`."""

    def __init__(self, path: Path) -> None:
        """Opens the file. Raises OSError."""
        self._file = path.open("rb", buffering=0)
        self.is_csv = path.suffix.lower() in (".csv", ".tsv")
        self._reset()

    def _reset(self) -> None:
        self.offset = self.line = 0
        """Number of bytes and of lines read."""
        self._preceding = b""
        self._is_overlong = False
        self.header: list[str] = []
        self.separator = ","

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
        self._reset()
        return True

    def blocks(self) -> Iterator[list[tuple[int, bytes | None]]]:
        """Yield the complete lines after the position in blocks, each line with its number, and advance the position.

        In a CSV, a line break within quotes does not end a line. A line that is too long is yielded as None. Iteration
        stops if the file is rewritten, even between two blocks; `is_rewritten` detects that.
        """
        while block := self._read_ahead():
            found: list[tuple[int, bytes | None]] = []
            start = 0
            while (end := self._end(block, start)) >= 0:
                self.line += 1
                found.append((self.line, None if self._is_overlong else block[start:end].rstrip(b"\r")))
                self._is_overlong = False
                start = end + 1
            if not found:
                if len(block) < MAX_LINE_BYTES:
                    return
                self._is_overlong = True
                start = len(block)
            self.offset += start
            self._preceding = (self._preceding + block[:start])[-_PRECEDING_BYTES:]
            yield found

    def _read_ahead(self) -> bytes:
        """Return the bytes after the position, or nothing if the bytes before it have changed.

        Both are read at once, so that no write can come between.
        """
        before = len(self._preceding)
        data = os.pread(self._file.fileno(), before + MAX_LINE_BYTES, self.offset - before)
        return data[before:] if data.startswith(self._preceding) else b""

    def _end(self, block: bytes, start: int) -> int:
        """Return the end of the line that starts at `start`, or -1 if it is incomplete."""
        first = end = block.find(b"\n", start)
        quotes = 0
        counted = start
        while self.is_csv and end >= 0:
            quotes += block.count(b'"', counted, end)
            if quotes % 2 == 0:
                return end
            counted = end
            end = block.find(b"\n", end + 1)
        is_stray = end < 0 <= first and start == 0 and len(block) == MAX_LINE_BYTES
        return first if is_stray else end


def parse_row(tail: FileTail, text: bytes) -> dict[str, Any] | None:
    """Parse one line as a row; returns None for a CSV header. Raises ValueError if it is not a row.

    Nested JSON values are left out.
    """
    if tail.is_csv:
        return _row(tail, text.decode("utf-8-sig" if not tail.header else "utf-8"))
    record = try_decode(text.removeprefix(b"\xef\xbb\xbf") if tail.line == 1 else text)
    if not isinstance(record, dict):
        raise ValueError("not valid JSON" if record is None else "not a JSON object")  # noqa: TRY004
    return {name: value for name, value in record.items() if not isinstance(value, dict | list)}


def _row(tail: FileTail, text: str) -> dict[str, Any] | None:
    if not tail.header:
        tail.separator = max(SEPARATORS, key=text.count)
    try:
        fields = next(csv.reader(io.StringIO(text, newline=""), delimiter=tail.separator, strict=True))
    except (csv.Error, StopIteration) as error:
        raise ValueError("not a valid CSV row") from error
    if not tail.header:
        tail.header = [name.strip() for name in fields]
        return None
    if len(fields) != len(tail.header):
        raise ValueError(f"expected {len(tail.header)} fields, as in the header")
    return {name: value or None for name, value in zip(tail.header, fields, strict=True)}
