"""Asks models for an experiment. Only the process that leads it asks, so one cap holds for any number of workers.

All calls belong to one recording. The cassette lists each call before it is made, so a resumed experiment knows what a
killed one spent.
"""

import os
import threading
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import cache, partial
from pathlib import Path
from uuid import uuid4

import msgspec
from msgspec.structs import replace

from quorum.agents.consensus.prompt import instruction_of
from quorum.archive.reader.files import Place
from quorum.books.consent import agreed_to
from quorum.connectors.budget import CappedBudget
from quorum.replay.cassette.ask_models import InterruptedRecordingError, Recording, recorded_run
from quorum.replay.cassette.find_questions import (
    MOSTLY,
    ArchiveSpan,
    asked_outside,
    check_answered,
    record_span,
    unanswered,
    unusable,
)
from quorum.replay.cassette.gateway import parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.progress import asking_progress
from quorum.replay.settings import Sources
from quorum.research.experiments.plan import ExperimentPlan
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.shared_data import archive_settings
from quorum.runs.cassette import RunMark, read_entries
from quorum.schemas.book.book import Book
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, QuorumError, StoppedError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, VerdictRequested


def asks(book: Book) -> bool:
    """Return whether a book has models that must be asked before its replay."""
    return book.on_unrecorded == "ask" and bool(asked_outside(book))


def question_settings(book: Book) -> bytes:
    """Return the settings that determine which questions are asked. Limits and stops usually do not."""
    if book.questions_depend_on_trades or book.questions_follow_rule:
        return encode(book)
    costs = [getattr(book.venue, name) for name in (*Fees.__struct_fields__, "fees")], book.instruments
    shown = {"horizon": book.strategy.bias_ttl_min, "costs": costs, "rule": book.strategy.rule}
    weighted = book.votes_on_weights and book.instruments
    terms = (
        instruction_of(book),
        book.documents,
        weighted,
        book.execution.at == "same_close",
        [(each.name, each.traded, each.member) for each in book.instruments],
        {name: value for name, value in shown.items() if book.shows(name)},
    )
    return msgspec.json.encode((book.name, book.features, book.text, book.analysts, book.models, book.consensus, terms))


def span_of(sources: Sources, warm_from_ns: int) -> ArchiveSpan:
    """Return the part of an archive about which a backtest asks."""
    return ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns, warm_from_ns)


def recording_of(plan: ExperimentPlan) -> str:
    """Return the id of a sweep's recording. It is the same in any folder, so that no new attempt gets a new budget."""
    file = next(iter(plan.books.values()))
    book = file.build(file.data)
    sources = file.sources(book, (plan.periods[0].start, plan.periods[-1].end))
    return recorded_run(book, sources.archive, sources.start_ns, sources.end_ns)


def questions(book: Book, span: ArchiveSpan) -> tuple[object, ...]:
    """Return a key that is equal for backtests that would ask the models the same questions."""
    return span, archive_settings(book), question_settings(book)


def left_to_ask(book: Book, requests: Iterable[VerdictRequested], recorded: RecordedVerdicts) -> list[VerdictRequested]:
    """Return the requests to models for which `recorded` has no answer yet, without duplicates."""
    parameters = parameters_of(book)
    return list({each.id: each for each in requests if recorded.find(each, parameters[each.model]) is None}.values())


def capped(book: Book, budget_usd: Decimal | None, *, is_agreed: bool = True) -> Book:
    """Return a book that spends at most `budget_usd` in a run, if that is given and below its own cap.

    Unless the amount `is_agreed` by the user, it only limits the spending, and is no consent to it.
    """
    if budget_usd is None:
        return book
    cap = min(usd for usd in (book.budget.per_run_usd, budget_usd) if usd is not None)
    book = replace(book, budget=replace(book.budget, per_run_usd=cap))
    if not is_agreed:
        return book
    return agreed_to(book, [*book.budget.agreed_limits, "budget.per_run_usd"], book.budget.agreed)


class Asker:
    """Asks the models before an experiment's backtests, within one budget, and saves their answers in the cassette."""

    def __init__(
        self,
        store: ResultStore,
        cassette: Path,
        budget_usd: Decimal | None,
        *,
        is_agreed: bool = False,
        recording: str = "",
        raises: bool = False,
    ) -> None:
        """Raise BookError if the folder's spending is in another cassette. `is_agreed` makes `budget_usd` a consent.

        The spending counts for as long as the folder exists, or with the id of a `recording` until `finish`. With
        `raises`, a missing answer is an error.
        """
        self.cassette = cassette.resolve()
        self._ends = bool(recording)
        self._run = recording or self._recording_in(store)
        self._raises = raises
        self._capped = partial(capped, budget_usd=budget_usd, is_agreed=is_agreed)
        self._recorded = cache(lambda verdicts: RecordedVerdicts.load(verdicts) if verdicts else RecordedVerdicts())
        self._asked: dict[tuple[object, ...], str] = {}
        self._last_book: Book | None = None

    def _recording_in(self, store: ResultStore) -> str:
        folder = store.folder.resolve()
        place = os.path.relpath(self.cassette, folder)
        if (first := store.first("cassette", place)) != place:
            raise BookError(
                f"{store.folder}: its spending is recorded in {(folder / first).resolve()}; keep that cassette, or"
                " start a new experiment with --out"
            )
        return store.first("recording", uuid4().hex)

    def ask(self, book: Book, span: ArchiveSpan, verdicts: Place | None = None) -> str:
        """Ask the questions of one backtest that `verdicts` does not answer, and save the answers in the cassette.

        Return why answers are missing or unusable, or "" if none is. Raises KeyboardInterrupt if interrupted.
        """
        key = verdicts, *questions(book, span)
        if key not in self._asked:
            try:
                self._asked[key] = self._record(book, span, self._recorded(verdicts))
            except InterruptedRecordingError as error:
                raise KeyboardInterrupt(str(error)) from None
            except StoppedError as error:  # this book failed; others with the same questions may not
                return str(error)
            except QuorumError as error:
                if self._raises:
                    raise
                self._asked[key] = str(error)
        return self._asked[key]

    def finish(self) -> None:
        """End a recording in which every question has its answer, so that the next sweep has its whole budget."""
        if self._ends and self._last_book and not any(self._asked.values()):
            with Recording(self._last_book, self.cassette, self._run) as recording:
                recording.finish(threading.Event())

    def ask_these(self, book: Book, requests: Sequence[VerdictRequested]) -> str:
        """Send the given requests, such as those of a memorization test, and save the answers in the cassette.

        Return why answers are missing, or "" if none is. Raises KeyboardInterrupt if interrupted.
        """
        book = self._capped(book)
        stopping = threading.Event()
        try:
            with asking_progress(stopping.set) as show, Recording(book, self.cassette, self._run) as recording:
                recording.ask(left_to_ask(book, requests, recording.asked.recorded), show, stopping)
                return "; ".join(unanswered(recording.finish(stopping, ends=False)))
        except InterruptedRecordingError:
            raise KeyboardInterrupt from None
        except QuorumError as error:
            return str(error)

    def spent(self) -> Decimal:
        """Return the USD that the experiment has spent on models, including before it was resumed.

        A call whose end was not recorded counts at the most that it could have cost.
        """
        budget = CappedBudget(BudgetSettings())
        for _, run, what in read_entries(self.cassette):
            if run == self._run and isinstance(what, ModelCallStarted | ModelCallEnded):
                budget.apply(what, in_run=True)
            elif isinstance(what, RunMark) and what.ended and what.run == self._run:
                budget = CappedBudget(BudgetSettings())
        return budget.spent()

    def _record(self, book: Book, span: ArchiveSpan, recorded: RecordedVerdicts) -> str:
        book = self._capped(book)
        stopping = threading.Event()
        with asking_progress(stopping.set) as show:
            asked = record_span(
                book, span, self.cassette, recorded, lambda _: None, show, stopping, run=self._run, ends=False
            )
        self._last_book = book
        if self._raises:
            check_answered(book, asked)
        return "; ".join(unanswered(asked) + unusable(asked, MOSTLY))
