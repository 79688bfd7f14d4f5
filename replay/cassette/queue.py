"""Decides when a recording asks one model its next question, and which questions it asks again.

A server that answers one request at a time lets the others time out in its queue. So a recording begins with one call,
adds one for each answer that has not had to wait, and halves their number when a call fails on the way. A
question counts as over budget only if the budget refuses it while no other call to its model is under way.
"""

from __future__ import annotations

import threading
import time
from collections import Counter, deque
from math import inf

from quorum.replay.cassette.recorded import Verdict, is_answer
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.events.verdicts import FailReason, VerdictFailed, VerdictRequested

SECONDS_PER_MIN = 60.0
QUICK_SHARE, QUICK_FACTOR = 0.25, 1.5
"""An answer has not had to wait if it took at most this share of its time, or this multiple of the fastest one's."""
CALM_ANSWERS = 50
"""Number of answers after a failure before calls are added again."""
MAX_REPEATS = 2
"""How often one recording asks a question again."""
WAKE_S = 0.1


class ModelQueue:
    """Questions to one model, in order of time. Thread-safe."""

    def __init__(self, settings: ModelSettings) -> None:
        """Start empty, with one call at a time."""
        self.left: deque[VerdictRequested] = deque()
        self.max_concurrent = settings.concurrent_calls
        self.allowed = 1
        """Number of calls that may be under way now."""
        self.failures = 0
        """Number of consecutive questions that the model has failed."""
        self._is_hosted = settings.is_hosted
        self._changed = threading.Condition()
        self._interval_s = SECONDS_PER_MIN / (settings.max_calls_per_min or inf)
        self._next_at = 0.0
        self._calm_in, self._fastest_ms = 0, inf
        self._is_crowded: dict[str, bool] = {}
        """For each question under way, whether another has been under way with it."""
        self._repeats: Counter[str] = Counter()

    def get(self, stopping: threading.Event) -> VerdictRequested | None:
        """Return the next question when it may be asked; None if none is left, or if the recording stops."""
        with self._changed:
            while len(self._is_crowded) >= self.allowed and self.left and not stopping.is_set():
                self._changed.wait(WAKE_S)
            if not self.left or stopping.is_set():
                return None
            request = self.left.popleft()
            self._is_crowded = dict.fromkeys([*self._is_crowded, request.id], bool(self._is_crowded))
            now = time.monotonic()
            at = self._next_at = max(now, self._next_at)
            self._next_at += self._interval_s
        return None if at > now and stopping.wait(at - now) else request

    def ended(self, request: VerdictRequested, verdict: Verdict) -> bool:
        """Learn from a verdict. Return whether it is final; if not, its question is in the queue again."""
        with self._changed:
            self._changed.notify(2)
            was_crowded = self._is_crowded.pop(request.id)
            if has_failed(verdict, "over_budget"):
                if was_crowded:  # calls under way reserve their worst case, and may cost less
                    self.allowed = max(1, min(self.allowed, len(self._is_crowded)))
                    self.left.appendleft(request)
                return not was_crowded
            if is_answer(verdict):
                self.failures = self.failures + 1 if isinstance(verdict, VerdictFailed) else 0
                self._speed_up(verdict.latency_ms, (request.deadline_at - request.observed_at) / NS_PER_MS)
                return True
            if was_crowded:  # our own calls may be the cause
                self.allowed, self._calm_in = max(1, self.allowed // 2), CALM_ANSWERS
            else:
                self.failures += 1
            was_turned_away = self._is_hosted and not verdict.cost_usd and not has_failed(verdict, "timeout")
            if not (was_crowded or was_turned_away) or self._repeats[request.id] == MAX_REPEATS:
                return True
            self._repeats[request.id] += 1
            self.left.append(request)
            return False

    def _speed_up(self, latency_ms: int, within_ms: float) -> None:
        self._fastest_ms = min(self._fastest_ms, latency_ms)
        self._calm_in = max(0, self._calm_in - 1)
        if not self._calm_in and latency_ms <= max(QUICK_SHARE * within_ms, QUICK_FACTOR * self._fastest_ms):
            self.allowed = min(self.allowed + 1, self.max_concurrent)


def has_failed(verdict: Verdict, reason: FailReason) -> bool:
    """Return whether a verdict is a failure for this reason."""
    return isinstance(verdict, VerdictFailed) and verdict.reason == reason
