"""Polls all the sources that a book follows. Paper and live do so again and again, and `quorum ask` does it once.

All sources are asked at once, each for one page of its newest articles, and without a second try. Their texts are
published together in order of time, so a question does not depend on which source has answered first.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, as_completed
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched
from math import ceil
from threading import Lock
from typing import NamedTuple

from quorum.connectors.feeds.protocol import Since, Sink
from quorum.connectors.feeds.settings import FollowedSources, SourceFeed
from quorum.connectors.feeds.source import (
    Fetch,
    Filer,
    in_thread,
    keyed,
    open_source,
    publish,
    start_of_poll,
    streams_of,
    subject_of,
)
from quorum.connectors.sources.edgar import Company, Edgar, company_in
from quorum.connectors.sources.news import SOURCES, Gdelt, NewsSource, open_news
from quorum.connectors.sources.service import FetchedEvents, hurried
from quorum.runtime.background import in_background
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.texts import PATIENCE_S, poll_patience_s
from quorum.schemas.errors import FeedError, SecretError
from quorum.schemas.events.texts import NewsPublished

GDELT_REQUESTS = 3
"""GDELT takes a request every 5.5 s, so a watchlist shares this many."""
MAX_GDELT_SUBJECTS = 20
FAILURES_BEFORE_ALERT = 2


class Polled(NamedTuple):
    """The result of one poll of all sources."""

    found: dict[SourceFeed, list[Event]]
    """The events have the times at which their sources made them known."""
    failures: dict[str, str]
    """By source, why some of its events may be missing."""

    @property
    def events(self) -> list[Event]:
        """All events, in the order in which a backtest reads them."""
        events = (each for of_feed in self.found.values() for each in of_feed)
        return sorted(events, key=lambda each: (each.observed_at, each.key, each.id))


@dataclass
class _Request:
    """What is asked of a source in each poll, for one feed or, at GDELT, for several."""

    feeds: Sequence[SourceFeed]
    fetch: Fetch
    pending: Future[FetchedEvents[Event]] | None = None
    sent_at: int = 0
    polled_at: int = 0
    """When the last one that was answered was sent."""
    paused_until: int = 0
    failure: str = ""

    @property
    def source(self) -> str:
        return self.feeds[0].source


class _Directory:
    """The SEC's list of companies, which is downloaded once for all of them."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._listed: Future[dict[str, Company]] | None = None

    def company(self, ticker: str) -> Company:
        with self._lock:
            if self._listed is None or (self._listed.done() and self._listed.exception()):
                self._listed = in_background(hurried(PATIENCE_S)(Edgar().companies))
            listed = self._listed
        return company_in(listed.result(), ticker)


class SourcePoller:
    """Asks some sources for what they have published since the last poll."""

    def __init__(self, feeds: Sequence[SourceFeed], figures_since: Mapping[str, int] | None = None) -> None:
        """Sends no request. `figures_since` has, by instrument, the time in ns until which its statements are known."""
        self.unusable: dict[str, FeedError | SecretError] = {}
        """By source, why it cannot be asked about some instruments."""
        self._figures_since = figures_since or {}
        self._directory = _Directory()
        self._patience_s = poll_patience_s(len({each.instrument for each in feeds}))
        self._requests: list[_Request] = []
        for group in _grouped(feeds):
            try:
                self._requests.append(_Request(group, self._open(group)))
            except (FeedError, SecretError) as error:
                self.unusable.setdefault(group[0].source, error)

    def _open(self, feeds: Sequence[SourceFeed]) -> Fetch:
        first = feeds[0]
        if first.source == "gdelt":
            return partial(_newest, Gdelt(*map(subject_of, feeds)))
        if first.source in SOURCES:
            return partial(_newest, open_news(first.source, subject_of(first)))
        if first.source == "edgar":
            figures_since = self._figures_since.get(first.instrument, 0)
            return Filer(first.instrument, self._directory.company, figures_since).fetch
        return open_source(first)

    def poll(
        self, now: int, on_progress: Callable[[int, int], None] = lambda *_: None, *, is_last: bool = False
    ) -> Polled:
        """Ask all sources, and return what has come in time. The next poll gets what comes later.

        The last poll waits for all statements, since a company's first download takes a dozen requests. `on_progress`
        gets the number of requests that have ended, and that of all.
        """
        for request in self._requests:
            if request.pending is None and now >= request.paused_until:
                self._send(request, now)

        pending = [each.pending for each in self._requests if each.pending]
        with suppress(TimeoutError):
            for done, _ in enumerate(as_completed(pending, self._patience_s), start=1):
                on_progress(done, len(pending))

        polled = Polled({}, {source: str(error) for source, error in self.unusable.items()})
        for request in self._requests:
            polled.found.update(self._collect(request, waits=is_last and request.source == "edgar"))
            if request.failure:
                polled.failures.setdefault(request.source, request.failure)
        return polled

    def _send(self, request: _Request, now: int) -> None:
        since = start_of_poll(request.feeds[0], request.polled_at, now)
        request.pending = in_background(partial(hurried(self._patience_s)(request.fetch), since, now))
        request.sent_at = now

    def _collect(self, request: _Request, *, waits: bool) -> dict[SourceFeed, list[Event]]:
        """Return the events of a request if it has been answered, and otherwise note why it has not."""
        if request.pending is None:
            return {}
        try:
            events = request.pending.result(timeout=None if waits else 0).events
        except TimeoutError:
            request.failure = f"{request.source} has not answered in {self._patience_s:.0f} s"
            return {}
        except FeedError as error:
            request.pending = None
            request.failure = str(error)
            request.paused_until = request.sent_at + int(error.retry_after_s * NS_PER_S)
            return {}

        request.pending = None
        request.failure = ""
        request.polled_at = request.sent_at
        return {feed: keyed(feed, _about(feed, events)) for feed in request.feeds}


def _grouped(feeds: Sequence[SourceFeed]) -> Iterator[Sequence[SourceFeed]]:
    """Yield the feeds of each request."""
    searched = [each for each in feeds if each.source == "gdelt" and subject_of(each).names]
    size = min(ceil(len(searched) / GDELT_REQUESTS), MAX_GDELT_SUBJECTS)
    yield from batched(searched, max(size, 1), strict=False)
    yield from ((each,) for each in feeds if each not in searched)


def _newest(source: NewsSource, since_ns: int, until_ns: int) -> FetchedEvents[Event]:
    return FetchedEvents(source.latest(since_ns, until_ns))


def _about(feed: SourceFeed, events: Sequence[Event]) -> Sequence[Event]:
    """Return the events of a response that concern one feed. GDELT searches whole articles, for several names."""
    if feed.source != "gdelt":
        return events
    return subject_of(feed).named_in(each for each in events if isinstance(each, NewsPublished))


class Followed:
    """The feed of a book's `follow`. If a source fails, the others go on, and an alert names it."""

    def __init__(self, _name: str, settings: FollowedSources) -> None:
        """Sends no request. Raises SecretError if a key is missing, or FeedError if a source cannot be searched."""
        self._feeds = settings.sources
        self._poller = SourcePoller(settings.sources)
        for error in self._poller.unusable.values():
            raise error
        self.streams = [*dict.fromkeys(stream for each in settings.sources for stream in streams_of(each))]
        self._failures = dict.fromkeys((each.source for each in settings.sources), 0)
        """By source, the number of polls in a row in which it has failed."""

    async def run(self, sink: Sink, since: Since) -> None:
        """Poll until canceled. `since` is ignored, because its newest event may have come from another source."""
        while True:
            await self.poll(sink)
            await asyncio.sleep(min(each.poll_s for each in self._feeds))

    async def poll(self, sink: Sink) -> None:
        """Publish what has appeared since the last poll."""
        polled = await in_thread(partial(self._poller.poll, sink.now()))
        publish(polled.events, sink)
        sink.heartbeat()

        for source, earlier in self._failures.items():
            failure = polled.failures.get(source, "")
            self._failures[source] = earlier + 1 if failure else 0
            if failure:
                sink.refuse(failure)
            if self._failures[source] == FAILURES_BEFORE_ALERT:
                self._alert(sink, source, failure_alert(source, failure))
            elif not failure and earlier >= FAILURES_BEFORE_ALERT:
                self._alert(sink, source, Alert("source_recovered", source=source))

    def _alert(self, sink: Sink, source: str, alert: Alert) -> None:
        for feed in (each for each in self._feeds if each.source == source):
            sink.alert(feed.instrument, alert)


def failure_alert(source: str, failure: str) -> Alert:
    """Return the alert that says what questions may lack because a source has failed."""
    what = {"edgar": "filings and statements", "earnings": "the next earnings", "sector": "the sector"}
    return Alert("source_failing", source=source, texts=what.get(source, "news"), error=failure)
