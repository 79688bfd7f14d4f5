"""What earlier imports left in an archive. It is read once per command, because a command may import thousands of
files.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import pyarrow as pa

from quorum.connectors.archive.folders import TOPIC_FOLDERS, source_digest
from quorum.connectors.files.parquet import read_parquet
from quorum.connectors.files.wholefile import atomic_write
from quorum.connectors.importers.report import Report, printable
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

REPORTS = "_reports"
"""Folder of the archive with the import reports. Readers skip it."""
UNMODELED = "_unmodeled"
"""Folder with a copy of each report that has `Report.unmodeled`, so that a replay need not read all the others."""


class PreviousImports:
    """Reports and files of an archive's sources, kept up to date as sources are replaced."""

    def __init__(self, root: Path) -> None:
        """Reads nothing until it is needed."""
        self._root, self._store = root, FolderStore(root)
        self._reports: dict[str, dict[str, dict[Path, Report]]] = {}
        self._files: dict[str, dict[str, set[str]]] = {}

    def versions_of(self, report: Report) -> list[Report]:
        """Return the reports of other versions of a file, for the same instrument.

        Raises ArchiveError if a report of that kind cannot be read.
        """
        known = self._reports_of(report.kind)[report.path].values()
        same = [each for each in known if (each.source, each.keys) == (report.source, report.keys)]
        return [each for each in same if each.source_sha256 != report.source_sha256]

    def bar_lengths(self) -> list[tuple[str, int]]:
        """Return the instrument and the bar length in ns for every source of bars."""
        reports = [each for known in self._reports_of("bars").values() for each in known.values()]
        return [(key, report.interval_ns) for report in reports for key in report.keys if report.interval_ns]

    def bars_besides(self, replacing: Sequence[Report]) -> dict[str, list[Report]]:
        """Return, by instrument, the reports of the sources of bars that stay when these are imported."""
        gone = {name_of(each) for report in replacing for each in (report, *self.versions_of(report))}
        staying = defaultdict(list)
        for known in self._reports_of("bars").values() if replacing else ():
            for each in known.values():
                if each.keys and name_of(each) not in gone:
                    staying[each.keys[0]].append(each)
        return staying

    def tables(self, report: Report, columns: list[str]) -> Iterator[pa.Table]:
        """Yield some columns of each file of a source."""
        for key in sorted(self._files_of(report.kind)[_stem(report) + ".parquet"]):
            try:
                yield read_parquet((self._root / key).read_bytes(), self._root / key, columns)
            except (OSError, pa.ArrowException):
                raise ArchiveError(f"{self._root / key}: cannot be read; remove it") from None

    def save(self, report: Report, files: Sequence[str]) -> None:
        """Write a source's report, and delete those of its files that are not in `files`."""
        path = self._path(report)
        copy = self._root / UNMODELED / path.name
        copy.unlink(missing_ok=True)
        for each in (path, copy) if report.unmodeled else (path,):
            each.parent.mkdir(exist_ok=True)
            with atomic_write(each) as part:
                part.write_bytes(msgspec.json.format(msgspec.json.encode(report), indent=2) + b"\n")
        self._reports_of(report.kind)[report.path][path] = report
        self._delete_files(report, files)

    def remove(self, report: Report) -> None:
        """Delete a source's files and report."""
        self._delete_files(report, ())
        path = self._path(report)
        path.unlink()
        (self._root / UNMODELED / path.name).unlink(missing_ok=True)
        del self._reports_of(report.kind)[report.path][path]

    def _delete_files(self, report: Report, retained: Sequence[str]) -> None:
        files, name = self._files_of(report.kind), _stem(report) + ".parquet"
        for key in sorted(files[name] - set(retained)):
            self._store.delete(key)
        files[name] = set(retained)

    def _path(self, report: Report) -> Path:
        return self._root / REPORTS / f"{_stem(report)}.json"

    def _reports_of(self, kind: str) -> dict[str, dict[Path, Report]]:
        """Return the reports of a kind of row by the imported file's path."""
        if kind not in self._reports:
            known = self._reports[kind] = defaultdict(dict)
            for path in sorted((self._root / REPORTS).glob(f"{kind}-*.json")):
                try:
                    report = msgspec.json.decode(path.read_bytes(), type=Report)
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


def unmodeled_reports(store: Store) -> Iterator[Report]:
    """Yield the reports of an archive that a replay must know. Raises ArchiveError."""
    for listed in store.list(f"{UNMODELED}/"):
        try:
            yield msgspec.json.decode(store.get(listed.key) or b"", type=Report)
        except UNREADABLE:
            raise ArchiveError(f"{store.where}: {printable(listed.key)} is not an import report; remove it") from None


def _stem(report: Report) -> str:
    return f"{report.kind}-{source_digest(name_of(report))}"


def name_of(report: Report) -> str:
    """Return a source's name, which depends on its content and not on its path, so that a file imported twice counts
    once.
    """
    keys = report.keys if report.kind in ("bars", "trades", "quotes", "funding") else []
    return "|".join((report.source, report.source_sha256, *keys))
