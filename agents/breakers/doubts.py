"""Remembers why the book may not know its position, so that a kill never reports "all closed" over an unbooked fill.

Such a reason is a *doubt*. It lasts until its fill is booked after all, or until an operator resumes the book.
"""

from decimal import Decimal

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.state.breakers import Breakers, PositionDoubt
from quorum.ledger.order_states import SIGN
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.book import Book
from quorum.schemas.codec import checksum_of
from quorum.schemas.events.execution import Booking, FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.placements import DifferenceFound

MAX_DOUBTS = 100
"""Any more are kept as one doubt about the whole book, so that a broken executor cannot fill the snapshot."""


def halt_for_unbooked(desk: Desk, booking: Booking, problem: Problem) -> None:
    """Halt the book because a fill or a payment is kept out of its accounts, and doubt its position."""
    board.halt(desk, booking.key, Problem("not_booked", booking=booking.id, why_not=problem))
    if isinstance(booking, FundingPaid):  # it changes only the cash
        return

    # The id follows from the content, so that a fill which is sent again counts once.
    doubt_id = f"{booking.id}/{checksum_of(booking)}"
    _add_doubt(desk.book, desk.breakers, doubt_id, PositionDoubt(booking.key, _position_change(booking)))


def record_position_mismatch(book: Book, breakers: Breakers, difference: DifferenceFound) -> None:
    """Store a mismatch between the book's records and the venue's as a reason to doubt the book's position.

    A kill does not report "all closed" while there is such a doubt. A mismatch is not stored if it is too harmless to
    halt the book, or if it concerns only an order or the cash.
    """
    # A "forgery" is a record in the executor's name that it has not written, and may have been booked as a fill.
    may_change_position = difference.about in ("position", "trades", "forgery")
    if difference.halts and may_change_position:
        # If the mismatch is a refused fill, `cause` is its id and `unbooked` its signed quantity.
        doubt = PositionDoubt(difference.key, quantity=difference.unbooked, fill_id=difference.cause)
        _add_doubt(book, breakers, difference.id, doubt)


def resolve(doubts: dict[str, PositionDoubt], booking: Booking) -> None:
    """Remove the doubts about a refused fill, now that its executor has corrected it and sent it again."""
    if isinstance(booking, FundingPaid):
        return
    for doubt_id, doubt in list(doubts.items()):
        # If the missing quantity is known, only a correction of exactly that quantity accounts for it.
        if doubt.fill_id == booking.id and doubt.quantity in (None, _position_change(booking)):
            del doubts[doubt_id]


def _add_doubt(book: Book, breakers: Breakers, doubt_id: str, doubt: PositionDoubt) -> None:
    """Store a reason why the book's position may be wrong. Beyond `MAX_DOUBTS`, doubt the whole book instead."""
    doubts = breakers.position_doubts
    if doubt_id in doubts or len(doubts) < MAX_DOUBTS:
        doubts[doubt_id] = doubt
    else:
        doubts[""] = PositionDoubt(book.name)


def _position_change(booking: OrderFilled | PositionAdjusted) -> Decimal:
    """Return the signed quantity by which a fill or an adjustment changes the position."""
    return SIGN[booking.side] * booking.quantity if isinstance(booking, OrderFilled) else booking.quantity
