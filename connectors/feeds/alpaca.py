"""Alpaca's US stocks as a ccxt exchange. ccxt has their endpoints, but its methods read only Alpaca's coins."""

from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from email.utils import mktime_tz, parsedate_tz
from typing import Any

import ccxt.async_support

from quorum.connectors.external_data import printable
from quorum.connectors.feeds.corporate_actions import Announced, local_date
from quorum.schemas.base import NS_PER_MS

Row = dict[str, Any]
PAGE = 10_000
MAX_QUOTE_AGE_MS = 60_000
"""Quotes older than this many ms are dropped, because a closed or halted market repeats its last quote for days."""
MAX_SPREAD = 0.01
"""Widest accepted spread, as a fraction of the bid.

Wider quotes are dropped, because IEX alone is often far from the national best quote and would trigger stops at prices
that never traded.
"""
ACTIONS_PAGE = 1_000
PROCESSED_WITHIN = timedelta(days=90)
"""Margin added to both ends of a request for corporate actions.

Alpaca selects them by processing date rather than ex-date, and processes a dividend on its payment date.
"""
_SUBJECTS = "symbol", "acquiree_symbol", "source_symbol", "old_symbol"
"""Fields that name the stock whose holders an action concerns."""
_Coins: Any = ccxt.async_support.alpaca


class AlpacaStocks(_Coins):  # type: ignore[misc]
    """Bars and quotes by REST. The option `stocks` names the source: `iex`, or `sip` with a subscription."""

    def __init__(self, config: Row, symbols: Sequence[str]) -> None:
        """`symbols` are written like `AAPL` or `AAPL/USD`."""
        super().__init__(config)
        self._tickers = {symbol: symbol.removesuffix("/USD") for symbol in symbols}
        self.has = {"fetchOHLCV": True, "fetchBidsAsks": True, "fetchTime": True, "fetchActions": True}
        self.has |= {"fetchOrderBook": False, "fetchCurrencies": False}
        self.timeframes = {"1m": "1Min", "5m": "5Min", "15m": "15Min", "30m": "30Min", "1h": "1Hour", "1d": "1Day"}
        self.features["spot"]["fetchOHLCV"] = {"limit": PAGE}
        self.apiKey = self.secret = "none"  # noqa: S105 - a test venue needs no key, but ccxt does

    async def fetch_markets(self, _params: object = None) -> list[Row]:
        """Return the configured stocks for which Alpaca has a quote.

        Alpaca's list of assets is not used, because its host differs between paper and live keys.
        """
        stock = {"quote": "USD", "type": "spot", "spot": True, "precision": {"amount": None, "price": None}}
        return [
            stock | {"id": symbol, "symbol": symbol, "base": self._tickers[symbol]} for symbol in await self._latest()
        ]

    async def fetch_bids_asks(self, _symbols: object) -> dict[str, Row]:
        """Return each stock's latest quote, unless it is old, one-sided, crossed or wider than `MAX_SPREAD`."""
        return {
            symbol: {"symbol": symbol, "timestamp": at, "info": row}
            | {"bid": row["bp"], "bidVolume": row["bs"], "ask": row["ap"], "askVolume": row["as"]}
            for symbol, row in (await self._latest()).items()
            if (at := self.parse8601(row["t"])) >= self.milliseconds() - MAX_QUOTE_AGE_MS
            and 0 < float(row["bp"]) <= float(row["ap"]) <= float(row["bp"]) * (1 + MAX_SPREAD)
        }

    async def fetch_ohlcv(self, symbol: str, timeframe: str, since: int, limit: int) -> list[list[float]]:
        """Return the first page of candles from `since` on. A day starts at midnight UTC, as an imported one does."""
        ticker = self._tickers[symbol]
        step = self.parse_timeframe(timeframe) * 1000
        query = {
            "symbols": ticker,
            "timeframe": self.timeframes[timeframe],
            "start": self.iso8601(since),
            "limit": limit,
        }
        query |= {"feed": self.options["stocks"], "adjustment": self.options.get("adjustment", "raw")}
        rows = ((await self.marketPrivateGetV2StocksBars(query))["bars"] or {}).get(ticker, ())
        return [[self.parse8601(row["t"]) // step * step, *(float(row[name]) for name in "ohlcv")] for row in rows]

    async def fetch_actions(self, symbols: Sequence[str], since: date) -> list[Announced]:
        """Return the corporate actions from an ex-date on, also those that are only announced."""
        named = {self._tickers[symbol]: symbol for symbol in symbols}
        found = list[Announced]()
        start = since - PROCESSED_WITHIN
        end = local_date(self.milliseconds() * NS_PER_MS) + PROCESSED_WITHIN
        query = {"symbols": ",".join(named), "start": str(start), "end": str(end), "limit": ACTIONS_PAGE}
        while True:
            page = await self.request("v1/corporate-actions", ["market", "private"], "GET", query)
            found += (each for each in _announced(page["corporate_actions"], named) if each.ex_date >= since)
            if page.get("next_page_token") in (None, "", query.get("page_token")):
                return found
            query = query | {"page_token": page["next_page_token"]}

    async def fetch_time(self) -> int | None:
        """Return Alpaca's time in ms from the last response's Date header, or None if there is none.

        Alpaca's clock endpoint is not used, because its host differs between paper and live keys.
        """
        sent = parsedate_tz((self.last_response_headers or {}).get("Date", ""))
        return mktime_tz(sent) * 1000 if sent else None

    async def _latest(self) -> dict[str, Row]:
        query = {"symbols": ",".join(self._tickers.values()), "feed": self.options["stocks"]}
        quotes = (await self.marketPrivateGetV2StocksQuotesLatest(query))["quotes"]
        return {symbol: quotes[ticker] for symbol, ticker in self._tickers.items() if ticker in quotes}


def _announced(rows_by_kind: dict[str, list[Row]], symbols: dict[str, str]) -> Iterator[Announced]:
    """Yield the actions of some symbols, given by ticker. Those in which a company only buys another are left out."""
    for kind, rows in rows_by_kind.items():
        for row in rows:
            ticker = next(filter(None, map(row.get, _SUBJECTS)), "")
            if ticker not in symbols:
                continue
            symbol = symbols[ticker]
            new = row.get("new_symbol") or ticker
            day = date.fromisoformat(row.get("ex_date") or row.get("effective_date") or row["process_date"])
            if kind == "cash_dividends":
                yield Announced(symbol, day, "dividend", float(row["rate"]))
            elif kind in ("forward_splits", "reverse_splits") and new == ticker:
                yield Announced(symbol, day, "split", float(row["new_rate"]) / float(row["old_rate"]))
            elif kind != "name_changes" or new != ticker:
                name = kind.replace("_", " ").removesuffix("s")
                yield Announced(symbol, day, printable(name if new == ticker else f"{name} (new symbol {new})"))
