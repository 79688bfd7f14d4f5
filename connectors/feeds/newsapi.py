"""Articles from NewsAPI (https://newsapi.org/docs/endpoints), polled page by page within the key's request quota.

An article's id is the hash of its address, so an article that another source has already published counts once.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

import aiohttp
from msgspec import Raw, Struct
from msgspec.json import Decoder

from quorum.connectors.archive.tidy import address_id
from quorum.connectors.feeds.http import REFUSED_S, Service, read_body, try_decode
from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.feeds.settings import NewsApiFeed
from quorum.connectors.feeds.texts import OVERLAP_NS, RecentIds, TextPublisher, any_of, iso, iso_ns, news, plain_text
from quorum.connectors.keys import key_for
from quorum.connectors.retries import retry_delay_s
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
_LIMITED_S = 900.0
"""Pause after hitting the rate limit, in seconds. Requests are counted per day or per twelve hours, so an early retry
only uses them up.
"""
_BROKEN_S = 30.0
_REFUSED = {"apiKeyDisabled", "apiKeyExhausted", "apiKeyInvalid", "apiKeyMissing"}
_OK, _UNAUTHORISED, _FORBIDDEN, _PLAN, _LIMITED, _BROKEN = 200, 401, 403, 426, 429, 500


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
    status: str
    articles: tuple[Raw, ...] = ()
    code: str = ""
    message: str = ""


_answer, _article = Decoder(_Answer).decode, Decoder(_Article).decode


class NewsApi:
    """Publishes the articles that match the feed's keys."""

    def __init__(self, name: str, settings: NewsApiFeed) -> None:
        """Raises SecretError if the key is missing or not bound to `url`, and FeedError if there are too many words."""
        key = key_for(settings.url, settings.api_key_env)
        self.name = name
        self._settings = settings
        self._url = f"{settings.url.rstrip('/')}/v2/{settings.endpoint}"
        self._service = Service(name, self._url, key)
        self._headers = {"X-Api-Key": key}
        self._publisher = TextPublisher(NewsPublished, settings.keys)
        self._query = any_of(sorted({word for words in settings.keys.values() for word in words}))
        if len(self._query) > _MAX_QUERY_CHARS:
            found = f"its words make a query of {len(self._query):,} characters, but NewsAPI allows {_MAX_QUERY_CHARS}"
            raise FeedError(f"feed {name}: {found}; split it into two feeds")
        self._published = RecentIds()

    @property
    def streams(self) -> Sequence[Stream]:
        """Articles under each key."""
        return self._publisher.streams

    async def run(self, sink: Sink, since: Since) -> None:
        """Poll forever. Each poll publishes the new articles, oldest first."""
        async with self._service.session(self._headers) as session:
            while True:
                await self._poll(session, sink, since)
                await asyncio.sleep(self._settings.poll_s)

    async def _poll(self, session: aiohttp.ClientSession, sink: Sink, since: Since) -> None:
        found: dict[str, _Article] = {}
        try:
            await self._find(session, sink, since, found)
        finally:  # if a page fails, publish the articles of the pages before it
            oldest_first = reversed(found.items())
            for id_, article in sorted(oldest_first, key=lambda each: iso_ns(each[1].published_at) or 0):
                self._publish(sink, id_, article)
                self._published.add(id_)
        sink.heartbeat()

    async def _find(self, session: aiohttp.ClientSession, sink: Sink, since: Since, found: dict[str, _Article]) -> None:
        """Request pages until one contains nothing new."""
        for page in range(1, self._settings.max_pages + 1):
            articles = await self._page(session, sink, self._params(sink.now(), since) | {"page": str(page)})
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

    async def _page(self, session: aiohttp.ClientSession, sink: Sink, params: dict[str, str]) -> Sequence[Raw]:
        async with session.get(self._url, params=params, allow_redirects=False) as response:
            data = await read_body(response)
            answer: _Answer | None = try_decode(_answer, data) if data is not None else None
            if response.status == _OK and answer is not None and answer.status == "ok":
                return answer.articles
            raise self._failed(response, answer, sink)

    def _failed(self, response: aiohttp.ClientResponse, answer: _Answer | None, sink: Sink) -> FeedError:
        code = answer.code if answer else ""
        reason = f"NewsAPI returned HTTP {response.status} {f'{code}: {answer.message}' if answer else ''}".strip()
        delay_s = retry_delay_s(response.headers, sink.now(), or_reset=True)
        if code in _REFUSED or response.status in (_UNAUTHORISED, _FORBIDDEN):
            hint = f"; check the key in {self._settings.api_key_env}"
            return self._service.error(reason + hint, max(delay_s, REFUSED_S))
        if code == "rateLimited" or response.status in (_LIMITED, _PLAN):
            return self._service.error(reason, delay_s or _LIMITED_S)
        if response.status == _OK:
            return self._service.error("NewsAPI returned an unexpected response", _BROKEN_S)
        return self._service.error(reason, delay_s or (_BROKEN_S if response.status >= _BROKEN else REFUSED_S))

    def _read(self, articles: Sequence[Raw], sink: Sink) -> Iterator[tuple[str, _Article]]:
        for raw in articles:
            article: _Article | None = try_decode(_article, bytes(raw))
            if article is None or not article.url:
                sink.refuse(
                    "an article without address or title", self._service.redact(bytes(raw).decode("utf-8", "replace"))
                )
            elif article.title == _REMOVED:
                sink.skip("removed by its publisher")
            else:
                yield address_id(article.url), article

    def _publish(self, sink: Sink, id_: str, article: _Article) -> None:
        event = news(
            sink,
            id=id_,
            source=article.source.name or urlsplit(article.url).hostname or "NewsAPI",
            published_at=iso_ns(article.published_at),
            title=plain_text(article.title),
            text=plain_text(article.description or _CUT.sub("", article.content or "")),
            url=article.url,
        )
        self._publisher.publish(sink, event)
