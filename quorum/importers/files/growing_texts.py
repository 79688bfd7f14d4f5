"""Reads the rows of a growing file as news or posts, with the reader of an import.

That reader learns from a whole file which column is which, and in what order its dates are written. So new rows are
read together with a sample of the earlier ones. A row that cannot be read costs no other.
"""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quorum.archive.import_report import ImportReport
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.csv_layout import SAMPLE_BYTES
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
        """Yield the texts of each of these new rows: one for each subject, and none if the row is refused or blank."""
        try:
            texts_by_line = self._read(self._sample | rows)[0] if rows else {}
        except ArchiveError:
            texts_by_line = {}

        for line, row in rows.items():
            texts = texts_by_line.get(line) or self._retried(line, row)
            if texts:
                self.rows.is_settled = True
                self._add_to_sample(line, row)
            yield texts

        while len(self._first_key_by_id) > _REMEMBERED_IDS:
            del self._first_key_by_id[next(iter(self._first_key_by_id))]

    def _retried(self, line: int, row: bytes) -> list[Text]:
        """Read a row apart from the other new ones, and refuse it if that fails too.

        The last try is without the sample, because the program that writes the file may have changed its format.
        """
        dropped = failure = None
        for sample in (self._sample, {}) if self._sample else ({},):
            try:
                texts_by_line, report = self._read(sample | {line: row})
            except ArchiveError as error:
                failure = error
                continue
            if line in texts_by_line:
                return texts_by_line[line]
            if not report.dropped:  # a remark, or only separators
                return []
            dropped = ArchiveError(next(iter(report.dropped)), code="dropped_row")

        # Why a row was dropped from among good ones says more than why a table of one row could not be read.
        if reason := dropped or failure:
            self._refuse(line, reason, row)
        return []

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
        return texts_by_line, report

    def _add_to_sample(self, line: int, row: bytes) -> None:
        if len(row) <= SAMPLE_BYTES:
            self._sample[line] = row
        if len(self._sample) > SAMPLE_ROWS:
            self._sample = self._thinned()

    def _thinned(self) -> Rows:
        """Return half of the sample: the rows that are nearest to evenly spaced lines."""
        first, *_, last = self._sample
        by_part = {(line - first) * SAMPLE_ROWS // 2 // (last - first): line for line in reversed(self._sample)}
        return {line: self._sample[line] for line in sorted(by_part.values())}
