"""The audit of a live session: its journal contains all input from outside, and the agents decide on it again.

A session may span several releases of the software. Only the release that made a decision, or one that decides the
same, can repeat it. At each change of release the log contains the state from which the new one started. This release
proves the spans that it can repeat, and names those that need another one.
"""

import zlib
from array import array
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.agents.policy.executor_kind import shows_real_executor
from quorum.agents.stoppable import StoppableBook
from quorum.replay.audit.journal import JournalReader, read_journal
from quorum.replay.audit.log import FILE_OF, Audited, CheckedLog, EventDigests, EventHead, difference
from quorum.replay.audit.targets import AllowedCode, CheckingFollower
from quorum.replay.audit.verdicts import trusted_searches
from quorum.replay.code_version import Software, this_software
from quorum.runs.log import DERIVED_TOPICS, JOURNAL
from quorum.runs.rundir import SUMMARY, RunDir
from quorum.runs.unjournaled import Unjournaled
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import ArchiveError, DivergedError, QuorumError, RefusedError, StoppedError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from quorum.schemas.events.lifecycle import BookChanged, SoftwareChanged
from quorum.schemas.events.operations import ProcessingFailed

MAX_STATE_BYTES = 64 << 20
"""Maximum size of a book's unpacked state. A state with a thousand orders has 1 MB."""
OnRecord = Callable[[int], None]
"""Receives the number of the last journal record that is done, to show the progress."""


class VersionSpan(NamedTuple):
    """A range of a live book's inputs (journal records) that one version of Quorum processed."""

    first: int
    last: int | None
    """None for the last span."""
    software: Software | None
    """The release of Quorum; None if the log does not state it."""
    began: bytes
    """Snapshot from which the release started; empty at the start of the journal."""


class RebuiltSpan(NamedTuple):
    """What the desk has made of a span while the end of a lake was searched. The audit need not run it again."""

    span: VersionSpan
    last_seq: int
    """The last record that was processed. The span goes on after it if the log was cut there."""
    events: EventDigests
    ended: bytes
    """Snapshot after the span's last record; empty if no other span follows."""

    def covers(self, span: VersionSpan) -> bool:
        """Return whether these are all records of a span in the cut log, and were processed from its known start."""
        is_same_span = (span.first, span.began) == (self.span.first, self.span.began)
        has_known_start = span.first == 1 or bool(span.began)
        has_records = self.last_seq >= span.first
        return is_same_span and has_known_start and has_records and span.last in (None, self.last_seq)


class _IncompleteLog(CheckedLog):
    """A log whose audit has failed, compared again in any order, to count the events that only one side has.

    A lake's topics end at different times, and a restored journal gives the lost numbers to other records.
    """

    def __init__(self, root: Path, opened: ExitStack, times: Sequence[int]) -> None:
        """`times` are those of the journal's records."""
        super().__init__(root, opened, DERIVED_TOPICS, may_end_early=False)
        self._times = times
        self._missing = list[tuple[str, EventHead]]()
        self._foreign = [span for span in spans_of(RunDir(root.parent)) if span.software not in (None, this_software())]
        self.unmatched: dict[tuple[str, EventHead], bytes] = {}
        for topic in DERIVED_TOPICS:
            self.set_aside(topic, partial(self._take, topic))
        seqs = [head.seq for _, head in self.unmatched if not self._has_record(head)]
        self.lost = range(min(seqs), max(seqs) + 1) if seqs else range(0)
        """Sequence numbers that belonged to lost records before a restore. Some of those had the same time, too."""

    def _has_record(self, head: EventHead) -> bool:
        """Return whether the journal has a record with this event's sequence number and time."""
        return head.observed_at in self._times[head.seq - 1 : head.seq]

    def _is_foreign(self, seq: int) -> bool:
        """Return whether another release of Quorum has processed the journal record `seq`."""
        return any(span.first <= seq <= (span.last or seq) for span in self._foreign)

    def _take(self, topic: str, line: bytes) -> bool:
        """Put a line into `unmatched`, and return whether it was put there.

        Reports, changes of release, another release's events and repeats are left to the comparison in order.
        """
        try:
            head = msgspec.json.decode(line, type=EventHead)
        except UNREADABLE:
            return False
        is_other = self._has_record(head) and (head.type == SoftwareChanged.__name__ or self._is_foreign(head.seq))
        return not (is_other or is_report(line)) and self.unmatched.setdefault((topic, head), line) is line

    def derived(self, event: Event) -> None:
        """Match an event with its line, or count it as missing. Raises DivergedError if the two differ."""
        topic = FILE_OF[type(event)]
        key = topic, EventHead(type(event).__name__, event.id, event.seq, event.observed_at)
        if self._is_foreign(event.seq):
            super().derived(event)
        elif self.unmatched.get(key) == encode(event) + b"\n":
            del self.unmatched[key]
            self.lines[topic] += 1
        elif key in self.unmatched and event.seq not in self.lost:
            raise difference(self.unmatched[key], event)
        else:
            self._missing.append(key)

    def losses(self) -> Iterator[str]:
        """Yield a clause on the events that only the log has, and one on those that only the audit has rebuilt."""
        for what, keys in (("journal lacks the entries that led to", self.unmatched), ("log lacks", self._missing)):
            if seqs := [head.seq for _, head in keys]:
                by_topic = Counter(topic for topic, _ in keys)
                counts = ", ".join(f"{count:,} in {topic}.jsonl" for topic, count in by_topic.items())
                yield f"the {what} some events (records {min(seqs):,} to {max(seqs):,}: {counts})"


def audit_live(
    run_dir: Path,
    book: Book,
    code: AllowedCode,
    counts: Mapping[str, int],
    opened: ExitStack,
    on_record: OnRecord,
    rebuilt: Sequence[RebuiltSpan],
) -> Audited:
    """Audit a live session: run the trading core on its journal again, and compare the events with the log.

    `code` decides whether the strategy is run again too, and `counts` are the journal's records by type. `opened`
    closes the files, and `on_record` reports progress. `rebuilt` are the spans on which the core has already run.
    Raises as `replay.audit.run.audit` does.
    """
    run = RunDir(run_dir)
    audited = _audit_orders(run_dir, book, opened, on_record, rebuilt)
    outside = (
        f"the session's journal: prices, texts, commands and verdicts came from outside; its {origin_of_fills(run)}"
    )
    audited = replace(audited, trusted=(outside, *trusted_searches(counts), *audited.trusted))
    audited = _with_inputs(audited, Unjournaled.read(run_dir))

    # A strategy that answers differently fails the audit only if this release made all of its answers.
    has_other_release = any(span.software not in (None, this_software()) for span in spans_of(run))
    try:
        _rerun(run, book, code)
    except (DivergedError, StoppedError) as error:
        if not has_other_release:
            raise
        doubt = f"the strategy's answers, some of which come from another release ({error})"
        return replace(audited, trusted=(*audited.trusted, doubt))

    proven = (*audited.proven, *code.proven())
    trusted = (*audited.trusted, *code.trusted())
    return replace(audited, proven=proven, trusted=trusted, reran=bool(code.rerun))


def _with_inputs(audited: Audited, unjournaled: Unjournaled) -> Audited:
    """Add what the export has found on the input topics. Raises DivergedError if the journal lacks an input."""
    if unjournaled.missing:
        raise DivergedError(
            f"the journal lacks inputs that were sent to the book and not refused: {unjournaled.missing}. The book has"
            " decided without them; compare its positions and orders with the venue's"
        )
    return replace(audited, not_checked="; ".join(filter(None, (audited.not_checked, unjournaled.unchecked))))


def _rerun(run: RunDir, book: Book, code: AllowedCode) -> None:
    """Run the code of all of a session's settings on its journal, if that is allowed. Raises DivergedError."""
    journal = run.root / "log" / f"{JOURNAL}.jsonl"
    first = None if isinstance(next(read_journal(journal), None), BookChangeRequested) else book
    books = [book_of(each.settings) for each in run.events("books", BookChanged)]
    if code.admit(*books, *([first] if first else [])) and code.rerun:
        CheckingFollower(book.name, first, code).feed(read_journal(journal))


def _audit_orders(
    run_dir: Path, book: Book, opened: ExitStack, on_record: OnRecord, rebuilt: Sequence[RebuiltSpan]
) -> Audited:
    """Audit the desk's events in order. If that fails, find out whether events were lost, and raise DivergedError."""
    try:
        in_order = CheckedLog(run_dir / "log", opened, DERIVED_TOPICS, may_end_early=False)
        return _audit(run_dir, book, in_order, on_record, rebuilt)
    except DivergedError as first:
        # The second attempt needs a journal without gaps.
        times = array("q")
        for record in read_journal(run_dir / "log" / f"{JOURNAL}.jsonl"):
            times.append(record.observed_at)
            if record.seq != len(times):
                raise

        # It matches the events in any order, to tell lost events from altered ones.
        log = _IncompleteLog(run_dir / "log", opened, times)
        try:
            rest = _audit(run_dir, book, log, on_record, rebuilt=())
        except DivergedError as error:
            raise (error if log.lost else first) from None
        losses = " and ".join(log.losses())
        if not losses or (log.unmatched and not log.lost):
            raise
    raise DivergedError(
        f"{losses}, as after a restore from a lake that lagged; if no topic was lost, the log was"
        f" altered. {rest.derived_events:,} other events were verified, and none differs"
    )


def _audit(run_dir: Path, book: Book, log: CheckedLog, on_record: OnRecord, rebuilt: Sequence[RebuiltSpan]) -> Audited:
    """Run the desk on the journal, one release's span at a time, compare its events with `log`, and sum up."""
    reports = log.set_aside("alerts", is_report)
    versions = log.set_aside("books", lambda line: line.startswith(b'{"type":"SoftwareChanged"'))

    path = run_dir / "log" / f"{JOURNAL}.jsonl"
    journal = JournalReader(path)
    spans = list(spans_of(RunDir(run_dir)))
    unproven: list[str] = []
    failure = None
    seq = 0
    differs_at = 0
    has_settings = isinstance(next(read_journal(path), None), BookChangeRequested)
    running = StoppableBook(book.name, None if has_settings else book)
    rebuilt = rebuilt if has_settings else ()  # they were made without `book`

    for span in spans:
        # At an upgrade, the rebuilt state must equal the saved one. After an unproven span, the saved one is trusted.
        if span.began and unproven:
            running.restore(_rewritten(span.began, StoppableBook(book.name, None)))
        elif span.began and restore_if_different(running, span.began):
            differs_at = differs_at or span.first

        # A difference in another release's span proves nothing, so that span is skipped and named.
        try:
            seq = _reuse(running, rebuilt, span, log) or _repeat(running, journal, span, log, on_record)
        except QuorumError as error:
            if span.software in (None, this_software()) or not isinstance(error, DivergedError | RefusedError):
                raise
            unproven.append(f"{_range_in_words(span)} were processed by {span.software}: audit them with that release")
            failure = None if span.last else DivergedError(f"the newest decisions are not verified; {unproven[-1]}")
            seq = log.skip(span.last)

    if len(unproven) == len(spans):
        raise DivergedError(f"nothing could be verified: {'; '.join(unproven)}")
    log.close(seq)
    if differs_at:
        saved_by = next((span.software for span in spans if span.last == differs_at - 1), None) or "its release"
        rest = "; ".join(unproven) or "Every event before it, and from the saved state on, was verified"
        raise DivergedError(
            f"the state rebuilt up to journal record {differs_at - 1} differs from the one saved at the upgrade;"
            f" it was altered, or {saved_by} keeps it differently: audit it with that release. {rest}"
        )

    trusted = []
    if reports:
        trusted.append(f"{reports:,} alerts that were not raised by the session's agents")
    if versions:
        trusted.append(f"derived events that only name the software's version, and are not rebuilt: {versions:,}")
    decisions = f"every {'other ' if unproven else ''}decision, order and account"
    return Audited(
        journal_entries=seq,
        market_events=0,
        derived_events=sum(log.lines.values()),
        proven=(f"{decisions}, rebuilt by the agents from the journal", "log/SHA256SUMS"),
        trusted=tuple(trusted),
        not_checked="; ".join(unproven),
        failure=failure,
    )


def origin_of_fills(run: RunDir) -> str:
    """Return a clause for an audit's report that says how many of a run's fills were real, and how many simulated."""
    # Each change of settings says whether the book has a real account from then on.
    changes = [(each.seq, bool(book_of(each.settings).accounts)) for each in run.events("books", BookChanged)]

    # A replay simulates its fills, whatever accounts its settings name. It leaves a summary file, and unlike a live
    # book it does not log which release of Quorum (`software`) has run each span of its journal.
    has_summary = (run.root / SUMMARY).is_file()
    is_replay = has_summary and not any(span.software for span in spans_of(run))
    if is_replay:
        changes = []

    # A fill is real if the last settings before it have a real account.
    by_realness = Counter(
        next((is_real for seq, is_real in reversed(changes) if seq < fill.seq), False)
        for fill in run.events(JOURNAL, OrderFilled)
    )
    real = by_realness[True]
    simulated = by_realness[False]

    if not any(is_real for _, is_real in changes):
        if not is_replay and any(map(shows_real_executor, run.events(JOURNAL, BookChangeRequested, OrderAccepted))):
            return f"fills ({simulated:,}) were reported by your own executor"
        return f"fills ({simulated:,}) were simulated, as the book has no real account"
    on_paper = f", apart from {simulated:,} more that were simulated" if simulated else ""
    return f"fills ({real:,}) were reported by the book's executor{on_paper}"


def restore_if_different(running: StoppableBook, saved: bytes) -> bool:
    """Continue from the state that was saved at an upgrade, and return whether that differs from the rebuilt one."""
    is_different = running.snapshot() != _rewritten(saved, StoppableBook(running.name, None))
    if is_different:
        running.restore(saved)
    return is_different


def _rewritten(snapshot: bytes, fresh: StoppableBook) -> bytes:
    """Return an earlier release's snapshot as this one writes it, with the settings and fields added since.

    Raises DivergedError if it cannot be read.
    """
    try:
        fresh.restore(snapshot)
    except msgspec.MsgspecError, ValueError, TypeError, LookupError:
        raise DivergedError("the state saved at an upgrade cannot be read; export the session again") from None
    return fresh.snapshot()


def spans_of(run: RunDir) -> Iterator[VersionSpan]:
    """Yield the ranges of journal records that each release of Quorum has processed, oldest first."""
    events = sorted(run.events("books", SoftwareChanged), key=lambda change: change.seq)
    changes = [change for change in events if not change.part]
    if not changes or changes[0].seq:
        yield VersionSpan(1, changes[0].seq if changes else None, None, b"")

    # A large snapshot is split over several events, whose ids extend that of the first.
    for change, following in pairwise([*changes, None]):
        if change is not None:
            parts = {each.part: each.state for each in events if each.id.startswith(f"{change.id}/")}
            began = _unpacked(change.state + b"".join(parts[part] for part in sorted(parts))) if change.state else b""
            software = Software(change.version, change.code_sha256)
            yield VersionSpan(change.seq + 1, following.seq if following else None, software, began)


def _unpacked(state: bytes) -> bytes:
    """Unpack a snapshot. Raises ArchiveError if it is damaged or too large."""
    unpacking = zlib.decompressobj()
    try:
        data = unpacking.decompress(state, MAX_STATE_BYTES)
    except zlib.error as error:
        raise ArchiveError(f"books.jsonl: a saved state cannot be unpacked: {error}") from None
    if not unpacking.eof:
        raise ArchiveError(f"books.jsonl: a saved state is truncated, or larger than {MAX_STATE_BYTES:,} bytes")
    return data


def _range_in_words(span: VersionSpan) -> str:
    return f"journal records {span.first:,} to {f'{span.last:,}' if span.last else 'the end'}"


def _reuse(running: StoppableBook, rebuilt: Sequence[RebuiltSpan], span: VersionSpan, log: CheckedLog) -> int:
    """Pass over a span if it was rebuilt before, and the log has the same events. Return the `seq` of its last record.

    Otherwise return 0 and change nothing. Only repeating the span can name its first difference.
    """
    known = next((candidate for candidate in rebuilt if candidate.covers(span)), None)
    if known is None or not log.advance_if_equal(known.events):
        return 0
    if known.ended:
        running.restore(known.ended)
    return known.last_seq


def _repeat(
    running: StoppableBook, journal: JournalReader, span: VersionSpan, log: CheckedLog, on_record: OnRecord
) -> int:
    """Feed a span to the agents, compare their events with the log, and return the `seq` of the last record."""
    seq = span.first - 1
    stopped = None
    try:
        for records in journal.batches(span.first, span.last):
            for _, outcome in running.decisions(records):
                if isinstance(outcome, StoppedError):
                    stopped = outcome
                    continue
                for event in outcome:
                    log.derived(event)
            seq = records[-1].seq
            on_record(seq)

        # A live book gets past a failure only if a kill winds it down.
        if stopped and not running.is_winding_down:
            raise stopped
    except QuorumError:
        log.settle()  # events rebuilt before the error may already differ
        raise
    log.settle()
    return seq


def is_report(line: bytes) -> bool:
    """Return whether an alert came from outside the deterministic trading core, so that no audit can reproduce it."""
    try:
        alert = msgspec.json.decode(line, type=EventHead)
    except UNREADABLE:
        return False
    return alert.type == ProcessingFailed.__name__ or not alert.seq
