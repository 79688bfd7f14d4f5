"""`quorum new --ticker`: downloads what models need to know about a stock or a coin, and writes its book.

What can be checked without a request is checked first, and the slow download of news comes last.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorum.archive.backfill.progress import Span
from quorum.archive.backfill.published import download_filings, download_news, download_statements
from quorum.archive.backfill.ticker import Ticker, download_prices, parse_ticker
from quorum.archive.reader.archive import open_archive
from quorum.cli.model_spending import require_callable
from quorum.cli.printing import interruptible, print_table, say, tell
from quorum.connectors.files.strict_yaml import parse_yaml
from quorum.connectors.sources.edgar import Company, Edgar, short_name
from quorum.connectors.sources.news import NewsSubject, open_news, usable_sources
from quorum.connectors.sources.service import NoDataError, time_at
from quorum.display.console import fetch_progress
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.errors import ArchiveError, BookError, SecretError
from quorum.storage.book.files import build_book
from quorum.storage.book.fitting import fitted_to
from quorum.storage.book.model_option import model_named
from quorum.storage.book.starter import check_new_book, ticker_yaml, write_book
from quorum.storage.time_span import parse_span

DEFAULT_NS = 90 * NS_PER_DAY
PRICES_ONLY_NS = 1_826 * NS_PER_DAY
"""Five years. Without models nothing is paid for a day, and a rule needs many days to trade often enough."""
WARM_UP_NS = 400 * NS_PER_DAY
"""Prices begin this much earlier, so that the first question has a year's chart and settled indicators."""
Line = tuple[str, str]


class TickerOptions(NamedTuple):
    """The options of `quorum new --ticker`, as they were typed. `called` is the value of `--name`."""

    ticker: str
    called: str
    models: Sequence[str]
    news: Sequence[str]
    start: str
    end: str


def write_ticker_book(file: Path, name: str, request: TickerOptions, *, force: bool) -> None:
    """Download a ticker's prices, news and statements into `archives/NAME` beside `file`, and write a book for it.

    Raises QuorumError, and then writes no book.
    """
    check_new_book(file, force=force)
    ticker = parse_ticker(request.ticker)
    span = _span(request.start, request.end, DEFAULT_NS)
    settings: dict[str, Any] = {
        "name": name,
        "archive": f"archives/{name}",
        "replay": {"from": _day(span[0]), "to": _day(span[1]), "cassette": f"cassettes/{name}"},
        "models": _callable_models(file, name, request.models),
    }
    sources = _news_sources(ticker, request.news)
    download = _Download(ticker, span, file.parent / settings["archive"])
    with interruptible("repeat the command to resume"):
        instrument, title = download.prices(ticker)
        market = [{"id": download.prices(ticker.market)[0], "traded": False}] if ticker.market else []
        company = download.statements(instrument) if ticker.is_us_stock else None
        called = request.called or short_name(title or (company.name if company else ""))
        download.news(sources, instrument, called)
    settings["follow"] = [*sources, "edgar"] if company else sources
    settings["instruments"] = [{"id": instrument, "name": called, "shortable": False}, *market]
    text = ticker_yaml(file, settings, fitted_to(str(download.archive), [instrument]))
    book = build_book(parse_yaml(text), file, is_sample=True)
    open_archive(download.archive, book, *span)  # the period may have no prices
    write_book({file: text}, force=force)
    print_table((), download.report, f"{called or ticker.base}, {_day(span[0])} to {_day(span[1])}")
    if not called:
        tell(f"no source has told the name of {ticker.base}; models know it better if you set `name` in {file}")
    say(file, f"Next: {shlex.join(['quorum', 'replay', str(file)])}   (it shows the price before any model is asked)")


def download_only_prices(file: Path, name: str, request: TickerOptions, *, force: bool) -> tuple[str, list[str]]:
    """Download daily prices into archives/NAME beside the file, and return that archive and its instruments."""
    check_new_book(file, force=force)
    ticker = parse_ticker(request.ticker)
    span = _span(request.start, request.end, PRICES_ONLY_NS)
    archive = file.parent / "archives" / name
    with interruptible("repeat the command to resume"):
        found = download_prices(ticker, span, archive)
    say(f"{archive}: daily prices of {found.name or found.instrument}")
    tell(*(f"warning: {each}" for each in found.warnings))
    return str(archive), [found.instrument]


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


def _callable_models(file: Path, name: str, options: Sequence[str]) -> dict[str, Any]:
    """Return the book's `models`. Raises BookError if one has no key or no price."""
    named = [model_named(each, file.parent) for each in options]
    names = [each for each, _ in named]
    models = {f"{each}-{n}" if names.count(each) > 1 else each: model for n, (each, model) in enumerate(named, 1)}
    voting = {"models": models, "analysts": {"models": list(models)}, "consensus": {"agree": 1}}
    require_callable(build_book({"name": name, "instruments": [{"id": "ANY@any"}], **voting}, file, is_sample=True))
    return models


def _news_sources(ticker: Ticker, chosen: Sequence[str]) -> list[str]:
    """Return the chosen sources, or those that have keys, or else GDELT. Raises QuorumError if one cannot be used."""
    subject = NewsSubject(ticker.base, ticker.base, ticker.is_coin)
    covering = usable_sources(subject) if ticker.is_coin or ticker.is_us_stock else []
    sources = list(dict.fromkeys(chosen)) or [each for each in covering if each != "gdelt"] or ["gdelt"]
    for source in sources:
        open_news(source, subject)
    return sources


class _Download:
    """The downloads of one book, and the report on them."""

    def __init__(self, ticker: Ticker, span: Span, archive: Path) -> None:
        self._ticker = ticker
        self._span = span
        self.archive = archive
        self.report: list[Line] = []

    def prices(self, ticker: Ticker) -> tuple[str, str]:
        """Download daily bars, and return the instrument with the name that their source gives it."""
        found = download_prices(ticker, (max(0, self._span[0] - WARM_UP_NS), self._span[1]), self.archive)
        self.report.append(("prices" if ticker == self._ticker else "market", found.instrument))
        self.report += (("warning", each) for each in found.warnings)
        return found.instrument, found.name

    def statements(self, instrument: str) -> Company | None:
        """Download filings and statements, and return their company. Without one, report why there are none."""
        try:
            company = Edgar().company(self._ticker.base)
        except (SecretError, NoDataError) as error:
            reason = error if isinstance(error, SecretError) else "the SEC lists no company with this ticker"
            self.report.append(("statements", f"none, because {reason}"))
            return None
        filings = download_filings(self._ticker.base, self.archive, instrument, self._span)
        figures = download_statements(self._ticker.base, self.archive, instrument, self._span)
        self.report += (
            ("filings", f"{filings.rows:,} from EDGAR"),
            ("statements", f"{figures.rows:,} figures from EDGAR"),
        )
        return company

    def news(self, sources: Sequence[str], instrument: str, called: str) -> None:
        """Download the news. Raises ArchiveError if no source has any."""
        subject = NewsSubject(self._ticker.base, called, self._ticker.is_coin)
        since, until = self._span
        count = 0
        for source in sources:
            with fetch_progress(f"news from {source}", until - since) as progress:
                found = download_news(source, subject, self.archive, instrument, self._span, progress)
            self.report += ("news", f"{found.rows:,} from {source}"), *found.lines()[1:]
            count += found.rows
        if not count:
            raise ArchiveError(
                f"there is no news about {called or subject.symbol} from {_day(since)} to {_day(until)} at"
                f" {' or '.join(sources)}; choose other dates, or another source with --news"
            )
