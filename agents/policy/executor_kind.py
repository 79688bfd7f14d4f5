"""Tells from a book's journal whether its orders go to the simulated exchange."""

from quorum.schemas.base import Event, derived_id
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.execution import OrderAccepted


def shows_own_executor(record: Event) -> bool:
    """Return whether a record shows that the simulated exchange is not the book's executor.

    Either the book's first settings say so, or an order was accepted under an id that the exchange would not give.
    """
    if type(record) is OrderAccepted:
        return record.id != derived_id(record.order, "exchange", 0)
    return type(record) is BookChangeRequested and record.own_executor and record.seq == 1
