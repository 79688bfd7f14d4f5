"""The base of feeds that read texts over HTTP: size limits, waits after failures, and errors without secrets."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from http import HTTPStatus
from importlib.metadata import version
from typing import Any, ClassVar, Literal
from urllib.parse import urlsplit

import aiohttp
from msgspec import Struct

from quorum.connectors.external_data import printable, try_decode
from quorum.connectors.extras import DISTRIBUTION
from quorum.connectors.feeds.protocol import Since, Sink
from quorum.connectors.feeds.texts import TextPublisher
from quorum.connectors.proxy import proxy_hint, through_proxy
from quorum.connectors.retry_after import retry_delay_s
from quorum.schemas.errors import FeedError

MAX_BODY_BYTES = 8_000_000
REFUSED_S = 300.0
"""Pause after a failure that only a corrected key or setting can end, in seconds."""
Failure = Literal["network", "denied", "limited", "broken", "bad_request", "bad_content"]
"""`bad_request`: the service does not take the request. `bad_content`: the feed does not take the response."""
_TIMEOUT = aiohttp.ClientTimeout(total=30.0, sock_connect=10.0)


class ServiceProblem(Struct, frozen=True):
    """An error in a service's JSON. X uses the first three fields, and NewsAPI the others."""

    title: str = ""
    detail: str = ""
    value: str = ""
    code: str | int = ""
    message: str = ""

    @property
    def summary(self) -> str:
        """The error in one line."""
        return ": ".join(filter(None, (self.title or str(self.code), self.detail or self.value or self.message)))


class HttpFeed:
    """Base class of the feeds that read news or posts from one service over HTTP.

    A subclass implements `poll`, and overrides `FAILURES`, `WAITS_S` and `ADVICE` where its service differs.
    """

    SERVICE: ClassVar[str] = "the server"
    FAILURES: ClassVar[Mapping[int | str, Failure]] = {401: "denied", 403: "denied", 429: "limited"}
    """Kind of failure by the service's error code or by status. Others are `bad_request`, from 500 `broken`."""
    WAITS_S: ClassVar[Mapping[Failure, float]] = {"network": 0.0, "limited": 30.0, "broken": 30.0}
    """Seconds to wait after each kind of failure, unless the response names a delay.

    Kinds that are not listed wait at least `REFUSED_S`.
    """
    ADVICE: ClassVar[Mapping[int, str]] = {}
    """Advice to add to the error message, by HTTP status."""

    def __init__(
        self,
        name: str,
        url: str,
        publisher: TextPublisher,
        *,
        secret: str,
        headers: Mapping[str, str],
        if_denied: str,
        poll_s: float = 0.0,
    ) -> None:
        """`url` may contain secrets in its query or before its host; neither is shown. Raises FeedError."""
        try:
            parts = urlsplit(url)
            place = parts.hostname and f"{parts.hostname}{f':{parts.port}' if parts.port else ''}{parts.path}"
        except ValueError:
            place = ""
        if not place or parts.scheme not in ("http", "https"):
            raise FeedError(f"feed {name}: `url` is not a valid address; write https://HOST/PATH")
        self.name = name
        self.streams = publisher.streams
        self._publisher = publisher
        self._url = url
        self._prefix = f"feed {name}: {parts.scheme}://{place}"
        self._secrets = [each for each in (secret, parts.query, parts.username, parts.password) if each]
        self._headers = {"User-Agent": f"Quorum/{version(DISTRIBUTION)}", **headers}  # sites block aiohttp's own
        self._if_denied = if_denied
        self._poll_s = poll_s

    async def run(self, sink: Sink, since: Since) -> None:
        """Poll until canceled. Raises FeedError."""
        try:
            self._session = aiohttp.ClientSession(headers=self._headers, timeout=_TIMEOUT, middlewares=[through_proxy])
            async with self._session:
                while True:
                    await self.poll(sink, since)
                    sink.heartbeat()
                    await asyncio.sleep(self._poll_s)
        except (aiohttp.ClientError, OSError) as error:  # its own message may contain an address with secrets
            reason = "timed out" if isinstance(error, TimeoutError) else getattr(error, "strerror", None)
            text = f"the connection failed: {reason or type(error).__name__}{proxy_hint(error)}"
            raise self.error(text, "network") from None

    async def poll(self, sink: Sink, since: Since) -> None:
        """Publish the new texts, oldest first."""
        raise NotImplementedError

    @asynccontextmanager
    async def request(self, sink: Sink, path: str = "", **options: Any) -> AsyncIterator[aiohttp.ClientResponse]:  # noqa: ANN401 - those of aiohttp
        """Yield a successful response to a GET, or to a POST of `json`. Redirects are not followed by default."""
        method = "POST" if "json" in options else "GET"
        async with self._session.request(method, self._url + path, **{"allow_redirects": False, **options}) as response:
            if response.status not in (HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.NOT_MODIFIED):
                raise self._refusal(sink, response, await read_body(response))
            yield response

    async def json[T](self, sink: Sink, shape: type[T], path: str = "", **options: Any) -> T:  # noqa: ANN401 - as above
        """Return the decoded body of a `request`."""
        async with self.request(sink, path, **options) as response:
            body = await read_body(response)
            value: T | None = try_decode(body or b"", shape)
            if value is None:
                raise self._refusal(sink, response, body)
            return value

    def error(self, reason: str, failure: Failure = "bad_content", asked_s: float = 0.0) -> FeedError:
        """Return a FeedError with the service's address and the wait that fits this kind of failure."""
        usual_s = self.wait_s(failure)
        wait_s = (asked_s or usual_s) if failure in self.WAITS_S else max(asked_s, usual_s)
        return FeedError(f"{self._prefix}: {self.redact(reason)}", wait_s)

    def wait_s(self, failure: Failure) -> float:
        """Return how long to wait after a failure."""
        return self.WAITS_S.get(failure, REFUSED_S)

    def redact(self, text: str | bytes) -> str:
        """Return the service's text in printable form and without secrets."""
        text = text if isinstance(text, str) else text.decode("utf-8", "replace")
        for secret in self._secrets:
            text = text.replace(secret, "(hidden)")
        return printable(text)

    def _refusal(self, sink: Sink, response: aiohttp.ClientResponse, body: bytes | None) -> FeedError:
        status = response.status
        problem = try_decode(body or b"", ServiceProblem) or ServiceProblem()
        failure = self.FAILURES.get(str(problem.code)) or self.FAILURES.get(status)
        asked_s = retry_delay_s(response.headers, sink.now(), or_reset=failure == "limited")
        said = f"{status} {problem.summary}".strip()
        if failure == "denied":
            return self.error(f"{self.SERVICE} denied access ({said}); {self._if_denied}", failure, asked_s)
        if failure is None and status < HTTPStatus.MULTIPLE_CHOICES:
            return self.error(f"{self.SERVICE} returned an unexpected response", "broken")
        failure = failure or ("broken" if status >= HTTPStatus.INTERNAL_SERVER_ERROR else "bad_request")
        advice = f"; {self.ADVICE[status]}" if status in self.ADVICE else ""
        return self.error(f"{self.SERVICE} returned HTTP {said}{advice}", failure, asked_s)


async def read_body(response: aiohttp.ClientResponse, limit: int = MAX_BODY_BYTES) -> bytes | None:
    """Read a response's whole body, decompressed. Returns None if it is longer than `limit`."""
    body = bytearray()
    async for part in response.content.iter_chunked(1 << 16):
        body += part
        if len(body) > limit:
            return None
    return bytes(body)
