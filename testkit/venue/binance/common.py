"""What Binance's spot and futures APIs share: signatures, `recvWindow`, and placing, finding and cancelling orders."""

from __future__ import annotations

import hmac
import re
from abc import abstractmethod
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, ClassVar

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.execution import OrderType, Side
from quorum.schemas.venue import Market, Placement, TradeReport
from quorum.testkit.venue.account import Order
from quorum.testkit.venue.binance.public import (
    MarketData,
    Row,
    error,
    market_of,
    markets_of,
    page,
    symbol_of,
    text,
)
from quorum.testkit.venue.engine import Rule
from quorum.testkit.venue.faults import Symptom
from quorum.testkit.venue.server import Dialect, Request, Response, Route

HOUR_MS = 3_600_000
MAX_RECV_WINDOW_MS = 60_000
MAX_AHEAD_MS = 1000
_SIDES: dict[str, Side] = {"BUY": "buy", "SELL": "sell"}
_SYMPTOMS = {
    "error": (-1007, "Timeout waiting for response from backend server. Send status unknown.", 503),
    "rate_limit": (-1003, "Too many requests.", 429),
    "maintenance": (1, "System is under maintenance.", 503),
}
_OTHER_WALLETS = ("capital/config/getall", "margin/allPairs", "margin/isolated/allPairs")
"""ccxt reads these with the markets."""


class Binance(Dialect):
    """The base of both dialects."""

    PREFIX: ClassVar[str]
    RULES: ClassVar[Mapping[str, tuple[int, str]]]
    TYPES: ClassVar[Mapping[str, tuple[OrderType, bool]]]
    """For each of Binance's order types: ours, and whether it has a limit price."""
    IN_FORCE: ClassVar[Mapping[str, Any]]
    SPAN_HOURS: ClassVar[int]
    """Longest span of a query for trades or orders."""

    @abstractmethod
    def listing(self, market: Market) -> Row:
        """Return what a market has in `exchangeInfo` besides the common fields and filters."""

    @abstractmethod
    def order_fields(self, order: Order) -> Row:
        """Return an order's fields besides the common ones."""

    @abstractmethod
    def trade_fields(self, trade: TradeReport) -> Row:
        """Return a trade's fields besides the common ones."""

    def is_listed(self, order: Order) -> bool:
        """Return whether the ordinary endpoints know an order."""
        return True

    def routes(self) -> dict[str, Route]:
        no_markets: Route = ("public", lambda _: {"symbols": []})
        nothing: Route = ("public", lambda _: [])
        return {
            **{f"GET /{api}/exchangeInfo": no_markets for api in ("api/v3", "fapi/v1", "dapi/v1")},
            **{f"GET /sapi/v1/{path}": nothing for path in _OTHER_WALLETS},
            **MarketData(self.engine).routes(self.PREFIX),
            "GET /sapi/v1/account/apiRestrictions": ("account", self._restrictions),
            f"GET {self.PREFIX}/exchangeInfo": ("public", self._exchange_info),
            f"GET {self.PREFIX}/order": ("orders", self._query),
            f"GET {self.PREFIX}/openOrders": ("orders", self._open_orders),
            f"GET {self.PREFIX}/allOrders": ("orders", self._all_orders),
            f"DELETE {self.PREFIX}/order": ("cancel", self._cancel),
        }

    def authenticate(self, request: Request) -> None:
        if request.headers.get("x-mbx-apikey") != self.key:
            raise error(-2015, "Invalid API-key, IP, or permissions for action.", 401)
        params, signed = request.params, re.sub(r"&?signature=\w{64}", "", request.query + request.body)
        if params["signature"].lower() != hmac.new(self.secret.encode(), signed.encode(), "sha256").hexdigest():
            raise error(-1022, "Signature for this request is not valid.")
        age_ms, window_ms = (
            self.engine.now() // NS_PER_MS - int(params["timestamp"]),
            int(params.get("recvWindow", 5000)),
        )
        if window_ms > MAX_RECV_WINDOW_MS:
            raise error(-1131, "recvWindow must be less than 60000.")
        if age_ms <= -MAX_AHEAD_MS:
            raise error(-1021, "Timestamp for this request was 1000ms ahead of the server's time.")
        if age_ms > window_ms:
            raise error(-1021, "Timestamp for this request is outside of the recvWindow.")

    def refusal(self, why: Rule | Symptom) -> Response:
        return (error(*_SYMPTOMS[why]) if why in _SYMPTOMS else error(*self.RULES[why])).response

    def malformed(self, what: str) -> Response:
        return error(-1102, f"Mandatory parameter {what} was not sent, was empty/null, or malformed.").response

    def placement(self, params: Row) -> Placement:
        """Read an order. Features that are not simulated are refused, not ignored."""
        if params["type"] not in self.TYPES:
            raise error(-1116, "Invalid orderType.")
        kind, has_limit = self.TYPES[params["type"]]
        for name in ("icebergQty", "trailingDelta", "closePosition", *(() if has_limit else ("price", "timeInForce"))):
            if name in params:
                raise error(-1106, f"Parameter '{name}' sent when not required.")
        id = params.get("newClientOrderId") or f"auto{params['type']}{len(self.engine.orders)}"
        if not re.fullmatch(r"[.A-Z:/a-z0-9_-]{1,36}", id):
            raise error(-1100, "Illegal characters found in parameter 'newClientOrderId'.")
        if params.get("timeInForce", "GTC") not in self.IN_FORCE:
            raise error(-1115, "Invalid timeInForce.")
        return Placement(
            id=id,
            instrument=market_of(self.engine, params).instrument,
            side=_SIDES[params["side"]],
            order_type=kind,
            quantity=Decimal(params["quantity"]),
            limit_price=Decimal(params["price"]) if has_limit else None,
            trigger_price=Decimal(params["stopPrice"]) if kind in ("stop", "take_profit") else None,
            time_in_force="post_only" if "MAKER" in params["type"] else self.IN_FORCE[params.get("timeInForce", "GTC")],
            reduce_only=params.get("reduceOnly", "").lower() == "true",
            send_by=0,
        )

    def order_row(self, order: Order) -> Row:
        placement = order.placement
        kind = (placement.order_type, placement.limit_price is not None)
        return {
            "symbol": symbol_of(self.engine.markets[placement.instrument]),
            "orderId": order.number,
            "clientOrderId": placement.id,
            "side": placement.side.upper(),
            "type": next(name for name, each in self.TYPES.items() if each == kind),
            "timeInForce": next(
                (name for name, each in self.IN_FORCE.items() if each == placement.time_in_force), "GTC"
            ),
            "status": order.status.upper() if order.status != "open" else "PARTIALLY_FILLED" if order.filled else "NEW",
            "price": text(placement.limit_price),
            "stopPrice": text(placement.trigger_price),
            "origQty": text(placement.quantity),
            "executedQty": text(order.filled),
            "time": order.at // NS_PER_MS,
            "updateTime": order.updated_at // NS_PER_MS,
            **self.order_fields(order),
        }

    def trade_row(self, trade: TradeReport) -> Row:
        return {
            "symbol": symbol_of(self.engine.markets[trade.instrument]),
            "id": int(trade.id),
            "orderId": int(trade.venue_order),
            "price": text(trade.price),
            "qty": text(trade.quantity),
            "quoteQty": text(trade.price * trade.quantity),
            "commission": text(trade.fee),
            "commissionAsset": trade.fee_currency,
            "time": trade.at // NS_PER_MS,
            **self.trade_fields(trade),
        }

    def my_trades(self, request: Request) -> list[Row]:
        params = self.within_span(request.params)
        trades = self.engine.trades(market_of(self.engine, params).instrument)
        wanted = (trade for trade in trades if params.get("orderId") in (None, trade.venue_order))
        return self.faults.garble([self.trade_row(each) for each in page(wanted, params, lambda t: (int(t.id), t.at))])

    def within_span(self, params: Row) -> Row:
        """Refuse a span that is too long, and end one that has only a start."""
        if "startTime" not in params:
            return params
        last_ms = int(params["startTime"]) + self.SPAN_HOURS * HOUR_MS
        if int(params.get("endTime", 0)) > last_ms:
            raise error(-1127, f"More than {self.SPAN_HOURS} hours between startTime and endTime.")
        return {"endTime": last_ms, **params}

    def resting(self, request: Request) -> list[Order]:
        names = {market.instrument for market in markets_of(self.engine, request.params)}
        return [order for order in self.engine.open_orders() if order.placement.instrument in names]

    def cancel_all(self, request: Request) -> list[Row]:
        orders = list(filter(self.is_listed, self.resting(request)))
        for order in orders:
            self.faults.cancel(order)
        return [self.order_row(order) for order in orders]

    def _named(self, params: Row) -> Order | None:
        engine, name = self.engine, market_of(self.engine, params).instrument
        order = (
            engine.order(int(params["orderId"])) if "orderId" in params else engine.find(params["origClientOrderId"])
        )
        return order if order and order.placement.instrument == name and self.is_listed(order) else None

    def _query(self, request: Request) -> Row:
        if order := self._named(request.params):
            return self.order_row(order)
        raise error(-2013, "Order does not exist.")

    def _cancel(self, request: Request) -> Row:
        if (order := self._named(request.params)) and self.faults.cancel(order):
            return self.order_row(order)
        raise error(-2011, "Unknown order sent.")

    def _open_orders(self, request: Request) -> list[Row]:
        return [self.order_row(order) for order in self.resting(request) if self.is_listed(order)]

    def _all_orders(self, request: Request) -> list[Row]:
        params = self.within_span(request.params)
        name = market_of(self.engine, params).instrument
        orders = (
            each for each in self.engine.all_orders() if each.placement.instrument == name and self.is_listed(each)
        )
        return [self.order_row(order) for order in page(orders, params, lambda order: (order.number, order.at))]

    def _restrictions(self, request: Request) -> Row:
        return {
            "ipRestrict": True,
            "enableReading": True,
            "enableWithdrawals": self.engine.can_withdraw,
            "enableInternalTransfer": False,
            "enableSpotAndMarginTrading": True,
            "enableFutures": True,
        }

    def _exchange_info(self, request: Request) -> Row:
        markets = list(self.engine.markets.values())
        if self.engine.fee_in in self.engine.account.balances:
            markets.append(replace(markets[0], base=self.engine.fee_in))
        return {"serverTime": self.engine.now() // NS_PER_MS, "symbols": [self._symbol(market) for market in markets]}

    def _symbol(self, market: Market) -> Row:
        own, tick, least = self.listing(market), text(market.tick_size), text(max(market.min_quantity, market.lot_size))
        return own | {
            "symbol": symbol_of(market),
            "status": "TRADING" if market.status == "trading" else "BREAK",
            "baseAsset": market.base,
            "quoteAsset": market.quote,
            "baseAssetPrecision": 8,
            "quotePrecision": 8,
            "orderTypes": list(self.TYPES),
            "filters": [
                {"filterType": "PRICE_FILTER", "minPrice": tick, "maxPrice": "10000000", "tickSize": tick},
                {"filterType": "LOT_SIZE", "minQty": least, "maxQty": "90000000000", "stepSize": text(market.lot_size)},
                {"filterType": "MARKET_LOT_SIZE", "minQty": "0", "maxQty": text(market.max_quantity), "stepSize": "0"},
                *own["filters"],
            ],
        }
