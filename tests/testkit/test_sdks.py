"""The venues' official Python SDKs trade at the test venue, and are refused with a wrong secret."""

import subprocess
from decimal import Decimal

import pytest

from quorum.testkit.venue.server import serve
from quorum.testkit.venue.simulation import DIALECTS, Simulation
from tests.support.architecture.tree import ROOT

PYTHON = ROOT / ".venv-sdks/bin/python"


@pytest.mark.nightly
@pytest.mark.skipif(not PYTHON.exists(), reason="the venues' SDKs are not installed; run `make sdks`")
@pytest.mark.parametrize("name", ["bybit", "okx", "hyperliquid", "alpaca"])
def test_an_sdk_cancels_buys_and_is_stopped_out(name: str) -> None:
    symbol = DIALECTS[name][1]
    venue = Simulation(
        name, {symbol: Decimal(500)}, {}, {}, fee_bps=Decimal(0), fee_in="quote", volatility_pct=0, seed=0
    )
    with serve(venue.answer) as url:
        arguments = name, url, venue.dialect.key, venue.dialect.secret, symbol
        subprocess.run([PYTHON, ROOT / "tests/support/testkit/sdks.py", *arguments], check=True, env={})
    assert [order.status for order in venue.engine.orders.values()] == ["canceled", "filled", "filled"]
    assert [(f.side, int(f.quantity), int(f.price)) for f in venue.engine.fills] == [("buy", 2, 500), ("sell", 2, 489)]
