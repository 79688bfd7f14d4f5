"""Questions to models, their answers, and the calls made to get them, with their cost."""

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
PROMPT_VERSION = "v4"
"""Version of the built-in prompt and of the answer format."""
PORTFOLIO = "portfolio"
"""The `instrument` of a question about all of them. Each one's parts begin with its `PricePart`."""
ANALYSIS = "analysis-"
"""How the id of a question on request begins. Its answers are neither counted nor measured."""
ASKED_LATER = f"{ANALYSIS}of-"
"""How `question` begins in an answer to a stored question of an earlier day. The rest is that question's id."""
SECOND_ROUND = "second-"
"""How the id of a second round's `QuestionAsked` begins. The rest is the id of the first round's."""
REASON_CHARS = 600
"""Maximum length of a voter's reasons, as others see them."""
VotedWeights = Annotated[dict[Name, Score], FEW]
FailReason = Literal["timeout", "refused", "unparsable", "over_budget", "not_recorded", "unavailable"]
FailCode = Literal[
    "bad_key",
    "no_login",
    "no_credit",
    "no_access",
    "day_used_up",
    "no_model",
    "bad_request",
    "rate_limit",
    "model_failed",
    "provider_failed",
    "provider_timeout",
    "no_connection",
    "malformed",
    "cut_off",
    "needs_consent",
]


class InstructionPart(Record, frozen=True, kw_only=True, tag_field="part", tag="instruction"):
    """The part of a prompt that instructs the model.

    It comes from Quorum or from the book's own prompt, and never from news or other outside text.
    """

    text: Text
    """The instructions."""
    sample: Count = 0
    """The book's `analysts.sample`. Models do not see it. It changes the prompt's hash, so that each sample has its own
    recorded answer."""
    mask: bool = False
    """If true, models other than the built-in voters see the prompt without names and dates, and with prices rescaled
    so that the last price is 100."""
    mask_names: Annotated[tuple[Name, ...], FEW] = ()
    """More names that the mask removes from texts."""
    language: Label = ""
    """The language in which the model is to give its reasons; empty if the book names none."""


class PricePart(CitingPart, frozen=True, kw_only=True, tag="price"):
    """The part of a prompt with the instrument's price and indicators. Returns are fractions: 0.01 is 1 %."""

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    close: Price
    """The latest price."""
    return_since_ask: float
    """Return since the last question about this instrument."""
    ema_fast: float
    """Fast exponential moving average of the price."""
    ema_slow: float
    """Slow exponential moving average of the price."""
    rsi: Percentage
    """Relative strength index, from 0 to 100."""
    atr: NonNegativeFloat
    """Average true range, in the quote currency."""
    volatility: NonNegativeFloat
    """Standard deviation of returns per bar."""
    drawdown: NonPositiveFloat
    """Distance of the price below its highest close so far, as a fraction; zero or negative."""
    bars: Count
    """Number of bars that the indicators have seen."""
    text_count: Count = 0
    """Number of accepted texts about the instrument within the last `text.window_min`."""
    text_sentiment: Score = NEUTRAL
    """Mean sentiment of the texts that `text_count` counts, from -1 to 1."""
    texts_left_out: Count = 0
    """Number of texts since the last question that the prompt omits, because they are less relevant, too old or
    withheld."""
    similar_longs: Annotated[tuple[Neighbour, ...], FEW] = ()
    """With `rag.show_to_models`: the book's closed long trades that began in a situation like this one."""
    similar_shorts: Annotated[tuple[Neighbour, ...], FEW] = ()
    """Like `similar_longs`, for short trades."""
    shortable: bool = False
    """In a question about the portfolio: whether the weight may be negative."""
    range_weeks: Count = 0
    """Number of weeks, up to 52, that `range_low` and `range_high` cover; 0 if the prompt shows no range."""
    range_low: float | None = None
    """The lowest price in those weeks."""
    range_high: float | None = None
    """The highest price in those weeks."""

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.text_sentiment is not NEUTRAL and not self.text_sentiment:
            msgspec.structs.force_setattr(self, "text_sentiment", NEUTRAL)


class TextPart(CitingPart, frozen=True, kw_only=True, tag="text"):
    """The part of a prompt with one news story or post. The model always sees it as a quotation."""

    source: Label
    """Author or publisher of the text."""
    text: Text
    """The text, cut to `text.max_chars`."""
    sentiment: Score
    """Sentiment of the text, from -1 (negative) to 1 (positive)."""
    about: Label = ""
    """The text's subject (its key). Empty if the subject is the question's instrument or the whole market."""
    retellings: Count = 0
    """Number of other texts that tell the same story, and are not shown separately."""
    last_headline: Text = ""
    """Headline of the newest text with the same story, in case the story has developed. Empty if it does not differ."""
    is_old: bool = False
    """Whether the story was already known at the previous question about the instrument."""
    delay_s: Count = 0
    """How long after its publication the text reached the book. It adds to the age shown. Up to an hour counts as 0,
    except with `analysts.exact_times`."""


class OpinionPart(Record, frozen=True, kw_only=True, tag_field="part", tag="opinion"):
    """A voter's first-round answer, shown at the end of the prompt for a second round of voting.

    It has no timestamp, so the prompt's hash does not depend on how fast the voters answered.
    """

    model: Name
    """The model's name in the book."""
    has_read_texts: bool
    """Whether the voter saw news. If so, its answer is hidden from voters that may not see news."""
    action: Action
    """The model's answer."""
    confidence: Share
    """How sure the model says it is, from 0 to 1."""
    weights: VotedWeights | None = None
    """In a vote on a portfolio: the voter's weights, as fractions of equity by instrument."""
    text: Note = ""
    """The voter's reasons, which are shown as a quotation. Empty if they are withheld."""
    is_own: bool = False
    """True if this is the earlier answer of the very model that receives the prompt."""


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
    """How the shared prompt of a question is tailored to one model."""

    model: Name
    """The model's name in the book."""
    role: Note = ""
    """The model's extra instruction, from its setting `role`."""
    inputs: Annotated[tuple[Input, ...], FEW]
    """The kinds of data that the model may see. The rest is removed from its prompt."""
    prompt_sha256: Label = ""
    """Hash of the tailored prompt."""
    text: Text = ""
    """The text of the model's own prompt, from its setting `prompt`."""
    hides_texts: bool = False
    """Whether the model's prompt shows no texts, although that of another model does."""

    def applied_to(self, prompt: Iterable[PromptPart]) -> tuple[PromptPart, ...]:
        """Return a prompt with this voter's role added, and without the data that its `inputs` do not allow."""
        return tuple([shown for part in prompt for shown in self._shown(part)])

    def _shown(self, part: PromptPart) -> Iterator[PromptPart]:
        if isinstance(part, InstructionPart):
            yield replace(part, text=prompt_for(self.text or part.text, self.role, self.inputs))
        elif isinstance(part, TextPart) and self.hides_texts:
            return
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


class QuestionEvent(Event, frozen=True, kw_only=True):
    """The base class of `QuestionAsked` and `VerdictRequested`: a prompt for the models, with its deadline."""

    question: Name
    """Id of the question. The request to a screening model, the vote and a second round all share this id."""
    instrument: Name
    """Id of the instrument, or `portfolio` for a question about all instruments."""
    prompt: Annotated[tuple[PromptPart, ...], PARTS]
    """The parts from which the prompt's text is built."""
    prompt_version: Name
    """Version of the prompt and of the answer format."""
    prompt_sha256: Name
    """Hash of the canonical encoding of `prompt`. Recorded answers are found by model, parameters and this hash."""
    deadline_at: Time
    """Time after which answers no longer count."""
    trigger: Literal["cadence", "news", "entry", "request"]
    """What prompted the question: the regular schedule (`cadence`), a new text (`news`), a rule that wants to open a
    position (`entry`), or an operator (`request`)."""

    @property
    def is_analysis(self) -> bool:
        """Whether the question is for information only, so that its answers are neither counted nor measured."""
        return self.question.startswith(ANALYSIS)

    @property
    def is_second_round(self) -> bool:
        """Whether this question belongs to a second round of voting, which shows the first round's answers."""
        return self.id.startswith(SECOND_ROUND)

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if the encoded prompt is larger than `MAX_PROMPT_BYTES`, and otherwise None."""
        if (size := len(msgspec.json.encode(self.prompt))) > MAX_PROMPT_BYTES:
            return "prompt", f"{size:,} bytes is over the limit of {MAX_PROMPT_BYTES:,}"
        return None


_PLACES = frozenset(map(str, range(1, MAX_ITEMS)))


class VerdictRequested(QuestionEvent, frozen=True, kw_only=True):
    """A `QuestionAsked` as one of its models receives it. It is derived from that event, and never logged itself."""

    model: Name
    """The model's name in the book."""
    shadow: bool = False
    """If true, the answer is scored, but does not count in the vote."""

    @property
    def origin(self) -> tuple[str, int]:
        """The id of the `QuestionAsked` behind this request, and this model's index in its `models`.

        A `ModelEvent` to this request carries them as `cause` and `place`.
        """
        asked, _, place = self.id.rpartition("/")
        return (asked, int(place)) if asked and place in _PLACES else (self.id, 0)


class QuestionAsked(QuestionEvent, frozen=True, kw_only=True):
    """The book asks its models whether to buy, sell or hold.

    Each model gets a request of its own. The first model's request has this event's id, and the ids of the others
    append `/1`, `/2` and so on.
    """

    models: Annotated[tuple[Name, ...], FEW]
    """Names of the models that are asked."""
    shadows: Annotated[tuple[Name, ...], FEW] = ()
    """The models on trial, whose answers are scored but do not count in the vote."""
    briefs: Annotated[tuple[Brief, ...], FEW] = ()
    """How the prompt is tailored to individual models. A model without a brief gets `prompt` unchanged."""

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
    """Split each question into one request per model, and return all these requests by their ids."""
    return {request.id: request for asked in questions for request in asked.requests()}


class ModelEvent(Event, frozen=True, kw_only=True):
    """The base class of one model's events about a question, such as its verdict. `cause` is the `QuestionAsked`."""

    place: Count = 0
    """Index of the model in `models` of the `QuestionAsked`, counted from 0."""

    @property
    def is_second_round(self) -> bool:
        """Whether the model had seen the answers of a first round."""
        return self.cause.startswith(SECOND_ROUND)

    @property
    def request_id(self) -> str:
        """Id of the model's `VerdictRequested`."""
        return f"{self.cause}/{self.place}" if self.place else self.cause


class VerdictGiven(ModelEvent, frozen=True, kw_only=True):
    """A model gave a valid answer (a verdict) to a question. `cause` is the `QuestionAsked`."""

    question: Name
    """Id of the question that the voters were asked."""
    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    model: Name
    """The model's name in the book."""
    action: Action
    """The model's answer."""
    confidence: Share
    """How sure the model says it is, from 0 to 1. HOLD with a confidence of 0 is an abstention."""
    size_hint: Share | None = None
    """Fraction of the usual position size that the model suggests; null if it suggests none."""
    stop_price: Price | None = None
    """Stop-loss price that the model suggests, if any."""
    target_price: Price | None = None
    """Take-profit price that the model suggests, if any."""
    horizon_ms: PositiveInt | None = None
    """How far ahead the prediction looks; null if the model names no horizon."""
    weights: VotedWeights | None = None
    """In a vote on a portfolio (`instrument` is `portfolio`): the fraction of equity for each instrument. An unlisted
    instrument has a weight of 0. `action` is then HOLD."""
    keeps: Annotated[tuple[Name, ...], FEW] = ()
    """Instruments of the portfolio on which the model abstains."""
    reasoning: Text = ""
    """The model's explanation."""
    key_factors: Annotated[tuple[Note, ...], FEW] = ()
    """The main factors that the model names for its answer."""
    risk_note: Note = ""
    """The model's note on what could go wrong."""
    prompt_sha256: Label = ""
    """Hash of the prompt."""
    reply_sha256: Label = ""
    """Hash of the model's full reply."""
    parameters_sha256: Label = ""
    """Hash of everything that steers the model besides the prompt. Recorded answers are found by model, prompt and
    this hash. Empty for offline voters."""
    model_version: Label = ""
    """Model version that the provider reported."""
    repeats: Label = ""
    """If the answer was taken from a recording instead of a new call: the id of the recorded answer."""
    session: Label = ""
    """Id that groups the tool calls and model calls behind this answer; empty if the voter takes no such steps."""
    prompt_tokens: Count = 0
    """Number of input tokens."""
    reply_tokens: Count = 0
    """Number of output tokens."""
    cost_usd: Amount = NOTHING
    """Cost of the model's work, in USD."""
    latency_ms: Count = 0
    """How long the model took, in milliseconds."""

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class VerdictFailed(ModelEvent, frozen=True, kw_only=True):
    """A model gave no usable answer to a question. Its vote is recorded as a HOLD with the reason for the failure."""

    question: Name
    """Id of the question that the voters were asked."""
    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    model: Name
    """The model's name in the book."""
    reason: FailReason
    """Kind of failure. `not_recorded` means that a backtest had no recorded answer and was not allowed to call the
    model."""
    detail: Note = ""
    """Details of the failure, such as the provider's error message. They are for people, and may be reworded."""
    code: FailCode | None = None
    """The case within `reason`, for programs; null if `reason` is all that is known."""
    http_status: Count = 0
    """Status with which the provider refused the call; 0 if it sent none."""
    prompt_sha256: Label = ""
    """Hash of the prompt."""
    parameters_sha256: Label = ""
    """Hash of the model's parameters: everything that affects its answer besides the prompt."""
    repeats: Label = ""
    """If the failure was taken from a recording instead of a new call: the id of the recorded failure."""
    session: Label = ""
    """Id that groups the tool calls and model calls for one answer; empty if the voter takes no such steps."""
    prompt_tokens: Count = 0
    """Number of input tokens."""
    reply_tokens: Count = 0
    """Number of output tokens."""
    cost_usd: Amount = NOTHING
    """Cost of the model's work, in USD."""
    latency_ms: Count = 0
    """How long the model took, in milliseconds."""

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class ModelCallStarted(ModelEvent, frozen=True, kw_only=True):
    """A model is about to be called. Until the call ends, its worst-case cost counts against the budget."""

    model: Name
    """The model's name in the book."""
    provider: Name
    """The service that is called."""
    model_id: Name
    """The provider's name for the model."""
    attempt: PositiveInt
    """Number of this call among the model's calls for the question, starting at 1. A call is retried once after an
    invalid answer, or after a failure that is safe to repeat. It is also repeated in an adapted form whenever the
    server's refusal shows what the server accepts."""
    prompt_sha256: Name
    """Hash of the prompt."""
    parameters_sha256: Name
    """Hash of the model's parameters: everything that affects its answer besides the prompt."""
    sent_sha256: Name
    """Hash of what was sent: the prompt as the model reads it."""
    worst_cost_usd: Amount
    """The most that the call can cost, in USD."""
    session: Label = ""
    """Id that groups the tool calls and model calls for one answer; empty if the voter takes no such steps."""
    step: Count = 0
    """Number of this step within its `session`; 0 if there is no session."""
    sent: Text = ""
    """What was sent, possibly truncated. For a voter that takes several steps, it is the messages since the model's
    last turn. For Amazon Comprehend, it is the texts."""


class ModelCallEnded(Event, frozen=True, kw_only=True):
    """A call to a model has ended.

    `cause` is the `ModelCallStarted`. If this event is missing, as after a crash, the call counts against the budget at
    its worst-case cost.
    """

    model: Name
    """The model's name in the book."""
    request: Name
    """Id of the request to this model. `QuestionAsked` explains how it is formed."""
    outcome: Literal["answered", "unparsable", "refused", "throttled", "timeout", "unavailable"]
    """How the call ended."""
    detail: Note = ""
    """Details of a failure, such as the provider's error message."""
    reply: Text = ""
    """The model's reply, cut to the maximum length of a text."""
    reply_sha256: Label = ""
    """Hash of the full reply."""
    model_version: Label = ""
    """Model version that the provider reported."""
    prompt_tokens: Count = 0
    """Number of input tokens."""
    reply_tokens: Count = 0
    """Number of output tokens."""
    cost_usd: Amount = NOTHING
    """Cost of the model's work, in USD."""
    latency_ms: Count = 0
    """How long the model took, in milliseconds."""

    def __post_init__(self) -> None:
        """Replace any zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.cost_usd is not NOTHING and not self.cost_usd:
            msgspec.structs.force_setattr(self, "cost_usd", NOTHING)


class ToolCalled(ModelEvent, frozen=True, kw_only=True):
    """A voter took a step toward its answer that cost no money.

    It called a tool, received a recorded model reply, or made a request that was refused.
    """

    model: Name
    """The model's name in the book."""
    session: Name
    """Id that groups the tool calls and model calls for one answer."""
    step: PositiveInt
    """Number of this step within its `session`, starting at 1."""
    tool: Label
    """Name of the tool."""
    arguments: Text
    """What the voter passed to the tool."""
    result: Text
    """What the voter got back."""


CallEvent = ModelCallStarted | ModelCallEnded | ToolCalled
