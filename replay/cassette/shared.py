"""What the runs of a sweep share in one process: every verdict, and the questions that a scan can answer by itself.

A question contains nothing about the portfolio, so runs that differ only in how they trade ask the same ones. The first
of them asks, and the others apply its batches.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from quorum.agents.analysts import instruction_of
from quorum.connectors.voters import offline_voters
from quorum.replay.archive.files import Place
from quorum.replay.cassette.ahead import AskAhead, ask_ahead
from quorum.replay.cassette.apply import Batch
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

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the verdict on a request."""
        place = request.id, request.prompt_sha256
        answer = self._answers.get(place)
        if answer is None:
            answer = self._answers[place] = self._gateway.answer(request)
        return answer


class SharedAnswers:
    """The sources of answers for the runs of one process."""

    def __init__(self, run: Place | None, cassette: Path | None) -> None:
        """Read the verdicts of a run and of a cassette."""
        self._run, self._asked = run, None if cassette is None else load_asked(cassette)
        self._recorded = RecordedVerdicts.load(run) if run else RecordedVerdicts()
        self._verdicts: dict[bytes, dict[tuple[str, str], Verdict]] = {}
        self._batches: dict[bytes, dict[int, Batch]] = {}
        """By the settings that decide questions and votes, the most recently used last."""

    def for_run(self, book: Book) -> tuple[SharedGateway, AskAhead | None]:
        """Return the two sources of a run's answers. Raises BookError, see `check_voters`."""
        check_voters(self._run, book)
        voters = msgspec.json.encode((book.models, book.on_unrecorded))
        settings = book.name, book.features, book.analysts, book.consensus, book.strategy.override_confidence
        key = voters + msgspec.json.encode((settings, instruction_of(book)))
        batches = self._batches[key] = self._batches.pop(key, {})
        if len(self._batches) > MAX_KEPT:
            del self._batches[next(iter(self._batches))]
        gateway = ReplayGateway(book, self._recorded, offline_voters(book), self._asked)
        return SharedGateway(gateway, self._verdicts.setdefault(voters, {})), ask_ahead(book, gateway, shared=batches)
