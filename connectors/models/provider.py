"""Protocol of a provider, which sends one question to one model, once, and returns the model's answer.

A provider does not retry, makes no decisions and uses the clock only for timeouts. Every failure is a `CallError` whose
message contains no key, header or address.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Any, Literal, Protocol

from msgspec import json
from msgspec.structs import replace

from quorum.connectors.models.answers import ANSWER_SCHEMA, FORM, SHORT_FORM, SHORT_SCHEMA, TOOL, TOOL_TEXT
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.reading import without_thinking
from quorum.schemas.base import Record
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.voters import reserved_fields
from quorum.schemas.errors import BookError
from quorum.schemas.fields import as_name

UNKNOWN = -1
"""Used for a token count that the service did not report."""
MAX_TOKENS = 10_000_000
"""Higher token counts are treated as unknown. No call uses more."""
MAX_BODY_BYTES = 4_000_000
"""Maximum size of a response; reading stops there."""
MAX_DETAIL_CHARS = 300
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
    """A model's answer."""

    arguments: str
    """The tool's input or, if no tool was called, the text. Not yet validated."""
    text: str
    """Complete text of the reply, without thinking."""
    model_version: str = ""
    """Model version as the provider reports it; empty if it does not."""
    prompt_tokens: int = UNKNOWN
    reply_tokens: int = UNKNOWN
    stop: str = ""
    """Stop reason in the provider's own terms."""


class CallError(Exception):
    """A call that failed."""

    def __init__(
        self,
        outcome: Outcome,
        detail: str,
        *,
        may_retry: bool = False,
        retry_after_s: float = 0.0,
        prompt_tokens: int = UNKNOWN,
        reply_tokens: int = UNKNOWN,
        text: str = "",
        model_version: str = "",
        complaint: str = "",
        is_cut_off: bool = False,
    ) -> None:
        """`may_retry` is true if a retry is not charged twice, or if the model may correct its answer; `detail` then
        tells it what is wrong.

        Token counts are known (0 if the call was not accepted) or UNKNOWN, in which case the worst case is charged.
        `text` is what the model replied nevertheless, and `is_cut_off` whether it reached the limit of a reply.
        `complaint` is what the service objects to in the request, in lower case. It may contain a key: never show it.
        """
        super().__init__(detail)
        self.outcome, self.detail = outcome, detail
        self.may_retry, self.retry_after_s = may_retry, retry_after_s
        self.prompt_tokens, self.reply_tokens = prompt_tokens, reply_tokens
        self.text, self.model_version = text, model_version
        self.complaint, self.is_cut_off = complaint, is_cut_off
        self.is_reworded = False
        """Whether the next request will avoid what the service has objected to."""


class Provider(Protocol):
    """Calls one model. Must be thread-safe."""

    @property
    def name(self) -> str:
        """Provider's name in events."""
        ...

    def call(self, rendered: Rendered, correction: str, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once and give up after about `within_s` seconds. Raises CallError.

        `correction` explains what was wrong with the previous answer; empty if there was none. `reply_tokens` limits
        the reply.
        """
        ...


class Response(Record, frozen=True, kw_only=True):
    """A response in the common form of all services."""

    texts: tuple[str, ...] = ()
    """Text outside the tool's input."""
    calls: tuple[tuple[str, str], ...] = ()
    """Name and input of each tool call."""
    refused: bool = False
    """Whether the model itself reports a refusal."""
    stop: str = ""
    model_version: str = ""
    prompt_tokens: int = UNKNOWN
    reply_tokens: int = UNKNOWN


_FORCED_TOOL_MODELS = ("claude-3", "claude-haiku-4", "claude-opus-4", "claude-sonnet-4", "amazon.nova")
"""Some later Claude models reject requests that force a tool, because they always think first."""


def supports_forced_tool_call(model_id: str) -> bool:
    """Return whether a model can be forced to call a given tool. Others are only offered it."""
    return any(name in model_id for name in _FORCED_TOOL_MODELS)


REFUSALS = frozenset({"refusal", "content_filter", "content_filtered", "guardrail_intervened", "SAFETY", "sensitive"})
"""Stop reasons that mean a refusal, in the services' own terms."""
CUTS = frozenset({"max_tokens", "length", "model_length", "model_context_window_exceeded"})


def reply_of(response: Response) -> Reply:
    """Return the reply if the model called our tool exactly once, or wrote a text. Raises CallError otherwise."""
    texts = filter(None, map(without_thinking, response.texts))
    text = "\n".join([*texts, *(arguments for _, arguments in response.calls)])
    outcome, detail = _objection(response, text)
    if not response.prompt_tokens:  # no prompt is free: a gateway has lost the usage
        response = replace(response, prompt_tokens=UNKNOWN)
    if text and not response.reply_tokens:
        response = replace(response, reply_tokens=UNKNOWN)
    if outcome is not None:
        raise CallError(
            outcome,
            detail,
            may_retry=outcome == "unparsable" and response.stop != "model_context_window_exceeded",
            prompt_tokens=response.prompt_tokens,
            reply_tokens=response.reply_tokens,
            text=text,
            model_version=response.model_version,
            is_cut_off=response.stop in CUTS,
        )
    return Reply(
        arguments=response.calls[0][1] if response.calls else text,
        text=text,
        model_version=response.model_version,
        prompt_tokens=response.prompt_tokens,
        reply_tokens=response.reply_tokens,
        stop=response.stop,
    )


def _objection(response: Response, text: str) -> tuple[Outcome | None, str]:
    """Return why a response is not an answer, or None and an empty text if it may be one."""
    if response.refused or response.stop in REFUSALS:
        return (
            "refused",
            f"the model or its provider declines to answer{f' ({response.stop})' if response.stop else ''}",
        )
    if response.stop == "pause_turn" or (response.prompt_tokens == response.reply_tokens == 0 and "{" not in text):
        return "unavailable", "the service replied before the model had answered"
    if response.stop in CUTS:
        return "unparsable", "The reply was cut off at max_reply_tokens: think less, and be shorter."
    if not response.calls and not text.strip():
        return "unparsable", f"You answered nothing: fill in the form `{TOOL}`, once."
    if [name for name, _ in response.calls] not in ([], [TOOL]):
        called = f"{len(response.calls)} tools" if len(response.calls) > 1 else "another tool"
        return "unparsable", f"You called {called}: call `{TOOL}` once and nothing else."
    return None, ""


def corrected(rendered: Rendered, correction: str) -> Rendered:
    """Return the prompt for a second attempt: the same question and what was wrong with the first answer."""
    if not correction:
        return rendered
    return rendered._replace(
        user=f"{rendered.user}\n\nYou were asked this before, and your answer could not be used. {correction}"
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
    if settings.kind == "openai":
        parameters += (FORM, settings.reasoning_effort, settings.seed)
    if settings.extra_body:
        parameters += (json.encode(settings.extra_body, order="sorted"),)
    return sha256(json.encode(parameters)).hexdigest()


# Shared by the providers


def tokens_of(value: object) -> int:
    """Return a token count that a service reported, or UNKNOWN if it is not valid."""
    return value if type(value) is int and 0 <= value <= MAX_TOKENS else UNKNOWN


def extra_body_of(settings: ModelSettings) -> dict[str, Any]:
    """Return a model's `extra_body` as JSON values. Raises BookError, because a book from a log was not checked."""
    for field in reserved_fields(settings.extra_body):
        raise BookError(f"extra_body must not contain {field!r}")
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
    text = "".join(
        filter(str.isprintable, " ".join(message.split()))
    )  # first, because invisible characters may split a key
    text = text.replace(secret, "(hidden)") if secret else text
    return _LONG_WORD.sub(_if_name, _KEY_LIKE.sub("(hidden)", text))[:MAX_DETAIL_CHARS]


def _if_name(word: re.Match[str]) -> str:
    """Return a long word if it reads as a name. Any other may be a key."""
    parts = re.split("[-_/]", word[0])
    is_name = all(map(_NAME_PART.fullmatch, parts)) and any(re.search("[a-z]{4}", part) for part in parts)
    return word[0] if is_name else "(hidden)"
