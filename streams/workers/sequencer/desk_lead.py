"""Keeps a sequencer from running far ahead of its desk.

A command can overtake the prices that wait on the input topics, but not those that are already in the journal. So if
the desk is the slower of the two, the backlog has to stay on the inputs.
"""

import time
from collections.abc import Mapping

from quorum.streams.transports.kafka.reading import newest_progress
from quorum.streams.transports.kafka.settings import Kafka

MAX_LEAD_RECORDS = 40_000
"""Number of journal records that may wait for the desk. That is about a second of work if each needs a full step."""
RECHECK_S = 0.1
"""Interval between looks at the desk's progress while prices are held back."""
SILENT_S = 10.0
"""Time without progress after which a book no longer holds back prices: its desk is down, or the book has stopped."""


class DeskLead:
    """Tracks how many records of a journal partition its desk has yet to process."""

    def __init__(self, kafka: Kafka, partition: int, seqs: Mapping[str, int]) -> None:
        """Start at `seqs`, the last journal record of each book."""
        self._kafka = kafka
        self._partition = partition
        self._next_check_at_count = sum(seqs.values()) + MAX_LEAD_RECORDS
        """The total number of journal records at which the lead could first be too large."""
        self._next_check_s = 0.0
        self._last_progress: dict[str, tuple[int, float]] = {}
        """By book, the last record that its desk has processed, and when that was first seen."""
        self.slow_books: list[str] = []
        """The books for whose desk prices must be held back; none if the lead is small enough."""

    def refresh(self, seqs: Mapping[str, int]) -> None:
        """Update `slow_books`, given each book's last journal record. Kafka is asked only if they may have changed."""
        record_count = sum(seqs.values())
        if record_count < self._next_check_at_count or time.monotonic() < self._next_check_s:
            return

        leads = self._leads_over_working_desks(seqs)
        room = MAX_LEAD_RECORDS - sum(leads.values())
        if room > 0:
            self.slow_books = []
            self._next_check_at_count = record_count + room
        else:
            self.slow_books = sorted(book for book, lead in leads.items() if lead > 0)
            self._next_check_at_count = 0
            self._next_check_s = time.monotonic() + RECHECK_S

    def _leads_over_working_desks(self, seqs: Mapping[str, int]) -> dict[str, int]:
        """Read the desk's progress, and return how many records each book is behind, unless it is stuck there."""
        reports = newest_progress(self._kafka, self._partition, seqs)
        now_s = time.monotonic()

        leads = {}
        for book, seq in seqs.items():
            desk_seq = reports[book].seq if book in reports else 0
            known_seq, known_since_s = self._last_progress.get(book, (None, now_s))
            if desk_seq != known_seq:
                known_since_s = now_s
            self._last_progress[book] = desk_seq, known_since_s
            if now_s - known_since_s < SILENT_S:
                leads[book] = max(seq - desk_seq, 0)
        return leads
