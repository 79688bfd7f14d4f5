"""Asks voters concurrently, one thread per call. Every request gets an answer or a failure by its deadline.

Independent of Kafka. A voter that hangs costs only its thread: the request fails with `timeout` at its deadline, the
next request takes its slot, and the thread does not keep the process alive. A model's terms limit its concurrent calls
and its calls per minute. A request fails at once if its model's circuit breaker is open or the rate limit leaves no
call before its deadline. Call all methods from the owner's thread.
"""

import threading
from collections import deque
from collections.abc import Callable, Container, Iterator, Mapping
from heapq import heappop, heappush
from logging import getLogger
from queue import Empty, SimpleQueue
from typing import Literal

from quorum.connectors.voters import Voter
from quorum.connectors.voters.protocol import NO_TURN
from quorum.replay.cassette.gateway import answered, failed
from quorum.replay.cassette.recorded import Verdict, is_answer
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.checks import check
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.schemas.events.verdicts import VerdictFailed, VerdictRequested
from quorum.streams.workers.gateway.rate_limits import ModelLimits

MAX_HANGING = 100
"""Maximum number of calls to one model that timed out and still hold a thread. Beyond it, new requests fail."""
log = getLogger("quorum.gateway")
Name = tuple[str, str]
"""Book and model."""


class _Model:
    """Requests waiting, running and hanging for one model."""

    def __init__(self, voter: Voter, terms: ModelLimits) -> None:
        self.voter = voter
        self.terms = terms
        self.waiting: deque[VerdictRequested] = deque()
        self.running: set[str] = set()
        self.hanging = 0


class Asking:
    """Calls voters concurrently, one thread per call, and gives each request a verdict or a failure by its deadline."""

    def __init__(
        self, voters: Mapping[Name, Voter], clock: Callable[[], int], terms: Mapping[Name, ModelLimits] | None = None
    ) -> None:
        """`clock`, in ns, decides deadlines and latencies; `terms` replace the default limits of some models."""
        self._clock = clock
        limits = terms or {}
        self._models = {name: _Model(voter, limits.get(name, ModelLimits())) for name, voter in voters.items()}
        self._open: dict[str, VerdictRequested] = {}
        self._deadlines: list[tuple[int, str]] = []
        self._ready: list[Verdict] = []
        self._results: SimpleQueue[tuple[VerdictRequested, Verdict, bool | None]] = SimpleQueue()

    def __len__(self) -> int:
        """Return the number of open requests."""
        return len(self._open)

    def ask(self, request: VerdictRequested) -> None:
        """Queue a request for its model. `answers` returns the verdict later.

        The request fails at once if its deadline has passed or its model cannot be called. One that is already pending
        is not asked again.
        """
        if request.id in self._open:
            return
        model = self._models.get((request.book, request.model))
        if request.deadline_at <= self._clock():
            self._fail(request, "timeout", "read after its deadline")
        elif model is None:
            self._fail(request, "unavailable", "no such model of this book is known here")
        elif model.hanging >= MAX_HANGING:
            self._fail(request, "unavailable", f"{model.hanging} calls to it hang")
        elif reason := _refusal(model.terms, request, self._clock()):
            self._fail(request, "unavailable", reason)
        else:
            self._open[request.id] = request
            heappush(self._deadlines, (request.deadline_at, request.id))
            model.waiting.append(request)
            self._start(model)

    def record_call(self, name: Name, at: int) -> None:
        """Count a call that was not started here, such as a retry, against the model's rate limit."""
        model = self._models.get(name)
        if model is not None and model.terms.rate is not None:
            model.terms.rate.record_call(at)

    def drop(self, requests: Container[str]) -> list[str]:
        """Drop the given requests that have not been sent, and return their ids: another gateway answers them now.

        Calls under way continue, and `answers` still returns their verdicts.
        """
        return [
            request.id
            for model in self._models.values()
            for request in model.waiting
            if request.id in requests and self._open.pop(request.id, None) is not None
        ]

    def answers(self) -> list[Verdict]:
        """Return new verdicts. Each request gets one, when its answer arrives or its deadline passes."""
        for result in drained(self._results):
            self._accept_result(*result)
        self._expire()
        for model in self._models.values():
            self._start(model)
        ready = self._ready
        self._ready = []
        return ready

    def _accept_result(self, request: VerdictRequested, verdict: Verdict, worked: bool | None) -> None:  # noqa: FBT001
        model = self._models[request.book, request.model]
        if request.id in model.running:
            model.running.remove(request.id)
            del self._open[request.id]
            self._conclude(model, request, verdict, worked=worked)
        else:
            model.hanging -= 1

    def _expire(self) -> None:
        now = self._clock()
        while self._deadlines and self._deadlines[0][0] <= now:
            request = self._open.pop(heappop(self._deadlines)[1], None)
            if request is None:
                continue
            model = self._models[request.book, request.model]
            if request.id in model.running:
                model.running.remove(request.id)
                model.hanging += 1
                self._conclude(model, request, failed(request, "timeout", latency_ms(request, now)), worked=False)
            else:
                self._fail(request, "timeout", NO_TURN)

    def _conclude(self, model: _Model, request: VerdictRequested, verdict: Verdict, *, worked: bool | None) -> None:
        """Queue the verdict of a call, and report it to the model's circuits."""
        self._ready.append(verdict)
        why = verdict.detail or verdict.reason if isinstance(verdict, VerdictFailed) else ""
        if not worked and any(request.observed_at < each.closed_at for each in model.terms.circuits):
            worked = None  # a trial call has used up part of its time
        for circuit, result in ((model.terms.circuit, worked), (model.terms.answers, _is_vote(verdict))):
            if circuit is not None:
                circuit.ended(request.id, result, self._clock(), why)

    def _fail(self, request: VerdictRequested, reason: Literal["timeout", "unavailable"], detail: str) -> None:
        self._ready.append(failed(request, reason, latency_ms(request, self._clock()), detail))

    def _start(self, model: _Model) -> None:
        """Start the calls that the model's terms allow now; fail those that they will not allow in time."""
        terms = model.terms
        while model.waiting:
            now = self._clock()
            request = model.waiting[0]
            if request.id in self._open:
                if reason := _refusal(terms, request, now):
                    del self._open[request.id]
                    self._fail(request, "unavailable", reason)
                elif len(model.running) >= terms.max_concurrent or not terms.may_call(now):
                    return
                else:
                    self._begin(model, request, now)
            model.waiting.popleft()

    def _begin(self, model: _Model, request: VerdictRequested, now: int) -> None:
        if model.terms.rate is not None:
            model.terms.rate.record_call(now)
        for circuit in model.terms.circuits:
            circuit.began(request.id, now)
        model.running.add(request.id)
        threading.Thread(target=self._call, args=(model.voter, request), daemon=True).start()

    def _call(self, voter: Voter, request: VerdictRequested) -> None:
        self._results.put((request, *self._verdict(voter, request)))

    def _verdict(self, voter: Voter, request: VerdictRequested) -> tuple[Verdict, bool | None]:
        """Ask, and turn any outcome into a valid verdict. Also return whether the provider works, None if unknown."""
        try:
            timeout_s = (request.deadline_at - self._clock()) / NS_PER_S
            answer = voter.answer(request, timeout_s)
            verdict = answered(request, answer, latency_ms(request, self._clock()))
            check(verdict)
        except RefusedError as error:
            return failed(request, "unparsable", latency_ms(request, self._clock()), str(error)), True
        except QuorumError as error:  # our own failure, such as a broker that rejects an event
            return failed(request, "unavailable", latency_ms(request, self._clock()), str(error)), None
        except Exception as error:  # noqa: BLE001 - any other exception is the model's failure, not ours
            kind = type(error).__name__  # the message may contain a header or an address with a secret
            log.warning("model call failed", extra={"model": request.model, "request": request.id, "error": kind})
            return failed(request, "unavailable", latency_ms(request, self._clock()), kind), False
        return verdict, _worked(verdict) if answer.was_asked else None


def _worked(verdict: Verdict) -> bool | None:
    """Return whether a verdict shows that its provider works; None if it shows neither."""
    if not isinstance(verdict, VerdictFailed) or is_answer(verdict):
        return True
    return False if verdict.reason in {"timeout", "unavailable"} else None


def _is_vote(verdict: Verdict) -> bool | None:
    """Return whether the model's answer is a vote; None if it gave no answer."""
    return not isinstance(verdict, VerdictFailed) if is_answer(verdict) else None


def _refusal(terms: ModelLimits, request: VerdictRequested, now: int) -> str:
    """Return why a request cannot be sent before its deadline, or an empty string if it can."""
    for circuit in terms.circuits:
        if circuit.state(now) == "open":
            return f"circuit open: {circuit.reason} at {circuit.endpoint}"
    if terms.rate is not None and terms.rate.free_at() >= request.deadline_at:
        return f"over {terms.rate.calls_per_min} calls a minute until after its deadline"
    return ""


def latency_ms(request: VerdictRequested, now: int) -> int:
    """Return the time since a request in whole ms, rounded up so that no answer is dated before it was given."""
    return max(0, -((request.observed_at - now) // NS_PER_MS))


def drained[T](queue: SimpleQueue[T]) -> Iterator[T]:
    """Yield the items of a queue until it is empty."""
    while True:
        try:
            yield queue.get_nowait()
        except Empty:
            return
