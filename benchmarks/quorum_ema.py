"""Replay the EMA-cross book in Quorum end to end: archive, merge, agents, risk, simulated exchange and log.

It takes the same arguments and writes the same report as the peers. `--guarded` adds stops, targets, circuit breakers,
slippage and latency to the book, `--models` offline models that are asked every 15 minutes. Run it from the
repository's root: `python -m benchmarks.quorum_ema`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from decimal import Decimal
from importlib.metadata import version
from itertools import islice
from multiprocessing import get_context
from operator import add
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import pyarrow.parquet as pq

from benchmarks.peers.peer import (
    COLUMNS,
    QUANTITY,
    STARTING_CASH,
    TAKER_FEE,
    Lap,
    Stopwatch,
    Workload,
    checked_workload,
    peak_rss_mb,
    workload_parser,
    write_report,
)
from quorum.agents.desk import Desk
from quorum.agents.frame import Frame
from quorum.agents.series.evaluate import NO_CODE, Runtime
from quorum.collector import gc_paused
from quorum.connectors.archive.folders import ROW_GROUP_ROWS, SCHEMAS
from quorum.connectors.voters import VOTERS, offline_voters
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.synthetic.walk import Bars, bars_table
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import decode_own, encode
from quorum.schemas.events.execution import OrderFilled
from quorum.storage.archive.sources import open_archive
from quorum.storage.log import JOURNAL, DecisionLog, FileLog
from quorum.storage.rundir import BOOK

INSTRUMENT = "BTC/USDT@sim"
WARM_UP_FRAMES = 2
"""Number of frames replayed before the measurement, to load numba's kernels."""
SCALAR_ROWS = 30_000
"""Number of rows replayed again event by event, which must produce the same log."""
UNLIMITED_PCT = 1e6


GUARDS: dict[str, dict[str, Any]] = {
    "strategy": {"stop_atr": 60.0, "target_atr": 120.0},
    "breakers": {
        "max_drawdown_pct": 90.0,
        "max_daily_loss_pct": 50.0,
        "flash_move_pct": 20.0,
        "max_losing_streak": 1_000,
        "max_failed_votes": 1_000_000,
    },
    "venue": {"slippage_bps": 1.0, "latency_ms": 100},
}
"""All guards are active on every bar, but the breakers' limits are too wide to trip and stop trading."""


def ema_book(fast: int, slow: int, models: Sequence[str] = (), *, guarded: bool = False) -> Book:
    """Return the book of benchmarks/README.md. In its advisory mode, each of `models` may veto an entry.

    Unless `guarded`, the book has no effective limits, and the venue has no latency, slippage or volume limit: orders
    fill at the next bar's open.
    """
    asked: dict[str, Any] = {
        "models": {name: {"kind": name} for name in models},
        "analysts": {"models": list(models), "every_min": 15},
        "consensus": {"agree": 1},
    }
    data: dict[str, Any] = {
        "name": "ema-cross",
        "instruments": [{"id": INSTRUMENT, "lot_size": "0.001", "tick_size": "0.01", "min_notional": "0"}],
        "cash": str(STARTING_CASH),
        "features": {"ema_fast": fast, "ema_slow": slow},
        "strategy": {"mode": "advisory"},
        "risk": {
            "order_quantity": str(QUANTITY),
            "max_position_pct": UNLIMITED_PCT,
            "max_exposure_pct": UNLIMITED_PCT,
        },
        "venue": {"taker_bps": TAKER_FEE * 1e4, "slippage_bps": 0.0, "latency_ms": 0, "max_volume_pct": None},
        **(asked if models else {}),
    }
    for section, settings in GUARDS.items() if guarded else ():
        data[section] = data.get(section, {}) | settings
    return parse_book(data)


def archived(bars: Path) -> Path:
    """Convert a market to an archive file beside it, unless a current one exists, and return its path."""
    path = bars.with_suffix(".archive.parquet")
    if path.exists() and path.stat().st_mtime >= bars.stat().st_mtime:
        return path
    part = path.with_suffix(".part")
    times = dict.fromkeys(("number", "occurred_at", "observed_at"), "DELTA_BINARY_PACKED")
    with (
        pq.ParquetFile(bars) as source,
        pq.ParquetWriter(
            part, SCHEMAS["bars"], compression="zstd", use_dictionary=["key", "interval_ns"], column_encoding=times
        ) as archive,
    ):
        for batch in source.iter_batches(ROW_GROUP_ROWS):
            bars_read = Bars(*(column.to_numpy() for column in batch.select(COLUMNS).columns))
            archive.write_table(bars_table(bars_read, INSTRUMENT))
    part.replace(path)
    return path


class Replay(NamedTuple):
    """Result of one run, with the time from the first frame to the log's digest."""

    time: Lap
    bars: int
    orders: int
    equity: Decimal
    log_events: int
    """Number of log lines: all derived events, and inputs other than market data."""
    log_sha256: str


def replayed(
    book: Book,
    frames: Iterable[Frame],
    out: Path,
    recorded: RecordedVerdicts,
    *,
    log_type: type[FileLog] = FileLog,
    runtime: Runtime = NO_CODE,
) -> Replay:
    """Replay frames through the whole pipeline, and write a full or reduced log below `out`."""
    watch = Stopwatch()
    log = log_type(out)
    (out / BOOK).write_bytes(encode(book))
    gateway = ReplayGateway(book, recorded, offline_voters(book))
    engine = Engine(Desk(book, runtime), SimulatedExchange(book), gateway, log)
    with gc_paused():  # as in every replay
        for _ in engine.run(frames):
            pass
        log_sha256 = log.close()
    time = watch.lap()
    log_events, orders = _counted(log.root)
    return Replay(time, engine.rows, orders, engine.desk.view.equity(), log_events, log_sha256)


def _counted(log: Path) -> tuple[int, int]:
    """Return the numbers of log events and of orders; each order has exactly one fill at this venue."""
    fill = b'{"type":"%b"' % OrderFilled.__name__.encode()
    events = fills = 0
    for path in log.glob("*.jsonl"):
        with path.open("rb") as lines:
            for line in lines:
                events += 1
                fills += line.startswith(fill)
    return events, fills


def _measure(workload: Workload, book: Book, out: Path) -> None:
    with ProcessPoolExecutor(1, get_context("spawn")) as other_process:  # keeps its memory out of the measurement
        path = other_process.submit(archived, workload.bars).result()
    nothing = RecordedVerdicts()
    replayed(book, islice(open_archive(path, book).frames(), WARM_UP_FRAMES), out / "warm-up", nothing)
    loaded = replayed(book, open_archive(path, book).frames(), out / "loaded", nothing)
    peak = peak_rss_mb()
    watch = Stopwatch()
    frames = list(open_archive(path, book).frames())
    load = watch.lap()
    first = replayed(book, frames, out / "whole", nothing)
    again = {"loaded": loaded}
    decisions: dict[str, Replay] = {}
    if book.models:
        watch.lap()
        recorded, reading = RecordedVerdicts.load(out / "whole"), watch.lap()
        run = again["recorded"] = replayed(book, frames, out / "recorded", recorded)
        again["reading"] = run._replace(time=Lap(*map(add, run.time, reading)))
        decisions["decisions"] = replayed(book, frames, out / "decisions", recorded, log_type=DecisionLog)
        again["log"] = _logged_again(first, out / "whole" / "log", out / "log-alone")
    if any(other.log_sha256 != first.log_sha256 for other in again.values()):
        raise RuntimeError(f"a second run produced a different log: {first}, {again}")
    if any((other.orders, other.equity) != (first.orders, first.equity) for other in decisions.values()):
        raise RuntimeError(f"a run with a log of decisions traded differently: {first}, {decisions}")
    _check_scalar(book, frames[0], out)
    again |= decisions
    more = {f"run_{name}_cpu_s": round(other.time.cpu_s, 3) for name, other in again.items()}
    more |= {f"run_{name}_s": round(other.time.wall_s, 3) for name, other in again.items()}
    write_report(
        workload.out_json,
        engine="Quorum",
        version=version("quorum-trading"),
        fills_at="open of the next bar",
        bars=first.bars,
        orders=first.orders,
        load=load,
        run=first.time,
        final_equity=float(first.equity),
        peak_rss_mb=peak,
        log_events=first.log_events,
        log_sha256=first.log_sha256,
        **more,
    )


def _logged_again(run: Replay, source: Path, out: Path) -> Replay:
    """Write a run's finished events to another log, and time only that. No engine with this log could be faster."""
    log, wall_s, cpu_s = FileLog(out), 0.0, 0.0
    with gc_paused():
        for topic in log.topics:
            write = log.journal if topic == JOURNAL else log.derived
            with (source / f"{topic}.jsonl").open("rb") as file:
                events = list(map(decode_own, file))
            watch = Stopwatch()
            for event in events:
                write(event)
            digest = log.close() if topic == log.topics[-1] else ""
            lap = watch.lap()
            wall_s, cpu_s = wall_s + lap.wall_s, cpu_s + lap.cpu_s
    return run._replace(time=Lap(wall_s=wall_s, cpu_s=cpu_s), log_sha256=digest)


def _check_scalar(book: Book, frame: Frame, out: Path) -> None:
    """Replay the first rows in spans and one by one. Raises RuntimeError if orders, equity or any event differ."""
    rows = min(len(frame), SCALAR_ROWS)
    spans = replayed(book, [frame.cut(0, rows)], out / "spans", RecordedVerdicts())
    scalar = replayed(book, (frame.cut(row, row + 1) for row in range(rows)), out / "scalar", RecordedVerdicts())
    if (scalar.log_sha256, scalar.orders, scalar.equity) != (spans.log_sha256, spans.orders, spans.equity):
        raise RuntimeError(f"processing row by row gives a different result: {spans}, {scalar}")


def _main() -> None:
    parser = workload_parser("Quorum")
    parser.add_argument(
        "--models", nargs="*", default=[], choices=sorted(VOTERS), help="offline models to ask every 15 minutes"
    )
    parser.add_argument("--guarded", action="store_true", help="add stops, targets, breakers, slippage and latency")
    arguments = parser.parse_args()
    workload = checked_workload(parser, arguments)
    book = ema_book(workload.fast, workload.slow, arguments.models, guarded=arguments.guarded)
    with TemporaryDirectory(prefix="quorum-benchmark-") as out:
        _measure(workload, book, Path(out))


if __name__ == "__main__":
    _main()
