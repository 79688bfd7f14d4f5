"""Shared by the Anthropic and OpenAI clients, whose SDKs come from one generator and fail alike.

Response bodies are read as bytes, with limits on size and time, and decoded here, because the SDKs do not check their
shape.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from types import ModuleType
from typing import Any, TypeVar

import msgspec

from quorum.connectors.models.keys import Address
from quorum.connectors.models.provider import MAX_BODY_BYTES
from quorum.connectors.models.refusals import connection_lost, no_connection, refusal_in, timed_out, unreadable

CONNECT_S = 5.0
"""Time limit for connecting, in seconds. A reachable provider accepts a connection sooner."""
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_UNSENT = {"ConnectError", "ConnectTimeout", "PoolTimeout", "ProxyError", "UnsupportedProtocol", "LocalProtocolError"}
_FAILURES = {"APIError", "HTTPError"}
"""Base errors of the SDKs and of their HTTP client. Any other exception is a bug of ours."""
_LATE = {"APITimeoutError", "TimeoutException"}
_PLAIN_HEADER = re.compile(
    r"host|accept|accept-encoding|connection|user-agent|content-type|content-length|anthropic-version|x-stainless-.*"
)
Body = TypeVar("Body")


class _Envelope(msgspec.Struct, frozen=True):
    error: Any = None


_envelope = msgspec.json.Decoder(_Envelope).decode


def http_client(sdk: ModuleType, address: Address) -> Any:  # noqa: ANN401 - the SDKs' own kind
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
    direct = (
        {"http://": None} if address.secret else {}
    )  # a key in clear text must not leave this machine, so it bypasses any proxy
    return sdk.DefaultHttpxClient(follow_redirects=False, event_hooks=hooks, mounts=direct)


def exchange(
    sdk: ModuleType,
    send: Callable[..., AbstractContextManager[Any]],
    decode: Callable[[bytes], Body],
    within_s: float,
    secret: str,
    **request: Any,  # noqa: ANN401 - what the service's API takes
) -> Body:
    """Send a request with one of the SDK's `with_streaming_response` methods and return the decoded body. Raises
    CallError.

    `secret` is removed from error messages.
    """
    until = time.monotonic() + within_s
    timeout = sdk.Timeout(within_s, connect=min(CONNECT_S, within_s))
    try:
        with send(**request, timeout=timeout) as response:
            body = _read(response.iter_bytes(), until)
    except sdk.APIStatusError as error:
        raise refusal_in(error.body, error.status_code, error.response.headers, secret) from None
    except Exception as error:
        kinds = {cls.__name__ for each in (error, error.__cause__) for cls in type(each).__mro__}
        if not kinds & _FAILURES:
            raise
        if kinds & _UNSENT:
            raise no_connection() from None
        raise (timed_out(within_s) if kinds & _LATE else connection_lost()) from None
    if body is None:
        raise timed_out(within_s) if time.monotonic() >= until else unreadable()
    try:
        if _envelope(body).error:
            raise refusal_in(msgspec.json.decode(body), response.status_code, response.headers, secret)
        return decode(body)
    except _UNREADABLE:
        raise unreadable() from None


def _read(chunks: Iterable[bytes], until: float) -> bytes | None:
    """Read a body to its end. Returns None if it is too long or takes too long."""
    parts, size = [], 0
    for chunk in chunks:
        parts.append(chunk)
        size += len(chunk)
        if size > MAX_BODY_BYTES or time.monotonic() >= until:
            return None
    return b"".join(parts)
