"""Binance USD-M futures in one-way mode. A stop is an "algo order", which makes an ordinary order when it triggers."""

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, ClassVar

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.execution import OrderType
from quorum.schemas.venue import Market, TradeReport
from quorum.testkit.venue.account import MAINTENANCE, ZERO, AcceptedOrder
from quorum.testkit.venue.binance.common import COMMON_ERRORS, Binance, error, page, text
from quorum.testkit.venue.server import Route, Row

FIRST_ALGO_ID = 1_000_000_000
MAX_LEVERAGE = 125
_INCOME = {"deposit": "TRANSFER", "fee": "COMMISSION", "pnl": "REALIZED_PNL", "funding": "FUNDING_FEE"}
_SUCCESS = {"code": 200, "msg": "success"}


class BinanceFutures(Binance):
    """Simulates Binance's USD-M futures API, for clients such as `ccxt.binanceusdm`."""

    PREFIX = "/fapi/v1"
    SPAN_HOURS = 7 * 24
    IN_FORCE: ClassVar[Mapping[str, Any]] = {"GTC": "gtc", "IOC": "ioc", "GTX": "post_only"}
    TYPES: ClassVar[Mapping[str, tuple[OrderType, bool]]] = {
        "MARKET": ("market", False),
        "LIMIT": ("limit", True),
        "STOP_MARKET": ("stop", False),
        "STOP": ("stop", True),
        "TAKE_PROFIT_MARKET": ("take_profit", False),
        "TAKE_PROFIT": ("take_profit", True),
    }
    ERRORS = COMMON_ERRORS | {
        "lot": error(-1111, "Precision is over the maximum defined for this asset."),
        "tick": error(-4014, "Price not increased by tick size."),
        "notional": error(
            -4164, "Order's notional must be no smaller than the minimum (unless you choose reduce only)."
        ),
        "duplicate": error(-4116, "ClientOrderId is duplicated."),
        "would_trigger": error(-2021, "Order would immediately trigger."),
        "would_take": error(
            -5022, "Due to the order could not be executed as maker, the Post Only order will be rejected."
        ),
        "funds": error(-2019, "Margin is insufficient."),
        "reduce_only": error(-2022, "ReduceOnly Order is rejected."),
    }
    is_hedged = False
    """Only reported, so that a client's check of the position mode can be tested."""

    def routes(self) -> dict[str, Route]:
        return {
            **super().routes(),
            "GET /fapi/v1/fundingRate": ("public", self._rates),
            "POST /fapi/v1/listenKey": ("public", lambda _: {"listenKey": "test-token"}),
            "PUT /fapi/v1/listenKey": ("public", lambda _: {}),
            "POST /fapi/v1/order": ("place", self._place),
            "POST /fapi/v1/algoOrder": ("place", self._place_algo),
            "GET /fapi/v1/algoOrder": ("orders", lambda params: self._algo_row(self.existing(self._algo(params)))),
            "GET /fapi/v1/openAlgoOrders": ("orders", self._open_algos),
            "DELETE /fapi/v1/algoOrder": ("cancel", self._cancel_algo),
            "DELETE /fapi/v1/allOpenOrders": ("cancel", self._cancel_all),
            "GET /fapi/v1/userTrades": ("trades", self.my_trades),
            "GET /fapi/v1/income": ("account", self._income),
            "GET /fapi/v3/account": (
                "account",
                lambda _: {"assets": [*map(self._asset, [*self.engine.account.balances])]},
            ),
            "GET /fapi/v3/positionRisk": self._per_market(self._position),
            "GET /fapi/v1/leverageBracket": self._per_market(_brackets),
            "GET /fapi/v1/symbolConfig": self._per_market(self._config),
            "GET /fapi/v1/commissionRate": (
                "account",
                lambda it: self.fees(self.market(it["symbol"]), "CommissionRate"),
            ),
            "GET /fapi/v1/positionSide/dual": ("account", lambda _: {"dualSidePosition": self.is_hedged}),
            "GET /fapi/v1/multiAssetsMargin": ("account", lambda _: {"multiAssetsMargin": False}),
            "POST /fapi/v1/leverage": ("account", self._set_leverage),
            "POST /fapi/v1/marginType": ("account", self._set_margin_mode),
        }

    def _rates(self, params: Row) -> list[Row]:
        rates = page(self.engine.rates[self.market(params["symbol"]).instrument], params, lambda each: (0, each[0]))
        return [{"symbol": params["symbol"], "fundingTime": at // NS_PER_MS, "fundingRate": rate} for at, rate in rates]

    def listing(self, market: Market) -> Row:
        notional = {"filterType": "MIN_NOTIONAL", "notional": text(market.min_notional)}
        return {"contractType": "PERPETUAL", "marginAsset": market.quote, "filters": [notional]}

    def is_listed(self, order: AcceptedOrder) -> bool:
        return not order.awaits_trigger

    def order_fields(self, order: AcceptedOrder) -> Row:
        return {
            "cumQuote": text(order.cost),
            "avgPrice": text(order.average_price),
            "reduceOnly": order.placement.reduce_only,
            "positionSide": "BOTH",
        }

    def trade_fields(self, trade: TradeReport) -> Row:
        profits = (each.amount for each in self.engine.account.ledger if each.trade == trade.id and each.kind == "pnl")
        return {
            "side": trade.side.upper(),
            "buyer": trade.side == "buy",
            "maker": trade.is_maker,
            "positionSide": "BOTH",
            "realizedPnl": text(sum(profits, ZERO)),
        }

    def _place(self, params: Row) -> Row:
        if params["type"] not in ("MARKET", "LIMIT"):
            raise error(-4120, "Order type not supported for this endpoint. Please use the Algo Order API endpoints.")
        return self.order_row(*self.engine.submit([self.placement(params)]))

    def _place_algo(self, params: Row) -> Row:
        if params["algoType"] != "CONDITIONAL" or params["type"] in ("MARKET", "LIMIT"):
            raise error(-1116, "Invalid orderType.")
        params |= {"stopPrice": params["triggerPrice"], "newClientOrderId": params.get("clientAlgoId")}
        return self._algo_row(*self.engine.submit([self.placement(params)]))

    def _algo_row(self, order: AcceptedOrder) -> Row:
        row = self.order_row(order)
        after_trigger = "TRIGGERED" if order.status == "open" else "FINISHED"
        same = ("symbol", "side", "positionSide", "timeInForce", "price", "reduceOnly", "updateTime")
        return {name: row[name] for name in same} | {
            "algoId": FIRST_ALGO_ID + order.number,
            "clientAlgoId": order.placement.id,
            "algoType": "CONDITIONAL",
            "algoStatus": after_trigger if order.triggered else row["status"],
            "orderType": row["type"],
            "quantity": row["origQty"],
            "triggerPrice": row["stopPrice"],
            "workingType": "CONTRACT_PRICE",
            "actualOrderId": str(order.number) if order.triggered else "",
            "actualPrice": row["avgPrice"],
            "createTime": row["time"],
        }

    def _algo(self, params: Row) -> AcceptedOrder | None:
        number = int(params.get("algoId", 0))
        order = self.engine.order(number - FIRST_ALGO_ID) if number else self.engine.find(params["clientAlgoId"])
        return order if order and order.placement.trigger_price else None

    def _cancel_algo(self, params: Row) -> Row:
        order = self._algo(params)
        order = self.canceled(order if order and order.awaits_trigger else None)
        return {"algoId": FIRST_ALGO_ID + order.number, "clientAlgoId": order.placement.id, **_SUCCESS}

    def _cancel_all(self, params: Row) -> Row:
        self.cancel_all(params)
        return _SUCCESS

    def _open_algos(self, params: Row) -> list[Row]:
        return [self._algo_row(order) for order in self.resting(params) if not self.is_listed(order)]

    def _income(self, params: Row) -> list[Row]:
        symbols = {name: self.symbol(name) for name in self.engine.markets}
        entries = (
            entry
            for entry in self.engine.account.ledger
            if params.get("incomeType") in (None, _INCOME[entry.kind])
            and params.get("symbol") in (None, symbols.get(entry.instrument))
        )
        return [
            {
                "symbol": symbols.get(entry.instrument, ""),
                "incomeType": _INCOME[entry.kind],
                "income": text(entry.amount),
                "asset": entry.currency,
                "time": entry.at // NS_PER_MS,
                "tranId": entry.number,
                "tradeId": entry.trade,
            }
            for entry in page(entries, {"limit": 100, **params}, lambda entry: (entry.number, entry.at))
        ]

    def _asset(self, asset: str) -> Row:
        engine = self.engine
        profit = sum((engine.unrealized(name) for name, each in engine.markets.items() if each.quote == asset), ZERO)
        wallet = engine.account.balances[asset]
        locked = engine.locked(asset)
        return {
            "asset": asset,
            "walletBalance": text(wallet),
            "unrealizedProfit": text(profit),
            "marginBalance": text(wallet + profit),
            "initialMargin": text(locked),
            "availableBalance": text(wallet - locked),
            "updateTime": engine.now() // NS_PER_MS,
        }

    def _per_market(self, fields: Callable[[Market], Row]) -> Route:
        def rows(params: Row) -> list[Row]:
            markets = self.markets(params)
            return [{"symbol": self.symbols(market)[0], **row} for market in markets if (row := fields(market))]

        return "account", rows

    def _position(self, market: Market) -> Row:
        engine = self.engine
        name = market.instrument
        position = engine.account.positions[name]
        mark = engine.quotes[name].bid
        profit = engine.unrealized(name)
        if not position.quantity:
            return {}
        return {
            "positionSide": "BOTH",
            "positionAmt": text(position.quantity),
            "entryPrice": text(position.cost / position.quantity),
            "markPrice": text(mark),
            "notional": text(position.quantity * mark),
            "unRealizedProfit": text(profit),
            "liquidationPrice": text(engine.account.liquidation_price(market)),
            "isolatedMargin": text(position.margin + profit if position.margin_mode == "isolated" else ZERO),
            "initialMargin": text(position.margin),
            "maintMargin": text(abs(position.quantity) * mark * MAINTENANCE),
            "marginAsset": market.quote,
            "updateTime": engine.now() // NS_PER_MS,
        }

    def _config(self, market: Market) -> Row:
        position = self.engine.account.positions[market.instrument]
        mode = "CROSSED" if position.margin_mode == "cross" else "ISOLATED"
        return {"marginType": mode, "leverage": int(position.leverage)}

    def _set_leverage(self, params: Row) -> Row:
        market = self.market(params["symbol"])
        leverage = int(params["leverage"])
        if not 1 <= leverage <= MAX_LEVERAGE:
            raise error(-4028, f"Leverage {leverage} is not valid")
        self.engine.account.positions[market.instrument].leverage = Decimal(leverage)
        return {"symbol": self.symbols(market)[0], "leverage": leverage}

    def _set_margin_mode(self, params: Row) -> Row:
        position = self.engine.account.positions[self.market(params["symbol"]).instrument]
        mode = {"CROSSED": "cross", "ISOLATED": "isolated"}[params["marginType"]]
        if self.resting(params):
            raise error(-4047, "Margin type cannot be changed if there exists open orders.")
        if mode == position.margin_mode:
            raise error(-4046, "No need to change margin type.")
        if position.quantity:
            raise error(-4048, "Margin type cannot be changed if there exists position.")
        position.margin_mode = mode
        return _SUCCESS


def _brackets(_: Market) -> Row:
    tier = {"bracket": 1, "initialLeverage": MAX_LEVERAGE, "notionalFloor": 0, "notionalCap": 10**12, "cum": 0}
    return {"brackets": [{**tier, "maintMarginRatio": float(MAINTENANCE)}]}
