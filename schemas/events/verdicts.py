"""Questions to models, their answers, and the calls made to get them, with their cost."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Annotated, Any, Literal

import msgspec
from msgspec.structs import asdict, replace

from quorum.schemas.base import Event, Record
from quorum.schemas.events.parts import (
    AccountPart,
    CandlesPart,
    CitingPart,
    FigurePart,
    Passage,
    ReturnsPart,
    TermsPart,
    ValuePart,
    VotePart,
)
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
from quorum.schemas.voter_inputs import Input, is_given, prompt_for

NOTHING = Decimal(0)
NEUTRAL = 0.0
PROMPT_VERSION = "v3"
"""Version of the built-in prompt and of the answer format."""
PORTFOLIO = "portfolio"
"""The `instrument` of a question about all of them. Each one's parts begin with its `PricePart`."""
ANALYSIS = "analysis-"
"""How the id of a question on request begins. Its answers are neither counted nor measured."""
SECOND_ROUND = "second-"
"""How the id of a second round's `QuestionAsked` begins. The rest is the id of the first round's."""
REASON_CHARS = 600
"""Maximum length of a voter's reasons, as others see them."""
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
    texts_left_out: Count = 0
    """Number of texts since the last question that no `TextPart` stands for: less relevant, too old, or withheld."""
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
    """A story, told by one vetted text. It is always presented to the model as quoted material."""

    source: Label
    text: Text
    sentiment: Score
    """Lexicon score of the text, -1 to 1."""
    about: Label = ""
    """The key that the text was filed under, unless that is the question's instrument or `market`."""
    retellings: Count = 0
    """Number of other texts with the same story that this one stands for."""
    last_headline: Text = ""
    """That of the last of those texts, if it differs. The story may have taken a turn."""
    is_old: bool = False
    """Whether it was already known at the last question about the instrument."""


class OpinionPart(Record, frozen=True, kw_only=True, tag_field="part", tag="opinion"):
    """A voter's first answer, at the end of a second round's prompt. It has no time, so latencies change no hash."""

    model: Name
    has_read_texts: bool
    action: Action
    confidence: Share
    weights: VotedWeights | None = None
    text: Note = ""
    """Its reasons, which are quoted like any outside text. Empty if they are withheld."""
    is_own: bool = False
    """In a request: whether it is the answer of the model that is asked."""


PromptPart = (
    InstructionPart
    | OpinionPart
    | PricePart
    | TextPart
    | TermsPart
    | CandlesPart
    | ValuePart
    | ReturnsPart
    | FigurePart
    | VotePart
    | AccountPart
    | Passage
)


_NO_INDICATORS: dict[str, Any] = {
    "ema_fast": 0.0,
    "ema_slow": 0.0,
    "rsi": 50.0,
    "atr": 0.0,
    "volatility": 0.0,
    "drawdown": 0.0,
    "bars": 0,
}


class Brief(Record, frozen=True, kw_only=True):
    """What one model gets of a question."""

    model: Name
    role: Note = ""
    inputs: Annotated[tuple[Input, ...], FEW]
    prompt_sha256: Label = ""
    """Hash of the prompt that it gets."""

    def applied_to(self, prompt: Iterable[PromptPart]) -> tuple[PromptPart, ...]:
        """Return a prompt with the role, and without anything that the inputs do not cover."""
        return tuple([shown for part in prompt for shown in self._shown(part)])

    def _shown(self, part: PromptPart) -> Iterator[PromptPart]:
        if isinstance(part, InstructionPart):
            yield replace(part, text=prompt_for(part.text, self.role, self.inputs))
        elif isinstance(part, PricePart):
            given = {name: value for name, value in asdict(part).items() if is_given(name, self.inputs)}
            yield PricePart(**_NO_INDICATORS | given)
        elif isinstance(part, TermsPart):
            yield part if is_given("rule", self.inputs) else replace(part, rule=None)
        elif isinstance(part, VotePart):
            if part.model == self.model:
                yield part
        elif isinstance(part, OpinionPart):
            if "news" in self.inputs or not part.has_read_texts:
                yield replace(part, is_own=part.model == self.model)
        elif is_given(part.slot if isinstance(part, ValuePart) else str(part.__struct_config__.tag), self.inputs):
            yield part


class Question(Event, frozen=True, kw_only=True):
    """What a question has in common with its request to each model."""

    question: Name
    """Id of the question. With a screening model, that model is asked first. A second round has the same id."""
    instrument: Name
    prompt: Annotated[tuple[PromptPart, ...], PARTS]
    prompt_version: Name
    prompt_sha256: Name
    """Hash of the canonical encoding of `prompt`. Recorded answers are found by model, parameters and this hash."""
    deadline_at: Time
    trigger: Literal["cadence", "news", "request"]

    @property
    def is_second_round(self) -> bool:
        """Whether it shows the answers of a first round."""
        return self.id.startswith(SECOND_ROUND)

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
    briefs: Annotated[tuple[Brief, ...], FEW] = ()
    """For those of `models` that do not get `prompt` as it is."""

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
        own = {
            each.model: replace(shared, prompt=each.applied_to(self.prompt), prompt_sha256=each.prompt_sha256)
            for each in self.briefs
        }
        return [
            replace(
                own.get(model, shared), id=f"{self.id}/{n}" if n else self.id, model=model, shadow=model in self.shadows
            )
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
    def is_second_round(self) -> bool:
        """Whether the model had seen the answers of a first round."""
        return self.cause.startswith(SECOND_ROUND)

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
