"""The role `alerts`: scan the topics, queue notices on `notices`, deliver them, and record each delivery.

    alerts, risk-decisions ─▶ events.py ─────┐
    portfolio ─▶ fills.py, summaries.py ─────┤
    journal, progress, ... ─▶ conditions.py ─┴▶ outbox.py ─▶ delivery.py ─▶ channels

Commands from Telegram come back through chat_listener.py.
A sentinel watches the log itself, and reports an outage without it.
"""

import socket
import threading
import time
from abc import abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from logging import getLogger
from typing import TYPE_CHECKING

from quorum.connectors.alerts.transports import DeliveryError, request
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.notices import NoticeKind, NoticeQueued
from quorum.schemas.topics import BOOKS, EXECUTORS, JOURNAL, PROGRESS, TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService
from quorum.streams.workers.alerts.conditions import LOSS_WINDOW_NS, ConditionWatch, Incidents, OpenProblem, misrouted
from quorum.streams.workers.alerts.delivery import END_S, PENDING, Courier, Dispatch, start_couriers
from quorum.streams.workers.alerts.events import report
from quorum.streams.workers.alerts.fills import FILL_REASONS, fill_notices
from quorum.streams.workers.alerts.outbox import Outbox, notice_of
from quorum.streams.workers.alerts.summaries import add_summaries
from quorum.streams.workers.sequencer.registry import Registry

if TYPE_CHECKING:
    from quorum.streams.workers.alerts.chat_listener import ChatListener

NOTICES = TOPIC_OF[NoticeQueued]
PORTFOLIO = TOPIC_OF[EquityMarked]
REPORTED_TOPICS = ("alerts", "risk-decisions", PORTFOLIO)
"""Topics whose events are reported. A new worker continues where the last one stopped."""
FIRST_SCAN_NS = 60 * NS_PER_MIN
"""How far back, in ns, to look for events to report when no alerts worker has run before."""
POLL_S = 0.5
CHECK_S = 2.0
PROBE_S = 5.0
HEARTBEAT_S = 60.0
SUMMARY_RETRY_S = 60.0
LISTENER_END_S = 1.0
"""Seconds that a shutdown waits for the Telegram listener.

It does not wait for a long poll to end, because Telegram delivers those messages to the next worker.
"""
EQUITY_LOOKBACK_NS = LOSS_WINDOW_NS + 60 * NS_PER_MIN
"""How far every worker reads `portfolio` back, to measure losses."""
WATCHED_TOPICS = (*REPORTED_TOPICS, BOOKS, JOURNAL, PROGRESS, EXECUTORS)
"""All topics that the role reads: the reported ones, and those that show the state of books and workers."""
log = getLogger("quorum.alerts")


class Alerting(WorkerService):
    """Base class of the alerts role, which scans the event log for problems and fills and sends notifications."""

    def __init__(self, event_log: EventLog, dispatch: Dispatch) -> None:
        self._event_log = event_log
        self._dispatch = dispatch
        self._conditions = ConditionWatch(dispatch.routes.loss_pct)
        self._offsets: dict[str, int] = {}
        """How far `REPORTED_TOPICS` has been read. It is saved with the notices."""
        self._new_fills_by_book: dict[str, list[PositionChanged]] = {}
        """By book: the fills of this turn, whose reasons are looked up together."""
        self._next_heartbeat_s = 0.0
        self._next_summary_s = time.monotonic() + dispatch.routes.grace_s  # the books may be starting too

    @abstractmethod
    def _open_outbox(self) -> Outbox:
        """Become the only writer of the topic `notices`, and return the outbox as restored from that topic."""

    @abstractmethod
    def _scan(self, outbox: Outbox) -> Generator[bool]:
        """Read `WATCHED_TOPICS` for `POLL_S` at a time, and yield whether their ends have been reached."""

    def _transport_problems(self, open_incidents: dict[str, NoticeQueued]) -> Iterable[OpenProblem]:
        """Return the problems that only this kind of event log can have, such as a role without workers on Kafka."""
        return ()

    def turns(self) -> Turns:
        """Scan the event log for things to report, and deliver the notifications, until stopped.

        Raises if the log fails or another worker has taken over.
        """
        routes = self._dispatch.routes
        outbox = self._open_outbox()
        for channel in outbox.unreachable():
            log.warning("alerts wait for a channel that the routes no longer have", extra={"channel": channel})
        incidents = Incidents(outbox, routes.grace_s)
        checked_at_s = 0.0
        with (
            closing(self._scan(outbox)) as scan,
            closing(Registry(self._event_log)) as registry,
            Threads(END_S) as courier_threads,
            Threads(LISTENER_END_S) as listener_threads,
        ):
            couriers = start_couriers(self._dispatch, outbox, courier_threads)
            registry.load()
            listeners = self._start_listeners(registry, outbox, listener_threads)
            log.info("delivering alerts", extra={"channels": list(routes.channels)})

            while not (failures := courier_threads.failures | listener_threads.failures):
                yield 0
                has_caught_up = next(scan)
                self._queue_fill_notices(registry, outbox)
                outbox.commit(time.time_ns(), self._offsets)

                # While the scan is behind, a healthy book would seem to lack prices and workers.
                if has_caught_up and time.monotonic() - checked_at_s >= CHECK_S:
                    registry.refresh()
                    now = time.time_ns()
                    incidents.update(self._find_problems(registry, outbox, couriers, listeners, now), now)
                    self._queue_summaries(registry, outbox)
                    self._send_heartbeat(couriers)
                    checked_at_s = time.monotonic()
        raise next(iter(failures.values()))

    def _find_problems(
        self,
        registry: Registry,
        outbox: Outbox,
        couriers: Sequence[Courier],
        listeners: dict[str, ChatListener],
        now: int,
    ) -> list[OpenProblem]:
        """Return all that is wrong at `now`: with the books, with the event log, and with the alerts themselves."""
        open_incidents = outbox.open_incidents()
        problems = list(self._conditions.problems(registry.books, open_incidents, now))
        problems += self._transport_problems(open_incidents)
        problems += self._channel_problems(couriers, outbox)
        problems += _listener_problems(listeners)

        book_names = {book.name for book in registry.books} | registry.retired
        problems += misrouted(self._dispatch.routes, book_names)
        return problems

    def _start_listeners(self, registry: Registry, outbox: Outbox, threads: Threads) -> dict[str, ChatListener]:
        """Start a thread for each Telegram channel that takes commands, and return the listeners by channel."""
        listeners = {}
        for name, settings in outbox.routes.bots.items():
            from quorum.streams.workers.alerts.chat_listener import ChatListener  # noqa: PLC0415 - an optional dependency

            listeners[name] = ChatListener(settings, self._event_log, registry, outbox)
            threads.run_once(f"commands of {name}", listeners[name])
        return listeners

    def _on_event(self, event: Event, outbox: Outbox, *, is_new: bool) -> None:
        """Update the watched conditions with an event, and queue a notice of it if one is called for.

        `is_new` says that the event is on a topic of `REPORTED_TOPICS`, and that no worker has scanned it before.
        """
        self._conditions.on_event(event)
        if not is_new:
            return

        if isinstance(event, PositionChanged) and event.reason in FILL_REASONS:
            # Fills are collected, so that one search of the log finds the details of all of them.
            self._new_fills_by_book.setdefault(event.book, []).append(event)
        else:
            report(event, outbox, time.time_ns())

    def _queue_fill_notices(self, registry: Registry, outbox: Outbox) -> None:
        """Queue a notice for each fill that was collected since the last call."""
        for book_name, position_changes in self._new_fills_by_book.items():
            # The details of a fill cost a search of the log, so first see whether any channel wants them.
            blank_notice = notice_of("", "fill", "info", "", at=0, book=book_name)
            if not outbox.routes.channels_for(blank_notice):
                continue

            registry.refresh()
            running_books = (book for book in registry.books if book.name == book_name)
            book = next(running_books, registry.files.get(book_name))
            for notice in fill_notices(self._event_log, book, position_changes):
                outbox.add(notice, time.time_ns())
        self._new_fills_by_book.clear()

    def _queue_summaries(self, registry: Registry, outbox: Outbox) -> None:
        """Queue the daily summaries that are due. If the log cannot be read, try again after a pause."""
        if time.monotonic() < self._next_summary_s:
            return
        try:
            add_summaries(self._event_log, registry, outbox, time.time_ns())
        except self._event_log.errors as error:  # one lost topic must not stop all alerts
            log.warning("the daily summary is late", extra={"error": str(error)})
            self._next_summary_s = time.monotonic() + SUMMARY_RETRY_S

    def _channel_problems(self, couriers: Sequence[Courier], outbox: Outbox) -> Iterator[OpenProblem]:
        """Yield a problem for each failing channel, for the others to report, and set the gauge of pending alerts."""
        for courier in couriers:
            PENDING.labels(courier.name).set(len(outbox.pending(courier.name)))
            if courier.failure:
                text = f"channel {courier.name} fails: {courier.failure}. Its alerts are kept, and sent when it works"
                yield OpenProblem(f"channel/{courier.name}", "channel", "critical", text)

    def _send_heartbeat(self, couriers: Sequence[Courier]) -> None:
        """Ping the outside monitor if a heartbeat is due. The monitor raises an alarm when the pings stop."""
        url = self._dispatch.heartbeat_url
        if not url or time.monotonic() < self._next_heartbeat_s:
            return

        # When no channel works, a missing heartbeat is the only way left to reach somebody.
        if all(courier.failure for courier in couriers):
            return

        self._next_heartbeat_s = time.monotonic() + HEARTBEAT_S
        threading.Thread(target=_ping, args=(url,), name="heartbeat", daemon=True).start()


def _listener_problems(listeners: dict[str, ChatListener]) -> Iterator[OpenProblem]:
    """Yield a problem for each Telegram channel whose last poll for commands failed."""
    for name, listener in listeners.items():
        if failure := listener.failure:
            yield OpenProblem(f"commands/{name}", "channel", "warning", f"channel {name} takes no commands: {failure}")


def _ping(url: str) -> None:
    """Send one heartbeat to the outside monitor. A failure is only logged."""
    try:
        request(url)
    except DeliveryError as error:
        log.warning("heartbeat not delivered", extra={"error": str(error)})


class Sentinel(WorkerService):
    """Sends an alert when the event log itself, such as Kafka, is unreachable.

    It keeps its notifications in memory instead of in the log, so every process reports every outage.
    """

    def __init__(
        self, log_name: str, check: Callable[[], str], dispatch: Dispatch, kind: NoticeKind = "broker"
    ) -> None:
        """`check` returns why the log cannot be used, or an empty string. `log_name` names it, and `kind` the alert."""
        self._log_name = log_name
        self._check = check
        self._dispatch = dispatch
        self._kind = kind
        self.reason = f"{log_name} has not answered yet"
        """Why the log could not be used at the last check; empty if it could. Any thread may read it."""

    def turns(self) -> Turns:
        """Check the event log every few seconds, and send an alert when an outage begins or ends."""
        outbox = Outbox(self._dispatch.routes, lambda _: None)  # stores nothing, since the log may be down
        incidents = Incidents(outbox, self._dispatch.routes.grace_s)
        with Threads(END_S) as threads:
            start_couriers(self._dispatch, outbox, threads)
            while True:
                self.reason = self._check()
                text = (
                    f"{socket.gethostname()} cannot use {self._log_name}, so nothing is decided and no command works:"
                    f" {self.reason}. Stops that rest at a venue still work; to close a position, do it there"
                )
                problems = [OpenProblem("log", self._kind, "critical", text)] if self.reason else []
                incidents.update(problems, time.time_ns())
                outbox.commit(time.time_ns())
                yield PROBE_S
