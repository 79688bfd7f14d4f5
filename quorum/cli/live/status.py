"""`quorum status`: shows the state, equity, positions and lag of every book."""

import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.log_search import live_logs
from quorum.cli.options import ignore_options
from quorum.cli.printing import print_json, say
from quorum.schemas.errors import KafkaError

if TYPE_CHECKING:
    from quorum.streams.event_log import EventLog
    from quorum.streams.ops.overview import Watcher


def status(
    ctx: typer.Context,
    once: Annotated[bool, typer.Option("--once", help="Print the table once and exit.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON document and exit.")] = False,
    every: Annotated[float, typer.Option(min=0.2, help="Seconds between updates.")] = 2.0,
    retired: Annotated[bool, typer.Option("--retired", help="Include retired books.")] = False,
) -> None:
    """Show state, equity, positions and alerts of all books.

    A book's state is running, market closed, no prices, stale prices, paused, killed or retired, or names a problem.
    `halted` means that a breaker has tripped, and `stopped` that the trading logic has failed. `no worker` means that
    no process runs the book, and `behind` that its inputs are processed late or not at all. `no venue` means that the
    executor, which places or simulates the orders, is missing or disconnected.

    A book's money is `paper` (simulated), `testnet` (a venue's demo account), `REAL MONEY`, or `possibly REAL MONEY`
    (your own executor). Equity is valued at the latest prices, and today's PnL counts from midnight UTC.

    The command shows the books of this machine, and those on Kafka: the cluster in QUORUM_KAFKA_BOOTSTRAP, or else a
    local broker and any on which you have started a book from here. It changes nothing, but warns of topic settings
    that can lose records. In a terminal the table updates until Ctrl-C, and in a pipe it is printed once.

    Example: quorum status --json
    """
    from rich.console import Group
    from rich.live import Live
    from rich.text import Text

    from quorum.cli.live.status_table import table_of
    from quorum.display.console import Console
    from quorum.streams.ops.overview import merged_overview
    from quorum.streams.ops.status import status_json

    if once or as_json:
        ignore_options(ctx, "a status that is printed once", "every")
    console = Console()
    with ExitStack() as stack:
        logs = live_logs()
        watchers = [each.watcher() for each in logs]
        missing = "".join(watcher.skip_missing_topics() for watcher in watchers)
        watchers = list(map(stack.enter_context, watchers))
        for watcher in watchers:
            watcher.watch_backlogs()

        @lru_cache(1)
        def hazards(_minute: float = 0) -> list[str]:
            return [*_namesakes(logs, watchers), *(line for each in logs for line in each.hazards())]

        if as_json:
            print_json(status_json(merged_overview(watchers), time.time_ns(), retired=retired) | {"hazards": hazards()})
        elif once or missing or not console.is_terminal:
            console.print(table_of(merged_overview(watchers), time.time_ns(), retired=retired))
            for line in hazards():
                say(f"warning: {line}")
        else:
            with suppress(KeyboardInterrupt), Live(console=console, auto_refresh=False, screen=True) as live:
                while True:
                    table = table_of(merged_overview(watchers), time.time_ns(), retired=retired)
                    warnings = (Text(f"warning: {line}", "red") for line in hazards(time.monotonic() // 60))
                    live.update(Group(table, *warnings), refresh=True)
                    for watcher in watchers:
                        watcher.follow(every / len(watchers))
    if missing:
        raise KafkaError(f"this status is incomplete: {missing}")


def _namesakes(logs: Sequence[EventLog], watchers: Sequence[Watcher]) -> list[str]:
    """Return a line for each name that several rows have, with their logs in the order of the rows."""
    addresses = defaultdict(list)
    for event_log, watcher in zip(logs, watchers, strict=True):
        for view in watcher.overview.sorted_views():
            addresses[view.book].append(event_log.address)
    return [f"{book} is the name of a book in {' and in '.join(x)}" for book, x in addresses.items() if len(x) > 1]
