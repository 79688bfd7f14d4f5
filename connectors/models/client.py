"""A voter backed by a provider. It pays for each call, emits its events, limits its time and parses its answer.

A question gets one retry: a request to correct an invalid answer, or the repetition of a call that the provider did not
accept. Refusals that teach the provider's dialect do not count, and neither does the one call that shows a model to
need more room to think. An invalid answer is never turned into an opinion.
"""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from hashlib import sha256
from math import ceil
from typing import Any, NamedTuple

from msgspec import json
from msgspec.structs import replace

from quorum.connectors.budget import Budget, OverBudgetError
from quorum.connectors.models.answer_extraction import opinion_in
from quorum.connectors.models.answers import AnswerError
from quorum.connectors.models.chat import Chat
from quorum.connectors.models.deadline import Calls
from quorum.connectors.models.dialect import MAX_LESSONS
from quorum.connectors.models.mask import scaled_back
from quorum.connectors.models.pause import Pause
from quorum.connectors.models.prices import Price, first_reply_limit, price_of, worst_cost
from quorum.connectors.models.prompts import Rendered, render, sent_bytes, sent_sha256
from quorum.connectors.models.provider import (
    FREE,
    CallError,
    Provider,
    Reply,
    corrected,
    parameters_sha256,
)
from quorum.connectors.text_cleaning import tidied
from quorum.connectors.voters.protocol import Answer, Failure, Opinion
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.events.verdicts import (
    NOTHING,
    CallEvent,
    FailCode,
    FailReason,
    ModelCallEnded,
    ModelCallStarted,
    VerdictRequested,
)

SPARE_S = 0.05
"""Seconds reserved from the time limit, so that the client reports a timeout before its caller gives up."""
MIN_CALL_S = 0.5
"""Minimum time for a call, in seconds. With less left no call is made: it would be paid for and arrive too late."""
WAIT_S = 0.5
"""Pause before a retry, in seconds, if the provider does not suggest one."""
CHAT_TOKENS = 4096
"""Limit of a reply in a conversation, if neither the request nor the book sets one."""
MIN_CONTEXT_TOKENS = 1024
"""Smallest reported prompt size that can indicate a truncated prompt.

No server truncates to fewer tokens, so a lower count is a placeholder or leaves out cached tokens.
"""
_NOT_ASKED = Failure(reason="unavailable", detail="")
Emit = Callable[[CallEvent], None]
_Ask = Callable[[float], tuple[Opinion | CallError | None, Reply]]


class CallPosition(NamedTuple):
    """Where a model call stands among the tool and model calls that a voter makes for one question.

    `session`, `number` and `sent` are copied to `ModelCallStarted`. They are empty for a voter that makes no such
    calls.
    """

    session: str = ""
    number: int = 0
    sent: str = ""
    looked_up: Sequence[str] = ()
    """The texts that tools have returned before it."""

    def marked(self, started: ModelCallStarted) -> ModelCallStarted:
        """Return a `ModelCallStarted` event labeled with this step's session and number."""
        own_id = f"{self.session}/{self.number}/{started.attempt}" if self.session else started.id
        return replace(started, id=own_id, session=self.session, step=self.number, sent=tidied("text", self.sent))


class CompletedCall(NamedTuple):
    """A completed call and its result."""

    result: Opinion | CallError | None
    """The parsed vote or the error; None for a successful call in an agent's conversation, which is not a vote."""
    reply: Reply
    cost_usd: Decimal


class _Room:
    """The limit of a model's replies, which may grow if the book sets none."""

    def __init__(self, settings: ModelSettings) -> None:
        self._most = settings.most_reply_tokens
        self._first = first_reply_limit(settings)
        self._least = settings.first_reply_tokens
        self.tokens = self._first
        self.most_billed = 0
        """Most reply tokens billed for one call. Some services do not count thinking against the limit."""

    def fit(self, error: CallError, limit: int) -> None:
        """Adjust the limit after a failed call that had `limit`. If another call may do better, the error says so."""
        # A long reply that begins like an answer is no thinking.
        has_thought = len(error.reply.text) < limit or not error.reply.text.lstrip().startswith(("{", "`"))
        if error.is_cut_off and has_thought and limit == self._first < self._most:
            self.tokens = self._most if self.tokens == limit else self.tokens
            error.outcome = "unavailable"
            error.detail = f"the model used up its {limit:,} tokens by thinking"
            error.code = None
            error.is_reworded = self.tokens > limit
        elif error.is_cut_off and 0 < error.reply.reply_tokens < self._first < limit:
            self.tokens = self._first
            error.may_retry = False
            error.outcome = "unavailable"
            error.detail = "the server cut the reply off early; give it a larger context"
            error.code = None
        elif "greater than `thinking.budget_tokens`" in error.complaint:  # Claude's least budget is our first limit
            self.tokens = self._most
            error.is_reworded = limit < self._most
        elif limit > self._least and "token" in error.complaint and not error.is_reworded:
            self.tokens = min(self.tokens, max(limit // 2, self._least))
            error.is_reworded = True


class Attempts:
    """Numbers the calls for one vote, or for one turn of a conversation, and decides whether another is made."""

    def __init__(self, until: float) -> None:
        """`until` is the deadline, as a `time.monotonic()` value."""
        self._until = until
        self._has_retried = False
        self.correction: CallError | None = None
        """What was wrong with the answer that is asked for again."""

    def __iter__(self) -> Iterator[int]:
        """Yield the number of each call that may be needed."""
        return iter(range(1, MAX_LESSONS + 4))

    def allow_another(self, error: CallError) -> bool:
        """Return whether to call again after an error, once any wait for that is over."""
        if error.is_reworded:
            return True
        if self._has_retried or not error.may_retry or not _wait_for_retry(error, self._until):
            return False
        self._has_retried = True
        self.correction = error if error.outcome == "unparsable" else None
        return True


class ModelClient:
    """Client for one model of a provider. Thread-safe."""

    def __init__(
        self,
        name: str,
        settings: ModelSettings,
        provider: Provider,
        budget: Budget,
        emit: Emit,
        clock: Callable[[], int],
    ) -> None:
        """`emit` must persist an event before it returns; `clock` returns the event time in ns.

        Raises BookError if the model's price is unknown.
        """
        self._name = name
        self._settings = settings
        self.provider = provider
        self._budget = budget
        self._emit = emit
        self._clock = clock
        self._price = price_of(settings)
        self._batch_price = price_of(settings, in_batch=True)
        self.parameters = parameters_sha256(settings)
        self._calls: Calls[Reply] = Calls()
        self._room = _Room(settings)
        self._pause = Pause(WAIT_S)
        self._surcharge_usd: dict[int, Decimal] = {}
        """Most that one call was charged above its price, by day. Later calls of that day reserve it too."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        """Answer within `within_s` seconds. Raises only errors from `emit` or the budget, if they cannot persist an
        event.
        """
        return self.vote(request, render(request), time.monotonic() + within_s - SPARE_S, CallPosition())

    def vote(self, request: VerdictRequested, rendered: Rendered, until: float, step: CallPosition) -> Answer:
        """Ask the model for its vote on a rendered prompt. `until` is the deadline, as a `time.monotonic()` value."""
        calls: list[CompletedCall] = []
        attempts = Attempts(until)
        for attempt in attempts:
            if until - time.monotonic() < MIN_CALL_S:
                return self._answer(calls, Failure(reason="timeout", detail="no time is left for a call"))
            if held := self._wait_out_pause(until):  # the provider's failure, which a live circuit must count
                return replace(self._answer(calls), said=failure_of(held), was_asked=True)
            try:
                call = self._call(request, rendered, attempts.correction, attempt, until, step)
            except OverBudgetError as error:
                return self._answer(calls, failure_of(error))
            calls.append(call)
            if not isinstance(call.result, CallError) or not attempts.allow_another(call.result):
                break
        return self._answer(calls)

    @property
    def pause_s(self) -> float:
        """Seconds for which the provider still wants no calls."""
        return max(self._pause.until - time.monotonic(), 0.0)

    def _wait_out_pause(self, until: float) -> CallError | None:
        """Wait until the provider takes calls again. If that would take too long, return the error instead."""
        awaited: float | None = None
        while awaited != self._pause.until:  # another call may prolong it meanwhile
            awaited = self._pause.until
            if (pause_s := self.pause_s) and not _sleep(pause_s, until):
                cause = self._pause.cause
                detail = f"{cause.detail}; calls wait for {ceil(pause_s):,} s"
                return CallError(
                    "throttled", detail, FREE, may_retry=True, code=cause.code, http_status=cause.http_status
                )
        return None

    def _answer(self, calls: list[CompletedCall], without_call: Failure = _NOT_ASKED) -> Answer:
        """Build the answer from all calls. The last call decides; `without_call` applies if there was none."""
        said, reply, _ = calls[-1] if calls else (None, FREE, NOTHING)
        return Answer(
            said=failure_of(said) if isinstance(said, CallError) else said or without_call,
            reply_sha256=_digest(reply.arguments),
            parameters_sha256=self.parameters,
            model_version=reply.model_version,
            prompt_tokens=sum(call.reply.prompt_tokens for call in calls),
            reply_tokens=sum(call.reply.reply_tokens for call in calls),
            cost_usd=sum((call.cost_usd for call in calls), NOTHING),
            was_asked=any(not isinstance(call.result, CallError) or call.result.was_asked for call in calls),
        )

    def _call(
        self,
        request: VerdictRequested,
        rendered: Rendered,
        correction: CallError | None,
        attempt: int,
        until: float,
        step: CallPosition,
    ) -> CompletedCall:
        """Ask for a vote once."""
        limit = self.reply_limit
        sent = rendered.system + rendered.user

        def ask(within_s: float) -> tuple[Opinion | CallError, Reply]:
            reply = self._send(lambda left_s: self.provider.call(rendered, correction, left_s, limit), sent, within_s)
            if isinstance(reply, CallError):
                self._room.fit(reply, limit)
                return reply, reply.reply
            return _read(reply, request, step.looked_up), reply

        started = self.start_event(request, corrected(rendered, correction), attempt, limit)
        return self._paid(request, step.marked(started), ask, until)

    def chat(
        self, request: VerdictRequested, chat: Chat, step: CallPosition, attempt: int, until: float
    ) -> CompletedCall:
        """Send a conversation to the model once, and return the completed call with its cost.

        `until` is the deadline, as a `time.monotonic()` value. Raises OverBudgetError, before anything is sent, if the
        call could exceed a spending cap.
        """
        if held := self._wait_out_pause(until):
            return CompletedCall(held, FREE, NOTHING)
        asked = chat.max_completion_tokens or chat.max_tokens or self._settings.max_reply_tokens or CHAT_TOKENS
        limit = min(asked, self._settings.most_reply_tokens)
        sent = "\n".join(each.text for each in chat.messages)

        def ask(within_s: float) -> tuple[CallError | None, Reply]:
            reply = self._send(lambda left_s: self.provider.chat(chat, left_s, limit), sent, within_s)
            return (reply, reply.reply) if isinstance(reply, CallError) else (None, reply)

        started = self.start_event(request, Rendered("", json.encode(chat).decode()), attempt, limit)
        return self._paid(request, step.marked(replace(started, sent_sha256=chat.sha256)), ask, until)

    def _paid(self, request: VerdictRequested, started: ModelCallStarted, ask: _Ask, until: float) -> CompletedCall:
        """Reserve the cost, and make a call between its two events. Raises OverBudgetError before anything is sent."""
        hold = self._budget.reserve(self._name, started.worst_cost_usd, started.observed_at)
        cost = NOTHING  # cost if the call is never made
        try:
            self._emit(started)
            cost = started.worst_cost_usd
            begun = time.monotonic()
            call = self._billed(*ask(until - begun), self._price, cost)
            cost = call.cost_usd
            self._emit(self._end_event(request, started, call, round((time.monotonic() - begun) * 1000)))
        finally:
            self._budget.settle(hold, cost)
        return call

    @property
    def reply_limit(self) -> int:
        """Maximum number of tokens in the next reply."""
        return self._room.tokens

    def start_event(
        self, request: VerdictRequested, sent: Rendered, attempt: int, limit: int, *, in_batch: bool = False
    ) -> ModelCallStarted:
        """Return the event to log before a model call, with its worst-case cost for a reply of up to `limit` tokens."""
        at = self._clock()
        price = self._batch_price if in_batch else self._price
        tokens = max(limit, self._room.most_billed)
        surcharge = self._surcharge_usd.get(at // NS_PER_DAY, NOTHING)
        for call in self._budget.overruns(self.parameters):  # what earlier processes have learned
            tokens = max(tokens, call.reply_tokens)
            if call.observed_at // NS_PER_DAY == at // NS_PER_DAY:
                surcharge = max(surcharge, call.cost_usd - self._price.cost(call.prompt_tokens, call.reply_tokens))
        return ModelCallStarted(
            **self._envelope(request, f"{request.id}/call/{attempt}/{at}", request.origin[0], at),
            place=request.origin[1],
            provider=self.provider.name,
            model_id=self._settings.model_id,
            attempt=attempt,
            prompt_sha256=request.prompt_sha256,
            parameters_sha256=self.parameters,
            sent_sha256=sent_sha256(sent),
            worst_cost_usd=worst_cost(price, sent_bytes(sent), tokens) + surcharge,
        )

    def from_batch(
        self, request: VerdictRequested, started: ModelCallStarted, result: Reply | CallError
    ) -> tuple[Answer, ModelCallEnded]:
        """Convert one result of a provider's batch API to the voter's answer and the event that ends the call."""
        said, reply = (result, result.reply) if isinstance(result, CallError) else (_read(result, request), result)
        call = self._billed(said, reply, self._batch_price, started.worst_cost_usd)
        return self._answer([call]), self._end_event(request, started, call, 0)

    def _billed(self, result: Opinion | CallError | None, reply: Reply, price: Price, worst: Decimal) -> CompletedCall:
        """Return a call with its cost, which is the worst case if its tokens are unknown."""
        prompt = reply.prompt_tokens
        said = reply.reply_tokens
        if min(prompt, said) < 0:
            cost = worst
        elif prompt + said:
            cost = price.cost(prompt, said, reply.cached) + (NOTHING if reply.charged_usd else price.search_usd)
        else:
            cost = NOTHING
        self._room.most_billed = max(self._room.most_billed, said)
        if reply.charged_usd > cost:
            day = self._clock() // NS_PER_DAY
            self._surcharge_usd = {day: max(self._surcharge_usd.get(day, NOTHING), reply.charged_usd - cost)}
            cost = reply.charged_usd
        return CompletedCall(result, replace(reply, prompt_tokens=max(prompt, 0), reply_tokens=max(said, 0)), cost)

    def _send(self, send: Callable[[float], Reply], sent: str, within_s: float) -> Reply | CallError:
        """Make a call. Whatever a model says to only a part of the text `sent` is the server's failure."""
        result: Reply | CallError
        try:
            result = self._calls.run(lambda: send(within_s), within_s)
        except CallError as error:
            result = error
        except Exception as error:  # noqa: BLE001 - the message may quote a header or an address with a secret
            return CallError("unavailable", f"the call failed by a {type(error).__name__}")
        self._pause.learn(result if isinstance(result, CallError) else None, time.monotonic())
        reply = result.reply if isinstance(result, CallError) else result
        if self._settings.endpoint and _is_cut(sent, reply):
            detail = f"the server read only {reply.prompt_tokens:,} tokens of the question; give it a larger context"
            return CallError("unavailable", detail, replace(reply, arguments=""))
        return result

    def _envelope(self, request: VerdictRequested, id: str, cause: str, at: int) -> dict[str, Any]:
        about = {"key": request.book, "book": request.book, "model": self._name}
        return {"id": id, "cause": cause, "occurred_at": at, "observed_at": at, **about}

    def _end_event(
        self, request: VerdictRequested, started: ModelCallStarted, call: CompletedCall, latency_ms: int
    ) -> ModelCallEnded:
        error = call.result if isinstance(call.result, CallError) else None
        return ModelCallEnded(
            **self._envelope(request, f"{started.id}/end", started.id, max(self._clock(), started.observed_at)),
            request=request.id,
            outcome=error.outcome if error else "answered",
            detail=tidied("title", error.detail) if error else "",
            reply=tidied("text", call.reply.text),
            reply_sha256=_digest(call.reply.text),
            model_version=call.reply.model_version,
            prompt_tokens=call.reply.prompt_tokens,
            reply_tokens=call.reply.reply_tokens,
            cost_usd=call.cost_usd,
            latency_ms=latency_ms,
        )


def _is_cut(sent: str, reply: Reply) -> bool:
    """Return whether a server counts fewer tokens than a prompt can have. Ollama cuts silently.

    Each word and number takes a token. Some gateways guess one for four characters, or count cached tokens apart.
    """
    counted = reply.prompt_tokens + reply.cached.read + reply.cached.written
    is_short = counted < len(sent) // 5 and counted < len(re.findall(r"\d+|[^\d\s]+", sent))
    # Ollama keeps half its context plus 2 or 3 tokens. Qwen and Gemma fill it sooner, with a token for each digit.
    is_half = counted % 1024 in (2, 3) and len(re.findall(r"\d|[^\W\d]{1,6}|[^\w ]+", sent)) > 1.75 * counted
    return counted >= MIN_CONTEXT_TOKENS and (is_short or is_half)


def _read(reply: Reply, request: VerdictRequested, looked_up: Sequence[str] = ()) -> Opinion | CallError:
    try:
        return scaled_back(opinion_in(reply.arguments, request, looked_up), request)
    except AnswerError as unfit:
        return CallError("unparsable", str(unfit), may_retry=True)


def failure_of(error: CallError | OverBudgetError) -> Failure:
    """Convert the error of a model call to the `Failure` that the voter reports instead of an opinion."""
    if isinstance(error, OverBudgetError):
        code: FailCode | None = "needs_consent" if error.code == "needs_consent" else None
        return Failure(reason="over_budget", detail=str(error), code=code)
    reason: FailReason = "unavailable" if error.outcome == "throttled" else error.outcome
    return Failure(reason=reason, detail=tidied("title", error.detail), code=error.code, http_status=error.http_status)


def _digest(text: str) -> str:
    return sha256(text.encode("utf-8", "surrogatepass")).hexdigest() if text else ""


def _wait_for_retry(error: CallError, until: float) -> bool:
    """Let a failure pass that pauses no other call. Returns False, without waiting, if there is no time for a retry."""
    is_paused = error.outcome == "throttled" or error.retry_after_s > 0
    return is_paused or error.outcome == "unparsable" or error.is_cut_off or _sleep(WAIT_S, until)


def _sleep(wait_s: float, until: float) -> bool:
    """Sleep, unless that takes over half of the time left: a call that then times out costs its worst case."""
    if until - time.monotonic() - wait_s < max(wait_s, MIN_CALL_S):
        return False
    time.sleep(wait_s)
    return True
