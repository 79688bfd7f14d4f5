"""`quorum serve`: the web UI and the API, for finished runs and live books."""

from __future__ import annotations

import getpass
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live_connection import kafka_log
from quorum.cli.options import SERVE_PORT
from quorum.cli.printing import say, tell
from quorum.connectors.files.user_folders import books_folder
from quorum.runtime.garbage_collection import freeze, gc_paused
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.api.security.access import ServerAccess
    from quorum.streams.event_log import EventLog

WORKSPACE = typer.Option(
    exists=True,
    file_okay=False,
    help="Folder for the data, books and backtests that you create in the browser. Without RUNS and --live,"
    " the default is the current folder.",
)


def serve(
    ctx: typer.Context,
    runs: Annotated[
        list[str] | None,
        typer.Argument(metavar="[RUNS]...", help="Run folders, folders that contain runs, or lakes."),
    ] = None,
    book: Annotated[str, typer.Option(help="Name of the book to show, if a lake or this machine has several.")] = "",
    workspace: Annotated[Path | None, WORKSPACE] = None,
    live: Annotated[bool, typer.Option("--live", help="Follow the books on Kafka (QUORUM_KAFKA_*).")] = False,
    history: Annotated[
        int, typer.Option(min=1, metavar="HOURS", help="Hours of the live books' history to load.")
    ] = 24,
    read_only: Annotated[bool, typer.Option("--read-only", help="Refuse commands, orders and what-ifs.")] = False,
    host: Annotated[str, typer.Option(help="Address to listen on.")] = "127.0.0.1",
    port: Annotated[int, typer.Option(min=0, max=65_535, help="Port to listen on; 0 takes a free one.")] = SERVE_PORT,
    url: Annotated[
        list[str] | None, typer.Option(help="Address that browsers use, such as a TLS proxy's; repeatable.")
    ] = None,
) -> None:
    """Start, compare and explore runs in a browser, and serve the API.

    The command prints a link that logs one browser in. For another browser, run `quorum ops token --link`. For a
    program, create a token with `quorum ops token NAME`. The server describes its API at /docs.

    Without arguments, the current folder is the workspace, and the web UI shows the runs in its subfolders `runs` and
    `out`. Beside them, it shows the book that `quorum paper` or `quorum live` is running on this machine.

    Example: quorum serve

    Example: quorum serve out/demo/run

    Example: quorum serve s3://bucket/lake --book btc

    Example: quorum serve --live --url https://quorum.example.com
    """
    with gc_paused():
        from quorum.api.security.access import access_of
        from quorum.api.served_books import ServedBooks
        from quorum.api.server import listen, server_of
        from quorum.streams.workers.lake.source import is_lake, open_sources

    workspace = workspace or (None if runs or live else Path())
    access = access_of(host, url or (), read_only=read_only)
    if any(map(is_lake, runs or ())):  # the default action would leave the copy of a session on the disk
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    folders = ctx.with_resource(open_sources(runs, book)) if runs else []
    event_log = kafka_log() if live else None
    if not (live or runs):
        event_log = _local_book(book)
    sources = ServedBooks(folders, event_log, history * 3_600, workspace)
    with listen(host, port) as listener:
        announce(access, host, listener.getsockname()[1])
        if live:
            say(f"Pages open once the last {history} h have been read from Kafka.")
        sys.stdout.flush()
        with gc_paused():  # a browser can connect meanwhile
            from quorum.api.app import create_app

            server = server_of(create_app(sources, access, is_lazy=event_log is None), access)
            freeze()  # all this lasts as long as the server
        server.run([listener])


def _local_book(name: str) -> EventLog | None:
    """Return the embedded log of the book `name`, or else of the only book that is running on this machine.

    Raises QuorumError if there is no book of that name.
    """
    if not (name or any(books_folder().glob("*/"))):
        return None  # without importing the live system
    from quorum.streams.transports.embedded.log import EmbeddedLog

    logs = EmbeddedLog.all()
    chosen = [each for each in logs if (each.book == name if name else not each.store.is_down)]
    if name and not chosen:
        raise QuorumError(f"this machine has no live book {name!r}; `quorum status` lists them")
    if len(chosen) > 1:
        tell(f"several books are running ({', '.join(each.book for each in chosen)}); to show one, add --book NAME")
    return chosen[0] if len(chosen) == 1 else None


def announce(access: ServerAccess, host: str, port: int) -> None:
    """Print the server's login link or, if the output is not a terminal and may be logged, how to get one."""
    from quorum.api.security.access import LOOPBACK, in_url
    from quorum.api.security.credentials import USUAL

    address = access.origins[0] if access.origins else f"http://{in_url(host)}:{port}"
    if in_url(host) not in LOOPBACK:
        tell(f"traffic to {host} is not encrypted; let only a TLS proxy or a VPN reach it")
    user = getpass.getuser()
    if sys.stdout.isatty():
        link = access.credentials.link(address, user, access.scopes & USUAL, signs_as=user)
        sys.stdout.write(f"Open {link}\nThe link works once. Ctrl-C stops the server. For another link, run: ")
    else:  # whoever reads the log could use the link
        sys.stdout.write(f"Serving {address}\nTo log in, run: ")
    say(f"quorum ops token --link --url {address}")
    sys.stdout.flush()
