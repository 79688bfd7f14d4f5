"""Keeps a paper account's exchange at the market's time while a command or a fill is ahead of a backlog of prices.

The journal dates such prices with the input that has overtaken them. At that time, an expiry, a cancel or a settlement
would pass over prices that came before it.
"""

from collections.abc import Sequence

import msgspec

from quorum.schemas.base import Event
from quorum.schemas.events.control import BacklogFound


class MarketTime(msgspec.Struct):
    """How far a book's journal has had the prices. It is saved with the paper account."""

    overtaken_until: int = 0
    """The end of the last backlog that an input has overtaken."""
    at: int = 0
    """Until then, the time of the newest price."""

    def is_ahead_of_prices(self, now: int) -> bool:
        """Return whether prices from before the journal's time `now` may still follow."""
        return now < self.overtaken_until

    def follow(self, record: Event) -> None:
        """Take note of a journal record other than market data."""
        if not self.is_ahead_of_prices(record.observed_at):
            self.at = record.observed_at
        if type(record) is BacklogFound and record.is_overtaken:
            self.overtaken_until = record.until

    def redate(self, rows: Sequence[Event]) -> list[Event]:
        """Return market events with their own times instead of the journal's, and move on to the last of them."""
        dated_rows = []
        for row in rows:
            was_overtaken = self.is_ahead_of_prices(row.observed_at)
            priced_at = min(row.occurred_at, row.observed_at) if was_overtaken else row.observed_at
            self.at = max(self.at, priced_at)
            dated_rows.append(msgspec.structs.replace(row, observed_at=self.at))
        return dated_rows
