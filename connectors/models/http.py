"""The base of the Anthropic and OpenAI providers, whose SDKs come from one generator and fail alike.

Response bodies are read as bytes, with limits on size and time, and decoded here, because the SDKs do not check their
shape.
"""

from __future__ import annotations

import re
import time
import weakref
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType
from typing import Any, ClassVar

import msgspec

from quorum.connectors.models.chat import Chat
from quorum.connectors.models.dialect import DISPENSABLE, Dialect, Wording
from quorum.connectors.models.http_errors import connection_lost, no_connection, refusal_in, timed_out, unreadable
from quorum.connectors.models.keys import Address, address_of
from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import MAX_BODY_BYTES, CallError, Reply, corrected, extra_body_of
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.codec import UNREADABLE

CONNECT_S = 5.0
"""Time limit for connecting, in seconds. A reachable provider accepts a connection sooner."""
SDK_TIMEOUT_S = 600.0
OTHERS = ""
"""Among the results of a batch: the key of what became of the requests that have no result of their own."""
_UNSENT = {"ConnectError", "ConnectTimeout", "PoolTimeout", "ProxyError", "UnsupportedProtocol", "LocalProtocolError"}
_FAILURES = {"APIError", "HTTPError"}
"""Base errors of the SDKs and of their HTTP client. Any other exception is a bug of ours."""
_LATE = {"APITimeoutError", "TimeoutException"}
_PLAIN_HEADER = re.compile(
    r"host|accept|accept-encoding|connection|user-agent|content-type|content-length|anthropic-version|x-stainless-.*"
)


class _Envelope(msgspec.Struct, frozen=True):
    error: Any = None


class HttpProvider(ABC):
    """A model behind one of these SDKs. It learns the server's dialect from its refusals. Thread-safe."""

    name: ClassVar[str]
    """Name of the provider in events, and of its SDK."""

    def __init__(self, settings: ModelSettings, longest_s: float) -> None:
        """Raises BookError or SecretError as `address_of` does. Each call has its own time limit."""
        self._sdk, address = import_module(self.name), address_of(settings)
        self._model_id, self._extra, self._secret = settings.model_id, extra_body_of(settings), address.secret
        http_client = _http_client(self._sdk, address)
        weakref.finalize(self, http_client.close)  # it keeps connections open
        options = {"api_key": address.key, "base_url": address.url, "max_retries": 0, "http_client": http_client}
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

    def call(self, rendered: Rendered, correction: str, within_s: float, reply_tokens: int) -> Reply:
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
        until = time.monotonic() + within_s
        timeout = self._sdk.Timeout(within_s, connect=min(CONNECT_S, within_s))
        with self._as_call_errors(within_s), self._send(model=self._model_id, timeout=timeout, **request) as response:
            body = _read(response.iter_bytes(), until)
        if body is None:
            raise timed_out(within_s) if time.monotonic() >= until else unreadable()
        if msgspec.json.decode(body, type=_Envelope).error:
            raise refusal_in(msgspec.json.decode(body), response.status_code, response.headers, self._secret)
        return body

    @contextmanager
    def _as_call_errors(self, within_s: float = SDK_TIMEOUT_S) -> Iterator[None]:
        """Turn what the SDK raises into a CallError without the key."""
        try:
            yield
        except self._sdk.APIStatusError as error:
            raise refusal_in(error.body, error.status_code, error.response.headers, self._secret) from None
        except (*UNREADABLE, AttributeError, TypeError, ValueError):  # the SDKs validate no answer
            raise unreadable() from None
        except Exception as error:
            kinds = {cls.__name__ for each in (error, error.__cause__) for cls in type(each).__mro__}
            if not kinds & _FAILURES:
                raise
            if kinds & _UNSENT:
                raise no_connection() from None
            raise (timed_out(within_s) if kinds & _LATE else connection_lost()) from None

    # Batches

    def body(self, rendered: Rendered, reply_tokens: int) -> dict[str, Any]:
        """Return the JSON that a call would send."""
        request = self._request(rendered, self._votes.wording, reply_tokens)
        extra = request.pop("extra_body")
        return {"model": self._model_id, **request, **extra}

    @abstractmethod
    def submit(self, name: str, bodies: Mapping[str, object]) -> str:
        """Send requests as one batch, each under its key, and return the batch's id. Raises CallError."""

    @abstractmethod
    def find(self, name: str, count: int, since_s: float) -> list[str]:
        """Return the ids that a batch of `count` requests may have got since a Unix time. Raises CallError."""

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


def _http_client(sdk: ModuleType, address: Address) -> Any:  # noqa: ANN401 - the SDKs' own kind
    """Return the SDK's HTTP client for an address. It follows no redirects, so that no key reaches another host.

    The SDKs read headers from the environment (an organization, a gateway's token) and send them to any address. This
    client sends them only to the provider's own.
    """
    credentials = {address.key, f"Bearer {address.key}"}

    def drop_environment_headers(request: Any) -> None:  # noqa: ANN401
        for name, value in list(request.headers.items()):
            if not _PLAIN_HEADER.fullmatch(name) and value not in credentials:
                del request.headers[name]

    hooks = {} if address.is_own else {"request": [drop_environment_headers]}
    direct = {"http://": None} if address.secret else {}  # a key in clear text must not pass a proxy
    return sdk.DefaultHttpxClient(follow_redirects=False, event_hooks=hooks, mounts=direct)


def _read(chunks: Iterable[bytes], until: float) -> bytes | None:
    """Read a body to its end. Returns None if it is too long or takes too long."""
    body = bytearray()
    for chunk in chunks:
        body += chunk
        if len(body) > MAX_BODY_BYTES or time.monotonic() >= until:
            return None
    return bytes(body)
