"""`quorum sweep`: replays a book under many combinations of settings, or runs a matrix, and ranks the results."""

from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from quorum.books.overrides import assignments, overruled_by_sweep, variations
from quorum.cli.options import Allow, Archive, Cassette, End, Overrides, Start, Verdicts, Yes, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import emphasize, fail, interruptible, print_remarks, print_table, say, tell_kept, warn
from quorum.runs.time_span import parse_span
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.replay.process_pool import Pool
    from quorum.replay.settings import Period
    from quorum.reports.measures.sweep_outcomes import SweepOutcome
    from quorum.research.experiments.plan import ExperimentPlan
    from quorum.research.experiments.summary import Experiment
    from quorum.runs.study import Resumption
    from quorum.schemas.book.book import Book

SHOWN = 10
SHOWN_EARLY = 5
COLUMNS = {"total_return_pct": "return %", "max_drawdown_pct": "drawdown %", "sharpe": "Sharpe"}
_SET_BY_A_MATRIX = ("vary", "archive", "start", "end", "verdicts", "cassette", "rank_by", "constraints")
_RANK_BY = typer.Option(
    metavar="MEASURE", help="The measure by which to rank, such as sharpe or profit_factor. Default: total_return_pct."
)
_CONSTRAINT = typer.Option(
    "--constraint",
    metavar="A<B",
    help="A comparison of varied settings, measures and numbers that the best row must meet, such as"
    " 'max_drawdown_pct<10'. Repeatable.",
)
_VARY = typer.Option(
    metavar="PATH=VALUES",
    help="A setting and its values, as FROM:TO:STEP or A,B,C. For example, risk.order_pct=1:20:1. Repeatable.",
)
_WORKERS = typer.Option(
    min=1,
    help="Number of processes, each with the archive in memory. Default: 2 if the sweep takes more than a few seconds,"
    " or one per core for a matrix.",
)


def sweep(
    ctx: typer.Context,
    file: Annotated[
        Path, typer.Argument(metavar="BOOK.yaml|MATRIX.yaml", help="A book whose settings to vary, or a matrix file.")
    ],
    vary: Annotated[list[str] | None, _VARY] = None,
    rank_by: Annotated[str | None, _RANK_BY] = None,
    constraints: Annotated[list[str] | None, _CONSTRAINT] = None,
    overrides: Overrides = None,
    allow: Allow = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    verdicts: Verdicts = None,
    cassette: Cassette = None,
    out: Annotated[
        Path | None, typer.Option(help="Folder for the results. Default: runs/BOOK-sweep, or runs/MATRIX-experiment.")
    ] = None,
    workers: Annotated[int | None, _WORKERS] = None,
    ray: Annotated[str | None, typer.Option(metavar="auto|ADDRESS", help="Run the backtests on a Ray cluster.")] = None,
    estimate: Annotated[
        bool, typer.Option("--estimate", help="Print the number of backtests and their cost, and run nothing.")
    ] = False,
    force: Force = False,
    yes: Yes = False,
) -> None:
    """Backtest many settings, rank them, and say whether the best could be luck.

    Given a book, the command backtests every combination of the values in --vary. A simple book is first screened in
    floats, which takes milliseconds. The three best rows and two random ones are then proved: they run in the full
    engine, and equal `quorum replay` with those settings. Any other book runs there with all its settings. A question
    to a model that occurs in several rows is asked only once.

    Ctrl-C keeps the finished rows, in FOLDER/partial if FOLDER has a finished sweep. Repeat the command to resume: a
    row runs again only if it failed, or if its book, code or data changed. `quorum replay FOLDER --row 1` turns the
    best row into a full run, with a log and a report.

    A matrix is a YAML file that describes a larger experiment (docs/results.md). It can also vary books,
    models, periods, seeds and samples, and its `validation` tests the best settings out of sample. The exit code is 1
    if any row of a matrix failed.

    Example: quorum sweep btc.yaml --vary risk.order_pct=5:50:5 --vary strategy.stop_atr=2,3,4

    Example: quorum sweep btc.yaml --vary risk.order_pct=5:50:5 --rank-by sharpe --constraint 'max_drawdown_pct<10'

    Example: quorum sweep matrix.yaml
    """
    with gc_paused(is_lasting=True):
        from quorum.books.files import written_settings
        from quorum.research.experiments.matrix_file import load_plan
        from quorum.research.experiments.outputs import PAGE
        from quorum.research.experiments.sweep_runner import local_pool, run_sweep
        from quorum.runs.study import BACKTESTS, STUDY_FILES

    ctx.with_resource(users_word(force=force, named=out))
    if ray and workers:
        raise BookError("--ray uses every core of the cluster; leave out --workers")
    is_matrix = "books" in written_settings(file)  # no book has that setting
    folder = out or Path("runs") / f"{file.stem}-{'experiment' if is_matrix else 'sweep'}"
    if is_matrix:
        refuse_options(ctx, "a matrix, whose file sets it", *_SET_BY_A_MATRIX)
        refuse_options(ctx, "a matrix; set replay.allow in its books", "allow")
        plan = load_plan(file, folder, overrides, warn)
    else:
        goal = rank_by, constraints or []
        options = _Options(vary or [], overrides or [], allow, archive, start, end, verdicts, cassette, *goal)
        plan = _plan_of_book(file, folder, options, is_remote=bool(ray))

    plan.check()
    if estimate:
        _print_estimate(plan)
        return
    _confirm_spending(plan, yes=yes)

    # In a matrix, a backtest that crashes or exceeds `timeout_s` must not end this process.
    pool = pool_of(ray, workers) if ray or is_matrix else local_pool(workers)
    with interruptible("repeat the command to resume"), closing(pool):
        experiment, written, replayed = run_sweep(plan, folder, pool, partial(_print_screened, plan))

    _print(plan, experiment, written)
    summary = experiment.summary
    if is_matrix or replayed < summary.rows:
        say(f"{summary.rows:,} rows, {replayed:,} replayed now; ${summary.spent_usd:,.4f} spent on models so far")
    say(written / PAGE)
    tell_kept(folder, written, (*STUDY_FILES[plan.kind], BACKTESTS, *(["cassette"] if is_matrix else [])))
    if experiment.findings.is_interrupted:
        fail(
            f"interrupted; {len(experiment.rows)} of {plan.count_candidates()} settings are complete", code=INTERRUPTED
        )
    if (is_matrix and summary.failures) or all(row.failure for row in experiment.rows):
        fail()


class _Options(NamedTuple):
    """The options that describe a sweep of one book."""

    vary: list[str]
    overrides: list[str]
    allow: list[str] | None
    archive: str | None
    start: str | None
    end: str | None
    verdicts: str | None
    cassette: Path | None
    rank_by: str | None
    constraints: list[str]


def _plan_of_book(file: Path, folder: Path, options: _Options, *, is_remote: bool) -> ExperimentPlan:
    from quorum.books.files import build_book, read_settings
    from quorum.replay.settings import Sources
    from quorum.reports.measures.sweep_goal import Goal
    from quorum.research.experiments.plan import BookFile, ExperimentPlan
    from quorum.runs.caveat import with_allowed

    def sources(book: Book, period: Period) -> Sources:
        inputs = Sources.of(book, file, options.archive, period, options.verdicts, cassette=options.cassette)
        return inputs.resolved() if is_remote else inputs  # a cluster's workers run in another folder

    data = with_allowed(read_settings(file, options.overrides, options.archive), options.allow)
    if not options.vary:
        raise BookError(f"{file}: say what to vary, as in --vary risk.order_pct=1:20:1")
    varied = variations(options.vary)
    warn(*overruled_by_sweep(options.overrides, varied))
    return ExperimentPlan.of_book(
        BookFile(data, partial(build_book, path=file), sources),
        varied,
        parse_span(options.start, options.end),
        goal=Goal.of(options.rank_by, options.constraints),
        resumption=_resumption(file, folder, options),
    )


def _resumption(file: Path, folder: Path, options: _Options) -> Resumption | None:
    """Return the request with which a page would start this sweep, or None if a page has no words for an option."""
    from quorum.runs.study import Resumption
    from quorum.runtime.environment import is_job
    from quorum.schemas.book.assignment import split_assignment

    # A page itself adds a cassette, and overrides that say what the models may cost.
    for_models = (options.overrides or options.cassette) and not is_job()
    if for_models or options.allow or options.archive or options.verdicts or folder.parent != Path("runs"):
        return None
    return Resumption(
        base=file.as_posix(),
        name=folder.name,
        vary=dict(map(split_assignment, options.vary)),
        start=options.start or "",
        end=options.end or "",
        rank_by=options.rank_by or "",
        constraints=tuple(options.constraints),
        max_usd=assignments(options.overrides).get("budget.per_run_usd"),
    )


def pool_of(ray: str | None, workers: int | None) -> Pool:
    """Return the Ray cluster at `ray`, or else other processes of this machine, by default one per core."""
    from loky import cpu_count

    from quorum.replay.process_pool import LocalPool

    if ray:
        from quorum.research.experiments.ray_cluster import RayPool

        return RayPool(ray)
    return LocalPool(workers or cpu_count())


def _print_estimate(plan: ExperimentPlan) -> None:
    from quorum.research.experiments.experiment import check_periods, count_rows, preview_of, price_sentence
    from quorum.research.experiments.folds import folds_of

    folds = folds_of(plan)
    rows = count_rows(plan, folds)
    preview = preview_of(plan)
    check_periods(plan, preview)
    say(f"up to {rows:,} rows; {price_sentence(plan, preview, folds)}")
    if invalid := preview.invalid.total():
        fail(
            f"{invalid:,} of {invalid + len(preview.books):,} candidates would fail and are not priced;"
            f" the first: {next(iter(preview.invalid))}"
        )


def _confirm_spending(plan: ExperimentPlan, *, yes: bool) -> None:
    """Show what the answers that no budget of the user's covers will cost, and get any consent that this needs."""
    if plan.cassette is None or plan.is_budget_agreed:
        return
    from quorum.cli.model_spending import confirm_asking
    from quorum.connectors.models.running_costs import unbudgeted
    from quorum.research.experiments.experiment import asking_backtests, count_rows, preview_of
    from quorum.research.experiments.folds import folds_of

    preview = preview_of(plan)
    if any(map(unbudgeted, preview.asking.values())):
        folds = folds_of(plan)
        count_rows(plan, folds)  # refuses too many, before each is priced
        backtests = asking_backtests(plan, preview, folds)
        confirm_asking([(book, span) for book, span in backtests if unbudgeted(book)], plan.cassette, yes=yes)


def _print_screened(plan: ExperimentPlan, ranking: Sequence[SweepOutcome]) -> None:
    from quorum.reports.measures.sweep_outcomes import with_figures

    best = with_figures(ranking)[:SHOWN_EARLY]
    _print_rows(plan, best, f"{len(ranking):,} settings are screened; now proving the best")
    say("")


def _print(plan: ExperimentPlan, experiment: Experiment, folder: Path) -> None:
    """Print the conclusion, the best settings, the caveats, and the failures."""
    from quorum.reports.measures.sweep_goal import Goal
    from quorum.reports.measures.sweep_outcomes import HOW_PROVED
    from quorum.runs.remarks import Remarks

    summary = experiment.summary
    ranking = experiment.ranking
    best = [row for row in ranking if not row.error][:SHOWN]
    emphasize(*filter(None, (summary.conclusion, summary.out_of_sample)))
    if best:
        title = ["in hindsight"] if summary.splits else []
        title += [f"first {len(best)} of {len(ranking):,}"] if len(ranking) > SHOWN else []
        _print_rows(plan, best, ": ".join(title))
    if any(row.excluded for row in best) or plan.goal != Goal():
        say(plan.goal.in_words())
    if not all(row.is_proved for row in best):
        say(HOW_PROVED)
    print_remarks(Remarks.of(summary.assumed, summary.caveats), folder)
    say(*(f"{count:,} failed: {why}" for why, count in list(summary.failures.items())[:SHOWN]))


def _print_rows(plan: ExperimentPlan, best: Sequence[SweepOutcome], title: str) -> None:
    from quorum.cli.backtest.replay_summary import figure
    from quorum.display.formats import short_labels

    def stopped(outcome: SweepOutcome) -> str:
        if outcome.refusal:
            return "refused"
        if outcome.stopped:
            return outcome.stopped.at[:10]
        return "no" if outcome.fills else "no trade"

    objective = plan.goal.metric
    columns = COLUMNS if objective.name in (*COLUMNS, "orders") else {objective.name: objective.name} | COLUMNS
    has_notes = any(row.excluded and row.traded_to_the_end for row in best)
    rows = (
        (
            *map(str, row.setting.values()),
            *(figure(row.metrics.get(name)) for name in columns),
            "" if row.refusal else f"{row.orders:,}",
            stopped(row),
            "yes" if row.is_proved else "no",
            *[row.excluded if row.traded_to_the_end else ""] * has_notes,
        )
        for row in best
    )
    headings = *short_labels(best[0].setting), *columns.values(), "orders", "stopped", "proved", *["note"] * has_notes
    print_table(headings, rows, title)
