"""Downloads all that models are told about some tickers. A source that fails is reported, and the others go on."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorum.connectors.sources.edgar import Edgar, short_name
from quorum.connectors.sources.news import NewsSubject, keyed_sources, open_news
from quorum.connectors.sources.service import NoDataError
from quorum.display.console import fetch_progress
from quorum.importers.downloads.progress import Span
from quorum.importers.downloads.published import SourceCoverage, download_filings, download_news, download_statements
from quorum.importers.downloads.ticker import Ticker
from quorum.schemas.errors import FeedError, SecretError
from quorum.schemas.press_names import press_names

BACKUP = "yahoo"
"""Stands in for GDELT, which is often overloaded."""


class Reports(NamedTuple):
    """What the SEC has about a company."""

    name: str = ""
    filings: int = 0
    figures: int = 0
    why_none: str = ""
    """Why they are missing; empty if they were downloaded."""
    is_followed: bool = False
    """Whether a live book can poll for new ones."""


class News(NamedTuple):
    """The result of downloading one ticker's news."""

    by_source: dict[str, SourceCoverage]
    problems: list[str]
    """A sentence for each source that has failed or cannot be searched."""

    @property
    def rows(self) -> int:
        """Number of articles in the requested time, from all sources."""
        return sum(each.rows for each in self.by_source.values())


def book_entry(ticker: Ticker, instrument: str, name: str) -> dict[str, Any]:
    """Return a ticker's entry for a book's `instruments`, with the names that headlines use. `name` may be empty."""
    called, *aliases = press_names(ticker.base, short_name(name)) or ("",)
    return {"id": instrument, "name": called, "aliases": aliases, "shortable": False}


def news_sources(ticker: Ticker, chosen: Sequence[str] = ()) -> list[str]:
    """Return the chosen sources, or those that have keys, or else GDELT. Raises QuorumError if one cannot be used."""
    keyed = keyed_sources(is_coin=ticker.is_coin) if ticker.is_coin or ticker.is_us_stock else []
    sources = list(dict.fromkeys(chosen)) or keyed or ["gdelt"]
    for source in sources:
        open_news(source, NewsSubject(ticker.base, (ticker.base,), ticker.is_coin))
    return sources


def nameless(subject: NewsSubject) -> str:
    """Return why GDELT cannot be searched for a subject without names."""
    return f"no source has told the name of {subject.symbol}; set its `name` in the book"


class WatchlistDownloads:
    """Downloads into one archive. A source that has failed is not tried again for the next ticker."""

    def __init__(self, archive: Path) -> None:
        self._archive = archive
        self._down: dict[str, FeedError] = {}

    def reports(self, ticker: Ticker, instrument: str, span: Span) -> Reports:
        """Download a US company's filings of a span, in ns, and its statements."""
        if failure := self._down.get("edgar"):
            return Reports(why_none=str(failure), is_followed=True)
        try:
            company = Edgar().company(ticker.base)
            filings = download_filings(ticker.base, self._archive, instrument, span)
            figures = download_statements(ticker.base, self._archive, instrument, span)
        except NoDataError:
            return Reports(why_none="the SEC lists no company with this ticker")
        except SecretError as error:
            return Reports(why_none=str(error))
        except FeedError as error:
            self._down["edgar"] = error
            return Reports(why_none=str(error), is_followed=True)

        failure = filings.failure or figures.failure
        return Reports(company.name, filings.rows, figures.rows, str(failure or ""), is_followed=True)

    def news(self, ticker: Ticker, instrument: str, names: Sequence[str], sources: Sequence[str], span: Span) -> News:
        """Download a ticker's news of a span, in ns. If GDELT fails or has none, Yahoo's latest stories are added."""
        subject = NewsSubject(ticker.base, tuple(names), ticker.is_coin)
        found = News({}, [])
        for source in sources:
            self._add(found, source, subject, instrument, span)

        is_lacking = found.problems or not found.rows
        if is_lacking and "gdelt" in sources and BACKUP not in sources:
            self._add(found, BACKUP, subject, instrument, span)
        return found

    def _add(self, found: News, source: str, subject: NewsSubject, instrument: str, span: Span) -> None:
        if source == "gdelt" and not subject.names:
            found.problems.append(nameless(subject))
            return

        with fetch_progress(f"{subject.symbol}: news from {source}", span[1] - span[0]) as progress:
            down = self._down.get(source)
            coverage = download_news(source, subject, self._archive, instrument, span, progress, known_failure=down)
        found.by_source[source] = coverage
        if coverage.failure:
            self._down[source] = coverage.failure
            found.problems.append(str(coverage.failure))
