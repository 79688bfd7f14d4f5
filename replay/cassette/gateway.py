"""The model gateway of a replay: answers requests from the record, or from an offline voter, or not at all.

A recorded verdict costs nothing, but its event contains the recorded figures. The log of a replay therefore equals the
log that it replays, byte for byte. Each answer arrives after its own latency, even past the deadline. Outside models
are never called here: `replay.cassette.ask` asks them beforehand.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from decimal import Decimal
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from quorum.connectors.voters import Answer, Failure, Voter
from quorum.replay.cassette.recorded import Key, RecordedVerdicts, Verdict, verdicts_of
from quorum.reports.measures.answers import Coverage
from quorum.schemas.base import NS_PER_MS, NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.verdicts import NOTHING, FailReason, VerdictFailed, VerdictGiven, VerdictRequested
from quorum.storage.cassette import read_cassette

Sourced = tuple[Verdict, Literal["recorded", "asked", "unanswered"]]
"""A verdict, and the field of `Coverage` that counts it."""


class NotRecordedError(QuorumError):
    """An outside model has no recorded answer to a question, and the book is set to ask it."""


class Asked:
    """Answers and failures of the model calls that were made for a run."""

    def __init__(self, recorded: RecordedVerdicts) -> None:
        """`recorded` contains the cassette's verdicts; new ones are added to it."""
        self.recorded = recorded
        self.requests: set[str] = set()
        """Ids of the requests that were answered for this run."""
        self.unusable = 0
        """Number of those answers that are no vote."""
        self.failed: dict[Key, Failure] = {}
        """Requests that were not sent, or that failed without a result to keep, by model, parameters and prompt."""
        self.calls: Counter[str] = Counter()
        self.cost_usd: dict[str, Decimal] = {}
        self.coverage: dict[str, Coverage] = {}
        """How each model has answered all questions of the recorded span, including those asked earlier."""


class ReplayGateway:
    """Answers requests. An answer depends on the request, the record and the book, never on earlier requests."""

    def __init__(
        self,
        book: Book,
        recorded: RecordedVerdicts,
        voters: Mapping[str, Voter],
        asked: Asked | None = None,
    ) -> None:
        """`voters` maps the book's model names to offline voters, which answer requests that have no recorded answer.

        Answers in `asked` are used if `recorded` has none.
        """
        self._book = book
        self._recorded = recorded
        self._asked = Asked(RecordedVerdicts()) if asked is None else asked
        self._voters = voters
        self._coverage: dict[str, Coverage] = {}
        self._parameters = parameters_of(book)

    @property
    def coverage(self) -> dict[str, Coverage]:
        """Counts by model, sorted by name, for `summary.json`."""
        for model, calls in self._asked.calls.items():
            count = self._count(model)
            count.calls, count.cost_usd = calls, self._asked.cost_usd.get(model, NOTHING)
        return dict(sorted(self._coverage.items()))

    def _count(self, model: str) -> Coverage:
        count = self._coverage.get(model)
        if count is None:
            count = self._coverage[model] = Coverage()
        return count

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the verdict on a request, observed at the request's time plus its latency.

        Without a recorded answer, raises QuorumError if the book sets `on_unrecorded: fail`, NotRecordedError if it
        sets `ask` and the model is an outside one, and BookError if the book does not define the model.
        """
        count = self._count(request.model)
        count.requests += 1  # even if this raises, because an audit goes on with the run's own verdict
        verdict, source = self._find(request)
        if type(verdict) is VerdictFailed:
            count.failed[verdict.reason] = count.failed.get(verdict.reason, 0) + 1
            count.first_failure = count.first_failure or verdict.detail
        elif verdict.latency_ms > 1_000 * self._book.analysts.deadline_s:
            count.late += 1
        if source == "asked":
            count.asked += 1
        elif source == "recorded":
            count.recorded += 1
            count.recorded_cost_usd += verdict.cost_usd
        else:
            count.unanswered += 1
            count.over_budget += type(verdict) is VerdictFailed and verdict.reason == "over_budget"
        return verdict

    def _find(self, request: VerdictRequested) -> Sourced:
        parameters = self._parameters.get(request.model, "")
        found = self._recorded.find(request, parameters) or self._asked.recorded.find(request, parameters)
        if found is None:
            return self._unrecorded(request)
        return as_answer_to(found, request), "asked" if request.id in self._asked.requests else "recorded"

    def key(self, request: VerdictRequested) -> Key:
        """Return the key under which a request's answer is recorded."""
        return request.model, self._parameters.get(request.model, ""), request.prompt_sha256

    def _unrecorded(self, request: VerdictRequested) -> Sourced:
        policy = self._book.on_unrecorded
        if policy == "fail":
            raise QuorumError(
                f"book {self._book.name}: no recorded verdict of model {request.model!r} for question"
                f" {request.question} on {request.instrument} (prompt {request.prompt_sha256[:12]}); record one, or set"
                " on_unrecorded to ask or hold"
            )
        latency_ms = self._latency_ms(request.model)
        voter = self._voters.get(request.model)
        if policy != "hold" and voter is not None:
            answer = voter.answer(request, (request.deadline_at - request.observed_at) / NS_PER_S)
            return answered(request, answer, latency_ms), "asked"
        failure = self._failure(request, policy)
        return failed(request, failure.reason, latency_ms, failure.detail), "unanswered"

    def _failure(self, request: VerdictRequested, policy: str) -> Failure:
        """Return why a request has no answer. Raises NotRecordedError if the model has yet to be asked."""
        if policy != "ask":
            return Failure(reason="not_recorded")
        if not self._book.models[request.model].is_outside:
            raise self._unknown(request.model)
        known = self._asked.failed.get(self.key(request))
        if known is None:
            raise NotRecordedError(
                f"book {self._book.name}: model {request.model!r} has no recorded answer to question"
                f" {request.question} on {request.instrument}; add --cassette DIR to ask it and record the answer,"
                " or set on_unrecorded to fallback or hold"
            )
        return known

    def _latency_ms(self, model: str) -> int:
        settings = self._book.models.get(model)
        if settings is None:
            raise self._unknown(model)
        return settings.latency_ms

    def _unknown(self, model: str) -> BookError:
        known = ", ".join(sorted(self._book.models)) or "none"
        return BookError(
            f"book {self._book.name}: analysts.models names {model!r}, which is not under models ({known}); add it"
        )


def parameters_of(book: Book) -> dict[str, str]:
    """Return the parameter digest of each outside model, by its name in the book."""
    outside = {name: model for name, model in book.models.items() if model.is_outside}
    if not outside:
        return {}
    from quorum.connectors.models.provider import parameters_sha256  # noqa: PLC0415 - most books do not need it

    return {name: parameters_sha256(model) for name, model in outside.items()}


def answered(request: VerdictRequested, answer: Answer, latency_ms: int) -> Verdict:
    """Convert an answer into the verdict on a request, observed `latency_ms` after it."""
    reply = answer.said
    if isinstance(reply, Failure):
        return replace(
            failed(request, reply.reason, latency_ms, reply.detail),
            parameters_sha256=answer.parameters_sha256,
            prompt_tokens=answer.prompt_tokens,
            reply_tokens=answer.reply_tokens,
            cost_usd=answer.cost_usd,
        )
    at = request.observed_at + latency_ms * NS_PER_MS
    return VerdictGiven(
        id=verdict_id(request.id, request.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        cause=request.id,
        question=request.question,
        instrument=request.instrument,
        model=request.model,
        action=reply.action,
        confidence=reply.confidence,
        size_hint=reply.size_hint,
        stop_price=reply.stop_price,
        target_price=reply.target_price,
        horizon_ms=reply.horizon_ms,
        reasoning=reply.reasoning,
        key_factors=reply.key_factors,
        risk_note=reply.risk_note,
        prompt_sha256=request.prompt_sha256,
        reply_sha256=answer.reply_sha256,
        parameters_sha256=answer.parameters_sha256,
        model_version=answer.model_version,
        prompt_tokens=answer.prompt_tokens,
        reply_tokens=answer.reply_tokens,
        cost_usd=answer.cost_usd,
        latency_ms=latency_ms,
    )


def failed(request: VerdictRequested, reason: FailReason, latency_ms: int, detail: str = "") -> VerdictFailed:
    """Return the verdict for a request without a usable answer, observed `latency_ms` after it."""
    at = request.observed_at + latency_ms * NS_PER_MS
    return VerdictFailed(
        id=verdict_id(request.id, request.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        cause=request.id,
        question=request.question,
        instrument=request.instrument,
        model=request.model,
        reason=reason,
        detail=detail,
        prompt_sha256=request.prompt_sha256,
        latency_ms=latency_ms,
    )


def as_answer_to(recorded: Verdict, request: VerdictRequested) -> Verdict:
    """Return a recorded verdict as the answer to this request. Its content is kept; its envelope is new."""
    at = request.observed_at + recorded.latency_ms * NS_PER_MS
    return replace(
        recorded,
        id=verdict_id(request.id, recorded.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        seq=0,
        cause=request.id,
        question=request.question,
        instrument=request.instrument,
    )


def verdict_id(request: str, model: str) -> str:
    """Return the id of a model's answer to a request."""
    return derived_id(request, f"gateway:{model}", 0)


def load_asked(cassette: Path) -> Asked:
    """Read a cassette, which may not exist yet. Raises ArchiveError with the position of any damage."""
    return Asked(RecordedVerdicts(verdicts_of(read_cassette(cassette))))
