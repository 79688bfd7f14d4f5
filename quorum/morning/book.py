"""The book of `quorum ask`: the daily job in its file, and what one command asks beyond that.

The file belongs to the user. After the first command, only `--save` rewrites it, and only the sections that it names.
"""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from quorum.books.callable_models import callable_models, require_callable
from quorum.books.daily_job import ARCHIVE, CASSETTE, is_in_ask_folder, text_settings, up_to_date
from quorum.books.definitions import definitions_in
from quorum.books.files import build_book, parse_settings, parse_written, read_settings, written_settings
from quorum.books.fitting import fitted_to
from quorum.books.model_option import with_uses
from quorum.books.prompt_file import prompt_of
from quorum.books.starter import HORIZON_MIN, ticker_yaml, with_sections, write_book
from quorum.connectors.sources.edgar import IDENTITY, Edgar
from quorum.connectors.sources.service import hurried, time_at
from quorum.connectors.voters import VOTERS
from quorum.files.overwriting import check_new_folder, overwriting
from quorum.importers.downloads.ticker import WARM_UP_NS, DownloadedPrices, Ticker, dollar_rate, parse_ticker
from quorum.importers.downloads.watchlist import book_entry, news_sources
from quorum.morning.downloads import AskDownloads
from quorum.morning.holdings import with_options
from quorum.runs.time_span import parse_time
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.book import Book
from quorum.schemas.book.holdings import HeldPosition, Holdings
from quorum.schemas.book.texts import PATIENCE_S
from quorum.schemas.book.voting import EXTRAS
from quorum.schemas.currencies import currency_of, money_of
from quorum.schemas.errors import ArchiveError, BookError, FeedError, SecretError
from quorum.schemas.zones import DAY_S
from quorum.user_code.consent import claiming

Entries = dict[str, dict[str, Any]]
"""Entries of a book's `instruments`, by id."""
BOOK_FILE = "book.yaml"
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
        self._in_file = written_settings(self.file) if self.file.is_file() else {}
        self._written = up_to_date(self._in_file)
        _check_is_ours(folder, self._written)
        if self._written:
            parse_settings(self._written, self.file)  # its sections are read below as they should be

        self.name: str = self._written.get("name") or _book_name(folder)
        self._first_day: str = self._written.get("replay", {}).get("from") or str(time_at(now).date())
        self.downloads = AskDownloads(self.archive, (parse_time(self._first_day) or now) - WARM_UP_NS, now)
        self._saved: Entries = {each["id"]: each for each in self._written.get("instruments", ())}
        self._instruments = dict(self._saved)
        self._sections: dict[str, Any] = {}
        """Those of the book that this command replaces."""
        self.failures: list[str] = []
        """A sentence for each symbol that gets no answer."""

    @property
    def is_new(self) -> bool:
        """Whether the folder had no book."""
        return not self._written

    @property
    def job(self) -> tuple[list[str], list[str]]:
        """The instruments and the models of the daily job, as they were in the file."""
        return _traded(self._saved), self._written.get("analysts", {}).get("models", [])

    def choose_models(self, options: Sequence[str], prompts: Sequence[str] = ()) -> None:
        """Let the models of `--model` vote, or else those of the book, and each of them again with each prompt.

        Each needs its key and its price.
        """
        if not (options or prompts):
            return

        known = self._written.get("models", {})
        named = callable_models(self.file, self.name, options) if options else {x: known[x] for x in self.job[1]}

        # A model that the book already has keeps what the user has added to it, such as a role.
        models = {}
        for name, model in named.items():
            if name in known and any(known[name].get(key) != model.get(key) for key in _IDENTIFYING):
                raise BookError(
                    f"{self.file}: another model has the name {name!r} and its record; use another --folder"
                )
            models[name] = known[name] | model if name in known else with_uses(model, self.file.parent, named, known)
        models |= self._with_prompts(models, prompts)
        self._sections["models"] = known | models

        analysts = self._written.get("analysts", {})
        if sorted(analysts.get("models", ())) != sorted(models):
            self._sections["analysts"] = analysts | {"models": list(models)}
            self._sections["consensus"] = self._written.get("consensus", {}) | {"agree": len(models) // 2 + 1}

    def _with_prompts(self, models: Entries, prompts: Sequence[str]) -> Entries:
        """Return a copy of each language model for each prompt, named after both."""
        readers = {name: each for name, each in models.items() if each["kind"] not in VOTERS and "prompt" not in each}
        if prompts and not readers:
            raise BookError("--prompt changes nothing for built-in voters; add a language model with --model")

        copies = {}
        for prompt in prompts:
            wording = prompt_of(prompt, Path())["name"]
            is_file = Path(prompt).is_file()
            place = os.path.relpath(Path(prompt).resolve(), self.file.parent.resolve()) if is_file else prompt
            for name, model in readers.items():
                if (copy := f"{name}-{wording}"[-64:]) in copies:
                    raise BookError(f"two of the prompts have the name {wording!r}; rename one")
                copies[copy] = model | {"prompt": place}
        return copies

    def choose_language(self, language: str) -> None:
        """Let the models give their reasons in the language of `--language`, if there is one."""
        if language:
            analysts = self._sections.get("analysts", self._written.get("analysts", {}))
            self._sections["analysts"] = analysts | {"language": language}

    def choose_holdings(self, held: Sequence[str], cash: str) -> None:
        """Let the values of `--hold` and `--cash` replace those of the book."""
        if held or cash:
            self._sections["holdings"] = with_options(self._written.get("holdings", {}), held, cash)

    def choose_symbols(self, symbols: Sequence[str]) -> list[str]:
        """Return the instruments for some tickers, or else those of the book. A new one's prices are downloaded."""
        if not symbols and self.is_new:
            raise BookError("name the stocks or coins to ask about, as in `quorum ask NVDA BTC --model …`")
        if not symbols:
            return _traded(self._saved)

        tickers = []
        for symbol in symbols:
            try:
                tickers.append(parse_ticker(symbol))
            except ArchiveError as error:
                self.failures.append(str(error))

        self.failures += self._add(self._instruments, tickers)
        chosen = [ticker for ticker in tickers if _listed(_traded(self._instruments), ticker)]
        self._add_benchmarks(chosen)
        return list(dict.fromkeys(_listed(self._instruments, ticker) for ticker in chosen))

    def _add(self, entries: Entries, tickers: Sequence[Ticker]) -> list[str]:
        """Give each ticker a traded entry, with the exchange rates that it needs. Return why some have got none."""
        new = [each for each in tickers if not _listed(_traded(entries), each)]
        new = [parse_ticker(benchmark) if (benchmark := _listed(entries, each)) else each for each in new]
        self.downloads.add_prices(new)

        failures = []
        for ticker in new:
            try:
                found = self._prices_of(ticker)
                self._add_rates(entries, currency_of(found.instrument))
            except ArchiveError as error:
                failures.append(str(error))
            else:
                entries[found.instrument] = book_entry(ticker, found.instrument, found.name or _registered(ticker))
        return failures

    def _prices_of(self, ticker: Ticker) -> DownloadedPrices:
        self.downloads.add_prices([ticker])
        if error := self.downloads.errors.get(ticker.market_name):
            raise ArchiveError(error)
        return self.downloads.prices[ticker.market_name].downloaded

    def _add_rates(self, entries: Entries, currency: str) -> None:
        """Add the exchange rates that convert between a currency and those of the entries, by way of the dollar."""
        currencies = {money_of(each) for each in (currency, *map(currency_of, _traded(entries)))}
        currencies.add(money_of(self._written.get("currency", currency)))
        for foreign in sorted(currencies - {"USD"}) if len(currencies) > 1 else ():
            if not _listed(entries, rate := dollar_rate(foreign)):
                instrument = self._prices_of(rate).instrument
                entries[instrument] = {"id": instrument, "traded": False}

    def _add_benchmarks(self, tickers: Sequence[Ticker]) -> None:
        new = (each for each in tickers if not _listed(_traded(self._saved), each))
        for market in dict.fromkeys(each.market for each in new):
            if market and not _listed(self._instruments, market):
                try:
                    instrument = self._prices_of(market).instrument
                    self._instruments[instrument] = {"id": instrument, "traded": False}
                except ArchiveError as error:
                    self.downloads.warnings[f"questions lack the market's return, because {error}"] = None

    def book(self) -> Book:
        """Return the settings for this command: the file's, with the symbols, models and holdings that it names."""
        settings: Any = parse_written(self._new_text()) if self.is_new else read_settings(self.file) | self._sections

        # What the user holds counts towards the limits, so it needs prices, but it is no part of the daily job.
        entries = dict(self._instruments)
        held = [parse_ticker(str(symbol)) for symbol in settings.get("holdings", {}).get("positions", ())]
        for failure in self._add(entries, held):
            raise BookError(f"a position that you hold cannot be valued, because {failure}")

        self._define(entries)
        follow = self._follow() if self._instruments != self._saved else settings.get("follow", [])
        book = build_book(settings | {"instruments": [*entries.values()], "follow": follow}, self.file)
        require_callable(book)
        return _for_asking(book, self.file)

    def _define(self, entries: Entries) -> None:
        """Download the instruments that the archive does not define, as after the book was copied without it.

        Their lots, currencies and calendars come with their prices, and cannot change once the book has a position.
        """
        defined = definitions_in(str(self.archive))
        undefined = [parse_ticker(name) for name in entries if name not in defined]
        self.downloads.add_prices(undefined)
        for ticker in undefined:
            self._prices_of(ticker)

    def save(self) -> None:
        """Make this command's symbols, models and holdings part of the daily job, in the book's file."""
        changed = {name: value for name, value in self._all_sections().items() if value != self._written.get(name)}
        if changed:
            changed = {
                name: value for name, value in self._written.items() if value != self._in_file.get(name)
            } | changed
            text = self._new_text() if self.is_new else with_sections(self.file.read_text("utf-8"), changed)
            parse_settings(parse_written(text), self.file)
            with (
                claiming([self.file] if self.is_new else []),  # a budget that the user adds is then their consent
                overwriting(force=True),  # `_check_is_ours` has passed
            ):
                write_book({self.file: text})

    def _all_sections(self) -> dict[str, Any]:
        if self._instruments == self._saved:
            return self._sections
        return self._sections | {"instruments": [*self._instruments.values()], "follow": self._follow()}

    def _follow(self) -> list[str]:
        """Return the book's sources, and the usual ones of any kind of instrument that it has not had before."""
        had = {source for name in _traded(self._saved) for source in _followed(parse_ticker(name))}
        usual = (source for name in _traded(self._instruments) for source in _followed(parse_ticker(name)))
        return list(dict.fromkeys([*self._written.get("follow", ()), *(each for each in usual if each not in had)]))

    def _new_text(self) -> str:
        analysts = {"prompt": "position", "extras": [*EXTRAS], "exact_times": True}
        own = {
            "name": self.name,
            "archive": ARCHIVE,
            "replay": {"from": self._first_day, "cassette": CASSETTE},
            "analysts": analysts | self._sections.get("analysts", {}),
            "text": text_settings(HORIZON_MIN),
        }
        fitted = fitted_to(str(self.archive), _traded(self._instruments))
        remark = "This is the daily job of `quorum ask`. Change it here, or with `quorum ask --save`."
        text = ticker_yaml(self.file, self._all_sections() | own, fitted, [remark])
        return with_sections(text, {name: self._sections[name] for name in self._sections.keys() & {"holdings"}})


def positions_in(book: Book) -> dict[str, HeldPosition]:
    """Return a book's holdings by instrument. Raises BookError if it names one twice."""
    instruments = [each.id for each in book.instruments]
    positions = {_listed(instruments, parse_ticker(symbol)): each for symbol, each in book.holdings.positions.items()}
    if len(positions) < len(book.holdings.positions):
        raise BookError("`holdings` names one stock or coin in two spellings; keep one")
    return positions


def for_desk(book: Book, before: Book | None) -> Book:
    """Return the settings for the book's log, which keeps every instrument so far, so that its calls are scored."""
    instruments = {each.id: each for each in before.instruments} if before else {}
    for each in book.instruments:
        if each.traded or not (each.id in instruments and instruments[each.id].traded):
            instruments[each.id] = each
    calendars = (before.calendars if before else {}) | book.calendars
    return replace(book, instruments=tuple(instruments.values()), calendars=calendars, holdings=Holdings())


def _traded(entries: Mapping[str, Mapping[str, Any]]) -> list[str]:
    return [name for name, entry in entries.items() if entry.get("traded", True)]


def _listed(instruments: Iterable[str], ticker: Ticker) -> str:
    """Return the instrument of a ticker, whichever source its prices come from; empty if there is none."""
    return next((each for each in instruments if parse_ticker(each).market_name == ticker.market_name), "")


def _check_is_ours(folder: Path, written: dict[str, Any]) -> None:
    """Raise BookError if a folder has other files or another kind of book, which a run's files would be mixed with."""
    if not is_in_ask_folder(written):
        check_new_folder(folder, BookError, besides=(ARCHIVE,), lacks=f"{BOOK_FILE} of `quorum ask`")
    if not isinstance(written.get("instruments", []), list):
        raise BookError(f"{folder / BOOK_FILE}: `quorum ask` adds to `instruments`, so list them in this file")


def _book_name(folder: Path) -> str:
    return re.sub(r"[^a-z0-9]+", "-", folder.resolve().name.lower())[:63].strip("-") or "ask"


def _registered(ticker: Ticker) -> str:
    """Return the name under which the SEC lists a stock; empty if it does not, or cannot be asked."""
    try:
        with hurried(PATIENCE_S):
            return Edgar().company(ticker.base).name if ticker.is_us_stock else ""
    except SecretError, FeedError:
        return ""


def _followed(ticker: Ticker) -> list[str]:
    """Return the sources that a new job follows for a ticker. Yahoo's stories stand in for a source that fails."""
    has_filings = ticker.is_us_stock and VARIABLES.get(IDENTITY)
    about_company = [] if ticker.is_coin else ["earnings", "sector"]
    return [*news_sources(ticker), "yahoo", *(["edgar"] if has_filings else []), *about_company]


def _for_asking(book: Book, file: Path) -> Book:
    """Return a book that asks only on request, and has no real account."""
    if book.strategy.rule != "none" or book.risk.code or book.features.bar_s != DAY_S:
        raise BookError(
            f"{file}: `quorum ask` needs daily bars, `strategy.rule: none` and no `risk.code`; to trade with those,"
            " change a copy of this book"
        )

    return replace(
        book,
        analysts=replace(book.analysts, when="request"),
        # The last close reaches a new book up to a day late, which a live book would take for a broken feed.
        risk=replace(book.risk, max_price_age_s=max(book.risk.max_price_age_s, PRICE_AGE_S)),
        accounts={},
        operators={},
    )
