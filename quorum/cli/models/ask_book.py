"""Keeps the book and the archive of `quorum ask` up to date with the symbols and models that the user names.

The book's file belongs to the user. Only its instruments, its models and their majority are rewritten.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.archive.backfill.published import store_next_earnings
from quorum.archive.backfill.stocks import fetch_next_earnings
from quorum.archive.backfill.ticker import WARM_UP_NS, DownloadedPrices, Ticker, download_prices, parse_ticker
from quorum.archive.backfill.watchlist import WatchlistDownloads, book_entry, news_sources
from quorum.cli.model_spending import callable_models, require_callable
from quorum.connectors.environment import VARIABLES
from quorum.connectors.files.strict_yaml import parse_yaml
from quorum.connectors.sources.edgar import IDENTITY, Edgar
from quorum.connectors.sources.service import time_at
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.currencies import currency_of, money_of
from quorum.schemas.errors import ArchiveError, BookError, FeedError, SecretError, VenueError
from quorum.schemas.zones import DAY_S
from quorum.storage.book.files import load_book, parse_settings, written_settings
from quorum.storage.book.fitting import fitted_to
from quorum.storage.book.starter import ticker_yaml, with_sections, write_book
from quorum.storage.time_span import parse_time
from quorum.streams.asking.inputs import FILINGS_NS, NEWS_NS

BOOK_FILE = "book.yaml"
ARCHIVE = "archive"
CASSETTE = "cassette"
PRICE_AGE_S = 3 * DAY_S
"""The two bars that any book allows, and a day for the delay."""
_IDENTIFYING = ("kind", "model_id", "code", "weights")
"""The settings that say which model a name stands for."""


class AskFolder:
    """The folder of `quorum ask` at a time, in ns. Methods raise QuorumError."""

    def __init__(self, folder: Path, now: int) -> None:
        """Read the book's file, if there is one. Nothing is written yet."""
        self.file = folder / BOOK_FILE
        self.archive = folder / ARCHIVE
        self._now = now
        self._written = written_settings(self.file) if self.file.is_file() else {}
        _check_is_ours(folder, self._written)

        self.name: str = self._written.get("name") or _book_name(folder)
        self._instruments: dict[str, dict[str, Any]] = {x["id"]: x for x in self._written.get("instruments", ())}
        self._sections: dict[str, Any] = {}
        self._downloads = WatchlistDownloads(self.archive)
        self._first_day: str = self._written.get("replay", {}).get("from") or str(time_at(now).date())
        self._priced: set[str] = set()
        self.failures: list[str] = []
        """A sentence for each symbol that gets no answer."""
        self.warnings: dict[str, None] = {}
        """A sentence for each source that has left something out, in order."""

    def choose_models(self, options: Sequence[str]) -> None:
        """Let the models of `--model` vote, or else those of the last time. Each needs its key and its price."""
        if not options:
            return

        # A model that the book already has keeps what the user has added to it, such as a role.
        known = self._written.get("models", {})
        models = callable_models(self.file, self.name, options)
        for name, model in models.items():
            if name in known and any(known[name].get(key) != model.get(key) for key in _IDENTIFYING):
                raise BookError(
                    f"{self.file}: another model has the name {name!r} and its record; use another --folder"
                )
            models[name] = known.get(name, {}) | model
        self._sections["models"] = known | models

        analysts = self._written.get("analysts", {})
        if sorted(analysts.get("models", ())) != sorted(models):
            self._sections["analysts"] = analysts | {"models": list(models)}
            self._sections["consensus"] = self._written.get("consensus", {}) | {"agree": len(models) // 2 + 1}

    def choose_symbols(self, symbols: Sequence[str]) -> list[str]:
        """Return the instruments for some tickers, or else all in the book. A new one's prices are downloaded."""
        if not symbols and not self._written:
            raise BookError("name the stocks or coins to ask about, as in `quorum ask NVDA BTC --model …`")
        if not symbols:
            return [name for name, entry in self._instruments.items() if entry.get("traded", True)]

        chosen = []
        for symbol in symbols:
            try:
                chosen.append(self._instrument_of(symbol))
            except (ArchiveError, VenueError) as error:
                self.failures.append(str(error))
        return list(dict.fromkeys(chosen))

    def _instrument_of(self, symbol: str) -> str:
        """Return a ticker's instrument. Add it to the book if it is new, and with it the benchmark of its market."""
        ticker = parse_ticker(symbol)
        instrument = self._listed(ticker)
        if instrument and self._instruments[instrument].get("traded", True):
            return instrument

        found = self._download_prices(parse_ticker(instrument) if instrument else ticker)
        self._check_currency(found.instrument)
        self._instruments[found.instrument] = book_entry(ticker, found.instrument, found.name or _registered(ticker))
        if ticker.market and not self._listed(ticker.market):
            try:
                market = self._download_prices(ticker.market).instrument
                self._instruments[market] = {"id": market, "traded": False}
            except (ArchiveError, VenueError) as error:
                self.warnings[f"questions lack the market's return, because {error}"] = None
        return found.instrument

    def _listed(self, ticker: Ticker) -> str:
        """Return the book's instrument for a ticker, whichever source its prices come from; empty if there is none."""
        for instrument in self._instruments:
            listed = parse_ticker(instrument)
            if (listed.base, listed.is_coin) == (ticker.base, ticker.is_coin):
                return instrument
        return ""

    def _check_currency(self, instrument: str) -> None:
        first = next(iter(self._instruments), instrument)
        own = currency_of(instrument)
        if money_of(own) != money_of(self._written.get("currency") or currency_of(first)):
            raise ArchiveError(f"{base_of(instrument)} is quoted in {own}, unlike this book; give it its own --folder")

    def _download_prices(self, ticker: Ticker) -> DownloadedPrices:
        since = (parse_time(self._first_day) or self._now) - WARM_UP_NS
        found = download_prices(ticker, (since, ticker.finished_until(self._now)), self.archive)
        self._priced.add(found.instrument)
        return found

    def save(self) -> Book:
        """Write the book's file if it is new or has changed, and return the settings for asking its models."""
        sources = [source for name in self._instruments for source in _followed(parse_ticker(name))]
        sections = self._sections | {"instruments": list(self._instruments.values())}
        if sections["instruments"] != self._written.get("instruments"):
            sections["follow"] = list(dict.fromkeys([*self._written.get("follow", ()), *sources]))

        changed = {name: value for name, value in sections.items() if value != self._written.get(name)}
        if changed:
            text = with_sections(self.file.read_text("utf-8"), changed) if self._written else self._new_text(sections)
            parse_settings(parse_yaml(text), self.file)
            write_book({self.file: text}, force=True)

        book = _for_asking(load_book(self.file), self.file)
        if "models" not in self._sections:
            require_callable(book)
        return book

    def _new_text(self, sections: dict[str, Any]) -> str:
        own = {
            "name": self.name,
            "archive": ARCHIVE,
            "replay": {"from": self._first_day, "cassette": CASSETTE},
            "analysts": {"prompt": "position"},
        }
        traded = [name for name, entry in self._instruments.items() if entry.get("traded", True)]
        remark = "`quorum ask` rewrites `instruments` and `models` when you name new ones, and keeps your changes."
        return ticker_yaml(self.file, sections | own, fitted_to(str(self.archive), traded), [remark])

    def download_prices(self, book: Book) -> set[str]:
        """Bring all instruments' prices up to date, since open calls need them too. Return those that have failed."""
        failed = set()
        for name in (each.id for each in book.instruments if each.id not in self._priced):
            try:
                self._download_prices(parse_ticker(name))
            except (ArchiveError, VenueError) as error:
                self.warnings[str(error)] = None
                failed.add(name)
        return failed

    def download_texts(self, book: Book, instrument: str) -> None:
        """Download an instrument's recent news and, for a company, its filings, figures and next earnings date."""
        ticker = parse_ticker(instrument)
        now = self._now
        if ticker.is_us_stock:
            reports = self._downloads.reports(ticker, instrument, (now - FILINGS_NS, now))
            if reports.why_none and (reports.is_followed or IDENTITY in reports.why_none):
                self.warnings[f"filings and statements are missing, because {reports.why_none}"] = None
        if not ticker.is_coin and (day := fetch_next_earnings(ticker.base, time_at(now).date())):
            store_next_earnings(day, self.archive, instrument, now)

        names = next(each.press_names for each in book.instruments if each.id == instrument)
        news = self._downloads.news(ticker, instrument, names, news_sources(ticker), (now - NEWS_NS, now))
        self.warnings |= dict.fromkeys(f"news may be missing, because {each}" for each in news.problems)


def _check_is_ours(folder: Path, written: dict[str, Any]) -> None:
    """Raise BookError if a folder has other files or another kind of book, which a run's files would be mixed with."""
    if folder.exists() and not folder.is_dir():
        raise BookError(f"{folder}: is not a folder; name another with --folder")
    others = folder.is_dir() and any(path.name != ARCHIVE for path in folder.iterdir())
    is_ours = written.get("archive") == ARCHIVE and written.get("replay", {}).get("cassette") == CASSETTE
    if others and not is_ours:
        raise BookError(f"{folder}: has files, but no {BOOK_FILE} of `quorum ask`; name a new folder with --folder")
    if not isinstance(written.get("instruments", []), list):
        raise BookError(f"{folder / BOOK_FILE}: `quorum ask` adds to `instruments`, so list them in this file")


def _book_name(folder: Path) -> str:
    return re.sub(r"[^a-z0-9]+", "-", folder.resolve().name.lower())[:63].strip("-") or "ask"


def _registered(ticker: Ticker) -> str:
    """Return the name under which the SEC lists a stock; empty if it does not, or cannot be asked."""
    try:
        return Edgar().company(ticker.base).name if ticker.is_us_stock else ""
    except (SecretError, FeedError):
        return ""


def _followed(ticker: Ticker) -> list[str]:
    """Return the sources that `quorum paper` would poll for a ticker."""
    has_filings = ticker.is_us_stock and VARIABLES.get(IDENTITY)
    return [*news_sources(ticker), *(["edgar"] if has_filings else [])]


def _for_asking(book: Book, file: Path) -> Book:
    """Return a book that asks only on request, takes a week's texts at once, and has no real account."""
    if book.strategy.rule != "none" or book.risk.code or book.features.bar_s != DAY_S:
        raise BookError(
            f"{file}: `quorum ask` needs daily bars, `strategy.rule: none` and no `risk.code`; to trade with those,"
            " change a copy of this book"
        )
    return replace(
        book,
        analysts=replace(book.analysts, when="request"),
        text=replace(book.text, max_age_s=(FILINGS_NS + NS_PER_DAY) // NS_PER_S),
        # The last close reaches a new book up to a day late, which a live book would take for a broken feed.
        risk=replace(book.risk, max_price_age_s=max(book.risk.max_price_age_s, PRICE_AGE_S)),
        accounts={},
        operators={},
    )
