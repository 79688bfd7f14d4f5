"""Where an audit gets the answers of voters.

Each verdict is computed again, or looked up in the source that the run used. If neither is possible, the run's own
verdict is taken on trust, and counted. Its envelope is always rebuilt: which model answered what, and when, follows
from the question and the latency.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.connectors.store.protocol import place_of
from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.gateway import ReplayGateway, as_answer_to, failed, load_asked, parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.replay_inputs import Replayed
from quorum.runs.rundir import REPLAYED, RunDir
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven, VerdictRequested

NEVER_MS = 10 * 365 * 86_400_000
"""Latency of an answer that would have arrived after the end of the run."""


class AuditGateway(ReplayGateway):
    """Supplies the models' answers during an audit, as they were in the original run."""

    def __init__(self, run: RunDir, book: Book, replayed: Replayed | None, archive: Place) -> None:
        """Open the sources of the run's verdicts. Raises ArchiveError if one is damaged.

        A bucket is read only if it is the `archive` that the user named. Otherwise it counts as missing.
        """
        self.missing: list[str] = []
        """Sources of verdicts that no longer exist or have changed."""
        self.trusted: Counter[str] = Counter()
        """Number of verdicts for which the run itself is the only evidence, by description."""

        recorded = RecordedVerdicts()
        asked = None
        if replayed is None and parameters_of(book):
            self.missing.append(REPLAYED)
        if replayed is not None and replayed.verdicts:
            if _is_unchanged(replayed, run.root, archive):
                recorded = RecordedVerdicts.load(place_of(replayed.verdicts))
            else:
                self.missing.append(replayed.verdicts)
        if replayed is not None and replayed.cassette:
            if Path(replayed.cassette).is_dir():
                asked = load_asked(Path(replayed.cassette))
            else:
                self.missing.append(replayed.cassette)

        self._sources = [recorded, *([asked.recorded] if asked else [])]
        super().__init__(book, recorded, offline_voters(book), asked)
        self._written: Iterator[Verdict] = run.events(JOURNAL, VerdictGiven, VerdictFailed)
        self._ahead: dict[str, Verdict] = {}
        self._may_differ = bool(self._parameters or len(recorded) or self.missing)

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the verdict that the audited run should have got for a request: recomputed, or from its source.

        The run's own verdict is used, and counted in `trusted`, if its source is gone or has changed, or if it is an
        outside model's failure, which no cassette keeps.
        """
        if not self._may_differ:
            return super().answer(request)

        found = None
        with suppress(QuorumError):  # a missing verdict ended the run, or its source is missing now
            found = super().answer(request)
        recorded = self._recorded_verdict(request.id)
        if recorded is None:
            return found or failed(request, "not_recorded", NEVER_MS)

        # The run's verdict is proven if it equals the recomputed one, or any that its sources have for the request.
        expected = self._as_answer_to(recorded, request)
        if expected == found or any(self._as_answer_to(one, request) == expected for one in self._answers(request)):
            return expected

        if self.missing:
            source = " and ".join(self.missing)
            self.trusted[f"verdicts of model {request.model}, because {source} is gone or has changed"] += 1
            return expected
        if isinstance(recorded, VerdictFailed) and request.model in self._parameters:
            self.trusted[f"failures of model {request.model}, because a cassette keeps only answers"] += 1
            return expected
        return found or failed(request, "not_recorded", recorded.latency_ms, "no record holds this verdict")

    def _recorded_verdict(self, request: str) -> Verdict | None:
        """Return the run's own answer to a request, reading ahead in its journal as far as necessary."""
        while request not in self._ahead:
            verdict = next(self._written, None)
            if verdict is None:
                return None
            self._ahead[verdict.request_id] = verdict
        return self._ahead.pop(request)

    def _answers(self, request: VerdictRequested) -> list[Verdict]:
        """Return all verdicts that the run's sources have for a request."""
        parameters = self._parameters.get(request.model, "")
        return [one for source in self._sources for one in source.answers(request, parameters)]

    def _as_answer_to(self, verdict: Verdict, request: VerdictRequested) -> Verdict:
        """Return the content of a verdict as the answer to a request, with a new envelope."""
        content = replace(verdict, model=request.model, prompt_sha256=request.prompt_sha256)
        return as_answer_to(content, request)

    def covered(self, stated: Mapping[str, AnswerCoverage]) -> dict[str, AnswerCoverage]:
        """Return, by model, the counts of how its requests were answered. `stated` has those of the run's summary.

        For outside models, and for all models if a source of verdicts is missing, only `requests` is counted again. An
        audit cannot determine whether an answer was paid for in this run or in an earlier one.
        """
        counted = self.coverage
        as_stated = {model for model in stated if self.missing or model in self._parameters}
        return {
            model: replace(stated[model], requests=counted.get(model, AnswerCoverage()).requests)
            if model in as_stated
            else counted[model]
            for model in sorted(as_stated | counted.keys())
        }


def _is_unchanged(replayed: Replayed, run: Path, archive: Place) -> bool:
    """Return whether the verdicts that the run used are unchanged. The run that recorded them may be replaced."""
    place = place_of(replayed.verdicts)
    if isinstance(place, str):
        return place == archive
    return place.exists() and place.resolve() != run.resolve() and log_sha256_of(place) == replayed.verdicts_sha256


def trusted_searches(counts: Mapping[str, int]) -> Iterator[str]:
    """Yield a note on the document searches whose results an audit accepts from the log without verifying them."""
    if count := counts.get(PassagesRetrieved.__name__, 0):
        yield f"the results of {count:,} searches in documents, which an audit never repeats"
