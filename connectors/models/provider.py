"""Protocol of a provider, which sends one question to one model, once, and returns the model's answer.

A provider does not retry, makes no decisions and uses the clock only for timeouts. Every failure is a `CallError` whose
message contains no key, header or address.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial
from hashlib import sha256
from typing import Any, Literal, Protocol

from msgspec import json
from msgspec.structs import replace

from quorum.connectors.models.answer_extraction import without_thinking
from quorum.connectors.models.answers import ANSWER_SCHEMA, FORM, SHORT_FORM, SHORT_SCHEMA, TOOL, TOOL_TEXT
from quorum.connectors.models.chat import Chat, Invocation, Turn
from quorum.connectors.models.prices import UNCACHED, Cached
from quorum.connectors.models.prompts import Rendered
from quorum.schemas.base import Record
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.voters import reserved_fields
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import NOTHING, FailCode
from quorum.schemas.fields import as_name

UNKNOWN = -1
"""Used for a token count that the service did not report."""
MAX_TOKENS = 10_000_000
"""Higher token counts are treated as unknown. No call uses more."""
MAX_BODY_BYTES = 4_000_000
"""Maximum size of a response; reading stops there."""
MAX_DETAIL_CHARS = 300
CONNECT_S = 5.0
"""Time limit for connecting, in seconds. A reachable provider accepts a connection sooner."""
OTHERS = ""
"""Key, in a batch's results, of the outcome that applies to every request without a result of its own."""
Outcome = Literal["refused", "throttled", "timeout", "unavailable", "unparsable"]
_KEY_LIKE = re.compile(r"(?<!\S)(?=\S*\*\*)\S+|\b(?:sk|pk|key)[-_]\S+|\bBearer \S+", re.IGNORECASE)
"""Matches what is marked as a key or part of one. Each word is checked once, so the time is linear in the length."""
_LONG_WORD = re.compile(r"[A-Za-z0-9_\-+/=]{20,}")
_NAME_PART = re.compile(r"[A-Za-z0-9]{0,4}|[0-9]{1,8}|(?:[a-z]{2,14}|(?:[A-Z][a-z]{2,13}){1,3}[A-Z]{0,3})[0-9]{0,2}")
"""Matches the parts of a name such as `max_completion_tokens` or `meta-llama/Llama-3-70B`, but not random text."""
_READ_CHARS = 10_000
"""Number of characters read of an error message; services may send megabytes."""
_WORD = re.compile(r"[A-Za-z_.]{1,64}")


class Reply(Record, frozen=True, kw_only=True):
    """What a model replied, and the tokens that are charged for it. If they are UNKNOWN, the worst case is charged."""

    arguments: str = ""
    """The tool's input or, if no tool was called, the text. Not yet validated; empty if the call has failed."""
    text: str = ""
    """Complete text of the reply, without thinking."""
    model_version: str = ""
    """Model version as the provider reports it; empty if it does not."""
    prompt_tokens: int = UNKNOWN
    reply_tokens: int = UNKNOWN
    cached: Cached = UNCACHED
    charged_usd: Decimal = NOTHING
    """The call's cost in USD as the service reports it; 0 if it reports none."""


FREE = Reply(prompt_tokens=0, reply_tokens=0)
LOST = Reply()
"""Placeholder replies for failed calls.

`FREE` is for a call that was not accepted and costs nothing. `LOST` is for a call in which the model may have run, and
is charged at the worst case.
"""


@dataclass(eq=False)
class CallError(Exception):
    """A call that failed."""

    outcome: Outcome
    detail: str
    reply: Reply = LOST
    may_retry: bool = False
    """Whether a retry is allowed: the failed call was free, or `detail` tells the model how to correct its answer."""
    retry_after_s: float = 0.0
    complaint: str = field(default="", repr=False)
    """What the service objects to in the request, in lower case. It may contain a key: never show it."""
    is_cut_off: bool = False
    """Whether the reply has reached its limit."""
    is_reworded: bool = False
    """Whether the next request will avoid what the service has objected to."""
    was_asked: bool = True
    """False if no time was left to make the call."""
    code: FailCode | None = None
    """The case within `outcome`, where the caller acts on it. `detail` is only for people, and for the model."""
    http_status: int = 0

    def __post_init__(self) -> None:
        super().__init__(self.detail)


class Provider(Protocol):
    """Calls one model. Must be thread-safe."""

    @property
    def name(self) -> str:
        """Provider's name in events."""

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once and give up after about `within_s` seconds. Raises CallError.

        `correction` explains what was wrong with the previous answer; None if there was none. `reply_tokens` limits
        the reply.
        """

    def chat(self, chat: Chat, within_s: float, reply_tokens: int) -> Reply:
        """Send a conversation once, and return a reply whose text is a `Turn`. Raises CallError."""


_FORCED_TOOL_MODELS = ("claude-3", "claude-haiku-4", "claude-opus-4", "claude-sonnet-4", "amazon.nova")
"""Some later Claude models reject requests that force a tool, because they always think first."""


def supports_forced_tool_call(model_id: str) -> bool:
    """Return whether a model can be forced to call a given tool. Others are only offered it."""
    return any(name in model_id for name in _FORCED_TOOL_MODELS)


REFUSALS = frozenset({"refusal", "content_filter", "content_filtered", "guardrail_intervened", "SAFETY", "sensitive"})
"""Stop reasons that mean a refusal, in the services' own terms."""
CUTS = frozenset({"max_tokens", "length", "model_length", "model_context_window_exceeded"})
_MALFORMED_STOP = re.compile(r"malformed_(tool_use|function_call|model_output|response)", re.IGNORECASE)
"""Stop reasons with which Bedrock and Gemini withhold a reply that they cannot parse."""
TOO_LONG = "The reply was cut off at max_reply_tokens: think less, and be shorter."


def is_malformed(stop: object) -> bool:
    """Return whether a stop reason says that the service could not parse what the model wrote."""
    return bool(_MALFORMED_STOP.search(str(stop)))


def malformed(reason: str, reply: Reply = LOST) -> CallError:
    """Return the error of an invalid answer that the service has withheld for `reason`. The model has run."""
    detail = f"The reply does not fit the form. {reason}".strip()
    return CallError("unparsable", detail, reply, may_retry=True, code="malformed")


def billed_reply(
    text: str, version: object, tokens: tuple[int, int], cached: Iterable[int], charged_usd: Decimal = NOTHING
) -> Reply:
    """Build a `Reply` that has a cost, but no answer yet. See `reply_of` for the arguments."""
    return Reply(
        text=text,
        model_version=name_of(version),
        prompt_tokens=tokens[0] or UNKNOWN,  # no prompt is free: a gateway has lost the usage
        reply_tokens=tokens[1] or (UNKNOWN if text else 0),
        cached=Cached(*(max(count, 0) for count in cached)),
        charged_usd=charged_usd,
    )


def reply_of(
    texts: Iterable[str],
    calls: Sequence[tuple[str, str]],
    stop: object,
    version: object,
    tokens: tuple[int, int],
    *,
    refused: bool = False,
    cached: Iterable[int] = (),
    charged_usd: Decimal = NOTHING,
    in_chat: bool = False,
) -> Reply:
    """Build a `Reply` from a provider's response.

    Raises CallError unless the model called the answer tool exactly once, or wrote a text. `calls` has the name and
    input of each tool call, and `tokens` the counts of prompt and reply. `stop` (why the reply ended) and `version` (of
    the model) are as the service reports them, and `refused` is whether the model itself reports a refusal. `cached`
    has the counts of `Cached`, which may be UNKNOWN. With `in_chat`, any reply that the service could parse is
    accepted, and its text is a `Turn` in JSON.
    """
    said = [*filter(None, map(without_thinking, texts))]
    text = "\n".join([*said, *(each for _, each in calls)])
    stop = name_of(stop)
    reply = billed_reply(text, version, tokens, cached, charged_usd)
    refused = refused or stop.partition(":")[0] in REFUSALS  # Gemini adds its reason after a colon
    if is_malformed(stop):
        raise malformed(f"({stop})", reply)
    if in_chat:
        if stop in CUTS:
            usual = "length"
        elif calls:
            usual = "tool_calls"
        else:
            usual = "stop"
        ending = "content_filter" if refused else usual
        turn = Turn("\n".join(said), tuple(Invocation(*each) for each in calls), ending)
        return replace(reply, text=json.encode(turn).decode())
    failed = partial(CallError, reply=reply, is_cut_off=stop in CUTS)
    if refused:
        raise failed("refused", f"the model or its provider declines to answer{f' ({stop})' if stop else ''}")
    if stop == "pause_turn" or (tokens == (0, 0) and "{" not in text):
        raise failed("unavailable", "the service replied before the model had answered")
    if stop in CUTS:
        detail = TOO_LONG
    elif not calls and not text.strip():
        detail = f"The reply was empty, but must contain one `{TOOL}`."
    elif [name for name, _ in calls] not in ([], [TOOL]):
        called = f"{len(calls)} tools" if len(calls) > 1 else "another tool"
        detail = f"The reply called {called}, but must call `{TOOL}` once and nothing else."
    else:
        return replace(reply, arguments=calls[0][1] if calls else text)
    code: FailCode | None = "cut_off" if stop in CUTS else None
    raise failed("unparsable", detail, may_retry=stop != "model_context_window_exceeded", code=code)


def corrected(rendered: Rendered, correction: CallError | None) -> Rendered:
    """Return the prompt for a second attempt: the same question and what was wrong with the first answer."""
    if not correction:
        return rendered
    return rendered._replace(
        user=f"{rendered.user}\n\nYou were asked this before, and your answer could not be used. {correction.detail}"
        " Answer the question anew, in the form that you are given."
    )


def parameters_sha256(settings: ModelSettings) -> str:
    """Return a digest of everything besides the prompt that influences a model: its id, its settings and the answer's
    schema.

    The address and the price have no influence and are left out. A file counts by its content, not by its name.
    """
    if settings.code is not None:
        return settings.code.sha256
    if settings.weights is not None:
        local = (settings.weights.sha256, settings.temperature, settings.first_reply_tokens, SHORT_FORM, SHORT_SCHEMA)
        return sha256(json.encode(local)).hexdigest()
    parameters: tuple[object, ...] = (
        settings.kind,
        settings.model_id,
        settings.temperature,
        settings.first_reply_tokens,
        settings.guardrail,
        settings.guardrail_version,
        (TOOL, TOOL_TEXT, ANSWER_SCHEMA),
    )
    if settings.kind in ("openai", "openai-responses", "gemini"):
        parameters += (FORM, settings.reasoning_effort, settings.seed)
    elif settings.reasoning_effort:
        parameters += (settings.reasoning_effort,)
    if settings.extra_body:
        parameters += (json.encode(settings.extra_body, order="sorted"),)
    return sha256(json.encode(parameters)).hexdigest()


def parameters_in(book: Book, name: str) -> str:
    """Return the digest of the settings that influence the answers of a book's voter; see `parameters_sha256`.

    For a voter that calls tools or other models, it also covers those models, and the book's settings that decide what
    the tools return.
    """
    settings = book.models[name]
    own = parameters_sha256(settings)
    if not settings.takes_steps:
        return own
    used = {each: parameters_sha256(book.models[each]) for each in settings.uses}
    shown = sorted(each.id for each in book.instruments), book.features.bar_s, book.text, book.documents is None
    return sha256(json.encode((own, used, settings.most_steps, settings.tool_names, shown), order="sorted")).hexdigest()


# Shared by the providers


def as_dict(value: object) -> dict[str, Any]:
    """Return `value` if it is a dict, and otherwise an empty dict."""
    return value if isinstance(value, dict) else {}


def tokens_of(usage: object, name: str) -> int:
    """Return a token count that a service reported, or UNKNOWN if it is missing or not valid."""
    return token_count(as_dict(usage).get(name))


def token_count(value: object) -> int:
    """Return a value if it can be a count of tokens, or else UNKNOWN."""
    return value if type(value) is int and 0 <= value <= MAX_TOKENS else UNKNOWN


def extra_body_of(settings: ModelSettings) -> dict[str, Any]:
    """Return a model's `extra_body` as JSON values. Raises BookError, because a book from a log was not checked."""
    for name in reserved_fields(settings.extra_body):
        raise BookError(f"extra_body must not contain {name!r}")
    body: dict[str, Any] = json.decode(json.encode(settings.extra_body))
    return body


def name_of(value: object) -> str:
    """Return a name that a service reported, in a form that is valid in events."""
    return as_name(value) if isinstance(value, str) else ""


def error_code_of(value: object, secret: str = "") -> str:
    """Return a service's error code if it is a plain word without the secret, or else an empty string."""
    is_word = isinstance(value, str) and _WORD.fullmatch(value) and not (secret and secret in value)
    return str(value) if is_word else ""


def quotable(message: object, secret: str = "") -> str:
    """Return a service's error message on one line, with everything that may be a key removed."""
    if not isinstance(message, str):
        return ""
    if len(message) > _READ_CHARS:
        message = message[:_READ_CHARS].rpartition(" ")[0]  # cut at a space, so that no partial key remains at the end
    text = "".join(filter(str.isprintable, " ".join(message.split())))  # invisible characters may split a key
    text = text.replace(secret, "(hidden)") if secret else text
    return _LONG_WORD.sub(_if_name, _KEY_LIKE.sub("(hidden)", text))[:MAX_DETAIL_CHARS]


def _if_name(word: re.Match[str]) -> str:
    """Return a long word if it reads as a name. Any other may be a key."""
    parts = re.split("[-_/]", word[0])
    is_name = all(map(_NAME_PART.fullmatch, parts)) and any(re.search("[a-z]{4}", part) for part in parts)
    return word[0] if is_name else "(hidden)"
