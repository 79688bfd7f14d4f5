"""Keeps a sequencer from running far ahead of its desk.

A command can overtake the inputs that wait on their topics, but not those that are already in the journal. So if the
desk is the slower of the two, the backlog has to stay on the inputs. The lead is measured in the desk's work.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.streams.pace import extra_work_of
from quorum.streams.transports.kafka.reading import newest_progress
from quorum.streams.transports.kafka.settings import Kafka

MAX_LEAD_RECORDS = 40_000
"""The work that may wait for the desk, in prices. That is about a second if each needs a full step."""
LEAD_S = 1.0
"""A desk that has proved to be slower gets only as much work as it does in this time."""
MIN_LEAD_SHARE = 0.05
"""The share of `MAX_LEAD_RECORDS` that even the slowest desk gets."""
RECHECK_S = 0.1
"""Interval between looks at the desk's progress while inputs are held back."""
SILENT_S = 10.0
"""Time without progress after which a book no longer holds back inputs: its desk is down, or the book has stopped."""
_ORDINARY_RECORDS = frozenset((*MARKET_EVENTS, ClockTicked))


class _ExtraWork(NamedTuple):
    """What the texts and other large records of one transaction cost a book's desk, beyond as many prices."""

    last_seq: int
    work: int


class _Sample(NamedTuple):
    """How much work the desk had done at a time of the monotonic clock."""

    at_s: float
    done_work: int


class DeskLead:
    """Tracks how much work of a journal partition its desk has yet to do."""

    def __init__(self, kafka: Kafka, partition: int) -> None:
        """Start without a lead."""
        self._kafka = kafka
        self._partition = partition
        self._journaled_work = 0
        self._extra_work = defaultdict[str, list[_ExtraWork]](list)
        """By book, for the transactions that its desk may not have processed."""
        self._max_lead = MAX_LEAD_RECORDS
        self._next_check_at_work = MAX_LEAD_RECORDS
        """The journaled work at which the lead could first be too large."""
        self._next_check_s = 0.0
        self._last_progress: dict[str, tuple[int, float]] = {}
        """By book, the last record that its desk has processed, and when that was first seen."""
        self._busy_since: _Sample | None = None
        """The start of the present measurement of the desk's pace; None while the desk keeps up."""
        self.slow_books: list[str] = []
        """The books for whose desk inputs must be held back; none if the lead is small enough."""

    def on_commit(self, records: Sequence[Event], seqs: Mapping[str, int]) -> None:
        """Add the work of new journal records, which end at `seqs`."""
        extra_by_book = Counter[str]()
        for record in records:
            if type(record) not in _ORDINARY_RECORDS:
                extra_by_book[record.book] += extra_work_of(encode(record))

        for book, work in extra_by_book.items():
            self._extra_work[book].append(_ExtraWork(seqs[book], work))
        self._journaled_work += len(records) + extra_by_book.total()

    def refresh(self, seqs: Mapping[str, int]) -> None:
        """Update `slow_books`, given each book's last journal record. Kafka is asked only if they may have changed."""
        if self._journaled_work < self._next_check_at_work or time.monotonic() < self._next_check_s:
            return

        leads = self._leads_over_working_desks(seqs)
        lead = sum(leads.values())
        self._adapt_to_pace(lead)
        room = self._max_lead - lead
        if room > 0:
            self.slow_books = []
            self._next_check_at_work = self._journaled_work + room
        else:
            self.slow_books = sorted(book for book, lead in leads.items() if lead > 0)
            self._next_check_at_work = 0
            self._next_check_s = time.monotonic() + RECHECK_S

    def _adapt_to_pace(self, lead: int) -> None:
        """Measure how fast the desk works while it is the bottleneck, and allow it `LEAD_S` of work.

        The estimates of work cannot know a busy machine, or a book whose every bar is costly.
        """
        now = _Sample(time.monotonic(), done_work=self._journaled_work - lead)
        since = self._busy_since
        if since is None:
            self._busy_since = now if lead >= self._max_lead else None
            return

        # The desk reports after each fetch, so a measurement ends only with a report.
        elapsed_s = now.at_s - since.at_s
        if elapsed_s < LEAD_S or now.done_work <= since.done_work:
            return
        self._busy_since = None
        has_been_idle = not self.slow_books and lead < self._max_lead / 2
        work = MAX_LEAD_RECORDS if has_been_idle else (now.done_work - since.done_work) / elapsed_s * LEAD_S
        self._max_lead = round(min(max(work, MIN_LEAD_SHARE * MAX_LEAD_RECORDS), MAX_LEAD_RECORDS))

    def _leads_over_working_desks(self, seqs: Mapping[str, int]) -> dict[str, int]:
        """Read the desk's progress, and return how much work each book is behind, unless it is stuck there."""
        reports = newest_progress(self._kafka, self._partition, seqs)
        now_s = time.monotonic()

        leads = {}
        for book, seq in seqs.items():
            desk_seq = reports[book].seq if book in reports else 0
            known_seq, known_since_s = self._last_progress.get(book, (None, now_s))
            if desk_seq != known_seq:
                known_since_s = now_s
            self._last_progress[book] = desk_seq, known_since_s

            unprocessed = [extra for extra in self._extra_work[book] if extra.last_seq > desk_seq]
            extra_work = sum(extra.work for extra in unprocessed)
            if now_s - known_since_s < SILENT_S:
                leads[book] = max(seq - desk_seq, 0) + extra_work
                self._extra_work[book] = unprocessed
            else:  # one sum, so that the list cannot grow for as long as the desk is down
                self._extra_work[book] = [_ExtraWork(seq, extra_work)]
        return leads
