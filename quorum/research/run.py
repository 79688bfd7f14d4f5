"""A finished run as tables and a chart. Reading one writes nothing, and runs no code from its folder."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from decimal import Decimal
from functools import cached_property
from os import PathLike, fspath
from pathlib import Path
from typing import get_args
from weakref import finalize

import numpy as np
import pyarrow as pa
from pyarrow import csv

from quorum.agents.state.snapshot import NEVER
from quorum.archive.parquet import read_parquet
from quorum.lake.reading.source import open_source
from quorum.ledger.money import add, multiply
from quorum.market.frame import Ints
from quorum.reports.measures.curves import Falls
from quorum.reports.measures.metrics import METRICS
from quorum.reports.measures.own_time import days_of_curve
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.pages.attribution import ProfitGroup, attribute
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
    valued_trades,
)
from quorum.reports.pages.tear_sheet import remarks_of
from quorum.reports.pages.voter_earnings import EarningsRow
from quorum.research.benchmark import Benchmarked, Growth, instrument_named, of_file, of_frame, of_instrument
from quorum.research.books import Location
from quorum.research.charts import Figure, run_chart
from quorum.research.earnings.shares import earnings_of
from quorum.research.sketch import Sketch
from quorum.research.strategy_file import strategy_file
from quorum.research.table import Daily, Displayed, Html, Metrics, Naming, Returns, Table
from quorum.runs.caveat import CaveatSentence
from quorum.runs.log import JOURNAL
from quorum.runs.look_ahead import stored_check
from quorum.runs.rundir import TRIPS, RunDir
from quorum.schemas.base import NS_PER_DAY, base_of
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.execution import OrderAnswer, OrderFilled, OrderRequested, ends_order
from quorum.strategies.host.loading import function_of, is_function

PARTS: Columns[tuple[str, ProfitGroup]] = {
    "by": (TEXT, lambda x: x[0]),
    "name": (TEXT, lambda x: x[1].name),
    "trades": (COUNT, lambda x: x[1].trades),
    "pnl": (AMOUNT, lambda x: x[1].pnl),
}
VOTERS: Columns[EarningsRow] = {
    "voter": (TEXT, lambda x: x.label),
    **attributes(share=AMOUNT, bill_usd=AMOUNT, net=AMOUNT),
    "low": (AMOUNT, lambda x: x.interval and x.interval[0]),
    "high": (AMOUNT, lambda x: x.interval and x.interval[1]),
}


class Run(Displayed):
    """The results of a backtest or of a live session, as tables and charts.

    `quorum.backtest` returns a run, and `quorum.Run("runs/btc")` opens a saved one. Times are in UTC, and amounts are
    floats in the book's currency. Tables are read on first use, and raise ArchiveError if a later run has overwritten
    the folder.

    Args:
        folder: A run's folder, or a lake (the permanent record of live trading), such as `s3://bucket/lake`.
        naming: The time zone and symbols with which daily tables are labeled. `quorum.backtest` sets it; leave it out.
        book: Name of the book to open, if `folder` is a lake with several.

    Attributes:
        folder: Path of the folder with the log and `report.html`; a temporary one for a lake. You can pass the run
            itself wherever a path is expected.
        book: All settings that the run traded with.
        summary: The contents of `summary.json`.
        caveats: Sentences on what could make the result misleading. Read them before you quote a figure. Each also has
            a `code`, `values` and a `remedy`.
        notes: Every sentence on the run: its caveats, what Quorum has assumed, how fills were simulated, and what was
            done against look-ahead. A printed run shows four lines at most.
        look_ahead: `"ruled out"` for a built-in rule that reads only bars, `"tested"` if your own strategy passed the
            tests for look-ahead, or `"found"`. None if only models decided, and for a live session.

    Raises:
        ArchiveError: The folder has no finished run.
        DivergedError: The lake is damaged.
    """

    def __init__(self, folder: Location, naming: Naming | None = None, *, book: str = "") -> None:
        """Read the summary. A run's log is read when a table needs it, but a lake is read at once."""
        self._naming = naming or Naming()
        with ExitStack() as opened:
            finished = Finished.read(opened.enter_context(open_source(fspath(folder), book)).folder.absolute())
            finalize(self, opened.pop_all().close)
        self.folder, self.book, self.summary = finished
        self.caveats = tuple(map(CaveatSentence.of, self.summary.all_caveats))
        self._remarks = remarks_of(self.summary, "python")
        self.notes = self._remarks.in_full()
        check = stored_check(self.summary.run)
        self.look_ahead = check and check.verdict
        self._function_file = _function_file(self.book)  # now, because a notebook's variables go on changing

    @cached_property
    def metrics(self) -> Metrics:
        """Performance figures of the run and of buy and hold, as in `run.metrics["sharpe"]`.

        docs/results.md defines them.
        """
        return Metrics.beside(METRICS, book=self.summary.metrics, buy_and_hold=self.summary.buy_and_hold)

    @cached_property
    def trades(self) -> Table:
        """One row per round trip: a position from its first fill until it is flat or reversed.

        The columns are `number`, `instrument`, `side`, `opened_at`, `closed_at`, `holding_s`, `quantity`,
        `entry_price`, `exit_price`, `gross_pnl`, `fees`, `funding`, `net_pnl`, `open_pnl`, `return_pct`,
        `entry_reason`, `exit_reason`, `entry_order_ids` and `exit_order_ids`. While the position is open, `net_pnl` is
        null, and `open_pnl` is its profit so far, at the last price and after fees.
        """
        if not (self.folder / TRIPS).is_file():  # the log has them too, but takes a hundred times as long
            trading = self._results.trading
            return Table.of(ROUND_TRIPS, valued_trades(trading.trips(), trading, self._results.prices))
        types = {name: kind for name, (kind, _) in ROUND_TRIPS.items()}
        options = csv.ConvertOptions(column_types=types, include_columns=[*types], null_values=[""])
        return Table(self._table(TRIPS, lambda data, _: csv.read_csv(pa.BufferReader(data), convert_options=options)))

    @cached_property
    def fills(self) -> Table:
        """One row per fill. A delisting, or cash paid for a fractional share, also has a row.

        The columns are `timestamp`, `instrument`, `action` (BUY or SELL), `quantity`, `price`, `fee`, `pnl` (realized,
        before the fee), `equity`, `reasoning`, `verdict_ids` and `order_id`.
        """
        return Table.of(FILLS, self._results.fills())

    @cached_property
    def orders(self) -> Table:
        """One row per order, including stops and take-profits.

        The columns are `time`, `instrument`, `side`, `role`, `order_type`, `auction`, `quantity`, `limit_price`,
        `trigger_price`, `trigger_distance`, `trigger_pct`, `status` (at the end of the run), `filled_quantity`,
        `average_price` and `order_id`.
        """
        return _orders(RunDir(self._finished().folder))

    @cached_property
    def returns(self) -> Returns:
        """The return of each trading day as a fraction: 0.01 is 1 %.

        A first day that has only the starting price is left out.
        """
        returns = self._days.returns(self._times, self._marks["equity"].to_numpy())
        return Returns(self._dates[self._days.first :], {"return": returns}, self._naming.zone)

    @cached_property
    def positions(self) -> Daily:
        """Positions at the end of each trading day, as fractions of equity that are negative if short.

        Each instrument has a column, named by its symbol. If two instruments share a symbol, ids are used.
        """
        times = self._times[self._days.ends(self._times)]
        equity = self.equity["equity"].to_numpy()
        times[-1:] = NEVER  # the last mark includes fills that were reported after it
        worth = self._results.exposure.known_at(times, self._results.prices)
        symbols = dict.fromkeys(self._naming.symbols.get(name, base_of(name)) for name in worth)
        weights = (each / np.where(equity > 0, equity, np.nan) for each in worth.values())
        columns = zip(symbols if len(symbols) == len(worth) else worth, weights, strict=True)
        return Daily(self._dates, dict(columns), self._naming.zone)

    @cached_property
    def equity(self) -> Daily:
        """Equity, cash, drawdown and the value of buy and hold at the end of each trading day.

        The column `time` is the time of the day's last price. Midnight is shown as 23:59:59 of the day that it ends.
        `deepest_pct` is the largest drawdown at any close of the day.
        """
        days = self._days
        ends = days.ends(self._times)
        rows = self._marks.take(ends)
        deepest_pct = pa.array(self._falls.deepest_until(ends))
        time = pa.array(days.closes - (days.closes % NS_PER_DAY == 0), TIME)
        columns = {name: rows[name] for name in rows.column_names} | {"time": time, "deepest_pct": deepest_pct}
        return Daily(self._dates, columns, self._naming.zone)

    @cached_property
    def marks(self) -> Table:
        """The intraday equity curve: one row every `mark_every_min` minutes, also while the market is closed."""
        return Table(self._marks)

    def against(self, benchmark: object = None) -> Benchmarked:
        """Measure the run against a benchmark, as in `run.against("SPY").beta`.

        Args:
            benchmark: An instrument of the book, another run or its folder, or a Series, frame or CSV file with dates.
                Numbers are read as prices if all are above zero, and otherwise as returns. Default: buy and hold.

        Returns:
            Alpha, beta and the metrics of both sides, measured between the dates that they share.

        Raises:
            BookError: The benchmark is none of these, or shares too few dates with the run.
        """
        cash = Growth.of("cash", self._days, self._days.cash_returns(self._times, self.book))
        other = self._benchmark(benchmark).redated(self._dates, self._days.dates)
        return Benchmarked(self._growth(), cash, other, self.book.periods_per_year)

    @cached_property
    def attribution(self) -> Table:
        """The profit broken down by source, model, instrument, regime, side, holding time and hour.

        The columns are `by` (the breakdown), `name` (the group within it), `trades` and `pnl`.
        """
        tables = attribute(self._results).by
        return Table.of(PARTS, [(by, part) for by, parts in tables.items() for part in parts])

    def frictions(self, archive: Location | None = None) -> Table:
        """Measure how much fees, slippage and other frictions changed the return.

        This repeats the backtest up to 8 times, first without frictions and then adding one at a time. See
        docs/results.md.

        Args:
            archive: Where the run's market data is now, if it has moved.

        Returns:
            One row per `step`: idea (no frictions), lots, fees, slippage, delay, limits, breakers and votes. The column
            `change_pct` adds up to the run's return, and `change` to its profit. `return_pct` is the return after that
            step.

        Raises:
            QuorumError: The run cannot be reproduced.
        """
        from quorum.research.frictions import friction_table  # noqa: PLC0415 - a replay does not need it

        return friction_table(self._finished(), archive)

    def earnings(self, workers: int = 1) -> Table:
        """Measure how much of the profit each voting model contributed, net of what its calls cost.

        This repeats the backtest with every subset of the voters. See docs/results.md.

        Args:
            workers: Number of processes.

        Returns:
            The columns `voter`, `share` (its part of the profit, in the book's currency), `bill_usd`, `net`, and `low`
            and `high`, the 95 % interval of `net`. If there is a bill and the book is not kept in dollars, `net` is
            null and the interval is that of `share`.

        Raises:
            QuorumError: The run cannot be reproduced.
        """
        return Table.of(VOTERS, earnings_of(self._finished(), workers=workers).rows)

    def plot(self, instrument: str | None = None) -> Figure:
        """Draw the equity, the drawdown, and the trades in one instrument, at prices adjusted for splits.

        Args:
            instrument: Id or symbol of the instrument whose trades are drawn. Default: the run's first instrument.

        Returns:
            A plotly figure. This needs the extra `research`.

        Raises:
            BookError: The run has no such instrument.
        """
        traded = self.summary.instruments
        drawn = traded[0] if instrument is None else instrument_named(instrument, traded, self._naming.symbols)
        if drawn is None:
            raise BookError(f"{instrument} is not an instrument of this run; use one of {', '.join(traded)}")
        return run_chart(self._results, self._falls, drawn)

    def save_book(self, folder: Location) -> Path:
        """Save the run as a book for the command line: its settings, its strategy's file and the data of its frames.

        A function is written to `strategy.py` with the imports, helpers and values that it used when it ran. The book
        is then replayed once, to check that it has the run's result. See docs/python.md.

        Args:
            folder: A new folder, such as `"momentum"`.

        Returns:
            The path of `book.yaml` in that folder, for `quorum replay` and `quorum paper`.

        Raises:
            QuorumError: The folder exists, the function uses something that no file can hold, such as a data frame, or
                the saved book would trade otherwise. Nothing is written then.
        """
        from quorum.research.saved_book import save_book  # noqa: PLC0415 - loads the engine

        if isinstance(self._function_file, BookError):
            raise self._function_file
        return save_book(self._finished(), self._function_file, Path(folder))

    def __fspath__(self) -> str:
        return str(self.folder)

    def _parts(self) -> Sequence[str | Html]:
        summary = self.summary
        title = f"{summary.book}, {summary.start} to {summary.end}, in {self.folder}"
        try:
            equity, held = (self._marks[name].to_numpy() for name in ("equity", "buy_and_hold"))
            chart: str | Html = Sketch(self._times, equity, held, self._falls)
        except ArchiveError as error:  # the summary is still worth showing
            chart = str(error)
        return title, *self._remarks.shown("run.notes"), chart, self.metrics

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
        return self._table("equity.parquet", read_parquet)

    def _table(self, name: str, read: Callable[[bytes, Path], pa.Table]) -> pa.Table:
        path = self._finished().folder / name
        try:
            return read(path.read_bytes(), path)
        except (OSError, pa.ArrowException) as error:
            raise ArchiveError(f"{path}: cannot be read ({error}); replay the book again") from None

    @cached_property
    def _falls(self) -> Falls:
        return Falls(*RunDir(self._finished().folder).drawdowns())

    @cached_property
    def _times(self) -> Ints:
        return np.asarray(self._marks["time"].cast(pa.int64()))

    @cached_property
    def _dates(self) -> Ints:
        return self._naming.dates(self._days)

    @cached_property
    def _days(self) -> TradingDays:
        return days_of_curve(self.book, RunDir(self._finished().folder).prices(), self._times)

    @cached_property
    def _results(self) -> Results:
        return self._finished().results()

    def _finished(self) -> Finished:
        """Read the run's folder again. Raises ArchiveError if it now belongs to another run."""
        finished = Finished.read(self.folder)
        if finished.summary.log_sha256 != self.summary.log_sha256:
            raise ArchiveError(f"{self.folder}: a later run has replaced this one; give each run its own `out`")
        return finished


def _function_file(book: Book) -> str | BookError:
    """Return a file with the strategy of a book if that is a function, or why there can be none; otherwise ""."""
    code = book.strategy.code
    if not (code and is_function(code)):
        return ""
    if not (function := function_of(code)):
        return BookError("the strategy was a function in another session; run that backtest again, and save it there")
    try:
        return strategy_file(function)
    except Exception as error:  # noqa: BLE001 - a function may hold anything, and its run is good all the same
        return BookError(f"{function.name} cannot be saved: {error}")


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
