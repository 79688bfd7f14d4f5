"""Asks models before a replay runs: all questions without a recorded answer, in parallel and within the budget.

Each thread writes an answer before it starts its next call, so an interrupted recording loses no answer that was paid
for. A question that exceeded the budget, timed out or did not reach its model stays unanswered: a later run asks it
again.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from hashlib import sha256
from logging import getLogger
from pathlib import Path
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import Self

from msgspec.structs import replace

from quorum.connectors.models import close_clients
from quorum.connectors.models.budget import Budget, CapAlert, CappedBudget
from quorum.connectors.models.prices import price_of, worst_cost
from quorum.connectors.models.prompts import render, sent_bytes
from quorum.connectors.voters import Failure, Voter
from quorum.replay.cassette.gateway import Asked, answered, failed, parameters_of
from quorum.replay.cassette.queue import ModelQueue
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict, is_answer
from quorum.replay.settings import Reached
from quorum.reports.measures.answers import in_words
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.checks import check
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.schemas.events.verdicts import (
    NOTHING,
    ModelCallEnded,
    ModelCallStarted,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.storage.cassette import CassetteWriter, RunMark, read_entries

Call = ModelCallStarted | ModelCallEnded
ModelClients = Callable[[Book, Budget, Callable[[Call], None], Callable[[], int]], Mapping[str, Voter]]
"""Builds the clients of a book's outside models."""
MAX_FAILURES = 20
"""Number of consecutive questions without a vote of one model after which the recording stops."""
_REMEDIES = {
    "timeout": "raise analysts.deadline_s",
    "unavailable": "run the command again once it responds",
}
SHOWN_EVERY_S = 0.1
log = getLogger("quorum.recording")


class InterruptedRecordingError(QuorumError):
    """The user pressed Ctrl-C while models were asked. Recorded answers are kept."""

    exit_code = 130


class FailingModelError(QuorumError):
    """A model has failed so often in a row that asking on would waste time and money."""

    exit_code = 1


def interrupted(answers: int, cassette: Path) -> InterruptedRecordingError:
    """Return the error for a recording that was interrupted after this many answers."""
    return InterruptedRecordingError(
        f"interrupted: {answers:,} answers are kept in {cassette}; run the same command again to continue"
    )


def recorded_run(book: Book, archive: object, start_ns: int | None, end_ns: int | None) -> str:
    """Return the id of a book's recording over a time span. If interrupted, it resumes with the rest of its budget."""
    return sha256(repr((book.name, str(archive), start_ns, end_ns)).encode()).hexdigest()[:32]


class Recording:
    """One recording into one cassette."""

    def __init__(
        self, book: Book, root: Path, run: str, model_clients: ModelClients, clock: Callable[[], int] = time.time_ns
    ) -> None:
        """Open the cassette and add up what was spent according to it. `run` is the recording's id; see `recorded_run`.

        Raises ArchiveError if the cassette cannot be used, and BookError if a model's price is unknown.
        """
        self._book, self._parameters = book, parameters_of(book)
        self.alerts: list[CapAlert] = []
        self._budget = CappedBudget(book.budget, self.alerts.append)
        self._worst: dict[str, Decimal] = {}
        self._costs_lock = threading.Lock()
        self._queues: dict[str, ModelQueue] = {}
        self._cassette = CassetteWriter(root, run)
        try:
            self.asked = Asked(RecordedVerdicts())
            self._read(root, run)
            self._prices = {name: price_of(book.models[name]) for name in self._parameters}
            self._voters = model_clients(book, self._budget, self._record_call, clock)
        except BaseException:
            self._cassette.close()
            raise

    def _read(self, root: Path, run: str) -> None:
        """Read the recorded verdicts and the spending, both of this recording, if it has not ended, and of others."""
        calls: list[Call] = []
        own_calls: set[str] = set()
        for place, of_run, what in read_entries(root):
            if isinstance(what, VerdictGiven | VerdictFailed) and is_answer(what):
                self.asked.recorded.add(place, what)
            elif isinstance(what, ModelCallStarted | ModelCallEnded):
                calls.append(what)
                if of_run == run:
                    own_calls.add(what.id)
            elif isinstance(what, RunMark) and what.ended and what.run == run:
                own_calls.clear()
        self._is_open = bool(own_calls)
        for call in calls:
            self._budget.apply(call, in_run=call.id in own_calls)

    def __enter__(self) -> Self:
        """Return the recording; leaving the context closes the cassette."""
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        close_clients(self._voters.values())
        self._cassette.close()

    def complete(self) -> None:
        """Mark the recording as complete. The next one with the same id starts with its full budget."""
        if self._is_open or self.asked.calls:
            self._cassette.end_run()

    def ask(
        self, requests: Iterable[VerdictRequested], show: Callable[[Reached], None], stopping: threading.Event
    ) -> None:
        """Ask all models in parallel, each within its limits, until every question is answered or exceeds the budget.

        Once `stopping` is set, calls in progress are completed and no new ones are made. Raises QuorumError if a model
        keeps failing or the cassette cannot be written. Recorded answers are kept.
        """
        round_ = _Round(self, list(requests), stopping)
        round_.run(show)
        while not stopping.is_set() and (left := round_.over_budget()):
            before, round_ = round_, _Round(self, left, stopping)
            if not before.asked_count:
                break
            round_.run(show)

    def ask_model(self, request: VerdictRequested) -> Verdict:
        """Ask one question and record the answer."""
        began = time.monotonic()
        within_s = (request.deadline_at - request.observed_at) / NS_PER_S
        try:
            answer = self._voters[request.model].answer(request, within_s)
            verdict = answered(request, answer, _ms_since(began))
        except QuorumError:  # our own error, such as a full disk
            raise
        except Exception as error:  # noqa: BLE001 - any exception of a model client is the model's failure
            kind = type(error).__name__  # its message may contain a header or an address with a secret
            log.warning("model call failed", extra={"model": request.model, "request": request.id, "error": kind})
            return failed(request, "unavailable", _ms_since(began), kind)
        try:
            check(verdict)
        except RefusedError as error:
            verdict = replace(
                failed(request, "unparsable", verdict.latency_ms, str(error)),
                parameters_sha256=verdict.parameters_sha256,
                prompt_tokens=verdict.prompt_tokens,
                reply_tokens=verdict.reply_tokens,
                cost_usd=verdict.cost_usd,
            )
        if not verdict.parameters_sha256:
            verdict = replace(verdict, parameters_sha256=self._parameters[request.model])
        if is_answer(verdict):
            self._cassette.append(verdict)
        return verdict

    def add_answer(self, request: VerdictRequested, verdict: Verdict) -> None:
        """Make an answer available to the replay. Not thread-safe."""
        if not self._book.models[request.model].is_hosted:  # hosted calls are counted by their events
            self.asked.calls[request.model] += 1
        key = request.model, self._parameters[request.model], request.prompt_sha256
        if isinstance(verdict, VerdictFailed) and not is_answer(verdict):
            self.asked.failed[key] = Failure(reason=verdict.reason, detail=verdict.detail)
        else:
            self.asked.failed.pop(key, None)
            self.asked.recorded.add(f"the answer to {request.id}", verdict)
            self.asked.requests.add(request.id)
            self.asked.unusable += isinstance(verdict, VerdictFailed)

    def worst_of(self, request: VerdictRequested) -> Decimal:
        """Return the maximum cost of one call for a question."""
        read = sent_bytes(render(request))
        return worst_cost(self._prices[request.model], read, self._book.models[request.model].most_reply_tokens)

    def paid(self) -> Decimal:
        """Return the cost of this process's calls so far, with open calls at their worst case."""
        with self._costs_lock:
            return sum(self.asked.cost_usd.values(), NOTHING)

    def queued(self, model: str, requests: Iterable[VerdictRequested]) -> ModelQueue:
        """Return a model's queue with these questions. Its pace and its count of failures outlast a round."""
        queue = self._queues.setdefault(model, ModelQueue(self._book.models[model]))
        queue.left = deque(requests)
        return queue

    def _record_call(self, event: Call) -> None:
        """Record the event of a model call, and update the costs."""
        self._cassette.append(event)
        with self._costs_lock:
            costs = self.asked.cost_usd
            if isinstance(event, ModelCallStarted):
                self.asked.calls[event.model] += 1
                self._worst[event.id] = event.worst_cost_usd
                costs[event.model] = costs.get(event.model, NOTHING) + event.worst_cost_usd
            else:
                costs[event.model] += event.cost_usd - self._worst.pop(event.cause)


class _Round:
    """Asks each of the given questions once, all models in parallel."""

    def __init__(self, recording: Recording, requests: Sequence[VerdictRequested], stopping: threading.Event) -> None:
        self._recording, self._stopping = recording, stopping
        self._queues = {
            model: recording.queued(model, (one for one in requests if one.model == model))
            for model in sorted({one.model for one in requests})
        }
        self._total = len(requests)
        self._done: SimpleQueue[tuple[VerdictRequested, Verdict] | None] = SimpleQueue()
        self._error: QuorumError | None = None
        self._over_budget: list[VerdictRequested] = []
        self.asked_count = 0
        """Number of questions that were sent to a model, answered or not."""
        self._worst = {one.id: recording.worst_of(one) for one in requests}
        self._worst_left = sum(self._worst.values(), NOTHING)

    def over_budget(self) -> list[VerdictRequested]:
        """Return the questions that exceeded the budget."""
        return self._over_budget

    def run(self, show: Callable[[Reached], None]) -> None:
        """Ask all questions. Only the calling thread processes answers."""
        for queue in self._queues.values():
            threading.Thread(target=self._manage, args=(queue,), daemon=True).start()
        open_, done, shown_at = len(self._queues), 0, 0.0
        while open_:
            try:
                outcome = self._done.get(timeout=SHOWN_EVERY_S)
            except Empty:
                continue
            if outcome is None:
                open_ -= 1
                continue
            request, verdict = outcome
            self._recording.add_answer(request, verdict)
            done += 1
            self._worst_left -= self._worst[request.id]
            if isinstance(verdict, VerdictFailed) and verdict.reason == "over_budget":
                self._over_budget.append(request)
            else:
                self.asked_count += 1
            if (now := time.monotonic()) >= shown_at + SHOWN_EVERY_S or done == self._total:
                shown_at = now
                show(Reached(done, self._total, self._recording.paid(), self._worst_left))
        if self._error is not None:
            raise self._error

    def _manage(self, queue: ModelQueue) -> None:
        """Ask one model: in parallel while the budget allows it, then one question at a time."""
        while len(queue) and not self._stopping.is_set():
            before, queue.is_refused = queue.settled, False
            threads = [
                threading.Thread(target=self._work, args=(queue,), daemon=True)
                for _ in range(min(queue.max_concurrent, len(queue)))
            ]
            for each in threads:
                each.start()
            for each in threads:
                each.join()
            if queue.is_refused and queue.settled == before:
                self._ask_one_by_one(queue)
        self._done.put(None)

    def _work(self, queue: ModelQueue) -> None:
        while (request := queue.get(self._stopping)) is not None:
            verdict = self._ask(queue, request)
            if verdict is not None and _is_over_budget(verdict):
                queue.put_back(request)
                queue.is_refused = True
            elif verdict is not None:
                queue.settled += 1
                self._done.put((request, verdict))

    def _ask_one_by_one(self, queue: ModelQueue) -> None:
        """Ask one question at a time until one is within the budget. No other call to this model is in progress."""
        queue.is_refused = False
        while (request := queue.get(self._stopping)) is not None:
            verdict = self._ask(queue, request)
            if verdict is None:
                return
            self._done.put((request, verdict))
            if not _is_over_budget(verdict):
                queue.settled += 1
                return

    def _ask(self, queue: ModelQueue, request: VerdictRequested) -> Verdict | None:
        """Ask a question. Return None if it will be asked again, or if the recording must stop."""
        try:
            verdict = self._recording.ask_model(request)
        except QuorumError as error:
            self._stop(error)
            return None
        is_final = queue.ended(request, verdict)
        if isinstance(verdict, VerdictFailed) and queue.failures >= MAX_FAILURES and not _is_over_budget(verdict):
            remedy = _REMEDIES.get(verdict.reason, "try it with `quorum models test`")
            self._stop(
                FailingModelError(
                    f"model {request.model!r} failed {MAX_FAILURES} times in a row, so the recording has stopped"
                    f" ({in_words(verdict.reason, verdict.detail)}); all answers are kept: {remedy}"
                )
            )
        return verdict if is_final else None

    def _stop(self, error: QuorumError) -> None:
        self._error = self._error or error
        self._stopping.set()


def _is_over_budget(verdict: Verdict) -> bool:
    return isinstance(verdict, VerdictFailed) and verdict.reason == "over_budget"


def _ms_since(began: float) -> int:
    """Return the elapsed time in whole ms, rounded up."""
    return -int((began - time.monotonic()) * 1000 // 1)
