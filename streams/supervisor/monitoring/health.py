"""The state of a worker's parts, and whether the worker is alive and ready."""

import threading
import time
from collections.abc import Callable
from typing import Literal

import msgspec

from quorum.schemas.backoff import backoff_s
from quorum.streams.supervisor.monitoring import metrics

HEALTHY_S = 60.0
"""Seconds after which a running part counts as working. Clients of an unreachable cluster give up in half that time."""
TROUBLED_S = 120.0
"""Seconds of unsuccessful restarts after which a part makes the worker unhealthy."""
FIRST_PAUSE_S = 0.5
LONGEST_PAUSE_S = 15.0
LONGEST_STREAK = 16
"""Maximum number of restarts in a row that are counted. By then the pause has reached its maximum."""
State = Literal["starting", "running", "restarting", "waiting"]
_BEGAN = time.time() - time.monotonic()


def _steady_s() -> float:
    """Return Unix time in s, unaffected by later clock jumps. Used to measure how long a part has run."""
    return _BEGAN + time.monotonic()


class PartStatus(msgspec.Struct, frozen=True):
    """State of a part of the worker (a sequencer, the desk, the gateway, ...)."""

    state: State
    detail: str = ""
    since: float = 0.0
    """Start of this state, Unix time in s."""
    restarts: int = 0
    troubled_since: float = 0.0
    """Time of the first restart since the part last worked, Unix time in s; 0 if it works or waits."""
    streak: int = 0
    """Number of restarts since it last worked."""

    def works(self, now: float) -> bool:
        """Return whether the part has run long enough to count as working."""
        return self.state == "running" and now - self.since >= HEALTHY_S

    def is_stuck(self, now: float) -> bool:
        """Return whether restarts have not helped for `TROUBLED_S`.

        A part that runs again gets time to show that it works.
        """
        if not self.troubled_since or self.works(now):
            return False
        return (now if self.state == "restarting" else self.since) - self.troubled_since >= TROUBLED_S


Included = Callable[[], tuple[dict[str, PartStatus], dict[str, str]]]


class Health:
    """State of the worker's parts, as reported by the code that runs them. Any thread may report and query."""

    def __init__(self, worker: str, clock: Callable[[], float] = _steady_s) -> None:
        """Start without parts, so the worker is alive but not ready. `clock` returns Unix time in s."""
        self._worker = worker
        self._clock = clock
        self._parts: dict[str, PartStatus] = {}
        self._probes: dict[str, Callable[[], str]] = {}
        self._shown: dict[str, Callable[[], object]] = {}
        self._included: dict[str, Included] = {}
        self._lock = threading.Lock()

    def starting(self, part: str) -> None:
        """Register a part before it runs."""
        self._set(part, "starting")

    def running(self, part: str) -> None:
        """Report that a part is running."""
        self._set(part, "running")

    def restarting(self, part: str, error: str, *, asked_s: float = 0.0, draw: float = 1.0) -> float:
        """Report that a part ended with `error` and will be restarted. Return the seconds to wait before that.

        The wait doubles each time, and is short again once the part has worked. `asked_s` is a wait that a server has
        asked for, and `draw` is the random number for jitter; see `backoff_s`.
        """
        return self._failed(part, "restarting", error, asked_s, draw)

    def waiting(self, part: str, error: str, *, asked_s: float = 0.0, draw: float = 1.0) -> float:
        """Report that a part failed because a venue or a data source is down. Return the seconds until it retries.

        The worker is then not ready. Unlike with `restarting`, it stays healthy however long that lasts, because a new
        process would fare no better. The arguments are those of `restarting`.
        """
        return self._failed(part, "waiting", error, asked_s, draw)

    def _failed(self, part: str, state: State, error: str, asked_s: float, draw: float) -> float:
        self._set(part, state, error, restarts=1)
        metrics.RESTARTS.labels(part).inc()
        return backoff_s(self._parts[part].streak, FIRST_PAUSE_S, LONGEST_PAUSE_S, asked_s=asked_s, draw=draw)

    def gone(self, part: str) -> None:
        """Remove a part that ended normally, because its work is done elsewhere now."""
        with self._lock:
            self._parts.pop(part, None)

    def probe(self, name: str, reason: Callable[[], str]) -> None:
        """Call `reason` for each readiness check. It returns why the worker is not ready, or nothing.

        It must not block.
        """
        with self._lock:
            self._probes[name] = reason

    def show(self, name: str, value: Callable[[], object]) -> None:
        """Show what `value` returns (JSON) on both pages under a name. It must not block and does not affect health."""
        with self._lock:
            self._shown[name] = value

    def include(self, process: str, state: Included) -> None:
        """Count the `state` of another process as this worker's, under `PROCESS/NAME`. It must not block."""
        with self._lock:
            self._included[process] = state

    def _set(self, part: str, state: State, detail: str = "", restarts: int = 0) -> None:
        now = self._clock()
        with self._lock:
            before = self._parts.get(part) or PartStatus(state)
            works = before.works(now)
            troubled_since, streak = (0.0, 0) if works else (before.troubled_since, before.streak)
            if state == "waiting":
                troubled_since = 0.0
            elif restarts and not troubled_since:
                troubled_since = now
            self._parts[part] = PartStatus(
                state, detail, now, before.restarts + restarts, troubled_since, min(streak + restarts, LONGEST_STREAK)
            )

    def healthz(self) -> tuple[bool, dict[str, object]]:
        """Return whether the process is healthy, and the JSON body of the liveness page.

        A part that keeps restarting makes it unhealthy.
        """
        now = self._clock()
        parts, _ = self._with_included()
        if any(part.is_stuck(now) for part in parts.values()):
            return False, self._page("restarting", parts)
        return True, self._page("ok", parts)

    def readyz(self) -> tuple[bool, dict[str, object]]:
        """Return whether the worker is ready, and the JSON body of the readiness page.

        It is ready if every part runs and no `probe` reports a problem.
        """
        parts, reasons = self.state()
        return not reasons, self._page("not ready" if reasons else "ready", parts) | {"reasons": reasons}

    def state(self) -> tuple[dict[str, PartStatus], dict[str, str]]:
        """Return the parts, and the reasons why the worker is not ready."""
        parts, reasons = self._with_included()
        with self._lock:
            probes = dict(self._probes)
        reasons |= {name: f"{x.state} {x.detail}".rstrip() for name, x in parts.items() if x.state != "running"}
        reasons |= {name: reason for name, probe in probes.items() if (reason := probe())}
        if not parts:
            reasons["worker"] = "no part has started"
        return parts, reasons

    def _with_included(self) -> tuple[dict[str, PartStatus], dict[str, str]]:
        """Return the parts of all processes, and the reasons of the others."""
        with self._lock:
            parts = dict(self._parts)
            included = dict(self._included)
            reasons = dict[str, str]()
        for process, state in included.items():
            their_parts, their_reasons = state()
            parts |= {f"{process}/{name}": part for name, part in their_parts.items()}
            reasons |= {f"{process}/{name}": reason for name, reason in their_reasons.items()}
        return parts, reasons

    def _page(self, status: str, parts: dict[str, PartStatus]) -> dict[str, object]:
        with self._lock:
            shown = dict(self._shown)
        return {name: value() for name, value in shown.items()} | {
            "status": status,
            "worker": self._worker,
            "parts": {name: msgspec.to_builtins(part) for name, part in sorted(parts.items())},
        }
