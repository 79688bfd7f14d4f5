"""What the page of one book draws: its figures, its chart and its round trips."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated
from weakref import WeakKeyDictionary

import msgspec
from fastapi import APIRouter, Query

from quorum.api.chart.indicators import Indicators
from quorum.api.chart.trades import Trades
from quorum.api.chart.view import chart_of
from quorum.api.route_helpers import BookId, Json, Served, Time, returns
from quorum.api.routes.books import Opened
from quorum.reports.pages.chart import Chart
from quorum.reports.pages.figures import Figures, figures_of
from quorum.reports.pages.results import Summary
from quorum.reports.timeline.timeline import Timeline
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, BookError, NotFoundError
from quorum.storage.rundir import SUMMARY, TRIPS, RunDir

router = APIRouter(prefix="/api/v1/books/{book}", tags=["books"])
_indicators = WeakKeyDictionary[Timeline, dict[str, Indicators]]()
_trades = WeakKeyDictionary[Timeline, Trades]()


class RoundTrips(msgspec.Struct, frozen=True):
    """All round trips, from flat to flat."""

    csv: str
    """In the format of `round_trips.csv`."""


@router.get("/figures", **returns(Figures | None))
async def get_figures(book: BookId, sources: Served) -> Json:
    """Return the figures of a run as its report shows them, or null unless it has completed. No log is read."""
    folder = sources.find(book).folder
    return Json(folder and await asyncio.to_thread(_figures, folder))


def _figures(folder: Path) -> Figures | None:
    try:
        marks = RunDir(folder).curve("equity")
        return figures_of(msgspec.json.decode((folder / SUMMARY).read_bytes(), type=Summary), marks)
    except (ArchiveError, OSError, LookupError, *UNREADABLE):  # the caveats of its state say what is wrong
        return None


@router.get("/chart", **returns(Chart))
async def get_chart(
    book: BookId,
    sources: Served,
    timeline: Opened,
    *,
    instrument: Annotated[str, Query(max_length=200, description="Default: the book's first.")] = "",
    start: Time = None,
    end: Time = None,
    candles: Annotated[int, Query(ge=10, le=5_000, description="About how many candles the span has at most.")] = 1_000,
    margins: Annotated[bool, Query(description="Add about as many on each side.")] = False,
    indicators: Annotated[
        bool, Query(description="Add the rule's indicators. The first time may take seconds.")
    ] = False,
) -> Json:
    """Return candles, events, stops, equity and drawdown of a time span, by default from the first price on."""
    known = list(dict.fromkeys((*(each.id for each in timeline.book.instruments), *timeline.market)))
    if instrument and instrument not in known:
        raise NotFoundError(f"the book has no instrument {instrument[:80]!r}, only {', '.join(known)}")
    first, last, instrument = timeline.priced[0], timeline.now, instrument or known[0]
    end = last if end is None else min(max(end, first), last)
    chart = chart_of(timeline, instrument, min(max(start or 0, first), end), end, candles, margins=margins)
    if indicators:
        kept = _indicators.setdefault(timeline, {})
        try:
            if instrument not in kept or kept[instrument].book is not timeline.book:
                kept[instrument] = Indicators(timeline, instrument, is_live=sources.find(book).kind == "live")
            await kept[instrument].draw(timeline, chart)
        except (BookError, TypeError, ValueError) as error:  # a stranger's book may not fit its rule
            chart.notes.append(f"The rule's indicators are not drawn: {error}.")
    return Json(chart)


@router.get("/round-trips", **returns(RoundTrips))
async def list_round_trips(book: BookId, sources: Served, timeline: Opened) -> Json:
    """Return every round trip with its result, its reasons and its orders."""
    folder = sources.find(book).folder
    if folder and (folder / TRIPS).is_file():
        return Json(RoundTrips((RunDir(folder).root / TRIPS).read_text("utf-8", "replace")))
    if timeline not in _trades or _trades[timeline].book is not timeline.book:
        _trades[timeline] = Trades(timeline)
    return Json(RoundTrips(await _trades[timeline].csv(timeline)))
