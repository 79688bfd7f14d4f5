"""Tracks the tool calls and model calls ("steps") that one voter makes for one question.

Each step is counted and recorded, and none may start after the session ends.

A program may catch an error and answer anyway. If the error came from the budget, a provider or the data, the answer is
discarded and the question fails.
"""

import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from http import HTTPStatus
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.connectors.budget import OverBudgetError
from quorum.connectors.models.agent.tools import Lookup, ToolError, query_of, result_of
from quorum.connectors.models.chat import Chat, Message, Turn
from quorum.connectors.models.client import (
    MIN_CALL_S,
    Attempts,
    CallPosition,
    CompletedCall,
    Emit,
    ModelClient,
    failure_of,
)
from quorum.connectors.models.prompts import REPLAYED
from quorum.connectors.models.provider import CallError, Reply, name_of
from quorum.connectors.text_cleaning import tidied
from quorum.connectors.voters.protocol import Answer, Failure
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, ToolCalled, VerdictRequested

_FINAL = {"budget": HTTPStatus.PAYMENT_REQUIRED, "steps": HTTPStatus.FORBIDDEN}
"""Failures that nothing makes up for. Any later call would be paid for in vain."""


class Replies:
    """Recorded model replies for replaying agents. A reply is reused only for the same request and question."""

    def __init__(self) -> None:
        self._open: dict[str, tuple[str, ...]] = {}
        self.by_key: dict[tuple[str, ...], list[ModelCallEnded]] = {}

    def add(self, call: ModelCallStarted | ModelCallEnded) -> None:
        """Store a recorded model call for reuse.

        Pass the start and end events of a cassette's calls in order. Only answered calls within a session are kept, and
        none whose reply was truncated in its event.
        """
        if isinstance(call, ModelCallStarted):
            if call.session:
                self._open[call.id] = call.model, call.prompt_sha256, call.parameters_sha256, call.sent_sha256
        elif (
            (key := self._open.pop(call.cause, None))
            and call.outcome == "answered"
            and sha256(call.reply.encode()).hexdigest() == call.reply_sha256
        ):
            self.by_key.setdefault(key, []).append(call)


class Means(NamedTuple):
    """The settings, models and data sources that a voter may use while it answers a question."""

    settings: ModelSettings
    parameters_sha256: str
    clients: Mapping[str, ModelClient]
    """The models that it may call, by their names in the book. They charge this voter."""
    lookup: Lookup
    replies: Replies
    emit: Emit
    clock: Callable[[], int]


class StepError(Exception):
    """A step was refused or has failed."""

    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class ToolSession:
    """One voter's tool calls and model calls for one question.

    It is thread-safe. A call that is refused or fails raises StepError.
    """

    def __init__(self, means: Means, request: VerdictRequested, until: float) -> None:
        """`until` is the monotonic time at which the session ends, in s."""
        self.means = means
        self.request = request
        self.until = until
        self.id = secrets.token_hex(12)
        self.taken: Counter[str] = Counter()
        """Number of steps by kind: `tool` and `model`."""
        self.failures: dict[str, Failure] = {}
        """What voids the answer. Only a reply to the same messages makes up for a failed or refused request."""
        self.last_reply_fault: Failure | None = None
        """Why the latest reply of a model is nothing to vote on, if so."""
        self.recorded: list[ToolCalled] = []
        self.looked_up: Counter[str] = Counter()
        """Number of rows that each tool has returned, if it was called."""
        self._changed = threading.Condition()
        self._under_way = self._replayed_ms = 0
        self._calls: list[CompletedCall] = []
        self._sent: Counter[str] = Counter()
        self._quoted: list[tuple[str, str]] = []
        self._error: QuorumError | None = None

    @contextmanager
    def _step(self, kind: str) -> Iterator[int]:
        """Admit a step, and yield its number."""
        most = self.means.settings.most_steps
        with self._changed:
            if time.monotonic() >= self.until:
                raise StepError(HTTPStatus.GONE, "the question is closed")
            for lost, status in _FINAL.items():
                if lost in self.failures:
                    raise StepError(status, f"the question has failed: it exceeds its {lost}")
            if self.taken[kind] >= most:
                reason = f"more than {most} {kind} calls for one question; raise max_steps"
                self.failures["steps"] = Failure(reason="refused", detail=reason)
                raise StepError(HTTPStatus.FORBIDDEN, reason)
            self.taken[kind] += 1
            self._under_way += 1
            number = self.taken.total()
        try:
            yield number
        except StepError:
            raise
        except Exception as error:  # noqa: BLE001 - its message may quote a later row of the archive
            self.until = 0.0
            self._error = error if isinstance(error, QuorumError) else self._error
            self.failures["own"] = Failure(reason="unavailable", detail=f"a step failed by a {type(error).__name__}")
            raise StepError(HTTPStatus.GONE, "the question is closed") from None
        finally:
            with self._changed:
                self._under_way -= 1
                self._changed.notify_all()

    def _record(self, number: int, tool: str, arguments: str, result: str) -> None:
        request = self.request
        at = self.means.clock()
        called = ToolCalled(
            id=f"{self.id}/{number}",
            key=request.book,
            book=request.book,
            cause=request.origin[0],
            place=request.origin[1],
            occurred_at=at,
            observed_at=at,
            model=request.model,
            session=self.id,
            step=number,
            tool=name_of(tool),
            arguments=tidied("text", arguments),
            result=tidied("text", result),
        )
        self.means.emit(called)
        self.recorded.append(called)

    def tool(self, name: str, arguments: str) -> tuple[str, bool]:
        """Run and record a voter's call of the tool `name` with JSON `arguments`.

        Return its result, and whether it failed.
        """
        with self._step("tool") as number:
            try:
                rows = self.means.lookup(self.request, query_of(name, arguments, self.means.settings.tool_names))
                result = result_of(rows)
                is_error = False
            except ToolError as error:
                rows = []
                result = result_of([{"error": tidied("id", str(error))}])
                is_error = True
            with self._changed:
                self.looked_up[name_of(name)] += len(rows)
            self._quoted += [(row["text"], row["source"] + row.get("title", "")) for row in rows if "text" in row]
            self._record(number, name, arguments, result)
            return result, is_error

    def refusal(
        self, what: Literal["network", "request"], arguments: str, status: HTTPStatus, reason: str
    ) -> StepError:
        """Record that an agent tried to reach the network or sent an invalid request, and return the error for it."""
        with self._step("tool") as number:
            self._record(number, what, arguments, f"refused: {reason}")
            if what == "request":
                self.failures[_messages_in(arguments)] = Failure(reason="unavailable", detail=reason)
        return StepError(status, reason)

    def chat(self, chat: Chat) -> Reply:
        """Return a model's reply to a conversation: a recorded one if there is one, or else that of a new, paid call.

        The reply's text is a `Turn` in JSON.
        """
        client = self.means.clients[chat.model]
        chat = replace(chat, stream=None, stream_options=None, user=None)
        key = self.request.model, self.request.prompt_sha256, client.parameters, (sent := chat.sha256)
        with self._step("model") as number:
            with self._changed:  # a program that samples one request several times gets several replies
                recorded = self.means.replies.by_key.get(key, [])[self._sent[sent] :]
                self._sent[sent] += 1
                self._replayed_ms += recorded[0].latency_ms if recorded else 0
            if recorded:
                ended = recorded[0]
                self._record(number, f"{REPLAYED} {chat.model}", chat.latest, ended.reply)
                reply = Reply(text=ended.reply, prompt_tokens=ended.prompt_tokens, reply_tokens=ended.reply_tokens)
            else:
                reply = self._paid(client, chat, CallPosition(self.id, number, chat.latest))
            for made_up in (_subject(chat), repr(chat.messages)):
                self.failures.pop(made_up, None)
            turn = msgspec.json.decode(reply.text, type=Turn)
            self.last_reply_fault = _fault_of(turn, chat, reply.reply_tokens)
            if turn.finish_reason == "length" and not (turn.content.strip() or turn.calls):
                reason = f"{chat.model} used up its tokens by thinking; raise max_reply_tokens or the request's limit"
                self.failures[_subject(chat)] = Failure(reason="unavailable", detail=reason)
            return reply

    def _paid(self, client: ModelClient, chat: Chat, step: CallPosition) -> Reply:
        attempts = Attempts(self.until)
        for attempt in attempts:
            if self.until - time.monotonic() < MIN_CALL_S:
                self.failures["time"] = Failure(reason="timeout", detail="no time is left for a call")
                raise StepError(HTTPStatus.GONE, "the question is closed")
            try:
                call = client.chat(self.request, chat, step, attempt, self.until)
            except OverBudgetError as over:
                self.failures["budget"] = failure_of(over)
                self._record(step.number, chat.model, step.sent, f"refused: {over}")
                raise StepError(HTTPStatus.PAYMENT_REQUIRED, "the call could exceed the budget") from None
            self._calls.append(call)
            error = call.result
            if not isinstance(error, CallError):
                return call.reply
            if not attempts.allow_another(error):
                break
        assert isinstance(error, CallError)  # noqa: S101
        self.failures[_subject(chat)] = failure_of(error)
        raise StepError(HTTPStatus.SERVICE_UNAVAILABLE if error.may_retry else HTTPStatus.BAD_REQUEST, error.detail)

    def read_chat(self, body: bytes) -> Chat:
        """Parse the body of an agent's request for a chat completion.

        Raises StepError if it is invalid, or names a model that the agent may not use.
        """
        try:
            chat = msgspec.json.decode(body, type=Chat)
            if chat.model in self.means.clients:
                return chat
            reason = f"`model` must be one that the agent `uses`: {', '.join(self.means.clients) or 'none'}"
        except (msgspec.DecodeError, RecursionError, UnicodeError) as error:
            reason = tidied("id", f"the endpoint does not take this request: {error}")
        raise self.refusal("request", body.decode(errors="replace"), HTTPStatus.BAD_REQUEST, reason)

    @property
    def is_blind(self) -> bool:
        """Whether the voter has called tools, and none has returned anything."""
        return bool(self.looked_up) and not self.looked_up.total()

    @property
    def texts(self) -> list[str]:
        """The texts that tools have returned, and then their sources. An answer must not be copied from them."""
        return [each for column in zip(*self._quoted, strict=True) for each in column]

    def end(self, answer: Answer) -> Answer:
        """End the session once its running calls have finished, and return `answer` with their tokens and cost added.

        If a call has failed for the budget or a provider, that failure replaces the opinion. Raises QuorumError if data
        could not be read or an event could not be logged.
        """
        with self._changed:
            self.until = 0.0
            self._changed.wait_for(lambda: not self._under_way)
        if self._error:
            raise self._error
        versions = (call.reply.model_version for call in self._calls if len(self.means.clients) == 1)
        return replace(
            answer,
            model_version=answer.model_version or max(versions, default=""),
            said=self.failures.get("budget") or next(iter(self.failures.values()), answer.said),
            parameters_sha256=self.means.parameters_sha256,
            session=self.id,
            replayed_ms=self._replayed_ms,
            was_asked=answer.was_asked or bool(self._calls),
            prompt_tokens=sum((call.reply.prompt_tokens for call in self._calls), answer.prompt_tokens),
            reply_tokens=sum((call.reply.reply_tokens for call in self._calls), answer.reply_tokens),
            cost_usd=sum((call.cost_usd for call in self._calls), answer.cost_usd),
        )


def _fault_of(turn: Turn, chat: Chat, reply_tokens: int) -> Failure | None:
    """Return why a reply is no whole answer. None if it is one, or if the agent has asked for no more."""
    if turn.finish_reason == "content_filter":
        return Failure(reason="refused", detail=f"{chat.model} or its provider declined the agent's last request")

    own_limit = chat.max_completion_tokens or chat.max_tokens
    has_asked_for_cut = own_limit is not None and reply_tokens >= own_limit  # as for a label of one word
    if turn.finish_reason == "length" and not has_asked_for_cut:
        detail = f"the last reply of {chat.model} to the agent was cut off; raise max_reply_tokens"
        return Failure(reason="unparsable", detail=detail)

    may_be_empty = chat.messages[-1].role == "tool"  # a model may have said everything in its tool call
    if not (turn.content.strip() or turn.calls or may_be_empty):
        return Failure(reason="unparsable", detail=f"the last reply of {chat.model} to the agent was empty")
    return None


def _subject(chat: Chat) -> str:
    """Return a digest of a request's model and messages, which a retry with other settings shares."""
    return Chat(model=chat.model, messages=chat.messages).sha256


def _messages_in(body: str) -> str:
    """Return the messages of a refused request as a key; if they are unreadable, one that no later request has."""
    try:
        return repr(msgspec.convert(msgspec.json.decode(body, type=dict).get("messages"), list[Message]))
    except msgspec.DecodeError, RecursionError, UnicodeError:
        return "request"
