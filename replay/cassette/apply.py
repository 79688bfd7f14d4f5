"""Recorded questions and answers as columns, so that the scan can apply them without emitting events.

A question contains numbers, and nothing of the portfolio. If its numbers equal a recorded question's bit for bit, so do
the prompt, the verdicts and the vote; `agents.bulk.recorded.apply_answers` checks each one. If the record leaves any
doubt, the question is asked. See docs/decisions/0007-folded-questions.md.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.agent import NEVER
from quorum.agents.analysts import Analysts, digest_of, instruction_line
from quorum.agents.bulk.layout import KEEP, REFUSED, Answers, Ask, Notes
from quorum.agents.consensus import Consensus
from quorum.agents.frame import BAR, MAX_NUMBER, QUOTE, TRADE, kind_name
from quorum.agents.rules.records import Shown
from quorum.agents.rules.seen import Observation
from quorum.agents.strategy import bias_of
from quorum.connectors.files.unpacking import lines
from quorum.replay.archive.files import Place
from quorum.replay.cassette.gateway import parameters_of, readdress, verdict_id
from quorum.replay.cassette.recorded import RecordedVerdicts, Verdict
from quorum.replay.collector import gc_paused
from quorum.replay.rundir import RunDir
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, derived_id, market_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import NOTHING, PricePart, PromptPart

REQUESTS = "verdict-requests"
Vote = ConsensusReached | ConsensusFailed
_INSTRUMENT, _BIAS, _LAST_AT = (Ask._fields.index(name) for name in ("instrument", "bias", "last_at"))
_NEVER_ASKED = Ask(*[NEVER] * len(Ask._fields)), Shown(*[0.0] * len(Shown._fields))


class Recorded(NamedTuple):
    """A recorded question on one instrument, and its result. Without verdicts it must be asked again."""

    ask: Ask
    shown: Shown
    verdicts: tuple[Verdict, ...] = ()
    """One verdict per model, in the order in which the models are asked."""
    vote: Vote | None = None
    settled_by: int = 0
    """Index of the verdict that led to the vote."""


class RecordedAnswers:
    """Recorded questions of a run, sorted by time and instrument."""

    def __init__(self, book: Book, recorded: list[Recorded]) -> None:
        """Build the columns. `book` is the replayed book; event ids are derived from its name."""
        self._recorded = sorted(recorded, key=lambda one: one.ask[:2])
        self.answers = Answers(
            np.array([*(one.ask for one in self._recorded), _NEVER_ASKED[0]], np.int64),
            np.array([*(one.shown for one in self._recorded), _NEVER_ASKED[1]], np.float64),
        )
        self._name, self._models = book.name, book.analysts.models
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

    def vote(self, at: int, first: int, end: int, a: int, seq: int) -> ConsensusReached:
        """Return the vote on question `a`. The tick at `at` asks questions [first, end) and is journal entry `seq`."""
        arrived = self._arrivals(first, end).index((a, self._recorded[a].settled_by)) + 1
        return replace(self._vote(at, first, a), seq=seq + arrived)

    def build_events(self, at: int, first: int, end: int) -> Iterator[Event]:
        """Yield the tick at `at`, the verdicts on questions [first, end), and each vote after the verdict behind it.

        Their `seq` is not set.
        """
        clock, name = self._clock(at), self._name
        yield ClockTicked(id=clock, key=name, occurred_at=at, observed_at=at, book=name)
        for a, m in self._arrivals(first, end):
            one = self._recorded[a]
            instrument = one.verdicts[m].instrument
            request, question = self._request(clock, a - first, m), self._question(clock, instrument)
            yield readdress(
                one.verdicts[m], request=request, at=at, book=name, question=question, instrument=instrument
            )
            if isinstance(one.vote, ConsensusReached) and m == one.settled_by:
                yield self._vote(at, first, a)

    def _arrivals(self, first: int, end: int) -> list[tuple[int, int]]:
        """Return the verdicts on questions [first, end) in order of arrival, as pairs of question and model index."""
        sent = [(a, m) for a in range(first, end) for m in range(len(self._models))]
        return sorted(sent, key=lambda place: self._recorded[place[0]].verdicts[place[1]].latency_ms)

    def _vote(self, at: int, first: int, a: int) -> ConsensusReached:
        """Return the recorded vote on question `a` with the ids of this replay, but without `seq`."""
        one, clock = self._recorded[a], self._clock(at)
        if not isinstance(one.vote, ConsensusReached):
            raise TypeError(f"recorded question {a} has no consensus")
        ids = [verdict_id(self._request(clock, a - first, m), model) for m, model in enumerate(self._models)]
        cause = ids[one.settled_by]
        return replace(
            one.vote,
            id=derived_id(cause, f"{self._name}/{Consensus.name}", 0),
            book=self._name,
            seq=0,
            cause=cause,
            question=self._question(clock, one.vote.instrument),
            votes=tuple(
                replace(vote, verdict=new) if vote.verdict else vote
                for vote, new in zip(one.vote.votes, ids, strict=True)
            ),
        )

    def _clock(self, at: int) -> str:
        return market_id(self._name, "clock", at)

    def _question(self, clock: str, instrument: str) -> str:
        return derived_id(clock, f"{self._name}/{Analysts.name}:{instrument}", 0)

    def _request(self, clock: str, place: int, model: int) -> str:
        """Return the id of a request. `place` is the index of its instrument among those asked about at that tick."""
        return derived_id(clock, f"{self._name}/{Analysts.name}", place * len(self._models) + model)


class AppliedQuestions:
    """Ticks and questions that a scan applied. Their events are built only on request."""

    def __init__(self, recorded_answers: RecordedAnswers, notes: Notes, asked: int, offset: int) -> None:
        """`asked` is the number of recorded questions before the first of these. For `offset`, see `BulkDesk`."""
        self._recorded_answers, self._asked, self._offset = recorded_answers, asked, offset
        self._notes = Notes(notes.ticks, notes.prices.copy(), notes.seen_at.copy(), notes.regimes.copy())
        self._end = notes.ticks[-1].asked
        self.entries = len(notes.ticks) + recorded_answers.models * (self._end - asked)

    @property
    def last_at(self) -> int:
        """Time of the last entry."""
        ticks = self._notes.ticks
        first = ticks[-2].asked if len(ticks) > 1 else self._asked
        answered: list[int] = self._recorded_answers.answers.asks[first : self._end, _LAST_AT].tolist()
        return max([ticks[-1].at, *answered])

    def votes(self, seqs: Sequence[int]) -> dict[int, ConsensusReached]:
        """Return the last vote on each instrument, by its index. `seqs` are the journal positions of the ticks."""
        asks = self._recorded_answers.answers.asks[self._asked : self._end, _INSTRUMENT : _BIAS + 1].tolist()
        last = {ask[0]: a for a, ask in enumerate(asks, self._asked) if ask[-1] != KEEP}
        ends = [self._asked, *(tick.asked for tick in self._notes.ticks)]
        votes = {}
        for k, a in last.items():
            n = bisect_right(ends, a)
            votes[k] = self._recorded_answers.vote(self._notes.ticks[n - 1].at, ends[n - 1], ends[n], a, seqs[n - 1])
        return votes

    def __iter__(self) -> Iterator[Observation]:
        """Yield ticks, verdicts and votes in journal order, with the market data at that time."""
        first = self._asked
        for tick, prices, seen_at, regimes in zip(*self._notes, strict=True):
            for event in self._recorded_answers.build_events(tick.at, first, tick.asked):
                regime = regimes.item(self._recorded_answers.index_of.get(getattr(event, "instrument", ""), 0))
                yield Observation(event, prices, seen_at, regime, tick.row + self._offset)
            first = tick.asked


# Reading


class _Request(msgspec.Struct):
    """The fields of a request that are needed here."""

    observed_at: int
    question: str
    instrument: str
    prompt: tuple[PromptPart, ...]
    prompt_sha256: str
    deadline_at: int
    trigger: str


def load_recorded_answers(run: Place, book: Book, recorded: RecordedVerdicts) -> RecordedAnswers | None:
    """Read the recorded questions of a run for a replay of `book`; `recorded` are the run's verdicts.

    Return None, so that every question is asked, if the run has no questions, if its book differs in instruments,
    analysts or consensus, or if votes depend on outcomes, trades or a screen. Unreadable lines are skipped, and their
    questions asked.
    """
    if isinstance(run, str):  # a bucket contains an archive, which has no questions
        return None
    path = run / "log" / f"{REQUESTS}.jsonl"
    if not path.is_file() or not _can_apply(book) or not _alike(run, book):
        return None
    with gc_paused():
        reader = _Reader(book, recorded, _votes(run))
        read = map(reader.read, _requests(path, book.analysts.models[0]))
        return RecordedAnswers(book, [one for one in read if one is not None])


def counts_answers(book: Book) -> bool:
    """Return whether a breaker has to see every verdict or vote, so that none may be applied in bulk."""
    return book.breakers.uses(("failed_verdicts", "disagreement"))


def _can_apply(book: Book) -> bool:
    """Return whether votes can be applied in bulk: no breaker counts them, and no outcome or screen affects them."""
    if counts_answers(book):
        return False
    return bool(book.analysts.models) and not book.analysts.screen and not book.consensus.learns


def _alike(run: Path, book: Book) -> bool:
    try:
        other = RunDir(run).book()
    except ArchiveError:
        return False
    ids, other_ids = ([instrument.id for instrument in one.instruments] for one in (book, other))
    asks = (other.analysts, other.consensus) == (book.analysts, book.consensus)
    if book.questions_depend_on_trades or other.questions_depend_on_trades:  # a scan compares only market numbers
        return False
    return asks and ids == other_ids and book.analysts.deadline_s <= book.analysts.every_min * 60


def _votes(run: Path) -> dict[str, Vote]:
    votes: Iterator[Vote] = RunDir(run).events("signals", ConsensusReached, ConsensusFailed)
    return {vote.question: vote for vote in votes}


def _requests(path: Path, model: str) -> Iterator[_Request]:
    """Yield the requests to one model. Quotes inside strings are escaped, so `mark` matches only the real fields."""
    mark = b'"model":' + msgspec.json.encode(model) + b',"prompt":'
    decoder = msgspec.json.Decoder(_Request)
    with path.open("rb") as file:
        for line in lines(file, path):
            if mark in line:
                try:
                    yield decoder.decode(line)
                except UNREADABLE:
                    continue


class _Reader:
    """Converts requests into recorded questions."""

    def __init__(self, book: Book, recorded: RecordedVerdicts, votes: dict[str, Vote]) -> None:
        self._book, self._recorded, self._votes = book, recorded, votes
        self._parameters = parameters_of(book)
        self._index = {instrument.id: k for k, instrument in enumerate(book.instruments)}
        self._models = list(book.analysts.models)
        self._alerts = book.consensus.disagreement_alert_min is not None
        self._instruction = instruction_line(book)
        self._deadline = book.analysts.deadline_s * NS_PER_S

    def read(self, request: _Request) -> Recorded | None:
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
        at, cited = request.observed_at, _cited(price)
        refused = Recorded(Ask(at, k, price.observed_at, -1, -1, -1, REFUSED, 0, at, at), shown)
        verdicts, vote = self._verdicts(request), self._votes.get(request.question)
        causes = [verdict.id for verdict in verdicts]
        if cited is None or vote is None or vote.cause not in causes or not self._proves(request, price):
            return refused
        by = causes.index(vote.cause)
        if vote.observed_at != verdicts[by].observed_at or [one.model for one in vote.votes] != self._models:
            return refused
        bias, strong = KEEP, 0
        if isinstance(vote, ConsensusReached):
            bias, strong = bias_of(vote, self._book)
        elif vote.reason == "no_quorum" or (vote.reason == "disagreement" and self._alerts):
            return refused
        last_at = max(verdict.observed_at for verdict in verdicts)
        ask = Ask(at, k, price.observed_at, *cited, bias, strong, vote.observed_at, last_at)
        return Recorded(ask, shown, verdicts, vote, by)

    def _proves(self, request: _Request, price: PricePart) -> bool:
        """Return whether a question contains only numbers, and its deadline and digest are the expected ones."""
        numbers_alone = len(request.prompt) == 2 and not price.text_count  # noqa: PLR2004 # instruction and price
        in_time = request.deadline_at == request.observed_at + self._deadline
        return numbers_alone and in_time and digest_of(self._instruction, (price,)) == request.prompt_sha256

    def _verdicts(self, request: _Request) -> tuple[Verdict, ...]:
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
