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
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.events.operations import ExecutorReported, JournalProcessed
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.streams.ops.book_view import OLD_NS, BookView
from quorum.streams.ops.overview import Overview
from quorum.streams.workers.alerts.events import breaker_incident
from quorum.streams.workers.alerts.outbox import Outbox, notice_of

LOSS_WINDOW_NS = NS_PER_DAY + NS_PER_MIN
"""Period over which losses are measured, in ns: a day, plus a minute to include yesterday's equity sample."""
_PRICES = frozenset(kind.__name__ for kind in MARKET_EVENTS)


class OpenProblem(NamedTuple):
    """Something that is wrong right now. `incident` is an id that stays the same for as long as the problem lasts."""

    incident: str
    kind: NoticeKind
    severity: Severity
    text: str
    book: str = ""


class _Entry(msgspec.Struct, gc=False):
    """The few fields of a journal record that are needed here."""

    type: str
    book: str
    key: str
    occurred_at: int


_entries = msgspec.json.Decoder(_Entry).decode_lines


class ConditionWatch:
    """Tracks each book's prices, progress and equity, in order to find problems that no event reports."""

    def __init__(self, loss_pct: float) -> None:
        self._loss_pct = loss_pct
        self._overview = Overview()
        self._priced_at: dict[tuple[str, str], int] = {}
        self._expected_since: dict[tuple[str, str], int] = {}
        self._marks: dict[str, deque[EquityPoint]] = defaultdict(deque)

    def on_journal(self, frame: bytes, written_at: int) -> None:
        """Note from a journal record when each instrument last had a price, and that the sequencer was alive.

        `frame` is the record's value, and `written_at` is when it was written, in ns.
        """
        try:
            entries = _entries(frame)
        except UNREADABLE:
            return
        self._priced_at.update(((each.book, each.key), each.occurred_at) for each in entries if each.type in _PRICES)
        self._overview.at_end_of_journal({each.book: 0 for each in entries}, written_at)

    def on_event(self, event: Event) -> None:
        """Note a book's settings, progress, executor or equity."""
        if isinstance(event, BookChanged | BookRetired | JournalProcessed | ExecutorReported):
            self._overview.apply(event)
        elif isinstance(event, EquityMarked):
            marks = self._marks[event.book]
            if not marks or event.observed_at > marks[-1].at:
                marks.append(EquityPoint.of(event))
            while marks[0].at < marks[-1].at - LOSS_WINDOW_NS:
                marks.popleft()

    @property
    def has_paper_book(self) -> bool:
        """Whether the simulated exchange executes the orders of a book that is not retired."""
        return any(view.money == "paper" for view in self._overview.in_order())

    def problems(self, books: Iterable[Book], incidents: Mapping[str, NoticeQueued], now: int) -> Iterator[OpenProblem]:
        """Yield the problems that the books have at `now`, in ns.

        `incidents` are the problems already reported, by name. Each continues until there is evidence that it has
        ended.
        """
        for book in books:
            view = self._overview.books.get(book.name) or BookView(book=book.name)
            stops = [each for each in incidents.values() if each.kind == "stopped" and each.book == book.name]
            for stop in (each for each in stops if view.entry_at <= each.observed_at):
                yield OpenProblem(stop.incident, stop.kind, stop.severity, stop.text, book.name)
            yield from _missing_workers(view, now, is_stopped=bool(stops))
            is_reported = breaker_incident(book.name, "invariant", book.name) in incidents
            if text := "; ".join(view.venue_problems(now, differences=not is_reported)):
                yield OpenProblem(f"{book.name}/venue", "venue", "critical", text, book.name)
            yield from self._loss(book, view)
            for problem in self._stale_prices(book, incidents, now):
                if problem.incident in incidents or now - view.journal_at <= OLD_NS:  # else: no sequencer
                    yield problem

    def _loss(self, book: Book, view: BookView) -> Iterator[OpenProblem]:
        """Measure the fall in profit, so that a withdrawal is no loss. Skip a book whose own breaker reports it."""
        marks = list(self._marks[book.name])
        limit = book.breakers.max_rolling_loss_pct
        if not marks or (limit and limit <= self._loss_pct):
            return
        last = marks[-1]
        if view.begun_at >= last.at - LOSS_WINDOW_NS:
            marks.append(EquityPoint(view.begun_at, book.cash, Decimal(0)))
        lost_pct = max(
            (100 * (each.profit - last.profit) / each.equity for each in marks if each.equity > 0), default=0
        )
        if lost_pct >= self._loss_pct:
            text = (
                f"the book has lost {lost_pct:.1f} % within 24 hours; its equity is {last.equity:,.2f} {book.currency}"
            )
            yield OpenProblem(f"{book.name}/loss", "loss", "critical", text, book.name)

    def _stale_prices(self, book: Book, incidents: Collection[str], now: int) -> Iterator[OpenProblem]:
        limit_s = max(book.risk.max_price_age_s, 2 * book.features.bar_s)
        for instrument, *hours in zip(book.instruments, calendars(book), entry_hours(book), strict=True):
            place = (book.name, instrument.id)
            incident = f"{book.name}/stale/{instrument.id}"[:255]
            is_closed = any(each and not each.is_open(now) for each in hours)
            if (
                is_closed
                or not instrument.is_member(now)
                or (instrument.expiry and not book.is_current(instrument, now))
            ):
                self._expected_since[place] = now
                continue
            since = self._expected_since.setdefault(place, 0 if incident in incidents else now)
            if now - max(since, self._priced_at.get(place, 0)) > limit_s * NS_PER_S:
                text = (
                    f"the book has had no fresh price of {instrument.id} for over {limit_s} s, and opens nothing in it"
                )
                yield OpenProblem(incident, "stale-data", "warning", text, book.name)


def _missing_workers(view: BookView, now: int, *, is_stopped: bool) -> Iterator[OpenProblem]:
    book = view.book
    if now - view.journal_at > OLD_NS:
        text = "no sequencer writes the book's journal, so nothing is decided and commands wait"
        yield OpenProblem(f"{book}/sequencer", "worker", "critical", text, book)
    elif view.journal_at - view.entry_at > OLD_NS and not is_stopped:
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
        self._changed_at: dict[str, int] = {}

    def update(self, problems: Iterable[OpenProblem], now: int) -> None:
        """Open an incident for each new problem, and resolve those whose problem is gone, after the grace period.

        `problems` must be all that exist at `now`, in ns. Incidents of circuit breakers are left alone, because a
        `BreakerReset` event ends them.
        """
        found = {problem.incident: problem for problem in problems}
        known = {name: each for name, each in self._outbox.open_incidents().items() if "/breaker/" not in name}
        shared = {known[name].cause for name in found if name in known}
        changed = (name for name in found.keys() ^ known.keys() if name in found or known[name].id not in shared)
        self._changed_at = {name: self._changed_at.get(name, now) for name in sorted(changed)}
        for name, since in self._changed_at.items():
            if now - since < self._grace_ns:
                continue
            if name in found:
                self._open(name, found, now)
            elif name in known:
                self._outbox.resolve(name, since)
        self._changed_at = {name: since for name, since in self._changed_at.items() if now - since < self._grace_ns}

    def _open(self, name: str, found: dict[str, OpenProblem], now: int) -> None:
        """Open an incident, and take it from `found`.

        One worker serves many books. Those with the same new problem and the same channels get silent incidents, which
        name this one as their `cause` and keep it open.
        """
        first = self._notice(found.pop(name))
        channels = self._outbox.routes.channels_for
        new = (found[each] for each in self._changed_at if each in found) if first.kind in ("worker", "venue") else ()
        same = (self._notice(each) for each in new if each.book and each.text == first.text)
        if others := [each for each in same if channels(each) == channels(first)]:
            text = f"{first.text}. The same holds for {len(others)} more: {', '.join(each.book for each in others)}"
            first = replace(first, text=text[:MAX_NOTE_CHARS])
        self._outbox.add(first, now)
        for other in others:
            self._outbox.add(replace(other, cause=first.id), now, is_silent=True)
            del found[other.incident]
            self._changed_at[other.incident] = first.occurred_at  # its wait is over too

    def _notice(self, problem: OpenProblem) -> NoticeQueued:
        name, kind, severity, text, book = problem
        since = self._changed_at[problem.incident]
        return notice_of(f"{name}/{since}", kind, severity, text, at=since, book=book, incident=name)


def misrouted(routes: Routes, known: Collection[str]) -> Iterator[OpenProblem]:
    """Yield the books that routes name but that are not `known`. A typing error would silence a book's alerts."""
    for name in sorted({name for route in routes.routes for name in route.books}.difference(known)):
        text = f"a route names book {name}, which this cluster does not have; correct the routes file, or add the book"
        yield OpenProblem(f"route/{name}", "channel", "warning", text)
