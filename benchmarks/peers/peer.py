"""Code that all peer programs share: arguments, the book's settings, and the report.

Each peer runs in a fresh process, so that its peak memory can be measured. Loading the bars and running the engine are
timed separately.
"""

import argparse
import json
import time
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

STARTING_CASH = 100_000_000  # no order of these benchmarks comes near it
TAKER_FEE = 0.001  # of the notional: 10 bps
QUANTITY = 1.0  # long or short; every flip after the first takes two orders, one that closes and one that opens
RSI_PERIOD, RSI_BUY, RSI_LEAVE = 14, 30.0, 55.0  # as in the rule `rsi_reversion`
COLUMNS = ["ts_ns", "open", "high", "low", "close", "volume"]
BYTES_PER_MB = 1_000_000


class Workload(NamedTuple):
    """The parameters of one run."""

    bars: Path
    """Parquet in time order: `ts_ns` (int64, close of the bar, UTC), `open`, `high`, `low`, `close`, `volume`."""
    fast: int
    """The periods of the two averages, in bars; `fast` is the shorter."""
    slow: int
    out_json: Path


def rsi_workload(engine: str) -> tuple[Path, Path]:
    """Read the input and output paths from the command line of a program that trades the RSI rule."""
    parser = argparse.ArgumentParser(description=f"Run the RSI rule through {engine} and report its speed.")
    parser.add_argument("bars", type=Path, help="one-minute bars, Parquet")
    parser.add_argument("out_json", type=Path, help="JSON file for the report")
    arguments = parser.parse_args()
    return arguments.bars, arguments.out_json


class Lap(NamedTuple):
    """How long some work took, in wall time and in CPU time of all threads."""

    wall_s: float
    cpu_s: float


class Stopwatch:
    """Measures consecutive laps. The first starts when the object is created."""

    def __init__(self) -> None:
        self._wall_s = time.perf_counter()
        self._cpu_s = time.process_time()

    def lap(self) -> Lap:
        """Return the time since the previous lap, and start the next."""
        wall_s, cpu_s = time.perf_counter(), time.process_time()
        lap = Lap(wall_s - self._wall_s, cpu_s - self._cpu_s)
        self._wall_s, self._cpu_s = wall_s, cpu_s
        return lap


def parse_workload(engine: str) -> Workload:
    """Read the workload from the command line. If it is invalid, print one sentence and exit with status 2."""
    parser = workload_parser(engine)
    return checked_workload(parser, parser.parse_args())


def workload_parser(engine: str) -> argparse.ArgumentParser:
    """Build the parser of the arguments that every program takes."""
    parser = argparse.ArgumentParser(description=f"Run the EMA-cross book through {engine} and report its speed.")
    parser.add_argument("--bars", type=Path, required=True, metavar="FILE", help="one-minute bars, Parquet")
    parser.add_argument("--fast", type=int, required=True, metavar="N", help="period of the fast average, bars")
    parser.add_argument("--slow", type=int, required=True, metavar="N", help="period of the slow average, bars")
    parser.add_argument("--out-json", type=Path, required=True, metavar="FILE", help="JSON file for the report")
    return parser


def checked_workload(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> Workload:
    """Build the workload from parsed arguments, or exit as `parse_workload` does."""
    if not 0 < arguments.fast < arguments.slow:
        parser.error(f"--fast must be between 1 and --slow, not {arguments.fast} with --slow {arguments.slow}")
    if not arguments.bars.is_file():
        parser.error(f"--bars: no file at {arguments.bars}; write one with `python -m benchmarks.market`")
    try:
        metadata = pq.read_metadata(arguments.bars)
    except pa.ArrowInvalid:
        parser.error(f"--bars: {arguments.bars} is not a Parquet file; write one with `python -m benchmarks.market`")
    if metadata.schema.names != COLUMNS or metadata.num_rows == 0:
        parser.error(f"--bars: {arguments.bars} must have at least one row with the columns {', '.join(COLUMNS)}")
    return Workload(arguments.bars, arguments.fast, arguments.slow, arguments.out_json)


def read_bars(path: Path) -> pa.Table:
    """Read the whole file into memory."""
    return pq.read_table(path)


def write_report(
    out_json: Path,
    *,
    engine: str,
    version: str,
    fills_at: str,
    bars: int,
    orders: int,
    load: Lap,
    run: Lap,
    final_equity: float,
    peak_rss_mb: int,
    **more: object,
) -> None:
    """Write the report of one run as a JSON object and print it; benchmarks/README.md describes each field.

    `more` contains fields that only some programs report; they come last.
    """
    report = {
        "engine": engine,
        "version": version,
        "fills_at": fills_at,
        "bars": bars,
        "orders": orders,
        "load_s": round(load.wall_s, 3),
        "run_s": round(run.wall_s, 3),
        "run_cpu_s": round(run.cpu_s, 3),
        "bars_per_s": round(bars / run.wall_s),
        "bars_per_cpu_s": round(bars / run.cpu_s),
        "final_equity": round(final_equity, 2),
        "peak_rss_mb": peak_rss_mb,
        **more,
    }
    text = json.dumps(report, indent=2)
    out_json.write_text(text + "\n")
    print(text)


def seed_averages(closes: list[float], *averages: Any) -> bool:  # noqa: ANN401 - NautilusTrader's, of two versions
    """Start each EMA from the mean of its first closes, as TA-Lib does. Return whether all have started."""
    for average in averages:
        if average.period == len(closes):
            average.reset()
            for _ in closes:
                average.update_raw(sum(closes) / len(closes))
    return all(average.period <= len(closes) for average in averages)


def peak_rss_mb() -> int:
    """Read the process's high-water mark of resident memory, in 10^6 bytes, from Linux's /proc.

    `getrusage` would be wrong here: its `ru_maxrss` is inherited from the parent process.
    """
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return round(int(line.split()[1]) * 1024 / BYTES_PER_MB)
    raise RuntimeError("/proc/self/status has no VmHWM line; run the benchmark on Linux")
