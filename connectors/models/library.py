"""Calls a model through pydantic-ai's direct interface, which writes the request and reads the response.

The library has neither the key nor the network. It hands its request to `_Call`, which sends one and refuses any
other: SDKs retry, poll and continue replies by themselves, and the budget has reserved a single request.
"""

import asyncio
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from functools import partial
from typing import ClassVar, cast

import httpx2
from msgspec import json
from pydantic_ai import messages as parts
from pydantic_ai.direct import model_request, model_request_stream
from pydantic_ai.models import Model, ModelRequestParameters
from pydantic_ai.output import OutputObjectDefinition
from pydantic_ai.settings import ModelSettings as RequestSettings
from pydantic_ai.tools import ToolDefinition

from quorum.connectors.models.answers import FORM, TOOL, strict_schema
from quorum.connectors.models.chat import Chat, Json, Message, OfferedTool
from quorum.connectors.models.dialect import Dialect, Wording, chosen_fields
from quorum.connectors.models.http_errors import unfinished, unreadable
from quorum.connectors.models.keys import address_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import (
    FREE,
    TOO_LONG,
    UNKNOWN,
    CallError,
    Reply,
    as_dict,
    corrected,
    extra_body_of,
    is_malformed,
    quotable,
    reply_of,
    token_count,
)
from quorum.connectors.models.transport import (
    SDK_TIMEOUT_S,
    Received,
    TimeLimit,
    as_call_errors,
    http_client,
    receive,
)
from quorum.schemas.book.book import ModelSettings

_WITH_SCHEMA = {"type": "json_schema"}
_SAMPLING = "temperature top_p seed frequency_penalty presence_penalty parallel_tool_calls reasoning_effort".split()


class _Call:
    """Permission to send one request, and what became of it. The SDKs wrap errors, so ours is kept here."""

    def __init__(self, send: Callable[[httpx2.Request], Received]) -> None:
        self._send = send
        self.error: CallError | None = None
        """What it means if the library fails now; None until the request is sent."""
        self.received: Received | None = None

    def respond(self, request: httpx2.Request) -> httpx2.Response:
        if self.error is not None:
            if self.received:  # Google's SDK asks for the rest of a long reply
                self.error = CallError("unparsable", TOO_LONG, code="cut_off")
            raise self.error
        self.error = unreadable()
        try:
            self.received = self._send(request)
        except CallError as error:
            self.error = error
            raise
        return self.received.response()


_current_call: ContextVar[_Call] = ContextVar("current_call")


class _ThroughCall(httpx2.AsyncBaseTransport):
    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Block until the response is whole. Each call has a thread and an event loop of its own."""
        return _current_call.get().respond(request)


class LibraryProvider(ABC):
    """Base class of the providers that call a model through pydantic-ai.

    Thread-safe. It learns which request fields the server accepts from the requests that it rejects.
    """

    name: ClassVar[str]
    """Name of the provider in events."""
    totals: ClassVar[str]
    """Field of a stream's last event that has the final counts of tokens."""

    def __init__(self, settings: ModelSettings, longest_s: float) -> None:
        """Raises BookError or SecretError as `address_of` does. Each call has its own time limit."""
        self._address = address_of(settings)
        self._extra = extra_body_of(settings)
        self._streams = settings.stream
        self._http = http_client(self._address, partial(httpx2.Client, limits=httpx2.Limits(max_connections=None)))
        weakref.finalize(self, self._http.close)  # it keeps connections open
        offline = httpx2.AsyncClient(transport=_ThroughCall(), trust_env=False, timeout=SDK_TIMEOUT_S)
        self._model = self._build_model(settings.model_id, offline)
        schema = {"response_format": _WITH_SCHEMA} if self._model.profile.get("supports_json_schema_output") else {}
        first = Wording(chosen_fields(settings) | schema, limit="max_output_tokens")
        self._votes = Dialect(settings.model_id, first)
        self._chats = {has_tools: Dialect(settings.model_id, first) for has_tools in (False, True)}

    @abstractmethod
    def _build_model(self, model_id: str, client: httpx2.AsyncClient) -> Model:
        """Return the library's model, which uses this client and no real key."""

    @abstractmethod
    def _credentials(self) -> dict[str, str]:
        """Return the headers that carry the key."""

    @abstractmethod
    def _own_settings(self, settings: Json) -> Json:
        """Return a request's settings as this model takes them. It may change its argument."""

    @abstractmethod
    def _token_limit(self, reply_tokens: int) -> Json:
        """Return the fields that limit a reply. The library drops settings that it takes for unsupported."""

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError."""
        prompt = corrected(rendered, correction)
        system = prompt.system if prompt.symbols else f"{prompt.system}\n\n{FORM}"
        chat = Chat(model="", messages=[Message("system", system), Message("user", prompt.user)])
        form = OutputObjectDefinition(strict_schema(prompt.symbols), name=TOOL, strict=True)
        with self._votes.attempt() as wording:
            return _reply(self._exchange(chat, form, wording, within_s, reply_tokens), in_chat=False)

    def chat(self, chat: Chat, within_s: float, reply_tokens: int) -> Reply:
        """Send a conversation once. Raises CallError."""
        with self._chats[bool(chat.tools)].attempt() as wording:
            return _reply(self._exchange(chat, None, wording, within_s, reply_tokens), in_chat=True)

    def _exchange(
        self, chat: Chat, form: OutputObjectDefinition | None, wording: Wording, within_s: float, reply_tokens: int
    ) -> parts.ModelResponse:
        call = _Call(partial(self._send, limit=TimeLimit(within_s), reply_tokens=reply_tokens))
        settings = cast("RequestSettings", self._own_settings(_settings(chat, wording)))
        parameters = _parameters(chat, form if wording.fields.get("response_format") == _WITH_SCHEMA else None)
        try:
            response = asyncio.run(self._ask(call, list(_messages(chat, wording)), settings, parameters))
        except Exception as error:  # noqa: BLE001 - a damaged response can make the library raise anything
            unsent = f"the request cannot be written: {quotable(str(error))}"
            raise call.error or CallError("unavailable", unsent, FREE) from None
        if call.received and call.received.events and self.totals not in call.received.events[-1]:
            response.usage.output_tokens = UNKNOWN
        return response

    async def _ask(
        self, call: _Call, messages: list[parts.ModelMessage], settings: RequestSettings, wanted: ModelRequestParameters
    ) -> parts.ModelResponse:
        _current_call.set(call)
        options: Json = {"model_settings": settings, "model_request_parameters": wanted, "instrument": False}
        if not self._streams:
            return await model_request(self._model, messages, **options)
        async with model_request_stream(self._model, messages, **options) as stream:
            async for _ in stream:
                pass
            return stream.get()

    def _send(self, request: httpx2.Request, limit: TimeLimit, reply_tokens: int) -> Received:
        """Send the library's request with the key, the limit and the book's `extra_body`. Raises CallError."""
        own = httpx2.URL(self._address.url)
        secret = self._address.secret
        url = own.copy_with(raw_path=request.url.raw_path)  # whichever host the library has chosen
        headers = {name: value for name, value in request.headers.items() if name not in ("host", "content-length")}
        headers |= self._credentials()
        limited = _with_extra(self._token_limit(reply_tokens), json.decode(request.content))
        body = json.encode(_with_extra(limited, self._extra))
        with (
            as_call_errors(limit.within_s),
            self._http.stream("POST", url, headers=headers, content=body, timeout=limit.timeout) as response,
        ):
            return receive(response, limit, secret)


def _with_extra(body: Json, extra: Json) -> Json:
    """Add fields at any depth, and replace none: Gemini's limit on tokens is inside `generationConfig`."""
    return extra | {
        name: _with_extra(value, as_dict(extra.get(name))) if isinstance(value, dict) else value
        for name, value in body.items()
    }


def _messages(chat: Chat, wording: Wording) -> Iterator[parts.ModelMessage]:
    called = {call.id: call.function.name for each in chat.messages for call in each.tool_calls or ()}
    asked: list[parts.ModelRequestPart] = []
    if system := chat.system:
        asked.append(parts.SystemPromptPart(system) if wording.has_system_role else parts.UserPromptPart(system))
    for each in chat.messages:
        if each.role == "user":
            asked.append(parts.UserPromptPart(each.text))
        elif each.role == "tool":
            call_id = each.tool_call_id or ""
            asked.append(parts.ToolReturnPart(called.get(call_id, ""), each.text, call_id))
        elif each.role == "assistant":
            said = [parts.TextPart(each.text)] if each.text.strip() else []
            calls = [parts.ToolCallPart(x.function.name, x.function.input, x.id) for x in each.tool_calls or ()]
            if asked:
                yield parts.ModelRequest(asked)
            yield parts.ModelResponse([*said, *calls])
            asked = []
    if asked:
        yield parts.ModelRequest(asked)


def _settings(chat: Chat, wording: Wording) -> Json:
    """Return a request's settings. Those of the wording overrule the conversation's."""
    settings = {name: wording.fields.get(name, getattr(chat, name)) for name in _SAMPLING}
    choice = [chat.tool_choice.function.name] if isinstance(chat.tool_choice, OfferedTool) else chat.tool_choice
    settings |= {"tool_choice": choice, "stop_sequences": chat.stops or None}
    return {name: value for name, value in settings.items() if value is not None}


def _parameters(chat: Chat, form: OutputObjectDefinition | None) -> ModelRequestParameters:
    tools = [
        ToolDefinition(name=f.name, description=f.description, parameters_json_schema=f.schema, strict=bool(f.strict))
        for f in (each.function for each in chat.tools or ())
    ]
    return ModelRequestParameters(function_tools=tools, output_mode="native" if form else "text", output_object=form)


def _reply(response: parts.ModelResponse, *, in_chat: bool) -> Reply:
    """Read a response. Unless the service says that it has ended, its counts of tokens are only those so far."""
    own_stop = as_dict(response.provider_details).get("finish_reason")
    stop = own_stop if is_malformed(own_stop) else response.finish_reason  # the library calls that an error
    if stop in (None, "error") or response.state != "complete":
        raise unfinished()
    usage = response.usage
    return reply_of(
        ["".join(part.content for part in response.parts if isinstance(part, parts.TextPart))],
        [(call.tool_name, call.args_as_json_str()) for call in response.tool_calls],
        stop,
        response.model_name,
        (token_count(usage.input_tokens) or UNKNOWN, token_count(usage.output_tokens)),
        cached=map(token_count, (usage.cache_read_tokens, usage.cache_write_tokens)),
        in_chat=in_chat,
    )
