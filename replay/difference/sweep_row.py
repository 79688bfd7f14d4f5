"""Prepares the replay of one row of a sweep, and checks that it gave the row's result.

A sweep's folder may come from anyone, so it is treated like a run in a what-if: its code must be trusted, the buckets
that it names are never contacted, and no outside model is asked.
"""

from collections.abc import Collection
from math import isclose
from pathlib import Path
from typing import NamedTuple

from quorum.replay.difference.changes import ALLOW, WhatIfChange, changed_book
from quorum.replay.same_rows import StoredData, own_archive
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.compare import Finished
from quorum.runs.replay_inputs import local_places
from quorum.runs.study import SCREENING_TOLERANCE
from quorum.runs.swept_books import SweptBooks, SweptRow
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, DivergedError


class RowReplay(NamedTuple):
    """The book and the inputs that repeat a row of a sweep, and what the sweep has recorded about that row."""

    book: Book
    settings: BacktestOptions
    row: SweptRow

    @classmethod
    def of(
        cls,
        sweep: Path,
        rank: int,
        out: Path,
        archive: Path | str | None = None,
        allow: Collection[str] = (),
        *,
        reads_data: bool = True,
    ) -> RowReplay:
        """Read row `rank` of the sweep in a folder; 1 is the best. `archive` replaces the sweep's own.

        `allow` has codes to confirm, about which an earlier release did not ask. Unless it `reads_data`, the
        archive is not opened, and so not compared with what the sweep has read.

        Raises QuorumError if there is no such row, if it has failed, or if its data or its code cannot be used.
        """
        swept = SweptBooks.read(sweep)
        book = swept.book(rank)
        row = swept.rows[rank - 1]
        inputs = swept.inputs_of(rank)
        if row.failure:
            raise ArchiveError(f"{sweep}: row {rank} has no result: {row.failure}")
        own, verdicts, cassette = (
            next(iter(local_places(each, sweep)), None) for each in (inputs.archive, inputs.verdicts, inputs.cassette)
        )
        read = swept.read_by(rank)
        if own and read and reads_data and not archive:
            stored = StoredData(read.archive, read.covered)
            own = own_archive(sweep, book, inputs, stored, f"quorum replay SWEEP --row {rank}")
        if not (archive := archive or own):
            advice = f"name it with `quorum replay SWEEP --row {rank} --archive PLACE`"
            raise ArchiveError(f"{sweep}: its archive has moved, or is in a bucket; {advice}")
        settings = BacktestOptions(
            archive=archive,
            start_ns=inputs.start_ns,
            end_ns=inputs.end_ns,
            covered=read.covered if read else None,
            leads_in=inputs.leads_in,
            verdicts=verdicts,
            cassette=cassette,
            out=out,
        )
        confirming = WhatIfChange(settings={ALLOW + code: True for code in (*row.allow, *allow)})
        return cls(changed_book(book, confirming), settings, row)

    def is_reproduced_by(self, run: Finished) -> bool:
        """Return whether a run has this row's book, number of fills and end equity."""
        tolerance = 1e-12 if self.row.is_proved else SCREENING_TOLERANCE
        is_equal = isclose(run.summary.end_equity, self.row.end_equity, rel_tol=tolerance)
        return run.book == self.book and run.summary.metrics.get("fills") == self.row.fills and is_equal

    def check_reproduced(self) -> None:
        """Raise DivergedError unless the finished replay has the row's result."""
        run = Finished.read(self.settings.out)
        if not self.is_reproduced_by(run):
            why = "its data, its answers or Quorum have changed, so run the sweep again"
            if not self.row.is_proved:
                why = "that row was only screened, so the replay counts, unless the data have changed since"
            raise DivergedError(
                f"the replay ends with an equity of {run.summary.end_equity:,.2f}, but the sweep's row with"
                f" {self.row.end_equity:,.2f}; {why}"
            )
