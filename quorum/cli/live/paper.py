"""`quorum paper`: trades a book on live prices with simulated fills, whatever accounts it names."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.live.continuing import continuing_command
from quorum.cli.live.embedded import EmbeddedOptions, run_embedded
from quorum.cli.live.options import Alerts, History, Lake, MetricsPort, Port, VenueUrl
from quorum.cli.options import Overrides, Yes
from quorum.cli.printing import say

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book


def paper(
    ctx: typer.Context,
    file: Annotated[Path, typer.Argument(help="Book to start or continue.", metavar="BOOK.yaml")],
    overrides: Overrides = None,
    feeds: Annotated[
        Path | None, typer.Option(help="File that defines additional feeds, such as news.", metavar="FEEDS.yaml")
    ] = None,
    warm_up: History = "",
    alerts: Alerts = None,
    lake: Lake = "",
    yes: Yes = False,
    port: Port = None,
    metrics_port: MetricsPort = 0,
    url: VenueUrl = "",
) -> None:
    """Trade one book on live prices with simulated money, with its feeds and web UI.

    No order reaches a venue, and no account's key is read. A book that has `accounts` runs as NAME-paper, with a log
    of its own, so it can run beside the real one. `quorum live` trades a book as it is written.

    The command needs no Kafka. It finds the price feed from each instrument's id, such as BTC/USDT@binance, and warms
    up the indicators on the venue's recent history.

    The book runs until Ctrl-C, and the same command continues it later, also after a crash. If you have edited the
    book, you see the changes and confirm them first. The log is in ~/.local/state/quorum/paper/NAME, or in
    QUORUM_PAPER_DIR if that is set. From another terminal, you can use `quorum status`, `quorum control`, `quorum
    books` and `quorum why`. See docs/live.md.

    Example: quorum paper btc.yaml

    Example: quorum paper btc.yaml --feeds feeds.yaml --alerts alerts.yaml
    """
    from quorum.cli.live.book_files import load_live_book
    from quorum.connectors.keys import VENUE_PREFIX
    from quorum.runtime.environment import erase_variables

    erase_variables(VENUE_PREFIX)
    written = load_live_book(file, overrides, is_simulated=True)
    book = _simulated(written)
    if book.name != written.name:
        say(f"{written.name} runs as {book.name}, with simulated money")
    options = EmbeddedOptions(feeds, warm_up, alerts, lake, yes, port, metrics_port, url)
    run_embedded(book, options, continuing_command(ctx), priced_like=written.accounts)


def _simulated(book: Book) -> Book:
    """Return a book without its accounts. It keeps its name only if no other book could have that log.

    Raises BookError if the other name is too long, or is that of a book with accounts.
    """
    import msgspec

    from quorum.cli.real_money import PAPER_SUFFIX
    from quorum.schemas.book.parse import parse_book, with_values
    from quorum.schemas.errors import BookError
    from quorum.streams.hosting.book_conflicts import is_taken_by_live_book

    if not (book.accounts or is_taken_by_live_book(book.name)):
        return book
    name = book.name + PAPER_SUFFIX
    if is_taken_by_live_book(name):
        raise BookError(f"{name} is a book of `quorum live`; give the simulated one another name with --set name=NAME")
    return parse_book(with_values(msgspec.to_builtins(book), {"name": name, "accounts": {}}), book)
