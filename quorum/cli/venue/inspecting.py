"""`quorum venue check`: reads an account, and changes nothing."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.live_connection import log_of
from quorum.cli.options import Overrides, refuse_options
from quorum.cli.printing import fail, say
from quorum.cli.venue.options import CannotWithdraw, Url, VenueName, chosen
from quorum.schemas.errors import BookError


def check(
    ctx: typer.Context,
    which: Annotated[
        str,
        typer.Argument(
            help="A book with `accounts`; with --reconcile, also a running book's name.", metavar="BOOK.yaml"
        ),
    ],
    reconcile: Annotated[bool, typer.Option("--reconcile", help="Compare a running book with its account.")] = False,
    venue: VenueName = "",
    url: Url = "",
    cannot_withdraw: CannotWithdraw = False,
    overrides: Overrides = None,
) -> None:
    """Check that an account is ready for a book, without placing any order.

    The command checks the API key and its permissions, the clock, lot and tick sizes, multipliers, fees, balances and
    open orders. It needs no Kafka. The exit code is 1 if a check is `failed` (the venue would reject orders) or
    `unsafe` (Quorum would refuse to trade).

    With --reconcile, the command instead compares a running book's log with the account. It says what to do about each
    difference, and the exit code is 1 if there is any. The book can keep trading meanwhile. An order in flight may look
    like a difference, so run the command again to be sure.

    API keys are read from environment variables that are named after the exchange, such as QUORUM_VENUE_BINANCE_KEY and
    QUORUM_VENUE_BINANCE_SECRET.

    Example: quorum venue check real.yaml

    Example: quorum venue check --reconcile real.yaml
    """
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.storage.book.files import inspect_book
    from quorum.streams.executor.account_checks import check_account

    if reconcile:
        refuse_options(ctx, "--reconcile", "cannot_withdraw")
        _reconcile(ctx, which, venue, url, overrides)
        return
    book = inspect_book(Path(which), overrides)
    name, verdicts = chosen(book, venue), set()
    with closing(open_venue(book, name, credentials_of(book.accounts[name]), url)) as opened:
        for subject, verdict, text in check_account(book, name, opened, cannot_withdraw=cannot_withdraw):
            say(f"{verdict:8}{subject}: {text}")
            verdicts.add(verdict)
    if verdicts & {"failed", "unsafe"}:
        fail()


def _reconcile(ctx: typer.Context, which: str, venue: str, url: str, overrides: Overrides) -> None:
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.storage.book.files import inspect_book
    from quorum.streams.executor.account_checks import disagreement, reconciliation
    from quorum.streams.journal.registry import loaded_registry

    from_file = inspect_book(Path(which), overrides) if "." in which else None
    if from_file is None:
        refuse_options(ctx, "a running book's name", "overrides")
    else:
        chosen(from_file, venue)
    event_log = log_of(from_file.name if from_file else which)
    registry = loaded_registry(event_log)
    book = from_file or registry.book(which)
    name = chosen(book, venue)
    if reason := disagreement(book, name, registry):
        raise BookError(reason)
    account = book.accounts[name]
    with closing(open_venue(book, name, credentials_of(account), url)) as opened:
        remarks, agrees = reconciliation(book, name, opened, event_log)
    say(*remarks)
    is_applied = account.other_holdings == registry.book(book.name).accounts[name].other_holdings
    if not is_applied:
        say(
            f"not applied: {which} and the running book differ in `other_holdings`\n"
            f"  what to do: run `quorum books apply {which}` and restart the executor; do not resume before that"
        )
    if not (agrees and is_applied):
        fail()
    say(f"{book.name} and {name} agree; if a difference halted it: `quorum control resume {book.name}`")
