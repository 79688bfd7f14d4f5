"""News about a stock or a coin from Alpaca, Finnhub, GDELT and Yahoo.

An article's `observed_at` is when its present wording could first be read. In doubt, the later time counts.
"""

import json
import re
from calendar import timegm
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import date, datetime, timedelta
from http import HTTPStatus
from typing import Annotated, Any, ClassVar, NamedTuple, Protocol

import requests
from msgspec import Meta, Struct
from msgspec.structs import replace

from quorum.connectors.external_data import utc
from quorum.connectors.keys import ALPACA_KEYS
from quorum.connectors.sources.service import (
    NEW_YORK,
    BrokenOffError,
    FetchedEvents,
    PacedSession,
    news_event,
    ns_of,
    time_at,
)
from quorum.connectors.sources.spelling import exchange_symbol, yahoo_symbol
from quorum.connectors.text_cleaning import text_hash
from quorum.runtime.environment import VARIABLES
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS
from quorum.schemas.press_names import Mentions

SHORTEST_WORD = 4
"""Characters of the shortest keyword that GDELT is sent by itself."""


class NewsSubject(NamedTuple):
    """The stock or coin about which news is fetched."""

    symbol: str
    """The ticker, such as `NVDA` or `BTC`."""
    names: tuple[str, ...] = ()
    """What the press calls it, such as `("Alphabet", "Google")`. GDELT searches for these; see `press_names`."""
    is_coin: bool = False

    def named_in(self, articles: Iterable[NewsPublished]) -> list[NewsPublished]:
        """Return the articles whose headlines name it."""
        mentions = Mentions(self.symbol, self.names)
        return [each for each in articles if mentions.find(each.title) is not None]


class NewsSource(Protocol):
    """One service's news about one subject."""

    KEYS: ClassVar[tuple[str, ...]]

    def __init__(self, subject: NewsSubject) -> None: ...

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[NewsPublished]:
        """Return the articles from `since_ns` to before `until_ns`, oldest first, as events whose `key` is still empty.

        Raises FeedError.
        """

    def latest(self, since_ns: int, until_ns: int) -> list[NewsPublished]:
        """Return as many of the newest of those articles as one request gives. Raises FeedError."""


def _found(
    events: Iterable[NewsPublished], capped: Iterable[date] = (), left_out: Iterable[str] = ()
) -> FetchedEvents[NewsPublished]:
    distinct = sorted({each.id: each for each in events}.values(), key=lambda each: (each.observed_at, each.id))
    untitled = ("no headline" for each in distinct if not each.title)
    return FetchedEvents([each for each in distinct if each.title], tuple(sorted(set(capped))), (*left_out, *untitled))


class _AlpacaArticle(Struct):
    id: int
    created_at: Annotated[datetime, Meta(tz=True)]
    updated_at: Annotated[datetime, Meta(tz=True)]
    headline: str
    source: str
    summary: str | None = None
    url: str | None = None

    def event(self) -> NewsPublished:
        texts = {"source": self.source, "title": self.headline, "text": self.summary or "", "url": self.url or ""}
        return news_event(ns_of(self.created_at), ns_of(self.updated_at), id=f"alpaca-{self.id}", **texts)


class _AlpacaPage(Struct):
    news: list[_AlpacaArticle]
    next_page_token: str | None = None


class AlpacaNews:
    """Benzinga's news. Alpaca keeps only an article's last wording, which is therefore known from its last revision."""

    KEYS: ClassVar[tuple[str, ...]] = ALPACA_KEYS

    def __init__(self, subject: NewsSubject) -> None:
        import ccxt  # noqa: PLC0415 - slow to import

        self._service = PacedSession("Alpaca", 60 / 190, self.KEYS)  # the free plan allows 200 a minute
        self._symbol = f"{subject.symbol}USD" if subject.is_coin else exchange_symbol(subject.symbol)
        key, secret = self._service.keys
        session = {"session": self._service, "enableRateLimit": False, "requests_trust_env": True}
        self._client = ccxt.alpaca({"apiKey": key, "secret": secret, **session})

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[NewsPublished]:
        """Return the articles from `since_ns` to before `until_ns`.

        An article is observed at its last revision, which may lie after `until_ns`.
        """
        events = []
        try:
            for page in self._pages(since_ns, until_ns, "asc"):
                events += [each.event() for each in page]
        except FeedError as error:
            raise BrokenOffError(error, _found(events), since_ns) from None
        return _found(events)

    def latest(self, since_ns: int, until_ns: int) -> list[NewsPublished]:
        """Return the newest page of articles, oldest first."""
        page = next(self._pages(since_ns, until_ns, "desc"))
        return [*_found(each.event() for each in page).events]

    def _pages(self, since_ns: int, until_ns: int, order: str) -> Iterator[list[_AlpacaArticle]]:
        start, end = (utc(at - at % NS_PER_S) for at in (since_ns, until_ns - 1))
        query = {"symbols": self._symbol, "start": start, "end": end, "sort": order, "limit": 50}
        while True:
            page = self._service.checked(self._client.market_private_get_v1beta1_news(query), _AlpacaPage)
            yield page.news
            if not page.next_page_token:
                return
            if page.next_page_token == query.get("page_token"):
                raise self._service.unexpected("the same page twice")
            query["page_token"] = page.next_page_token


class _FinnhubArticle(Struct):
    id: int
    datetime: int
    headline: str
    source: str
    summary: str | None = None
    url: str | None = None

    def event(self) -> NewsPublished:
        """Finnhub's Unix times are right for Yahoo, but MarketWatch's reports on the close are dated 16:30 UTC.

        That is New York's clock. It is assumed for all other publishers too, as it is the later reading.
        """
        stated = time_at(self.datetime * NS_PER_S)
        at = ns_of(stated if self.source == "Yahoo" else stated.replace(tzinfo=NEW_YORK))
        texts = {"source": self.source, "title": self.headline, "text": self.summary or "", "url": self.url or ""}
        return news_event(at, at, id=f"finnhub-{self.id}", **texts)


class Finnhub:
    """News of North American companies. It is requested by whole days, and has no pages."""

    KEYS: ClassVar[tuple[str, ...]] = ("FINNHUB_API_KEY",)
    URL = "https://api.finnhub.io/api/v1/company-news"
    FULL = 200
    """Number of articles from which a response may have been cut. Finnhub stops at up to 250, and does not say so."""

    def __init__(self, subject: NewsSubject) -> None:
        if subject.is_coin:
            raise FeedError("Finnhub has no past news of coins; use alpaca or gdelt")
        self._service = PacedSession("Finnhub", 60 / 55, self.KEYS)  # the free plan allows 60 a minute
        self._service.headers["X-Finnhub-Token"] = self._service.keys[0]
        self._symbol = exchange_symbol(subject.symbol)

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[NewsPublished]:
        """Return the articles that became known from `since_ns` to before `until_ns`."""
        return self._within(dict(self._answers(*_finnhub_days(since_ns, until_ns))), since_ns, until_ns)

    def latest(self, since_ns: int, until_ns: int) -> list[NewsPublished]:
        """Return the articles of one response, which has the newest."""
        first, last = _finnhub_days(since_ns, until_ns)
        return [*self._within({first: self._articles(first, last)}, since_ns, until_ns).events]

    def _within(
        self, answers: Mapping[date, list[_FinnhubArticle]], since_ns: int, until_ns: int
    ) -> FetchedEvents[NewsPublished]:
        articles = [each for answer in answers.values() for each in answer]
        events = [each.event() for each in articles if EARLIEST_NS < each.datetime * NS_PER_S < LATEST_NS]
        return _found(
            (each for each in events if since_ns <= each.observed_at < until_ns),
            (day for day, answer in answers.items() if len(answer) >= self.FULL and day >= time_at(since_ns).date()),
            ["no time"] * (len(articles) - len(events)),
        )

    def _answers(self, first: date, last: date) -> Iterator[tuple[date, list[_FinnhubArticle]]]:
        """Yield responses with their first days. The days of a full response are requested again in halves."""
        articles = self._articles(first, last)
        if len(articles) < self.FULL or first >= last:
            yield first, articles
        else:
            middle = first + (last - first) // 2
            yield from self._answers(first, middle)
            yield from self._answers(middle + timedelta(1), last)

    def _articles(self, first: date, last: date) -> list[_FinnhubArticle]:
        query = {"symbol": self._symbol, "from": str(first), "to": str(last)}
        return self._service.read(self.URL, list[_FinnhubArticle], **query)


def _finnhub_days(since_ns: int, until_ns: int) -> tuple[date, date]:
    return time_at(since_ns, NEW_YORK).date(), time_at(until_ns - 1).date()


class _GdeltArticle(Struct):
    url: str
    seendate: Annotated[str, Meta(pattern=r"^\d{8}T\d{6}Z$")]
    domain: str
    title: str = ""

    def event(self) -> NewsPublished:
        at = ns_of(datetime.fromisoformat(self.seendate))
        texts = {"source": self.domain, "title": self.title, "url": self.url}
        return news_event(at, at + Gdelt.BATCH_NS, id=text_hash(self.url), **texts)


class _GdeltPage(Struct, forbid_unknown_fields=True):
    articles: list[_GdeltArticle] = []


class _GdeltService(PacedSession):
    def status_of(self, response: requests.Response) -> int:
        """GDELT also refuses in prose, with the status 200."""
        if response.status_code != HTTPStatus.OK or response.content.lstrip().startswith(b"{"):
            return response.status_code
        is_busy = b"limit requests" in response.content or not response.content.strip()
        return HTTPStatus.TOO_MANY_REQUESTS if is_busy else HTTPStatus.BAD_REQUEST


def _search_terms(name: str) -> list[str]:
    """Return how GDELT is asked for a name. It refuses a short keyword, such as `3M`, except in a phrase."""
    words = " ".join(name.replace('"', " ").split())
    if words.isalnum() and len(words) >= SHORTEST_WORD:
        return [words]
    if len(words) > SHORTEST_WORD:
        return [f'"{words}"']
    return [f'"{words} stock"', f'"{words} shares"']


class Gdelt:
    """Headlines of the English-language press. GDELT searches whole articles, but gives only their headlines."""

    KEYS: ClassVar[tuple[str, ...]] = ()
    FULL = 250
    BATCH_NS = 15 * NS_PER_MIN
    """GDELT dates articles by their batch, which is complete this much later."""

    def __init__(self, subject: NewsSubject, *others: NewsSubject) -> None:
        """`latest` also searches for the `others`."""
        if not subject.names:
            raise FeedError(f"GDELT knows no tickers; give the name of {subject.symbol}, as in --name Nvidia")
        subjects = subject, *others
        terms = [*dict.fromkeys(term for each in subjects for name in each.names for term in _search_terms(name))]
        named = f"({' OR '.join(terms)})" if len(terms) > 1 else terms[0]
        topics = ("crypto OR cryptocurrency" if each.is_coin else "stock OR shares OR earnings" for each in subjects)
        self._service = _GdeltService("GDELT", 5.5)
        self._query = f"{named} ({' OR '.join(dict.fromkeys(topics))}) sourcelang:english"
        self._subject = subject

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[NewsPublished]:
        """Return the headlines from `since_ns` to before `until_ns` that name the stock or coin.

        Raises BrokenOffError, with the pages so far, if GDELT stops answering.
        """
        seen = dict[str, NewsPublished]()
        capped: list[date] = []
        at = since_ns - self.BATCH_NS
        while at < until_ns - self.BATCH_NS:
            try:
                page = self._page(at, until_ns, "dateasc")
            except FeedError as error:
                raise BrokenOffError(error, self._named(seen.values(), capped), at + self.BATCH_NS) from None
            seen = {each.id: each for each in page if since_ns <= each.observed_at < until_ns} | seen
            if len(page) < self.FULL:
                break

            # A full page may end within a batch, so the next page begins with that batch, unless it is the only one.
            last = max(each.occurred_at for each in page)
            if last < at - self.BATCH_NS:
                raise self._service.unexpected("articles from before the requested time")
            if last <= at:
                capped.append(time_at(at + self.BATCH_NS).date())
            at = last if last > at else at + self.BATCH_NS
        return self._named(seen.values(), capped)

    def latest(self, since_ns: int, until_ns: int) -> list[NewsPublished]:
        """Return the newest page of articles, oldest first, whatever their headlines name."""
        page = self._page(since_ns, until_ns, "datedesc")
        known_by_now = (replace(each, observed_at=min(each.observed_at, until_ns)) for each in page)
        return [*_found(each for each in known_by_now if each.occurred_at <= until_ns).events]

    def _named(self, articles: Collection[NewsPublished], capped: Iterable[date]) -> FetchedEvents[NewsPublished]:
        named = self._subject.named_in(articles)
        return _found(named, capped, ["the headline is about something else"] * (len(articles) - len(named)))

    def _page(self, since_ns: int, until_ns: int, order: str) -> list[NewsPublished]:
        start, end = (f"{time_at(at):%Y%m%d%H%M%S}" for at in (since_ns - NS_PER_S, until_ns))  # both are exclusive
        query = {"query": self._query, "mode": "artlist", "format": "json", "sort": order}
        query |= {"maxrecords": str(self.FULL), "startdatetime": start, "enddatetime": end}
        body = self._service.get("https://api.gdeltproject.org/api/v2/doc/doc", params=query).content
        # Headlines come with stray backslashes, and with control characters that only the standard parser accepts.
        text = re.sub(r'(\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})|\\', r"\1", body.decode("utf-8", "replace"))
        try:
            return [each.event() for each in self._service.checked(json.loads(text, strict=False), _GdeltPage).articles]
        except ValueError as error:
            raise self._service.unexpected(str(error)) from None


class YahooNews:
    """The latest stories that Yahoo Finance files under a ticker, with their summaries. It has no earlier ones."""

    KEYS: ClassVar[tuple[str, ...]] = ()

    def __init__(self, subject: NewsSubject) -> None:
        self._service = PacedSession("Yahoo", 1.0)
        self._symbol = f"{subject.symbol}-USD" if subject.is_coin else yahoo_symbol(subject.symbol)

    def fetch(self, since_ns: int, until_ns: int) -> FetchedEvents[NewsPublished]:
        """Return the stories from `since_ns` to before `until_ns`. Days up to that of the oldest count as capped."""
        from quorum.connectors.feed_xml import check_xml, parse  # noqa: PLC0415 - slow to import

        query = {"s": self._symbol, "region": "US", "lang": "en-US"}
        body = self._service.get("https://feeds.finance.yahoo.com/rss/2.0/headline", params=query).content
        is_well_formed, has_entities = check_xml(body, "")
        if has_entities or not is_well_formed:
            raise self._service.unexpected("no plain RSS")

        entries = parse(body, "").entries
        events = [_yahoo_event(each) for each in entries if each.get("published_parsed") and each.get("link")]
        oldest = min((each.observed_at for each in events), default=until_ns)
        lacking = (
            range(since_ns // NS_PER_DAY, min(oldest, until_ns - 1) // NS_PER_DAY + 1) if oldest > since_ns else ()
        )
        return _found(
            (each for each in events if since_ns <= each.observed_at < until_ns),
            (time_at(day * NS_PER_DAY).date() for day in lacking),
            ["no time or no address"] * (len(entries) - len(events)),
        )

    def latest(self, since_ns: int, until_ns: int) -> list[NewsPublished]:
        """Return the same stories as `fetch`."""
        return [*self.fetch(since_ns, until_ns).events]


def _yahoo_event(entry: Mapping[str, Any]) -> NewsPublished:
    at = timegm(entry["published_parsed"]) * NS_PER_S
    url = entry["link"].partition("?")[0]
    site = url.partition("://")[2].partition("/")[0].removeprefix("www.")
    texts = {"source": site.lower(), "title": entry.get("title", ""), "text": entry.get("summary", ""), "url": url}
    return news_event(at, at, id=text_hash(url), **texts)


SOURCES: dict[str, type[NewsSource]] = {"alpaca": AlpacaNews, "finnhub": Finnhub, "gdelt": Gdelt, "yahoo": YahooNews}


def keyed_sources(*, is_coin: bool) -> list[str]:
    """Return the sources that need keys and have them, and that cover coins or US stocks."""
    covering = (name for name, source in SOURCES.items() if source.KEYS and not (is_coin and source is Finnhub))
    return [name for name in covering if all(map(VARIABLES.get, SOURCES[name].KEYS))]


def open_news(source: str, subject: NewsSubject) -> NewsSource:
    """Return one of `SOURCES`, without a request. Raises SecretError if its key is missing, or FeedError."""
    if source not in SOURCES:
        raise FeedError(f"{source} is no source of news; choose one of {', '.join(SOURCES)}")
    return SOURCES[source](subject)
