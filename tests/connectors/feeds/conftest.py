"""Removes the pauses of ccxt, which a local server does not need."""

from __future__ import annotations

import asyncio

import pytest
from ccxt.async_support import Exchange


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ccxt would wait up to seconds between requests, and 250 ms after closing."""
    monkeypatch.setattr(Exchange, "throttle", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(Exchange, "timeout_on_exit", 0)
