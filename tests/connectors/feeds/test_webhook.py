"""The webhook feed: signatures, replayed requests, and which events may be posted."""

import asyncio
import json
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any

import aiohttp
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.feeds.settings import WebhookFeed
from quorum.connectors.feeds.webhook import SIGNATURE, TIMESTAMP, WebhookServer, sign
from quorum.connectors.text_cleaning import address_id
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.errors import FeedError, KafkaError, SecretError
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, until
from tests.support.patience import PATIENCE_S

SECRET = "a secret of the test's own"
KEYS = {"BTC": ("bitcoin",), "ETH": ("ethereum",)}
Answer = tuple[int, Any]


@pytest.fixture(autouse=True)
def _secret() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUM_WEBHOOK_SECRET", SECRET)
        yield


ALL: dict[str, Any] = {"publish": ("news", "tweets", "trades"), "instruments": ("BTC/USD@x",)}
"""Settings of a webhook that accepts more than news."""


def webhook(**settings: Any) -> WebhookServer:
    return WebhookServer("hook", WebhookFeed(**dict[str, Any]({"keys": KEYS, "port": 0} | settings)))


def signed(body: bytes, *, secret: str = SECRET, at: float = 0) -> dict[str, str]:
    stamp = str(int(time.time() + at))
    return {TIMESTAMP: stamp, SIGNATURE: sign(secret, stamp, body)}


def posted(*requests: tuple[bytes, dict[str, str] | None], **settings: Any) -> tuple[list[Answer], RecordingSink]:
    """Post each body, signed unless it has headers. Return the responses and the sink."""

    async def run() -> tuple[list[Answer], RecordingSink]:
        sink = RecordingSink()
        hook = webhook(**settings)
        answers = []
        async with running(hook, sink) as task, aiohttp.ClientSession() as session:
            await until(lambda: hook.port, task)
            for body, headers in requests:
                sent = signed(body) if headers is None else headers
                async with session.post(f"http://127.0.0.1:{hook.port}/", data=body, headers=sent) as response:
                    answers.append((response.status, await response.json()))
        return answers, sink

    return asyncio.run(run())


def answer(body: object, headers: dict[str, str] | None = None, **settings: Any) -> tuple[int, str, RecordingSink]:
    """Post one body. Return the status, the error message and the sink."""
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    ((status, response),), sink = posted((data, headers), **settings)
    return status, response.get("error", ""), sink


def trade(**others: Any) -> dict[str, Any]:
    now = time.time_ns()
    times = {"occurred_at": now, "observed_at": now}
    event = {"type": "TradeTicked", "id": "BTC/USD@x/trade/1", "key": "BTC/USD@x", "price": 1.5, "size": 2.0}
    return event | times | others


def test_a_posted_text_is_emitted_as_news() -> None:
    text = {"title": "<b>Bitcoin</b> &amp; gold", "text": "so", "url": "https://e.org/1", "source": "me"}
    status, _, sink = answer(text | {"published_at": "2024-01-02T10:00:00+01:00"})
    assert status == 202
    assert sink.events == [
        NewsPublished(
            id=address_id("https://e.org/1"),
            key="BTC",
            occurred_at=1_704_186_000 * NS_PER_S,
            observed_at=sink.events[0].observed_at,
            source="me",
            title="Bitcoin & gold",
            text="so",
            url="https://e.org/1",
        )
    ]


def test_a_text_with_an_author_but_no_title_is_emitted_as_a_tweet() -> None:
    _, _, sink = answer({"text": "to the moon", "author": "ann", "key": "ETH", "id": "7"}, **ALL)
    (event,) = sink.events
    assert isinstance(event, TweetPosted)
    assert (event.id, event.key, event.author, event.occurred_at) == ("7", "ETH", "ann", event.observed_at)


def test_a_batch_is_emitted_and_texts_without_a_matching_key_are_counted() -> None:
    items = [{"title": "Bitcoin, Ethereum"}, {"title": "lunch"}, trade()]
    ((status, response),), sink = posted((json.dumps(items).encode(), None), **ALL)
    assert (status, response) == (202, {"published": 3, "unmatched": 1})
    assert [event.key for event in sink.events] == ["BTC", "ETH", "BTC/USD@x"]
    assert sink.skipped == {"no key": 1}
    assert isinstance(sink.events[2], TradeTicked)


def test_a_text_without_an_id_always_gets_the_same_id() -> None:
    _, sink = posted((b'{"title": "bitcoin"}', None), (b'{"title": "bitcoin" }', None))
    assert len(sink.events) == 2
    assert len(set(sink.ids)) == 1


def test_rejects_a_replayed_request() -> None:
    body = json.dumps({"title": "bitcoin"}).encode()
    headers = signed(body)
    answers, sink = posted(
        (body, headers), (body, headers), (body, headers | {SIGNATURE: "sha256=" + headers[SIGNATURE]})
    )
    assert [status for status, _ in answers] == [202, 409, 409]
    assert answers[1][1] == {"error": "duplicate request: it was already accepted"}
    assert len(sink.events) == 1


def test_a_rejected_request_may_be_sent_again() -> None:
    body = b'{"title": 7}'
    headers = signed(body)
    answers, _ = posted((body, headers), (body, headers))
    assert [status for status, _ in answers] == [422, 422]


def test_signatures_match_those_of_openssl() -> None:
    """The expected value is from: printf '1700000000.{}' | openssl dgst -sha256 -hmac 'a secret of the test'"""
    assert sign("a secret of the test", "1700000000", b"{}") == (
        "77015228df40a44ad02ef65e70e770c10f1bf3a669df86866f995388ea6846a8"
    )


BODY = b'{"title": "bitcoin"}'


@pytest.mark.parametrize(
    ("headers", "why"),
    [
        (dict, "the header X-Quorum-Timestamp must contain the Unix time in seconds"),
        (lambda: {TIMESTAMP: "now"}, "must contain the Unix time in seconds"),
        (lambda: {TIMESTAMP: "9" * 40}, "must contain the Unix time in seconds"),
        (lambda: {TIMESTAMP: "²"}, "must contain the Unix time in seconds"),
        (lambda: {TIMESTAMP: str(int(time.time()))}, "does not match the body and timestamp; check the secret"),
        (lambda: signed(BODY, at=-302), "is over 300 s off this machine's clock; sign each request when sending it"),
        (lambda: signed(BODY, at=330), "is over 300 s off this machine's clock"),
        (lambda: signed(BODY, secret="another secret, as long"), "check the secret"),
        (lambda: signed(BODY + b" "), "check the secret"),
        (lambda: signed(BODY) | {TIMESTAMP: str(int(time.time()) - 9)}, "check the secret"),
        (lambda: signed(BODY) | {SIGNATURE: "ü"}, "check the secret"),
        (lambda: signed(BODY) | {SIGNATURE: signed(BODY)[SIGNATURE][:-1]}, "check the secret"),
    ],
)
def test_rejects_a_missing_expired_or_wrong_signature(headers: Callable[[], dict[str, str]], why: str) -> None:
    status, error, sink = answer(BODY, headers())
    assert status == 401
    assert why in error
    assert sink.events == []
    assert [reason for reason, _ in sink.refused] == [error]
    assert SECRET not in error + sink.logged


@given(st.binary(max_size=64), st.integers(0, 63), st.integers(0, 15))
def test_moving_a_digit_from_timestamp_to_body_changes_the_signature(body: bytes, place: int, digit: int) -> None:
    right = sign(SECRET, "1700000000", body)
    wrong = f"{right[:place]}{digit:x}{right[place + 1 :]}"
    assert (wrong == right) == (right[place] == f"{digit:x}")
    assert sign(SECRET, "170000000", b"0" + body) != right


@pytest.mark.parametrize(
    ("body", "why"),
    [
        (b"", "not a JSON object"),
        (b"{", "not a JSON object"),
        (b"[1", "the body is not valid JSON"),
        (b"7", "not a JSON object"),
        (b"\xff", "not a JSON object"),
        (b"[" * 5_000, "the body is not valid JSON"),
        ([{"title": "bitcoin"}, 7], "item 1: not a JSON object"),
        ([{"title": "x"}] * 1_001, "the body contains over 1,000 items"),
        ({}, "title and text are both empty; set at least one"),
        ({"title": "<p></p>"}, "title and text are both empty"),
        ({"title": "bitcoin", "tilte": "x"}, "unknown field `tilte`"),
        ({"title": 7}, "Expected `str`, got `int`"),
        ({"title": "bitcoin", "published_at": "yesterday"}, "published_at is not a valid time"),
        ({"type": "Nonsense"}, "'Nonsense' is not a type of event"),
        (trade(price=-1), "TradeTicked.price"),
        (trade(observed_at=1), "TradeTicked.observed_at"),
        (
            trade(occurred_at=time.time_ns() + 10**15, observed_at=time.time_ns() + 10**15),
            "observed_at is in the future",
        ),
        (trade(book="mine"), "book, seq and cause are set by Quorum"),
        (trade(colour="red"), "TradeTicked.colour"),
    ],
)
def test_rejects_an_invalid_body_and_emits_nothing(body: object, why: str) -> None:
    status, error, sink = answer(body, **ALL)
    assert (status, sink.events) == (422, [])
    assert why in error
    assert "\n" not in error


def test_rejects_a_kill_switch_command_even_if_signed() -> None:
    now = time.time_ns()
    pulled = KillSwitchPulled(id="1", key="mine", occurred_at=now, observed_at=now, operator="x")
    status, error, sink = answer(encode(pulled), **ALL)
    assert (status, sink.events) == (403, [])
    assert "KillSwitchPulled is not accepted here" in error


def article(**others: Any) -> dict[str, Any]:
    """Return a complete `NewsPublished` event as a dict."""
    return {key: each for key, each in trade(key="BTC").items() if key not in ("price", "size")} | {
        "type": "NewsPublished",
        "source": "me",
        "title": "bitcoin",
        **others,
    }


@pytest.mark.parametrize(
    ("body", "settings"),
    [
        (trade(), {}),
        ({"text": "bitcoin", "author": "ann"}, {}),
        ({"title": "bitcoin", "key": "DOGE"}, {}),
        (article(key="DOGE"), {}),
        ([{"title": "bitcoin"}, trade()], {}),
        (trade(key="ETH/USD@x"), ALL),
        (trade(key="BTC"), ALL),
        (article(key="BTC/USD@x"), ALL),
        (trade(), ALL | {"publish": ("news", "bars")}),
    ],
)
def test_rejects_event_types_and_keys_that_are_not_configured(body: object, settings: dict[str, Any]) -> None:
    status, error, sink = answer(body, **settings)
    assert (status, sink.events) == (403, [])
    assert "is not accepted" in error
    assert [reason for reason, _ in sink.refused] == [error]


def test_emits_events_of_configured_types_and_keys() -> None:
    assert answer(article())[2].events[0].key == "BTC"
    assert answer(trade(), keys={}, publish=("trades",), instruments=("BTC/USD@x",))[2].events[0].key == "BTC/USD@x"


@pytest.mark.parametrize(
    "settings", [{"keys": {}}, {"publish": ["trades"]}, {"publish": ["news", "bars"]}, {"instruments": ["BTC/USD@x"]}]
)
def test_rejects_settings_with_event_types_but_no_keys_or_keys_but_no_types(settings: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="requires one of them"):
        webhook(**settings)


def test_a_batch_with_one_invalid_item_emits_nothing() -> None:
    status, error, sink = answer([{"title": "bitcoin"}, {"title": 7}])
    assert (status, sink.events) == (422, [])
    assert error.startswith("item 1: ")


def test_rejects_a_body_over_the_size_limit() -> None:
    status, error, _ = answer({"title": "x" * 5_000}, max_body_bytes=2_000)
    assert (status, error) == (413, "the body is larger than 2,000 bytes; split it")


def test_rejects_a_compressed_body() -> None:
    status, error, _ = answer(BODY, signed(BODY) | {"Content-Encoding": "x-own"})
    assert status == 415
    assert "must not be compressed" in error


def test_rejects_other_methods_and_paths() -> None:
    async def run() -> list[int]:
        hook = webhook(path="/in")
        sink = RecordingSink()
        async with running(hook, sink) as task, aiohttp.ClientSession() as session:
            await until(lambda: hook.port, task)
            where = f"http://127.0.0.1:{hook.port}"
            statuses = []
            for method, path in (("GET", "/in"), ("PUT", "/in"), ("POST", "/"), ("POST", "/in/../")):
                async with session.request(method, where + path, data=BODY, headers=signed(BODY)) as response:
                    statuses.append(response.status)
            return statuses

    assert asyncio.run(run()) == [405, 405, 404, 404]


def test_a_broker_failure_returns_503_and_ends_the_feed() -> None:
    class Full(RecordingSink):
        def put(self, event: Any) -> None:
            raise KafkaError("the broker takes nothing")

    async def run() -> int:
        hook = webhook()
        async with running(hook, Full()) as task, aiohttp.ClientSession() as session:
            await until(lambda: hook.port, task)
            async with session.post(f"http://127.0.0.1:{hook.port}/", data=BODY, headers=signed(BODY)) as response:
                status = response.status
            with pytest.raises(KafkaError, match="the broker takes nothing"):
                await asyncio.wait_for(task, PATIENCE_S)
            return status

    assert asyncio.run(run()) == 503


def test_a_port_in_use_is_an_error() -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        error = asyncio.run(failure(webhook(port=port)))
    assert f"feed hook: cannot listen on 127.0.0.1:{port}: " in str(error)


def test_rejects_a_short_or_missing_secret_without_revealing_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_WEBHOOK_SECRET", "hunter2")
    with pytest.raises(FeedError, match="needs at least 16 characters") as raised:
        webhook()
    assert "hunter2" not in str(raised.value)
    monkeypatch.delenv("QUORUM_WEBHOOK_SECRET")
    with pytest.raises(SecretError, match="set the environment variable QUORUM_WEBHOOK_SECRET"):
        webhook()
