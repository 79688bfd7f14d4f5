"""Downloads through the real yfinance and alpaca-py. Only their HTTP requests are answered here."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from quorum.storage.rundir import RunDir
from tests.cli.commands import quorum, refusal
from tests.cli.markets import summary_of, write_book

yfinance, alpaca = (pytest.importorskip(name, reason="run `make crosscheck`") for name in ("yfinance", "alpaca.data"))
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning:yfinance")  # its own use of pandas
DAYS = [f"2024-04-0{n}" for n in range(1, 6)]
OPENS = [1_711_978_200 + 86_400 * n for n in range(5)]
TRADED = [100, 100, 96, 24, 24]
"""A dividend of 4, and then a split of 4 for 1."""


def download(folder: Path, source: str) -> tuple[str | Path, ...]:
    return (
        *f"data download ohlcv --exchange {source} --symbol ACME --since 2024-04-01 --into".split(),
        folder / "archive",
    )


def serve_yahoo(monkeypatch: pytest.MonkeyPatch, folder: Path, answer: object) -> None:
    yfinance.set_tz_cache_location(str(folder))
    response = Mock(text=json.dumps(answer), json=lambda: json.loads(json.dumps(answer)))
    for name in ("get", "cache_get"):
        monkeypatch.setattr(yfinance.data.YfData, name, lambda *_, **__: response)


@pytest.mark.parametrize(("quoted", "currency", "unit"), [("USD", "USD", 1), ("GBp", "GBP", 100)])
def test_yahoos_prices_become_those_that_were_traded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, quoted: str, currency: str, unit: int
) -> None:
    prices = [unit * each for each in (25.0, 25.0, 24.0, 24.0, 24.0)]
    result = {
        "meta": {
            "currency": quoted,
            "instrumentType": "EQUITY",
            "exchangeTimezoneName": "America/New_York",
            "validRanges": ["5d"],
        },
        "timestamp": OPENS,
        "events": {
            "dividends": {"a": {"amount": unit, "date": OPENS[2]}},
            "splits": {"b": {"date": OPENS[3], "numerator": 4, "denominator": 1, "splitRatio": "4:1"}},
        },
        "indicators": {"quote": [dict.fromkeys(("open", "high", "low", "close"), prices) | {"volume": [10**9] * 5}]},
    }
    serve_yahoo(monkeypatch, tmp_path, {"chart": {"result": [result], "error": None}})
    for days, until in ((3, ("--until", DAYS[3])), (5, ())):
        assert (done := quorum(*download(tmp_path, "yahoo"), *until)).code == 0, done
        summary = summary_of(write_book(tmp_path, [name := f"ACME/{currency}@yahoo"], currency=currency))
        assert RunDir(tmp_path / "run").prices()[name][1].tolist() == TRADED[:days]
        assert (summary["end_equity"], summary["corporate_actions"]["dividends_received"]) == (100_000, 4000)


def test_an_unknown_symbol_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    serve_yahoo(monkeypatch, tmp_path, {"chart": {"result": None, "error": {"code": "Not Found", "description": "No"}}})
    assert "ACME was not downloaded" in refusal(*download(tmp_path, "yahoo"))


def test_alpaca_also_tells_a_delisting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bars = [
        dict.fromkeys("ohlc", price) | {"t": f"{day}T04:00:00Z", "v": 10**9}
        for day, price in zip(DAYS, TRADED, strict=True)
    ]
    actions = {
        "cash_dividends": [{"symbol": "ACME", "ex_date": DAYS[2], "process_date": "2024-04-20", "rate": 4}],
        "forward_splits": [{"symbol": "ACME", "ex_date": DAYS[3], "new_rate": 4, "old_rate": 1}],
        "spin_offs": [{"source_symbol": "ACME", "ex_date": DAYS[1]}],
        "stock_mergers": [{"acquirer_symbol": "ACME", "acquiree_symbol": "ELSE", "effective_date": DAYS[4]}],
        "cash_mergers": [{"acquiree_symbol": "ACME", "effective_date": "2024-04-08", "rate": 30}],
    }

    def answer(_: object, __: str, url: str, **sent: Any) -> Mock:
        is_bars = url.endswith("/v2/stocks/bars") and sent["params"]["adjustment"] == "raw"
        return Mock(json=lambda: {"bars": {"ACME": bars}} if is_bars else {"corporate_actions": actions})

    monkeypatch.setattr("requests.Session.request", answer)
    monkeypatch.delenv("APCA_API_KEY_ID", raising=False)
    assert "set APCA_API_KEY_ID" in refusal(*download(tmp_path, "alpaca"))
    monkeypatch.setenv("APCA_API_KEY_ID", "id")
    monkeypatch.setenv("APCA_API_SECRET_KEY", "secret")
    assert "spin off of 2024-04-02 is left out" in quorum(*download(tmp_path, "alpaca")).err
    assert summary_of(write_book(tmp_path, ["ACME/USD@alpaca"]))["end_equity"] == 4000 + 4000 * 30
