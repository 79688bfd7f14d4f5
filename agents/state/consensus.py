"""What is known of the questions to the voters, their answers, and how these turned out."""

from collections.abc import Iterable
from math import inf
from typing import Literal

import msgspec
from msgspec import field

from quorum.agents.state.accuracy import NO_OUTCOMES, Accuracy, calibrated
from quorum.agents.state.scorecards import Scorecards
from quorum.agents.state.snapshot import NEVER, Timed
from quorum.market.bars import Candle
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import DayOpen
from quorum.schemas.events.control import Reading
from quorum.schemas.events.decisions import ConsensusReached, Vote
from quorum.schemas.events.parts import Passage, VotePart
from quorum.schemas.events.rollout import VOTING, ModelStageChanged
from quorum.schemas.events.verdicts import (
    Action,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)
from quorum.schemas.fields import Regime

MARKET = ""
"""The `model` of a prediction that only measures how the price moves after a question."""


class QuestionSchedule(msgspec.Struct):
    """When the models are next asked about the instruments that share one trading calendar."""

    next_at: int
    last_at: int = 0
    awaited: list[str] = []
    """Instruments whose question waits for the bar that has just ended."""


class QuestionsState(Timed, kw_only=True):
    """The schedule of questions to the models. `due` is when to ask next, or to check again for a late bar."""

    asked: dict[str, tuple[int, float]] = {}
    """By instrument, the last price at its last question, after its time. Only newer data leads to a new question."""
    news_asked_at: dict[str, int] = {}
    """Time of the last question on news, by instrument."""
    signals_asked_for: dict[str, str] = {}
    """With `analysts.when: entry`: the rule's signal at the last question, by instrument."""
    schedules: dict[str, QuestionSchedule] = {}
    """By the calendar's name."""
    answerable_until: int = 0
    """Deadline of the last question about the portfolio."""
    votes: dict[str, list[VotePart]] = {}
    """The earlier votes that questions show, newest first, by `MODEL INSTRUMENT`."""


class RecentCandles(msgspec.Struct):
    """An instrument's latest candles of one length, oldest first, and the forming one."""

    closed: list[Candle] = []
    forming: Candle | None = None


class DocumentSearch(msgspec.Struct):
    """A question to the models that waits for a document search.

    `found` is None for each instrument still without results.
    """

    draft: QuestionAsked
    until: int
    found: dict[str, tuple[Passage, ...] | None]


class DocumentsState(Timed, kw_only=True):
    """The pending document searches, by the id of their question. `due` is when the first of them times out."""

    open: dict[str, DocumentSearch] = {}
    alerted_at: int = 0

    def reset_due(self) -> None:
        """Set `due` to the earliest timeout of the pending document searches, or to `NEVER` if there are none."""
        self.due = min([each.until for each in self.open.values()], default=NEVER)


class ScreenState(Timed, kw_only=True):
    """The questions that wait for the cheap screening model. `due` is the earliest of their deadlines."""

    asked: dict[str, QuestionAsked] = {}
    """Questions that the screening model has not answered yet, by question id."""


class FirstRounds(Timed, kw_only=True):
    """The questions that may get a second round, by id. `due` is when the next first round ends."""

    asked: dict[str, QuestionAsked] = {}


class OpenQuestion(msgspec.Struct, kw_only=True):
    """A question that is waiting for verdicts."""

    instrument: str
    deadline_at: int
    votes: dict[str, Vote | None]
    """By model, in the order in which they were asked. None until the model answers."""
    verdicts: dict[str, VerdictGiven]
    weights: dict[str, int] = {}
    """Weight of each model's vote when the question was asked; empty if all votes weigh the same."""
    price: float = 0.0
    """Price of the instrument, as shown in the question."""
    atr: float = 0.0
    factor: float = 1.0
    """What splits since then have multiplied prices by."""
    universe: dict[str, bool] = {}
    """The instruments of a question about the portfolio, and whether each may be short."""
    round: Literal["only", "first", "second"] = "only"
    """A first round decides nothing. If no second follows, it becomes the only one."""


class ConsensusState(Timed, kw_only=True):
    """Open questions by id, in the order in which they were asked."""

    open: dict[str, OpenQuestion] = {}
    answered: dict[str, None] = {}
    """The open questions that have got an answer in this moment, and still lack others."""
    accuracy: dict[str, Accuracy] = field(default_factory=dict)
    """Measured accuracy by model, if votes depend on it."""
    screening: dict[str, VerdictGiven | VerdictFailed | None] = field(default_factory=dict)
    """Questions that only the screening model has been asked, if it also votes, with its answer or None."""
    alerted_at: dict[str, int] = field(default_factory=dict)
    """Time of the last disagreement alert by instrument, in ns."""

    def counted(self, event: VerdictGiven, book: Book) -> tuple[Action, float]:
        """Return the action and confidence that a verdict counts as. Below the book's minimum, it counts as HOLD."""
        settings = book.consensus
        confidence = event.confidence
        if settings.calibrate and event.action != "HOLD":  # HOLD predicts nothing to calibrate by
            confidence = calibrated(confidence, self.accuracy.get(event.model, NO_OUTCOMES), settings.prior_outcomes)
        return event.action if confidence >= settings.min_confidence else "HOLD", confidence


class Prediction(msgspec.Struct, kw_only=True):
    """A call: an answer of a model or of the vote, on its way to a score. Times are in ns."""

    number: int = 0
    """Number of predictions recorded before this one."""
    id: str
    question: str = ""
    instrument: str
    model: str
    action: Action
    confidence: float
    regime: Regime
    made_at: int
    tradable_from: int = 0
    """A price from this time on can start it. It is 0 in a state of 0.4.0."""
    horizon_ns: int = 0
    """Trading time from its start to its end."""

    awaits: Literal["", "open", "close"] = "open"
    """Empty once it has started."""
    is_superseded: bool = False
    """Whether the same voter has answered again before its start."""
    started_at: int = 0
    until: int = 0
    """When its horizon is complete."""
    price: float = 0.0
    """Price at its start, adjusted for later splits and dividends."""
    high: float = 0.0
    """The highest price since, except for `Predictions.high`. So is `low`."""
    low: float = 0.0
    opens: tuple[DayOpen, ...] = ()
    """The return at each later day's open. It is kept only if `model` is `MARKET`."""
    ended_at: int = 0
    end_price: float = 0.0

    outcome: str = ""
    """Id of the event with its outcome, once there is one."""
    was_correct: bool | None = None
    """What that event has said."""

    @property
    def is_over(self) -> bool:
        """Whether later prices no longer matter to it. A HOLD is over once it has started."""
        return bool(self.ended_at or self.is_superseded or (self.action == "HOLD" and not self.awaits))

    @property
    def is_scored(self) -> bool:
        """Whether it is a BUY or a SELL that has run to its end."""
        return bool(self.ended_at and self.action != "HOLD")

    @property
    def running_since(self) -> int:
        """When its move began. A call of 0.4.0 without `started_at` began with its answer."""
        return self.started_at or self.made_at

    @property
    def return_pct(self) -> float:
        """The price's move from its start to its end, with dividends."""
        return 100.0 * (self.end_price / self.price - 1.0)

    def unstarted(self) -> Prediction:
        """Return a copy that has seen no price."""
        return msgspec.structs.replace(self, awaits="open", is_superseded=False, started_at=0, opens=(), ended_at=0)


class Predictions(msgspec.Struct):
    """The calls about one instrument, oldest first."""

    open: list[Prediction] = []
    high: float = -inf
    """The highest of the prices that count for all of them, and that they have not been given yet. So is `low`."""
    low: float = inf
    next_end: int = 0
    """No price before this time starts or ends a call, or opens a day."""
    last_start: int = 0
    past: list[Prediction] = []
    """Those that are over, as long as late data may change them."""


class OutcomesState(Timed, kw_only=True):
    """The models' predictions that wait to be scored against later prices. `due` is the time of the next scoring."""

    of: dict[str, Predictions] = {}
    """By instrument, for those that have any."""
    noted: int = 0
    """Number of predictions so far."""
    scorecards: Scorecards = field(default_factory=Scorecards)


class Voting(msgspec.Struct, kw_only=True):
    """The whole state of the models' voting: schedules, open questions, and predictions that wait to be scored."""

    questions: QuestionsState = field(default_factory=QuestionsState)
    documents: DocumentsState = field(default_factory=DocumentsState)
    screen: ScreenState = field(default_factory=ScreenState)
    first_rounds: FirstRounds = field(default_factory=FirstRounds)
    consensus: ConsensusState = field(default_factory=ConsensusState)
    outcomes: OutcomesState = field(default_factory=OutcomesState)
    candles: dict[str, dict[int, RecentCandles]] = {}
    """Those that questions show, by instrument and by their length in s."""
    readings: dict[str, list[Reading]] = {}
    """The published numbers that questions show, by `KEY/NAME`, oldest first."""
    past_splits: dict[str, int] = {}
    """When each instrument last split before the book began, if it has."""

    @property
    def due(self) -> int:
        """The time of the earliest timer of any part of the voting, in ns."""
        return min(
            self.questions.due,
            self.documents.due,
            self.screen.due,
            self.first_rounds.due,
            self.consensus.due,
            self.outcomes.due,
        )


def next_deadline(questions: Iterable[OpenQuestion | QuestionAsked], known: int = 0) -> int:
    """Return the earliest deadline of some questions. `known` is a lower bound, which lets the search stop early."""
    due = NEVER
    for question in questions:
        due = min(due, question.deadline_at)
        if due == known:
            break
    return due


def voting_setup(book: Book) -> tuple[object, ...]:
    """Return who votes in a book, and by which rules. If either changes, earlier votes no longer count."""
    # The interval between alerts changes no result, so it is left out.
    method = msgspec.structs.replace(book.consensus, disagreement_alert_min=None)
    without_news = sorted([name for name in book.analysts.models if "news" not in book.models[name].inputs])
    return sorted(book.analysts.models), without_news, book.analysts.screen, method, book.votes_on_weights


def is_voided(signal: ConsensusReached, change: ModelStageChanged) -> bool:
    """Return whether a consensus is no longer valid, because a model that voted for it has now lost its vote."""
    backers = [vote.model for vote in signal.votes if vote.action == signal.action and takes_side(vote)]
    return change.stage not in VOTING and change.model in backers


def takes_side(vote: Vote) -> bool:
    """Return whether a vote counts: it is neither a failure nor an abstention."""
    return not vote.failure and (vote.action != "HOLD" or vote.confidence > 0.0)
