"""Delivers the outbox. Each channel has its own thread, so one that hangs or fails delays no other."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from logging import getLogger
from typing import NamedTuple

from quorum.connectors.alerts.channels import Channel
from quorum.connectors.alerts.message import message_of
from quorum.connectors.alerts.routes import Routes
from quorum.connectors.alerts.transports import DeliveryError
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.notices import NoticeQueued
from quorum.streams.supervisor.monitoring.metrics import Gauge, Total
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService
from quorum.streams.workers.alerts.outbox import Outbox

IDLE_S = 0.25
LONGEST_PAUSE_S = 60
LONGEST_RETRY_AFTER_S = 300
"""Upper limit, in seconds, on a retry delay that a service asks for, because critical alerts may be waiting."""
END_S = 15.0
"""Seconds to wait for sends that are under way, so that a clean stop repeats nothing."""
ATTEMPTS = Total("quorum_alert_deliveries", "Attempts to deliver an alert.", ["channel", "outcome"])
PENDING = Gauge("quorum_alerts_pending", "Alerts that a channel lacks.", ["channel"])
_SEVERITY_RANK = {"critical": 0, "warning": 1, "info": 2}
log = getLogger("quorum.alerts")


class Dispatch(NamedTuple):
    """Everything needed to deliver alerts: the routing rules, the open channels and the heartbeat URL."""

    routes: Routes
    channels: Mapping[str, Channel]
    heartbeat_url: str = ""


class Courier(WorkerService):
    """Delivers alerts to one channel, and retries each until the channel accepts it."""

    def __init__(self, name: str, dispatch: Dispatch, outbox: Outbox, clock: Callable[[], int] = time.time_ns) -> None:
        self.name = name
        self._dispatch = dispatch
        self._outbox = outbox
        self._clock = clock
        self.failure = ""
        """Why the last attempt failed; empty if it succeeded."""
        self._failures_by_notice: Counter[str] = Counter()
        """Counts the failed attempts since the last success."""
        self._resume_at = 0

    def turns(self) -> Turns:
        """Send the channel's pending notifications until stopped. Raises if a delivery cannot be recorded."""
        yield 0
        while True:
            yield 0 if self.step() else IDLE_S

    def step(self) -> bool:
        """Try to deliver the most urgent notice that is due. Return whether there was one."""
        now = self._clock()
        notice = self._next_notice(now) if now >= self._resume_at else None
        if notice is None:
            return False

        # The attempt is recorded first. If this worker dies while it sends, the next one marks its message as a repeat.
        is_repeat = self._outbox.was_started(notice, self.name)
        message = message_of(notice, now, is_repeat=is_repeat)
        self._outbox.record_delivery(notice, self.name, "started", now)
        try:
            self._dispatch.channels[self.name](message)
        except DeliveryError as error:
            self._back_off(notice, error)
        except Exception as error:  # noqa: BLE001 - a bug in one channel must not end the others
            self._back_off(notice, DeliveryError(f"unexpected {type(error).__name__}"))
        else:
            self._outbox.record_delivery(notice, self.name, "delivered", self._clock())
            self._failures_by_notice.clear()
            self.failure = ""
            ATTEMPTS.labels(self.name, "delivered").inc()
            log.info("alert delivered", extra={"channel": self.name, "event": notice.id, "kind": notice.kind})
        return True

    def _next_notice(self, now: int) -> NoticeQueued | None:
        """Return the notice to send next, or None if none is due."""
        # Only the oldest notice of an incident may go, so that its end is never reported before its start.
        oldest_by_incident: dict[str, NoticeQueued] = {}
        for notice in self._outbox.pending(self.name):
            oldest_by_incident.setdefault(notice.incident or notice.id, notice)

        routes = self._dispatch.routes
        due_notices = (notice for notice in oldest_by_incident.values() if not routes.holds(notice, self.name, now))

        # A notice that keeps failing goes last, so that it cannot block the others.
        return min(
            due_notices,
            key=lambda notice: (self._failures_by_notice[notice.id], _SEVERITY_RANK[notice.severity]),
            default=None,
        )

    def _back_off(self, notice: NoticeQueued, error: DeliveryError) -> None:
        """Count and log a failed delivery, and pause this channel for longer with each failure in a row."""
        self._failures_by_notice[notice.id] += 1
        self.failure = str(error)

        retry_after_s = min(error.retry_after_s, LONGEST_RETRY_AFTER_S)
        wait_s = backoff_s(self._failures_by_notice.total(), 1.0, LONGEST_PAUSE_S, asked_s=retry_after_s)
        self._resume_at = self._clock() + int(wait_s * NS_PER_S)

        ATTEMPTS.labels(self.name, "failed").inc()
        log.warning(
            "alert not delivered; retrying", extra={"channel": self.name, "event": notice.id, "error": str(error)}
        )


def start_couriers(dispatch: Dispatch, outbox: Outbox, threads: Threads) -> list[Courier]:
    """Start one thread per alert channel to deliver the outbox's notifications, and return their `Courier`s."""
    couriers = [Courier(name, dispatch, outbox) for name in dispatch.channels]
    for courier in couriers:
        threads.run_once(courier.name, courier)
    return couriers
