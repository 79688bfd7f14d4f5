"""Finds how far the log of a live session is complete, if each of its topics was copied up to another moment.

A quiet topic looks like one that was cut off. Only the desk can tell them apart, so it decides on the journal again,
up to the first event that lies beyond the end of its topic. Nothing is compared here: that is left to the audit,
which gets the digests of the events, so that the desk need not run twice.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from quorum.agents.stoppable import StoppableBook
from quorum.display.formats import moment
from quorum.files.size_limits import file_lines
from quorum.replay.audit.journal import JournalReader
from quorum.replay.audit.live import RebuiltSpan, VersionSpan, is_report, restore_if_different, spans_of
from quorum.replay.audit.log import EventDigests, EventHead
from quorum.replay.code_version import this_software
from quorum.runs.log import DERIVED_TOPICS, JOURNAL
from quorum.runs.rundir import LOG, RunDir
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.errors import QuorumError, StoppedError
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.topics import TOPIC_OF

MAX_LAG_MIN = 15
"""Time by which a topic of a healthy lake may end before another. From then on, an alert says that it is behind."""
_FAILURES = QuorumError, msgspec.MsgspecError, ValueError, TypeError, LookupError
"""What a desk raises at a forged record or state. The audit reports it."""


class Point(NamedTuple):
    """A position in a book's log: the number of a journal record, and its time in ns."""

    seq: int = 0
    at: int = 0

    def __str__(self) -> str:
        return f"record {self.seq:,} ({moment(self.at)} UTC)"


class Extent(NamedTuple):
    """The part of a log that has every journal record and all events that follow from them."""

    last: Point
    rest: str = ""
    """Which later records the log knows of, and why they are left out; empty if there are none."""
    is_overdue: bool = False
    """Whether the desk had gone on for over `MAX_LAG_MIN` after what is missing."""
    rebuilt: Sequence[RebuiltSpan] = ()
    """What the desk has made of the records up to `last`, apart from the spans in which it has failed."""


def extent_of(run: RunDir, book: str, length: int, progress: Event | None, on_record: Callable[[int], None]) -> Extent:
    """Return the last journal record up to which a live session's copied log has all resulting events.

    Topics may have been copied up to different times, so the desk is run again to find the first missing event.
    `book` is the book's name, `length` is that of the journal, `progress` is the desk's last progress report, and
    `on_record` receives the number of the last record that is done.
    """
    search = _Search(run, book, progress, on_record)
    reached = search.reached
    for span in spans_of(run):
        if incomplete := search.first_incomplete(span):
            record, why = incomplete
            rest = f"records {record.seq:,} to {max(length, reached.seq):,}, because {why}"
            return Extent(search.last, rest, search.is_overdue(record.observed_at), search.rebuilt)

    # Every record has its events, but the other topics may go on beyond the journal's end.
    last = search.last
    if reached.seq <= last.seq:
        return Extent(last, rebuilt=search.rebuilt)
    rest = f"records {last.seq + 1:,} to {reached.seq:,}, because the lake's copy of `{JOURNAL}` ends before them"
    return Extent(last, rest, search.is_overdue(last.at), search.rebuilt)


class _Search:
    """Runs a book's desk on its journal, one release's span after the other, while the log has all of its events."""

    def __init__(self, run: RunDir, book: str, progress: Event | None, on_record: Callable[[int], None]) -> None:
        self._journal = JournalReader(run.root / LOG / f"{JOURNAL}.jsonl")
        self._running = StoppableBook(book)
        self._has_failed = False
        self._on_record = on_record
        self._ends = {topic: _end_of(run, topic) for topic in DERIVED_TOPICS}
        reported = Point(progress.seq, progress.observed_at) if progress else Point()
        self.reached = max(reported, *(point for point, _ in self._ends.values()))
        """The last record that the live desk is known to have processed."""
        self.last = Point()
        """The last record so far whose events the log has."""
        self.rebuilt: list[RebuiltSpan] = []

    @property
    def _awaits_kill(self) -> bool:
        return self._running.stop is not None and not self._running.is_winding_down

    def is_overdue(self, at: int) -> bool:
        """Return whether the live desk has gone on for over `MAX_LAG_MIN` after the time `at`, in ns."""
        return at < self.reached.at - MAX_LAG_MIN * NS_PER_MIN

    def first_incomplete(self, span: VersionSpan) -> tuple[Event, str] | None:
        """Process the next span. Return the record before which the log must end, and why; None if there is none."""
        self._begin(span)
        digests = EventDigests()
        incomplete = self._process_while_complete(span, digests)
        if not self._has_failed and not self._awaits_kill:
            ended = self._running.snapshot() if span.last == self.last.seq else b""
            self.rebuilt.append(RebuiltSpan(span, self.last.seq, digests, ended))
        return incomplete

    def _begin(self, span: VersionSpan) -> None:
        """Continue from the state that was saved at an upgrade. That also ends an earlier failure."""
        try:
            if span.began and (self._has_failed or self._awaits_kill):
                self._running.restore(span.began)
            elif span.began:
                restore_if_different(self._running, span.began)
            self._has_failed = False
        except _FAILURES:
            self._has_failed = True

    def _process_while_complete(self, span: VersionSpan, digests: EventDigests) -> tuple[Event, str] | None:
        """Advance `last` through a span, and add its events to `digests`. Return as `first_incomplete` does."""
        for records in self._journal.batches(span.first, span.last):
            first_seq = records[0].seq
            for record, events in self._decisions(records):
                if why := self._why_incomplete(record, events, span):
                    self._advance(records[: max(record.seq - first_seq, 0)])
                    return record, why
                digests.add(events or ())
            self._advance(records)
        return None

    def _advance(self, complete: Sequence[Event]) -> None:
        """Move `last` to the end of these records, if there are any."""
        if complete:
            self.last = Point(complete[-1].seq, complete[-1].observed_at)
            self._on_record(self.last.seq)

    def _decisions(self, records: Sequence[Event]) -> Iterator[tuple[Event, list[Event] | None]]:
        """Yield each record that is no quiet tick, and its events. One that the desk cannot process has None."""
        done_seq = 0
        if not self._has_failed:
            try:
                for record, outcome in self._running.decisions(records):
                    if isinstance(outcome, StoppedError):
                        done_seq = record.seq - 1  # the quiet ticks before it have been applied
                    else:
                        done_seq = record.seq
                        yield record, outcome
            except _FAILURES:
                self._has_failed = True
        if self._has_failed or self._awaits_kill:
            yield from ((record, None) for record in records if record.seq > done_seq)

    def _why_incomplete(self, record: Event, events: list[Event] | None, span: VersionSpan) -> str:
        """Return why the log must end before a record, or an empty string if it need not."""
        if events is None and record.seq > self.reached.seq:
            return f"the desk cannot process record {record.seq:,}"
        if not events:
            return ""
        if self.is_overdue(record.observed_at) and span.software not in (None, this_software()):
            return ""  # another release may never have emitted them

        counts = Counter(TOPIC_OF[type(event)] for event in events)
        if short := [f"`{topic}`" for topic, count in counts.items() if self._lacks(topic, record.seq, count)]:
            return f"the lake's copy of {' and '.join(short)} ends before the events of record {record.seq:,}"
        return ""

    def _lacks(self, topic: str, seq: int, count: int) -> bool:
        """Return whether a topic ends before it has `count` events of the journal record `seq`."""
        end, count_at_end = self._ends[topic]
        return (seq, count) > (end.seq, count_at_end)


def _end_of(run: RunDir, topic: str) -> tuple[Point, int]:
    """Return the last journal record for which a topic has events of the agents, and how many it has for that one."""
    last = Point()
    count = 0
    read = msgspec.json.Decoder(EventHead).decode
    for line in file_lines(run.root / LOG / f"{topic}.jsonl"):
        head = read(line)
        if head.seq >= last.seq and head.type != SoftwareChanged.__name__ and not is_report(line):
            count = count + 1 if head.seq == last.seq else 1
            last = Point(head.seq, head.observed_at)
    return last, count
