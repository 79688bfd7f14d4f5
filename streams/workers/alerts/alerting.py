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
from quorum.streams.workers.alerts.fills import TOLD, fill_notices
from quorum.streams.workers.alerts.outbox import Outbox, notice_of
from quorum.streams.workers.alerts.summaries import add_summaries
from quorum.streams.workers.sequencer.registry import Registry

if TYPE_CHECKING:
    from quorum.streams.workers.alerts.chat_listener import ChatListener

NOTICES = TOPIC_OF[NoticeQueued]
PORTFOLIO = TOPIC_OF[EquityMarked]
SCANNED = ("alerts", "risk-decisions", PORTFOLIO)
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
MARKS_NS = LOSS_WINDOW_NS + 60 * NS_PER_MIN
"""How far every worker reads `portfolio` back, to measure losses."""
READ = (*SCANNED, BOOKS, JOURNAL, PROGRESS, EXECUTORS)
log = getLogger("quorum.alerts")


class Alerting(WorkerService):
    """Base class of the alerts role, which scans the event log for problems and fills and sends notifications."""

    def __init__(self, event_log: EventLog, dispatch: Dispatch) -> None:
        self._event_log = event_log
        self._dispatch = dispatch
        self._conditions = ConditionWatch(dispatch.routes.loss_pct)
        self._offsets: dict[str, int] = {}
        """How far `SCANNED` has been read. It is saved with the notices."""
        self._fills: dict[str, list[PositionChanged]] = {}
        """By book: the fills of this turn, whose reasons are looked up together."""
        self._beat_at = 0.0
        self._summarizes_from = time.monotonic() + dispatch.routes.grace_s  # the books may be starting too

    @abstractmethod
    def _open_outbox(self) -> Outbox:
        """Become the only writer of `notices`, and return the outbox that they describe."""

    @abstractmethod
    def _scan(self, outbox: Outbox) -> Generator[bool]:
        """Read the topics in `READ` for `POLL_S` at a time, and yield whether their ends have been reached."""

    def _own_problems(self, known: dict[str, NoticeQueued]) -> Iterable[OpenProblem]:
        """Return the problems that only this kind of log can have. `known` are the open incidents."""
        return ()

    def turns(self) -> Turns:
        """Scan the event log for things to report, and deliver the notifications, until stopped.

        Raises if the log fails or another worker has taken over.
        """
        routes = self._dispatch.routes
        outbox = self._open_outbox()
        for name in outbox.unreachable():
            log.warning("alerts wait for a channel that the routes no longer have", extra={"channel": name})
        incidents = Incidents(outbox, routes.grace_s)
        checked_at = 0.0
        with (
            closing(self._scan(outbox)) as scan,
            closing(Registry(self._event_log)) as registry,
            Threads(END_S) as threads,
            Threads(LISTENER_END_S) as listening,
        ):
            couriers = start_couriers(self._dispatch, outbox, threads)
            registry.load()
            listeners = self._listen(registry, outbox, listening)
            log.info("delivering alerts", extra={"channels": list(routes.channels)})
            while not (failures := threads.failures | listening.failures):
                yield 0
                is_current = next(scan)  # until then, no condition can be judged
                self._add_fills(registry, outbox)
                outbox.commit(time.time_ns(), self._offsets)
                if is_current and time.monotonic() - checked_at >= CHECK_S:
                    registry.refresh()
                    now = time.time_ns()
                    known = outbox.open_incidents()
                    problems = list(self._conditions.problems(registry.books, known, now))
                    problems += [*self._own_problems(known), *self._failing(couriers, outbox), *_deaf(listeners)]
                    problems += misrouted(routes, {book.name for book in registry.books} | registry.retired)
                    incidents.update(problems, now)
                    self._summarize(registry, outbox)
                    self._beat(couriers)
                    checked_at = time.monotonic()
        raise next(iter(failures.values()))

    def _listen(self, registry: Registry, outbox: Outbox, threads: Threads) -> dict[str, ChatListener]:
        """Run a listener for each channel that takes commands."""
        listeners = {}
        for name, settings in outbox.routes.bots.items():
            from quorum.streams.workers.alerts.chat_listener import ChatListener  # noqa: PLC0415 - an optional dependency

            listeners[name] = ChatListener(settings, self._event_log, registry, outbox)
            threads.run_once(f"commands of {name}", listeners[name])
        return listeners

    def _on_event(self, event: Event, outbox: Outbox, *, is_new: bool) -> None:
        """Note an event, and report it if it `is_new`: on a topic of `SCANNED`, and beyond what was scanned."""
        self._conditions.on_event(event)
        if is_new and isinstance(event, PositionChanged) and event.reason in TOLD:
            self._fills.setdefault(event.book, []).append(event)
        elif is_new:
            report(event, outbox, time.time_ns())

    def _add_fills(self, registry: Registry, outbox: Outbox) -> None:
        for name, changes in self._fills.items():
            if outbox.routes.channels_for(notice_of("", "fill", "info", "", at=0, book=name)):
                registry.refresh()
                book = next((each for each in registry.books if each.name == name), registry.files.get(name))
                for notice in fill_notices(self._event_log, book, changes):
                    outbox.add(notice, time.time_ns())
        self._fills.clear()

    def _summarize(self, registry: Registry, outbox: Outbox) -> None:
        if time.monotonic() < self._summarizes_from:
            return
        try:
            add_summaries(self._event_log, registry, outbox, time.time_ns())
        except self._event_log.errors as error:  # one lost topic must not stop all alerts
            log.warning("the daily summary is late", extra={"error": str(error)})
            self._summarizes_from = time.monotonic() + SUMMARY_RETRY_S

    def _failing(self, couriers: Sequence[Courier], outbox: Outbox) -> Iterator[OpenProblem]:
        """Yield the channels that fail, so that the others report them."""
        for courier in couriers:
            PENDING.labels(courier.name).set(len(outbox.pending(courier.name)))
            if courier.failure:
                text = f"channel {courier.name} fails: {courier.failure}. Its alerts are kept, and sent when it works"
                yield OpenProblem(f"channel/{courier.name}", "channel", "critical", text)

    def _beat(self, couriers: Sequence[Courier]) -> None:
        """Send a heartbeat to the outside monitor, unless every channel fails."""
        url = self._dispatch.heartbeat_url
        if url and time.monotonic() >= self._beat_at and not all(each.failure for each in couriers):
            self._beat_at = time.monotonic() + HEARTBEAT_S
            threading.Thread(target=_ping, args=(url,), name="heartbeat", daemon=True).start()


def _deaf(listeners: dict[str, ChatListener]) -> Iterator[OpenProblem]:
    for name, listener in listeners.items():
        if failure := listener.failure:
            yield OpenProblem(f"commands/{name}", "channel", "warning", f"channel {name} takes no commands: {failure}")


def _ping(url: str) -> None:
    try:
        request(url)
    except DeliveryError as error:
        log.warning("heartbeat not delivered", extra={"error": str(error)})


class Sentinel(WorkerService):
    """Sends an alert when the event log itself, such as Kafka, is unreachable.

    It keeps its notifications in memory instead of in the log, so every process reports every outage.
    """

    def __init__(self, where: str, check: Callable[[], str], dispatch: Dispatch, kind: NoticeKind = "broker") -> None:
        """`check` returns why the log cannot be used, or an empty string. `where` names it, and `kind` the alert."""
        self._where = where
        self._check = check
        self._dispatch = dispatch
        self._kind = kind
        self.reason = f"{where} has not answered yet"
        """The last result. Any thread may read it."""

    def turns(self) -> Turns:
        """Check the log every few seconds."""
        outbox = Outbox(self._dispatch.routes, lambda _: None)
        incidents = Incidents(outbox, self._dispatch.routes.grace_s)
        with Threads(END_S) as threads:
            start_couriers(self._dispatch, outbox, threads)
            while True:
                self.reason = self._check()
                text = (
                    f"{socket.gethostname()} cannot use {self._where}, so nothing is decided and no command works:"
                    f" {self.reason}. Stops that rest at a venue still work; to close a position, do it there"
                )
                incidents.update(
                    [OpenProblem("log", self._kind, "critical", text)] if self.reason else [], time.time_ns()
                )
                outbox.commit(time.time_ns())
                yield PROBE_S
