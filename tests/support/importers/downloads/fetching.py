"""Helpers that run a backfill through the real ccxt against a local exchange, without rate limits."""

import asyncio
from pathlib import Path
from typing import Any

from quorum.connectors.store.protocol import FolderStore, Store
from quorum.importers.downloads.exchange_history import ExchangeMarket, connect
from quorum.importers.downloads.progress import BackfillRequest
from quorum.importers.downloads.run import BackfillResult, Progress, backfill
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from tests.support.importers.downloads.exchanges import MINUTE_MS, Market, serving

DAY_MS = 1440 * MINUTE_MS
START_MS = 1_705_276_800_000
"""Midnight UTC on 15 January 2024."""
SYMBOLS = {"binance": "BTC/USDT", "kraken": "BTC/USD"}


def candles(count: int, *without: int, start: int = START_MS) -> list[tuple[int, float]]:
    """Return one-minute candles from `start`, except those at the indices in `without`."""
    return [(start + i * MINUTE_MS, 100.0 + i % 7) for i in range(count) if i not in without]


def request_for(exchange: str, kind: str, since_ms: int, until_ms: int) -> BackfillRequest:
    return BackfillRequest(
        exchange=exchange,
        symbol=SYMBOLS.get(exchange, "BTC/USD"),
        kind=kind,
        timeframe="1m" if kind == "bars" else "",
        interval_ns=NS_PER_MIN if kind == "bars" else 0,
        instrument=f"{SYMBOLS.get(exchange, 'BTC/USD')}@{exchange}",
        since_ns=since_ms * NS_PER_MS,
        until_ns=until_ms * NS_PER_MS,
    )


def unthrottled(name: str, urls: dict[str, str]) -> Any:
    """Return a ccxt client for a local exchange, without rate limits."""
    exchange = connect(name)
    exchange.urls["api"] |= urls
    exchange.rateLimit = 0.1
    exchange.timeout_on_exit = 0
    exchange.tokenBucket = {}
    exchange.init_throttler()
    if name == "binance":
        exchange.options["fetchMarkets"] = {"types": ["spot"]}
    return exchange


def fetch(
    root: Path | Store, market: Market, request: BackfillRequest, progress: Progress = lambda _: None
) -> BackfillResult:
    """Serve a market and backfill the requested data from it."""
    store = FolderStore(root) if isinstance(root, Path) else root

    async def run(urls: dict[str, str]) -> BackfillResult:
        async with ExchangeMarket(unthrottled(request.exchange, urls), request.symbol) as venue:
            return await backfill(venue, store, request, progress)

    with serving(request.exchange, market) as urls:
        return asyncio.run(run(urls))


def listing(root: Path) -> dict[str, bytes]:
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in sorted(root.rglob("*.*"))}
