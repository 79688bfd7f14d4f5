"""`quorum sweep`: replays a book under many combinations of settings, or runs a matrix, and ranks the results."""

from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.books.overrides import overruled_by_sweep, variations
from quorum.cli.options import Allow, Archive, Cassette, End, Overrides, Start, Verdicts, Yes, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import emphasize, fail, interruptible, print_remarks, print_table, say, tell_kept, warn
from quorum.runs.time_span import parse_span
from quorum.runtime.garbage_collection import gc_paused
from quorum.runtime.interrupt import INTERRUPTED
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.reports.luck.significance import Significance
    from quorum.reports.measures.sweep_outcomes import SweepOutcome

SHOWN = 10
SHOWN_EARLY = 5
COLUMNS = ("total_return_pct", "max_drawdown_pct", "sharpe")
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
        bool, typer.Option("--estimate", help="For a matrix: print its size and cost, and run nothing.")
    ] = False,
    force: Force = False,
    yes: Yes = False,
) -> None:
    """Backtest many settings, rank them, and say whether the best could be luck.

    Given a book, the command backtests every combination of the values in --vary. A simple book is first screened in
    floats, which takes milliseconds. The three best rows and two random ones are then proved: they run in the full
    engine, and equal `quorum replay` with those settings. Any other book runs there with all its settings. A question
    to a model that occurs in several rows is asked only once.

    Ctrl-C keeps the finished rows, in FOLDER/partial if FOLDER has a finished sweep. `quorum replay FOLDER --row 1`
    turns the best row into a full run, with a log and a report.

    A matrix is a YAML file that describes a larger experiment (docs/results.md). It can also vary books,
    models, periods, seeds and samples, and its `validation` tests the best settings out of sample. Repeat the command
    to resume a matrix: a row runs again only if it failed, or if its book, code or data changed. The exit code is 1 if
    any row of a matrix failed.

    Example: quorum sweep btc.yaml --vary risk.order_pct=5:50:5 --vary strategy.stop_atr=2,3,4

    Example: quorum sweep matrix.yaml
    """
    with gc_paused(is_lasting=True):
        from quorum.books.files import build_book, read_settings, written_settings
        from quorum.cli.model_spending import confirm_recording
        from quorum.replay.settings import Sources
        from quorum.research.experiments.combinations import settings_of
        from quorum.research.experiments.sweep_questions import asking_books
        from quorum.research.experiments.sweep_runner import PAGE, Sweeper, local_pool
        from quorum.runs.caveat import with_allowed
        from quorum.runs.study import BACKTESTS, STUDY_FILES, UNFINISHED, newest_study
        from quorum.schemas.book.idle import in_sweep

    ctx.with_resource(users_word(force=force, named=out))
    if ray and workers:
        raise BookError("--ray uses every core of the cluster; leave out --workers")
    if "books" in written_settings(file):  # no book has that setting
        from quorum.cli.backtest.matrix import run_matrix

        refuse_options(ctx, "a matrix, whose file sets it", "vary", "archive", "start", "end", "verdicts", "cassette")
        refuse_options(ctx, "a matrix; set replay.allow in its books", "allow")
        run_matrix(file, overrides, out, workers, ray, estimate, yes=yes)
        return
    refuse_options(ctx, "a book, only to a matrix", "estimate")
    data = with_allowed(read_settings(file, overrides, archive), allow)
    if not vary:
        raise BookError(f"{file}: say what to vary, as in --vary risk.order_pct=1:20:1")
    varied = variations(vary)
    warn(*overruled_by_sweep(overrides, varied))
    data = in_sweep(data, varied)
    settings = settings_of(varied)
    sources = Sources.of(build_book(data, file), file, archive, parse_span(start, end), verdicts, cassette=cassette)
    folder = out or Path("runs") / f"{file.stem}-sweep"
    if ray:
        from quorum.cli.backtest.matrix import pool_of

        sources = sources.resolved()  # workers run in another folder
    build = partial(build_book, path=file)
    sweeper = Sweeper(data, settings, sources, build)
    if cassette:
        from quorum.connectors.models.running_costs import unbudgeted

        if asking := [*filter(unbudgeted, asking_books(sweeper.books))]:
            confirm_recording(asking, sources, cassette, yes=yes)
    pool = pool_of(ray, None) if ray else local_pool(workers)
    with interruptible(f"nothing was written to {folder}"), closing(pool):
        outcomes, significance, is_interrupted, _ = sweeper.run_into(folder, pool, _print_screened)

    _print(outcomes, significance, sweeper.assumed, newest_study(folder))
    say(newest_study(folder) / PAGE)
    tell_kept(folder, newest_study(folder), (*STUDY_FILES["sweep"], f"{UNFINISHED}/{BACKTESTS}"))
    if is_interrupted:
        fail(f"interrupted; {len(outcomes)} of {len(settings)} settings are complete", code=INTERRUPTED)
    if all(each.failure for each in outcomes):
        fail()


def _print_screened(outcomes: Sequence[SweepOutcome]) -> None:
    from quorum.reports.measures.sweep_outcomes import ranked, with_figures

    best = ranked(with_figures(outcomes))[:SHOWN_EARLY]
    _print_rows(best, f"{len(outcomes):,} settings are screened; now proving the best")
    say("")


def _print(outcomes: Sequence[SweepOutcome], significance: Significance, assumed: str, folder: Path) -> None:
    """Print the significance, the best settings, the settings without effect, and the failures."""
    from quorum.reports.measures.sweep_outcomes import HOW_PROVED, how_ranked, ranked, sweep_caveats
    from quorum.runs.remarks import Remarks

    best = ranked(each for each in outcomes if not each.error)[:SHOWN]
    emphasize(significance.sentence)
    if best:
        _print_rows(best, f"first {len(best)} of {len(outcomes):,}" if len(outcomes) > SHOWN else "")
    if not all(each.traded_to_the_end for each in best):
        say(how_ranked())
    if not all(each.is_proved for each in best):
        say(HOW_PROVED)
    print_remarks(Remarks.of(assumed, sweep_caveats(outcomes, significance.caveats)), folder)
    say(*sorted({f"failed: {each.error}" for each in outcomes if each.error}))


def _print_rows(best: Sequence[SweepOutcome], title: str) -> None:
    from quorum.cli.backtest.replay_summary import figure
    from quorum.display.formats import short_labels

    def stopped(outcome: SweepOutcome) -> str:
        if outcome.refusal:
            return "refused"
        if outcome.stopped:
            return outcome.stopped.at[:10]
        return "no" if outcome.fills else "no trade"

    rows = (
        (
            *map(str, each.setting.values()),
            *(figure(each.metrics.get(name)) for name in COLUMNS),
            "" if each.refusal else f"{each.orders:,}",
            stopped(each),
            "yes" if each.is_proved else "no",
        )
        for each in best
    )
    headings = *short_labels(best[0].setting), "return %", "drawdown %", "Sharpe", "orders", "stopped", "proved"
    print_table(headings, rows, title)
