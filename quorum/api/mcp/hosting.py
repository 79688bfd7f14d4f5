"""Connects an MCP server to its APIs, and serves it over standard input and output or over streamable HTTP."""

import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from http import HTTPStatus
from typing import Literal, NamedTuple

from mcp.server.transport_security import TransportSecuritySettings
from starlette.exceptions import HTTPException
from starlette.types import Receive, Scope, Send

from quorum.api.mcp.analyst import Analyst
from quorum.api.mcp.client import connect
from quorum.api.mcp.orchestrator import Orchestrator
from quorum.api.mcp.tools import Server
from quorum.api.mcp.venue import TradingTools
from quorum.api.security.access import ServerAccess
from quorum.api.security.credentials import CredentialFolder
from quorum.api.security.guard import Guard
from quorum.api.server import listen, server_of
from quorum.schemas.errors import QuorumError

Kind = Literal["venue", "analyst", "orchestrator"]
MAIN = "main"


class Login(NamedTuple):
    """The address of a `quorum serve`, and a token for it."""

    url: str
    token: str


@asynccontextmanager
async def open_server(kind: Kind, logins: Mapping[str, Login], *, trading: bool) -> AsyncIterator[Server]:
    """Yield the venue, analyst or orchestrator MCP server, once its API tokens have been checked.

    `logins` has the address and token of each deployment. Only the orchestrator uses others than `MAIN`.
    """
    async with AsyncExitStack() as stack:
        apis = {name: await stack.enter_async_context(connect(*each, trading=trading)) for name, each in logins.items()}
        match kind:
            case "venue":
                yield TradingTools(apis[MAIN], trading=trading).server()
            case "analyst":
                yield Analyst(apis[MAIN]).server()
            case "orchestrator":
                yield Orchestrator(apis, trading=trading).server()


async def serve(kind: Kind, logins: Mapping[str, Login], port: int | None, *, trading: bool) -> None:
    """Run an MCP server over HTTP on a local port until interrupted or, without a port, over stdio until it ends."""
    async with open_server(kind, logins, trading=trading) as server:
        if port is None:
            await server.run_stdio_async()
            return
        access = ServerAccess(CredentialFolder())
        app = _guarded(server, access, logins[MAIN].token)
        with listen("127.0.0.1", port) as listener:
            sys.stderr.write(f"Serving http://127.0.0.1:{listener.getsockname()[1]}/mcp\n")
            await server_of(app, access).serve([listener])


def _guarded(server: Server, access: ServerAccess, token: str) -> Guard:
    """Return the HTTP application. It admits only the token that it acts with, so no caller gains a right by it."""
    own = access.credentials.find("token", token)
    if own is None:
        raise QuorumError("--http needs a token that this user made on this machine; run it next to `quorum serve`")
    unchecked = TransportSecuritySettings(enable_dns_rebinding_protection=False)  # the guard checks Host and Origin
    app = server.streamable_http_app(json_response=True, stateless_http=True, transport_security=unchecked)

    async def admit(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "lifespan" and scope["state"]["caller"] != own:
            raise HTTPException(HTTPStatus.FORBIDDEN, "this server accepts only the token that it was started with")
        await app(scope, receive, send)

    return Guard(admit, access)
