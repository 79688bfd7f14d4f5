"""Reads and measures a finished run, for `summary.json` and the report."""

from __future__ import annotations

from typing import NamedTuple, cast

import msgspec

from quorum.agents.frame import Floats
from quorum.reports.explain.evidence import Reasons
from quorum.reports.measures.calibration import calibrations
from quorum.reports.measures.caveats import cold_start, debt_caveats, of_lake, of_trading
from quorum.reports.measures.curves import Curve, buy_and_hold, deepest_drawdown
from quorum.reports.measures.decisions import (
    ModelRecord,
    QuestionRecord,
    RiskRecord,
    Rulings,
    Signals,
    TextRecord,
    complete,
    read_models,
    read_rulings,
    read_signals,
)
from quorum.reports.measures.derivatives import Derivatives
from quorum.reports.measures.markets.unmodeled import Noted, unmodeled
from quorum.reports.measures.marks import Marks, Priced, curve_of, marks_of, marks_until
from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, measure
from quorum.reports.measures.standstill import Stop, TradingWatch
from quorum.reports.measures.trades import Adjustment, Fill, Trading, iso, parse_iso, read_bookings
from quorum.reports.pages.deciders import decided_by, of_failures
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import EquityMarked, OutcomeMeasured, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.storage.log import JOURNAL, LogMode
from quorum.storage.rundir import Prices, RunDir
from quorum.storage.trials import Trial, trial_of

Values = dict[str, float | None]
NO_EVENT = "the run read no events, so there is nothing to report"


class DrawdownSpan(msgspec.Struct, kw_only=True):
    """Times of the deepest drawdown. `recovered_at` is null if the run ended below its peak."""

    peak_at: str
    trough_at: str
    recovered_at: str | None


class Ended(msgspec.Struct, kw_only=True):
    """The part of `summary.json` that every run has, with or without a log."""

    book: str
    currency: str
    instruments: tuple[str, ...]
    start: str
    end: str
    days: float
    interrupted: bool
    """Whether the run was stopped before its end. If so, all figures cover only the part that ran."""
    log: LogMode
    """How much of the log was kept. Only a full log can be audited."""
    log_sha256: str
    """Empty if no log was kept."""
    start_equity: float
    end_equity: float
    decided_by: str = ""
    """Who made the decisions, in one sentence; empty if the book asks no models."""
    caveats: tuple[str, ...] = ()
    """What to know before quoting a figure: why trading stopped or never began, what the account owes."""
    stopped: Stop | None = None
    """Null if the book could trade to the end, or never traded."""
    derivatives: Derivatives | msgspec.UnsetType = msgspec.UNSET
    """Left out if the book trades only spot."""


class Unlogged(Ended, kw_only=True):
    """Contents of `summary.json` for a run that kept no log: what the host knew at its end."""

    orders: int
    fills: int
    run: dict[str, object]
    timing: dict[str, object]


class Summary(Ended, kw_only=True):
    """Contents of `summary.json`. Everything except `timing` follows from the log and the archive.

    `models`, `questions` and `texts` are null if only decisions were logged.
    """

    open_trades: int
    """Round trips that are still open; the measures of trades leave them out."""
    metrics: Values
    buy_and_hold: Values
    max_drawdown: DrawdownSpan | None
    models: dict[str, ModelRecord] | None
    questions: QuestionRecord | None
    texts: TextRecord | None
    risk: RiskRecord
    run: dict[str, object]
    """The host's facts about the run: inputs, events, versions."""
    timing: dict[str, object]
    """Facts that depend on the machine and on when the run took place."""


class Results(NamedTuple):
    """Everything that the report is made from."""

    run: RunDir
    book: Book
    prices: Prices
    marks: Marks
    held: Floats
    """Value of buy and hold at the marks."""
    curve: Curve
    fills: list[Fill]
    trading: Trading
    reasons: Reasons
    """Reasons for every order that was filled."""
    signals: Signals
    rulings: Rulings
    outcomes: list[OutcomeMeasured]
    summary: Summary


def read_results(run: RunDir, facts: dict[str, object]) -> Results:
    """Read and measure a run.

    For a run that kept only its decisions, `facts` must contain `started_at`, in ns.
    """
    book, prices, facts, log_mode = run.book(), run.prices(), dict(facts), run.log_mode()
    priced, watch = priced_of(prices), TradingWatch.read(run)
    marks = _read_marks(run, book, prices, priced, facts.pop("started_at", None))
    start, end = int(marks.times[0]), int(marks.times[-1])
    stopped_at = watch.stopped_at(start, end)
    reasons = Reasons.read(run, {position.order for position in run.events("portfolio", PositionChanged)})
    bookings = list(read_bookings(run, book, prices))
    fills = [each for each in bookings if isinstance(each, Fill)]
    trading = _trading(book, bookings, reasons)
    instruments = tuple(instrument.id for instrument in book.instruments)
    held = buy_and_hold(marks.times, prices, instruments, float(book.cash), book.venue.taker_bps)
    curve = curve_of(book, priced, marks.times, marks.equity, stopped_at)
    held_curve = curve_of(book, priced, marks.times, held)
    signals, rulings = read_signals(run), read_rulings(run)
    outcomes = list(run.events("portfolio", OutcomeMeasured)) if log_mode == "full" else []
    measured = calibrations(outcomes)
    models = read_models(run, measured) if log_mode == "full" else None
    questions = None if models is None else complete(signals.questions, models, measured)
    orders, traded_to = run.counts("orders").get("OrderRequested", 0), end if stopped_at is None else stopped_at
    count = marks_until(marks.times, traded_to)
    activity = trading.activity(marks.equity[:count], marks.gross_exposure[:count], orders, start, traded_to)
    summary = Summary(
        book=book.name,
        currency=book.currency,
        instruments=instruments,
        start=iso(start),
        end=iso(end),
        days=days(start, end),
        interrupted=bool(facts.pop("interrupted", False)),
        log=log_mode,
        log_sha256=str(facts.pop("log_sha256", "")),
        start_equity=float(marks.equity[0]),
        end_equity=float(marks.equity[-1]),
        decided_by=decided_by(book, questions),
        caveats=(
            *debt_caveats(marks, book.currency, has_margin=book.has_derivatives),
            *of_trading(book, watch, orders, questions, (start, end)),
            *unmodeled(book, watch, prices, cast("Noted", facts.get("unmodeled", {}))).values(),
            *of_failures(book, questions, models, facts),
            *cold_start(book, start, facts),
            *of_lake(facts),
        ),
        stopped=watch.stop(start, end),
        derivatives=watch.derivatives.totals(book),
        open_trades=len(trading.open()),
        metrics=measure(CURVE_METRICS, curve) | measure(ACTIVITY_METRICS, activity),
        buy_and_hold=measure(CURVE_METRICS, held_curve),
        max_drawdown=_drawdown_span(marks),
        models=models,
        questions=questions,
        texts=signals.texts if log_mode == "full" else None,
        risk=rulings.record,
        timing=dict(sorted(facts.pop("timing", {}).items())),  # type: ignore[attr-defined] # the host passes a dict
        run=facts,
    )
    return Results(run, book, prices, marks, held, curve, fills, trading, reasons, signals, rulings, outcomes, summary)


def trial_of_run(book: Book, summary: Summary | Unlogged) -> Trial | None:
    """Return a run's entry in the log of trials."""
    fills = summary.fills if isinstance(summary, Unlogged) else int(summary.metrics.get("fills") or 0)
    return trial_of(book, parse_iso(summary.start), parse_iso(summary.end), fills, summary.end_equity)


def days(start: int, end: int) -> float:
    """Return the time between two times in ns, in days."""
    return round((end - start) / NS_PER_DAY, 6)


def _drawdown_span(marks: Marks) -> DrawdownSpan | None:
    deepest = deepest_drawdown(marks.times, marks.equity)
    if deepest is None:
        return None
    return DrawdownSpan(
        peak_at=iso(deepest.peak_at),
        trough_at=iso(deepest.trough_at),
        recovered_at=None if deepest.recovered_at is None else iso(deepest.recovered_at),
    )


def priced_of(prices: Prices) -> Priced:
    """Return when prices were available."""
    return Priced.at([at for at, _ in prices.values() if len(at)])


def _read_marks(run: RunDir, book: Book, prices: Prices, priced: Priced, started_at: object) -> Marks:
    first = next((clock.observed_at for clock in run.events(JOURNAL, ClockTicked)), started_at)
    if not isinstance(first, int):
        raise ArchiveError(f"{run.root}: {NO_EVENT}")
    closes = {name: float(sampled[-1]) for name, (_, sampled) in prices.items()}
    return marks_of(run.events("portfolio", EquityMarked, PositionChanged), book, first, priced, closes)


def _trading(book: Book, bookings: list[Fill | Adjustment], reasons: Reasons) -> Trading:
    trading = Trading(book)
    for each in bookings:
        if isinstance(each, Fill):
            trading.add(each)
            trading.stops.add(each.event, reasons.orders.get(each.event.order))
        else:
            trading.adjust(each)
    return trading
