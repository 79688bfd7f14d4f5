"""Turns accepted inputs into journal records: numbers them, keeps their time in order, and marks backlogs.

A book's time comes from its journal. After an outage, the missed records come first, each with the time at which it was
observed. A `BacklogFound` precedes them, because no position may be opened on old prices. Any other input that is late
by itself, such as a slow operator's command, is no backlog.
"""

import msgspec

from quorum.display.formats import moment, span
from quorum.schemas.base import Event, derived_event, market_id
from quorum.schemas.events.control import BacklogFound, BookChangeRequested, ClockTicked, Command, clock_id
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.streams.pace import BEHIND_NS
from quorum.streams.transports.raw_records import RecordHead
from quorum.streams.workers.sequencer.intake import identity_of

_TOPICS = {kind.__name__: topic for kind, topic in TOPIC_OF.items()}


class JournalNumbering:
    """Assigns sequence numbers and times to new journal records, by tracking the last record of each book."""

    def __init__(self) -> None:
        """Start with empty journals."""
        self.seqs: dict[str, int] = {}
        """Position of each book's last record."""
        self.last: dict[str, int] = {}
        """Time of each book's last record, in ns."""
        self._backlog_until: dict[str, int] = {}
        """The field `until` of each book's last `BacklogFound`."""
        self._commanded: dict[str, int] = {}
        """Position of each book's last command."""

    def recall(self, head: RecordHead) -> tuple[str, int]:
        """Note the time of a record that is already in the journal, and return its identity and its checksum."""
        self.last[head.book] = max(self.last.get(head.book, 0), head.observed_at)
        return identity_of(_TOPICS.get(head.type, JOURNAL), head.book, head.id), head.checksum

    def entry(self, event: Event, book: str) -> Event:
        """Return an event as the next record of a book's journal. Its time is never before the last record's."""
        seq = self.seqs.get(book, 0) + 1
        at = max(self.last.get(book, 0), event.observed_at)
        self.seqs[book] = seq
        self.last[book] = at
        return msgspec.structs.replace(event, book=book, seq=seq, observed_at=at)

    def clock(self, book: str, now: int) -> ClockTicked:
        """Return the next clock event for a book."""
        at = max(now, self.last.get(book, 0))
        return ClockTicked(id=clock_id(book, at), key=book, occurred_at=at, observed_at=at)

    def append_clock(self, book: str, now: int, records: list[Event]) -> None:
        """Append a clock event that is later than the previous record.

        Its id comes from its time, which must be unique.
        """
        self.append(self.clock(book, max(now, self.last.get(book, 0) + 1)), book, now, records)

    def end_moment(self, book: str, records: list[Event]) -> None:
        """Append to `records` a clock event with the time of the book's last record, so that the desk decides now.

        The book's time does not advance, because inputs from before the present may still follow.
        """
        # Several moments can end at the same time, so the id also gets the sequence number.
        clock_event = self.clock(book, 0)
        clock_event = msgspec.structs.replace(clock_event, id=f"{clock_event.id}/{self.seqs[book] + 1}")
        records.append(self.entry(clock_event, book))

    def append(self, event: Event, book: str, now: int, records: list[Event]) -> None:
        """Append an event to `records` as the book's next journal record. `now` is the time in ns.

        A clock event, a `BacklogFound` or both may be inserted before it.
        """
        # A command must take effect before the next input, even if both have waited through an outage.
        follows_command = self._commanded.pop(book, -1) == self.seqs.get(book)
        if follows_command and type(event) is not ClockTicked:
            self.end_moment(book, records)

        # An old price, or a book whose time lags far behind, may begin a backlog.
        is_old_price = now - event.observed_at > BEHIND_NS and type(event) in MARKET_EVENTS
        if is_old_price or now - self.last.get(book, 0) > BEHIND_NS:
            self._append_backlog(event, book, now, records, is_old_price=is_old_price)

        records.append(self.entry(event, book))
        if isinstance(event, Command) and self.seqs[book] > 1:
            self._commanded[book] = self.seqs[book]

    def _append_backlog(self, event: Event, book: str, now: int, records: list[Event], *, is_old_price: bool) -> None:
        """Append a `BacklogFound`, unless the last one covers the event or the event changes settings."""
        last = self.last.get(book, 0)
        until = self._backlog_until.get(book, 0)
        at = max(last, event.observed_at)
        is_covered = at < until
        is_behind = now - (max(last, until) or event.observed_at) > BEHIND_NS
        if is_covered or not (is_behind or is_old_price) or type(event) is BookChangeRequested:
            return

        until = max(now, at + 1)
        self._backlog_until[book] = until
        since = last or event.observed_at  # it must not move the book's time
        name = market_id(book, "backlog", until)
        found = BacklogFound(id=name, key=book, occurred_at=since, observed_at=since, until=until)
        records.append(self.entry(found, book))


def crash_alert(book: str, last: int, now: int) -> AlertRaised:
    """Build the warning that a book starts after its journal ended without a shutdown. Times are in ns.

    `last` is the time of its last record. The id depends only on that, so each crash is reported once.
    """
    text = (
        f"the book has started again after {span(max(now - last, 0))} away. It had ended without shutting down, at"
        f" {moment(last)} UTC; look for the cause in the log of its process"
    )
    return derived_event(AlertRaised, book, "crash", last, book=book, at=now, severity="warning", text=text)
