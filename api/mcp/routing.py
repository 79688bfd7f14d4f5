"""Chooses the book in which a new position is cheapest to open."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import msgspec

from quorum.api.mcp.venue import is_named
from quorum.api.trading.views import Account, Ticker
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError

Direction = Literal["long", "short"]
MAX_SKEW_S = 60
"""Maximum age of a price relative to the newest. A book on hourly bars trades on much older ones, but comparing those
would measure how the market has moved, and not what a venue costs."""


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """What one unit would cost or bring in at one book, after its taker fee and slippage."""

    server: str
    book: str
    instrument: str
    net_price: float
    based_on: Literal["quote", "last price, without the spread"]
    priced_at: int | None


def rank(accounts: Sequence[tuple[str, Account]], symbol: str, target: Direction) -> tuple[list[Offer], list[str]]:
    """Return the offers of these accounts, best first, and why other books with the symbol make none.

    Each account comes with the name of its server. Raises QuorumError if the offers cannot be compared.
    """
    found = [(*each, ticker) for each in accounts for ticker in each[1].tickers if is_named(ticker.instrument, symbol)]
    if len({account.real_money for _, account, _ in found if account.accepts_orders}) > 1:
        raise QuorumError(f"some books trade {symbol} on paper and others with real money; choose with `books`")
    newest = max((ticker.priced_at or 0 for _, _, ticker in found), default=0)
    offers, skipped, units, sign = [], [], set(), 1 if target == "long" else -1
    for server, account, ticker in found:
        if any(order.instrument == ticker.instrument for order in account.open_orders):
            # Otherwise a repeated call would propose the same trade to the second best book.
            raise QuorumError(f"{account.book} on {server} has an open order for {symbol}; wait for it, or cancel it")
        if obstacle := _obstacle(account, ticker, target, newest):
            skipped.append(f"{ticker.instrument} in {account.book} on {server}: {obstacle}")
            continue
        quote = ticker.quote
        price = (quote.ask if target == "long" else quote.bid) if quote else ticker.price or 0.0
        offer = Offer(
            server=server,
            book=account.book,
            instrument=ticker.instrument,
            net_price=price * (1 + sign * account.slippage_bps / 10_000) * (1 + sign * account.taker_bps / 10_000),
            based_on="quote" if quote else "last price, without the spread",
            priced_at=ticker.priced_at,
        )
        offers.append(offer)
        units.add((account.currency, ticker.multiplier))
    if len(units) > 1:
        raise QuorumError(f"the books trade {symbol} in different currencies or contract sizes; choose with `books`")
    return sorted(offers, key=lambda offer: sign * offer.net_price), skipped


def _obstacle(account: Account, ticker: Ticker, target: Direction, newest: int) -> str:
    busy = {each.instrument for each in account.positions} | {each.instrument for each in account.venue_orders}
    obstacles = {
        "`risk.manual_trades` is off": not account.accepts_orders,
        f"its status is {account.status}": account.status != "running",
        "its price is stale": ticker.is_stale or newest - (ticker.priced_at or 0) > MAX_SKEW_S * NS_PER_S,
        f"a breaker or a setting forbids a {target} position": target not in ticker.may_open,
        "it already has a position or an order": ticker.instrument in busy,
    }
    return next((reason for reason, applies in obstacles.items() if applies), "")
