"""Sums up an experiment: the verdict on its winner, the results out of sample, and what could mislead."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from decimal import Decimal

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.frame import Floats
from quorum.formats import day
from quorum.replay.cassette.find import asked_outside
from quorum.reports.measures.caveats import of_intervals
from quorum.reports.measures.outcome import Outcome, Setting, sweep_caveats
from quorum.research.luck.choice import Choice, Chosen, hindsight_caveats
from quorum.research.luck.verdict import Verdict
from quorum.research.matrix.experiment import Findings
from quorum.research.matrix.folds import Folds
from quorum.research.matrix.paths import MedianPath, median_path, out_of_sample, restart_caveats
from quorum.research.matrix.plan import Window
from quorum.research.matrix.runner import Runner
from quorum.research.matrix.scoring import Metrics, Score, chained, mean_of, winner
from quorum.research.matrix.spec import Matrix
from quorum.schemas.base import NS_PER_DAY

HOW_RANKED = "A candidate that failed, stopped trading early or never traded cannot win."
MAX_WINDOWS_NAMED = 3


class Entry(msgspec.Struct, frozen=True):
    """A candidate and its `Score`."""

    setting: Setting
    metrics: Metrics
    spread: tuple[float, float] | None
    excluded: str


class SplitResult(msgspec.Struct, frozen=True):
    """What a split chose on its training days, and how that did on its test days."""

    train: list[str]
    test: list[str]
    chosen: Entry | None
    out_of_sample: Metrics
    """Empty if a row failed."""


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The content of experiment_summary.json."""

    name: str
    conclusion: str
    out_of_sample: str
    caveats: list[str]
    verdict: Verdict | None
    rows: int
    failures: dict[str, int]
    """Numbers of failed rows, by reason."""
    spent_usd: Decimal
    matrix: Matrix
    paths: list[Metrics]
    median_path: MedianPath | None
    splits: list[SplitResult]
    ranking: list[Entry]


def summarize(runner: Runner, folds: Folds, found: Findings, spent_usd: Decimal) -> Summary:
    """Return the summary of a finished experiment."""
    plan, choice = runner.plan, choice_of(runner, found.ranking)
    verdict = choice.verdict() if choice else None
    paths = [_measured([found.tested[each] for each in path], plan.periods_per_year) for path in folds.paths]
    median = median_path(folds, found, paths, plan.periods_per_year)
    splits = []
    for split, (windows, ranking) in enumerate(zip(folds.training, found.training, strict=True)):
        best, holdouts = winner(ranking), sorted(each for each in found.tested if each.split == split)
        metrics = _measured([found.tested[each] for each in holdouts], plan.periods_per_year)
        tests = [_dates(each.window) for each in holdouts]
        splits.append(SplitResult(list(map(_dates, windows)), tests, _entry(best) if best else None, metrics))
    failures = Counter(sorted(outcome.failure for outcome in runner.outcomes.values() if outcome.failure))
    no_winner = f"No winner: every candidate failed, stopped early, never traded or has no {plan.matrix.rank_by}."
    return Summary(
        name=plan.name,
        conclusion=verdict.sentence if verdict else no_winner,
        out_of_sample=out_of_sample(paths, median),
        caveats=[
            *(verdict.caveats if verdict else ()),
            *_caveats(runner, found.ranking),
            *_test_caveats(found),
            *restart_caveats(runner, folds, found),
            *_cold_caveats(runner, folds, found),
        ],
        verdict=verdict,
        rows=len(runner.outcomes),
        failures=dict(failures.most_common()),
        spent_usd=spent_usd,
        matrix=plan.matrix,
        paths=paths,
        median_path=median,
        splits=splits,
        ranking=list(map(_entry, found.ranking)),
    )


def as_written(runner: Runner, one: Score) -> list[Outcome]:
    """Return a candidate's outcomes in each period, with seed 0 and sample 0."""
    return [runner.outcomes[row] for row in runner.plan.repeats(one.candidate, runner.plan.periods)[0]]


def _entry(one: Score) -> Entry:
    return Entry(one.candidate.setting, one.metrics, one.spread, one.excluded)


def _dates(window: Window) -> str:
    return " to ".join(day(each * NS_PER_DAY) for each in window.days)


def choice_of(runner: Runner, ranking: Sequence[Score]) -> Choice | None:
    """Return the candidates with one seed and sample. The mean of several would be smoother than any account."""
    if winner(ranking) is None:
        return None
    runs = [as_written(runner, one) for one in ranking if one.metrics]
    days = sorted({each for outcome in runs[0] for each in outcome.days})
    book = runner.books[runner.plan.rows(ranking[0].candidate, runner.plan.periods)[0]]
    chosen = Chosen(
        row=0,
        name=", ".join(f"{place} {value}" for place, value in ranking[0].candidate.setting.items()),
        trades=sum(outcome.trades for outcome in runs[0]),
        periods_per_year=runner.plan.periods_per_year,
        trials=tuple(outcome.trial for run in runs for outcome in run),
        caveats=(*of_intervals(book), *hindsight_caveats(book)),
    )
    rows = [row for row, one in enumerate(ranking) if one.metrics]
    market = _on(days, [replace(outcome, returns=outcome.market) for outcome in runs[0]])
    return Choice(chosen, rows, np.array(days), np.column_stack([_on(days, run) for run in runs]), market)


def _on(days: Sequence[int], outcomes: Sequence[Outcome]) -> Floats:
    """Return the daily returns of runs on the given days. Two periods may share a day."""
    growth: dict[int, float] = {}
    for outcome in outcomes:
        for at, change in zip(outcome.days, outcome.returns, strict=True):
            growth[at] = growth.get(at, 1.0) * (1 + change)
    return np.array([growth.get(at, 1.0) - 1 for at in days])


def _measured(tests: Sequence[Sequence[Outcome]], periods_per_year: int) -> Metrics:
    """Chain test windows. One that stopped counts with its loss; one that failed leaves the whole unknown."""
    if any(outcome.failure for test in tests for outcome in test):
        return {}
    return mean_of([chained(repeat, periods_per_year) for repeat in zip(*tests, strict=True)])


def _caveats(runner: Runner, ranking: Sequence[Score]) -> Iterator[str]:
    if failed := sum(bool(outcome.failure) for outcome in runner.outcomes.values()):
        yield f"{failed:,} of {len(runner.outcomes):,} rows failed, and the choice was made without their candidates."
    runs = [(one.candidate, as_written(runner, one)) for one in ranking if one.metrics]
    if len({tuple(outcome.days for outcome in run) for _, run in runs}) > 1:
        yield "The candidates have prices on different days; set `periods` to days that all of them cover."
    if runner.plan.matrix.samples > 1 and not any(map(asked_outside, runner.books.values())):
        yield "samples changed nothing: built-in voters always give the same answer."
    yield from sweep_caveats(
        [replace(outcome, setting=one.setting | {"periods": n}) for one, run in runs for n, outcome in enumerate(run)]
    )


def _cold_caveats(runner: Runner, folds: Folds, found: Findings) -> Iterator[str]:
    cold = {row.window for row, outcome in runner.outcomes.items() if outcome.warmed is False}
    training = cold & {window for split in folds.training for window in split}
    tests = {each.window for each, outcomes in found.tested.items() if any(one.warmed is False for one in outcomes)}
    earlier = "add earlier data, or start `periods` later"
    for kind, windows, advice in (
        ("training windows", {each for each in training if not each.warm_from}, earlier),
        ("training windows that follow test days", {each for each in training if each.warm_from}, "raise `purge_days`"),
        ("test windows", tests, earlier),
    ):
        if dates := sorted(map(_dates, windows)):
            more = f" and {len(dates) - MAX_WINDOWS_NAMED} more" if len(dates) > MAX_WINDOWS_NAMED else ""
            yield (
                f"Indicators could not be warmed for some {kind} ({', '.join(dates[:MAX_WINDOWS_NAMED])}{more}), so"
                f" slow rules start late there; {advice}."
            )


def _test_caveats(found: Findings) -> Iterator[str]:
    if empty := [ranking[0] for ranking in found.training if ranking[0].excluded and ranking[0].metrics]:
        yield (
            f"{len(empty)} of {len(found.training)} splits had no winner in training (the first candidate"
            f" {empty[0].excluded}), and stayed in cash."
        )
    tests = [outcomes for each, outcomes in found.tested.items() if winner(found.training[each.split])]
    if stopped := sum(any(outcome.stopped for outcome in test) for test in tests):
        yield f"The book stopped early in {stopped} of {len(tests)} test windows; each next window starts it again."
    if idle := sum(not any(outcome.fills or outcome.failure for outcome in test) for test in tests):
        yield f"Nothing was traded in {idle} of {len(tests)} test windows."
