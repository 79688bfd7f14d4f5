"""Finds the complete rows of a CSV or JSON-lines file while another program is still writing it.

Encoding, layout and quotation marks are read as in an import. A row is complete once its line break is written.
"""

import codecs
import json
from collections.abc import Callable
from itertools import accumulate
from pathlib import Path

import pyarrow as pa

from quorum.archive.import_report import ImportReport
from quorum.files.size_limits import MAX_LINE_BYTES
from quorum.importers.files.batch import set_column
from quorum.importers.files.csv_layout import SAMPLE_BYTES, Layout, layout_of
from quorum.importers.files.csv_quotes import mended
from quorum.importers.files.encodings import as_utf8
from quorum.importers.files.raw_tables import ROW, csv_table, is_json, json_lines_table
from quorum.schemas.errors import ArchiveError

type Rows = dict[int, bytes]
"""Rows in UTF-8, without their line ends, by the number of the line at which each begins."""
type Refuse = Callable[[int, ArchiveError, bytes], None]
"""Called with a line's number, the reason why it cannot be read, and the line."""
_ENOUGH_FOR_A_MARK = 4
"""Number of bytes that tell UTF-16 and UTF-32 from other encodings."""


class GrowingLines:
    """Turns the bytes of a file, in pieces that may end anywhere, into complete lines in UTF-8."""

    def __init__(self, encoding: str, refuse: Refuse) -> None:
        """`encoding` is the one that the user has stated, or empty."""
        self._encoding = encoding
        self._refuse = refuse
        self._first_bytes: bytes | None = b""
        """What has been read while it is too little to show a byte order mark, and None afterwards."""
        self._decoder: codecs.IncrementalDecoder | None = None
        self.unfinished = b""
        """The last line, while it has no line end."""
        self._is_overlong = False
        self._ended_in_return = False
        self._count = 0
        self._not_utf8 = b""
        """Earlier lines that were no UTF-8. A single line seldom shows its encoding."""

    def completed_by(self, data: bytes) -> list[bytes]:
        """Return the lines that these bytes complete, with their line ends. A refused line is blank."""
        data = self._transcoded(data)
        if not data:
            return []

        # The two characters of a Windows line end may arrive apart.
        if self._ended_in_return and not self.unfinished and data.startswith(b"\n"):
            data = data[1:]
        self._ended_in_return = data.endswith(b"\r")

        lines = (self.unfinished + data).splitlines(keepends=True)
        self.unfinished = lines.pop() if lines and not lines[-1].endswith((b"\n", b"\r")) else b""
        if lines and (self._is_overlong or len(lines[0]) > MAX_LINE_BYTES):
            overlong = ArchiveError(f"the line is longer than {MAX_LINE_BYTES:,} bytes", code="long_line")
            self._refuse(self._count + 1, overlong, b"")
            lines[0] = b"\n"
            self._is_overlong = False
        if len(self.unfinished) > MAX_LINE_BYTES:
            self.unfinished = b""
            self._is_overlong = True

        self._convert_to_utf8(lines)
        self._count += len(lines)
        return lines

    def _transcoded(self, data: bytes) -> bytes:
        """Convert an encoding that is stated, or that the first bytes show. In UTF-16, not even line ends are ASCII."""
        if self._first_bytes is not None:
            data = self._first_bytes = self._first_bytes + data
            if len(data) < _ENOUGH_FOR_A_MARK:
                return b""
            self._first_bytes = None
            encoding = self._encoding or json.detect_encoding(data)
            if self._encoding or not encoding.startswith("utf-8"):
                self._decoder = codecs.getincrementaldecoder(encoding)("replace")
            return self._transcoded(data).removeprefix(codecs.BOM_UTF8)
        return self._decoder.decode(data).encode(errors="replace") if self._decoder else data

    def _convert_to_utf8(self, lines: list[bytes]) -> None:
        """Convert the lines that are no UTF-8. The others stay, so that one damaged line garbles no later one."""
        foreign = {index: line.rstrip(b"\r\n") + b"\n" for index, line in enumerate(lines) if not _is_utf8(line)}
        if not foreign:
            return
        sample = self._not_utf8 + b"".join(foreign.values())
        try:
            converted = as_utf8(sample, "", ImportReport(source="", kind="")).splitlines(keepends=True)
        except ArchiveError:
            converted = []

        if len(converted) != sample.count(b"\n"):
            for index in foreign:
                unknown = ArchiveError("its encoding is not recognized", code="unknown_encoding")
                self._refuse(self._count + index + 1, unknown, lines[index])
                lines[index] = b"\n"
            return
        for index, line in zip(foreign, converted[-len(foreign) :], strict=True):
            lines[index] = line
        self._not_utf8 = sample[: sample.rfind(b"\n", 0, SAMPLE_BYTES) + 1]


def _is_utf8(line: bytes) -> bool:
    return line.isascii() or line.decode(errors="ignore").encode() == line


class GrowingRows:
    """The rows of a file, as they become complete."""

    def __init__(self, path: Path, encoding: str, refuse: Refuse) -> None:
        """`encoding` is the one that the user has stated, or empty."""
        self._path = path
        self._refuse = refuse
        self._lines = GrowingLines(encoding, refuse)
        self._waiting: list[bytes] = []
        """The complete lines of a row whose quoted cell is still open."""
        self._next_line = 1
        """The number of the first line that has not been passed on."""
        self._start = b""
        """The first lines, from which the layout is read."""
        self._layout: Layout | None = None
        """None for JSON lines."""
        self.is_settled = False
        """Whether the layout is final. Until a row has proved it, what looks like the header may be a title."""

    @property
    def may_release(self) -> bool:
        """Whether lines are held back for an open quotation mark, although no further line has been begun."""
        return bool(self._waiting) and not self._lines.unfinished

    def completed_by(self, data: bytes) -> Rows:
        """Return the rows that these bytes complete."""
        lines = self._lines.completed_by(data)
        self._waiting += lines
        if lines and not self.is_settled:
            self._read_layout(b"".join(lines))
        return self._take(is_growing=sum(map(len, self._waiting)) <= MAX_LINE_BYTES)

    def released(self) -> Rows:
        """Return the rows that are held back, with the open quotation mark taken as text."""
        return self._take(is_growing=False)

    def table_of(self, rows: Rows, report: ImportReport) -> pa.Table:
        """Read some rows as a table, whose column `ROW` has their lines. Raises what `read_table` does."""
        body = b"\n".join(rows.values()) + b"\n"
        if self._layout is None:
            head = b""
            table = json_lines_table(body, self._path, report)
        else:
            head = self._start[: self._layout.offset]
            table = csv_table(head + body, self._layout, report)

        starts = accumulate((len(row.splitlines()) for row in rows.values()), initial=len(head.splitlines()) + 1)
        line_in_file = dict(zip(starts, rows, strict=False))
        lines = [line_in_file[line] for line in table[ROW].to_pylist()]
        return set_column(table, ROW, pa.array(lines, pa.int64()))

    def _read_layout(self, lines: bytes) -> None:
        self._start += lines

        # Most lines decide, because the first may be damaged.
        are_json = [is_json(line, self._path) for line in self._start[:SAMPLE_BYTES].splitlines() if line.strip()]
        if 2 * sum(are_json) >= len(are_json):
            self._layout = None
        else:
            try:
                self._layout = layout_of(self._start)
            except ArchiveError as error:
                for number, line in enumerate(self._waiting, self._next_line):
                    self._refuse(number, error, line)
                self._pass_on(len(self._waiting))
                return
        self.is_settled = len(self._start) > SAMPLE_BYTES

    def _take(self, *, is_growing: bool) -> Rows:
        """Return the complete rows among the waiting lines."""
        layout = self._layout
        if layout is None:
            rows = [line.rstrip(b"\r\n") for line in self._waiting]
        else:
            head_lines = len(self._start[: layout.offset].splitlines())
            self._pass_on(max(head_lines + 1 - self._next_line, 0))
            rows = mended(b"".join(self._waiting), layout.separator, len(layout.names), is_growing=is_growing).lines
        numbered = {number: row for number, row in enumerate(rows, self._next_line) if row.strip()}
        self._pass_on(len(rows))
        return numbered

    def _pass_on(self, count: int) -> None:
        del self._waiting[:count]
        self._next_line += count
