"""A download adds no bars to those of another kind."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import ccxt
import pytest
from msgspec.structs import replace

from quorum.cli.data.download import _rows
from quorum.connectors.store.protocol import FolderStore
from quorum.importers.downloads.exchange_history import ExchangeMarket
from quorum.importers.downloads.run import BackfillResult, backfill
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError, VenueError
from tests.support.importers.downloads.fetching import DAY_MS, START_MS, listing, request_for, unthrottled
from tests.support.importers.files.files import imported, text_file

STORED = 17
"""The last of these days is alone in its month's file."""
Fill = Callable[[list[Any]], object]


def days(price: float = 100, volume: float = 5, shift_ms: int = 0) -> list[Any]:
    return [[START_MS + n * DAY_MS + shift_ms, *[price] * 4, volume] for n in range(30)]


def download(
    root: Path,
    candles: list[Any],
    since: int = STORED + 1,
    until: int = 30,
    oldest_ms: int = 0,
    error: str = "BadRequest",
) -> BackfillResult:
    async def answer(_: str, __: str, opened: int, limit: int) -> object:
        if opened < oldest_ms:
            raise getattr(ccxt, error)("too long ago")
        return [each for each in candles if each[0] >= opened][:limit]

    exchange = unthrottled("binance", {})
    exchange.fetch_ohlcv = answer
    exchange.feature_value = lambda *_: 100
    request = request_for("binance", "bars", START_MS + since * DAY_MS, START_MS + until * DAY_MS)
    request = replace(request, timeframe="1d", interval_ns=NS_PER_DAY)
    return asyncio.run(backfill(ExchangeMarket(exchange, request.symbol), FolderStore(root), request))


def import_days(root: Path, candles: list[Any], instrument: str = "BTC/USDT@binance") -> None:
    lines = ["ts,open,high,low,close,volume", *(",".join(map(str, each)) for each in candles[:STORED])]
    imported(text_file(root / "b.csv", "\n".join(lines)), ImportSettings(kind="bars", instrument=instrument), root)


@pytest.fixture(params=["downloaded", "imported"])
def fill(request: pytest.FixtureRequest, tmp_path: Path) -> Fill:
    if request.param == "imported":
        return lambda candles: import_days(tmp_path, candles)
    return lambda candles: download(tmp_path, candles, 0, STORED + 1)


@pytest.mark.parametrize(
    ("now", "reason"),
    [
        (days(volume=500), "volume of 5 .* 500"),
        (days(volume=0.5), "volume of 5 .* 0.5"),
        (days(price=25), "close of 100 .* 25"),
        (days(shift_ms=DAY_MS // 3), "opens at .*00:00.*08:00"),
    ],
)
def test_bars_of_another_kind_are_refused(tmp_path: Path, fill: Fill, now: list[Any], reason: str) -> None:
    fill(days())
    before = listing(tmp_path)
    with pytest.raises(ArchiveError, match=reason):
        download(tmp_path, now)
    assert listing(tmp_path) == before


@pytest.mark.parametrize(
    "stored",
    [days(100.2, 5.5), days(volume=0), days()[: STORED - 3] + days(90, 1)[STORED - 3 :], days()[:3] + days()[12:]],
    ids=["all a little", "no volume", "a few much", "a gap"],
)
def test_revisions_are_accepted(tmp_path: Path, fill: Fill, stored: list[Any]) -> None:
    fill(stored)
    outcome = download(tmp_path, days())
    assert (outcome.rows, outcome.why_not_compared) == (12, "")


@pytest.mark.parametrize("oldest_ms", [0, START_MS + STORED * DAY_MS])
def test_a_download_resumes_if_the_exchange_no_longer_has_the_past(tmp_path: Path, fill: Fill, oldest_ms: int) -> None:
    fill(days())
    outcome = download(tmp_path, days()[STORED:], oldest_ms=oldest_ms)
    assert outcome.rows == 12
    shown = dict(_rows(outcome, request_for("binance", "bars", START_MS, START_MS + DAY_MS), ""))
    assert ("too long ago" if oldest_ms else "a comparison takes 2") in shown["not compared"]


def test_an_outage_does_not_skip_the_comparison(tmp_path: Path, fill: Fill, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.importers.downloads.exchange_history.TRIES", 1)
    fill(days())
    before = listing(tmp_path)
    with pytest.raises(VenueError, match="RequestTimeout"):
        download(tmp_path, days(price=25), oldest_ms=START_MS + STORED * DAY_MS, error="RequestTimeout")
    assert listing(tmp_path) == before


def test_other_instruments_are_not_compared(tmp_path: Path) -> None:
    import_days(tmp_path, days(7), "ETH/USDT@binance")
    assert download(tmp_path, days()).rows == 12
