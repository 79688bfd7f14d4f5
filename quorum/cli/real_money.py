"""Refuses a book's file that leaves to a default what real money must state, and shows what a book will trade."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import yaml

from quorum.archive.venue_calendars import with_venue_calendars
from quorum.cli.live_connection import cluster
from quorum.cli.log_search import is_kafka_chosen, is_searching, log_of
from quorum.cli.printing import tell, warn
from quorum.display.output import data_output
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import ORIGINS
from quorum.schemas.book.parse import with_values
from quorum.schemas.book.real_money import Unstated, closes, refusal_for, unstated_settings
from quorum.schemas.errors import BookError, LogError
from quorum.strategies.library import built_in_name

if TYPE_CHECKING:
    from quorum.streams.workers.executor.account_checks import Verdict

PAPER_SUFFIX = "-paper"
"""Ends the name under which `quorum paper` runs a book that has accounts."""


def stated_book(settings: dict[str, Any], file: Book, path: Path, *, is_simulated: bool) -> Book:
    """Return the book that a file stands for in live trading. `settings` are the file's, without defaults.

    Raises BookError if it has real money and leaves out what that must state, unless it `is_simulated`.
    """
    may_differ = file.accounts and (unstated_settings(file) or with_venue_calendars(file, None) != file)
    running = continued_book(file.name, is_simulated=is_simulated) if may_differ else None
    book = with_venue_calendars(file, running)
    unstated = unstated_settings(book)
    if not unstated:
        return book

    names = ", ".join(setting.name for setting in unstated)
    if is_simulated or not book.has_real_money:
        if unset := ", ".join(setting.name for setting in unstated if not _is_printed(book, setting.name)):
            tell(f"{path} does not state {unset}. No limit is on by default, and real money would require these.")
    elif refused := unstated_settings(book, running):
        raise _refusal(settings, book, refused, path)
    else:
        defaults = "".join(f" {setting.default}." for setting in unstated if setting.default)
        warn(f"{book.name} continues with real money, but {path} must state {names}.{defaults}")
    return book


def _is_printed(book: Book, path: str) -> bool:
    """Return whether Quorum has given a setting another value than its default, as it does in a new book."""
    return any(listed.startswith(f"{path}=") for listed in book.origins.assumed)


def require_stated(book: Book) -> None:
    """Raise BookError if the sequencer would not let a new book begin with the settings of a running one."""
    if book.has_real_money and (unstated := unstated_settings(book)):
        raise BookError(_explained(unstated))


def book_findings(file: Book) -> Iterator[tuple[str, Verdict, str]]:
    """Yield what `quorum venue check` says about the book itself: what it trades, and what it must still state."""
    book = with_venue_calendars(file, None)
    yield "book", "ok", strategy_summary(book)
    if unstated := unstated_settings(book):
        yield "book", "failed" if book.has_real_money else "warning", _explained(unstated)


def strategy_summary(book: Book) -> str:
    """Return what decides a book's trades, with how much money, and during which hours."""
    return "; ".join(_summary_parts(book))


def _summary_parts(book: Book) -> Iterator[str]:
    rule = book.strategy.rule
    yield f"strategy: {rule if isinstance(rule, str) else built_in_name(rule) or rule}"
    if book.analysts.models:
        yield f"voters: {', '.join(book.analysts.models)} ({book.strategy.mode})"
    yield f"cash: {book.cash:,f} {book.currency}"
    traded = [instrument for instrument in book.instruments if instrument.traded]
    if calendars := {each.calendar or "none, so always open" for each in traded if each.calendar or closes(each, book)}:
        yield f"calendar: {', '.join(sorted(calendars))}"


def continued_book(name: str, *, is_simulated: bool, has_accounts: bool = True) -> Book | None:
    """Return the settings of the live book that a file would continue, or None if there is none."""
    from quorum.streams.transports.embedded.log import EmbeddedLog
    from quorum.streams.workers.sequencer.registry import loaded_registry

    name += PAPER_SUFFIX if is_simulated and has_accounts else ""
    books: tuple[Book, ...] = ()
    if is_searching():
        with suppress(LogError):  # the command reports that when it reads the log itself
            books = loaded_registry(log_of(name)).books
    elif is_kafka_chosen() and not is_simulated:
        from quorum.streams.kafka_log import KafkaLog

        with suppress(LogError):  # a new cluster has no topics yet, and the start reports any other fault
            books = loaded_registry(KafkaLog(cluster())).books
    elif (event_log := EmbeddedLog.of(name)).store.exists:
        books = loaded_registry(event_log).books
    return next((book for book in books if book.name == name), None)


def _explained(unstated: list[Unstated]) -> str:
    return ". ".join([refusal_for(unstated), *(setting.default for setting in unstated if setting.default)])


def _refusal(settings: dict[str, Any], book: Book, unstated: list[Unstated], path: Path) -> BookError:
    """Print the sections that lack a setting, with suggested values, and return the error that refers to them."""
    sentences = [f"{path}: {_explained(unstated)}"]
    suggested = {setting.name: setting.suggestion for setting in unstated if setting.suggestion is not None}
    if ORIGINS in settings:
        sentences.append(f"A value that Quorum has printed is not your choice while `{ORIGINS}` says so")
        if "cash" in (setting.name for setting in unstated):
            suggested = {"cash": f"{book.cash:f}"} | suggested
    if suggested:
        completed = with_values(settings, suggested)
        sections = {name: completed[name] for name in (each.partition(".")[0] for each in suggested)}
        if ORIGINS in settings:
            sections[ORIGINS] = completed.get(ORIGINS, {})
        print(yaml.safe_dump(msgspec.to_builtins(sections), sort_keys=False), file=data_output(), flush=True)
        sentences.append(
            "Paste the block above in place of any sections of the same names, and choose your own values; `null` turns"
            " a limit off"
        )
    return BookError(". ".join(sentences))
