"""What the page of a run shows before its log has been read."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
from fastapi import APIRouter

from quorum.api.wire import BookId, Json, Served, returns
from quorum.reports.pages.chart import Chart, sampled_charts
from quorum.reports.pages.figures import Figures, figures_of
from quorum.reports.pages.results import Summary
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.storage.rundir import SUMMARY, RunDir

router = APIRouter(prefix="/api/v1/books/{book}", tags=["books"])
PREVIEW_POINTS = 500
LONG_LOG = 20_000
"""Number of journal entries from which reading takes long enough for a preview."""


class Outcome(msgspec.Struct, frozen=True):
    """What a run's files say without its log. Both are null unless it has completed."""

    figures: Figures | None = None
    preview: Chart | None = None
    """The first instrument's sampled prices, and the equity. Null if the log is short or has been read."""


@router.get("/figures", **returns(Outcome))
async def get_figures(book: BookId, sources: Served) -> Json:
    """Return the figures of a run as its report shows them. This does not wait until its log has been read."""
    folder = sources.find(book).folder
    return Json(await asyncio.to_thread(_outcome, folder, is_read=sources.is_loaded(book)) if folder else Outcome())


def _outcome(folder: Path, *, is_read: bool) -> Outcome:
    try:
        run = RunDir(folder)
        summary, marks = msgspec.json.decode((folder / SUMMARY).read_bytes(), type=Summary), run.curve("equity")
        entries = summary.run.get("journal_entries")
        if is_read or (isinstance(entries, int) and entries < LONG_LOG):
            return Outcome(figures_of(summary, marks))
        prices = {name: each for name, each in run.prices().items() if name == summary.instruments[0]}
        (preview,) = sampled_charts(
            run, summary.instruments[:1], prices, marks, run.curve("buy_and_hold"), PREVIEW_POINTS
        )
        return Outcome(figures_of(summary, marks), preview)
    except (ArchiveError, OSError, LookupError, *UNREADABLE):  # the caveats of its state say what is wrong
        return Outcome()
