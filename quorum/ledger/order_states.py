"""The life of an order: its states and the transitions between them."""

from typing import Literal

from quorum.schemas.base import Event
from quorum.schemas.events.execution import (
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
}
"""(status, event) to the next status. An order becomes `filled` when nothing is left to fill. A venue may send an
acceptance after a fill. Any other pair is an error of the executor."""
DONE: tuple[Status, ...] = ("filled", "canceled", "rejected", "expired")
PROTECTIVE: tuple[OrderRole, ...] = ("stop", "take_profit")
"""Roles of resting orders. Orders in the other roles are meant to change the position now."""
TRIGGERED_LOT_TOO_SMALL = "too small to trade alone"
"""An executor cancels a triggered stop or take-profit with this reason to have the whole position closed in one
order."""
NOT_RESTING = "the stop that it replaces has triggered or ended"
SIGN: dict[Side, int] = {"buy": 1, "sell": -1}
