"""A book's positions at the simulated venue, and how much of an order they allow.

`replay.exchange.matching` decides when an order trades and at which price. Positions follow the venue's own fills,
which the book learns about later.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from decimal import Decimal

import msgspec
from msgspec.structs import replace

from quorum.agents.common.money import ZERO, add, divide, floor_to_step, multiply, plain, subtract
from quorum.agents.common.order import NOT_RESTING
from quorum.agents.common.snapshot import Moves
from quorum.replay.exchange.matching import Seen, Working, empty_seen
from quorum.schemas.book.book import Instrument
from quorum.schemas.errors import BookError
from quorum.schemas.events.execution import PASSED, OrderRequested

NOTHING_TO_CLOSE = "no position left to close"
AT_LIMIT = "the position would be worth more than max_notional"


class Opened(msgspec.Struct, frozen=True):
    """The last entry order that filled in an instrument, and the price of its first fill."""

    order: str = ""
    price: Decimal = ZERO


class Carried(msgspec.Struct):
    """What `clearing` remembers of a position. Times are in ns."""

    cost: Decimal = ZERO
    fills: list[tuple[int, Decimal]] = []
    """Time and signed quantity of the latest fills."""
    last_fill: str = ""
    known_at: int = 0
    """When the book learns of the last fill."""
    entered_at: int = 0
    """When an order last took liquidity to add to the position."""
    funded_at: int = 0


class ExchangeState(msgspec.Struct, kw_only=True):
    """The exchange's complete state. Lists and arrays are indexed by instrument, in the book's order."""

    instruments: tuple[str, ...]
    positions: list[Decimal]
    """Signed quantities, from the exchange's own fills."""
    orders: dict[str, Working]
    """Orders that are working or on their way to the venue, by id, in order of arrival."""
    known: dict[str, None]
    """Ids of the orders that were accepted or refused, oldest first."""
    seen: Seen
    opened: list[Opened]
    carried: dict[str, Carried] = {}
    spent: Decimal = ZERO
    """Cash paid for positions, fees and funding so far."""

    def draft(self, index: int) -> ExchangeState:
        """Return a copy in which the orders of one instrument can trade without changing this state."""
        name = self.instruments[index]
        return replace(
            self,
            positions=self.positions[:],
            orders={key: replace(order) for key, order in self.orders.items() if order.index == index},
            opened=self.opened[:],
            carried=self.carried | {name: replace(self.carried[name])},
        )

    def moved_to(self, instruments: Iterable[str]) -> ExchangeState:
        """Return the state for a book with these instruments. Raises BookError if a position or order would be lost."""
        fresh = empty_state(instruments)
        held = {name for name, quantity in zip(self.instruments, self.positions, strict=True) if quantity}
        held.update(order.request.instrument for order in self.orders.values())
        lost = sorted(held.difference(fresh.instruments))
        if lost:
            raise BookError(
                f"the simulated exchange has positions or orders in {', '.join(lost)}, which the book does not trade: "
                "add them to `instruments` again with `closing: true` until they are closed"
            )
        moves = Moves(self.instruments, fresh.instruments)
        return ExchangeState(
            instruments=fresh.instruments,
            positions=moves.items(self.positions, fresh.positions),
            orders=moves.indexed(self.orders),
            known=self.known,
            carried=self.carried,
            spent=self.spent,
            seen=Seen(*map(moves.rows, self.seen, fresh.seen)),
            opened=moves.items(self.opened, fresh.opened),
        )


def empty_state(instruments: Iterable[str]) -> ExchangeState:
    """Return the state of a venue without positions and orders."""
    names = tuple(instruments)
    count = len(names)
    return ExchangeState(
        instruments=names,
        positions=[ZERO] * count,
        orders={},
        known={},
        seen=empty_seen(count),
        opened=[Opened()] * count,
    )


class Holdings:
    """Positions, and the entries that opened them. Lists are indexed by instrument, in the book's order."""

    def __init__(
        self,
        instruments: Sequence[Instrument],
        positions: list[Decimal],
        opened: list[Opened],
        working: list[list[Working]],
    ) -> None:
        """Share the exchange's lists. `positions` and `opened` are changed here, `working` by the exchange."""
        self._instruments = instruments
        self._positions = positions
        self._opened = opened
        self._working = working

    def _room(self, index: int, order: OrderRequested) -> Decimal:
        """Return the position that an order could close; negative if the order would add to it."""
        position = self._positions[index]
        return position if order.side == "sell" else position.copy_negate()

    def refusal(self, order: OrderRequested, index: int) -> str:
        """Return why the positions forbid an order, or an empty string if they allow it."""
        room = self._room(index, order)
        if self.awaits_entry(order, index):
            return ""
        if order.replaces and all(old.request.id != order.replaces or old.triggered for old in self._working[index]):
            return NOT_RESTING
        if order.reduce_only:
            may_open = any(not other.reducing and other.request.side != order.side for other in self._working[index])
            return "" if may_open or room > ZERO else "no position to reduce"
        if order.side == "sell" and not self._instruments[index].shortable and order.quantity > room:
            return f"not shortable: sells {order.quantity}, holds {max(room, ZERO)}"
        return ""

    def awaits_entry(self, order: OrderRequested, index: int) -> bool:
        """Return whether an order protects an entry that has not filled yet, and may not even have arrived."""
        return bool(order.protects) and not order.exit_kind and self._opened[index].order != order.protects

    def is_protectable(self, order: OrderRequested, index: int) -> bool:
        """Return whether the entry that an order protects has filled, or is at the venue and may still fill."""
        return not self.awaits_entry(order, index) or any(
            entry.request.id == order.protects
            and entry.request.role == "entry"
            and entry.open == entry.request.quantity
            for entry in self._working[index]
        )

    def level(self, order: OrderRequested, index: int) -> Decimal:
        """Return the price that an order waits for; 0 for a market order, or if its entry has not filled yet.

        With a large `trigger_distance` the price may be zero or negative. Such an order never triggers.
        """
        if order.trigger_distance is None:
            return (order.limit_price if order.order_type == "limit" else order.trigger_price) or ZERO
        opened = self._opened[index]
        if opened.order != order.protects:
            return ZERO
        return (add if _triggers_above(order) else subtract)(opened.price, order.trigger_distance)

    def allowed(self, order: Working, price: Decimal, across: float) -> tuple[Decimal, str]:
        """Return how much of an order may trade at `price`, and why the rest, if any, is canceled.

        `across` is the price for the opposite side of the market at that time.
        """
        request, instrument = order.request, self._instruments[order.index]
        if order.reducing:
            return min(max(plain(self._room(order.index, request)), ZERO), order.open), NOTHING_TO_CLOSE
        if self._would_lose(order, price, across):
            return ZERO, PASSED
        if request.max_notional is None:
            return order.open, ""
        most = divide(request.max_notional, multiply(price, instrument.multiplier))
        held = max(subtract(request.quantity, order.open), self._room(order.index, request).copy_negate())
        left = subtract(floor_to_step(most, instrument.lot_size), held)
        return min(max(plain(left), ZERO), order.open), AT_LIMIT

    def _would_lose(self, entry: Working, price: Decimal, across: float) -> bool:
        """Return whether an entry would be stopped out at once, or trade at or beyond its own target."""
        for order in self._working[entry.index]:
            if order.request.protects == entry.request.id and order.level:
                seen = across if order.request.order_type == "stop" else float(price)
                if seen >= order.level if _triggers_above(order.request) else seen <= order.level:
                    return True
        return False

    def fill(self, order: Working, quantity: Decimal, price: Decimal, at: int) -> None:
        """Apply a fill to the positions. The first fill of an entry activates the orders that protect it."""
        request, index = order.request, order.index
        signed = quantity if request.side == "buy" else quantity.copy_negate()
        self._positions[index] = add(self._positions[index], signed)
        if request.role == "entry" and order.open == request.quantity:
            self._opened[index] = Opened(request.id, plain(price))
            for other in self._working[index]:
                if other.is_dormant and other.request.protects == request.id:
                    other.is_dormant, other.active_at = False, max(other.active_at, at)
                    other.level = float(self.level(other.request, index))
        order.open = plain(subtract(order.open, quantity))


def _triggers_above(order: OrderRequested) -> bool:
    """Return whether an order triggers when the price rises to its level."""
    return (order.order_type == "stop") == (order.side == "buy")
