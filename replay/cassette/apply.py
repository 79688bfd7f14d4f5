"""Recorded questions and answers as columns, so that the scan can apply them without dispatching events.

A question contains numbers, and nothing of the portfolio. If its numbers equal a recorded question's bit for bit, so do
the prompt and the verdicts; `agents.bulk.recorded.apply_answers` checks each one. Votes are counted again. If the
record leaves any doubt, the question is asked. See docs/decisions/0007-folded-questions.md.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple, cast

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.agent import NEVER
from quorum.agents.analysts import Analysts, digest_of, instruction_line, instruction_of
from quorum.agents.bulk.layout import KEEP, REFUSED, Answers, Ask, Notes
from quorum.agents.bulk.marks import MarkedSpan
from quorum.agents.consensus import Consensus
from quorum.agents.frame import BAR, MAX_NUMBER, QUOTE, TRADE, kind_name
from quorum.agents.outcomes.agent import Outcomes, predicts
from quorum.agents.rules.crossing import bias_of
from quorum.agents.rules.records import Shown
from quorum.agents.rules.seen import Observation
from quorum.connectors.files.unpacking import file_lines
from quorum.replay.archive.files import Place
from quorum.replay.cassette.gateway import parameters_of, readdress
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.replay.collector import gc_paused
from quorum.replay.log import Log
from quorum.replay.rundir import RunDir
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, derived_id, market_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import ClockTicked, clock_tick
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import NOTHING, PricePart, VerdictRequested

REQUESTS = "verdict-requests"
Vote = ConsensusReached | ConsensusFailed
_VOTES = frozenset((ConsensusReached, ConsensusFailed))
_INSTRUMENT, _BIAS, _LAST_AT = (Ask._fields.index(name) for name in ("instrument", "bias", "last_at"))
_NEVER_ASKED = Ask(*[NEVER] * len(Ask._fields)), Shown(*[0.0] * len(Shown._fields))


class Recorded(NamedTuple):
    """A recorded question on one instrument, and its result. Without verdicts it must be asked again."""

    ask: Ask
    shown: Shown
    request: VerdictRequested
    """The request to the first model."""
    verdicts: tuple[Verdict, ...] = ()
    """One verdict per model, in the order in which the models are asked."""
    vote: Vote | None = None
    settled_by: int = 0
    """Index of the verdict that led to the vote."""


class Round(NamedTuple):
    """A clock tick and its questions, with the ids and positions of this replay."""

    tick: ClockTicked
    requests: list[VerdictRequested]
    """Empty unless they are logged."""
    answers: list[Verdict | Vote]
    """The verdicts in order of arrival, and each vote after the verdict that led to it."""


class RecordedAnswers:
    """Recorded questions of a run, sorted by time and instrument."""

    def __init__(self, book: Book, recorded: list[Recorded], *, are_logged: bool) -> None:
        """Build the columns. `book` is the replayed book; event ids are derived from its name."""
        self.are_logged = are_logged
        """Whether the replay keeps a full log, which needs the events of every question and their outcomes."""
        self._recorded = sorted(recorded, key=lambda one: one.ask[:2])
        self.answers = Answers(
            np.array([*(one.ask for one in self._recorded), _NEVER_ASKED[0]], np.int64),
            np.array([*(one.shown for one in self._recorded), _NEVER_ASKED[1]], np.float64),
        )
        self._name, self._models = book.name, book.analysts.models
        self._asker, self._counter = f"{book.name}/{Analysts.name}", f"{book.name}/{Consensus.name}"
        self.index_of = {instrument.id: k for k, instrument in enumerate(book.instruments)}
        self.models = len(self._models)
        """Number of verdicts per question."""
        self._is_free = not any(verdict.cost_usd for one in recorded for verdict in one.verdicts)

    def cost_usd(self, first: int, end: int) -> dict[str, Decimal]:
        """Return the recorded cost of the answers to questions [first, end), by model."""
        costs: dict[str, Decimal] = {}
        for one in () if self._is_free else self._recorded[first:end]:
            for verdict in one.verdicts:
                costs[verdict.model] = costs.get(verdict.model, NOTHING) + verdict.cost_usd
        return costs

    def __len__(self) -> int:
        """Return the number of questions."""
        return len(self._recorded)

    def round(self, at: int, seq: int, first: int, end: int) -> Round:
        """Return the events of the tick at `at`, which is journal entry `seq` and asks questions [first, end)."""
        name, asker, asked = self._name, self._asker, self._recorded[first:end]
        tick = clock_tick(name, at, seq)
        clock = tick.id
        requests: list[VerdictRequested] = []
        sent: list[Verdict] = []
        for one in asked:
            instrument = one.request.instrument
            question = derived_id(clock, f"{asker}:{instrument}", 0)
            for verdict in one.verdicts:
                id, model = derived_id(clock, asker, len(sent)), verdict.model
                sent.append(readdress(verdict, request=id, at=at, book=name, question=question, instrument=instrument))
                if self.are_logged:
                    requests.append(
                        replace(one.request, id=id, book=name, seq=seq, cause=clock, question=question, model=model)
                    )
        answers: list[Verdict | Vote] = []
        for position, n in enumerate(_in_order_of_arrival(sent), seq + 1):
            answers.append(replace(sent[n], seq=position))
            a, m = divmod(n, self.models)
            if m == asked[a].settled_by:
                answers.append(self._vote(asked[a], sent[n - m : n - m + self.models], position))
        return Round(tick, requests, answers)

    def _vote(self, one: Recorded, verdicts: Sequence[Verdict], seq: int) -> Vote:
        """Return the vote on a recorded question as the result of `verdicts`, which have the ids of this replay."""
        vote, cause = cast("Vote", one.vote), verdicts[one.settled_by]
        votes = [replace(v, verdict=new.id) if v.verdict else v for v, new in zip(vote.votes, verdicts, strict=True)]
        id = derived_id(cause.id, self._counter, 0)
        return replace(vote, id=id, seq=seq, cause=cause.id, question=cause.question, votes=tuple(votes))


def _in_order_of_arrival(sent: Sequence[Verdict]) -> list[int]:
    """Return the indexes of verdicts in the order in which a replay journals them."""
    return sorted(range(len(sent)), key=[verdict.observed_at for verdict in sent].__getitem__)


class AppliedQuestions:
    """Ticks and questions that a scan applied. Their events are built only on request."""

    def __init__(self, answers: RecordedAnswers, notes: Notes, seqs: Sequence[int], asked: int, offset: int) -> None:
        """`seqs` are the ticks' journal positions, `asked` is the number of recorded questions before them.

        For `offset`, see `BulkDesk`.
        """
        self._answers, self._seqs, self._offset = answers, seqs, offset
        self._notes = notes._replace(seen_at=notes.seen_at.copy(), regimes=notes.regimes.copy())
        self._ends = [asked, *notes.asked]
        """The `n`-th tick asks the questions from the `n`-th of these indexes to the next."""
        self.entries = len(seqs) + answers.models * (self._ends[-1] - asked)

    @property
    def last_at(self) -> int:
        """Time of the last entry."""
        answered: list[int] = self._answers.answers.asks[self._ends[-2] : self._ends[-1], _LAST_AT].tolist()
        return max([self._notes.times[-1], *answered])

    def votes(self) -> dict[int, ConsensusReached]:
        """Return the last vote on each instrument, by its index."""
        first, index_of = self._ends[0], self._answers.index_of
        asks = self._answers.answers.asks[first : self._ends[-1], _INSTRUMENT : _BIAS + 1].tolist()
        last = {ask[0]: a for a, ask in enumerate(asks, first) if ask[-1] != KEEP}
        ticks = sorted({bisect_right(self._ends, a) - 1 for a in last.values()})
        events = (event for n in ticks for event in self._round(n).answers)
        return {index_of[event.instrument]: event for event in events if type(event) is ConsensusReached}

    def __iter__(self) -> Iterator[Observation]:
        """Yield ticks, verdicts and agreed votes in journal order, with the market data at that time."""
        for n in range(len(self._seqs)):
            tick, _, answers = self._round(n)
            yield from self._observed(n, tick, [event for event in answers if type(event) is not ConsensusFailed])

    def journaled(self) -> Iterator[Event]:
        """Yield the ticks and verdicts in journal order."""
        return (each.event for each in self if type(each.event) is not ConsensusReached)

    def write(self, log: Log, span: MarkedSpan | None, outcomes: Outcomes) -> None:
        """Log all events, the equity marks of `span`, and the outcomes that they lead to."""
        marks = {tick.seq: marked for tick, marked in span.events()} if span else {}
        journal, derived = log.journal, log.derived
        for n in range(len(self._seqs)):
            tick, requests, answers = self._round(n)
            journal(tick)
            for request in requests:
                derived(request)
            for event in answers:
                (derived if type(event) in _VOTES else journal)(event)
            if tick.seq in marks:
                derived(marks[tick.seq])
            for observation in self._observed(n, tick, filter(predicts, answers)):
                for outcome in outcomes.record(observation):
                    derived(outcome)

    def _round(self, n: int) -> Round:
        return self._answers.round(self._notes.times[n], self._seqs[n], self._ends[n], self._ends[n + 1])

    def _observed(self, n: int, tick: ClockTicked, answers: Iterable[Verdict | Vote]) -> Iterator[Observation]:
        """Yield the `n`-th tick and these answers to it, with the market data at that time."""
        notes, index_of = self._notes, self._answers.index_of
        prices, seen_at, position = notes.prices[n], notes.seen_at[n], notes.rows[n] + self._offset
        yield Observation(tick, prices, seen_at, 0, position)
        for event in answers:
            yield Observation(event, prices, seen_at, notes.regimes.item(n, index_of[event.instrument]), position)


# Reading


def load_recorded_answers(
    run: Place, book: Book, recorded: RecordedVerdicts, *, are_logged: bool = False
) -> RecordedAnswers | None:
    """Read the recorded questions of a run for a replay of `book`; `recorded` are the run's verdicts.

    Return None, so that every question is asked, if the run has no questions, if its book differs in instruments,
    features or analysts, or if `can_apply` is false. Unreadable lines are skipped, and their questions asked. Set
    `are_logged` for a replay with a full log.
    """
    if isinstance(run, str):  # a bucket contains an archive, which has no questions
        return None
    path = run / "log" / f"{REQUESTS}.jsonl"
    if not path.is_file() or not can_apply(book) or not _alike(run, book):
        return None
    return answers_to(_requests(path, book.asked[0]), recorded, book, are_logged=are_logged)


def answers_to(
    requests: Iterable[VerdictRequested], recorded: RecordedVerdicts, book: Book, *, are_logged: bool = False
) -> RecordedAnswers:
    """Match the requests to a book's first model with the verdicts of all, and count the votes."""
    with gc_paused():
        read = map(_Reader(book, recorded).read, requests)
        return RecordedAnswers(book, [one for one in read if one is not None], are_logged=are_logged)


def can_apply(book: Book) -> bool:
    """Return whether a question depends only on the market, ends before the next, and matters to no breaker."""
    analysts = book.analysts
    if book.questions_depend_on_trades or book.consensus.learns or analysts.screen or book.rollout.candidates:
        return False
    is_watched = book.breakers.uses(("failed_verdicts", "disagreement", "data_gap"))  # the last checks at every tick
    return bool(analysts.models) and analysts.deadline_s <= analysts.every_min * 60 and not is_watched


def _alike(run: Path, book: Book) -> bool:
    """Return whether a run asked the questions that `book` asks."""
    try:
        other = RunDir(run).book()
    except ArchiveError:
        return False
    asks = [([each.id for each in one.instruments], one.features, one.analysts) for one in (book, other)]
    return asks[0] == asks[1] and not other.questions_depend_on_trades


def _requests(path: Path, model: str) -> Iterator[VerdictRequested]:
    """Yield the requests to one model. Quotes inside strings are escaped, so `mark` matches only the real fields."""
    mark = b'"model":' + msgspec.json.encode(model) + b',"prompt":'
    decoder = msgspec.json.Decoder(VerdictRequested)
    for line in file_lines(path):
        if mark in line:
            try:
                yield decoder.decode(line)
            except UNREADABLE:
                continue


class _Reader:
    """Converts requests into recorded questions."""

    def __init__(self, book: Book, recorded: RecordedVerdicts) -> None:
        self._book, self._recorded, self._consensus = book, recorded, Consensus(book, lambda _: book.asked)
        self._parameters = parameters_of(book)
        self._index = {instrument.id: k for k, instrument in enumerate(book.instruments)}
        self._models = list(book.analysts.models)
        self._alerts = book.consensus.disagreement_alert_min is not None
        self._instruction, self._instruction_line = instruction_of(book), instruction_line(book)
        self._deadline = book.analysts.deadline_s * NS_PER_S

    def read(self, request: VerdictRequested) -> Recorded | None:
        """Convert a request of the cadence. Return None for other requests, and for instruments not in the book."""
        k = self._index.get(request.instrument)
        price = request.prompt[1] if len(request.prompt) > 1 else None
        if k is None or request.trigger != "cadence" or not isinstance(price, PricePart):
            return None
        shown = Shown(
            price.close,
            price.return_since_ask,
            price.ema_fast,
            price.ema_slow,
            price.rsi,
            price.atr,
            price.volatility,
            price.drawdown,
            price.bars,
        )
        at, cited, verdicts = request.observed_at, _cited(price), self._verdicts(request)
        vote = self._vote(request, verdicts) if verdicts and self._proves(request, price) else None
        if cited is None or vote is None:
            return Recorded(Ask(at, k, price.observed_at, -1, -1, -1, REFUSED, 0, at, at), shown, request)
        bias, strong = bias_of(vote, self._book) if type(vote) is ConsensusReached else (KEEP, 0)
        last_at = max([verdict.observed_at for verdict in verdicts])
        ask = Ask(at, k, price.observed_at, *cited, bias, strong, vote.observed_at, last_at)
        settled_by = [verdict.id for verdict in verdicts].index(vote.cause)
        return Recorded(ask, shown, replace(request, prompt=(self._instruction, price)), verdicts, vote, settled_by)

    def _vote(self, request: VerdictRequested, verdicts: Sequence[Verdict]) -> Vote | None:
        """Count the votes. Return None if the question lasts until its deadline, or a breaker or alert may follow."""
        consensus = self._consensus
        consensus.state.open.clear()
        for model in self._models:
            consensus.on_verdict_requested(replace(request, model=model))
        for n in _in_order_of_arrival(verdicts):
            for vote in consensus.on_answer(verdicts[n]):
                reason = vote.reason if type(vote) is ConsensusFailed else ""
                has_sequel = reason == "no_quorum" or (reason == "disagreement" and self._alerts)
                return None if has_sequel else cast("Vote", vote)
        return None

    def _proves(self, request: VerdictRequested, price: PricePart) -> bool:
        """Return whether a question contains only numbers, and its deadline and digest are the expected ones."""
        numbers_alone = len(request.prompt) == 2 and not price.text_count  # noqa: PLR2004 # instruction and price
        in_time = request.deadline_at == request.observed_at + self._deadline
        return numbers_alone and in_time and digest_of(self._instruction_line, (price,)) == request.prompt_sha256

    def _verdicts(self, request: VerdictRequested) -> tuple[Verdict, ...]:
        """Return every model's verdict, or nothing if one is missing, ambiguous, or inconsistent with its latency."""
        found = []
        for model in self._models:
            verdict = self._recorded.only(model, request.prompt_sha256, self._parameters.get(model, ""))
            if verdict is None or verdict.question != request.question or verdict.instrument != request.instrument:
                return ()
            if verdict.observed_at != request.observed_at + verdict.latency_ms * NS_PER_MS:
                return ()
            found.append(verdict)
        return tuple(found)


def _cited(price: PricePart) -> tuple[int, int, int] | None:
    """Return kind, number and interval of the cited market event, or None if its producer chose the id."""
    source, _, digits = price.cites.rpartition("/")
    name = source.rpartition("/")[2]
    if not digits.isdecimal() or not digits.isascii() or int(digits) > MAX_NUMBER:
        return None
    seconds = name.removeprefix("bar")
    if name in ("trade", "quote"):
        kind, interval_ns = (TRADE if name == "trade" else QUOTE), 0
    elif seconds.isdecimal() and seconds.isascii():
        kind, interval_ns = BAR, int(seconds) * NS_PER_S
    else:
        return None
    number = int(digits)
    made = market_id(price.instrument, kind_name(kind, interval_ns), number)
    return (kind, number, interval_ns) if made == price.cites else None
