"""The state of the voting: the questions to the voters, their answers, and the calls that wait to be scored."""

from collections.abc import Iterable
from math import inf
from typing import Literal, NamedTuple

import msgspec
from msgspec import field

from quorum.agents.state.accuracy import NO_OUTCOMES, Accuracy, calibrated
from quorum.agents.state.scorecards import Scorecards
from quorum.agents.state.snapshot import NEVER, Timed
from quorum.market.bars import Candle
from quorum.schemas.book.book import Book
from quorum.schemas.book.voting import ConsensusSettings
from quorum.schemas.events.accounting import DayOpen
from quorum.schemas.events.control import PastCall, Reading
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

NO_MODEL = ""
"""The `model` of a baseline call, which belongs to no voter and only measures how the price moves after a question."""


class QuestionSchedule(msgspec.Struct):
    """When the models are asked about the instruments that share one trading calendar."""

    next_at: int
    last_at: int = 0
    awaiting_price: list[str] = field(default_factory=list, name="awaited")
    """The question that fell due at `last_at` still waits for a late bar or a dead feed of these instruments."""


class ShownPrice(NamedTuple):
    """An instrument's price as a question has shown it."""

    observed_at: int
    price: float


NEVER_SHOWN = ShownPrice(0, 0.0)


class QuestionsState(Timed, kw_only=True):
    """The schedule of questions to the models. Its timer is set for the next question, or look for a late bar."""

    last_shown: dict[str, ShownPrice] = field(default_factory=dict, name="asked")
    """By instrument, this has the price in its last question. Only newer data leads to a new question."""
    news_asked_at: dict[str, int] = {}
    """By instrument, this has the time of the last question on news."""
    signals_asked_for: dict[str, str] = {}
    """With `analysts.when: entry`, this has the id of the strategy's signal at each instrument's last question."""
    schedules: dict[str, QuestionSchedule] = {}
    """The key is the calendar's name."""
    portfolio_deadline_at: int = field(default=0, name="answerable_until")
    """The last question about the portfolio can be answered until then."""
    past_votes: dict[str, list[VotePart]] = field(default_factory=dict, name="votes")
    """Questions show these earlier votes, newest first. The key is `MODEL INSTRUMENT`."""
    answered_at: dict[str, int] = {}
    """With `analysts.exact_times`, this has the time of the last answer about each instrument."""
    plans: dict[str, list[VotePart]] = {}
    """Questions about a position show these votes: the one that led to it, and the latest. The key is as above."""
    shown_sides: dict[str, int] = {}
    """By instrument, this has the side of the position in its last question, if plans are kept."""
    resumes_at: int = 0
    """After the last outage, the book's feeds have caught up at this time."""


class RecentCandles(msgspec.Struct):
    """An instrument's latest candles of one length, oldest first, and the forming one."""

    closed: list[Candle] = []
    forming: Candle | None = None


class DocumentSearch(msgspec.Struct):
    """A question to the models that waits for a document search."""

    draft: QuestionAsked
    timeout_at: int = field(name="until")
    passages: dict[str, tuple[Passage, ...] | None] = field(name="found")
    """By instrument, this has the search's results, or None until they arrive."""


class DocumentsState(Timed, kw_only=True):
    """The pending document searches, by the id of their question. Its timer is set for the first timeout."""

    searches: dict[str, DocumentSearch] = field(default_factory=dict, name="open")
    alerted_at: int = 0

    def reset_timer(self) -> None:
        """Set the timer to the earliest timeout of the pending document searches, or to `NEVER` if there are none."""
        self.due = min([search.timeout_at for search in self.searches.values()], default=NEVER)


class ScreenState(Timed, kw_only=True):
    """The questions that wait for the cheap screening model, by id. Its timer is set for the earliest deadline."""

    unanswered: dict[str, QuestionAsked] = field(default_factory=dict, name="asked")


class FirstRounds(Timed, kw_only=True):
    """The questions that may get a second round, by id. Its timer is set for the end of the next first round."""

    asked: dict[str, QuestionAsked] = {}


class OpenQuestion(msgspec.Struct, kw_only=True):
    """A question that is waiting for verdicts."""

    instrument: str
    deadline_at: int
    votes: dict[str, Vote | None]
    """The key is the model, in the order in which they were asked. A vote is None until its model answers."""
    verdicts: dict[str, VerdictGiven]
    vote_weights: dict[str, int] = field(default_factory=dict, name="weights")
    """Each model's vote had this weight when the question was asked. It is empty if all votes weigh the same."""
    price: float = 0.0
    """The question has shown this price of the instrument, and this ATR."""
    atr: float = 0.0
    split_factor: float = field(default=1.0, name="factor")
    """Splits since the question have multiplied prices by this."""
    portfolio_instruments: dict[str, bool] = field(default_factory=dict, name="universe")
    """A question about the portfolio covers these instruments. The value says whether one may be shorted."""
    round: Literal["only", "first", "second"] = "only"
    """A first round decides nothing. If no second follows, it becomes the only one."""


class TallyState(Timed, kw_only=True):
    """The questions whose votes are being counted. Its timer is set for the earliest deadline."""

    open_questions: dict[str, OpenQuestion] = field(default_factory=dict, name="open")
    """The key is the question's id, in the order in which they were asked."""
    newly_answered: dict[str, None] = field(default_factory=dict, name="answered")
    """These open questions have got an answer in this moment, and still lack others."""
    accuracy: dict[str, Accuracy] = field(default_factory=dict)
    """By model, this has the measured accuracy, if votes depend on it."""
    screening_answers: dict[str, VerdictGiven | VerdictFailed | None] = field(default_factory=dict, name="screening")
    """If the screening model also votes, its answer waits here until the others are asked. It is None until given."""
    alerted_at: dict[str, int] = field(default_factory=dict)
    """By instrument, this has the time of the last alert about disagreement."""

    def effective_answer(self, verdict: VerdictGiven, settings: ConsensusSettings) -> tuple[Action, float]:
        """Return the action and confidence that a verdict counts as. With too little confidence, it counts as HOLD."""
        confidence = verdict.confidence
        if settings.calibrate and verdict.action != "HOLD":  # HOLD predicts nothing to calibrate by
            accuracy = self.accuracy.get(verdict.model, NO_OUTCOMES)
            confidence = calibrated(confidence, accuracy, settings.prior_outcomes)
        action = verdict.action if confidence >= settings.min_confidence else "HOLD"
        return action, confidence


class Call(msgspec.Struct, kw_only=True):
    """An answer of a model, or the result of a vote, on its way to being scored against later prices."""

    number: int = 0
    """This many calls were recorded before this one."""
    id: str
    question: str = ""
    instrument: str
    model: str
    action: Action
    confidence: float
    regime: Regime
    made_at: int
    tradable_from: int = 0
    """A price from this time on can start the call."""
    horizon_ns: int = 0
    """This much trading time lies between the call's start and its end."""

    awaited_start_price: Literal["", "open", "close"] = field(default="open", name="awaits")
    """It is empty once the call has started."""
    is_superseded: bool = False
    """The same voter has answered again before the call's start."""
    started_at: int = 0
    horizon_ends_at: int = field(default=0, name="until")
    start_price: float = field(default=0.0, name="price")
    """It is adjusted for later splits and dividends."""
    high: float = 0.0
    """`high` and `low` are the extremes since the start, apart from those still buffered in `InstrumentCalls`."""
    low: float = 0.0
    returns_at_day_opens: tuple[DayOpen, ...] = field(default=(), name="opens")
    """A baseline call keeps its return at each later day's open here."""
    ended_at: int = 0
    end_price: float = 0.0

    outcome_id: str = field(default="", name="outcome")
    """The event with this id has published the call's outcome. It is empty until then."""
    was_correct: bool | None = None
    """This is what that event has said."""

    @property
    def is_over(self) -> bool:
        """Whether later prices no longer matter to the call. A HOLD is over once it has started."""
        has_started = not self.awaited_start_price
        is_started_hold = self.action == "HOLD" and has_started
        return self.ended_at != 0 or self.is_superseded or is_started_hold

    @property
    def is_scored(self) -> bool:
        """Whether the call is a BUY or a SELL that has run to its end."""
        return self.ended_at != 0 and self.action != "HOLD"

    @property
    def return_pct(self) -> float:
        """The price's move from the call's start to its end, with dividends."""
        return 100.0 * (self.end_price / self.start_price - 1.0)

    def unstarted(self) -> Call:
        """Return a copy of the call that has seen no price."""
        return msgspec.structs.replace(
            self, awaited_start_price="open", is_superseded=False, started_at=0, returns_at_day_opens=(), ended_at=0
        )


class InstrumentCalls(msgspec.Struct):
    """The calls about one instrument, oldest first."""

    open: list[Call] = []
    buffered_high: float = field(default=-inf, name="high")
    """For speed, the prices that count for all open calls are first gathered in `buffered_high` and `buffered_low`."""
    buffered_low: float = field(default=inf, name="low")
    skip_checks_until: int = field(default=0, name="next_end")
    """No price before this time starts or ends a call, or opens a day. So the calls need not be checked one by one."""
    last_started_at: int = field(default=0, name="last_start")
    revisable: list[Call] = field(default_factory=list, name="past")
    """These calls are over, but late data may still change their outcomes."""


class OutcomesState(Timed, kw_only=True):
    """The calls that wait to be scored against later prices. Its timer is set once one of them is over."""

    calls: dict[str, InstrumentCalls] = field(default_factory=dict, name="of")
    """The key is the instrument. Those without calls are left out."""
    call_count: int = field(default=0, name="noted")
    scorecards: Scorecards = field(default_factory=Scorecards)
    given_calls: dict[str, list[PastCall]] = field(default_factory=dict)
    """These calls from before the book's start wait for the bars since, by instrument."""


class Voting(msgspec.Struct, kw_only=True):
    """The whole state of the models' voting: schedules, open questions, and calls that wait to be scored."""

    questions: QuestionsState = field(default_factory=QuestionsState)
    documents: DocumentsState = field(default_factory=DocumentsState)
    screen: ScreenState = field(default_factory=ScreenState)
    first_rounds: FirstRounds = field(default_factory=FirstRounds)
    tally: TallyState = field(default_factory=TallyState, name="consensus")
    outcomes: OutcomesState = field(default_factory=OutcomesState)
    candles: dict[str, dict[int, RecentCandles]] = {}
    """Questions show these candles. The keys are the instrument, and then their length in s."""
    external_series_values: dict[str, list[Reading]] = field(default_factory=dict, name="readings")
    """Questions show these values of external series, oldest first. The key is `KEY/NAME`."""
    past_splits: dict[str, int] = {}
    """By instrument, this has the time of its last split before the book began, if it had one."""

    @property
    def due(self) -> int:
        """The time of the voting's earliest timer."""
        return min(
            self.questions.due,
            self.documents.due,
            self.screen.due,
            self.first_rounds.due,
            self.tally.due,
            self.outcomes.due,
        )


def earliest_deadline(questions: Iterable[OpenQuestion | QuestionAsked], lower_bound: int = 0) -> int:
    """Return the earliest deadline of some questions, or `NEVER`. The search stops early at a known `lower_bound`."""
    earliest = NEVER
    for question in questions:
        earliest = min(earliest, question.deadline_at)
        if earliest == lower_bound:
            break
    return earliest


def voting_setup(book: Book) -> tuple[object, ...]:
    """Return who votes in a book, and by which rules. If either changes, earlier votes no longer count."""
    voters = sorted(book.analysts.models)
    voters_without_news = [model for model in voters if "news" not in book.models[model].inputs]
    # The interval between alerts changes no result, so it is left out.
    counting_rules = msgspec.structs.replace(book.consensus, disagreement_alert_min=None)
    return voters, voters_without_news, book.analysts.screen, counting_rules, book.votes_on_weights


def is_voided(consensus: ConsensusReached, change: ModelStageChanged) -> bool:
    """Return whether a consensus is no longer valid, because a model that voted for it has now lost its vote."""
    backers = [vote.model for vote in consensus.votes if vote.action == consensus.action and takes_side(vote)]
    return change.stage not in VOTING and change.model in backers


def takes_side(vote: Vote) -> bool:
    """Return whether a vote counts: it is neither a failure nor an abstention, which is a HOLD without confidence."""
    return not vote.failure and (vote.action != "HOLD" or vote.confidence > 0.0)
