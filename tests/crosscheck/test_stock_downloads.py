"""Downloads through the real yfinance and alpaca-py. Only their HTTP requests are answered here."""

import csv
import json
import re
import zipfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from quorum.connectors.keys import ALPACA_KEYS
from quorum.importers.downloads.stocks import Stock, fetch_stock
from quorum.runs.rundir import RunDir
from tests.support.cli.commands import quorum, refusal
from tests.support.cli.markets import summary_of, write_book
from tests.support.clones import recorded
from tests.support.crosscheck.yahoo import OPENS, serve_yahoo

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning:yfinance")  # its own use of pandas
DAYS = [f"2024-04-0{n}" for n in range(1, 6)]
TRADED = [100, 100, 96, 24, 24]
"""A dividend of 4, and then a split of 4 for 1."""


def download(folder: Path, source: str) -> tuple[str | Path, ...]:
    return (
        *f"data download ohlcv --exchange {source} --symbol ACME --since 2024-04-01 --into".split(),
        folder / "archive",
    )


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


@pytest.mark.parametrize(
    ("dividend", "split", "paid"),
    [
        ({"amount": 1}, 0, "1"),
        ({"amount": 100}, 0, None),
        ({"amount": 1, "currency": "HKD"}, 0, None),
        ({"amount": 1, "currency": "USD"}, 0, "1"),
        ({"amount": 5}, 5, "1"),
        ({"amount": 1}, 5, "1"),
    ],
)
def test_yahoos_faulty_dividends_are_not_paid_as_stated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dividend: dict[str, Any], split: int, paid: str | None
) -> None:
    quote = {name: [200.0] * 2 + [199.0] * 3 for name in ("open", "high", "low", "close", "volume")}
    result = {
        "meta": {"currency": "USD", "instrumentType": "EQUITY", "exchangeTimezoneName": "UTC", "validRanges": ["max"]},
        "timestamp": OPENS,
        "events": {
            "dividends": {"a": dividend | {"date": OPENS[2]}},
            "splits": {"b": {"date": OPENS[2], "numerator": split, "denominator": 1}} if split else {},
        },
        "indicators": {"quote": [quote], "adjclose": [{"adjclose": [199.0] * 5}]},
    }
    serve_yahoo(monkeypatch, tmp_path, {"chart": {"result": [result], "error": None}})
    assert fetch_stock("yahoo", "ACME", *YEARS, NO_ARCHIVE).actions[0][::2] == (DAYS[2], paid)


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


# Answers that others have recorded

NO_ARCHIVE = Path(__file__).with_name("no-archive")
YEARS = datetime(2019, 1, 1, tzinfo=UTC), datetime(2025, 1, 1, tzinfo=UTC)


@pytest.fixture
def yahoo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Stock]:
    def fetched(name: str) -> Stock:
        response = json.loads(recorded("gadicc/node-yahoo-finance2", f"tests/fixtures/http/{name}.json"))["response"]
        answer = response.get("bodyJson") or json.loads(response["body"])
        serve_yahoo(monkeypatch, tmp_path, answer)
        return fetch_stock("yahoo", answer["chart"]["result"][0]["meta"]["symbol"], *YEARS, NO_ARCHIVE)

    return fetched


def test_yahoos_answer_for_apple_agrees_with_lean(
    yahoo: Callable[[str], Stock], shared_data: Callable[[str], Path]
) -> None:
    stock = yahoo("chart-AAPL-2020-08-31-to-2020-11-07")
    rows = csv.reader(zipfile.Path(shared_data("lean/equity/usa/daily/aapl.zip"), "aapl.csv").read_text().splitlines())
    closes = {row[0][:8]: float(row[4]) / 1e4 for row in rows if "20200831" < row[0] < "20201107"}
    assert {row[0].replace("-", ""): float(row[4]) for row in stock.bars} == pytest.approx(closes, abs=0.005)
    assert stock.actions == [("2020-11-06", "dividend", "0.205"), ("2020-08-31", "split", 4)]


def test_yahoos_answer_for_nvidia_shows_its_split_again(yahoo: Callable[[str], Stock]) -> None:
    """It closed at 751.19 and then at 186.12. The answer ends before a later split, so only their ratio counts."""
    closes = {
        row[0]: float(row[4]) for row in yahoo("historical-via-chart-NVDA-split-2021-02-01-to-2022-01-31.csv").bars
    }
    assert closes["2021-07-19"] / closes["2021-07-20"] == pytest.approx(751.19 / 186.12)


def test_yahoos_answer_for_london_is_in_pence(yahoo: Callable[[str], Stock]) -> None:
    stock = yahoo("chart-OCDO.L-2020-01-01-to-2020-01-03")
    assert (stock.currency, stock.bars[-1][0], round(float(stock.bars[-1][4]))) == ("GBP", "2020-01-02", 13)


@pytest.mark.parametrize(
    ("symbol", "actions"),
    [
        ("MNTS", [("2023-08-24", "split", "1:50")]),
        ("SRE", [("2023-08-22", "split", "2:1")]),
        ("ZMTBY", [("2024-08-07", "dividend", 0.086928)]),  # on the second page
        ("GLOP", [("2023-07-17", "delisting", 5.37)]),
        ("MLVF", [("2023-07-18", "delisting", "")]),
        ("EXR", []),  # the buyer
        ("ATNXQ", [("2023-10-11", "delisting", 0)]),
        ("MSBC", [("2023-05-19", "stock dividend", None)]),
        ("BSAQ", [("2023-08-15", "name change", None)]),
    ],
)
def test_the_answers_in_alpacas_own_tests(monkeypatch: pytest.MonkeyPatch, symbol: str, actions: list[Any]) -> None:
    (bars, *_), (first, second, *_) = (
        re.findall(r'(?s)text="""(.*?)"""', recorded("alpacahq/alpaca-py", f"tests/data/test_{name}.py"))
        for name in ("historical_stock_data", "corporate_actions")
    )
    pages = [
        json.loads(bars.replace("AAPL", symbol)) | {"next_page_token": None},
        json.loads(first),
        json.loads(second),
    ]
    for rows in (each for page in pages[1:] for each in page["corporate_actions"].values()):
        rows[:] = [row for row in rows if symbol in row.values()]  # as the server selects them
    monkeypatch.setattr("requests.Session.request", Mock(side_effect=[Mock(json=page.copy) for page in pages]))
    for name in ALPACA_KEYS:
        monkeypatch.setenv(name, "key")
    stock = fetch_stock("alpaca", symbol, *YEARS, NO_ARCHIVE)
    assert (stock.bars[0], stock.actions) == (("2022-02-01", 174, 174.84, 172.31, 174.61, 85_998_033), actions)
