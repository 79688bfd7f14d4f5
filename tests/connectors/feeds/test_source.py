"""The feeds that a book's `follow` implies."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import FeedError, SecretError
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


def following(source: str) -> Any:
    instruments: list[dict[str, Any]] = [
        {"id": "NVDA/USD@yahoo", "name": "Nvidia"},
        {"id": "SPY/USD@yahoo", "traded": False},
    ]
    book = make_book(instruments, currency="USD", follow=[source], text={"max_age_s": 86_400})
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
    with pytest.raises(FeedError):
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
    first, restated, filing = listener.events
    assert (first.reading, restated.reading, filing.source) == (22, 19, "SEC EDGAR")


def test_a_missing_key_is_told_before_the_feed_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FINNHUB_API_KEY", raising=False)
    with pytest.raises(SecretError, match="FINNHUB_API_KEY"):
        following("finnhub")
