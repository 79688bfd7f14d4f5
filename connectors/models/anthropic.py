"""Anthropic's Messages API. The answer is the input of one tool, which the model is forced to call if possible."""

import time
from collections import defaultdict
from collections.abc import Mapping
from itertools import takewhile
from math import inf
from typing import Any
from urllib.parse import quote

import msgspec

from quorum.connectors.models.answers import ANSWER_SCHEMA, TOOL, TOOL_TEXT, answer_schema
from quorum.connectors.models.chat import Chat, Json, OfferedTool
from quorum.connectors.models.dialect import Wording
from quorum.connectors.models.http import HttpProvider
from quorum.connectors.models.http_errors import unanswered, unfinished
from quorum.connectors.models.keys import Address
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    UNKNOWN,
    CallError,
    Reply,
    as_dict,
    reply_of,
    supports_forced_tool_call,
    tokens_of,
)
from quorum.schemas.book.book import ModelSettings

_CACHED_TOKENS = ("cache_read_input_tokens", "cache_creation_input_tokens")
CACHED_FOR_S = 300.0
"""Seconds for which Anthropic caches a prompt. A cache write costs 125 % of the usual price, and a read 10 %."""


class _Block(msgspec.Struct, frozen=True):
    type: str
    text: str = ""
    name: str = ""
    input: msgspec.Raw = msgspec.Raw(b"")
    """The exact bytes of the tool's input."""
    streamed_input: str = ""
    """The same from a stream, where the limit on tokens may cut it anywhere."""


class _Message(msgspec.Struct, frozen=True):
    content: tuple[_Block, ...]
    stop_reason: str | None = None
    model: Any = None
    usage: Any = None


class _Result(msgspec.Struct, frozen=True):
    type: str
    message: msgspec.Raw = msgspec.Raw(b"")
    error: Any = None


class _Line(msgspec.Struct, frozen=True):
    custom_id: str
    result: _Result


class Messages(HttpProvider):
    """A model called through Anthropic's API. Its instruction is cached while calls follow each other closely."""

    name = "anthropic"
    _answered_at = -inf

    def _endpoint(self, address: Address, options: dict[str, Any]) -> object:
        self._client = self._sdk.Anthropic(**options, open_telemetry=False)
        return self._client.messages

    def _first_wording(self, settings: ModelSettings, address: Address) -> Wording:
        self._may_cache = settings.usd_per_million_prompt_tokens is None  # a book has no price for a write
        choice = {"type": "tool", "name": TOOL} if supports_forced_tool_call(settings.model_id) else {"type": "auto"}
        fields: dict[str, Any] = {
            "tools": [{"name": TOOL, "description": TOOL_TEXT, "input_schema": ANSWER_SCHEMA}],
            "tool_choice": {**choice, "disable_parallel_tool_use": True},
        }
        if settings.temperature is not None:
            fields["temperature"] = settings.temperature
        return Wording(fields, has_system_role=False)

    def _request(self, prompt: Rendered, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        messages = [{"role": "user", "content": prompt.user}]
        extra = self._extra | wording.fields
        extra["tools"] = [extra["tools"][0] | {"input_schema": answer_schema(prompt.symbols)}]
        system: object = prompt.system
        if self._may_cache and time.monotonic() < self._answered_at + CACHED_FOR_S:
            system = [{"type": "text", "text": system, "cache_control": {"type": "ephemeral"}}]
        return {"max_tokens": reply_tokens, "system": system, "messages": messages, "extra_body": extra}

    def _chat_request(self, chat: Chat, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        messages = chat.turns(
            lambda text: {"type": "text", "text": text},
            lambda call: {"type": "tool_use", "id": call.id, "name": call.function.name, "input": call.function.input},
            lambda result: {"type": "tool_result", "tool_use_id": result.tool_call_id, "content": result.text},
        )
        own: dict[str, Any] = {"system": chat.system, "stop_sequences": chat.stops, "temperature": chat.temperature}
        functions = (each.function for each in chat.tools or ())
        own["tools"] = [
            {"name": f.name, "description": f.description or "", "input_schema": f.schema} for f in functions
        ]
        choice = chat.tool_choice
        if isinstance(choice, OfferedTool):
            own["tool_choice"] = {"type": "tool", "name": choice.function.name}
        elif choice:
            own["tool_choice"] = {"type": choice.replace("required", "any")}
        own = {name: value for name, value in own.items() if value not in (None, "", [])}
        return {"max_tokens": reply_tokens, "messages": messages, "extra_body": own | self._extra | wording.fields}

    def _joined(self, events: list[Json]) -> object:
        of_type: dict[str, list[Json]] = defaultdict(list)
        for event in events:
            of_type[event["type"]].append(event)
        if not of_type["message_stop"]:
            raise unfinished()
        blocks = {each["index"]: each["content_block"] for each in of_type["content_block_start"]}
        for each in of_type["content_block_delta"]:
            block = blocks[each["index"]]
            for name, piece in (("text", "text"), ("streamed_input", "partial_json")):
                block[name] = block.get(name, "") + each["delta"].get(piece, "")
        start = of_type["message_start"][0]["message"]
        end = of_type["message_delta"][-1]
        final = {name: count for name, count in as_dict(end.get("usage")).items() if count is not None}
        usage = as_dict(start.get("usage")) | {"output_tokens": None} | final
        return start | end["delta"] | {"content": list(blocks.values()), "usage": usage}

    def _reply(self, body: bytes, *, in_chat: bool = False) -> Reply:
        message = msgspec.json.decode(body, type=_Message)
        usage = as_dict(message.usage)
        self._answered_at = time.monotonic()
        for_an_hour = tokens_of(usage.get("cache_creation"), "ephemeral_1h_input_tokens")
        prompt = [tokens_of(usage, name) for name in ("input_tokens", *filter(usage.get, _CACHED_TOKENS))]
        return reply_of(
            (block.text for block in message.content if block.type == "text"),
            [(x.name, x.streamed_input or bytes(x.input).decode()) for x in message.content if x.type == "tool_use"],
            message.stop_reason,
            message.model,
            (UNKNOWN if UNKNOWN in prompt else sum(prompt), tokens_of(usage, "output_tokens")),
            cached=[*(tokens_of(usage, name) for name in _CACHED_TOKENS), for_an_hour],
            in_chat=in_chat,
        )

    def submit(self, name: str, bodies: Mapping[str, object]) -> str:
        with self._as_call_errors():
            requests = [{"custom_id": key, "params": body} for key, body in bodies.items()]
            return msgspec.convert(self._client.messages.batches.create(requests=requests).id, str)

    def find(self, name: str, count: int, since_s: float) -> list[str]:
        """Return the ids of batches of `count` requests created since `since_s`. Anthropic's batches have no names."""
        with self._as_call_errors():
            batches = self._client.messages.batches.list(limit=100)
            msgspec.convert(batches.data, list)  # the SDK takes a missing list for an empty one
            recent = takewhile(lambda each: each.created_at.timestamp() >= since_s, batches)
            return [each.id for each in recent if sum(each.request_counts.to_dict().values()) == count]

    def results(self, batch_id: str) -> dict[str, Reply | CallError] | None:
        with self._as_call_errors():
            if msgspec.convert(self._client.messages.batches.retrieve(batch_id).processing_status, str) != "ended":
                return None
            # The SDK's `results` would send the key to whichever address the response names.
            content = self._client.get(f"/v1/messages/batches/{quote(batch_id, safe='')}/results", cast_to=bytes)
            lines = msgspec.json.Decoder(_Line).decode_lines(content)
        return {line.custom_id: self._result(line.result) for line in lines}

    def _result(self, result: _Result) -> Reply | CallError:
        if result.type in ("errored", "canceled", "expired"):
            return unanswered(result.error or result.type, self._secret)
        return self._reply_or_error(bytes(result.message))
