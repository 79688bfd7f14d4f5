"""Hyperliquid. The key is the account's address, and the secret is the private key of an API wallet ("agent").

Actions are built here, because ccxt's `create_order` would sign the account up for its builder fee and referral code.
"""

import re
from collections.abc import Sequence
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal
from typing import Any, ClassVar

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_table import ExchangeRequest, TableVenue
from quorum.connectors.venues.ccxt_venue import Row
from quorum.connectors.venues.credentials import place_of
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import SecretError
from quorum.schemas.venue import Access, Market, OrderReport, Placement

DIGITS = 5
"""Significant digits of a price. Whole numbers may have more."""
SLIPPAGE = Decimal("0.08")
"""How far the limit of a market or stop order lies from its price, as a fraction (0.08 is 8 %).

Hyperliquid requires a limit on every order, and its website uses the same distance.
"""
LAG_MS = 15_000
"""Time that the trades of an ended order get to be listed. After `IN_FLIGHT_S`, the executor reports them missing."""
_ACT = "privatePostExchange"
_PAGE = "startTime", "time", 500
_LIMIT = {"limit": {"tif": "$time_in_force"}}
_STOP = {"trigger": {"isMarket": True, "triggerPx": "$trigger", "tpsl": "sl"}}


def _info(kind: str, rows: str = "", **params: str) -> ExchangeRequest:
    return ExchangeRequest("publicPostInfo", {"type": kind, "user": "$user", **params}, rows)


def _order(kind: Row, *children: Row) -> ExchangeRequest:
    """Return the call for a kind of order, given how its children differ. The signature depends on the keys' order."""
    order = {"a": "$asset", "b": "$side", "p": "$limit", "s": "$quantity", "r": "$reduce_only", "t": kind, "c": "$id"}
    orders = [order, *(order | child for child in children)]
    action = {"type": "order", "orders": orders, "grouping": "normalTpsl" if children else "na"}
    return ExchangeRequest(_ACT, {"action": action, "expiresAfter": "$send_by"}, "response.data.statuses")


class HyperliquidVenue(TableVenue):
    """Spot or the main perpetuals, in a main account: `exchange: hyperliquid`."""

    BURST_S = 30.0  # limits are per minute
    HAS_PUSHES = True
    ATTACHES_STOPS = ("swap",)
    IN_FLIGHT_S = 20  # an order carries its `send_by`
    TESTNET = "set_sandbox_mode"
    CALLS: ClassVar = {
        "place": _order(_LIMIT),
        "place stop": _order(_STOP),
        "attach": _order(_LIMIT, {"b": "$stop_side", "p": "$stop_limit", "r": True, "t": _STOP, "c": "$stop_id"}),
        "cancel": ExchangeRequest(
            _ACT, {"action": {"type": "cancelByCloid", "cancels": [{"asset": "$asset", "cloid": "$id"}]}}
        ),
        "find": _info("orderStatus", "order", oid="$id"),
        "order": _info("orderStatus", "order", oid="$number"),
        "open": _info("frontendOpenOrders"),
        "trades": _info("userFillsByTime", startTime="$since")._replace(page=_PAGE),
        "funding": _info("userFunding", startTime="$since")._replace(page=_PAGE),
        "quote": ExchangeRequest("publicPostInfo", {"type": "l2Book", "coin": "$symbol"}),
        "balances": _info("clearinghouseState"),
        "balances spot": _info("spotClearinghouseState", "balances"),
        "positions": _info("clearinghouseState", "assetPositions"),
        "agents": _info("extraAgents"),
        "role": _info("userRole"),
        "mode": _info("userAbstraction"),
        "leverage": ExchangeRequest(
            _ACT, {"action": {"type": "updateLeverage", "asset": "$asset", "isCross": "$cross", "leverage": "$to"}}
        ),
    }
    FIELDS: ClassVar = {
        "any": {"symbol": "coin|order.coin|position.coin|delta.coin"},
        "placed": {"number": "resting.oid|filled.oid"},
        "order": {"id": "cloid|", "number": "oid", "side": "side", "status": "status", "reason": "reason"}
        | {"quantity": "origSz", "filled": "origSz -sz", "trigger": "triggerPx|"},
        "trade": {"id": "tid", "number": "oid", "side": "side", "quantity": "sz", "price": "px"}
        | {"fee": "fee", "currency": "feeToken|", "liquidity": "crossed", "at": "time"},
        "funding": {"id": "time", "paid": "-delta.usdc", "at": "time"},
        "quote": {"bid": "levels.0.0.px", "ask": "levels.1.0.px", "at": "time|"},
        "balance": {"currency": "coin", "total": "total", "locked": "hold"},
        "position": {"quantity": "position.szi", "liquidation": "position.liquidationPx|"},
    }
    WORDS: ClassVar = {"buy": True, "sell": False, "gtc": "Gtc", "ioc": "Ioc", "post_only": "Alo"}
    MEANINGS: ClassVar = {
        "buy": ["B"],
        "sell": ["A"],
        "open": ["open", "triggered"],
        "filled": ["filled"],
        "canceled": ["canceled", "Canceled", "scheduledCancel"],
        "expired": ["iocCancelRejected", "marketOrderNoLiquidityRejected"],
        "rejected": ["rejected", "Rejected"],
        "placed": ["waitingForTrigger"],
        "maker": [False],
    }
    ERRORS: ClassVar = {
        '"(resting|filled)"': ccxt.RequestTimeout,  # only the attached stop has failed, so the entry is looked up
        "would have immediately matched": ccxt.OrderImmediatelyFillable,
        "could not immediately match|No liquidity available": ccxt.OrderNotFillable,
        "Only post-only orders allowed": ccxt.OnMaintenance,  # for some minutes after an upgrade of the network
        "already expired|Invalid nonce": ccxt.InvalidNonce,
        "Order has invalid price|must have minimum value|not enabled on spot": ccxt.InvalidOrder,
    }

    def _configure(self) -> None:
        exchange = self.exchange
        if not re.fullmatch("0x[0-9a-f]{40}", exchange.apiKey.lower()):
            raise SecretError(f"{place_of(self._account, 'KEY')} must be the account's address, not an API wallet's")
        if not re.fullmatch("(0x)?[0-9a-f]{64}", exchange.secret.lower()):
            raise SecretError(f"{place_of(self._account, 'SECRET')} must be an API wallet's private key: 64 hex digits")
        exchange.walletAddress = exchange.apiKey.lower()
        exchange.privateKey = exchange.secret
        self._agent = exchange.eth_get_address_from_private_key(exchange.secret).lower()
        if self._agent == exchange.walletAddress:
            raise SecretError("hyperliquid: this is the account's own key, which can withdraw; create an API wallet")
        exchange.has |= {"fetchCurrencies": False, "fetchTradingFee": False}
        exchange.options["fetchMarkets"] = {"types": ["spot" if self._is_spot else "swap"]}
        exchange.rateLimit *= 2  # lists weigh 20, and ccxt counts 10

    def _access(self) -> Access:
        until = {each["address"].lower(): each["validUntil"] for each in self._rows("agents")}.get(self._agent, 0)
        is_agent = until is None or int(until) > self._now_ms()
        is_shared = not self._is_spot and str(self._rows("mode")[0]).strip('"') not in ("default", "disabled")
        problems = {
            "the secret is not that of a named, unexpired API wallet of this address; create one": not is_agent,
            "the address is not a main account's; use one": self._rows("role")[0]["role"] != "user",
            "spot and perpetuals share their balance; turn off unified account and portfolio margin": is_shared,
        }
        return Access(
            can_trade=is_agent or None,
            can_withdraw=False,
            clock_skew_ms=self._skew_ms,
            problems=tuple(filter(problems.get, problems)),
        )

    def _prepare(self, instrument: Instrument) -> None:
        self._rows("leverage", instrument.id, cross=instrument.margin_mode == "cross", to=instrument.leverage)

    def _market(self, instrument: str, listing: Row) -> Market:
        if listing["spot"] and self._currency(listing["baseName"]) != listing["base"]:
            raise ccxt.BadSymbol(f"{instrument} stands for two tokens")
        return replace(super()._market(instrument, listing), has_stops=not listing["spot"])  # spot refuses triggers

    def _place(self, placements: Sequence[Placement]) -> list[OrderReport]:
        (order,) = placements
        try:
            return super()._place([self._with_limit(order)])
        except ccxt.OrderNotFillable:  # an error here, but the usual end of an immediate-or-cancel order
            return [replace(self._acknowledged(order, ""), status="expired", reason="nothing matched its limit")]

    def _with_limit(self, order: Placement) -> Placement:
        """Add a limit. Where ticks are coarser than at the market, a limit gets stricter, and a stop nearer."""
        is_buy = order.side == "buy"
        tick = self._markets[order.instrument].tick_size

        def valid(price: Decimal) -> Decimal:
            step = max(tick, Decimal(1).scaleb(min(price.adjusted() + 1 - DIGITS, 0)))
            return price.quantize(step.normalize(), ROUND_FLOOR if is_buy else ROUND_CEILING)

        if (limit := order.limit_price) is None:
            price = order.trigger_price or getattr(self._quote(order.instrument), "ask" if is_buy else "bid")
            order = replace(order, time_in_force="ioc")
            limit = price * (1 + (SLIPPAGE if is_buy else -SLIPPAGE))
        trigger = order.trigger_price and valid(order.trigger_price)
        return replace(order, limit_price=valid(limit), trigger_price=trigger)

    def _open_orders(self, instrument: str) -> list[OrderReport]:
        """Leave out the stops that wait for their entry. They are listed as open, but protect nothing yet."""
        rows = list(self._read("open", instrument, lambda name, row: (self._report(name, row), row.get("children"))))
        waiting = {str(child["oid"]) for _, children in rows for child in children or ()}
        return [report for report, _ in rows if report.venue_order not in waiting]

    def _report(self, instrument: str, row: Row) -> OrderReport:
        order, status = (row["order"], row["status"]) if "order" in row else (row, "open")
        kind = re.sub(r"^\w+(?=(Canceled|Rejected)$)", "", status)  # such as marginCanceled
        kind = status if status in self.MEANINGS["expired"] else kind
        report = super()._report(instrument, order | {"status": kind, "reason": status})
        if not (report.filled and order.get("reduceOnly")):
            return report
        # `sz` also shrinks with the position, so only trades show what has filled. A lookup is worth that request.
        rows = self._trades(instrument, int(order["timestamp"])) if "order" in row else ()
        sizes = {each["tid"]: exact(each["sz"]) for each in rows if each.get("oid") == order["oid"]}
        listed = sum(sizes.values(), Decimal(0))
        if report.status == "open" or (order.get("isTrigger") and status != "filled"):  # or it has never triggered
            return replace(report, filled=listed)
        may_lag = (status == "filled" and not sizes) or self._now_ms() < int(row["statusTimestamp"]) + LAG_MS
        return replace(report, filled=report.filled if may_lag else listed, is_estimate=True)

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        if self._is_spot:
            return super()._balances()
        (state,) = self._rows("balances")
        unrealized = sum(exact(each["position"]["unrealizedPnl"]) for each in state["assetPositions"])
        return {"USDC": exact(state["marginSummary"]["accountValue"]) - unrealized}, {}

    def _currency(self, name: str) -> str:
        """Follow ccxt, which calls the token UBTC "BTC". Another token may really have that name."""
        renamed = self.exchange.options["spotCurrencyMapping"]
        return f"{name} token" if name in renamed.values() else super()._currency(renamed.get(name, name))

    def _values(self, instrument: str, order: Placement | None) -> Row:
        values = super()._values(instrument, order) | {"user": self.exchange.walletAddress}
        if listing := self._listings.get(instrument):
            values |= {"asset": int(listing["baseId"]), "symbol": listing["id" if listing["spot"] else "baseName"]}
        if order:
            send_by = order.send_by // NS_PER_MS + (self._skew_ms or 0)
            values |= {"id": f"0x{order.id}", "reduce_only": bool(values["reduce_only"]), "send_by": send_by}
        if order and order.stop_id:
            stop = self._values(instrument, self._with_limit(order.attached))
            values |= {f"stop_{name}": stop[name] for name in ("id", "side", "limit")} | {"trigger": stop["trigger"]}
        return values

    def _ask(self, method: str, params: Any) -> Any:  # noqa: ANN401 - JSON
        if params.get("oid", "").isdecimal():
            params |= {"oid": int(params["oid"])}
        if method == _ACT:
            nonce = self.exchange.incrementing_nonce()
            signature = self.exchange.sign_l1_action(params["action"], nonce, None, params.get("expiresAfter"))
            params |= {"nonce": nonce, "signature": signature}
        return super()._ask(method, params)
