"""The desk's record of its orders, and of the part of a position that each entry has opened.

A side is 1 (buy) or -1 (sell). Quantities have no sign. Times are in ns.
"""

from decimal import Decimal
from typing import Literal

from msgspec import Struct, field

from quorum.agents.state.goals import PriceLevel
from quorum.ledger.money import ZERO
from quorum.schemas.events.execution import OrderRole, Trail


class OrderParams(Struct, frozen=True, gc=False):
    """The role, side and prices of an entry or exit order, but not its quantity. Equal terms are interchangeable."""

    role: OrderRole
    side: int
    limit: Decimal | None = None
    trigger: Decimal | None = None
    stop: PriceLevel | None = None
    """A resting entry is placed again if its stop or its take-profit changes. One at the market is not."""
    take_profit: PriceLevel | None = None

    def is_entry(self, side: int, limit: Decimal | None, trigger: Decimal | None) -> bool:
        """Return whether this is an entry with this side, limit and trigger, ignoring its stop and take-profit."""
        return (self.role, self.side, self.limit, self.trigger) == ("entry", side, limit, trigger)


class Order(Struct, gc=False):
    """The desk's record of an order that it has requested. It counts as open until the executor reports its end."""

    id: str
    params: OrderParams = field(name="terms")
    open: Decimal
    seq: int
    """The journal record that has led to it."""
    placed_at: int
    protects: str = ""
    """For a stop or a take-profit: the id of its entry."""
    level: PriceLevel | None = None
    expires_at: int = 0
    is_accepted: bool = False
    is_canceling: bool = False
    has_filled: bool = False
    market_price: float = 0.0
    """For an entry or an exit: the last price when it was sent."""
    is_post_only: bool = False
    held_until: int = 0
    """For an order in an auction: its `place_from`."""
    trails: tuple[Trail, ...] = ()
    progressed_at: int = 0
    """When the user's own executor has last accepted it or filled a part of it; 0 with any other executor."""
    has_stalled: bool = False
    """Whether it is being canceled because it did not finish closing the position."""

    @property
    def is_relied_on(self) -> bool:
        """Whether a stop or a take-profit still stands for its lot. A stalled one does until its cancel is answered."""
        return self.has_stalled or not self.is_canceling

    def expected_price(self) -> float:
        """Return the price at which the order should fill: its trigger, or its limit, or the last price when sent.

        Return 0 for a stop or a take-profit that is still only a distance from a future fill.
        """
        own = self.level.price if self.level else self.params.trigger or self.params.limit
        return float(own) if own else self.market_price


class Lot(Struct, gc=False):
    """The part of a position that belongs to one entry order, with its own stop and take-profit."""

    side: int
    ordered: Decimal
    size: float
    """What `ordered` is in the unit of the targets."""
    approval: str
    stop: PriceLevel | None
    """As it was approved. From the first fill on, it is a price that follows the trade. So is `take_profit`."""
    take_profit: PriceLevel | None
    held: Decimal = ZERO
    trails: tuple[Trail, ...] = ()
    """How its stop follows ticks."""


Refused = Literal[OrderRole, "move"]
"""`move`: a stop or a take-profit that was to replace one which still works."""


class Backoff(Struct, frozen=True):
    """How many orders of one kind the venue has rejected or canceled in a row, and when the next may be sent."""

    count: int
    seq: int
    """The journal record of the last refusal."""
    until: int


class Orders(Struct):
    """An instrument's open and recently ended orders, and the part of its position from each entry (its lots)."""

    working: dict[str, Order] = {}
    """Entries and exits."""
    protective: dict[str, Order] = {}
    """Stops and take-profits."""
    lots: dict[str, Lot] = {}
    ended: dict[str, tuple[Order, Lot | None]] = {}
    """The latest orders that have ended unfilled, in case a fill is reported after that."""
    backoffs: dict[Refused, Backoff] = {}
    stalls: int = 0
    """Number of closing orders that have stalled since the last fill."""

    def find(self, id: str) -> Order | None:
        """Return the order with this id if it is working or has just ended."""
        if id in self.ended:
            order, _ = self.ended[id]
            return order
        return self.working.get(id) or self.protective.get(id)

    def has_sibling(self, ended: Order) -> bool:
        """Return whether another stop or take-profit still protects the same entry as the one that has ended."""
        return any(
            x.protects == ended.protects and x.params.role == ended.params.role for x in self.protective.values()
        )
