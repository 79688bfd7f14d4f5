"""Runs the feeds that books need, in one process: those of a file, and those that their instruments imply.

A book that lacks bars first gets the venue's history, and its feed continues where that ends. When a book changes, so
do its feeds. If the new ones cannot be used, the old ones go on, because open positions need their prices.
"""

import time
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping, Sequence
from functools import partial
from logging import INFO, WARNING, getLogger
from queue import SimpleQueue
from typing import Any

from quorum.connectors.feeds.from_instruments import implied_feeds, unfed
from quorum.connectors.feeds.protocol import ALL_BOOKS, Newest, Stream
from quorum.connectors.feeds.settings import ExchangeFeed, Kind
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import derived_event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, FeedError, LogError, SecretError, UnreachableError
from quorum.schemas.events.control import BookChangeRequested, clock_id
from quorum.schemas.events.market import BarClosed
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

SERVICE_NAME = "feeds"
POLL_S = 0.1
log = getLogger("quorum.feed")


class FeedPlan:
    """Chooses the feeds for a set of books: those configured explicitly, and those that the instruments imply."""

    def __init__(
        self,
        configured_feeds: Mapping[str, Kind],
        url: str = "",
        priced_like: Mapping[str, AccountSettings] | None = None,
    ) -> None:
        """`configured_feeds` are those of the user's feeds file, by name. `url` replaces the venues' addresses.

        A book without accounts gets its prices as if it had those in `priced_like`.
        """
        self._configured_feeds = configured_feeds
        self._url = url
        self._priced_like = dict(priced_like or {})

    def feeds(self, books: Sequence[Book]) -> dict[str, Kind]:
        """Return the feeds' settings by name. If books share an instrument, its feed uses their shortest bar length."""
        feeds = dict(self._configured_feeds)
        for book in sorted(books, key=lambda book: book.features.bar_s):
            feeds = implied_feeds(book, feeds, self._url, book.accounts or self._priced_like)
        return feeds

    def check(self, books: Sequence[Book], running_books: Collection[Book]) -> list[str]:
        """Check the feeds that these books need, and return the instruments that no feed gives prices.

        Raises FeedError for a mistake in the settings, but not for a venue's outage. The instruments of `running_books`
        are not looked up at their venues, because those books must continue through an outage or a delisting.
        """
        feeds = self.feeds(books)
        for name, settings in feeds.items():
            open_feed(name, settings)  # checks the settings, and does not connect
        for book in books:
            if book not in running_books:
                check_feeds(book, feeds)
        return [instrument for book in books for instrument in unfed(book, feeds)]


def alerts_of(book: Book, alerts: Sequence[FeedAlert], now: int) -> Iterator[AlertRaised]:
    """Yield the events that report to a book those of the feeds' alerts which concern it."""

    def event(id_suffix: str, fields: dict[str, Any]) -> AlertRaised:
        return derived_event(AlertRaised, book.name, id_suffix, now, book=book.name, at=now, **fields)

    instrument_ids = {instrument.id for instrument in book.instruments}
    alerts_by_code: dict[str, list[FeedAlert]] = {}
    for feed_alert in alerts:
        key, alert = feed_alert
        if key == ALL_BOOKS:
            yield event(f"{alert.code}/{alert.facts}", alert.fields())
        elif key in instrument_ids and feed_alert.is_about_hold:
            # Its key and kind tell `quorum status` which instrument's prices are held back, or flow again.
            yield event(f"{key}/{alert.severity}", alert.fields() | {"key": key})
        elif key in instrument_ids:
            alerts_by_code.setdefault(alert.code, []).append(feed_alert)

    # A dead socket silences many instruments at once, so their alerts are joined into one event for each code.
    for code, similar in alerts_by_code.items():
        yield event(f"{SERVICE_NAME}/{code}", _joined(similar))


def _joined(alerts: Sequence[FeedAlert]) -> dict[str, Any]:
    """Return the fields of one event for alerts with one code: all sentences, the first's facts, and all their keys."""
    first = alerts[0].alert
    keys = ", ".join(dict.fromkeys(key for key, _ in alerts))
    text = "; ".join(dict.fromkeys(alert.text for _, alert in alerts))
    return first.fields() | {"facts": first.facts | {"keys": keys[:MAX_NOTE_CHARS]}, "text": text[:MAX_NOTE_CHARS]}


def _bar_streams(book: Book, feeds: Iterable[Kind]) -> list[Stream]:
    """Return the streams of bars that these feeds take from exchanges for a book."""
    bar_feeds = (feed for feed in feeds if isinstance(feed, ExchangeFeed) and "bars" in feed.publish)
    fed_ids = {instrument_id for feed in bar_feeds for instrument_id in feed.key_by_symbol.values()}
    return [(BarClosed, instrument.id) for instrument in book.instruments if instrument.id in fed_ids]


def _exchange_feeds_of(book: Book, feeds: Mapping[str, Kind]) -> dict[str, ExchangeFeed]:
    """Return, by name, the feeds from exchanges that carry any of a book's instruments."""
    instrument_ids = {instrument.id for instrument in book.instruments}
    return {
        name: feed
        for name, feed in feeds.items()
        if isinstance(feed, ExchangeFeed) and instrument_ids.intersection(feed.key_by_symbol.values())
    }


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
        """Serve the books of `registry` that are in `names`.

        The past bars that warm a book up are published with `operator` as their sender.
        """
        self._log = event_log
        self._registry = registry
        self._book_names = names
        self._plan = plan
        self._health = health
        self._operator = operator
        self._alerts = SimpleQueue[FeedAlert]()
        self._split_checks = SplitEvidence(event_log)
        """Checks for the feeds whether a jump in a price is a stock split."""
        self._history_error_by_book: dict[str, UnreachableError] = {}
        """For each book that still waits for its past bars, why they could not be fetched."""

    def turns(self) -> Turns:
        """Start and end the feeds' threads as the books change, and retry the histories that could not be fetched."""
        served_books: list[Book] = []
        running_feeds: dict[str, Kind] = {}
        history_end_by_stream: dict[Stream, Newest] = {}
        retry_at_s = 0.0
        with Threads(END_S) as threads:
            while True:
                yield POLL_S
                books = [book for book in self._registry.books if book.name in self._book_names]
                self._publish_alerts(books, [self._alerts.get() for _ in range(self._alerts.qsize())])
                self._split_checks.refresh(books)

                have_books_changed = books != served_books
                is_retry_due = bool(self._history_error_by_book) and time.monotonic() >= retry_at_s
                if not (have_books_changed or is_retry_due):
                    continue
                if not all(map(self._is_sequenced, books)):  # history sent now would not reach the book
                    continue

                try:
                    feeds = self._plan.feeds(books) if books else {}
                except FeedError as error:  # the old feeds go on, because open positions need their prices
                    log.error("feeds cannot start", extra={"error": str(error)})  # noqa: TRY400 - one sentence
                    yield self._health.restarting(SERVICE_NAME, str(error))
                    continue

                # History comes first, so that each feed can continue where it ends.
                for book in books:
                    if have_books_changed or book.name in self._history_error_by_book:
                        history_end_by_stream |= yield from self._warm_up(book, feeds)

                # A book that is no longer served waits for no history.
                self._history_error_by_book = {
                    book.name: self._history_error_by_book[book.name]
                    for book in books
                    if book.name in self._history_error_by_book
                }
                retry_at_s = time.monotonic() + self._report_health_and_get_retry_pause_s()

                feeds = self._feeds_to_run(books, feeds, running_feeds)
                self._replace_feeds(threads, running_feeds, feeds, history_end_by_stream)
                served_books = books
                running_feeds = feeds

    def _replace_feeds(
        self,
        threads: Threads,
        running_feeds: Mapping[str, Kind],
        feeds: Mapping[str, Kind],
        history_end_by_stream: Mapping[Stream, Newest],
    ) -> None:
        """Stop the running feeds that `feeds` drops or changes, and start a thread for every feed that has none."""
        threads.stop(*(name for name, settings in running_feeds.items() if feeds.get(name) != settings))
        for name in feeds.keys() - threads.running.keys():
            make = partial(self._make_runner, name, feeds[name], dict(history_end_by_stream))
            threads.start(name, partial(supervise, self._log.why_failed, self._health, f"feed {name}", make))

    def _report_health_and_get_retry_pause_s(self) -> float:
        """Report whether a book waits for its history, and return the seconds until that is requested again."""
        if longest_outage := max(
            self._history_error_by_book.values(), key=lambda outage: outage.retry_after_s, default=None
        ):
            return self._health.waiting(SERVICE_NAME, str(longest_outage), retry_after_s=longest_outage.retry_after_s)
        self._health.running(SERVICE_NAME)
        return 0.0

    def _feeds_to_run(
        self, books: Sequence[Book], planned_feeds: Mapping[str, Kind], running_feeds: Mapping[str, Kind]
    ) -> dict[str, Kind]:
        """Return the planned feeds, except that one which awaits a history is neither started nor changed."""
        awaiting_history = set(self._feeds_awaiting_history(books, planned_feeds))
        feeds = {}
        for name, settings in planned_feeds.items():
            if name not in awaiting_history:
                feeds[name] = settings
            elif name in running_feeds:
                feeds[name] = running_feeds[name]
        return feeds

    def _feeds_awaiting_history(self, books: Sequence[Book], feeds: Mapping[str, Kind]) -> Iterator[str]:
        """Yield the names of the feeds that must not start until a book has received its history."""
        for book in books:
            if book.name not in self._history_error_by_book:
                continue
            yield self._history_error_by_book[book.name].feed

            # The book's other feeds of bars wait too, unless they have run before: those may price open positions.
            for name, feed in feeds.items():
                if _bar_streams(book, [feed]):
                    streams = [stream for any_book in books for stream in _bar_streams(any_book, [feed])]
                    if not self._streams_with_events(streams):
                        yield name

    def _streams_with_events(self, streams: Sequence[Stream]) -> set[Stream]:
        """Return the streams that have had an event."""
        newest_by_stream, _ = newest_events(self._log, streams)
        return set(newest_by_stream)

    def _alert(self, book: Book, alert: Alert) -> None:
        """Log a message about a book's feeds, and publish it as an alert of that book."""
        log.log(INFO if alert.severity == "info" else WARNING, alert.text, extra={"book": book.name})
        self._publish_alerts([book], [FeedAlert(instrument.id, alert) for instrument in book.instruments])

    def _publish_alerts(self, books: Sequence[Book], alerts: Sequence[FeedAlert]) -> None:
        """Publish the feeds' alerts. Prices must go on even if this process may not write to that topic."""
        if alerts:
            try:
                publisher = self._log.publisher()
                publisher.publish([event for book in books for event in alerts_of(book, alerts, time.time_ns())])
            except LogError as error:
                log.error("a feed's alert was not published", extra={"error": str(error)})  # noqa: TRY400

    def _is_sequenced(self, book: Book) -> bool:
        """Return whether the sequencer reads a book's market data: a clock event has followed its latest settings."""
        newest_first = (record for block in self._log.newest(JOURNAL, book.name) for record in reversed(block))
        for record in newest_first:
            if isinstance(record, BookChangeRequested):
                break

            # Only a periodic clock event counts, whose id is just its time. One that merely ends a moment can follow
            # the settings before the sequencer reads the book's instruments.
            if record.id == clock_id(book.name, record.observed_at):
                return True
        return False

    def _is_desk_warming_up(self, book: Book) -> bool:
        """Return whether a book's newest progress report says that it needs more bars before it can trade."""
        newest_block = next(filter(None, self._log.newest(PROGRESS, book.name)), None)
        progress = newest_block[-1] if newest_block else None
        return isinstance(progress, JournalProcessed) and bool(progress.bars_needed)

    def _warm_up(self, book: Book, feeds: Mapping[str, Kind]) -> Generator[float, None, Mapping[Stream, Newest]]:
        """Send a book the venues' history if it lacks bars, and return where the history of each stream ends.

        While it sends, this yields the seconds to pause. If a venue is unreachable, the error is kept, so that the
        book is tried again.
        """
        streams = _bar_streams(book, feeds.values())
        outage = self._history_error_by_book.pop(book.name, None)
        is_desk_warming_up = self._is_desk_warming_up(book)
        lacks_bars = outage is not None or is_desk_warming_up

        # A stream without any bar, as of a new instrument, needs history even if the desk has not asked for it yet.
        if not lacks_bars and self._streams_with_events(streams).issuperset(streams):
            return {}

        book_feeds = _exchange_feeds_of(book, feeds)
        try:
            histories = venue_histories(book, book_feeds, time.time_ns(), self._operator)
        except UnreachableError as error:
            self._history_error_by_book[book.name] = error
            if type(error) is not type(outage):  # the first failure, or an outage that has become a refusal of access
                self._alert(book, Alert("history_awaited", error=str(error)))
            return {}
        except (BookError, FeedError, SecretError) as error:  # asking again would not help, and the feeds must start
            self._alert(book, Alert("history_unavailable", error=str(error)))
            return {}

        if outage:
            self._alert(book, Alert("history_received", feed=outage.feed))
        yield from WarmUpSender(self._log, lambda: histories).turns()
        return history_ends(histories)

    def _make_runner(self, name: str, settings: Kind, history_end_by_stream: Mapping[Stream, Newest]) -> FeedRunner:
        """Build the runner of a feed. Streams without events in the log start where their history ends."""
        feed = open_feed(name, settings)
        runner = FeedRunner(
            self._log,
            name,
            feed,
            self._health,
            stale_s=settings.stale_s,
            on_alert=self._alerts.put,
            check_split=self._split_checks.request_check,
        )
        runner.resume(history_end_by_stream)
        return runner
