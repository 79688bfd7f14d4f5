"""Reads the latest closed bars of an archive, from which a book that starts to trade live initializes its averages."""

from __future__ import annotations

from hashlib import sha256

import numpy as np
from msgspec.structs import replace

from quorum import formats, jit
from quorum.agents.desk import Desk
from quorum.agents.series import bars as b
from quorum.agents.series.warmup import bars_until_warm, learned
from quorum.agents.state.market import bars_needed
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import HistoryGiven, PastBar
from quorum.schemas.fields import MAX_BARS
from quorum.storage.archive.files import Place
from quorum.storage.archive.listing import ALWAYS
from quorum.storage.archive.locate import find_files
from quorum.storage.archive.sources import Archive, open_archive
from quorum.strategies.model.features import FeatureRows
from quorum.strategies.runtime import live

SETTLED = 4
"""Bars to load, as a multiple of those that the rule needs. An average then hardly depends on its first bar."""
CLOSED_NS = 4 * NS_PER_DAY
"""Longest time for which a market that is not always open may be closed."""
ROUND_THE_CLOCK = 365
SHORT_GAP = 5
"""Number of bars that may always be missing between history and the start of an own rule."""
Bars = dict[int, tuple[float, float, float]]
"""High, low and close by bar number."""


def histories(archive: Place, book: Book, now: int, operator: str) -> list[HistoryGiven]:
    """Return the bars before `now` from an archive or a lake, as one event per instrument of the book.

    This runs the book's files, so it must be a book that the user named.

    Raises ArchiveError if the archive has none of the instruments, or if its last bars are too old for useful averages.
    """
    interval_ns, needed = book.features.bar_s * NS_PER_S, bars_needed(book)
    sent = bar_count = min(needed * SETTLED, MAX_BARS)
    gap, rule = needed, Desk(book, live(book.code)).strategy.ahead
    model = model_of(book)
    graph = rule.graph if rule else FeatureRows(book, model, may_compile=False).graph if model else None
    if graph:
        needed = max(needed, int(bars_until_warm(graph, graph.initial(), graph.nothing_forming(), 0).max()))
        bar_count, gap = needed * SETTLED, max(needed // 10, SHORT_GAP)  # a window would hide a longer gap
    first, last = Archive(archive, find_files(archive, ALWAYS[0], now), book, ALWAYS[0], now).span
    allowed = gap * interval_ns + (0 if book.periods_per_year >= ROUND_THE_CLOCK else CLOSED_NS)
    if now - last > allowed:
        raise ArchiveError(
            f"{archive}: ends at {formats.moment(last)} UTC, too long ago for averages of {needed:,} bars; update it"
            " with `quorum data download`, or use a lake that is still being written"
        )
    length = bar_count * interval_ns
    while True:
        found = bars_in(open_archive(archive, book, max(1, last - length), now), interval_ns)
        if length >= last - first or all(len(bars) >= bar_count for bars in found):
            break
        length *= 2
    events = [
        HistoryGiven(
            id=f"{book.name}/history/{instrument.id}/{max(bars)}",
            key=book.name,
            occurred_at=now,
            observed_at=now,
            operator=operator,
            instrument=instrument.id,
            interval_ns=interval_ns,
            bars=tuple(
                PastBar(high=high, low=low, close=close) for _, (high, low, close) in sorted(bars.items())[-sent:]
            ),
        )
        for instrument, bars in zip(book.instruments, found, strict=True)
        if bars
    ]
    if graph and events:
        source = open_archive(archive, book, max(1, last - length), now)
        try:
            series = learned(graph, source.instruments, source.frames())
        except ValueError as error:
            raise ArchiveError(f"{archive}: an indicator of {book.name} fails on this history: {error}") from None
        events[-1] = replace(events[-1], id=f"{events[-1].id}/{sha256(series).hexdigest()[:8]}", series=series)
    return events


def bars_in(source: Archive, interval_ns: int) -> list[Bars]:
    """Return each instrument's closed bars, as a book that ran on this data would have built them."""
    found: list[Bars] = [{} for _ in source.instruments]
    forming, bar_s, rows = np.zeros((len(found), b.FORMING_WIDTH)), interval_ns // NS_PER_S, 0
    for frame in source.frames():
        jit.expect(rows := rows + len(frame))
        for bar in b.from_events(frame.columns, 0, len(frame), forming, bar_s).tolist():
            found[int(bar[b.INSTRUMENT])][int(bar[b.TIME]) // bar_s] = bar[b.HIGH], bar[b.LOW], bar[b.CLOSE]
    return found
