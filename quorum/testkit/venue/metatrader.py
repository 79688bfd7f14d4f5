"""The protocol of examples/metatrader_bridge.py, with a netting account on a server that is two hours ahead of UTC.

The methods that the routes name return what the functions of the MetaTrader5 package do.
"""

import base64
import re
from decimal import Decimal
from typing import ClassVar

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.execution import OrderType, TimeInForce
from quorum.schemas.venue import Market, Placement
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.engine import MatchingEngine, RejectedError, Why
from quorum.testkit.venue.faults import Call, Faults
from quorum.testkit.venue.server import ExchangeApi, HttpRequest, HttpResponse, ResponseError, Route, Row

LOGIN = 1234567
OFFSET_S = 7200
MAX_COMMENT = 29
"""The server keeps 31 characters, but the Python package refuses more than this."""
DEAL = 1
REMOVE = 8
IMMEDIATE_OR_CANCEL = 1
TYPES: dict[int, OrderType] = {0: "market", 2: "limit", 4: "stop"}
STATES = {"open": 1, "canceled": 2, "expired": 2, "filled": 4, "rejected": 5}
RETCODES: dict[Why, tuple[int, str]] = {
    "lot": (10014, "Invalid volume"),
    "notional": (10014, "Invalid volume"),
    "funds": (10019, "No money"),
}
OFFLINE = ResponseError(409, {"error": f"the terminal is not connected to account {LOGIN}"})
FUNCTIONS: dict[str, Call] = {
    **dict.fromkeys(("terminal_info", "symbol_select", "symbol_info", "symbol_info_tick"), "public"),
    "account_info": "account",
    "positions_get": "account",
    "orders_get": "orders",
    "history_orders_get": "orders",
    "history_deals_get": "trades",
    "order_send": "place",
}


class MetaTrader(ExchangeApi):
    """Simulates the MetaTrader bridge and its terminal. `key` is the bridge's access token."""

    secret = ""
    margin_mode = 0
    UNSIGNED = ()
    ERRORS: ClassVar = {
        "error": ResponseError(200, {"result": None, "error": [-10005, "IPC timeout"]}),
        "rate_limit": OFFLINE,
        "maintenance": OFFLINE,
    }

    def __init__(self, engine: MatchingEngine, faults: Faults) -> None:
        super().__init__(engine, faults)
        engine.unique_ids = "none"
        self.labels: dict[int, Row] = {}
        """Magic number and comment by ticket."""
        self._passed_on = set[str]()
        self._alone = set[str]()

    @property
    def _markets(self) -> dict[str, Market]:
        return {self.symbol(name): market for name, market in self.engine.markets.items()}

    def routes(self) -> dict[str, Route]:
        routes: dict[str, Route] = {f"POST /mt5/{name}": (call, self._call) for name, call in FUNCTIONS.items()}
        return routes | {"REMOVE /mt5/order_send": ("cancel", self._call)}

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        is_cancel = re.search(rf'"action":\s*{REMOVE}\b', request.body)  # faults tell cancels from orders by route
        response = super().answer(request._replace(method="REMOVE") if is_cancel else request)
        if response and isinstance(response.body, dict):
            return response._replace(
                body=response.body | {"now_ms": self.engine.now() // NS_PER_MS, "offset_s": OFFSET_S, "guards": True}
            )
        return response

    def authenticate(self, request: HttpRequest) -> None:
        if request.headers.get("authorization") != f"Bearer {self.key}":
            raise ResponseError(401, {"error": "wrong token"})

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (market.instrument.partition("@")[0],)

    def terminal_info(self) -> Row:
        return {"connected": True, "trade_allowed": True, "tradeapi_disabled": False}

    def account_info(self) -> Row:
        currency = next(iter(self._markets.values())).quote
        account = {"login": LOGIN, "margin_mode": self.margin_mode, "trade_allowed": True, "trade_expert": True}
        return account | {
            "trade_mode": 0,
            "currency": currency,
            "balance": float(self.engine.account.balances[currency]),
        }

    def symbol_select(self, symbol: str) -> bool:
        return symbol in self._markets

    def symbol_info(self, symbol: str) -> Row:
        market = self._markets[symbol]
        return {
            "name": symbol,
            "currency_base": market.base,
            "currency_profit": market.quote,
            "volume_step": float(market.lot_size),
            "volume_min": float(market.min_quantity),
            "volume_max": float(market.max_quantity),
            "trade_mode": 4 if market.status == "trading" else 0,
            "point": float(market.tick_size),
            "trade_tick_size": float(market.tick_size),
            "trade_contract_size": float(market.multiplier),
            "filling_mode": 2,
            "expiration_time": 0,
        }

    def symbol_info_tick(self, symbol: str) -> Row:
        quote = self.engine.published_quote(self._markets[symbol].instrument)
        return {"bid": float(quote.bid), "ask": float(quote.ask), "time_msc": _server_ms(quote.at or 0)}

    def positions_get(self) -> list[Row]:
        held = {symbol: self.engine.position(market.instrument) for symbol, market in self._markets.items()}
        return [
            {"symbol": name, "type": int(size < 0), "volume": float(abs(size))} for name, size in held.items() if size
        ]

    def orders_get(self) -> list[Row]:
        return [self._row(order) for order in self.engine.open_orders()]

    def history_orders_get(self, start_s: int, end_s: int) -> list[Row]:
        ended = (order for order in self.engine.all_orders() if order.status != "open")
        return [self._row(order) for order in ended if start_s <= _server_ms(order.at) // 1000 <= end_s]

    def history_deals_get(self, start_s: int, end_s: int) -> list[Row]:
        return [
            {
                "ticket": int(trade.id),
                "order": int(trade.venue_order),
                "symbol": symbol,
                "type": int(trade.side == "sell"),
                "volume": float(trade.quantity),
                "price": float(trade.price),
                "commission": -float(trade.fee),
                "fee": 0.0,
                "swap": 0.0,
                "time_msc": _server_ms(trade.at),
            }
            for symbol, market in self._markets.items()
            for trade in self.faults.garble(self.engine.trades(market.instrument))
            if start_s <= _server_ms(trade.at) // 1000 <= end_s
        ]

    def order_send(self, request: Row) -> Row:
        if request["action"] == REMOVE:
            is_canceled = self.faults.cancel(self.engine.order(request["order"]))
            return _result(10009, "Request executed") if is_canceled else _result(10013, "Invalid request")
        labels = {"magic": request.get("magic", 0), "comment": request.get("comment", "")}
        if len(labels["comment"]) > MAX_COMMENT:
            raise ResponseError(200, {"result": None, "error": [-2, 'Invalid "comment" argument']})
        if request["action"] == DEAL and request.get("type_filling") != IMMEDIATE_OR_CANCEL:
            return _result(10030, "Unsupported filling mode")
        kind = TYPES[request["type"] // 2 * 2]
        price = Decimal(str(request.get("price", 0)))
        is_encoded = re.fullmatch(r"[A-Za-z0-9+/]{22}", labels["comment"])
        lives: dict[OrderType, TimeInForce] = {"market": "ioc", "limit": "post_only"}
        placement = Placement(
            id=base64.b64decode(labels["comment"] + "==").hex() if is_encoded else labels["comment"],
            instrument=self._markets[request["symbol"]].instrument,
            side="sell" if request["type"] % 2 else "buy",
            order_type=kind,
            quantity=Decimal(str(request["volume"])),
            limit_price=price if kind == "limit" else None,
            trigger_price=price if kind == "stop" else None,
            time_in_force=lives.get(kind, "gtc"),
            send_by=0,
        )
        try:
            (order,) = self.engine.submit([placement])
        except RejectedError as error:
            return _result(*RETCODES.get(error.why, (10015, "Invalid price")))
        self.labels[order.number] = labels
        deal = int(self.engine.fills[-1].id) if order.filled else 0
        done = _result(10010 if order.filled and order.left else 10009, "Request executed")
        return done | {"order": order.number, "deal": deal, "volume": float(order.filled or placement.quantity)}

    def _call(self, params: Row) -> object:
        self._alone &= {params.get("session")}
        if "send_by_ms" in params:
            if self.engine.now() // NS_PER_MS > params["send_by_ms"]:
                raise ResponseError(410, {"error": "the request came too late"})
            if params["once"] in self._passed_on:
                raise ResponseError(423, {"error": "this order has been sent before"})
            if params["unlogged"] and not self._alone:
                raise ResponseError(409, {"error": "another executor may have taken over"})
            self._passed_on.add(params["once"])
            self._alone.add(params["session"])
        return {"result": getattr(self, params["*"])(*params["args"]), "error": None}

    def _row(self, order: AcceptedOrder) -> Row:
        placement = order.placement
        kind = {name: number for number, name in TYPES.items()}.get(placement.order_type, 2)
        return self.labels.get(order.number, {"magic": 0, "comment": ""}) | {
            "ticket": order.number,
            "symbol": self.symbol(placement.instrument),
            "type": kind + (placement.side == "sell"),
            "state": STATES[order.status],
            "volume_initial": float(placement.quantity),
            "volume_current": float(order.left),
            "price_open": float(placement.trigger_price or placement.limit_price or 0),
        }


def _result(retcode: int, comment: str) -> Row:
    return {"retcode": retcode, "comment": comment, "order": 0, "deal": 0, "volume": 0.0}


def _server_ms(at: int) -> int:
    return at // NS_PER_MS + OFFSET_S * 1000
