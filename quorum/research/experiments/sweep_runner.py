"""Runs a sweep from start to end: asks the models, screens and proves, judges the best row, and writes the folder.

The command line, Python and a matrix's file each describe their sweep as an `ExperimentPlan`, and call `run_sweep`.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
from msgspec.structs import replace

from quorum.files.overwriting import is_named
from quorum.replay.process_pool import GradualPool, LocalPool, Pool
from quorum.research.experiments import worker
from quorum.research.experiments.experiment import (
    Findings,
    OnScreened,
    count_rows,
    findings_so_far,
    run_experiment,
)
from quorum.research.experiments.folds import Folds, folds_of
from quorum.research.experiments.model_answers import Asker, recording_of
from quorum.research.experiments.outputs import write_outputs
from quorum.research.experiments.plan import ExperimentPlan
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.runner import Runner, progress
from quorum.research.experiments.summary import Experiment, conclude
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.label import LABEL
from quorum.runs.study import BACKTESTS, STUDY, STUDY_FILES, Study, check_study_folder, newest_study, publish_study
from quorum.runs.swept_books import SWEPT, SweptBooks
from quorum.runs.trial_log import record_trials
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import Origins
from quorum.schemas.codec import encode
from quorum.schemas.errors import ArchiveError, BookError, QuorumError

USUAL_WORKERS = 2


class Swept(NamedTuple):
    """The results of a sweep, and where they were written."""

    experiment: Experiment
    folder: Path
    """The folder that was asked for, or its subfolder `partial` if it has a more complete sweep."""
    replayed: int
    """Number of backtests that ran now, and were not loaded from an earlier attempt."""


def local_pool(workers: int | None) -> Pool:
    """Return so many processes. By default, a sweep that takes only seconds stays in this one."""
    if workers and workers > 1:
        return LocalPool(workers)
    return GradualPool(workers or USUAL_WORKERS)


def run_sweep(plan: ExperimentPlan, folder: Path, pool: Pool, on_screened: OnScreened | None = None) -> Swept:
    """Run or resume a sweep with a progress bar, count its backtests in the log of trials, and write it to `folder`.

    After Ctrl-C, the finished combinations are written as an interrupted sweep. Without any, the KeyboardInterrupt is
    raised. Raises QuorumError if the plan, its data or the folder cannot be used, or if every row is refused.
    """
    plan.check()
    folds = folds_of(plan)
    backtests = count_rows(plan, folds)
    check_study_folder(folder, plan.kind, _loss_in(folder, plan))

    with _begun_in(folder, plan) as store:
        asker = _asker(plan, store)
        with progress(backtests) as advance:
            runner = Runner(plan, store, pool, asker, advance)
            findings = _run(runner, folds, pool, on_screened)
        pa.default_memory_pool().release_unused()  # the test of luck needs the room that the market data had

        record_trials(outcome.trial for candidate in findings.candidates for outcome in runner.as_written(candidate))
        experiment = conclude(runner, findings, asker.spent() if asker else Decimal(0))
        with NewFolder(folder, STUDY_FILES[plan.kind]) as new:
            write_outputs(new.path, runner, experiment)
            publish_study(new)
        if not findings.is_interrupted:
            runner.finish()
    return Swept(experiment, newest_study(folder), runner.replayed)


def _asker(plan: ExperimentPlan, store: ResultStore) -> Asker | None:
    """Return what asks a sweep's models. `budget_usd` holds for the folder, and a book's own cap for one sweep."""
    if plan.cassette is None:
        return None
    budget_usd = plan.matrix.budget_usd
    recording = recording_of(plan) if budget_usd is None else ""
    return Asker(
        store, plan.cassette, budget_usd, is_agreed=plan.is_budget_agreed, recording=recording, raises=plan.fails_fast
    )


def _run(runner: Runner, folds: Folds, pool: Pool, on_screened: OnScreened | None) -> Findings:
    plan = runner.plan
    try:
        if plan.fails_fast:
            worker.load_data(runner.job(plan.rows(plan.candidates()[0], plan.periods)[0]))
        if not isinstance(pool, GradualPool):
            worker.unload_data()
        findings = run_experiment(runner, folds, on_screened)
    except KeyboardInterrupt:
        findings = findings_so_far(runner)
        if not findings.candidates:
            raise KeyboardInterrupt("no setting is complete, so nothing was written") from None
    finally:
        worker.unload_data()
    if not runner.books:  # probably a misspelled setting
        raise BookError(next(iter(runner.outcomes.values())).failure)
    return findings


@contextmanager
def _begun_in(folder: Path, plan: ExperimentPlan) -> Iterator[ResultStore]:
    """Lock a folder's store, and mark a new folder as unfinished, which is all that a killed process leaves behind.

    If the block fails before any backtest is stored, the folder is left as it was.
    """
    is_new = not folder.exists()
    had_store = (folder / BACKTESTS).exists()
    names = STUDY_FILES[plan.kind]
    mark = Study.interrupted(plan.kind, plan.count_candidates(), plan.resumption)
    has_nothing = False
    try:
        with closing(ResultStore(folder)) as store:
            is_marked = not any((folder / name).exists() for name in names)
            if is_marked:
                with NewFolder(folder, names) as new:
                    mark.write(new.path)
                    new.publish()
            try:
                yield store
            except BaseException as error:
                has_nothing = store.is_empty and not had_store
                if is_marked and (has_nothing or isinstance(error, QuorumError)):  # a repeat would fail again
                    with NewFolder(folder, [STUDY]) as nothing:
                        nothing.publish()
                raise
    finally:
        if has_nothing:
            (folder / BACKTESTS).unlink()
            if is_new and not any(folder.iterdir()):
                folder.rmdir()


def _loss_in(folder: Path, plan: ExperimentPlan) -> str:
    """Return the loss if a named or labeled folder has rows that this sweep does not repeat, or an empty string.

    A matrix is edited and run again in the same folder, which keeps all its backtests.
    """
    if not (plan.fails_fast and (folder / SWEPT).is_file() and (is_named(folder) or (folder / LABEL).is_file())):
        return ""
    with suppress(ArchiveError):  # a sweep that cannot be read is a different one
        earlier = SweptBooks.read(folder)
        planned = {
            (_values_of(plan.book(candidate)), plan.sources(candidate, plan.periods[0]).replayed())
            for candidate in plan.candidates()
        }
        ranks = range(1, len(earlier.rows) + 1)
        if all((_values_of(earlier.book(rank)), earlier.inputs_of(rank)) in planned for rank in ranks):
            return ""
    return "contains a sweep with other settings or data"


def _values_of(book: Book) -> bytes:
    """Return a book's settings in a form that can be hashed. Who has chosen them changes no result."""
    return encode(replace(book, origins=Origins()))
