"""A feed of a stand-in for Binance."""

from pathlib import Path

import pytest

from tests.support.connectors.feeds.servers import (
    Binance,
    Server,
    binance_messages,
    binance_ticks,
)
from tests.support.realdata import MISSING_DATA, REAL_DATA


def data(name: str) -> Path:
    path = REAL_DATA / name
    if not path.exists():
        pytest.skip(f"{MISSING_DATA}{name}, expected at {path}")
    return path


def binance(kind: str, stream: str, **settings: object) -> Server:
    event_type = "trades" if stream == "trade" else "quotes"
    if kind == "spot":
        items = binance_messages(data("api/recorded/binance_spot_btcusdt_20240808_messages.jsonl"), stream)
    else:
        items = binance_ticks(data("ticks/binance_usdm_btcusdt_20240808.raw.gz"), f"btcusdt@{stream}", 700)
    return Binance(items, kind, publish=(event_type,), **settings)  # type: ignore[arg-type]
