"""Reads the latest closed bars of an archive, from which a book that starts to trade live initializes its averages."""

from quorum.archive.reader.archive import Archive, open_archive
from quorum.archive.reader.corporate_actions import confirmed
from quorum.archive.reader.files import Place
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.locate import find_files
from quorum.display import formats
from quorum.replay.warm_up_events import LiveHistory, WarmUpBuilder, bar_tables
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import HistoryGiven

CLOSED_NS = 4 * NS_PER_DAY
"""Longest time for which a market that is not always open may be closed."""
ROUND_THE_CLOCK = 365
SHORT_GAP = 5
"""Number of bars that may always be missing between history and the start of an own rule."""


def histories(
    archive: Place, book: Book, now: int, operator: str, kind: type[WarmUpBuilder | LiveHistory] = WarmUpBuilder
) -> list[HistoryGiven]:
    """Read the bars before `now` that warm up a live book's indicators, and return one event per instrument with bars.

    `operator` is recorded as their sender. The default `kind` runs the book's Python files here, which is only safe for
    a book that the user has named. Raises ArchiveError if the archive or lake has none of the instruments, or if its
    last bars are too old for useful averages.
    """
    history = kind(book)
    interval_ns = book.features.bar_s * NS_PER_S
    needed = history.needed
    gap = max(needed // 10, SHORT_GAP) if book.strategy.code else needed  # a window would hide a longer gap
    first, last = Archive(archive, find_files(archive, ALWAYS[0], now), book, ALWAYS[0], now, named_at=now).span
    allowed = gap * interval_ns + (0 if book.periods_per_year >= ROUND_THE_CLOCK else CLOSED_NS)
    if now - last > allowed:
        raise ArchiveError(
            f"{archive}: ends at {formats.moment(last)} UTC, too long ago for averages of {needed:,} bars; update it"
            " with `quorum data download`, or use a lake that is still being written"
        )
    length = history.wanted * interval_ns
    while True:
        since = max(1, last - length)
        source = open_archive(archive, book, since, now, named_at=now)
        found = bar_tables(source.unsplit_frames(in_latest_shares=True), book, book.features.bar_s)
        if length >= last - first or all(len(bars) >= history.wanted for bars in found):
            break
        length *= 2
    actions = confirmed(source.corporate_actions(), now)
    try:
        return history.events(found, lambda: source.unsplit_frames(in_latest_shares=True), now, operator, actions)
    except ValueError as error:
        raise ArchiveError(f"{archive}: an indicator of {book.name} fails on this history: {error}") from None
