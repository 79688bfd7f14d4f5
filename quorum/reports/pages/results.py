"""Reads and measures a finished run, for `summary.json` and the report."""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgspec

from quorum.archive.price_faults import PriceFault
from quorum.display.formats import iso, parse_iso
from quorum.market.frame import Floats
from quorum.reports.league.entrants import Entrant, entrants_of
from quorum.reports.league.table import League, league_of
from quorum.reports.measures import assumptions
from quorum.reports.measures.caveats.data import cold_start, of_lake, of_missed_rebalances, of_series
from quorum.reports.measures.caveats.fills import of_exchange
from quorum.reports.measures.caveats.trading import debt_caveats, of_trading
from quorum.reports.measures.caveats.voters import decided_by, of_cutoffs, of_failures, of_held_texts
from quorum.reports.measures.closes import Closes
from quorum.reports.measures.curves import Curve, Falls, Valued
from quorum.reports.measures.decisions import Decisions, ModelRecord, QuestionRecord, RiskRecord, TextRecord
from quorum.reports.measures.equity_marks import Marks
from quorum.reports.measures.exposure import PositionChanges
from quorum.reports.measures.halts import Stop
from quorum.reports.measures.large_fills import of_volume
from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, PESSIMISTIC, measure
from quorum.reports.measures.open_trades import OpenTrades
from quorum.reports.measures.overnight_rates import overnight_rates
from quorum.reports.measures.own_time import FIRST_SIGNAL, OwnTime
from quorum.reports.measures.period import Period
from quorum.reports.measures.pessimistic import (
    EquityEnds,
    guessed_bars_caveat,
    guessed_bars_note,
    pessimistic_caveat,
    pessimistic_return_pct,
)
from quorum.reports.measures.price_watch import PRICE_FAULTS
from quorum.reports.measures.scorecard import calibrations
from quorum.reports.measures.surprises import of_columns, of_percents
from quorum.reports.measures.tally import Tally
from quorum.reports.measures.trades import Bookings, Fill, RoundTripBuilder
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.reports.measures.unmodeled import assumed_payments, unmodeled
from quorum.reports.measures.venue_actions import ActionsOfRun, Derivatives, corporate_actions, derivatives
from quorum.runs.caveat import Caveat, Reader, marked
from quorum.runs.log import JOURNAL, LogMode, NoLog
from quorum.runs.look_ahead import stored_check
from quorum.runs.remarks import by_weight
from quorum.runs.rundir import Prices, RunDir
from quorum.runs.stored_caveats import as_record, frame_caveats
from quorum.runs.trial_log import LoggedTrial, trial_of
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderFilled, OrderRequested

Values = dict[str, float | None]
PARTIAL = Caveat("partial", "Partial: the run was interrupted")
NO_EVENT = "the run read no events, so there is nothing to report"


class DrawdownSpan(msgspec.Struct):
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
    pessimistic_return_pct: float | None = None
    """Total return of the same trades at pessimistic prices; null if no bar left the price of a fill in doubt."""
    decided_by: str = ""
    """Who made the decisions, in one sentence; empty if the book asks no models."""
    assumed: str = ""
    """What Quorum chose in the user's place, such as the cash and the fee, in one sentence; empty if nothing."""
    caveats: tuple[str, ...] = ()
    """What to know before quoting a figure, the most important first."""
    caveat_records: tuple[Caveat, ...] = ()
    """The same with their codes, values and remedies. Read `all_caveats`, because earlier releases stored none."""
    notes: tuple[str, ...] = ()
    """What was only assumed about the instruments, and which of their imported data was not used."""
    stopped: Stop | None = None
    """Null if the book could trade to the end, or never traded."""
    overnight: dict[str, float] | msgspec.UnsetType = msgspec.UNSET
    """Paid for `borrowing`, `swap` and `interest`; negative if received."""
    derivatives: Derivatives | msgspec.UnsetType = msgspec.UNSET
    """Left out if the book trades only spot."""
    corporate_actions: ActionsOfRun | msgspec.UnsetType = msgspec.UNSET
    """Left out if none met a position."""

    @property
    def all_caveats(self) -> tuple[Caveat, ...]:
        """The caveats as records, whichever release has stored the run."""
        return self.caveat_records or tuple(map(as_record, self.caveats))


class Unlogged(Ended, kw_only=True):
    """Contents of `summary.json` for a run that kept no log: little more than its final equity and counts of orders."""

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
    unrealised_pnl: dict[str, float] = {}
    """The result of each of those at the last price, by instrument."""
    assumptions: tuple[str, ...] = ()
    """How fills were simulated, what the stops cost, and what the figures leave out."""
    metrics: Values
    buy_and_hold: Values
    max_drawdown: DrawdownSpan | None
    models: dict[str, ModelRecord] | None
    questions: QuestionRecord | None
    texts: TextRecord | None
    risk: RiskRecord
    league: League | msgspec.UnsetType = msgspec.UNSET
    """Missing if the book asks no model, or only decisions were logged."""
    run: dict[str, object]
    """The host's facts about the run: inputs, events, versions."""
    timing: dict[str, object]
    """Facts that depend on the machine and on when the run took place.

    `trials` is the number of different backtests on this data that the user had made by then, including this one.
    """

    @property
    def shown_metrics(self) -> Values:
        """The value of each of `SHOWN_METRICS`: `metrics`, and the return with pessimistic fills."""
        return self.metrics | {PESSIMISTIC.name: self.pessimistic_return_pct}


class Results(NamedTuple):
    """Everything that the report is made from."""

    run: RunDir
    book: Book
    period: Period
    marks: Marks
    falls: Falls
    held: Floats
    """Value of buy and hold at the marks."""
    curve: Curve
    bookings: Bookings
    trading: RoundTripBuilder
    decisions: Decisions
    entrants: list[Entrant]
    summary: Summary
    exposure: PositionChanges

    @property
    def prices(self) -> Prices:
        """The sampled prices from the start of the figures on."""
        return self.period.prices

    def fills(self) -> Iterator[Fill]:
        """Yield the fills, and cash payouts for shares, by time, each with the equity after it.

        Iterate within `localcontext(CONTEXT)`, so that amounts are rounded as in the book's accounts.
        """
        return self.trading.valued(self.bookings, self.prices)


def read_results(
    run: RunDir, facts: dict[str, object], closes: Closes | None = None, tally: Tally | None = None
) -> Results:
    """Read and measure a run.

    For a run that kept only its decisions, `facts` must contain `started_at`, in ns. Without `closes`, the marks
    stand in for them: take the drawdown and the exposure of such a run from its files.
    """
    tally = tally or Tally.read(run)
    closes = closes or Closes.stored(run.prices())
    facts = _as_stored(facts)
    book = tally.book
    watch = tally.watch
    trading = tally.trading
    first = next((clock.observed_at for clock in run.events(JOURNAL, ClockTicked)), facts.pop("started_at", None))
    if not isinstance(first, int):
        raise ArchiveError(f"{run.root}: {NO_EVENT}")
    period, whole, marks = _equity_curve(tally, first, closes, facts)
    prices = period.prices
    start = int(marks.times[0])
    end = int(marks.times[-1])
    stopped_at = watch.halts.stopped_at(start, end)

    by_bar = period.by_bar(closes.times, tally.marking.equity_by_bar(book, closes, whole, watch.actions), marks.equity)
    held = period.held(marks.equity.item(0))
    curve = period.curve(marks.equity, by_bar, held, stopped_at)
    entrants = entrants_of(tally.calls) if book.asked or tally.calls.models else []
    decisions = tally.decisions.complete(calibrations(entrants))
    votes = decisions if run.log_mode() == "full" else None
    orders = tally.orders
    traded_to = int(curve.times[-1])
    exposure = tally.exposure.mean(by_bar.until(stopped_at), closes, prices)
    activity = trading.activity(by_bar.values[by_bar.times <= traded_to], exposure, orders, start, traded_to)
    debts = debt_caveats(marks, period.days, book.currency)
    fall = curve.drawdown
    still_open = OpenTrades.of(book, trading, prices, activity.nets)
    of_log = (*debts, *still_open.caveats, *trading.slippage.caveats())
    has_simulated_fills = _is_simulated(book, facts) and watch.halts.has_traded
    of_figures = assumptions.of_figures(book, trading, curve, has_simulated_fills=has_simulated_fills)
    summary = Summary(
        **_ended(book, watch, prices, marks, orders, votes, facts, of_log),
        log=run.log_mode(),
        open_trades=len(trading.open()),
        unrealised_pnl={x.instrument: float(trading.unrealised(x.instrument, prices)) for x in trading.open()},
        assumptions=(*of_figures, *still_open.notes),
        metrics=measure(CURVE_METRICS, curve) | measure(ACTIVITY_METRICS, activity),
        buy_and_hold=measure(CURVE_METRICS, period.curve(held, period.held_by_bar(held), held)),
        max_drawdown=fall
        and DrawdownSpan(iso(fall.peak_at), iso(fall.trough_at), iso(fall.recovered_at) if fall.recovered_at else None),
        models=votes.models if votes else None,
        questions=votes.questions if votes else None,
        texts=votes.texts if votes else None,
        risk=decisions.risk,
        league=league_of(entrants, book, is_live="session" in facts) if votes and entrants else msgspec.UNSET,
    )
    falls = Falls.of(Valued(marks.times, marks.equity), by_bar)
    folds = tally.bookings, trading, decisions, entrants
    return Results(run, book, period, marks, falls, held, curve, *folds, summary, tally.exposure)


def unlogged(log: NoLog, tally: Tally, closes: Closes, facts: dict[str, object]) -> Unlogged:
    """Return the summary of a run without a log. `tally` has been given its events by `follow_unlogged`."""
    facts = _as_stored(facts)
    book = tally.book
    orders = log.counts[OrderRequested]
    period, _, marks = _equity_curve(tally, log.started_at or 0, closes, facts)
    debts = debt_caveats(marks, period.days, book.currency)
    fields = _ended(book, tally.watch, period.prices, marks, orders, None, facts, debts)
    return Unlogged(**fields, log="none", orders=orders, fills=log.counts[OrderFilled])


def _equity_curve(tally: Tally, first_clock: int, closes: Closes, facts: dict[str, Any]) -> tuple[Period, Marks, Marks]:
    """Return the period that a run's figures cover, the equity marks of the whole run, and those of that period."""
    book = tally.book
    actions = tally.watch.actions
    own = _own_time(book, tally.watch, closes, facts)
    whole = tally.marking.marks(book, first_clock, closes.sampled, actions)
    period = Period(book, closes, own, whole.times, actions)
    return period, whole, own.marks(whole, tally.marking.equity_at(book, own.start, period.sampled, actions))


def _is_simulated(book: Book, facts: dict[str, Any]) -> bool:
    """Return whether a run's fills are simulated. A backtest's are, whatever accounts its book names."""
    return not ("session" in facts and book.accounts)


def _own_time(book: Book, watch: TradingWatch, closes: Closes, facts: dict[str, Any]) -> OwnTime:
    if FIRST_SIGNAL not in facts:
        return OwnTime()
    return OwnTime.of(book, closes, facts[FIRST_SIGNAL], watch.first_order_at)


def _as_stored(facts: dict[str, object]) -> dict[str, object]:
    """Return facts as `summary.json` stores them: as plain JSON values, with every map sorted by key.

    An audit reads some facts back from that file, so no output may depend on their order or types in memory.
    """
    return msgspec.json.decode(msgspec.json.encode(facts, order="sorted"), type=dict[str, object])


def _ended(
    book: Book,
    watch: TradingWatch,
    prices: Prices,
    marks: Marks,
    orders: int,
    votes: Decisions | None,
    facts: dict[str, Any],
    first_caveats: Iterable[Caveat],
) -> dict[str, Any]:
    """Return the fields of a summary that need no log. `votes` is None unless the log has them."""
    start = marks.times.item(0)
    end = marks.times.item(-1)
    equity = EquityEnds(marks.equity.item(0), marks.equity.item(-1))
    questions, models = (votes.questions, votes.models) if votes else (None, None)
    pessimistic_pct = pessimistic_return_pct(equity, facts.get("fill_doubt") or 0.0)
    noted = facts.get("unmodeled", {})
    faults = msgspec.convert(facts.get(PRICE_FAULTS, {}), dict[str, list[PriceFault]])
    check = stored_check(facts)
    is_simulated = _is_simulated(book, facts)
    has_texts = any(each["kind"] in ("news", "tweets") for each in facts.get("archive", ()))
    found: Iterable[Caveat] = (
        *[PARTIAL] * bool(facts.get("interrupted")),
        *guessed_bars_caveat(equity, facts),
        *pessimistic_caveat(equity.return_pct(), pessimistic_pct),
        *(frame_caveats(facts) or ()),
        *(check.caveats(book) if check else ()),
        *of_percents(book, watch.surprises),
        *first_caveats,
        *of_columns(facts.get("doubted_columns", ())),
        *of_trading(book, watch, orders, questions, (start, end), is_simulated=is_simulated),
        *watch.surprises.caveats(book, prices),
        *unmodeled(book, watch, prices, noted, faults, has_texts=has_texts),
        *assumptions.caveats(book, facts.get("unused", {})),
        *of_failures(book, questions, models, facts),
        *of_cutoffs(book, facts.get("coverage") or (), start),
        *of_held_texts(votes.texts if votes else None),
        *cold_start(book, start, facts),
        *of_lake(facts),
        *of_series(book, facts.get("ended_series", {})),
        *of_missed_rebalances(facts.get("missed_series", {})),
        *of_exchange(facts),
        *of_volume(book, watch, facts),
    )
    notes: Iterable[Caveat] = (
        *assumptions.notes(book, facts.get("unused", {})),
        *(assumed_payments(book, watch, prices, noted) if is_simulated else ()),
        *(overnight_rates(book, watch) if is_simulated else ()),
        *guessed_bars_note(equity, facts),
    )
    assumed = assumptions.assumed_line(book, notes, has_simulated_fills=is_simulated and watch.halts.has_traded)

    # Someone who has passed frames has imported nothing, and changes settings with keywords.
    reader: Reader = "terminal"
    if "frame_caveats" in facts:
        reader = "python"
        found = map(Caveat.for_frames, found)
        notes = map(Caveat.for_frames, notes)

    caveats = by_weight(marked(book, found))
    return {
        "book": book.name,
        "currency": book.currency,
        "instruments": tuple(instrument.id for instrument in book.instruments),
        "start": iso(start),
        "end": iso(end),
        "days": round((end - start) / NS_PER_DAY, 6),
        "interrupted": bool(facts.get("interrupted")),
        "log_sha256": facts.get("log_sha256", ""),
        "start_equity": equity.start,
        "end_equity": equity.end,
        "pessimistic_return_pct": pessimistic_pct,
        "decided_by": decided_by(book, questions),
        "assumed": assumed,
        "caveats": tuple(each.sentence(reader) for each in caveats),
        "caveat_records": tuple(caveats),
        "notes": tuple(each.sentence(reader) for each in notes),
        "stopped": watch.halts.stop(start, end),
        "overnight": watch.overnight or msgspec.UNSET,
        "corporate_actions": corporate_actions(watch),
        "derivatives": derivatives(book, watch),
        "run": {name: fact for name, fact in facts.items() if name not in ("interrupted", "log_sha256", "timing")},
        "timing": facts.get("timing", {}),
    }


def trial_of_run(book: Book, summary: Summary | Unlogged) -> LoggedTrial | None:
    """Describe a run for the log of all backtests, which the test of luck uses to count how many were tried."""
    fills = summary.fills if isinstance(summary, Unlogged) else int(summary.metrics.get("fills") or 0)
    return trial_of(book, parse_iso(summary.start), parse_iso(summary.end), fills, summary.end_equity)
