"""The base of the Anthropic and OpenAI providers, whose SDKs come from one generator and fail alike.

Responses are decoded here, because the SDKs do not check their shape. Decision 0026 says why pydantic-ai does not.
"""

import weakref
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any, ClassVar

import msgspec

from quorum.connectors.models.chat import Chat, Json
from quorum.connectors.models.dialect import DISPENSABLE, Dialect, Wording
from quorum.connectors.models.http_errors import refusal_in, unreadable
from quorum.connectors.models.keys import Address, address_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import CallError, Reply, corrected, extra_body_of
from quorum.connectors.models.transport import SDK_TIMEOUT_S, TimeLimit, as_call_errors, http_client, receive
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.codec import UNREADABLE


class HttpProvider(ABC):
    """Base class of the providers that call a model through Anthropic's or OpenAI's SDK.

    Thread-safe. It learns which request fields the server accepts from the requests that it rejects.
    """

    name: ClassVar[str]
    """Name of the provider in events, and of its SDK."""

    def __init__(self, settings: ModelSettings, longest_s: float) -> None:
        """Raises BookError or SecretError as `address_of` does. Each call has its own time limit."""
        self._sdk = import_module(self.name)
        address = address_of(settings)
        self._model_id = settings.model_id
        self._extra = extra_body_of(settings)
        self._secret = address.secret
        self._streams = settings.stream
        client = http_client(address, self._sdk.DefaultHttpxClient)
        weakref.finalize(self, client.close)  # it keeps connections open
        options = {"api_key": address.key, "base_url": address.url, "max_retries": 0, "http_client": client}
        self._send = self._endpoint(address, options).with_streaming_response.create
        first = self._first_wording(settings, address)
        chosen = {name: value for name, value in first.fields.items() if name in DISPENSABLE}
        self._votes = Dialect(self._model_id, first)
        plain = Wording(chosen, first.limit, has_system_role=False)
        self._chats = {has_tools: Dialect(self._model_id, plain) for has_tools in (False, True)}

    @abstractmethod
    def _endpoint(self, address: Address, options: dict[str, Any]) -> Any:  # noqa: ANN401 - the SDK's own kind
        """Return the resource of the SDK's client whose `create` asks the model."""

    @abstractmethod
    def _first_wording(self, settings: ModelSettings, address: Address) -> Wording:
        """Return the wording that gives the best answers."""

    @abstractmethod
    def _request(self, prompt: Rendered, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        """Return the arguments of `create`, except the model."""

    @abstractmethod
    def _chat_request(self, chat: Chat, wording: Wording, reply_tokens: int) -> dict[str, Any]:
        """Return the same for a conversation. The fields of `wording` overrule its own."""

    @abstractmethod
    def _reply(self, body: bytes, *, in_chat: bool = False) -> Reply:
        """Read a successful response. Raises CallError, or an error of decoding."""

    @abstractmethod
    def _joined(self, events: list[Json]) -> object:
        """Return the response that a stream's events add up to. Raises CallError if they stop before its end."""

    def call(self, rendered: Rendered, correction: CallError | None, within_s: float, reply_tokens: int) -> Reply:
        """Send the question once. Raises CallError."""
        try:
            with self._votes.attempt() as wording:
                request = self._request(corrected(rendered, correction), wording, reply_tokens)
                return self._reply(self._exchange(request, within_s))
        except UNREADABLE:
            raise unreadable() from None

    def chat(self, chat: Chat, within_s: float, reply_tokens: int) -> Reply:
        """Send a conversation once. Raises CallError."""
        try:
            with self._chats[bool(chat.tools)].attempt() as wording:
                request = self._chat_request(chat, wording, reply_tokens)
                return self._reply(self._exchange(request, within_s), in_chat=True)
        except UNREADABLE:
            raise unreadable() from None

    def _exchange(self, request: dict[str, Any], within_s: float) -> bytes:
        """Send a request and return the body of a response that is no error. Raises CallError without the key."""
        limit = TimeLimit(within_s)
        request = request | ({"stream": True} if self._streams else {})
        with self._as_call_errors(within_s), self._send(model=self._model_id, timeout=limit.timeout, **request) as sent:
            body, events = receive(sent.http_response, limit, self._secret)
            return body if events is None else msgspec.json.encode(self._joined(events))

    @contextmanager
    def _as_call_errors(self, within_s: float = SDK_TIMEOUT_S) -> Iterator[None]:
        """Turn what the SDK raises into a CallError without the key."""
        with as_call_errors(within_s):
            try:
                yield
            except self._sdk.APIStatusError as error:
                raise refusal_in(error.body, error.status_code, error.response.headers, self._secret) from None

    # Batches

    def body(self, rendered: Rendered, reply_tokens: int) -> dict[str, Any]:
        """Return the JSON that a call would send."""
        request = self._request(rendered, self._votes.wording, reply_tokens)
        extra = request.pop("extra_body")
        extra.pop("stream_options", None)
        return {"model": self._model_id, **request, **extra}

    @abstractmethod
    def submit(self, name: str, bodies: Mapping[str, object]) -> str:
        """Send requests as one batch, each under its key, and return the batch's id. Raises CallError."""

    @abstractmethod
    def find(self, name: str, count: int, since_s: float) -> list[str]:
        """Return the ids of the batches that could be the one submitted as `name` with `count` requests.

        Only batches created since the Unix time `since_s` count. Raises CallError.
        """

    @abstractmethod
    def results(self, batch_id: str) -> dict[str, Reply | CallError] | None:
        """Return the results of a batch by key, or None until it has ended. Raises CallError."""

    def _reply_or_error(self, body: bytes) -> Reply | CallError:
        try:
            return self._reply(body)
        except UNREADABLE:
            return unreadable()
        except CallError as error:
            return error
