"""Webhook through which other programs post events or texts. Requests are signed, recent, limited in size and accepted
once.

A request is accepted or refused as a whole; a refusal says why in one sentence. Its content is data, and is published
only under the types and keys that the settings name.
"""

import asyncio
import hmac
from collections.abc import Sequence

import msgspec
from aiohttp import web

from quorum.connectors.bounded_http_server import REQUEST_S, body_of, serving
from quorum.connectors.external_data import printable, try_decode
from quorum.connectors.feeds.protocol import EVENT_TYPES, Since, Sink, Stream
from quorum.connectors.feeds.settings import WebhookFeed
from quorum.connectors.feeds.texts import TextEvent, TextPublisher, text_event
from quorum.connectors.html_text import plain_text
from quorum.connectors.keys import secret_in
from quorum.connectors.text_cleaning import address_id, content_id
from quorum.connectors.text_times import text_known_at
from quorum.schemas import codec
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.checks import MAX_CLOCK_SKEW_NS, check
from quorum.schemas.errors import FeedError, QuorumError, RefusedError
from quorum.schemas.events.texts import NewsPublished, TweetPosted

TIMESTAMP = "X-Quorum-Timestamp"
SIGNATURE = "X-Quorum-Signature"
MIN_SECRET_CHARS = 16
_MAX_ITEMS = 1_000
_REMEMBERED = 100_000
"""Maximum number of signatures remembered within the tolerance. Beyond it, requests are refused until older ones
expire.
"""


class _Posted(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A posted text: news if it has a title, otherwise a post by its author."""

    title: str = ""
    text: str = ""
    url: str = ""
    source: str = ""
    author: str = ""
    id: str = ""
    key: str = ""
    published_at: str = ""
    """ISO 8601 date or time."""


class _Head(msgspec.Struct, frozen=True):
    type: object = None


def sign(secret: str, timestamp: str, body: bytes) -> str:
    """Return a request's signature: the HMAC-SHA256, in hex, of the timestamp, a full stop and the body."""
    return hmac.digest(secret.encode(), f"{timestamp}.".encode() + body, "sha256").hex()


def _without_markup(text: str) -> str:
    """Reduce HTML to its words. Any other text stays as it is, with its line breaks, as in a file."""
    words = plain_text(text)
    return text.strip() if words == " ".join(text.split()) else words


class _Refusal(Exception):  # noqa: N818 - a response, not an internal error
    """The response to a refused request."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status


class WebhookServer:
    """HTTP server to which other programs post."""

    def __init__(self, name: str, settings: WebhookFeed) -> None:
        """Raises SecretError if the secret is missing, and FeedError if it is short enough to be guessed."""
        self.name = name
        self._settings = settings
        self._secret = secret_in(settings.secret_env)
        if len(self._secret) < MIN_SECRET_CHARS:
            raise FeedError(f"feed {name}: {settings.secret_env} needs at least {MIN_SECRET_CHARS} characters")
        self._publishers = {kind: TextPublisher(kind, settings.keys) for kind in (NewsPublished, TweetPosted)}
        texts = {"news": settings.keys, "tweets": settings.keys}
        self.streams: Sequence[Stream] = [
            (EVENT_TYPES[name], key) for name in settings.publish for key in texts.get(name, settings.instruments)
        ]
        """Every stream that may be posted to."""
        self._accepted: dict[str, int] = {}
        self.port = settings.port
        """Port of the server once it runs; 0 selects a free one."""

    async def run(self, sink: Sink, since: Since) -> None:
        """Listen until canceled. Raises FeedError if the address cannot be used."""
        failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def answer(request: web.BaseRequest) -> web.Response:
            try:
                return await self._answer(request, sink)
            except QuorumError as error:  # an error of the host, such as an unavailable broker, ends the feed
                if not failed.done():
                    failed.set_exception(error)
                return web.json_response({"error": "temporarily unavailable; send the request again later"}, status=503)

        settings = self._settings
        try:
            async with serving(settings.host, settings.port, ("POST",), {settings.path: answer}, sink.refuse) as port:
                self.port = port
                await failed
        except OSError as error:
            where = f"{settings.host}:{settings.port}"
            raise FeedError(f"feed {self.name}: cannot listen on {where}: {error.strerror or error}") from None

    async def _answer(self, request: web.BaseRequest, sink: Sink) -> web.Response:
        try:
            body, signature, expires_at = await self._verified(request, sink)
            self._require_new(signature, sink.now())
            published, unmatched = self._process(body, sink)
            self._accepted[signature] = expires_at
        except _Refusal as refusal:
            sink.refuse(str(refusal))
            return web.json_response({"error": str(refusal)}, status=refusal.status)
        return web.json_response({"published": published, "unmatched": unmatched}, status=202)

    async def _verified(self, request: web.BaseRequest, sink: Sink) -> tuple[bytes, str, int]:
        """Return a signed and recent request's body, its signature, and until when it stays valid (ns)."""
        body = await self._body(request)
        timestamp = request.headers.get(TIMESTAMP, "")
        signature = request.headers.get(SIGNATURE, "").removeprefix("sha256=")
        now = sink.now()
        if not (timestamp.isascii() and timestamp.isdigit() and len(timestamp) <= 12):  # noqa: PLR2004 - digits of Unix seconds
            raise _Refusal(401, f"the header {TIMESTAMP} must contain the Unix time in seconds")
        if abs(int(timestamp) * NS_PER_S - now) > self._settings.tolerance_s * NS_PER_S:
            bound = f"{self._settings.tolerance_s:g} s"
            raise _Refusal(
                401, f"{TIMESTAMP} is over {bound} off this machine's clock; sign each request when sending it"
            )
        expected = sign(self._secret, timestamp, body)
        if not hmac.compare_digest(expected.encode(), signature.encode("utf-8", "replace")):
            raise _Refusal(401, f"{SIGNATURE} does not match the body and timestamp; check the secret")
        return body, expected, int((int(timestamp) + self._settings.tolerance_s) * NS_PER_S)

    async def _body(self, request: web.BaseRequest) -> bytes:
        try:
            body = await body_of(request, self._settings.max_body_bytes)
        except TimeoutError:
            raise _Refusal(408, f"the body did not arrive within {REQUEST_S:g} s") from None
        except ConnectionError as error:
            raise _Refusal(400, str(error)) from None
        if body is None:
            raise _Refusal(413, f"the body is larger than {self._settings.max_body_bytes:,} bytes; split it")
        if request.headers.get("Content-Encoding", "identity").lower() != "identity":
            raise _Refusal(415, "the body must not be compressed; remove Content-Encoding")
        return body

    def _require_new(self, signature: str, now: int) -> None:
        """Refuse a repeated request. Its signature is remembered for as long as the request stays valid."""
        if signature in self._accepted:
            raise _Refusal(409, "duplicate request: it was already accepted")
        if len(self._accepted) >= _REMEMBERED:
            self._accepted = {each: expires_at for each, expires_at in self._accepted.items() if expires_at >= now}
        if len(self._accepted) >= _REMEMBERED:
            raise _Refusal(429, f"over {_REMEMBERED:,} requests within tolerance_s; send more items in each")

    def _process(self, body: bytes, sink: Sink) -> tuple[int, int]:
        """Publish everything in a body. Returns the number of published events and of texts without a matching key."""
        try:
            parts = (
                msgspec.json.decode(body, type=tuple[msgspec.Raw, ...])
                if body.lstrip().startswith(b"[")
                else (msgspec.Raw(body),)
            )
        except codec.UNREADABLE:
            raise _Refusal(422, "the body is not valid JSON; send an object or an array of objects") from None
        if len(parts) > _MAX_ITEMS:
            raise _Refusal(422, f"the body contains over {_MAX_ITEMS:,} items; split it")
        items = []
        for place, part in enumerate(parts):
            try:
                items.append(self._item(bytes(part), sink))
            except _Refusal as refusal:
                raise _Refusal(refusal.status, f"item {place}: {refusal}" if len(parts) > 1 else str(refusal)) from None
        counts = [self._publish(event, keys, sink) for event, keys in items]
        return sum(counts), counts.count(0)

    def _publish(self, event: Event, keys: Sequence[str] | None, sink: Sink) -> int:
        if isinstance(event, TextEvent) and not event.key:
            return self._publishers[type(event)].publish(sink, event, keys)
        sink.put(event)
        return 1

    def _item(self, data: bytes, sink: Sink) -> tuple[Event, Sequence[str] | None]:
        """Parse an event or a text. A text is returned with the key that it names, if any."""
        head = try_decode(data, _Head)
        if head is None:
            raise _Refusal(422, "not a JSON object")
        try:
            if head.type is not None:
                event = self._event(data, sink)
                self._allow(event, event.key)
                return event, None
            posted = msgspec.json.decode(data, type=_Posted)
            text = self._text(posted, sink)
            check(msgspec.structs.replace(text, key=posted.key or "any"))
        except RefusedError as error:
            raise _Refusal(422, str(error)) from None
        except codec.UNREADABLE as error:
            raise _Refusal(422, printable(str(error))) from None
        self._allow(text, posted.key)
        return text, [posted.key] if posted.key else None

    def _allow(self, event: Event, key: str) -> None:
        """Refuse types and keys that the settings do not name. A text without a key gets its keys from its words."""
        kind = type(event)
        name = type(event).__name__
        if kind not in dict(self.streams):
            allowed = " and ".join(EVENT_TYPES[each].__name__ for each in self._settings.publish)
            raise _Refusal(403, f"{name} is not accepted here, only {allowed}; see `publish` in the settings")
        if key and (kind, key) not in self.streams:
            setting = "keys" if isinstance(event, TextEvent) else "instruments"
            raise _Refusal(403, f"{name} is not accepted for this key; see `{setting}` in the settings")

    def _event(self, data: bytes, sink: Sink) -> Event:
        event = codec.decode(data)
        if event.observed_at > sink.now() + MAX_CLOCK_SKEW_NS:
            raise _Refusal(422, "observed_at is in the future; correct the sender's clock")
        if event.book or event.seq or event.cause:
            raise _Refusal(422, "book, seq and cause are set by Quorum; leave them out")
        return event

    def _text(self, posted: _Posted, sink: Sink) -> TextEvent:
        published_at = text_known_at(posted.published_at, self._settings.tz) if posted.published_at else None
        if posted.published_at and published_at is None:
            raise _Refusal(422, "published_at is not a valid time; write it as 2024-01-02T10:00:00Z")
        source = posted.source or posted.author or self._settings.source or self.name
        title = _without_markup(posted.title)
        text = _without_markup(posted.text)
        if not title and not text:
            raise _Refusal(422, "title and text are both empty; set at least one")
        id_ = posted.id or (address_id(posted.url) if posted.url else content_id(source, published_at, title or text))
        by = {"source": source, "title": title} if title else {"author": posted.author or source}
        return text_event(
            NewsPublished if title else TweetPosted, sink, published_at, id=id_, text=text, url=posted.url, **by
        )
