"""Entries of an RSS or Atom feed, polled with ETag and Last-Modified and parsed by feedparser.

A feed that declares its own entities is rejected unparsed, because entity bombs and attempts to read local files depend
on them. An entry keeps its own id, or gets the hash of its address if the feed uses the address as id.
"""

import asyncio
from calendar import timegm
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, ClassVar
from urllib.parse import urlsplit

from quorum.connectors.feed_xml import check_xml, parse
from quorum.connectors.feeds.http import HttpFeed, read_body
from quorum.connectors.feeds.protocol import RecentIds, Since, Sink
from quorum.connectors.feeds.settings import RssFeed
from quorum.connectors.feeds.texts import REMEMBERED_TEXTS, TextPublisher, text_event
from quorum.connectors.html_text import plain_text
from quorum.connectors.keys import key_for
from quorum.connectors.text_cleaning import address_id, content_id, text_hash
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.texts import NewsPublished

_MAX_BYTES = 4_000_000
_MAX_LOOSE_BYTES = 250_000
"""Maximum size of a feed that is not well-formed. Crafted input can keep feedparser's lenient parser busy for long."""
_MAX_ENTRIES = 1_000
_CONDITIONS = {"ETag": "If-None-Match", "Last-Modified": "If-Modified-Since"}
"""Headers of a response, and those in which the next request repeats them."""
_ACCEPT = "application/atom+xml, application/rss+xml, application/xml;q=0.9, */*;q=0.5"


class Rss(HttpFeed):
    """A feed of the entries at one RSS or Atom address.

    Each is published under the subjects, such as `BTC`, that it matches.
    """

    ADVICE: ClassVar[Mapping[int, str]] = {404: "check `url`", 410: "the feed was removed for good"}

    def __init__(self, name: str, settings: RssFeed) -> None:
        """Raises FeedError if the url is malformed, and SecretError if the secret is missing or not bound to it."""
        secret = key_for(settings.url, settings.authorization_env) if settings.authorization_env else ""
        headers = {"Accept": _ACCEPT} | ({"Authorization": secret} if secret else {})
        advice = "check the variable named by authorization_env" if secret else "set authorization_env"
        publisher = TextPublisher(NewsPublished, settings.keys)
        super().__init__(
            name, settings.url, publisher, secret=secret, headers=headers, if_denied=advice, poll_s=settings.poll_s
        )
        parts = urlsplit(settings.url)
        self._host = parts.hostname or ""
        self._place = f"{parts.hostname}{parts.path}"
        self._settings = settings
        self._published = RecentIds(REMEMBERED_TEXTS)
        self._conditions: dict[str, str] = {}

    async def poll(self, sink: Sink, since: Since) -> None:
        async with self.request(sink, headers=self._conditions, allow_redirects=True, max_redirects=5) as response:
            if response.status == HTTPStatus.NOT_MODIFIED:
                return
            data = await read_body(response, _MAX_BYTES)
            headers = response.headers
            site = str(response.url.origin())
        if data is None:
            raise self.error(f"the feed is longer than {_MAX_BYTES:,} bytes")
        self._publish(sink, site, *await self._entries(data, headers.get("Content-Type", ""), sink))
        self._conditions = {ours: headers[theirs] for theirs, ours in _CONDITIONS.items() if theirs in headers}

    async def _entries(self, data: bytes, content_type: str, sink: Sink) -> tuple[list[Any], str]:
        """Parse a feed. One that is not well-formed is reported and parsed as far as possible."""
        is_well_formed, has_entities = await self._in_thread(check_xml, data, content_type)
        if has_entities:
            raise self.error("the feed declares XML entities, which are not accepted")
        if len(data) > _MAX_LOOSE_BYTES and not is_well_formed:
            allowed = f"{_MAX_LOOSE_BYTES // 1_000} kB allowed for malformed feeds"
            raise self.error(f"malformed, and larger than the {allowed}")
        parsed = await self._in_thread(parse, data, content_type)
        if not parsed.get("version") and not parsed.entries:
            raise self.error("the address returned neither RSS nor Atom; check `url`")
        if parsed.bozo:
            why = str(parsed.get("bozo_exception", ""))
            sink.refuse("the feed is malformed; entries may be missing", self.redact(why))
        source = self._settings.source or plain_text(parsed.feed.get("title", "")) or self._host
        return parsed.entries[:_MAX_ENTRIES], source

    async def _in_thread(self, read: Callable[[bytes, str], Any], data: bytes, content_type: str) -> Any:  # noqa: ANN401
        """Parse in a thread, because parsing may take long."""
        try:
            return await asyncio.to_thread(read, data, content_type)
        except Exception as error:  # noqa: BLE001 - feedparser does not document what it raises
            raise self.error(f"the feed cannot be read ({type(error).__name__})") from None

    def _publish(self, sink: Sink, site: str, entries: Sequence[Any], source: str) -> None:
        found = []
        for entry in reversed(entries):  # feeds list the newest entry first
            title = _title(entry)
            url = _string(entry, "link")
            published_at = _published_ns(entry)
            id_ = self._id(_string(entry, "id"), url) or content_id(source, published_at, title)
            if id_ not in self._published:
                found.append((published_at, id_, title, url, entry))
        now = sink.now()
        for published_at, id_, title, url, entry in sorted(found, key=lambda each: each[0] or now):
            address = site + url if url.startswith("/") and not url.startswith("//") else url
            event = text_event(
                NewsPublished, sink, published_at, id=id_, source=source, title=title, text=_text(entry), url=address
            )
            self._publisher.publish(sink, event)
            self._published.add(id_)

    def _id(self, entry_id: str, url: str) -> str:
        """Return an entry's id. Entries identified by their address get the same id from every source; others are
        unique within this feed.
        """
        if entry_id and entry_id != url:
            return text_hash(f"{self._place}|{entry_id}")
        return address_id(url) if url else ""


def _published_ns(entry: Mapping[str, Any]) -> int | None:
    at = entry.get("published_parsed")
    if at is None and "updated_parsed" in entry:  # reading the missing key would cause a warning
        at = entry["updated_parsed"]
    try:
        return timegm(at) * NS_PER_S if at else None
    except ValueError, OverflowError:
        return None


def _string(entry: Mapping[str, Any], name: str) -> str:
    value = entry.get(name, "")
    return value if isinstance(value, str) else ""


def _title(entry: Mapping[str, Any]) -> str:
    """Return an entry's title, or its text if it has none. RSS requires only one of them."""
    title = _string(entry, "title")
    is_plain = entry.get("title_detail", {}).get("type") == "text/plain"
    return (" ".join(title.split()) if is_plain else plain_text(title)) or _text(entry)


def _text(entry: Mapping[str, Any]) -> str:
    contents = entry.get("content") or [{}]
    return plain_text(_string(entry, "summary") or _string(contents[0], "value"))
