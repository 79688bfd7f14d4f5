"""`quorum token`: issues, lists and revokes access to `quorum serve`. Changes reach a running server at once."""

from __future__ import annotations

import getpass
import re
import sys
from datetime import UTC, datetime
from typing import Annotated

import typer

from quorum.cli.serve import PORT
from quorum.schemas.errors import QuorumError

NAME = typer.Argument(metavar="NAME", help="Who holds it; recorded in the log with each command.")
SIGN_AS = typer.Option(metavar="OPERATOR", help="Sign the holder's commands with this operator's key on this machine.")

commands = typer.Typer(name="token", no_args_is_help=True, rich_markup_mode=None)


def register(app: typer.Typer) -> None:
    """Add the command group."""
    app.add_typer(commands, help="Give programs and browsers access to `quorum serve`.")


@commands.command("new")
def new(
    name: Annotated[str, NAME],
    scope: Annotated[list[str] | None, typer.Option(help="read, replay, propose or operate; repeatable.")] = None,
    days: Annotated[int, typer.Option(min=1, max=366, help="Days until it expires.")] = 30,
    sign_as: Annotated[str, SIGN_AS] = "",
) -> None:
    """Print a bearer token for a program. Only its hash is stored.

    Every token can read. `replay` adds what-ifs and analyses, `propose` orders that must pass risk, and `operate`
    pause, resume, kill, decline and the review of texts. No token can confirm a trade.

    Example: quorum token new watchdog --scope operate --days 90
    """
    from quorum.api.security.credentials import SCOPES, Credentials

    asked, credentials = set(scope or ()), Credentials()
    if unknown := sorted(asked.difference(SCOPES)):
        raise QuorumError(f"--scope {unknown[0]} is not a scope; choose from {', '.join(sorted(SCOPES))}")
    _check_names(name, sign_as)
    if any(each.name == name and each.kind == "token" for each in credentials.all()):
        raise QuorumError(f"the token {name} exists; choose another name, or run `quorum token revoke {name}`")
    sys.stdout.write(f"{credentials.issue('token', name, SCOPES.intersection(asked), days * 86_400, sign_as)}\n")


@commands.command("link")
def link(
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="Whom it is for; default: you.")] = "",
    url: Annotated[str, typer.Option(help="The server's address.")] = f"http://127.0.0.1:{PORT}",
    read_only: Annotated[bool, typer.Option("--read-only", help="Allow no commands, orders or what-ifs.")] = False,
    sign_as: Annotated[str, SIGN_AS] = "",
) -> None:
    """Print a link that logs one browser in for 7 days.

    The link works once, within 15 minutes. Without NAME, commands are yours and signed with your key, if you have one.

    Example: quorum token link ann --read-only --url https://quorum.example.com
    """
    from quorum.api.security.access import origin_of
    from quorum.api.security.credentials import READ_ONLY, SCOPES, Credentials

    holder = name or getpass.getuser()
    _check_names(holder, sign_as)
    signer = sign_as or ("" if name else holder)
    sys.stdout.write(f"{Credentials().link(origin_of(url), holder, READ_ONLY if read_only else SCOPES, signer)}\n")


@commands.command("list")
def list_all() -> None:
    """List tokens, unused links and browser sessions."""
    from quorum.api.security.credentials import Credentials

    lines = [
        f"{each.name:<16} {each.kind:<7}  until {datetime.fromtimestamp(each.expires_s, UTC):%Y-%m-%d %H:%M} UTC  "
        f"{','.join(sorted(each.scopes))}{f'  signs as {each.signs_as}' if each.signs_as else ''}\n"
        for each in Credentials().all()
    ]
    sys.stdout.write("".join(lines) or "nobody has access; see `quorum token new` and `quorum token link`\n")


@commands.command("revoke")
def revoke(name: Annotated[str, typer.Argument(metavar="NAME", help="A name from `quorum token list`.")]) -> None:
    """End every token, link and session with this name.

    Their open streams close within a second.

    Example: quorum token revoke watchdog
    """
    from quorum.api.security.credentials import Credentials

    if not Credentials().revoke(name):
        raise QuorumError(f"no token, link or session is named {name!r}; see `quorum token list`")
    sys.stdout.write(f"{name} no longer has access\n")


def _check_names(name: str, sign_as: str) -> None:
    for each in (name, sign_as or name):
        if not re.fullmatch(r"\w[\w.@-]{0,39}", each, re.ASCII):
            raise QuorumError(f"{each!r} is not a valid name; use up to 40 letters, digits and . _ @ -")
