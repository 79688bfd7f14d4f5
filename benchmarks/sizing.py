"""Measures whether each sizing method keeps its promise, on hourly bars of BTC in 2018 (docs/risk.md)."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import duckdb
import numpy as np

import quorum
from benchmarks.realdata import REAL_DATA
from quorum.cli.main import app

METHODS: dict[str, dict[str, Any]] = {
    "fixed_fraction": {"order_pct": 10},
    "volatility": {"order_pct": 100, "target_volatility_pct": 10},
    "risk_per_trade": {"order_pct": 100, "risk_per_trade_pct": 0.5},
    "kelly": {"order_pct": 10},
}
BOOK: dict[str, Any] = {
    "name": "sizing",
    "instruments": [{"id": "BTC/USD@bitfinex", "lot_size": "0.0001", "tick_size": "0.1"}],
    "features": {"bar_s": 3600},
    "strategy": {"stop_atr": 3},
    "risk": {"max_position_pct": 100},
    "venue": {"max_volume_pct": None},
}
HOURLY = """
select date_trunc('hour', ts at time zone 'UTC') as ts, arg_min(open, ts) as open, max(high) as high, min(low) as low,
    arg_max(close, ts) as close, sum(volume) as volume
from read_parquet(?) group by 1 order by 1
"""


def stop_losses(run: quorum.Run) -> list[float]:
    """Return the loss of each trade that its stop closed, in percent of the equity before it."""
    equity, losses = float(run.book.cash), []
    for trade in run.trades.to_arrow().to_pylist():
        if "stop" in (trade["exit_reason"] or ""):
            losses.append(-100 * trade["net_pnl"] / equity)
        equity += trade["net_pnl"] or 0.0
    return losses


def main() -> None:
    """Measure and print a table."""
    minutes = REAL_DATA / "bars" / "bitfinex_btcusd_1m_2018.parquet"
    if not minutes.exists():
        raise SystemExit(f"sizing: {minutes} is missing")
    with TemporaryDirectory(prefix="quorum-sizing-") as folder:
        bars, archive = f"{folder}/bars.csv", f"{folder}/archive"
        duckdb.execute(f"copy ({HOURLY}) to '{bars}'", [str(minutes)])
        app(["import", "bars", bars, "--instrument", "BTC/USD@bitfinex", "--into", archive], standalone_mode=False)
        print("| method | return | volatility | drawdown | stops | median loss at a stop | worst |")
        for method, risk in METHODS.items():
            out = Path(folder) / method
            run = quorum.replay(BOOK, archive=archive, out=out, report=False, risk=risk | {"sizing": method})
            figures = (
                f"{run.metrics[name]:.1f} %" for name in ("total_return_pct", "volatility_pct", "max_drawdown_pct")
            )
            losses = stop_losses(run)
            print(
                f"| `{method}`",
                *figures,
                len(losses),
                f"{np.median(losses):.2f} %",
                f"{max(losses):.2f} % |",
                sep=" | ",
            )


if __name__ == "__main__":
    main()
