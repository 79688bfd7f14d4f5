"""Binance spot: resting orders lock balances, and a stop and a target can rest together only as an OCO list."""

from collections.abc import Mapping
from decimal import Decimal
from typing import Any, ClassVar

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.execution import OrderType
from quorum.schemas.venue import Market, TradeReport
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.binance.common import COMMON_ERRORS, Binance, error, text
from quorum.testkit.venue.engine import RejectedError
from quorum.testkit.venue.server import Route, Row

_LEG = {
    "Type": "type",
    "ClientOrderId": "newClientOrderId",
    "Price": "price",
    "StopPrice": "stopPrice",
    "TimeInForce": "timeInForce",
}
_BAD_PAIR = (-2010, "The relationship of the prices for the orders is not correct.")


class BinanceSpot(Binance):
    """Simulates Binance's spot API, for clients such as `ccxt.binance`."""

    PREFIX = "/api/v3"
    SPAN_HOURS = 24
    IN_FORCE: ClassVar[Mapping[str, Any]] = {"GTC": "gtc", "IOC": "ioc"}
    TYPES: ClassVar[Mapping[str, tuple[OrderType, bool]]] = {
        "MARKET": ("market", False),
        "LIMIT": ("limit", True),
        "LIMIT_MAKER": ("limit", True),
        "STOP_LOSS": ("stop", False),
        "STOP_LOSS_LIMIT": ("stop", True),
        "TAKE_PROFIT": ("take_profit", False),
        "TAKE_PROFIT_LIMIT": ("take_profit", True),
    }
    ERRORS = COMMON_ERRORS | {
        "lot": error(-1013, "Filter failure: LOT_SIZE"),
        "tick": error(-1013, "Filter failure: PRICE_FILTER"),
        "notional": error(-1013, "Filter failure: NOTIONAL"),
        "duplicate": error(-2010, "Duplicate order sent."),
        "would_trigger": error(-2010, "Stop price would trigger immediately."),
        "would_take": error(-2010, "Order would immediately match and take."),
        "funds": error(-2010, "Account has insufficient balance for requested action."),
    }

    def routes(self) -> dict[str, Route]:
        return {
            **super().routes(),
            "POST /api/v3/order": ("place", self._place),
            "POST /api/v3/orderList/oco": ("place", self._place_pair),
            "DELETE /api/v3/openOrders": ("cancel", self.cancel_all),
            "GET /api/v3/myTrades": ("trades", self.my_trades),
            "GET /api/v3/account": ("account", self._account),
            "GET /sapi/v1/asset/tradeFee": (
                "account",
                lambda it: [self.fees(m, "Commission") for m in self.markets(it)],
            ),
        }

    def listing(self, market: Market) -> Row:
        notional = {"filterType": "NOTIONAL", "minNotional": text(market.min_notional), "applyMinToMarket": True}
        return {"ocoAllowed": market.has_oco, "isSpotTradingAllowed": True, "filters": [notional]}

    def order_fields(self, order: AcceptedOrder) -> Row:
        return {
            "orderListId": min(order.number, order.sibling.number) if order.sibling else -1,
            "cummulativeQuoteQty": text(order.cost),
            "isWorking": not order.awaits_trigger,
            **({"type": "LIMIT_MAKER"} if order.placement.time_in_force == "post_only" else {}),
        }

    def trade_fields(self, trade: TradeReport) -> Row:
        return {"isBuyer": trade.side == "buy", "isMaker": trade.is_maker, "isBestMatch": True}

    def _place(self, params: Row) -> Row:
        earlier = len(self.engine.fills)
        if "reduceOnly" in params:
            raise error(-1104, "Not all sent parameters were read.")
        if "quoteOrderQty" in params:
            market = self.market(params["symbol"])
            lot_value = self.engine.quotes[market.instrument].ask * market.lot_size
            params["quantity"] = Decimal(params["quoteOrderQty"]) // lot_value * market.lot_size
        (order,) = self.engine.submit([self.placement(params)])
        fills = [
            {"tradeId": row["id"], **{name: row[name] for name in ("price", "qty", "commission", "commissionAsset")}}
            for row in map(self.trade_row, self.engine.fills[earlier:])
        ]
        return self.order_row(order) | {"transactTime": order.at // NS_PER_MS, "fills": fills}

    def _place_pair(self, params: Row) -> Row:
        below, above = (
            self.placement(
                params | {name: params[leg + field] for field, name in _LEG.items() if leg + field in params}
            )
            for leg in ("below", "above")
        )
        stop, target = (below, above) if below.side == "sell" else (above, below)
        if stop.order_type != "stop" or not (target.order_type == "take_profit" or target.time_in_force == "post_only"):
            raise error(*_BAD_PAIR)
        try:
            rows = [self.order_row(order) for order in self.engine.submit([below, above])]
        except RejectedError as rejected:
            if rejected.why in ("would_trigger", "would_take"):
                raise error(*_BAD_PAIR) from None
            raise
        return {
            "orderListId": rows[0]["orderListId"],
            "contingencyType": "OCO",
            "listStatusType": "EXEC_STARTED",
            "listOrderStatus": "EXECUTING",
            "listClientOrderId": params.get("listClientOrderId", ""),
            "transactionTime": rows[0]["time"],
            "symbol": params["symbol"],
            "orders": [{name: row[name] for name in ("symbol", "orderId", "clientOrderId")} for row in rows],
            "orderReports": rows,
        }

    def _account(self, params: Row) -> Row:
        balances = [
            {"asset": asset, "free": text(total - self.engine.locked(asset)), "locked": text(self.engine.locked(asset))}
            for asset, total in list(self.engine.account.balances.items())
        ]
        return {"accountType": "SPOT", "canTrade": True, "balances": balances}
