"""A stand-in for Yahoo's server."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

yfinance, alpaca = (pytest.importorskip(name, reason="run `make crosscheck`") for name in ("yfinance", "alpaca.data"))
OPENS = [1_711_978_200 + 86_400 * n for n in range(5)]


def serve_yahoo(monkeypatch: pytest.MonkeyPatch, folder: Path, answer: object) -> None:
    yfinance.set_tz_cache_location(str(folder))
    response = Mock(text=json.dumps(answer), json=lambda: json.loads(json.dumps(answer)))
    for name in ("get", "cache_get"):
        monkeypatch.setattr(yfinance.data.YfData, name, Mock(return_value=response))
