"""Measure a sweep of risk settings over a year of one-minute bars: `python -m benchmarks.sweep`.

Prints its duration and that of a single replay of the same book and archive, and checks that both give the same result.
The market is the benchmarks' random walk; the book trades an EMA cross with stops, targets, breakers and fees.
"""

from __future__ import annotations

import argparse
import json
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.market import write_market
from benchmarks.quorum_ema import INSTRUMENT, archived
from quorum.replay.run import Run
from quorum.replay.settings import Settings, Sources
from quorum.replay.sweep import book_with, settings_of, sweep
from quorum.reports.measures.outcome import Outcome, Setting
from quorum.reports.pages.results import Summary

MINUTES = 365 * 24 * 60
SETTINGS, WORKERS = 1_000, 2
BOOK: dict[str, Any] = {
    "name": "sweep",
    "instruments": [{"id": INSTRUMENT, "lot_size": "0.001", "tick_size": "0.01"}],
    "cash": 1_000_000,
    "features": {"ema_fast": 400, "ema_slow": 1000},
    "strategy": {"mode": "advisory", "stop_atr": 30.0, "target_atr": 60.0},
    "risk": {"order_pct": 10.0, "max_position_pct": 100.0, "max_exposure_pct": 100.0},
    "breakers": {"max_drawdown_pct": 20.0, "max_daily_loss_pct": 5.0, "flash_move_pct": 5.0},
    "venue": {"taker_bps": 10.0, "slippage_bps": 1.0, "latency_ms": 100},
}


def settings(count: int) -> list[Setting]:
    """Return `count` combinations of order size, stop distance and maximum daily loss."""
    sizes = [round(1 + 0.5 * n, 1) for n in range(-(-count // 20))]
    stops, losses = [15.0, 20.0, 25.0, 30.0, 40.0], [0.5, 1.0, 2.0, 5.0]
    varied = {"risk.order_pct": sizes, "strategy.stop_atr": stops, "breakers.max_daily_loss_pct": losses}
    return settings_of(varied)[:count]


def alone(archive: Path, setting: Setting, out: Path) -> tuple[float, int, float]:
    """Replay one setting as `quorum replay --no-report` does; return the seconds, orders and final equity."""
    began = time.perf_counter()
    summary = Run(book_with(BOOK, setting), Settings(archive=archive, out=out, report=False)).run(lambda _: None)
    if not isinstance(summary, Summary):
        raise SystemExit("sweep: a run with a full log has no summary")
    return time.perf_counter() - began, int(summary.metrics["orders"] or 0), summary.end_equity


def measure(count: int = SETTINGS, bars: int = MINUTES, workers: int = WORKERS) -> dict[str, float]:
    """Sweep `count` settings and return the figures. Exits if the first outcome differs from a replay's."""
    with TemporaryDirectory(prefix="quorum-sweep-") as folder:
        market = Path(folder) / "market.parquet"
        write_market(market, bars, seed=1)
        archive, every = archived(market), settings(count)
        alone(archive, every[0], Path(folder) / "warm")
        single_s, orders, equity = alone(archive, every[0], Path(folder) / "single")
        began = time.perf_counter()
        running = sweep(BOOK, every, Sources(archive=archive), workers)
        outcomes: list[Outcome] = list(track(running, "settings", count, console=Console(stderr=True), transient=True))
        swept_s = time.perf_counter() - began
    if (outcomes[0].orders, outcomes[0].end_equity) != (orders, equity):
        raise SystemExit(f"sweep: {outcomes[0]} differs from a replay of the same book: {orders} orders, {equity}")
    return {
        "settings": count,
        "bars": bars,
        "workers": workers,
        "sweep_s": round(swept_s, 1),
        "bars_per_s": round(count * bars / swept_s),
        "one_replay_with_log_s": round(single_s, 3),
        "as_many_single_replays_s": round(single_s * count / workers, 1),
        "orders": sum(outcome.orders for outcome in outcomes),
        "failed": sum(bool(outcome.failure) for outcome in outcomes),
    }


def main() -> None:
    """Measure and print a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--settings", type=int, default=SETTINGS)
    parser.add_argument("--bars", type=int, default=MINUTES)
    parser.add_argument("--workers", type=int, default=WORKERS)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    figures = measure(arguments.settings, arguments.bars, arguments.workers)
    table = Table(show_header=False)
    for name, value in figures.items():
        table.add_row(name.replace("_", " "), f"{value:,}")
    Console(width=80).print(table)
    if arguments.json is not None:
        arguments.json.write_text(json.dumps(figures, indent=2), encoding="utf-8")


if __name__ == "__main__":
    main()
