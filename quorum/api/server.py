"""Runs an application on uvicorn, with a timeout for slow headers and a shutdown that does not wait for streams."""

import asyncio
import errno
import socket
import sys
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any

import uvicorn
from starlette.applications import Starlette
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from quorum.api.security.access import ServerAccess
from quorum.schemas.errors import QuorumError

OPEN_FILES = 10_240
"""Each client needs one. The usual limit is 1,024, and 256 on macOS."""
BACKLOG = 2_048


def _allow_open_files() -> None:
    if sys.platform == "win32":  # which does not count sockets as files
        return
    import resource  # noqa: PLC0415

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 < soft < OPEN_FILES:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, OPEN_FILES) if hard > 0 else OPEN_FILES, hard))


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket; port 0 takes a free one. Raises QuorumError if the address cannot be used."""
    _allow_open_files()
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.create_server((host, port), family=family, backlog=BACKLOG)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise QuorumError(f"port {port} is in use; stop the program that uses it, or set --port") from None
        raise QuorumError(f"cannot listen: {error.strerror}; check --host and --port") from None
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # or a body waits 40 ms after its headers
    return listener


class _Connection(H11Protocol):
    """Closes if the next request does not arrive in time. uvicorn's own timer stops at the request's first byte."""

    _timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:  # noqa: ANN401 - its base classes disagree
        super().connection_made(transport)
        self._expect_request()

    def on_response_complete(self) -> None:
        self._expect_request()
        super().on_response_complete()

    def shutdown(self) -> None:
        """Disconnect readers at once. A command that is under way still gets its answer."""
        request: Mapping[str, object] | None = self.scope  # None before the first one
        if request and request["method"] == "GET":
            self.transport.abort()
        else:
            super().shutdown()

    def _expect_request(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.loop.call_later(self.timeout_keep_alive, self._close_if_still, self.scope)

    def _close_if_still(self, last_request: object) -> None:
        if self.scope is last_request:
            self.transport.close()


class _Server(uvicorn.Server):
    """Raises what keeps the application from starting, such as a LogError. uvicorn would log a traceback."""

    def __init__(self, app: Starlette, config: uvicorn.Config) -> None:
        config.lifespan = "off"
        super().__init__(config)
        self._app = app
        self._running = AsyncExitStack()

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await self._running.enter_async_context(self._app.router.lifespan_context(self._app))
        await super().startup(sockets)

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        async with self._running:
            await super().shutdown(sockets)


def server_of(app: ASGIApp, access: ServerAccess) -> uvicorn.Server:
    """Return a server for a guarded application: `server_of(app, access).run([listen(host, port)])`."""
    config = uvicorn.Config(
        app,
        http=_Connection,
        ws="websockets-sansio",
        ws_max_size=access.max_body_bytes,
        ws_per_message_deflate=False,  # would compress each message once per client
        lifespan="on",
        timeout_keep_alive=access.request_timeout_s,
        log_config=None,
        log_level="error",  # lower levels print URLs, and let strangers fill the log
        access_log=False,
        proxy_headers=False,
        server_header=False,
    )
    return _Server(app, config) if isinstance(app, Starlette) else uvicorn.Server(config)
