"""The X feed: stream rules, errors, backfill and invalid lines."""

import asyncio
import json
from collections.abc import AsyncIterator
from decimal import Decimal
from typing import Any, cast

import aiohttp
import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.feeds.settings import XFeed
from quorum.connectors.feeds.x import X
from quorum.connectors.feeds.x_responses import at_id, id_at
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError, SecretError
from quorum.schemas.events.texts import TweetPosted
from tests.support.connectors.bound import bind
from tests.support.connectors.feeds.recorded_texts import START_NS, RecordedText
from tests.support.connectors.feeds.text_servers import TOKEN, XServer, line, post, problem, tweet_id
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, since_of, until
from tests.support.patience import PATIENCE_S

KEYS = {"BTC": ("bitcoin", "btc"), "ETH": ("ethereum",)}
CAP = Decimal(1_000)
BTC_RULE = '("bitcoin" OR "btc") -is:retweet'
ETH_RULE = '("ethereum") -is:retweet'


@pytest.fixture(autouse=True)
def _token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("X_BEARER_TOKEN", TOKEN)


def feed(server: XServer, **settings: Any) -> X:
    bind("X_BEARER_TOKEN", server.url)
    return X("x", XFeed(**dict[str, Any]({"keys": KEYS, "url": server.url, "per_day_usd": CAP} | settings)))


def item(second: int, text: str) -> RecordedText:
    return RecordedText(START_NS + second * NS_PER_S, "who", "", text, "")


def on_the_stream(*messages: bytes, **settings: Any) -> RecordingSink:
    """Stream messages to a feed and return its sink, without the post that marks the end."""

    async def run() -> RecordingSink:
        server = XServer()
        sink = RecordingSink()
        async with server.listening(), running(feed(server, **settings), sink) as task:
            for message in (*messages, line(item(50, "the end of bitcoin"))):
                await server.send(message)
            await until(lambda: "the end of bitcoin" in [event.text for event in sink.events], task)
        sink.events.pop()
        return sink

    return asyncio.run(run())


def test_a_post_is_emitted_with_all_its_fields() -> None:
    (event,) = on_the_stream(line(item(1, "Bitcoin > gold\n& so on"))).events
    now = event.observed_at
    assert event == TweetPosted(
        id=tweet_id(item(1, "")),
        key="BTC",
        occurred_at=START_NS + NS_PER_S,
        observed_at=now,
        author="who",
        text="Bitcoin > gold\n& so on",
        followers=1_200,
        retweets=4,
        url=f"https://x.com/who/status/{tweet_id(item(1, ''))}",
    )


def test_a_post_is_emitted_once_per_matching_key_and_counted_if_none_match() -> None:
    sink = on_the_stream(line(item(1, "Bitcoin and Ethereum")), line(item(2, "lunch")))
    first = tweet_id(item(1, ""))
    assert [(event.id, event.key) for event in sink.events] == [(first, "BTC"), (f"{first}/ETH", "ETH")]
    assert sink.skipped == {"no key": 1}


def test_long_posts_are_complete_and_retweets_are_marked() -> None:
    long = {"data": post(item(1, "btc …")) | {"note_tweet": {"text": "btc " + "word " * 100}}}
    again = {"data": post(item(2, "btc")) | {"referenced_tweets": [{"type": "retweeted", "id": "1"}]}}
    found = on_the_stream(*(json.dumps(each).encode() + b"\r\n" for each in (long, again))).events
    assert [len(event.text) for event in found] == [504, 3]
    assert [event.is_retweet for event in found] == [False, True]
    assert found[0].author == post(item(1, ""))["author_id"]


def test_a_post_without_a_timestamp_gets_the_time_of_its_id() -> None:
    message = {"data": {"id": tweet_id(item(3, "")), "text": "btc"}}
    (event,) = on_the_stream(json.dumps(message).encode() + b"\r\n").events
    assert event.occurred_at == START_NS + 3 * NS_PER_S == at_id(id_at(event.occurred_at))


@pytest.mark.parametrize(
    "garbled",
    [
        b"{",
        b"[]",
        b"\xff\xfe",
        b'{"data": 7}',
        b'{"data": {"id": "1"}}',
        b'{"data": {"id": "one", "text": "btc"}}',
        b"[" * 5_000,
        b"\x00",
    ],
)
def test_an_invalid_line_is_reported_and_skipped(garbled: bytes) -> None:
    sink = on_the_stream(garbled + b"\r\n")
    assert sink.events == []
    assert len(sink.refused) == 1


def test_a_reported_line_hides_the_token() -> None:
    ((_, message),) = on_the_stream(f'{{"data": "{TOKEN}"}}\r\n'.encode()).refused
    assert message == '{"data": "(hidden)"}'


def test_control_characters_are_removed() -> None:
    (event,) = on_the_stream(line(item(1, "btc \x1b[31m\x00 up"))).events
    assert event.text == "btc [31m up"


def test_reads_split_lines_and_ignores_keep_alives() -> None:
    message = line(item(1, "bitcoin ☃"))
    cut = message.index("☃".encode()) + 1
    sink = on_the_stream(b"\r\n", message[:cut], message[cut:], b"\r\n\r\n")
    assert [event.text for event in sink.events] == ["bitcoin ☃"]
    assert sink.refused == []
    assert sink.heartbeats >= 4


@given(st.lists(st.integers(1, 400), max_size=20))
def test_posts_do_not_depend_on_how_the_stream_is_chunked(steps: list[int]) -> None:
    data = b"\r\n".join(line(item(n, f"bitcoin ☃ {n}")) for n in range(3))

    class Response:
        content: Any

        async def iter_any(self) -> AsyncIterator[bytes]:
            at = 0
            for step in [*steps, len(data)]:
                yield data[at : at + step]
                at += step

    async def run() -> RecordingSink:
        response = Response()
        sink = RecordingSink()
        response.content = response
        with pytest.raises(FeedError, match="X closed the stream"):
            await X("x", XFeed(keys=KEYS, per_day_usd=CAP))._read(cast("aiohttp.ClientResponse", response), sink)
        return sink

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("X_BEARER_TOKEN", TOKEN)
        assert [event.text for event in asyncio.run(run()).events] == [f"bitcoin ☃ {n}" for n in range(3)]


def test_stream_rules_follow_the_settings_and_leave_other_rules_alone() -> None:
    async def run() -> list[dict[str, str]]:
        server = XServer()
        server.rules = [
            {"id": "1", "value": "cats", "tag": "somebody's"},
            {"id": "2", "value": "litecoin", "tag": "quorum/x/LTC"},
            {"id": "3", "value": BTC_RULE, "tag": "quorum/x/BTC"},
            {"id": "4", "value": "other", "tag": "quorum/other/BTC"},
        ]
        for _ in range(2):
            async with server.listening(), running(feed(server), RecordingSink()):
                await server.send(b"\r\n")
        assert (
            server.requests["POST /2/tweets/search/stream/rules"] == 2
        )  # one deletes and one adds rules, both in the first run
        return server.rules

    assert [(rule["value"], rule.get("tag")) for rule in asyncio.run(run())] == [
        ("cats", "somebody's"),
        (BTC_RULE, "quorum/x/BTC"),
        ("other", "quorum/other/BTC"),
        (ETH_RULE, "quorum/x/ETH"),
    ]


def test_a_duplicate_rule_is_accepted_but_a_refused_rule_is_an_error() -> None:
    async def run() -> FeedError:
        server = XServer()
        server.rule_errors = [{"title": "DuplicateRule", "value": BTC_RULE}]
        async with server.listening():
            async with running(feed(server), RecordingSink()):
                await server.send(b"\r\n")
            server.rules = []
            server.rule_errors = [{"title": "RulesCapExceeded", "detail": "Rule cap is 5"}]
            return await failure(feed(server))

    error = asyncio.run(run())
    assert "X rejected a rule: RulesCapExceeded: Rule cap is 5" in str(error)
    assert error.retry_after_s == 300


def answered(*responses: web.Response) -> tuple[list[FeedError], str]:
    """Return the errors and log messages of a feed that gets these responses in turn, all at START_NS."""

    async def run() -> tuple[list[FeedError], str]:
        server = XServer()
        sink = RecordingSink(lambda: START_NS)
        async with server.listening():
            asked = feed(server)
            server.refusals = list(responses)
            return [await failure(asked, sink) for _ in responses], sink.logged

    return asyncio.run(run())


def test_an_authentication_error_does_not_reveal_the_token() -> None:
    for status in (401, 403):
        (error,), logged = answered(problem(status, "Unauthorized", f"Bearer {TOKEN} is not known"))
        assert f"X denied access ({status} Unauthorized: Bearer (hidden) is not known)" in str(error)
        assert "X_BEARER_TOKEN" in str(error)
        assert TOKEN not in str(error) + logged
        assert error.retry_after_s == 300


def test_rate_and_connection_limits_set_the_retry_delay() -> None:
    reset = str(START_NS // NS_PER_S + 595)
    (error,), _ = answered(problem(429, "Too Many Requests", "Too Many Requests", **{"x-rate-limit-reset": reset}))
    assert error.retry_after_s == 595
    full = "This stream is currently at the maximum allowed connection limit."
    connections = problem(429, "ConnectionException", full)
    errors, _ = answered(connections, web.Response(status=429), web.Response(status=429))
    assert [error.retry_after_s for error in errors] == [60, 120, 240]
    assert full in str(errors[0])


def test_server_errors_double_the_retry_delay_up_to_320_s() -> None:
    errors, _ = answered(*(web.Response(status=503, body=b"<html>") for _ in range(8)))
    assert [error.retry_after_s for error in errors] == [5, 10, 20, 40, 80, 160, 320, 320]


def test_a_response_that_is_not_json_is_an_error() -> None:
    (error,), _ = answered(web.Response(body=b"<html>it works</html>"))
    assert "an unexpected response" in str(error)


def test_connection_failures_retry_at_once_then_in_steps_of_250_ms() -> None:
    async def run() -> list[FeedError]:
        server = XServer()
        async with server.listening():
            asked = feed(server)
        return [await failure(asked) for _ in range(4)]

    errors = asyncio.run(run())
    assert [error.retry_after_s for error in errors] == [0, 0.25, 0.5, 0.75]
    assert TOKEN not in str(errors)


def test_the_reason_for_a_disconnect_by_x_is_reported() -> None:
    async def run() -> FeedError:
        server = XServer()
        async with server.listening(), running(feed(server), RecordingSink()) as task:
            ends = {"errors": [{"title": "operational-disconnect", "detail": "disconnected upstream"}]}
            await server.send(json.dumps(ends).encode() + b"\r\n")
            with pytest.raises(FeedError) as raised:
                await asyncio.wait_for(task, PATIENCE_S)
            return raised.value

    error = asyncio.run(run())
    assert "X closed the stream: operational-disconnect: disconnected upstream" in str(error)
    assert error.retry_after_s == 0


def test_a_post_cut_off_by_a_disconnect_is_backfilled_by_search() -> None:
    async def run() -> tuple[RecordingSink, FeedError]:
        server = XServer()
        sink = RecordingSink()
        async with server.listening():
            async with running(feed(server), sink) as task:
                await server.stream(item(1, "bitcoin one"))
                await server.send(line(item(2, "bitcoin two"))[:-30])
                await until(lambda: sink.events, task)
                await server.cut()
                with pytest.raises(FeedError) as raised:
                    await asyncio.wait_for(task, PATIENCE_S)
            assert [event.text for event in sink.events] == ["bitcoin one"]
            server.published = [item(1, "bitcoin one"), item(2, "bitcoin two")]
            async with running(feed(server), sink, since_of(TweetPosted, "BTC", START_NS + NS_PER_S)) as task:
                await until(lambda: len(sink.events) > 2, task)
        return sink, raised.value

    sink, error = asyncio.run(run())
    assert [event.text for event in sink.events] == ["bitcoin one", "bitcoin one", "bitcoin two"]
    assert len(set(sink.ids)) == 2
    assert "connection failed" in str(error)


def test_a_silent_stream_times_out() -> None:
    async def run() -> FeedError:
        server = XServer()
        async with server.listening(), running(feed(server, stale_s=0.2), RecordingSink()) as task:
            keep_alive = asyncio.create_task(server.send(b"\r\n"))  # the feed may have given up before it is sent
            with pytest.raises(FeedError) as raised:
                await asyncio.wait_for(task, PATIENCE_S)
            keep_alive.cancel()
            return raised.value

    assert "timed out" in str(asyncio.run(run()))


def test_backfills_missed_posts_across_pages_in_order() -> None:
    async def run() -> tuple[RecordingSink, XServer]:
        server = XServer()
        sink = RecordingSink()
        server.published = [item(n, f"bitcoin {n}") for n in range(7)]
        server.page_size = 3
        since = since_of(TweetPosted, "BTC", START_NS + 31 * NS_PER_S)
        async with server.listening(), running(feed(server), sink, since) as task:
            await server.stream(item(50, "bitcoin now"))
            await until(lambda: len(sink.events) == 7, task)
        return sink, server

    sink, server = asyncio.run(run())
    # the search starts 30 s before the newest post, because posts do not arrive in the order of their ids
    assert [event.text for event in sink.events] == [*(f"bitcoin {n}" for n in range(1, 7)), "bitcoin now"]
    assert {search["query"] for search in server.searches} == {BTC_RULE}
    assert {search["since_id"] for search in server.searches} == {str(id_at(START_NS + NS_PER_S))}
    assert len(server.searches) == 2


def test_a_gap_over_a_week_is_searched_as_far_back_as_x_allows() -> None:
    async def run() -> XServer:
        server = XServer()
        since = since_of(TweetPosted, "ETH", START_NS - 30 * 86_400 * NS_PER_S)
        async with server.listening(), running(feed(server), RecordingSink(), since) as task:
            await until(lambda: server.searches, task)
        return server

    (search,) = asyncio.run(run()).searches
    assert "since_id" not in search
    assert search["start_time"].endswith("Z")


def test_reports_a_gap_longer_than_repair_pages() -> None:
    async def run() -> RecordingSink:
        server = XServer()
        sink = RecordingSink()
        server.published = [item(n, f"bitcoin {n}") for n in range(7)]
        server.page_size = 2
        since = since_of(TweetPosted, "BTC", START_NS)
        async with server.listening(), running(feed(server, repair_pages=2), sink, since) as task:
            await until(lambda: len(sink.events) == 4, task)
        return sink

    sink = asyncio.run(run())
    assert [event.text for event in sink.events] == [f"bitcoin {n}" for n in range(3, 7)]
    assert "a gap has more than 2 pages" in sink.refused[0][0]


def test_a_rule_that_is_too_long_for_one_search_is_searched_in_parts() -> None:
    words = ("bitcoin", *(f"{n:040}" for n in range(20)))

    async def run() -> XServer:
        server = XServer()
        sink = RecordingSink()
        server.published = [item(1, "bitcoin")]
        since = since_of(TweetPosted, "BTC", START_NS)
        async with server.listening(), running(feed(server, keys={"BTC": words}), sink, since) as task:
            await until(lambda: sink.events, task)
        assert len(sink.events) == 1
        return server

    queries = [search["query"] for search in asyncio.run(run()).searches]
    assert [sum(word in query for query in queries) for word in words] == [1] * len(words)
    assert [query[-13:] for query in queries] == [") -is:retweet"] * 2


def test_rejects_a_rule_longer_than_x_allows() -> None:
    with pytest.raises(FeedError, match="the rule for BTC has 2,872 characters, but X allows 1,024; use fewer words"):
        X("x", XFeed(keys={"BTC": tuple(f"{n:0100}" for n in range(27))}))


@pytest.mark.parametrize(
    ("token", "why"), [("", "set the environment"), ("a\nb", "contains characters that no key has"), ("tö", "no key")]
)
def test_rejects_an_invalid_token_without_revealing_it(monkeypatch: pytest.MonkeyPatch, token: str, why: str) -> None:
    monkeypatch.setenv("X_BEARER_TOKEN", token)
    with pytest.raises(SecretError, match=why) as raised:
        X("x", XFeed(keys=KEYS))
    assert not token or token not in str(raised.value)
