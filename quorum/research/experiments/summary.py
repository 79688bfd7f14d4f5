"""Sums up an experiment: the significance on its winner, the results out of sample, and what could mislead.

A path is a chain of test windows, as if one account had traded them all.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from decimal import Decimal
from functools import partial
from typing import NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.display.formats import day, number, parse_iso, percent
from quorum.market.frame import Floats
from quorum.reports.luck import significance
from quorum.reports.luck.significance import Significance
from quorum.reports.measures.assumptions import assumed_line
from quorum.reports.measures.caveats.settings import of_intervals
from quorum.reports.measures.sweep_outcomes import Setting, SweepOutcome, of_ranking, of_refused_rows, values_in_words
from quorum.reports.measures.trading_days import returns_per_year
from quorum.reports.pages.choice import NO_RESULT, Choice, Chosen, hindsight_caveats
from quorum.research.experiments.experiment import Findings, row_of
from quorum.research.experiments.folds import Folds, Holdout
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.model_answers import asks, question_settings
from quorum.research.experiments.plan import ExperimentPlan, Window, drawn
from quorum.research.experiments.runner import Runner
from quorum.research.experiments.scoring import CombinedScore, Metrics, chained, mean_of, winner
from quorum.runs.caveat import Caveat, Remedy
from quorum.runs.remarks import warnings_of
from quorum.runs.study import NO_VERDICT
from quorum.schemas.base import NS_PER_DAY

MAX_WINDOWS_NAMED = 3
SUMMARY = "experiment_summary.json"


class RankingLine(msgspec.Struct, frozen=True):
    """One line of an experiment's ranking: a configuration and its score."""

    setting: Setting
    metrics: Metrics
    spread: tuple[float, float] | None
    excluded: str
    is_proved: bool


class SplitResult(msgspec.Struct, frozen=True):
    """The configuration that won on the training days of one train/test split, and its metrics on the test days."""

    train: list[str]
    test: list[str]
    chosen: RankingLine | None
    out_of_sample: Metrics
    """Empty if a row failed."""


class ExperimentSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The content of experiment_summary.json."""

    name: str
    conclusion: str
    out_of_sample: str
    assumed: str = ""
    """What Quorum chose in the user's place, in one sentence."""
    caveats: list[str]
    significance: Significance | None
    rows: int
    failures: dict[str, int]
    """Numbers of failed rows, by reason."""
    spent_usd: Decimal
    matrix: Matrix
    paths: list[Metrics]
    median_path: MedianPath | None
    splits: list[SplitResult]
    ranking: list[RankingLine]


class Experiment(NamedTuple):
    """All that is said about a sweep."""

    findings: Findings
    summary: ExperimentSummary
    rows: list[SweepOutcome]
    """One for each candidate, in the order of `findings.candidates`."""
    ranking: list[SweepOutcome]
    """The same rows, the best first."""
    choice: Choice | None
    caveats: list[Caveat]
    uncoded_caveats: tuple[str, ...]
    """Sentences on the test of luck, on the models' bill, and on screening."""
    currency: str


def conclude(runner: Runner, found: Findings, spent_usd: Decimal) -> Experiment:
    """Sum up an experiment. An interrupted one is not tested for luck, because its winner is not known."""
    plan = runner.plan
    folds = found.folds
    by_candidate = {one.candidate: row_of(runner, one) for one in found.ranking}
    choice = None if found.is_interrupted else choice_of(runner, found)
    significance = choice.significance() if choice else None
    paths = [_measured([found.tested[each] for each in path], plan.periods_per_year) for path in folds.paths]
    median = median_path(folds, found, paths, plan.periods_per_year)
    failures = Counter(sorted(outcome.error for outcome in runner.outcomes.values() if outcome.error))
    caveats = [*caveats_of(runner, folds, found)]
    uncoded = *(significance.caveats if significance else ()), *_of_models(runner, spent_usd), *runner.caveats()

    # The books of a matrix may differ in their currency, and in what was assumed.
    best = next((plan.book(one.candidate) for one in found.ranking if one.metrics), None)
    is_tested = plan.kind == "experiment" and not found.is_interrupted
    summary = ExperimentSummary(
        name=plan.name,
        conclusion=significance.sentence if significance else _without_verdict(plan, found),
        out_of_sample=out_of_sample(paths, median) if is_tested else "",
        assumed=assumed_line(best) if best else "",
        caveats=warnings_of(caveats, "terminal", uncoded),
        significance=significance,
        rows=len(runner.outcomes),
        failures=dict(failures.most_common()),
        spent_usd=spent_usd,
        matrix=plan.matrix,
        paths=paths,
        median_path=median,
        splits=[_split(plan, found, split) for split in range(len(folds.training))],
        ranking=list(map(_entry, found.ranking)),
    )
    rows = [by_candidate[candidate] for candidate in found.candidates]
    return Experiment(
        found, summary, rows, [*by_candidate.values()], choice, caveats, uncoded, best.currency if best else ""
    )


def _without_verdict(plan: ExperimentPlan, found: Findings) -> str:
    if found.is_interrupted:
        return NO_VERDICT
    if winner(found.ranking):
        return NO_RESULT.sentence
    lacks = "breaks a constraint, " * bool(plan.goal.constraints)
    return f"No winner: every candidate failed, stopped early, never traded, {lacks}or has no {plan.goal.metric.name}."


def _split(plan: ExperimentPlan, found: Findings, split: int) -> SplitResult:
    best = winner(found.training[split])
    holdouts = sorted(holdout for holdout in found.tested if holdout.split == split)
    metrics = _measured([found.tested[holdout] for holdout in holdouts], plan.periods_per_year)
    if best and metrics:
        metrics = metrics | {plan.goal.metric.name: plan.goal.value(best.candidate.setting, metrics)}
    tests = [_dates(holdout.window) for holdout in holdouts]
    return SplitResult(list(map(_dates, found.folds.training[split])), tests, _entry(best) if best else None, metrics)


def _of_models(runner: Runner, spent_usd: Decimal) -> Iterator[str]:
    """Yield what the models have cost, and whether the combinations were asked different questions."""
    plan = runner.plan
    if spent_usd:
        yield f"Models cost ${spent_usd:,.4f} in this sweep; returns are before these costs."
    books = [plan.book(candidate) for candidate in {row.candidate for row in runner.books}] if plan.cassette else []
    ways = len({question_settings(book) for book in books if asks(book)})
    if ways > 1:
        yield f"The settings may change the questions in {ways:,} ways, so rows can differ by their answers alone."


def _entry(one: CombinedScore) -> RankingLine:
    return RankingLine(one.candidate.setting, one.metrics, one.spread, one.excluded, one.is_proved)


def _dates(window: Window) -> str:
    return " to ".join(day(each * NS_PER_DAY) for each in window.days)


def choice_of(runner: Runner, found: Findings) -> Choice | None:
    """Collect the daily returns of an experiment's configurations on the winner's own days, to test it against luck.

    One backtest of each is used, because an average over seeds would understate volatility.
    """
    best = winner(found.ranking)
    own = runner.as_written(best.candidate) if best else []
    days = sorted({at for outcome in own for at in outcome.days[outcome.idle_days :]})
    if best is None or not days:
        return None
    has_figures = {one.candidate for one in found.ranking if one.metrics}
    runs = {row: runner.as_written(each) for row, each in enumerate(found.candidates) if each in has_figures}
    book = runner.plan.book(best.candidate)
    chosen = Chosen(
        row=found.candidates.index(best.candidate),
        name=values_in_words(best.candidate.setting),
        trades=sum(outcome.trades for outcome in own),
        periods_per_year=runner.plan.periods_per_year,
        trials=tuple(outcome.trial for run in runs.values() for outcome in run),
        caveats=(*of_intervals(book), *hindsight_caveats(book)),
    )
    on_days = partial(_on, tuple(days))
    returns = np.column_stack([on_days(run) for run in runs.values()])
    cash = np.zeros_like(returns)
    for column, run in enumerate(runs.values()):
        if any(outcome.cash for outcome in run):
            cash[:, column] = on_days([replace(outcome, returns=outcome.cash_returns) for outcome in run])
    return Choice(chosen, list(runs), np.array(days), returns, on_days([outcome.held for outcome in own]), cash)


def _on(days: tuple[int, ...], outcomes: Sequence[SweepOutcome]) -> Floats:
    """Return the daily returns of runs on the given days. Two periods may share a day."""
    if len(outcomes) == 1 and outcomes[0].days[-len(days) :] == days:
        return np.asarray(outcomes[0].returns, float)[-len(days) :]
    growth: dict[int, float] = {}
    for outcome in outcomes:
        for at, change in zip(outcome.days, outcome.returns, strict=True):
            growth[at] = growth.get(at, 1.0) * (1 + change)
    return np.array([growth.get(at, 1.0) - 1 for at in days])


def _measured(tests: Sequence[Sequence[SweepOutcome]], periods_per_year: int) -> Metrics:
    """Chain test windows. One that stopped counts with its loss; one that failed leaves the whole unknown."""
    if any(outcome.failure for test in tests for outcome in test):
        return {}
    return mean_of([chained(repeat, periods_per_year) for repeat in zip(*tests, strict=True)])


def caveats_of(runner: Runner, folds: Folds, found: Findings) -> Iterator[Caveat]:
    """Yield what to know before quoting an experiment."""
    if found.is_interrupted:
        yield _interruption(len(found.ranking), runner.plan.count_candidates())
    yield from _caveats(runner, found.ranking)
    yield from _test_caveats(found)
    yield from restart_caveats(runner, folds, found)
    yield from _cold_caveats(runner, folds, found)


def _interruption(done: int, planned: int) -> Caveat:
    """Return the caveat of a sweep that has results for only so many of its combinations."""
    finding = "The sweep was interrupted; {done:,} of {planned:,} settings are complete"
    return Caveat.of("partial", finding, "run it again to resume it", done=done, planned=planned)


def _caveats(runner: Runner, ranking: Sequence[CombinedScore]) -> Iterator[Caveat]:
    if failures := sorted(outcome.error for outcome in runner.outcomes.values() if outcome.error):
        finding = "{count:,} of {rows:,} rows failed, and the choice was made without their candidates. One says: {why}"
        why = failures[0].removesuffix(".")
        yield Caveat.of("rows_excluded", finding, count=len(failures), rows=len(runner.outcomes), why=why)
    if idle := sum(bool(one.metrics) and not row_of(runner, one).traded_to_the_end for one in ranking):
        finding = "{count:,} of {rows:,} settings stopped trading early, or never traded"
        yield Caveat.of("rows_excluded", finding, count=idle, rows=len(ranking))
    rows = sorted(runner.outcomes, key=repr)
    yield from of_refused_rows([replace(runner.outcomes[row], setting=row.candidate.setting) for row in rows])
    runs = [(one.candidate, runner.as_written(one.candidate)) for one in ranking if one.metrics]
    days = [[outcome.days for outcome in run] for _, run in runs]
    if any(of_run != days[0] for of_run in days):
        remedy = "choose a period that all of them cover"
        yield Caveat.of("different_days", "The candidates have prices on different days", remedy)
    if runner.plan.matrix.samples > 1 and all(drawn(book, 0, 1) is book for book in runner.books.values()):
        yield Caveat.of("no_effect", "samples changed nothing: built-in voters always give the same answer")
    yield from of_ranking(
        [replace(outcome, setting=one.setting | {"periods": n}) for one, run in runs for n, outcome in enumerate(run)]
    )


def _cold_caveats(runner: Runner, folds: Folds, found: Findings) -> Iterator[Caveat]:
    cold = {row.window for row, outcome in runner.outcomes.items() if outcome.warmed is False}
    training = cold & {window for split in folds.training for window in split}
    tests = {each.window for each, outcomes in found.tested.items() if any(one.warmed is False for one in outcomes)}
    earlier = Remedy(
        "add earlier data, or start `periods` later", for_frames="add earlier bars, or pass a later `start`"
    )
    for kind, windows, advice in (
        ("training windows", {each for each in training if not each.warm_from}, earlier),
        ("training windows that follow test days", {each for each in training if each.warm_from}, "raise `purge_days`"),
        ("test windows", tests, earlier),
    ):
        if dates := sorted(map(_dates, windows)):
            more = f" and {len(dates) - MAX_WINDOWS_NAMED} more" if len(dates) > MAX_WINDOWS_NAMED else ""
            finding = "Indicators could not be warmed for some {kind} ({windows}), so slow rules start late there"
            named = ", ".join(dates[:MAX_WINDOWS_NAMED]) + more
            yield Caveat.of("windows_restart", finding, advice, kind=kind, windows=named)


def _test_caveats(found: Findings) -> Iterator[Caveat]:
    if empty := [ranking[0] for ranking in found.training if ranking[0].excluded and ranking[0].metrics]:
        finding = "{count} of {splits} splits had no winner in training (the first candidate {why}), and stayed in cash"
        yield Caveat.of("windows_idle", finding, count=len(empty), splits=len(found.training), why=empty[0].excluded)
    tests = [outcomes for each, outcomes in found.tested.items() if winner(found.training[each.split])]
    if stopped := sum(any(outcome.stopped for outcome in test) for test in tests):
        finding = "The book stopped early in {count} of {windows} test windows; each next window starts it again"
        yield Caveat.of("windows_idle", finding, count=stopped, windows=len(tests))
    if idle := sum(not any(outcome.fills or outcome.failure for outcome in test) for test in tests):
        finding = "Nothing was traded in {count} of {windows} test windows"
        yield Caveat.of("windows_idle", finding, count=idle, windows=len(tests))


class MedianPath(msgspec.Struct, frozen=True):
    """The out-of-sample track with the median return (the lower of two), compared with buy and hold."""

    path: int
    """Its index in `paths`."""
    buy_and_hold: Metrics
    edge: significance.Figures | None
    """With seed 0 and sample 0. None if the days or trades are too few."""


def median_path(folds: Folds, found: Findings, paths: Sequence[Metrics], periods_per_year: int) -> MedianPath | None:
    """Return the out-of-sample track with the median return, or None if there is none or backtests failed.

    It is compared with buy and hold on the same days, and tested for luck as `quorum explain` tests a run.
    """
    if not paths or not all(paths):
        return None
    middle = sorted(range(len(paths)), key=lambda n: paths[n]["total_return_pct"] or 0.0)[(len(paths) - 1) // 2]
    tests = [found.tested[each][0] for each in folds.paths[middle]]
    own, market, cash = np.hstack([(one.returns, one.market, one.cash_returns) for one in tests])
    # No choice has seen these days, so they are a single trial.
    yearly = returns_per_year([at for one in tests for at in one.days], periods_per_year)
    judged = significance.judge(
        own[:, None], 0, 1, yearly, market, cash=cash[:, None], trades=sum(one.trades for one in tests)
    )
    held = chained([one.held for one in tests], periods_per_year)
    return MedianPath(middle, held, judged.figures)


def out_of_sample(paths: Sequence[Metrics], median: MedianPath | None) -> str:
    """Return sentences on an experiment's out-of-sample result, that of buy and hold, and whether it could be luck.

    `paths` has the metrics of each out-of-sample track, which is a chain of test periods.
    """
    if not paths:
        return "Nothing was tested out of sample; add `validation` to the matrix."
    if median is None:
        return "The result out of sample is unknown, because rows failed or were refused."
    own = paths[median.path]
    text = f"Out of sample, choosing this way returned {_result(own)}"
    if (error := own["sharpe_standard_error"]) is not None:
        text += f" (standard error {number(error)})"
    text += f"; buy and hold on the same days returned {_result(median.buy_and_hold)}. {_edge(median.edge)}"
    if len(paths) > 1:
        returns = [path["total_return_pct"] or 0.0 for path in paths]
        text += (
            f" This is the median of {len(paths)} ways to chain the test windows, which returned"
            f" {percent(min(returns))} to {percent(max(returns))}."
        )
    return text


def _result(metrics: Metrics) -> str:
    text = percent(metrics["total_return_pct"])
    sharpe = metrics["sharpe"]
    return text if sharpe is None else f"{text} with a Sharpe ratio of {number(sharpe)}"


def _edge(edge: significance.Figures | None) -> str:
    if edge is None:
        return (
            f"The edge over the market cannot be told from zero: that takes at least {significance.MIN_DAYS} days and"
            f" {significance.MIN_TRADES} closed trades, or {significance.MIN_DAYS_HELD} days in the market."
        )
    if edge.edge_sharpe <= 0:
        return "There is no edge over the market: holding the average position would have done as well."
    can = "cannot" if edge.chance > significance.LEVEL else "can"
    return (
        f"The edge over the market {can} be told from zero: its Sharpe ratio is {number(edge.edge_sharpe)},"
        f" and luck alone does as well {significance.percent(edge.chance)} of the time."
    )


def restart_caveats(runner: Runner, folds: Folds, found: Findings) -> Iterator[Caveat]:
    """Yield how chained test windows differ from unbroken trading: each enters anew, and ends all halts."""
    if dropped := sum(found.tested[each][0].ends_open for path in folds.paths for each in path[:-1]):
        finding = (
            "Test windows that ended with an open position: {count:,}. The next one enters anew, so the book pays for"
            " that entry and misses any gap before it, which buy and hold does not"
        )
        yield Caveat.of("windows_restart", finding, count=dropped)
    if stops := [stop for path in folds.paths if (stop := _first_stop(runner, found, path))]:
        at, growth = min(stops)
        where = f" in {len(stops)} of {len(folds.paths)} chains of test windows, first" if len(folds.paths) > 1 else ""
        finding = (
            "Each test window resets the breakers and the peak for `max_drawdown_pct`. A book that ran without a break"
            f" would have stopped{where} by {{day}}, at a return of {{result}}"
        )
        yield Caveat.of("windows_restart", finding, day=day(at * NS_PER_DAY), result=percent(100 * (growth - 1)))


def _first_stop(runner: Runner, found: Findings, path: Sequence[Holdout]) -> tuple[int, float] | None:
    """Return the day by whose close an unbroken run would have stopped, and its equity then; it starts at 1."""
    growth = peak = 1.0
    for holdout in path:
        test = found.tested[holdout][0]
        limit = _drawdown_limit_pct(runner, found, holdout)
        if test.failure:
            return None
        for at, change in zip(test.days, test.returns, strict=True):
            growth *= 1 + change
            peak = max(peak, growth)
            if _has_stopped(test, at) or (limit and 100 * (1 - growth / peak) > limit):
                return at, growth
    return None


def _has_stopped(test: SweepOutcome, by_day: int) -> bool:
    return test.stopped is not None and parse_iso(test.stopped.at) <= (by_day + 1) * NS_PER_DAY


def _drawdown_limit_pct(runner: Runner, found: Findings, holdout: Holdout) -> float | None:
    """Return the drawdown that stops the book of a test window until an operator resumes it, if any does."""
    best = winner(found.training[holdout.split])
    if best is None:
        return None
    breakers = runner.books[runner.plan.rows(best.candidate, [holdout.window])[0]].breakers
    is_final = breakers.response("drawdown") != "alert" and breakers.reset("drawdown") == "operator"
    return breakers.max_drawdown_pct if is_final else None
