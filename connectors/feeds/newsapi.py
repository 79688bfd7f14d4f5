"""Articles from NewsAPI (https://newsapi.org/docs/endpoints), polled page by page within the key's request quota.

An article's id is the hash of its address, so an article that another source has already published counts once.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import ClassVar, Literal
from urllib.parse import urlsplit

from msgspec import Raw, Struct

from quorum.connectors.external_data import try_decode
from quorum.connectors.feeds.http import Failure, HttpFeed
from quorum.connectors.feeds.protocol import RecentIds, Since, Sink
from quorum.connectors.feeds.settings import NewsApiFeed
from quorum.connectors.feeds.texts import (
    OVERLAP_NS,
    REMEMBERED_TEXTS,
    TextPublisher,
    any_of,
    iso,
    iso_ns,
    text_event,
)
from quorum.connectors.html_text import plain_text
from quorum.connectors.keys import key_for
from quorum.connectors.text_cleaning import address_id
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished

_PAGE_ARTICLES = 100
_MAX_QUERY_CHARS = 500
_SEARCHABLE_NS = 28 * 86_400 * NS_PER_S
"""How far back a search may reach. A developer key can search one month."""
_CUT = re.compile(r"\s*\[\+\d+ chars\]$")
"""Suffix of content that NewsAPI has truncated."""
_REMOVED = "[Removed]"
"""Title of an article that its publisher has withdrawn."""


class _Source(Struct, frozen=True):
    name: str | None = None


class _Article(Struct, frozen=True, rename="camel"):
    url: str
    title: str
    description: str | None = None
    content: str | None = None
    published_at: str = ""
    source: _Source = _Source()


class _Answer(Struct, frozen=True):
    status: Literal["ok"]
    articles: tuple[Raw, ...] = ()


class NewsApi(HttpFeed):
    """A feed of the articles at NewsAPI that contain the configured keywords."""

    SERVICE = "NewsAPI"
    FAILURES: ClassVar[Mapping[int | str, Failure]] = {
        **HttpFeed.FAILURES,
        **dict.fromkeys(("apiKeyDisabled", "apiKeyExhausted", "apiKeyInvalid", "apiKeyMissing"), "denied"),
        **dict.fromkeys(("rateLimited", 426), "limited"),
    }
    WAITS_S: ClassVar[Mapping[Failure, float]] = {**HttpFeed.WAITS_S, "limited": 900.0}
    """Seconds to wait after each kind of failure.

    The wait after a rate limit is long, because NewsAPI counts requests per day or per twelve hours.
    """

    def __init__(self, name: str, settings: NewsApiFeed) -> None:
        """Raises SecretError if the key is missing or not bound to `url`, and FeedError if there are too many words."""
        key = key_for(settings.url, settings.api_key_env)
        url = f"{settings.url.rstrip('/')}/v2/{settings.endpoint}"
        super().__init__(
            name,
            url,
            TextPublisher(NewsPublished, settings.keys),
            secret=key,
            headers={"X-Api-Key": key},
            if_denied=f"check the key in {settings.api_key_env}",
            poll_s=settings.poll_s,
        )
        self._settings = settings
        self._published = RecentIds(REMEMBERED_TEXTS)
        self._query = any_of(sorted({word for words in settings.keys.values() for word in words}))
        if len(self._query) > _MAX_QUERY_CHARS:
            found = f"its words make a query of {len(self._query):,} characters, but NewsAPI allows {_MAX_QUERY_CHARS}"
            raise FeedError(f"feed {name}: {found}; split it into two feeds")

    async def poll(self, sink: Sink, since: Since) -> None:
        found: dict[str, _Article] = {}
        try:
            await self._find(sink, since, found)
        finally:  # if a page fails, publish the articles of the pages before it
            oldest_first = reversed(found.items())
            for id_, article in sorted(oldest_first, key=lambda each: iso_ns(each[1].published_at) or 0):
                self._publish(sink, id_, article)
                self._published.add(id_)

    async def _find(self, sink: Sink, since: Since, found: dict[str, _Article]) -> None:
        """Request pages until one contains nothing new."""
        for page in range(1, self._settings.max_pages + 1):
            params = self._params(sink.now(), since) | {"page": str(page)}
            articles = (await self.json(sink, _Answer, params=params)).articles
            new = {
                id_: each for id_, each in self._read(articles, sink) if id_ not in self._published and id_ not in found
            }
            found |= new
            if len(articles) < _PAGE_ARTICLES or not new:
                return
        sink.skip("more pages than max_pages")

    def _params(self, now_ns: int, since: Since) -> dict[str, str]:
        settings = self._settings
        params = {"pageSize": str(_PAGE_ARTICLES), "sources": ",".join(settings.sources)}
        if settings.endpoint == "top-headlines":
            params |= {"country": settings.country, "category": settings.category}
        else:
            begin = now_ns - int(settings.backfill_s * NS_PER_S)
            newest_ns = [since[stream].occurred_at - OVERLAP_NS for stream in self.streams if stream in since]
            begin = max(min(begin, *newest_ns) if newest_ns else begin, now_ns - _SEARCHABLE_NS)
            params |= {"q": self._query, "sortBy": "publishedAt", "language": settings.language, "from": iso(begin)}
        return {name: value for name, value in params.items() if value}

    def _read(self, articles: Sequence[Raw], sink: Sink) -> Iterator[tuple[str, _Article]]:
        for raw in articles:
            article: _Article | None = try_decode(raw, _Article)
            if article is None or not article.url:
                sink.refuse("an article without address or title", self.redact(bytes(raw)))
            elif article.title == _REMOVED:
                sink.skip("removed by its publisher")
            else:
                yield address_id(article.url), article

    def _publish(self, sink: Sink, id_: str, article: _Article) -> None:
        event = text_event(
            NewsPublished,
            sink,
            iso_ns(article.published_at),
            id=id_,
            source=article.source.name or _host_of(article.url) or "NewsAPI",
            title=plain_text(article.title),
            text=plain_text(article.description or _CUT.sub("", article.content or "")),
            url=article.url,
        )
        self._publisher.publish(sink, event)


def _host_of(url: str) -> str | None:
    try:
        return urlsplit(url).hostname
    except ValueError:
        return None
