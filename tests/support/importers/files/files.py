"""Helpers that write small files, import them and read the resulting archive."""

import gzip
import zipfile
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from quorum.archive.import_report import ImportReport
from quorum.archive.layout import SCHEMAS, TOPIC_FOLDERS
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings

BARS = ImportSettings(kind="bars", instrument="BTC/USD@test", max_lost_pct=100)
TICKS = ImportSettings(kind="ticks", instrument="BTC/USD@test", max_lost_pct=100)
TWEETS = ImportSettings(kind="tweets", key="BTC", source="someone", max_lost_pct=100)
NEWS = ImportSettings(kind="news", key="BTC", source="paper", max_lost_pct=100)
"""These accept any loss, because one bad row is a large share of a small file."""
START_S = 1_500_000_000
START = START_S * 1_000_000_000
MINUTE = 60_000_000_000


def bar_lines(*offsets_min: int) -> str:
    """Return a CSV of valid one-minute bars that open at these offsets from START, a whole minute."""
    rows = "".join(f"{START_S + 60 * minute},10,12,9,11,5\n" for minute in offsets_min)
    return f"ts,open,high,low,close,volume\n{rows}"


def text_file(path: Path, content: str | bytes) -> Path:
    """Write a file, gzipped if its name ends in .gz."""
    data = content.encode() if isinstance(content, str) else content
    path.write_bytes(gzip.compress(data, mtime=0) if path.suffix == ".gz" else data)
    return path


def zip_file(path: Path, **members: str) -> Path:
    """Write a zip of CSVs; create its parent folders."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in members.items():
            archive.writestr(f"{name}.csv", content)
    return path


def imported(
    path: Path, settings: ImportSettings, root: Path | None = None, *, dry: bool = False
) -> list[ImportReport]:
    """Import one file into `root`, by default an archive beside the file."""
    return list(import_files([path], root or path.parent / "archive", settings, dry=dry))


def rows(root: Path, kind: str) -> list[dict[str, Any]]:
    """Return all rows of a kind, in the order of the files."""
    files = sorted((root / TOPIC_FOLDERS[kind]).rglob(f"{kind}-*.parquet"))
    plain = pa.schema([(field.name, pa.string() if field.name == "key" else field.type) for field in SCHEMAS[kind]])
    tables = [pq.ParquetFile(file).read(plain.names).cast(plain) for file in files]
    held: list[dict[str, Any]] = pa.concat_tables(tables).to_pylist() if tables else []
    return held


def contents(root: Path) -> dict[str, bytes]:
    """Return the path and content of every file below a folder."""
    return {str(path.relative_to(root)): path.read_bytes() for path in sorted(root.rglob("*")) if path.is_file()}
