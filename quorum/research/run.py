"""A finished run as tables and a chart. Reading one writes nothing, and runs no code from its folder."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from decimal import Decimal
from functools import cached_property
from pathlib import Path
from typing import Any, get_args

from quorum.agents.common.money import add, multiply
from quorum.reports.measures.metrics import METRICS
from quorum.reports.pages.attribution import Part, attribute
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.outputs import equity_table
from quorum.reports.pages.results import Results
from quorum.reports.pages.tables import (
    AMOUNT,
    COUNT,
    FILLS,
    ROUND_TRIPS,
    TEXT,
    TIME,
    Columns,
    arrow_table,
    attributes,
    numbered_trades,
)
from quorum.reports.pages.voter_earnings import Row
from quorum.research.books import Location
from quorum.research.charts import Figure, run_chart
from quorum.research.earnings.shares import earnings_of
from quorum.research.table import Displayed, Table
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.execution import OrderAnswer, OrderFilled, OrderRequested, ends_order
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

PARTS: Columns[tuple[str, Part]] = {
    "by": (TEXT, lambda x: x[0]),
    "name": (TEXT, lambda x: x[1].name),
    "trades": (COUNT, lambda x: x[1].trades),
    "pnl": (AMOUNT, lambda x: x[1].pnl),
}
VOTERS: Columns[Row] = {
    "voter": (TEXT, lambda x: x.label),
    **attributes(share=AMOUNT, bill_usd=AMOUNT, net=AMOUNT),
    "low": (AMOUNT, lambda x: x.interval and x.interval[0]),
    "high": (AMOUNT, lambda x: x.interval and x.interval[1]),
}


class Metrics(Table):
    """One row per metric, for the book and for buy and hold. `metrics["sharpe"]` is the book's value, or None."""

    def __getitem__(self, key: str | slice) -> Any:
        names = self._arrow["metric"].to_pylist()
        if key in names:
            return self._arrow["book"][names.index(key)].as_py()
        if isinstance(key, str) and key not in self._arrow.column_names:
            raise KeyError(f"{key} is not a metric; use one of {', '.join(names)}")
        return super().__getitem__(key)


class Run(Displayed):
    """A finished replay: `quorum.replay` returns one, and `quorum.Run("runs/btc")` opens one.

    Attributes:
        folder: Where its log and report.html are. The run itself can be passed wherever this path is expected.
        book: All settings that it traded with.
        summary: The contents of summary.json.
        caveats: What to know before quoting a figure.
    """

    def __init__(self, folder: Location) -> None:
        """Read the summary; the log is read when a table needs it. Raises ArchiveError unless the run has finished."""
        finished = Finished.read(Path(folder).absolute())
        self.folder, self.book, self.summary = finished
        self.caveats = finished.caveats

    @cached_property
    def metrics(self) -> Metrics:
        """The measures of docs/metrics.md: `run.metrics["sharpe"]`."""
        book, held = (AMOUNT, self.summary.metrics.get), (AMOUNT, self.summary.buy_and_hold.get)
        return Metrics(arrow_table({"metric": (TEXT, str), "book": book, "buy_and_hold": held}, METRICS))

    @cached_property
    def trades(self) -> Table:
        """One row per round trip, from flat to flat, as in round_trips.csv."""
        return Table.of(ROUND_TRIPS, numbered_trades(self._results.trading.trips()))

    @cached_property
    def fills(self) -> Table:
        """One row per fill, delisting or cash in lieu, as in trades.csv."""
        return Table.of(FILLS, self._results.fills())

    @cached_property
    def orders(self) -> Table:
        """One row per order, including stops and targets, with what became of it."""
        return _orders(RunDir(self._finished().folder))

    @cached_property
    def equity(self) -> Table:
        """One row per equity mark, as in equity.parquet."""
        return Table(equity_table(self._results))

    @cached_property
    def attribution(self) -> Table:
        """The profit by source, model, instrument, regime, side, holding time and hour; see docs/explaining.md."""
        tables = attribute(self._results).by
        return Table.of(PARTS, [(by, part) for by, parts in tables.items() for part in parts])

    def earnings(self, workers: int = 1) -> Table:
        """Replay every coalition of voters, and return what each voter earned; see docs/explaining.md."""
        return Table.of(VOTERS, earnings_of(self._finished(), workers=workers).rows)

    def plot(self, instrument: str | None = None) -> Figure:
        """Return a plotly figure of equity, drawdown, and the trades in one instrument."""
        traded = self.summary.instruments
        if instrument is not None and instrument not in traded:
            raise BookError(f"{instrument} is not an instrument of this run; use one of {', '.join(traded)}")
        return run_chart(self._results, instrument or traded[0])

    def __fspath__(self) -> str:
        return str(self.folder)

    def _parts(self) -> Sequence[str | Table]:
        summary = self.summary
        title = f"{summary.book}, {summary.start} to {summary.end}, in {self.folder}"
        return title, *self.caveats, *summary.notes, self.metrics

    @cached_property
    def _results(self) -> Results:
        return self._finished().results()

    def _finished(self) -> Finished:
        """Read the run's folder again. Raises ArchiveError if it now belongs to another run."""
        finished = Finished.read(self.folder)
        if finished.summary.log_sha256 != self.summary.log_sha256:
            raise ArchiveError(f"{self.folder}: a later run has replaced this one; give each run its own `out`")
        return finished


def _orders(run: RunDir) -> Table:
    quantity: dict[str, Decimal] = defaultdict(Decimal)
    value: dict[str, Decimal] = defaultdict(Decimal)
    status: dict[str, str] = {}
    for answer in run.events(JOURNAL, *get_args(OrderAnswer)):
        if isinstance(answer, OrderFilled):
            quantity[answer.order] = add(quantity[answer.order], answer.quantity)
            value[answer.order] = add(value[answer.order], multiply(answer.quantity, answer.price))
        if ends_order(answer):
            status.setdefault(answer.order, type(answer).__name__.removeprefix("Order").lower())
    columns: Columns[OrderRequested] = {
        "time": (TIME, lambda x: x.observed_at),
        **attributes(instrument=TEXT, side=TEXT, role=TEXT, order_type=TEXT),
        **attributes(
            quantity=AMOUNT, limit_price=AMOUNT, trigger_price=AMOUNT, trigger_distance=AMOUNT, trigger_pct=AMOUNT
        ),
        "status": (TEXT, lambda x: status.get(x.id, "open")),
        "filled_quantity": (AMOUNT, lambda x: quantity[x.id]),
        "average_price": (AMOUNT, lambda x: value[x.id] / quantity[x.id] if quantity[x.id] else None),
        "order_id": (TEXT, lambda x: x.id),
    }
    return Table.of(columns, list(run.events("orders", OrderRequested)))
