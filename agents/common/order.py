"""The life of an order: its states, the transitions between them, and the triggers of stops and targets."""

from __future__ import annotations

from decimal import Decimal
from typing import Literal

import msgspec

from quorum.agents.common.money import ZERO, add, distance_of, distance_on_tick, level_on_tick, plain, subtract
from quorum.schemas.base import Event
from quorum.schemas.events.execution import (
    PARTIAL_EXITS,
    ExitKind,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRole,
    Side,
)

Status = Literal["requested", "accepted", "partly_filled", "filled", "canceled", "rejected", "expired"]

TRANSITIONS: dict[tuple[Status, type[Event]], Status] = {
    ("requested", OrderAccepted): "accepted",
    ("requested", OrderRejected): "rejected",
    ("requested", OrderFilled): "partly_filled",
    ("requested", OrderCanceled): "canceled",
    ("requested", OrderExpired): "expired",
    ("accepted", OrderFilled): "partly_filled",
    ("accepted", OrderCanceled): "canceled",
    ("accepted", OrderRejected): "rejected",
    ("accepted", OrderExpired): "expired",
    ("partly_filled", OrderAccepted): "partly_filled",
    ("partly_filled", OrderFilled): "partly_filled",
    ("partly_filled", OrderCanceled): "canceled",
    ("partly_filled", OrderExpired): "expired",
    ("filled", OrderAccepted): "filled",
    ("canceled", OrderFilled): "canceled",
}
"""(status, event) to the next status. An order becomes `filled` when nothing is left to fill. A venue may send an
acceptance after a fill, or a fill that crossed a cancel. Any other pair is an error of the executor."""
DONE: tuple[Status, ...] = ("filled", "canceled", "rejected", "expired")
PROTECTIVE: tuple[OrderRole, ...] = ("stop", "target")
"""Roles of resting orders. Orders in the other roles are meant to change the position now."""
TOO_SMALL_ALONE = "too small to trade alone"
"""An executor cancels a triggered stop or target with this reason to have the whole position closed in one order."""
NOT_RESTING = "the stop that it replaces has triggered or ended"
MAX_ATTEMPTS = 3
"""Maximum number of requests for an exit, a stop or a target that the venue ends while the position is still open."""
SIGN: dict[Side, int] = {"buy": 1, "sell": -1}
OTHER: dict[Side, Side] = {"buy": "sell", "sell": "buy"}


class Levels(msgspec.Struct, frozen=True, gc=False):
    """Trigger of a stop or target: a price, or a distance from the entry's first fill."""

    price: Decimal | None
    distance: Decimal | None
    kind: ExitKind | None = None
    percent: Decimal | None = None
    """Set if the distance is a share of the first fill's price, until that is known."""

    def on_tick(self, tick: Decimal | None, side: int) -> Levels:
        """Return the levels rounded to another tick size. The market is below the price (side 1) or above it (-1)."""
        return Levels(
            level_on_tick(self.price, tick, side), distance_on_tick(self.distance, tick), self.kind, self.percent
        )

    def from_fill(self, price: Decimal, tick: Decimal | None) -> Levels:
        """Return the levels of an entry whose first fill has this price."""
        return Levels(None, plain(distance_of(price, self.percent, tick))) if self.percent else self


class Order(msgspec.Struct, kw_only=True, gc=False):
    """An order and its progress."""

    index: int
    role: OrderRole
    side: Side
    quantity: Decimal
    approval: str
    status: Status = "requested"
    filled: Decimal = ZERO
    canceling: bool = False
    protects: str = ""
    """Id of the entry that a stop or a target belongs to."""
    protection: dict[OrderRole, Levels] = {}
    """Stop and target of an entry."""
    attempts: dict[OrderRole, int] = {}
    """Number of requests by role."""
    closed: Decimal = ZERO
    """Quantity that an entry's stop and target have closed."""
    part_of: Decimal = ZERO
    """For an add, or the child of a schedule: the approved quantity of the whole position."""
    post_only: bool = False
    exit_kind: ExitKind | None = None
    first_price: Decimal = ZERO
    """Price of an entry's first fill."""
    moves_to: Decimal | None = None
    """Trigger of a moved stop or target. It becomes the entry's `protection` once the order is accepted."""
    replaces: str = ""
    is_replaced: bool = False
    adds: bool = False
    """Whether an entry was approved as an add to an open position."""
    price: Decimal | None = None
    """The trigger or the limit that a rule's or a person's entry or exit waits for."""
    has_trigger: bool = False
    """Whether that is a trigger."""
    coin_fees: Decimal = ZERO
    """Quantity that the venue has kept of its fills."""
    is_emptied: bool = False
    """Whether reductions have taken all that an entry has filled, so that it needs no stop any more."""

    def expected_price(self, market: Decimal) -> Decimal:
        """Return the price that it waits for, or the market's if that has passed it."""
        return (max if self.has_trigger == (self.side == "buy") else min)(self.price or market, market)

    @property
    def closes_all(self) -> bool:
        """Whether it is an exit from the whole position."""
        return self.role == "exit" and self.exit_kind not in PARTIAL_EXITS

    def trigger_of(self, role: OrderRole) -> Decimal | None:
        """Return the price of a filled entry's stop or target, or None if it has none."""
        levels = self.protection.get(role, Levels(None, None))
        if levels.distance is None:
            return levels.price
        return (add if (role == "target") == (self.side == "buy") else subtract)(self.first_price, levels.distance)

    @property
    def left(self) -> Decimal:
        """Quantity that may still fill."""
        return subtract(self.quantity, self.filled)

    def has_lost(self, role: OrderRole) -> bool:
        """Return whether an entry's stop or target was given up because the venue did not keep it."""
        return self.attempts.get(role, 0) > MAX_ATTEMPTS
