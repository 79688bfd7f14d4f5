"""Puts the rows of data frames where a replay finds them: into temporary archives, named after their contents."""

import os
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path
from shutil import copyfile
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import msgspec
import pyarrow as pa
from msgspec.structs import replace

from quorum.archive import catalog
from quorum.archive.layout import arranged
from quorum.archive.stored_reports import UNMODELED
from quorum.archive.yearly_files import SHARED
from quorum.importers.frames import CheckedBars
from quorum.research.scratch import SOURCE, UNENCODED, scratch_folder
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError


def archive_of_bars(bars: CheckedBars) -> Path:
    """Return an archive with bars, their corporate actions and their definitions. Raises ArchiveError."""
    report, rows, actions, _ = bars.source
    if not len(actions):  # only they refer to the table, so its other columns need not lead to another archive
        report = replace(report, source_sha256="", notes=[], left_out=[])

    source = SHARED if report.interval_ns >= NS_PER_DAY else SOURCE  # readers tell daily bars by the name
    files: dict[str, bytes | pa.Table] = {
        f"bars/bars-{source}{UNENCODED}": arranged("bars", rows),
        catalog.KEY: msgspec.json.encode(bars.catalog, order="deterministic"),
        f"{UNMODELED}/bars-{SOURCE}.json": msgspec.json.encode(report),
    }
    if len(actions):
        files[f"actions/actions-{SOURCE}{UNENCODED}"] = arranged("actions", actions)
    return _archive(files, None)


def archive_with_series(bars: Path, series: pa.Table) -> Path:
    """Return an archive that has the files of another, and these rows of series. Raises ArchiveError."""
    return _archive({f"series/series-{SOURCE}{UNENCODED}": arranged("series", series)}, bars)


def digest_of(table: pa.Table) -> str:
    """Return the SHA-256 of a table as an Arrow file, which is never held in memory."""
    digest = sha256()
    _write_table(table, pa.PythonFile(SimpleNamespace(write=digest.update, closed=False), "w"))
    return digest.hexdigest()


def _write_table(table: pa.Table, file: pa.NativeFile | Path) -> None:
    with pa.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table)


def _archive(files: Mapping[str, bytes | pa.Table], basis: Path | None) -> Path:
    """Write `data-DIGEST` with these files and those of `basis`, unless it exists. It appears whole or not at all."""
    digest = sha256(basis.name.encode() if basis else b"")
    for content in files.values():
        digest.update(content if isinstance(content, bytes) else digest_of(content).encode())
    folder = scratch_folder() / f"data-{digest.hexdigest()[:16]}"
    if folder.exists():
        return folder

    try:
        with TemporaryDirectory(dir=scratch_folder(), prefix=".") as temporary:
            root = Path(temporary, "archive")
            for file in basis.glob("*/*") if basis else ():
                _share(file, _new_file(root, f"{file.parent.name}/{file.name}"))
            for name, content in files.items():
                path = _new_file(root, name)
                if isinstance(content, bytes):
                    path.write_bytes(content)
                else:
                    _write_table(content, path)
            root.rename(folder)
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno else error  # Arrow's own text is several sentences
        raise ArchiveError(f"the frames cannot be saved: {reason}; set TMPDIR to another folder") from None
    return folder


def _new_file(root: Path, name: str) -> Path:
    path = root / name
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def _share(file: Path, new: Path) -> None:
    """Let a second archive have a file, if possible without taking more room."""
    try:
        os.link(file, new)
    except OSError:
        copyfile(file, new)
