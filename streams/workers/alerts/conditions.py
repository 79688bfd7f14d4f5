"""Finds the problems for which nobody emits an event: missing workers, stale prices, and losses without a breaker."""

from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from decimal import Decimal
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.connectors.alerts.routes import Routes
from quorum.market.calendar import calendars, entry_hours
from quorum.projection.projection import EquityPoint
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.events.operations import ExecutorReported, JournalProcessed
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.ops.book_view import MAX_RECORD_AGE_NS, BookView
from quorum.streams.ops.overview import Overview
from quorum.streams.workers.alerts.events import breaker_incident
from quorum.streams.workers.alerts.outbox import Outbox, notice_of

LOSS_WINDOW_NS = NS_PER_DAY + NS_PER_MIN
"""Period over which losses are measured, in ns: a day, plus a minute to include yesterday's equity sample."""
_PRICE_EVENT_TYPES = frozenset(kind.__name__ for kind in MARKET_EVENTS)


class OpenProblem(NamedTuple):
    """Something that is wrong right now. `incident` is an id that stays the same for as long as the problem lasts."""

    incident: str
    kind: NoticeKind
    severity: Severity
    text: str
    book: str = ""


class _RecordHeader(msgspec.Struct, gc=False):
    """The few fields of a journal record that are needed here."""

    type: str
    book: str
    key: str
    occurred_at: int


_decode_headers = msgspec.json.Decoder(_RecordHeader).decode_lines


class ConditionWatch:
    """Tracks each book's prices, progress and equity, in order to find problems that no event reports."""

    def __init__(self, loss_pct: float) -> None:
        self._loss_pct = loss_pct
        self._overview = Overview()
        self._priced_at: dict[tuple[str, str], int] = {}
        self._prices_expected_since: dict[tuple[str, str], int] = {}
        self._equity_history: dict[str, deque[EquityPoint]] = defaultdict(deque)

    def on_journal(self, frame: bytes, written_at: int) -> None:
        """Learn from a journal record when each instrument last had a price, and that the sequencer was alive.

        `frame` is the record's value, and `written_at` is when it was written, in ns.
        """
        try:
            headers = _decode_headers(frame)
        except UNREADABLE:
            return

        for header in headers:
            if header.type in _PRICE_EVENT_TYPES:
                self._priced_at[header.book, header.key] = header.occurred_at

        # Only the time of writing is needed here. A `seq` of 0 leaves the journal's known length unchanged.
        self._overview.record_journal_ends({header.book: 0 for header in headers}, written_at)

    def on_event(self, event: Event) -> None:
        """Update what is known of a book's settings, progress, executor or equity. Other events are ignored."""
        if isinstance(event, BookChanged | BookRetired | JournalProcessed | ExecutorReported):
            self._overview.apply(event)
        elif isinstance(event, EquityMarked):
            history = self._equity_history[event.book]

            # A restarted desk repeats its last samples of equity.
            if not history or event.observed_at > history[-1].at:
                history.append(EquityPoint.of(event))

            # Only the samples within the window for losses are needed.
            while history[0].at < history[-1].at - LOSS_WINDOW_NS:
                history.popleft()

    @property
    def views(self) -> Mapping[str, BookView]:
        """What is known of each book, by name."""
        return self._overview.books

    @property
    def has_paper_book(self) -> bool:
        """Whether the simulated exchange executes the orders of a book that is not retired."""
        return any(view.money_kind == "paper" for view in self._overview.sorted_views())

    def problems(
        self, books: Iterable[Book], open_incidents: Mapping[str, NoticeQueued], now: int
    ) -> Iterator[OpenProblem]:
        """Yield the problems that the books have at `now`, in ns.

        `open_incidents` are the problems already reported, by name. Each continues until there is evidence
        that it has ended.
        """
        for book in books:
            view = self._overview.books.get(book.name) or BookView(book=book.name)

            # A desk that failed counts as stopped until it has processed a record from after the failure.
            desk_failures = [
                notice for notice in open_incidents.values() if notice.kind == "stopped" and notice.book == book.name
            ]
            for failure in desk_failures:
                if view.desk_time <= failure.observed_at:
                    yield OpenProblem(failure.incident, failure.kind, failure.severity, failure.text, book.name)
            yield from _missing_workers(view, now, is_stopped=bool(desk_failures))

            # An open invariant breaker has already reported that the book and the venue differ.
            is_difference_reported = breaker_incident(book.name, "invariant", book.name) in open_incidents
            if text := "; ".join(view.venue_problems(now, with_mismatches=not is_difference_reported)):
                yield OpenProblem(f"{book.name}/venue", "venue", "critical", text, book.name)

            yield from self._loss_problems(book, view)

            # Without a sequencer every price goes stale, and the alert about the sequencer covers that.
            is_sequencer_alive = now - view.journal_written_at <= MAX_RECORD_AGE_NS
            for problem in self._stale_price_problems(book, open_incidents, now):
                if problem.incident in open_incidents or is_sequencer_alive:
                    yield problem

    def _loss_problems(self, book: Book, view: BookView) -> Iterator[OpenProblem]:
        """Yield a problem if the book has lost `loss_pct` or more of its equity within the last 24 hours."""
        history = list(self._equity_history[book.name])
        breaker_limit_pct = book.breakers.max_rolling_loss_pct
        does_breaker_trip_first = breaker_limit_pct and breaker_limit_pct <= self._loss_pct  # it has its own alert
        if not history or does_breaker_trip_first:
            return

        # A new book can lose money before its first sample, so its starting cash counts as a sample too.
        latest = history[-1]
        if view.begun_at >= latest.at - LOSS_WINDOW_NS:
            history.append(EquityPoint(view.begun_at, book.cash, Decimal(0)))

        # The fall is measured in profit, not in equity, so that a withdrawal is no loss.
        losses_pct = (100 * (point.profit - latest.profit) / point.equity for point in history if point.equity > 0)
        lost_pct = max(losses_pct, default=0)
        if lost_pct >= self._loss_pct:
            equity = f"{latest.equity:,.2f} {book.currency}"
            text = f"the book has lost {lost_pct:.1f} % within 24 hours; its equity is {equity}"
            yield OpenProblem(f"{book.name}/loss", "loss", "critical", text, book.name)

    def _stale_price_problems(self, book: Book, open_incidents: Collection[str], now: int) -> Iterator[OpenProblem]:
        """Yield a problem for each instrument that should be trading but has had no price for too long."""
        # A feed of bars is silent between two bars, so allow for at least two of them.
        limit_s = max(book.risk.max_price_age_s, 2 * book.features.bar_s)
        for instrument, *schedules in zip(book.instruments, calendars(book), entry_hours(book), strict=True):
            key = (book.name, instrument.id)
            incident = f"{book.name}/stale/{instrument.id}"[:255]  # PagerDuty's limit

            is_closed = any(schedule and not schedule.is_open(now) for schedule in schedules)
            if is_closed or not _is_in_use(book, instrument, now):  # no price is expected
                self._prices_expected_since[key] = now
                continue

            # A new worker starts counting now, except that an open incident lasts until a price arrives.
            expected_since = self._prices_expected_since.setdefault(key, 0 if incident in open_incidents else now)
            silent_since = max(expected_since, self._priced_at.get(key, 0))
            if now - silent_since > limit_s * NS_PER_S:
                text = (
                    f"the book has had no fresh price of {instrument.id} for over {limit_s} s, and opens nothing in it"
                )
                yield OpenProblem(incident, "stale-data", "warning", text, book.name)


def _is_in_use(book: Book, instrument: Instrument, now: int) -> bool:
    """Return whether an instrument is in the book's universe at `now` and, if a future, is the contract to trade."""
    if not instrument.is_member(now):
        return False
    return not instrument.expiry or book.is_current(instrument, now)


def _missing_workers(view: BookView, now: int, *, is_stopped: bool) -> Iterator[OpenProblem]:
    """Yield a problem if the book's sequencer or desk has fallen silent, or cannot keep up.

    `is_stopped` says that the desk is known to have failed, which has an alert of its own.
    """
    book = view.book
    if now - view.journal_written_at > MAX_RECORD_AGE_NS:
        text = "no sequencer writes the book's journal, so nothing is decided and commands wait"
        yield OpenProblem(f"{book}/sequencer", "worker", "critical", text, book)
        return

    # Behind a late sequencer, the desk's time is old through no fault of the desk.
    late_roles = view.backlog.late_roles
    if not late_roles and view.journal_written_at - view.desk_time > MAX_RECORD_AGE_NS:
        late_roles = ["desk"]

    if "sequencer" in late_roles:
        text = "the book's sequencer cannot keep up with its inputs, so prices and exits are late"
        yield OpenProblem(f"{book}/sequencer", "worker", "critical", text, book)
    if "desk" in late_roles and not is_stopped:
        text = "the book's desk is missing or behind the journal, so exits and commands are late"
        yield OpenProblem(f"{book}/desk", "worker", "critical", text, book)


class Incidents:
    """Turns lasting problems into alerts.

    An incident opens when its problem has lasted for the grace period, and is resolved when the problem has been absent
    for the same period.
    """

    def __init__(self, outbox: Outbox, grace_s: int) -> None:
        self._outbox = outbox
        self._grace_ns = grace_s * NS_PER_S
        self._unreported_change_at_by_incident: dict[str, int] = {}
        """When each problem appeared or vanished, for as long as that change waits for the grace period to end."""

    def update(self, problems: Iterable[OpenProblem], now: int) -> None:
        """Open an incident for each new problem, and resolve those whose problem is gone, after the grace period.

        `problems` must be all that exist at `now`, in ns. Incidents of circuit breakers are left alone, because a
        `BreakerReset` event ends them.
        """
        problem_by_incident = {problem.incident: problem for problem in problems}
        open_incidents = {
            name: notice for name, notice in self._outbox.open_incidents().items() if "/breaker/" not in name
        }

        # A problem of several books is sent as one notice, whose id the other books' incidents have as their `cause`.
        # That notice stays open while any of them still has the problem.
        needed_notice_ids = {open_incidents[name].cause for name in problem_by_incident if name in open_incidents}
        appeared = problem_by_incident.keys() - open_incidents.keys()
        vanished = {
            name
            for name, notice in open_incidents.items()
            if name not in problem_by_incident and notice.id not in needed_notice_ids
        }

        # A change that is undone within the grace period drops out here, and so is never reported.
        self._unreported_change_at_by_incident = {
            name: self._unreported_change_at_by_incident.get(name, now) for name in sorted(appeared | vanished)
        }
        for name, began_at in self._unreported_change_at_by_incident.items():
            if now - began_at < self._grace_ns:
                continue
            if name in problem_by_incident:
                # Other books' incidents with the same problem open with it, and must not open again in this loop.
                for opened in self._open_with_duplicates(name, problem_by_incident, now):
                    del problem_by_incident[opened]
            elif name in open_incidents:
                self._outbox.resolve(name, began_at)

        # Only the changes that still wait are kept. The others have just been reported.
        self._unreported_change_at_by_incident = {
            name: began_at
            for name, began_at in self._unreported_change_at_by_incident.items()
            if now - began_at < self._grace_ns
        }

    def _open_with_duplicates(self, name: str, problem_by_incident: Mapping[str, OpenProblem], now: int) -> list[str]:
        """Open an incident, and return its name with those of the duplicates that were opened with it.

        One worker serves many books, and its failure should send one alert. So other books with the same new problem
        get silent incidents, which name this one as their `cause` and keep it open.
        """
        notice = self._notice_for(problem_by_incident[name])
        duplicates = self._duplicates_of(notice, problem_by_incident)
        if duplicates:
            books = ", ".join(duplicate.book for duplicate in duplicates)
            text = f"{notice.text}. The same holds for {len(duplicates)} more: {books}"
            notice = replace(notice, text=text[:MAX_NOTE_CHARS])

        self._outbox.add(notice, now)
        for duplicate in duplicates:
            self._outbox.add(replace(duplicate, cause=notice.id), now, is_silent=True)
            self._unreported_change_at_by_incident[duplicate.incident] = (
                notice.occurred_at
            )  # its grace period is over too
        return [name, *(duplicate.incident for duplicate in duplicates)]

    def _duplicates_of(
        self, notice: NoticeQueued, problem_by_incident: Mapping[str, OpenProblem]
    ) -> list[NoticeQueued]:
        """Return the notices of other books' new problems that would send the same text to the same channels."""
        if notice.kind not in ("worker", "venue"):  # only these are shared between books
            return []

        channels_for = self._outbox.routes.channels_for

        # A problem that exists and whose change has not been reported yet is new.
        new_notices = (
            self._notice_for(problem_by_incident[name])
            for name in self._unreported_change_at_by_incident
            if name in problem_by_incident and name != notice.incident
        )
        return [
            other
            for other in new_notices
            if other.book and other.text == notice.text and channels_for(other) == channels_for(notice)
        ]

    def _notice_for(self, problem: OpenProblem) -> NoticeQueued:
        """Build the notice that opens a problem's incident, dated when the problem first appeared."""
        name, kind, severity, text, book = problem
        began_at = self._unreported_change_at_by_incident[name]
        return notice_of(f"{name}/{began_at}", kind, severity, text, at=began_at, book=book, incident=name)


def misrouted(routes: Routes, book_names: Collection[str]) -> Iterator[OpenProblem]:
    """Yield a problem for each unknown book that a route names. A typing error would silence a book's alerts."""
    for name in sorted({name for route in routes.routes for name in route.books}.difference(book_names)):
        text = f"a route names book {name}, which this cluster does not have; correct the routes file, or add the book"
        yield OpenProblem(f"route/{name}", "channel", "warning", text)
