"""Sends the orders of a scenario to an executor, and waits for the answers.

Orders that do not end by themselves are canceled, so that nothing is left at a venue.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any

import msgspec

from quorum.agents.common.money import ONE, ZERO, add, divide, floor_to_step, multiply, plain
from quorum.schemas.base import derived_id
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.testkit.conformance.played import LATE, Case, Played
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, Stage

LOTS = Decimal(10)
FAR, AWAY = Decimal("0.5"), Decimal("1.02")
"""Price of an order that rests, and of one that trades at once, as shares of the market price."""
DISTANCE = Decimal("0.05")
"""Distance of a stop and a target from their entry, as a share of the price."""
SHORT_OF, BEYOND = Decimal("0.6"), Decimal("1.2")
"""Shares of that distance: at the first, nothing may trade; at the second, something must."""
QUOTED, THIN = Decimal(5), ONE
"""Quoted size, in order quantities. The paper executor takes a tenth of a quote, so it fills in two parts or in ten."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of a conformance run."""

    price: Decimal
    """Price near the market's. Irrelevant on paper."""
    quantity: Decimal = ZERO
    """Quantity per order. 0 means ten lots, or more if the minimum notional requires it."""
    wait_s: float = 20.0
    """Maximum wait for an answer."""
    start_s: float = 60.0
    """Maximum wait for the first answer, and for answers after a restart."""
    burst: int = 20
    """Number of orders sent at once."""


class Player:
    """Sends orders for a book's first instrument."""

    def __init__(self, stage: Stage, book: Book, settings: Settings, on_scenario: Callable[[str], None]) -> None:
        """`on_scenario` is called with the name of each scenario."""
        self.stage, self.settings = stage, settings
        self.instrument = book.instruments[0]
        self.quantity = settings.quantity or smallest_quantity(self.instrument, settings.price)
        self.has_exits = book.exits.is_on
        self.moves = False
        """Whether the executor trades at the stage's prices, so that orders can be triggered."""
        self._book, self._on_scenario, self._scenario = book, on_scenario, ""
        self.make_market()

    # Sending

    def begin(self, scenario: str) -> None:
        """Set the scenario of the next orders."""
        self._scenario = scenario
        self._on_scenario(scenario)

    def make_market(self, share: Decimal = ONE, *, is_thin: bool = False) -> None:
        """Quote a share of the price, for several times an order's quantity, or in a thin market for just that much."""
        self.stage.price = self.at(share)
        self.stage.size = multiply(self.quantity, THIN if is_thin else QUOTED)

    def at(self, share: Decimal) -> Decimal:
        """Return a share of the price, rounded down to the tick size."""
        return plain(floor_to_step(multiply(self.settings.price, share), self.instrument.tick_size))

    def order(self, side: str, times: int = 1, **fields: Any) -> str:  # noqa: ANN401 - the order's own fields
        """Send an order `times` over, and return its id."""
        self.stage.quote()
        order = self.request(side, **fields)
        for _ in range(times - 1):
            self.stage.deliver(self.stage.sent[-1].event)
        self.stage.report()
        return order

    def orders(self, sides: Sequence[str]) -> list[str]:
        """Send market orders all at once, and return their ids."""
        self.stage.quote()
        ids = [self.request(side) for side in sides]
        self.stage.report()
        return ids

    def enter(
        self,
        worth: Decimal = Decimal(2),
        times: int = 1,
        stop_price: Decimal | None = None,
        *,
        exits_early: bool = False,
    ) -> str:
        """Send an entry with its stop and target all at once, as a desk does, and return its id.

        `worth` is its max_notional as a share of its value; `times` multiplies its quantity; `exits_early` also cancels
        it at once and closes what it has filled.
        """
        self.stage.quote()
        quantity = multiply(self.quantity, Decimal(times))
        notional = multiply(multiply(quantity, self.settings.price), self.instrument.multiplier)
        entry = self.stage.next_id(ahead=2)
        distance = {"trigger_distance": self.at(DISTANCE)}
        level = distance if stop_price is None else {"trigger_price": stop_price}
        guard: dict[str, Any] = {"quantity": quantity, "protects": entry, "reduce_only": True}
        self.request("sell", order_type="stop", role="stop", **guard, **level)
        self.request("sell", order_type="take_profit", role="target", **guard, **distance)
        self.request("buy", quantity=quantity, max_notional=plain(multiply(notional, worth)))
        if exits_early:
            self._request_early_exit(entry)
        self.stage.report()
        return entry

    def move_stop(self, entry: str) -> None:
        """Replace a filled entry's stop by one at the usual distance, and cancel the old one once that is accepted."""
        old, trigger = _protective_orders(self.case(), entry)[0], self.case().fills(entry)[0].price - self.at(DISTANCE)
        terms: dict[str, Any] = {"protects": entry, "replaces": old, "exit_kind": "trailing_stop", "reduce_only": True}
        terms["quantity"] = self.case().requested(entry).quantity
        new = self.order("sell", order_type="stop", role="stop", trigger_price=plain(trigger), **terms)
        if self.until(lambda case: bool(case.replies_by_order[new])) and not self.case().has_ended(new):
            self.cancel(old, reason="the stop has moved")

    def exit_early(self, entry: str) -> None:
        """Cancel an entry and close what it has filled, as a desk does when it changes its mind."""
        self.stage.quote()
        self._request_early_exit(entry)
        self.stage.report()

    def _request_early_exit(self, entry: str) -> None:
        self._request_cancel(entry)
        self.request("sell", reduce_only=True)

    def reach(self, entry: str, direction: int) -> None:
        """Move the market until the stop (down, -1) or the target (up, 1) of an entry must trade, then close.

        Sets `moves` to whether it traded. At a real venue the market does not follow, so nothing trades.
        """
        fills = self.case().fills(entry)
        if fills:
            distance = multiply(self.at(DISTANCE), Decimal(direction))
            self.stage.price = add(fills[0].price, multiply(distance, SHORT_OF))
            self.stage.run_market(QUOTE_EVERY_S)
            self.stage.price = add(fills[0].price, multiply(distance, BEYOND))
            self.moves = self.until(lambda case: any(case.filled(order) for order in _protective_orders(case, entry)))
            self.end_entries()
        self.close()
        self.make_market()

    def request(self, side: str, **fields: Any) -> str:  # noqa: ANN401
        """Send an order, by default a market order, and return its id. The next `report` confirms its delivery."""
        defaults = {
            "quantity": self.quantity,
            "order_type": "market",
            "role": "exit" if fields.get("reduce_only") else "entry",
            "approval": derived_id(self.stage.run, "approval", len(self.stage.sent)),
        }
        return self.stage.send(self._scenario, OrderRequested, side=side, **(defaults | fields))

    def cancel(self, *orders: str, times: int = 1, reason: str = "conformance") -> None:
        """Cancel orders, sending each request `times` over."""
        self.stage.quote()
        for order in orders:
            self._request_cancel(order, reason)
            for _ in range(times - 1):
                self.stage.deliver(self.stage.sent[-1].event)
        self.stage.report()

    def _request_cancel(self, order: str, reason: str = "conformance") -> None:
        self.stage.send(self._scenario, CancelRequested, order=order, reason=reason)

    def close(self) -> None:
        """Close the position, then cancel the orders that protected it, as a desk does."""
        self.order("sell", reduce_only=True, quantity=plain(multiply(self.quantity, LOTS)))
        self.end_entries()
        self.end()

    # Reading

    def case(self) -> Case:
        """Return all orders and answers so far."""
        return Case(Played(self._book, self.stage.sent), self.stage.replies)

    def is_refused(self) -> bool:
        """Return whether the sequencer would refuse a record of the executor. Its state is then unknown."""
        return any(reply.refused for reply in self.stage.replies)

    def until(self, done: Callable[[Case], bool], timeout_s: float = 0.0) -> bool:
        """Run the market until `done`, a timeout or a refused record, and return whether it is done."""
        for _ in range(round((timeout_s or self.settings.wait_s) / QUOTE_EVERY_S)):
            if done(self.case()):
                return True
            if self.is_refused():
                return False
            self.stage.run_market(QUOTE_EVERY_S)
        return done(self.case())

    def until_filled(self, order: str) -> None:
        """Wait for an order's first fill."""
        self.until(lambda case: bool(case.fills(order)))

    def end_entries(self, timeout_s: float = 0.0) -> None:
        """Wait until all orders have ended, except stops and targets."""
        self.until(lambda case: all(case.has_ended(o) or case.requested(o).protects for o in case.orders), timeout_s)

    def end(self) -> None:
        """Cancel stops and targets, wait until all orders have ended, and cancel the rest."""
        self._cancel_open(lambda case, order: bool(case.requested(order).protects), "position closed")
        self.until(_all_ended)
        self._cancel_open(lambda *_: True, LATE)

    def _cancel_open(self, matches: Callable[[Case, str], bool], reason: str) -> None:
        case = self.case()
        open_orders = [o for o in case.orders if o not in case.cancels and not case.has_ended(o) and matches(case, o)]
        if open_orders:
            self.cancel(*open_orders, reason=reason)
            self.until(_all_ended)


def _all_ended(case: Case) -> bool:
    return all(map(case.has_ended, case.orders))


def _protective_orders(case: Case, entry: str) -> list[str]:
    """Return an entry's stop and target."""
    return [order for order in case.orders if case.requested(order).protects == entry]


def smallest_quantity(instrument: Instrument, price: Decimal) -> Decimal:
    """Return a quantity that meets the minimum notional, even for an order that rests far from the price."""
    lots = multiply(instrument.lot_size, LOTS)
    worth = multiply(multiply(multiply(price, FAR), lots), instrument.multiplier)
    times = divide(instrument.min_notional, worth).to_integral_value("ROUND_CEILING")
    return plain(multiply(lots, max(times, ONE)))
