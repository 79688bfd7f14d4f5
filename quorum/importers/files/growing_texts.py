"""Reads the rows of a growing file as news or posts, with the reader of an import.

That reader learns from a whole file which column is which, and in what order its dates are written. So new rows are
read together with a sample of the earlier ones. A row that cannot be read costs no other.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import batched
from math import ceil
from pathlib import Path
from typing import Any

from quorum.archive.import_report import ImportReport
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.csv_layout import SAMPLE_BYTES, SEPARATORS
from quorum.importers.files.growing_rows import GrowingRows, Refuse, Rows
from quorum.importers.files.raw_tables import ROW, remarks_of
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.text_files import read_texts
from quorum.importers.files.texts import FirstKey
from quorum.importers.files.vendors import vendor_of
from quorum.schemas.errors import ArchiveError

type Text = dict[str, Any]
"""A news item or a post about one subject, in the archive's columns."""
SAMPLE_ROWS = 64
_REMEMBERED_IDS = 100_000
_EMPTY_CELLS = f'{SEPARATORS} "'.encode()


class GrowingTexts:
    """The texts of a file, as their rows become complete."""

    def __init__(self, path: Path, settings: ImportSettings, refuse: Refuse) -> None:
        self.rows = GrowingRows(path, settings.encoding, refuse)
        self._path = path
        self._settings = settings
        self._refuse = refuse
        self._sample: Rows = {}
        """Rows that have been read well, from all parts of the file."""
        self._first_key_by_id: FirstKey = {}
        """The first subject of each recent text. Under further ones, it gets another id."""

    def texts_of(self, rows: Rows) -> Iterator[list[Text]]:
        """Yield the texts of these new rows in their order, in parts. A row has one for each of its subjects."""
        if not rows:
            return
        try:
            texts_by_line, report = self._read(self._sample | rows)
            fault = ArchiveError(" or ".join(report.dropped) or "is no row of the table", code="dropped_row")
        except ArchiveError as error:
            if len(rows) > 1:  # halve them, until the row that is at fault stands alone
                for half in batched(rows.items(), ceil(len(rows) / 2), strict=False):
                    yield from self.texts_of(dict(half))
                return
            texts_by_line = {}
            fault = error

        # An import passes over a last line that looks like a remark. Here every line is the last once, so refuse it.
        unread = {line: row for line, row in rows.items() if line not in texts_by_line and row.strip(_EMPTY_CELLS)}
        if unread:
            texts_by_line |= self._retried(unread, fault, had_company=bool(self._sample) or unread != rows)

        read = {line: row for line, row in rows.items() if line in texts_by_line}
        self._learn_from(read)
        yield [text for line in read for text in texts_by_line[line]]

    def _retried(self, rows: Rows, fault: ArchiveError, *, had_company: bool) -> dict[int, list[Text]]:
        """Read rows apart from all others, since their writer may have changed its format. Refuse those that fail."""
        texts_by_line: dict[int, list[Text]] = {}
        try:
            if had_company:
                texts_by_line, _ = self._read(rows)
        except ArchiveError as error:
            # An error about a whole table may quote a good row.
            fault = fault if fault.code == "dropped_row" else error
        for line, row in rows.items():
            if line not in texts_by_line:
                self._refuse(line, fault, row)
        return texts_by_line

    def _read(self, rows: Rows) -> tuple[dict[int, list[Text]], ImportReport]:
        """Import some rows. Return their texts by line, and the report. Raises ArchiveError."""
        report = ImportReport(source=self._path.name, kind=self._settings.kind)
        texts_by_line = defaultdict[int, list[Text]](list)
        try:
            table = self.rows.table_of(rows, report)
            if table.num_rows:
                vendor = vendor_of(self._path.name, table)
                batch = ImportBatch(self._settings, report, remarks=remarks_of(table), vendor=vendor)
                for text in read_texts(table, batch, self._first_key_by_id).table.to_pylist():
                    texts_by_line[text.pop(ROW)].append(text)
        except ArchiveError:
            raise
        except Exception as error:  # a row that ended the feed would do so again after every restart
            raise ArchiveError(f"cannot be read ({type(error).__name__})", code="unreadable_row") from error
        return dict(texts_by_line), report

    def _learn_from(self, rows: Rows) -> None:
        """Note rows that have been read well."""
        self.rows.is_settled |= bool(rows)
        while len(self._first_key_by_id) > _REMEMBERED_IDS:
            del self._first_key_by_id[next(iter(self._first_key_by_id))]

        self._sample |= {line: row for line, row in rows.items() if len(row) <= SAMPLE_BYTES}
        if len(self._sample) > SAMPLE_ROWS:
            # Keep one row of each of so many equal parts of the file. That leaves room for the newest rows.
            parts = SAMPLE_ROWS // 2
            first, *_, last = self._sample
            line_by_part = {(line - first) * parts // (last - first): line for line in reversed(self._sample)}
            self._sample = {line: self._sample[line] for line in sorted(line_by_part.values())}
