"""Yahoo's US stocks as a ccxt exchange, through yfinance, so that a daily book trades on paper without a key.

Yahoo has no usable bid and ask. The last price stands for both, so a paper fill pays the book's slippage but no spread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from math import isnan
from typing import Any

import yfinance

from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.lazy_ccxt import ccxt
from quorum.schemas.errors import FeedError

Row = dict[str, Any]
DAY_MS = 86_400_000
MAX_PRICE_AGE_MS = 120_000
"""Age of the newest minute's beginning up to which the market counts as open."""
LONGEST_CLOSE = timedelta(days=7)
"""Each request begins this much earlier, because yfinance takes a period without prices for an unknown ticker."""
_Exchange: Any = ccxt.async_support.Exchange


class YahooStocks(_Exchange):  # type: ignore[misc]
    """Daily bars in today's shares, and last prices."""

    def __init__(self, settings: ExchangeFeed) -> None:
        """The symbols are written like `AAPL/USD`. Raises FeedError if the settings ask for what Yahoo lacks."""
        if settings.transport != "rest" or settings.depth > 1 or not {"bars", "quotes"}.issuperset(settings.publish):
            raise FeedError("exchange yahoo: needs `transport: rest`, and has only daily bars and quotes without depth")
        super().__init__({"id": "yahoo"})
        self._symbols, self.retry_at = settings.symbols, 0.0
        self.has = {"fetchOHLCV": True, "fetchBidsAsks": True, "fetchOrderBook": False, "fetchCurrencies": False}
        self.timeframes, self.features = {"1d": "1d"}, {"spot": {"fetchOHLCV": {"limit": 10_000}}}
        yfinance.config.debug.hide_exceptions = False

    async def fetch_markets(self, _params: object = None) -> list[Row]:
        """Return the stocks that have recent prices."""
        stock = {"quote": "USD", "type": "spot", "spot": True, "precision": {"amount": None, "price": None}}
        return [
            stock | {"id": symbol, "symbol": symbol, "base": symbol.removesuffix("/USD")}
            for symbol in self._symbols
            if await asyncio.to_thread(_candles, symbol, period="5d")
        ]

    async def fetch_bids_asks(self, symbols: Sequence[str]) -> dict[str, Row]:
        """Return the last price of each stock that is trading. Its size is the mean volume of the day's minutes."""
        found = {}
        for symbol in symbols:
            minutes = await asyncio.to_thread(_candles, symbol, period="1d", interval="1m")
            if minutes and minutes[-1][0] >= self.milliseconds() - MAX_PRICE_AGE_MS:
                price, size = minutes[-1][4], sum(each[5] for each in minutes) / len(minutes)
                found[symbol] = {"symbol": symbol, "bid": price, "ask": price, "bidVolume": size, "askVolume": size}
        return found

    async def fetch_ohlcv(self, symbol: str, _timeframe: str, since: int, _limit: int) -> list[list[float]]:
        """Return all days from `since` on. A day starts at midnight UTC, as a downloaded one does."""
        start = datetime.fromtimestamp(since / 1000, UTC) - LONGEST_CLOSE
        days = await asyncio.to_thread(_candles, symbol, start=f"{start:%Y-%m-%d}")
        return [[at - at % DAY_MS, *rest] for at, *rest in days if at >= since]


def _candles(symbol: str, **query: str) -> list[list[float]]:
    """Return the opening time in ms, the four prices and the volume of each candle. Raises ccxt's errors."""
    try:
        table = yfinance.Ticker(symbol.removesuffix("/USD")).history(auto_adjust=False, **query)
    except yfinance.exceptions.YFTickerMissingError:
        return []
    except yfinance.exceptions.YFRateLimitError as error:
        raise ccxt.RateLimitExceeded(str(error)) from None
    except Exception as error:  # noqa: BLE001 - yfinance passes on those of its HTTP client and its parser
        raise ccxt.NetworkError(str(error)) from None
    rows = table[["Open", "High", "Low", "Close", "Volume"]].itertuples()
    return [
        [int(at.timestamp()) * 1000, *(float(f"{price:.7g}") for price in prices), volume]  # they are 32-bit floats
        for at, *prices, volume in rows
        if not any(map(isnan, prices))
    ]
