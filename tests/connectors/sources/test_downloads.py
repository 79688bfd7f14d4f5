"""`quorum data download` of news, filings, statements and series, against imitated services."""

from pathlib import Path
from urllib.parse import unquote_plus

import pytest

from quorum.archive.catalog import read_catalog
from quorum.connectors.external_data import utc
from quorum.connectors.sources.edgar import Company
from quorum.connectors.sources.service import STAND_IN, PacedSession
from quorum.connectors.store.protocol import FolderStore
from quorum.display.formats import parse_iso
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from tests.support.cli.commands import quorum
from tests.support.connectors.sources.services import KEYS, Article, Reply, Report, Services
from tests.support.importers.downloads.fetching import listing
from tests.support.importers.files.files import rows

ALPACA, FINNHUB, GDELT = NEWS = ("news --source alpaca", "news --source finnhub", "news --source gdelt --name Acme")
STATEMENTS = "statements --instrument ACME@file"
START = parse_iso("2024-02-20T00:00:00Z")


def download(into: Path, command: str, code: int = 0) -> str:
    usual = "data download --symbol ACME --since 2024-02-20 --until 2024-03-12"
    result = quorum(*usual.split(), *command.split(), "--into", into)
    assert result.code == code, result.err
    assert result.err.count("\n") == bool(code)
    return " ".join((result.out + result.err).split())


def articles(count: int, every_min: int) -> list[Article]:
    return [Article(utc(START + n * every_min * NS_PER_MIN), f"Acme story {n}") for n in range(count)]


def known(into: Path) -> list[tuple[str, str]]:
    return sorted((utc(row["observed_at"]), row["title"]) for row in rows(into, "news"))


def figures(into: Path) -> list[tuple[str, str, str, float]]:
    found = rows(into, "series")
    return sorted((utc(x["observed_at"])[:16], x["name"], utc(x["occurred_at"])[:10], x["reading"]) for x in found)


@pytest.mark.parametrize("command", NEWS)
def test_no_article_is_lost_to_a_page_or_a_cap(services: Services, tmp_path: Path, command: str) -> None:
    services.articles = articles(700, 30)
    assert "days without news 6: 2024-03-06 to 2024-03-11" in download(tmp_path, command)
    assert [title for _, title in known(tmp_path)] == [each.title for each in services.articles]
    assert read_catalog(FolderStore(tmp_path)).extras == {"ACME": {"news"}}
    services.requests.clear()
    assert "700 in the requested time; 0 added days without news 6" in download(tmp_path, command)
    assert not services.requests


@pytest.mark.parametrize("command", [FINNHUB, GDELT])
def test_a_cap_that_cannot_be_passed_is_reported_each_time(services: Services, tmp_path: Path, command: str) -> None:
    services.articles = [*articles(300, 0), Article("2024-02-21T12:00:00Z", "Acme later")]
    for _ in range(2):
        assert "cut short 1: 2024-02-20" in download(tmp_path, command)
    assert known(tmp_path)[-1][1] == "Acme later"


def test_a_resumed_download_gives_the_same_files(services: Services, tmp_path: Path, waits: list[float]) -> None:
    services.articles = articles(42, 720)
    services.intercept = lambda path: Reply("", 503) if "start=2024-03-05" in path else None
    assert "HTTP 503" in download(tmp_path / "resumed", ALPACA, 2)
    assert waits == [5, 10, 20, 40]
    services.intercept = lambda _: None
    services.requests = []
    assert "14 added" in download(tmp_path / "resumed", ALPACA)
    assert len(services.requests) == 1
    download(tmp_path / "whole", ALPACA)
    assert listing(tmp_path / "resumed") == listing(tmp_path / "whole")


def test_empty_and_recent_days_are_asked_again_and_keep_their_first_wording(
    services: Services, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "finnhub has no news of ACME" in download(tmp_path, FINNHUB, 2)
    monkeypatch.setattr("time.time", lambda: START / NS_PER_S + 86_400)
    services.articles = articles(1, 0)
    download(tmp_path, FINNHUB)
    services.articles = [each._replace(title="Reworded") for each in articles(2, 60)]
    download(tmp_path, FINNHUB)
    assert [title for _, title in known(tmp_path)] == ["Acme story 0", "Reworded"]


@pytest.mark.parametrize(
    ("command", "publisher", "at"),
    [
        (ALPACA, "", "2024-03-02T09:00:00Z"),
        (FINNHUB, "Yahoo", "2024-02-26T22:00:00Z"),
        (FINNHUB, "MarketWatch", "2024-02-27T03:00:00Z"),
        (GDELT, "", "2024-02-26T22:15:00Z"),
    ],
)
def test_when_an_article_is_known(services: Services, tmp_path: Path, command: str, publisher: str, at: str) -> None:
    services.articles = [Article("2024-02-26T22:00:00Z", "<b>Acme</b> &amp; Co", "", "2024-03-02T09:00:00Z", publisher)]
    assert ("revised later 1" in download(tmp_path, command)) == (command == ALPACA)
    assert known(tmp_path) == [(at, "Acme & Co")]


def test_a_coin_is_asked_for_as_a_pair(services: Services, tmp_path: Path) -> None:
    services.articles = articles(1, 0)
    download(tmp_path, f"{ALPACA} --symbol BTC/USDT")
    assert "symbols=BTCUSD&" in services.requests[0]
    assert [row["key"] for row in rows(tmp_path, "news")] == ["BTC"]


def test_waits_and_broken_json_of_gdelt(services: Services, tmp_path: Path, waits: list[float]) -> None:
    row = '{{"url": "{0}", "title": "{0}\\\'s\tday", "domain": "a.com", "seendate": "20240220T000000Z"}}'
    page = f'{{"articles": [{row.format("Acme")}, {row.format("Other")}]}}'
    replies = iter([Reply("Please limit requests"), Reply("", 429, (("Retry-After", "42"),)), Reply(page)])
    services.intercept = lambda _: next(replies, None)
    assert "left out 1: the headline is about something else" in download(tmp_path, GDELT)
    assert (waits, known(tmp_path)) == ([5, 42], [("2024-02-20T00:15:00Z", "Acme's day")])


def test_all_sessions_share_a_pace(services: Services, monkeypatch: pytest.MonkeyPatch, waits: list[float]) -> None:
    monkeypatch.delenv(STAND_IN)
    services.intercept = lambda _: Reply("{}")
    for _ in range(3):
        PacedSession("slow", 5.5).get(services.environment[STAND_IN])
    assert waits == [5.5, 5.5]


@pytest.mark.parametrize(
    ("command", "variable"),
    [
        (ALPACA, "APCA_API_SECRET_KEY"),
        (FINNHUB, "FINNHUB_API_KEY"),
        ("series", "FRED_API_KEY"),
        ("filings", "EDGAR_IDENTITY"),
    ],
)
def test_errors_never_show_a_key(
    services: Services, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, variable: str
) -> None:
    key = KEYS[variable]
    services.intercept = lambda _: Reply(f"Bad: {key}", status, (("Location", "/elsewhere"),))
    for status in (200, 302, 400, 403, 429, 500):
        assert key not in download(tmp_path, command, 2), status
    assert "/elsewhere" not in services.requests
    monkeypatch.setenv(STAND_IN, "http://127.0.0.1:1")
    assert download(tmp_path, command, 2).endswith("does not answer (ConnectionError); check the network")
    monkeypatch.setenv(STAND_IN, "https://example.com")
    assert "receives your keys" in download(tmp_path, command, 2)
    monkeypatch.delenv(variable)
    assert variable in download(tmp_path, command, 2)


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("news", "set --source to alpaca or finnhub or gdelt"),
        ("ohlcv", "set --source"),
        ("news --source gdelt", "--name"),
        (f"{FINNHUB} --symbol BTC/USD", "no past news of coins"),
        ("filings --symbol NOPE", "no company with the ticker NOPE"),
        ("series --instrument A@b", "--instrument does not apply"),
        ("statements", "no prices of ACME"),
        ("series --since 2025-01-01", "must be before the end"),
    ],
)
@pytest.mark.usefixtures("services")
def test_refusals(tmp_path: Path, command: str, error: str) -> None:
    assert error in download(tmp_path, command, 2)


def test_filings_are_known_when_edgar_published_them(services: Services, tmp_path: Path) -> None:
    services.filings = [
        Report("2024-02-21T16:20:00", "8-K", items="2.02,9.01", release="<p>Record sales</p>"),
        Report("2024-02-22T10:00:00", "4"),
        Report("2024-03-01T09:00:00", "10-Q/A"),
        Report("2024-03-08T18:00:00", "10-K", dated="2024-03-11"),
    ]
    services.intercept = lambda path: Reply("", 404) if services.filings[2].accession in path else None
    download(tmp_path, "filings")
    assert known(tmp_path) == [
        ("2024-02-21T21:20:00Z", "Acme files 8-K: results of operations"),
        ("2024-03-02T03:00:00Z", "Acme files 10-Q/A: quarterly report"),
        ("2024-03-11T10:00:00Z", "Acme files 10-K: annual report"),
    ]
    assert {row["text"] for row in rows(tmp_path, "news")} == {"Record sales", ""}


YEAR = ("Revenues", "2023-01-01", "2023-12-31")
THIRD = ("Revenues", "2023-07-01", "2023-09-30")
AUTUMN = Report("2023-11-01T16:30:00", "10-Q", [(*THIRD, 100), ("Revenues", "2023-01-01", "2023-09-30", 280)])


def test_a_restatement_is_known_only_from_its_own_filing(services: Services, tmp_path: Path) -> None:
    assets = ("Assets", "", "2023-12-31", 900)
    services.filings = [
        AUTUMN,
        Report("2024-02-21T16:30:00", "10-K", [(*YEAR, 400), assets]),
        Report("2024-03-05T08:00:00", "10-K/A", [(*YEAR, 350), assets]),
    ]
    first = [
        ("2023-11-01T20:30", "revenue_quarterly", "2023-09-30", 100.0),
        ("2024-02-21T21:30", "assets", "2023-12-31", 900.0),
        ("2024-02-21T21:30", "revenue_annual", "2023-12-31", 400.0),
        ("2024-02-21T21:30", "revenue_quarterly", "2023-12-31", 120.0),
    ]
    download(tmp_path, f"{STATEMENTS} --until 2024-03-05")
    assert figures(tmp_path) == first
    download(tmp_path, STATEMENTS)
    assert figures(tmp_path) == [*first, ("2024-03-05T13:00", "revenue_annual", "2023-12-31", 350.0)]


def test_no_quarter_is_derived_across_a_restatement(services: Services, tmp_path: Path) -> None:
    services.filings = [AUTUMN, Report("2024-02-21T16:30:00", "10-K", [(*YEAR, 200), (*THIRD, 50)])]
    download(tmp_path, STATEMENTS)
    assert [each[-1] for each in figures(tmp_path)] == [100, 200, 50]


def test_each_vintage_is_known_after_its_day(services: Services, tmp_path: Path) -> None:
    services.vintages = [
        ("2019-02-13", "2019-01-01", "1"),
        ("2024-02-13", "1950-01-01", "2"),
        ("2024-02-13", "2023-12-01", "."),
        ("2024-02-13", "2024-01-01", "3.1"),
        ("2024-03-10", "2024-01-01", "3.2"),
        ("2024-03-11", "2024-01-01", "3.3"),
    ]
    assert "left out 1: dated before 1971" in download(tmp_path, "series --symbol CPI --until 2024-03-01")
    download(tmp_path, "series --symbol CPI")
    assert figures(tmp_path) == [
        ("2024-02-14T06:00", "cpi", "2024-01-01", 3.1),
        ("2024-03-11T05:00", "cpi", "2024-01-01", 3.2),
    ]


def test_short_names() -> None:
    names = ["AMAZON COM INC", "COSTCO WHOLESALE CORP /NEW", "Merck & Co., Inc.", "Coca-Cola Consolidated, Inc."]
    assert [Company(1, x).short_name for x in names] == [
        "Amazon",
        "Costco Wholesale",
        "Merck",
        "Coca-Cola Consolidated",
    ]


def test_gdelt_is_asked_by_quorum_for_every_name_and_no_short_keyword(services: Services, tmp_path: Path) -> None:
    services.articles = [Article("2024-02-21T12:00:00Z", "AT & T adds subscribers")]
    download(tmp_path, "news --source gdelt --symbol T")
    assert '("AT&T stock" OR "AT&T shares")' in unquote_plus(services.requests[0])
    assert all(agent.startswith("Quorum/") for agent in services.agents)


def test_pages_before_a_refusal_are_kept_and_not_asked_for_again(services: Services, tmp_path: Path) -> None:
    services.articles = articles(600, 15)
    services.intercept = lambda _: Reply("No.", 400) if len(services.requests) % 2 == 0 else None
    command = "data", "download", "--symbol=ACME", "--since=2024-02-20", "--until=2024-02-27", *GDELT.split()
    assert [quorum(*command, "--into", tmp_path).code for _ in range(3)] == [2, 2, 0]
    assert len(known(tmp_path)) == 600
