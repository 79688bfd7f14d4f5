"""Replay BTC/USD in 2018 with each way to manage a position, and audit each run. The settings are not tuned.

python -m benchmarks.exits
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.progress import track
from rich.table import Table

import quorum
from benchmarks.realdata import BARS
from tests.cli import commands

NAME = "BTC/USD@bitfinex"
BOOK = {
    "name": "exits",
    "instruments": [{"id": NAME, "lot_size": "0.0001"}],
    "features": {"bar_s": 3600, "ema_fast": 12, "ema_slow": 48},
    "strategy": {"stop_atr": 4},
    "risk": {"order_pct": 20, "max_position_pct": 50},
}
WAYS: dict[str, dict[str, Any]] = {
    "trail at 4 ATRs": {"trail_atr": 4},
    "break even at 2 ATRs": {"break_even_atr": 2},
    "at most 2 days": {"max_hold_min": 2880},
    "half at 4 ATRs": {"take_profits": [{"at_atr": 4, "close_pct": 50}]},
    "add every 2 ATRs": {"add_every_atr": 2},
}


def succeeds(*words: str | Path) -> None:
    """Run a command, and show its output only if it fails."""
    result = commands.quorum(*words)
    if result.code:
        raise SystemExit(result.out + result.err)


def main() -> None:
    """Print one line per run."""
    together = {name: value for way in WAYS.values() for name, value in way.items()}
    table = Table("exits", "return %", "drawdown %", "round trips", "orders")
    with tempfile.TemporaryDirectory() as folder:
        archive, out, bars = Path(folder, "archive"), Path(folder, "run"), BARS / "bitfinex_btcusd_1m_2018.parquet"
        succeeds("import", "bars", bars, "--instrument", NAME, "--into", archive)
        for name, exits in track({"none": {}, **WAYS, "all five": together}.items(), "replaying"):
            done = quorum.replay(BOOK, archive=archive, out=out, exits=exits)
            succeeds("audit", out)
            figures = (f"{done.metrics[metric]:.1f}" for metric in ("total_return_pct", "max_drawdown_pct"))
            table.add_row(name, *figures, f"{len(done.trades):,}", f"{len(done.orders):,}")
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
