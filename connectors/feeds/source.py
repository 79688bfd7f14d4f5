"""Polls a source of history for what it has published lately, so that a live book reads what its backtest has read."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import cached_property, partial

from msgspec.structs import replace

from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.feeds.settings import SourceFeed
from quorum.connectors.sources.edgar import Company, Edgar
from quorum.connectors.sources.news import NewsSubject, open_news
from quorum.connectors.sources.service import FetchedEvents
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_S, Event, base_of
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.press_names import press_names

OVERLAP_NS = 3 * NS_PER_HOUR
"""Services list articles late, so each poll begins this long before the last one."""
STATEMENTS_NS = 731 * NS_PER_DAY
"""How far back figures are published: a question shows the last annual one, and the one before it."""
STATEMENTS_EVERY_NS = NS_PER_HOUR
"""Interval in ns between polls of financial statements. It is long because each poll downloads megabytes."""


class PolledSource:
    """A feed that polls for news about one instrument, or for its filings and financial statements.

    Each event counts as observed at the time of the poll that found it.
    """

    def __init__(self, name: str, settings: SourceFeed) -> None:
        """Sends no request. Raises SecretError if a key is missing, or FeedError if the source cannot be searched."""
        self._name = name
        self._settings = settings
        self._key = base_of(settings.instrument)
        self.streams: list[Stream] = [(NewsPublished, self._key)]
        self._fetch: Callable[[int, int], FetchedEvents[Event]]
        if settings.source == "edgar":
            self._fetch = _Filer(settings.instrument).fetch
            self.streams.append((SeriesPublished, settings.instrument))
        else:
            names = press_names(self._key, settings.name, settings.aliases)
            self._fetch = open_news(settings.source, NewsSubject(self._key, names, settings.is_coin)).fetch
        self._polled_at = 0

    async def run(self, sink: Sink, since: Since) -> None:
        """Poll until canceled. `since` is ignored, because its newest event may have come from another source."""
        while True:
            await self.poll(sink)
            await asyncio.sleep(self._settings.poll_s)

    async def poll(self, sink: Sink) -> None:
        """Publish what has appeared since the last poll. Raises FeedError; the next poll then makes up for it."""
        now = sink.now()
        reach_ns = int((self._settings.backfill_s + self._settings.poll_s) * NS_PER_S)
        found = await _in_background(partial(self._fetch, max(now - reach_ns, self._polled_at - OVERLAP_NS), now))
        for event in found.events:
            keyed = event if event.key else replace(event, key=self._key, id=f"{event.id}/{self._key}")
            sink.put(replace(keyed, occurred_at=min(event.occurred_at, now), observed_at=sink.now()))
        for reason in found.left_out:
            sink.skip(reason)
        if found.capped:
            sink.refuse(f"{self._name}: the source has returned only a part of the day's news")
        sink.heartbeat()
        self._polled_at = now


class _Filer:
    """A company at EDGAR."""

    def __init__(self, instrument: str) -> None:
        self._edgar = Edgar()
        self._instrument = instrument
        self._read_at = 0

    @cached_property
    def _company(self) -> Company:
        return self._edgar.company(base_of(self._instrument))

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[Event]:
        """Return a span's filings, and all recent figures if they are due."""
        filings = self._edgar.filings(self._company, since_ns, until_ns)
        if until_ns - self._read_at < STATEMENTS_EVERY_NS:
            return filings
        figures = self._edgar.statements(self._company, self._instrument, until_ns - STATEMENTS_NS, until_ns)
        self._read_at = until_ns
        return FetchedEvents([*figures.events, *filings.events], left_out=figures.left_out)


async def _in_background(fetch: Callable[[], FetchedEvents[Event]]) -> FetchedEvents[Event]:
    """Fetch in a thread that no shutdown waits for, unlike `asyncio.to_thread`: a rate limit can last minutes."""
    result = Future[FetchedEvents[Event]]()
    result.set_running_or_notify_cancel()

    def work() -> None:
        try:
            result.set_result(fetch())
        except Exception as error:  # noqa: BLE001 - raised again in the feed
            result.set_exception(error)

    threading.Thread(target=work, name="source", daemon=True).start()
    return await asyncio.wrap_future(result)
