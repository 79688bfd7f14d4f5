"""Archives and recordings with damaged bytes, lines, fields or footers, and the code that reads them.

`cases` is reproducible from its seed, and `outcome` tries one case. To try more:
`python -m tests.support.fuzz.archives --count 1000000`.
"""

import gzip
import io
import zipfile
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from random import Random
from shutil import copytree, rmtree
from typing import Literal, NamedTuple

import msgspec
import pyarrow.csv as pa_csv
import pyarrow.parquet as pq

from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.books.files import load_book
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import QuorumError
from tests.support.cli.commands import EXAMPLES
from tests.support.fuzz.damage import damaged, search

BOOK = EXAMPLES / "btc.yaml"
ARCHIVE = EXAMPLES / "archive"
DAY = "day=01"
"""Day of the example archive whose files are damaged."""
ROWS = 40
LEAN = "equity/usa/minute/x/20170301_trade.zip"
BINANCE = "recorded.raw"


class Case(NamedTuple):
    """A damaged file: part of an archive, or a recording to import."""

    how: Literal["archive", "import"]
    name: str
    data: bytes


@cache
def good() -> dict[tuple[str, str], bytes]:
    """Return the intact files by the way they are read and their names."""
    days = {
        path.relative_to(ARCHIVE).as_posix(): path for path in sorted(ARCHIVE.rglob("*.parquet")) if DAY in str(path)
    }
    found = {("archive", name): path.read_bytes() for name, path in days.items()}
    for name, path in days.items():
        kind = name.partition("/")[0]
        table = pq.read_table(path).slice(0, ROWS)
        table = table.set_column(table.column_names.index("key"), "key", table["key"].cast("string"))
        lines = b"".join(msgspec.json.encode(row) + b"\n" for row in table.to_pylist())
        written = {"csv": io.BytesIO(), "parquet": io.BytesIO()}
        pa_csv.write_csv(table, written["csv"])
        pq.write_table(table, written["parquet"])
        files = {end: file.getvalue() for end, file in written.items()} | {"jsonl": lines}
        files |= {"csv.gz": gzip.compress(files["csv"]), "json": b"[" + b",".join(lines.splitlines()) + b"]"}
        found |= {("import", f"{kind}.{end}"): data for end, data in files.items()}
        found |= {("archive", f"{kind}/mine.{end}"): files[end] for end in ("csv", "jsonl", "csv.gz")}
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        minutes = (f"{34_200_000 + 60_000 * n},10000,10100,9900,10000,{n}\n" for n in range(ROWS))
        archive.writestr("20170301_x_minute_trade.csv", "".join(minutes))
    trades = (
        f'{1_700_000_000_000_000_000 + n} {{"stream":"x@trade","data":{{"s":"X","t":{n},"p":"1.5","q":"2","m":true,'
        f'"T":{1_700_000_000_000 + n}}}}}\n'
        for n in range(ROWS)
    )
    return found | {("import", LEAN): packed.getvalue(), ("import", BINANCE): "".join(trades).encode()}


def cases(seed: int, count: int) -> Iterator[Case]:
    """Yield `count` cases."""
    random = Random(seed)
    files = sorted(good().items())
    for _ in range(count):
        (how, name), data = random.choice(files)
        if name.endswith(".gz") and random.randrange(2):
            yield Case(how, name, gzip.compress(damaged(random, gzip.decompress(data))))  # type: ignore[arg-type]
        else:
            footer = max(0, len(data) - 2_000) if name.endswith(".parquet") and random.randrange(2) else 0
            yield Case(how, name, data[:footer] + damaged(random, data[footer:]))  # type: ignore[arg-type]


def outcome(case: Case, folder: Path) -> str:
    """Read a damaged file, and return `read` or `refused`, and for a recording `imported`, `empty` or `refused`.

    Raises AssertionError if a file was written outside the archive, and any exception that the program does not catch.
    """
    path = folder / case.how / case.name
    if case.how == "archive" and not (folder / "archive").exists():
        copytree(ARCHIVE, folder / "archive")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(case.data)
    try:
        return _replay(folder / "archive") if case.how == "archive" else _import(path, folder / "into")
    except QuorumError:
        return "refused"
    finally:
        rmtree(folder / "into", ignore_errors=True)
        path.unlink()
        if (known := ARCHIVE / case.name).exists():
            path.write_bytes(known.read_bytes())
        assert {each.name for each in folder.iterdir()} <= {"archive", "import"}, "something was written elsewhere"


def _replay(archive: Path) -> str:
    source = open_archive(archive, load_book(BOOK), None, None)
    for _ in source.frames():
        pass
    for _ in archived_inputs(source):
        pass
    return "read"


def _import(path: Path, into: Path) -> str:
    kind = path.name.partition(".")[0]
    if kind in ("news", "tweets"):
        settings = ImportSettings(kind=kind, key="BTC")  # type: ignore[arg-type]
    else:
        settings = ImportSettings(kind="ticks" if path.name == BINANCE else "bars", instrument="X@y")
    settings = msgspec.structs.replace(settings, max_lost_pct=100)
    rows = sum(report.rows_kept for report in import_files([path], into, settings))
    return "imported" if rows else "empty"


if __name__ == "__main__":
    search(cases, outcome)
