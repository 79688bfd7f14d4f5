"""The verdicts that the runs of a sweep share in one process.

A question contains nothing about the portfolio, so runs that differ only in how they trade ask the same ones. The first
of them asks, and the others reuse its verdicts.
"""

from pathlib import Path

import msgspec

from quorum.agents.consensus.prompt import instruction_of
from quorum.archive.reader.files import Place
from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.gateway import ReplayGateway, load_asked, parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict, check_voters
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import VerdictRequested

MAX_KEPT_VERDICTS = 300_000
"""Number of verdicts, of 1 to 2 kB each, that are kept besides those that the current run uses."""


class SharedGateway:
    """Reuses answers from earlier runs to the same question, and asks the gateway for others."""

    def __init__(self, gateway: ReplayGateway, answers: dict[tuple[str, str], Verdict]) -> None:
        """Wrap a gateway. `answers` must come from books with the same models."""
        self._gateway = gateway
        self._answers = answers

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the cached verdict of an earlier backtest on the same request, or else ask the gateway."""
        place = request.id, request.prompt_sha256
        answer = self._answers.get(place)
        if answer is None:
            answer = self._answers[place] = self._gateway.answer(request)
        return answer


class SharedAnswers:
    """The models' answers that all of a sweep's backtests in one process share."""

    def __init__(self, run: Place | None, cassette: Path | None) -> None:
        """Read the verdicts of a run and of a cassette."""
        self._run = run
        self._asked = None if cassette is None else load_asked(cassette)
        self._recorded = RecordedVerdicts.load(run) if run else RecordedVerdicts()
        self._kept: dict[bytes, dict[tuple[str, str], Verdict]] = {}
        """By the settings that decide the questions, the most recently used last."""

    def for_run(self, book: Book) -> SharedGateway:
        """Return a gateway for one backtest, which reuses the answers of earlier ones with the same voter settings.

        Raises BookError if the book's voters do not match those of the recorded run; see `check_voters`.
        """
        check_voters(self._run, book)
        asking = book.name, book.models, book.on_unrecorded, book.features, book.analysts, instruction_of(book)
        key = msgspec.json.encode((asking, parameters_of(book)))
        kept = self._kept.pop(key, {})
        while sum(map(len, self._kept.values())) > MAX_KEPT_VERDICTS:
            del self._kept[next(iter(self._kept))]
        self._kept[key] = kept
        return SharedGateway(ReplayGateway(book, self._recorded, offline_voters(book), self._asked), kept)
