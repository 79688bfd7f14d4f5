"""What the page of one book draws: its result, its chart and its round trips. Also the report of a run."""

import asyncio
import re
from functools import lru_cache
from pathlib import Path
from typing import Annotated
from weakref import WeakKeyDictionary

import msgspec
from fastapi import APIRouter, Query
from starlette.responses import FileResponse

from quorum.api.chart.indicators import ChartIndicators
from quorum.api.chart.trades import Trades
from quorum.api.chart.view import chart_of
from quorum.api.route_helpers import BookId, Json, Served, Time, returns
from quorum.api.routes.books import Opened
from quorum.api.run_folders import named_folder
from quorum.api.served_books import ServedBooks
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.pages.chart import Chart
from quorum.reports.pages.tear_sheet import TearSheet, read_tear_sheet
from quorum.runs.label import Label
from quorum.runs.rundir import REPORT, TRIPS, RunDir
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, BookError, NotFoundError
from quorum.schemas.fields import LATEST_NS

MAX_KEPT_RESULTS = 16
_UNSAFE_IN_NAME = re.compile(r"[^\w .,=()+-]+")
router = APIRouter(prefix="/api/v1/books/{book}", tags=["books"])
_indicators = WeakKeyDictionary[Timeline, dict[str, ChartIndicators]]()
_trades = WeakKeyDictionary[Timeline, Trades]()


class RoundTrips(msgspec.Struct, frozen=True):
    """All round trips, from flat to flat."""

    csv: str
    """In the format of `round_trips.csv`."""


@router.get("/result", **returns(TearSheet | None))
async def get_result(book: BookId, sources: Served) -> Json:
    """Return a run's figures, costs, significance test, caveats and equity, as its report shows them.

    The answer is null for a live book, and for a run that did not complete or kept no log.
    """
    source = sources.find(book)
    return Json(source.folder and await asyncio.to_thread(_tear_sheet, source.folder, source.written_at))


@lru_cache(maxsize=MAX_KEPT_RESULTS)
def _tear_sheet(folder: Path, _written_at: int) -> TearSheet | None:
    try:
        return read_tear_sheet(folder)
    except (ArchiveError, ArithmeticError, LookupError, ValueError, *UNREADABLE):  # its caveats say what is wrong
        return None


@router.get("/report", response_class=FileResponse)
def get_report(book: BookId, sources: Served) -> FileResponse:
    """Download a run's `report.html`."""
    path = _file(sources, book, REPORT)
    if path is None:
        raise NotFoundError(f"{book} has no report; a replay writes one, unless it is given --no-report")
    # The folder may be a stranger's, so the file's scripts must never run as a page of this server.
    title = Label.read(path.parent).title or named_folder(path.parent).name
    name = f"{_UNSAFE_IN_NAME.sub('-', title).strip('-. ') or 'report'}.html"
    policy = {"content-security-policy": "default-src 'none'; sandbox"}
    return FileResponse(path, headers=policy, media_type="application/octet-stream", filename=name)


def _file(sources: ServedBooks, book: str, name: str) -> Path | None:
    """Return a file of a run's folder, if it has it. Raises ArchiveError if the folder contains a link."""
    folder = sources.find(book).folder
    if folder is None or not (folder / name).is_file():
        return None
    try:
        return RunDir(folder).root / name
    except ArchiveError as error:
        raise error.reworded(str(error).replace(str(folder), book)) from None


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
    interval_s: Annotated[
        int, Query(ge=0, le=10**9, description="Length of a candle, one of the answer's `timeframes`. 0: automatic.")
    ] = 0,
    focus: Annotated[
        int | None,
        Query(
            ge=0, le=LATEST_NS, description="If the span has too many such candles, show those around this time, in ns."
        ),
    ] = None,
    margins: Annotated[bool, Query(description="Add about as many on each side.")] = False,
    indicators: Annotated[
        bool, Query(description="Add the rule's indicators. The first time may take seconds.")
    ] = False,
) -> Json:
    """Return candles, events, stops, equity and drawdown of a time span, by default from the first price on."""
    known = list(dict.fromkeys((*(each.id for each in timeline.book.instruments), *timeline.market)))
    if instrument and instrument not in known:
        raise NotFoundError(f"the book has no instrument {instrument[:80]!r}, only {', '.join(known)}")
    first = timeline.priced[0]
    last = timeline.now
    instrument = instrument or known[0]
    end = last if end is None else min(max(end, first), last)
    start = min(max(start or 0, first), end)
    is_live = sources.find(book).kind == "live"
    chart = chart_of(
        timeline, instrument, start, end, candles, margins=margins, interval_s=interval_s, focus=focus, is_live=is_live
    )
    if indicators:
        kept = _indicators.setdefault(timeline, {})
        try:
            if instrument not in kept or kept[instrument].book is not timeline.book:
                kept[instrument] = ChartIndicators(timeline, instrument, is_live=is_live)
            await kept[instrument].draw(timeline, chart)
        except (BookError, TypeError, ValueError) as error:  # a stranger's book may not fit its rule
            chart.notes.append(f"The rule's indicators are not drawn: {error}.")
    return Json(chart)


@router.get("/round-trips", **returns(RoundTrips))
async def list_round_trips(book: BookId, sources: Served) -> Json:
    """Return every round trip with its result, its reasons and its orders."""
    if path := _file(sources, book, TRIPS):
        return Json(RoundTrips(path.read_text("utf-8", "replace")))
    timeline = await sources.open(book)
    if timeline not in _trades or _trades[timeline].book is not timeline.book:
        _trades[timeline] = Trades(timeline)
    return Json(RoundTrips(await _trades[timeline].csv(timeline)))
