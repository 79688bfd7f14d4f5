"""The sources read responses that other projects recorded. Expected figures are those of the publishers' releases."""

import gzip
import json
import re
from collections.abc import Callable
from datetime import date
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from quorum.connectors.external_data import utc
from quorum.connectors.sources.edgar import Company, Edgar
from quorum.connectors.sources.fred import Fred
from quorum.connectors.sources.news import NewsSubject, open_news
from quorum.connectors.sources.service import NEW_YORK, ns_on, time_at
from quorum.schemas.checks import check
from quorum.schemas.errors import FeedError
from tests.support.clones import recorded
from tests.support.connectors.sources.services import Article, Reply, Report, Services

EDGARTOOLS = "dgunning/edgartools"
ALWAYS = ns_on(date(2000, 1, 1)), ns_on(date(2026, 12, 1))


def serve(services: Services, part: str, body: str) -> None:
    services.intercept = lambda path: Reply(body) if part in path else None


def test_alpaca(services: Services) -> None:
    source = recorded("alpacahq/alpaca-py", "tests/data/test_historical_news_data.py")
    pages = iter(re.findall(r'text="""(.*?)"""', source, re.DOTALL)[:1])
    services.intercept = lambda _: Reply(next(pages, '{"news": []}'))
    (event,) = open_news("alpaca", NewsSubject("AAPL")).fetch(*ALWAYS).events
    assert (event.id, utc(event.observed_at), event.text) == ("alpaca-40432158", "2024-08-18T20:15:44Z", "summary")
    assert "page_token=MTczMDk3" in services.requests[1]


def test_finnhub_cuts_a_response_below_250(services: Services) -> None:
    body = recorded("kxuff/stock_bigdata", "finnhub_news.json")
    serve(services, "", body)
    found = open_news("finnhub", NewsSubject("AAPL")).fetch(ns_on(date(2026, 4, 1)), ns_on(date(2026, 4, 18)))
    assert len(found.events) == len(json.loads(body)) == 249
    assert found.capped
    for event in found.events:
        check(replace(event, key="AAPL"))


def test_finnhubs_reports_on_the_close_come_after_it(services: Services, shared_data: Callable[[str], Path]) -> None:
    news = map(json.loads, gzip.decompress((shared_data("stockbench") / "news.jsonl.gz").read_bytes()).splitlines())
    closing = [x for x in news if x["source"] == "MarketWatch" and "on strong trading day" in x["title"]]
    assert {x["ts"][11:13] for x in closing} == {"16"}
    services.articles = [Article(x["ts"], x["title"], source=x["source"]) for x in closing]
    events = open_news("finnhub", NewsSubject("V")).fetch(*ALWAYS).events
    assert [time_at(each.observed_at, NEW_YORK).hour for each in events] == [16] * len(closing)


def test_gdelt(services: Services) -> None:
    body = recorded("slnparadise2018-inov/GMBTradeFlaskAPI", "gdelt_response.json")
    serve(services, "", body)
    source = open_news("gdelt", NewsSubject("PORT", ("Chabahar",)))
    pages = iter([Reply(body)])
    with pytest.raises(FeedError, match="before the requested time"):  # the same full page, again and again
        source.fetch(*ALWAYS)
    services.intercept = lambda _: next(pages, None)
    found = source.fetch(*ALWAYS)
    assert "2026-01-16T17:15:00Z" in [utc(each.observed_at) for each in found.events]
    assert len(found.events) + len(found.left_out) == len(json.loads(body)["articles"])


def test_companies(services: Services) -> None:
    serve(services, "", recorded(EDGARTOOLS, "data/company_tickers.json"))
    found = [(each.cik, each.short_name) for each in map(Edgar().company, ("nvda", "BRK.B", "JPM"))]
    assert found == [(1045810, "Nvidia"), (1067983, "Berkshire Hathaway"), (19617, "Jpmorgan Chase")]


def test_teslas_filings(services: Services) -> None:
    serve(services, "submissions", recorded(EDGARTOOLS, "data/company_submission.json"))
    found = Edgar().filings(Company(1318605, "Tesla, Inc."), ns_on(date(2022, 7, 15)), ns_on(date(2022, 8, 1)))
    assert [(time_at(each.observed_at, NEW_YORK).day, each.title) for each in found.events] == [
        (20, "Tesla files 8-K: results of operations"),
        (25, "Tesla files 10-Q: quarterly report"),
    ]


def test_a_header_gives_the_time_and_the_press_release(services: Services) -> None:
    services.filings = [Report("2024-06-03T00:00:00", "8-K")]
    serve(services, "index-headers", recorded(EDGARTOOLS, "data/headers/23AndMe.index-headers.html"))
    (event,) = Edgar().filings(Company(1, "23andMe"), *ALWAYS).events
    assert utc(event.observed_at) == "2024-06-03T12:06:02Z"
    assert services.requests[-1].endswith("/d836506dex991.htm")


def test_snowflakes_statements(services: Services) -> None:
    facts = json.loads(recorded(EDGARTOOLS, "tests/fixtures/entity/snow_facts.json"))
    company = Company(1640147, "")
    serve(services, "companyfacts", json.dumps(facts))
    events = Edgar().statements(company, "SNOW@us", *ALWAYS).events
    millions = {x.name: round(x.reading / 1e6, 1) for x in events if x.occurred_at == ns_on(date(2024, 1, 31))}
    names = ("revenue_annual", "revenue_quarterly", "operating_cash_flow_quarterly")
    assert [millions[name] for name in names] == [2806.5, 774.7, 344.6]
    for year in range(2025, 2020, -1):  # without the later filings, the earlier events are the same
        for concept in facts["facts"]["us-gaap"].values():
            for rows in concept["units"].values():
                rows[:] = [row for row in rows if row["filed"] < str(year)]
        serve(services, "companyfacts", json.dumps(facts))
        then = Edgar().statements(company, "SNOW@us", *ALWAYS).events
        assert list(then) == [x for x in events if x.observed_at < ns_on(date(year, 1, 1))] != []


def test_three_estimates_of_gdp(services: Services) -> None:
    cassette = recorded("gw-moore/pyfredapi", "tests/vhs/test_series/test_get_series_all_releases[json].yaml")
    serve(services, "", yaml.safe_load(cassette)["interactions"][0]["response"]["body"]["string"])
    events = Fred("GDP").fetch(ns_on(date(2020, 1, 1)), ns_on(date(2021, 1, 1))).events
    assert [(utc(x.observed_at), round(x.reading)) for x in events if x.occurred_at == ns_on(date(2020, 4, 1))] == [
        ("2020-07-31T05:00:00Z", 19409),
        ("2020-08-28T05:00:00Z", 19487),
        ("2020-10-01T05:00:00Z", 19520),
    ]
