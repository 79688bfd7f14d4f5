"""A finished run as tables and a chart. Reading one writes nothing, and runs no code from its folder."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from decimal import localcontext
from functools import cached_property
from pathlib import Path
from typing import Any, get_args

import pyarrow as pa

from quorum.agents.common.money import CONTEXT, ZERO
from quorum.reports.measures.metrics import METRICS
from quorum.reports.pages.attribution.tables import attribute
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
    Row,
    arrow_table,
    fill_rows,
    round_trip_rows,
)
from quorum.research.books import Location
from quorum.research.charts import Figure, run_chart
from quorum.research.earnings.shares import earnings_of
from quorum.research.table import Displayed, Table
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.execution import (
    OrderAnswer,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
    ends_order,
)
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

ORDERS = pa.schema(
    {
        "time": TIME,
        "instrument": TEXT,
        "side": TEXT,
        "role": TEXT,
        "order_type": TEXT,
        "quantity": AMOUNT,
        "limit_price": AMOUNT,
        "trigger_price": AMOUNT,
        "trigger_distance": AMOUNT,
        "status": TEXT,
        "filled_quantity": AMOUNT,
        "average_price": AMOUNT,
        "order_id": TEXT,
    }
)
PARTS = pa.schema({"by": TEXT, "name": TEXT, "trades": COUNT, "pnl": AMOUNT})
VOTERS = pa.schema({"voter": TEXT, "share": AMOUNT, "bill_usd": AMOUNT, "net": AMOUNT, "low": AMOUNT, "high": AMOUNT})
_STATUS = {OrderFilled: "filled", OrderCanceled: "canceled", OrderExpired: "expired", OrderRejected: "rejected"}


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
        rows = ((name, self.summary.metrics.get(name), self.summary.buy_and_hold.get(name)) for name in METRICS)
        return Metrics(arrow_table(pa.schema({"metric": TEXT, "book": AMOUNT, "buy_and_hold": AMOUNT}), rows))

    @cached_property
    def trades(self) -> Table:
        """One row per round trip, from flat to flat, as in round_trips.csv."""
        return _table(ROUND_TRIPS, round_trip_rows(self._results))

    @cached_property
    def fills(self) -> Table:
        """One row per fill, as in trades.csv."""
        return _table(FILLS, fill_rows(self._results))

    @cached_property
    def orders(self) -> Table:
        """One row per order, including stops and targets, with what became of it."""
        return _table(ORDERS, _order_rows(RunDir(self._finished().folder)))

    @cached_property
    def equity(self) -> Table:
        """One row per equity mark, as in equity.parquet."""
        return Table(equity_table(self._results))

    @cached_property
    def attribution(self) -> Table:
        """The profit by source, model, instrument, regime, side, holding time and hour; see docs/explaining.md."""
        tables = attribute(self._results).by
        return _table(PARTS, ((by, part.name, part.trades, part.pnl) for by, parts in tables.items() for part in parts))

    def earnings(self, workers: int = 1) -> Table:
        """Replay every coalition of voters, and return what each voter earned; see docs/explaining.md."""
        lines = earnings_of(self._finished(), workers=workers).lines
        return _table(VOTERS, ((x.label, x.share, x.bill_usd, x.net, *(x.interval or (None, None))) for x in lines))

    def plot(self, instrument: str | None = None) -> Figure:
        """Return the report's chart as a plotly figure: equity, drawdown, and the trades in one instrument."""
        traded = self.summary.instruments
        if instrument is not None and instrument not in traded:
            raise BookError(f"{instrument} is not an instrument of this run; use one of {', '.join(traded)}")
        return run_chart(self._results, instrument or traded[0])

    def __fspath__(self) -> str:
        return str(self.folder)

    def _parts(self) -> Sequence[str | Table]:
        summary = self.summary
        return f"{summary.book}, {summary.start} to {summary.end}, in {self.folder}", *self.caveats, self.metrics

    @cached_property
    def _results(self) -> Results:
        return self._finished().results()

    def _finished(self) -> Finished:
        """Read the run's folder again. Raises ArchiveError if it now belongs to another run."""
        finished = Finished.read(self.folder)
        if finished.summary.log_sha256 != self.summary.log_sha256:
            raise ArchiveError(f"{self.folder}: a later run has replaced this one; give each run its own `out`")
        return finished


def _table(schema: pa.Schema, rows: Iterator[Row]) -> Table:
    with localcontext(CONTEXT):  # the caller may have changed the precision of decimals
        return Table(arrow_table(schema, rows))


def _order_rows(run: RunDir) -> Iterator[Row]:
    answers: dict[str, list[OrderAnswer]] = defaultdict(list)
    for answer in run.events(JOURNAL, *get_args(OrderAnswer)):
        answers[answer.order].append(answer)
    for order in run.events("orders", OrderRequested):
        fills = [answer for answer in answers[order.id] if isinstance(answer, OrderFilled)]
        filled = sum((fill.quantity for fill in fills), ZERO)
        yield (
            order.observed_at,
            order.instrument,
            order.side,
            order.role,
            order.order_type,
            order.quantity,
            order.limit_price,
            order.trigger_price,
            order.trigger_distance,
            next((_STATUS[type(answer)] for answer in answers[order.id] if ends_order(answer)), "open"),
            filled,
            sum(fill.quantity * fill.price for fill in fills) / filled if filled else None,
            order.id,
        )
