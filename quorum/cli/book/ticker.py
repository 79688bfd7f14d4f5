"""`quorum new --ticker`: downloads what models need to know about some stocks or coins, and writes their book.

What can be checked without a request is checked first, and the slow download of news comes last.
"""

import shlex
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from quorum.archive.reader.archive import open_archive
from quorum.books.callable_models import callable_models
from quorum.books.files import build_book, inspect_book
from quorum.books.fitting import fitted_to
from quorum.books.model_option import with_uses
from quorum.books.starter import check_new_book, ticker_yaml, write_book
from quorum.cli.printing import interruptible, print_table, say, tell, warn
from quorum.connectors.sources.service import time_at
from quorum.files.strict_yaml import parse_yaml
from quorum.importers.downloads.progress import Span
from quorum.importers.downloads.published import day_ranges
from quorum.importers.downloads.ticker import WARM_UP_NS, Ticker, download_prices, parse_ticker
from quorum.importers.downloads.watchlist import WatchlistDownloads, book_entry, news_sources
from quorum.runs.time_span import parse_span
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError, BookError, QuorumError

DEFAULT_NS = 90 * NS_PER_DAY
PRICES_ONLY_NS = 1_826 * NS_PER_DAY
"""Five years. Without models nothing is paid for a day, and a rule needs many days to trade often enough."""


class TickerOptions(NamedTuple):
    """The options of `quorum new --ticker`, as they were typed. `called` is the value of `--name`."""

    tickers: Sequence[str]
    called: str
    models: Sequence[str]
    news: Sequence[str]
    start: str
    end: str


def write_ticker_book(file: Path, name: str, request: TickerOptions) -> None:
    """Download the tickers' prices, news and statements into `archives/NAME` beside `file`, and write a book for them.

    If a source of news fails, the book is still written, and says which days are missing. Otherwise this raises
    QuorumError, and writes no book.
    """
    check_new_book(file)
    tickers = _tickers(request)
    if request.called and len(tickers) > 1:
        raise BookError("--name is for a single --ticker; leave it out, and change the names in the book if need be")
    span = _span(request.start, request.end, DEFAULT_NS)
    models = callable_models(file, name, request.models)
    settings: dict[str, Any] = {
        "name": name,
        "archive": f"archives/{name}",
        "replay": {"from": _day(span[0]), "to": _day(span[1]), "cassette": f"cassettes/{name}"},
        "models": {each: with_uses(model, file.parent, models) for each, model in models.items()},
    }
    if extras := _extras(file):
        settings["analysts"] = {"extras": extras}
    sources = {ticker: news_sources(ticker, request.news) for ticker in tickers}

    download = _Download(span, file.parent / settings["archive"])
    with interruptible("repeat the command to resume"):
        prices = {ticker: download.prices(ticker, "prices") for ticker in tickers}
        markets = dict.fromkeys(each.market for each in tickers if each.market and each.market not in prices)
        benchmarks = [{"id": download.prices(each, "market")[0], "traded": False} for each in markets]
        fitted = fitted_to(str(download.archive), [instrument for instrument, _ in prices.values()])
        traded = [download.texts(each, *prices[each], request.called, sources[each]) for each in tickers]

    called = " and ".join(entry["name"] or ticker.base for ticker, entry in zip(tickers, traded, strict=True))
    if not (download.articles or download.gaps):
        raise ArchiveError(
            f"there is no news about {called} from {_day(span[0])} to {_day(span[1])} at"
            f" {' or '.join(sources[tickers[0]])}; choose other dates, or another source with --news"
        )

    settings["follow"] = list(download.followed)
    settings["instruments"] = [*traded, *benchmarks]
    text = ticker_yaml(file, settings, fitted, download.gaps)
    book = build_book(parse_yaml(text), file, is_sample=True)
    open_archive(download.archive, book, *span)  # the period may have no prices
    write_book({file: text})

    print_table((), download.report, f"{called}, {_day(span[0])} to {_day(span[1])}")
    warn(*download.problems)
    if download.gaps:
        tell(f"the news is incomplete, as {file} says; to resume, repeat this command with --force")
    say(file, f"Next: {shlex.join(['quorum', 'replay', str(file)])}   (it shows the price before any model is asked)")


def download_only_prices(file: Path, name: str, request: TickerOptions) -> tuple[str, list[str]]:
    """Download daily prices into archives/NAME beside the file, and return that archive and its instruments."""
    check_new_book(file)
    tickers = _tickers(request)
    span = _span(request.start, request.end, PRICES_ONLY_NS)
    archive = file.parent / "archives" / name

    instruments = []
    for ticker in tickers:
        with interruptible("repeat the command to resume"):
            found = download_prices(ticker, span, archive)
        say(f"{archive}: daily prices of {found.name or found.instrument}")
        warn(*found.warnings)
        instruments.append(found.instrument)
    return str(archive), instruments


def _extras(file: Path) -> list[str]:
    """Return the extras that exist for every past day. A book that is written again keeps its own, and its answers."""
    with suppress(QuorumError):
        if file.is_file():
            return [*inspect_book(file).analysts.extras]
    return ["range", "named_first"]


def _tickers(request: TickerOptions) -> list[Ticker]:
    return list(dict.fromkeys(map(parse_ticker, request.tickers)))


def _span(start: str, end: str, default_ns: int) -> Span:
    """Return the period in ns. It has whole UTC days, and ends before today, whose bar is not final."""
    today = time.time_ns() // NS_PER_DAY * NS_PER_DAY
    since, until = parse_span(start or None, end or None)
    if any(at % NS_PER_DAY for at in (since, until) if at):
        raise BookError("--ticker downloads whole days; write --from and --to as dates, such as 2025-03-01")
    until = today if until is None else min(until, today)
    if since is not None and since >= until:
        raise BookError(f"--from {start} leaves no complete day to download; choose an earlier date")
    return until - default_ns if since is None else since, until


def _day(at_ns: int) -> str:
    return str(time_at(at_ns).date())


class _Download:
    """The downloads of one book, and the report on them."""

    def __init__(self, span: Span, archive: Path) -> None:
        self._span = span
        self.archive = archive
        self._downloads = WatchlistDownloads(archive)
        self.report: list[tuple[str, str]] = []
        self.articles = 0
        self.followed: dict[str, None] = {}
        """The sources that a live book polls, in order."""
        self.problems: dict[str, None] = {}
        self.gaps: list[str] = []
        """A sentence for each ticker whose news is incomplete."""

    def prices(self, ticker: Ticker, label: str) -> tuple[str, str]:
        """Download daily bars, and return the instrument with the name that their source gives it."""
        found = download_prices(ticker, (max(0, self._span[0] - WARM_UP_NS), self._span[1]), self.archive)
        self.report.append((label, found.instrument))
        self.report += (("warning", each) for each in found.warnings)
        return found.instrument, found.name

    def texts(self, ticker: Ticker, instrument: str, title: str, called: str, sources: Sequence[str]) -> dict[str, Any]:
        """Download a ticker's filings, statements and news, and return its entry for the book's `instruments`."""
        self.followed |= dict.fromkeys(sources)
        registered = self._reports(ticker, instrument) if ticker.is_us_stock else ""
        entry = book_entry(ticker, instrument, called or title or registered)
        if not entry["name"] and "gdelt" in sources:
            raise ArchiveError(f"no source has told the name of {ticker.base}, which GDELT needs; give it with --name")

        names = [*filter(None, (entry["name"], *entry["aliases"]))]
        news = self._downloads.news(ticker, instrument, names, sources, self._span)
        for source, found in news.by_source.items():
            if source in sources:
                self.report += (f"{ticker.base} news", f"{found.rows:,} from {source}"), *found.lines()[1:]
            elif found.rows:
                self.report.append((f"{ticker.base} news", f"{found.rows:,} from {source}, which has only the latest"))
                self.followed[source] = None

        self.articles += news.rows
        self.problems |= dict.fromkeys(news.problems)
        if missing := sorted({day for source in sources for day in news.by_source[source].missing_days}):
            self.gaps.append(f"Days on which news of {ticker.base} is missing, {day_ranges(missing)}")
        return entry

    def _reports(self, ticker: Ticker, instrument: str) -> str:
        """Download filings and statements, and return the company's registered name, or else an empty string."""
        found = self._downloads.reports(ticker, instrument, self._span)
        if found.is_followed:
            self.followed["edgar"] = None
        if found.why_none:
            self.report.append((f"{ticker.base} statements", f"missing, because {found.why_none}"))
        else:
            self.report.append((f"{ticker.base} filings", f"{found.filings:,} from EDGAR"))
            self.report.append((f"{ticker.base} statements", f"{found.figures:,} figures from EDGAR"))
        return found.name
