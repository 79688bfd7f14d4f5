"""`quorum serve`: the web UI and the API, for finished runs and live books."""

import getpass
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.log_search import KAFKA, answering, is_cluster, known_clusters, live_logs, log_of, named_log, open_log
from quorum.cli.options import SERVE_PORT, ignore_options, refuse_options
from quorum.cli.printing import say, tell
from quorum.runtime.garbage_collection import freeze, gc_paused
from quorum.runtime.job_records import Serving, send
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
PORT = typer.Option(
    min=0,
    max=65_535,
    help=f"Port to listen on; 0 takes a free one. Default: {SERVE_PORT}. If that is in use, a server without --url and"
    " --live takes a free one.",
)


def serve(
    ctx: typer.Context,
    runs: Annotated[
        list[str] | None,
        typer.Argument(metavar="[RUNS]...", help="Run folders, folders that contain runs, or lakes."),
    ] = None,
    book: Annotated[str, typer.Option(help="Show only this book of a lake, or this live book.")] = "",
    workspace: Annotated[Path | None, WORKSPACE] = None,
    live: Annotated[bool, typer.Option("--live", help="Follow Kafka (QUORUM_KAFKA_*), or fail.")] = False,
    history: Annotated[
        int, typer.Option(min=1, metavar="HOURS", help="Hours of the live books' history to load.")
    ] = 24,
    read_only: Annotated[bool, typer.Option("--read-only", help="Refuse commands, orders and what-ifs.")] = False,
    host: Annotated[str, typer.Option(help="Address to listen on.")] = "127.0.0.1",
    port: Annotated[int | None, PORT] = None,
    url: Annotated[
        list[str] | None, typer.Option(help="Address that browsers use, such as a TLS proxy's; repeatable.")
    ] = None,
) -> None:
    """Start, compare and explore runs in a browser, and serve the API.

    The command prints a link that logs one browser in. For another browser, run `quorum ops token --link`. For a
    program, create a token with `quorum ops token NAME`. The server describes its API at /docs.

    Without arguments, the current folder is the workspace, and the web UI shows the runs in its subfolders `runs` and
    `out`. Beside them, it shows every book of `quorum paper` and `quorum live` on this machine, also those that are
    down or start later, and the books on Kafka if `quorum status` finds a cluster.

    Example: quorum serve

    Example: quorum serve out/demo/run

    Example: quorum serve s3://bucket/lake --book btc

    Example: quorum serve --live --url https://quorum.example.com
    """
    with gc_paused():
        from quorum.api.security.access import access_of
        from quorum.api.served_books import ServedBooks
        from quorum.api.server import server_of
        from quorum.lake.reading.source import is_lake, open_sources

    workspace = workspace or (None if runs or live else Path())
    access = access_of(host, url or (), read_only=read_only)
    if any(map(is_lake, runs or ())):  # the default action would leave the copy of a session on the disk
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    folders = ctx.with_resource(open_sources(runs, book)) if runs else []
    if live:
        refuse_options(ctx, "--live", "log")
    elif not (workspace or named_log()):
        ignore_options(ctx, "a server without live books", "history")
    only = "" if runs else book  # with runs, it names the book of a lake
    event_log, embedded = (open_log(KAFKA), []) if live else _logs_to_follow(only, workspace)
    sources = ServedBooks(folders, event_log, history * 3_600, workspace, only, embedded)
    if port is None and (url or live):  # a proxy or a container expects it there
        port = SERVE_PORT
    with listen_at(host, port) as listener:
        announce(access, host, listener.getsockname()[1])
        if event_log:
            say(f"Pages open once the last {history} h have been read from Kafka.")
        with gc_paused():  # a browser can connect meanwhile
            from quorum.api.app import create_app

            server = server_of(create_app(sources, access, is_lazy=event_log is None), access)
            freeze()  # all this lasts as long as the server
        server.run([listener])


def _logs_to_follow(book: str, workspace: Path | None) -> tuple[EventLog | None, list[Path]]:
    """Return Kafka's log, if there is one, and the folders of embedded logs; none if the server is to find them."""
    if book or named_log():
        logs = [log_of(book)] if book else live_logs()
        return (logs[0], []) if is_cluster(logs[0].address) else (None, [Path(log.address) for log in logs])
    clusters = answering(known_clusters()) if workspace else []
    if len(clusters) > 1:
        tell(f"a server follows one cluster; for the books on {clusters[1]}, start another with --log {clusters[1]}")
    return open_log(clusters[0]) if clusters else None, []


def listen_at(host: str, port: int | None) -> socket.socket:
    """Return a listening socket. Without a port, it takes the usual one, or else a free one. Raises QuorumError."""
    from quorum.api.server import listen

    if port is None:
        with suppress(QuorumError):  # the page of a book may have it
            return listen(host, SERVE_PORT)
    return listen(host, port or 0)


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
    send(Serving(address))
