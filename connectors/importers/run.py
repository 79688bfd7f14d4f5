"""Runs an import: files in, rows in the archive, one report per source. Files are read one at a time."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pyarrow as pa
from msgspec.structs import replace

from quorum.connectors.archive.folders import TEXT_KINDS, TOPIC_FOLDERS, write
from quorum.connectors.files.plain import file_sha256, is_inside
from quorum.connectors.importers.batch import Batch, clock_skew_ms, latencies_ns, shifted
from quorum.connectors.importers.binance import is_recording, read_binance
from quorum.connectors.importers.clocks import with_times
from quorum.connectors.importers.earlier import PreviousImports, name_of
from quorum.connectors.importers.examine import examine
from quorum.connectors.importers.lean import is_lean, read_lean
from quorum.connectors.importers.mapping import of_symbol, one_row_per_key, pick
from quorum.connectors.importers.market import market_batch
from quorum.connectors.importers.raw import ROW, UNREADABLE, Progress, read_raw
from quorum.connectors.importers.report import Report, printable
from quorum.connectors.importers.settings import Settings, check_options
from quorum.connectors.importers.texts import text_batch
from quorum.connectors.importers.vetting import Vetting
from quorum.schemas.errors import ArchiveError

_IMPORTED = re.compile(r"\.(csv|tsv|jsonl?|ndjson|parquet|zip|raw)(\.gz)?$", re.IGNORECASE)


def files_below(folder: Path) -> tuple[list[Path], list[Path]]:
    """Return the files below a folder that can be imported, judging by their names, and the other files. Hidden files
    are in neither list.

    Text files count as others because most are documentation, and so do links out of the folder. Raises ArchiveError if
    there is nothing to import.
    """
    below = [path for path in sorted(folder.rglob("*")) if path.is_file() and not _is_hidden(path, folder)]
    found = [path for path in below if _IMPORTED.search(path.name) and is_inside(folder, path)]
    if not found:
        raise ArchiveError(f"{folder}: contains no CSV, JSON, Parquet, zip or raw file; name the files to import")
    return found, [path for path in below if path not in set(found)]


def _is_hidden(path: Path, folder: Path) -> bool:
    return any(part.startswith((".", "_")) for part in path.relative_to(folder).parts)


def import_files(
    paths: Sequence[Path],
    root: Path,
    settings: Settings,
    *,
    dry: bool = False,
    progress: Callable[[Path], Progress] = lambda _: lambda _: None,
) -> Iterator[Report]:
    """Import files into the archive at `root`, and yield a report for each of their sources as it is finished.

    All files of one call are assumed to come from one recorder, whose clock skew is computed over all of them. An empty
    file gets a report without rows. With `dry`, nothing is written. Raises ArchiveError, before anything is
    written, if a file is unreadable or `Vetting` refuses it. Several files are therefore read twice.
    """
    check_options(settings)
    for path in paths:
        if not path.is_file():
            what = "is a folder; name the files in it" if path.is_dir() else "there is no such file"
            raise ArchiveError(f"{path}: {what}")
    previous, skew_ms = PreviousImports(root), _skew_ms(paths, root, settings)

    def examined(path: Path, advance: Progress) -> list[tuple[Batch, pa.Table]]:
        return [(batch, examine(shifted(batch, skew_ms))) for batch in _read(path, root, settings, advance)]

    vetting, last = Vetting(settings, previous), []
    for path in paths:
        for batch, _ in (last := examined(path, progress(path))):
            vetting.add(batch)
    vetting.finish()
    for path in paths:
        sources = last if len(paths) == 1 else examined(path, lambda _: None)
        if not sources:
            yield _new_report(path, root, settings)
        for batch, table in sources:
            if not dry and table.num_rows:
                _store(root, previous, batch.report, table)
            yield batch.report


def _skew_ms(paths: Sequence[Path], root: Path, settings: Settings) -> int:
    """Return the correction of the receive times. Only ticks are recorded precisely enough to compute it.

    This reads the files a second time, because keeping them all in memory would cost more than reading them again.
    """
    if settings.clock_skew_ms != "auto":
        return settings.clock_skew_ms
    if settings.kind != "ticks":
        return 0
    received = [path for path in paths if _format_of(path, settings) != "lean"]
    batches = (batch for path in received for batch in _read(path, root, settings, lambda _: None))
    return clock_skew_ms([latencies_ns(batch) for batch in batches])


def _new_report(path: Path, root: Path, settings: Settings) -> Report:
    place = Path(os.path.relpath(path, root)).as_posix()
    return Report(source=path.name, path=place, source_sha256=file_sha256(path, ArchiveError), kind=settings.kind)


def _read(path: Path, root: Path, settings: Settings, progress: Progress) -> Iterator[Batch]:
    """Yield the batches of a file. Raises ArchiveError, which names the file."""
    _, read = FORMATS[_format_of(path, settings)]
    named = replace(settings, instrument=settings.instrument.replace("{file}", path.name.partition(".")[0]))
    try:
        for batch in read(path, named, _new_report(path, root, settings), progress):
            _require_kind(batch, settings)
            batch.used.add("clock_skew_ms" if batch.received else "delay_ms")
            yield batch
    except ArchiveError as error:
        if str(path) in str(error):
            raise
        raise ArchiveError(f"{path}: {error}") from None
    except UNREADABLE as error:
        raise ArchiveError(f"{path}: cannot be read: {printable(str(error))}") from None
    except pa.ArrowException as error:
        raise ArchiveError(f"{path}: a column has an unsupported type: {printable(str(error))}") from None


def _require_kind(batch: Batch, settings: Settings) -> None:
    topic = TOPIC_FOLDERS[batch.kind]
    if topic != settings.kind:
        raise ArchiveError(f"contains {batch.kind}, not {settings.kind}; import them as {topic}")


def _read_plain(path: Path, settings: Settings, report: Report, progress: Progress) -> Iterator[Batch]:
    table = read_raw(path, settings.columns, report, progress)
    if table.num_rows or report.dropped:
        batch = Batch(
            settings, report, used={"columns"} if {*table.column_names} <= {*settings.columns, ROW} else set()
        )
        picked = with_times(pick(of_symbol(one_row_per_key(table, batch), batch), batch), batch)
        yield text_batch(picked, batch) if settings.kind in TEXT_KINDS else market_batch(picked, batch)


FORMATS: dict[str, tuple[Callable[[Path], bool], Callable[[Path, Settings, Report, Progress], Iterator[Batch]]]] = {
    "lean": (is_lean, read_lean),
    "binance-ws": (is_recording, read_binance),
    "plain": (lambda _: True, _read_plain),
}
"""How each format is recognized and read; the first that recognizes a file reads it. A reader only finds the columns,
and `market_batch` or `text_batch` converts them."""


def _format_of(path: Path, settings: Settings) -> str:
    if settings.form != "auto":
        return settings.form
    return next(name for name, (recognizes, _) in FORMATS.items() if recognizes(path))


def _store(root: Path, previous: PreviousImports, report: Report, table: object) -> None:
    """Write the rows and the report, and delete what an earlier import of the source left."""
    older = previous.versions_of(report)
    keys = write(root, report.kind, table, name_of(report))
    for version in older:
        previous.remove(version)
        report.notes.append(f"replaces the import of an earlier version of this file ({version.rows_kept:,} rows)")
    report.files = len(keys)
    previous.save(report, keys)
