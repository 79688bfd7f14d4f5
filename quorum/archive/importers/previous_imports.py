"""Stores sources in an archive, in place of what earlier imports of them left. That is read once per command, because
a command may import thousands of files.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path

import msgspec
import pyarrow as pa

from quorum.archive import lazy_compute as pc
from quorum.archive.importers.report import ImportReport
from quorum.archive.layout import TOPIC_FOLDERS, encoded_rows, source_digest, write
from quorum.archive.yearly_files import read_rows, shared_file, write_shared
from quorum.connectors.external_data import printable
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.files.atomic_writes import atomic_write
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

REPORTS = "_reports"
"""Folder of the archive with the import reports. Readers skip it."""
UNMODELED = "_unmodeled"
"""Folder with a copy of each report that has `unmodeled` or `prices`, so that a replay need not read all the others."""
Source = tuple[ImportReport, pa.Table, pa.Table]
"""The report of a source, its rows in the columns of the archive, and the corporate actions that it tells."""


class PreviousImports:
    """Tracks the reports and files that earlier imports left in an archive, and writes new imports in their place."""

    def __init__(self, root: Path, *, is_final: bool = False) -> None:
        """Reads nothing until it is needed. With `is_final`, a source's rows go into one file, whatever their dates."""
        self._is_final = is_final
        self._root = root
        self._store = FolderStore(root)
        self._reports: dict[str, dict[str, dict[Path, ImportReport]]] = {}
        self._files: dict[str, dict[str, set[str]]] = {}

    def versions_of(self, report: ImportReport) -> list[ImportReport]:
        """Return the reports of other versions of a file, for the same instrument.

        Raises ArchiveError if a report of that kind cannot be read.
        """
        known = self._reports_of(report.kind)[report.path].values()
        same = [each for each in known if each.source == report.source and not set(each.keys).isdisjoint(report.keys)]
        return [each for each in same if name_of(each) != name_of(report)]

    def bar_lengths(self) -> list[tuple[str, int]]:
        """Return the instrument and the bar length in ns for every source of bars."""
        reports = [each for known in self._reports_of("bars").values() for each in known.values()]
        return [(key, report.interval_ns) for report in reports for key in report.keys if report.interval_ns]

    def bars_besides(self, replacing: Sequence[ImportReport]) -> list[ImportReport]:
        """Return the reports of the earlier imports of bars that the new imports in `replacing` do not replace."""
        gone = {name_of(each) for report in replacing for each in (report, *self.versions_of(report))}
        known = self._reports_of("bars").values() if replacing else ()
        return [each for reports in known for each in reports.values() if name_of(each) not in gone]

    def tables(self, report: ImportReport, columns: list[str]) -> Iterator[pa.Table]:
        """Yield the given columns of the archived rows of the import that `report` describes, one table per file."""
        files = self._files_of(report.kind)
        own = files[_stem(report) + ".parquet"]
        for key in sorted(own or files[shared_file(report.kind)]):
            table = read_rows(self._store, key)
            yield (table if own else table.filter(pc.equal(table["source"], _digest(report)))).select(columns)

    def store(self, sources: Iterable[Source], most_bytes: int) -> Iterator[ImportReport]:
        """Write imported rows and their reports to the archive, and yield each report once it is written.

        Daily bars are buffered up to `most_bytes`, because all imports share one file of them per year.
        """
        waiting: list[Source] = []
        size = 0
        for report, table, actions in sources:
            waiting.append((report, table, actions))
            size += table.get_total_buffer_size()
            if size > most_bytes or not _is_shared(report):
                yield from self._store_together(waiting)
                waiting = []
                size = 0
        yield from self._store_together(waiting)

    def _store_together(self, sources: list[Source]) -> list[ImportReport]:
        kept = [(report, table) for report, table, _ in sources if table.num_rows]
        older = [self.versions_of(report) for report, _ in kept]
        same = [self._reports_of(report.kind)[report.path].get(self._path(report)) for report, _ in kept]
        gone = {_digest(each) for each in chain(same, *older) if each and each.interval_ns >= NS_PER_DAY}
        shared = {_digest(report): table for report, table in kept if report.interval_ns >= NS_PER_DAY}
        shared = {} if self._is_final else shared
        years = write_shared(self._root, "bars", shared, gone) if shared or gone else Counter()
        told = {_digest(report): actions for report, _, actions in sources if actions.num_rows}
        if (gone := {_digest(each) for each in chain(same, *older) if each and each.actions}) or told:
            years += write_shared(self._root, "actions", told, gone)
        for (report, table), versions in zip(kept, older, strict=True):
            keys = self._write_own_files(report, table)
            for version in versions:
                self._remove(version)
                report.notes.append(f"replaces an earlier import of this file ({version.rows_kept:,} rows)")
            report.files = len(keys) or years[_digest(report)]
            self._save(report, keys)
        return [report for report, *_ in sources]

    def _write_own_files(self, report: ImportReport, table: pa.Table) -> list[str]:
        """Write a source's rows, unless they are in the shared files, and return the keys of the new files."""
        if self._is_final:
            name = shared_file(report.kind) if _is_shared(report) else f"{_stem(report)}.parquet"
            key = f"{TOPIC_FOLDERS[report.kind]}/{name}"  # readers tell daily bars by the name
            self._store.put_all([(key, encoded_rows(report.kind, table))])
            return [key]
        return [] if _is_shared(report) else write(self._root, report.kind, table, name_of(report))

    def _save(self, report: ImportReport, files: Sequence[str]) -> None:
        """Write a source's report, and delete those of its own files that are not in `files`."""
        path = self._path(report)
        copy = self._root / UNMODELED / path.name
        copy.unlink(missing_ok=True)
        text = msgspec.json.format(msgspec.json.encode(report), indent=2) + b"\n"
        for each in (path, copy) if report.unmodeled or report.prices else (path,):
            each.parent.mkdir(exist_ok=True)
            with atomic_write(each) as part:
                part.write_bytes(text)
        self._reports_of(report.kind)[report.path][path] = report
        self._delete_files(report, files)

    def _remove(self, report: ImportReport) -> None:
        """Delete a source's files and report."""
        self._delete_files(report, ())
        path = self._path(report)
        path.unlink(missing_ok=True)
        (self._root / UNMODELED / path.name).unlink(missing_ok=True)
        self._reports_of(report.kind)[report.path].pop(path, None)

    def _delete_files(self, report: ImportReport, retained: Sequence[str]) -> None:
        files = self._files_of(report.kind)
        name = _stem(report) + ".parquet"
        for key in sorted(files[name] - set(retained)):
            self._store.delete(key)
        files[name] = set(retained)

    def _path(self, report: ImportReport) -> Path:
        return self._root / REPORTS / f"{_stem(report)}.json"

    def _reports_of(self, kind: str) -> dict[str, dict[Path, ImportReport]]:
        """Return the reports of a kind of row by the imported file's path."""
        if kind not in self._reports:
            known = self._reports[kind] = defaultdict(dict)
            for path in sorted((self._root / REPORTS).glob(f"{kind}-*.json")):
                try:
                    report = msgspec.json.decode(path.read_bytes(), type=ImportReport)
                except UNREADABLE as error:
                    raise ArchiveError(f"{path}: is not an import report ({error}); remove it") from None
                if (report.kind, self._path(report)) != (kind, path):
                    raise ArchiveError(f"{path}: does not match its own name; remove it")
                known[report.path][path] = report
        return self._reports[kind]

    def _files_of(self, kind: str) -> dict[str, set[str]]:
        """Return the keys of a kind's files by file name. Each source has its own file name."""
        if kind not in self._files:
            known = self._files[kind] = defaultdict(set)
            for listed in self._store.list(f"{TOPIC_FOLDERS[kind]}/"):
                known[listed.key.rpartition("/")[2]].add(listed.key)
        return self._files[kind]


def unmodeled_reports(store: Store) -> Iterator[ImportReport]:
    """Yield the import reports that a backtest needs for its warnings about the data. Raises ArchiveError."""
    for listed in store.list(f"{UNMODELED}/"):
        try:
            yield msgspec.json.decode(store.get(listed.key) or b"", type=ImportReport)
        except UNREADABLE:
            raise ArchiveError(f"{store.where}: {printable(listed.key)} is not an import report; remove it") from None


def _stem(report: ImportReport) -> str:
    return f"{report.kind}-{_digest(report)}"


def _digest(report: ImportReport) -> str:
    return source_digest(name_of(report))


def _is_shared(report: ImportReport) -> bool:
    return report.interval_ns >= NS_PER_DAY or report.kind == "actions"


def name_of(report: ImportReport) -> str:
    """Return the name that identifies an import in the archive: file name, content hash and, except for texts, keys.

    The file's folder is not part of it, so a file that is imported twice counts once.
    """
    keys = report.keys if report.kind in ("bars", "trades", "quotes", "funding", "actions", "series") else []
    return "|".join((report.source, report.source_sha256, *keys))
