"""What Binance's spot and futures APIs share: signatures, market data, and placing, finding and canceling orders."""

import hmac
import re
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from functools import partial
from typing import Any, ClassVar

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.schemas.events.execution import OrderType
from quorum.schemas.venue import Market, Placement, TradeReport
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.engine import fee_rates
from quorum.testkit.venue.server import SIDES, ExchangeApi, HttpRequest, ResponseError, Route, Row
from quorum.testkit.venue.tape import Print, TapeCandle, candles

MAX_PAGE = 1000
DEPTH = "1000.00000000"
HOUR_MS = 3_600_000
MAX_RECV_WINDOW_MS = 60_000
MAX_AHEAD_MS = 1000
_UNIT_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_OTHER_WALLETS = ("capital/config/getall", "margin/allPairs", "margin/isolated/allPairs")
"""ccxt reads these with the markets."""


def error(code: int, message: str, status: int = 400) -> ResponseError:
    """Return an error in Binance's format."""
    return ResponseError(status, {"code": code, "msg": message})


def text(number: Decimal | None) -> str:
    """Return a number with eight decimals."""
    return f"{number or 0:.8f}"


def page[T](rows: Iterable[T], params: Row, number_and_time: Callable[[T], tuple[int, int]]) -> list[T]:
    """Return the page of rows that a query asks for: the oldest from `fromId` or `startTime` on, or else the newest.

    `number_and_time` returns a row's id and its time in ns.
    """
    limit = int(params.get("limit", 500))
    first = int(params.get("fromId", 0))
    if not 0 < limit <= MAX_PAGE:
        raise error(-1130, "Data sent for parameter 'limit' is not valid.")
    span = range(int(params.get("startTime", 0)) * NS_PER_MS, (int(params.get("endTime", 2**53)) + 1) * NS_PER_MS)
    found = [row for row in rows if (key := number_and_time(row))[0] >= first and key[1] in span]
    return found[:limit] if "startTime" in params or "fromId" in params else found[-limit:]


COMMON_ERRORS: dict[Any, ResponseError] = {
    "symbol": error(-1121, "Invalid symbol."),
    "error": error(-1007, "Timeout waiting for response from backend server. Send status unknown.", 503),
    "rate_limit": error(-1003, "Too many requests.", 429),
    "maintenance": error(1, "System is under maintenance.", 503),
}


class Binance(ExchangeApi):
    """The common base of the simulated Binance spot and futures APIs."""

    PREFIX: ClassVar[str]
    TYPES: ClassVar[Mapping[str, tuple[OrderType, bool]]]
    """For each of Binance's order types: ours, and whether it has a limit price."""
    IN_FORCE: ClassVar[Mapping[str, Any]]
    SPAN_HOURS: ClassVar[int]
    """Longest span of a query for trades or orders."""

    @abstractmethod
    def listing(self, market: Market) -> Row:
        """Return what a market has in `exchangeInfo` besides the common fields and filters."""

    @abstractmethod
    def order_fields(self, order: AcceptedOrder) -> Row:
        """Return an order's fields besides the common ones."""

    @abstractmethod
    def trade_fields(self, trade: TradeReport) -> Row:
        """Return a trade's fields besides the common ones."""

    def is_listed(self, order: AcceptedOrder) -> bool:
        """Return whether the ordinary endpoints know an order."""
        return True

    def routes(self) -> dict[str, Route]:
        no_markets: Route = ("public", lambda _: {"symbols": []})
        nothing: Route = ("public", lambda _: [])
        public: dict[str, Callable[[Row], object]] = {
            "exchangeInfo": self._exchange_info,
            "ping": lambda _: {},
            "time": lambda _: {"serverTime": self.engine.now() // NS_PER_MS},
            "depth": self._depth,
            "ticker/bookTicker": partial(self._one_or_all, self._top),
            "ticker/24hr": partial(self._one_or_all, self._day),
            "trades": self._trades,
            "historicalTrades": self._trades,
            "aggTrades": self._aggregated,
            "klines": self._candles,
        }
        return {
            **{f"GET /{api}/exchangeInfo": no_markets for api in ("api/v3", "fapi/v1", "dapi/v1")},
            **{f"GET /sapi/v1/{path}": nothing for path in _OTHER_WALLETS},
            **{f"GET {self.PREFIX}/{path}": ("public", handle) for path, handle in public.items()},
            "GET /sapi/v1/account/apiRestrictions": ("account", self._restrictions),
            f"GET {self.PREFIX}/order": ("orders", lambda params: self.order_row(self.existing(self._named(params)))),
            f"GET {self.PREFIX}/openOrders": ("orders", self._open_orders),
            f"GET {self.PREFIX}/allOrders": ("orders", self._all_orders),
            f"DELETE {self.PREFIX}/order": (
                "cancel",
                lambda params: self.order_row(self.canceled(self._named(params))),
            ),
        }

    def authenticate(self, request: HttpRequest) -> None:
        if request.headers.get("x-mbx-apikey") != self.key:
            raise error(-2015, "Invalid API-key, IP, or permissions for action.", 401)
        params = request.params
        signed = re.sub(r"&?signature=\w{64}", "", request.query + request.body)
        if params["signature"].lower() != hmac.new(self.secret.encode(), signed.encode(), "sha256").hexdigest():
            raise error(-1022, "Signature for this request is not valid.")
        age_ms = self.engine.now() // NS_PER_MS - int(params["timestamp"])
        window_ms = int(params.get("recvWindow", 5000))
        if window_ms > MAX_RECV_WINDOW_MS:
            raise error(-1131, "recvWindow must be less than 60000.")
        if age_ms <= -MAX_AHEAD_MS:
            raise error(-1021, "Timestamp for this request was 1000ms ahead of the server's time.")
        if age_ms > window_ms:
            raise error(-1021, "Timestamp for this request is outside of the recvWindow.")

    def malformed(self, what: str) -> ResponseError:
        return error(-1102, f"Mandatory parameter {what} was not sent, was empty/null, or malformed.")

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (market.base + market.quote,)

    def markets(self, params: Row) -> list[Market]:
        """Return the market that a request names, or all if it names none."""
        return [self.market(params["symbol"])] if "symbol" in params else list(self.engine.markets.values())

    def fees(self, market: Market, name: str) -> Row:
        """Return a market's fee rates, named `maker` and `taker` followed by `name`."""
        return {"symbol": self.symbols(market)[0]} | {
            role + name: text(rate) for role, rate in fee_rates(market).items()
        }

    def placement(self, params: Row) -> Placement:
        """Parse a request's parameters as an order. Raises ResponseError for a feature that is not simulated."""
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
            instrument=self.market(params["symbol"]).instrument,
            side=SIDES[params["side"]],
            order_type=kind,
            quantity=Decimal(params["quantity"]),
            limit_price=Decimal(params["price"]) if has_limit else None,
            trigger_price=Decimal(params["stopPrice"]) if kind in ("stop", "take_profit") else None,
            time_in_force="post_only" if "MAKER" in params["type"] else self.IN_FORCE[params.get("timeInForce", "GTC")],
            reduce_only=params.get("reduceOnly", "").lower() == "true",
            send_by=0,
        )

    def order_row(self, order: AcceptedOrder) -> Row:
        placement = order.placement
        kind = (placement.order_type, placement.limit_price is not None)
        status = order.status.upper()
        if order.status == "open":
            status = "PARTIALLY_FILLED" if order.filled else "NEW"
        return {
            "symbol": self.symbol(placement.instrument),
            "orderId": order.number,
            "clientOrderId": placement.id,
            "side": placement.side.upper(),
            "type": next(name for name, each in self.TYPES.items() if each == kind),
            "timeInForce": {ours: name for name, ours in self.IN_FORCE.items()}.get(placement.time_in_force, "GTC"),
            "status": status,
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
            "symbol": self.symbol(trade.instrument),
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

    def my_trades(self, params: Row) -> list[Row]:
        params = self.within_span(params)
        trades = self.engine.trades(self.market(params["symbol"]).instrument)
        wanted = (trade for trade in trades if params.get("orderId") in (None, trade.venue_order))
        return self.faults.garble([self.trade_row(each) for each in page(wanted, params, lambda t: (int(t.id), t.at))])

    def within_span(self, params: Row) -> Row:
        """Return a query's parameters, with the latest allowed `endTime` added if it has only a `startTime`.

        Raises ResponseError if the query spans more than `SPAN_HOURS`.
        """
        if "startTime" not in params:
            return params
        last_ms = int(params["startTime"]) + self.SPAN_HOURS * HOUR_MS
        if int(params.get("endTime", 0)) > last_ms:
            raise error(-1127, f"More than {self.SPAN_HOURS} hours between startTime and endTime.")
        return {"endTime": last_ms, **params}

    def resting(self, params: Row) -> list[AcceptedOrder]:
        return self.engine.open_orders(self.market(params["symbol"]).instrument if "symbol" in params else "")

    def cancel_all(self, params: Row) -> list[Row]:
        orders = list(filter(self.is_listed, self.resting(params)))
        for order in orders:
            self.faults.cancel(order)
        return [self.order_row(order) for order in orders]

    def _named(self, params: Row) -> AcceptedOrder | None:
        name = self.market(params["symbol"]).instrument
        number = params.get("orderId")
        order = self.engine.find(params["origClientOrderId"]) if number is None else self.engine.order(int(number))
        return order if order and order.placement.instrument == name and self.is_listed(order) else None

    def existing(self, order: AcceptedOrder | None) -> AcceptedOrder:
        """Return the order that a query has found, or refuse the query."""
        if order is None:
            raise error(-2013, "Order does not exist.")
        return order

    def canceled(self, order: AcceptedOrder | None) -> AcceptedOrder:
        """Cancel the order that a request has named and return it, or refuse the request."""
        if not (order and self.faults.cancel(order)):
            raise error(-2011, "Unknown order sent.")
        return order

    def _open_orders(self, params: Row) -> list[Row]:
        return [self.order_row(order) for order in self.resting(params) if self.is_listed(order)]

    def _all_orders(self, params: Row) -> list[Row]:
        params = self.within_span(params)
        orders = filter(self.is_listed, self.engine.all_orders(self.market(params["symbol"]).instrument))
        return [self.order_row(order) for order in page(orders, params, lambda order: (order.number, order.at))]

    def _restrictions(self, params: Row) -> Row:
        return {
            "ipRestrict": True,
            "enableReading": True,
            "enableWithdrawals": self.engine.can_withdraw,
            "enableInternalTransfer": False,
            "enableSpotAndMarginTrading": True,
            "enableFutures": True,
        }

    def _exchange_info(self, params: Row) -> Row:
        markets = list(self.engine.markets.values())
        if self.engine.fee_in in self.engine.account.balances:
            markets.append(replace(markets[0], base=self.engine.fee_in))
        return {"serverTime": self.engine.now() // NS_PER_MS, "symbols": [self._symbol(market) for market in markets]}

    def _symbol(self, market: Market) -> Row:
        own = self.listing(market)
        tick = text(market.tick_size)
        least = text(max(market.min_quantity, market.lot_size))
        return own | {
            "symbol": self.symbols(market)[0],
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

    # Market data. Each price that was set on the engine is one trade.

    def _one_or_all(self, row: Callable[[Market], Row], params: Row) -> object:
        return row(self.market(params["symbol"])) if "symbol" in params else list(map(row, self.markets(params)))

    def _top(self, market: Market) -> Row:
        quote = self.engine.published_quote(market.instrument)
        prices = {"bidPrice": text(quote.bid), "bidQty": DEPTH, "askPrice": text(quote.ask), "askQty": DEPTH}
        time = {} if market.kind == "spot" else {"time": (quote.at or 0) // NS_PER_MS}
        return {"symbol": self.symbols(market)[0], **prices, **time}

    def _day(self, market: Market) -> Row:
        now = self.engine.now()
        tape = self.engine.tape[market.instrument]
        (day,) = candles([each for each in tape if each.at > now - NS_PER_DAY] or [tape[-1]])
        row = dict(zip(("openPrice", "highPrice", "lowPrice", "lastPrice", "volume"), _ohlcv(day), strict=True))
        top = self._top(market) if market.kind == "spot" else {}
        return {"symbol": self.symbols(market)[0], "closeTime": now // NS_PER_MS, **row, **top}

    def _depth(self, params: Row) -> Row:
        market = self.market(params["symbol"])
        top = self._top(market)
        number = self.engine.tape[market.instrument][-1].number
        return {"lastUpdateId": number, "bids": [[top["bidPrice"], DEPTH]], "asks": [[top["askPrice"], DEPTH]]}

    def _trades(self, params: Row) -> list[Row]:
        tape = self.engine.tape[self.market(params["symbol"]).instrument]
        return [
            {"id": number, "price": text(price), "qty": text(quantity), "time": at // NS_PER_MS, "isBuyerMaker": True}
            for number, at, price, quantity in page(tape, params, lambda each: (each.number, each.at))
        ]

    def _aggregated(self, params: Row) -> list[Row]:
        names = {"a": "id", "f": "id", "l": "id", "p": "price", "q": "qty", "T": "time", "m": "isBuyerMaker"}
        return [{short: row[name] for short, name in names.items()} for row in self._trades(params)]

    def bars_of(self, instrument: str, length_s: int, since_s: int) -> list[TapeCandle]:
        """Return candles, oldest first, with the unfinished one."""
        return list(candles(self.engine.tape[instrument], length_s, since_s))

    def _candles(self, params: Row) -> list[list[Any]]:
        engine = self.engine
        length_ms = int(params["interval"][:-1]) * _UNIT_MS[params["interval"][-1]]
        span = length_ms // 1000, int(params.get("startTime", 0)) // 1000
        if params["symbol"].startswith(engine.fee_in):  # the third currency of fees has a fixed price
            tape = [Print(1, int(params.get("startTime", 0)) * NS_PER_MS or engine.now(), engine.fee_price, Decimal(1))]
            bars = list(candles(tape, *span))
        else:
            bars = self.bars_of(self.market(params["symbol"]).instrument, *span)
        wanted = page(bars, params, lambda bar: (0, bar.start_s * 1000 * NS_PER_MS))
        starts = ((bar.start_s * 1000, bar) for bar in wanted)
        return [
            [at, *_ohlcv(bar), at + length_ms - 1, text(bar.turnover), bar.trades, "0", "0", "0"] for at, bar in starts
        ]


def _ohlcv(bar: TapeCandle) -> list[str]:
    return [text(number) for number in (*bar.prices, bar.volume)]
