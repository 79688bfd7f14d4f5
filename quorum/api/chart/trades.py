"""The round trips of a book that has no `round_trips.csv`: a live one, or a run that failed."""

import asyncio
from decimal import localcontext
from io import StringIO

from msgspec.structs import replace

from quorum.ledger.money import CONTEXT
from quorum.projection.timeline.timeline import Timeline
from quorum.projection.timeline.valuation import decoded_book
from quorum.projection.wording.evidence import LINKS, OrderReason
from quorum.reports.measures.trades import RoundTripBuilder
from quorum.reports.pages.tables import ROUND_TRIPS, numbered_trades, write_items
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import Booking
from quorum.schemas.events.lifecycle import BookChanged

AT_ONCE = 100
"""Number of bookings after which other requests, such as a kill, get their turn."""


class Trades:
    """Builds round trips from a book's fills as they arrive.

    A new instance is needed when the book's settings change.
    """

    def __init__(self, timeline: Timeline) -> None:
        self.book = timeline.book
        books = [*(decoded_book(each.settings) for each in timeline.of(BookChanged)), self.book]
        ever = {each.id: each for book in books for each in book.instruments}
        self._trading = RoundTripBuilder(replace(self.book, instruments=tuple(ever.values())))
        self._seq = 0
        self._csv = ""
        self._lock = asyncio.Lock()

    async def csv(self, timeline: Timeline) -> str:
        """Return the round trips so far, as a replay writes them."""
        async with self._lock:
            while page := timeline.after(self._seq, AT_ONCE, [PositionChanged]):
                with localcontext(CONTEXT):
                    for position in timeline.between(self._seq + 1, page[-1].seq, PositionChanged):
                        self._add(timeline, position)
                self._seq = page[-1].seq
                self._csv = ""
                await asyncio.sleep(0)
            self._csv = self._csv or await asyncio.to_thread(self._written)
            return self._csv

    def _add(self, timeline: Timeline, position: PositionChanged) -> None:
        def find(topic: str, id: str) -> Event | None:
            found = None if topic == "signals" else timeline.get(id, (topic,))  # the table has no votes
            return found if type(found) in LINKS[topic] else None

        event = timeline.get(position.cause, ("fills", "orders"))
        if isinstance(event, Booking | CorporateActionApplied):
            self._trading.add(event, position, OrderReason.of(position.order, find))

    def _written(self) -> str:
        with localcontext(CONTEXT), StringIO() as file:
            write_items(file, ROUND_TRIPS, numbered_trades(self._trading.trips()))
            return file.getvalue()
