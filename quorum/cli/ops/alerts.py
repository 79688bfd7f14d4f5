"""`quorum ops alerts`: shows where a routes file sends alerts, tests its channels, and writes one for Telegram."""

import re
import secrets
import time
from getpass import getuser
from pathlib import Path
from typing import Annotated, get_args

import typer

from quorum.cli.options import ignore_options, refuse_options
from quorum.cli.printing import fail, print_table, say
from quorum.display.choices import one_of
from quorum.schemas.errors import FileAccess, QuorumError

PAIR_S = 300
PAIRED = """# See docs/live.md. The bot's token stays in the variable {variable}.
channels:
  phone:
    kind: telegram
    users: {{"{name}": {user}}}  # who may give commands
routes:
  - to: [phone]  # warnings, critical alerts and waiting trades
  - to: [phone]
    kinds: [fill, summary]
summary: {{at: "22:00", zone: UTC}}
"""


def alerts(
    ctx: typer.Context,
    path: Annotated[
        Path, typer.Argument(metavar="ROUTES.yaml", help="File that defines the channels, routes and quiet hours.")
    ],
    book: Annotated[str, typer.Option(help="Show the routes of this book.")] = "",
    test: Annotated[bool, typer.Option("--test", help="Send a test alert to each channel.")] = False,
    channel: Annotated[str, typer.Option(help="With --test: only this channel.")] = "",
    pair: Annotated[
        bool, typer.Option("--pair", help="Connect your Telegram bot to your phone, and write the alerts file for it.")
    ] = False,
) -> None:
    """Show where each kind of alert would go now, test the channels, or pair a phone.

    The command needs no Kafka, and it needs the channels' secrets only for --test and --pair. A test ignores quiet
    hours, and its exit code is 1 if a channel fails. A test of PagerDuty opens an incident, which you must resolve
    yourself. See docs/monitoring.md and docs/live.md.

    \b
    Examples:
      quorum ops alerts alerts.yaml
      quorum ops alerts alerts.yaml --test --channel team
    """
    if pair:
        refuse_options(ctx, "--pair", "test")
        ignore_options(ctx, "--pair", "book", "channel")
        _pair(path)
    elif test:
        ignore_options(ctx, "--test", "book")
        _send_test(path, channel)
    else:
        ignore_options(ctx, "showing routes without --test", "channel")
        _show_routes(path, book)


def _pair(path: Path) -> None:
    """Write a routes file for the user who sends the bot a code that only this terminal shows."""
    from quorum.connectors.alerts.routes import TELEGRAM_ENV
    from quorum.connectors.alerts.telegram_bot import TelegramBot
    from quorum.files.overwriting import check_new_file

    check_new_file(path, QuorumError)
    bot = TelegramBot(TELEGRAM_ENV)
    code = secrets.token_hex(5)
    until = time.monotonic() + PAIR_S
    say(f"Open https://t.me/{bot.username()}?start={code} and press Start, or send your bot: /start {code}")
    while not (users := [x.user for x in bot.receive() if x.text == f"/start {code}" and x.chat == x.user]):
        if time.monotonic() > until:
            raise QuorumError(f"the code has not arrived within {PAIR_S // 60} minutes; run the command again")
    name = re.sub(r"[^\w.-]", "-", getuser())
    with FileAccess(path, "written", QuorumError), path.open("x", encoding="utf-8") as file:
        file.write(PAIRED.format(variable=TELEGRAM_ENV, name=name, user=users[0]))
    say(f"Wrote {path} for Telegram user {users[0]}. Next: quorum paper BOOK.yaml --alerts {path}")
    bot.receive(0)  # or the book would get the code too
    bot.send(users[0], f"Paired as {name}. Once the book runs, try /status.")


def _show_routes(path: Path, book: str) -> None:
    from quorum.connectors.alerts.routes import load_routes
    from quorum.schemas.events.notices import NoticeKind, Severity
    from quorum.streams.workers.alerts.outbox import notice_of

    routes = load_routes(path)
    now = time.time_ns()
    rows = []
    for kind in get_args(NoticeKind):
        cells = []
        for notice in (notice_of("", kind, severity, "", at=now, book=book) for severity in get_args(Severity)):
            names = [f"{name}{' (held)' * routes.holds(notice, name, now)}" for name in routes.channels_for(notice)]
            cells.append(", ".join(names) or "nobody")
        rows.append((kind, *cells))
    print_table(("kind", *get_args(Severity)), rows)


def _send_test(path: Path, channel: str) -> None:
    from quorum.connectors.alerts.channels import open_channel
    from quorum.connectors.alerts.message import message_of
    from quorum.connectors.alerts.routes import load_routes
    from quorum.streams.workers.alerts.outbox import notice_of

    routes = load_routes(path)
    now = time.time_ns()
    failed = False
    notice = notice_of(f"test/{now}", "other", "warning", "This is a test of the channel. Nothing is wrong.", at=now)
    for name in [one_of(routes.channels, channel, "channel")] if channel else routes.channels:
        try:
            open_channel(routes.channels[name])(message_of(notice, now))
            say(f"{name}: accepted; check that it has arrived")
        except QuorumError as error:
            say(f"{name}: FAILED: {error}")
            failed = True
    if failed:
        fail()
