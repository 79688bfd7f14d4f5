"""Shows a Bedrock guardrail the parts of a call that Converse keeps from it.

Converse checks only the texts of messages. It skips the system prompt, the definitions of tools, their results and a
model's tool calls, and the vote is such a call:
https://docs.aws.amazon.com/bedrock/latest/userguide/guardrails-use-converse-api.html
"""

import json  # a model's lone surrogate must not fail here
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Literal

import msgspec

from quorum.connectors.models.aws import invoke
from quorum.connectors.models.chat import Chat
from quorum.connectors.models.provider import FREE, CallError, Reply

REMEMBERED_TEXTS = 256
"""AWS charges for each check, and a conversation repeats all its earlier texts with each call."""
Source = Literal["INPUT", "OUTPUT"]


class _Assessment(msgspec.Struct, frozen=True):
    action: Literal["NONE", "GUARDRAIL_INTERVENED"]


class Guardrail:
    """One version of a guardrail. Thread-safe."""

    def __init__(self, apply: Callable[..., object], id: str, version: str, longest_s: float) -> None:
        """`apply` is the SDK's `apply_guardrail`, and `longest_s` its time limit."""
        self._apply = apply
        self._longest_s = longest_s
        self.config = {"guardrailIdentifier": id, "guardrailVersion": version}
        self._passes = lru_cache(REMEMBERED_TEXTS)(self._assess)

    def check_request(self, chat: Chat) -> None:
        """Raise CallError, at no cost, unless the guardrail passes everything that the model would read."""
        # The filter for prompt attacks reads only input, and would take any instruction for an attack.
        tools = [msgspec.to_builtins(each.function) for each in chat.tools or ()]
        self._check("OUTPUT", [chat.system, *map(_as_text, tools)], FREE)

        calls = [call.function.input for each in chat.messages for call in each.tool_calls or ()]
        self._check("OUTPUT", map(_as_text, calls), FREE)
        self._check("INPUT", (each.text for each in chat.messages if each.role == "tool"), FREE)

    def check_tool_calls(self, inputs: Iterable[object], billed: Reply) -> None:
        """Raise CallError, at the cost of `billed`, unless the guardrail passes the input of each tool call."""
        self._check("OUTPUT", map(_as_text, inputs), billed)

    def _check(self, source: Source, texts: Iterable[str], billed: Reply) -> None:
        try:
            is_passed = all(self._passes(source, text) for text in texts if text.strip())
        except CallError as error:
            # A check runs no model, so only what the model has done already is charged.
            raise CallError(
                "throttled" if error.outcome == "throttled" else "unavailable",
                f"{error.detail}, in the guardrail's check",
                billed,
                may_retry=error.may_retry and billed == FREE,
                retry_after_s=error.retry_after_s,
                code=error.code,
                http_status=error.http_status,
            ) from None
        if not is_passed:
            raise intervened(billed)

    def _assess(self, source: Source, text: str) -> bool:
        content = [{"text": {"text": text}}]
        assessment = invoke(self._apply, _Assessment, self._longest_s, source=source, content=content, **self.config)
        return assessment.action == "NONE"


def intervened(billed: Reply) -> CallError:
    """Return the error of a call in which a guardrail has blocked or masked something."""
    return CallError("refused", "the model or its provider declines to answer (guardrail_intervened)", billed)


def _as_text(value: object) -> str:
    """Return the names and values of JSON data, one on each line. Escapes would hide words from the filters."""
    lines: list[str] = []
    pending = [value]
    while pending:
        match pending.pop():
            case dict(fields):
                pending += reversed([each for field in fields.items() for each in field])
            case list(items) | tuple(items):
                pending += reversed(items)
            case str(text):
                lines.append(text)
            case other:
                lines.append(json.dumps(other))
    return "\n".join(lines)
