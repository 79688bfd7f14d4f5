"""`quorum ops mcp`: runs one of the three MCP servers."""

import re
from typing import Annotated, Literal

import typer

from quorum.cli.options import SERVE_URL, ignore_options, refuse_options
from quorum.schemas.errors import QuorumError

VARIABLE = "QUORUM_TOKEN"
PORTS = {"venue": 3606, "analyst": 3607, "orchestrator": 3608}


def mcp(
    ctx: typer.Context,
    server: Annotated[Literal["venue", "analyst", "orchestrator"], typer.Argument(help="Server to run.")],
    api: Annotated[
        str, typer.Option("--url", metavar="URL", help=f"Address of `quorum serve`. Its token is in {VARIABLE}.")
    ] = SERVE_URL,
    also: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=URL", help=f"Another deployment, whose token is in {VARIABLE}_NAME; repeatable."),
    ] = None,
    trading: Annotated[
        bool, typer.Option("--trading", help="Add tools that propose orders for a person to confirm.")
    ] = False,
    http: Annotated[bool, typer.Option("--http", help="Serve streamable HTTP on 127.0.0.1 instead of stdio.")] = False,
    port: Annotated[
        int | None, typer.Option(min=0, max=65_535, help="Port for --http; 0 takes a free one. Default: the server's.")
    ] = None,
) -> None:
    """Let an AI assistant use `quorum serve` through the Model Context Protocol.

    \b
    venue (port 3606)         Prices, accounts, positions and orders, but no outside text.
    analyst (port 3607)       Why, why not, replay, compare and what if. It cannot trade.
    orchestrator (port 3608)  Passes calls on to the other two, for one deployment or, with
                              --also, several. With --trading, only to the venue servers.

    \b
    Examples:
      QUORUM_TOKEN=$(quorum ops token trader --scope propose) quorum ops mcp venue --trading
      QUORUM_TOKEN=$(quorum ops token analyst --scope replay) quorum ops mcp analyst
      quorum ops mcp orchestrator --also tokyo=https://tokyo.example.com
    """
    if server != "orchestrator":
        refuse_options(ctx, f"the {server} server", "also", *(["trading"] if server == "analyst" else []))
    if not http:
        ignore_options(ctx, "a server without --http", "port")
    elif port is None:
        port = PORTS[server]

    import asyncio

    from quorum.api.mcp.hosting import MAIN, Login, serve
    from quorum.connectors.keys import origin_of, secret_in

    logins = {MAIN: Login(api, secret_in(VARIABLE))}
    for other in also or ():
        name, _, url = other.partition("=")
        if not url or not re.fullmatch(r"[a-z][a-z0-9_]*", name):
            raise QuorumError("--also takes a lowercase name and an address, as in tokyo=https://tokyo.example.com")
        if name in logins or any(origin_of(url) == origin_of(each.url) for each in logins.values()):
            raise QuorumError(f"--also {name} repeats a name or an address; name each deployment once")
        logins[name] = Login(url, secret_in(f"{VARIABLE}_{name.upper()}"))
    asyncio.run(serve(server, logins, port, trading=trading))
