"""A finished run as tables and a chart. Reading one writes nothing, and runs no code from its folder."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from decimal import Decimal
from functools import cached_property
from os import PathLike, fspath
from pathlib import Path
from typing import get_args
from weakref import finalize

import numpy as np
import pyarrow as pa

from quorum.agents.common.frame import Ints
from quorum.agents.common.money import add, multiply
from quorum.agents.common.snapshot import NEVER
from quorum.connectors.files.parquet import read_parquet
from quorum.reports.measures.metrics import METRICS
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.pages.attribution import Part, attribute
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.results import Results
from quorum.reports.pages.tables import (
    AMOUNT,
    COUNT,
    FILLS,
    ROUND_TRIPS,
    TEXT,
    TIME,
    Columns,
    attributes,
    numbered_trades,
)
from quorum.reports.pages.voter_earnings import Row
from quorum.research.benchmark import Benchmarked, Growth, instrument_named, of_file, of_frame, of_instrument
from quorum.research.books import Location
from quorum.research.charts import Figure, run_chart
from quorum.research.earnings.shares import earnings_of
from quorum.research.sketch import Sketch
from quorum.research.table import Daily, Displayed, Html, Metrics, Naming, Returns, Table
from quorum.schemas.base import NS_PER_DAY, base_of
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.execution import OrderAnswer, OrderFilled, OrderRequested, ends_order
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir
from quorum.streams.lake.source import open_source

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


class Run(Displayed):
    """A finished replay: `quorum.replay` returns one, and `quorum.Run("runs/btc")` opens one.

    `quorum.Run("s3://bucket/lake", book="btc")` opens a live session with its recorded fills. Its folder is temporary.

    Attributes:
        folder: Where its log and report.html are. The run itself can be passed wherever this path is expected.
        book: All settings that it traded with.
        summary: The contents of summary.json.
        caveats: What to know before quoting a figure.
    """

    def __init__(self, folder: Location, naming: Naming | None = None, *, book: str = "") -> None:
        """Read the summary; the log is read when a table needs it. Raises ArchiveError unless the run has finished.

        `quorum.replay` passes the `naming` of its bars. A lake is read at once, and raises DivergedError if it is
        damaged; `book` chooses among its books.
        """
        self._naming = naming or Naming()
        with ExitStack() as opened:
            finished = Finished.read(opened.enter_context(open_source(fspath(folder), book)).folder.absolute())
            finalize(self, opened.pop_all().close)
        self.folder, self.book, self.summary = finished
        self.caveats = finished.caveats

    @cached_property
    def metrics(self) -> Metrics:
        """The measures of docs/reference/metrics.md: `run.metrics["sharpe"]`."""
        return Metrics.beside(METRICS, book=self.summary.metrics, buy_and_hold=self.summary.buy_and_hold)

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
    def returns(self) -> Returns:
        """Each trading day's return as a fraction, under its date. A day with only the starting price has none."""
        returns = self._days.returns(self._times, self._marks["equity"].to_numpy())
        return Returns(self._dates[self._days.first :], {"return": returns}, self._naming.zone)

    @cached_property
    def positions(self) -> Daily:
        """Each instrument's signed share of equity at the end of each trading day, under its symbol or else its id."""
        times, equity = self._times[self._days.ends(self._times)], self.equity["equity"].to_numpy()
        times[-1:] = NEVER  # the last mark includes fills that were reported after it
        worth = self._results.exposure.known_at(times, self._results.prices)
        symbols = dict.fromkeys(self._naming.symbols.get(name, base_of(name)) for name in worth)
        weights = (each / np.where(equity > 0, equity, np.nan) for each in worth.values())
        columns = zip(symbols if len(symbols) == len(worth) else worth, weights, strict=True)
        return Daily(self._dates, dict(columns), self._naming.zone)

    @cached_property
    def equity(self) -> Daily:
        """The last of the `marks` of each trading day. `time` is that of its last price, with midnight as 23:59:59."""
        days, rows = self._days, self._marks.take(self._days.ends(self._times))
        time = pa.array(days.closes - (days.closes % NS_PER_DAY == 0), TIME)
        return Daily(self._dates, {name: rows[name] for name in rows.column_names} | {"time": time}, self._naming.zone)

    @cached_property
    def marks(self) -> Table:
        """The accounts every `mark_every_min`, also while the market is closed, as in equity.parquet."""
        return Table(self._marks)

    def against(self, benchmark: object = None) -> Benchmarked:
        """Return alpha, beta and the other measures beside a benchmark's: `run.against("SPY").beta`.

        `benchmark` is an instrument of the book, another run or its folder, or a Series, frame or CSV file of dated
        prices or returns. Default: buy and hold. Raises BookError if it is none of these, or shares too few dates.
        """
        cash = Growth.of("cash", self._days, self._days.cash_returns(self._times, self.book))
        other = self._benchmark(benchmark).redated(self._dates, self._days.dates)
        return Benchmarked(self._growth(), cash, other, self.book.periods_per_year)

    @cached_property
    def attribution(self) -> Table:
        """The profit by source, model, instrument, regime, side, holding time and hour; see docs/guides/explaining.md."""
        tables = attribute(self._results).by
        return Table.of(PARTS, [(by, part) for by, parts in tables.items() for part in parts])

    def frictions(self, archive: Location | None = None) -> Table:
        """Replay the run up to 8 times, and return what each friction took or added; see docs/guides/explaining.md.

        The `step` of a row is idea (no frictions), lots, fees, slippage, delay, limits, breakers or votes. `change_pct`
        adds up to the run's return and `change` to its profit; `return_pct` is the return so far. `archive` names the
        run's data if it has moved. Raises QuorumError if the run cannot be reproduced.
        """
        from quorum.research.frictions import friction_table  # noqa: PLC0415 - a replay does not need it

        return friction_table(self._finished(), archive)

    def earnings(self, workers: int = 1) -> Table:
        """Replay every coalition of voters, and return what each voter earned; see docs/guides/explaining.md."""
        return Table.of(VOTERS, earnings_of(self._finished(), workers=workers).rows)

    def plot(self, instrument: str | None = None) -> Figure:
        """Return a plotly figure of equity, drawdown, and the trades in one instrument."""
        traded = self.summary.instruments
        if instrument is not None and instrument not in traded:
            raise BookError(f"{instrument} is not an instrument of this run; use one of {', '.join(traded)}")
        return run_chart(self._results, instrument or traded[0])

    def __fspath__(self) -> str:
        return str(self.folder)

    def _parts(self) -> Sequence[str | Html]:
        summary = self.summary
        title = f"{summary.book}, {summary.start} to {summary.end}, in {self.folder}"
        try:
            chart: str | Html = Sketch(self._times, *(self._marks[x].to_numpy() for x in ("equity", "buy_and_hold")))
        except ArchiveError as error:  # the summary is still worth showing
            chart = str(error)
        return title, *self.caveats, *summary.notes, chart, self.metrics

    def _growth(self) -> Growth:
        return Growth.of(self.folder.name, self._days, self.returns["return"].to_numpy())

    def _benchmark(self, given: object) -> Growth:
        if given is None:
            held = self._days.returns(self._times, self._marks["buy_and_hold"].to_numpy())
            return Growth.of("buy and hold", self._days, held)
        if isinstance(given, Run):
            return Run._growth(given)
        if not isinstance(given, str | PathLike):
            return of_frame(given)
        if instrument := instrument_named(fspath(given), self.summary.instruments, self._naming.symbols):
            return of_instrument(instrument, self._results)
        if not (path := Path(given)).exists():
            raise BookError(
                f"the benchmark {given} is no file, no run, and not one instrument of the book, such as"
                f" {self.summary.instruments[0]}; pass its prices, or add it to the book with `traded: false`"
            )
        return self._benchmark(Run(path)) if path.is_dir() else of_file(path)

    @cached_property
    def _marks(self) -> pa.Table:
        path = self._finished().folder / "equity.parquet"
        try:
            return read_parquet(path.read_bytes(), path)
        except (OSError, pa.ArrowException) as error:
            raise ArchiveError(f"{path}: cannot be read ({error}); replay the book again") from None

    @cached_property
    def _times(self) -> Ints:
        return np.asarray(self._marks["time"].cast(pa.int64()))

    @cached_property
    def _dates(self) -> Ints:
        return self._naming.dates(self._days)

    @cached_property
    def _days(self) -> TradingDays:
        return TradingDays.of(self.book, RunDir(self._finished().folder).prices())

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
        **attributes(instrument=TEXT, side=TEXT, role=TEXT, order_type=TEXT, auction=TEXT),
        **attributes(
            quantity=AMOUNT, limit_price=AMOUNT, trigger_price=AMOUNT, trigger_distance=AMOUNT, trigger_pct=AMOUNT
        ),
        "status": (TEXT, lambda x: status.get(x.id, "open")),
        "filled_quantity": (AMOUNT, lambda x: quantity[x.id]),
        "average_price": (AMOUNT, lambda x: value[x.id] / quantity[x.id] if quantity[x.id] else None),
        "order_id": (TEXT, lambda x: x.id),
    }
    return Table.of(columns, list(run.events("orders", OrderRequested)))
