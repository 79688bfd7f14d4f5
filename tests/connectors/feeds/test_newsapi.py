"""The NewsAPI feed: requests, paging, errors and invalid articles."""

import asyncio
from typing import Any

import msgspec
import pytest
from aiohttp import web

from quorum.connectors.feeds.newsapi import NewsApi
from quorum.connectors.feeds.settings import NewsApiFeed
from quorum.connectors.text_cleaning import address_id
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished
from tests.support.connectors.bound import bind
from tests.support.connectors.feeds.recorded_texts import START_NS, RecordedText
from tests.support.connectors.feeds.text_servers import TOKEN, NewsServer, article, newsapi_error
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, since_of, until

KEYS = {"BTC": ("bitcoin", "digital gold"), "ETH": ("ethereum",)}


@pytest.fixture(autouse=True)
def _key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NEWSAPI_KEY", TOKEN)


def feed(server: NewsServer, **settings: Any) -> NewsApi:
    bind("NEWSAPI_KEY", server.url)
    return NewsApi("news", NewsApiFeed(**dict[str, Any]({"keys": KEYS, "url": server.url, "poll_s": 0.02} | settings)))


def item(n: int, title: str = "Bitcoin") -> RecordedText:
    return RecordedText(START_NS + n * NS_PER_S // 10, "Reuters", title, "It is so.", f"https://example.org/{n}")


def polled(server: NewsServer, polls: int = 2, **settings: Any) -> RecordingSink:
    """Run a feed for at least `polls` polls and return its sink."""

    async def run() -> RecordingSink:
        sink = RecordingSink()
        async with server.listening(), running(feed(server, **settings), sink) as task:
            await until(lambda: sink.heartbeats >= polls, task)
        return sink

    return asyncio.run(run())


def test_an_article_is_emitted_with_all_its_fields() -> None:
    server = NewsServer()
    server.published = [item(10, "Bitcoin &amp; <b>gold</b>")]
    (event,) = polled(server).events
    assert event == NewsPublished(
        id=address_id("https://example.org/10"),
        key="BTC",
        occurred_at=START_NS + NS_PER_S,
        observed_at=event.observed_at,
        source="Reuters",
        title="Bitcoin & gold",
        text="It is so.",
        url="https://example.org/10",
    )


def test_articles_repeated_by_every_poll_are_emitted_and_counted_once() -> None:
    server = NewsServer()
    server.published = [item(1), item(2, "Bitcoin and Ethereum"), item(3, "Lunch")]
    sink = polled(server, polls=4)
    both = address_id(item(2).url)
    assert [(event.id, event.key) for event in sink.events] == [
        (address_id(item(1).url), "BTC"),
        (both, "BTC"),
        (f"{both}/ETH", "ETH"),
    ]
    assert sink.skipped == {"no key": 1}


def test_a_request_contains_all_keywords_and_filters() -> None:
    server = NewsServer()
    polled(server, language="en", sources=("reuters", "bbc-news"))
    asked = server.asked[0]
    assert asked.pop("from") < item(0).iso
    assert asked == {
        "q": '"bitcoin" OR "digital gold" OR "ethereum"',
        "sortBy": "publishedAt",
        "language": "en",
        "sources": "reuters,bbc-news",
        "pageSize": "100",
        "page": "1",
    }


def test_headlines_are_requested_by_country_and_filtered_by_keyword() -> None:
    server = NewsServer()
    server.published = [item(1), item(2, "Lunch")]
    sink = polled(server, endpoint="top-headlines", country="us", category="business")
    assert server.asked[0] == {"country": "us", "category": "business", "pageSize": "100", "page": "1"}
    assert server.requests.keys() == {"GET /v2/top-headlines"}
    assert len(sink.events) == 1


def test_resumes_one_hour_before_the_newest_article() -> None:
    async def run() -> str:
        server = NewsServer()
        since = since_of(NewsPublished, "BTC", START_NS - 5 * 86_400 * NS_PER_S)
        async with server.listening(), running(feed(server), RecordingSink(), since) as task:
            await until(lambda: server.asked, task)
        return server.asked[0]["from"]

    hour_before = item(0)._replace(at_ns=START_NS - (5 * 86_400 + 3_600) * NS_PER_S)
    assert asyncio.run(run()) == hour_before.iso


def test_reads_pages_until_one_has_nothing_new() -> None:
    server = NewsServer()
    server.published = [item(n) for n in range(250)]
    sink = polled(server, max_pages=5)
    assert sink.ids == [address_id(item(n).url) for n in range(250)]
    assert [asked["page"] for asked in server.asked[:4]] == ["1", "2", "3", "1"]


def test_pages_beyond_max_pages_are_skipped_and_counted() -> None:
    server = NewsServer()
    server.published = [item(n) for n in range(250)]
    sink = polled(server, polls=1, max_pages=2)
    assert sink.ids == [address_id(item(n).url) for n in range(50, 250)]
    assert sink.skipped == {"more pages than max_pages": 1}


def test_a_page_is_emitted_even_if_the_next_one_is_refused() -> None:
    async def run() -> tuple[RecordingSink, FeedError]:
        server = NewsServer()
        sink = RecordingSink()
        server.published = [item(n) for n in range(150)]
        server.is_developer = True
        async with server.listening():
            error = await failure(feed(server, max_pages=3), sink)
        return sink, error

    sink, error = asyncio.run(run())
    assert len(sink.events) == 100
    assert "426 maximumResultsReached: You have requested too many results." in str(error)
    assert error.retry_after_s == 900


@pytest.mark.parametrize(
    ("answer", "message", "wait_s"),
    [
        (lambda: newsapi_error(401, "apiKeyInvalid", f"{TOKEN} is invalid"), "401 apiKeyInvalid: (hidden) is inv", 300),
        (lambda: newsapi_error(429, "rateLimited", "Too many requests"), "429 rateLimited: Too many requests", 900),
        (lambda: web.Response(status=429, headers={"Retry-After": "77"}), "returned HTTP 429", 77),
        (lambda: newsapi_error(400, "parameterInvalid", "q is bad"), "400 parameterInvalid: q is bad", 300),
        (lambda: newsapi_error(500, "unexpectedError", "oops"), "500 unexpectedError: oops", 30),
        (lambda: web.Response(status=502, body=b"<html>"), "returned HTTP 502", 30),
        (lambda: web.Response(body=b"<html>it works"), "an unexpected response", 30),
        (lambda: web.Response(body=b"\xff"), "an unexpected response", 30),
        (lambda: web.Response(status=302, headers={"Location": "http://elsewhere.example"}), "returned HTTP 302", 300),
    ],
)
def test_errors_set_the_retry_delay_and_hide_the_key(answer: Any, message: str, wait_s: float) -> None:
    async def run() -> FeedError:
        server = NewsServer()
        server.refusals = [answer()]
        async with server.listening():
            return await failure(feed(server))

    error = asyncio.run(run())
    assert message in str(error)
    assert TOKEN not in str(error)
    assert error.retry_after_s == wait_s


def test_an_oversized_response_is_an_error() -> None:
    async def run() -> FeedError:
        server = NewsServer()
        server.refusals = [web.Response(body=b" " * 9_000_000)]
        async with server.listening():
            return await failure(feed(server))

    assert "an unexpected response" in str(asyncio.run(run()))


def test_invalid_articles_are_reported_and_removed_ones_counted() -> None:
    server = NewsServer()
    removed = article(item(1)) | {"title": "[Removed]", "url": "https://removed.com"}
    server.extra = [7, {}, article(item(2)) | {"title": None}, article(item(3)) | {"url": ""}, removed]
    server.published = [item(9)]
    sink = polled(server, polls=1)
    assert sink.ids == [address_id(item(9).url)]
    assert len(sink.refused) == 4
    assert sink.skipped == {"removed by its publisher": 1}


def test_an_article_with_a_future_or_invalid_time_gets_the_time_of_receipt() -> None:
    server = NewsServer()
    server.extra = [
        article(item(1)) | {"publishedAt": "2099-01-01T00:00:00Z"},
        article(item(2)) | {"publishedAt": "soon"},
        article(item(3)) | {"description": None, "source": {"id": None, "name": None}},
    ]
    events = {event.url[-1]: event for event in polled(server, polls=1).events}
    assert [events[n].occurred_at == events[n].observed_at for n in "123"] == [True, True, False]
    assert (events["3"].text, events["3"].source) == ("It is so.…", "example.org")


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        ({"country": "us"}, "require `endpoint: top-headlines`"),
        ({"endpoint": "top-headlines"}, "needs a country"),
        ({"endpoint": "top-headlines", "country": "us", "language": "en"}, "language requires `endpoint: everything`"),
        ({"endpoint": "top-headlines", "country": "us", "sources": ["x"]}, "not both"),
        ({"stale_s": 60, "poll_s": 60}, "stale_s must be longer than poll_s"),
        ({"keys": {}}, "length >= 1"),
        ({"keys": {"BTC": ['bit"coin']}}, "matching regex"),
        ({"token": "x"}, "unknown field `token`"),
    ],
)
def test_rejects_settings_that_newsapi_would_refuse(settings: dict[str, Any], why: str) -> None:
    with pytest.raises(msgspec.ValidationError, match=why):
        msgspec.convert({"kind": "newsapi", "keys": {"BTC": ["btc"]}} | settings, NewsApiFeed)


def test_rejects_keywords_that_exceed_the_query_limit() -> None:
    with pytest.raises(FeedError, match="NewsAPI allows 500; split it into two feeds"):
        NewsApi("news", NewsApiFeed(keys={"BTC": tuple(f"{n:090}" for n in range(9))}))


def test_an_article_without_a_source_and_with_a_malformed_address_does_not_stop_the_feed() -> None:
    server = NewsServer()
    server.published = [RecordedText(START_NS, "", "Bitcoin", "It is so.", "https://[example.org/1"), item(2)]
    assert [getattr(event, "source", None) for event in polled(server).events] == ["NewsAPI", "Reuters"]
