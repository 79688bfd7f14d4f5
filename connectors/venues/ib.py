"""An account at Interactive Brokers, through TWS or IB Gateway. docs/venues.md lists the assumptions.

The client order id is `orderRef`, and the venue's id is `permId`. An `orderId` identifies nothing: IB reuses them.
TWS takes a known one for a change of that order, or refuses it, so a repeated request makes no second order.
It allows one connection per client id, so no other executor can have traded for as long as ours has lasted.
"""

import time
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import cached_property
from typing import Any, Literal
from urllib.parse import parse_qs, urlsplit

from ib_async import Contract, ExecutionFilter, Order
from ib_async.util import UNSET_DOUBLE
from msgspec.structs import replace

from quorum.connectors.ib_contracts import priced_contract
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import PATIENCE_S, Venue, read_trades, reads_strictly
from quorum.connectors.venues.tws import Messages, Tws
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import VenueError
from quorum.schemas.events.execution import Side
from quorum.schemas.venue import (
    Access,
    Holdings,
    Market,
    OrderReport,
    Placement,
    Quote,
    Refusal,
    TradeReport,
)

PAPER_URL = "tws://127.0.0.1:7497"
PAPER_PREFIX = "DU"
CLIENT_ID = "72"
COMMISSION_WAIT_S = 10
SECURITIES = ("STK", "FUT", "OPT", "FOP", "CFD")
"""Types whose position IB reports and whose value is quantity x price x multiplier."""
ORDER_TYPES = {"market": "MKT", "limit": "LMT", "stop": "STP", "take_profit": "MIT"}
US_EXCHANGES = ("NYSE", "NASDAQ", "ISLAND", "ARCA", "AMEX", "BATS")
ENDED: dict[str, Literal["filled", "canceled", "rejected"]] = {
    "Filled": "filled",
    "Cancelled": "canceled",
    "ApiCancelled": "canceled",
    "Inactive": "rejected",
}
WORKING = {"ApiPending", "PendingSubmit", "PendingCancel", "PreSubmitted", "Submitted"}
ACKNOWLEDGED = {"PreSubmitted", "Submitted", "Filled", "Cancelled"}
REFUSALS: dict[int, Literal["busy", "invalid"]] = {
    100: "busy",
    103: "busy",
    **dict.fromkeys((110, 111, 200, 201, 203, 321, 355, 387, 434, 435, 460, 10243, 10318), "invalid"),
}
"""Codes that end a new order. Any other code, such as 399, 404, 2109 or 10349, may be a remark on a live one."""
BID = 1
ASK = 2
CANCEL_OTHERS_WITH_BLOCK = 1
SIDES: dict[str, Side] = {"BOT": "buy", "SLD": "sell"}
ADDED_LIQUIDITY = 1


@reads_strictly
class IbVenue(Venue):
    """An account at Interactive Brokers.

    `credentials.key` is the account number, which is optional if the login has a single paper account.
    """

    def __init__(
        self,
        account: AccountSettings,
        instruments: Sequence[Instrument],
        credentials: Credentials,
        url: str | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        try:
            parts = urlsplit(url or PAPER_URL)
            host = parts.hostname
            port = parts.port
            self._client_id = int(parse_qs(parts.query).get("client_id", [CLIENT_ID])[0])
        except ValueError:
            host = port = None
        if not (host and port):
            raise VenueError(f"{url} is not an address of TWS; write it like {PAPER_URL}?client_id={CLIENT_ID}")
        if missing := [each.id for each in instruments if each.id not in account.contracts]:
            raise VenueError(f"{missing[0]} has no contract at IB; add it to `contracts` of its account")
        self._account = account
        self.instruments = instruments
        self._clock = clock
        self._number = credentials.key
        self.patience_s = PATIENCE_S
        if account.testnet and self._number and not self._number.startswith(PAPER_PREFIX):
            raise VenueError(f"ib: `testnet` needs a paper account, whose number begins with {PAPER_PREFIX}")
        self._free_id = 0
        """Outlasts a lost connection, whose last order TWS may not have counted yet."""
        self._order_ids: dict[Placement, int] = {}
        """The `orderId` of each placement that has been sent lately."""
        self._holder: object = None
        """The connection that has carried the last logged order."""
        self._tws = Tws(host, port, self._client_id)

    @property
    def last_answer(self) -> str:
        """What TWS has said since the last request."""
        return Credentials(self._number).scrub(str(self._tws.messages))

    def access(self) -> Access:
        """Check the account number and the clock. The API has no request that moves money."""
        self._begin().reqCurrentTime()
        [(at_s,)] = self._tws.answer("currentTime")["currentTime"]
        return Access(can_trade=None, can_withdraw=False, clock_skew_ms=(at_s - self._clock() // NS_PER_S) * 1000)

    def markets(self) -> list[Market]:
        """Return each instrument's trading filters. Fee rates are left out: IB does not charge a share of the value."""
        self._details = self._read_details()
        return [
            Market(
                instrument=instrument,
                kind="future" if details.contract.secType == "FUT" else "margin",
                base=details.contract.symbol,
                quote=details.contract.currency,
                lot_size=_decimal(max(details.sizeIncrement, 1)),  # TWS lists fractions, but its API refuses them
                tick_size=self._tick_size(instrument, _decimal(details.minTick)),
                min_quantity=_decimal(details.minSize),
                multiplier=_decimal(details.contract.multiplier or 1),
                has_oco=True,
                has_auctions=details.contract.secType == "STK" and details.contract.primaryExchange in US_EXCHANGES,
                has_unique_ids=True,
                has_fence=True,
                lookup_s=0.5,
            )
            for instrument, details in self._details.items()
        ]

    def quote(self, instrument: str) -> Quote:
        """Return the best bid and ask, for which IB gives no time. Delayed prices do not count."""
        contract = priced_contract(self._details[instrument])
        client = self._begin()
        request = client.getReqId()
        client.reqMktData(request, contract, "", snapshot=True, regulatorySnapshot=False, mktDataOptions=[])

        def prices(messages: Messages) -> dict[int, Decimal]:
            ticks = messages.get("priceSizeTick", ())
            return {kind: _decimal(price) for about, kind, price, _ in ticks if about == request and price > 0}

        found = prices(self._tws.answer("tickSnapshotEnd", request, lambda got: {BID, ASK} <= prices(got).keys()))
        if not {BID, ASK} <= found.keys():
            raise VenueError(f"IB has no live bid and ask for {instrument}: its market is closed, or not subscribed")
        return Quote(instrument=instrument, bid=found[BID], ask=found[ASK])

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        """Send one order, or a stop and a take-profit as a one-cancels-all group.

        IB accepts a group order by order, so the take-profit alone may be rejected.
        """
        first, *others = sorted(placements, key=lambda each: each.order_type != "stop")
        group = first.id if others else ""
        head = self._send(first, group)
        if isinstance(head, Refusal):
            return head
        reports = {first.id: head}
        for other in others:
            is_repeat = other in self._order_ids
            sent = self._send(other, group)
            if is_repeat and isinstance(sent, Refusal):  # that says nothing about the first request
                raise VenueError(sent.reason)
            reports[other.id] = _report(other, "", 0, "Inactive", sent.reason) if isinstance(sent, Refusal) else sent
        return [reports[each.id] for each in placements]

    def cancel(self, placement: Placement, venue_order: str) -> None:
        """Cancel an order under the `orderId` that it has now."""
        for order, report in self._open():
            if report.id == placement.id or report.venue_order == venue_order:
                if order.clientId != self._client_id:
                    raise VenueError(
                        f"IB lets only client_id={order.clientId} cancel order {order.permId}; use that id"
                    )
                self._begin().cancelOrder(order.orderId)
                self._tws.flush()

    def find(self, placement: Placement) -> OrderReport | None:
        """Look up an order among open orders, then today's completed orders, then today's executions; None if absent.

        An order passes through these lists in the same sequence, so one that fills during the search is not missed.
        """
        listed = next((report for _, report in self._open() if report.id == placement.id), None)
        if listed and listed.status != "rejected":
            return listed
        self._begin().reqCompletedOrders(apiOnly=False)
        ended = [
            _report(placement, order.permId, order.filledQuantity, state.status, state.completedStatus)
            for _, order, state in self._tws.answer("completedOrdersEnd").get("completedOrder", ())
            if (order.orderRef, order.account) == (placement.id, self._number)
        ]
        if ended:
            return max(ended, key=lambda each: each.filled)
        if listed:  # inactive but not ended: IB holds it, and it can still trade
            return replace(_report(placement, listed.venue_order, listed.filled, "Submitted"), is_inactive=True)
        fills = [each for each, _ in self._executions(placement.instrument) if each.orderRef == placement.id]
        if dropped := [each for each in self._tws.dropped if placement.id in each]:  # it may still rest
            raise self._unreadable(dropped[0])
        if not fills:
            return None
        filled = sum(_decimal(each.shares) for each in fills)
        return _report(placement, fills[0].permId, filled, "Filled" if filled >= placement.quantity else "Cancelled")

    def client_id(self, instrument: str, venue_order: str) -> str:
        """Return the client id of an order from its executions, or an empty string if it has none."""
        return next((each.orderRef for each, _ in self._executions(instrument) if str(each.permId) == venue_order), "")

    def open_orders(self, instrument: str) -> list[OrderReport]:
        """Return the account's open orders in an instrument, including manual ones and those of other clients.

        Raises UnreadableError if TWS sent an unreadable message or an unknown status that may concern this instrument.
        Such a message does not make `place` fail.
        """
        found = [report for _, report in self._open() if (report.instrument, report.status) == (instrument, "open")]
        unknown = [each for each in self._tws.dropped if instrument in self._named(each) or not self._named(each)]
        self._tws.dropped = [each for each in self._tws.dropped if each not in unknown]
        for _, contract, order, state in self._tws.messages.get("openOrder", ()):
            if self._names.get(contract.conId) == instrument and state.status not in (*WORKING, *ENDED):
                unknown.append(f"order {order.permId} is {state.status}")
        if unknown:
            raise self._unreadable(unknown[0])
        return found

    def trades(self, instrument: str, since: int) -> list[TradeReport]:
        """Return today's executions, up to the first recent one whose commission has not arrived."""
        rows: list[tuple[Any, Any, int] | str] = []
        for execution, fee in self._executions(instrument):
            at = int(execution.time.timestamp()) * NS_PER_S
            if at + NS_PER_S <= since:  # IB gives whole seconds
                continue
            if fee is None and abs(self._clock() - at) < COMMISSION_WAIT_S * NS_PER_S:
                break
            rows.append((execution, fee, at))
        rows += [each for (each,) in self._tws.messages.get("dropped", ()) if instrument in self._named(each)]
        return read_trades(rows, lambda row: self.trade_of(row, instrument))

    def trade_of(self, row: tuple[Any, Any, int] | str, instrument: str) -> TradeReport:
        """Convert an execution, its commission report and its time in ns to a `TradeReport`.

        Raises ValueError if the side is unknown, or if `row` is a string, which stands for an unreadable message.
        """
        if isinstance(row, str) or row[0].side not in SIDES:
            raise self._unreadable(row)
        execution, fee, at = row
        return TradeReport(
            id=_uncorrected(execution.execId),
            venue_order=str(execution.permId),
            instrument=instrument,
            side=SIDES[execution.side],
            quantity=_decimal(execution.shares),
            price=_decimal(execution.price),
            fee=_decimal(fee.commission if fee else 0),
            fee_currency=fee.currency if fee else self._details[instrument].contract.currency,
            is_maker=execution.lastLiquidity == ADDED_LIQUIDITY,
            at=at,
        )

    def holdings(self) -> Holdings:
        """Return cash by currency, and positions."""
        names = self._names
        client = self._begin()
        request = client.getReqId()
        client.reqPositions()
        self._tws.answer("positionEnd")
        client.cancelPositions()
        client.reqAccountUpdatesMulti(request, self._number, "", ledgerAndNLV=True)
        messages = self._tws.answer("accountUpdateMultiEnd", request)
        client.cancelAccountUpdatesMulti(request)
        held = {each[1].conId: each[2] for each in messages.get("position", ()) if each[0] == self._number}
        return Holdings(
            balances={
                currency: _decimal(value)
                for _, number, _, tag, value, currency in messages.get("accountUpdateMulti", ())
                if (number, tag.removeprefix("$LEDGER-")) == (self._number, "CashBalance") and currency != "BASE"
            },
            positions={instrument: _decimal(held.get(con_id, 0)) for con_id, instrument in names.items()},
        )

    def close(self) -> None:
        """Close the connection."""
        self._tws.close()
        self._free_id = 0

    def _begin(self) -> Any:  # noqa: ANN401
        """Return the client. The account is checked each time, since TWS may come back under another login."""
        client = self._tws.begin()
        numbers = client.getAccounts()
        if not self._number and len(numbers) == 1 and numbers[0].startswith(PAPER_PREFIX):
            self._number = numbers[0]
        if self._number not in numbers:
            variable = f"QUORUM_VENUE_{self._account.name.upper()}_KEY"
            raise VenueError(f"TWS is logged in to {', '.join(numbers)}; set {variable} to the account to trade")
        return client

    def _tick_size(self, instrument: str, finest: Decimal) -> Decimal:
        """Return the step to which stops and limits are rounded: the book's, if that is a multiple of IB's `minTick`.

        IB reports only the finest step at any price and exchange, and rejects it where a coarser one applies.
        """
        stated = next(each.tick_size for each in self.instruments if each.id == instrument)
        return stated if stated and finest and not stated % finest else finest

    @cached_property
    def _details(self) -> dict[str, Any]:
        return self._read_details()

    def _read_details(self) -> dict[str, Any]:
        found = {}
        for instrument in self.instruments:
            client = self._begin()
            request = client.getReqId()
            client.reqContractDetails(request, Contract(**self._account.contracts[instrument.id].arguments))
            matches = self._tws.answer("contractDetailsEnd", request).get("contractDetails", [])
            if not matches:
                continue
            if len(matches) > 1:
                raise VenueError(f"IB has {len(matches)} contracts for {instrument.id}; set `expiry` or `con_id`")
            details = found[instrument.id] = matches[0][1]
            if details.contract.secType not in SECURITIES:
                raise VenueError(f"{instrument.id} is none of {', '.join(SECURITIES)}; remove it")
            if details.priceMagnifier > 1:
                unit = f"1/{details.priceMagnifier} {details.contract.currency}"
                raise VenueError(f"IB quotes {instrument.id} in {unit}, which works only on paper; remove it")
        return found

    @property
    def _names(self) -> dict[int, str]:
        return {details.contract.conId: instrument for instrument, details in self._details.items()}

    def _named(self, dropped: str) -> list[str]:
        """Return the instruments whose contract id is among the fields of a dropped message."""
        return [name for con_id, name in self._names.items() if f"'{con_id}'" in dropped]

    def _unreadable(self, row: object) -> ValueError:
        return ValueError(Credentials(self._number).scrub(str(row)))

    def _open(self) -> list[tuple[Any, OrderReport]]:
        names = self._names
        client = self._begin()
        client.reqAllOpenOrders()
        messages = self._tws.answer("openOrderEnd")
        filled = {each[5]: each[2] for each in messages.get("orderStatus", ())}
        found = {}
        for order_id, contract, order, state in messages.get("openOrder", ()):
            if order.clientId == self._client_id:
                client.updateReqId(order_id + 1)
            if order.account == self._number and contract.conId in names:
                found[order.permId, order_id] = (
                    order,
                    OrderReport(
                        id=order.orderRef,
                        venue_order=str(order.permId),
                        instrument=names[contract.conId],
                        side="buy" if order.action == "BUY" else "sell",
                        quantity=_decimal(order.totalQuantity),
                        filled=_decimal(filled.get(order.permId, 0)),
                        status=ENDED.get(state.status, "open"),
                        trigger_price=_decimal(order.auxPrice) if order.orderType == "STP" else None,
                    ),
                )
        return list(found.values())

    def _executions(self, instrument: str) -> list[tuple[Any, Any]]:
        """Return the latest correction of each execution with its commission report, if any, oldest first."""
        con_id = self._details[instrument].contract.conId
        client = self._begin()
        request = client.getReqId()
        client.reqExecutions(request, ExecutionFilter(acctCode=self._number))
        self._tws.answer("execDetailsEnd", request)
        messages = self._tws.flush()  # commissions may follow the end of the list
        reports = sorted((each for (each,) in messages.get("commissionReport", ())), key=lambda each: each.execId)
        fees = {_uncorrected(each.execId): each for each in reports if each.commission != UNSET_DOUBLE}
        latest = {
            _uncorrected(each.execId): each
            for _, contract, each in sorted(messages.get("execDetails", ()), key=lambda each: each[2].execId)
            if (contract.conId, each.acctNumber) == (con_id, self._number)
        }
        return sorted(((each, fees.get(key)) for key, each in latest.items() if each.shares), key=lambda x: x[0].time)

    def _send(self, placement: Placement, group: str) -> OrderReport | Refusal:
        if placement.time_in_force == "post_only":
            return Refusal(kind="invalid", reason="IB has no post-only orders for these contracts")
        try:
            client = self._begin()
            self._open()  # skips the ids in use: an order with the id of a resting one would replace it
            if self._begin() is not client:
                return Refusal(kind="busy", reason="TWS has just restarted")
        except VenueError as error:
            return Refusal(kind="busy", reason=str(error))
        if self._clock() > placement.send_by:
            return Refusal(kind="late", reason="the time to send the order has passed")
        if placement.is_unlogged and client is not self._holder:
            return Refusal(kind="busy", reason="another executor may have connected to TWS since the last order")
        self._holder = client
        client.updateReqId(self._free_id)
        oldest = placement.send_by - NS_PER_MIN
        self._order_ids = {each: number for each, number in self._order_ids.items() if each.send_by > oldest}
        is_first_stop = placement.order_type == "stop" and placement not in self._order_ids
        order_id = self._order_ids.setdefault(placement, client.getReqId())
        contract = self._details[placement.instrument].contract
        order_type, tif = _type_and_life(placement)
        order = Order(
            action=placement.side.upper(),
            totalQuantity=float(placement.quantity),
            orderType=order_type,
            lmtPrice=float(placement.limit_price or UNSET_DOUBLE),
            auxPrice=float(placement.trigger_price or UNSET_DOUBLE),
            tif=tif,
            ocaGroup=group,
            ocaType=CANCEL_OTHERS_WITH_BLOCK if group else 0,
            account=self._number,
            orderRef=placement.id,
            outsideRth=contract.secType == "FUT",
        )
        self._free_id = max(self._free_id, order_id + 1)
        client.placeOrder(order_id, contract, order)
        if is_first_stop:  # once TWS has it, IB may take its time
            self._tws.flush(self.patience_s)

        def outcomes(messages: Messages) -> list[OrderReport | Refusal]:
            refusals = [
                Refusal(kind="funds" if "margin" in text.lower() else REFUSALS[code], reason=f"IB {code}: {text}")
                for about, code, text, _ in messages.get("error", ())
                if about == order_id and code in REFUSALS
            ]
            reports = [
                _report(placement, perm_id, filled, status)
                for about, status, filled, _, _, perm_id, _, _, client_id, *_ in messages.get("orderStatus", ())
                if (about, client_id) == (order_id, self._client_id) and perm_id and status in ACKNOWLEDGED
            ]
            return [*refusals, *reports] if any(each.filled for each in reports) else [*reports, *refusals]

        return outcomes(self._tws.wait(lambda messages: bool(outcomes(messages))))[-1]


def _type_and_life(placement: Placement) -> tuple[str, str]:
    """Return IB's `orderType` and `tif`. The close has its own types, and the open its own time in force."""
    order_type = ORDER_TYPES[placement.order_type]
    life = placement.time_in_force
    if life == "close":
        return "LOC" if placement.limit_price else "MOC", "DAY"
    if life == "open":
        return order_type, "OPG"
    return order_type, "DAY" if order_type == "MKT" else life.upper()


def _report(placement: Placement, perm_id: object, filled: object, status: str, reason: str = "") -> OrderReport:
    return OrderReport(
        id=placement.id,
        venue_order=str(perm_id),
        instrument=placement.instrument,
        side=placement.side,
        quantity=placement.quantity,
        filled=_decimal(filled),
        status=ENDED.get(status, "open"),
        reason=reason,
    )


def _uncorrected(exec_id: str) -> str:
    """Return the part of an execution's id that its corrections share: all but the digits after the last period."""
    return exec_id.rpartition(".")[0] or exec_id


def _decimal(value: object) -> Decimal:
    return Decimal(0) if value == UNSET_DOUBLE else Decimal(str(value).removesuffix(".0"))
