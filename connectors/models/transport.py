"""Carries a request to a model and its response back: keys reach one host, and bodies are bounded in size and time.

A stream is read to its end before anything interprets it, because half a vote is no vote.
"""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import httpx2
import msgspec

from quorum.connectors.models.chat import Json
from quorum.connectors.models.http_errors import (
    broken_off,
    connection_lost,
    no_connection,
    refusal_in,
    timed_out,
    unreadable,
)
from quorum.connectors.models.keys import Address
from quorum.connectors.models.provider import CONNECT_S, MAX_BODY_BYTES, as_dict
from quorum.schemas.codec import UNREADABLE

SDK_TIMEOUT_S = 600.0
MAX_STREAM_BYTES = 16_000_000
"""Maximum size of a stream. Each of a reply's 16,384 tokens may come in an event of several hundred bytes."""
BASIC = "Basic "
"""Begins a key that is the login of a reverse proxy, and so the whole `Authorization` header."""
_STREAM = "text/event-stream"
_UNSENT = {"ConnectError", "ConnectTimeout", "PoolTimeout", "ProxyError", "UnsupportedProtocol", "LocalProtocolError"}
_FAILURES = {"APIError", "HTTPError"}
"""Base errors of the SDKs and of their HTTP client. Any other exception is a bug of ours."""
_LATE = {"APITimeoutError", "TimeoutException"}
_PLAIN_HEADER = re.compile(
    r"host|accept|accept-encoding|connection|user-agent|content-type|content-length|anthropic-version|x-stainless-.*"
)


class Received(NamedTuple):
    """A response that reports no error."""

    body: bytes
    events: list[Json] | None = None
    """The data of its events, if it is a stream."""

    def response(self) -> httpx2.Response:
        """Return the received body as an HTTP 200 response that an SDK can parse."""
        kind = "application/json" if self.events is None else _STREAM
        return httpx2.Response(200, headers={"content-type": kind}, content=self.body)


class _Envelope(msgspec.Struct, frozen=True):
    error: Any = None
    usage: Any = None
    output: Any = None


def http_client(address: Address, build: Callable[..., httpx2.Client]) -> httpx2.Client:
    """Return an HTTP client for an address. It follows no redirects, so that no key reaches another host.

    The SDKs read headers from the environment (an organization, a gateway's token) and send them to any address. This
    client sends them only to the provider's own.
    """
    credentials = {address.key, f"Bearer {address.key}"}

    def drop_environment_headers(request: httpx2.Request) -> None:
        for name, value in list(request.headers.items()):
            if not _PLAIN_HEADER.fullmatch(name) and value not in credentials:
                del request.headers[name]

    def log_in_to_proxy(request: httpx2.Request) -> None:
        if address.key.startswith(BASIC):
            request.headers["authorization"] = address.key

    hooks = {} if address.is_own else {"request": [drop_environment_headers, log_in_to_proxy]}
    direct = {"http://": None} if address.secret else {}  # a key in clear text must not pass a proxy
    return build(follow_redirects=False, event_hooks=hooks, mounts=direct)


class TimeLimit:
    """The time that one call may take, in seconds from now."""

    def __init__(self, within_s: float) -> None:
        self.within_s = within_s
        self.until = time.monotonic() + within_s
        self.timeout = httpx2.Timeout(within_s, connect=min(CONNECT_S, within_s))


@contextmanager
def as_call_errors(within_s: float = SDK_TIMEOUT_S) -> Iterator[None]:
    """Turn what an SDK or its HTTP client raises into a CallError without the key."""
    try:
        yield
    except (*UNREADABLE, AttributeError, LookupError, TypeError, ValueError):  # the SDKs validate no answer
        raise unreadable() from None
    except Exception as error:
        kinds = {cls.__name__ for each in (error, error.__cause__) for cls in type(each).__mro__}
        if not kinds & _FAILURES:
            raise
        if kinds & _UNSENT:
            raise no_connection() from None
        raise (timed_out(within_s) if kinds & _LATE else connection_lost()) from None


def receive(response: httpx2.Response, limit: TimeLimit, secret: str) -> Received:
    """Read a response inside `as_call_errors`. Raises CallError if it is too long or late, or reports an error."""
    is_stream = response.headers.get("content-type", "").startswith(_STREAM)
    body = _read(response, limit, MAX_STREAM_BYTES if is_stream else MAX_BODY_BYTES)
    if not response.is_success:
        raise refusal_in(_json_or_text(body), response.status_code, response.headers, secret)
    if is_stream:
        return Received(body, _events(body, secret))
    envelope = msgspec.json.decode(body, type=_Envelope)
    if not envelope.error:
        return Received(body)
    error = refusal_in({"error": envelope.error}, response.status_code, response.headers, secret)
    may_have_run = envelope.output is not None or any(as_dict(envelope.usage).values())
    raise broken_off(error) if may_have_run else error


def _read(response: httpx2.Response, limit: TimeLimit, max_bytes: int) -> bytes:
    body = bytearray()
    for chunk in response.iter_bytes():
        body += chunk
        if time.monotonic() >= limit.until:
            raise timed_out(limit.within_s)
        if len(body) > max_bytes:
            raise unreadable()
    return bytes(body)


def _json_or_text(body: bytes) -> object:
    try:
        return msgspec.json.decode(body)
    except UNREADABLE:
        return body.decode(errors="replace")


def _events(body: bytes, secret: str) -> list[Json]:
    """Return the data of a stream's events. Raises CallError if one of them is an error."""
    response = Received(body, []).response()
    response.request = httpx2.Request("POST", "")  # the parser names it in its errors
    texts = (each.data for each in httpx2.EventSource(response))
    events = [msgspec.json.decode(text, type=Json) for text in texts if text not in ("", "[DONE]")]
    for event in events:
        if event.get("error") or event.get("type") in ("error", "response.failed"):
            raise broken_off(refusal_in(event.get("response", event), response.status_code, secret=secret))
    return events
