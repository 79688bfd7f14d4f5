"""Turns accepted inputs into journal records: numbers them, keeps their time in order, and marks backlogs.

A book's time comes from its journal. After an outage, the missed records come first, each with the time at which it was
observed. A `BacklogFound` precedes them, because no position may be opened on old prices. Any other input that is late
by itself, such as a slow operator's command, is no backlog. A command or a fill that goes ahead of a backlog also gets
a `BacklogFound`, since it moves the book's time past prices that are still to come.
"""

from collections.abc import Sequence
from itertools import accumulate, count

import msgspec

from quorum.display import formats
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import Event, derived_event, market_id
from quorum.schemas.events.control import BacklogFound, BookChangeRequested, ClockTicked, Command, clock_id
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.streams.pace import BEHIND_NS
from quorum.streams.transports.raw_records import RecordHead
from quorum.streams.workers.sequencer.intake import identity_of

_TOPIC_BY_TYPE_NAME = {event_type.__name__: topic for event_type, topic in TOPIC_OF.items()}


class JournalNumbering:
    """Assigns sequence numbers and times to new journal records, by tracking the last record of each book.

    One input may need several records, so methods append to `records`, the caller's list for its next commit.
    """

    def __init__(self, *, has_planned_pauses: bool = False) -> None:
        """Start with empty journals. With `has_planned_pauses`, a backlog is no sign of an outage."""
        self._has_planned_pauses = has_planned_pauses
        self.seqs: dict[str, int] = {}
        """The `seq` of each book's last record."""
        self.last_times: dict[str, int] = {}
        """The time of each book's last record."""
        self._backlog_until: dict[str, int] = {}
        """The field `until` of each book's last `BacklogFound`."""
        self._overtaken_until: dict[str, int] = {}
        """The same of its last one for an input that has overtaken others."""
        self._command_seqs: dict[str, int] = {}
        """The `seq` of each book's last command, until its next input."""

    def restore_time_and_identify(self, head: RecordHead) -> tuple[str, int]:
        """Advance a book's time to a record that is already in the journal.

        Return the record's identity and checksum, with which `Intake` recognizes a repeat of it.
        """
        self.last_times[head.book] = max(self.last_times.get(head.book, 0), head.observed_at)
        return identity_of(_TOPIC_BY_TYPE_NAME.get(head.type, JOURNAL), head.book, head.id), head.checksum

    def next_record(self, event: Event, book: str) -> Event:
        """Give an event the book's next `seq` and return it as a journal record. The book's time never goes back."""
        seq = self.seqs.get(book, 0) + 1
        observed_at = max(self.last_times.get(book, 0), event.observed_at)
        self.seqs[book] = seq
        self.last_times[book] = observed_at
        return msgspec.structs.replace(event, book=book, seq=seq, observed_at=observed_at)

    def clock_event(self, book: str, now: int) -> ClockTicked:
        """Build a clock event for a book, dated `now` or with its last record, whichever is later."""
        at = max(now, self.last_times.get(book, 0))
        return ClockTicked(id=clock_id(book, at), key=book, occurred_at=at, observed_at=at)

    def append_clock(self, book: str, now: int, records: list[Event]) -> None:
        """Append to `records` a clock event that advances the book's time to `now`."""
        # A clock event's id comes from its time, so it must be later than the previous record.
        at = max(now, self.last_times.get(book, 0) + 1)
        self.append(self.clock_event(book, at), book, now, records)

    def end_moment(self, book: str, records: list[Event]) -> None:
        """Append to `records` a clock event with the time of the book's last record, so that the desk decides now.

        The book's time does not advance, because inputs from before the present may still follow.
        """
        clock_event = self.clock_event(book, now=self.last_times.get(book, 0))

        # Several moments can end at the same time, so the id also gets the sequence number.
        clock_event = msgspec.structs.replace(clock_event, id=f"{clock_event.id}/{self.seqs[book] + 1}")
        records.append(self.next_record(clock_event, book))

    def append_ticks(self, ticks: Sequence[Event], book: str, now: int, records: list[Event]) -> None:
        """Append one or more trades and quotes to `records`, with the same result as `append` for each, but faster."""
        # Only the first can follow a command or an outage.
        first_tick, *later_ticks = ticks
        self.append(first_tick, book, now, records)
        if not later_ticks:
            return

        # The book's time never goes back.
        observed_times = [tick.observed_at for tick in later_ticks]
        first_book_time, *book_times = accumulate(observed_times, max, initial=self.last_times[book])

        # No later tick begins a backlog if all are recent, or if the last `BacklogFound` covers them all.
        are_recent = now - min(first_book_time, *observed_times) <= BEHIND_NS
        are_covered = book_times[-1] < self._backlog_until.get(book, 0)
        if not (are_recent or are_covered):
            for tick in later_ticks:
                self.append(tick, book, now, records)
            return

        records += [
            msgspec.structs.replace(tick, book=book, seq=seq, observed_at=book_time)
            for tick, seq, book_time in zip(later_ticks, count(self.seqs[book] + 1), book_times, strict=False)
        ]
        self.seqs[book] += len(later_ticks)
        self.last_times[book] = book_times[-1]

    def append(self, event: Event, book: str, now: int, records: list[Event], oldest_overtaken_at: int = 0) -> None:
        """Append an event to `records` as the book's next journal record.

        A clock event, a `BacklogFound` or both may be inserted before it. If the event has overtaken other inputs,
        `oldest_overtaken_at` is the time of the oldest.
        """
        # A command must take effect before the next input, even if both have waited through an outage.
        command_seq = self._command_seqs.pop(book, None)
        follows_command = command_seq is not None and command_seq == self.seqs.get(book)
        if follows_command and type(event) is not ClockTicked:
            self.end_moment(book, records)

        # A new book waits for no prices. In any other, one `BacklogFound` covers all that overtakes before its end.
        is_ahead_of_prices = 0 < oldest_overtaken_at < event.observed_at and book in self.last_times
        if is_ahead_of_prices and event.observed_at >= self._overtaken_until.get(book, 0):
            self._append_backlog(event, book, now, records, is_overtaken=True)
        elif self._begins_backlog(event, book, now):
            self._append_backlog(event, book, now, records, is_overtaken=False)

        records.append(self.next_record(event, book))

        # A book's first command only starts it, so there is nothing to decide on yet.
        if isinstance(event, Command) and self.seqs[book] > 1:
            self._command_seqs[book] = self.seqs[book]

    def _begins_backlog(self, event: Event, book: str, now: int) -> bool:
        """Return whether `event` is an old price or follows an outage, and no `BacklogFound` covers it yet."""
        book_time = self.last_times.get(book, 0)  # 0 for a new book
        previous_until = self._backlog_until.get(book, 0)
        is_covered = max(book_time, event.observed_at) < previous_until
        creates_book = type(event) is BookChangeRequested and not book_time  # that must be its first record
        if is_covered or creates_book:
            return False
        if type(event) in MARKET_EVENTS and now - event.observed_at > BEHIND_NS:
            return True

        # An outage is a long time that neither the journal nor the previous `BacklogFound` covers. A new book has
        # neither, so the age of its first event counts.
        uncovered_since = max(book_time, previous_until) or event.observed_at
        return now - uncovered_since > BEHIND_NS

    def _append_backlog(self, event: Event, book: str, now: int, records: list[Event], *, is_overtaken: bool) -> None:
        """Append the `BacklogFound` that precedes `event` to `records`: the desk then opens nothing until `now`."""
        book_time = self.last_times.get(book, 0)
        until = max(now, book_time + 1, event.observed_at + 1)  # it must cover at least this record
        self._backlog_until[book] = until
        if is_overtaken:
            self._overtaken_until[book] = until

        since = book_time or event.observed_at  # it must not move the book's time
        backlog = BacklogFound(
            id=market_id(book, "overtaken" if is_overtaken else "backlog", until),
            key=book,
            occurred_at=since,
            observed_at=since,
            until=until,
            is_planned=self._has_planned_pauses,
            is_overtaken=is_overtaken,
        )
        records.append(self.next_record(backlog, book))


def crash_alert(book: str, ended_at: int, now: int) -> AlertRaised:
    """Build the warning that a book starts after its journal ended without a shutdown.

    `ended_at` is the time of its last record. The id depends only on that, so each crash is reported once.
    """
    alert = Alert("crashed", downtime=formats.span(max(now - ended_at, 0)), ended_at=formats.moment(ended_at))
    return derived_event(AlertRaised, book, "crash", ended_at, book=book, at=now, **alert.fields())
