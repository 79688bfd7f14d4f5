"""The candidate calls to the venue. The executor lists them anew at each step, and makes only the most urgent one."""

from decimal import Decimal
from enum import IntEnum, auto
from typing import NamedTuple

from quorum.agents.executor.messages import Command, instrument_of
from quorum.agents.executor.orders import Amendment, RequestedOrder, TrackedPlacement
from quorum.schemas.events.execution import OrderType, TimeInForce


class Priority(IntEnum):
    """The priority of a call to the venue, from the most urgent to the least."""

    CANCEL = auto()
    PROTECT = auto()
    """It places a stop, or closes a position."""
    RECHECK = auto()
    """It reads the trading filters after a rejection or a failure."""
    CLARIFY = auto()
    """It resolves a doubt about an order or the position."""
    ENTER = auto()
    POLL = auto()
    RETRY = auto()
    """It has failed several times in a row."""


class PlannedOrder(NamedTuple):
    """An order that the executor plans to send, before it is logged and gets a client order id."""

    order: RequestedOrder
    order_type: OrderType
    quantity: Decimal
    limit_price: Decimal | None = None
    trigger_price: Decimal | None = None
    time_in_force: TimeInForce = "gtc"
    attached_stop: RequestedOrder | None = None
    attached_stop_price: Decimal | None = None


class VenueCall(NamedTuple):
    """A possible next call to the venue. At equal priority, the lowest `due_at` wins."""

    priority: Priority
    payload: list[PlannedOrder] | TrackedPlacement | Command
    """This is a list of orders to place, a placement to cancel, or a finished command."""
    due_at: int = 0
    """The call is not made earlier. An entry gives its arrival number, which is long past, so that the oldest wins."""
    amendment: Amendment | None = None
    """Where the venue allows it, this amendment is sent instead of the cancel of a stop."""

    @property
    def instrument(self) -> str:
        """The id of the instrument that the call concerns; empty if it concerns the whole account."""
        if isinstance(self.payload, list):  # of orders to place
            return self.payload[0].order.request.instrument
        if isinstance(self.payload, TrackedPlacement):  # to cancel
            return self.payload.params.instrument
        return instrument_of(self.payload)
