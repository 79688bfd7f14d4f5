"""Posts from X's API v2: the filtered stream, with rules kept in line with the settings, and recent search for gaps.

The stream is opened before the search for missed posts begins, so that nothing is lost in between. Reconnects wait as X
documents: https://docs.x.com/x-api/fundamentals/handling-disconnections

X bills every post that it sends. At the day's cap the stream is closed, and without a cap it is never opened.
"""

import html
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from decimal import Decimal

import aiohttp

from quorum.connectors.budget import CappedBudget
from quorum.connectors.external_data import try_decode
from quorum.connectors.feeds import x_responses as wire
from quorum.connectors.feeds.http import REFUSED_S, Failure, HttpFeed
from quorum.connectors.feeds.protocol import ALL_BOOKS, Since, Sink
from quorum.connectors.feeds.settings import X_USD_PER_POST, XFeed
from quorum.connectors.feeds.texts import TextPublisher, any_of, iso, iso_ns, text_event
from quorum.connectors.keys import key_for
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.voters import BudgetSettings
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
_MAX_SEARCH_CHARS = 512
"""Longest query of recent search below the Enterprise plan."""
_PAGE_POSTS = 100
_MIN_PAGE_POSTS = 10
"""The largest and the smallest page of recent search."""
_POST_URL = "https://x.com/"
_MAX_LINE_BYTES = 1_000_000
_SEARCHABLE_NS = (7 * 86_400 - 120) * NS_PER_S
"""How far back recent search may reach. It covers seven days and rejects older start times."""
_OVERLAP_NS = 30 * NS_PER_S
"""Overlap of a search with what has been published, because posts do not arrive in the order of their ids."""
_NETWORK_STEP_S = 0.25
_NETWORK_MOST_S = 16.0
_BACKOFFS_S = {"limited": (60.0, 900.0), "broken": (5.0, 320.0)}
"""First and longest wait by kind of failure. After a network error, it grows in steps from 0."""


class X(HttpFeed):
    """A feed of the posts on X (Twitter) that contain the configured keywords."""

    SERVICE = "X"

    def __init__(self, name: str, settings: XFeed) -> None:
        """Raises SecretError if the token is missing or not bound to `url`, and FeedError if a rule is too long."""
        token = key_for(settings.url, settings.bearer_token_env)
        publisher = TextPublisher(TweetPosted, settings.keys)
        advice = f"check the token in {settings.bearer_token_env} and its access level"
        headers = {"Authorization": f"Bearer {token}"}
        super().__init__(name, settings.url.rstrip("/"), publisher, secret=token, headers=headers, if_denied=advice)
        self._settings = settings
        self._failures = Counter[str]()
        self._rules = {key: _rule(name, key, words, settings.query) for key, words in settings.keys.items()}
        self._cap_usd = settings.per_day_usd or Decimal(0)
        payer = f"the feed {name} at {settings.url}"
        self._budget = CappedBudget(BudgetSettings(per_day_usd=self._cap_usd), payer=payer)
        self._alerted_day = -1

    def count_published(self, events: Iterable[Event], now: int) -> None:
        """Count today's posts in the log toward the cap, as far as this machine does not know of them."""
        posts = {each.url for each in events if isinstance(each, TweetPosted) and each.url.startswith(_POST_URL)}
        if (unknown := len(posts) * X_USD_PER_POST - self._budget.spent_today(now)) > 0:
            self._budget.charge(self.name, unknown, now)

    def _affordable_posts(self, now: int) -> int:
        return int((self._cap_usd - self._budget.spent_today(now)) / X_USD_PER_POST)

    def _check_budget(self, sink: Sink) -> None:
        """Raise FeedError, which closes the stream until the next UTC day, unless another post may be paid for."""
        now = sink.now()
        if self._affordable_posts(now) > 0:
            return
        cap = self._settings.per_day_usd
        if cap is None:
            alert = Alert("feed_budget_unstated", feed=self.name)
        else:
            alert = Alert("feed_budget_used_up", feed=self.name, cap_usd=cap.normalize())
        if self._alerted_day != now // NS_PER_DAY:
            self._alerted_day = now // NS_PER_DAY
            sink.alert(ALL_BOOKS, alert)
        raise FeedError(alert.text, (NS_PER_DAY - now % NS_PER_DAY) / NS_PER_S)

    def wait_s(self, failure: Failure) -> float:
        """Count a failure, and return the wait that X documents for so many in a row."""
        failure = "broken" if failure == "bad_request" else failure
        self._failures[failure] += 1
        if failure == "network":
            return min(_NETWORK_STEP_S * (self._failures[failure] - 1), _NETWORK_MOST_S)
        return backoff_s(self._failures[failure], *_BACKOFFS_S.get(failure, (REFUSED_S, REFUSED_S)))

    async def poll(self, sink: Sink, since: Since) -> None:
        """Publish the posts missed since the last published one, then new ones until the stream fails."""
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=10.0, sock_read=self._settings.stale_s)
        self._check_budget(sink)
        await self._sync_rules(sink)
        async with self.request(sink, _STREAM, params=_FIELDS, timeout=timeout) as response:
            sink.heartbeat()
            await self._repair(sink, since)
            await self._read(response, sink)

    async def _sync_rules(self, sink: Sink) -> None:
        """Update this feed's rules at X to match its settings. Rules made by others are left alone."""
        prefix = f"quorum/{self.name}/"
        tags = {value: f"{prefix}{key}" for key, value in self._rules.items()}
        existing = (await self.json(sink, wire.Rules, _RULES)).data
        stale = [rule.id for rule in existing if rule.tag.startswith(prefix) and tags.get(rule.value) != rule.tag]
        if stale:
            await self.json(sink, wire.Rules, _RULES, json={"delete": {"ids": stale}})
        remaining = {rule.value for rule in existing if rule.id not in stale}
        missing = [{"value": value, "tag": tag} for value, tag in tags.items() if value not in remaining]
        if missing:
            changed = await self.json(sink, wire.Rules, _RULES, json={"add": missing})
            refused = [problem for problem in changed.errors if problem.title != "DuplicateRule"]
            if refused:
                raise self.error(f"X rejected a rule: {refused[0].summary}")

    async def _repair(self, sink: Sink, since: Since) -> None:
        """Publish what was posted since the newest post of each key, oldest first. Keys without a post are skipped."""
        found: dict[int, tuple[wire.Tweet, wire.Includes]] = {}
        # The gap may be a whole day on which the cap was reached. Half of the money stays for new posts.
        kept_posts = self._affordable_posts(sink.now()) // 2
        for key, words in self._settings.keys.items():
            newest = since.get((TweetPosted, key))
            if newest is None:
                continue
            for query in _searches(words, self._settings.query):
                async for page in self._search(sink, query, newest.occurred_at, kept_posts):
                    found |= {int(post.id): (post, page.includes) for post in page.data if wire.is_id(post.id)}
        for _, (post, includes) in sorted(found.items()):
            self._publish(sink, post, includes)

    async def _search(self, sink: Sink, query: str, last_ns: int, kept_posts: int) -> AsyncIterator[wire.SearchPage]:
        oldest = sink.now() - _SEARCHABLE_NS
        params = {"query": query, "sort_order": "recency", **_FIELDS}
        if last_ns - _OVERLAP_NS > oldest:
            params["since_id"] = str(wire.id_at(last_ns - _OVERLAP_NS))
        else:
            params["start_time"] = iso(oldest)
        for _ in range(self._settings.repair_pages):
            size = min(self._affordable_posts(sink.now()) - kept_posts, _PAGE_POSTS)
            if size < _MIN_PAGE_POSTS:
                sink.refuse("a gap has more posts than per_day_usd pays for; its oldest posts are missing")
                return
            page = await self._page(sink, params, size)
            sink.heartbeat()
            yield page
            if not page.meta.next_token:
                return
            params["next_token"] = page.meta.next_token
        sink.refuse(
            f"a gap has more than {self._settings.repair_pages} pages (repair_pages); its oldest posts are missing"
        )

    async def _page(self, sink: Sink, params: dict[str, str], size: int) -> wire.SearchPage:
        page = await self.json(sink, wire.SearchPage, _RECENT, params=params | {"max_results": str(size)})
        self._budget.charge(self.name, len(page.data) * X_USD_PER_POST, sink.now())
        return page

    async def _read(self, response: aiohttp.ClientResponse, sink: Sink) -> None:
        """Publish the stream's posts until it ends. The next run searches for a post that was cut off."""
        rest = b""
        async for part in response.content.iter_any():
            *lines, rest = (rest + part).split(b"\n")
            # Every line but a keep-alive counts, also one that cannot be read.
            if posts := sum(bool(line.strip()) for line in lines):
                self._budget.charge(self.name, posts * X_USD_PER_POST, sink.now())
            for line in lines:
                self._process_line(sink, line.strip())
            self._check_budget(sink)
            if len(rest) > _MAX_LINE_BYTES:
                raise self.error(f"X sent a line of more than {_MAX_LINE_BYTES:,} bytes", "network")
        raise self.error("X closed the stream", "network")

    def _process_line(self, sink: Sink, line: bytes) -> None:
        self._failures.clear()
        sink.heartbeat()
        if not line:
            return
        message: wire.StreamLine | None = try_decode(line, wire.StreamLine)
        if message is None:
            sink.refuse("a line of the stream is not a post", self.redact(line))
        elif message.data is not None:
            self._publish(sink, message.data, message.includes)
        else:
            reason = message.errors[0].summary if message.errors else message.summary
            raise self.error(f"X closed the stream: {reason}", "network")

    def _publish(self, sink: Sink, post: wire.Tweet, includes: wire.Includes) -> None:
        if not wire.is_id(post.id):
            sink.refuse("a post has no valid id", self.redact(post.text))
            return
        user = next((user for user in includes.users if user.id == post.author_id), wire.User(id=post.author_id))
        text = post.note_tweet.text or post.text
        event = text_event(
            TweetPosted,
            sink,
            iso_ns(post.created_at) or wire.at_id(int(post.id)),
            id=post.id,
            author=user.username or user.id,
            text=html.unescape(text),
            url=f"{_POST_URL}{user.username or 'i'}/status/{post.id}",
            followers=user.public_metrics.followers_count,
            retweets=post.public_metrics.retweet_count,
            is_retweet=any(each.type == "retweeted" for each in post.referenced_tweets),
        )
        self._publisher.publish(sink, event)


def _query(words: Sequence[str], operators: str) -> str:
    return f"({any_of(words)}) {operators}".strip()


def _searches(words: Sequence[str], operators: str) -> list[str]:
    """Return queries that are short enough for recent search, and together have all the words."""
    groups: list[list[str]] = [[]]
    for word in words:
        if len(_query([*groups[-1], word], operators)) > _MAX_SEARCH_CHARS:
            groups.append([])
        groups[-1].append(word)
    return [_query(group, operators) for group in groups]


def _rule(feed: str, key: str, words: Sequence[str], operators: str) -> str:
    rule = _query(words, operators)
    if len(rule) > _MAX_RULE_CHARS:
        found = f"the rule for {key} has {len(rule):,} characters, but X allows {_MAX_RULE_CHARS:,}"
        raise FeedError(f"feed {feed}: {found}; use fewer words")
    return rule
