"""`quorum ops token` and `quorum ops key`: access to `quorum serve`, and the keys that sign commands."""

import getpass
import re
import sys
from datetime import UTC, datetime
from typing import Annotated

import typer

from quorum.cli.options import SERVE_URL, Operator, ignore_options, refuse_options
from quorum.cli.printing import say
from quorum.display.choices import one_of
from quorum.schemas.errors import QuorumError

NAME = typer.Argument(metavar="[NAME]", help="Who will use the token. The log records this name with each command.")
SIGN_AS = typer.Option(metavar="OPERATOR", help="Sign the holder's commands with this operator's key on this machine.")


def token(
    ctx: typer.Context,
    name: Annotated[str, NAME] = "",
    scope: Annotated[
        list[str] | None, typer.Option(help="A right to grant in addition to reading. Repeatable.")
    ] = None,
    days: Annotated[int, typer.Option(min=1, max=366, help="Days until the token expires.")] = 30,
    sign_as: Annotated[str, SIGN_AS] = "",
    link: Annotated[bool, typer.Option("--link", help="Print a link that logs one browser in.")] = False,
    url: Annotated[str, typer.Option(help="With --link: the server's address.")] = SERVE_URL,
    read_only: Annotated[
        bool, typer.Option("--read-only", help="With --link: allow no commands, orders or what-ifs.")
    ] = False,
    revoke: Annotated[bool, typer.Option("--revoke", help="End every token, link and session of NAME.")] = False,
) -> None:
    """Create, list or revoke the tokens and login links of `quorum serve`.

    Given a NAME, the command prints a new bearer token. Only its hash is stored, so it cannot be shown again. Without a
    NAME, the command lists tokens, unused links and browser sessions.

    Every token can read, and --scope adds rights. `replay` allows what-ifs and analyses. `work` allows uploads, books
    and backtests in the workspace. `spend` allows calls to paid models. `propose` allows orders, which must pass the
    risk checks. `operate` allows pause, resume, kill, decline and the review of texts. `publish` allows sending market
    data and texts, `execute` the fills of your own executor, and `strategy` the target positions for books with
    `strategy.rule: external`. No token can approve a trade.

    --link prints a login link for a browser instead. The link works once, within 15 minutes, and the session lasts 7
    days. The session may call paid models only with `--scope spend`. If you give no NAME, its commands are sent in your
    name, and signed with your operator key if you have one.

    --revoke also closes the holder's open streams, within a second.

    \b
    Examples:
      quorum ops token watchdog --scope operate --days 90
      quorum ops token ann --link --read-only --url https://quorum.example.com
      quorum ops token watchdog --revoke
    """
    if revoke:
        refuse_options(ctx, "--revoke", "scope", "link", "read_only")
        ignore_options(ctx, "--revoke", "days", "sign_as", "url")
        _revoke(name)
    elif link:
        refuse_options(ctx, "--link", "days")
        if scope and (read_only or scope != ["spend"]):
            raise QuorumError("--link takes either --read-only or --scope spend, and no other scope")
        _link(name, url, sign_as, read_only=read_only, may_spend=bool(scope))
    elif name:
        refuse_options(ctx, "a token without --link", "read_only")
        ignore_options(ctx, "a token without --link", "url")
        _issue(name, scope or [], days, sign_as)
    else:
        ignore_options(ctx, "the list, which is printed without NAME", "scope", "days", "sign_as", "url", "read_only")
        _list()


def key(operator: Operator = "") -> None:
    """Print your name and public key, for a book's `operators`.

    A book that lists `operators` accepts only commands that one of them has signed. This command creates your key pair
    if you have none. The private key is in ~/.config/quorum/NAME.key, or in the file that QUORUM_OPERATOR_KEY names.

    List at least two operators in a book. If its only key is lost, nobody can pause, kill or change it.

    Example: quorum ops key --operator ann
    """
    from quorum.streams.ops.command_signing import public_key

    who = operator or getpass.getuser()
    line = f"  {who}: {public_key(who)}\n"
    sys.stderr.write("Put this line under `operators:` in the book's file, in place of `{}` if that is there:\n")
    sys.stdout.write(line)


def _issue(name: str, scope: list[str], days: int, sign_as: str) -> None:
    from quorum.api.security.credentials import SCOPES, CredentialFolder

    asked = {one_of(sorted(SCOPES), each, "scope") for each in scope}
    credentials = CredentialFolder()
    _check_names(name, sign_as)
    if any(each.name == name and each.kind == "token" for each in credentials.all()):
        raise QuorumError(f"the token {name} exists; choose another name, or run `quorum ops token {name} --revoke`")
    say(credentials.issue("token", name, SCOPES.intersection(asked), days * 86400, sign_as))


def _link(name: str, url: str, sign_as: str, *, read_only: bool, may_spend: bool) -> None:
    from quorum.api.security.access import origin_of
    from quorum.api.security.credentials import PERSONAL, READ_ONLY, USUAL, CredentialFolder

    holder = name or getpass.getuser()
    _check_names(holder, sign_as)
    signer = sign_as or ("" if name else holder)
    if read_only:
        scopes = READ_ONLY
    elif may_spend:
        scopes = PERSONAL
    else:
        scopes = USUAL
    say(CredentialFolder().link(origin_of(url), holder, scopes, signer))


def _list() -> None:
    from quorum.api.security.credentials import CredentialFolder

    lines = [
        f"{each.name:<16} {each.kind:<7}  until {datetime.fromtimestamp(each.expires_s, UTC):%Y-%m-%d %H:%M} UTC  "
        f"{','.join(sorted(each.scopes))}{f'  signs as {each.signs_as}' if each.signs_as else ''}\n"
        for each in CredentialFolder().all()
    ]
    sys.stdout.write("".join(lines) or "nobody has access; see `quorum ops token --help`\n")


def _revoke(name: str) -> None:
    from quorum.api.security.credentials import CredentialFolder

    if not name:
        raise QuorumError("--revoke needs a NAME; `quorum ops token` lists the names")
    if not CredentialFolder().revoke(name):
        raise QuorumError(f"no token, link or session is named {name!r}; see `quorum ops token`")
    say(f"{name} no longer has access")


def _check_names(name: str, sign_as: str) -> None:
    for each in (name, sign_as or name):
        if not re.fullmatch(r"\w[\w.@-]{0,39}", each, re.ASCII):
            raise QuorumError(f"{each!r} is not a valid name; use up to 40 letters, digits and . _ @ -")
