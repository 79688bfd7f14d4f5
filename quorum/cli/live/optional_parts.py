"""Adds to a live process what `streams` cannot know: the test venue, the web UI, and remarks on the terminal."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quorum.cli.printing import tell
from quorum.cli.serve import announce, listen_at
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.streams.hosting.process import Process
from quorum.streams.supervisor.monitoring.pages import LOCAL
from quorum.user_code.trust import is_own_budget

if TYPE_CHECKING:
    from quorum.api.served_books import ServedBooks


def add_feeds(
    process: Process,
    books: Sequence[Book],
    file: Path | None,
    url: str = "",
    priced_like: Mapping[str, AccountSettings] | None = None,
    *,
    yes: bool,
    is_deployed: bool = False,
) -> None:
    """Add the feeds of a file and those that the books imply; see `FeedPlan`. Raises FeedError if one cannot start.

    A file that `is_deployed` configures a worker of a cluster, so its caps are the operator's without being trusted.
    """
    from quorum.cli.live.spending import agreed_feeds
    from quorum.connectors.feeds.from_instruments import TEST_VENUE, unfed
    from quorum.connectors.feeds.settings import load_feeds, secrets_of
    from quorum.streams.workers.feeds.book_feeds import FeedPlan

    given = load_feeds(file) if file else {}
    process.hide(secret for settings in given.values() for secret in secrets_of(settings))
    is_running = bool({book.name for book in books} & {book.name for book in process.registry.books})
    is_own = is_deployed or (file is not None and is_own_budget(file))
    given = agreed_feeds(given, yes=yes, is_required=not is_running, is_own=is_own)
    if ids := {id for book in books for id in unfed(book, given) if id.endswith(f"@{TEST_VENUE}")}:
        from quorum.testkit.venue.show import continued_market

        given |= process.opened.enter_context(continued_market(books, ids, process.log_found_at_start))
    plan = FeedPlan(given, url, priced_like)
    if lacking := plan.check(books, process.registry.books):
        tell(
            f"no feed has prices of {', '.join(lacking)}; name an exchange in the id, as in BTC/USD@kraken, or a feed"
            " with --feeds, or send the prices yourself (docs/live.md)"
        )
    process.add_feeds(books, plan)


def add_page(
    process: Process, port: int | None, show: Callable[[ServedBooks], None] = lambda _: None
) -> Callable[[], None]:
    """Add the web UI and the API on this machine, and return a function that prints their link.

    Without a port, they take the usual one, or else a free one. Raises QuorumError if the address cannot be used.
    """
    from quorum.api.embedded_server import EmbeddedServer
    from quorum.api.security.access import access_of

    access = access_of(LOCAL, ())
    listener = process.opened.enter_context(listen_at(LOCAL, port))
    process.services["page"] = lambda: EmbeddedServer(process.event_log, access, listener, show)
    return lambda: announce(access, LOCAL, listener.getsockname()[1])
