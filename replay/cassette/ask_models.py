"""Asks models before a replay runs: all questions without a recorded answer, in parallel and within the budget.

Each thread writes an answer before it starts its next call, so an interrupted recording loses no answer that was paid
for. A question that exceeded the budget, timed out or did not reach its model stays unanswered: a later run asks it
again.

A server that answers one request at a time lets the others time out in its queue. So a recording begins with one call,
adds one for each answer that has not had to wait, and halves their number when a call fails on the way. A
question counts as over budget only if the budget refuses it while no other call to its model is under way.

While a provider wants no calls, its questions wait in the queue, where their deadlines do not run. Until every
model has answered once, none gets a second question: with a bad key for one, the others would be paid for nothing.

An agent's questions are asked in order of time, so that no process of it runs beside one that knows its future.
"""

import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from logging import getLogger
from math import ceil, inf
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Self

from msgspec.structs import replace

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import ModelClient, close_clients, own_book_clients
from quorum.connectors.models.agent.session import Replies
from quorum.connectors.models.agent.tools import Lookup, without_data
from quorum.connectors.models.http_errors import ABOUT_ACCOUNT, ABOUT_REQUEST
from quorum.connectors.models.prices import price_of, worst_calls, worst_cost
from quorum.connectors.models.prompts import render, sent_bytes
from quorum.connectors.voters import Answer
from quorum.display.output import dollars
from quorum.replay.cassette.batches import Batches
from quorum.replay.cassette.gateway import Asked, answered, failed, failed_like, parameters_of, servers_of, with_costs
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict, is_answer
from quorum.replay.settings import Reached
from quorum.runs.answer_coverage import in_words
from quorum.runs.cassette import CassetteWriter, RunMark, read_entries
from quorum.runtime.allowance import THREE_WAYS, NoConsentError
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.checks import check
from quorum.schemas.errors import QuorumError, RefusedError
from quorum.schemas.events.verdicts import (
    NOTHING,
    CallEvent,
    FailReason,
    ModelCallEnded,
    ModelCallStarted,
    ToolCalled,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)

SECONDS_PER_MIN = 60.0
QUICK_SHARE = 0.25
QUICK_FACTOR = 1.5
"""An answer has not had to wait if it took at most this share of its time, or this multiple of the fastest one's."""
CALM_ANSWERS = 50
"""Number of answers after a failure before calls are added again."""
MAX_REPEATS = 2
"""How often one recording repeats a question that failed at no cost, because its server was busy or down."""
WAKE_S = 0.1
Call = ModelCallStarted | ModelCallEnded
_Results = SimpleQueue[tuple[VerdictRequested, Verdict] | Exception | None]
"""What threads report: a final verdict, or their end with or without an error."""
MAX_FAILURES = 20
"""Number of consecutive questions without a vote of one model after which the recording stops."""
MAX_PAUSED_S = 600.0
NOTED_PAUSE_S = 5.0
"""A recording stops if a provider takes no calls for longer than the first, and mentions pauses from the second on."""
_REMEDIES = {"timeout": "raise analysts.deadline_s", "unavailable": "run the command again once it responds"}
SHOWN_EVERY_S = 0.1
log = getLogger("quorum.recording")


class ModelQueue:
    """Questions to one model, in order of time. Thread-safe."""

    def __init__(
        self,
        settings: ModelSettings,
        pause_s: Callable[[], float] = lambda: 0.0,
        is_any_unproven: Callable[[], bool] = lambda: False,
    ) -> None:
        """Start empty, with one call at a time. `pause_s` returns for how long the provider still wants no calls."""
        self._pause_s = pause_s
        self._paused_since = inf
        self._is_any_unproven = is_any_unproven
        self._has_answered = False
        self.left: deque[VerdictRequested] = deque()
        self.max_concurrent = settings.concurrent_calls
        self.allowed = 1
        """Number of calls that may be under way now."""
        self.failures = 0
        """Number of consecutive questions that the model has failed."""
        self.refusal: VerdictFailed | None = None
        """Why the budget has stopped an agent. Its later questions fail without starting the program."""
        self._is_hosted = settings.is_hosted
        self._is_agent = settings.kind == "agent"
        self._asked_at = 0
        self._changed = threading.Condition()
        self._interval_s = SECONDS_PER_MIN / (settings.max_calls_per_min or inf)
        self._next_at = 0.0
        self._calm_in = 0
        self._fastest_ms = inf
        self._is_crowded: dict[str, bool] = {}
        """For each question under way, whether another has been under way with it."""
        self._repeats: Counter[str] = Counter()

    def get(self, stopping: threading.Event) -> VerdictRequested | None:
        """Return the next question when it may be asked; None if none is left, or if the recording stops."""
        with self._changed:
            while self.left and self._must_wait() and not stopping.is_set():
                self._changed.wait(WAKE_S)
            if not self.left or stopping.is_set():
                return None
            request = self.left.popleft()
            self._asked_at = request.observed_at
            self._is_crowded = dict.fromkeys([*self._is_crowded, request.id], bool(self._is_crowded))
            now = time.monotonic()
            at = self._next_at = max(now, self._next_at)
            self._next_at += self._interval_s
        return None if at > now and stopping.wait(at - now) else request

    @property
    def is_unproven(self) -> bool:
        """Whether the model has never answered, and has questions that wait or are under way."""
        return bool(self.left or self._is_crowded) and not self._has_answered

    def _must_wait(self) -> bool:
        if self._has_answered and self._is_any_unproven():
            return True
        is_later = self._is_agent and self.left[0].observed_at != self._asked_at
        return self._pause_s() > 0 or len(self._is_crowded) >= (1 if is_later else self.allowed)

    def ended(self, request: VerdictRequested, verdict: Verdict) -> bool:
        """Record how a model call ended. Return whether that is final; if not, the question is queued again."""
        with self._changed:
            self._changed.notify(2)
            was_crowded = self._is_crowded.pop(request.id)
            if has_failed(verdict, "over_budget"):
                if was_crowded:  # calls under way reserve their worst case, and may cost less
                    self.allowed = max(1, min(self.allowed, len(self._is_crowded)))
                    self.left.appendleft(request)
                elif self._is_agent and isinstance(verdict, VerdictFailed):
                    self.refusal = verdict
                return not was_crowded
            if is_answer(verdict):
                self._paused_since = inf
                self._has_answered = True
                self.failures = self.failures + 1 if isinstance(verdict, VerdictFailed) else 0
                self._speed_up(verdict.latency_ms, (request.deadline_at - request.observed_at) / NS_PER_MS)
                return True
            if was_crowded:  # our own calls may be the cause
                self.allowed = max(1, self.allowed // 2)
                self._calm_in = CALM_ANSWERS
            else:
                self.failures += 1
            return not self._queue_again(request, verdict, was_crowded=was_crowded)

    def _queue_again(self, request: VerdictRequested, verdict: Verdict, *, was_crowded: bool) -> bool:
        """Queue a failed question again if that is worth it, and return whether it is. The caller holds the lock."""
        if isinstance(verdict, VerdictFailed) and verdict.code in ABOUT_REQUEST:
            return False
        if self._pause_s() and has_failed(verdict, "unavailable"):
            self.left.appendleft(request)
            return True
        if verdict.cost_usd:  # asking again would pay twice, and hide a failure that live trading would have
            return False
        was_turned_away = self._is_hosted and not has_failed(verdict, "timeout")
        if not (was_crowded or was_turned_away) or self._repeats[request.id] == MAX_REPEATS:
            return False
        self._repeats[request.id] += 1
        self.left.insert(0 if self._is_agent else len(self.left), request)
        return True

    def check_pause(self, model: str) -> None:
        """Log a warning if the model's provider has asked for a long pause between calls.

        Raises FailingModelError if the waiting questions would be paused for more than `MAX_PAUSED_S` in all, or if the
        model has failed `MAX_FAILURES` times in a row.
        """
        with self._changed:
            pause_s = self._pause_s()
            now = time.monotonic()
            if not pause_s or not self.left:
                return
            self._paused_since = min(self._paused_since, now)
            if now + pause_s > self._paused_since + MAX_PAUSED_S or self.failures >= MAX_FAILURES:
                raise FailingModelError(
                    f"the provider of model {model!r} takes no calls for another {ceil(pause_s):,} s or more, so the"
                    " recording has stopped; all answers are kept: run the command again later, and set"
                    f" models.{model}.max_calls_per_min to your account's limit"
                )
            if pause_s >= NOTED_PAUSE_S and not self._is_crowded:
                log.warning("model %s waits %.0f s for its provider; max_calls_per_min may avoid that", model, pause_s)

    def _speed_up(self, latency_ms: int, within_ms: float) -> None:
        self._fastest_ms = min(self._fastest_ms, latency_ms)
        self._calm_in = max(0, self._calm_in - 1)
        if not self._calm_in and latency_ms <= max(QUICK_SHARE * within_ms, QUICK_FACTOR * self._fastest_ms):
            self.allowed = min(self.allowed + 1, self.max_concurrent)


def has_failed(verdict: Verdict, reason: FailReason) -> bool:
    """Return whether a verdict is a failure for this reason."""
    return isinstance(verdict, VerdictFailed) and verdict.reason == reason


class InterruptedRecordingError(QuorumError):
    """The user pressed Ctrl-C while models were asked. Recorded answers are kept."""

    exit_code = 130


class FailingModelError(QuorumError):
    """A model has failed so often in a row that asking on would waste time and money."""

    exit_code = 1


def recorded_run(book: Book, archive: object, start_ns: int | None, end_ns: int | None) -> str:
    """Return the id of a book's recording over a time span. If interrupted, it resumes with the rest of its budget."""
    return sha256(repr((book.name, str(archive), start_ns, end_ns)).encode()).hexdigest()[:32]


class Recording:
    """One session of asking models and saving their answers in a cassette, the cache of model calls."""

    def __init__(self, book: Book, root: Path, run: str, lookup: Lookup = without_data, *, since: int = 0) -> None:
        """Open the cassette and add up what was spent according to it. `run` is the recording's id; see `recorded_run`.

        `lookup` serves the tools. Calls before `since`, in ns, need not be read. Raises ArchiveError if the cassette is
        unusable, and BookError if a price is unknown.
        """
        self._book = book
        self._root = root
        self._parameters = parameters_of(book)
        self.budget = CappedBudget(book.budget, payer=book.name)
        self._worst: dict[str, Decimal] = {}
        self._costs_lock = threading.Lock()
        self._replies = Replies()
        self._queues = {
            name: ModelQueue(book.models[name], partial(self._pause_s, name), self._is_any_unproven)
            for name in self._parameters
        }
        """Their pace and their counts of failures last as long as the recording."""
        self._cassette = CassetteWriter(root, run, servers_of(book))
        try:
            self.asked = Asked(RecordedVerdicts())
            self._read(root, run, since)
            self._prices = {name: price_of(worst_calls(book, name, 0)[2]) for name in self._parameters}
            self._voters = own_book_clients(
                book, self.budget, self.record_call, time.time_ns, lookup=lookup, replies=self._replies
            )
            hosted = {name: each for name, each in self._voters.items() if isinstance(each, ModelClient)}
            self._batches = Batches(root, self, hosted)
        except BaseException:
            self._cassette.close()
            raise

    def _pause_s(self, model: str) -> float:
        return getattr(self._voters.get(model), "pause_s", 0.0)  # only voters with a provider have one

    def _is_any_unproven(self) -> bool:
        return any(queue.is_unproven for queue in self._queues.values())

    def _read(self, root: Path, run: str, since: int) -> None:
        """Read the recorded verdicts and the spending, both of this recording, if it has not ended, and of others."""
        calls: list[Call] = []
        own_calls: set[str] = set()
        for place, of_run, what in read_entries(root, since):
            self.asked.bills.add(what)
            if isinstance(what, VerdictGiven | VerdictFailed) and is_answer(what):
                self.asked.recorded.add(place, what)
            elif isinstance(what, ModelCallStarted | ModelCallEnded):
                calls.append(what)
                self._replies.add(what)
                if of_run == run:
                    own_calls.add(what.id)
            elif isinstance(what, RunMark) and what.ended and what.run == run:
                own_calls.clear()
        self._is_open = bool(own_calls)
        self.ended = {call.cause for call in calls if isinstance(call, ModelCallEnded)}
        for call in calls:
            self.budget.apply(call, in_run=call.id in own_calls)

    def __enter__(self) -> Self:
        """Return the recording; leaving the context closes the cassette."""
        return self

    def __exit__(self, *_: object) -> None:
        close_clients(self._voters.values())
        self._cassette.close()

    def finish(self, stopping: threading.Event, *, ends: bool = True) -> Asked:
        """End this session of model calls and return its answers, failures and costs.

        If `ends` is true and no question has failed, the recording is marked complete, so the next one with the same id
        starts with its full budget. Raises InterruptedRecordingError if `stopping` is set.
        """
        if stopping.is_set():
            raise InterruptedRecordingError(
                f"interrupted: {len(self.asked.requests):,} answers are kept in {self._root}; run the same command"
                " again to continue"
            )
        if ends and not self.asked.failed and (self._is_open or self.asked.calls):
            self._cassette.end_run()
        self.asked.run_usd = self.budget.spent()
        return self.asked

    def ask(
        self, requests: Iterable[VerdictRequested], show: Callable[[Reached], None], stopping: threading.Event
    ) -> None:
        """Ask all models in parallel, each within its limits, until every question is answered or exceeds the budget.

        Once `stopping` is set, calls in progress are completed and no new ones are made. Raises QuorumError if a model
        keeps failing, the allowance is used up, or the cassette cannot be written. Recorded answers are kept.
        """
        left = self._ask_in_batches(list(requests), show, stopping)
        while left and not stopping.is_set():
            refused = self._ask_once(left, show, stopping)
            left = refused if len(refused) < len(left) else []  # calls to other models may have held the budget
            if refused and not left and any(each.code == "needs_consent" for each in self.asked.failed.values()):
                raise NoConsentError(
                    f"the next call could cost more than you have agreed to, so the recording has stopped after"
                    f" {dollars(self.paid())}; all answers are kept: for the rest, {THREE_WAYS}"
                )

    def _ask_in_batches(
        self, requests: list[VerdictRequested], show: Callable[[Reached], None], stopping: threading.Event
    ) -> list[VerdictRequested]:
        """Collect open batches, and ask the models that have `batch`. Return the questions to ask directly.

        Each model first answers directly, which shows what it accepts and how long it takes.
        """
        earlier = dict(self.asked.failed)
        latencies_ms = dict[str, int]()

        def verdict_on(one: VerdictRequested) -> Verdict | None:
            return self.asked.recorded.find(one, self._parameters[one.model])

        def is_open(one: VerdictRequested) -> bool:
            key = one.model, self._parameters[one.model], one.prompt_sha256
            return verdict_on(one) is None and self.asked.failed.get(key) is earlier.get(key)

        def for_batches() -> list[VerdictRequested]:
            wanted = (one for one in requests if self._book.models[one.model].batch and is_open(one))
            return [one for one in wanted if (one.model, one.prompt_sha256) not in self._batches.invalid]

        self._batches.collect(stopping)
        for request in for_batches():
            if request.model not in latencies_ms and not stopping.is_set():
                self._ask_once([request], show, stopping)
                verdict = verdict_on(request)
                if isinstance(verdict, VerdictGiven):
                    latencies_ms[request.model] = verdict.latency_ms
        while not stopping.is_set() and self._batches.send(for_batches(), latencies_ms):
            self._batches.collect(stopping)
        return list(filter(is_open, requests))

    def _ask_once(
        self, requests: Sequence[VerdictRequested], show: Callable[[Reached], None], stopping: threading.Event
    ) -> list[VerdictRequested]:
        """Ask each question, and return those that exceeded the budget. Only the calling thread processes answers."""
        worst = {one.id: self._worst_of(one) for one in requests}
        worst_left = sum(worst.values(), NOTHING)
        results = _Results()
        workers = 0
        for model, queue in self._queues.items():
            queue.left = deque(one for one in requests if one.model == model)
            queue.refusal = None
            for _ in range(min(queue.max_concurrent, len(queue.left))):
                threading.Thread(target=self._work, args=(queue, results, stopping), daemon=True).start()
                workers += 1
        refused = []
        errors = []
        done = 0
        shown_at = 0.0
        while workers:
            try:
                result = results.get(timeout=SHOWN_EVERY_S)  # a wait without an end could miss Ctrl-C
            except Empty:
                continue
            if not isinstance(result, tuple):
                workers -= 1
                errors += [result] if result else []
                continue
            request, verdict = result
            self._add_answer(request, verdict)
            done = done + 1
            worst_left = worst_left - worst[request.id]
            refused += [request] if has_failed(verdict, "over_budget") else []
            if (now := time.monotonic()) >= shown_at + SHOWN_EVERY_S or done == len(requests):
                shown_at = now
                show(Reached(done, len(requests), self.paid(), worst_left))
        if errors:
            raise errors[0]
        return refused

    def _work(self, queue: ModelQueue, results: _Results, stopping: threading.Event) -> None:
        """Ask one model until its queue is empty. An error stops all threads."""
        try:
            while (request := queue.get(stopping)) is not None:
                verdict = failed_like(queue.refusal, request, 0) if queue.refusal else self.ask_model(request)
                if queue.ended(request, verdict):
                    results.put((request, verdict))
                _check_account(verdict)
                queue.check_pause(request.model)
                _check_failures(verdict, queue.failures)
        except Exception as error:  # noqa: BLE001 - the calling thread raises it
            stopping.set()
            results.put(error)
        else:
            results.put(None)

    def ask_model(self, request: VerdictRequested) -> Verdict:
        """Ask one question and record the answer."""
        began = time.monotonic()
        within_s = (request.deadline_at - request.observed_at) / NS_PER_S
        try:
            answer = self._voters[request.model].answer(request, within_s)
            verdict = answered(request, answer, _ms_since(began) + answer.replayed_ms)
        except QuorumError:  # our own error, such as a full disk
            raise
        except Exception as error:  # noqa: BLE001 - any exception of a model client is the model's failure
            kind = type(error).__name__  # its message may contain a header or an address with a secret
            log.warning("model call failed", extra={"model": request.model, "request": request.id, "error": kind})
            return failed(request, "unavailable", _ms_since(began), kind)
        return self._kept(request, verdict)

    def record_answer(self, request: VerdictRequested, answer: Answer, latency_ms: int) -> None:
        """Save an answer from a provider's batch API in the cassette, unless the request already has an answer."""
        if self.asked.recorded.find(request, self._parameters[request.model]) is None:
            self._add_answer(request, self._kept(request, answered(request, answer, latency_ms)))

    def _kept(self, request: VerdictRequested, verdict: Verdict) -> Verdict:
        """Return a verdict as the cassette takes it, and write it there if it is what the model said."""
        try:
            check(verdict)
        except RefusedError as error:
            verdict = with_costs(failed(request, "unparsable", verdict.latency_ms, str(error)), verdict)
        if not verdict.parameters_sha256:
            verdict = replace(verdict, parameters_sha256=self._parameters[request.model])
        if is_answer(verdict):
            self._cassette.append(verdict)
            with self._costs_lock:
                self.asked.bills.add(verdict)
        return verdict

    def _add_answer(self, request: VerdictRequested, verdict: Verdict) -> None:
        """Make an answer available to the replay. Not thread-safe."""
        if not self._book.models[request.model].costs_money:  # hosted calls are counted by their events
            self.asked.calls[request.model] += 1
        key = request.model, self._parameters[request.model], request.prompt_sha256
        if isinstance(verdict, VerdictFailed) and not is_answer(verdict):
            self.asked.failed[key] = verdict
        else:
            self.asked.failed.pop(key, None)
            self.asked.recorded.add(f"the answer to {request.id}", verdict)
            self.asked.requests.add(request.id)
            self.asked.unusable += isinstance(verdict, VerdictFailed)

    def _worst_of(self, request: VerdictRequested) -> Decimal:
        """Return the maximum cost of a question without retries."""
        calls, read, model = worst_calls(self._book, request.model, sent_bytes(render(request)))
        return calls * worst_cost(self._prices[request.model], read, model.most_reply_tokens)

    def paid(self) -> Decimal:
        """Return the cost of this process's calls so far, with open calls at their worst case."""
        with self._costs_lock:
            return sum(self.asked.cost_usd.values(), NOTHING)

    def record_call(self, event: CallEvent) -> None:
        """Record the event of a model call, and update the costs."""
        self._cassette.append(event)
        if isinstance(event, ToolCalled):
            return
        with self._costs_lock:
            self._replies.add(event)
            self.asked.bills.add(event)
            costs = self.asked.cost_usd
            if isinstance(event, ModelCallStarted):
                self.asked.calls[event.model] += 1
                self._worst[event.id] = event.worst_cost_usd
                costs[event.model] = costs.get(event.model, NOTHING) + event.worst_cost_usd
            else:  # an earlier process may have sent its batch
                self.asked.calls[event.model] += event.cause not in self._worst
                change = event.cost_usd - self._worst.pop(event.cause, NOTHING)
                costs[event.model] = costs.get(event.model, NOTHING) + change


def blames_account(verdict: Verdict) -> bool:
    """Return whether a model has failed for its key, its credit or its daily quota, so that asking again is vain."""
    return isinstance(verdict, VerdictFailed) and verdict.reason == "unavailable" and verdict.code in ABOUT_ACCOUNT


def _check_account(verdict: Verdict) -> None:
    """Raise FailingModelError, in the provider's own words, if the verdict blames the account."""
    if isinstance(verdict, VerdictFailed) and blames_account(verdict):
        is_quota = verdict.code == "day_used_up"
        remedy = "wait a day or change your plan" if is_quota else "check the key and its account"
        raise FailingModelError(
            f"model {verdict.model!r}: {verdict.detail.rstrip('.')}, so the recording has stopped; all answers are"
            f" kept: {remedy}, and run the command again"
        )


def _check_failures(verdict: Verdict, in_a_row: int) -> None:
    """Raise FailingModelError if the verdict is the model's own failure, and asking on would not help."""
    if not in_a_row or not isinstance(verdict, VerdictFailed) or verdict.reason == "over_budget":
        return
    if in_a_row >= MAX_FAILURES:
        remedy = _REMEDIES.get(verdict.reason, "try it with `quorum models test`")
        is_server_up = HTTPStatus.BAD_REQUEST <= verdict.http_status < HTTPStatus.INTERNAL_SERVER_ERROR
        if verdict.reason == "unavailable" and is_server_up:  # waiting cannot help
            remedy = "correct its settings, and try it with `quorum models test`"
        raise FailingModelError(
            f"model {verdict.model!r} failed {MAX_FAILURES} times in a row, so the recording has stopped"
            f" ({in_words(verdict.reason, verdict.detail)}); all answers are kept: {remedy}"
        )


def _ms_since(began: float) -> int:
    """Return the elapsed time in whole ms, rounded up."""
    return -int((began - time.monotonic()) * 1000 // 1)
