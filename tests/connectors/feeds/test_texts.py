"""Common parts of the text feeds: keywords, HTML to plain text, timestamps, retry delays and hidden secrets."""

import html
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.feeds.http import HttpFeed
from quorum.connectors.feeds.settings import load_feeds
from quorum.connectors.feeds.texts import Keys, TextPublisher, iso, iso_ns, text_event
from quorum.connectors.html_text import plain_text
from quorum.connectors.retry_after import retry_delay_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.fields import MAX_NOTE_CHARS, MAX_TEXT_CHARS
from quorum.streams.workers.feeds.feed_kinds import open_feed
from tests.support.connectors.feeds.texts_told import RecordingSink

KEYS = Keys({"BTC": ("bitcoin", "btc", "digital gold"), "C++": ("c++",), "ETH": ("eth",), "ÖL": ("öl",)})


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("Bitcoin falls", ["BTC"]),
        ("BITCOIN", ["BTC"]),
        ("$BTC, #eth!", ["BTC", "ETH"]),
        ("(btc)", ["BTC"]),
        ("bitcoins", []),
        ("altbitcoin", []),
        ("btc_usd", []),
        ("ethics, method, Ethereum", []),
        ("digital\n gold", ["BTC"]),
        ("digital goldfish", []),
        ("https://t.co/btc and http://eth/ too", []),
        ("c++ or C++.", ["C++"]),
        ("ÖL steigt", ["ÖL"]),
        ("", []),
    ],
)
def test_keywords_match_whole_words_only(text: str, keys: list[str]) -> None:
    assert KEYS.of(text) == keys


@given(st.text(max_size=40), st.text(max_size=40))
def test_a_keyword_matches_between_any_non_word_characters(before: str, after: str) -> None:
    left = before[-1:].isalnum() or before.endswith("_")
    right = after[:1].isalnum() or after.startswith("_")
    if not left and not right and "//" not in before:
        assert "BTC" in KEYS.of(f"{before}bTc{after}")


@pytest.mark.parametrize(
    ("markup", "plain"),
    [
        ("<p>one</p><p>two</p>", "one two"),
        ("a &lt; b &amp;&amp; c &#62; d", "a < b && c > d"),
        ("1 < 2 and 3 > 2", "1 < 2 and 3 > 2"),
        ("<script>if (a<b) x()</script>left", "left"),
        ("<STYLE type=x>p{}</STYLE >left", "left"),
        ("<script>never closed", ""),
        ("a<!-- <b>no</b> -->b", "a b"),
        ("a<!-- never closed", "a<!-- never closed"),
        ("a<!-- never > closed", "a"),
        ("<![CDATA[x]]>", ""),
        ("<?php x ?>y", "y"),
        ("price <x", "price <x"),
        ("<a href='x'>link</a>", "link"),
        ("&lt;script&gt;", "<script>"),
        ("&#0;&#x1b;x", "\ufffdx"),
        ("&nosuch; &amp", "&nosuch; &"),
    ],
)
def test_html_is_converted_to_plain_text(markup: str, plain: str) -> None:
    assert plain_text(markup) == plain


@given(st.lists(st.sampled_from(["<", ">", "<a ", "</", "<!--", "-->", "<script>", "x", "&", " ", "'", '"', "/>"])))
def test_any_html_converts_without_growing(parts: list[str]) -> None:
    assert len(plain_text("".join(parts))) <= len("".join(parts))


@given(st.text())
def test_escaped_text_is_restored(text: str) -> None:
    assert plain_text(html.escape(text)) == " ".join(html.unescape(html.escape(text)).split())


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("2024-01-02T10:00:00Z", 1_704_189_600 * NS_PER_S),
        ("2024-01-02T10:00:00.123456Z", 1_704_189_600 * NS_PER_S + 123_456_000),
        ("2024-01-02T11:00:00+01:00", 1_704_189_600 * NS_PER_S),
        (" 2024-01-02 10:00:00 ", 1_704_189_600 * NS_PER_S),
        ("soon", None),
        ("", None),
        ("0001-01-01T00:00:00+23:00", None),
    ],
)
def test_parses_iso_timestamps(text: str, at: int | None) -> None:
    assert iso_ns(text) == at
    if at is not None and at % NS_PER_S == 0:
        assert iso(at) == "2024-01-02T10:00:00Z"


def test_fields_are_truncated_to_the_limits_of_the_event() -> None:
    sink = RecordingSink()
    long = "bitcoin " * 5_000
    event = text_event(NewsPublished, sink, None, id="i" * 900, source="s\n" * 900, title=long, text=long, url=long)
    TextPublisher(NewsPublished, {"BTC": ("bitcoin",)}).publish(sink, event)
    (published,) = sink.events
    assert [len(part) for part in (published.id, published.source, published.title, published.text, published.url)] == [
        512,
        512,
        MAX_NOTE_CHARS,
        MAX_TEXT_CHARS,
        MAX_NOTE_CHARS,
    ]


def test_news_with_a_blank_title_is_skipped_and_counted() -> None:
    sink = RecordingSink()
    event = text_event(NewsPublished, sink, None, id="1", source="s", title=" \x00", text="bitcoin", url="")
    assert TextPublisher(NewsPublished, {"BTC": ("bitcoin",)}).publish(sink, event) == 0
    assert sink.skipped == {"says nothing": 1}


@pytest.mark.parametrize(
    ("headers", "wait_s"),
    [
        ({"Retry-After": "7"}, 7),
        ({"retry-after": "Thu, 01 Jan 1970 00:01:50 GMT"}, 10),
        ({"Retry-After": "Thu, 01 Jan 1970 00:00:00 GMT"}, 0),
        ({"Retry-After": "soon"}, 0),
        ({"Retry-After": "-7"}, 0),
        ({"Retry-After": "9" * 30}, 86_400),
        ({"x-rate-limit-reset": "130"}, 30),
        ({"x-rate-limit-reset": "1"}, 0),
        ({"x-rate-limit-reset": "never"}, 0),
        ({}, 0),
    ],
)
def test_reads_the_retry_delay_from_the_response_headers(headers: dict[str, str], wait_s: float) -> None:
    assert retry_delay_s(web.Response(headers=headers).headers, 100 * NS_PER_S, or_reset=True) == wait_s


def test_service_errors_are_printable_and_hide_secrets() -> None:
    service = HttpFeed(
        "x",
        "https://ann:pa55@e.org:8443/feed?key=k3y",
        TextPublisher(NewsPublished, {}),
        secret="t0ken",
        headers={},
        if_denied="",
    )
    error = service.error("it says\x1b[31m t0ken, pa55 and key=k3y")
    assert str(error) == "feed x: https://e.org:8443/feed: it says\\x1b[31m (hidden), (hidden) and (hidden)"


FEEDS = """
feeds:
  posts: {kind: x, keys: {BTC: [bitcoin, btc]}}
  articles: {kind: newsapi, keys: {BTC: [bitcoin]}, language: en}
  site: {kind: rss, url: "https://example.org/rss", keys: {BTC: [bitcoin]}}
  lines: {kind: files, path: in, publish: tweets, key: BTC, source: me}
  hook: {kind: webhook, keys: {BTC: [bitcoin]}, port: 0}
"""


def test_opens_each_text_feed_by_its_kind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("X_BEARER_TOKEN", "NEWSAPI_KEY", "QUORUM_WEBHOOK_SECRET"):
        monkeypatch.setenv(variable, "a secret of some length")
    path = tmp_path / "feeds.yaml"
    path.write_text(FEEDS)
    opened: dict[str, Any] = {name: open_feed(name, settings) for name, settings in load_feeds(path).items()}
    assert [type(feed).__name__ for feed in opened.values()] == ["X", "NewsApi", "Rss", "Files", "WebhookServer"]
    assert all(feed.streams[0][1] == "BTC" for feed in opened.values())
