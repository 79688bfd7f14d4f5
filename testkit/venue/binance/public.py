"""Binance's market data, which has the same format for spot and futures, and the conventions of its parameters."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Any, TypeVar

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.schemas.venue import Market
from quorum.testkit.venue.candles import Candle, candle, candles
from quorum.testkit.venue.engine import Engine, Print, RejectedError
from quorum.testkit.venue.server import Request, ResponseError, Route

T = TypeVar("T")
Row = dict[str, Any]
MAX_PAGE = 1000
DEPTH = "1000.00000000"
_UNIT_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def error(code: int, message: str, status: int = 400) -> ResponseError:
    """Return an error in Binance's format."""
    return ResponseError(status, {"code": code, "msg": message})


def text(number: Decimal | None) -> str:
    """Return a number with eight decimals."""
    return f"{number or 0:.8f}"


def symbol_of(market: Market) -> str:
    """Return Binance's name of a market."""
    return market.base + market.quote


def markets_of(engine: Engine, params: Row) -> list[Market]:
    """Return the market that a request names, or all if it names none."""
    return [market_of(engine, params)] if "symbol" in params else list(engine.markets.values())


def market_of(engine: Engine, params: Row) -> Market:
    """Return the market that a request names. Raises RejectedError if there is none."""
    for market in engine.markets.values():
        if symbol_of(market) == params["symbol"]:
            return market
    raise RejectedError("symbol")


def page(rows: Iterable[T], params: Row, number_and_time: Callable[[T], tuple[int, int]]) -> list[T]:
    """Return the oldest rows from `fromId` or `startTime` on, or the newest if neither is given."""
    limit, first = int(params.get("limit", 500)), int(params.get("fromId", 0))
    if not 0 < limit <= MAX_PAGE:
        raise error(-1130, "Data sent for parameter 'limit' is not valid.")
    span = range(int(params.get("startTime", 0)) * NS_PER_MS, (int(params.get("endTime", 2**53)) + 1) * NS_PER_MS)
    found = [row for row in rows if (key := number_and_time(row))[0] >= first and key[1] in span]
    return found[:limit] if "startTime" in params or "fromId" in params else found[-limit:]


class MarketData:
    """The public endpoints. Each price that was set on the engine is one trade."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    def routes(self, prefix: str) -> dict[str, Route]:
        pages: dict[str, Callable[[Request], object]] = {
            "ping": lambda _: {},
            "time": lambda _: {"serverTime": self.engine.now() // NS_PER_MS},
            "depth": self._depth,
            "ticker/bookTicker": lambda request: self._one_or_all(request, self._top),
            "ticker/24hr": lambda request: self._one_or_all(request, self._day),
            "trades": self._trades,
            "historicalTrades": self._trades,
            "aggTrades": self._aggregated,
            "klines": self._candles,
        }
        return {f"GET {prefix}/{path}": ("public", handle) for path, handle in pages.items()}

    def _one_or_all(self, request: Request, row: Callable[[Market], Row]) -> object:
        rows = [row(market) for market in markets_of(self.engine, request.params)]
        return rows[0] if "symbol" in request.params else rows

    def _top(self, market: Market) -> Row:
        quote = self.engine.quotes[market.instrument]
        prices = {"bidPrice": text(quote.bid), "bidQty": DEPTH, "askPrice": text(quote.ask), "askQty": DEPTH}
        time = {} if market.kind == "spot" else {"time": self.engine.now() // NS_PER_MS}
        return {"symbol": symbol_of(market), **prices, **time}

    def _day(self, market: Market) -> Row:
        now, tape = self.engine.now(), self.engine.tape[market.instrument]
        day = candle(0, [each for each in tape if each.at > now - NS_PER_DAY] or [tape[-1]])
        row = dict(zip(("openPrice", "highPrice", "lowPrice", "lastPrice", "volume"), _ohlcv(day), strict=True))
        top = self._top(market) if market.kind == "spot" else {}
        return {"symbol": symbol_of(market), "closeTime": now // NS_PER_MS, **row, **top}

    def _depth(self, request: Request) -> Row:
        market = market_of(self.engine, request.params)
        top, number = self._top(market), self.engine.tape[market.instrument][-1].number
        return {"lastUpdateId": number, "bids": [[top["bidPrice"], DEPTH]], "asks": [[top["askPrice"], DEPTH]]}

    def _trades(self, request: Request) -> list[Row]:
        tape = self.engine.tape[market_of(self.engine, request.params).instrument]
        return [
            {"id": number, "price": text(price), "qty": text(quantity), "time": at // NS_PER_MS, "isBuyerMaker": True}
            for number, at, price, quantity in page(tape, request.params, lambda each: (each.number, each.at))
        ]

    def _aggregated(self, request: Request) -> list[Row]:
        names = {"a": "id", "f": "id", "l": "id", "p": "price", "q": "qty", "T": "time", "m": "isBuyerMaker"}
        return [{short: row[name] for short, name in names.items()} for row in self._trades(request)]

    def _candles(self, request: Request) -> list[list[Any]]:
        params, engine = request.params, self.engine
        length_ms = int(params["interval"][:-1]) * _UNIT_MS[params["interval"][-1]]
        tape: Iterable[Print]
        if params["symbol"].startswith(engine.fee_in):  # the third currency of fees has a fixed price
            tape = [Print(1, int(params.get("startTime", 0)) * NS_PER_MS or engine.now(), engine.fee_price, Decimal(1))]
        else:
            tape = engine.tape[market_of(engine, params).instrument]
        wanted = page(candles(tape, length_ms // 1000), params, lambda bar: (0, bar.start_s * 1000 * NS_PER_MS))
        starts = ((bar.start_s * 1000, bar) for bar in wanted)
        return [
            [at, *_ohlcv(bar), at + length_ms - 1, text(bar.turnover), bar.trades, "0", "0", "0"] for at, bar in starts
        ]


def _ohlcv(bar: Candle) -> list[str]:
    return [text(number) for number in (*bar.prices, bar.volume)]
