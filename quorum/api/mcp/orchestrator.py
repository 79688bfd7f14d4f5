"""The orchestrator: one MCP server in front of several deployments.

It has either the analysts or the trading tools, never both, so it cannot carry a tweet to `create_order`. The
docstrings of the tools are what a model reads about them.
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, Literal, get_args

import msgspec

from quorum.api.mcp.analyst import Analyst
from quorum.api.mcp.client import Api
from quorum.api.mcp.tools import BookId, Server, Tool
from quorum.api.mcp.venue import Price, Quantity, Reason, Symbol, TradingTools, is_named
from quorum.api.trading.views import AccountView, TickerView
from quorum.projection.state import PriceState
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError

Direction = Literal["long", "short"]
MAX_SKEW_S = 60
"""Maximum age of a price relative to the newest. A book on hourly bars trades on much older ones, but comparing those
would measure how the market has moved, and not what a venue costs."""
INSTRUCTIONS = "Combines the live books of several Quorum servers. Call call_tool without arguments to list them."
MONEY = ("equity", "cash", "pnl", "pnl_today")


class BookOffer(msgspec.Struct, frozen=True, kw_only=True):
    """The price per unit at which one book could trade a symbol, after its taker fee and slippage."""

    server: str
    book: str
    instrument: str
    net_price: float
    based_on: Literal["quote", "last price, without the spread"]
    priced_at: int | None


def rank(
    accounts: Sequence[tuple[str, AccountView]], symbol: str, target: Direction
) -> tuple[list[BookOffer], list[str]]:
    """Rank accounts by the price after costs at which they could trade a symbol, and say why the others cannot.

    Each account comes with the name of its server. Raises QuorumError if the prices cannot be compared.
    """
    found = [(*each, ticker) for each in accounts for ticker in each[1].tickers if is_named(ticker.instrument, symbol)]
    if len({account.real_money for _, account, _ in found if account.accepts_orders}) > 1:
        raise QuorumError(f"some books trade {symbol} on paper and others with real money; choose with `books`")
    newest = max((ticker.priced_at or 0 for _, _, ticker in found), default=0)
    offers = []
    skipped = []
    units = set()
    sign = 1 if target == "long" else -1
    for server, account, ticker in found:
        if any(order.instrument == ticker.instrument for order in account.open_orders):
            # Otherwise a repeated call would propose the same trade to the second best book.
            raise QuorumError(f"{account.book} on {server} has an open order for {symbol}; wait for it, or cancel it")
        if obstacle := _obstacle(account, ticker, target, newest):
            skipped.append(f"{ticker.instrument} in {account.book} on {server}: {obstacle}")
            continue
        quote = ticker.quote
        price = ticker.price or 0.0
        if quote:
            price = quote.ask if target == "long" else quote.bid
        offer = BookOffer(
            server=server,
            book=account.book,
            instrument=ticker.instrument,
            net_price=price * (1 + sign * account.slippage_bps / 10_000) * (1 + sign * ticker.taker_bps / 10_000),
            based_on="quote" if quote else "last price, without the spread",
            priced_at=ticker.priced_at,
        )
        offers.append(offer)
        units.add((account.currency, ticker.multiplier))
    if len(units) > 1:
        raise QuorumError(f"the books trade {symbol} in different currencies or contract sizes; choose with `books`")
    return sorted(offers, key=lambda offer: sign * offer.net_price), skipped


def _obstacle(account: AccountView, ticker: TickerView, target: Direction, newest: int) -> str:
    busy = {each.instrument for each in account.positions} | {each.instrument for each in account.venue_orders}
    obstacles = {
        "`risk.manual_trades` is off": not account.accepts_orders,
        f"its status is {account.status}": account.status not in ("running", *get_args(PriceState)),
        "its price is stale": ticker.is_stale or newest - (ticker.priced_at or 0) > MAX_SKEW_S * NS_PER_S,
        f"a breaker or a setting forbids a {target} position": target not in ticker.may_open,
        "its positions are unknown": not account.positions_known,
        "it already has a position or an order": ticker.instrument in busy,
    }
    return next((reason for reason, applies in obstacles.items() if applies), "")


class Orchestrator:
    """An MCP server that combines several deployments.

    It offers each one's venue tools, and its analyst tools unless it can trade.
    """

    def __init__(self, apis: Mapping[str, Api], *, trading: bool) -> None:
        self._trading = trading
        self._venues = {f"{name}/venue": TradingTools(api, trading=trading) for name, api in apis.items()}
        self._servers = {name: venue.server() for name, venue in self._venues.items()}
        if not trading:
            self._servers |= {f"{name}/analyst": Analyst(api).server() for name, api in apis.items()}

    def server(self) -> Server:
        """Return the MCP server."""
        reading: list[Tool] = [self.get_combined_portfolio, *([] if self._trading else [self.call_tool])]
        trading: list[Tool] = [self.call_tool, self.execute_trade_on_best_venue] if self._trading else []
        return Server("orchestrator", INSTRUCTIONS, self._options, reading, trading)

    async def _options(self) -> object:
        accounts, unreachable = await self._accounts()
        return {
            "servers": {name: [tool.name for tool in await each.list_tools()] for name, each in self._servers.items()},
            "symbols": sorted({ticker.instrument.partition("@")[0] for _, each in accounts for ticker in each.tickers}),
            "unreachable": unreachable,
        }

    async def _accounts(self) -> tuple[list[tuple[str, AccountView]], list[str]]:
        """Return each live account with the name of its server, and the errors of the servers that gave none."""
        errors: list[str] = []

        async def ask(name: str) -> list[tuple[str, AccountView]]:
            try:
                return [(name, account) for account in await self._venues[name].live_accounts()]
            except QuorumError as error:
                errors.append(f"{name}: {error}")
                return []

        return [each for answer in await asyncio.gather(*map(ask, self._venues)) for each in answer], sorted(errors)

    async def call_tool(self, server: str, tool: str = "", arguments: dict[str, Any] | None = None) -> object:
        """Call a tool of one server. With only `server`, describe its tools and their arguments."""
        if server not in self._servers:
            raise QuorumError(f"the server must be one of {', '.join(self._servers)}")
        if not tool:
            tools = await self._servers[server].list_tools()
            return {each.name: {"description": each.description, "arguments": each.input_schema} for each in tools}
        return await self._servers[server].call_tool(tool, arguments or {})

    async def get_combined_portfolio(self) -> object:
        """Return all live books, with totals by currency and the net notional of each symbol.

        If any book trades real money, paper books are listed but not counted.
        Currencies are not converted. The totals are incomplete with any `unreachable`, or without `positions_known`.
        """
        accounts, unreachable = await self._accounts()
        totals: dict[str, dict[str, Decimal]] = defaultdict(lambda: defaultdict(Decimal))
        net: dict[str, dict[str, Decimal]] = defaultdict(lambda: defaultdict(Decimal))
        books = []
        is_real = any(account.real_money and account.status != "retired" for _, account in accounts)
        for server, account in accounts:
            if account.status == "retired":
                continue
            shown = ("book", "at", "status", "real_money", "currency", *MONEY, "positions", "positions_known")
            books.append({"server": server} | {name: getattr(account, name) for name in shown})
            if is_real and not account.real_money:
                continue
            for name in MONEY:
                totals[account.currency][name] += getattr(account, name)
            for position in account.positions:
                net[account.currency][position.instrument.partition("@")[0]] += position.notional
        return {"unreachable": unreachable, "totals": totals, "net_notional": net, "books": books}

    async def execute_trade_on_best_venue(
        self,
        symbol: Symbol,
        target: Direction,
        max_quantity: Quantity,
        reason: Reason,
        limit_price: Price | None = None,
        stop_price: Price | None = None,
        books: list[BookId] | None = None,
    ) -> object:
        """Propose a new position to the one book with the best fresh price after fees; `books` narrows the choice.

        Risk may cut or reject it, and then a person must confirm it in the web UI; you cannot. Prices move until then,
        so consider `limit_price`. `short` opens a short position; to sell a holding, use its server's create_order.
        """
        accounts, unreachable = await self._accounts()
        if unreachable:  # an earlier attempt may be waiting there
            raise QuorumError(f"nothing was proposed, because the books cannot all be compared: {unreachable[0]}")
        if unknown := set(books or ()) - {account.book for _, account in accounts}:
            raise QuorumError(f"there is no live book {min(unknown)}; get_combined_portfolio lists them")
        offers, skipped = rank([each for each in accounts if books is None or each[1].book in books], symbol, target)
        if not offers:
            raise QuorumError(f"nothing was proposed: {'; '.join(skipped) or 'none of the books trades this symbol'}")
        best = offers[0]
        try:
            order = await self._venues[best.server].create_order(
                best.book, best.instrument, target, reason, max_quantity, limit_price, stop_price
            )
        except QuorumError as error:
            raise QuorumError(f"{best.book} on {best.server} was chosen, and no other was tried: {error}") from None
        return {"server": best.server, "book": best.book, "order": order, "offers": offers, "skipped": skipped}
