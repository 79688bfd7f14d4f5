"""Binance spot, with OCO orders, and Binance USD-M futures, where stops are "algo orders" with ids of their own."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from http import HTTPStatus
from typing import ClassVar

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_venue import DAY_MS, CcxtVenue, Row
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import Access, Market, OrderReport, Placement, Quote

PAGE = 1000
RECV_WINDOW_MS = 10_000


class _Binance(CcxtVenue):
    BURST_S = 15.0  # limits are per minute
    HAS_PUSHES = True
    LOOKUP_S = 1
    OPEN = (*CcxtVenue.OPEN, "PENDING_NEW")
    TESTNET = "enable_demo_trading"
    IN_FLIGHT_S = 20  # `recvWindow` plus the 10 s that Binance waits for its matching engine
    REFUSALS: ClassVar[Mapping[str, str]] = {
        "relationship of the prices": "would_trigger",
        '"code":-5022': "would_take",
        '"code":-5028': "busy",  # recvWindow ran out inside Binance
        "Market is closed": "busy",
    }

    def _permissions(self, to_trade: str) -> Access:
        if self._is_testnet:
            return super()._access()
        try:
            key = self.exchange.sapiGetAccountApiRestrictions()
        except ccxt.BaseError:
            if self._client.status != HTTPStatus.NOT_FOUND:
                raise
            return super()._access()  # the testnets have no /sapi
        moves_funds = key["enableWithdrawals"] or key["enableInternalTransfer"]
        return Access(can_trade=key[to_trade], can_withdraw=moves_funds, clock_skew_ms=self._skew_ms)

    def _quote(self, instrument: str) -> Quote:
        listing = self._listings[instrument]
        ask = (
            self.exchange.publicGetTickerBookTicker if listing["spot"] else self.exchange.fapiPublicGetTickerBookTicker
        )
        row = ask({"symbol": listing["id"]})
        at = self._local_time(row.get("time"))  # only futures have one
        return Quote(instrument=instrument, bid=exact(row["bidPrice"]), ask=exact(row["askPrice"]), at=at)

    def _deadline(self, send_by: int) -> Row:
        """Return the parameters that make Binance itself refuse the order after `send_by`."""
        now_ms = self._clock() // NS_PER_MS
        window_ms = max(1, min(RECV_WINDOW_MS, send_by // NS_PER_MS - now_ms))
        return {"timestamp": now_ms + (self._skew_ms or 0), "recvWindow": window_ms}

    def _params(self, placement: Placement) -> Row:
        return super()._params(placement) | self._deadline(placement.send_by)

    def _cancel(self, placement: Placement, venue_order: str) -> None:
        self.exchange.cancel_order(None, self._symbol(placement.instrument), {"clientOrderId": placement.id})

    def _find(self, placement: Placement) -> OrderReport | None:
        with suppress(ccxt.OrderNotFound):
            row = self.exchange.fetch_order(None, self._symbol(placement.instrument), {"clientOrderId": placement.id})
            return self._report(placement.instrument, row)
        return None


class BinanceVenue(_Binance):
    """A spot account: `exchange: binance`."""

    PAGING = PAGE, DAY_MS
    OPTIONS: ClassVar[Mapping[str, object]] = {
        "fetchMarkets": {"types": ["spot"]},
        "fetchCurrencies": False,
        "fetchMargins": False,
    }

    def _access(self) -> Access:
        return self._permissions("enableSpotAndMarginTrading")

    def _market(self, instrument: str, listing: Row) -> Market:
        types = listing["info"]["orderTypes"]
        has_stops = "STOP_LOSS" in types and "TAKE_PROFIT" in types
        has_oco = has_stops and listing["info"]["ocoAllowed"]
        return replace(super()._market(instrument, listing), has_stops=has_stops, has_oco=has_oco)

    def _place(self, placements: Sequence[Placement]) -> list[OrderReport]:
        if len(placements) == 1:
            return super()._place(placements)
        below, above = sorted(placements, key=lambda leg: leg.trigger_price or leg.limit_price or 0)
        listing = self._listings[below.instrument]
        answer = self.exchange.privatePostOrderListOco(
            {"symbol": listing["id"], "side": below.side.upper(), "quantity": f"{below.quantity.normalize():f}"}
            | {"newOrderRespType": "RESULT", **_leg("above", above), **_leg("below", below)}
            | self._deadline(min(below.send_by, above.send_by))
        )
        rows = {row["clientOrderId"]: self.exchange.parse_order(row, listing) for row in answer["orderReports"]}
        return [self._report(leg.instrument, rows[leg.id]) for leg in placements]

    def _trades(self, instrument: str, since_ms: int) -> list[Row]:
        if self._clock() // NS_PER_MS - since_ms > DAY_MS:  # the newest page usually saves a request for each day
            newest = self.exchange.fetch_my_trades(self._symbol(instrument), None, PAGE)
            if len(newest) < PAGE or newest[0]["timestamp"] < since_ms:
                return [row for row in newest if row["timestamp"] >= since_ms]
        return super()._trades(instrument, since_ms)


def _leg(name: str, placement: Placement) -> Row:
    leg = {"ClientOrderId": placement.id, "Type": "LIMIT_MAKER"}
    if placement.limit_price:
        leg["Price"] = f"{placement.limit_price.normalize():f}"
    if placement.trigger_price:
        kind = "TAKE_PROFIT" if placement.order_type == "take_profit" else "STOP_LOSS"
        leg |= {"Type": f"{kind}_LIMIT", "TimeInForce": "GTC"} if placement.limit_price else {"Type": kind}
        leg["StopPrice"] = f"{placement.trigger_price.normalize():f}"
    return {name + field: value for field, value in leg.items()}


class BinanceFuturesVenue(_Binance):
    """A USD-M futures account in one-way mode: `exchange: binanceusdm`."""

    HAS_DERIVATIVES = HAS_STOPS = True
    PAGING = PAGE, 7 * DAY_MS
    OPTIONS: ClassVar[Mapping[str, object]] = {"fetchCurrencies": False, "defaultType": "swap"}

    def _configure(self) -> None:
        """Trust two answers with status 503, which Binance calls certain failures. On spot, it does not."""
        self.exchange.exceptions["linear"]["exact"] |= dict.fromkeys(
            ("-1008", "Service Unavailable."), ccxt.OnMaintenance
        )

    def _access(self) -> Access:
        problems = []
        if self.exchange.fapiPrivateGetPositionSideDual()["dualSidePosition"]:
            problems.append("the account is in hedge mode; choose one-way mode in Binance's futures preferences")
        if self.exchange.fapiPrivateGetMultiAssetsMargin()["multiAssetsMargin"]:
            problems.append("the account is in multi-assets mode; choose single-asset mode in the futures preferences")
        return replace(self._permissions("enableFutures"), problems=tuple(problems))

    def _prepare(self, instrument: Instrument) -> None:
        """Change only what differs: Binance refuses to set the margin mode while a stop rests."""
        (current,) = self.exchange.fapiPrivateGetSymbolConfig({"symbol": self._listings[instrument.id]["id"]})
        if not current["marginType"].lower().startswith(instrument.margin_mode):
            self.exchange.set_margin_mode(instrument.margin_mode, self._symbol(instrument.id))
        if int(current["leverage"]) != instrument.leverage:
            self.exchange.set_leverage(instrument.leverage, self._symbol(instrument.id))

    def _cancel(self, placement: Placement, venue_order: str) -> None:
        if placement.trigger_price:
            with suppress(ccxt.OrderNotFound):
                self.exchange.fapiPrivateDeleteAlgoOrder({"clientAlgoId": placement.id})
                return
        super()._cancel(placement, venue_order)

    def _find(self, placement: Placement) -> OrderReport | None:
        if not placement.trigger_price:
            return super()._find(placement)
        symbol = self._symbol(placement.instrument)
        try:
            row = self.exchange.fetch_order(None, symbol, {"clientOrderId": placement.id, "trigger": True})
        except ccxt.OrderNotFound:
            return None
        if int(row["info"].get("actualOrderId") or 0):
            row = self.exchange.fetch_order(row["info"]["actualOrderId"], symbol)
        elif row["status"] == "closed":
            raise VenueError(f"{placement.instrument}: stop {placement.id} has triggered, but has no order yet")
        return replace(self._report(placement.instrument, row), id=placement.id)

    def _open_orders(self, instrument: str) -> list[OrderReport]:
        stops = self.exchange.fetch_open_orders(self._symbol(instrument), params={"trigger": True})
        return [self._report(instrument, row) for row in stops] + super()._open_orders(instrument)

    def _report(self, instrument: str, row: Row) -> OrderReport:
        if "algoId" in row["info"]:  # its number may be that of another order, and to ccxt, triggered means filled
            status = "open" if row["status"] == "closed" else row["status"]
            row = row | {"id": f"algo-{row['id']}", "filled": 0, "status": status}
        return super()._report(instrument, row)

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        """Return wallet balances. ccxt's totals include unrealized profit."""
        assets = self.exchange.fapiPrivateV3GetAccount()["assets"]
        return {row["asset"]: exact(row["walletBalance"]) for row in assets}, {}
