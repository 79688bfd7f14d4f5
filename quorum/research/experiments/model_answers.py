"""Asks models for an experiment. Only the process that leads it asks, so one cap holds for any number of workers.

All calls belong to one recording, which never ends. The cassette lists each call before it is made, so a resumed
experiment knows what a killed one spent.
"""

import os
import threading
from collections.abc import Iterable, Sequence
from decimal import Decimal
from functools import partial
from pathlib import Path
from uuid import uuid4

from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.books.consent import agreed_to
from quorum.connectors.budget import CappedBudget
from quorum.replay.cassette.ask_models import InterruptedRecordingError, Recording
from quorum.replay.cassette.find_questions import MOSTLY, ArchiveSpan, record_span, unanswered, unusable
from quorum.replay.cassette.gateway import parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.progress import asking_progress
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.shared_data import archive_settings
from quorum.research.experiments.sweep_questions import question_settings
from quorum.runs.cassette import read_entries
from quorum.schemas.book.book import Book
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.errors import BookError, QuorumError, StoppedError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, VerdictRequested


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
        verdicts: Place | None = None,
        *,
        is_agreed: bool = False,
    ) -> None:
        """Raise BookError if the experiment began with another cassette, because that one knows what was spent.

        What `verdicts` has recorded is not asked again. `is_agreed` says whether `budget_usd` is the user's consent.
        """
        self.verdicts = verdicts
        self._recorded = RecordedVerdicts.load(verdicts) if verdicts else RecordedVerdicts()
        self.cassette = cassette.resolve()
        folder = store.folder.resolve()
        place = os.path.relpath(self.cassette, folder)
        if (first := store.first("cassette", place)) != place:
            raise BookError(
                f"{store.folder}: its spending is recorded in {(folder / first).resolve()}; keep that cassette, or"
                " start a new experiment with --out"
            )
        self._run = store.first("recording", uuid4().hex)
        self._capped = partial(capped, budget_usd=budget_usd, is_agreed=is_agreed)
        self._asked: dict[tuple[object, ...], str] = {}

    def ask(self, book: Book, span: ArchiveSpan) -> str:
        """Ask the models the questions of one backtest, and save their answers in the cassette.

        Return why answers are missing or unusable, or "" if none is. Raises KeyboardInterrupt if interrupted.
        """
        key = questions(book, span)
        if key not in self._asked:
            try:
                self._asked[key] = self._record(book, span)
            except InterruptedRecordingError:
                raise KeyboardInterrupt from None
            except StoppedError as error:  # this book failed; others with the same questions may not
                return str(error)
            except QuorumError as error:
                self._asked[key] = str(error)
        return self._asked[key]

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
        return budget.spent()

    def _record(self, book: Book, span: ArchiveSpan) -> str:
        book = self._capped(book)
        stopping = threading.Event()
        with asking_progress(stopping.set) as show:
            asked = record_span(
                book, span, self.cassette, self._recorded, lambda _: None, show, stopping, run=self._run, ends=False
            )
        return "; ".join(unanswered(asked) + unusable(asked, MOSTLY))
