"""`quorum data download`: its report, interruption and resumption, and its errors."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorum.books.definitions import definitions_in
from quorum.connectors.feeds.ccxt_exchange import TRAITS
from quorum.importers.downloads import exchange_history
from quorum.schemas.base import NS_PER_MS
from tests.support.cli.commands import CommandResult, quorum, refusal
from tests.support.importers.downloads.exchanges import Market, serving
from tests.support.importers.downloads.fetching import DAY_MS, START_MS, candles, listing, unthrottled
from tests.support.importers.files.files import rows

DAY = ("--since", "2024-01-15", "--until", "2024-01-16")
Served = tuple[Market, Path]


@pytest.fixture
def served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Served]:
    """Serve two days of one-minute candles as a fake Binance that the command reaches by its usual name."""
    market = Market(candles=candles(2 * 1440, 100, 101))
    with serving("binance", market) as urls:
        connect = exchange_history.connect
        monkeypatch.setattr(
            exchange_history, "connect", lambda name: unthrottled(name, urls) if name == "binance" else connect(name)
        )
        monkeypatch.setattr("tests.support.importers.downloads.fetching.connect", connect)
        yield market, tmp_path / "archive"


def backfill(into: Path, *options: str, what: str = "ohlcv", symbol: str = "BTC/USDT") -> CommandResult:
    return quorum(
        "data", "download", what, "--exchange", "binance", "--symbol", symbol, "--into", into, *(options or DAY)
    )


def test_backfill_of_a_day_reports_new_rows_and_gaps(served: Served) -> None:
    market, into = served
    result = backfill(into)
    assert (result.code, result.err) == (0, "")
    output = " ".join(result.out.split())
    assert "requested 2024-01-15T00:00:00Z to 2024-01-16T00:00:00Z" in output
    assert "binance has nothing before 2024-01-15T00:01:00Z" in output
    assert "1,437 new, in 1 files" in output
    assert "2 bars of 60 s missing in 1 gaps; longest 2, after 2024-01-15T01:40:00Z" in output
    assert {row["key"] for row in rows(into, "bars")} == {"BTC/USDT@binance"}
    again = backfill(into, "--since", "2024-01-15T01:00", "--until", "2024-01-15T06:00")
    assert "nothing new to fetch" in again.out
    assert market.asked["/klines"] == 4  # the gap is requested twice


def test_a_download_defines_its_instrument_by_the_exchanges_market(served: Served) -> None:
    _, into = served
    assert backfill(into, *DAY, "--define", "min_notional=7").code == 0
    facts = definitions_in(str(into))["BTC/USDT@binance"].facts
    assert [(facts[name].value, facts[name].origin) for name in ("kind", "lot_size", "min_notional")] == [
        ("crypto", "source"),
        ("0.00001", "source"),
        ("7", "stated"),
    ]


@pytest.mark.slow
def test_an_interrupted_backfill_resumes_without_loss(served: Served) -> None:
    market, into = served
    market.candles = candles(40 * 1440, 100, 101)
    long = ("--since", "2024-01-16", "--until", "2024-02-20")
    number = 45

    def interrupt(asked: int) -> None:
        if asked == number:
            os.kill(os.getpid(), signal.SIGINT)

    market.fault = interrupt
    result = backfill(into, *long)
    assert result.code == 130
    assert result.err == f"quorum: interrupted; finished periods are in {into}; repeat the command to resume\n"
    assert not list(into.rglob("*.part"))
    market.fault = lambda _: None
    assert backfill(into, *long).code == 0
    uninterrupted = into.with_name("whole")
    assert backfill(uninterrupted, *long).code == 0
    assert listing(into) == listing(uninterrupted)
    assert len(rows(into, "bars")) == 35 * 1440


def test_backfill_never_requests_future_data(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    _, into = served
    monkeypatch.setattr("quorum.cli.data.download.time.time_ns", lambda: (START_MS + DAY_MS + 100_000) * NS_PER_MS)
    result = backfill(into, "--since", "2024-01-15", "--until", "2030-01-01")
    assert "to 2024-01-16T00:00:00Z" in result.out
    assert "must be before the end (a minute ago)" in refusal(
        "data",
        "download",
        "ohlcv",
        "--exchange",
        "binance",
        "--symbol",
        "BTC/USDT",
        "--since",
        "2024-01-17",
        "--into",
        into,
    )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (
            ("ohlcv", "--exchange", "binanse", "--symbol", "BTC/USDT", *DAY),
            "not supported by ccxt; did you mean binance",
        ),
        (("ohlcv", "--exchange", "binance", "--symbol", "BTC/USTD", *DAY), "no such market; did you mean BTC/USDT"),
        (
            ("ohlcv", "--exchange", "binance", "--symbol", "BTC/USDT", "--timeframe", "7m", *DAY),
            "no such candles; it has",
        ),
        (
            ("ohlcv", "--exchange", "binance", "--symbol", "BTC/USDT", "--timeframe", "1w", *DAY),
            "write a number and a unit",
        ),
        (("ohlcv", "--exchange", "binance", "--symbol", "BTC/USDT", "--since", "soon"), "is not a date or time"),
    ],
)
def test_rejects_a_bad_option_in_one_sentence(options: tuple[str, ...], message: str, served: Served) -> None:
    assert message in refusal("data", "download", *options, "--into", served[1])
    assert not served[1].exists()


def test_rejects_trades_that_could_be_lost_between_pages(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(TRAITS, "binance")
    error = refusal(
        "data", "download", "trades", "--exchange", "binance", "--symbol", "BTC/USDT", *DAY, "--into", served[1]
    )
    assert "its trades cannot be fetched completely" in error
