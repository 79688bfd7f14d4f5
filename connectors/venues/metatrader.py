"""A netting account of MetaTrader 5, or one of MetaTrader 4, through examples/metatrader_bridge.py.

Quantities are lots.

A comment is too short for 32 digits, and brokers overwrite it. So an order is found by its magic number, a hash of the
client order id, and the comment holds the id in base64 for as long as it lasts.
"""

import base64
import hashlib
import json  # orjson cannot read numbers as decimals
import re
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from decimal import Decimal
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from select import select
from typing import Any, Literal
from urllib.parse import urlsplit

from msgspec.structs import replace

from quorum.connectors.proxy import proxy_for
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import PATIENCE_S, Venue, read_trades, reads_strictly
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import OutageError, VenueError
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

BRIDGE_URL = "http://127.0.0.1:8228"
TIMEOUT_S = 15.0
IN_FLIGHT_S = 200
"""Seconds for which a sent order may still arrive. The terminal waits up to three minutes for the broker."""
DAY_S = 86_400
MAX_TICK_AGE_S = 1200
"""Maximum age of a usable quote, in seconds. It is below any error that a wrong time zone could cause."""

# The package's constants. Order types alternate between buy and sell.
DEAL = 1
PENDING = 5
REMOVE = 8
MARKET = 0
LIMIT = 2
STOP = 4
FILL_OR_KILL = 0
IMMEDIATE_OR_CANCEL = 1
RETURN = 2
ALLOWS_FOK = 1
ALLOWS_IOC = 2
ALLOWS_GTC = 1
UNTIL_DAY_ENDS = 1
HEDGING = 2
DEMO = 0
DISABLED = 0
INVALID_PARAMS = -2
ENDED: dict[int, Literal["canceled", "filled", "rejected", "expired"]] = {
    2: "canceled",
    4: "filled",
    5: "rejected",
    6: "expired",
}
STATES = range(10)
RETCODES = range(10004, 10047)
ACCEPTED = {10008, 10009, 10010}
REFUSALS: dict[int, Literal["busy", "funds", "invalid"]] = {
    10019: "funds",
    **dict.fromkeys((10004, 10018, 10020, 10021, 10024, 10026, 10027), "busy"),
    **dict.fromkeys((10006, *range(10013, 10018), 10022, 10030, *range(10032, 10037), *range(10038, 10047)), "invalid"),
}
"""The return codes that prove that an order was rejected, each with its kind of refusal.

Any other error, such as 10012 (timeout) or 10031 (no connection), leaves the outcome unknown.
"""
BRIDGE_REFUSALS: dict[int, Literal["late", "duplicate"]] = {HTTPStatus.GONE: "late", HTTPStatus.LOCKED: "duplicate"}


@reads_strictly
class MetaTraderVenue(Venue):
    """A MetaTrader account, reached through the bridge. `credentials.key` is the bridge's token."""

    def __init__(
        self,
        account: AccountSettings,
        instruments: Sequence[Instrument],
        credentials: Credentials,
        url: str | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        if not credentials.key:
            raise VenueError(f"the bridge's token is missing: set QUORUM_VENUE_{account.name.upper()}_KEY")
        self._url = urlsplit(url or BRIDGE_URL)
        self._token = credentials.key
        self._clock = clock
        self.instruments = instruments
        self.patience_s = PATIENCE_S
        self._is_testnet = account.testnet
        self._names = {_symbol(each.id): each.id for each in instruments}
        self.last_answer: list[object] = []
        """The last two results, newest first: most calls need two."""
        self._offset_s = self._skew_ms = 0
        """How far the broker's time zone is ahead of UTC, and the bridge's clock ahead of ours."""
        self._session = secrets.token_hex(8)
        self._has_guards = False
        """Our name at the bridge, and whether that refuses repeated orders and a replaced executor's unlogged ones."""

    def access(self) -> Access:
        """Check the account's mode and currency. The terminal cannot withdraw."""
        self._require_demo()
        account = self._call("account_info")
        terminal = self._call("terminal_info")
        problems = [
            f"{each.instrument} is quoted in {each.quote}, but the account is in {account['currency']}; remove it"
            for each in self.markets()
            if each.quote != account["currency"]
        ]
        if account["margin_mode"] == HEDGING:
            problems.append("this is a hedging account, where a stop would open a second position; use a netting one")
        if not terminal["trade_allowed"] or terminal["tradeapi_disabled"]:
            problems.append("the terminal refuses programs' orders; turn on Algo Trading and the Python API")
        can_trade = account["trade_allowed"] and account["trade_expert"]
        return Access(can_trade=can_trade, can_withdraw=False, clock_skew_ms=self._skew_ms, problems=tuple(problems))

    def markets(self) -> list[Market]:
        """Return the trading filters of each symbol, and add it to the Market Watch, without which it has no prices."""
        found = []
        for symbol, instrument in self._names.items():
            if not self._call("symbol_select", symbol):
                continue
            info = self._call("symbol_info", symbol)
            found.append(
                Market(
                    instrument=instrument,
                    kind="future" if info["expiration_time"] else "margin",
                    base=info["currency_base"],
                    quote=info["currency_profit"],
                    lot_size=info["volume_step"],
                    tick_size=info["trade_tick_size"] or info["point"],
                    min_quantity=info["volume_min"],
                    multiplier=info["trade_contract_size"],
                    max_quantity=info["volume_max"],
                    status="suspended" if info["trade_mode"] == DISABLED else "trading",
                    has_only_day_orders=not _allows_gtc(info),
                    has_unique_ids=self._has_guards,
                    has_fence=self._has_guards,
                    in_flight_s=IN_FLIGHT_S,
                    lookup_s=0.5,
                )
            )
        return found

    def quote(self, instrument: str) -> Quote:
        """Return the best bid and ask, unless their time shows a closed market or a wrong time zone."""
        tick = self._call("symbol_info_tick", _symbol(instrument))
        age_s = abs(self._clock() - self._utc(tick["time_msc"])) // NS_PER_S
        if age_s > MAX_TICK_AGE_S or not (tick["bid"] and tick["ask"]):
            raise VenueError(
                f"the last price of {instrument} is {age_s // 60} minutes off the clock: "
                "the market is closed, or the bridge's --zone is wrong"
            )
        at = self._utc(tick["time_msc"]) - self._skew_ms * NS_PER_MS
        return Quote(instrument=instrument, bid=tick["bid"], ask=tick["ask"], at=at)

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        """Send one order."""
        [placement] = placements
        try:
            self._require_demo()  # the bridge may have been restarted for another account
            request = self._request(placement)
        except VenueError as failure:
            request = Refusal(kind="busy", reason=str(failure))
        if self._clock() > placement.send_by:
            request = Refusal(kind="late", reason="the time to send the order has passed")
        if isinstance(request, Refusal):
            return request
        send_by_ms = placement.send_by // NS_PER_MS + self._skew_ms
        body = {"args": [request], "send_by_ms": send_by_ms, "unlogged": placement.is_unlogged}
        body["once"] = f"{placement.id}/{placement.send_by}"  # an unlogged stop keeps its id after a refusal
        status, answer = self._post("order_send", body, is_urgent=placement.order_type == "stop" and self._has_guards)
        result = answer.get("result")
        error = answer.get("error")
        if status != HTTPStatus.OK:
            return Refusal(kind=BRIDGE_REFUSALS.get(status, "busy"), reason=str(error))
        if error and error[0] == INVALID_PARAMS:
            return Refusal(kind="invalid", reason=error[1])
        said = f"MetaTrader {result['retcode']}: {result['comment']}" if result else f"MetaTrader: {error}"
        if result and result["retcode"] in REFUSALS:
            return Refusal(kind=REFUSALS[result["retcode"]], reason=said)
        if not (result and result["retcode"] in ACCEPTED and result["order"]):
            raise (ValueError if result and result["retcode"] not in RETCODES else VenueError)(said)
        filled = result["volume"] if result["deal"] else Decimal(0)
        return [
            OrderReport(
                id=placement.id,
                venue_order=str(result["order"]),
                instrument=placement.instrument,
                side=placement.side,
                quantity=placement.quantity,
                filled=filled,
                status="filled" if filled == placement.quantity else "open",
            )
        ]

    def cancel(self, placement: Placement, venue_order: str) -> None:
        """Ask to remove a pending order."""
        result = self._call("order_send", {"action": REMOVE, "order": int(venue_order)})
        if result["retcode"] not in ACCEPTED and REFUSALS.get(result["retcode"]) != "invalid":
            raise VenueError(f"MetaTrader did not cancel {placement.id}: {result['retcode']} {result['comment']}")

    def find(self, placement: Placement) -> OrderReport | None:
        """Look up an order among the open orders and then in the history, or return None.

        It is identified by its magic number, which is a hash of its client id.
        """
        magic = _magic(placement.id)
        for query in (("orders_get",), ("history_orders_get", *self._span(placement.send_by))):
            if orders := [each for each in self._call(*query) if each["magic"] == magic]:
                # A rejected attempt has the same number, and so may a later order by which the broker closes out.
                first = min(orders, key=lambda each: (ENDED.get(each["state"]) == "rejected", each["ticket"]))
                return replace(self._report(first, is_open=query[0] == "orders_get"), id=placement.id)
        return None

    def client_id(self, instrument: str, venue_order: str) -> str:
        """Return the client id of the order with the ticket `venue_order`, or an empty string if it is unknown."""
        orders = (*self._call("orders_get"), *self._call("history_orders_get", *self._span(0)))
        return next((self._report(each, is_open=False).id for each in orders if str(each["ticket"]) == venue_order), "")

    def open_orders(self, instrument: str) -> list[OrderReport]:
        """Return the pending orders."""
        orders = self._call("orders_get")
        return [self._report(each, is_open=True) for each in orders if each["symbol"] == _symbol(instrument)]

    def trades(self, instrument: str, since: int) -> list[TradeReport]:
        """Return the account's trades in an instrument since `since`, in ns.

        Swaps are charged on the trade that closes a position, so they count as its fee.
        """
        currency = self._call("account_info")["currency"]
        deals = self._call("history_deals_get", *self._span(since))
        return read_trades(deals, lambda deal: self.trade_of(deal, instrument, since, currency))

    def trade_of(self, deal: dict[str, Any], instrument: str, since: int, currency: str) -> TradeReport | None:
        """Convert a MetaTrader deal to a `TradeReport` with its fee in `currency`.

        Return None unless it is a buy or a sell of `instrument` at or after `since`, in ns.
        """
        is_trade = deal["symbol"] == _symbol(instrument) and deal["type"] in {0, 1}
        if not is_trade or self._utc(deal["time_msc"] + 1) <= since:
            return None
        return TradeReport(
            id=str(deal["ticket"]),
            venue_order=str(deal["order"]),
            instrument=instrument,
            side="sell" if deal["type"] else "buy",
            quantity=deal["volume"],
            price=deal["price"],
            fee=-(deal["commission"] + deal["fee"] + deal["swap"]),
            fee_currency=currency,
            at=self._utc(deal["time_msc"]),
        )

    def holdings(self) -> Holdings:
        """Return the balance and the positions."""
        account = self._call("account_info")
        positions = dict.fromkeys(self._names.values(), Decimal(0))
        for each in self._call("positions_get"):
            if each["symbol"] in self._names:
                positions[self._names[each["symbol"]]] += -each["volume"] if each["type"] else each["volume"]
        return Holdings(balances={account["currency"]: account["balance"]}, positions=positions)

    def _request(self, placement: Placement) -> dict[str, Any] | Refusal:
        """Translate an order. MetaTrader refuses a pending order that the market has reached, whatever its type."""
        info = self._call("symbol_info", _symbol(placement.instrument))
        quote = self.quote(placement.instrument)
        sells = placement.side == "sell"
        is_stop = placement.order_type == "stop"
        touch = quote.bid if sells else quote.ask
        price = placement.trigger_price or placement.limit_price or touch
        room = touch - price if sells else price - touch
        request = {
            "symbol": info["name"],
            "volume": float(placement.quantity),
            "magic": _magic(placement.id),
            "comment": base64.b64encode(bytes.fromhex(placement.id)).decode().rstrip("="),
        }
        # An old tick cannot show that the market has passed a stop, so the broker is left to judge that.
        is_tick_old = self._clock() - (quote.at or 0) > NS_PER_MIN
        if (room > 0 or is_tick_old) if is_stop else room < 0:
            if placement.time_in_force == "ioc":
                return Refusal(kind="invalid", reason=f"the market, at {touch}, is beyond the limit of {price}")
            if not _allows_gtc(info):
                request["type_time"] = UNTIL_DAY_ENDS
            kind = (STOP if is_stop else LIMIT) + sells
            return request | {"action": PENDING, "type": kind, "price": float(price), "type_filling": RETURN}
        if placement.trigger_price or placement.time_in_force == "post_only":
            reason = f"the market, at {touch}, has reached {price}"
            return Refusal(kind="would_trigger" if placement.trigger_price else "would_take", reason=reason)
        allowed = info["filling_mode"]
        if allowed & ALLOWS_IOC:
            filling = IMMEDIATE_OR_CANCEL
        elif allowed & ALLOWS_FOK:
            filling = FILL_OR_KILL
        else:
            filling = RETURN
        slippage = room if placement.limit_price else touch / 100
        request |= {"action": DEAL, "type": MARKET + sells, "price": float(touch), "type_filling": filling}
        return request | {"deviation": int(slippage / info["point"])}

    def _report(self, order: dict[str, Any], *, is_open: bool) -> OrderReport:
        if order["state"] not in STATES:
            raise ValueError(order)
        written = re.match(r"[A-Za-z0-9+/]{22}", order["comment"])
        client_id = base64.b64decode(written[0] + "==").hex() if written else ""
        return OrderReport(
            id=client_id if _magic(client_id) == order["magic"] else "",
            venue_order=str(order["ticket"]),
            instrument=self._names[order["symbol"]],
            side="sell" if order["type"] % 2 else "buy",
            quantity=order["volume_initial"],
            filled=order["volume_initial"] - order["volume_current"],
            status="open" if is_open else ENDED.get(order["state"], "canceled"),
            trigger_price=order.get("price_open") if order["type"] in (STOP, STOP + 1) else None,
        )

    def _utc(self, server_ms: int) -> int:
        return server_ms * NS_PER_MS - self._offset_s * NS_PER_S

    def _span(self, since: int) -> tuple[int, int]:
        """Return a span from `since` until now that is wide enough for any time zone."""
        now = self._clock()
        return max(0, min(since, now) // NS_PER_S - DAY_S), now // NS_PER_S + DAY_S

    def _require_demo(self) -> None:
        if self._is_testnet and self._call("account_info").get("trade_mode") != DEMO:
            raise VenueError("metatrader: `testnet` needs a demo account; log the terminal in to one")

    def _call(self, function: str, *arguments: object) -> Any:  # noqa: ANN401
        _, answer = self._post(function, {"args": arguments})
        if answer.get("result") is None:
            raise VenueError(f"MetaTrader's {function} failed: {answer.get('error')}")
        return answer["result"]

    def _connection(self) -> HTTPConnection:
        connect = HTTPSConnection if self._url.scheme == "https" else HTTPConnection
        proxy = proxy_for(self._url.geturl())
        connection = connect(proxy.address if proxy else self._url.netloc, timeout=TIMEOUT_S)
        if proxy:
            connection.set_tunnel(self._url.netloc, headers=proxy.headers)
        return connection

    def _post(self, function: str, body: dict[str, Any], *, is_urgent: bool = False) -> tuple[int, dict[str, Any]]:
        """Return the bridge's own answer. `http.client` neither retries nor follows redirects."""
        body = body | {"session": self._session}
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        kind: type[VenueError] = OutageError
        try:
            with closing(self._connection()) as connection:
                connection.request(
                    "POST", f"{self._url.path.rstrip('/')}/mt5/{function}", json.dumps(body).encode(), headers
                )
                if is_urgent and not select([connection.sock], [], [], self.patience_s)[0]:
                    raise TimeoutError("no receipt")  # after its `100 Continue`, the broker may take its time
                with connection.getresponse() as response:
                    kind = VenueError if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN) else kind
                    # 15 digits drop the noise of binary sums, as in a volume of 0.30000000000000004.
                    answer = json.load(response, parse_float=lambda text: Decimal(f"{float(text):.15g}"))
            offset_s = answer["offset_s"]
            skew_ms = answer["now_ms"] - self._clock() // NS_PER_MS
        except (OSError, HTTPException, ValueError, KeyError, TypeError) as error:
            raise kind(f"the MetaTrader bridge at {self._url.netloc} gave no usable answer: {error}") from None

        self._offset_s = offset_s
        self._skew_ms = skew_ms
        found = answer.get("result")
        self._has_guards = answer.get("guards") is True
        if isinstance(found, dict):
            found = {name: found[name] for name in found if name not in ("login", "name")}
        self.last_answer = [found, *self.last_answer[:1]]
        return response.status, answer


def _allows_gtc(symbol_info: dict[str, Any]) -> bool:
    return bool(symbol_info.get("expiration_mode", ALLOWS_GTC) & ALLOWS_GTC)


def _symbol(instrument: str) -> str:
    return instrument.rpartition("@")[0]


def _magic(client_id: str) -> int:
    return int.from_bytes(hashlib.sha256(client_id.encode()).digest()[:7])
