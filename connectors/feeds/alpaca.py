"""Alpaca's US stocks as a ccxt exchange. ccxt has their endpoints, but its methods read only Alpaca's coins."""

from __future__ import annotations

from collections.abc import Sequence
from email.utils import mktime_tz, parsedate_tz
from typing import Any

from quorum.connectors.lazy_ccxt import ccxt

Row = dict[str, Any]
PAGE = 10_000
MAX_QUOTE_AGE_MS = 60_000
"""A closed or halted market answers with its last quote for days."""
MAX_SPREAD = 0.01
"""Share of the bid. IEX alone is often far from the national quote, and would trigger stops that no trade reached."""
_Coins: Any = ccxt.async_support.alpaca


class AlpacaStocks(_Coins):  # type: ignore[misc]
    """Bars and quotes by REST. The option `stocks` names the source: `iex`, or `sip` with a subscription."""

    def __init__(self, config: Row, symbols: Sequence[str]) -> None:
        """`symbols` are written like `AAPL` or `AAPL/USD`."""
        super().__init__(config)
        self._tickers = {symbol: symbol.removesuffix("/USD") for symbol in symbols}
        self.has = {"fetchOHLCV": True, "fetchBidsAsks": True, "fetchTime": True}
        self.has |= {"fetchOrderBook": False, "fetchCurrencies": False}
        self.timeframes = {"1m": "1Min", "5m": "5Min", "15m": "15Min", "30m": "30Min", "1h": "1Hour", "1d": "1Day"}
        self.features["spot"]["fetchOHLCV"] = {"limit": PAGE}
        self.apiKey = self.secret = "none"  # noqa: S105 - a test venue needs no key, but ccxt does

    async def fetch_markets(self, _params: object = None) -> list[Row]:
        """Return the stocks that have ever been quoted. The host of the list of assets depends on the kind of key."""
        stock = {"quote": "USD", "type": "spot", "spot": True, "precision": {"amount": None, "price": None}}
        return [
            stock | {"id": symbol, "symbol": symbol, "base": self._tickers[symbol]} for symbol in await self._latest()
        ]

    async def fetch_bids_asks(self, _symbols: object) -> dict[str, Row]:
        """Return the quotes that are recent, two-sided and narrow."""
        return {
            symbol: {"symbol": symbol, "timestamp": at, "info": row}
            | {"bid": row["bp"], "bidVolume": row["bs"], "ask": row["ap"], "askVolume": row["as"]}
            for symbol, row in (await self._latest()).items()
            if (at := self.parse8601(row["t"])) >= self.milliseconds() - MAX_QUOTE_AGE_MS
            and 0 < float(row["bp"]) <= float(row["ap"]) <= float(row["bp"]) * (1 + MAX_SPREAD)
        }

    async def fetch_ohlcv(self, symbol: str, timeframe: str, since: int, limit: int) -> list[list[float]]:
        """Return the first page of candles from `since` on. A day starts at midnight UTC, as an imported one does."""
        ticker, step = self._tickers[symbol], self.parse_timeframe(timeframe) * 1000
        query = {
            "symbols": ticker,
            "timeframe": self.timeframes[timeframe],
            "start": self.iso8601(since),
            "limit": limit,
        }
        query |= {"feed": self.options["stocks"], "adjustment": self.options.get("adjustment", "raw")}
        rows = ((await self.marketPrivateGetV2StocksBars(query))["bars"] or {}).get(ticker, ())
        return [[self.parse8601(row["t"]) // step * step, *(float(row[name]) for name in "ohlcv")] for row in rows]

    async def fetch_time(self) -> int | None:
        """Return the time of the last response in ms. The host of Alpaca's clock depends on the kind of key."""
        date = parsedate_tz((self.last_response_headers or {}).get("Date", ""))
        return mktime_tz(date) * 1000 if date else None

    async def _latest(self) -> dict[str, Row]:
        query = {"symbols": ",".join(self._tickers.values()), "feed": self.options["stocks"]}
        quotes = (await self.marketPrivateGetV2StocksQuotesLatest(query))["quotes"]
        return {symbol: quotes[ticker] for symbol, ticker in self._tickers.items() if ticker in quotes}
