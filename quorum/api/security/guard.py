"""ASGI middleware that checks every request and WebSocket: Host, Origin, credential, rate and body, in this order.

The application finds the caller's `Credential` in `request.state.caller`. A stream ends when its credential does.
"""

import asyncio
import hmac
import time
from collections.abc import Callable, Container
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus

from msgspec.structs import replace
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quorum.api.problem import refusal_response
from quorum.api.security.access import HOST, RequestRate, ServerAccess
from quorum.api.security.credentials import Credential, Kind, digest

PROOF = "x-quorum-proof"
RECHECK_S = 1.0
MAX_URL_BYTES = 8_192
POLICY_VIOLATION = 1008
HEADERS = {
    b"content-security-policy": b"default-src 'self'; img-src 'self' data:; object-src 'none'; base-uri 'none'; "
    b"form-action 'self'; frame-ancestors 'none'",
    b"x-content-type-options": b"nosniff",
    b"referrer-policy": b"same-origin",
    b"cross-origin-opener-policy": b"same-origin",
    b"cross-origin-resource-policy": b"same-origin",
    b"cache-control": b"no-store",
}
"""Headers of every response that does not set them itself."""


def cookie_name(request: HTTPConnection) -> str:
    """Return the name of the session cookie. It contains the port, because all ports of a host share cookies."""
    host = HOST.fullmatch(request.headers["host"].lower())
    return f"quorum-{host['port']}" if host and host["port"] else "quorum"


class Bucket:
    """A token bucket that limits the rate of requests."""

    def __init__(self, rate: RequestRate) -> None:
        self._rate = rate
        self._left = float(rate.burst)
        self._at_s = time.monotonic()

    def take(self) -> bool:
        """Count a request, or return False if it exceeds the rate."""
        now = time.monotonic()
        self._left = min(self._rate.burst, self._left + (now - self._at_s) * self._rate.per_s)
        self._at_s = now
        if self._left < 1:
            return False
        self._left -= 1
        return True


@dataclass
class _Usage:
    reads: Bucket
    writes: Bucket
    open: int = 0


class Guard:
    """ASGI middleware that checks the host, origin, credential, rate and body of every request and WebSocket.

    Add it with `app.add_middleware(Guard, access=access)`.
    """

    def __init__(
        self,
        app: ASGIApp,
        access: ServerAccess,
        public: Container[str] = (),
        is_urgent: Callable[[Scope], bool] = lambda _: False,
        uploads: Container[str] = (),
    ) -> None:
        """Wrap `app`. The paths in `public` need no credential. Urgent requests of operators have no rate limit.

        The routes at `uploads` read their large bodies themselves, as they arrive.
        """
        self._uploads = uploads
        self._app = app
        self._access = access
        self._public = public
        self._is_urgent = is_urgent
        self._usage: dict[Credential, _Usage] = {}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        request = HTTPConnection(scope)
        reply = _Reply(scope, receive, send)
        try:
            self._check_address(request)
            if scope["path"] in self._public:
                await self._app(scope, await self._with_body(scope, receive), reply.send)
            else:
                await self._serve(request, receive, reply)
        except HTTPException as refusal:
            await reply.refuse(refusal)

    def _check_address(self, request: HTTPConnection) -> None:
        headers = request.headers
        host = ",".join(request.headers.getlist("host"))
        if not self._access.allows_host(host):
            raise HTTPException(HTTPStatus.FORBIDDEN, "the server does not answer to this name; add it with --url")
        is_foreign = not all(self._access.allows_origin(origin, host) for origin in headers.getlist("origin"))
        is_embedded = headers.get("sec-fetch-site") in ("same-site", "cross-site") and not _is_navigation(request)
        if is_foreign or is_embedded:
            raise HTTPException(HTTPStatus.FORBIDDEN, "pages of other origins may not use this server; see --url")
        if len(request.scope["path"]) + len(request.scope["query_string"]) > MAX_URL_BYTES:
            raise HTTPException(HTTPStatus.REQUEST_URI_TOO_LONG, f"the URL is longer than {MAX_URL_BYTES:,} bytes")

    async def _serve(self, request: HTTPConnection, receive: Receive, reply: _Reply) -> None:
        scope = request.scope
        kind, secret = _presented(request)
        request.state.caller = caller = self._authenticate(request, kind, secret)
        usage = self._usage.setdefault(caller, _Usage(Bucket(self._access.reads), Bucket(self._access.writes)))
        is_exempt = "operate" in caller.scopes and self._is_urgent(scope)
        bucket = usage.reads if _is_read(request) else usage.writes
        if not is_exempt and (usage.open >= self._access.max_open or not bucket.take()):
            raise HTTPException(HTTPStatus.TOO_MANY_REQUESTS, "too many requests; slow down", {"retry-after": "1"})
        usage.open += 1
        try:
            check = partial(self._authenticate, request, kind, secret)  # it may be revoked while the body arrives
            if scope["type"] == "http" and scope["path"] in self._uploads:
                receive = self._bounded(receive, self._access.max_upload_bytes, check)
            else:
                receive = await self._with_body(scope, receive)
                if not _is_read(request):
                    check()
            work = asyncio.ensure_future(self._app(scope, receive, reply.send))
            try:
                while not (await asyncio.wait([work], timeout=RECHECK_S))[0]:
                    if reply.has_started:  # a command that is under way still gets its answer
                        self._authenticate(request, kind, secret)
            finally:
                if work.cancel():
                    await asyncio.wait([work])
            work.result()
        finally:
            usage.open -= 1

    def _authenticate(self, request: HTTPConnection, kind: Kind, secret: str) -> Credential:
        caller = self._access.credentials.find(kind, secret)
        if caller is None:
            if _is_navigation(request) and "/login" in self._public:
                raise HTTPException(HTTPStatus.SEE_OTHER, "log in first", {"location": "/login"})
            raise HTTPException(
                HTTPStatus.UNAUTHORIZED,
                "no valid login or token; run `quorum ops token --link` for a browser, or `quorum ops token NAME`"
                " for a program",
                {"www-authenticate": "Bearer"},
            )
        # Programs on other ports of this host receive the cookie too, but they cannot read the page's proof.
        needs_proof = kind == "session" and not _is_read(request)
        if needs_proof and not hmac.compare_digest(digest(request.headers.get(PROOF, "")), caller.proof):
            raise HTTPException(
                HTTPStatus.FORBIDDEN,
                "the X-Quorum-Proof header of this login is missing; run `quorum ops token --link`",
            )
        return replace(caller, scopes=caller.scopes & self._access.scopes)

    async def _with_body(self, scope: Scope, receive: Receive) -> Receive:
        """Read the whole body, and return a `receive` that starts with it."""
        if scope["type"] != "http":
            return receive
        body = bytearray()
        has_more = True
        read = self._bounded(receive, self._access.max_body_bytes)
        while has_more:
            message = await read()
            body += message.get("body", b"")
            has_more = message.get("more_body", False)
        unread: list[Message] = [{"type": "http.request", "body": bytes(body)}]

        async def receive_again() -> Message:
            return unread.pop() if unread else await receive()

        return receive_again

    def _bounded(self, receive: Receive, limit: int, check: Callable[[], object] = lambda: None) -> Receive:
        """Return a `receive` that refuses a body that is too long, too slow or incomplete."""
        clock = asyncio.get_running_loop().time
        access = self._access
        size = 0
        renewed_at = 0
        deadline = clock() + access.request_timeout_s

        async def read() -> Message:
            nonlocal size, renewed_at, deadline
            try:
                async with asyncio.timeout_at(deadline):
                    message = await receive()
            except TimeoutError:
                closing = {"connection": "close"}
                raise HTTPException(HTTPStatus.REQUEST_TIMEOUT, "the body came too slowly", closing) from None
            if message["type"] != "http.request":
                raise HTTPException(HTTPStatus.BAD_REQUEST, "the request is incomplete")
            size += len(message.get("body", b""))
            if size > limit:
                raise HTTPException(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body exceeds {limit:,} bytes")
            if size - renewed_at > access.max_body_bytes:
                renewed_at = size
                deadline = clock() + access.request_timeout_s
            check()
            return message

        return read


class _Reply:
    """Adds the security headers to a response, and can end it at any stage."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._scope = scope
        self._receive = receive
        self._send = send
        self.has_started = False

    async def send(self, message: Message) -> None:
        self.has_started = True
        if message["type"] == "http.response.start":
            own = list(message.get("headers", ()))
            names = {name for name, _ in own}
            message["headers"] = own + [header for header in HEADERS.items() if header[0] not in names]
        await self._send(message)

    async def refuse(self, refusal: HTTPException) -> None:
        if self._scope["type"] == "websocket":
            await self._send({"type": "websocket.close", "code": POLICY_VIOLATION, "reason": refusal.detail[:120]})
        elif self.has_started:
            await self._send({"type": "http.response.body"})
        else:
            response = refusal_response(refusal)
            await response(self._scope, self._receive, self.send)


def _presented(request: HTTPConnection) -> tuple[Kind, str]:
    """Return the secret of a request. Other schemes than Bearer belong to a proxy, and are ignored."""
    scheme, _, secret = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return "token", secret
    return "session", request.cookies.get(cookie_name(request), "")


def _is_read(request: HTTPConnection) -> bool:
    return request.scope.get("method", "GET") in ("GET", "HEAD")


def _is_navigation(request: HTTPConnection) -> bool:
    return _is_read(request) and request.headers.get("sec-fetch-dest") == "document"
