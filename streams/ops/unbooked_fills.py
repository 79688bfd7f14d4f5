"""Finds what a book that has stopped really holds, from the fills that its desk has not booked.

The topics of fills still have those that came after the failure, and those that a gap in the journal hides.
"""

from collections.abc import Iterator, Mapping
from decimal import Decimal
from itertools import chain

from quorum.ledger.money import ZERO, add, plain
from quorum.ledger.order_states import SIGN
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderFilled, PositionAdjusted
from quorum.schemas.topics import FILL_TOPICS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.overview import PORTFOLIO


def with_unbooked_fills(event_log: EventLog, view: BookView, positions: Mapping[str, Decimal]) -> dict[str, Decimal]:
    """Return the open positions of a stopped book, given those in its desk's last progress report."""
    corrected = dict(positions)
    for fill in _unbooked_fills(event_log, view):
        change = SIGN[fill.side] * fill.quantity if isinstance(fill, OrderFilled) else fill.quantity
        corrected[fill.key] = plain(add(corrected.get(fill.key, ZERO), change))
    return {instrument: position for instrument, position in corrected.items() if position != 0}


def _unbooked_fills(event_log: EventLog, view: BookView) -> Iterator[OrderFilled | PositionAdjusted]:
    """Yield each fill that the progress report does not reflect, back to the last one from before the stop."""
    booked_seqs, known_since = _booked_fills(event_log, view)
    seen_ids = set()  # an executor may report a fill twice
    for topic in FILL_TOPICS:
        for event in chain.from_iterable(map(reversed, event_log.newest(topic, view.book))):
            if not isinstance(event, OrderFilled | PositionAdjusted) or event.id in seen_ids:
                continue
            seen_ids.add(event.id)
            booked_seq = booked_seqs.get(event.id)
            if event.observed_at < known_since or (booked_seq and booked_seq < view.stopped_at_seq):
                break
            if booked_seq is None:
                yield event


def _booked_fills(event_log: EventLog, view: BookView) -> tuple[dict[str, int], int]:
    """Return the journal record of each booked fill by its id, back to one from before the stop.

    If the topic `portfolio` has no such fill, older ones may have left it. The second value is then its start in ns.
    """
    booked_seqs: dict[str, int] = {}
    oldest_at = 0
    for block in event_log.newest(PORTFOLIO, view.book):
        changes = [event for event in block if isinstance(event, PositionChanged) and event.seq <= (view.seq or 0)]
        booked_seqs |= {change.cause: change.seq for change in changes}
        if any(change.order and change.seq < view.stopped_at_seq for change in changes):
            return booked_seqs, 0
        if block and block[0].seq < view.stopped_at_seq:
            oldest_at = block[0].observed_at
    return booked_seqs, oldest_at
