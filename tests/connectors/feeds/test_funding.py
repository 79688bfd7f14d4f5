"""Funding rates through ccxt's Binance client, whose HTTP requests are answered here."""

import asyncio
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pyarrow.parquet as pq
import pytest

from quorum.connectors.feeds import exchange
from quorum.connectors.feeds.protocol import Newest
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.importers.downloads import exchange_history as backfill
from quorum.importers.downloads.exchange_history import connect
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import FundingSettled
from tests.support.cli.commands import quorum
from tests.support.connectors.feeds.texts_told import RecordingSink

SYMBOL = "BTC/USDT:USDT"
TIMES = [1_704_067_200_002 + n * 28_800_000 for n in range(120) if n != 50]


def binance(*_: object, answers: int = 100) -> Any:
    """Return a client that gets at most 40 rates per request, and fails after so many `answers`."""
    client = connect("binance")
    left = list(range(answers))
    market = {"id": "BTCUSDT", "symbol": SYMBOL, "base": "BTC", "quote": "USDT", "type": "swap", "spot": False}
    client.set_markets([market | dict.fromkeys(("swap", "linear", "contract"), True)])

    async def fetch(url: str, *_: object) -> object:
        left.pop()
        assert urlsplit(url).path == "/fapi/v1/fundingRate"
        since = int(dict(parse_qsl(urlsplit(url).query))["startTime"])
        return [{"symbol": "BTCUSDT", "fundingTime": at, "fundingRate": "-0.0001"} for at in TIMES if at >= since][:40]

    client.fetch = fetch
    client.enableRateLimit = False
    return client


@pytest.mark.slow
def test_a_backfill_pages_resumes_and_counts_the_missing_rate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backfill, "connect", binance)
    for until in ("2024-01-03", "2024-02-10"):
        period = "--since", "2024-01-01", "--until", until
        result = quorum(
            "data", "download", "funding", "--exchange", "binance", "--symbol", SYMBOL, *period, "--into", tmp_path
        )
        assert result.code == 0, result
    assert " 1 funding rates missing" in result.out + result.err
    rows = [row for file in sorted(tmp_path.rglob("*.parquet")) for row in pq.ParquetFile(file).read().to_pylist()]
    assert [(row["occurred_at"], row["rate"]) for row in rows] == [(at * NS_PER_MS, -0.0001) for at in TIMES]


def test_a_feed_publishes_each_rate_since_its_last_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange, "FUNDING_POLL_S", 0)
    monkeypatch.setattr(exchange, "make_venue", lambda *_: binance(answers=5))
    feed = exchange.CcxtFeed(
        "f", ExchangeFeed(exchange="binance", symbols=(SYMBOL,), publish=("funding",), backfill_s=1e6)
    )
    sink = RecordingSink(lambda: (TIMES[-1] + 9) * NS_PER_MS)
    with pytest.raises(FeedError, match="IndexError"):
        asyncio.run(feed.run(sink, {(FundingSettled, f"{SYMBOL}@binance"): Newest(TIMES[-3] * NS_PER_MS, "")}))
    assert [event.occurred_at // NS_PER_MS for event in sink.events] == TIMES[-2:]
