"""Shared by the HTTP feeds: size limits, and errors without secrets."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import msgspec

from quorum.connectors.importers.report import printable
from quorum.schemas.errors import FeedError

_FAILURES = (aiohttp.ClientError, TimeoutError, OSError)
"""Errors of a request that are usually temporary."""
NO_JSON = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_REQUEST = aiohttp.ClientTimeout(total=30.0, sock_connect=10.0)
MAX_BODY_BYTES = 8_000_000
REFUSED_S = 300.0
"""Pause after a service has rejected our credentials, in seconds. Only a corrected key changes its answer."""
_HIDDEN = "(hidden)"
_NO_ADDRESS = "`url` is not a valid address; write https://HOST/PATH"


class Service:
    """An HTTP service. Builds the feed's errors and removes secrets from the service's own messages."""

    def __init__(self, feed: str, url: str, secret: str = "") -> None:
        """`url` may contain secrets in its query or before its host; neither is shown."""
        try:
            parts = urlsplit(url)
            port = f":{parts.port}" if parts.port else ""
        except ValueError:
            raise FeedError(f"feed {feed}: {_NO_ADDRESS}") from None
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise FeedError(f"feed {feed}: {_NO_ADDRESS}")
        self._prefix = f"feed {feed}: {parts.scheme}://{parts.hostname}{port}{parts.path}"
        self._secrets = [each for each in (secret, parts.query, parts.username, parts.password) if each]

    def error(self, reason: str, retry_after_s: float = 0.0) -> FeedError:
        """Return a FeedError with this reason and the service's address."""
        return FeedError(f"{self._prefix}: {self.redact(reason)}", retry_after_s)

    @asynccontextmanager
    async def session(
        self, headers: Mapping[str, str], retry_after_s: Callable[[], float] = lambda: 0.0
    ) -> AsyncIterator[aiohttp.ClientSession]:
        """Yield a session whose requests send `headers`. Raises FeedError if a connection fails.

        `retry_after_s` is called only then, and returns how long to wait before the next attempt.
        """
        try:
            async with aiohttp.ClientSession(headers=headers, timeout=_REQUEST) as session:
                yield session
        except _FAILURES as failure:
            raise self.error(f"the connection failed: {_reason(failure)}", retry_after_s()) from None

    def redact(self, text: str) -> str:
        """Return the service's text in printable form and without secrets."""
        for secret in self._secrets:
            text = text.replace(secret, _HIDDEN)
        return printable(text)


def _reason(failure: BaseException) -> str:
    """Return what failed. The exception's own message is not shown, because it may contain an address with secrets."""
    if isinstance(failure, TimeoutError):
        return "timed out"
    return str(getattr(failure, "strerror", None) or type(failure).__name__)


async def read_body(response: aiohttp.ClientResponse, limit: int = MAX_BODY_BYTES) -> bytes | None:
    """Read a response's whole body, decompressed. Returns None if it is longer than `limit`."""
    parts, size = [], 0
    async for part in response.content.iter_chunked(1 << 16):
        parts.append(part)
        size += len(part)
        if size > limit:
            return None
    return b"".join(parts)


def try_decode(decode: Callable[[bytes], Any], data: bytes) -> Any:  # noqa: ANN401 - return type of the decoder
    """Decode JSON. Returns None if the data is not valid JSON or has an unexpected shape."""
    try:
        return decode(data)
    except NO_JSON:
        return None
