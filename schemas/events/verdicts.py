"""Questions to models, their answers, and the calls made to get them, with their cost."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal
from typing import Annotated, Literal

import msgspec
from msgspec.structs import replace

from quorum.schemas.base import Event, Record
from quorum.schemas.events.parts import AccountPart, CandlesPart, CitingPart, Passage, TermsPart, ValuePart, VotePart
from quorum.schemas.events.parts import Action as Action  # noqa: PLC0414 # part of a verdict
from quorum.schemas.events.trades import Neighbour
from quorum.schemas.fields import (
    FEW,
    MAX_ITEMS,
    MAX_PROMPT_BYTES,
    PARTS,
    Amount,
    Count,
    Label,
    Name,
    NonNegativeFloat,
    NonPositiveFloat,
    Note,
    Percentage,
    PositiveInt,
    Price,
    Score,
    Share,
    Text,
    Time,
)

NOTHING = Decimal(0)
NEUTRAL = 0.0
PROMPT_VERSION = "v2"
"""Version of the built-in prompt and of the answer format."""
PORTFOLIO = "portfolio"
"""The `instrument` of a question about all of them. Each one's parts begin with its `PricePart`."""
ANALYSIS = "analysis-"
"""How the id of a question on request begins. Its answers are neither counted nor measured."""
VotedWeights = Annotated[dict[Name, Score], FEW]
FailReason = Literal["timeout", "refused", "unparsable", "over_budget", "not_recorded", "unavailable"]


class InstructionPart(Record, frozen=True, kw_only=True, tag_field="part", tag="instruction"):
    """The instructions to the model. They are written and versioned by us and never come from outside."""

    text: Text
    sample: Count = 0
    """The book's `analysts.sample`. Models do not see it; it gives the prompt another hash, and so another answer."""
    mask: bool = False
    """Outside models see the other parts without names and dates, and with the last price scaled to 100."""
    mask_names: Annotated[tuple[Name, ...], FEW] = ()
    """More names that the mask removes from texts."""


class PricePart(CitingPart, frozen=True, kw_only=True, tag="price"):
    """Market data and indicators at the time of the question. Returns and moves are fractions."""

    instrument: Name
    close: Price
    return_since_ask: float
    """Return since the last question about this instrument."""
    ema_fast: float
    ema_slow: float
    rsi: Percentage
    atr: NonNegativeFloat
    volatility: NonNegativeFloat
    """Standard deviation of returns per bar."""
    drawdown: NonPositiveFloat
    """Distance below the highest close so far; zero or negative."""
    bars: Count
    text_count: Count = 0
    """Number of vetted texts about this instrument within the window of the book's `text` section."""
    text_sentiment: Score = NEUTRAL
    """Mean lexicon score of those texts, -1 to 1."""
    similar_longs: Annotated[tuple[Neighbour, ...], FEW] = ()
    """With `rag.show_to_models`: the book's closed long trades that began in a situation like this one."""
    similar_shorts: Annotated[tuple[Neighbour, ...], FEW] = ()
    shortable: bool = False
    """In a question about the portfolio: whether the weight may be negative."""

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.text_sentiment is not NEUTRAL and not self.text_sentiment:
            msgspec.structs.force_setattr(self, "text_sentiment", NEUTRAL)


class TextPart(CitingPart, frozen=True, kw_only=True, tag="text"):
    """One vetted text, always presented to the model as quoted material."""

    source: Label
    text: Text
    sentiment: Score
    """Lexicon score of the text, -1 to 1."""
    about: Label = ""
    """The key that the text was filed under, unless that is the question's instrument or `market`."""


PromptPart = (
    InstructionPart | PricePart | TextPart | TermsPart | CandlesPart | ValuePart | VotePart | AccountPart | Passage
)


class Question(Event, frozen=True, kw_only=True):
    """What a question has in common with its request to each model."""

    question: Name
    """Id of the question. With a screening model, it is asked twice: that model first, and then the others."""
    instrument: Name
    prompt: Annotated[tuple[PromptPart, ...], PARTS]
    prompt_version: Name
    prompt_sha256: Name
    """Hash of the canonical encoding of `prompt`. Recorded answers are found by model, parameters and this hash."""
    deadline_at: Time
    trigger: Literal["cadence", "news", "request"]

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse a prompt that would not fit into a record."""
        if (size := len(msgspec.json.encode(self.prompt))) > MAX_PROMPT_BYTES:
            return "prompt", f"{size:,} bytes is over the limit of {MAX_PROMPT_BYTES:,}"
        return None


_PLACES = frozenset(map(str, range(1, MAX_ITEMS)))


class VerdictRequested(Question, frozen=True, kw_only=True):
    """One model's share of a `QuestionAsked`. It is never logged on its own."""

    model: Name
    shadow: bool = False
    """The answer is measured, but not counted in the vote."""

    @property
    def origin(self) -> tuple[str, int]:
        """The `cause` and the `place` of each `Response` to this request."""
        asked, _, place = self.id.rpartition("/")
        return (asked, int(place)) if asked and place in _PLACES else (self.id, 0)


class QuestionAsked(Question, frozen=True, kw_only=True):
    """Some models are asked one question.

    The request to the first model has this event's id. Those to the others add `/1`, `/2` and so on.
    """

    models: Annotated[tuple[Name, ...], FEW]
    shadows: Annotated[tuple[Name, ...], FEW] = ()
    """Those of `models` whose answers are measured, but not counted in the vote."""

    def requests(self) -> list[VerdictRequested]:
        """Return the request to each model."""
        shared = VerdictRequested(
            id=self.id,
            key=self.key,
            occurred_at=self.occurred_at,
            observed_at=self.observed_at,
            book=self.book,
            seq=self.seq,
            cause=self.cause,
            question=self.question,
            instrument=self.instrument,
            prompt=self.prompt,
            prompt_version=self.prompt_version,
            prompt_sha256=self.prompt_sha256,
            deadline_at=self.deadline_at,
            trigger=self.trigger,
            model="",
        )
        return [
            replace(shared, id=f"{self.id}/{n}" if n else self.id, model=model, shadow=model in self.shadows)
            for n, model in enumerate(self.models)
        ]


def requests_of(questions: Iterable[QuestionAsked]) -> dict[str, VerdictRequested]:
    """Return the requests of some questions, by id."""
    return {request.id: request for asked in questions for request in asked.requests()}


class Response(Event, frozen=True, kw_only=True):
    """What one model did about a question. `cause` is the `QuestionAsked`."""

    place: Count = 0
    """The model's place among those that were asked, from 0."""

    @property
    def request_id(self) -> str:
        """Id of the model's `VerdictRequested`."""
        return f"{self.cause}/{self.place}" if self.place else self.cause


class VerdictGiven(Response, frozen=True, kw_only=True):
    """A model gave a valid answer."""

    question: Name
    instrument: Name
    model: Name
    action: Action
    confidence: Share
    """From 0 to 1; 0 with HOLD is an abstention."""
    size_hint: Share | None = None
    """Share of the usual size that the model would trade, 0 to 1."""
    stop_price: Price | None = None
    target_price: Price | None = None
    horizon_ms: PositiveInt | None = None
    weights: VotedWeights | None = None
    """If `instrument` is `portfolio`: shares of equity by instrument, 0 if left out. `action` is then HOLD."""
    keeps: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments of the portfolio on which the model abstains."""
    reasoning: Text = ""
    key_factors: Annotated[tuple[Note, ...], FEW] = ()
    risk_note: Note = ""
    prompt_sha256: Label = ""
    reply_sha256: Label = ""
    parameters_sha256: Label = ""
    """Hash of everything that steers the model besides the prompt. Recorded answers are found by model, prompt and
    this hash. Empty for offline voters."""
    model_version: Label = ""
    """Model version that the provider reported."""
    repeats: Label = ""
    """Id of the recorded verdict that this one repeats without a new call."""
    session: Label = ""
    """Id of the steps that an agent, or a model with tools, took for this answer."""
    prompt_tokens: Count = 0
    reply_tokens: Count = 0
    cost_usd: Amount = NOTHING
    latency_ms: Count = 0

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class VerdictFailed(Response, frozen=True, kw_only=True):
    """A model gave no usable answer. It counts as HOLD."""

    question: Name
    instrument: Name
    model: Name
    reason: FailReason
    detail: Note = ""
    prompt_sha256: Label = ""
    parameters_sha256: Label = ""
    repeats: Label = ""
    session: Label = ""
    prompt_tokens: Count = 0
    reply_tokens: Count = 0
    cost_usd: Amount = NOTHING
    latency_ms: Count = 0

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class ModelCallStarted(Response, frozen=True, kw_only=True):
    """A model is about to be called. Until the call ends, it is charged at `worst_cost_usd`."""

    model: Name
    provider: Name
    model_id: Name
    """The provider's name for the model."""
    attempt: PositiveInt
    """Number of the call for its question. There is one retry, after an invalid answer or a failed call that is safe to
    repeat, and another call after each refusal that shows what the server accepts."""
    prompt_sha256: Name
    parameters_sha256: Name
    sent_sha256: Name
    """Hash of what was sent: the prompt as the model reads it."""
    worst_cost_usd: Amount
    session: Label = ""
    step: Count = 0
    """Place of the call in its session, if it has one."""
    sent: Text = ""
    """In a session, the messages since the model's last turn; for Comprehend, the texts. It may be cut."""


class ModelCallEnded(Event, frozen=True, kw_only=True):
    """A call to a model ended.

    `cause` is its `ModelCallStarted`; without this event, the call is charged its worst case.
    """

    model: Name
    request: Name
    """Id of the request: see `QuestionAsked`."""
    outcome: Literal["answered", "unparsable", "refused", "throttled", "timeout", "unavailable"]
    detail: Note = ""
    reply: Text = ""
    """The model's reply, cut to the maximum length of a text."""
    reply_sha256: Label = ""
    """Hash of the full reply."""
    model_version: Label = ""
    prompt_tokens: Count = 0
    reply_tokens: Count = 0
    cost_usd: Amount = NOTHING
    latency_ms: Count = 0

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class ToolCalled(Response, frozen=True, kw_only=True):
    """A voter took a step that cost nothing: it called a tool, got a recorded reply, or was refused something."""

    model: Name
    session: Name
    step: PositiveInt
    tool: Label
    arguments: Text
    result: Text


CallEvent = ModelCallStarted | ModelCallEnded | ToolCalled
