"""The state of a worker's services, and whether the worker is alive and ready."""

import threading
import time
from collections.abc import Callable, Mapping
from typing import Literal

import msgspec

from quorum.schemas.backoff import backoff_s
from quorum.streams.supervisor.monitoring import metrics

HEALTHY_S = 60.0
"""Seconds after which a running service counts as working. Clients of an unreachable cluster give up in half that."""
TROUBLED_S = 120.0
"""Seconds of unsuccessful restarts after which a service makes the worker unhealthy."""
FIRST_PAUSE_S = 0.5
LONGEST_PAUSE_S = 15.0
LONGEST_STREAK = 16
"""Maximum number of restarts in a row that are counted. By then the pause has reached its maximum."""
State = Literal["starting", "running", "restarting", "waiting"]
NextOffsets = Mapping[tuple[str, int], int | None]
"""The next offset that a service reads, by topic and partition; None until it knows where it continues."""
_BEGAN = time.time() - time.monotonic()


def _steady_s() -> float:
    """Return Unix time in s, unaffected by later clock jumps. Used to measure how long a service has run."""
    return _BEGAN + time.monotonic()


class ServiceStatus(msgspec.Struct, frozen=True):
    """State of a service of the worker (a sequencer, the desk, the gateway, ...)."""

    state: State
    detail: str = ""
    since: float = 0.0
    """Start of this state, Unix time in s."""
    restarts: int = 0
    troubled_since: float = 0.0
    """Time of the first restart since the service last worked, Unix time in s; 0 if it works or waits."""
    streak: int = 0
    """Number of restarts since it last worked."""

    def works(self, now: float) -> bool:
        """Return whether the service has run long enough to count as working."""
        return self.state == "running" and now - self.since >= HEALTHY_S

    def is_stuck(self, now: float) -> bool:
        """Return whether the service has kept failing for `TROUBLED_S`, in spite of restarts."""
        has_failed = self.troubled_since != 0.0  # the time of the first failure since it last worked
        if not has_failed or self.works(now):
            return False

        # The time since its latest start does not count, so that it can show that it works again.
        failing_until = now if self.state == "restarting" else self.since
        return failing_until - self.troubled_since >= TROUBLED_S


ReadChildState = Callable[[], tuple[dict[str, ServiceStatus], dict[str, str]]]
"""Returns a child process's services, and the reasons why it is not ready."""


class Health:
    """State of the worker's services, as reported by the code that runs them. Any thread may report and query."""

    def __init__(self, worker: str, clock: Callable[[], float] = _steady_s) -> None:
        """Start without services, so the worker is alive but not ready. `clock` returns Unix time in s."""
        self._worker = worker
        self._clock = clock
        self._services: dict[str, ServiceStatus] = {}
        self._probes: dict[str, Callable[[], str]] = {}
        self._offset_readers: dict[str, Callable[[], NextOffsets]] = {}
        self._page_fields: dict[str, Callable[[], object]] = {}
        self._child_state_readers: dict[str, ReadChildState] = {}
        self._lock = threading.Lock()

    def starting(self, service: str) -> None:
        """Register a service before it runs."""
        self._set_status(service, "starting")

    def running(self, service: str) -> None:
        """Report that a service is running."""
        self._set_status(service, "running")

    def restarting(self, service: str, error: str, *, retry_after_s: float = 0.0, jitter: float = 1.0) -> float:
        """Report that a service ended with `error` and will be restarted. Return the seconds to wait before that.

        The wait doubles each time, and is short again once the service has worked. It is at least `retry_after_s`,
        which a server has asked for. `jitter` is a random number from 0 (half the wait) to 1 (all of it).
        """
        return self._record_failure(service, "restarting", error, retry_after_s, jitter)

    def waiting(self, service: str, error: str, *, retry_after_s: float = 0.0, jitter: float = 1.0) -> float:
        """Report that a service failed because a venue or a data source is down. Return the seconds until it retries.

        The worker is then not ready. Unlike with `restarting`, it stays healthy however long that lasts, because a new
        process would fare no better. The wait grows with each failure. It is at least `retry_after_s`, which a server
        has asked for. `jitter` is a random number from 0, which halves the wait, to 1, which leaves it unchanged.
        """
        return self._record_failure(service, "waiting", error, retry_after_s, jitter)

    def _record_failure(self, service: str, state: State, error: str, retry_after_s: float, jitter: float) -> float:
        """Record and count a service's failure. Return the seconds to wait, which double with each failure in a row.

        The wait is at least `retry_after_s`, which a server has asked for. `jitter` is a random number from 0 to 1.
        """
        self._set_status(service, state, error, has_failed=True)
        metrics.RESTARTS.labels(service).inc()
        return backoff_s(
            self._services[service].streak, FIRST_PAUSE_S, LONGEST_PAUSE_S, asked_s=retry_after_s, draw=jitter
        )

    def gone(self, service: str) -> None:
        """Remove a service that ended normally, because its work is done elsewhere now."""
        with self._lock:
            self._services.pop(service, None)
            self._offset_readers.pop(service, None)

    def follow_offsets(self, service: str, next_offsets: Callable[[], NextOffsets]) -> None:
        """Measure a service's lag from what `next_offsets` returns, until it is `gone`. That must not block."""
        with self._lock:
            self._offset_readers[service] = next_offsets

    def next_offsets(self) -> dict[str, NextOffsets]:
        """Return where each service of this process reads next."""
        with self._lock:
            offset_readers = dict(self._offset_readers)
        return {service: next_offsets() for service, next_offsets in offset_readers.items()}

    def probe(self, name: str, reason: Callable[[], str]) -> None:
        """Call `reason` for each readiness check. It returns why the worker is not ready, or nothing.

        It must not block.
        """
        with self._lock:
            self._probes[name] = reason

    def show(self, name: str, value: Callable[[], object]) -> None:
        """Show what `value` returns (JSON) on both pages under a name. It must not block and does not affect health."""
        with self._lock:
            self._page_fields[name] = value

    def include(self, process: str, read_state: ReadChildState) -> None:
        """Count a child process's services as this worker's, with the name of the process before theirs.

        `read_state` returns the child's services and the reasons why it is not ready. It must not block.
        """
        with self._lock:
            self._child_state_readers[process] = read_state

    def _set_status(self, service: str, state: State, detail: str = "", *, has_failed: bool = False) -> None:
        """Record a service's new state, and count a restart if the service has just failed."""
        now = self._clock()
        new_restarts = 1 if has_failed else 0
        with self._lock:
            previous = self._services.get(service) or ServiceStatus(state)

            # A service that has run long enough is forgiven its earlier failures.
            troubled_since = previous.troubled_since
            streak = previous.streak
            if previous.works(now):
                troubled_since = 0.0
                streak = 0

            # Waiting for somebody else's outage does not count towards being stuck.
            if state == "waiting":
                troubled_since = 0.0
            elif has_failed and not troubled_since:
                troubled_since = now

            self._services[service] = ServiceStatus(
                state,
                detail,
                since=now,
                restarts=previous.restarts + new_restarts,
                troubled_since=troubled_since,
                streak=min(streak + new_restarts, LONGEST_STREAK),
            )

    def healthz(self) -> tuple[bool, dict[str, object]]:
        """Return whether the process is healthy, and the JSON body of the liveness page.

        A service that keeps restarting makes it unhealthy.
        """
        now = self._clock()
        services, _ = self._services_with_children()
        if any(service.is_stuck(now) for service in services.values()):
            return False, self._page_body("restarting", services)
        return True, self._page_body("ok", services)

    def readyz(self) -> tuple[bool, dict[str, object]]:
        """Return whether the worker is ready, and the JSON body of the readiness page.

        It is ready if every service runs and no `probe` reports a problem.
        """
        services, reasons = self.state()
        return not reasons, self._page_body("not ready" if reasons else "ready", services) | {"reasons": reasons}

    def state(self) -> tuple[dict[str, ServiceStatus], dict[str, str]]:
        """Return the services, and the reasons why the worker is not ready."""
        services, reasons = self._services_with_children()
        with self._lock:
            probes = dict(self._probes)

        for name, status in services.items():
            if status.state != "running":
                reasons[name] = f"{status.state} {status.detail}".rstrip()
        for name, probe in probes.items():
            if reason := probe():
                reasons[name] = reason
        if not services:
            reasons["worker"] = "no part has started"
        return services, reasons

    def _services_with_children(self) -> tuple[dict[str, ServiceStatus], dict[str, str]]:
        """Return the services of all processes, and the reasons why child processes are not ready."""
        with self._lock:
            services = dict(self._services)
            child_state_readers = dict(self._child_state_readers)
            reasons = dict[str, str]()
        for process, read_state in child_state_readers.items():
            child_services, child_reasons = read_state()
            services |= {f"{process}/{name}": service for name, service in child_services.items()}
            reasons |= {f"{process}/{name}": reason for name, reason in child_reasons.items()}
        return services, reasons

    def _page_body(self, status: str, services: dict[str, ServiceStatus]) -> dict[str, object]:
        """Return the JSON body of a health page: the fields given to `show`, the status, and each service's state."""
        with self._lock:
            page_fields = dict(self._page_fields)
        return {name: value() for name, value in page_fields.items()} | {
            "status": status,
            "worker": self._worker,
            "parts": {name: msgspec.to_builtins(service) for name, service in sorted(services.items())},
        }
