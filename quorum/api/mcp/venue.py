"""The venue server: prices, account and orders. It may be able to trade, so it returns no outside text.

The docstrings of the tools are what a model reads about them.
"""

from decimal import Decimal
from typing import Annotated, Literal
from urllib.parse import quote

import msgspec
from pydantic import Field

from quorum.api.mcp.client import Api
from quorum.api.mcp.tools import BookId, Server, Tool
from quorum.api.trading.views import AccountView, OrderView, TickerView
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.decisions import Target
from quorum.schemas.events.market import sides_of

INSTRUCTIONS = (
    "Prices, positions and orders of Quorum's books. A book is one account. All figures come from its log, not from "
    "the exchange, so check `is_stale`. Call a tool without arguments to list books and symbols."
)
WAIT_S = 20.0
"""How long a call waits for risk's answer. Clients commonly give up after 60 s."""
UNIT_S = {"m": 60, "h": 3_600, "d": 86_400}
Symbol = Annotated[str, Field(description="Such as BTC/USD, or BTC/USD@binance.")]
Reason = Annotated[str, Field(description="Why. It is recorded in the log.")]
Quantity = Annotated[Decimal, Field(gt=0, description="In units of the instrument. Risk may allow less.")]
Price = Annotated[float, Field(gt=0, allow_inf_nan=False, strict=True)]


def is_named(instrument: str, symbol: str) -> bool:
    """Return whether a symbol, with or without its venue, names an instrument."""
    return symbol in (instrument, instrument.partition("@")[0])


class TradingTools:
    """The MCP tools for the prices, accounts and orders of one `quorum serve`.

    With `trading`, backtest runs are hidden, because a run's name could carry a prompt injection.
    """

    def __init__(self, api: Api, *, trading: bool) -> None:
        self._api = api
        self._trading = trading

    def server(self) -> Server:
        """Return the MCP server. Without `trading`, it has no tool that changes anything."""
        market: list[Tool] = [self.get_ticker, self.get_klines, self.get_orderbook]
        account: list[Tool] = [self.get_account, self.get_positions, self.get_futures_positions, self.get_leverage]
        trading: list[Tool] = [self.create_order, self.cancel_order, self.set_leverage] if self._trading else []
        return Server("venue", INSTRUCTIONS, self._options, [*market, *account, self.get_order], trading)

    async def live_accounts(self) -> list[AccountView]:
        """Return the accounts of all live books."""
        return [await self.get_account(book) for book in await self._api.books(with_runs=False)]

    async def _options(self) -> object:
        live = {each.book: [ticker.instrument for ticker in each.tickers] for each in await self.live_accounts()}
        return {"books": await self._api.books(with_runs=not self._trading), "symbols": live}

    def _path(self, book: str) -> str:
        if self._trading and not book.startswith("live:"):
            raise QuorumError("a server that can trade shows only live books")
        return f"/books/{book}"

    async def get_account(self, book: BookId) -> AccountView:
        """Return a book's status, cash, equity, PnL, prices, positions, open orders, and whether its money is real."""
        return await self._account(book)

    async def _account(self, book: str, *, has_depth: bool = False) -> AccountView:
        """Return a book's account. Depth is left out unless it is wanted, because it would fill a model's context."""
        account = await self._api.get(f"{self._path(book)}/account")
        for ticker in () if has_depth else account["tickers"]:
            (ticker["quote"] or {}).pop("depth", None)
        return msgspec.convert(account, AccountView)

    async def get_ticker(self, book: BookId, symbol: Symbol) -> TickerView:
        """Return the last price that the book has seen, its time, and whether it is too old to trade on."""
        return await self._ticker(book, symbol)

    async def _ticker(self, book: str, symbol: str, *, has_depth: bool = False) -> TickerView:
        tickers = (await self._account(book, has_depth=has_depth)).tickers
        found = [each for each in tickers if is_named(each.instrument, symbol)]
        if len(found) != 1:
            raise QuorumError(f"the symbol must be one of {', '.join(each.instrument for each in tickers)}")
        return found[0]

    async def get_klines(
        self,
        book: BookId,
        symbol: Symbol,
        interval: Literal["1m", "5m", "15m", "30m", "1h", "4h", "1d"] = "1h",
        limit: Annotated[int, Field(ge=1, le=500)] = 50,
    ) -> object:
        """Return the latest candles, oldest first. The first and the last may cover only a part of their interval."""
        ticker = await self.get_ticker(book, symbol)
        interval_s = int(interval[:-1]) * UNIT_S[interval[-1]]
        path = f"{self._path(book)}/candles"
        columns = await self._api.get(path, instrument=ticker.instrument, interval_s=interval_s, limit=limit)
        candles = [
            {"opened_at": time_s * NS_PER_S} | {name: columns[name][n] for name in "open high low close volume".split()}
            for n, time_s in enumerate(columns["time_s"])
        ]
        return {"instrument": ticker.instrument, "is_stale": ticker.is_stale, "candles": candles}

    async def get_orderbook(self, book: BookId, symbol: Symbol) -> object:
        """Return bids and asks as [price, size], best first: as many levels as the book's feed has."""
        ticker = await self._ticker(book, symbol, has_depth=True)
        if (quote := ticker.quote) is None:
            raise QuorumError(f"{book} has no current bid and ask of {ticker.instrument}; use get_ticker")
        bids, asks = sides_of((quote.bid, quote.ask, quote.bid_size, quote.ask_size, *quote.depth))
        levels = {"quoted_at": quote.quoted_at, "bids": [*map(list, bids.items())], "asks": [*map(list, asks.items())]}
        return {"instrument": ticker.instrument, "is_stale": ticker.is_stale} | levels

    async def get_positions(self, book: BookId) -> object:
        """Return the open positions, negative if short, and the orders at the venue, such as their stops."""
        return await self._part(book, "positions", "positions_known", "venue_orders")

    async def get_futures_positions(self, book: BookId) -> object:
        """Return all positions with multiplier, notional, margin and liquidation price, and the book's leverage."""
        note = "`margin` is null on spot. It follows from the book's settings; the venue's own figures may differ."
        return await self._part(book, "positions", "positions_known", "leverage") | {"note": note}

    async def get_leverage(self, book: BookId) -> object:
        """Return gross notional divided by equity, and its limit. Only an operator can change the limit."""
        note = "This is the book's exposure, not the leverage that is set at the exchange."
        return await self._part(book, "equity", "leverage", "max_leverage") | {"note": note}

    async def set_leverage(self, book: BookId, max_leverage: float, reason: Reason) -> object:
        """Propose another limit for gross notional divided by equity. Nothing changes until an operator applies it.

        get_leverage shows whether one has. The leverage that is set at the exchange stays as it is.
        """
        body = {"max_leverage": max_leverage, "reason": reason}
        receipt = await self._api.send("POST", f"{self._path(book)}/leverage", {"wait_s": WAIT_S}, body, WAIT_S)
        return {"id": receipt["id"], "status": "proposed" if receipt["status"] == "done" else "pending"}

    async def _part(self, book: str, *names: str) -> dict[str, object]:
        account = await self.get_account(book)
        return {name: getattr(account, name) for name in ("at", "status", "currency", *names)}

    async def get_order(self, book: BookId, order_id: str) -> OrderView:
        """Return what has come of an order. get_account lists the open ones."""
        return msgspec.convert(await self._api.get(f"{self._path(book)}/orders/{quote(order_id, safe='')}"), OrderView)

    async def create_order(
        self,
        book: BookId,
        symbol: Symbol,
        target: Target,
        reason: Reason,
        max_quantity: Quantity | None = None,
        limit_price: Price | None = None,
        stop_price: Price | None = None,
        take_profit_price: Price | None = None,
    ) -> OrderView:
        """Propose a trade. Risk may cut or reject it, and then a person must confirm it in the web UI; you cannot.

        `target` is the side to be on. To sell what the book holds, use `flat`, without quantity and prices. `long` and
        `short` close an opposite position and open a new one; they need `max_quantity`, and `stop_price` unless the
        book sets its own stops. A position cannot be added to or closed in part. Follow the order with get_order.
        """
        if target != "flat" and max_quantity is None:
            raise QuorumError(f"a {target} position needs max_quantity")
        body = {
            "instrument": (await self.get_ticker(book, symbol)).instrument,
            "target": target,
            "reason": reason,
            "max_quantity": max_quantity,
            "limit_price": limit_price,
            "stop_price": stop_price,
            "take_profit_price": take_profit_price,
        }
        path = f"{self._path(book)}/orders"
        return msgspec.convert(await self._api.send("POST", path, {"wait_s": WAIT_S}, body, WAIT_S), OrderView)

    async def cancel_order(self, book: BookId, order_id: str, reason: Reason) -> OrderView:
        """Withdraw your own order, or cancel what is left of its entry. What has filled stays, with its stop.

        If the returned status is unchanged, the book has not answered yet; check with get_order.
        """
        path = f"{self._path(book)}/orders/{quote(order_id, safe='')}"
        answer = await self._api.send("DELETE", path, {"reason": reason, "wait_s": WAIT_S}, work_s=WAIT_S)
        return msgspec.convert(answer, OrderView)
