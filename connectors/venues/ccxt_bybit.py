"""Bybit's unified account, API v5. A stop is a conditional order, and keeps its ids when it triggers."""

from collections.abc import Sequence
from contextlib import suppress
from typing import ClassVar

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_table import NARROW_BAND, ExchangeRequest, TableVenue
from quorum.connectors.venues.ccxt_venue import DAY_MS, Row
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import Access, Market, OrderReport, Placement, TradeReport

_MARKET: Row = {"category": "$category", "symbol": "$symbol"}
_NAMED = _MARKET | {"orderLinkId": "$id"}
_ORDER = _NAMED | {"side": "$side", "orderType": "$type", "qty": "$quantity", "price": "$limit"}
_ORDER |= {"timeInForce": "$time_in_force", "reduceOnly": "$reduce_only", "triggerPrice": "$trigger"}
_STOP = _ORDER | {"triggerDirection": "$direction", "triggerBy": "LastPrice", "closeOnTrigger": True}
_SPOT = _ORDER | {"marketUnit": "baseCoin"}  # or a market buy's quantity is an amount of money
_LOCKING = {"orderFilter": "tpslOrder"}
_HISTORY = _MARKET | {"startTime": "$since", "limit": 100}
_LIST = "result.list"
_PAGE = ("cursor", "result.nextPageCursor", 0)
_MARGIN_MODES = {"cross": "REGULAR_MARGIN", "isolated": "ISOLATED_MARGIN"}


class BybitVenue(TableVenue):
    """Spot or linear perpetuals in one-way mode: `exchange: bybit`."""

    BURST_S = 1.0
    HAS_PUSHES = HAS_UNIQUE_IDS = True
    AMENDS_STOPS = "spot", "swap"
    IN_FLIGHT_S = 30  # a request expires after 5 s, and is then processed asynchronously
    SPAN_MS = 7 * DAY_MS
    TESTNET = "enable_demo_trading"
    CALLS: ClassVar = {
        "place": ExchangeRequest("privatePostV5OrderCreate", _ORDER),
        "place spot": ExchangeRequest("privatePostV5OrderCreate", _SPOT),
        "place stop": ExchangeRequest("privatePostV5OrderCreate", _STOP),
        "place stop spot": ExchangeRequest("privatePostV5OrderCreate", _SPOT | _LOCKING),
        "amend": ExchangeRequest("privatePostV5OrderAmend", _NAMED | {"qty": "$quantity", "triggerPrice": "$trigger"}),
        "cancel": ExchangeRequest("privatePostV5OrderCancel", _NAMED),
        "cancel stop spot": ExchangeRequest("privatePostV5OrderCancel", _NAMED | _LOCKING),
        "find": ExchangeRequest("privateGetV5OrderRealtime", _NAMED, _LIST),
        "find ended": ExchangeRequest("privateGetV5OrderHistory", _NAMED, _LIST),
        "order": ExchangeRequest("privateGetV5OrderHistory", _MARKET | {"orderId": "$number"}, _LIST),
        "open": ExchangeRequest("privateGetV5OrderRealtime", _MARKET | {"limit": 50}, _LIST, _PAGE),
        "trades": ExchangeRequest("privateGetV5ExecutionList", _HISTORY, _LIST, _PAGE),
        "funding": ExchangeRequest("privateGetV5ExecutionList", _HISTORY | {"execType": "Funding"}, _LIST, _PAGE),
        "quote": ExchangeRequest("publicGetV5MarketTickers", _MARKET),
        "balances": ExchangeRequest("privateGetV5AccountWalletBalance", {"accountType": "UNIFIED"}, f"{_LIST}.0.coin"),
        "positions": ExchangeRequest("privateGetV5PositionList", _MARKET, _LIST),
        "leverage": ExchangeRequest(
            "privatePostV5PositionSetLeverage", _MARKET | {"buyLeverage": "$to", "sellLeverage": "$to"}
        ),
    }
    FIELDS: ClassVar = {
        "any": {"symbol": "symbol"},
        "placed": {"number": "result.orderId"},
        "order": {"id": "orderLinkId|", "number": "orderId", "side": "side", "status": "orderStatus"}
        | {"quantity": "qty", "filled": "cumExecQty", "reason": "rejectReason|", "trigger": "triggerPrice|"},
        "trade": {"id": "execId", "number": "orderId", "side": "side", "quantity": "execQty", "price": "execPrice"}
        | {"fee": "execFee", "currency": "feeCurrency|", "liquidity": "isMaker", "type": "execType", "at": "execTime"},
        "funding": {"id": "execId", "paid": "execFee", "at": "execTime"},
        "quote": {"bid": "result.list.0.bid1Price", "ask": "result.list.0.ask1Price", "at": "time|"},
        "balance": {"currency": "coin", "total": "walletBalance -spotBorrow|", "locked": "locked|"},
        "position": {"quantity": "size", "side": "side", "liquidation": "liqPrice|"},
    }
    WORDS: ClassVar = {"perpetual": "linear", "gtc": "GTC", "ioc": "IOC", "post_only": "PostOnly"} | {
        word: word.title() for word in ("buy", "sell", "market", "limit")
    }
    MEANINGS: ClassVar = {
        "buy": ["Buy"],
        "sell": ["Sell"],
        "open": ["New", "PartiallyFilled", "Untriggered", "Triggered"],
        "filled": ["Filled"],
        "canceled": ["Cancelled", "PartiallyFilledCanceled", "Deactivated"],
        "rejected": ["Rejected"],
        "maker": [True],
        "trade": ["Trade", "AdlTrade", "BustTrade", "Delivery", "BlockTrade"],
        "funding": ["Funding", "Settle"],
    }
    ERRORS: ClassVar = {
        r"(?i)time ?out|timed out|(server|internal|system) error": ccxt.RequestTimeout,
        r'"retCode":(429|170001|170032|170035|170146|170147|170149)\b': ccxt.RequestTimeout,
        r'"retCode":(110001|110008|110010|170139|170142|170143|170213)\b': ccxt.OrderNotFound,
        r'"retCode":(110072|170141)\b': ccxt.DuplicateOrderId,
        r'"retCode":(110092|110093|170218)\b|expect (Rising|Falling)': ccxt.OrderImmediatelyFillable,
        r'"retCode":170005\b': ccxt.RateLimitExceeded,
        r'"retCode":(110063|110103)\b': ccxt.OnMaintenance,  # a settlement, or a post-only phase
        r'"retCode":110094\b': ccxt.InvalidOrder,
    }

    def _configure(self) -> None:
        self.exchange.has["fetchCurrencies"] = False
        self.exchange.options |= {"enableUnifiedAccount": True, "enableUnifiedMargin": False}  # or ccxt.pro asks
        self.exchange.options["fetchMarkets"] = {"types": ["spot" if self._is_spot else "linear"]}

    def _access(self) -> Access:
        if self._is_testnet:  # demo accounts lack the endpoint
            return super()._access()
        key = self.exchange.privateGetV5UserQueryApi()["result"]
        rights = key["permissions"]
        return Access(
            can_trade=not int(key["readOnly"]) and bool(rights["Spot" if self._is_spot else "ContractTrade"]),
            can_withdraw=any(map(rights.get, ("FiatP2P", "FiatBitPay"))) or bool(rights["Wallet"]),
            clock_skew_ms=self._skew_ms,
            problems=() if int(key["uta"]) else ("the account is not a unified trading account; upgrade it at Bybit",),
        )

    def _prepare(self, instrument: Instrument) -> None:
        """Leave the margin mode alone: it applies to the whole account."""
        if self.exchange.privateGetV5AccountInfo()["result"]["marginMode"] != _MARGIN_MODES[instrument.margin_mode]:
            raise VenueError(f"the account does not use {instrument.margin_mode} margin; choose it at Bybit")
        position = self._rows("positions", instrument.id)[0]
        if int(position["positionIdx"]):
            raise VenueError(f"{instrument.id} is in hedge mode; choose one-way mode at Bybit")
        if exact(position["leverage"]) != instrument.leverage:
            self._rows("leverage", instrument.id, to=str(instrument.leverage))

    def _market(self, instrument: str, listing: Row) -> Market:
        sizes = listing["info"]["lotSizeFilter"]
        most = sizes.get("maxMktOrderQty") or sizes.get("maxMarketOrderQty") or 0
        return replace(super()._market(instrument, listing), max_quantity=exact(most), price_band=NARROW_BAND)

    def _place(self, placements: Sequence[Placement]) -> list[OrderReport]:
        self._check_trigger(placements[0])
        return super()._place(placements)

    def _amend(self, placement: Placement) -> None:
        self._check_trigger(placement)
        super()._amend(placement)

    def _check_trigger(self, order: Placement) -> None:
        """Refuse a spot stop whose price has passed. It has no direction, and would wait for the price to come back."""
        if self._is_spot and (trigger := order.trigger_price):
            last = None
            with suppress(ccxt.BaseError, LookupError, ArithmeticError):  # an unchecked stop is better than none
                last = exact(self._rows("quote", order.instrument)[0]["result"]["list"][0]["lastPrice"])
            if last and (last <= trigger if order.side == "sell" else last >= trigger):
                raise ccxt.OrderImmediatelyFillable(f"the last price, {last}, has reached the stop at {trigger}")

    def _fill(self, instrument: str, row: Row) -> TradeReport | None:
        """Name a spot fee's currency if Bybit does not: a fee is in what was received, a rebate in what was paid."""
        if self._is_spot and not row.get("feeCurrency"):
            market = self._markets[instrument]
            is_base = (row["side"] == "Buy") == (exact(row["execFee"]) > 0)
            row = row | {"feeCurrency": market.base if is_base else market.quote}
        return super()._fill(instrument, row)

    def _values(self, instrument: str, order: Placement | None) -> Row:
        return super()._values(instrument, order) | {"direction": order and {"buy": 1, "sell": 2}[order.side]}
