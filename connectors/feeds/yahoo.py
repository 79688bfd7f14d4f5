"""Yahoo's US stocks as a ccxt exchange, through yfinance, so that a daily book trades on paper without a key.

Yahoo has no usable bid and ask. The last price stands for both, so a paper fill pays the book's slippage but no spread.
"""

import asyncio
import warnings
from collections.abc import Iterator, Sequence
from datetime import UTC, date, datetime, timedelta
from http import HTTPStatus
from itertools import pairwise
from math import isnan
from typing import Any

import ccxt.async_support
import yfinance

from quorum.connectors.feeds.corporate_actions import Announced
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.sources.spelling import yahoo_symbol
from quorum.schemas.errors import FeedError

Row = dict[str, Any]
PRICES = "Open", "High", "Low", "Close"
DAY_MS = 86_400_000
MAX_PRICE_AGE_MS = 120_000
"""The market counts as open if the newest one-minute bar began at most this many ms ago."""
LONGEST_CLOSE = timedelta(days=7)
"""Each request begins this much earlier, because yfinance takes a period without prices for an unknown ticker."""
_Exchange: Any = ccxt.async_support.Exchange


class YahooStocks(_Exchange):  # type: ignore[misc]
    """Daily bars as they were traded, last prices, and corporate actions."""

    def __init__(self, settings: ExchangeFeed) -> None:
        """The symbols are written like `AAPL/USD`. Raises FeedError if the settings ask for what Yahoo lacks."""
        if settings.transport != "rest" or settings.depth > 1 or not {"bars", "quotes"}.issuperset(settings.publish):
            raise FeedError("exchange yahoo: needs `transport: rest`, and has only daily bars and quotes without depth")
        super().__init__({"id": "yahoo"})
        # yfinance turns on the warnings about its own use of pandas, which each request would log.
        warnings.filterwarnings("ignore", category=DeprecationWarning, module="yfinance")
        self._symbols = settings.symbols
        self.retry_at = 0.0
        self.has = {"fetchOHLCV": True, "fetchBidsAsks": True, "fetchActions": True}
        self.has |= {"fetchOrderBook": False, "fetchCurrencies": False}
        self.timeframes = {"1d": "1d"}
        self.features = {"spot": {"fetchOHLCV": {"limit": 10_000}}}

    async def fetch_markets(self, _params: object = None) -> list[Row]:
        """Return the stocks that have recent prices."""
        stock = {"quote": "USD", "type": "spot", "spot": True, "precision": {"amount": None, "price": None}}
        return [
            stock | {"id": symbol, "symbol": symbol, "base": symbol.removesuffix("/USD")}
            for symbol in self._symbols
            if _candles(await asyncio.to_thread(_history, symbol, period="5d"))
        ]

    async def fetch_bids_asks(self, symbols: Sequence[str]) -> dict[str, Row]:
        """Return the last price of each stock that is trading. Its size is the mean volume of the day's minutes."""
        found = {}
        for symbol in symbols:
            minutes = _candles(await asyncio.to_thread(_history, symbol, period="1d", interval="1m"))
            if minutes and minutes[-1][0] >= self.milliseconds() - MAX_PRICE_AGE_MS:
                price = minutes[-1][4]
                size = sum(each[5] for each in minutes) / len(minutes)
                found[symbol] = {"symbol": symbol, "bid": price, "ask": price, "bidVolume": size, "askVolume": size}
        return found

    async def fetch_ohlcv(self, symbol: str, _timeframe: str, since: int, _limit: int) -> list[list[float]]:
        """Return all days from `since` on. A day starts at midnight UTC, as a downloaded one does."""
        start = datetime.fromtimestamp(since / 1000, UTC) - LONGEST_CLOSE
        days = await asyncio.to_thread(_history, symbol, start=f"{start:%Y-%m-%d}")
        candles = _candles(days if self.options.get("adjustment") == "split" else _as_traded(days))
        return [[at - at % DAY_MS, *rest] for at, *rest in candles if at >= since]

    async def fetch_actions(self, symbols: Sequence[str], since: date) -> list[Announced]:
        """Return the splits and dividends of these stocks with an ex-date of `since` or later."""
        return await fetch_actions(symbols, since)


async def fetch_actions(symbols: Sequence[str], since: date) -> list[Announced]:
    """Return the splits and dividends from an ex-date on. Yahoo lists none ahead of its day. Raises ccxt's errors."""
    found: list[Announced] = []
    for symbol in symbols:
        days = await asyncio.to_thread(_history, symbol, start=str(since - LONGEST_CLOSE))
        found += (each for each in _announced(symbol, _as_traded(days)) if each.ex_date >= since)
    return found


def _announced(symbol: str, days: Sequence[Row]) -> Iterator[Announced]:
    """Yield the actions of these days. Yahoo has dividends that are a hundred times too large, which no price shows."""
    includes_gains = all(day["Dividends"] >= day.get("Capital Gains", 0) for day in days)  # as for some funds
    for before, day in pairwise(days):
        if ratio := day["Stock Splits"]:
            yield Announced(symbol, day["at"].date(), "split", ratio)
        if paid := day["Dividends"] + (0 if includes_gains else day["Capital Gains"]):
            close = before["Close"] / (ratio or 1)
            is_real = paid <= close / 10 or close - day["Low"] >= paid / 4
            yield Announced(symbol, day["at"].date(), "dividend" if is_real else "implausible dividend", _rounded(paid))


def _as_traded(days: Sequence[Row]) -> list[Row]:
    """Undo Yahoo's division of earlier prices and dividends by every split up to today."""
    traded = []
    shares = 1.0
    for day in reversed(days):
        amounts = {name: day[name] * shares for name in (*PRICES, "Dividends", "Capital Gains") if name in day}
        traded.append(day | amounts | {"Volume": day["Volume"] / shares})
        shares *= day["Stock Splits"] or 1
    return traded[::-1]


def _candles(rows: Sequence[Row]) -> list[list[float]]:
    """Return the opening time in ms, the four prices and the volume of each row that has prices."""
    return [
        [int(row["at"].timestamp()) * 1000, *(_rounded(row[name]) for name in PRICES), row["Volume"]]
        for row in rows
        if not any(isnan(row[name]) for name in PRICES)
    ]


def _rounded(amount: float) -> float:
    return float(f"{amount:.7g}")  # Yahoo's are 32-bit floats


def _history(symbol: str, **query: str) -> list[Row]:
    """Return the rows of yfinance's table, each with its local time as `at`. Raises ccxt's errors."""
    yfinance.config.debug.hide_exceptions = False
    yfinance.data.YfData.cache_get.cache_clear()  # it would keep an outage's page as the ticker's time zone
    try:
        table = yfinance.Ticker(yahoo_symbol(symbol.removesuffix("/USD"))).history(auto_adjust=False, **query)
    except yfinance.exceptions.YFTickerMissingError:
        return []
    except yfinance.exceptions.YFRateLimitError as error:
        raise ccxt.RateLimitExceeded(str(error)) from None
    except Exception as error:  # noqa: BLE001 - yfinance passes on those of its HTTP client and its parser
        if getattr(getattr(error, "response", None), "status_code", None) == HTTPStatus.NOT_FOUND:  # no such ticker
            return []
        raise ccxt.NetworkError(str(error)) from None
    return [row | {"at": at} for at, row in zip(table.index, table.to_dict("records"), strict=True)]
