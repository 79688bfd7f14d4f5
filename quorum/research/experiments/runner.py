"""Runs the backtests of a sweep, an experiment or an arena: screens them, proves some, and stores what is proved.

A stored result is reused while its inputs have not changed. A backtest that failed or was refused is not stored, so the
next attempt runs it again.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from random import Random

import numpy as np
from msgspec.structs import replace

from quorum.display.console import ProgressBar
from quorum.replay.cassette.find_questions import asked_outside
from quorum.replay.process_pool import DIED, Pool
from quorum.reports.measures.small_settings import is_unit_shown
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.research.experiments import worker
from quorum.research.experiments.model_answers import Asker, asks, span_of
from quorum.research.experiments.plan import Configuration, ExperimentPlan, PlannedRun, drawn
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.shared_data import what_is_read
from quorum.research.experiments.worker import (
    BacktestJob,
    cassette_history,
    code_digest,
    data_digest,
    failure,
    verdicts_digest,
)
from quorum.research.screening.allow_list import NeedsEngineError, check_allowed
from quorum.runs.caveat import unconfirmed
from quorum.runs.study import SCREENING_TOLERANCE
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError

PROVED_BEST = 3
PROVED_AT_RANDOM = 2
"""Numbers of screened configurations that the full engine repeats. With no more than these in all, none is screened."""
REASONS_NAMED = 3
Advance = Callable[[int, int], None]
"""Receives the number of backtests that just ended, and by how many the total has shrunk or, if negative, grown."""


class Runner:
    """Runs backtests on a pool of processes, each distinct one only once.

    Attributes:
        outcomes: The result of each row so far.
        books: The books of the rows that have a valid one.
        replayed: Number of backtests that were screened or run now, and not loaded from the store.
    """

    def __init__(
        self,
        plan: ExperimentPlan,
        store: ResultStore | None,
        pool: Pool,
        asker: Asker | None,
        advance: Advance,
        *,
        scores_votes: bool = False,
    ) -> None:
        """Without a `store`, nothing is kept for a later run, and without an `asker`, no model is asked.

        `scores_votes` adds `SweepOutcome.votes`.
        """
        self.plan = plan
        self.outcomes: dict[PlannedRun, SweepOutcome] = {}
        self.books: dict[PlannedRun, Book] = {}
        self.replayed = 0
        self._store = store
        self._pool = pool
        self._asker = asker
        self._cassette = asker.cassette if asker else None
        self._advance = advance
        self._scores_votes = scores_votes
        self._digests: dict[tuple[object, ...], str] = {}
        self._verdicts_digest = cache(verdicts_digest)
        self._newest = SweepOutcome(setting={})

        self._handed_over: dict[PlannedRun, str] = {}
        self._disproved: PlannedRun | None = None
        self._has_sampled = False

    def run(self, rows: Sequence[PlannedRun], *, may_screen: bool = False) -> None:
        """Run these backtests, or load their stored results, and add the results to `outcomes`.

        With `may_screen`, some results may be unproved. The caller then passes its best rows to `prove`.
        """
        new = [row for row in dict.fromkeys(rows) if row not in self.outcomes]
        self._advance(0, len(rows) - len(new))
        if may_screen and not self._disproved and self.plan.count_candidates() > PROVED_BEST + PROVED_AT_RANDOM:
            self._screen(new)
        self._replay([row for row in new if row not in self.outcomes])

    def prove(self, best: Iterable[PlannedRun]) -> bool:
        """Repeat the screened ones among these rows in the full engine, and on the first call some random ones too.

        Return whether `outcomes` have changed, so that the caller must run and rank its rows again. If a proof
        disagrees, all screened results are dropped, and nothing more is screened.
        """
        screened = {row: outcome for row, outcome in self.outcomes.items() if not outcome.is_proved}
        chosen = [row for row in dict.fromkeys(best) if row in screened]
        if not self._has_sampled:
            others = sorted(screened.keys() - chosen, key=repr)
            chosen += Random(0).sample(others, min(PROVED_AT_RANDOM, len(others)))  # noqa: S311 - it must repeat
            self._has_sampled = True
        self._advance(0, -len(chosen))
        self._replay(chosen)

        self._disproved = self._disproved or next((x for x in chosen if not agree(screened[x], self.outcomes[x])), None)
        if self._disproved and chosen:
            self._advance(0, -len(self.outcomes))
            self.outcomes = {row: outcome for row, outcome in self.outcomes.items() if outcome.is_proved}
        return bool(chosen)

    def finish(self) -> None:
        """End a study whose results are written. Repeating it runs the user's code anew."""
        if self._store:
            self._store.drop_transient()
        if self._asker:
            self._asker.finish()

    @property
    def has_disagreed(self) -> bool:
        """Whether a proof has disagreed with its screened result."""
        return self._disproved is not None

    def caveats(self) -> Iterator[str]:
        """Yield why rows ran in the full engine and were not screened."""
        if self._disproved and not self.outcomes[self._disproved].failure:
            values = ", ".join(f"{place} {value}" for place, value in self._disproved.candidate.parameters)
            yield (
                f"Screening disagreed with the full engine (with {values}), so all rows ran in the full engine. If the"
                " strategy is not random, please report this."
            )
        reasons = Counter(
            why for row, why in self._handed_over.items() if row in self.outcomes and not self.outcomes[row].failure
        )
        for why, count in sorted(reasons.items(), key=lambda each: (-each[1], each[0]))[:REASONS_NAMED]:
            yield f"{count:,} of {len(self.outcomes):,} rows ran in the full engine, which is slower, because {why}."

    def as_written(self, candidate: Configuration) -> list[SweepOutcome]:
        """Return a configuration's result in each period, without random variations of costs or answers."""
        return [self.outcomes[row] for row in self.plan.repeats(candidate, self.plan.periods)[0]]

    def job(self, row: PlannedRun) -> BacktestJob:
        """Return what a worker needs for a row. Raises QuorumError if its book is invalid or it has no data."""
        warm_from = row.window.warm_from
        book = drawn(self.plan.book(row.candidate), row.seed, row.sample)
        sources = self.plan.sources(row.candidate, row.window)
        self.books[row] = book
        if asked_outside(book):
            sources = replace(sources, cassette=self._cassette)
        data = sources, warm_from, what_is_read(book)
        if data not in self._digests:
            self._digests[data] = data_digest(sources, warm_from, book)
        job = BacktestJob(book, sources, code_digest(), self._digests[data], self.plan.matrix.timeout_s, warm_from)
        return job._replace(scores_votes=self._scores_votes, verdicts=self._verdicts_digest(sources.verdicts))

    def _jobs(self, rows: Sequence[PlannedRun]) -> list[tuple[BacktestJob, list[PlannedRun]]]:
        """Return the distinct jobs of some rows, each with its rows, sorted by their data. Invalid rows fail here."""
        jobs: dict[str, BacktestJob] = {}
        rows_of = defaultdict[str, list[PlannedRun]](list)
        for row in rows:
            try:
                job = self.job(row)
            except QuorumError as error:
                self._note([row], failure(str(error)))
                continue
            if refusal := next(filter(None, map(self.plan.refused.get, row.candidate.parameters)), None):
                self._note([row], SweepOutcome(setting={}).refused(refusal))
                continue
            key = job.key
            jobs[key] = job
            rows_of[key].append(row)
        return sorted(((job, rows_of[key]) for key, job in jobs.items()), key=lambda each: each[0].data)

    def _screen(self, rows: Sequence[PlannedRun]) -> None:
        allowed = []
        for job, alike in self._jobs(rows):
            try:
                check_allowed(job.book)
                allowed.append((job, alike))
            except NeedsEngineError as error:
                self._handed_over |= dict.fromkeys(alike, str(error))

        for index, result in self._pool.run(worker.screen, [job for job, _ in allowed]):
            alike = allowed[index][1]
            if isinstance(result, str):
                self._handed_over |= dict.fromkeys(alike, result)
            else:
                self._note(alike, result, is_new=True)

    def _replay(self, rows: Sequence[PlannedRun]) -> None:
        history = cassette_history(self._cassette)
        missing = []
        for job, alike in self._jobs(rows):
            if outcome := self._without_replay(job, history):
                self._note(alike, outcome)
            else:
                missing.append((job, alike))

        answers = cassette_history(self._cassette)[-1]
        sent = [job._replace(answers=answers) if job.sources.cassette else job for job, _ in missing]
        for index, result in self._pool.run(worker.backtest, sent):
            if (
                self._store
                and result
                and sent[index].can_be_stored
                and not (result.failure or unconfirmed(sent[index].book, result.caveats))
            ):
                self._store.add(sent[index].key, sent[index].answers, result)
            self._note(missing[index][1], result, is_new=True)

    def _without_replay(self, job: BacktestJob, history: list[str]) -> SweepOutcome | None:
        """Return the stored outcome, or ask the models and return a failure if answers are missing.

        A book that had all its answers is not affected by later ones. One that goes on without them may be.
        """
        book = job.book
        sources = job.sources
        usable = history[-1:] if sources.cassette and not asks(book) else history
        stored = self._store.find(job.key, usable) if self._store and job.can_be_stored else None
        if stored or not (self._asker and asks(book)):
            return stored
        missing = self._asker.ask(book, span_of(sources, job.warm_from_ns), sources.verdicts)
        return failure(missing) if missing else None

    def _note(self, rows: Sequence[PlannedRun], outcome: SweepOutcome | None, *, is_new: bool = False) -> None:
        """Keep the outcome of some rows. None means that its process has died."""
        if outcome is None:
            outcome = failure(f"{DIED}, or it took longer than timeout_s" if self.plan.matrix.timeout_s else DIED)
        if not outcome.failure:
            outcome = self._judged(rows[0], outcome)

        # Only its own returns take room. The days and the market's returns are mostly those of the outcome before.
        names = "days", "utc_days", "market", "market_swings", "cash"
        same = {name: getattr(self._newest, name) for name in names}
        same = {name: each for name, each in same.items() if each == getattr(outcome, name)}
        outcome = replace(outcome, returns=array("d", outcome.returns), modules={}, **same)
        if not self.plan.chains_runs:
            outcome = replace(outcome, activity=None)
        if outcome.days:
            self._newest = outcome

        self.outcomes |= dict.fromkeys(rows, outcome)
        self.replayed += is_new
        self._advance(is_new, len(rows) - is_new)

    def _judged(self, row: PlannedRun, outcome: SweepOutcome) -> SweepOutcome:
        """Return an outcome without its figures if one of its caveats refuses it. The other rows go on."""
        book = self.books[row]
        setting = row.candidate.setting
        caveats = tuple(each for each in outcome.caveats if not is_unit_shown(each, setting, self.plan.varied))
        if refusal := unconfirmed(book, caveats):
            return outcome.refused(refusal)
        alone = unconfirmed(book, outcome.caveats)
        return replace(outcome, caveats=caveats, allow=(*book.replay.allow, alone.code) if alone else ())


def agree(screened: SweepOutcome, proved: SweepOutcome) -> bool:
    """Return whether a screened outcome has the trades of the full engine's, and nearly its equity on every day."""

    def facts(outcome: SweepOutcome) -> tuple[object, ...]:
        return outcome.failure, outcome.trades, outcome.fills, outcome.traded_to_the_end, outcome.days

    if facts(screened) != facts(proved):
        return False
    growth = [np.cumprod(1 + np.asarray(each.returns)) for each in (screened, proved)]
    return np.allclose(growth[0], growth[1], rtol=SCREENING_TOLERANCE, atol=0)


@contextmanager
def progress(rows: int) -> Iterator[Advance]:
    """Show a progress bar of backtests.

    Cached results are taken off the total, so they do not distort the time left.
    """
    with ProgressBar() as bar:
        task = bar.add_task("backtests", total=rows)

        def advance(ended: int, spared: int) -> None:
            shown = bar.tasks[0]
            shown.total = (shown.total or 0) - spared  # `update` would forget the speed
            bar.update(task, advance=ended, description=f"{shown.completed + ended:,} of {shown.total:,} backtests")

        yield advance
