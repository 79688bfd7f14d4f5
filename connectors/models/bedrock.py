"""Amazon Bedrock's Converse API. Every part of every call passes the book's guardrail.

The answer is the input of one tool or, from a model that refuses tools or has garbled a call, JSON in its text.
"""

import json  # a model's NaN, huge integer or lone surrogate must reach the answer's checks unchanged
import re
from typing import Any

import msgspec
from msgspec.structs import replace

from quorum.connectors.keys import AWS, origin_of, require_bound
from quorum.connectors.models.answers import FORM, TOOL, TOOL_TEXT, answer_schema
from quorum.connectors.models.aws import client, invoke
from quorum.connectors.models.chat import Chat, Function, Json, Message, OfferedTool
from quorum.connectors.models.dialect import Dialect, Wording, chosen_fields
from quorum.connectors.models.guardrail import Guardrail, intervened
from quorum.connectors.models.keys import checked_address
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    FREE,
    UNKNOWN,
    CallError,
    Reply,
    as_dict,
    billed_reply,
    corrected,
    extra_body_of,
    reply_of,
    supports_forced_tool_call,
    tokens_of,
)
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import BookError

_ANY = ("mistral.mistral-large", "mistral.pixtral")
"""Models that can be forced to call some tool, which is always ours. Others, such as Llama, are only offered it."""
_FIELDS = ("type", "properties", "required")
"""The only top-level fields of a tool's schema that Nova accepts. Unknown fields in answers are rejected here anyway.
"""
_REGION = r"[a-z]{2,4}(-[a-z]+)+-[0-9]{1,2}"
"""Pattern of AWS regions. With `s3` as the region, the SDK would call a bucket of that name, which anybody may own."""
_OWN_HOST = re.compile(rf"bedrock-runtime(-fips)?\.{_REGION}\.amazonaws\.com(\.cn)?")
"""AWS's own hosts. Anybody can have another host below amazonaws.com."""


class _Tool(msgspec.Struct, frozen=True):
    name: str
    input: Any = None


class _Block(msgspec.Struct, frozen=True, rename="camel"):
    text: str | None = None
    tool_use: _Tool | None = None


class _Message(msgspec.Struct, frozen=True):
    content: tuple[_Block, ...] = ()


class _Output(msgspec.Struct, frozen=True):
    message: _Message = _Message()


class _Converse(msgspec.Struct, frozen=True, rename="camel"):
    output: _Output
    stop_reason: str
    usage: Any = None
    trace: Any = None


class Converse:
    """A model called through Bedrock."""

    name = "bedrock"

    def __init__(self, settings: ModelSettings, longest_s: float) -> None:
        """`longest_s` is the time limit of one read. Raises BookError if the region or the keys are missing, and
        SecretError if AWS credentials may not be sent to the endpoint.
        """
        runtime = _client(settings, longest_s)
        self._converse = runtime.converse
        self._model_id = settings.model_id
        self._extra = extra_body_of(settings)
        choice = {"tool_choice": {"type": _first_choice(settings.model_id)}}
        self._dialect = Dialect(settings.model_id, Wording(chosen_fields(settings) | choice, "maxTokens"))
        self._guardrail: Guardrail | None = None
        if settings.guardrail:
            apply = runtime.apply_guardrail
            self._guardrail = Guardrail(apply, settings.guardrail, settings.guardrail_version, longest_s)

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError. A read may take `longest_s` even if `within_s` is shorter."""
        system, user, symbols = corrected(rendered, correction)
        form = {name: answer_schema(symbols)[name] for name in _FIELDS}
        tool = OfferedTool(Function(TOOL, TOOL_TEXT, form))
        with self._dialect.attempt() as wording:
            # A model that garbles a tool call tends to do so again, and then writes a valid text.
            has_garbled = correction is not None and correction.code == "malformed"
            choice = None if has_garbled else wording.fields.get("tool_choice")
            if not choice and not symbols:  # a question about weights describes its own form
                system = f"{system}\n\n{FORM}"
            chat = Chat(model=self._model_id, messages=[Message("system", system), Message("user", user)])
            if choice:
                chat.tools = [tool]
            if choice and choice["type"] != "auto":
                chat.tool_choice = tool if choice["type"] == "tool" else "required"
            return self._reply(self._send(chat, wording, within_s, reply_tokens))

    def chat(self, chat: Chat, within_s: float, reply_tokens: int) -> Reply:
        """Send a conversation once. Raises CallError."""
        with self._dialect.attempt() as wording:
            return self._reply(self._send(chat, wording, within_s, reply_tokens), in_chat=True)

    def _send(self, chat: Chat, wording: Wording, within_s: float, reply_tokens: int) -> _Converse:
        request: dict[str, Any] = {"modelId": self._model_id}
        if self._guardrail:
            self._guardrail.check_request(chat)
            request["guardrailConfig"] = self._guardrail.config
        if extra := self._extra | _effort_fields(self._model_id, wording.fields.get("reasoning_effort")):
            request["additionalModelRequestFields"] = extra
        if chat.system and wording.has_system_role:
            request["system"] = [{"text": chat.system}]
        elif chat.system:
            chat = replace(chat, messages=[Message("user", chat.system), *chat.messages])
        request["messages"] = chat.turns(
            lambda text: {"text": text},
            lambda call: {"toolUse": {"toolUseId": call.id, "name": call.function.name, "input": call.function.input}},
            lambda result: {"toolResult": {"toolUseId": result.tool_call_id, "content": [{"text": result.text}]}},
        )
        temperature = wording.fields.get("temperature", chat.temperature)
        own = {wording.limit: reply_tokens, "stopSequences": chat.stops or None, "temperature": temperature}
        request["inferenceConfig"] = {name: value for name, value in own.items() if value is not None}
        if chat.tools:
            tools = (
                {"name": f.name, "description": f.description or f.name, "inputSchema": {"json": f.schema}}
                for f in (each.function for each in chat.tools)
            )
            choice: dict[str, Any] = {"any" if chat.tool_choice == "required" else "auto": {}}
            if isinstance(chat.tool_choice, OfferedTool):
                choice = {"tool": {"name": chat.tool_choice.function.name}}
            request["toolConfig"] = {"tools": [{"toolSpec": each} for each in tools], "toolChoice": choice}
        return invoke(self._converse, _Converse, within_s, **request)

    def _reply(self, response: _Converse, *, in_chat: bool = False) -> Reply:
        blocks = response.output.message.content
        calls = [block.tool_use for block in blocks if block.tool_use]
        version = as_dict(as_dict(response.trace).get("promptRouter")).get("invokedModelId")
        prompt, reply, total = (tokens_of(response.usage, f"{name}Tokens") for name in ("input", "output", "total"))
        tokens = (prompt if UNKNOWN in (prompt, reply) else max(prompt, total - reply), reply)  # with cached tokens
        cached = [tokens_of(response.usage, f"cache{name}InputTokens") for name in ("Read", "Write")]

        # What the guardrail has not passed is charged, but its text is neither used nor recorded.
        billed = billed_reply("", version, tokens, cached)
        if response.stop_reason == "guardrail_intervened":
            raise intervened(FREE if tokens == (0, 0) else billed)  # a blocked question never reaches the model
        if self._guardrail:
            self._guardrail.check_tool_calls((call.input for call in calls), billed)

        return reply_of(
            (block.text for block in blocks if block.text is not None),
            [(call.name, json.dumps(call.input)) for call in calls],
            response.stop_reason,
            version,
            tokens,
            cached=cached,
            in_chat=in_chat,
        )


def _effort_fields(model_id: str, effort: str | None) -> Json:
    """Return the additional fields in which a model takes its `reasoning_effort`."""
    if effort is None:
        return {}
    if re.search(r"\bxai\.|\bopenai\.gpt-(?!oss)", model_id):
        return {"reasoning": {"effort": effort}}
    return {"reasoning_config" if "qwen." in model_id else "reasoning_effort": effort}


def _first_choice(model_id: str) -> str:
    """Return the strictest `toolChoice` that a model is known to take."""
    if supports_forced_tool_call(model_id):
        return "tool"
    return "any" if any(name in model_id for name in _ANY) else "auto"


def _client(settings: ModelSettings, longest_s: float) -> Any:  # noqa: ANN401 - boto3 has no types
    if settings.api_key_env:
        raise BookError("Bedrock reads its keys from the AWS variables; remove api_key_env")
    if settings.region and not re.fullmatch(_REGION, settings.region):
        raise BookError("`region` is not an AWS region; write one such as us-east-1")
    if endpoint := checked_address(settings.endpoint):
        origin = origin_of(endpoint)
        if origin.scheme != "https" or not _OWN_HOST.fullmatch(str(origin)):
            require_bound(origin, AWS)
    return client(
        "bedrock-runtime",
        "Bedrock",
        longest_s,
        region=settings.region,
        endpoint=endpoint,
        bearer="AWS_BEARER_TOKEN_BEDROCK",
        calls=settings.max_concurrent,
    )
