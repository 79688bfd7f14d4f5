"""Rate limits and circuit breakers for calls to model providers.

Pure: callers pass the time, in ns. Each object belongs to one thread; other threads may read a circuit's state.
"""

from collections import deque
from collections.abc import Sequence
from typing import Literal, NamedTuple
from urllib.parse import quote, urlsplit

from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book, ModelSettings

State = Literal["closed", "half_open", "open"]
CONCURRENT_CALLS = 16
"""Limit for an offline voter. For a model called over a network, the book sets the limit."""
FAILURES_IN_A_ROW = 5
"""Number of consecutive failures that opens a circuit."""
FAILED_SHARE = 0.5
MIN_CALLS = 20
"""Share of failed calls in the window that opens a circuit, and the minimum number of calls for it to count."""
WINDOW_NS = NS_PER_MIN
OPEN_NS = 30 * NS_PER_S
"""How long an open circuit blocks every call before it allows a trial call."""
UNUSABLE_IN_A_ROW = 20
UNUSABLE_OPEN_NS = 60 * NS_PER_MIN
"""Number of consecutive refusals and invalid answers that pause one model, and for how long: each was paid for."""


class CallRate:
    """A limit on calls in any 60 seconds."""

    def __init__(self, calls_per_min: int) -> None:
        """Start with no calls made."""
        self.calls_per_min = calls_per_min
        self._call_times: deque[int] = deque(maxlen=calls_per_min)

    def record_call(self, at: int) -> None:
        """Record a call."""
        self._call_times.append(at)

    def free_at(self) -> int:
        """Return the earliest time for the next call; 0 if there is no wait."""
        return self._call_times[0] + NS_PER_MIN if len(self._call_times) == self.calls_per_min else 0


class _CallResult(NamedTuple):
    at: int
    worked: bool


class Circuit:
    """A circuit breaker for one model at one endpoint.

    Closed, it passes every call. Failures open it, and it passes none. After `OPEN_NS` it is half open: it passes one
    trial call, whose result closes or reopens it. Calls that were under way when it opened are ignored.
    """

    open_ns = OPEN_NS

    def __init__(self, endpoint: str) -> None:
        """Start closed."""
        self.endpoint = endpoint
        self.reason = ""
        """Why the circuit is open; empty while it is closed."""
        self.last_failure = ""
        self._recent_results: deque[_CallResult] = deque()
        self._consecutive_failures = 0
        self._opened_at = 0
        self.closed_at = 0
        """When a trial call last closed it, in ns."""
        self._trial_request_id = ""

    def state(self, now: int) -> State:
        """Return the state at `now`."""
        if not self._opened_at:
            return "closed"
        return "open" if now < self._opened_at + self.open_ns else "half_open"

    def admits(self, now: int) -> bool:
        """Return whether a call may be made."""
        state = self.state(now)
        return state == "closed" or (state == "half_open" and not self._trial_request_id)

    def record_start(self, request_id: str, now: int) -> None:
        """Record the start of an admitted call. In a half-open circuit, it is the trial call."""
        if self.state(now) == "half_open":
            self._trial_request_id = request_id

    def record_result(self, request_id: str, worked: bool | None, now: int, why: str = "") -> None:  # noqa: FBT001
        """Record whether a call worked, which may open or close the circuit.

        `worked` is None if the call says nothing about the provider, for example because a cap blocked it.
        """
        if worked is False:
            self.last_failure = why

        if self.state(now) == "closed":
            if worked is not None:
                self._count_result(now, worked)
            return

        # Only the trial call counts now. Other calls were under way before the circuit opened.
        if request_id == self._trial_request_id:
            self._trial_request_id = ""
            if worked is True:
                self._close(now)
            elif worked is False:
                self._open(now, "the call that tried it again failed")

    def _count_result(self, now: int, worked: bool) -> None:  # noqa: FBT001
        """Count a call's result, and open the circuit after too many failures, in a row or within the window."""
        self._recent_results.append(_CallResult(now, worked))
        while self._recent_results[0].at <= now - WINDOW_NS:
            self._recent_results.popleft()
        self._consecutive_failures = 0 if worked else self._consecutive_failures + 1

        call_count = len(self._recent_results)
        failure_count = sum(not result.worked for result in self._recent_results)
        if self._consecutive_failures >= FAILURES_IN_A_ROW:
            self._open(now, f"{self._consecutive_failures} calls in a row failed")
        elif call_count >= MIN_CALLS and failure_count >= FAILED_SHARE * call_count:
            self._open(now, f"{failure_count} of {call_count} calls in {WINDOW_NS // NS_PER_S} s failed")

    def _open(self, now: int, reason: str) -> None:
        """Open the circuit, so that it blocks all calls for `open_ns`."""
        self._opened_at = now
        self.reason = reason

    def _close(self, now: int) -> None:
        """Close the circuit, so that it passes all calls again, and forget the earlier failures."""
        self.closed_at = now
        self._opened_at = 0
        self.reason = ""
        self._consecutive_failures = 0
        self._recent_results.clear()


class AnswerCircuit(Circuit):
    """A circuit breaker that pauses a model which keeps refusing or giving invalid answers, as each costs money."""

    open_ns = UNUSABLE_OPEN_NS

    def _count_result(self, now: int, worked: bool) -> None:  # noqa: FBT001
        """Count whether an answer was usable, and open the circuit after too many unusable ones in a row."""
        self._consecutive_failures = 0 if worked else self._consecutive_failures + 1
        if self._consecutive_failures >= UNUSABLE_IN_A_ROW:
            self._open(now, f"{self._consecutive_failures} answers in a row were refusals or invalid")


class ModelLimits(NamedTuple):
    """Limits on calls to one model."""

    max_concurrent: int = CONCURRENT_CALLS
    rate: CallRate | None = None
    circuit: Circuit | None = None
    answer_circuit: AnswerCircuit | None = None

    @property
    def circuits(self) -> list[Circuit]:
        """The circuits that must all admit a call."""
        return [circuit for circuit in (self.circuit, self.answer_circuit) if circuit is not None]

    def may_call(self, now: int) -> bool:
        """Return whether the rate limit allows a call now, and no circuit is open or awaits its trial call's result."""
        if not all(circuit.admits(now) for circuit in self.circuits):
            return False
        return self.rate is None or self.rate.free_at() <= now


def endpoint_of(model: ModelSettings) -> str:
    """Return the provider, endpoint and id of a model. Only host and port of its address are included."""
    if model.file is not None:
        return f"{model.kind}/{model.file}"

    # A user name and password before the `@` are left out, because this text goes into alerts and metrics.
    location = urlsplit(model.endpoint).netloc.rpartition("@")[2] or model.region
    return "/".join(filter(None, (model.kind, location, quote(model.model_id, safe="/:@"))))


def model_limits_of(books: Sequence[Book]) -> dict[tuple[str, str], ModelLimits]:
    """Return the concurrency limit, rate limit and circuit breakers of each outside model, by (book, model name).

    Models with the same endpoint and id share a circuit breaker for failed calls. A paid model has a second one, which
    pauses it if it keeps giving unusable answers, since each of those costs money.
    """
    outside_models = {
        (book.name, name): model for book in books for name, model in book.models.items() if model.is_outside
    }
    circuits = {endpoint: Circuit(endpoint) for endpoint in map(endpoint_of, outside_models.values())}
    return {
        book_and_model: ModelLimits(
            max_concurrent=model.concurrent_calls,
            rate=None if model.max_calls_per_min is None else CallRate(model.max_calls_per_min),
            circuit=circuits[endpoint_of(model)],
            answer_circuit=AnswerCircuit("/".join(book_and_model)) if model.costs_money else None,
        )
        for book_and_model, model in outside_models.items()
    }
