"""Runs an experiment's backtests in worker processes, and reuses stored results whose inputs have not changed.

A failed backtest is reported but not stored, so the next run tries it again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from quorum.display.console import Bar
from quorum.replay.cassette.find_questions import Span, asked_outside
from quorum.replay.process_pool import DIED, Pool
from quorum.replay.settings import Sources
from quorum.reports.measures.sweep_outcomes import Outcome
from quorum.research.experiments.model_answers import Asker, asks
from quorum.research.experiments.plan import Candidate, Plan, Row, drawn
from quorum.research.experiments.result_store import Store
from quorum.research.experiments.sweep import archive_settings
from quorum.research.experiments.worker import Job, backtest, cassette_history, code_digest, data_digest, failure
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import QuorumError

Advance = Callable[[int, int], None]
"""Receives the number of backtests that just ended, and of rows that turned out to need none."""


class Runner:
    """Runs an experiment's backtests, each distinct one only once, and stores their results."""

    def __init__(
        self, plan: Plan, store: Store, pool: Pool, asker: Asker, advance: Advance, *, scores_votes: bool = False
    ) -> None:
        self.plan, self._scores_votes = plan, scores_votes
        self._store, self._pool, self._asker, self._advance = store, pool, asker, advance
        self.outcomes: dict[Row, Outcome] = {}
        self.books: dict[Row, Book] = {}
        """The books of the rows that have a valid one."""
        self.replayed = 0
        self._built: dict[Candidate, Book] = {}
        self._files: dict[tuple[str, ...], object] = {}
        self._digests: dict[tuple[object, ...], str] = {}

    def run(self, rows: Sequence[Row]) -> None:
        """Run these backtests, or load their stored results, and add the results to `outcomes`."""
        waiting: dict[Job, list[Row]] = defaultdict(list)
        for row in dict.fromkeys(row for row in rows if row not in self.outcomes):
            try:
                waiting[self._job(row)].append(row)
            except QuorumError as error:
                self.outcomes[row] = failure(str(error))
        history = cassette_history(self._asker.cassette)
        jobs = []
        for job, alike in waiting.items():
            if outcome := self._without_replay(job, self.books[alike[0]], history):
                self.outcomes |= dict.fromkeys(alike, outcome)
            else:
                jobs.append(job)
        self._advance(0, len(rows) - len(jobs))
        jobs.sort(key=lambda job: job.data)
        answers = cassette_history(self._asker.cassette)[-1]
        sent = [job._replace(answers=answers) if job.sources.cassette else job for job in jobs]
        for index, result in self._pool.run(backtest, sent):
            outcome = result or failure(f"{DIED}, or it took longer than timeout_s")
            if not outcome.failure:
                self._store.add(sent[index].key, sent[index].answers, outcome)
            self.outcomes |= dict.fromkeys(waiting[jobs[index]], outcome)
            self.replayed += 1
            self._advance(1, 0)

    def as_written(self, candidate: Candidate) -> list[Outcome]:
        """Return a configuration's result in each period, without random variations of costs or answers."""
        return [self.outcomes[row] for row in self.plan.repeats(candidate, self.plan.periods)[0]]

    def _book(self, candidate: Candidate) -> Book:
        """Build a candidate's book once. A search builds books for hours, and must not compare two edits of a file."""
        if candidate not in self._built:
            book = self.plan.book(candidate)
            names = tuple(value for value in candidate.setting.values() if isinstance(value, str))
            files = book.code, book.analysts.prompt
            if self._files.setdefault(names, files) != files:
                raise QuorumError(
                    f"{candidate.book}: its code or prompt was edited during the experiment; run it again"
                )
            self._built[candidate] = book
        return self._built[candidate]

    def _job(self, row: Row) -> Job:
        candidate, (start, end, warm_from, _) = row.candidate, row.window
        book = self.books[row] = drawn(self._book(candidate), row.seed, row.sample)
        cassette = self._asker.cassette if asked_outside(book) else None
        sources = Sources(
            archive=self.plan.books[candidate.book].archive, start_ns=start, end_ns=end, cassette=cassette
        )
        data = sources, warm_from, archive_settings(book)
        if data not in self._digests:
            self._digests[data] = data_digest(sources, warm_from, book)
        job = Job(encode(book), sources, code_digest(), self._digests[data], self.plan.matrix.timeout_s, warm_from)
        return job._replace(scores_votes=self._scores_votes)

    def _without_replay(self, job: Job, book: Book, history: list[str]) -> Outcome | None:
        """Return the stored outcome, or ask the models and return a failure if answers are missing.

        A book that had all its answers is not affected by later ones. One that goes on without them may be.
        """
        sources = job.sources
        stored = self._store.find(job.key, history[-1:] if sources.cassette and not asks(book) else history)
        if stored or not asks(book):
            return stored
        missing = self._asker.ask(book, Span(sources.archive, sources.start_ns, sources.end_ns, job.warm_from_ns))
        return failure(missing) if missing else None


@contextmanager
def progress(rows: int) -> Iterator[Advance]:
    """Show a progress bar of backtests.

    Cached results are taken off the total, so they do not distort the time left.
    """
    with Bar() as bar:
        task = bar.add_task("backtests", total=rows)

        def advance(ended: int, spared: int) -> None:
            shown = bar.tasks[0]
            shown.total = (shown.total or 0) - spared  # `update` would forget the speed
            bar.update(task, advance=ended, description=f"{shown.completed + ended:,} of {shown.total:,} backtests")

        yield advance
