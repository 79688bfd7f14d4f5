"""The live executor of one book at one venue: runs the driver on the book's log, and says how it is doing.

It keeps nothing but what the log contains. After any failure of the log it starts over from there.
"""

import secrets
import threading
import time
from abc import abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import partial
from logging import getLogger
from textwrap import shorten
from typing import Any, Protocol

from msgspec.structs import replace

from quorum.agents.executor import share_count
from quorum.agents.executor.core import unsafe_to_leave
from quorum.agents.executor.entries import exposed
from quorum.agents.executor.messages import BookPause, Halt, Kill
from quorum.agents.executor.protection import blocked_by
from quorum.agents.executor.reconcile import unfinished
from quorum.agents.executor.state import RECONCILE_NS
from quorum.agents.policy.authority import MAX_AGE_NS, Authority
from quorum.archive.venue_calendars import with_venue_calendars
from quorum.connectors.venues.protocol import Venue
from quorum.display.output import printable
from quorum.market.calendar import Calendar, calendars
from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS
from quorum.schemas.errors import BookError, OutageError, UnprotectedError, VenueError
from quorum.schemas.events.control import BookPaused, KillSwitchPulled
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.schemas.venue import Market
from quorum.streams.event_log import EventLog
from quorum.streams.ops.book_view import SILENT_NS
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import Gauge
from quorum.streams.supervisor.restart_loop import Probe, Threads, Turns, WorkerService, restart_on_failure
from quorum.streams.supervisor.shutdown import end_process
from quorum.streams.workers.executor.account_checks import check_access, check_instrument, disagreement
from quorum.streams.workers.executor.driver import IDLE_S, Driver, ExecutorLog, Standby
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import POLL_S, Registry

PART = "venue"
REPORT_S = 5.0
WIND_DOWN_NS = 8 * NS_PER_S
"""Time in ns that a shutdown may spend canceling entries and placing missing stops.

It leaves room within `END_S` for one more call that times out.
"""
HUNG_S = 300
"""Seconds without a heartbeat or a restart after which the process exits as hung.

Request timeouts are not enough, because a response that arrives a byte at a time never triggers them.
"""
_LABELS = ("book", "venue")
RECONCILED = Gauge("quorum_venue_reconciled_time_seconds", "Time of the last comparison.", _LABELS)
DIFFERENCES = Gauge("quorum_venue_differences", "Differences that it found.", _LABELS)
READY = Gauge("quorum_venue_ready", "1 while the executor reports no problem.", _LABELS)
log = getLogger("quorum.executor")


def require_safe(venue: Venue, *, cannot_withdraw: bool) -> None:
    """Raise VenueError if the key or the account rules out trading, and log lesser findings."""
    for subject, verdict, text in check_access(venue.access(), cannot_withdraw=cannot_withdraw):
        if verdict == "unsafe":
            raise VenueError(f"{subject}: {text}")
        if verdict != "ok":
            log.warning("%s: %s", subject, text)


def outage_during(check: Callable[[], None]) -> str:
    """Run a check of an account. Return why it has to be repeated later, or an empty string if it has passed.

    Raises VenueError if it has failed.
    """
    try:
        check()
    except OutageError as error:
        reason = f"no order is sent until the account can be checked: {error}"
        log.warning(reason)
        return reason
    return ""


def await_venue(check: Callable[[], None], health: Health, stopping: threading.Event) -> bool:
    """Repeat a check until the venue answers. Return False if `stopping` was set first. Raises VenueError."""
    while reason := outage_during(check):
        if stopping.wait(health.waiting(PART, reason)):
            return False
    health.gone(PART)
    return True


def await_book(registry: Registry, name: str, stopping: threading.Event) -> bool:
    """Wait until a desk has started a book. Return False if `stopping` was set first."""
    registry.load()
    if name in registry.retired:
        raise BookError(f"{name} has been retired; give the book a new name")

    if not registry.started_at(name):
        log.warning("waiting for `quorum live` or `quorum books apply` to start the book", extra={"book": name})
    while not registry.started_at(name) and not stopping.is_set():
        registry.refresh(POLL_S)
    return not stopping.is_set()


def turn(driver: Driver, orders: OrderSource) -> None:
    """Make one call to the venue, then take new orders. Wait for them only if there was nothing to do."""
    for request in orders.poll(0 if driver.work() else IDLE_S):
        driver.submit(request)


def wind_down(driver: Driver, orders: OrderSource, clock: Callable[[], int]) -> None:
    """Cancel the entries whose fills would need a stop, and place the stops that are lacking, for a limited time."""
    state = driver.state
    deadline = clock() + WIND_DOWN_NS
    state.is_stopping = True

    entries = [placed.order for instrument in state.instruments.values() for placed in exposed(instrument)]
    for entry in entries:
        log.warning("%s: canceling an entry, which could fill without a stop", entry.request.instrument)

    while (unsafe_to_leave(state) or not all(entry.is_ended for entry in entries)) and clock() < deadline:
        turn(driver, orders)


class OrderSource(Protocol):
    """Follows a book's orders and cancels."""

    def poll(self, wait_s: float) -> Sequence[Any]:
        """Return the new requests as soon as there is one."""

    def close(self) -> None:
        """Disconnect."""


class HaltSource(Protocol):
    """Follows pauses and kills on `control`, so that they work while the desk does not."""

    def poll(self, book: Book, now: int) -> Iterable[Halt]:
        """Return the new halts that the book's desk would obey. Never waits."""

    def close(self) -> None:
        """Disconnect."""


class OwnLog(ExecutorLog, Protocol):
    """The driver's log, which no other executor of the book and venue can write."""

    def new_orders(self) -> OrderSource:
        """Return a reader of the order and cancel requests that come after those that `read` has returned."""

    def report(self, report: ExecutorReported) -> None:
        """Write the executor's heartbeat. Raises if the write fails or another executor has taken over."""


def halt_of(command: Event, book: Book, deployment: str, written_at: int, now: int) -> Halt | None:
    """Return the halt if the command is a pause or a kill that the book's desk would obey.

    A kill that has waited for over an hour counts as a pause: only a desk closes positions that late. A halt
    that is dated in the future is left to the desk too, because it would look new each time that it is read.
    """
    if not isinstance(command, BookPaused | KillSwitchPulled):
        return None

    sent_at = min(now, written_at)
    is_recent = sent_at - MAX_AGE_NS <= command.occurred_at <= sent_at + MAX_CLOCK_SKEW_NS
    is_for_here = command.key == book.name and (not command.signature or command.deployment == deployment)
    is_obeyed = is_recent and is_for_here and not Authority().why_refused(book, replace(command, observed_at=sent_at))
    if not is_obeyed:
        return None

    at = min(command.occurred_at, now)
    is_old = command.occurred_at < now - MAX_AGE_NS
    return BookPause(at) if isinstance(command, BookPaused) or is_old else Kill(at)


class Executing(WorkerService):
    """Executes a running book's orders at one venue, within the limits of the local file `book`."""

    def __init__(
        self, event_log: EventLog, book: Book, name: str, venue: Venue, health: Health, clock: SteadyClock
    ) -> None:
        """`venue` must use the same `clock`. One that jumped ahead and back would hide the trades in between."""
        self._clock = clock
        self._event_log = event_log
        self._book = book
        self._name = name
        self._venue = venue
        self._health = health
        self._registry = Registry(event_log)
        self._standby = Standby(venue, clock)
        self._id = secrets.token_hex(8)
        """Tells this process's reports from those of others."""
        self._problem = "starting"
        self._reported_at: float | None = None
        self._counted_at = 0
        """Time of the inventory that it has last reported."""
        self._silent_s = 0
        self._vetted: dict[str, tuple[Market, str, int]] = {}
        """By instrument: the rules that were last checked, what ruled out entries, and when."""
        health.starting(PART)
        health.probe("account", self._why_not_ready)
        health.probe("clock", clock.reason)
        READY.labels(book.name, name).set_function(lambda: not self._why_not_ready())

    def run(self, stopping: threading.Event) -> None:
        """Execute until `stopping` is set, which the book's retirement also does. Stops and exits stay at the venue.

        Raises ReplacedError if another executor takes over. Other errors come before the fencing, so that a wrong
        command does not end a working executor. At the end, it raises UnprotectedError if a stop may be lacking.
        """
        with closing(self._registry) as registry, Threads() as threads:
            if not await_book(registry, self._book.name, stopping):
                return
            if reason := disagreement(self._book, self._name, registry):
                raise BookError(reason)

            Threads().start("watchdog", Probe(self._count_silence, 1).run, stopping)
            threads.start("standby", partial(self._standby.supervised, self._health))
            threads.start("pushes", partial(self._venue.listen, self._standby.turn))
            leaving = Threads()
            leaving.start("wind-down", self._await_safety, stopping)

            # After a failure of the log or the venue, the executor starts over from the log.
            work = partial(super().run, stopping)
            only = (*self._event_log.errors, VenueError)
            explain = self._event_log.why_failed
            restart_on_failure(explain, self._health, PART, work, stopping, only=only, on_failure=self._on_failure)

            leaving.stop("wind-down")  # sets `stopping`
            if danger := self._danger():
                raise UnprotectedError(danger)

    def _await_safety(self, stopping: threading.Event) -> None:
        """Have the standby wind down too, and log the result in time: a call to the log may outlast the process."""
        stopping.wait()
        self._standby.is_stopping = True

        deadline = time.monotonic_ns() + WIND_DOWN_NS
        danger = self._danger()
        while danger and time.monotonic_ns() < deadline:
            time.sleep(IDLE_S)
            danger = self._danger()
        if danger:
            log.warning(danger)

    def _danger(self) -> str:
        names = ", ".join(self._standby.unsafe_to_leave())
        return names and f"{names}: a position or a resting entry may be WITHOUT A STOP; check it at the venue"

    @abstractmethod
    def _take_over(self) -> OwnLog:
        """Become the only executor of the book at the venue."""

    @abstractmethod
    def _halts(self) -> HaltSource:
        """Start to follow pauses and kills."""

    def _check_account(self) -> None:
        """Raise VenueError unless the account is safe to trade. By default, the caller has already made sure."""

    def _on_failure(self, reason: str) -> None:
        self._problem = reason
        if self._standby.is_needed:  # the failures start anew, so that no liveness probe ends the process
            self._health.gone(PART)

    def turns(self) -> Turns:
        """Fence off earlier executors, rebuild the state from the log, and execute until the book is retired."""
        self._silent_s = 0
        book = self._book.name
        fenced = self._take_over()
        self._report(fenced, self._problem)
        self._check_account()
        driver = Driver(book, self._book.accounts[self._name], self._venue, fenced, self._clock, self._standby)
        self._health.running(PART)

        with closing(fenced.new_orders()) as orders, closing(self._halts()) as halts:
            self._follow_settings(driver)
            while True:
                try:
                    yield 0
                except GeneratorExit:  # the worker is being stopped
                    break

                # New settings, pauses and kills take effect before the next call to the venue.
                if self._registry.refresh():
                    self._follow_settings(driver)
                if book in self._registry.retired:
                    log.info("exiting: the book has been retired", extra={"book": book})
                    return
                self._vet_instruments(driver)
                for halt in halts.poll(self._running_book(), self._clock()):
                    driver.submit(halt)

                # The report is a heartbeat, which is sent early if it has news.
                problem = _problem_of(driver) or driver.state.entry_ban
                has_news = problem != self._problem or driver.state.inventory.at != self._counted_at
                if self._report_age_s() >= REPORT_S or has_news:
                    self._report(fenced, problem, driver)
                    RECONCILED.labels(book, self._name).set(driver.state.reconciled_at / NS_PER_S)
                    DIFFERENCES.labels(book, self._name).set(len(driver.state.differences))

                turn(driver, orders)
            wind_down(driver, orders, time.monotonic_ns)
        self._report(fenced, "stopped; only orders that rest at the venue protect its positions")

    def _follow_settings(self, driver: Driver) -> None:
        """Take from the running book what makes the executor more careful, and nothing else."""
        driver.state.entry_ban = disagreement(self._book, self._name, self._registry)
        own = self._book.accounts[self._name]
        driver.state.account = own.tightened(self._running_book().accounts.get(self._name, own))

        # If the file and the running book differ on trading hours, the executor watches prices around the clock.
        in_file = _calendars_by_id(with_venue_calendars(self._book, self._running_book()))
        running = _calendars_by_id(self._running_book())
        for key, instrument in driver.state.instruments.items():
            instrument.calendar = running.get(key) if running.get(key) is in_file.get(key) else None

    def _running_book(self) -> Book:
        return next((each for each in self._registry.books if each.name == self._book.name), self._book)

    def _vet_instruments(self, driver: Driver) -> None:
        """Allow entries only in instruments that fit the venue's rules and have the book's leverage."""
        for instrument in self._venue.instruments:
            traded = driver.state.instruments[instrument.id]
            now = self._clock()
            market, ban, vetted_at = self._vetted.get(instrument.id, (None, "", 0))

            # The check is repeated when the venue's rules change, and every minute while entries are banned.
            is_due = market != traded.market or (ban and now - vetted_at > RECONCILE_NS)
            if traded.is_listed and is_due:
                ban = self._objection(instrument, traded.market)
                self._vetted[instrument.id] = traded.market, ban, now
            traded.entry_ban = ban

    def _objection(self, instrument: Instrument, market: Market) -> str:
        """Check an instrument and set its leverage. Return why entries are ruled out, or an empty string."""
        findings = [each for each in check_instrument(self._book, instrument, market) if each.verdict != "ok"]
        for subject, _, text in findings:
            log.warning("%s: %s", subject, text)

        try:
            with self._standby.turn:
                self._venue.prepare(instrument)
        except VenueError as error:
            return f"leverage and margin mode cannot be set: {error}"
        return next((each.text for each in findings if each.verdict == "unsafe"), "")

    def _report(self, fenced: OwnLog, problem: str, driver: Driver | None = None) -> None:
        """Write a heartbeat to the log, with the present problem and what the driver has last seen at the venue."""
        book = self._book.name
        now = self._clock()
        text = printable(problem)[:MAX_NOTE_CHARS]
        fields: dict[str, object] = {"venue": self._name, "cause": self._id, "problem": text}
        if driver:
            seen = driver.state.inventory
            fields |= {"counted_at": seen.at, "left": _listed(seen.books), "others": _listed(seen.others)}
            self._counted_at = seen.at
        if driver and problem:
            fields |= {
                "has_difference": problem == _difference_of(driver),
                "only_bans_entries": not _problem_of(driver),
            }
        fenced.report(derived_event(ExecutorReported, self._id, PART, now, book=book, at=now, **fields))

        if problem != self._problem:
            log.info(problem or "ready: book and venue agree")
        self._problem = problem
        self._reported_at = time.monotonic()
        self._silent_s = 0

    def _report_age_s(self) -> float:
        return 0.0 if self._reported_at is None else time.monotonic() - self._reported_at

    def _why_not_ready(self) -> str:
        is_silent = self._report_age_s() > SILENT_NS / NS_PER_S
        return self._problem or ("a call to the log or the venue hangs" if is_silent else "")

    def _count_silence(self) -> str:
        """End a hung process. Seconds are counted, not measured: being suspended is not hanging."""
        self._silent_s += 1
        if self._silent_s > HUNG_S:
            end_process("a call to the log or the venue hangs; exiting, so that a supervisor can restart the executor")
        return ""


def _calendars_by_id(book: Book) -> dict[str, Calendar | None]:
    return {each.id: calendar for each, calendar in zip(book.instruments, calendars(book), strict=True)}


def _listed(items: Sequence[str]) -> str:
    return shorten(printable(", ".join(items)), MAX_NOTE_CHARS, placeholder=" and more")


def _problem_of(driver: Driver) -> str:
    """Return why the driver cannot trade normally, or an empty string."""
    state = driver.state
    active = (
        (key, instrument) for key, instrument in state.instruments.items() if instrument.orders and instrument.is_listed
    )
    undone = ((key, unfinished(instrument)) for key, instrument in active)
    first_undone = next((f"{key}: {text}; check it at the venue" for key, text in undone if text), "")

    # A failed call counts until the next reconciliation is complete.
    if driver.failed_at > state.reconciled_at:
        return f"{first_undone} ({driver.failure})" if first_undone else driver.failure
    if not state.reconciled_at:
        return "comparing the book with the venue"

    for key, instrument in state.instruments.items():
        # While the share count differs, the blocker may be the book's own stop, under a new id.
        if instrument.orders and instrument.blocker and instrument.count != "differs":
            return f"{key}: {blocked_by(instrument.blocker)}; cancel it at the venue, and the executor carries on"
    return _difference_of(driver) or first_undone


def _difference_of(driver: Driver) -> str:
    """Return a lasting difference between book and venue, or an empty string."""
    state = driver.state
    for key, instrument in state.instruments.items():
        if changed := share_count.reported(state, instrument):
            return f"{key}: {changed.text}; see docs/runbook.md#changed-shares"

    # Until book and venue have first agreed, a difference counts at once.
    found = (each for each in state.differences if each.halts)
    lasting = (each for each in found if each in state.lasting or not state.instruments[each.instrument].opened_at)
    return next((f"{each.instrument}: {each.text}; run `quorum venue check --reconcile`" for each in lasting), "")
