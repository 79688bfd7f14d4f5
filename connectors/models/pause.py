"""Keeps all calls to a model back for as long as its provider asks."""

from math import inf
from threading import Lock

from quorum.connectors.models.provider import CallError

LONGEST_GUESS_S = 60.0
"""Longest pause, in seconds, after a rate limit that names no delay. Most rate limits count per minute."""


class Pause:
    """The time before which a model must not be called. Times are monotonic, in seconds. Thread-safe."""

    def __init__(self, first_guess_s: float) -> None:
        """A rate limit that states no wait gets `first_guess_s`, and twice as much each time until a call succeeds."""
        self._first_guess_s = self._guess_s = first_guess_s
        self._lock = Lock()
        self.until = -inf
        self.cause = CallError("throttled", "")
        """The error that began the pause."""

    def learn(self, error: CallError | None, now: float) -> None:
        """Update the pause after a call. `error` is None if the call succeeded."""
        with self._lock:
            if error is None:
                self._guess_s = self._first_guess_s
            elif error.retry_after_s:
                self.until = max(self.until, now + error.retry_after_s)
                self.cause = error
            elif error.outcome == "throttled" and error.may_retry and now >= self.until:  # parallel calls count once
                self.until = now + self._guess_s
                self.cause = error
                self._guess_s = min(2 * self._guess_s, LONGEST_GUESS_S)
