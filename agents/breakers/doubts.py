"""Remembers why the book may not know its position, so that a kill never reports "all closed" over an unbooked fill.

A doubt lasts until its fill is booked after all, or until an operator resumes the book.
"""

from decimal import Decimal

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.state.breakers import PositionDoubt
from quorum.ledger.order_states import SIGN
from quorum.schemas.codec import checksum_of
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.placements import DifferenceFound

MAX_DOUBTS = 100
"""Any more are kept as one doubt about the whole book, so that a broken executor cannot fill the snapshot."""


def halt_for_unbooked(desk: Desk, event: Booking, problem: str) -> None:
    """Halt the book because a fill or a payment is kept out of its accounts."""
    board.halt(desk, event.key, f"{event.id} was not booked, because {problem}")
    if not isinstance(event, FundingPaid):
        _remember(desk, f"{event.id}/{checksum_of(event)}", PositionDoubt(event.key, _change_of(event)))


def record_difference(desk: Desk, event: DifferenceFound) -> None:
    """Remember a difference from the venue if it concerns a position, and not only an order or the cash."""
    if event.halts and event.about in ("position", "trades", "forgery"):
        _remember(desk, event.id, PositionDoubt(event.key, event.unbooked, event.cause))


def settle(desk: Desk, event: Booking) -> None:
    """Drop the doubts about a refused fill that its executor has corrected and sent again."""
    if isinstance(event, FundingPaid):
        return
    doubts = desk.breakers.position_doubts
    for name, doubt in list(doubts.items()):
        if doubt.fill_id == event.id and doubt.quantity in (None, _change_of(event)):
            del doubts[name]


def _remember(desk: Desk, name: str, doubt: PositionDoubt) -> None:
    """Keep a doubt under a name that follows from its content, so that a fill which is sent again counts once."""
    doubts = desk.breakers.position_doubts
    if name in doubts or len(doubts) < MAX_DOUBTS:
        doubts[name] = doubt
    else:
        doubts[""] = PositionDoubt(desk.book.name)


def _change_of(event: OrderFilled | PositionAdjusted) -> Decimal:
    return SIGN[event.side] * event.quantity if isinstance(event, OrderFilled) else event.quantity
