"""Posts from X's API v2: the filtered stream, with rules kept in line with the settings, and recent search for gaps.

The stream is opened before the search for missed posts begins, so that nothing is lost in between. Reconnects wait as X
documents: https://docs.x.com/x-api/fundamentals/handling-disconnections
"""

from __future__ import annotations

import html
from collections.abc import AsyncIterator, Sequence
from typing import Any

import aiohttp

from quorum.connectors.feeds import xwire as wire
from quorum.connectors.feeds.http import REFUSED_S, Service, read_body, try_decode
from quorum.connectors.feeds.protocol import Since, Sink, Stream
from quorum.connectors.feeds.settings import XFeed
from quorum.connectors.feeds.texts import TextPublisher, any_of, iso, iso_ns, tweet
from quorum.connectors.keys import key_for
from quorum.connectors.retries import backoff_s, retry_delay_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import TweetPosted

_STREAM = "/2/tweets/search/stream"
_RULES = "/2/tweets/search/stream/rules"
_RECENT = "/2/tweets/search/recent"
_FIELDS = {
    "tweet.fields": "created_at,public_metrics,referenced_tweets,note_tweet",
    "expansions": "author_id",
    "user.fields": "username,public_metrics",
}
_MAX_RULE_CHARS = 1_024
_MAX_LINE_BYTES = 1_000_000
_SEARCHABLE_NS = (7 * 86_400 - 120) * NS_PER_S
"""How far back recent search may reach. It covers seven days and rejects older start times."""
_OVERLAP_NS = 30 * NS_PER_S
"""Overlap of a search with what has been published, because posts do not arrive in the order of their ids."""
_NETWORK_STEP_S, _NETWORK_MOST_S = 0.25, 16.0
_HTTP_FIRST_S, _HTTP_MOST_S = 5.0, 320.0
_LIMITED_FIRST_S, _LIMITED_MOST_S = 60.0, 900.0
_OK, _CREATED, _UNAUTHORISED, _FORBIDDEN, _LIMITED = 200, 201, 401, 403, 429


class _Backoff:
    """Backoff before the next connection attempt, as documented by X."""

    def __init__(self) -> None:
        self.connected()

    def connected(self) -> None:
        """Reset the backoff."""
        self._network = self._http = self._limited = 0

    def network(self) -> float:
        """Return the wait after a network error: none at first, then 250 ms more per attempt, up to 16 s."""
        self._network += 1
        return min(_NETWORK_STEP_S * (self._network - 1), _NETWORK_MOST_S)

    def http(self) -> float:
        """Return the wait after an HTTP error: 5 s, doubled per attempt, up to 320 s."""
        self._http += 1
        return backoff_s(self._http, _HTTP_FIRST_S, _HTTP_MOST_S)

    def limited(self, delay_s: float) -> float:
        """Return the wait after a rate limit: what the response asks for, or else a minute, doubled per attempt."""
        self._limited += 1
        return delay_s or backoff_s(self._limited, _LIMITED_FIRST_S, _LIMITED_MOST_S)


class X:
    """Publishes the posts that match the feed's keys."""

    def __init__(self, name: str, settings: XFeed) -> None:
        """Raises SecretError if the token is missing or not bound to `url`, and FeedError if a rule is too long."""
        token = key_for(settings.url, settings.bearer_token_env)
        self.name = name
        self._settings, self._url = settings, settings.url.rstrip("/")
        self._service = Service(name, self._url, token)
        self._headers = {"Authorization": f"Bearer {token}"}
        self._publisher = TextPublisher(TweetPosted, settings.keys)
        self._rules = {key: _rule(name, key, words, settings.query) for key, words in settings.keys.items()}
        self._backoff = _Backoff()

    @property
    def streams(self) -> Sequence[Stream]:
        """Posts under each key."""
        return self._publisher.streams

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish the posts missed since the last published one, then new ones as they arrive."""
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=10.0, sock_read=self._settings.stale_s)
        async with self._service.session(self._headers, self._backoff.network) as session:
            await self._sync_rules(session, sink)
            async with session.get(
                self._url + _STREAM, params=_FIELDS, timeout=timeout, allow_redirects=False
            ) as response:
                await self._require(response, sink, _OK)
                sink.heartbeat()
                await self._repair(session, sink, since)
                await self._read(response, sink)

    async def _sync_rules(self, session: aiohttp.ClientSession, sink: Sink) -> None:
        """Update this feed's rules at X to match its settings. Rules made by others are left alone."""
        prefix = f"quorum/{self.name}/"
        tags = {value: f"{prefix}{key}" for key, value in self._rules.items()}
        async with session.get(self._url + _RULES, allow_redirects=False) as response:
            existing: list[wire.Rule] = (await self._json(response, sink, wire.rules, _OK)).data
        stale = [rule.id for rule in existing if rule.tag.startswith(prefix) and tags.get(rule.value) != rule.tag]
        if stale:
            deletion = {"delete": {"ids": stale}}
            async with session.post(self._url + _RULES, json=deletion, allow_redirects=False) as response:
                await self._json(response, sink, wire.rules_changed, _OK)
        remaining = {rule.value for rule in existing if rule.id not in stale}
        missing = [{"value": value, "tag": tag} for value, tag in tags.items() if value not in remaining]
        if missing:
            async with session.post(self._url + _RULES, json={"add": missing}, allow_redirects=False) as response:
                changed: wire.RulesChanged = await self._json(response, sink, wire.rules_changed, _OK, _CREATED)
            refused = [problem for problem in changed.errors if problem.title != "DuplicateRule"]
            if refused:
                raise self._service.error(f"X rejected a rule: {refused[0].summary}", REFUSED_S)

    async def _repair(self, session: aiohttp.ClientSession, sink: Sink, since: Since) -> None:
        """Publish what was posted since the newest post of each key, oldest first. Keys without a post are skipped."""
        found: dict[int, tuple[wire.Tweet, wire.Includes]] = {}
        for key, rule in self._rules.items():
            newest = since.get((TweetPosted, key))
            if newest is not None:
                async for page in self._search(session, sink, rule, newest.occurred_at):
                    found |= {int(post.id): (post, page.includes) for post in page.data if wire.is_id(post.id)}
        for _, (post, includes) in sorted(found.items()):
            self._publish(sink, post, includes)

    async def _search(
        self, session: aiohttp.ClientSession, sink: Sink, rule: str, last_ns: int
    ) -> AsyncIterator[wire.Page]:
        oldest = sink.now() - _SEARCHABLE_NS
        params = {"query": rule, "max_results": "100", "sort_order": "recency", **_FIELDS}
        if last_ns - _OVERLAP_NS > oldest:
            params["since_id"] = str(wire.id_at(last_ns - _OVERLAP_NS))
        else:
            params["start_time"] = iso(oldest)
        for _ in range(self._settings.repair_pages):
            async with session.get(self._url + _RECENT, params=params, allow_redirects=False) as response:
                page: wire.Page = await self._json(response, sink, wire.page, _OK)
            sink.heartbeat()
            yield page
            if not page.meta.next_token:
                return
            params["next_token"] = page.meta.next_token
        sink.refuse(
            f"a gap has more than {self._settings.repair_pages} pages (repair_pages); its oldest posts are missing"
        )

    async def _read(self, response: aiohttp.ClientResponse, sink: Sink) -> None:
        """Publish the stream's posts until it ends. The next run searches for a post that was cut off."""
        rest = b""
        async for part in response.content.iter_any():
            *lines, rest = (rest + part).split(b"\n")
            for line in lines:
                self._process_line(sink, line.strip())
            if len(rest) > _MAX_LINE_BYTES:
                raise self._service.error(
                    f"X sent a line of more than {_MAX_LINE_BYTES:,} bytes", self._backoff.network()
                )
        raise self._service.error("X closed the stream", self._backoff.network())

    def _process_line(self, sink: Sink, line: bytes) -> None:
        self._backoff.connected()
        sink.heartbeat()
        if not line:
            return
        message: wire.Message | None = try_decode(wire.message, line)
        if message is None:
            sink.refuse("a line of the stream is not a post", self._service.redact(line.decode("utf-8", "replace")))
        elif message.data is not None:
            self._publish(sink, message.data, message.includes)
        else:
            reason = message.errors[0].summary if message.errors else message.summary
            raise self._service.error(f"X closed the stream: {reason}", self._backoff.network())

    def _publish(self, sink: Sink, post: wire.Tweet, includes: wire.Includes) -> None:
        if not wire.is_id(post.id):
            sink.refuse("a post has no valid id", self._service.redact(post.text))
            return
        user = next((user for user in includes.users if user.id == post.author_id), wire.User(id=post.author_id))
        text = post.note_tweet.text or post.text
        event = tweet(
            sink,
            id=post.id,
            author=user.username or user.id,
            posted_at=iso_ns(post.created_at) or wire.at_id(int(post.id)),
            text=html.unescape(text),
            url=f"https://x.com/{user.username or 'i'}/status/{post.id}",
            followers=user.public_metrics.followers_count,
            retweets=post.public_metrics.retweet_count,
            is_retweet=any(each.type == "retweeted" for each in post.referenced_tweets),
        )
        self._publisher.publish(sink, event)

    async def _json(self, response: aiohttp.ClientResponse, sink: Sink, decode: wire.Decode, *expected: int) -> Any:  # noqa: ANN401
        await self._require(response, sink, *expected)
        data = await read_body(response)
        value = try_decode(decode, data) if data is not None else None
        if value is None:
            raise self._service.error("X returned an unexpected response", self._backoff.http())
        return value

    async def _require(self, response: aiohttp.ClientResponse, sink: Sink, *expected: int) -> None:
        """Raise FeedError for any other status, with the wait that X asks for or documents."""
        if response.status in expected:
            return
        problem: wire.Problem | None = try_decode(wire.problem, await read_body(response) or b"")
        reason = f"{response.status} {problem.summary if problem else ''}".strip()
        if response.status in (_UNAUTHORISED, _FORBIDDEN):
            hint = f"check the token in {self._settings.bearer_token_env} and its access level"
            raise self._service.error(f"X denied access ({reason}); {hint}", REFUSED_S)
        if response.status == _LIMITED:
            wait_s = self._backoff.limited(retry_delay_s(response.headers, sink.now(), or_reset=True))
            raise self._service.error(f"too many requests or connections ({reason})", wait_s)
        raise self._service.error(f"X returned HTTP {reason}", self._backoff.http())


def _rule(feed: str, key: str, words: Sequence[str], query: str) -> str:
    rule = f"({any_of(words)}) {query}".strip()
    if len(rule) > _MAX_RULE_CHARS:
        found = f"the rule for {key} has {len(rule):,} characters, but X allows {_MAX_RULE_CHARS:,}"
        raise FeedError(f"feed {feed}: {found}; use fewer words")
    return rule
