"""A matrix of backtests that takes a while."""

from pathlib import Path
from typing import Any

import orjson

from quorum.replay.synthetic.random_bars import write_bars
from quorum.runs.study import BACKTESTS
from tests.support.pinned import pinned

INSTRUMENT = "BTC/USDT@sim"
BOOK: dict[str, Any] = {
    "name": "sweep",
    "instruments": [{"id": INSTRUMENT, "lot_size": "0.001", "tick_size": "0.01"}],
    "cash": 1_000_000,
    "features": {"ema_fast": 400, "ema_slow": 1000},
    "strategy": {"mode": "advisory", "stop_atr": 30.0, "take_profit_atr": 60.0},
    "risk": {"order_pct": 10.0, "max_position_pct": 100.0, "max_exposure_pct": 100.0},
    "breakers": {"max_drawdown_pct": 20.0, "max_daily_loss_pct": 5.0, "flash_move_pct": 5.0},
    "venue": {"taker_bps": 10.0, "slippage_bps": 1.0, "latency_ms": 100},
}
STOPS = (15, 20, 25, 30, 40)
UNDER_WAY_BYTES = 150_000
"""Size of the store's write-ahead log after about ten rows."""


def write_matrix(folder: Path, backtests: int, days: int) -> Path:
    """Write a market, a book and a matrix, and return the matrix's path."""
    write_bars(folder / "market.parquet", days * 24 * 60, seed=1, key=INSTRUMENT)
    (folder / "book.yaml").write_bytes(orjson.dumps(pinned(BOOK) | {"archive": str(folder / "market.parquet")}))
    sizes = [1 + n / 10 for n in range(backtests // len(STOPS))]
    matrix = {"books": ["book.yaml"], "parameters": {"risk.order_pct": sizes, "strategy.stop_atr": STOPS}}
    (folder / "matrix.yaml").write_bytes(orjson.dumps(matrix))
    return folder / "matrix.yaml"


def is_under_way(out: Path) -> bool:
    """Return whether a running experiment has stored some rows. The store itself is locked."""
    log = out / f"{BACKTESTS}-wal"
    return log.exists() and log.stat().st_size > UNDER_WAY_BYTES
