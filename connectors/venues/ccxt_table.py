"""An exchange that is described by a table: its requests, the fields of its answers, and its words.

ccxt signs, paces and lists markets. Its parsers of accounts are not used: they read a missing list as an empty one and
pass an unknown status on. Here, an answer that does not fit the table is an error.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import reduce
from typing import Any, ClassVar, NamedTuple

import ccxt

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_venue import HISTORY_MS, SLACK_MS, CcxtVenue, Row
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import VenueError
from quorum.schemas.venue import FundingReport, Holdings, Market, OrderReport, Placement, Quote, Refusal, TradeReport

NARROW_BAND = Decimal("0.003")
"""`Market.price_band` where limits must stay near an index. Bybit's documentation shows 0.5 % for BTC."""


class ExchangeRequest(NamedTuple):
    """Describes a request to an exchange: its endpoint, its parameters, and where the response has the results."""

    method: str
    """ccxt's name of the endpoint."""
    params: Any
    """The request's parameters.

    A string `$name` is replaced by that entry of `TableVenue._values`, and a parameter whose value is None is left out.
    """
    rows: str = ""
    """Dotted path to a list of rows, or to one row."""
    page: tuple[str, str, int] = ("", "", 0)
    """The parameter for the next page, the field of the last row that fills it, and the size of a full page. Without a
    size, the field is the answer's own cursor."""


class TableVenue(CcxtVenue):
    """Base class of adapters that describe an exchange's API in tables such as `CALLS` and `FIELDS`.

    A subclass needs code only for the key's permissions, the leverage, and what the tables cannot express.
    """

    HAS_DERIVATIVES = HAS_STOPS = True
    LOOKUP_S = 1
    CALLS: ClassVar[Mapping[str, ExchangeRequest]]
    """`place`, `cancel`, `find`, `order` (by the venue's id), `open`, `trades`, `funding`, `quote`, `balances` and
    `positions`. Optional: `find ended`, `open stops`, `amend`, `attach` (an entry with its stop), and variants such as
    `place stop` or `balances spot`."""
    FIELDS: ClassVar[Mapping[str, Mapping[str, str]]]
    """Where each kind of row has each value. `a|b` is the first that is set, a last `|` makes the value optional, and
    `a -b c` is a sum. Rows whose `symbol` is another's are skipped."""
    WORDS: ClassVar[Mapping[str, object]] = {}
    """Translates Quorum's terms to the exchange's in requests. None marks a kind of order that the exchange lacks."""
    MEANINGS: ClassVar[Mapping[str, Sequence[object]]]
    """The exchange's words for each side, status, type of trade and kind of liquidity in answers. Those for `placed`
    acknowledge an order without its number."""
    ERRORS: ClassVar[Mapping[str, type[Exception]]] = {}
    """ccxt's class of error by a pattern of the answer, where ccxt's own choice is wrong or too coarse."""
    SPAN_MS: ClassVar[int] = 2 * HISTORY_MS
    """Longest time that one query of the history covers."""

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        """Place an order and look it up immediately, because these exchanges' acknowledgments do not give its
        status.
        """
        answer = super().place(placements)
        with suppress(VenueError), self._client.urgently():
            if isinstance(answer, list) and (found := self.find(placements[0])):
                return [found]
        return answer

    def client_id(self, instrument: str, venue_order: str) -> str:
        with self._connected(), suppress(ccxt.OrderNotFound):
            return next((each.id for each in self._read("order", instrument, self._report, number=venue_order)), "")
        return ""

    def funding(self, instrument: str, since: int) -> list[FundingReport]:
        with self._giving_way(), self._connected():
            is_paid = self._markets[instrument].kind == "perpetual"
            rows = self._since("funding", instrument, since // NS_PER_MS) if is_paid else ()
            return sorted(set(self._each(rows, instrument, self._payment)), key=lambda payment: payment.at)

    def holdings(self) -> Holdings:
        with self._giving_way(), self._connected():
            balances, used = self._balances()
            markets = self._markets
            if all(market.kind == "spot" for market in markets.values()):
                held = {name: balances.get(market.base, Decimal(0)) for name, market in markets.items()}
                locked = {name: used.get(market.base, Decimal(0)) for name, market in markets.items()}
                return Holdings(balances=balances, positions=held, locked=locked)
            held = dict.fromkeys(markets, Decimal(0))
            limits = {}
            rows = None
            for name in markets:
                if rows is None or "$symbol" in self.CALLS["positions"].params.values():
                    rows = self._rows("positions", name)
                for row in (each for each in rows if self._is_about(name, each)):
                    if size := self._number(row, "position", "quantity"):
                        side = self._field(row, "position", "side")
                        is_short = side and self._meaning(side, "buy", "sell", "signed") == "sell"
                        held[name] += -abs(size) if is_short else size
                        if limit := self._number(row, "position", "liquidation"):
                            limits[name] = limit
            return Holdings(balances=balances, positions=held, liquidation_prices=limits)

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        rows = {self._currency(self._field(row, "balance", "currency")): row for row in self._rows("balances")}
        totals, used = ({k: self._number(v, "balance", part) for k, v in rows.items()} for part in ("total", "locked"))
        return totals, used

    def _market(self, instrument: str, listing: Row) -> Market:
        if listing["future"]:
            raise VenueError(f"{instrument}: futures that expire are not supported here; trade the perpetual")
        return super()._market(instrument, listing)

    def _quote(self, instrument: str) -> Quote:
        (row,) = self._rows("quote", instrument)
        return Quote(
            instrument=instrument,
            bid=self._number(row, "quote", "bid"),
            ask=self._number(row, "quote", "ask"),
            at=self._local_time(self._time_ms(row, "quote")),
        )

    def _place(self, placements: Sequence[Placement]) -> list[OrderReport]:
        (order,) = placements
        if order.order_type == "take_profit" or self.WORDS.get(order.time_in_force, "") is None:
            raise ccxt.NotSupported(f"no {order.time_in_force} {order.order_type} orders are sent here")
        row = self._rows("attach" if order.stop_id else "place", order.instrument, order)[0]
        number = "" if row in self.MEANINGS.get("placed", ()) else self._field(row, "placed", "number")
        return [self._acknowledged(order, str(number))]

    def _acknowledged(self, order: Placement, number: str) -> OrderReport:
        known: Row = {"id": order.id, "instrument": order.instrument, "side": order.side, "quantity": order.quantity}
        return OrderReport(**known, venue_order=number, filled=Decimal(0), status="open")

    def _cancel(self, placement: Placement, venue_order: str) -> None:
        if number := venue_order or ((found := self._find(placement)) and found.venue_order):
            self._rows("cancel", placement.instrument, placement, number=number)

    def _amend(self, placement: Placement) -> None:
        self._rows("amend", placement.instrument, placement)

    def _find(self, placement: Placement) -> OrderReport | None:
        for call in filter(self.CALLS.get, ("find", "find ended")):
            with suppress(ccxt.OrderNotFound):
                for row in self._rows(call, placement.instrument, placement):
                    if (report := self._report(placement.instrument, row)).id != placement.id:
                        raise ccxt.BadResponse(f"the answer is about another order than {placement.id}")
                    return report
        return None

    def _open_orders(self, instrument: str) -> list[OrderReport]:
        calls = filter(self.CALLS.get, ("open stops", "open"))  # a stop that triggers in between is in one of them
        return [report for call in calls for report in self._read(call, instrument, self._report)]

    def _trades(self, instrument: str, since_ms: int) -> list[Row]:
        return list(self._since("trades", instrument, since_ms))

    # Rows

    def _listed_trade(self, instrument: str, row: Row) -> TradeReport | None:
        return next(self._each([row], instrument, self._fill), None)

    def _report(self, instrument: str, row: Row) -> OrderReport:
        quantity = self._number(row, "order", "quantity")
        filled = self._number(row, "order", "filled")
        status = self._meaning(self._field(row, "order", "status"), "open", "filled", "canceled", "expired", "rejected")
        return OrderReport(
            id=self._field(row, "order", "id").removeprefix("0x"),
            venue_order=str(self._field(row, "order", "number")),
            instrument=instrument,
            side=self._meaning(self._field(row, "order", "side"), "buy", "sell"),
            quantity=quantity,
            filled=filled,
            status="expired" if status == "filled" and filled < quantity else status,
            reason="" if status in ("open", "filled") else self._field(row, "order", "reason"),
            trigger_price=self._number(row, "order", "trigger") or None,
            expires_at=self._time_ms(row, "order", "expiry") * NS_PER_MS or None,
        )

    def _fill(self, instrument: str, row: Row) -> TradeReport | None:
        kind = self._field(row, "trade", "type")
        liquidity = self._field(row, "trade", "liquidity")
        if kind and self._meaning(kind, "trade", "funding") == "funding":
            return None
        fee = self._number(row, "trade", "fee")
        currency = self._field(row, "trade", "currency")
        if fee and not currency and self._markets[instrument].kind == "spot":
            raise ccxt.BadResponse("a fee has no currency")
        number = str(self._field(row, "trade", "number"))
        unified = {
            "id": str(self._field(row, "trade", "id") or f"order-{number}"),  # Hyperliquid's own trades have the id 0
            "order": number,
            "side": self._meaning(self._field(row, "trade", "side"), "buy", "sell"),
            "amount": self._number(row, "trade", "quantity"),
            "price": self._number(row, "trade", "price"),
            "fees": [{"cost": fee, "currency": currency and self._currency(currency)}],
            "takerOrMaker": "maker" if liquidity in self.MEANINGS.get("maker", ()) else "taker",
            "timestamp": self._time_ms(row, "trade"),
        }
        return self._trade(instrument, unified)

    def _payment(self, instrument: str, row: Row) -> FundingReport:
        id = str(self._field(row, "funding", "id"))
        amount = self._number(row, "funding", "paid")
        return FundingReport(id=id, instrument=instrument, amount=amount, at=self._time_ms(row, "funding") * NS_PER_MS)

    def _field(self, row: Row, kind: str, name: str) -> Any:  # noqa: ANN401 - JSON
        return _first(row, self.FIELDS[kind].get(name, ""))

    def _number(self, row: Row, kind: str, name: str) -> Decimal:
        terms = self.FIELDS[kind].get(name, "").split()
        return sum((exact(_first(row, t.lstrip("-")) or 0) * (-1 if t[0] == "-" else 1) for t in terms), Decimal(0))

    def _meaning(self, word: object, *choices: str) -> Any:  # noqa: ANN401 - one of the choices
        for choice in choices:
            if word in self.MEANINGS.get(choice, ()):
                return choice
        raise KeyError(word)

    def _time_ms(self, row: Row, kind: str, name: str = "at") -> int:
        """Return a row's time by the exchange's clock; 0 if it is optional and missing."""
        at = str(self._field(row, kind, name) or 0)
        return int(at if at.isdecimal() else self.exchange.parse8601(at))

    def _currency(self, name: str) -> str:
        return str(self.exchange.safe_currency_code(name))

    def _is_about(self, instrument: str, row: Row) -> bool:
        return bool(self._field(row, "any", "symbol") == self._values(instrument, None)["symbol"])

    # Requests

    def _values(self, instrument: str, order: Placement | None) -> Row:
        """Return what a call's parameters may name."""
        words = {"category": "spot" if self._is_spot else "perpetual"}
        values = Row()
        if instrument:
            values["symbol"] = self._listings[instrument]["id"]
        if order:
            kind = "limit" if order.limit_price else "market"
            words |= {"side": order.side, "type": kind, "time_in_force": order.time_in_force}
            numbers = {"quantity": order.quantity, "limit": order.limit_price, "trigger": order.trigger_price}
            numbers["stop"] = order.stop_price
            values["stop_id"] = order.stop_id
            values |= {name: number and f"{number.normalize():f}" for name, number in numbers.items()}
            values |= {"id": order.id, "reduce_only": None if self._is_spot else order.reduce_only}
        return values | {name: self.WORDS.get(word, word) for name, word in words.items()}

    def _since(self, call: str, instrument: str, since_ms: int) -> Iterator[Row]:
        first_ms = max(since_ms, self._now_ms() - HISTORY_MS)
        last_ms = max(first_ms, self._now_ms())
        for start in range(first_ms, last_ms + 1, self.SPAN_MS - SLACK_MS):
            after = self.exchange.iso8601(start - 1)
            yield from self._rows(call, instrument, since=start, after=after, until=last_ms + SLACK_MS)

    def _read[T](self, call: str, instrument: str, read: Callable[[str, Row], T], **more: object) -> Iterator[T]:
        return self._each(self._rows(call, instrument, None, **more), instrument, read)

    def _each[T](self, rows: Iterable[Row], instrument: str, read: Callable[[str, Row], T]) -> Iterator[T]:
        for row in rows:
            self._client.focus(row)
            if self._is_about(instrument, row):
                yield read(instrument, row)

    def _rows(self, name: str, instrument: str = "", order: Placement | None = None, **more: object) -> list[Row]:
        """Make the variant of a call that fits, and return the rows of all its pages."""
        stop = " stop" * bool(order and order.trigger_price)
        spot = " spot" * self._is_spot
        call = next(filter(None, map(self.CALLS.get, (name + stop + spot, name + stop, name + spot, name))))
        params = _filled(call.params, self._values(instrument, order) | more)
        rows = list[Row]()
        parameter, field, size = call.page
        while True:
            answer = self._ask(call.method, params)
            page = _at(answer, call.rows)
            rows += page if isinstance(page, list) else [page]
            if not (parameter and page) or len(page) < size:
                return rows
            cursor = _at(page[-1] if size else answer, field)
            if not cursor:
                return rows
            if cursor == params.get(parameter):
                raise ccxt.BadResponse(f"the list of {name} repeats a page")
            params |= {parameter: cursor}

    def _ask(self, method: str, params: Any) -> Any:  # noqa: ANN401 - JSON
        try:
            return getattr(self.exchange, method)(params)
        except ccxt.BaseError as error:
            kinds = (kind for pattern, kind in self.ERRORS.items() if re.search(pattern, str(error)))
            raise next(kinds, type(error))(str(error)) from None


def _filled(template: Any, values: Row) -> Any:  # noqa: ANN401 - JSON
    if isinstance(template, dict):
        return {name: value for name, each in template.items() if (value := _filled(each, values)) is not None}
    if isinstance(template, list):
        return [_filled(each, values) for each in template]
    return values[template[1:]] if str(template).startswith("$") else template


def _at(answer: Any, path: str) -> Any:  # noqa: ANN401 - JSON
    return reduce(lambda part, key: part[int(key) if key.isdecimal() else key], filter(None, path.split(".")), answer)


def _first(row: Row, paths: str) -> Any:  # noqa: ANN401 - JSON
    for path in paths.split("|"):
        with suppress(LookupError):
            if not path or (value := _at(row, path)) not in ("", None):
                return path and value
    raise KeyError(paths)
