"""Computes the measures of a backtest's trades as its report does, from events that are only in memory."""

from collections.abc import Iterable
from decimal import localcontext
from typing import Any

from quorum.ledger.money import CONTEXT
from quorum.projection.wording.evidence import OrderReason
from quorum.reports.measures.exposure import PositionChanges
from quorum.reports.measures.trades import Bookings, RoundTripBuilder
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import OrderFilled

_NO_ORDER = OrderReason("")


def trades_of(
    book: Book, positions: Iterable[PositionChanged], causes: dict[str, Any]
) -> tuple[RoundTripBuilder, PositionChanges]:
    """Return a run's round trips and its exposure. `causes` has its bookings, orders and approvals, by id."""
    trading = RoundTripBuilder(book)
    bookings = Bookings(book)
    exposure = PositionChanges(book)
    for action in causes.values():
        if type(action) is CorporateActionApplied:
            trading.actions[action.key].append(action)

    with localcontext(CONTEXT):
        for position in positions:
            booked = causes[position.cause]
            reason = _NO_ORDER
            if type(booked) is OrderFilled:  # no measure depends on the proposal or the votes
                order = causes.get(booked.order)
                reason = OrderReason(booked.order, order, order and causes.get(order.approval))
            trading.add(booked, position, reason)
            exposure.add(bookings.add(booked, position, _NO_ORDER))
    return trading, exposure
