"""Runs the feeds that books need, in one process: those of a file, and those that their instruments imply.

A book that lacks bars first gets the venue's history, and its feed continues where that ends. When a book changes, so
do its feeds. If the new ones cannot be used, the old ones go on, because open positions need their prices.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from logging import INFO, WARNING, getLogger
from queue import SimpleQueue

from quorum.connectors.feeds.from_instruments import implied_feeds, unfed
from quorum.connectors.feeds.protocol import ALL_BOOKS, Newest, Stream
from quorum.connectors.feeds.settings import ExchangeFeed, Kind
from quorum.schemas.base import derived_event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, FeedError, LogError, SecretError, UnreachableError
from quorum.schemas.events.control import BookChangeRequested, clock_id
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.notices import Severity
from quorum.schemas.events.operations import AlertRaised, JournalProcessed
from quorum.schemas.fields import MAX_NOTE_CHARS
from quorum.schemas.topics import JOURNAL, PROGRESS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.feed_history import check_feeds, history_ends, venue_histories
from quorum.streams.ops.warmup import WarmUpSender
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.restart_loop import Threads, Turns, WorkerService, supervise
from quorum.streams.supervisor.shutdown import END_S
from quorum.streams.workers.feeds.feed_kinds import open_feed
from quorum.streams.workers.feeds.feed_runner import FeedAlert, FeedRunner, newest_events
from quorum.streams.workers.feeds.split_evidence import SplitEvidence
from quorum.streams.workers.sequencer.registry import Registry

PART = "feeds"
POLL_S = 0.1
log = getLogger("quorum.feed")


class FeedPlan:
    """Chooses the feeds for a set of books: those configured explicitly, and those that the instruments imply."""

    def __init__(
        self, given: Mapping[str, Kind], url: str = "", priced_like: Mapping[str, AccountSettings] | None = None
    ) -> None:
        """`given` are the feeds of a file. `url` replaces the addresses of the venues.

        A book without accounts gets its prices as if it had those in `priced_like`.
        """
        self._given = given
        self._url = url
        self._priced_like = dict(priced_like or {})

    def feeds(self, books: Sequence[Book]) -> dict[str, Kind]:
        """Return the feeds' settings by name. If books share an instrument, its feed uses their shortest bar length."""
        feeds = dict(self._given)
        for book in sorted(books, key=lambda book: book.features.bar_s):
            feeds = implied_feeds(book, feeds, self._url, book.accounts or self._priced_like)
        return feeds

    def check(self, books: Sequence[Book], running: Collection[Book]) -> list[str]:
        """Return the instruments that get no prices. Raises FeedError for a mistake, but not for an outage.

        No venue is asked for a book that is `running`: it must continue through an outage or a delisting.
        """
        feeds = self.feeds(books)
        for name, settings in feeds.items():
            open_feed(name, settings)
        for book in (book for book in books if book not in running):
            check_feeds(book, feeds)
        return [instrument for book in books for instrument in unfed(book, feeds)]


def alerts_of(book: Book, alerts: Sequence[FeedAlert], now: int) -> Iterator[AlertRaised]:
    """Yield one event per severity for the alerts about a book's instruments: a dead socket silences many at once.

    A hold of prices gets an event of its own, whose key and kind tell `quorum status` which instrument it concerns.
    """
    ids = {each.id for each in book.instruments}
    own = [each for each in alerts if each.key in ids]
    for general in (each for each in alerts if each.key == ALL_BOOKS):
        fields = {"severity": general.severity, "text": general.text[:MAX_NOTE_CHARS]}
        yield derived_event(AlertRaised, book.name, general.text, now, book=book.name, at=now, **fields)
    for severity in dict.fromkeys(each.severity for each in own):
        if texts := [each.text for each in own if each.severity == severity and not each.is_about_hold]:
            text = "; ".join(dict.fromkeys(texts))[:MAX_NOTE_CHARS]
            yield derived_event(
                AlertRaised, book.name, f"{PART}/{severity}", now, book=book.name, at=now, severity=severity, text=text
            )
    for hold in (each for each in own if each.is_about_hold):
        fields = {"key": hold.key, "kind": "stale-data", "severity": hold.severity, "text": hold.text[:MAX_NOTE_CHARS]}
        yield derived_event(
            AlertRaised, book.name, f"{hold.key}/{hold.severity}", now, book=book.name, at=now, **fields
        )


def _bar_streams(book: Book, feeds: Iterable[Kind]) -> list[Stream]:
    """Return the streams of bars that these feeds take from exchanges for a book."""
    exchanges = (each for each in feeds if isinstance(each, ExchangeFeed) and "bars" in each.publish)
    keys = {key for each in exchanges for key in each.key_by_symbol.values()}
    return [(BarClosed, each.id) for each in book.instruments if each.id in keys]


class BookFeeds(WorkerService):
    """Runs the feeds that the named books need, and starts and stops feeds as those books' settings change."""

    def __init__(
        self,
        event_log: EventLog,
        registry: Registry,
        names: Collection[str],
        plan: FeedPlan,
        health: Health,
        operator: str,
    ) -> None:
        self._log = event_log
        self._registry = registry
        self._names = names
        self._plan = plan
        self._health = health
        self._operator = operator
        self._alerts = SimpleQueue[FeedAlert]()
        self._splits = SplitEvidence(event_log)
        self._outages: dict[str, UnreachableError] = {}
        """Why books wait for their history, by name."""

    def turns(self) -> Turns:
        """Start and end the feeds' threads as the books change."""
        known: list[Book] = []
        running: dict[str, Kind] = {}
        ends: dict[Stream, Newest] = {}
        retry_at = 0.0
        with Threads(END_S) as threads:
            while True:
                yield POLL_S
                books = [book for book in self._registry.books if book.name in self._names]
                self._publish(books, [self._alerts.get() for _ in range(self._alerts.qsize())])
                self._splits.refresh(books)
                is_due = bool(self._outages) and time.monotonic() >= retry_at
                if (books == known and not is_due) or not all(map(self._is_read, books)):
                    continue
                try:
                    feeds = self._plan.feeds(books) if books else {}
                except FeedError as error:
                    log.error("feeds cannot start", extra={"error": str(error)})  # noqa: TRY400 - one sentence
                    yield self._health.restarting(PART, str(error))
                    continue
                for book in (book for book in books if books != known or book.name in self._outages):
                    yield from self._warm_up(book, feeds, ends)
                self._outages = {book.name: self._outages[book.name] for book in books if book.name in self._outages}
                retry_at = time.monotonic() + self._pause_s()
                held = set(self._held(books, feeds))
                feeds = {name: x for name in feeds if (x := running.get(name) if name in held else feeds[name])}
                threads.stop(*(name for name, settings in running.items() if feeds.get(name) != settings))
                for name in feeds.keys() - threads.running.keys():
                    make = partial(self._host, name, feeds[name], dict(ends))
                    threads.start(name, partial(supervise, self._log.why_failed, self._health, f"feed {name}", make))
                known = books
                running = feeds

    def _pause_s(self) -> float:
        """Report this part's health, and return the seconds until a missing history is requested again."""
        if error := max(self._outages.values(), key=lambda each: each.retry_after_s, default=None):
            return self._health.waiting(PART, str(error), asked_s=error.retry_after_s)
        self._health.running(PART)
        return 0.0

    def _held(self, books: Sequence[Book], feeds: Mapping[str, Kind]) -> Iterator[str]:
        """Yield the feeds that wait for a history. One that works and has run before may price open positions."""
        for book in (book for book in books if book.name in self._outages):
            yield self._outages[book.name].feed
            for name, feed in feeds.items():
                priced = (stream for each in books for stream in _bar_streams(each, [feed]))
                if _bar_streams(book, [feed]) and not self._fed(list(priced)):
                    yield name

    def _fed(self, streams: Sequence[Stream]) -> set[Stream]:
        """Return the streams that have had an event."""
        return set(newest_events(self._log, streams)[0])

    def _alert(self, book: Book, severity: Severity, text: str) -> None:
        log.log(INFO if severity == "info" else WARNING, text, extra={"book": book.name})
        self._publish([book], [FeedAlert(each.id, severity, text) for each in book.instruments])

    def _publish(self, books: Sequence[Book], alerts: Sequence[FeedAlert]) -> None:
        """Publish the feeds' alerts. Prices must go on even if this process may not write to that topic."""
        if alerts:
            try:
                self._log.publisher().publish(
                    [each for book in books for each in alerts_of(book, alerts, time.time_ns())]
                )
            except LogError as error:
                log.error("a feed's alert was not published", extra={"error": str(error)})  # noqa: TRY400

    def _is_read(self, book: Book) -> bool:
        """Return whether the sequencer reads a book's market data, which its first clock entry shows."""
        newest = (entry for block in self._log.newest(JOURNAL, book.name) for entry in reversed(block))
        for entry in newest:
            if isinstance(entry, BookChangeRequested):
                break
            if entry.id == clock_id(book.name, entry.observed_at):  # one that only ends a moment comes too early
                return True
        return False

    def _warm_up(self, book: Book, feeds: Mapping[str, Kind], ends: dict[Stream, Newest]) -> Turns:
        """Send the book its history if it lacks bars, and note in `ends` where that ends. Or else note the outage."""
        streams = _bar_streams(book, feeds.values())
        outage = self._outages.pop(book.name, None)
        progress = next(filter(None, self._log.newest(PROGRESS, book.name)), [None])[-1]
        lacks_bars = outage or (isinstance(progress, JournalProcessed) and progress.bars_needed)
        if not lacks_bars and self._fed(streams).issuperset(streams):
            return
        ids = {each.id for each in book.instruments}
        exchanges = {name: each for name, each in feeds.items() if isinstance(each, ExchangeFeed)}
        own = {name: each for name, each in exchanges.items() if ids.intersection(each.key_by_symbol.values())}
        try:
            histories = venue_histories(book, own, time.time_ns(), self._operator)
        except UnreachableError as error:
            self._outages[book.name] = error
            if type(error) is not type(outage):  # the first failure, or an outage that has become a denial
                self._alert(book, "warning", f"the book waits for its history, and keeps trying: {error}")
            return
        except (BookError, FeedError, SecretError) as error:  # asking again would not help, and the feeds must start
            self._alert(book, "warning", f"the book warms up on live bars: {error}")
            return
        if outage:
            self._alert(book, "info", f"the feed {outage.feed} works again, and the book has its history")
        yield from WarmUpSender(self._log, lambda: histories).turns()
        ends |= history_ends(histories)

    def _host(self, name: str, settings: Kind, ends: Mapping[Stream, Newest]) -> FeedRunner:
        feed = open_feed(name, settings)
        host = FeedRunner(
            self._log,
            name,
            feed,
            self._health,
            stale_s=settings.stale_s,
            on_alert=self._alerts.put,
            check_split=self._splits.finding,
        )
        host.resume(ends)
        return host
