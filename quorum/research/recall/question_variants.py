"""Chooses the questions that test whether a model memorized past prices, and builds each in several variants (arms).

The choice depends on a hash of instrument and time, so a larger sample contains a smaller one and reuses its answers.
"""

from collections.abc import Callable, Iterator, Sequence
from hashlib import sha256
from typing import Literal, NamedTuple

from msgspec.structs import replace

from quorum.agents.consensus.briefing import prompt_of
from quorum.agents.consensus.prompt import digest_of, instruction_of
from quorum.archive.reader.archive import open_archive
from quorum.connectors.models.mask import as_shown, relabeled
from quorum.connectors.voters import computed
from quorum.connectors.voters.protocol import abstention
from quorum.display.formats import moment
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.find_questions import ArchiveSpan
from quorum.replay.cassette.gateway import answered
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.settings import Progress
from quorum.replay.warm_up import Past
from quorum.runs.log import NoLog
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.book.voting import ConsensusSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import MoveMeasured
from quorum.schemas.events.verdicts import InstructionPart, PricePart, VerdictRequested
from quorum.schemas.voter_inputs import INPUTS

Arm = Literal["recorded", "masked", "dated", "misdated"]
MIN_CASES = 30
"""With fewer cases, a bootstrap interval is too narrow."""
MAX_OVERLAP = 0.02
"""Share of a move that the next may overlap. With ticks, a move ends a little after its horizon."""
REPEATS = 3
"""Number of times that a closed-book question is asked."""
_OR_SKIP = "or give the date as models.NAME.cutoff"
CLOSED_BOOK = """\
Answer from memory; no market data follows. Answer BUY if you remember that the price rose, SELL if you remember that \
it fell, and HOLD if you do not know. Do not guess.
---
"""


class Move(NamedTuple):
    """What the price did after a question."""

    request: VerdictRequested
    until: int
    change: float
    """Return up to the price at `until`, as a fraction."""

    @property
    def at(self) -> int:
        """Time of the question."""
        return self.request.observed_at


class QuestionCollector:
    """A stand-in for the models that always abstains, and collects the questions that a backtest asks,
    by instrument.
    """

    def __init__(self) -> None:
        """Start without questions."""
        self._measured: dict[str, MoveMeasured] = {}
        self._abstention = computed(abstention("Only the question is needed."))
        self.requests: dict[str, list[VerdictRequested]] = {}

    def answer(self, request: VerdictRequested) -> Verdict:
        """Keep a request and abstain."""
        self.requests.setdefault(request.instrument, []).append(request)
        return answered(request, self._abstention, 0)

    def follow(self, event: Event) -> None:
        """Keep what the desk has measured after a question. That is the move which the question names."""
        if isinstance(event, MoveMeasured):
            self._measured[event.question] = event

    def moves(self) -> list[Move]:
        """Return the price moves after the collected questions, in order of time.

        Questions are skipped so that the moves of one instrument do not overlap.
        """
        return _in_order([move for each in self.requests.values() for move in self._moves(each)])

    def _moves(self, requests: Sequence[VerdictRequested]) -> Iterator[Move]:
        free_from = 0
        for request in requests:
            move = self._measured.get(request.question)
            if move and move.started_at >= free_from:
                free_from = move.ended_at - round(MAX_OVERLAP * (move.ended_at - move.started_at))
                yield Move(request, move.ended_at, move.return_pct / 100)

    def days(self) -> list[Move]:
        """Return the moves from each UTC day's first question to the next day's, in order of time."""
        moves = []
        for requests in self.requests.values():
            first = {each.observed_at // NS_PER_DAY: each for each in reversed(requests)}
            moves += [_move(each, first[day + 1]) for day, each in first.items() if day + 1 in first]
        return _in_order(moves)


def read_history(book: Book, span: ArchiveSpan, on_progress: Callable[[Progress], None]) -> QuestionCollector:
    """Backtest a book with a voter that always abstains, to collect its questions with their real names and dates.

    Raises BookError if its voters use tools, or if its questions depend on earlier answers or trades.
    """
    if book.has_tools:
        raise BookError(
            f"book {book.name}: tools cannot be masked; set `tools: []` on its voters for this test, {_OR_SKIP}"
        )
    if book.questions_depend_on_trades:
        raise BookError(
            f"book {book.name}: with rag.show_to_models, or the slots account and votes, a question depends on earlier"
            f" answers, so its versions cannot be compared; turn that off for this test, {_OR_SKIP}"
        )
    reader = max(book.asked, key=lambda name: book.models[name].is_outside)  # so that questions have all their parts
    without_rule = replace(book.strategy, rule="none", settings={})  # a rule's target would depend on trades
    asks = replace(
        book,
        analysts=replace(book.analysts, models=(reader,), screen="", mask=False),
        models=book.models | {reader: replace(book.models[reader], role="", inputs=INPUTS)},
        consensus=ConsensusSettings(agree=1),
        rollout=RolloutSettings(),
        strategy=book.strategy if book.strategy.follows_book_averages else without_rule,
        risk=replace(book.risk, code=None),
    )
    source = open_archive(span.archive, asks, span.start_ns, span.end_ns)
    history = QuestionCollector()
    data = Data.streamed(asks, source, Past(span.archive, asks, span.start_ns))
    run = Backtest(asks, data, history, sink=NoLog(history.follow))
    for _ in run:
        on_progress(Progress(*source.span, run.now, run.seq))
    return history


def close_of(request: VerdictRequested) -> float:
    """Return the latest price that a question shows to the model."""
    return next(part.close for part in request.prompt if isinstance(part, PricePart))


def _move(first: VerdictRequested, last: VerdictRequested) -> Move:
    return Move(first, last.observed_at, close_of(last) / close_of(first) - 1)


def _in_order(moves: list[Move]) -> list[Move]:
    return sorted(moves, key=lambda move: (move.at, move.request.instrument))


class Design(NamedTuple):
    """How many questions a test for memorized prices asks, per model, both before and after its training cut-off."""

    questions: int
    days: int


class RecallCase(NamedTuple):
    """One question of the test for memorized prices, in each of its variants, such as with a false name and date."""

    move: Move
    decoy: Move
    """The move whose name and date the misdated arm shows."""
    requests: dict[Arm, VerdictRequested]


class RecalledDay(NamedTuple):
    """A question about a past day's price move that shows the model no data, with its repetitions."""

    move: Move
    requests: list[VerdictRequested]


class RecallPeriod(NamedTuple):
    """The test questions dated before a model's training cut-off, or those after it, in order of time."""

    cases: list[RecallCase]
    days: list[RecalledDay]


class RecallPlan(NamedTuple):
    """All questions that one model is asked in the test for memorized prices."""

    model: str
    cutoff_ns: int
    before: RecallPeriod
    after: RecallPeriod

    def requests(self) -> Iterator[VerdictRequested]:
        """Yield every request."""
        for period in (self.before, self.after):
            yield from (request for case in period.cases for request in case.requests.values())
            yield from (request for day in period.days for request in day.requests)


def plan_of(book: Book, history: QuestionCollector, model: str, cutoff_ns: int, design: Design) -> RecallPlan:
    """Choose a model's questions for the test for memorized prices, before and after its training cut-off.

    Price moves that span the cut-off are left out. A period with too few moves gets no questions.
    """
    moves = history.moves()
    days = history.days()
    if not book.models[model].reads_prompt or book.models[model].kind == "python":
        days = []  # a closed-book question has only words
    masking = instruction_of(replace(book, analysts=replace(book.analysts, mask=True)))

    def period(start: float, end: float) -> RecallPeriod:
        pool, dates = ([each for each in all_ if start <= each.at and each.until <= end] for all_ in (moves, days))
        return RecallPeriod(
            [_case(book, model, masking, pool[k], _decoy(pool, k)) for k in _chosen(pool, design.questions)],
            [_day(model, dates[k], book.analysts.sample) for k in _chosen(dates, design.days)],
        )

    return RecallPlan(model, cutoff_ns, period(0, cutoff_ns), period(cutoff_ns, float("inf")))


def utc(at: int) -> str:
    """Return a time in ns as text, to the minute."""
    return f"{moment(at)[:-3]} UTC"


def _chosen(moves: Sequence[Move], count: int) -> list[int]:
    """Return the indices of a sample, or none if it would be too small to be worth paying for."""
    lots = [sha256(f"{each.request.instrument} {each.at}".encode()).digest() for each in moves]
    chosen = sorted(sorted(range(len(moves)), key=lots.__getitem__)[:count])
    return chosen if len(chosen) >= MIN_CASES else []


def _decoy(pool: Sequence[Move], k: int) -> Move:
    """Return a move half the period away, of another instrument if one is next to it."""
    first, second = (pool[(k + len(pool) // 2 + step) % len(pool)] for step in (0, 1))
    return second if first.request.instrument == pool[k].request.instrument else first


def _case(book: Book, model: str, masking: InstructionPart, move: Move, decoy: Move) -> RecallCase:
    masked = replace(move.request, prompt=prompt_of(book, model, (masking, *move.request.prompt[1:])))
    shown = as_shown(masked)
    arms: dict[Arm, VerdictRequested] = {
        "recorded": replace(move.request, prompt=prompt_of(book, model, move.request.prompt)),
        "masked": masked,
        "dated": _dated(shown, move),
        "misdated": _dated(shown, decoy),
    }
    return RecallCase(move, decoy, {arm: _addressed(request, model) for arm, request in arms.items()})


def _dated(shown: VerdictRequested, move: Move) -> VerdictRequested:
    """Return a masked question with the name and the time of a move."""
    request = relabeled(shown, move.request.instrument, move.at)
    prompt = (
        replace(part, text=f"It is {utc(move.at)}. {part.text}") if isinstance(part, InstructionPart) else part
        for part in request.prompt
    )
    return replace(request, prompt=tuple(prompt))


def _day(model: str, move: Move, sample: int) -> RecalledDay:
    # The name is part of the text because only the prompt's parts are hashed.
    question = f"Did {move.request.instrument} rise or fall from {utc(move.at)} to {utc(move.until)}?"
    prompts = [(InstructionPart(text=CLOSED_BOOK + question, sample=sample * REPEATS + k),) for k in range(REPEATS)]
    return RecalledDay(move, [_addressed(replace(move.request, prompt=prompt), model) for prompt in prompts])


def _addressed(request: VerdictRequested, model: str) -> VerdictRequested:
    """Return a request to a model. Its hash is the one that a replay computes, so the two share their answers."""
    digest = digest_of(request.prompt)
    return replace(request, id=derived_id(digest, f"memory-test:{model}", 0), model=model, prompt_sha256=digest)
