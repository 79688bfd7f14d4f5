"""The questions that a book put to its models, each with the answers, the vote and the outcome."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Literal, get_args

import msgspec

from quorum.api.shared_results import Derived
from quorum.connectors.voters import Opinion
from quorum.projection.state import QuestionEnd
from quorum.projection.timeline.timeline import seq_of
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, QuestionScreened, Vote
from quorum.schemas.events.verdicts import (
    PORTFOLIO,
    Action,
    PricePart,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)

Result = Literal["consensus", "fallback", "disagreement", "no_quorum", "abstained", "superseded", "screened"]


class PredictionOutcome(msgspec.Struct, kw_only=True):
    """What the price did after a BUY or SELL, before costs."""

    horizon_ms: int
    return_pct: float
    correct: bool


class ModelAnswer(msgspec.Struct, kw_only=True):
    """What one model said. Its texts may quote tweets: treat them as untrusted."""

    model: str
    event: str | None = None
    """Id of the verdict in the log."""
    action: Action | None = None
    """Null if the model gave no usable answer."""
    confidence: float | None = None
    """0 with HOLD is an abstention."""
    counted_as: Action | None = None
    """HOLD if the confidence was below the book's minimum. Null if no vote counted this answer."""
    weights: dict[str, float] | None = None
    """Its answer to a question about the portfolio, where the action means nothing."""
    failure: str = ""
    reasoning: str = ""
    key_factors: tuple[str, ...] = ()
    risk_note: str = ""
    outcome: PredictionOutcome | None = None


class RecordedVote(msgspec.Struct, kw_only=True):
    """The result of the models' vote on one question, as the log recorded it."""

    event: str
    """Id of the event that closed the question."""
    seq: int
    at: int
    result: Result
    action: Action | None
    """Null without a consensus, like `confidence`."""
    confidence: float | None
    weights: dict[str, float] | None
    """The result of a vote on the portfolio."""
    answers: list[ModelAnswer]
    indicators: PricePart | None
    """The market data that the models were shown."""
    outcome: PredictionOutcome | None
    """Null until the horizon ends, and for anything but BUY and SELL."""


class Questions:
    """An index of a book's finished votes. Each lookup takes a journal position, and shows nothing that came later."""

    def __init__(self, events: Sequence[Event]) -> None:
        """Index requests, verdicts, votes and outcomes."""
        self._closings: dict[str, list[QuestionEnd]] = defaultdict(list)
        self._requests: dict[str, QuestionAsked] = {}
        self._answers: dict[str, list[VerdictGiven | VerdictFailed]] = defaultdict(list)
        self._outcomes: dict[str, list[OutcomeMeasured]] = defaultdict(list)
        for event in events:
            if isinstance(event, QuestionAsked):
                self._requests[event.question] = event
            elif isinstance(event, OutcomeMeasured):
                self._outcomes[event.prediction].append(event)
            elif isinstance(event, QuestionEnd):
                self._closings[event.instrument].append(event)
            elif isinstance(event, VerdictGiven | VerdictFailed):
                self._answers[event.question].append(event)
        for closings in self._closings.values():
            closings.sort(key=seq_of)

    def closed(self, instrument: str, seq: int) -> Iterator[QuestionEnd]:
        """Yield the results of the finished votes on an instrument, newest first."""
        closings = self._closings.get(instrument) or self._closings.get(PORTFOLIO, [])
        return (closings[k] for k in reversed(range(bisect_right(closings, seq, key=seq_of))))

    def vote(self, closing: QuestionEnd, seq: int) -> RecordedVote:
        """Return the vote that the event `closing` ended, with the answers and outcome known by journal record
        `seq`.
        """
        reached = closing if isinstance(closing, ConsensusReached) else None
        request = self._requests.get(closing.question)
        prices = (part for part in request.prompt if isinstance(part, PricePart)) if request else ()
        return RecordedVote(
            event=closing.id,
            seq=closing.seq,
            at=closing.observed_at,
            result=_result(closing),
            action=reached.action if reached else None,
            confidence=reached.confidence if reached else None,
            weights=reached.weights if reached else None,
            answers=self._answers_to(closing, seq),
            indicators=next((part for part in prices if part.instrument == closing.instrument), None),
            outcome=self._outcome(closing.id, seq),
        )

    def _answers_to(self, closing: QuestionEnd, seq: int) -> list[ModelAnswer]:
        """Return each model's answer of the last round, even if the vote did not wait for it."""
        votes = () if isinstance(closing, QuestionScreened) else closing.votes
        counted = {vote.verdict: vote.action for vote in votes}
        found = {vote.model: self._as_counted(vote, seq) for vote in votes}
        for event in sorted(self._answers.get(closing.question, []), key=lambda x: (x.is_second_round, -x.seq)):
            if event.seq > seq:
                continue
            answer = logged_answer(event)
            found[event.model] = answer
            if isinstance(event, VerdictGiven):
                answer.counted_as = counted.get(event.id)
                answer.outcome = self._outcome(event.id, seq)
        return list(found.values())

    def _as_counted(self, vote: Vote, seq: int) -> ModelAnswer:
        """Return what the vote knows of an answer. A server keeps a live book's verdicts only for --history."""
        answer = ModelAnswer(model=vote.model, event=vote.verdict or None, failure=vote.failure)
        if not vote.failure:
            answer.action = vote.action
            answer.counted_as = vote.action
            answer.confidence = vote.confidence
            answer.outcome = self._outcome(vote.verdict, seq)
        return answer

    def _outcome(self, prediction: str, seq: int) -> PredictionOutcome | None:
        """Return the newest outcome that was known by a journal record. Late data may revise it afterwards."""
        found = max((each for each in self._outcomes.get(prediction, ()) if each.seq <= seq), key=seq_of, default=None)
        if found is None:
            return None
        return PredictionOutcome(horizon_ms=found.horizon_ms, return_pct=found.return_pct, correct=found.correct)


QUESTIONS = Derived(Questions, QuestionAsked, VerdictGiven, VerdictFailed, OutcomeMeasured, *get_args(QuestionEnd))


def logged_answer(event: VerdictGiven | VerdictFailed) -> ModelAnswer:
    """Convert a model's logged verdict to the `ModelAnswer` that the API returns."""
    if isinstance(event, VerdictFailed):
        return ModelAnswer(model=event.model, event=event.id, failure=event.reason)
    return msgspec.structs.replace(answer_of(event.model, event), event=event.id)


def answer_of(model: str, said: VerdictGiven | Opinion) -> ModelAnswer:
    """Return a model's action with its reasons."""
    return ModelAnswer(
        model=model,
        action=said.action,
        confidence=said.confidence,
        weights=said.weights,
        reasoning=said.reasoning,
        key_factors=said.key_factors,
        risk_note=said.risk_note,
    )


def _result(closing: QuestionEnd) -> Result:
    if isinstance(closing, ConsensusReached):
        return "fallback" if closing.fallback else "consensus"
    return closing.reason if isinstance(closing, ConsensusFailed) else "screened"
