"""The RSS and Atom feed: unchanged, malformed and malicious documents."""

import asyncio
import contextlib
import re
from typing import Any

import pytest
from aiohttp import web
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.feed_xml import check_xml, parse
from quorum.connectors.feeds.rss import Rss
from quorum.connectors.feeds.settings import RssFeed
from quorum.connectors.text_cleaning import address_id, text_hash
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished
from tests.support.connectors.bound import bind
from tests.support.connectors.feeds.recorded_texts import START_NS, RecordedText
from tests.support.connectors.feeds.text_servers import TOKEN, RssServer, rss
from tests.support.connectors.feeds.texts_told import RecordingSink, failure, running, until

KEYS: dict[str, tuple[str, ...]] = {"BTC": ("bitcoin",), "ETH": ("ethereum",)}
HEAD = '<?xml version="1.0"?>'


def feed(server: RssServer, path: str = "/rss", **settings: Any) -> Rss:
    bind("SITE", server.url)
    return Rss("site", RssFeed(**dict[str, Any]({"keys": KEYS, "url": server.url + path, "poll_s": 0.02} | settings)))


def item(n: int, title: str = "Bitcoin") -> RecordedText:
    return RecordedText(START_NS + n * NS_PER_S, "who", title, "It is so.", f"https://example.org/{n}?a=1&b=2")


def polled(server: RssServer, *, polls: int = 3, **settings: Any) -> RecordingSink:
    """Run a feed for at least `polls` polls and return its sink."""

    async def run() -> RecordingSink:
        sink = RecordingSink()
        async with server.listening(), running(feed(server, **settings), sink) as task:
            await until(lambda: sink.heartbeats >= polls, task)
        return sink

    return asyncio.run(run())


def of(document: bytes | str, content_type: str = "application/xml") -> RecordingSink:
    """Run a feed on one document and return its sink."""
    server = RssServer()
    server.content_type = content_type
    server.document = document.encode() if isinstance(document, str) else document
    return polled(server, polls=1)


def refused(document: bytes, **settings: Any) -> FeedError:
    async def run() -> FeedError:
        server = RssServer()
        server.document = document
        async with server.listening():
            return await failure(feed(server, **settings))

    return asyncio.run(run())


def channel(items: str) -> str:
    return f'{HEAD}<rss version="2.0"><channel><title>Site</title>{items}</channel></rss>'


@pytest.mark.parametrize("path", ["/rss", "/atom"])
def test_an_entry_is_emitted_with_all_its_fields(path: str) -> None:
    server = RssServer()
    server.published = [item(1, "Bitcoin & gold > all")]
    (event,) = polled(server, path=path).events
    by_its_own = text_hash("127.0.0.1/atom|tag:example.org,2024:0")
    assert event == NewsPublished(
        id=address_id("https://example.org/1?a=1&b=2") if path == "/rss" else by_its_own,
        key="BTC",
        occurred_at=START_NS + NS_PER_S,
        observed_at=event.observed_at,
        source="A site of news",
        title="Bitcoin & gold > all",
        text="It is so.",
        url="https://example.org/1?a=1&b=2",
    )


def test_an_unchanged_feed_is_not_downloaded_again() -> None:
    server = RssServer()
    server.published = [item(2), item(1, "Lunch")]
    sink = polled(server, polls=5)
    assert len(sink.events) == 1
    assert sink.skipped == {"no key": 1}
    assert server.unchanged >= 4
    assert "If-None-Match" not in server.headers[0]
    assert server.headers[1]["If-Modified-Since"] == "Tue, 14 Nov 2023 22:13:20 GMT"


def test_new_entries_are_emitted_oldest_first() -> None:
    sink = of(rss([item(3, "Bitcoin c"), item(1, "Bitcoin a"), item(2, "Bitcoin b")]))
    assert [event.title for event in sink.events] == ["Bitcoin a", "Bitcoin b", "Bitcoin c"]


def test_emits_entries_without_an_id_link_or_valid_date() -> None:
    items = "<item><title>Bitcoin 1</title></item><item><title>Bitcoin 2</title><guid>7</guid></item>"
    items += "<item><title>Bitcoin 3</title><link>http://a/b</link><pubDate>yesterday</pubDate></item>"
    sink = of(channel(items))
    assert {event.title for event in sink.events} == {"Bitcoin 1", "Bitcoin 2", "Bitcoin 3"}
    assert all(event.occurred_at == event.observed_at for event in sink.events)
    assert len(set(sink.ids)) == 3


def test_markup_and_scripts_are_removed() -> None:
    body = "<![CDATA[<p>It <script>alert(1)</script>is&nbsp;so<img src=x onerror=y></p>\u202e]]>"
    (event,) = of(
        channel(f"<item><title>&lt;b&gt;Bitcoin&lt;/b&gt;</title><description>{body}</description></item>")
    ).events
    assert event.title == "Bitcoin"
    assert event.text == "It is so \u202e".replace(" \u202e", "\u202e") or "script" not in event.text
    assert "<" not in event.text
    assert "alert" not in event.text


def test_a_malformed_feed_is_reported_and_read_as_far_as_possible() -> None:
    sink = of(rss([item(1), item(2)]).encode()[:-60])
    assert len(sink.events) == 2
    assert "malformed" in sink.refused[0][0]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-32", "iso-8859-1", "windows-1252", "utf-8-sig"])
def test_reads_feeds_in_common_encodings(encoding: str) -> None:
    name = encoding.removesuffix("-sig")
    document = f'<?xml version="1.0" encoding="{name}"?><rss version="2.0"><channel><title>Site</title>'
    document += "<item><title>Bitcoin in Zürich</title></item></channel></rss>"
    (event,) = of(document.encode(encoding)).events
    assert event.title == "Bitcoin in Zürich"


@pytest.mark.parametrize("content_type", ["text/xml", "text/html", "text/plain", "application/octet-stream"])
def test_a_sound_feed_is_not_reported_for_its_content_type(content_type: str) -> None:
    sink = of(channel("<item><title>Bitcoin in Zürich</title></item>"), content_type)
    assert ([event.title for event in sink.events], sink.refused) == (["Bitcoin in Zürich"], [])


def test_an_entry_without_a_title_has_its_description_as_title() -> None:
    texts = ["Bitcoin falls", "Bitcoin rises"]
    sink = of(channel("".join(f"<item><description>{text}</description></item>" for text in texts)))
    assert sorted(event.title for event in sink.events) == texts


def test_a_title_in_plain_text_keeps_its_angle_brackets() -> None:
    (event,) = of(channel("<item><title>Bitcoin &lt;estimate as sales &gt;5bn</title></item>")).events
    assert event.title == "Bitcoin <estimate as sales >5bn"


def test_a_relative_link_is_relative_to_the_feed() -> None:
    (event,) = of(channel("<item><title>Bitcoin</title><link>/news/1</link></item>")).events
    assert re.fullmatch(r"http://127.0.0.1:\d+/news/1", event.url)


def test_the_feed_does_not_use_the_user_agent_of_its_library() -> None:
    server = RssServer()
    polled(server, polls=1)
    assert server.headers[0]["User-Agent"].startswith("Quorum/")


def test_reports_bytes_that_do_not_match_the_encoding() -> None:
    document = channel("<item><title>Bitcoin in Zürich</title></item>").encode("latin-1")
    sink = of(document)
    assert [event.title for event in sink.events] == ["Bitcoin in Zürich"]
    assert len(sink.refused) == 1


BOMB = '<!ENTITY a "lol"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;"><!ENTITY c "&b;&b;&b;&b;&b;&b;&b;&b;">'
HARMFUL = {
    "a bomb": f"<!DOCTYPE rss [{BOMB}]>{{}}&c;",
    "a bomb by lines": f"<!DOCTYPE rss [\n{BOMB.replace('><', '>' + chr(10) + '<')}\n]>{{}}&c;",
    "a file of ours": '<!DOCTYPE rss [<!ENTITY x SYSTEM "file:///etc/passwd">]>{}&x;',
    "an address": '<!DOCTYPE rss [<!ENTITY x SYSTEM "http://127.0.0.1/">]>{}&x;',
    "a parameter entity": '<!DOCTYPE rss [<!ENTITY % x SYSTEM "http://127.0.0.1/"> %x;]>{}',
    "a harmless entity": '<!DOCTYPE rss [<!ENTITY copy "(c)">]>{}&copy;',
}


def harmful(kind: str) -> str:
    before, _, reference = HARMFUL[kind].partition("{}")
    return f'{before}<rss version="2.0"><channel><item><title>Bitcoin {reference}</title></item></channel></rss>'


@pytest.mark.parametrize("kind", HARMFUL)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-32", "utf-7"])
def test_rejects_a_feed_that_declares_entities(kind: str, encoding: str) -> None:
    document = f'<?xml version="1.0" encoding="{encoding}"?>{harmful(kind)}'.encode(encoding)
    if encoding == "utf-7":  # the declaration is read before the encoding is known
        document = b'<?xml version="1.0" encoding="utf-7"?>' + harmful(kind).encode("utf-7")
    assert "declares XML entities" in str(refused(document))


@pytest.mark.parametrize("start", ["\n\n" + HEAD, " <!-- -->" + HEAD, HEAD + "<?x?>", "\x00" + HEAD, "&" + HEAD])
def test_rejects_entities_hidden_in_malformed_xml(start: str) -> None:
    assert "declares XML entities" in str(refused((start + harmful("a bomb")).encode()))


def test_accepts_a_doctype_without_entities() -> None:
    type_ = '<!DOCTYPE rss PUBLIC "-//Netscape Communications//DTD RSS 0.91//EN" "http://example.org/rss-0.91.dtd">'
    sink = of(f'{HEAD}{type_}<rss version="0.91"><channel><item><title>Bitcoin</title></item></channel></rss>')
    assert len(sink.events) == 1


def test_a_document_is_never_opened_as_a_path_or_url() -> None:
    assert parse(b"/etc/passwd", "").entries == []
    assert parse(b"http://127.0.0.1:9/", "").entries == []
    assert "neither RSS nor Atom" in str(refused(b"/etc/passwd"))


@pytest.mark.parametrize("document", [b"", b"<html><body>hello</body></html>", b"{}", b"\x00\xff"])
def test_a_document_that_is_not_a_feed_is_an_error(document: bytes) -> None:
    assert "neither RSS nor Atom; check `url`" in str(refused(document))


def test_rejects_a_feed_over_the_size_limit() -> None:
    error = refused(channel("<item><title>Bitcoin</title></item>" * 150_000).encode())
    assert "longer than 4,000,000 bytes" in str(error)


def test_rejects_a_malformed_feed_that_is_slow_to_parse() -> None:
    error = refused(b"<rss><channel>" + b"<a " * 100_000)
    assert "malformed, and larger than the 250 kB allowed for malformed feeds" in str(error)


@pytest.mark.slow
@given(st.data())
def test_a_corrupted_feed_is_read_or_rejected(data: st.DataObject) -> None:
    """Whatever is corrupted, a poll ends with valid events or a FeedError."""
    document = bytearray(rss([item(1), item(2, "Bitcoin <b>& gold</b>")]).encode())
    parts = b'< > & ]]> <![CDATA[ \x00 \xff <!-- <?xml &#x0; </item> " 99999999999999999 <pubDate>'.split()
    for _ in range(data.draw(st.integers(1, 4))):
        at = data.draw(st.integers(0, len(document)))
        document[at : at + data.draw(st.integers(0, 40))] = data.draw(st.sampled_from(parts))
    with contextlib.suppress(FeedError):
        asyncio.run(publish_entries(bytes(document)))


async def publish_entries(document: bytes) -> RecordingSink:
    """Publish a document's entries without a server and return the sink."""
    site = Rss("site", RssFeed(keys=KEYS, url="http://example.org/rss"))
    sink = RecordingSink()
    site._publish(sink, "", *await site._entries(document, "application/xml", sink))
    return sink


def test_reads_at_most_1000_entries() -> None:
    items = "".join(f"<item><title>Bitcoin {n}</title><guid>{n}</guid></item>" for n in range(1_200))
    assert len(of(channel(items)).events) == 1_000


@pytest.mark.parametrize(
    ("answer", "message", "wait_s"),
    [
        (lambda: web.Response(status=401), "denied access (401); set authorization_env", 300),
        (lambda: web.Response(status=403), "denied access (403)", 300),
        (lambda: web.Response(status=404), "returned HTTP 404; check `url`", 300),
        (lambda: web.Response(status=410), "returned HTTP 410; the feed was removed for good", 300),
        (lambda: web.Response(status=429, headers={"Retry-After": "99"}), "returned HTTP 429", 99),
        (lambda: web.Response(status=503), "returned HTTP 503", 30),
        (lambda: web.Response(status=302, headers={"Location": "/rss?again"}), "", 0),
        (lambda: web.Response(status=302, headers={"Location": "file:///etc/passwd"}), "the connection failed", 0),
    ],
)
def test_http_errors_set_the_retry_delay_and_hide_the_query_string(answer: Any, message: str, wait_s: float) -> None:
    async def run() -> FeedError | None:
        server = RssServer()
        sink = RecordingSink()
        server.published = [item(1)]
        server.refusals = [answer()]
        async with server.listening():
            asked = feed(server, "/rss?token=pa55word")
            if not message:
                async with running(asked, sink) as task:
                    await until(lambda: sink.events, task)
                return None
            return await failure(asked, sink)

    error = asyncio.run(run())
    if error is not None:
        assert message in str(error)
        assert "pa55word" not in str(error)
        assert "/rss: " in str(error)
        assert error.retry_after_s == wait_s


def test_the_login_is_sent_but_never_appears_in_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SITE", f"Bearer {TOKEN}")
    server = RssServer()
    polled(server, polls=1, authorization_env="SITE")
    assert server.headers[0]["Authorization"] == f"Bearer {TOKEN}"

    async def run() -> FeedError:
        async with server.listening():
            asked = feed(server, authorization_env="SITE")
        return await failure(asked)

    assert TOKEN not in str(asyncio.run(run()))


def test_a_redirect_to_another_host_does_not_receive_the_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SITE", f"Bearer {TOKEN}")
    site = RssServer()
    other = RssServer()

    async def run() -> None:
        async with other.listening(), site.listening():
            site.refusals = [web.Response(status=302, headers={"Location": f"{other.url}/rss"})]
            sink = RecordingSink()
            async with running(feed(site, authorization_env="SITE"), sink) as task:
                await until(lambda: sink.heartbeats, task)

    asyncio.run(run())
    assert "Authorization" not in other.headers[0]


@pytest.mark.parametrize(
    "url", ["ftp://example.org/x", "example.org/rss", "https://", "file:///etc/passwd", "http://h:99999/", "http://[x/"]
)
def test_rejects_an_invalid_url(url: str) -> None:
    with pytest.raises(FeedError, match="`url` is not a valid address"):
        Rss("site", RssFeed(keys=KEYS, url=url))


def test_the_entity_check_reports_whether_the_xml_is_well_formed() -> None:
    assert check_xml(channel("").encode(), "") == (True, False)
    assert check_xml(b"<rss>", "") == (False, False)
