"""Writes a sweep's tables, summary and page. None of them depends on where or in which order the rows ran."""

from collections.abc import Sequence
from pathlib import Path
from shutil import copyfile
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.choice import write_choice
from quorum.reports.pages.figures import Line, LineKind
from quorum.reports.pages.sweep import outcome_columns
from quorum.reports.pages.tables import COUNT, TIME, arrow_table, write_csv
from quorum.research.experiments.experiment import Findings
from quorum.research.experiments.folds import Folds
from quorum.research.experiments.page import page_of
from quorum.research.experiments.plan import SEEDED, PlannedRun
from quorum.research.experiments.runner import Runner
from quorum.research.experiments.scoring import winner
from quorum.research.experiments.summary import SUMMARY, Experiment
from quorum.research.experiments.swept_record import swept_record
from quorum.runs.study import Study, StudyRow, ending_of
from quorum.runs.swept_books import SweptBooks
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.strategies.host.loading import is_function

RESULTS = "results.parquet"
RETURNS = "row_returns.parquet"
TABLE = "sweep.csv"
PAGE = "sweep.html"
EXPERIMENT_PAGE = "experiment.html"
"""The same page, under the name that it has for a matrix."""
MAX_PATHS_DRAWN = 30


def write_outputs(folder: Path, runner: Runner, experiment: Experiment) -> None:
    """Write a sweep's tables, page, summary and books into an empty folder."""
    plan = runner.plan
    found = experiment.findings
    backtests = sorted(runner.outcomes, key=repr)
    write_csv(folder / TABLE, outcome_columns(experiment.rows), experiment.rows)
    pq.write_table(_results(runner, found.folds, found, backtests), folder / RESULTS, compression="zstd")
    write_choice(experiment.choice, folder)
    page_of(plan, experiment, _lines(runner, found.folds, found)).write(folder / PAGE)
    (folder / SUMMARY).write_bytes(msgspec.json.format(msgspec.json.encode(experiment.summary)) + b"\n")
    if plan.kind == "experiment":
        pq.write_table(_returns([runner.outcomes[row] for row in backtests]), folder / RETURNS, compression="zstd")
        copyfile(folder / PAGE, folder / EXPERIMENT_PAGE)

    is_one_run = len(plan.periods) == 1
    if is_one_run:
        _swept_books(runner, found).write(folder)
    has_function = any(is_function(code) for book in runner.books.values() for code in book.code)
    _study(runner, experiment, is_replayable=is_one_run and not has_function).write(folder)


def _study(runner: Runner, experiment: Experiment, *, is_replayable: bool) -> Study:
    plan = runner.plan
    summary = experiment.summary
    is_interrupted = experiment.findings.is_interrupted
    return Study(
        plan.kind,
        f"{summary.conclusion} {summary.out_of_sample}".strip(),
        summary.caveats,
        [*map(_study_row, experiment.ranking)],
        is_replayable=is_replayable,
        ending="unfinished" if is_interrupted else ending_of([bool(run.error) for run in runner.outcomes.values()]),
        assumed=summary.assumed,
        planned=plan.count_candidates() if is_interrupted else 0,
        resumption=plan.resumption if is_interrupted else None,
        rank_by=plan.goal.metric.name,
    )


def _study_row(row: SweepOutcome) -> StudyRow:
    metrics = row.metrics and row.metrics | {"pessimistic_return_pct": row.pessimistic_return_pct}
    return StudyRow({**row.setting}, metrics, row.error or row.excluded, is_proved=row.is_proved)


def _swept_books(runner: Runner, found: Findings) -> SweptBooks:
    """Return what replays each row as its book is written, without the random variations of seeds and samples."""
    plan = runner.plan
    runs = [plan.rows(one.candidate, plan.periods)[0] for one in found.ranking]
    valid = next(run for run in (*runs, *runner.books) if run in runner.books)
    results = []
    for run in runs:
        shown = run if run in runner.books else valid  # an invalid combination has no book, and is not replayed
        sources = plan.sources(shown.candidate, shown.window)
        results.append((runner.books[shown], sources, runner.outcomes[run].swept_row))
    return swept_record(results)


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
    table = arrow_table(outcome_columns(outcomes, warmed=pa.bool_()), outcomes)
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
