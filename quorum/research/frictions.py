"""Shows in a notebook how much fees, slippage and other frictions took from a run's return."""

from os import fspath

from quorum.connectors.store.protocol import place_of
from quorum.display.console import counted_progress
from quorum.replay.frictions.table import Frictions, frictions_of
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.tables import AMOUNT, TEXT, arrow_table, attributes
from quorum.research.books import Location
from quorum.research.table import Table
from quorum.runtime.environment import keys_restored
from quorum.strategies.host.loading import has_run


class FrictionTable(Table):
    """A table of what each friction, such as fees, changed in a run's return.

    It is displayed with a total and notes.
    """

    def __init__(self, found: Frictions) -> None:
        """Leave the total out of the data, so that a column of changes can be summed."""
        columns = attributes(step=TEXT, change_pct=AMOUNT, return_pct=AMOUNT, change=AMOUNT)
        super().__init__(arrow_table(columns, found.rows))
        self.notes = found.notes
        self._shown = [tuple(columns), *((row.step, *row.cells[1:]) for row in (*found.rows, found.total))]

    def _cells(self) -> list[list[str]]:
        return [list(column) for column in zip(*self._shown, strict=True)]

    def _omitted(self) -> list[str]:
        return self.notes


def friction_table(run: Finished, archive: Location | None) -> FrictionTable:
    """Measure each friction's cost by repeating a run, with a progress bar.

    Code already run in this process is trusted.
    """
    place = None if archive is None else place_of(fspath(archive))
    with keys_restored(), counted_progress("replays") as on_progress:
        return FrictionTable(frictions_of(run, place, [*filter(has_run, run.book.hosted_code)], on_progress))
