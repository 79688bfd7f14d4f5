"""Measure how the cost of a replay scales with its events, and with the size of an archive of which it reads a month.

Every row is a full replay with its log in a fresh process. Prints both tables, and with `--plot` draws them as SVG. Run
it from the repository's root: `python -m benchmarks.linear --full --plot linear.svg`.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
import pyarrow.parquet as pq
from rich.console import Console
from rich.table import Table

from benchmarks.peers.peer import Stopwatch, peak_rss_mb
from benchmarks.quorum_ema import INSTRUMENT, ema_book
from benchmarks.ticks import hours
from quorum.connectors.archive.folders import write
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.replay.synthetic.walk import START_NS, bars_table, walk, write_bars
from quorum.schemas.base import NS_PER_DAY
from quorum.storage.archive.rowgroups import RowFilter, groups
from quorum.storage.archive.sources import Archive, open_archive

SIZES = (100_000, 300_000, 1_000_000, 3_000_000, 10_000_000)
FULL_SIZES = (*SIZES, 30_000_000, 100_000_000)
"""Numbers of trades. So many minute bars would end after 2100, and later events are invalid."""
MONTH_NS = START_NS + 31 * NS_PER_DAY
"""End of the replayed month, the first of every archive, in ns."""
DAY_BARS = 1440
ARCHIVES = {"a month": 31, "a year": 366, "ten years": 3653}
"""Length of each archive in days; the files cover a month each, as the importers write them."""
MONTH_RUNS = 3
"""Number of replays of a month, which are short; the fastest counts."""
BOOK = ema_book(400, 1000)
SEED = 1
WARM_BARS = 5_000
OUT = Console(width=130)


class Cost(msgspec.Struct, frozen=True):
    """Cost of one replay, from reading the archive to computing the figures."""

    events: int
    cpu_s: float
    wall_s: float
    replay_mb: int
    """Peak resident memory after the last event, in MB."""
    figures_mb: int
    """The same after computing the figures, which keep every equity mark and price sample, in MB."""

    @property
    def event_ns(self) -> float:
        """Processor time per event."""
        return self.cpu_s / self.events * 1e9


class Month(msgspec.Struct, frozen=True):
    """Replay of one month of an archive: the data read, and the cost."""

    archive: str
    files: int
    files_read: int
    groups: int
    groups_read: int
    source_cpu_s: float
    """Processor time to read only the market data."""
    cost: Cost


def _replayed(archive: Path, end_ns: int | None) -> Cost:
    peaks: list[int] = []
    watch = Stopwatch()
    with TemporaryDirectory() as out:
        run = Run(BOOK, Settings(archive=archive, out=Path(out) / "run", end_ns=end_ns, report=False))
        run.run(lambda _: peaks.append(peak_rss_mb()))
    lap = watch.lap()
    return Cost(0 if run.engine is None else run.engine.rows, lap.cpu_s, lap.wall_s, max(peaks), peak_rss_mb())


def _cost(archive: Path, warm: Path, end_ns: int | None) -> Cost:
    """Measure a replay after a small one that loads numba's kernels."""
    _replayed(warm, None)
    return _replayed(archive, end_ns)


def _month(name: str, archive: Path, warm: Path) -> Month:
    first = _cost(archive, warm, MONTH_NS)
    cost = min(first, *(_replayed(archive, MONTH_NS) for _ in range(MONTH_RUNS - 1)), key=lambda each: each.cpu_s)
    watch = Stopwatch()
    read = open_archive(archive, BOOK, end_ns=MONTH_NS)
    for _ in read.frames():
        pass
    source_cpu_s = watch.lap().cpu_s
    found = open_archive(archive, BOOK)
    all_groups, groups_read = _groups(found, None), _groups(read, MONTH_NS)
    return Month(name, len(found.files), len(read.files), all_groups, groups_read, source_cpu_s, cost)


def _groups(archive: Archive, end_ns: int | None) -> int:
    """Count the row groups that a reader decodes."""
    selection = RowFilter(frozenset(archive.instruments), 0, 2**63 - 1 if end_ns is None else end_ns)
    return sum(len(groups(pq.read_metadata(file.path), selection)) for file in archive.files)


def _alone(task: Callable[..., Cost | Month], *arguments: object) -> Cost | Month:
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        return process.submit(task, *arguments).result()


def costs(sizes: Sequence[int], scratch: Path, warm: Path) -> Iterator[Cost]:
    """Yield the cost of replaying the first trades of one archive, for each number of them."""
    archive, ends_ns, written = scratch / "ticks", [], 0
    for hour in hours(max(sizes), SEED):
        write(archive, "trades", hour, "ticks")
        lasts = [size - written - 1 for size in sizes if written < size <= written + len(hour)]
        ends_ns += [hour["observed_at"][last].as_py() + 1 for last in lasts]
        written += len(hour)
    for end_ns in ends_ns:
        cost = _alone(_cost, archive, warm, end_ns)
        if isinstance(cost, Cost):
            yield cost


def months(scratch: Path, warm: Path) -> Iterator[Month]:
    """Yield the cost of replaying the first month of ever larger archives, the last with ten years in one file."""
    archives = {}
    for name, days in ARCHIVES.items():
        archives[name] = scratch / name
        for block in walk(days * DAY_BARS, SEED):
            write(archives[name], "bars", bars_table(block, INSTRUMENT), f"walk from {block.closed_at[0]}")
    archives["ten years, one file"] = scratch / "walk.parquet"
    write_bars(archives["ten years, one file"], ARCHIVES["ten years"] * DAY_BARS, SEED, INSTRUMENT)
    for name, archive in archives.items():
        month = _alone(_month, name, archive, warm)
        if isinstance(month, Month):
            yield month


class Line(NamedTuple):
    """One panel of the plot. Its horizontal axis is logarithmic, and its vertical one starts at zero."""

    title: str
    points: Sequence[tuple[float, float]]
    labels: Sequence[tuple[str, str]]
    """For each point, the text on the horizontal axis and that above the point."""


WIDTH, HEIGHT, LEFT, TOP = 420, 240, 20, 40


def drawn(lines: Sequence[Line]) -> str:
    """Return an SVG document with the panels side by side."""
    parts = [_panel(line, LEFT + i * (WIDTH + LEFT)) for i, line in enumerate(lines)]
    width, height = LEFT + len(lines) * (WIDTH + LEFT), TOP + HEIGHT + 30
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif"'
        f' font-size="12"><rect width="100%" height="100%" fill="white"/>{"".join(parts)}</svg>\n'
    )


def _panel(line: Line, left: int) -> str:
    least, most, high = line.points[0][0], line.points[-1][0], max(y for _, y in line.points)

    def at(x: float, y: float) -> tuple[float, float]:
        across = math.log(x / least) / math.log(most / least)
        return left + 35 + across * (WIDTH - 70), TOP + HEIGHT - y / high * (HEIGHT - 30)

    places = [at(*point) for point in line.points]
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in places)
    marks = "".join(
        f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3.5" fill="#1f6f8b"/>'
        f'<text x="{x:.1f}" y="{TOP + HEIGHT + 16}" text-anchor="middle" fill="#555">{below}</text>'
        f'<text x="{x:.1f}" y="{y - 10:.1f}" text-anchor="middle">{above}</text>'
        for (x, y), (below, above) in zip(places, line.labels, strict=True)
    )
    return (
        f'<text x="{left}" y="{TOP - 13}" font-size="14" font-weight="bold">{line.title}</text>'
        f'<rect x="{left}" y="{TOP}" width="{WIDTH}" height="{HEIGHT}" fill="none" stroke="#ccc"/>'
        f'<polyline points="{path}" fill="none" stroke="#1f6f8b" stroke-width="1.5"/>{marks}'
    )


def _plot(found: Sequence[Cost], flat: Sequence[Month]) -> str:
    by_events = Line(
        "Processor time per event, by millions of events",
        [(cost.events, cost.event_ns) for cost in found],
        [(f"{cost.events / 1e6:.3g}", f"{cost.event_ns:,.0f} ns") for cost in found],
    )
    folders = [month for month in flat if month.archive in ARCHIVES]
    by_archive = Line(
        "Processor time for one month, by size of archive",
        [(ARCHIVES[month.archive], month.cost.cpu_s) for month in folders],
        [(month.archive, f"{month.cost.cpu_s:.2f} s") for month in folders],
    )
    return drawn([by_events, by_archive])


def _print(found: Sequence[Cost], flat: Sequence[Month]) -> None:
    table = Table(caption="trades, the whole replay: archive in, log and figures out")
    for name in ("events", "cpu s", "wall s", "ns an event, cpu", "peak MB", "with figures"):
        table.add_column(name, justify="right")
    for cost in found:
        ns = f"{cost.event_ns:,.0f}"
        memory = f"{cost.replay_mb:,}", f"{cost.figures_mb:,}"
        table.add_row(f"{cost.events:,}", f"{cost.cpu_s:.2f}", f"{cost.wall_s:.2f}", ns, *memory)
    OUT.print(table)
    table = Table(caption="one month of bars out of each archive; source: its rows alone")
    for name in ("archive", "files", "read", "row groups", "read", "source cpu s", "replay cpu s", "peak MB"):
        table.add_column(name, justify="left" if name == "archive" else "right")
    for month in flat:
        table.add_row(
            month.archive,
            f"{month.files:,}",
            f"{month.files_read:,}",
            f"{month.groups:,}",
            f"{month.groups_read:,}",
            f"{month.source_cpu_s:.3f}",
            f"{month.cost.cpu_s:.2f}",
            f"{month.cost.figures_mb:,}",
        )
    OUT.print(table)


def main(argv: Sequence[str] | None = None) -> None:
    """Measure, print both tables, and write the requested files."""
    parser = argparse.ArgumentParser(
        description="Measure how the cost of a replay grows with its events and its archive."
    )
    parser.add_argument("--full", action="store_true", help="go up to 100,000,000 events (takes 1 GB of disk)")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="write the tables to this file as SVG charts")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the figures to this JSON file")
    arguments = parser.parse_args(argv)
    with TemporaryDirectory(prefix="quorum-benchmark-") as folder:
        scratch, warm = Path(folder), Path(folder) / "warm.parquet"
        write_bars(warm, WARM_BARS, SEED, INSTRUMENT)
        flat = list(months(scratch, warm))
        found = list(costs(FULL_SIZES if arguments.full else SIZES, scratch, warm))
    _print(found, flat)
    if arguments.plot:
        arguments.plot.write_text(_plot(found, flat))
    if arguments.json:
        arguments.json.write_bytes(msgspec.json.format(msgspec.json.encode({"costs": found, "months": flat})) + b"\n")


if __name__ == "__main__":
    main()
