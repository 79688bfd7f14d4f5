"""Runs a sweep from start to end: asks the models, screens and proves, judges the best row, and writes the folder."""

import dataclasses
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from decimal import Decimal
from pathlib import Path
from shutil import rmtree
from typing import Any, NamedTuple

import pyarrow as pa
from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.files.overwriting import is_named
from quorum.replay.cassette.find_questions import ArchiveSpan
from quorum.replay.process_pool import GradualPool, LocalPool, Pool
from quorum.replay.progress import asking_progress, replay_progress
from quorum.replay.settings import Sources
from quorum.reports.luck.significance import Significance
from quorum.reports.measures.assumptions import assumed_line
from quorum.reports.measures.sweep_outcomes import Setting, SweepOutcome, ranked, refuse_if_none_is_left, sweep_caveats
from quorum.reports.pages.choice import NO_RESULT, choice_of_sweep, write_choice
from quorum.reports.pages.sweep import outcome_columns
from quorum.reports.pages.sweep_page import write_sweep_page
from quorum.reports.pages.tables import write_csv
from quorum.research.experiments import worker
from quorum.research.experiments.combinations import Build
from quorum.research.experiments.experiment import count_rows
from quorum.research.experiments.folds import folds_of
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.model_answers import Asker
from quorum.research.experiments.outputs import Experiment, conduct
from quorum.research.experiments.plan import BookFile, ExperimentPlan, PlannedRun, Window
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.runner import PROVED_BEST, Advance, Runner, progress
from quorum.research.experiments.shared_data import archive_settings
from quorum.research.experiments.sweep_questions import ask_models
from quorum.research.experiments.swept_record import swept_record
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.caveat import Caveat
from quorum.runs.label import LABEL
from quorum.runs.study import STUDY_FILES, UNFINISHED, Study, StudyRow, check_study_folder, ending_of, publish_study
from quorum.runs.swept_books import SWEPT, SweptBooks
from quorum.runs.trial_log import record_trials
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import Origins
from quorum.schemas.book.parse import Scalar
from quorum.schemas.codec import encode
from quorum.schemas.errors import ArchiveError, BookError
from quorum.strategies.host.loading import is_function

TABLE = "sweep.csv"
PAGE = "sweep.html"
USUAL_WORKERS = 2
OnScreened = Callable[[list[SweepOutcome]], None]


class Swept(NamedTuple):
    """The outcomes of a sweep in the order of its settings, and the significance on whether the best could be luck."""

    outcomes: list[SweepOutcome]
    significance: Significance
    is_interrupted: bool
    """If so, some settings have no outcome, or the best are not proved."""
    experiment: Experiment | None = None
    """Set if it was ranked and validated as a matrix is. The outcomes are then in the order of that ranking."""


class _Asked(NamedTuple):
    """The answers of a sweep, whose models are asked before its first backtest."""

    verdicts: Place | None
    cassette: Path | None

    def ask(self, _book: Book, _span: ArchiveSpan, /) -> str:
        return ""

    def spent(self) -> Decimal:
        return Decimal(0)


def local_pool(workers: int | None) -> Pool:
    """Return so many processes. By default, a sweep that takes only seconds stays in this one."""
    if workers and workers > 1:
        return LocalPool(workers)
    return GradualPool(workers or USUAL_WORKERS)


class Sweeper:
    """One book with many settings, on one archive.

    Attributes:
        books: The book of each setting.
        assumed: What Quorum chose for them in the user's place, in one sentence.
    """

    def __init__(
        self,
        data: dict[str, Any],
        settings: Sequence[Setting],
        sources: Sources,
        build: Build,
        refused: Mapping[tuple[str, Scalar], Caveat] | None = None,
    ) -> None:
        """Build all books from `data`, the parsed file. Raises BookError, which names the first invalid setting.

        `refused` has the values that are known to be refused, each with the path of its setting.
        """
        if any("archive" in setting for setting in settings):
            raise BookError("a sweep cannot vary the archive, because all runs share the same market data")
        self._sources = sources
        self._runner: Runner | None = None
        period = Window(sources.start_ns, sources.end_ns)
        files = {"": BookFile(data, build, sources.archive, sources.zone)}
        self._plan = ExperimentPlan(
            "",
            Matrix(books=("",), timeout_s=None),
            files,
            settings,
            (period,),
            periods_per_year=0,
            refused=refused or {},
        )
        self._rows = [PlannedRun(candidate, period, seed=0, sample=0) for candidate in self._plan.candidates()]

        self.books: list[Book] = []
        for row, setting in zip(self._rows, settings, strict=True):
            try:
                self.books.append(self._plan.book(row.candidate))
            except BookError as error:
                values = ", ".join(f"{place} {value}" for place, value in setting.items())
                raise BookError(f"{error} (with {values})") from None
        self.assumed = assumed_line(self.books[0])
        shared = archive_settings(self.books[0])
        if any(archive_settings(book) != shared for book in self.books):
            raise BookError(
                "a sweep cannot vary instrument ids or text keys, because all runs share the same market data"
            )

    def run(
        self, pool: Pool, store: ResultStore | None, advance: Advance, on_screened: OnScreened | None = None
    ) -> None:
        """Screen or backtest every setting, and prove the best.

        `on_screened` receives the outcomes as soon as all are known, if some of them are then to be proved. Raises
        ArchiveError before the first backtest, and RefusedRunError if no row is left.
        """
        runner = Runner(self._plan, store, pool, _Asked(self._sources.verdicts, self._sources.cassette), advance)
        self._runner = runner
        try:
            worker.load_data(runner.job(self._rows[0]))
            if not isinstance(pool, GradualPool):
                worker.unload_data()

            runner.run(self._rows, may_screen=True)
            if on_screened and not all(outcome.is_proved for outcome in runner.outcomes.values()):
                on_screened(self.outcomes)
            while runner.prove(self._best_rows(runner)):
                if runner.has_disagreed:
                    runner.run(self._rows)
            refuse_if_none_is_left(self.outcomes)
        finally:
            worker.unload_data()

    @property
    def outcomes(self) -> list[SweepOutcome]:
        """The outcomes so far, in the order of the settings."""
        return [outcome for _, outcome in self._finished()]

    def _finished(self) -> list[tuple[Book, SweepOutcome]]:
        found = self._runner.outcomes if self._runner else {}
        rows = zip(self._rows, self.books, self._plan.settings, strict=True)
        return [(book, replace(found[row], setting=setting)) for row, book, setting in rows if row in found]

    def _best_rows(self, runner: Runner) -> list[PlannedRun]:
        done = [row for row in self._rows if not runner.outcomes[row].failure]
        return sorted(done, key=lambda row: runner.outcomes[row].rank)[:PROVED_BEST]

    def run_into(self, folder: Path, pool: Pool, on_screened: OnScreened | None = None) -> Swept:
        """Run with a progress bar, count the backtests in the log of trials, and write the results to `folder`.

        After Ctrl-C, only finished backtests count; without any, the KeyboardInterrupt is raised and nothing is
        written. `newest_study` says where the results are.
        """
        check_study_folder(folder, "sweep", self._loss_in(folder))
        of_models = self._ask_models()
        is_interrupted = True
        with suppress(KeyboardInterrupt), self._store_in(folder) as store, progress(len(self._rows)) as advance:
            self.run(pool, store, advance, on_screened)
            is_interrupted = False
        finished = self._finished()
        if not (finished and self._runner):
            raise KeyboardInterrupt("no setting is complete, so nothing was written")
        pa.default_memory_pool().release_unused()  # the significance needs the room that the market data had

        outcomes = [outcome for _, outcome in finished]
        record_trials(outcome.trial for outcome in outcomes)
        choice = choice_of_sweep(self.books[0], outcomes)
        significance = choice.significance() if choice else NO_RESULT
        significance = replace(significance, caveats=(*significance.caveats, *of_models, *self._runner.caveats()))
        swept = Swept(outcomes, significance, is_interrupted)

        with NewFolder(folder, STUDY_FILES["sweep"]) as new:
            write_choice(choice, new.path)
            write_csv(new.path / TABLE, outcome_columns(outcomes), outcomes)
            write_sweep_page(self.books[0], outcomes, significance, new.path / PAGE)
            self._study(swept).write(new.path)
            by_rank = sorted(finished, key=lambda each: each[1].rank)
            results = [(book, outcome.swept_row) for book, outcome in by_rank]
            swept_record(self._sources, results).write(new.path)
            publish_study(new)
        return swept

    def experiment_into(self, folder: Path, pool: Pool, matrix: Matrix) -> Swept:
        """Run the settings as the candidates of a matrix, with its ranking and validation, and write to `folder`."""
        check_study_folder(folder, "experiment")
        first = self.books[0]
        plan = dataclasses.replace(self._plan, name=first.name, matrix=matrix, periods_per_year=first.periods_per_year)
        folds = folds_of(plan)
        rows = count_rows(plan, folds)
        sources = self._sources
        with closing(ResultStore(folder)) as store, progress(rows) as advance:
            asker = sources.cassette and Asker(store, sources.cassette, first.budget.per_run_usd, sources.verdicts)
            answers = asker or _Asked(sources.verdicts, None)
            runner = Runner(plan, store if self._can_resume else None, pool, answers, advance)
            try:
                experiment = conduct(folder, runner, folds, answers.spent)
            finally:
                worker.unload_data()
        candidates = [each.candidate for each in experiment.findings.ranking]
        outcomes = [replace(runner.as_written(each)[0], setting=each.setting) for each in candidates]
        judged = experiment.summary.significance or replace(NO_RESULT, sentence=experiment.summary.conclusion)
        significance = replace(judged, caveats=(*judged.caveats, *runner.caveats()))
        return Swept(outcomes, significance, is_interrupted=False, experiment=experiment)

    def _loss_in(self, folder: Path) -> str:
        """Return the loss if a named or labeled folder has rows that this sweep does not repeat, or an empty string."""
        if not (folder / SWEPT).is_file() or not (is_named(folder) or (folder / LABEL).is_file()):
            return ""
        with suppress(ArchiveError):  # a sweep that cannot be read is a different one
            earlier = SweptBooks.read(folder)
            books = set(map(_values_of, self.books))
            ranks = range(1, len(earlier.rows) + 1)
            if earlier.inputs == self._sources.replayed() and all(_values_of(earlier.book(n)) in books for n in ranks):
                return ""
        return "contains a sweep with other settings or data"

    def _ask_models(self) -> list[str]:
        if self._sources.cassette is None:
            return []
        stopping = threading.Event()
        with replay_progress() as on_progress, asking_progress(stopping.set) as on_asked:
            return ask_models(self.books, self._sources, on_progress, on_asked, stopping)

    @property
    def _has_function(self) -> bool:
        return any(map(is_function, self.books[0].code))

    @property
    def _can_resume(self) -> bool:
        """Whether stored results are reused. No digest tells whether a function or recorded verdicts have changed."""
        return not (self._has_function or self._sources.verdicts)

    @contextmanager
    def _store_in(self, folder: Path) -> Iterator[ResultStore | None]:
        """Keep finished backtests until the sweep is complete, so that it can resume if it is cut short.

        A later sweep computes everything anew, because a strategy may import files that have changed since.
        """
        if not self._can_resume:
            yield None
            return
        is_new = not folder.exists()
        store = ResultStore(folder / UNFINISHED)
        is_needed = True
        try:
            yield store
            is_needed = False
        finally:
            is_needed = is_needed and not store.is_empty
            store.close()
            if not is_needed:
                rmtree(store.folder)
            if is_new and not any(folder.iterdir()):
                folder.rmdir()

    def _study(self, swept: Swept) -> Study:
        outcomes = swept.outcomes
        ending = "unfinished" if swept.is_interrupted else ending_of([bool(each.error) for each in outcomes])
        rows = ranked(outcomes)
        return Study(
            "sweep",
            swept.significance.sentence,
            sweep_caveats(outcomes, swept.significance.caveats),
            [*map(_study_row, rows)],
            is_replayable=not self._has_function,
            ending=ending,
            assumed=self.assumed,
        )


def _study_row(outcome: SweepOutcome) -> StudyRow:
    setting = dict(outcome.setting)
    if outcome.failure:
        return StudyRow({**setting}, {}, outcome.failure)
    note = ""
    if not outcome.traded_to_the_end:
        note = "stopped early" if outcome.fills else "never traded"
    more = {"pessimistic_return_pct": outcome.pessimistic_return_pct, "trades": outcome.trades}
    return StudyRow({**setting}, outcome.metrics | more, note, is_proved=outcome.is_proved)


def _values_of(book: Book) -> bytes:
    """Return a book's settings in a form that can be hashed. Who has chosen them changes no result."""
    return encode(replace(book, origins=Origins()))
