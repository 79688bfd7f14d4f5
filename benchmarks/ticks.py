"""Compare pyarrow's bare read of a Parquet archive of ticks with the replay's source and a full replay.

Also measures ways to encode such columns, in bytes per tick and time to read. Every row of the first table is measured
in a fresh process, in turns. Run it from the repository's root: `python -m benchmarks.ticks`.
"""

from __future__ import annotations

import argparse
import io
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from rich.console import Console
from rich.table import Table

from benchmarks.peers.peer import Stopwatch, peak_rss_mb
from benchmarks.quorum_ema import INSTRUMENT, ema_book
from quorum.connectors.archive.folders import NS_PER_HOUR, ROW_GROUP_ROWS, SCHEMAS, write
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.replay.synthetic.walk import START_NS, bell, compounded, generator, to_price
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.storage.archive.sources import open_archive

TICKS, SEED, REPEAT = 10_000_000, 1, 3
HOUR_TICKS = 200_000
"""56 ticks/s, typical of a busy perpetual."""
BOOK = ema_book(400, 1000)
"""The book rarely trades, because its averages rarely cross on the one-minute bars built from the ticks."""
COLUMNS = SCHEMAS["trades"].names
ENCODED_TICKS = 1_000_000
OUT = Console(width=130)


def hours(ticks: int, seed: int) -> Iterator[pa.Table]:
    """Yield trades hour by hour, in bursts with times in whole ms, observed 5 to 8 ms later."""
    level = 60_000.0
    for hour in range(-(-ticks // HOUR_TICKS)):
        n = min(HOUR_TICKS, ticks - hour * HOUR_TICKS)
        rng = generator(seed, hour)
        drawn = rng.random(n)
        gaps = np.cumsum(drawn * drawn * drawn)
        at = gaps / gaps[-1] * (NS_PER_HOUR - 2 * NS_PER_S)
        occurred_at = START_NS + hour * NS_PER_HOUR + (at.astype(np.int64) // NS_PER_MS + 1) * NS_PER_MS
        delay = 5 * NS_PER_MS + (rng.random(n) * 3 * NS_PER_MS).astype(np.int64)
        levels = compounded(level, bell(rng, n) * 3e-6)
        level = float(levels[-1])
        size = rng.random(n)
        yield pa.table(
            {
                "key": pa.DictionaryArray.from_arrays(np.zeros(n, np.int32), [INSTRUMENT]),
                "number": np.arange(n) + hour * HOUR_TICKS + 1,
                "occurred_at": occurred_at,
                "observed_at": np.maximum.accumulate(occurred_at + delay),
                "price": np.round(to_price(levels), 1),
                "size": np.round(0.001 + 2 * size * size * size * size * size, 3),
                "side": np.where(rng.random(n) < 0.5, 1, -1).astype(np.int8),  # noqa: PLR2004
            },
            schema=SCHEMAS["trades"],
        )


class Reading(NamedTuple):
    """A way to read an archive of ticks once."""

    name: str
    run: Callable[[Path], int]
    """Reads the archive and returns the number of ticks."""


def _files(root: Path) -> list[Path]:
    return sorted(root.rglob("*.parquet"))


def _pyarrow(root: Path) -> int:
    return sum(pq.read_table(path, columns=COLUMNS).num_rows for path in _files(root))


def _pyarrow_leanest(root: Path) -> int:
    """Read as the source does: keys as dictionary codes, no dataset layer, and a single thread."""
    rows = 0
    for path in _files(root):
        with pq.ParquetFile(path, read_dictionary=["key"]) as file:
            rows += file.read(columns=COLUMNS, use_threads=False).num_rows
    return rows


def _source(root: Path) -> int:
    return sum(len(frame) for frame in open_archive(root, BOOK).frames())


def _replay(root: Path) -> int:
    with TemporaryDirectory() as out:
        run = Run(BOOK, Settings(archive=root, out=Path(out) / "run", report=False))
        run.run(lambda _: None)
    return 0 if run.engine is None else run.engine.rows


READINGS = (
    Reading("pyarrow, read_table", _pyarrow),
    Reading("pyarrow, leanest", _pyarrow_leanest),
    Reading("source alone", _source),
    Reading("whole replay", _replay),
)


class Measured(msgspec.Struct, frozen=True):
    """Cost of one reading in a separate process."""

    name: str
    ticks: int
    wall_s: float
    cpu_s: float
    peak_rss_mb: int


def _measure(place: int, root: Path, warm: Path) -> Measured:
    """Measure a reading after a small one that loads numba's kernels."""
    reading = READINGS[place]
    reading.run(warm)
    watch = Stopwatch()
    ticks = reading.run(root)
    lap = watch.lap()
    return Measured(reading.name, ticks, lap.wall_s, lap.cpu_s, peak_rss_mb())


def readings(folder: Path, ticks: int, seed: int, repeat: int) -> list[Measured]:
    """Return each reading's least processor time and highest peak memory, of `repeat` runs on a new archive."""
    root, warm = folder / "ticks", folder / "warm"
    for hour in hours(ticks, seed):
        write(root, "trades", hour, "ticks")
    write(warm, "trades", next(hours(1_000, seed)), "ticks")
    found: dict[str, list[Measured]] = {reading.name: [] for reading in READINGS}
    for _ in range(repeat):
        for place in range(len(READINGS)):
            with ProcessPoolExecutor(1, get_context("spawn")) as process:
                measured = process.submit(_measure, place, root, warm).result()
            found[measured.name].append(measured)
    least = [min(each, key=lambda one: one.cpu_s) for each in found.values()]
    peaks = [max(one.peak_rss_mb for one in each) for each in found.values()]
    return [msgspec.structs.replace(one, peak_rss_mb=peak) for one, peak in zip(least, peaks, strict=True)]


def relative_speed(ticks: int = TICKS, repeat: int = REPEAT) -> float:
    """Return the speed of a whole replay relative to pyarrow's `read_table`, by processor time."""
    with TemporaryDirectory(prefix="quorum-benchmark-") as scratch:
        plain, *_, replay = readings(Path(scratch), ticks, SEED, repeat)
    return plain.cpu_s / replay.cpu_s


class Encoding(NamedTuple):
    """A way to store the columns of ticks; `shaped` converts the archive's table before it is written."""

    name: str
    options: dict[str, Any]
    shaped: Callable[[pa.Table], pa.Table] = lambda table: table


_INTEGERS = ("number", "occurred_at", "observed_at")
_DELTA = dict.fromkeys(_INTEGERS, "DELTA_BINARY_PACKED")
_FLOATS = ("price", "size")
_FEW = ["key", "side"]


def _compressed(*names: str) -> dict[str, str]:
    return {name: "zstd" if name in names else "none" for name in COLUMNS}


def _scaled(table: pa.Table) -> pa.Table:
    """Convert prices and sizes to integer multiples of their step; exact only if the file contains the step."""
    for name, step in (("price", 10), ("size", 1000)):
        scaled = np.round(table[name].to_numpy() * step).astype(np.int64)
        table = table.set_column(COLUMNS.index(name), name, pa.array(scaled))
    return table


def _round_to_ms(table: pa.Table) -> pa.Table:
    """Convert times to ms; exact only if all are whole ms, as in a dump without times of receipt."""
    for name in ("occurred_at", "observed_at"):
        milliseconds = table["occurred_at"].to_numpy() // NS_PER_MS
        table = table.set_column(COLUMNS.index(name), name, pa.array(milliseconds))
    return table


ENCODINGS = (
    Encoding("pyarrow's defaults, zstd", {"compression": "zstd"}),
    Encoding(
        "delta; prices and sizes plain, zstd",
        {"compression": _compressed(*_FLOATS), "use_dictionary": _FEW, "column_encoding": _DELTA},
    ),
    Encoding(
        "delta; prices and sizes split by byte, zstd",
        {
            "compression": _compressed(*_FLOATS),
            "use_dictionary": _FEW,
            "column_encoding": _DELTA | dict.fromkeys(_FLOATS, "BYTE_STREAM_SPLIT"),
        },
    ),
    Encoding(
        "delta; prices and sizes in dictionaries, zstd",
        {"compression": _compressed(*_FLOATS), "use_dictionary": [*_FEW, *_FLOATS], "column_encoding": _DELTA},
    ),
    Encoding(
        "delta; prices and sizes in dictionaries",
        {"compression": "none", "use_dictionary": [*_FEW, *_FLOATS], "column_encoding": _DELTA},
    ),
    Encoding(
        "delta, zstd; prices and sizes in dictionaries",
        {
            "compression": _compressed(*_INTEGERS),
            "use_dictionary": [*_FEW, *_FLOATS],
            "column_encoding": _DELTA,
        },
    ),
    Encoding(
        "delta; prices and sizes scaled, delta",
        {
            "compression": "none",
            "use_dictionary": _FEW,
            "column_encoding": _DELTA | dict.fromkeys(_FLOATS, "DELTA_BINARY_PACKED"),
        },
        _scaled,
    ),
    Encoding(
        "delta, times in ms; prices and sizes in dictionaries",
        {"compression": "none", "use_dictionary": [*_FEW, *_FLOATS], "column_encoding": _DELTA},
        _round_to_ms,
    ),
)


class Stored(msgspec.Struct, frozen=True):
    """Size and speed of one encoding."""

    name: str
    bytes_a_tick: float
    read_ns: float
    """Processor time per tick."""
    write_ns: float


def stored(encoding: Encoding, table: pa.Table) -> Stored:
    """Write a table to memory in one encoding, and read it back five times; the fastest read counts."""
    shaped = encoding.shaped(table)
    written = io.BytesIO()
    began = time.process_time()
    pq.write_table(shaped, written, row_group_size=ROW_GROUP_ROWS, **encoding.options)
    write_s = time.process_time() - began
    data = pa.py_buffer(written.getvalue())
    laps = []
    for _ in range(5):
        watch = Stopwatch()
        with pq.ParquetFile(pa.BufferReader(data), read_dictionary=["key"]) as file:
            file.read(use_threads=False)
        laps.append(watch.lap().cpu_s)
    rows = table.num_rows
    return Stored(encoding.name, data.size / rows, min(laps) / rows * 1e9, write_s / rows * 1e9)


def as_imported(table: pa.Table, folder: Path) -> Stored:
    """Measure a table written by `connectors.archive.folders`, as the importers do."""
    began = time.process_time()
    keys = write(folder, "trades", table, "ticks")
    write_s = time.process_time() - began
    laps = []
    for _ in range(5):
        watch = Stopwatch()
        _pyarrow_leanest(folder)
        laps.append(watch.lap().cpu_s)
    rows = table.num_rows
    size = sum((folder / key).stat().st_size for key in keys)
    return Stored("as the importers write it", size / rows, min(laps) / rows * 1e9, write_s / rows * 1e9)


def _print_readings(found: Sequence[Measured]) -> None:
    table = Table(caption="speed: ticks per second, relative to pyarrow's read_table and to its fastest read")
    for name in ("reading", "ticks", "ns cpu", "ns wall", "speed cpu", "speed wall", "of leanest", "peak MB"):
        table.add_column(name, justify="left" if name == "reading" else "right", no_wrap=True)
    plain, leanest = found[0], found[1]
    for one in found:
        table.add_row(
            one.name,
            f"{one.ticks:,}",
            f"{one.cpu_s / one.ticks * 1e9:.1f}",
            f"{one.wall_s / one.ticks * 1e9:.1f}",
            f"{plain.cpu_s / one.cpu_s:.2f}",
            f"{plain.wall_s / one.wall_s:.2f}",
            f"{leanest.cpu_s / one.cpu_s:.2f}",
            f"{one.peak_rss_mb:,}",
        )
    OUT.print(table)


def _print_stored(found: Sequence[Stored]) -> None:
    table = Table(caption="processor time; read: by pyarrow, one thread, from memory")
    for name in ("encoding", "bytes per tick", "read, M ticks/s", "read ns", "write ns"):
        table.add_column(name, justify="left" if name == "encoding" else "right", no_wrap=True)
    for one in found:
        ticks_per_us = 1000 / one.read_ns
        table.add_row(
            one.name, f"{one.bytes_a_tick:.2f}", f"{ticks_per_us:.0f}", f"{one.read_ns:.1f}", f"{one.write_ns:.0f}"
        )
    OUT.print(table)


def _arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="Compare the speed of replaying ticks from Parquet with reading them in pyarrow."
    )
    parser.add_argument("--ticks", type=int, default=TICKS, metavar="N", help="number of trades in the archive")
    parser.add_argument("--seed", type=int, default=SEED, help="seed of the market (default: %(default)s)")
    parser.add_argument("--repeat", type=int, default=REPEAT, metavar="N", help="runs per reader; the fastest counts")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the figures to this JSON file")
    arguments = parser.parse_args(argv)
    if arguments.ticks < 1 or arguments.repeat < 1:
        parser.error("--ticks and --repeat must be at least 1")
    return arguments


def main(argv: Sequence[str] | None = None) -> None:
    """Write an archive, measure, and print both tables."""
    arguments = _arguments(argv)
    with TemporaryDirectory(prefix="quorum-benchmark-") as scratch:
        sample = pa.concat_tables(hours(min(arguments.ticks, ENCODED_TICKS), arguments.seed))
        encoded = [stored(encoding, sample) for encoding in ENCODINGS]
        encoded.append(as_imported(sample, Path(scratch) / "sample"))
        found = readings(Path(scratch), arguments.ticks, arguments.seed, arguments.repeat)
    _print_readings(found)
    _print_stored(encoded)
    if arguments.json:
        results = {"readings": found, "encodings": encoded}
        arguments.json.write_bytes(msgspec.json.format(msgspec.json.encode(results)) + b"\n")


if __name__ == "__main__":
    main()
