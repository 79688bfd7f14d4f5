"""OKX, API v5. A stop is an "algo order", which makes an order with another id when it triggers."""

from contextlib import suppress
from typing import ClassVar

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_table import NARROW_BAND, ExchangeRequest, TableVenue
from quorum.connectors.venues.ccxt_venue import Row
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import Access, Market, OrderReport, Placement

PAGE = 100
_MARKET: Row = {"instId": "$symbol"}
_ORDER = _MARKET | {"tdMode": "$mode", "side": "$side", "sz": "$quantity", "reduceOnly": "$reduce_only"}
_PLAIN = _ORDER | {"clOrdId": "$id", "ordType": "$type", "px": "$limit"}
_STOP_IDS = {"algoClOrdId": "$id", "clOrdId": "$id"}  # without the second, ccxt adds one with its broker's code
_STOP = _ORDER | _STOP_IDS | {"ordType": "conditional", "slTriggerPx": "$trigger", "slOrdPx": "-1"}
_ATTACHED = {"attachAlgoClOrdId": "$stop_id", "slTriggerPx": "$stop", "slOrdPx": "-1"}
_AMENDED = _MARKET | {"algoClOrdId": "$id", "newSz": "$quantity", "newSlTriggerPx": "$trigger", "newSlOrdPx": "-1"}
_STOPS = _MARKET | {"ordType": "conditional"}
_HISTORY = _MARKET | {"instType": "$category", "begin": "$since"}
_FUNDING = _HISTORY | {"type": "8", "end": "$until"}  # without an end, the first page has the oldest bills
_BILLS = "data", ("after", "billId", PAGE)


class OkxVenue(TableVenue):
    """Spot or linear perpetuals in net mode: `exchange: okx`. Perpetuals are counted in contracts."""

    BURST_S = 2.0
    HAS_PUSHES = True
    AMENDS_STOPS = ATTACHES_STOPS = ("swap",)
    TESTNET = "set_sandbox_mode"
    CALLS: ClassVar = {
        "place": ExchangeRequest("privatePostTradeOrder", _PLAIN, "data"),
        "place spot": ExchangeRequest(
            "privatePostTradeOrder", _PLAIN | {"tgtCcy": "base_ccy", "banAmend": True}, "data"
        ),
        "place stop": ExchangeRequest("privatePostTradeOrderAlgo", _STOP, "data"),
        "place stop spot": ExchangeRequest("privatePostTradeOrderAlgo", _STOP | {"tgtCcy": "$unit"}, "data"),
        "attach": ExchangeRequest("privatePostTradeOrder", _PLAIN | {"attachAlgoOrds": [_ATTACHED]}, "data"),
        "amend": ExchangeRequest("privatePostTradeAmendAlgos", _AMENDED),
        "cancel": ExchangeRequest("privatePostTradeCancelOrder", _MARKET | {"ordId": "$number"}),
        "cancel stop": ExchangeRequest("privatePostTradeCancelAlgos", [_MARKET | {"algoId": "$number"}]),
        "find": ExchangeRequest("privateGetTradeOrder", _MARKET | {"clOrdId": "$id"}, "data"),
        "find stop": ExchangeRequest("privateGetTradeOrderAlgo", {"algoClOrdId": "$id"}, "data"),
        "order": ExchangeRequest("privateGetTradeOrder", _MARKET | {"ordId": "$number"}, "data"),
        "open": ExchangeRequest("privateGetTradeOrdersPending", _MARKET, "data", ("after", "ordId", PAGE)),
        "open stops": ExchangeRequest("privateGetTradeOrdersAlgoPending", _STOPS, "data", ("after", "algoId", PAGE)),
        "trades": ExchangeRequest("privateGetTradeFillsHistory", _HISTORY, *_BILLS),
        "funding": ExchangeRequest("privateGetAccountBillsArchive", _FUNDING, *_BILLS),
        "quote": ExchangeRequest("publicGetMarketTicker", _MARKET, "data"),
        "balances": ExchangeRequest("privateGetAccountBalance", {}, "data.0.details"),
        "positions": ExchangeRequest("privateGetAccountPositions", {"instType": "$category"}, "data"),
        "leverage": ExchangeRequest("privateGetAccountLeverageInfo", _MARKET | {"mgnMode": "$mode"}, "data"),
        "set leverage": ExchangeRequest(
            "privatePostAccountSetLeverage", _MARKET | {"mgnMode": "$mode", "lever": "$to"}
        ),
    }
    FIELDS: ClassVar = {
        "any": {"symbol": "instId"},
        "placed": {"number": "ordId|algoId"},
        "order": {"id": "algoClOrdId|clOrdId|", "number": "ordId", "side": "side", "status": "state"}
        | {
            "quantity": "sz|",
            "filled": "accFillSz",
            "reason": "cancelSourceReason|failCode|",
            "trigger": "slTriggerPx|",
        },
        "trade": {"id": "billId", "number": "ordId|billId", "side": "side", "quantity": "fillSz", "price": "fillPx"}
        | {"fee": "-fee|", "currency": "feeCcy", "liquidity": "execType|", "at": "ts"},
        "funding": {"id": "billId", "paid": "-balChg -posBalChg", "at": "ts"},  # an isolated position pays itself
        "quote": {"bid": "bidPx", "ask": "askPx", "at": "ts|"},
        "balance": {"currency": "ccy", "total": "cashBal isoEq| -isoUpl|", "locked": "ordFrozen|"},
        "position": {"quantity": "pos", "side": "posSide", "liquidation": "liqPx|"},
    }
    WORDS: ClassVar = {"spot": "SPOT", "perpetual": "SWAP"}
    MEANINGS: ClassVar = {
        "buy": ["buy", "long"],
        "sell": ["sell", "short"],
        "signed": ["net"],
        "open": ["live", "partially_filled"],
        "filled": ["filled"],
        "canceled": ["canceled", "mmp_canceled"],
        "expired": ["order_failed"],
        "maker": ["M"],
    }
    ERRORS: ClassVar = {
        r'ode":"(50004|51149)"': ccxt.RequestTimeout,
        r'ode":"(50040|50061)"': ccxt.RateLimitExceeded,
        # Frozen for deleveraging, a liquidation or funding; suspended; post-only while the order book is thin.
        r'ode":"(5001[7-9]|5002[0-3]|51022|51030|54012)"': ccxt.OnMaintenance,
        r'ode":"(51016|51065)"': ccxt.DuplicateOrderId,
        r'ode":"(51278|51280)"': ccxt.OrderImmediatelyFillable,
    }

    def _configure(self) -> None:
        self.exchange.has["fetchCurrencies"] = False
        self.exchange.options["fetchMarkets"] = {"types": ["spot" if self._is_spot else "swap"]}

    def _access(self) -> Access:
        (account,) = self.exchange.privateGetAccountConfig()["data"]
        rights = account["perm"].split(",")
        mode, level = ("spot", "1") if self._is_spot else ("futures", "2")
        problems = {
            f"the account is not in {mode} mode; choose that at OKX": account["acctLv"] != level,
            "the account borrows coins; turn that off at OKX": account.get("enableSpotBorrow"),
            "the account is in hedge mode; choose one-way mode": account["posMode"] != "net_mode" and mode != "spot",
        }
        return Access(
            can_trade="trade" in rights,
            can_withdraw="withdraw" in rights,
            clock_skew_ms=self._skew_ms,
            problems=tuple(filter(problems.get, problems)),
        )

    def _prepare(self, instrument: Instrument) -> None:
        """Change only what differs: OKX refuses to set the leverage while a stop rests."""
        if exact(self._rows("leverage", instrument.id)[0]["lever"]) != instrument.leverage:
            self._rows("set leverage", instrument.id, to=str(instrument.leverage))

    def _market(self, instrument: str, listing: Row) -> Market:
        most = 0 if listing["spot"] else listing["info"].get("maxMktSz")  # on spot it is an amount of money
        return replace(super()._market(instrument, listing), max_quantity=exact(most or 0), price_band=NARROW_BAND)

    def _values(self, instrument: str, order: Placement | None) -> Row:
        values = super()._values(instrument, order)
        if order and order.limit_price and order.time_in_force != "gtc":
            values["type"] = order.time_in_force
        values["unit"] = "base_ccy" if order and order.side == "buy" else None  # or the size is an amount of money
        modes = (each.margin_mode for each in self.instruments if each.id == instrument and not self._is_spot)
        return values | {"mode": next(modes, "cash")}

    def _cancel(self, placement: Placement, venue_order: str) -> None:
        with suppress(ccxt.OrderNotFound):
            super()._cancel(placement, venue_order)
            return
        if placement.trigger_price:  # it may have become an order
            super()._cancel(replace(placement, trigger_price=None), venue_order)

    def _report(self, instrument: str, row: Row) -> OrderReport:
        if "accFillSz" in row:
            if (
                row.get("tgtCcy") == "quote_ccy" and row["ordType"] == "market"
            ):  # placed by hand, for an amount of money
                row = row | {"sz": row["accFillSz"]}
            return super()._report(instrument, row | {"slTriggerPx": ""})  # that would be an attached stop's
        if row["state"] not in ("effective", "partially_effective", "partially_failed"):
            return super()._report(instrument, row | {"ordId": row["algoId"], "accFillSz": 0})
        numbers = filter(None, row.get("ordIdList") or [row["ordId"]])
        with suppress(ccxt.OrderNotFound):
            if parts := [part for number in numbers for part in self._rows("order", instrument, number=number)]:
                # A stop that OKX has split is open while any part is. The other parts' trades count as unknown ones.
                made = next((part for part in parts if part["state"] in self.MEANINGS["open"]), parts[0])
                return replace(super()._report(instrument, made), id=row.get("algoClOrdId", ""))
        raise VenueError(f"{instrument}: stop {row['algoId']} has triggered, but has no order yet")
