"""Finds the book and the instrument that a request means. It refuses to choose between several."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quorum.api.predictions.columns import COLUMNS
from quorum.api.sources import Source, Sources
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.errors import NotFoundError, QuorumError


class Subject(NamedTuple):
    """One instrument of one book."""

    source: Source
    timeline: Timeline
    instrument: str


def matching(symbol: str, instruments: Iterable[str]) -> list[str]:
    """Return the instruments that `BTC`, `BTC/USD` or `BTC/USD@kraken` may mean, in any case."""
    found = []
    for instrument in sorted(instruments):
        if instrument == symbol:
            return [instrument]
        pair = instrument.casefold().partition("@")[0]
        if symbol.casefold() in (instrument.casefold(), pair, pair.partition("/")[0]):
            found.append(instrument)
    return found


async def find_subject(sources: Sources, symbol: str, book: str | None) -> Subject:
    """Look a symbol up in the named book, else in the live books; on a server without --live, in its only run."""
    if book:
        books = [sources.find(book)]
    elif sources.event_log is not None:
        books = list(sources.live())
    elif len(books := sources.all()) > 1:
        raise QuorumError(f"several runs are served; set `book` to one of {', '.join(each.id for each in books)}")
    found: list[Subject] = []
    known: set[str] = set()
    for source in books:
        timeline = await sources.open(source.id)
        instruments = {instrument.id for instrument in timeline.book.instruments}
        if book and not matching(symbol, instruments):  # it may have left the book
            instruments.update((await COLUMNS.of(timeline)).symbols)
        known |= instruments
        found += [Subject(source, timeline, instrument) for instrument in matching(symbol, instruments)]
    if not found:
        place = books[0].id if len(books) == 1 else "the live books"
        traded = ", ".join(sorted(known)) or "none"
        raise NotFoundError(f"{symbol!r} is not among the instruments of {place} ({traded}); check it, or set `book`")
    if len(found) > 1:
        choices = " or ".join(f"{each.instrument} in {each.source.id}" for each in found)
        raise QuorumError(f"{symbol!r} may mean {choices}; give the full symbol and `book`")
    return found[0]
