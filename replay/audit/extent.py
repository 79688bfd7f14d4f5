"""Finds how far the log of a live session is complete, if each of its topics was copied up to another moment.

A quiet topic looks like one that was cut off. Only the desk can tell them apart, so it decides on the journal again,
up to the first event that lies beyond the end of its topic. Nothing is compared here: that is left to the audit.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

import msgspec

from quorum.agents.running import RunningBook
from quorum.display.formats import moment
from quorum.files.size_limits import file_lines
from quorum.replay.audit.live import is_report, read_journal, spans_of
from quorum.replay.audit.log import EventHead
from quorum.replay.code_version import this_software
from quorum.runs.log import DERIVED_TOPICS, JOURNAL
from quorum.runs.rundir import LOG, RunDir
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.topics import TOPIC_OF

MAX_LAG_MIN = 15
"""Time by which a topic of a healthy lake may end before another. From then on, an alert says that it is behind."""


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


def extent_of(run: RunDir, book: str, length: int, progress: Event | None, on_record: Callable[[int], None]) -> Extent:
    """Return the last journal record up to which a live session's copied log has all resulting events.

    Topics may have been copied up to different times, so the desk is run again to find the first missing event.
    `book` is the book's name, `length` is that of the journal, `progress` is the desk's last progress report, and
    `on_record` receives the number of each record as it is processed.
    """
    ends = {topic: _end_of(run, topic) for topic in DERIVED_TOPICS}
    reported = Point(progress.seq, progress.observed_at) if progress else Point()
    reached = max(reported, *(point for point, _ in ends.values()))
    last = Point()
    overdue_before = reached.at - MAX_LAG_MIN * NS_PER_MIN

    def lacks(topic: str, seq: int, count: int) -> bool:
        """Return whether a topic ends before it has `count` events of the journal record `seq`."""
        end, count_at_end = ends[topic]
        return (seq, count) > (end.seq, count_at_end)

    for record, events, is_own in _decisions(run, book):
        on_record(record.seq)
        is_overdue = record.observed_at < overdue_before
        why = ""
        if events is None and record.seq > reached.seq:
            why = f"the desk cannot process record {record.seq:,}"
        elif events and (is_own or not is_overdue):  # another release may never have emitted them
            counts = Counter(TOPIC_OF[type(event)] for event in events)
            if short := [f"`{topic}`" for topic, count in counts.items() if lacks(topic, record.seq, count)]:
                why = f"the lake's copy of {' and '.join(short)} ends before the events of record {record.seq:,}"
        if why:
            return Extent(last, f"records {record.seq:,} to {max(length, reached.seq):,}, because {why}", is_overdue)
        last = Point(record.seq, record.observed_at)

    # Every record has its events, but the other topics may go on beyond the journal's end.
    if reached.seq <= last.seq:
        return Extent(last)
    rest = f"records {last.seq + 1:,} to {reached.seq:,}, because the lake's copy of `{JOURNAL}` ends before them"
    return Extent(last, rest, last.at < overdue_before)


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


def _decisions(run: RunDir, book: str) -> Iterator[tuple[Event, list[Event] | None, bool]]:
    """Yield each record, its events, and whether this release decided on it live.

    After a failure, the events are None until the state that was saved at the next upgrade.
    """
    spans = {span.first: span for span in spans_of(run)}
    running = RunningBook(book)
    is_own = True
    has_failed = False
    for record in read_journal(run.root / LOG / f"{JOURNAL}.jsonl"):
        try:
            if span := spans.get(record.seq):
                is_own = span.software in (None, this_software())
                has_failed = False
                if span.began:
                    running.restore(span.began)
            events = None if has_failed else running.process(record)
        except QuorumError, msgspec.MsgspecError, ValueError, TypeError, LookupError:  # the audit reports it
            events = None
            has_failed = True
        yield record, events, is_own
