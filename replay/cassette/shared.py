"""What the runs of a sweep share in one process: every verdict, and the questions that a scan can answer by itself.

A question contains nothing about the portfolio, so runs that differ only in how they trade ask the same ones. The first
of them asks. The others apply its answers like those of a recorded run.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from quorum.connectors.voters import offline_voters
from quorum.replay.archive.files import Place
from quorum.replay.cassette.apply import RecordedAnswers, answers_to, can_apply, load_recorded_answers
from quorum.replay.cassette.gateway import ReplayGateway, load_asked
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.replay.cassette.voters import check_voters
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import VerdictRequested

MAX_KEPT = 8
"""Number of different ways to ask and to count votes whose questions are kept."""


class SharedGateway:
    """Reuses answers from earlier runs to the same question, and asks the gateway for others."""

    def __init__(self, gateway: ReplayGateway, answers: dict[tuple[str, str], Verdict]) -> None:
        """Wrap a gateway. `answers` must come from books with the same models."""
        self._gateway, self._answers = gateway, answers
        self._requests: dict[tuple[str, str], VerdictRequested] = {}

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the verdict on a request."""
        place = request.id, request.prompt_sha256
        answer = self._answers.get(place)
        if answer is None:
            answer = self._answers[place] = self._gateway.answer(request)
        self._requests[place] = request
        return answer

    def recorded_answers(self, book: Book) -> RecordedAnswers:
        """Return the questions that have been answered so far, for a replay of `book`."""
        verdicts = RecordedVerdicts((id, self._answers[id, prompt]) for id, prompt in self._requests)
        return answers_to((each for each in self._requests.values() if each.model == book.asked[0]), verdicts, book)


class SharedAnswers:
    """The sources of answers for the runs of one process."""

    def __init__(self, run: Place | None, cassette: Path | None) -> None:
        """Read the verdicts of a run and of a cassette."""
        self._run, self._asked = run, None if cassette is None else load_asked(cassette)
        self._recorded = RecordedVerdicts.load(run) if run else RecordedVerdicts()
        self._verdicts: dict[bytes, dict[tuple[str, str], Verdict]] = {}
        self._kept: dict[bytes, RecordedAnswers | SharedGateway] = {}
        """By what decides questions and votes: their answers, or the gateway of the only run that has asked them."""

    def for_run(self, book: Book) -> tuple[SharedGateway, RecordedAnswers | None]:
        """Return the gateway for a run, and the answers that it may apply. Raises BookError, see `check_voters`."""
        check_voters(self._run, book)
        voters = msgspec.json.encode((book.models, book.on_unrecorded))
        gateway = SharedGateway(
            ReplayGateway(book, self._recorded, offline_voters(book), self._asked),
            self._verdicts.setdefault(voters, {}),
        )
        if not can_apply(book):
            return gateway, None
        settings = book.name, book.features, book.analysts, book.consensus, book.strategy.override_confidence
        key = voters + msgspec.json.encode(settings)
        known = self._kept.pop(key, None)
        if isinstance(known, SharedGateway):
            known = known.recorded_answers(book)
        elif known is None and self._run is not None:
            known = load_recorded_answers(self._run, book, self._recorded)
        self._kept[key] = gateway if known is None else known
        if len(self._kept) > MAX_KEPT:
            del self._kept[next(iter(self._kept))]
        return gateway, known
