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
from quorum.agents.executor.constants import RECONCILE_NS
from quorum.agents.executor.core import unsafe_to_leave
from quorum.agents.executor.entries import entries_needing_stop
from quorum.agents.executor.messages import BookPause, Halt, Kill
from quorum.agents.executor.order_mismatches import describe_unfinished_work
from quorum.agents.executor.protection import describe_blocking_order
from quorum.agents.executor.state import ExecutorState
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
from quorum.streams.ops.book_view import MAX_EXECUTOR_SILENCE_NS
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import Gauge
from quorum.streams.supervisor.restart_loop import Probe, Threads, Turns, WorkerService, restart_on_failure
from quorum.streams.supervisor.shutdown import end_process
from quorum.streams.workers.executor.account_checks import check_access, check_instrument, disagreement
from quorum.streams.workers.executor.driver import IDLE_S, Driver, ExecutorLog, Standby
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.registry import POLL_S, Registry

SERVICE_NAME = "venue"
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
        pause_s = health.waiting(SERVICE_NAME, reason)  # shows the outage on the health page
        if stopping.wait(pause_s):
            return False
    health.gone(SERVICE_NAME)  # takes the outage off the health page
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


def work_and_take_orders(driver: Driver, orders: OrderSource) -> None:
    """Make one call to the venue, then take new orders. Wait for them only if there was nothing to do."""
    has_called_venue = driver.work()
    for request in orders.poll(0 if has_called_venue else IDLE_S):
        driver.submit(request)


def wind_down(driver: Driver, orders: OrderSource, clock: Callable[[], int]) -> None:
    """Cancel the entries whose fills would need a stop, and place the stops that are lacking, for a limited time."""
    state = driver.state
    deadline = clock() + WIND_DOWN_NS
    state.is_stopping = True  # this makes the driver cancel those entries, as it works in the loop below

    entries = [placed.order for instrument in state.instruments.values() for placed in entries_needing_stop(instrument)]
    for entry in entries:
        log.warning("%s: canceling an entry, which could fill without a stop", entry.request.instrument)

    while unsafe_to_leave(state) or not all(entry.is_ended for entry in entries):
        if clock() >= deadline:
            return
        work_and_take_orders(driver, orders)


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
    dated more than `MAX_CLOCK_SKEW_NS` ahead gives None, because it would look new each time that it is read.
    """
    if not isinstance(command, BookPaused | KillSwitchPulled):
        return None

    sent_at = min(now, written_at)

    # These are the desk's own checks of a command: its age, its addressee and its signature.
    is_recent = sent_at - MAX_AGE_NS <= command.occurred_at <= sent_at + MAX_CLOCK_SKEW_NS
    is_for_here = command.key == book.name and (not command.signature or command.deployment == deployment)
    is_obeyed = is_recent and is_for_here and not Authority().why_refused(book, replace(command, observed_at=sent_at))
    if not is_obeyed:
        return None

    halted_at = min(command.occurred_at, now)  # the sender's clock may be slightly ahead
    is_old = command.occurred_at < now - MAX_AGE_NS
    if isinstance(command, BookPaused) or is_old:
        return BookPause(halted_at)
    return Kill(halted_at)


class Executing(WorkerService):
    """Executes a running book's orders at one venue, within the limits of the local file `book`."""

    def __init__(
        self, event_log: EventLog, book: Book, name: str, venue: Venue, health: Health, clock: SteadyClock
    ) -> None:
        """`venue` must use the same `clock`. One that jumped ahead and back would hide the trades in between."""
        self._clock = clock
        self._event_log = event_log
        self._book = book
        self._venue_name = name
        self._venue = venue
        self._health = health
        self._registry = Registry(event_log)
        self._standby = Standby(venue, clock)
        self._process_id = secrets.token_hex(8)
        """Tells this process's reports from those of others."""
        self._problem = "starting"
        self._reported_at_s: float | None = None
        self._reported_inventory_at = 0
        """The last heartbeat listed the account's holdings and open orders as of this time."""
        self._seconds_without_heartbeat = 0
        self._instrument_checks: dict[str, tuple[Market, str, int]] = {}
        """By instrument: the rules that were last checked, what ruled out entries, and when."""
        health.starting(SERVICE_NAME)
        health.probe("account", self._why_not_ready)
        why_clock_is_wrong = clock.reason
        health.probe("clock", why_clock_is_wrong)
        READY.labels(book.name, name).set_function(lambda: not self._why_not_ready())

    def run(self, stopping: threading.Event) -> None:
        """Execute until `stopping` is set, which the book's retirement also does. Stops and exits stay at the venue.

        Raises ReplacedError if another executor takes over. The book is checked before this one takes over, so that
        starting it by mistake does not end a working executor. Raises UnprotectedError at the end if a stop may be
        lacking.
        """
        with closing(self._registry) as registry, Threads() as threads:
            if not await_book(registry, self._book.name, stopping):
                return
            if reason := disagreement(self._book, self._venue_name, registry):
                raise BookError(reason)

            # The watchdog ends a hung process. It is not in `threads`, whose end would set `stopping` and wait for it.
            Threads().start("watchdog", Probe(self._exit_if_hung, 1).run, stopping)

            # The standby places stops while this thread waits for the log. Pushes are the venue's news of fills.
            threads.start("standby", partial(self._standby.supervised, self._health))
            threads.start("pushes", partial(self._venue.listen, self._standby.venue_lock))

            # This one waits for `stopping`, and then has the standby prepare for the shutdown.
            wind_down_thread = Threads()
            wind_down_thread.start("wind-down", self._wind_down_standby, stopping)

            # After a failure of the log or the venue, the executor starts over from the log.
            work = partial(super().run, stopping)
            retried_errors = (*self._event_log.errors, VenueError)
            explain = self._event_log.why_failed
            restart_on_failure(
                explain, self._health, SERVICE_NAME, work, stopping, only=retried_errors, on_failure=self._on_failure
            )

            wind_down_thread.stop("wind-down")  # sets `stopping`
            if warning := self._missing_stops_warning():
                raise UnprotectedError(warning)

    def _wind_down_standby(self, stopping: threading.Event) -> None:
        """At shutdown, have the standby thread cancel entries that need a stop, and warn if a stop is still lacking.

        This has its own thread, because the executor's may hang in a call to the log until the process ends.
        """
        stopping.wait()
        self._standby.is_stopping = True  # it acts only if the executor's thread is held up

        deadline = time.monotonic_ns() + WIND_DOWN_NS
        warning = self._missing_stops_warning()
        while warning and time.monotonic_ns() < deadline:
            time.sleep(IDLE_S)
            warning = self._missing_stops_warning()
        if warning:
            log.warning(warning)

    def _missing_stops_warning(self) -> str:
        """Return a warning that names the instruments which may lack a stop, or an empty string if none does."""
        instrument_ids = ", ".join(self._standby.unsafe_to_leave())
        if not instrument_ids:
            return ""
        return f"{instrument_ids}: a position or a resting entry may be WITHOUT A STOP; check it at the venue"

    @abstractmethod
    def _take_over(self) -> OwnLog:
        """Become the only executor of the book at the venue."""

    @abstractmethod
    def _halts(self) -> HaltSource:
        """Start to follow pauses and kills."""

    def _check_account(self) -> None:
        """Raise VenueError unless the account is safe to trade. By default, the caller has already made sure."""

    def _on_failure(self, reason: str) -> None:
        """Record why the executor starts over, and keep the process alive if its standby thread manages the stops."""
        self._problem = reason

        # Repeated failures make the liveness probe end the process, and a new one could place no stop until the log is
        # back. Removing this service from the health report resets its count of failures.
        if self._standby.is_needed:
            self._health.gone(SERVICE_NAME)

    def turns(self) -> Turns:
        """Fence off earlier executors, rebuild the state from the log, and execute until the book is retired."""
        self._seconds_without_heartbeat = 0
        book = self._book.name
        fenced_log = self._take_over()
        self._report(fenced_log, self._problem)
        self._check_account()
        driver = Driver(
            book, self._book.accounts[self._venue_name], self._venue, fenced_log, self._clock, self._standby
        )
        self._health.running(SERVICE_NAME)

        with closing(fenced_log.new_orders()) as orders, closing(self._halts()) as halts:
            self._apply_running_settings(driver)
            while True:
                try:
                    yield 0
                except GeneratorExit:  # the worker is being stopped
                    break

                # New settings, pauses and kills take effect before the next call to the venue.
                if self._registry.refresh():
                    self._apply_running_settings(driver)
                if book in self._registry.retired:
                    log.info("exiting: the book has been retired", extra={"book": book})
                    return
                self._update_entry_bans(driver)
                for halt in halts.poll(self._running_book(), self._clock()):
                    driver.submit(halt)

                # The report is a heartbeat, which is sent early if it has news.
                problem = _problem_of(driver) or driver.state.entry_ban
                has_news = problem != self._problem or driver.state.inventory.read_at != self._reported_inventory_at
                if self._report_age_s() >= REPORT_S or has_news:
                    self._report(fenced_log, problem, driver)
                    RECONCILED.labels(book, self._venue_name).set(driver.state.reconciled_at / NS_PER_S)
                    DIFFERENCES.labels(book, self._venue_name).set(len(driver.state.rounds_by_mismatch))

                work_and_take_orders(driver, orders)
            wind_down(driver, orders, time.monotonic_ns)
        self._report(fenced_log, "stopped; only orders that rest at the venue protect its positions")

    def _apply_running_settings(self, driver: Driver) -> None:
        """Apply those of the running book's settings that make the executor more careful than its own book file does.

        Entries are banned while the two disagree, and of two limits of the account, the tighter one counts.
        """
        driver.state.entry_ban = disagreement(self._book, self._venue_name, self._registry)
        file_account = self._book.accounts[self._venue_name]
        driver.state.account = file_account.tightened(self._running_book().accounts.get(self._venue_name, file_account))

        # If the file and the running book differ on trading hours, the executor watches prices around the clock.
        file_calendars = _calendars_by_id(with_venue_calendars(self._book, self._running_book()))
        running_calendars = _calendars_by_id(self._running_book())
        for instrument_id, instrument in driver.state.instruments.items():
            calendar = running_calendars.get(instrument_id)
            has_same_hours = calendar is file_calendars.get(instrument_id)  # equal hours share one cached calendar
            instrument.calendar = calendar if has_same_hours else None

    def _running_book(self) -> Book:
        """Return the book's settings in the log, which commands may have changed; the file's if the log has none."""
        return next((book for book in self._registry.books if book.name == self._book.name), self._book)

    def _update_entry_bans(self, driver: Driver) -> None:
        """Allow entries only in instruments that fit the venue's rules and have the book's leverage."""
        for instrument in self._venue.instruments:
            traded = driver.state.instruments[instrument.id]
            now = self._clock()
            checked_market, ban, checked_at = self._instrument_checks.get(instrument.id, (None, "", 0))

            # The check is repeated when the venue's rules change, and every minute while entries are banned.
            is_due = checked_market != traded.market or (ban and now - checked_at > RECONCILE_NS)
            if traded.is_listed_at_venue and is_due:
                ban = self._set_leverage_and_find_entry_ban(instrument, traded.market)
                self._instrument_checks[instrument.id] = traded.market, ban, now
            traded.entry_ban = ban

    def _set_leverage_and_find_entry_ban(self, instrument: Instrument, market: Market) -> str:
        """Check an instrument and set its leverage. Return why entries are ruled out, or an empty string."""
        findings = [finding for finding in check_instrument(self._book, instrument, market) if finding.verdict != "ok"]
        for subject, _, text in findings:
            log.warning("%s: %s", subject, text)

        try:
            with self._standby.venue_lock:
                self._venue.prepare(instrument)
        except VenueError as error:
            return f"leverage and margin mode cannot be set: {error}"
        return next((finding.text for finding in findings if finding.verdict == "unsafe"), "")

    def _report(self, fenced_log: OwnLog, problem: str, driver: Driver | None = None) -> None:
        """Write a heartbeat to the log, with the present problem and what the driver has last seen at the venue."""
        book = self._book.name
        now = self._clock()
        text = printable(problem)[:MAX_NOTE_CHARS]
        fields: dict[str, object] = {"venue": self._venue_name, "cause": self._process_id, "problem": text}
        if driver:
            # `left` is what the venue still has of the book's holdings and orders, and `others` what is the owner's.
            inventory = driver.state.inventory
            fields |= {
                "counted_at": inventory.read_at,
                "left": _join_within_limit(inventory.book_positions_and_orders),
                "others": _join_within_limit(inventory.other_positions_and_orders),
            }
            self._reported_inventory_at = inventory.read_at
        if driver and problem:
            fields |= {
                "has_difference": problem == _difference_of(driver),
                "only_bans_entries": not _problem_of(driver),
            }
        fenced_log.report(
            derived_event(ExecutorReported, self._process_id, SERVICE_NAME, now, book=book, at=now, **fields)
        )

        if problem != self._problem:
            log.info(problem or "ready: book and venue agree")
        self._problem = problem
        self._reported_at_s = time.monotonic()
        self._seconds_without_heartbeat = 0

    def _report_age_s(self) -> float:
        """Return the seconds since the last heartbeat was written; 0 before the first."""
        return 0.0 if self._reported_at_s is None else time.monotonic() - self._reported_at_s

    def _why_not_ready(self) -> str:
        """Return the reported problem, or that heartbeats are overdue; empty if the executor is ready."""
        is_silent = self._report_age_s() > MAX_EXECUTOR_SILENCE_NS / NS_PER_S
        return self._problem or ("a call to the log or the venue hangs" if is_silent else "")

    def _exit_if_hung(self) -> str:
        """Count one more second without a heartbeat, and end the process after `HUNG_S`. A probe calls this.

        Seconds are counted, not measured, so that a machine that has slept is not taken for hung.
        """
        self._seconds_without_heartbeat += 1
        if self._seconds_without_heartbeat > HUNG_S:
            end_process("a call to the log or the venue hangs; exiting, so that a supervisor can restart the executor")
        return ""  # a probe must return its problem, and a process that is still here has none


def _calendars_by_id(book: Book) -> dict[str, Calendar | None]:
    """Return each instrument's trading calendar by its id; None for one that has no calendar."""
    return {instrument.id: calendar for instrument, calendar in zip(book.instruments, calendars(book), strict=True)}


def _join_within_limit(items: Sequence[str]) -> str:
    """Join descriptions with commas, and cut the text to fit a field of the heartbeat."""
    return shorten(printable(", ".join(items)), MAX_NOTE_CHARS, placeholder=" and more")


def _problem_of(driver: Driver) -> str:
    """Return why the driver cannot trade normally, or an empty string."""
    state = driver.state
    first_unfinished = _first_unfinished_work(state)

    # A failed call counts until the next reconciliation is complete.
    if driver.failed_at > state.reconciled_at:
        return f"{first_unfinished} ({driver.failure})" if first_unfinished else driver.failure
    if not state.reconciled_at:
        return "comparing the book with the venue"

    for instrument_id, instrument in state.instruments.items():
        # If the broker counts other shares than the book, there may have been a stock split, in which a broker can
        # give the book's stop a new id. That stop then only looks like an order of the owner's.
        if instrument.orders and instrument.blocking_owner_order and instrument.share_count_status != "differs":
            obstacle = describe_blocking_order(instrument.blocking_owner_order)
            return f"{instrument_id}: {obstacle}; cancel it at the venue, and the executor carries on"
    return _difference_of(driver) or first_unfinished


def _first_unfinished_work(state: ExecutorState) -> str:
    """Return what the executor has failed to get done in the first instrument with such work, or an empty string."""
    for instrument_id, instrument in state.instruments.items():
        if instrument.orders and instrument.is_listed_at_venue and (text := describe_unfinished_work(instrument)):
            return f"{instrument_id}: {text}; check it at the venue"
    return ""


def _difference_of(driver: Driver) -> str:
    """Return a lasting difference between book and venue, or an empty string."""
    state = driver.state
    for instrument_id, instrument in state.instruments.items():
        if share_change := share_count.confirmed_share_mismatch(state, instrument):
            return f"{instrument_id}: {share_change.text}; see docs/runbook.md#changed-shares"

    for difference in state.rounds_by_mismatch:
        if not difference.halts:
            continue

        # Until book and venue have first agreed, a difference counts at once.
        if difference in state.confirmed_mismatches or not state.instruments[difference.instrument].first_reconciled_at:
            return f"{difference.instrument}: {difference.text}; run `quorum venue check --reconcile`"
    return ""
