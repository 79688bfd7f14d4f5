"""Coinbase's Advanced Trade API for spot. A refused order comes with status 200, and a repeated client id returns the
first order.
"""

import base64
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import ClassVar
from uuid import UUID

import orjson
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderType, TimeInForce
from quorum.schemas.venue import Market, Placement, TradeReport
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.engine import fee_rates
from quorum.testkit.venue.server import SIDES, ExchangeApi, HttpRequest, ResponseError, Route, Row
from quorum.testkit.venue.tape import candles

PAGE = 100
EPOCH = datetime.fromtimestamp(0, UTC)
KEY = Ed25519PrivateKey.from_private_bytes(b"the test venue's public test key")
ECDSA_KEY = ec.derive_private_key(int.from_bytes(KEY.private_bytes_raw()), ec.SECP256R1())
TYPES: dict[str, OrderType] = {
    "market_market_ioc": "market",
    "sor_limit_ioc": "limit",
    "limit_limit_gtc": "limit",
    "stop_limit_stop_limit_gtc": "stop",
}
MINUTES = {"ONE_MINUTE": 1, "FIVE_MINUTE": 5, "FIFTEEN_MINUTE": 15, "THIRTY_MINUTE": 30}
MINUTES |= {"ONE_HOUR": 60, "TWO_HOUR": 120, "SIX_HOUR": 360, "ONE_DAY": 1440}


def _error(status: int, code: str, text: str = "try again later") -> ResponseError:
    return ResponseError(status, {"error": code, "error_details": text, "message": text})


def _failure(preview: str, error: str = "") -> ResponseError:
    reasons = {"error": error or preview, "preview_failure_reason": f"PREVIEW_{preview}"}
    return ResponseError(200, {"success": False, "error_response": reasons | {"message": "", "error_details": ""}})


def _verify(algorithm: str, signature: bytes, signed: bytes) -> None:
    """Raise InvalidSignature unless one of the venue's keys has made a JWT's signature."""
    if algorithm == "ES256":  # a JWT has the two numbers side by side
        numbers = encode_dss_signature(int.from_bytes(signature[:32]), int.from_bytes(signature[32:]))
        ECDSA_KEY.public_key().verify(numbers, signed, ec.ECDSA(SHA256()))
    else:
        KEY.public_key().verify(signature, signed)


class Coinbase(ExchangeApi):
    """Simulates Coinbase's Advanced Trade API.

    Each request needs a JWT for its method and path, signed with `KEY` or `ECDSA_KEY`.
    """

    secret = base64.b64encode(KEY.private_bytes_raw() + KEY.public_key().public_bytes_raw()).decode()
    ERRORS: ClassVar = {
        "symbol": _failure("INVALID_PRODUCT_ID"),
        "lot": _failure("INVALID_SIZE_PRECISION"),
        "tick": _failure("INVALID_PRICE_PRECISION"),
        "notional": _failure("INVALID_QUOTE_SIZE_TOO_SMALL", "UNKNOWN_FAILURE_REASON"),
        "would_trigger": _failure("STOP_PRICE_ABOVE_LAST_TRADE_PRICE", "UNKNOWN_FAILURE_REASON"),
        "would_take": _failure("INVALID_LIMIT_PRICE_POST_ONLY"),
        "funds": _failure("INSUFFICIENT_FUND"),
        "error": _error(500, "INTERNAL"),
        "rate_limit": _error(429, "rate_limit_exceeded"),
        "maintenance": _error(503, "UNAVAILABLE"),
    }

    def routes(self) -> dict[str, Route]:
        routes: dict[str, Route] = {
            "GET /market/products": ("public", self._products),
            "GET /market/product_book": ("public", self._book),
            "GET /key_permissions": ("account", self._key),
            "GET /transaction_summary": ("account", self._fees),
            "GET /accounts": ("account", self._accounts),
            "POST /orders": ("place", self._create),
            "POST /orders/batch_cancel": ("cancel", lambda it: {"results": [*map(self._cancel, it["order_ids"])]}),
            "GET /orders/historical/batch": ("orders", self._orders),
            "GET /orders/historical/fills": ("trades", self._fills),
            "GET /orders/historical/*": ("orders", self._order),
        }
        for name in self.engine.markets:
            routes[f"GET /market/products/{self.symbol(name)}/ticker"] = "public", partial(self._ticker, name)
            routes[f"GET /market/products/{self.symbol(name)}/candles"] = "public", partial(self._candles, name)
        codes = self.currencies()
        return {
            **{name.replace(" ", " /api/v3/brokerage"): route for name, route in routes.items()},
            "GET /v2/time": ("public", lambda _: {"data": {"epoch": self.engine.now() // NS_PER_S}}),
            "GET /v2/currencies": ("public", lambda _: {"data": [{"id": code, "name": code} for code in codes]}),
            "GET /v2/currencies/crypto": ("public", lambda _: {"data": []}),
            "GET /v2/exchange-rates": ("public", lambda _: {"data": {"currency": "USD", "rates": {}}}),
            "GET /v2/accounts": ("account", self._wallets),
        }

    def authenticate(self, request: HttpRequest) -> None:
        signed, _, signature = request.headers.get("authorization", "").removeprefix("Bearer ").rpartition(".")
        try:
            header, claims = (orjson.loads(base64.urlsafe_b64decode(part + "==")) for part in signed.split("."))
            _verify(header["alg"], base64.urlsafe_b64decode(signature + "=="), signed.encode())
            method, address = (claims.get("uri") or claims["uris"][0]).split()
            is_valid = (
                header["kid"] == claims["sub"] == self.key
                and header["nonce"]
                and claims["nbf"] <= self.engine.now() // NS_PER_S < claims["exp"]
                and method == request.method
                and address.endswith(request.path)
            )
        except InvalidSignature, KeyError, TypeError, ValueError:
            is_valid = False
        if not is_valid:
            raise ResponseError(401, "Unauthorized")

    def malformed(self, what: str) -> ResponseError:
        return _error(400, "INVALID_ARGUMENT", what)

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (f"{market.base}-{market.quote}",)

    def _selected(self, params: Row) -> list[str]:
        product = params.get("product_ids") or params.get("product_id")
        return [name for name in self.engine.markets if product in (None, self.symbol(name))]

    def _products(self, params: Row) -> object:
        products = [
            {
                "product_id": self.symbols(market)[0],
                "product_type": "SPOT",
                "base_currency_id": market.base,
                "quote_currency_id": market.quote,
                "base_increment": f"{market.lot_size:f}",
                "quote_increment": f"{market.tick_size:f}",
                "price_increment": f"{market.tick_size:f}",
                "base_min_size": f"{market.min_quantity:f}",
                "quote_min_size": f"{market.min_notional:f}",
                "status": "online",
                "trading_disabled": False,
            }
            for market in self.engine.markets.values()
            if params.get("product_type", "SPOT") == "SPOT"
        ]
        return {"products": products, "num_products": len(products)}

    def _book(self, params: Row) -> object:
        product = params["product_id"]
        quote = self.engine.published_quote(self.market(product).instrument)
        sides = {"bids": [{"price": quote.bid, "size": "1"}], "asks": [{"price": quote.ask, "size": "1"}]}
        return {"pricebook": {"product_id": product, "time": _iso(quote.at or 0), **sides}}

    def _ticker(self, name: str, params: Row) -> object:
        start_s = float(params.get("start", 0))
        end_s = float(params.get("end", "inf"))
        prints = [each for each in reversed(self.engine.tape[name]) if start_s <= each.at // NS_PER_S <= end_s]
        common = {"product_id": self.symbol(name), "side": "SELL"}
        quote = self.engine.quotes[name]
        trades = [
            {"trade_id": str(each.number), "price": each.price, "size": each.quantity, "time": _iso(each.at), **common}
            for each in prints[: int(params.get("limit", PAGE))]
        ]
        return {"trades": trades, "best_bid": quote.bid, "best_ask": quote.ask}

    def _candles(self, name: str, params: Row) -> object:
        names = ("start", "open", "high", "low", "close", "volume")
        rows = [
            dict(zip(names, (str(bar.start_s), *bar.prices, bar.volume), strict=True))
            for bar in candles(self.engine.tape[name], MINUTES[params["granularity"]] * 60, int(params["start"]))
            if bar.start_s <= int(params["end"])
        ]
        return {"candles": rows[::-1]}

    def _key(self, _: Row) -> object:
        return {"can_view": True, "can_trade": True, "can_transfer": self.engine.can_withdraw}

    def _fees(self, _: Row) -> object:
        rates = fee_rates(next(iter(self.engine.markets.values())))
        return {"fee_tier": {f"{role}_fee_rate": rate for role, rate in rates.items()}}

    def _accounts(self, params: Row) -> object:
        page, cursor = _page(params, list(self.engine.account.balances.items()))
        accounts = [
            {
                "currency": code,
                "type": "ACCOUNT_TYPE_FIAT" if code in ("USD", "EUR") else "ACCOUNT_TYPE_CRYPTO",
                "available_balance": {"value": f"{total - self.engine.locked(code):f}", "currency": code},
                "hold": {"value": f"{self.engine.locked(code):f}", "currency": code},
            }
            for code, total in page
        ]
        return {"accounts": accounts, "has_next": bool(cursor), "cursor": cursor}

    def _wallets(self, _: Row) -> object:
        balances = [{"amount": f"{total:f}", "currency": code} for code, total in self.engine.account.balances.items()]
        return {"data": [{"type": "wallet", "balance": each} for each in balances]}

    def _create(self, params: Row) -> object:
        market = self.market(params["product_id"])
        side = SIDES[params["side"]]
        id = params["client_order_id"]
        ((name, terms),) = params["order_configuration"].items()
        kind = TYPES[name]
        if kind == "stop" and terms["stop_direction"].endswith("UP") != (side == "buy"):
            kind = "take_profit"
        if "quote_size" in terms:  # it includes the fee
            price = self.engine.quotes[market.instrument].ask * (1 + fee_rates(market)["taker"])
            terms["base_size"] = Decimal(terms["quote_size"]) / price // market.lot_size * market.lot_size
        if_resting: TimeInForce = "post_only" if terms.get("post_only") else "gtc"
        placement = Placement(
            id=id,
            instrument=market.instrument,
            side=side,
            order_type=kind,
            quantity=Decimal(terms["base_size"]),
            limit_price=None if kind == "market" else Decimal(terms["limit_price"]),
            trigger_price=None if kind in ("market", "limit") else Decimal(terms["stop_price"]),
            time_in_force="ioc" if name.endswith("ioc") else if_resting,
            send_by=0,
        )
        first = next((each for each in self.engine.orders.values() if id and each.placement.id == id), None)
        row = self._row(first or self.engine.submit([placement])[0])
        accepted = {name: row[name] for name in ("order_id", "product_id", "side", "client_order_id")}
        return {"success": True, "success_response": accepted, "order_configuration": row["order_configuration"]}

    def _cancel(self, order_id: str) -> object:
        success = self.faults.cancel(self.engine.order(UUID(order_id).int))
        reason = "UNKNOWN_CANCEL_FAILURE_REASON" if success else "UNKNOWN_CANCEL_ORDER"
        return {"success": success, "failure_reason": reason, "order_id": order_id}

    def _order(self, params: Row) -> object:
        if order := self.engine.order(UUID(params["*"]).int):
            return {"order": self._row(order)}
        raise _error(404, "unknown", "order with this orderID was not found")

    def _orders(self, params: Row) -> object:
        names = self._selected(params)
        span = _span(params, "date")
        orders = [each for each in self.engine.all_orders() if each.placement.instrument in names and each.at in span]
        page, cursor = _page(params, [each for each in orders if params.get("order_status") in (None, _status(each))])
        return {"orders": [*map(self._row, page)], "sequence": "0", "has_next": bool(cursor), "cursor": cursor}

    def _fills(self, params: Row) -> object:
        names = self._selected(params)
        span = _span(params, "sequence_timestamp")
        page, cursor = _page(
            params, [each for each in self.engine.trades() if each.instrument in names and each.at in span]
        )
        return {"fills": [*map(self._fill, self.faults.garble(page))], "cursor": cursor}

    def _row(self, order: AcceptedOrder) -> Row:
        placement = order.placement
        is_ioc = order.placement.time_in_force == "ioc"
        kind = "MARKET"
        name = "market_market_ioc"
        terms: dict[str, object] = {"base_size": f"{placement.quantity:f}"}
        if placement.trigger_price:
            kind = "STOP_LIMIT"
            name = "stop_limit_stop_limit_gtc"
            terms |= {"limit_price": placement.limit_price, "stop_price": placement.trigger_price}
        elif placement.limit_price:
            kind = "LIMIT"
            name = "sor_limit_ioc" if is_ioc else "limit_limit_gtc"
            terms |= {"limit_price": placement.limit_price, "post_only": placement.time_in_force == "post_only"}
        return {
            "order_id": UUID(int=order.number),
            "product_id": self.symbol(placement.instrument),
            "order_configuration": {name: terms},
            "side": placement.side.upper(),
            "client_order_id": placement.id,
            "status": _status(order),
            "time_in_force": "IMMEDIATE_OR_CANCEL" if is_ioc else "GOOD_UNTIL_CANCELLED",
            "created_time": _iso(order.at),
            "filled_size": f"{order.filled:f}",
            "average_filled_price": f"{order.average_price:f}",
            "order_type": kind,
            "reject_message": "",
            "cancel_message": order.reason,
        }

    def _fill(self, trade: TradeReport) -> object:
        return {
            "entry_id": trade.id.zfill(64),
            "trade_id": UUID(int=int(trade.id)),
            "order_id": UUID(int=int(trade.venue_order)),
            "trade_time": _iso(trade.at),
            "trade_type": "FILL",
            "price": f"{trade.price:f}",
            "size": f"{trade.quantity:f}",
            "commission": f"{trade.fee:f}",
            "product_id": self.symbol(trade.instrument),
            "sequence_timestamp": _iso(trade.at),
            "liquidity_indicator": "MAKER" if trade.is_maker else "TAKER",
            "size_in_quote": False,
            "side": trade.side.upper(),
        }


def _status(order: AcceptedOrder) -> str:
    return {"open": "OPEN", "filled": "FILLED"}.get(order.status, "CANCELLED")


def _iso(at: int) -> str:
    return f"{EPOCH + timedelta(microseconds=at // 1000):%Y-%m-%dT%H:%M:%S.%fZ}"


def _span(params: Row, name: str) -> range:
    ends = params.get(f"start_{name}", _iso(0)), params.get(f"end_{name}", _iso(2**63))
    return range(
        *((datetime.fromisoformat(each).astimezone(UTC) - EPOCH) // timedelta.resolution * 1000 for each in ends)
    )


def _page[T](params: Row, rows: list[T]) -> tuple[list[T], str]:
    """Return a page of rows, newest first, and the cursor of the next one."""
    end = int(params.get("cursor") or len(rows))
    start = max(0, end - min(int(params.get("limit", PAGE)), PAGE))
    return rows[start:end][::-1], str(start or "")
