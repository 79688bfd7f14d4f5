"""Alpaca's US stocks, in whole shares. ccxt itself lists only its coins, and sends no stop without a limit."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import ClassVar

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_table import ExchangeRequest, TableVenue
from quorum.connectors.venues.ccxt_venue import Row
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import Access, Holdings, Market, OrderReport, Placement, Quote, Refusal

_ORDER: Row = {"symbol": "$symbol", "client_order_id": "$id", "side": "$side", "qty": "$quantity", "type": "$type"}
_ORDER |= {"limit_price": "$limit", "stop_price": "$trigger", "time_in_force": "$time_in_force"}
_ORDER |= {"position_intent": "$intent"}
MAX_REPLACEMENTS = 4
"""Most replacements of one order that are followed. Each costs a request."""
RECENT_TRADE_NS = 5 * NS_PER_S
"""If the last trade is older, the last quote is read too."""
MAX_SPREAD = Decimal("0.01")
"""A quote that is wider than this fraction of its bid says too little about the price."""
ONLY_DAY_ORDERS = "only day orders are allowed"
"""Alpaca's refusal of a `gtc` order in a stock that is hard to borrow. The asset's own flag does not always tell."""
DAY_ORDERS_NS = 60 * NS_PER_MIN
"""After that refusal, the stock gets day orders for this long. Then `gtc` is tried again."""
_FILLS = {"activity_type": "FILL", "after": "$after", "direction": "asc", "page_size": 100}


class AlpacaVenue(TableVenue):
    """A brokerage account: `exchange: alpaca`. Instruments are named by their ticker."""

    BURST_S = 15.0  # limits are per minute
    HAS_DERIVATIVES = False
    HAS_PUSHES = True
    TESTNET = "set_sandbox_mode"
    CALLS: ClassVar = {
        "place": ExchangeRequest("traderPrivatePostV2Orders", _ORDER),
        "place stop": ExchangeRequest("traderPrivatePostV2Orders", _ORDER | {"type": "stop"}),
        "attach": ExchangeRequest(
            "traderPrivatePostV2Orders", _ORDER | {"order_class": "oto", "stop_loss": {"stop_price": "$stop"}}
        ),
        "legs": ExchangeRequest("traderPrivateGetV2OrdersOrderId", {"order_id": "$number", "nested": "true"}, "legs"),
        "cancel": ExchangeRequest("traderPrivateDeleteV2OrdersOrderId", {"order_id": "$number"}),
        "find": ExchangeRequest("byClientOrderId", {"client_order_id": "$id"}),
        "order": ExchangeRequest("traderPrivateGetV2OrdersOrderId", {"order_id": "$number"}),
        "open": ExchangeRequest("traderPrivateGetV2Orders", {"status": "open", "symbols": "$symbol", "limit": 500}),
        "trades": ExchangeRequest(
            "traderPrivateGetV2AccountActivitiesActivityType", _FILLS, "", ("page_token", "id", 100)
        ),
        # The free feed has only IEX's trades, which can be hours apart, and its quotes, which can be wide.
        "quote": ExchangeRequest("marketPrivateGetV2StocksSymbolTradesLatest", {"symbol": "$symbol"}),
        "bid and ask": ExchangeRequest("marketPrivateGetV2StocksQuotesLatest", {"symbols": "$symbol"}),
        "balances": ExchangeRequest("traderPrivateGetV2Account", {}),
        "positions": ExchangeRequest("traderPrivateGetV2Positions", {}),
        "asset": ExchangeRequest("traderPrivateGetV2AssetsSymbolOrAssetId", {"symbol_or_asset_id": "$symbol"}),
    }
    FIELDS: ClassVar = {
        "any": {"symbol": "symbol"},
        "placed": {"number": "id"},
        "order": {"id": "client_order_id", "number": "id", "side": "side", "status": "status"}
        | {"quantity": "qty|", "filled": "filled_qty", "trigger": "stop_price|", "expiry": "expires_at|"},
        "trade": {"id": "id", "number": "order_id", "side": "side", "quantity": "qty", "price": "price"}
        | {"type": "type", "at": "transaction_time"},
        "quote": {"bid": "trade.p", "ask": "trade.p", "at": "trade.t"},
        "balance": {"currency": "currency", "total": "cash"},
        "position": {"quantity": "qty", "side": "side"},
    }
    WORDS: ClassVar = {"post_only": None, "ioc": "day", "open": "opg", "close": "cls"}
    MEANINGS: ClassVar = {
        "buy": ["buy", "long"],
        "sell": ["sell", "sell_short", "short"],
        "open": [
            *("new", "accepted", "pending_new", "accepted_for_bidding", "held", "partially_filled", "stopped"),
            *("done_for_day", "calculated", "pending_cancel", "pending_replace", "pending_review"),
        ],  # not `suspended`: a person must look at such a stop
        "filled": ["filled"],
        "canceled": ["canceled"],
        "expired": ["expired"],
        "rejected": ["rejected"],
        "trade": ["fill", "partial_fill"],
    }
    ERRORS: ClassVar = {
        "order (is )?not found|order is already in|order is not cancelable": ccxt.OrderNotFound,
        "due to trading halt": ccxt.OnMaintenance,
        "asset not found": ccxt.BadSymbol,
        "client_order_id must be unique": ccxt.DuplicateOrderId,
        "stop price must be (less|greater) than": ccxt.OrderImmediatelyFillable,
        "insufficient (qty|buying power|day trading)|position intent mismatch": ccxt.InsufficientFunds,
        r'"code": ?40310\d+': ccxt.InvalidOrder,
    }
    REFUSALS: ClassVar[Mapping[str, str]] = dict.fromkeys(
        ("cannot be sold short", "not allowed to short", "pattern day trading", "restricted to liquidation"),
        "forbidden",
    )
    _buying_power: Decimal | None = None

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        """Place an order. One that may only be a day order is refused as `busy`, and is one when it is sent again."""
        answer = super().place(placements)
        instrument = placements[0].instrument
        is_news = not self._takes_only_day_orders(instrument)
        if isinstance(answer, Refusal) and ONLY_DAY_ORDERS in answer.reason and is_news:
            self._day_orders_until[instrument] = self._clock() + DAY_ORDERS_NS
            return replace(answer, kind="busy")
        return answer

    def holdings(self) -> Holdings:
        return replace(super().holdings(), buying_power=self._buying_power)

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        """Also note the buying power. What exceeds Regulation T's is lent only until the close."""
        (account,) = self._rows("balances")
        stated = (account.get(name) for name in ("buying_power", "regt_buying_power"))
        self._buying_power = min((max(exact(each), Decimal(0)) for each in stated if each is not None), default=None)
        return {self._field(account, "balance", "currency"): self._number(account, "balance", "total")}, {}

    def _configure(self) -> None:
        self._day_orders_until: dict[str, int] = {}
        request = self.exchange.request
        self.exchange.byClientOrderId = partial(request, "v2/orders:by_client_order_id", ["trader", "private"], "GET")
        if any("/" in each.id for each in self.instruments):
            raise VenueError("alpaca: only stocks are supported; name them by their ticker, such as SPY@alpaca")

    def _access(self) -> Access:
        (account,) = self._rows("balances")
        is_blocked = any(account[flag] for flag in ("account_blocked", "trading_blocked", "trade_suspended_by_user"))
        return Access(can_trade=not is_blocked, can_withdraw=None, clock_skew_ms=self._skew_ms)

    def _quote(self, instrument: str) -> Quote:
        """Return the last trade, or the last quote if that is newer and narrow, and the trade is not recent."""
        trade = replace(super()._quote(instrument), is_indicative=True)
        traded_at = trade.at or 0
        if self._clock() - traded_at <= RECENT_TRADE_NS:
            return trade

        (answer,) = self._rows("bid and ask", instrument)
        row = answer["quotes"].get(self._symbol(instrument))
        if row is None:
            return trade
        bid = exact(row["bp"])
        ask = exact(row["ap"])
        quoted_at = self._local_time(self.exchange.parse8601(row["t"])) or 0
        is_narrow = 0 < bid <= ask <= bid * (1 + MAX_SPREAD)
        return replace(trade, bid=bid, ask=ask, at=quoted_at) if is_narrow and quoted_at > traded_at else trade

    def _takes_only_day_orders(self, instrument: str) -> bool:
        return self._clock() < self._day_orders_until.get(instrument, 0)

    def _values(self, instrument: str, order: Placement | None) -> Row:
        intent = f"{order.side}_to_close" if order and order.reduce_only else None
        values = super()._values(instrument, order) | {"intent": intent}
        if order and order.time_in_force == "gtc":
            # A market order needs `gtc` only for the sake of an attached stop, which shares it.
            ends_today = order.order_type == "market" and not order.stop_id
            if ends_today or self._takes_only_day_orders(instrument):
                values["time_in_force"] = "day"
        return values

    def _find(self, placement: Placement) -> OrderReport | None:
        """Find an attached stop through its entry, since Alpaca chooses its client id."""
        name = placement.instrument
        found = super()._find(replace(placement, id=placement.parent or placement.id))
        if not (found and placement.parent):
            return found
        legs = filter(None, self._rows("legs", name, number=found.venue_order))
        return next((replace(self._report(name, leg), id=placement.id) for leg in legs), None)

    def _report(self, instrument: str, row: Row) -> OrderReport:
        """Report the newest version of an order under its first client id. At a split, Alpaca replaces both ids."""
        first = self._follow(instrument, row, "replaces")
        newest = self._follow(instrument, row, "replaced_by")
        return super()._report(instrument, newest | {"client_order_id": first["client_order_id"]})

    def _follow(self, instrument: str, row: Row, link: str) -> Row:
        """Return the order at the end of a chain of replacements."""
        for _ in range(MAX_REPLACEMENTS):
            if not row.get(link):
                break
            try:
                (row,) = self._rows("order", instrument, number=row[link])
            except ccxt.OrderNotFound:  # which must not pass for the end of the order that was asked for
                break
        return row

    def _load_markets(self) -> None:
        self._listings = {
            each.id: dict.fromkeys(("id", "symbol", "base"), each.id.partition("@")[0]) | {"spot": True, "quote": "USD"}
            for each in self.instruments
        }
        markets = {}
        for name in self._listings:
            with suppress(ccxt.BadSymbol):
                markets[name] = self._market(name, self._rows("asset", name)[0])
        self._markets = markets
        self._is_loaded = True

    def _market(self, instrument: str, listing: Row) -> Market:
        if listing["class"] != "us_equity":
            raise VenueError(f"{instrument}: only stocks are supported at Alpaca")
        return Market(
            instrument=instrument,
            kind="margin",
            base=listing["symbol"],
            quote="USD",
            lot_size=Decimal(1),
            tick_size=Decimal("0.01"),
            lookup_s=self.LOOKUP_S,
            has_only_day_orders=listing.get("easy_to_borrow") is False,
            has_ioc=False,  # it is enabled only on request
            has_auctions=True,
            has_unique_ids=True,
            reuses_ids=True,  # its guide to errors asks for a unique id only among active orders
            locks_position=True,
            attaches_stops=True,
            is_one_sided=True,
            status="trading" if listing["tradable"] else "suspended",
        )
