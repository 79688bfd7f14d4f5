"""The protocol of voters, which turn a question into an answer. They see only the prompt parts, not the book."""

from decimal import Decimal
from hashlib import sha256
from typing import Protocol

from quorum.schemas.base import Record
from quorum.schemas.codec import encode
from quorum.schemas.events.verdicts import NOTHING, Action, FailCode, FailReason, VerdictRequested
from quorum.schemas.fields import MAX_NOTE_CHARS

NO_TURN = "its turn did not come"


class Opinion(Record, frozen=True, kw_only=True):
    """A voter's opinion. The fields have the same meaning as in `VerdictGiven`."""

    action: Action
    confidence: float
    """The voter's confidence, from 0 to 1. A confidence of 0 is an abstention."""
    reasoning: str
    key_factors: tuple[str, ...] = ()
    risk_note: str = ""
    size_hint: float | None = None
    stop_price: float | None = None
    target_price: float | None = None
    horizon_ms: int | None = None
    weights: dict[str, float] | None = None
    keeps: tuple[str, ...] = ()


class Failure(Record, frozen=True, kw_only=True):
    """Why a voter has no opinion."""

    reason: FailReason
    detail: str = ""
    """Explanation for people. Contains no secret and as little of a model's own text as possible."""
    code: FailCode | None = None
    """The case within `reason`, for programs; None if `reason` is all that is known."""
    http_status: int = 0
    """Status with which the provider refused the call; 0 if it sent none."""


class Answer(Record, frozen=True, kw_only=True):
    """An opinion or a failure, with its provenance and cost."""

    said: Opinion | Failure
    reply_sha256: str = ""
    """Digest of the text that the opinion was parsed from or, for an offline voter, of the opinion."""
    parameters_sha256: str = ""
    model_version: str = ""
    prompt_tokens: int = 0
    """Prompt tokens of all calls made for this answer. `reply_tokens` and `cost_usd` are totals too."""
    reply_tokens: int = 0
    cost_usd: Decimal = NOTHING
    session: str = ""
    replayed_ms: int = 0
    """Original latency, in ms, of the recorded replies that replaced real calls. It adds to the answer's latency."""
    was_asked: bool = True
    """False for a failure before any call, which says nothing about the model or its provider."""


class Voter(Protocol):
    """Answers questions."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        """Answer from the prompt parts of the request, within `within_s` seconds.

        An offline voter always gives the same answer to the same parts. Errors of the provider or the model are not
        raised, but returned as a `Failure`.
        """
        ...


def computed(opinion: Opinion) -> Answer:
    """Wrap an opinion in the `Answer` of a voter that calls no model, and so costs nothing."""
    return Answer(said=opinion, reply_sha256=sha256(encode(opinion)).hexdigest())


def abstention(reason: str) -> Opinion:
    """Return the opinion of a voter that has nothing to judge."""
    return Opinion(action="HOLD", confidence=0.0, reasoning=reason)


def no_opinion(reason: FailReason, detail: str, *, was_asked: bool = True) -> Answer:
    """Return the answer of a voter that failed."""
    return Answer(said=Failure(reason=reason, detail=detail[:MAX_NOTE_CHARS]), was_asked=was_asked)
