"""Runs the checklist for a first live day at a venue's testnet, with the real executor and an in-memory log."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from itertools import count
from typing import Any

from msgspec.structs import replace

from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Request
from quorum.agents.executor.orders import TrackedPlacement
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.errors import VenueError
from quorum.schemas.events.execution import CancelRequested, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.placements import DifferenceFound
from quorum.streams.workers.executor.account_checks import AccountFinding
from quorum.streams.workers.executor.driver import Driver

PATIENCE_S = 40
TRIGGER_S = 180
"""Time for the price to reach a stop that is `NEAR`."""
NEAR = Decimal("0.0002")
FAR = Decimal("0.02")


class Recorded:
    """Wraps a venue's adapter, and reports each call with its result and the requests that it sent."""

    def __init__(self, venue: Venue, clock: Callable[[], int], write: Callable[[dict[str, Any]], object]) -> None:
        self.instruments = venue.instruments
        self._venue = venue
        self._clock = clock
        self._write = write

    def __getattr__(self, name: str) -> Callable[..., object]:
        """Return one of the venue's methods."""

        def call(*arguments: object) -> object:
            line: dict[str, Any] = {"at": self._clock(), "call": name, "arguments": arguments, "requests": []}
            if record := getattr(self._venue, "record", None):
                record(line["requests"].append)
            try:
                return line.setdefault("result", getattr(self._venue, name)(*arguments))
            finally:
                self._write(line)

        return call


class Checklist:
    """Tests a venue by trading one instrument in the smallest size. The constructor raises VenueError if it cannot."""

    def __init__(
        self, account: AccountSettings, venue: Venue, clock: Callable[[], int], sleep: Callable[[float], object]
    ) -> None:
        (instrument,) = venue.instruments
        self._venue = venue
        self._clock = clock
        self._sleep = sleep
        self._key = instrument.id
        self._book = f"certify-{secrets.token_hex(4)}"
        self._numbers = count()
        self._events = list[Event]()
        if not any(market.status == "trading" for market in venue.markets()):
            raise VenueError(f"{self._key}: the testnet does not trade it; put another instrument first in the book")
        held = venue.holdings().positions[self._key]
        self._account = replace(account, other_holdings={self._key: held})
        self._driver = Driver(self._book, self._account, venue, self, clock)
        if venue.open_orders(self._key) or (held and self._inst.market.kind != "spot"):
            raise VenueError(f"{self._key}: the account has orders or a position; close them at the testnet first")
        venue.prepare(instrument)

    def read(self) -> list[Event]:
        return list(self._events)

    def append(self, events: Sequence[Event]) -> None:
        self._events += events

    def run(self) -> Iterator[AccountFinding]:
        """Yield the result of each step, up to the first that fails. Whatever happens, try to leave nothing open."""
        market = self._inst.market
        (instrument,) = self._venue.instruments
        steps: tuple[tuple[str, Callable[[], str | None], bool], ...] = (
            ("book and venue agree", self._agree, True),
            ("a limit order rests and is canceled", self._rest, True),
            ("a purchase is booked, with its stop", self._enter, True),
            ("a restart places nothing", self._restart, True),
            ("a stop that someone cancels returns", self._lose_stop, market.has_stops),
            ("an exit leaves no order", self._flatten, True),
            ("a short sale is protected and closed", self._short, market.kind != "spot" and instrument.shortable),
            ("a stop trades while the executor is down", self._trigger, market.has_stops),
            ("filled orders are found by their client ids, and no others", self._look_up, True),
            ("positions, fees and balance add up", self._add_up, True),
        )
        try:
            for name, step, applies in steps:
                try:
                    unseen = step() if applies else "does not apply to this market"
                except VenueError as error:
                    yield AccountFinding(name, "failed", str(error))
                    return
                yield AccountFinding(name, "warning" if unseen else "ok", unseen or "")
        finally:
            self._flatten(is_strict=False)

    def _agree(self) -> None:
        state = self._driver.state
        since = self._clock()
        self._sleep(1)
        state.next_reconcile_at = 0
        self._until(
            "agreement",
            lambda: state.reconciled_at > since and self._inst.first_reconciled_at and not state.rounds_by_mismatch,
        )

    def _add_up(self) -> None:
        """Compare the balance to half the fees. A reconciliation tolerates more than such small orders can differ."""
        self._agree()
        fills = [each for each in self._events if isinstance(each, OrderFilled)]
        quote = self._inst.market.quote
        actual = self._venue.holdings().balances.get(quote, Decimal(0))
        expected = self._driver.state.expected_balance or Decimal(0)
        fees = sum((abs(each.fee) for each in fills), Decimal(0))
        if abs(actual - expected) > max(fees / 2, Decimal("0.01")):
            raise VenueError(f"the balance is {actual} {quote}, but the trades lead to {expected}")

    def _rest(self) -> None:
        self._order("entry", "buy", "limit", limit_price=self._below(FAR / 2))
        self._until("resting order", lambda: self._inst.working_placements and self._is_listed())
        self._flatten()

    def _enter(self, side: str = "buy") -> None:
        entry = self._order("entry", side, "market", max_notional=self._account.max_position_notional)
        other, away = ("sell", FAR) if side == "buy" else ("buy", -FAR)
        self._order("stop", other, "stop", protects=entry, trigger_price=self._below(away))
        self._until("fill", lambda: self._inst.position)
        self._until("stop", lambda: (self._stops() or not self._inst.market.has_stops) and self._is_listed())

    def _restart(self) -> None:
        before = set(self._inst.working_placements)
        self._driver = Driver(self._book, self._account, self._venue, self, self._clock)
        self._agree()
        self._until(
            "list of the same orders", lambda: set(self._inst.working_placements) <= before and self._is_listed()
        )

    def _lose_stop(self) -> None:
        lost = self._stops()[0]
        self._venue.cancel(lost.params, lost.venue_order_ids[-1])
        self._until("new stop", lambda: self._stops() and lost not in self._stops() and self._is_listed())

    def _short(self) -> None:
        self._enter("sell")
        self._flatten()

    def _trigger(self) -> str:
        self._enter()
        old = self._stops()[0].order.request
        new = self._order("stop", "sell", "stop", protects=old.protects, trigger_price=self._below(NEAR))
        self._until(
            "moved stop", lambda: {p.order.request.id for p in self._stops()} == {new} or not self._inst.position
        )
        deadline = self._clock() + TRIGGER_S * NS_PER_S
        while self._clock() < deadline and self._venue.open_orders(self._key):
            self._sleep(5)
        self._restart()
        self._flatten()
        has_traded = any(
            each.booked_quantity and each.params.trigger_price for each in self._inst.ended_placements.values()
        )
        return "" if has_traded else f"NOT SEEN: the price reached no resting stop within {TRIGGER_S} s; try again"

    def _look_up(self) -> None:
        for placed in self._inst.ended_placements.values():
            found = self._venue.find(placed.params)
            if (found.filled if found else 0) != placed.booked_quantity:
                raise VenueError(
                    f"order {placed.params.id} has traded {placed.booked_quantity}, but a lookup gives {found}"
                )
            if found := self._venue.find(replace(placed.params, id=secrets.token_hex(16))):
                raise VenueError(f"a lookup of an order that was never sent gives {found}")

    def _flatten(self, *, is_strict: bool = True) -> None:
        """Cancel every order and close the position. The executor keeps a stop for as long as it is needed."""
        inst = self._inst
        for name in list(inst.orders):
            self._submit(CancelRequested, order=name, reason="the step is over")
        if inst.position:
            self._order("exit", "sell" if inst.position > 0 else "buy", "market", quantity=abs(inst.position))
        what = f"end of the position and the orders in {self._key} (close them at the testnet)"
        self._until(what, lambda: not (inst.position or inst.orders) and self._is_listed(), is_strict=is_strict)

    def _until(self, what: str, is_done: Callable[[], object], *, is_strict: bool = True) -> None:
        deadline = self._clock() + PATIENCE_S * NS_PER_S
        start = len(self._events)
        while self._clock() < deadline:
            is_busy = self._driver.work()
            for event in self._events[start:] if is_strict else ():
                if isinstance(event, DifferenceFound | OrderRejected):
                    raise VenueError(event.text if isinstance(event, DifferenceFound) else event.reason)
            if not is_busy:
                if self._inst.is_up_to_date and is_done():
                    return
                self._sleep(0.5)
        raise VenueError(f"no {what} within {PATIENCE_S} s. {self._driver.failure}".strip())

    @property
    def _inst(self) -> TradedInstrument:
        return self._driver.state.instruments[self._key]

    def _stops(self) -> list[TrackedPlacement]:
        return [
            each
            for each in self._inst.working_placements.values()
            if each.params.trigger_price and each.status == "open"
        ]

    def _is_listed(self) -> bool:
        return {each.id for each in self._venue.open_orders(self._key)} == set(self._inst.working_placements)

    def _below(self, share: Decimal) -> Decimal:
        tick = self._inst.market.tick_size
        bid = self._venue.quote(self._key).bid
        if bid <= 0:
            raise VenueError(f"{self._key} has no bid at the testnet; put another instrument first in the book")
        return bid * (1 - share) // tick * tick

    def _order(self, role: str, side: str, order_type: str, **fields: object) -> str:
        """Request an order. An entry is half as large again as the minimum, so that it can be sold at its stop."""
        market = self._inst.market
        if role == "entry":
            least = max(market.min_quantity, market.min_notional / self._below(FAR) / market.multiplier)
            self._quantity = (least * Decimal("1.5") // market.lot_size + 1) * market.lot_size
        usual = {"quantity": self._quantity, "approval": "certify", "reduce_only": role != "entry"}
        return self._submit(OrderRequested, role=role, side=side, order_type=order_type, **usual | fields)

    def _submit(self, kind: type[Request], **fields: Any) -> str:  # noqa: ANN401 - the event's
        fields |= {"key": self._key, "instrument": self._key, "book": self._book, "at": self._clock()}
        request: Any = derived_event(kind, self._book, "certify", next(self._numbers), **fields)
        self._events.append(request)
        self._driver.submit(request)
        return str(request.id)
