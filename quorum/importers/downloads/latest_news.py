"""Downloads the latest news about a watchlist while a person waits.

All sources are asked at once, each for one page of its newest articles, and without a second try. Yahoo is always
among them, so a source that is slow or refuses leaves no question without news.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, as_completed
from contextlib import suppress
from functools import partial
from math import ceil
from pathlib import Path
from typing import NamedTuple

from quorum.connectors.sources.news import Gdelt, NewsSubject, open_news
from quorum.connectors.sources.service import hurried
from quorum.importers.downloads.progress import Span
from quorum.importers.downloads.published import store_news
from quorum.importers.downloads.watchlist import BACKUP, nameless
from quorum.runtime.background import in_background
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished

PATIENCE_S = 25.0
"""How long all sources together are waited for. GDELT's responses have been measured at 13 to 22 s."""
PACE_S = 1.2
"""A long watchlist gets this much for each symbol instead, because Yahoo and Finnhub take a request a second."""
GDELT_REQUESTS = 3
"""GDELT takes a request every 5.5 s, so a longer watchlist shares this many."""


class Watched(NamedTuple):
    """A stock or coin, and its sources of news."""

    subject: NewsSubject
    sources: Sequence[str]


class _Request(NamedTuple):
    source: str
    instruments: Sequence[str]
    articles: Future[list[NewsPublished]]


class LatestNews:
    """The requests for some instruments' news. They are under way from the start, while the caller does other work."""

    def __init__(self, watched: Mapping[str, Watched], span: Span) -> None:
        """`watched` is by instrument, and `span` is in ns."""
        self._watched = watched
        self._span = span
        self._patience_s = max(PATIENCE_S, PACE_S * len(watched))
        self._until = time.monotonic() + self._patience_s
        self._requests = [
            _Request(source, names, in_background(partial(self._fetch, source, names)))
            for source, names in self._planned()
        ]

    def _planned(self) -> Iterator[tuple[str, list[str]]]:
        """Yield the source and the instruments of each request."""
        watched = self._watched.items()
        at_gdelt = [name for name, each in watched if "gdelt" in each.sources and each.subject.names]
        size = max(1, ceil(len(at_gdelt) / GDELT_REQUESTS))
        for start in range(0, len(at_gdelt), size):
            yield "gdelt", at_gdelt[start : start + size]

        for name, each in watched:
            for source in dict.fromkeys([*each.sources, BACKUP]):
                if source != "gdelt":
                    yield source, [name]

    def _fetch(self, source: str, instruments: Sequence[str]) -> list[NewsPublished]:
        subjects = [self._watched[name].subject for name in instruments]
        with hurried(self._patience_s):
            service = Gdelt(*subjects) if source == "gdelt" else open_news(source, subjects[0])
            return service.latest(*self._span)

    def store(self, archive: Path, on_progress: Callable[[int, int], None]) -> list[str]:
        """Wait for the responses, and add their articles to an archive. Return a sentence for each failed source.

        `on_progress` gets the number of requests that have ended, and that of all.
        """
        futures = [each.articles for each in self._requests]
        with suppress(TimeoutError):
            for done, _ in enumerate(as_completed(futures, self._until - time.monotonic()), start=1):
                on_progress(done, len(futures))

        failures: dict[str, str] = {}
        for request in self._requests:
            try:
                self._store(request, archive)
            except TimeoutError:
                failures.setdefault(request.source, f"{request.source} has not answered in {self._patience_s:.0f} s")
            except FeedError as error:
                failures.setdefault(request.source, str(error))

        searched = (each.subject for each in self._watched.values() if "gdelt" in each.sources)
        return [*failures.values(), *(nameless(each) for each in searched if not each.names)]

    def _store(self, request: _Request, archive: Path) -> None:
        articles = request.articles.result(timeout=0)
        for name in request.instruments:
            subject = self._watched[name].subject
            own = subject.named_in(articles) if request.source == "gdelt" else articles
            store_news(request.source, subject, archive, name, self._span, own)
