"""Just enough of Bybit, OKX, Hyperliquid and Alpaca to put the test venue's faults behind their adapters.

These share our understanding of the venues, and check no signatures. `test_evidence.py` has what others wrote.
"""

# ruff: noqa: C408 - keywords keep the rows short

from __future__ import annotations

from decimal import Decimal
from typing import Any, ClassVar, get_args

import ccxt

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.venue import Market, Placement, Quote, TradeReport
from quorum.testkit.venue.account import Order, Position
from quorum.testkit.venue.engine import Why
from quorum.testkit.venue.server import Dialect, Request, Response, ResponseError, Route, Row

D = Decimal
PAGE = 2
"""Rows per page, where the venue has a cursor."""


def _errors(invalid: ResponseError, **others: ResponseError) -> Any:
    outages = {"error": 502, "maintenance": 503, "rate_limit": 429}
    return dict.fromkeys(get_args(Why), invalid) | {k: ResponseError(v, b"") for k, v in outages.items()} | others


class OneMarket(Dialect):
    def authenticate(self, request: Request) -> None:
        pass

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (market.base,)

    @property
    def m(self) -> Market:
        return next(iter(self.engine.markets.values()))

    @property
    def is_spot(self) -> bool:
        return self.m.kind == "spot"

    @property
    def ms(self) -> int:
        return self.engine.now() // NS_PER_MS

    @property
    def quote(self) -> Quote:
        return self.engine.quotes[self.m.instrument]

    @property
    def position(self) -> Position:
        return self.engine.account.positions[self.m.instrument]

    def lever(self, to: str) -> Row:
        self.position.leverage = D(to)
        return {}

    def balances(self) -> list[tuple[str, Decimal, Decimal]]:
        return [(code, total, self.engine.locked(code)) for code, total in self.engine.account.balances.items()]

    def submit(self, id: str, side: Any, size: str, limit: Any, trigger: Any, life: str, reduces: object) -> Order:
        lives: Row = {"ioc": "ioc"} | dict.fromkeys(("postonly", "post_only", "alo"), "post_only")
        placement = Placement(
            id=id,
            instrument=self.m.instrument,
            side=side.lower(),
            order_type="stop" if trigger else "limit" if limit else "market",
            quantity=D(size),
            limit_price=limit and D(limit),
            trigger_price=trigger and D(trigger),
            time_in_force=lives.get(life.lower(), "gtc"),
            reduce_only=reduces is True,
            send_by=0,
        )
        return self.engine.submit([placement])[0]

    def trades(self, since_ms: str) -> list[TradeReport]:
        return self.faults.garble(self.engine.trades(since=int(since_ms) * NS_PER_MS))

    def payments(self, since_ms: str) -> list[tuple[str, Decimal, int]]:
        return [(p.id, p.amount, p.at // NS_PER_MS) for p in self.engine.payments if p.at >= int(since_ms) * NS_PER_MS]


def _bybit(code: int) -> ResponseError:
    return ResponseError(200, {"retCode": code, "retMsg": "no"})


class Bybit(OneMarket):
    ERRORS: ClassVar = _errors(
        _bybit(10001), duplicate=_bybit(110072), would_trigger=_bybit(110093), funds=_bybit(110007)
    ) | {"error": _bybit(170146), "rate_limit": _bybit(10006)}

    def authenticate(self, request: Request) -> None:
        if not -1000 < self.ms - int(request.headers["x-bapi-timestamp"]) <= int(request.headers["x-bapi-recv-window"]):
            raise _bybit(10002)

    def routes(self) -> dict[str, Route]:
        rights = {"Spot": ["SpotTrade"], "ContractTrade": ["Order"], "Wallet": []}
        return {
            "GET /v5/market/time": ("public", lambda _: {}),
            "GET /v5/market/instruments-info": ("public", self.listing),
            "GET /v5/market/tickers": ("public", self.ticker),
            "GET /v5/user/query-api": ("account", lambda _: dict(readOnly=0, uta=1, permissions=rights)),
            "GET /v5/account/info": ("account", lambda _: dict(marginMode="ISOLATED_MARGIN")),
            "GET /v5/account/wallet-balance": ("account", self.wallet),
            "GET /v5/position/list": ("account", self.positions),
            "POST /v5/position/set-leverage": ("account", lambda p: self.lever(p["buyLeverage"])),
            "POST /v5/order/create": ("place", self.place),
            "POST /v5/order/cancel": ("cancel", self.cancel),
            "GET /v5/order/realtime": ("orders", lambda p: self.orders(p, self.engine.open_orders())),
            "GET /v5/order/history": ("orders", lambda p: self.orders(p, self.engine.all_orders())),
            "GET /v5/execution/list": ("trades", self.executions),
        }

    def answer(self, request: Request) -> Response | None:
        response = super().answer(request)
        result: Any = response and response.body
        if response is None or response.status != 200 or "retCode" in result:
            return response
        if isinstance(result, list):
            start = int(request.params.get("cursor", 0))
            rows = [row | {"symbol": f"{self.m.base}USDT"} for row in result[start : start + PAGE]]
            cursor = str(start + PAGE) if rows and "market" not in request.path else ""
            result = dict(list=rows, nextPageCursor=cursor, category=request.params.get("category"))
        return Response(200, dict(retCode=0, result=result, time=self.ms))

    def listing(self, p: Row) -> list[Row]:
        sizes = dict(basePrecision=self.m.lot_size, qtyStep=self.m.lot_size, minOrderAmt=5, minNotionalValue=5)
        coins: Row = dict(baseCoin=self.m.base, quoteCoin="USDT", settleCoin="USDT", contractType="LinearPerpetual")
        row = coins | dict(status="Trading", lotSizeFilter=sizes, priceFilter=dict(tickSize=self.m.tick_size))
        return [] if "status" in p else [row]

    def ticker(self, _: Row) -> list[Row]:
        return [dict(bid1Price=self.quote.bid, ask1Price=self.quote.ask, lastPrice=self.quote.bid)]

    def wallet(self, _: Row) -> list[Row]:
        return [dict(coin=[dict(coin=code, walletBalance=total, locked=used) for code, total, used in self.balances()])]

    def positions(self, _: Row) -> list[Row]:
        held = self.position.quantity
        side = "Buy" if held > 0 else "Sell" if held else ""
        return [dict(positionIdx=0, size=abs(held), side=side, leverage=self.position.leverage, liqPrice="")]

    def place(self, p: Row) -> Row:
        prices = p.get("price"), p.get("triggerPrice")
        order = self.submit(p["orderLinkId"], p["side"], p["qty"], *prices, p["timeInForce"], p.get("reduceOnly"))
        return dict(orderId=str(order.number))

    def cancel(self, p: Row) -> Row:
        if not self.faults.cancel(self.engine.find(p["orderLinkId"])):
            raise _bybit(110001)
        return {}

    def orders(self, p: Row, orders: list[Order]) -> list[Row]:
        rows = [
            dict(
                orderId=str(o.number),
                orderLinkId=o.placement.id,
                side=o.placement.side.title(),
                qty=o.placement.quantity,
                cumExecQty=o.filled,
                orderStatus={"open": "New", "filled": "Filled"}.get(o.status, "Cancelled"),
            )
            for o in orders
        ]
        return [row for row in rows if all(p.get(name, row[name]) == row[name] for name in ("orderId", "orderLinkId"))]

    def executions(self, p: Row) -> list[Row]:
        paid = self.payments(p["startTime"])
        rows: list[Row] = [dict(execType="Funding", execId=i, execFee=x, execTime=t, isMaker=False) for i, x, t in paid]
        for t in () if "execType" in p else self.engine.trades(since=int(p["startTime"]) * NS_PER_MS):
            rows.append(dict(execType="Trade", execId=t.id, orderId=t.venue_order, side=t.side.title(), execFee=t.fee))
            rows[-1] |= dict(execQty=t.quantity, execPrice=t.price, execTime=t.at // NS_PER_MS, isMaker=t.is_maker)
            rows[-1] |= dict(feeCurrency=t.fee_currency * self.is_spot)
        return self.faults.garble(rows) if len(rows) <= PAGE else rows


def _okx(code: int) -> ResponseError:
    return ResponseError(200, {"code": "1", "data": [{"sCode": str(code), "sMsg": "no"}]})


class Okx(OneMarket):
    ERRORS: ClassVar = _errors(
        _okx(51000), duplicate=_okx(51016), would_trigger=_okx(51280), funds=_okx(51008), error=_okx(51149)
    ) | {"rate_limit": ResponseError(429, {"code": "50011"})}
    ALGO = 10**6
    """Added to a stop's number until it triggers."""

    def routes(self) -> dict[str, Route]:
        config = dict(perm="read_only,trade", acctLv="1" if self.is_spot else "2", posMode="net_mode", uid="4711")
        find, waiting = self.engine.find, self.engine.open_orders
        routes: dict[str, Route] = {
            "GET public/time": ("public", lambda _: [dict(ts=self.ms)]),
            "GET public/instruments": ("public", self.listing),
            "GET market/ticker": ("public", lambda _: [dict(bidPx=self.quote.bid, askPx=self.quote.ask)]),
            "GET account/config": ("account", lambda _: [config]),
            "GET account/balance": ("account", self.wallet),
            "GET account/positions": ("account", lambda _: [dict(pos=self.position.quantity, posSide="net")]),
            "GET account/leverage-info": ("account", lambda _: [dict(lever=self.position.leverage)]),
            "POST account/set-leverage": ("account", lambda p: [self.lever(p["lever"])]),
            "GET account/bills-archive": ("account", self.bills),
            "POST trade/order": ("place", lambda p: [dict(ordId=self.place(p["clOrdId"], p))]),
            "POST trade/order-algo": ("place", lambda p: [dict(algoId=self.place(p["algoClOrdId"], p) + self.ALGO)]),
            "POST trade/cancel-order": ("cancel", lambda p: self.cancel(int(p["ordId"]))),
            "POST trade/cancel-algos": ("cancel", lambda p: self.cancel(int(p["algoId"]) - self.ALGO)),
            "GET trade/order": ("orders", self.lookup),
            "GET trade/order-algo": ("orders", lambda p: [self.algo(find(p["algoClOrdId"]))]),
            "GET trade/orders-pending": ("orders", lambda _: [self.row(o) for o in waiting() if not o.awaits_trigger]),
            "GET trade/orders-algo-pending": (
                "orders",
                lambda _: [self.algo(o) for o in waiting() if o.awaits_trigger],
            ),
            "GET trade/fills-history": ("trades", lambda p: list(map(self.fill, self.trades(p["begin"])))),
        }
        return {name.replace(" ", " /api/v5/"): route for name, route in routes.items()}

    def answer(self, request: Request) -> Response | None:
        response = super().answer(request._replace(body=request.body.strip("[]")))
        if response is None or not isinstance(response.body, list):
            return response
        name = f"{self.m.base}-USDT" + ("" if self.is_spot else "-SWAP")
        return Response(200, dict(code="0", data=[row | {"instId": name} for row in response.body]))

    def listing(self, p: Row) -> list[Row]:
        row: Row = dict(instType=p["instType"], lotSz=self.m.lot_size, tickSz=self.m.tick_size, minSz="0.001")
        return [row | dict(state="live", uly=f"{self.m.base}-USDT", settleCcy="" if self.is_spot else "USDT", ctVal=1)]

    def wallet(self, _: Row) -> list[Row]:
        return [dict(details=[dict(ccy=code, cashBal=total, ordFrozen=used) for code, total, used in self.balances()])]

    def bills(self, p: Row) -> list[Row]:
        return [dict(billId=id, balChg="0", posBalChg=-paid, ts=at) for id, paid, at in self.payments(p["begin"])]

    def place(self, id: str, p: Row) -> int:
        prices = p.get("px"), p.get("slTriggerPx")
        return self.submit(id, p["side"], p["sz"], *prices, p["ordType"], p.get("reduceOnly")).number

    def cancel(self, number: int) -> list[Row]:
        if not self.faults.cancel(self.engine.order(number)):
            raise _okx(51400)
        return []

    def lookup(self, p: Row) -> list[Row]:
        return [self.row(self.engine.find(p["clOrdId"]) if "clOrdId" in p else self.engine.order(int(p["ordId"])))]

    def row(self, o: Order | None) -> Row:
        if o is None:
            raise _okx(51603)
        state = {"open": "live", "filled": "filled"}.get(o.status, "canceled")
        row: Row = dict(ordId=str(o.number), side=o.placement.side, sz=o.placement.quantity, accFillSz=o.filled)
        return row | {"state": state, "algoClOrdId" if o.placement.trigger_price else "clOrdId": o.placement.id}

    def algo(self, o: Order | None) -> Row:
        row = self.row(o)
        del row["accFillSz"]
        row["algoId"] = str(int(row["ordId"]) + self.ALGO)
        return row | (dict(state="effective") if o and o.triggered else dict(ordId=""))

    def fill(self, t: TradeReport) -> Row:
        row: Row = dict(billId=t.id, ordId=t.venue_order, side=t.side, fillSz=t.quantity, fillPx=t.price, fee=-t.fee)
        return row | dict(feeCcy=t.fee_currency, execType="TM"[t.is_maker], ts=t.at // NS_PER_MS)


def _hyperliquid(text: str) -> ResponseError:
    return ResponseError(200, {"status": "ok", "response": {"data": {"statuses": [{"error": text}]}}})


class Hyperliquid(OneMarket):
    key, secret = "0x" + "aB" * 20, "0x" + "17" * 32
    ERRORS: ClassVar = _errors(
        _hyperliquid("Order has invalid size."),
        duplicate=_hyperliquid("Order has invalid size, or is a duplicate."),  # we know of no such answer
        would_trigger=_hyperliquid("Invalid TP/SL price."),
        funds=_hyperliquid("Insufficient margin to place order."),
    )

    def routes(self) -> dict[str, Route]:
        agent = dict(address=ccxt.Exchange.eth_get_address_from_private_key(self.secret), validUntil=2**60)
        routes: dict[str, Route] = {
            "exchangeStatus": ("public", lambda _: dict(time=self.ms)),
            "metaAndAssetCtxs": ("public", self.listing),
            "spotMetaAndAssetCtxs": ("public", self.listing),
            "l2Book": ("public", lambda _: dict(levels=[[dict(px=self.quote.bid)], [dict(px=self.quote.ask)]])),
            "extraAgents": ("account", lambda _: [agent]),
            "userRole": ("account", lambda _: dict(role="user")),
            "userAbstraction": ("account", lambda _: "default"),
            "clearinghouseState": ("account", self.state),
            "spotClearinghouseState": ("account", self.wallet),
            "userFunding": ("account", self.funding),
            "updateLeverage": ("account", lambda p: self.lever(p["action"]["leverage"])),
            "order": ("place", self.place),
            "cancelByCloid": ("cancel", self.cancel),
            "orderStatus": ("orders", self.lookup),
            "frontendOpenOrders": ("orders", lambda _: list(map(self.row, self.engine.open_orders()))),
            "userFillsByTime": ("trades", lambda p: list(map(self.fill, self.trades(p["startTime"])))),
        }
        return {f"POST {name}": route for name, route in routes.items()}

    def answer(self, request: Request) -> Response | None:
        return super().answer(request._replace(path=request.params.get("action", request.params)["type"]))

    @property
    def coin(self) -> str:
        return "@0" if self.is_spot else self.m.base

    def listing(self, _: Row) -> list[object]:
        places = -self.m.lot_size.adjusted()
        tokens = [dict(name="USDC", szDecimals=8), dict(name=f"U{self.m.base}", szDecimals=places)]
        universe = [dict(name=self.coin, szDecimals=places, index=0, tokens=[1, 0])]
        return [dict(universe=universe, tokens=tokens), [dict(markPx="5000", midPx="5000")]]

    def state(self, _: Row) -> Row:
        profit = self.engine.unrealized(self.m.instrument)
        position = dict(coin=self.coin, szi=self.position.quantity, unrealizedPnl=profit, liquidationPx=None)
        summary = dict(accountValue=self.engine.account.balances["USDC"] + profit)
        return dict(assetPositions=[dict(position=position)], marginSummary=summary)

    def wallet(self, _: Row) -> Row:
        return dict(balances=[dict(coin=c.replace("BTC", "UBTC"), total=t, hold=h) for c, t, h in self.balances()])

    def funding(self, p: Row) -> list[Row]:
        return [dict(time=at, delta=dict(coin=self.coin, usdc=-paid)) for _, paid, at in self.payments(p["startTime"])]

    def place(self, p: Row) -> Row:
        if self.ms > p["expiresAfter"]:
            return dict(status="err", response="Action already expired")
        (o,) = p["action"]["orders"]
        trigger, life = o["t"].get("trigger", {}).get("triggerPx"), o["t"].get("limit", {}).get("tif", "")
        order = self.submit(o["c"][2:], "buy" if o["b"] else "sell", o["s"], o["p"], trigger, life, o["r"])
        return dict(status="ok", response=dict(data=dict(statuses=[dict(resting=dict(oid=order.number))])))

    def cancel(self, p: Row) -> Row:
        if not self.faults.cancel(self.engine.find(p["action"]["cancels"][0]["cloid"][2:])):
            raise _hyperliquid("Order was never placed, already canceled, or filled.")
        return dict(status="ok")

    def lookup(self, p: Row) -> Row:
        o = self.engine.order(p["oid"]) if isinstance(p["oid"], int) else self.engine.find(p["oid"][2:])
        if o is None:
            return dict(status="unknownOid")
        return dict(status="order", order=dict(order=self.row(o), status=o.status.replace("expired", "marginCanceled")))

    def row(self, o: Order) -> Row:
        row: Row = dict(coin=self.coin, oid=o.number, cloid=f"0x{o.placement.id}", origSz=o.placement.quantity)
        return row | dict(sz=o.left, side="AB"[o.placement.side == "buy"])

    def fill(self, t: TradeReport) -> Row:
        row: Row = dict(coin=self.coin, tid=int(t.id), oid=int(t.venue_order), side="AB"[t.side == "buy"], px=t.price)
        token = t.fee_currency.replace("BTC", "UBTC")
        return row | dict(sz=t.quantity, fee=t.fee, feeToken=token, crossed=not t.is_maker, time=t.at // NS_PER_MS)


def _alpaca(code: int, text: str) -> ResponseError:
    return ResponseError(code // 100_000, {"code": code, "message": text})


class Alpaca(OneMarket):
    ERRORS: ClassVar = _errors(
        _alpaca(42210000, "invalid"),
        duplicate=_alpaca(40010001, "client_order_id must be unique"),
        would_trigger=_alpaca(42210000, "stop price must be less than current price"),
        funds=_alpaca(40310000, "insufficient buying power"),
    )

    def routes(self) -> dict[str, Route]:
        return {
            "GET /v2/clock": ("public", lambda _: dict(timestamp=ccxt.Exchange.iso8601(self.ms))),
            "GET /v2/assets/SPY": ("public", self.asset),
            "GET /v2/stocks/SPY/trades/latest": ("public", lambda _: dict(trade=dict(p=self.quote.bid))),
            "GET /v2/account": ("account", self.account),
            "GET /v2/positions": ("account", self.positions),
            "POST /v2/orders": ("place", self.place),
            "DELETE /v2/orders/*": ("cancel", self.cancel),
            "GET /v2/orders": ("orders", lambda _: list(map(self.row, self.engine.open_orders()))),
            "GET /v2/orders/*": ("orders", lambda p: self.row(self.engine.order(int(p["*"])))),
            "GET /v2/orders:by_client_order_id": ("orders", lambda p: self.row(self.engine.find(p["client_order_id"]))),
            "GET /v2/account/activities/FILL": ("trades", self.fills),
        }

    def asset(self, _: Row) -> Row:
        if self.m.base != "SPY":
            raise _alpaca(40410000, "asset not found for SPY")
        return {"symbol": "SPY", "class": "us_equity", "tradable": True}

    def account(self, _: Row) -> Row:
        flags: Row = dict.fromkeys(("account_blocked", "trading_blocked", "trade_suspended_by_user"), False)
        names: Row = dict(account_number="PA4711", id="904837e3-3b76-47ec-b432-046db621571b")
        return flags | names | dict(currency="USD", cash=self.engine.account.balances["USD"])

    def positions(self, _: Row) -> list[Row]:
        held = self.position.quantity
        return [dict(symbol="SPY", qty=held, side="long" if held > 0 else "short")] if held else []

    def place(self, p: Row) -> Row:
        if any(each.placement.side != p["side"] for each in self.engine.resting.values()):
            raise _alpaca(42210000, "potential wash trade detected. use complex orders")
        prices = p.get("limit_price"), p.get("stop_price")
        return self.row(self.submit(p["client_order_id"], p["side"], p["qty"], *prices, p["time_in_force"], None))

    def cancel(self, p: Row) -> bytes:
        if not self.faults.cancel(self.engine.order(int(p["*"]))):
            raise _alpaca(42210000, 'order is already in "filled" state')
        return b""

    def row(self, o: Order | None) -> Row:
        if o is None:
            raise _alpaca(40410000, "order is not found.")
        row: Row = dict(id=str(o.number), client_order_id=o.placement.id, symbol="SPY", side=o.placement.side)
        return row | dict(qty=o.placement.quantity, filled_qty=o.filled, status=o.status.replace("open", "new"))

    def fills(self, p: Row) -> list[Row]:
        return [
            dict(id=t.id, order_id=t.venue_order, symbol="SPY", side=t.side, qty=t.quantity, price=t.price, type="fill")
            | dict(transaction_time=ccxt.Exchange.iso8601(t.at // NS_PER_MS))
            for t in self.trades(ccxt.Exchange.parse8601(p["after"]) + 1)
        ]
