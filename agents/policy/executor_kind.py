"""Detects from a book's journal that its orders go to the user's own executor, and not to the simulated exchange."""

from quorum.schemas.base import Event, derived_id
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.execution import OrderAccepted


def shows_real_executor(record: Event) -> bool:
    """Return whether a journal record shows that the simulated exchange is not the book's executor."""
    # The simulated exchange derives the id of an acceptance from that of its order.
    if type(record) is OrderAccepted:
        return record.id != derived_id(record.order, "exchange", 0)

    # The book's first settings, which are its first record, may say so outright.
    return type(record) is BookChangeRequested and record.own_executor and record.seq == 1
