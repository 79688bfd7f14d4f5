"""The candidate calls to the venue. The executor lists them anew at each step, and makes only the most urgent one."""

from decimal import Decimal
from enum import IntEnum, auto
from typing import NamedTuple

from quorum.agents.executor.messages import Command, instrument_of
from quorum.agents.executor.state import Amendment, Placed, RequestedOrder
from quorum.schemas.events.execution import OrderType, TimeInForce


class Rank(IntEnum):
    """The priority of a call to the venue, from the most urgent (a cancel) to the least (a retry)."""

    CANCEL = auto()
    PROTECT = auto()
    RECHECK = auto()
    CLARIFY = auto()
    ENTER = auto()
    POLL = auto()
    RETRY = auto()


class PlannedOrder(NamedTuple):
    """The terms of an order that the executor plans to send, before it is logged and gets a client order id."""

    order: RequestedOrder
    order_type: OrderType
    quantity: Decimal
    limit_price: Decimal | None = None
    trigger_price: Decimal | None = None
    time_in_force: TimeInForce = "gtc"
    stop: RequestedOrder | None = None
    stop_price: Decimal | None = None


class VenueCall(NamedTuple):
    """A possible next call to the venue: place orders, cancel an order, or query.

    At equal priority, the earliest due wins.
    """

    rank: Rank
    what: list[PlannedOrder] | Placed | Command
    due: int = 0
    instead: Amendment | None = None
    """What would make the cancel of a stop unnecessary."""

    @property
    def instrument(self) -> str:
        """The id of the instrument that the call concerns; empty if it concerns the whole account."""
        if isinstance(self.what, list):
            return self.what[0].order.request.instrument
        if isinstance(self.what, Placed):
            return self.what.placement.instrument
        return instrument_of(self.what)
