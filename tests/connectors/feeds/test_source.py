"""The feeds that a book's `follow` implies."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from quorum.connectors.feeds.from_instruments import followed_sources, implied_feeds
from quorum.connectors.sources import company
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import SecretError
from quorum.streams.workers.feeds.feed_kinds import open_feed
from tests.support.agents.builders import make_book
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.sources.services import Article, Reply, Report, Services


@pytest.fixture
def services(monkeypatch: pytest.MonkeyPatch) -> Iterator[Services]:
    with Services() as served:
        for name, value in served.environment.items():
            monkeypatch.setenv(name, value)
        yield served


def following(*sources: str) -> Any:
    instruments: list[dict[str, Any]] = [
        {"id": "NVDA/USD@yahoo", "name": "Nvidia"},
        {"id": "SPY/USD@yahoo", "traded": False},
    ]
    book = make_book(instruments, currency="USD", follow=sources, text={"max_age_s": 86_400})
    (named,) = implied_feeds(book, {}).items()
    return Listener(open_feed(*named))


def poll(listener: Any, hour: int) -> None:
    listener.sink.now = lambda: parse_time(f"2024-03-05T{hour}:00")
    asyncio.run(listener.feed.poll(listener.sink))


@pytest.mark.parametrize("source", ["alpaca", "finnhub", "gdelt"])
def test_each_article_arrives_once_even_if_it_is_listed_late_or_during_an_outage(
    services: Services, source: str
) -> None:
    listener = following(source)
    services.articles += (
        Article("2024-03-01T09:00:00Z", "Nvidia, old"),
        Article("2024-03-05T09:00:00Z", "Nvidia, first"),
    )
    poll(listener, 10)
    services.articles += (
        Article("2024-03-05T08:00:00Z", "Nvidia, late"),
        Article("2024-03-05T11:00:00Z", "Nvidia, missed"),
    )
    services.intercept = lambda _: Reply("No", 400)
    poll(listener, 19)
    services.intercept = lambda _: None
    poll(listener, 20)
    assert [(each.key, each.title, each.observed_at) for each in listener.events] == [
        ("NVDA", f"Nvidia, {title}", parse_time(f"2024-03-05T{hour}:00"))
        for title, hour in (("first", 10), ("late", 20), ("missed", 20))
    ]


def test_a_restatement_follows_the_figure_that_was_first_reported(services: Services) -> None:
    quarter = ("Revenues", "2023-10-01", "2023-12-31")
    listener = following("edgar")
    services.filings += (
        Report("2024-02-21T16:30:00", "10-Q", [(*quarter, 22)]),
        Report("2024-03-05T16:30:00", "10-Q/A", [(*quarter, 19)]),
    )
    poll(listener, 21)
    assert len(listener.events) == 1
    poll(listener, 22)
    first, restated, filing = sorted(listener.events, key=lambda each: each.id)
    assert (first.reading, restated.reading, filing.source) == (22, 19, "SEC EDGAR")
    assert (first.published_at, first.observed_at) == (parse_time("2024-02-21T21:30"), parse_time("2024-03-05T21:00"))


def test_a_source_that_keeps_failing_is_named_once_and_the_others_go_on(services: Services) -> None:
    listener = following("gdelt", "yahoo")
    alerts: list[tuple[str, str]] = []
    listener.sink.alert = lambda key, alert: alerts.append((key, alert.severity))
    services.latest.append(Article("2024-03-05T09:00:00Z", "Nvidia, at Yahoo"))
    services.intercept = lambda path: Reply("No", 400) if "gdelt" in path else None
    for hour in (10, 11, 12):
        poll(listener, hour)
    assert ([each.title for each in listener.events], alerts) == (["Nvidia, at Yahoo"], [("NVDA/USD@yahoo", "warning")])
    services.intercept = lambda _: None
    poll(listener, 13)
    assert alerts[1:] == [("NVDA/USD@yahoo", "info")]


def test_the_texts_of_all_sources_come_in_order_of_time(services: Services) -> None:
    listener = following("yahoo", "alpaca")
    services.latest += Article("2024-03-05T07:00:00Z", "First"), Article("2024-03-05T09:00:00Z", "Third")
    services.articles.append(Article("2024-03-05T08:00:00Z", "Second"))
    poll(listener, 10)
    assert [each.title for each in listener.events] == ["First", "Second", "Third"]


def test_a_source_is_polled_only_for_what_it_covers() -> None:
    instruments = ["NVDA/USD@yahoo", "SHOP.TO/USD@yahoo", "BTC/USD@coinbase"]
    book = make_book(instruments, currency="USD", follow=["finnhub", "edgar", "earnings", "yahoo"])
    polled = [f"{each.source} {each.instrument[:3]}" for each in followed_sources(book, {})]
    assert polled == ["finnhub NVD", "edgar NVD", "earnings NVD", "earnings SHO", "yahoo NVD", "yahoo SHO", "yahoo BTC"]


def test_the_calendar_is_published_when_it_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    earnings = {"earningsDate": [1_700_000_000, 1_716_411_600], "earningsAverage": 5.5, "revenueAverage": {}}
    summary = {"quoteSummary": {"result": [{"calendarEvents": {"earnings": earnings}}]}}
    monkeypatch.setattr(company, "_summary", lambda *_: summary)
    listener = following("earnings")
    poll(listener, 10)
    poll(listener, 12)
    assert {(each.name, each.reading) for each in listener.events} == {
        ("next_earnings", 20240522),
        ("eps_estimate", 5.5),
    }
    earnings["earningsAverage"] = 5.6
    poll(listener, 14)
    assert [each.reading for each in listener.events if each.name == "eps_estimate"] == [5.5, 5.6]


def test_a_missing_key_is_told_before_the_feed_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FINNHUB_API_KEY", raising=False)
    with pytest.raises(SecretError, match="FINNHUB_API_KEY"):
        following("finnhub")
