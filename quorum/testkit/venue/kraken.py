"""Kraken's spot REST API. Errors come with status 200, and a pair has several names: XXBTZUSD, XBTUSD, XBT/USD."""

import base64
import hashlib
import hmac
from datetime import datetime
from decimal import Decimal
from typing import Any, ClassVar
from uuid import UUID

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderType, TimeInForce
from quorum.schemas.venue import Market, Placement, TradeReport
from quorum.testkit.venue.account import ZERO, AcceptedOrder
from quorum.testkit.venue.server import ExchangeApi, HttpRequest, HttpResponse, ResponseError, Route, Row
from quorum.testkit.venue.tape import candles

PAGE = 50
MAX_DEADLINE_S = 60
MAX_FREE_TEXT = 18
OLD_ASSETS = {"BTC": "XXBT", "ETH": "XETH", "USD": "ZUSD", "EUR": "ZEUR"}
TYPES: dict[str, OrderType] = {"market": "market", "limit": "limit", "stop-loss": "stop", "take-profit": "take_profit"}
TYPE_NAMES = {ours: theirs for theirs, ours in TYPES.items()}
PERMISSIONS = [
    "query-funds",
    "query-open-trades",
    "query-closed-trades",
    "modify-trades",
    "close-trades",
    "create-ws-token",
]
MESSAGES: dict[Any, str] = {
    "symbol": "EQuery:Unknown asset pair",
    "lot": "EGeneral:Invalid arguments:volume minimum not met",
    "tick": "EOrder:Tick size check failed",
    "notional": "EOrder:Cost minimum not met",
    "duplicate": "EGeneral:Invalid arguments:cl_ord_id not unique",
    "would_trigger": "EOrder:Invalid price",  # only for an amendment; a guess
    "would_take": "EOrder:Post only order",
    "funds": "EOrder:Insufficient funds",
    "error": "EService:Unavailable",
    "rate_limit": "EAPI:Rate limit exceeded",
    "maintenance": "EService:Market in cancel_only mode",
}


class Kraken(ExchangeApi):
    """Simulates Kraken's spot API. Each request needs a higher nonce than the one before."""

    ERRORS: ClassVar = {why: ResponseError(200, {"error": [text]}) for why, text in MESSAGES.items()}
    _nonce = 0

    def routes(self) -> dict[str, Route]:
        routes: dict[str, Route] = {
            "Time": ("public", lambda _: {"unixtime": self.engine.now() // NS_PER_S}),
            "Assets": ("public", self._assets),
            "AssetPairs": ("public", lambda _: {_pair(each): _listing(each) for each in self.engine.markets.values()}),
            "Ticker": ("public", self._ticker),
            "Depth": ("public", self._depth),
            "Trades": ("public", self._tape),
            "OHLC": ("public", self._candles),
            "GetApiKeyInfo": ("account", self._key),
            "BalanceEx": ("account", self._balances),
            "TradeVolume": ("account", self._fees),
            "AddOrder": ("place", self._add),
            "AmendOrder": ("place", self._amend),
            "GetWebSocketsToken": ("account", lambda _: {"token": "test-token", "expires": 900}),
            "CancelOrder": ("cancel", self._cancel),
            "OpenOrders": ("orders", lambda params: {"open": self._rows(self._orders(params, is_open=True))}),
            "ClosedOrders": ("orders", self._closed),
            "QueryOrders": ("orders", self._query),
            "TradesHistory": ("trades", self._history),
        }
        return {
            ("GET /0/public/" if each[0] == "public" else "POST /0/private/") + name: each
            for name, each in routes.items()
        }

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        response = super().answer(request)
        if response and isinstance(response.body, dict) and "error" not in response.body:
            return HttpResponse(200, {"error": [], "result": response.body})
        return response

    def authenticate(self, request: HttpRequest) -> None:
        nonce = str(request.params["nonce"])
        signed = request.path.encode() + hashlib.sha256((nonce + request.body).encode()).digest()
        signature = base64.b64encode(hmac.digest(base64.b64decode(self.secret), signed, "sha512")).decode()
        if request.headers.get("api-key") != self.key:
            raise _error("EAPI:Invalid key")
        if request.headers.get("api-sign") != signature:
            raise _error("EAPI:Invalid signature")
        if int(nonce) <= self._nonce:
            raise _error("EAPI:Invalid nonce")
        self._nonce = int(nonce)

    def malformed(self, what: str) -> ResponseError:
        return _error("EGeneral:Invalid arguments:" + what.strip("'"))

    def symbols(self, market: Market) -> tuple[str, ...]:
        return _pair(market), _altname(market), f"{market.base}/{market.quote}"

    def _assets(self, _: Row) -> object:
        common = {"aclass": "currency", "decimals": 10, "display_decimals": 5, "status": "enabled"}
        return {_asset(code): {"altname": _short(code), **common} for code in self.currencies()}

    def _ticker(self, params: Row) -> object:
        market = self.market(params["pair"])
        quote = self.engine.quotes[market.instrument]
        return {_pair(market): {"a": [quote.ask, "1", "1.000"], "b": [quote.bid, "1", "1.000"], "c": [quote.bid, "1"]}}

    def _depth(self, params: Row) -> object:
        market = self.market(params["pair"])
        quote = self.engine.quotes[market.instrument]
        at_s = self.engine.now() // NS_PER_S
        return {_pair(market): {"asks": [[quote.ask, "1.000", at_s]], "bids": [[quote.bid, "1.000", at_s]]}}

    def _tape(self, params: Row) -> object:
        market = self.market(params["pair"])
        since = int(params.get("since", 0))
        count = int(params.get("count", 1000))
        since *= NS_PER_S if since < 10 * NS_PER_S else 1  # either seconds, or the `last` of the page before
        prints = [each for each in self.engine.tape[market.instrument] if each.at > since]
        prints = prints[:count] if since else prints[-count:]
        rows = [[each.price, each.quantity, each.at / NS_PER_S, "s", "m", "", each.number] for each in prints]
        return {_pair(market): rows, "last": str(prints[-1].at if prints else since)}

    def _candles(self, params: Row) -> object:
        market = self.market(params["pair"])
        since_s = int(params.get("since", 0))
        rows = [
            [bar.start_s, *bar.prices, bar.turnover / bar.volume, bar.volume, bar.trades]
            for bar in candles(self.engine.tape[market.instrument], int(params.get("interval", 1)) * 60, since_s + 1)
        ]
        return {_pair(market): rows[-720:], "last": rows[-2][0] if len(rows) > 1 else since_s}

    def _key(self, _: Row) -> object:
        granted = PERMISSIONS + ["withdraw-funds"] * self.engine.can_withdraw
        return {"apiKey": self.key, "nonceWindow": "0", "permissions": granted, "queryFrom": "0", "queryTo": "0"}

    def _balances(self, _: Row) -> object:
        return {
            _asset(code): {"balance": f"{total:f}", "hold_trade": f"{self.engine.locked(code):f}"}
            for code, total in list(self.engine.account.balances.items())
        }

    def _fees(self, params: Row) -> object:
        market = self.market(params["pair"])
        rates = {"fees": market.taker_bps, "fees_maker": market.maker_bps}
        return {name: {_pair(market): {"fee": (bps or ZERO) / 100}} for name, bps in rates.items()}

    def _add(self, params: Row) -> object:
        if "deadline" in params:
            left_s = datetime.fromisoformat(params["deadline"]).timestamp() - self.engine.now() / NS_PER_S
            if not 0 < left_s <= MAX_DEADLINE_S:
                raise ValueError("deadline")
        kind = TYPES[params["ordertype"]]
        flags = params.get("oflags", "").split(",")
        if params["type"] not in ("buy", "sell") or "viqc" in flags or params.keys() & {"leverage", "validate"}:
            raise ValueError("not simulated")
        life: TimeInForce = "ioc" if params.get("timeinforce") == "IOC" else "gtc"
        placement = Placement(
            id=_client_id(params),
            instrument=self.market(params["pair"]).instrument,
            side=params["type"],
            order_type=kind,
            quantity=Decimal(params["volume"]),
            limit_price=Decimal(params["price"]) if kind == "limit" else None,
            trigger_price=None if kind in ("market", "limit") else Decimal(params["price"]),
            time_in_force="post_only" if "post" in flags else life,
            send_by=0,
        )
        (order,) = self.engine.submit([placement], may_trigger=True)
        return {"descr": {"order": self._row(order)["descr"]["order"]}, "txid": [_txid("O", order.number)]}

    def _amend(self, params: Row) -> object:
        terms = Decimal(params["order_qty"]), Decimal(params["trigger_price"])
        if not self.engine.amend(self.engine.find(_client_id(params)), *terms):
            raise _error("EOrder:Unknown order")
        return {"amend_id": _txid("T", 0)}

    def _cancel(self, params: Row) -> object:
        find = self.engine.find
        order = self.engine.order
        if not self.faults.cancel(
            find(_client_id(params)) if "cl_ord_id" in params else order(_number(params["txid"]))
        ):
            raise _error("EOrder:Unknown order")
        return {"count": 1}

    def _orders(self, params: Row, *, is_open: bool) -> list[AcceptedOrder]:
        wanted = _client_id(params)
        orders = reversed(self.engine.all_orders())
        return [each for each in orders if (each.status == "open") == is_open and wanted in ("", each.placement.id)]

    def _closed(self, params: Row) -> object:
        orders = [each for each in self._orders(params, is_open=False) if _within(params, each.updated_at)]
        return {"closed": self._rows(orders[int(params.get("ofs", 0)) :][:PAGE]), "count": len(orders)}

    def _query(self, params: Row) -> object:
        if not params.get("userref", "0").lstrip("-").isdecimal():
            raise ValueError("userref")
        orders = [self.engine.order(_number(txid)) for txid in params["txid"].split(",")]
        if not all(orders):
            raise _error("EOrder:Invalid order")
        return self._rows(list(filter(None, orders)))

    def _history(self, params: Row) -> object:
        trades = [each for each in reversed(self.engine.trades()) if _within(params, each.at)]
        page = trades[int(params.get("ofs", 0)) :][:PAGE]
        rows = {_txid("T", int(each.id)): self._trade(each) for each in self.faults.garble(page)}
        return {"trades": rows, "count": len(trades)}

    def _rows(self, orders: list[AcceptedOrder]) -> Row:
        return {_txid("O", order.number): self._row(order) for order in orders}

    def _row(self, order: AcceptedOrder) -> Row:
        placement = order.placement
        pair = _altname(self.engine.markets[placement.instrument])
        kind = TYPE_NAMES[placement.order_type]
        price = placement.trigger_price or placement.limit_price
        words = f"{placement.side} {placement.quantity:.8f} {pair} @ {kind.replace('-', ' ')} {price or ''}".strip()
        row = {
            "refid": None,
            "userref": None,
            "status": {"open": "open", "filled": "closed"}.get(order.status, "canceled"),
            "reason": order.reason or None,
            "opentm": order.at / NS_PER_S,
            "descr": {"pair": pair, "type": placement.side, "ordertype": kind, "price": price or "0", "order": words},
            "vol": f"{placement.quantity:.8f}",
            "vol_exec": f"{order.filled:.8f}",
            "cost": f"{order.cost:.5f}",
            "price": f"{order.average_price:.5f}",
            "oflags": "post,fciq" if placement.time_in_force == "post_only" else "fciq",
        }
        if placement.id:
            row["cl_ord_id"] = placement.id if len(placement.id) <= MAX_FREE_TEXT else str(UUID(placement.id))
        return row if order.status == "open" else row | {"closetm": order.updated_at / NS_PER_S}

    def _trade(self, trade: TradeReport) -> object:
        market = self.engine.markets[trade.instrument]
        fee_price = trade.price if trade.fee_currency == market.base else trade.fee_price or 1
        return {
            "ordertxid": _txid("O", int(trade.venue_order)),
            "pair": _pair(market),
            "time": trade.at // 1000 / 1e6,
            "type": trade.side,
            "ordertype": TYPE_NAMES[self.engine.orders[int(trade.venue_order)].placement.order_type],
            "price": f"{trade.price:f}",
            "cost": f"{trade.price * trade.quantity:f}",
            "fee": f"{trade.fee * fee_price:f}",  # stated in the quote currency, whichever was charged
            "vol": f"{trade.quantity:.8f}",
            "trade_id": int(trade.id),
            "maker": trade.is_maker,
        }


def _error(text: str) -> ResponseError:
    return ResponseError(200, {"error": [text]})


def _within(params: Row, at: int) -> bool:
    return Decimal(params.get("start", -1)) < Decimal(at) / NS_PER_S <= Decimal(params.get("end", "inf"))


def _client_id(params: Row) -> str:
    text = str(params.get("cl_ord_id", ""))
    return text if len(text) <= MAX_FREE_TEXT else UUID(text).hex


def _txid(letter: str, number: int) -> str:
    return f"{letter}QUORM-{number // 10**6:05}-{number % 10**6:06}"


def _number(txid: str) -> int:
    digits = txid[6:].replace("-", "")
    return int(digits) if digits.isdecimal() else 0


def _asset(code: str) -> str:
    return OLD_ASSETS.get(code, code)


def _short(code: str) -> str:
    return "XBT" if code == "BTC" else code


def _altname(market: Market) -> str:
    return _short(market.base) + _short(market.quote)


def _pair(market: Market) -> str:
    is_old = market.base in OLD_ASSETS and market.quote in OLD_ASSETS
    return _asset(market.base) + _asset(market.quote) if is_old else _altname(market)


def _listing(market: Market) -> object:
    return {
        "altname": _altname(market),
        "wsname": f"{_short(market.base)}/{_short(market.quote)}",
        "base": _asset(market.base),
        "quote": _asset(market.quote),
        "pair_decimals": len(f"{market.tick_size.normalize():f}".partition(".")[2]),
        "lot_decimals": -market.lot_size.adjusted(),
        "fees": [[0, float(market.taker_bps or 0) / 100]],
        "fees_maker": [[0, float(market.maker_bps or 0) / 100]],
        "ordermin": f"{market.min_quantity:f}",
        "costmin": f"{market.min_notional:f}",
        "tick_size": f"{market.tick_size:f}",
        "status": "online",
    }
