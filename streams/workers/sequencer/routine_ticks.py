"""Tells the ticks that may lead to an order at once from those that can wait for a later transaction.

Every role pays for each transaction, however few records it has, and most ticks only extend a bar. The journal
still gets every tick with its own time. But a breaker that a routine tick trips acts up to `ROUTINE_INTERVAL_S` later.
"""

from collections.abc import Collection, Iterable
from math import gcd

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.streams.transports.raw_records import RawRecord

ROUTINE_INTERVAL_S = 0.1
"""Time from one transaction to the next while only routine ticks come."""
FOLLOW_UP_S = 0.1
"""How long no tick is routine after any other input. That may lead to an order, which a tick fills on paper."""
_MINUTE_S = 60


class RoutineTicks:
    """Recognizes routine ticks: trades and quotes that close no bar, in instruments without exit rules."""

    def __init__(self, books: Collection[Book] = ()) -> None:
        """Prepare for the instruments of these books."""
        # An exit rule, such as a trailing stop, may act on any tick.
        self._watched_instruments = {
            instrument.id for book in books if book.exits.in_use for instrument in book.instruments
        }

        # Bars begin at multiples of their length after midnight or after a session's opening minute. So no bar of any
        # book begins within a slot of this length.
        self._slot_ns = gcd(_MINUTE_S, *(book.features.bar_s for book in books)) * NS_PER_S
        self._last_slots: dict[tuple[type, str], int] = {}
        """The slot of the last tick, by its type and instrument."""
        self._follow_up_until_s = 0.0

    def register(self, records: Iterable[RawRecord], now_s: float) -> bool:
        """Take note of new inputs, at a time of the monotonic clock. Return whether all of them are routine ticks."""
        for record in records:
            tick = record.parsed_price
            if tick is None or record.topic != "ticks" or tick.key in self._watched_instruments:
                self._follow_up_until_s = now_s + FOLLOW_UP_S
                continue

            # The first tick in a slot may close a bar.
            slot = tick.occurred_at // self._slot_ns
            if slot != self._last_slots.get((type(tick), tick.key)):
                self._last_slots[type(tick), tick.key] = slot
                self._follow_up_until_s = now_s + FOLLOW_UP_S
        return now_s >= self._follow_up_until_s
