"""Polls the sources that a book follows once, as its feed does on paper, and journals what they have."""

from collections.abc import Collection, Iterator
from functools import partial
from pathlib import Path
from typing import cast

from quorum.agents.desk import Desk
from quorum.connectors.feeds.followed import SourcePoller, failure_alert
from quorum.connectors.feeds.from_instruments import covers, followed_sources
from quorum.connectors.sources.edgar import IDENTITY
from quorum.display.console import staged_progress
from quorum.importers.downloads.published import store_polled
from quorum.morning.session import AskSession
from quorum.schemas.book.book import Book
from quorum.schemas.events.market import SeriesPublished
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.periods import PRESENT_SERIES


def take_followed(session: AskSession, instruments: Collection[str], archive: Path, now: int) -> list[str]:
    """Journal what is new about some instruments, and keep it in the archive for backtests. Return what is missing."""
    book = cast("Desk", session.desk).book
    feeds = [each for each in followed_sources(book, {}) if each.instrument in instruments]
    with staged_progress() as show:
        polled = SourcePoller(feeds, _statements_known_until(session)).poll(now, partial(show, "news"), is_last=True)

    for feed, events in polled.found.items():
        store_polled(feed, [each for each in events if not session.journaled(each.id)], archive)
    for kind in SeriesPublished, NewsPublished:
        session.take(each for each in polled.events if isinstance(each, kind))
    return [*(failure_alert(*each).text for each in polled.failures.items()), *_not_followed(book, instruments)]


def _statements_known_until(session: AskSession) -> dict[str, int]:
    """Return, by instrument, the time in ns just after the last statement that the journal has."""
    figures = (
        each for each in session.journal if isinstance(each, SeriesPublished) and each.name not in PRESENT_SERIES
    )
    return {each.key: each.published_at + 1 for each in figures}


def _not_followed(book: Book, instruments: Collection[str]) -> Iterator[str]:
    if "edgar" not in book.follow and any(covers("edgar", x) for x in book.instruments if x.id in instruments):
        yield (
            f'filings and statements are missing; set {IDENTITY}="Your Name you@example.com", which the SEC wants, and'
            " add `edgar` to the book's `follow`"
        )
