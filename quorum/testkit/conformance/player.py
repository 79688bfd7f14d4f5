"""Sends the orders of a scenario to an executor, and waits for the answers.

Orders that do not end by themselves are canceled, so that nothing is left at a venue.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from decimal import Decimal
from typing import Any

import msgspec

from quorum.ledger.money import CENT, ONE, ZERO, floor_to_step, plain
from quorum.schemas.base import derived_id
from quorum.schemas.events.execution import CancelRequested, OrderRequested, OrderRole, role_name
from quorum.testkit.conformance.stage import QUOTE_EVERY_S, ConformanceStage
from quorum.testkit.conformance.transcript import OVERDUE, ObservedOrder

LOTS = 10
FAR = Decimal("0.5")
AWAY = Decimal("1.02")
"""Price of an order that rests, and of one that trades at once, as shares of the market price."""
DISTANCE = Decimal("0.05")
"""Distance of a stop and a target from their entry, as a share of the price."""
SHORT_OF = Decimal("0.6")
BEYOND = Decimal("1.2")
"""Shares of that distance: at the first, nothing may trade; at the second, something must."""
QUOTED = 5
THIN = 1
"""Quoted size, in order quantities. The paper executor takes a tenth of a quote, so it fills in two parts or in ten."""


class ConformanceSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of a conformance run."""

    price: Decimal
    """Price near the market's. Irrelevant on paper."""
    quantity: Decimal = ZERO
    """Quantity per order. 0 means ten lots, or more if an order far from the price would miss the minimum notional."""
    wait_s: float = 20.0
    """Maximum wait for an answer."""
    start_s: float = 60.0
    """Maximum wait for the first answer, and for answers after a restart."""
    burst: int = 20
    """Number of orders sent at once."""


class Player:
    """Sends test orders in a book's first instrument to an executor, and waits for its reports."""

    def __init__(
        self, stage: ConformanceStage, settings: ConformanceSettings, on_scenario: Callable[[str], None]
    ) -> None:
        """`on_scenario` is called with the name of each scenario."""
        self.stage = stage
        self.settings = settings
        self.seen = stage.seen
        self._on_scenario = on_scenario
        self.instrument = self.seen.book.instruments[0]
        lots = LOTS * self.instrument.lot_size
        times = self.instrument.min_notional / (lots * FAR * settings.price * self.instrument.multiplier)
        self.quantity = settings.quantity or plain(lots * max(times.to_integral_value("ROUND_CEILING"), ONE))
        self.follows_quotes = False
        """Whether the executor trades at the stage's prices, so that orders can be triggered."""
        self._scenario = ""
        self._is_batching = False
        self.make_market()

    def begin(self, scenario: str) -> None:
        """Begin a test scenario: the orders sent from now on are recorded under its name."""
        self._scenario = scenario
        self._on_scenario(scenario)

    def make_market(self, share: Decimal = ONE, size: int = QUOTED) -> None:
        """Set the test market's price to `share` times the base price, and its quoted size to `size` test orders."""
        self.stage.price = self.at(share)
        self.stage.size = size * self.quantity

    def at(self, share: Decimal) -> Decimal:
        """Return `share` times the test's base price, rounded down to the tick size."""
        return plain(floor_to_step(share * self.settings.price, self.instrument.tick_size or CENT))

    # Sending

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Send the block's orders and cancels together: publish one quote before them, and one progress report after.

        That is how a desk sends the requests that one journal record causes.
        """
        if self._is_batching:
            yield
            return
        self._is_batching = True
        self.stage.quote()
        yield
        self.stage.report()
        self._is_batching = False

    def order(self, side: str, times: int = 1, **fields: Any) -> ObservedOrder:  # noqa: ANN401 - the order's own fields
        """Send an order, by default at the market, and return it. `times` above 1 sends duplicates with the same id."""
        defaults = {
            "quantity": self.quantity,
            "order_type": "market",
            "role": "exit" if fields.get("reduce_only") else "entry",
            "approval": derived_id(self.stage.run, "approval", len(self.seen.sent)),
        }
        with self.batch():
            self.stage.send(self._scenario, OrderRequested, times, side=side, **(defaults | fields))
        return self.seen.orders[-1]

    def limit(self, share: Decimal, **fields: Any) -> ObservedOrder:  # noqa: ANN401
        """Send a limit order to buy at a share of the price."""
        return self.order("buy", order_type="limit", limit_price=self.at(share), **fields)

    def exit(self, order_type: str = "market", **fields: Any) -> ObservedOrder:  # noqa: ANN401
        """Send a reduce-only order to sell."""
        role = {"market": "exit", "limit": "exit", "stop": "stop", "take_profit": "take_profit"}[order_type]
        return self.order("sell", order_type=order_type, role=role, reduce_only=True, **fields)

    def enter(
        self,
        worth: Decimal = Decimal(2),
        times: int = 1,
        stop_price: Decimal | None = None,
        **fields: Any,  # noqa: ANN401
    ) -> ObservedOrder:
        """Send a buy order together with its stop and take-profit, and return the buy order.

        The stop is at `stop_price`, or else at a fixed distance; the take-profit is given in percent. The order's
        `max_notional` is `worth` times its value at the base price. `times` multiplies its quantity.
        """
        quantity = times * self.quantity
        distance = self.at(DISTANCE)
        notional = plain(worth * quantity * self.settings.price * self.instrument.multiplier)
        guard = {"quantity": quantity, "protects": self.stage.next_id(ahead=2)}
        with self.batch():
            self.exit("stop", trigger_price=stop_price, trigger_distance=None if stop_price else distance, **guard)
            self.exit("take_profit", trigger_pct=plain(100 * DISTANCE), **guard)
            return self.order("buy", quantity=quantity, max_notional=notional, **fields)

    def cancel(self, *orders: ObservedOrder | str, times: int = 1, reason: str = "conformance") -> None:
        """Cancel orders or ids, sending each request `times` over."""
        with self.batch():
            for id in (each if isinstance(each, str) else each.request.id for each in orders):
                self.stage.send(self._scenario, CancelRequested, times, order=id, reason=reason)

    def move(self, entry: ObservedOrder, role: OrderRole, price: Decimal) -> None:
        """Move an entry's stop or take-profit, as `role` says, to `price`.

        The new order is sent first, and the old one is canceled once the new one is accepted.
        """
        old = [each.request for each in self.seen.orders if each.entry is entry and each.request.role == role][-1]
        terms = {"quantity": old.quantity, "protects": old.protects, "replaces": old.id, "exit_kind": f"rule_{role}"}
        new = self.exit(old.order_type, trigger_price=plain(price), **terms)
        if self.until(lambda: new.steps) and not new.has_ended:
            self.cancel(old.id, reason=f"the {role_name(role)} has moved")

    def reach(self, entry: ObservedOrder, direction: int) -> None:
        """Move the test price past an entry's stop (`direction` -1) or take-profit (1), then close the position.

        Sets `follows_quotes` to whether that order traded. A real venue ignores the test's quotes, so it does not.
        """
        if entry.first_price is not None:
            self.stage.price = entry.first_price + direction * SHORT_OF * self.at(DISTANCE)
            self.stage.run_market(QUOTE_EVERY_S)
            self.stage.price = entry.first_price + direction * BEYOND * self.at(DISTANCE)
            self.follows_quotes = self.until(lambda: any(o.filled for o in self.seen.orders if o.entry is entry))
            self.end_entries()
        self.close()
        self.make_market()

    def close(self) -> None:
        """Close the position, then cancel the orders that protected it, as a desk does."""
        self.exit(quantity=plain(LOTS * self.quantity))
        self.end_entries()
        self.end()

    # Waiting

    def until(self, done: Callable[[], object], timeout_s: float = 0.0) -> bool:
        """Publish quotes and collect the executor's reports until `done()` is true, and return whether it is.

        Give up after `timeout_s` (0 means `settings.wait_s`), or at an unreadable report.
        """
        for _ in range(round((timeout_s or self.settings.wait_s) / QUOTE_EVERY_S)):
            if done() or self.seen.unreadable:
                break
            self.stage.run_market(QUOTE_EVERY_S)
        return bool(done())

    def end_entries(self, timeout_s: float = 0.0) -> None:
        """Wait until all orders have ended, except stops and take-profits, or until the timeout."""
        self.until(lambda: all(each.has_ended or each.entry for each in self.seen.orders), timeout_s)

    def end(self) -> None:
        """Cancel stops and take-profits, wait for all orders to end, and cancel any that are still open then."""
        self._cancel_open((each for each in self.seen.orders if each.entry), "position closed")
        self.until(self._have_all_ended)
        self._cancel_open(self.seen.orders, OVERDUE)

    def _cancel_open(self, orders: Iterable[ObservedOrder], reason: str) -> None:
        if still_open := [each for each in orders if not (each.cancel or each.has_ended)]:
            self.cancel(*still_open, reason=reason)
            self.until(self._have_all_ended)

    def _have_all_ended(self) -> bool:
        return all(each.has_ended for each in self.seen.orders)
