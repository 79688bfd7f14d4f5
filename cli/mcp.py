"""`quorum mcp`: the three MCP servers."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.serve import PORT
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.api.mcp.hosting import Kind

API = f"http://127.0.0.1:{PORT}"
VARIABLE = "QUORUM_TOKEN"
Api = Annotated[str, typer.Option(metavar="URL", help=f"Address of `quorum serve`. Its token is in {VARIABLE}.")]
Http = Annotated[bool, typer.Option("--http", help="Serve streamable HTTP on 127.0.0.1 instead of stdio.")]
Port = Annotated[int, typer.Option(min=0, max=65_535, help="Port for --http; 0 takes a free one.")]
Trading = Annotated[bool, typer.Option("--trading", help="Add tools that propose orders for a person to confirm.")]

commands = typer.Typer(name="mcp", no_args_is_help=True, rich_markup_mode=None)


def register(app: typer.Typer) -> None:
    """Add the command group."""
    app.add_typer(commands, help="Let an AI assistant use `quorum serve` through the Model Context Protocol.")


@commands.command()
def venue(api: Api = API, trading: Trading = False, http: Http = False, port: Port = 3606) -> None:
    """Serve prices, accounts, positions and orders, but no outside text.

    Example: QUORUM_TOKEN=$(quorum token new trader --scope propose) quorum mcp venue --trading
    """
    _serve("venue", api, (), port if http else None, trading)


@commands.command()
def analyst(api: Api = API, http: Http = False, port: Port = 3607) -> None:
    """Serve why, why not, replay, compare and what if. It cannot trade.

    Example: QUORUM_TOKEN=$(quorum token new analyst --scope replay) quorum mcp analyst
    """
    _serve("analyst", api, (), port if http else None, trading=False)


@commands.command()
def orchestrator(
    api: Api = API,
    also: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=URL", help=f"Another deployment, whose token is in {VARIABLE}_NAME; repeatable."),
    ] = None,
    trading: Trading = False,
    http: Http = False,
    port: Port = 3608,
) -> None:
    """Combine the books of one or more deployments.

    It passes calls on to their venue and analyst servers; with --trading, only to the venue servers.

    Example: quorum mcp orchestrator --also tokyo=https://tokyo.example.com
    """
    _serve("orchestrator", api, also or (), port if http else None, trading)


def _serve(kind: Kind, api: str, others: Sequence[str], port: int | None, trading: bool) -> None:
    import asyncio

    from quorum.api.mcp.hosting import MAIN, Login, serve
    from quorum.connectors.keys import origin_of, secret_in

    logins = {MAIN: Login(api, secret_in(VARIABLE))}
    for other in others:
        name, _, url = other.partition("=")
        if not url or not re.fullmatch(r"[a-z][a-z0-9_]*", name):
            raise QuorumError("--also takes a lowercase name and an address, as in tokyo=https://tokyo.example.com")
        if name in logins or any(origin_of(url) == origin_of(each.url) for each in logins.values()):
            raise QuorumError(f"--also {name} repeats a name or an address; name each deployment once")
        logins[name] = Login(url, secret_in(f"{VARIABLE}_{name.upper()}"))
    asyncio.run(serve(kind, logins, port, trading=trading))
