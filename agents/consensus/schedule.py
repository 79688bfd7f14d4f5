"""When a market's scheduled questions are asked.

Nothing can be traded while a market is closed, and news goes on. So a question that falls due then is asked shortly
before the next open: it knows the night's news, and its orders still get that open.
"""

from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book

LEAD_NS = 15 * NS_PER_MIN
"""How long before the open voters are asked, unless their deadline needs more."""
FOR_ORDERS_NS = 5 * NS_PER_MIN
"""Least time between the deadline and the open. Nasdaq takes orders for its open until two minutes before it."""
FIRST_MONDAY_NS = 4 * NS_PER_DAY


def next_question(book: Book, calendar: Calendar | None, earliest: int) -> int:
    """Return the first time at or after `earliest` at which the models are scheduled to be asked, in ns."""
    every = book.analysts.every_min * NS_PER_MIN
    boundary = -(-earliest // every) * every  # rounded up to a multiple of the interval
    if calendar is None:
        return boundary

    next_session = max(1, int(calendar.opens.searchsorted(earliest)))
    for session in range(next_session, len(calendar.opens)):
        # With an interval below a day, the session before this one may still have a question left.
        if every < NS_PER_DAY:
            in_session = max(boundary, -(-calendar.opens.item(session - 1) // every) * every)
            if in_session < calendar.closes.item(session - 1):
                return in_session
        elif not _begins_interval(calendar, session, every):
            continue

        # Otherwise the next question is the one before this session's open.
        ask_at = _before_open(book, calendar, session)
        if ask_at >= earliest:
            return ask_at
    return boundary


def _begins_interval(calendar: Calendar, session: int, every: int) -> bool:
    """Return whether a session is the first of an interval of days. Weeks begin on Monday."""
    before, own = (calendar.dates[session - 1 : session + 1] - FIRST_MONDAY_NS) // every
    return bool(before != own)


def _before_open(book: Book, calendar: Calendar, session: int) -> int:
    """Return when to ask for a session: never before the last one has closed."""
    closed_at: int = calendar.closes.item(session - 1)
    opens_at: int = calendar.opens.item(session)
    if book.execution.at == "same_close":  # an order that fills at the last close must not know later news
        return closed_at
    return max(closed_at, opens_at - max(LEAD_NS, book.analysts.deadline_s * NS_PER_S + FOR_ORDERS_NS))
