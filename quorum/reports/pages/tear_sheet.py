"""The result of a run as its reader sees it: figures, costs, the significance test, caveats and assumptions.

The terminal, `report.html` and the web UI all show what `result_of` returns, and add nothing of their own. None of it
needs the run's market data, so the web UI can show it before it has read the log.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

from quorum.display.formats import day, measured, moment, number, parse_iso, percent, span
from quorum.ledger.rates import Rates
from quorum.market.frame import Floats, Ints
from quorum.projection.timeframes import Timeframe
from quorum.reports.luck.significance import Finding
from quorum.reports.measures.curves import Falls, monthly_returns
from quorum.reports.measures.metrics import ACTIVITY_METRICS, SHOWN_METRICS, Metric
from quorum.reports.measures.own_time import OwnTime
from quorum.reports.measures.trades import PositionChange
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.pages.chart import Equity, HeldWeights, WeightHistory, sampled_equity
from quorum.reports.pages.choice import MAX_TRIALS, choice_of_run
from quorum.reports.pages.compare import Finished, read_summary
from quorum.reports.pages.results import Summary, Unlogged
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.caveat import Reader
from quorum.runs.look_ahead import stored_check
from quorum.runs.remarks import Remarks, warnings_of
from quorum.runs.rundir import Prices, RunDir
from quorum.runs.study import STUDY, Study
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.zones import DAY_S

CURVE_POINTS = 2_000
"""Maximum number of points of the equity curve: the days of five years."""
MONTH_DAYS = 31
LATER_TRIALS = "Trials are counted up to this run. `quorum explain RUN` also counts later ones, and shows the tests."


class Tile(msgspec.Struct, frozen=True):
    """A headline figure, formatted with its unit."""

    label: str
    value: str
    detail: str
    is_return: bool = False
    """Whether it is a return of the book, which is colored by its sign."""


class Measure(msgspec.Struct, frozen=True, kw_only=True):
    """A metric of the book and of buy and hold, as numbers and formatted with their unit."""

    name: str
    label: str
    meaning: str
    """Its formula and its source."""
    value: float | None
    benchmark: float | None
    book: str
    held: str


class Cost(msgspec.Struct, frozen=True):
    """What a run paid for one thing, measured from its log."""

    label: str
    amount: float
    """Negative if it was received."""
    text: str
    """The amount with its currency."""
    detail: str


class Luck(msgspec.Struct, frozen=True):
    """The significance test, allowing for the backtests on the same data that were made up to this one."""

    finding: Finding
    sentence: str
    note: str
    """Empty if the finding does not depend on the number of trials."""


class RunResult(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that is said about a completed run."""

    period: str
    outcome: str
    """What became of the starting equity, and in how long."""
    tiles: list[Tile]
    costs: list[Cost]
    luck: Luck
    remarks: Remarks
    performance: list[Measure]
    trading: list[Measure]
    drawdown: str
    months: Sequence[tuple[int, int, float]]
    """Year, month, and the change of equity as a share."""


class TearSheet(msgspec.Struct, frozen=True, kw_only=True):
    """A run's result with the data of its charts, as the web UI and the report draw it."""

    result: RunResult
    currency: str
    has_currencies: bool
    """Whether any instrument is priced in another currency."""
    cash: float
    """Equity at the start."""
    profit: float
    instruments: tuple[str, ...]
    bar_s: int
    """Length of the book's bars."""
    end_s: int
    """Time of the last equity mark, in seconds since 1970."""
    interval_s: int
    """Time between the points of `equity`."""
    equity: Equity
    weights: HeldWeights | None
    """Null unless the book is a portfolio."""
    unrealised: dict[str, float]
    """The result of each position that is still open, by instrument."""


class Measured(NamedTuple):
    """What a result is computed from. The curves have one value per equity mark."""

    book: Book
    summary: Summary
    prices: Prices
    days: TradingDays
    times: Ints
    equity: Floats
    held: Floats
    """The value of buy and hold."""
    falls: Falls

    @classmethod
    def read(cls, run: RunDir, book: Book, summary: Summary) -> Measured:
        """Read the prices and the curves of a completed run. Raises ArchiveError if a file is damaged."""
        times, equity = run.curve("equity")
        own = OwnTime(int(times[0]))
        prices = run.prices()
        held = run.curve("buy_and_hold")[1]
        falls = Falls(*run.drawdowns())
        return cls(book, summary, own.prices(book, prices), own.days(book, prices), times, equity, held, falls)


def read_tear_sheet(folder: Path) -> TearSheet:
    """Return the tear sheet of the run in a folder. Raises ArchiveError if it has not completed, or is damaged."""
    _, book, summary = Finished.read(folder)
    run = RunDir(folder)
    changes = chain[PositionChanged | CorporateActionApplied](
        run.events("portfolio", PositionChanged), run.events("orders", CorporateActionApplied)
    )
    return tear_sheet_of(Measured.read(run, book, summary), changes)


def tear_sheet_of(
    run: Measured, changes: Iterable[PositionChanged | PositionChange | CorporateActionApplied]
) -> TearSheet:
    """Return a run's result with its charts. The `changes` of its positions are read only for a portfolio."""
    book = run.book
    summary = run.summary
    marks = (run.times, run.equity)
    interval_s, equity = sampled_equity(run.prices, marks, (run.times, run.held), run.falls, CURVE_POINTS)
    return TearSheet(
        result=result_of(run),
        currency=summary.currency,
        has_currencies=bool(Rates(book).foreign),
        cash=summary.start_equity,
        profit=summary.end_equity - summary.start_equity,
        instruments=summary.instruments,
        bar_s=book.features.bar_s,
        end_s=int(run.times[-1] // NS_PER_S),
        interval_s=interval_s,
        equity=equity,
        weights=WeightHistory(book, changes, run.prices, marks).along(equity, Timeframe(interval_s))
        if book.has_portfolio
        else None,
        unrealised=summary.unrealised_pnl,
    )


def result_of(run: Measured) -> RunResult:
    """Return the result of a completed run."""
    summary = run.summary
    values = run.summary.shown_metrics
    days = run.days

    def row(metric: Metric) -> Measure:
        own = values.get(metric.name)
        held = summary.buy_and_hold.get(metric.name)
        meaning = f"{metric.formula}. Source: {metric.source}." + (metric.null and f" No value when {metric.null}.")
        currency = f" {summary.currency}" if metric.unit == "money" and own is not None else ""
        texts = {"book": measured(own, metric.unit) + currency, "held": measured(held, metric.unit)}
        return Measure(name=metric.name, label=metric.label, meaning=meaning, value=own, benchmark=held, **texts)

    return RunResult(
        period=_period(run, days),
        outcome=_outcome(summary, int(run.times[-1] - run.times[0])),
        tiles=list(_tiles(summary)),
        costs=list(costs_of(summary)),
        luck=_luck(run, days),
        remarks=remarks_of(summary),
        performance=[row(each) for each in SHOWN_METRICS.values() if each not in ACTIVITY_METRICS],
        trading=list(map(row, ACTIVITY_METRICS)),
        drawdown=_drawdown(run, days),
        months=monthly_returns(run.times, run.equity),
    )


def _when(run: Measured, days: TradingDays, at: int) -> str:
    """Return the trading day of an equity mark, as its candle is dated. A short run on intraday bars gets the time."""
    if not len(days.dates) or (run.summary.days < MONTH_DAYS and run.book.features.bar_s < DAY_S):
        return moment(at)[: len("2024-01-31 12:00")]
    mark = min(int(run.times.searchsorted(at)), len(run.times) - 1)
    return day(days.date_of(run.times, mark) * NS_PER_DAY)


def _period(run: Measured, days: TradingDays) -> str:
    return " to ".join(_when(run, days, run.times.item(mark)) for mark in (0, -1))


def _outcome(summary: Summary, length_ns: int) -> str:
    """Return what became of the starting equity, for how long the book traded, and what the account owes."""
    if not summary.metrics["fills"]:
        time = f"without a trade in {_length(length_ns)}"
    elif summary.stopped is None:
        time = f"in {_length(length_ns)}"
    else:
        time = f"in {_length(length_ns - summary.stopped.idle_days * NS_PER_DAY)}, then trading stopped"
    owes = f"; the account owes {number(-summary.end_equity)} {summary.currency}" * (summary.end_equity < 0)
    return f"{number(summary.start_equity)} became {number(summary.end_equity)} {summary.currency} {time}{owes}"


def _length(ns: float) -> str:
    years = ns / NS_PER_DAY / 365.25
    return f"{years:.1f} years" if years > 1 else span(ns)


def _tiles(summary: Summary) -> Iterator[Tile]:
    own = summary.metrics
    held = summary.buy_and_hold
    cagr = own["cagr_pct"]
    error = own["sharpe_standard_error"]
    won = own["win_rate_pct"]
    exposure = f"{measured(own['gross_exposure_pct'], '%')} invested"
    yield Tile(
        "Return",
        percent(own["total_return_pct"]),
        exposure if cagr is None else f"CAGR {percent(cagr)}",
        is_return=True,
    )
    if summary.pessimistic_return_pct is not None:
        yield Tile(
            "Pessimistic fills", percent(summary.pessimistic_return_pct), "same trades, worse prices", is_return=True
        )
    yield Tile("Buy and hold", percent(held["total_return_pct"]), f"drawdown {measured(held['max_drawdown_pct'], '%')}")
    yield Tile(
        "Max drawdown", measured(own["max_drawdown_pct"], "%"), f"for {measured(own['max_drawdown_days'], 'days')}"
    )
    yield Tile("Sharpe ratio", number(own["sharpe"]), "" if error is None else f"± {number(error)} std. error")
    count = f"{summary.open_trades:,} open" if won is None else f"{measured(won, '%')} won"
    yield Tile("Trades", number(own["trades"], 0), count if cagr is None else f"{count}; {exposure}")


def costs_of(summary: Summary | Unlogged) -> Iterator[Cost]:
    """Yield what a run paid. Without a log, its fees and slippage are unknown."""

    def cost(label: str, amount: float, detail: str = "") -> Cost:
        return Cost(f"{label} paid", amount, f"{number(amount)} {summary.currency}", detail)

    bill_usd = sum(_model_bills(summary))
    verdicts = ""
    if isinstance(summary, Summary):
        own = summary.metrics
        yield cost("Fees", own["fees_paid"] or 0.0, f"{number(own['fills'], 0)} fills")
        yield cost("Slippage", own["slippage_paid"] or 0.0, measured(own["slippage_bps"] or 0.0, "bps"))
        if overrun := round((own["stop_cost"] or 0.0) - (own["stop_slippage"] or 0.0), 2):
            yield cost("Stop overrun", overrun, "the price had run past the trigger")
        if models := (summary.models or {}).values():
            failed = sum(sum(each.failed.values()) for each in models)
            bill_usd = float(sum(each.cost_usd for each in models))
            verdicts = f"{sum(each.verdicts for each in models):,} verdicts" + f", {failed:,} failed" * (failed > 0)
    if (futures := summary.derivatives) and (futures.funding_payments or futures.funding_paid):
        yield cost("Funding", futures.funding_paid, f"{futures.funding_payments:,} payments")
    for reason, amount in (summary.overnight or {}).items():
        yield cost(reason.capitalize(), amount, "received" * (amount < 0))
    lost_usd = _lost_usd(summary)
    bill_usd += lost_usd
    if bill_usd or verdicts:
        lost = f"up to {number(lost_usd)} of it for calls that were cut off or left no answer" * (lost_usd > 0)
        detail = "; ".join(filter(None, (verdicts, lost, "not in the return" * (bill_usd > 0))))
        yield Cost("Model cost in USD", bill_usd, number(bill_usd), detail)


def _coverage(summary: Summary | Unlogged) -> list[AnswerCoverage]:
    return list(msgspec.convert(summary.run.get("coverage") or {}, dict[str, AnswerCoverage]).values())


def _lost_usd(summary: Summary | Unlogged) -> float:
    """Return the most that the calls cost which left no answer, such as those of a killed run."""
    return float(sum(model.lost_usd or 0 for model in _coverage(summary)))


def _model_bills(summary: Summary | Unlogged) -> tuple[float, float]:
    """Return what the models' answers cost in this run, and when they were recorded, in USD."""
    covered = _coverage(summary)
    return float(sum(x.cost_usd for x in covered)), float(sum(x.recorded_cost_usd for x in covered))


def _luck(run: Measured, days: TradingDays) -> Luck:
    trials = run.summary.timing.get("trials")
    choice = choice_of_run(run.book, run.summary, days, run.times, run.equity, run.held)
    significance = choice.judged(
        min(trials, MAX_TRIALS) if isinstance(trials, int) else 1
    )  # a live session is one trial
    return Luck(significance.finding, significance.sentence, LATER_TRIALS * (significance.finding in ("skill", "luck")))


def remarks_of(summary: Summary | Unlogged, reader: Reader = "page") -> Remarks:
    """Return what is said beside a run's figures, and what is kept for those who ask."""
    check = stored_check(summary.run)
    assumed = f"{summary.assumed} {check.in_brief() if check else ''}".strip()
    details = summary.decided_by, *summary.notes, *_facts(summary)
    return Remarks.of(assumed, warnings_of(summary.all_caveats, reader), details)


def read_remarks(folder: Path) -> Remarks:
    """Return the remarks on the run, sweep or experiment in a folder, for the terminal. Raises ArchiveError."""
    if (folder / STUDY).is_file():
        study = Study.read(folder)
        return Remarks.of(study.assumed, study.caveats)
    return remarks_of(read_summary(folder), "terminal")


def _facts(summary: Summary | Unlogged) -> Iterator[str]:
    """Yield what else happened in a run that shaped its figures."""
    if check := stored_check(summary.run):
        yield check.statement()
    if isinstance(summary, Summary):
        yield from summary.assumptions
        if trips := summary.risk.breakers:
            yield f"Breakers that tripped: {', '.join(f'{rule} {count:,}' for rule, count in trips.items())}."
    if futures := summary.derivatives:
        yield _counted({"liquidations": futures.liquidations, "settlements at expiry": futures.settlements})
    if met := summary.corporate_actions:
        if met.dividends:
            yield f"Dividends: {met.dividends:,}, worth {met.dividends_received:,.2f} {summary.currency}."
        yield _counted({"splits": met.splits, "delistings": met.delistings})
    now, earlier = _model_bills(summary)
    if now or earlier:
        yield f"Models cost ${now:,.4f} in this run and ${earlier:,.4f} when recorded; returns are before these costs."
    if lost_usd := _lost_usd(summary):
        yield f"Up to ${lost_usd:,.4f} of the model cost is for calls that were cut off or left no answer."


def _counted(counts: Mapping[str, int]) -> str:
    """Return a sentence with the counts that are not 0, or nothing if all are."""
    listed = "; ".join(f"{name}: {count:,}" for name, count in counts.items() if count)
    return listed and f"{listed.capitalize()}."


def _drawdown(run: Measured, days: TradingDays) -> str:
    if not (fall := run.summary.max_drawdown):
        return ""
    peak, trough, end = (each and _when(run, days, parse_iso(each)) for each in msgspec.structs.astuple(fall))
    return f"Max drawdown: peak {peak}, lowest {trough}, {f'recovered {end}' if end else 'not recovered'}."
