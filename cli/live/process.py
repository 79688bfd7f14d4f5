"""What every long-running command assembles: logs without secrets, health pages, and parts that suit any log."""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Self

from quorum.cli.printing import tell
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.market import BarClosed
from quorum.schemas.topics import TOPIC_OF
from quorum.streams import shutdown
from quorum.streams.eventlog import EventLog
from quorum.streams.journal.registry import Registry
from quorum.streams.monitoring import logs
from quorum.streams.monitoring.health import Health
from quorum.streams.monitoring.pages import LOCAL, serve
from quorum.streams.supervision import Part

if TYPE_CHECKING:
    from quorum.api.sources import Sources
    from quorum.connectors.feeds.settings import Kind
    from quorum.streams.alerts.courier import Dispatch

_SECRET = re.compile(r"QUORUM_ALERT_.*|.*_(KEY|TOKEN|SECRET|PASSWORD)")
"""Environment variables whose values are kept out of logs, also for books that start later."""


class Process:
    """A process that runs until a signal stops it. As a context manager, it closes what its parts have opened."""

    def __init__(self, event_log: EventLog, name: str, port: int, host: str, secrets: Iterable[str] = ()) -> None:
        """Set up the logs. `port` and `host` are those of the health pages."""
        self.event_log, self._name, self._address = event_log, name, (port, host)
        self._secrets = [value for variable, value in os.environ.items() if _SECRET.fullmatch(variable)]
        self.hide(secrets)
        self.health, self.registry, self.opened = Health(name), Registry(event_log), ExitStack()
        self.parts: dict[str, Callable[[], Part]] = {}
        """Factories of the parts to run besides the roles, by name."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.opened.close()

    def hide(self, secrets: Iterable[str]) -> None:
        """Keep further secrets out of the logs."""
        self._secrets += secrets
        logs.configure(self._name, secrets=self._secrets)

    @contextmanager
    def serving(self) -> Iterator[threading.Event]:
        """Serve health and metrics, and yield the event that a signal sets."""
        with shutdown.stop_on_signal() as stopping, serve(self.health, *self._address):
            yield stopping

    def dispatch_of(self, path: Path) -> Dispatch:
        """Return how alerts are delivered, and add the page of their links.

        Raises QuorumError if the file is invalid or a secret is missing.
        """
        from quorum.connectors.alerts.channels import open_channels
        from quorum.connectors.alerts.routes import load_routes
        from quorum.connectors.alerts.transports import url_in
        from quorum.streams.alerts.courier import Dispatch
        from quorum.streams.alerts.links import Links

        routes = load_routes(path)
        heartbeat = url_in(routes.heartbeat_env) if routes.heartbeat_env else ""
        dispatch = Dispatch(routes, open_channels(routes), heartbeat_url=heartbeat)
        if not routes.links:
            return dispatch
        links = Links(self.event_log, routes.links)
        self.parts["links"] = lambda: links
        return dispatch._replace(link=links.link)

    def add_warm_up(self, archive: str, books: Sequence[Book]) -> None:
        """Add the part that gives the books the newest bars of an archive."""
        from quorum.connectors.store.protocol import place_of
        from quorum.storage.archive.history import histories
        from quorum.streams.ops.warmup import WarmUp

        def read() -> Iterator[HistoryGiven]:
            for book in books:
                yield from histories(place_of(archive), book, time.time_ns(), getuser())

        self.parts["warm-up"] = lambda: WarmUp(self.event_log, read)

    def add_feeds(
        self,
        books: Sequence[Book],
        file: Path | None,
        url: str = "",
        *,
        past: EventLog | None = None,
        moved_from: EventLog | None = None,
    ) -> list[str]:
        """Add the feeds of a file and those that the books imply, and return the topics that they write.

        The test venue continues from the prices in `past`, or else in `moved_from`. Raises FeedError or
        UnreachableError if a feed cannot start.
        """
        from quorum.connectors.feeds.implied import lacking_depth
        from quorum.connectors.feeds.settings import load_feeds, open_feed, secrets_of
        from quorum.streams.processing.book_feeds import PART, BookFeeds, FeedPlan

        given = load_feeds(file) if file else {}
        self.hide(secret for settings in given.values() for secret in secrets_of(settings))
        played = self._play_market(books, given, [each for each in (past, moved_from) if each])
        plan, names = FeedPlan(given | played, url), {book.name for book in books}
        if unfed := plan.check(books, self.registry.books):
            tell(f"no feed has prices of {', '.join(unfed)}; name one with --feeds, or send them (docs/paper.md)")
        self.parts[PART] = lambda: BookFeeds(
            self.event_log, self.registry, names, plan, self.health, getuser(), moved_from
        )
        planned = plan.feeds(books)
        for book in books:
            for name in lacking_depth(book, planned):
                tell(f"{book.name} reads depth, but the feed {name} has none; see docs/order-books.md")
        feeds = (open_feed(*each) for each in planned.items())
        return [TOPIC_OF[kind] for feed in feeds for kind, _ in feed.streams]

    def _play_market(
        self, books: Sequence[Book], given: Mapping[str, Kind], past: Sequence[EventLog]
    ) -> dict[str, Kind]:
        """Start the test venue if a book has instruments there, and return its feeds."""
        from quorum.connectors.feeds.implied import TEST_VENUE, unfed

        ids = {id for book in books for id in unfed(book, given) if id.endswith(f"@{TEST_VENUE}")}
        if not ids:
            return {}
        from quorum.testkit.venue.show import playing_market

        instruments = list({each.id: each for book in books for each in book.instruments if each.id in ids}.values())
        bars = [bar for each in past for bar in each.newest_of([(BarClosed, id) for id in ids])]
        prices = {bar.key: bar.close for bar in reversed(bars) if isinstance(bar, BarClosed)}
        fastest = min(books, key=lambda book: book.features.bar_s)
        return self.opened.enter_context(playing_market(fastest, instruments, prices))

    def add_page(self, port: int | None, show: Callable[[Sources], None] = lambda _: None) -> Callable[[], None]:
        """Add the web UI and the API on this machine, and return a function that prints their link.

        Without a port, they take the usual one, or else a free one. Raises QuorumError if the address cannot be used.
        """
        from quorum.api.page import Page
        from quorum.api.server import listen
        from quorum.cli.options import SERVE_PORT
        from quorum.cli.serve import access_of, announce

        access = access_of(LOCAL, ())
        try:
            listener = listen(LOCAL, SERVE_PORT if port is None else port)
        except QuorumError:
            if port is not None:
                raise
            listener = listen(LOCAL, 0)
        self.opened.enter_context(listener)
        self.parts["page"] = lambda: Page(self.event_log, access, listener, show)
        return lambda: announce(access, LOCAL, listener.getsockname()[1])


def keys_of(books: Sequence[Book]) -> list[str]:
    """Return the API keys of the books' hosted models, to keep them out of logs.

    Raises BookError if a model has no key or no price, because the gateway could not call it.
    """
    from quorum.connectors.models import model_clients
    from quorum.connectors.models.budget import CappedBudget
    from quorum.connectors.models.keys import NO_KEY, address_of

    keys: set[str] = set()
    for book in books:
        model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        asked = [book.models[name] for name in book.asked]
        called = [model for model in asked if model.kind in ("openai", "anthropic")]
        keys.update(address_of(model).key for model in called)
    return sorted(keys - {NO_KEY})
