"""`quorum sweep MATRIX.yaml`: runs a matrix of backtests on this machine or on a Ray cluster."""

from contextlib import closing
from pathlib import Path

from loky import cpu_count

from quorum.cli.model_spending import confirm_estimates
from quorum.cli.printing import emphasize, fail, interruptible, print_remarks, print_table, say, tell_kept, warn
from quorum.connectors.models.running_costs import unbudgeted
from quorum.display.formats import measured, short_labels
from quorum.replay.process_pool import LocalPool, Pool
from quorum.reports.measures.sweep_outcomes import HOW_PROVED, how_ranked
from quorum.research.experiments.experiment import check_periods, count_rows, estimate_costs, preview_of, price_sentence
from quorum.research.experiments.folds import Folds, folds_of
from quorum.research.experiments.matrix_file import load_plan
from quorum.research.experiments.outputs import PAGE, run_into
from quorum.research.experiments.page import shown_metrics
from quorum.research.experiments.plan import ExperimentPlan
from quorum.research.experiments.summary import ExperimentSummary
from quorum.runs.remarks import Remarks
from quorum.runs.study import newest_study

SHOWN = 10


def run_matrix(
    matrix: Path,
    overrides: list[str] | None,
    out: Path | None,
    workers: int | None,
    ray: str | None,
    estimate: bool,
    *,
    yes: bool,
) -> None:
    """Run the experiment in a matrix file and print its ranking, or with `estimate` only its size and cost.

    Exits with code 1 if a backtest failed.
    """
    plan = load_plan(matrix, overrides, warn)
    folds = folds_of(plan)
    folder = out or Path("runs") / f"{matrix.stem}-experiment"
    cassette = matrix.parent / plan.matrix.cassette if plan.matrix.cassette else folder / "cassette"
    count_rows(plan, folds)  # refuses too many
    if estimate:
        _estimate(plan, folds, cassette)
        return
    if not plan.is_budget_agreed:
        preview = preview_of(plan)
        if asking := [*filter(unbudgeted, preview.asking.values())]:
            confirm_estimates(asking, estimate_costs(plan, preview, folds, cassette), yes=yes)
    left = f"{folder} keeps the finished rows, so repeat the command to resume"
    with interruptible(left), closing(pool_of(ray, workers)) as pool:
        summary, replayed = run_into(folder, plan, folds, pool, cassette)
    _print(summary, newest_study(folder))
    say(f"{summary.rows:,} rows, {replayed:,} replayed now; ${summary.spent_usd:,.4f} spent on models so far")
    say(newest_study(folder) / PAGE)
    tell_kept(folder, newest_study(folder))
    if summary.failures:
        fail()


def pool_of(ray: str | None, workers: int | None) -> Pool:
    """Return a pool for backtests: the Ray cluster at `ray`, or else local processes, by default one per core."""
    if ray:
        from quorum.research.experiments.ray_cluster import RayPool

        return RayPool(ray)
    return LocalPool(workers or cpu_count())


def _estimate(plan: ExperimentPlan, folds: Folds, cassette: Path) -> None:

    preview = preview_of(plan)
    check_periods(plan, preview)
    say(f"up to {count_rows(plan, folds):,} rows; {price_sentence(plan, preview, folds, cassette)}")
    if invalid := preview.invalid.total():
        fail(
            f"{invalid:,} of {invalid + len(preview.books):,} candidates would fail and are not priced;"
            f" the first: {next(iter(preview.invalid))}"
        )


def _print(summary: ExperimentSummary, folder: Path) -> None:
    metrics = shown_metrics(summary)
    best = summary.ranking[:SHOWN]
    rows = []
    for rank, one in enumerate(best, start=1):
        figures = (measured(one.metrics.get(metric.name), metric.unit) for metric in metrics)
        rows.append(
            (one.excluded or str(rank), *map(str, one.setting.values()), *figures, "yes" if one.is_proved else "no")
        )
    emphasize(summary.conclusion, summary.out_of_sample)
    title = f"\nin hindsight, by {summary.matrix.rank_by}: first {len(best)} of {len(summary.ranking):,}"
    print_table(("", *short_labels(best[0].setting), *(metric.label for metric in metrics), "proved"), rows, title)
    if any(one.excluded for one in summary.ranking):
        say(how_ranked(summary.matrix.rank_by))
    if not all(one.is_proved for one in best):
        say(HOW_PROVED)
    print_remarks(Remarks.of(summary.assumed, summary.caveats), folder)
    say(*(f"{count:,} failed: {why}" for why, count in list(summary.failures.items())[:SHOWN]))
