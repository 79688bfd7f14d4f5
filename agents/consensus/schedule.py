"""When a market's scheduled questions are asked.

Nothing can be traded while a market is closed, and news goes on. So a question that falls due then is asked shortly
before the next open: it knows the night's news, and its orders still get that open.
"""

from quorum.market.calendar import Calendar
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book

BEFORE_OPEN_NS = 15 * NS_PER_MIN
"""Voters are asked this long before the open, unless their deadline needs more."""
ORDER_MARGIN_NS = 5 * NS_PER_MIN
"""The deadline is at least this long before the open. Nasdaq takes orders for its open until two minutes before it."""
FIRST_MONDAY_NS = 4 * NS_PER_DAY


def next_question_at(book: Book, calendar: Calendar | None, earliest: int) -> int:
    """Return the first time at or after `earliest` at which the models are scheduled to be asked.

    Questions fall on multiples of the interval while the market is open, and shortly before each open.
    """
    interval_ns = book.analysts.every_min * NS_PER_MIN
    next_multiple = _round_up(earliest, interval_ns)
    if calendar is None:  # the market never closes
        return next_multiple

    # Sessions are indices into the calendar. The search starts at the next open that has a session before it.
    next_session = max(1, int(calendar.opens.searchsorted(earliest)))
    for session in range(next_session, len(calendar.opens)):
        if interval_ns < NS_PER_DAY:
            # The previous session may still be running, and have a question left.
            previous_open = calendar.opens.item(session - 1)
            previous_close = calendar.closes.item(session - 1)
            intraday_at = max(next_multiple, _round_up(previous_open, interval_ns))
            if intraday_at < previous_close:
                return intraday_at
        elif not _begins_interval(calendar, session, interval_ns):
            continue  # an interval of days has only one question, before its first session

        pre_open_at = _pre_open_question_at(book, calendar, session)
        if pre_open_at >= earliest:
            return pre_open_at
    return next_multiple  # the calendar has no more sessions


def _round_up(time: int, interval_ns: int) -> int:
    """Return the first multiple of the interval at or after `time`."""
    return -(-time // interval_ns) * interval_ns


def _begins_interval(calendar: Calendar, session: int, interval_ns: int) -> bool:
    """Return whether the session with this index is the first of an interval of days. Weeks begin on Monday."""
    previous_interval = (calendar.dates[session - 1] - FIRST_MONDAY_NS) // interval_ns
    this_interval = (calendar.dates[session] - FIRST_MONDAY_NS) // interval_ns
    return bool(previous_interval != this_interval)


def _pre_open_question_at(book: Book, calendar: Calendar, session: int) -> int:
    """Return when to ask ahead of the session with this index. That is never before the previous one has closed."""
    previous_close: int = calendar.closes.item(session - 1)
    opens_at: int = calendar.opens.item(session)
    if book.execution.at == "same_close":  # an order that fills at the last close must not know later news
        return previous_close

    # The voters must have answered in time for the orders to get the open.
    ahead_ns = max(BEFORE_OPEN_NS, book.analysts.deadline_s * NS_PER_S + ORDER_MARGIN_NS)
    return max(previous_close, opens_at - ahead_ns)
