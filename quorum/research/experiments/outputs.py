"""Writes an experiment's tables, summary and page. None of them depends on where or in which order the rows ran."""

from collections.abc import Callable, Sequence
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from quorum.replay.process_pool import Pool
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.choice import write_choice
from quorum.reports.pages.figures import Line, LineKind
from quorum.reports.pages.sweep import outcome_columns
from quorum.reports.pages.tables import COUNT, TIME, arrow_table
from quorum.research.experiments.experiment import Findings, count_rows, run_experiment
from quorum.research.experiments.folds import Folds
from quorum.research.experiments.model_answers import Asker
from quorum.research.experiments.page import page_of
from quorum.research.experiments.plan import SEEDED, ExperimentPlan, PlannedRun
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.runner import Runner, progress
from quorum.research.experiments.scoring import winner
from quorum.research.experiments.summary import SUMMARY, ExperimentSummary, caveats_of, choice_of, summarize
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.caveat import Caveat
from quorum.runs.study import STUDY_FILES, Study, StudyRow, check_study_folder, ending_of, publish_study
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import BookError

RESULTS = "results.parquet"
RETURNS = "row_returns.parquet"
PAGE = "experiment.html"
MAX_PATHS_DRAWN = 30


def write_outputs(folder: Path, runner: Runner, folds: Folds, found: Findings, summary: ExperimentSummary) -> None:
    """Write an experiment's result tables, HTML page and summary into an empty folder."""
    rows = sorted(runner.outcomes, key=repr)
    pq.write_table(_results(runner, folds, found, rows), folder / RESULTS, compression="zstd")
    pq.write_table(_returns([runner.outcomes[row] for row in rows]), folder / RETURNS, compression="zstd")
    write_choice(choice_of(runner, found.ranking), folder)
    page_of(summary, _lines(runner, folds, found)).write(folder / PAGE)
    ranking = [
        StudyRow(dict(each.setting), dict(each.metrics), each.excluded, is_proved=each.is_proved)
        for each in summary.ranking
    ]
    significance = f"{summary.conclusion} {summary.out_of_sample}".strip()
    ending = ending_of([bool(each.error) for each in runner.outcomes.values()])
    Study("experiment", significance, summary.caveats, ranking, ending=ending, assumed=summary.assumed).write(folder)
    (folder / SUMMARY).write_bytes(msgspec.json.format(msgspec.json.encode(summary)) + b"\n")


def _roles(folds: Folds, found: Findings) -> dict[str, dict[object, list[int]]]:
    """Return the splits that each candidate and window trains, and those that it tests."""
    trains: dict[object, list[int]] = {}
    tests: dict[object, list[int]] = {}
    for split, (windows, ranking) in enumerate(zip(folds.training, found.training, strict=True)):
        for key in ((one.candidate, window) for one in ranking for window in windows):
            trains.setdefault(key, []).append(split)
    for holdout in found.tested:
        if best := winner(found.training[holdout.split]):
            tests.setdefault((best.candidate, holdout.window), []).append(holdout.split)
    return {"trains_splits": trains, "tests_splits": tests}


def _results(runner: Runner, folds: Folds, found: Findings, rows: Sequence[PlannedRun]) -> pa.Table:
    outcomes = [replace(runner.outcomes[row], setting=row.candidate.setting) for row in rows]
    table = arrow_table(outcome_columns(outcomes, trades=COUNT, warmed=pa.bool_()), outcomes)
    columns: dict[str, Any] = {"row": range(len(rows))} | {name: table[name] for name in outcomes[0].setting}
    for name in ("start", "end"):
        times = [getattr(row.window, name) for row in rows]  # a datetime cannot hold the 1 ns after midnight
        columns[name] = pa.array([at and at - at % 1_000 for at in times], TIME)
    for name, splits in _roles(folds, found).items():
        columns[name] = pa.array([splits.get((row.candidate, row.window), []) for row in rows], pa.list_(COUNT))
    columns |= {"seed": [row.seed for row in rows], "sample": [row.sample for row in rows]}
    for name in SEEDED:
        columns[name] = [getattr(book.venue, name) if book else None for book in map(runner.books.get, rows)]
    return pa.table(columns | {name: table[name] for name in table.column_names})


def _returns(outcomes: Sequence[SweepOutcome]) -> pa.Table:
    return pa.table(
        {
            "row": np.repeat(np.arange(len(outcomes)), [len(outcome.days) for outcome in outcomes]),
            "day": pa.array([at for outcome in outcomes for at in outcome.days], pa.date32()),
            "return": pa.array([change for outcome in outcomes for change in outcome.returns], pa.float64()),
            "buy_and_hold": pa.array([change for outcome in outcomes for change in outcome.market], pa.float64()),
        }
    )


def _lines(runner: Runner, folds: Folds, found: Findings) -> list[Line]:
    paths = [[found.tested[each][0] for each in path] for path in folds.paths[:MAX_PATHS_DRAWN]]
    whole = [path for path in paths if not any(outcome.failure for outcome in path)]
    lines = [line_of("out of sample", "book", "line", path) for path in whole]
    if best := winner(found.ranking):
        run = runner.as_written(best.candidate)
        lines.append(line_of("winner, in hindsight", "short", "dashed", run))
        lines.append(line_of("buy and hold", "hold", "dotted", [each.held for each in run]))
    return lines


def line_of(name: str, colour: str, kind: LineKind, outcomes: Sequence[SweepOutcome]) -> Line:
    """Return a chart line of the cumulative return of consecutive backtests, in percent."""
    days = [at for outcome in outcomes for at in outcome.days]
    growth = np.cumprod([1.0, *(1 + change for outcome in outcomes for change in outcome.returns)])
    returns_pct = np.round(100 * (growth - 1), 3).tolist()

    # A day's return is drawn at its end. The chart needs ascending times, with one value for each.
    by_day = dict(zip((*days[:1], *(at + 1 for at in days)), returns_pct, strict=False))
    drawn = sorted(by_day)
    return Line(name, colour, kind, [at * NS_PER_DAY // NS_PER_S for at in drawn], [by_day[at] for at in drawn])


def run_into(
    folder: Path, plan: ExperimentPlan, folds: Folds, pool: Pool, cassette: Path
) -> tuple[ExperimentSummary, int]:
    """Run or resume an experiment in a folder, and write its results there.

    Return its summary, and the number of backtests that were run now and not loaded from an earlier attempt.
    """
    check_study_folder(folder, "experiment")
    with closing(ResultStore(folder)) as store, progress(count_rows(plan, folds)) as advance:
        asker = Asker(store, cassette, plan.matrix.budget_usd, is_agreed=plan.is_budget_agreed)
        runner = Runner(plan, store, pool, asker, advance)
        return conduct(folder, runner, folds, asker.spent).summary, runner.replayed


class Experiment(NamedTuple):
    """A finished experiment."""

    folds: Folds
    findings: Findings
    summary: ExperimentSummary
    caveats: list[Caveat]


def conduct(folder: Path, runner: Runner, folds: Folds, spent_usd: Callable[[], Decimal]) -> Experiment:
    """Run an experiment's backtests, and write its results to a folder."""
    found = run_experiment(runner, folds)
    if not runner.books:  # probably a misspelled setting
        raise BookError(next(iter(runner.outcomes.values())).failure)
    summary = summarize(runner, folds, found, spent_usd())
    with NewFolder(folder, STUDY_FILES["experiment"]) as new:
        write_outputs(new.path, runner, folds, found, summary)
        publish_study(new)
    runner.finish()
    return Experiment(folds, found, summary, [*caveats_of(runner, folds, found)])
