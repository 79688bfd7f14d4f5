"""Bybit, OKX and Hyperliquid, each with one market.

Answers have the fields that our adapters, our feeds and the venues' own SDKs need, and few others.
"""

# ruff: noqa: ANN401, C408, PLR2004 - JSON, with the venues' own numbers; keywords keep the rows short

import hmac
from base64 import b64encode
from datetime import datetime
from decimal import Decimal
from functools import cached_property
from typing import Any, ClassVar, get_args

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.execution import OrderType
from quorum.schemas.venue import Market, Placement, Quote, TradeReport
from quorum.testkit.venue.account import AcceptedOrder, VenuePosition
from quorum.testkit.venue.engine import Why
from quorum.testkit.venue.server import ExchangeApi, HttpRequest, HttpResponse, ResponseError, Route, Row
from quorum.testkit.venue.tape import candles

D = Decimal
PAGE = 2
"""Rows per page, where the venue has a cursor."""
SIZE = "1000"
"""Quantity that is shown at the bid and at the ask."""


def error_table(invalid: ResponseError, **others: ResponseError) -> Any:
    """Build a simulated exchange's table of error responses by reason. Reasons left out get the response `invalid`."""
    outages = {"error": 502, "maintenance": 503, "rate_limit": 429}
    return dict.fromkeys(get_args(Why), invalid) | {k: ResponseError(v, b"") for k, v in outages.items()} | others


class OneMarket(ExchangeApi):
    """The common base of the simulated Bybit, OKX and Hyperliquid APIs, which each offer one market."""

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
        return self.engine.published_quote(self.m.instrument)

    @property
    def quote_ms(self) -> int:
        return (self.quote.at or 0) // NS_PER_MS

    @property
    def position(self) -> VenuePosition:
        return self.engine.account.positions[self.m.instrument]

    def sign(self, *parts: str) -> bytes:
        return hmac.digest(self.secret.encode(), "".join(parts).encode(), "sha256")

    def candles(self, interval: str, since_ms: str, limit: str) -> list[list[object]]:
        """Return time, prices and volume, newest first. `interval` is like `15` (minutes), `4H`, `D` or `1Dutc`."""
        count = interval.rstrip("smhHdDutc")
        length_s = (
            int(count or 1) * {"s": 1, "": 60, "m": 60, "h": 3600, "d": 86_400}[interval[len(count) :][:1].lower()]
        )
        found = list(candles(self.engine.tape[self.m.instrument], length_s, int(since_ms) // 1000))[: int(limit)]
        return [[str(c.start_s * 1000), *c.prices, c.volume, c.volume] for c in reversed(found)]

    def rates(self, time: str, rate: str) -> list[Row]:
        return [{time: at // NS_PER_MS, rate: value} for at, value in self.engine.rates[self.m.instrument]]

    @property
    def liquidation(self) -> Decimal | None:
        return self.engine.account.liquidation_price(self.m)

    def lever(self, to: str, mode: str = "") -> Row:
        self.position.leverage, self.position.margin_mode = D(to), mode or self.position.margin_mode
        return {}

    def balances(self) -> list[tuple[str, Decimal, Decimal]]:
        return [(code, total, self.engine.locked(code)) for code, total in self.engine.account.balances.items()]

    def submit(
        self, id: str, side: Any, size: str, limit: Any, trigger: Any, life: str, reduces: object, **more: Any
    ) -> AcceptedOrder:
        lives: Row = {"ioc": "ioc"}
        lives |= dict.fromkeys(("postonly", "post_only", "alo"), "post_only")
        untriggered: OrderType = "limit" if limit else "market"
        placement = Placement(
            id=id,
            instrument=self.m.instrument,
            side=side.lower(),
            order_type="stop" if trigger else untriggered,
            quantity=D(size),
            limit_price=D(limit) if limit else None,
            trigger_price=D(trigger) if trigger else None,
            time_in_force=lives.get(life.lower(), "gtc"),
            reduce_only=reduces in (True, "true"),
            send_by=0,
            **more,
        )
        return self.engine.submit([placement])[0]

    def amend(self, id: str, size: str, trigger: str, unknown: ResponseError) -> Row:
        if not self.engine.amend(self.engine.find(id), D(size), D(trigger)):
            raise unknown
        return {}

    def trades(self, since_ms: str | int) -> list[TradeReport]:
        return self.faults.garble(self.engine.trades(since=int(since_ms) * NS_PER_MS))

    def payments(self, since_ms: str) -> list[tuple[str, Decimal, int]]:
        return [(p.id, p.amount, p.at // NS_PER_MS) for p in self.engine.payments if p.at >= int(since_ms) * NS_PER_MS]


def _bybit(code: int) -> ResponseError:
    return ResponseError(200, {"retCode": code, "retMsg": "no"})


class Bybit(OneMarket):
    """Simulates Bybit's API, for a unified account with isolated margin."""

    ERRORS: ClassVar = error_table(
        _bybit(10001), duplicate=_bybit(110072), would_trigger=_bybit(110093), funds=_bybit(110007)
    ) | {"error": _bybit(170146), "rate_limit": _bybit(10006)}

    def authenticate(self, request: HttpRequest) -> None:
        at, window, signature = (request.headers[f"x-bapi-{name}"] for name in ("timestamp", "recv-window", "sign"))
        if not -1000 < self.ms - int(at) <= int(window):
            raise _bybit(10002)
        if signature != self.sign(at, self.key, window, request.body or request.query).hex():
            raise _bybit(10004)

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (f"{market.base}USDT",)

    def routes(self) -> dict[str, Route]:
        rights = {"Spot": ["SpotTrade"], "ContractTrade": ["Order"], "Wallet": []}
        return {
            "GET /v5/market/time": ("public", lambda _: {}),
            "GET /v5/market/instruments-info": ("public", self.listing),
            "GET /v5/market/tickers": ("public", self.ticker),
            "GET /v5/market/orderbook": (
                "public",
                lambda _: dict(b=[[self.quote.bid, SIZE]], a=[[self.quote.ask, SIZE]]),
            ),
            "GET /v5/market/kline": (
                "public",
                lambda p: dict(list=self.candles(p["interval"], p["start"], p["limit"])),
            ),
            "GET /v5/market/funding/history": (
                "public",
                lambda _: self.rates("fundingRateTimestamp", "fundingRate")[::-1],
            ),
            "GET /v5/user/query-api": ("account", lambda _: dict(readOnly=0, uta=1, permissions=rights)),
            "GET /v5/asset/coin/query-info": ("account", lambda _: dict(rows=[])),
            "GET /v5/account/info": ("account", lambda _: dict(marginMode="ISOLATED_MARGIN")),
            "GET /v5/account/wallet-balance": ("account", self.wallet),
            "GET /v5/position/list": ("account", self.positions),
            "POST /v5/position/set-leverage": ("account", lambda p: self.lever(p["buyLeverage"])),
            "POST /v5/order/create": ("place", self.place),
            "POST /v5/order/amend": (
                "place",
                lambda p: self.amend(p["orderLinkId"], p["qty"], p["triggerPrice"], _bybit(110001)),
            ),
            "POST /v5/order/cancel": ("cancel", self.cancel),
            "GET /v5/order/realtime": ("orders", lambda p: self.orders(p, self.engine.open_orders())),
            "GET /v5/order/history": ("orders", lambda p: self.orders(p, self.engine.all_orders())),
            "GET /v5/execution/list": ("trades", self.executions),
        }

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        response = super().answer(request)
        result: Any = response and response.body
        if response is None or response.status != 200 or "retCode" in result:
            return response
        if isinstance(result, list):
            start = int(request.params.get("cursor", 0))
            rows = [row | {"symbol": f"{self.m.base}USDT"} for row in result[start : start + PAGE]]
            cursor = str(start + PAGE) if rows and "market" not in request.path else ""
            result = dict(list=rows, nextPageCursor=cursor, category=request.params.get("category"))
        at_ms = self.quote_ms if request.path.endswith("/tickers") else self.ms
        return HttpResponse(200, dict(retCode=0, retMsg="OK", result=result, time=at_ms))

    def listing(self, p: Row) -> list[Row]:
        sizes = dict(basePrecision=self.m.lot_size, qtyStep=self.m.lot_size, minOrderAmt=5, minNotionalValue=5)
        coins: Row = dict(baseCoin=self.m.base, quoteCoin="USDT", settleCoin="USDT", contractType="LinearPerpetual")
        row = coins | dict(status="Trading", lotSizeFilter=sizes, priceFilter=dict(tickSize=self.m.tick_size))
        return [row] if "status" not in p and p["category"] == ("spot" if self.is_spot else "linear") else []

    def ticker(self, _: Row) -> list[Row]:
        return [dict(bid1Price=self.quote.bid, ask1Price=self.quote.ask, lastPrice=self.quote.bid)]

    def wallet(self, _: Row) -> list[Row]:
        return [dict(coin=[dict(coin=code, walletBalance=total, locked=used) for code, total, used in self.balances()])]

    def positions(self, _: Row) -> list[Row]:
        held = self.position.quantity
        if held > 0:
            side = "Buy"
        elif held:
            side = "Sell"
        else:
            side = ""
        return [
            dict(
                positionIdx=0,
                size=abs(held),
                side=side,
                leverage=self.position.leverage,
                liqPrice=self.liquidation or "",
            )
        ]

    def place(self, p: Row) -> Row:
        self.market(p["symbol"])
        if self.is_spot and (p["side"], p["orderType"]) == ("Buy", "Market") and p["marketUnit"] != "baseCoin":
            raise self.malformed("marketUnit must be baseCoin")
        self.position.margin_mode = "isolated"
        p = dict(orderLinkId="", timeInForce="GTC") | p
        prices = p.get("price"), p.get("triggerPrice")
        order = self.submit(p["orderLinkId"], p["side"], p["qty"], *prices, p["timeInForce"], p.get("reduceOnly"))
        return dict(orderId=str(order.number))

    def cancel(self, p: Row) -> Row:
        if not self.faults.cancel(
            self.engine.order(int(p["orderId"])) if "orderId" in p else self.engine.find(p["orderLinkId"])
        ):
            raise _bybit(110001)
        return {}

    def orders(self, p: Row, orders: list[AcceptedOrder]) -> list[Row]:
        rows = [
            dict(
                orderId=str(o.number),
                orderLinkId=o.placement.id,
                side=o.placement.side.title(),
                qty=o.placement.quantity,
                cumExecQty=o.filled,
                price=o.placement.limit_price or "",
                triggerPrice=o.placement.trigger_price or "",
                orderStatus={"open": "New", "filled": "Filled"}.get(o.status, "Cancelled"),
            )
            for o in orders
        ]
        return [row for row in rows if all(p.get(name, row[name]) == row[name] for name in ("orderId", "orderLinkId"))]

    def executions(self, p: Row) -> list[Row]:
        paid = self.payments(p.setdefault("startTime", 0))
        rows: list[Row] = [dict(execType="Funding", execId=i, execFee=x, execTime=t, isMaker=False) for i, x, t in paid]
        for t in () if "execType" in p else self.engine.trades(since=int(p["startTime"]) * NS_PER_MS):
            rows.append(dict(execType="Trade", execId=t.id, orderId=t.venue_order, side=t.side.title(), execFee=t.fee))
            rows[-1] |= dict(execQty=t.quantity, execPrice=t.price, execTime=t.at // NS_PER_MS, isMaker=t.is_maker)
            rows[-1] |= dict(feeCurrency=t.fee_currency * self.is_spot)
        return self.faults.garble(rows) if len(rows) <= PAGE else rows


def _okx(code: int) -> ResponseError:
    return ResponseError(200, {"code": "1", "data": [{"sCode": str(code), "sMsg": "no"}]})


class Okx(OneMarket):
    """Simulates OKX's API, for an account in net mode. Any passphrase is accepted, and one contract is one coin."""

    ERRORS: ClassVar = error_table(
        _okx(51000), duplicate=_okx(51016), would_trigger=_okx(51280), funds=_okx(51008), error=_okx(51149)
    ) | {"rate_limit": ResponseError(429, {"code": "50011"})}
    ALGO = 10**6
    """Added to a stop's number until it triggers."""
    BILLS = 100
    """Bills per page."""

    def authenticate(self, request: HttpRequest) -> None:
        key, at, signature = (request.headers[f"ok-access-{name}"] for name in ("key", "timestamp", "sign"))
        signed = self.sign(at, request.method, request.path, request.query and f"?{request.query}", request.body)
        if abs(self.ms - datetime.fromisoformat(at).timestamp() * 1000) > 30_000:
            raise ResponseError(401, dict(code="50102", msg="Timestamp request expired"))
        if (key, signature) != (self.key, b64encode(signed).decode()):
            raise ResponseError(401, dict(code="50113", msg="Invalid Sign"))

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (f"{market.base}-USDT" + ("" if self.is_spot else "-SWAP"),)

    def routes(self) -> dict[str, Route]:
        config = dict(perm="read_only,trade", acctLv="1" if self.is_spot else "2", posMode="net_mode", uid="4711")
        find = self.engine.find
        waiting = self.engine.open_orders
        bars: Route = "public", lambda p: dict(code="0", data=self.candles(p["bar"], p["before"], p["limit"]))
        routes: dict[str, Route] = {
            "GET market/candles": bars,
            "GET market/history-candles": bars,
            "GET market/books": (
                "public",
                lambda _: [dict(bids=[[self.quote.bid, SIZE]], asks=[[self.quote.ask, SIZE]])],
            ),
            "GET public/funding-rate-history": ("public", lambda _: self.rates("fundingTime", "realizedRate")),
            "GET public/time": ("public", lambda _: [dict(ts=self.ms)]),
            "GET public/instruments": ("public", self.listing),
            "GET market/ticker": (
                "public",
                lambda _: [dict(bidPx=self.quote.bid, askPx=self.quote.ask, ts=self.quote_ms)],
            ),
            "GET asset/currencies": ("account", lambda _: []),
            "GET account/config": ("account", lambda _: [config]),
            "GET account/balance": ("account", self.wallet),
            "GET account/positions": (
                "account",
                lambda _: [dict(pos=self.position.quantity, posSide="net", liqPx=self.liquidation or "")],
            ),
            "GET account/leverage-info": ("account", lambda _: [dict(lever=self.position.leverage)]),
            "POST account/set-leverage": ("account", lambda p: [self.lever(p["lever"])]),
            "GET account/bills-archive": ("account", self.bills),
            "POST trade/order": ("place", lambda p: [dict(ordId=self.place(p.get("clOrdId", ""), p))]),
            "POST trade/order-algo": (
                "place",
                lambda p: [dict(algoId=self.place(p.get("algoClOrdId", ""), p) + self.ALGO)],
            ),
            "POST trade/amend-algos": (
                "place",
                lambda p: [self.amend(p["algoClOrdId"], p["newSz"], p["newSlTriggerPx"], _okx(51603))],
            ),
            "POST trade/cancel-order": ("cancel", lambda p: self.cancel(int(p["ordId"]))),
            "POST trade/cancel-algos": ("cancel", lambda p: self.cancel(int(p["algoId"]) - self.ALGO)),
            "GET trade/order": ("orders", self.lookup),
            "GET trade/order-algo": ("orders", lambda p: [self.algo(find(p["algoClOrdId"]))]),
            "GET trade/orders-pending": ("orders", lambda _: [self.row(o) for o in waiting() if not o.awaits_trigger]),
            "GET trade/orders-algo-pending": (
                "orders",
                lambda _: [self.algo(o) for o in waiting() if o.awaits_trigger],
            ),
            "GET trade/fills-history": ("trades", lambda p: list(map(self.fill, self.trades(p.get("begin", 0))))),
        }
        return {name.replace(" ", " /api/v5/"): route for name, route in routes.items()}

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        response = super().answer(request)
        if response is None or not isinstance(response.body, list):
            return response
        name = self.symbol(self.m.instrument)
        return HttpResponse(200, dict(code="0", data=[row | {"instId": name} for row in response.body]))

    def listing(self, p: Row) -> list[Row]:
        if p["instType"] != ("SPOT" if self.is_spot else "SWAP"):
            return []
        least = max(self.m.min_quantity, self.m.lot_size)
        row: Row = dict(instType=p["instType"], lotSz=self.m.lot_size, tickSz=self.m.tick_size, minSz=least)
        return [row | dict(state="live", uly=f"{self.m.base}-USDT", settleCcy="" if self.is_spot else "USDT", ctVal=1)]

    def wallet(self, _: Row) -> list[Row]:
        return [dict(details=[dict(ccy=code, cashBal=total, ordFrozen=used) for code, total, used in self.balances()])]

    def bills(self, p: Row) -> list[Row]:
        """Return a page, newest first. Without an upper bound, it is the page nearest to `begin`."""
        rows = [
            dict(billId=id, balChg="0", posBalChg=-paid, ts=at)
            for id, paid, at in reversed(self.payments(p["begin"]))
            if at <= int(p.get("end", at)) and ("after" not in p or int(id) < int(p["after"]))
        ]
        return rows[: self.BILLS] if "end" in p or "after" in p else rows[-self.BILLS :]

    def place(self, id: str, p: Row) -> int:
        self.market(p["instId"])
        if self.is_spot and (p["side"], p["ordType"]) == ("buy", "market") and p["tgtCcy"] != "base_ccy":
            raise self.malformed("tgtCcy must be base_ccy")
        self.position.margin_mode = p["tdMode"]
        prices = p.get("px"), p.get("slTriggerPx")
        stops = [
            dict(stop_id=s["attachAlgoClOrdId"], stop_price=D(s["slTriggerPx"])) for s in p.get("attachAlgoOrds") or ()
        ]
        return self.submit(id, p["side"], p["sz"], *prices, p["ordType"], p.get("reduceOnly"), **dict(*stops)).number

    def cancel(self, number: int) -> list[Row]:
        if not self.faults.cancel(self.engine.order(number)):
            raise _okx(51400)
        return []

    def lookup(self, p: Row) -> list[Row]:
        return [self.row(self.engine.find(p["clOrdId"]) if "clOrdId" in p else self.engine.order(int(p["ordId"])))]

    def row(self, o: AcceptedOrder | None) -> Row:
        if o is None:
            raise _okx(51603)
        state = {"open": "live", "filled": "filled"}.get(o.status, "canceled")
        row: Row = dict(ordId=str(o.number), side=o.placement.side, sz=o.placement.quantity, accFillSz=o.filled)
        row["px"] = o.placement.limit_price or ""
        return row | {"state": state, "algoClOrdId" if o.placement.trigger_price else "clOrdId": o.placement.id}

    def algo(self, o: AcceptedOrder | None) -> Row:
        row = self.row(o)
        del row["accFillSz"]
        row["slTriggerPx"] = o and o.placement.trigger_price
        row["algoId"] = str(int(row["ordId"]) + self.ALGO)
        return row | (dict(state="effective") if o and o.triggered else dict(ordId=""))

    def fill(self, t: TradeReport) -> Row:
        row: Row = dict(billId=t.id, ordId=t.venue_order, side=t.side, fillSz=t.quantity, fillPx=t.price, fee=-t.fee)
        return row | dict(feeCcy=t.fee_currency, execType="TM"[t.is_maker], ts=t.at // NS_PER_MS)


def _hyperliquid(text: str) -> ResponseError:
    return ResponseError(200, {"status": "ok", "response": {"data": {"statuses": [{"error": text}]}}})


class Hyperliquid(OneMarket):
    """Simulates Hyperliquid's API, for an account with one API wallet on mainnet or testnet. Nonces are not checked."""

    key = "0x" + "aB" * 20
    secret = "0x" + "17" * 32
    ERRORS: ClassVar = error_table(
        _hyperliquid("Order has invalid size."),
        duplicate=_hyperliquid("Order has invalid size, or is a duplicate."),  # we know of no such answer
        would_trigger=_hyperliquid("Invalid TP/SL price."),
        funds=_hyperliquid("Insufficient margin to place order."),
    )

    @cached_property
    def signer(self) -> Any:
        import ccxt  # noqa: PLC0415 - the other formats need no ccxt

        return ccxt.hyperliquid({"privateKey": self.secret})

    def authenticate(self, request: HttpRequest) -> None:
        """Raise ResponseError unless a request's action has the API wallet's signature.

        Queries need none. Signatures are deterministic (RFC 6979), so the check signs the action again and compares.
        """
        p = request.params
        signer = self.signer
        if "action" not in p:
            return
        for signer.options["sandboxMode"] in (False, True):
            expected = signer.sign_l1_action(p["action"], p["nonce"], None, p.get("expiresAfter"))
            if all(int(expected[part], 16) == int(p["signature"][part], 16) for part in "rs"):
                return
        raise ResponseError(200, dict(status="err", response="User or API Wallet does not exist."))

    def routes(self) -> dict[str, Route]:
        agent = dict(address=self.signer.eth_get_address_from_private_key(self.secret), validUntil=2**60)
        routes: dict[str, Route] = {
            "exchangeStatus": ("public", lambda _: dict(time=self.ms)),
            "metaAndAssetCtxs": ("public", self.listing),
            "spotMetaAndAssetCtxs": ("public", self.listing),
            "l2Book": (
                "public",
                lambda _: dict(
                    levels=[[dict(px=px, sz=SIZE)] for px in (self.quote.bid, self.quote.ask)], time=self.quote_ms
                ),
            ),
            "meta": ("public", lambda p: self.listing(p)[0]),
            "spotMeta": ("public", lambda p: self.listing(p)[0]),
            "perpDexs": ("public", lambda _: [None]),
            "allMids": ("public", lambda _: {self.coin: self.quote.bid}),
            "candleSnapshot": ("public", self.bars),
            "fundingHistory": ("public", lambda _: self.rates("time", "fundingRate")),
            "extraAgents": ("account", lambda _: [agent]),
            "userRole": ("account", lambda _: dict(role="user")),
            "userAbstraction": ("account", lambda _: "default"),
            "clearinghouseState": ("account", self.state),
            "spotClearinghouseState": ("account", self.wallet),
            "userFunding": ("account", self.funding),
            "updateLeverage": (
                "account",
                lambda p: self.lever(p["action"]["leverage"], "cross" if p["action"]["isCross"] else "isolated"),
            ),
            "order": ("place", self.place),
            "cancel": ("cancel", self.cancel),
            "cancelByCloid": ("cancel", self.cancel),
            "orderStatus": ("orders", self.lookup),
            "frontendOpenOrders": ("orders", self.open_orders),
            "userFillsByTime": ("trades", lambda p: list(map(self.fill, self.trades(p["startTime"])))),
        }
        return {f"POST {name}": route for name, route in routes.items()}

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        return super().answer(request._replace(path=request.params.get("action", request.params).get("type")))

    @property
    def coin(self) -> str:
        return "@0" if self.is_spot else self.m.base

    def listing(self, p: Row) -> list[object]:
        places = -self.m.lot_size.adjusted()
        tokens = [
            dict(name="USDC", szDecimals=8, index=0),
            dict(name=self.token(self.m.base), szDecimals=places, index=1),
        ]
        universe = [dict(name=self.coin, szDecimals=places, index=0, tokens=[1, 0])]
        is_asked = p["type"].startswith("spot") == self.is_spot
        price = self.quote.bid
        return [dict(universe=universe * is_asked, tokens=tokens), [dict(markPx=price, midPx=price)]]

    def token(self, currency: str) -> str:
        return f"U{currency}" if f"U{currency}" in self.signer.options["spotCurrencyMapping"] else currency

    def bars(self, p: Row) -> list[Row]:
        rows = self.candles(p["req"]["interval"], p["req"]["startTime"], "5000")
        return [dict(zip("tohlcv", row, strict=False)) for row in reversed(rows)]

    def state(self, _: Row) -> Row:
        profit = self.engine.unrealized(self.m.instrument)
        position = dict(
            coin=self.coin, szi=self.position.quantity, unrealizedPnl=profit, liquidationPx=self.liquidation
        )
        summary = dict(accountValue=self.engine.account.balances["USDC"] + profit)
        return dict(assetPositions=[dict(position=position)], marginSummary=summary)

    def wallet(self, _: Row) -> Row:
        return dict(balances=[dict(coin=self.token(c), total=t, hold=h) for c, t, h in self.balances()])

    def funding(self, p: Row) -> list[Row]:
        return [dict(time=at, delta=dict(coin=self.coin, usdc=-paid)) for _, paid, at in self.payments(p["startTime"])]

    def place(self, p: Row) -> Row:
        if p.get("expiresAfter") and self.ms > p["expiresAfter"]:
            return dict(status="err", response="Action already expired")
        o, *children = p["action"]["orders"]
        if any((p["action"]["grouping"], c["b"], c["r"]) != ("normalTpsl", not o["b"], True) for c in children):
            raise self.malformed("a second order must be the stop of the first")
        stop: dict[str, Any] = dict(
            *(dict(stop_id=c["c"][2:], stop_price=D(c["t"]["trigger"]["triggerPx"])) for c in children)
        )
        trigger = o["t"].get("trigger", {}).get("triggerPx")
        life = o["t"].get("limit", {}).get("tif", "")
        if self.is_spot and (trigger or children):
            raise _hyperliquid("Placing trigger orders is not enabled on spot trading yet.")
        side = "buy" if o["b"] else "sell"
        order = self.submit(o.get("c", "")[2:], side, o["s"], o["p"], trigger, life, o["r"], **stop)
        status = {"filled" if order.status == "filled" else "resting": dict(oid=order.number)}
        return dict(status="ok", response=dict(data=dict(statuses=[status, *["waitingForFill"] * len(children)])))

    def open_orders(self, _: Row) -> list[Row]:
        rows: list[Row] = []
        for o in self.engine.open_orders():
            children = (
                [self.row(AcceptedOrder(-o.number, o.placement.attached, o.at, o.at, 0))] if o.placement.stop_id else []
            )
            rows += [*children, self.row(o) | dict(children=children)]
        return rows

    def cancel(self, p: Row) -> Row:
        (c,) = p["action"]["cancels"]
        if not self.faults.cancel(self.engine.order(c["o"]) if "o" in c else self.engine.find(c["cloid"][2:])):
            raise _hyperliquid("Order was never placed, already canceled, or filled.")
        return dict(status="ok")

    def lookup(self, p: Row) -> Row:
        o = self.engine.order(p["oid"]) if isinstance(p["oid"], int) else self.engine.find(p["oid"][2:])
        if o is None:
            return dict(status="unknownOid")
        status = o.status.replace("expired", "marginCanceled")
        at = o.updated_at // NS_PER_MS
        return dict(status="order", order=dict(order=self.row(o), status=status, statusTimestamp=at))

    def row(self, o: AcceptedOrder) -> Row:
        row: Row = dict(coin=self.coin, oid=o.number, cloid=f"0x{o.placement.id}", origSz=o.placement.quantity)
        trigger = o.placement.trigger_price
        row |= dict(limitPx=o.placement.limit_price, isTrigger=o.awaits_trigger, triggerPx=trigger or "0.0")
        row |= dict(reduceOnly=o.placement.reduce_only, timestamp=o.at // NS_PER_MS)
        return row | dict(sz=o.left, side="AB"[o.placement.side == "buy"])

    def fill(self, t: TradeReport) -> Row:
        row: Row = dict(coin=self.coin, tid=int(t.id), oid=int(t.venue_order), side="AB"[t.side == "buy"], px=t.price)
        token = self.token(t.fee_currency)
        return row | dict(sz=t.quantity, fee=t.fee, feeToken=token, crossed=not t.is_maker, time=t.at // NS_PER_MS)
