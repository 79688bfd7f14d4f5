"""Removes the pauses of ccxt, which a local server does not need."""

import asyncio

import pytest
from ccxt.async_support import Exchange, binance, coinbase, kraken


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ccxt would wait for seconds between requests to these three, and 250 ms after closing."""
    for exchange in (binance, coinbase, kraken):
        monkeypatch.setattr(exchange, "throttle", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(Exchange, "timeout_on_exit", 0)
