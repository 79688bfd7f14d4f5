"""Questions whose votes a scan has applied. Their events get their place in the journal only when they are needed."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.agents.bulk.desk import BulkDesk
from quorum.agents.bulk.layout import KEEP, Answers, Ask
from quorum.agents.bulk.marks import MarkedSpan
from quorum.agents.outcomes.agent import Outcomes, predicts
from quorum.agents.rules.seen import Observation
from quorum.replay.cassette.gateway import Sourced
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.log import Log
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked, clock_tick
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import VerdictRequested

Vote = ConsensusReached | ConsensusFailed
_VOTES = frozenset((ConsensusReached, ConsensusFailed))
_INSTRUMENT, _BIAS, _LAST_AT = (Ask._fields.index(name) for name in ("instrument", "bias", "last_at"))
_OBSERVED_AT = attrgetter("observed_at")


class Question(msgspec.Struct, frozen=True, gc=False):
    """The events of a question about one instrument, without their `seq`."""

    requests: list[VerdictRequested]
    """Empty unless they are logged."""
    verdicts: list[Verdict]
    """In order of arrival."""
    vote: Vote | None
    """None if the question must be asked again."""


class Batch(NamedTuple):
    """Questions that were asked ahead, sorted by time and instrument."""

    answers: Answers
    until: int
    """Time of the first questions after these."""
    questions: list[Question]
    sourced: list[Sourced]
    """The verdicts of all questions, for the gateway to count."""


def by_arrival(verdicts: Iterable[Verdict]) -> list[Verdict]:
    """Return verdicts in the order in which a replay journals them, given that of their requests."""
    return sorted(verdicts, key=_OBSERVED_AT)


class AppliedQuestions:
    """Ticks and questions that one scan applied."""

    def __init__(self, desk: BulkDesk, batch: Batch, seqs: Sequence[int]) -> None:
        """Keep the notes of a desk's last scan. `seqs` are the journal positions of its ticks."""
        notes, first = desk.notes, desk.asked
        self._book, self._index_of, self._offset = desk.book.name, desk.features.index_of, desk.offset
        self._batch, self._seqs = batch, seqs
        self._notes = notes
        self._ends = [first, *notes.asked]
        """The `n`-th tick asks the questions from the `n`-th of these indexes to the next."""
        self.entries = len(seqs) + len(desk.book.asked) * (self._ends[-1] - first)

    @property
    def last_at(self) -> int:
        """Time of the last entry."""
        answered: list[int] = self._batch.answers.asks[self._ends[-2] : self._ends[-1], _LAST_AT].tolist()
        return max([self._notes.times[-1], *answered])

    def votes(self) -> dict[int, ConsensusReached]:
        """Return the last vote on each instrument, by its index."""
        first, questions = self._ends[0], self._batch.questions
        asks = self._batch.answers.asks[first : self._ends[-1], _INSTRUMENT : _BIAS + 1].tolist()
        last = {ask[0]: a for a, ask in enumerate(asks, first) if ask[-1] != KEEP}
        return {
            k: event
            for k, a in last.items()
            for event in self._answers(bisect_right(self._ends, a) - 1)
            if type(event) is ConsensusReached and event.question == questions[a].verdicts[0].question
        }

    def journaled(self) -> Iterator[Event]:
        """Yield the ticks and verdicts in journal order."""
        for n, tick in enumerate(self._ticks()):
            yield tick
            yield from (event for event in self._answers(n) if type(event) not in _VOTES)

    def write(self, log: Log, span: MarkedSpan | None, outcomes: Outcomes) -> None:
        """Log all events, the equity marks of `span`, and the outcomes that follow. Call it before the next scan."""
        journal, derived, questions = log.journal, log.derived, self._batch.questions
        for seq, (first, end) in zip(self._seqs, pairwise(self._ends), strict=True):
            for question in questions[first:end]:
                for request in question.requests:
                    derived(replace(request, seq=seq))
        rounds = [(tick, self._answers(n)) for n, tick in enumerate(self._ticks())]
        for tick, answers in rounds:
            journal(tick)
            for event in answers:
                (derived if type(event) in _VOTES else journal)(event)
        marks = {tick.seq: marked for tick, marked in span.events()} if span else {}
        for n, (tick, answers) in enumerate(rounds):
            if tick.seq in marks:
                derived(marks[tick.seq])
            for observation in self._observed(n, tick, answers):
                for outcome in outcomes.record(observation):
                    derived(outcome)

    def _ticks(self) -> list[ClockTicked]:
        return [clock_tick(self._book, at, seq) for at, seq in zip(self._notes.times, self._seqs, strict=True)]

    def _answers(self, n: int) -> list[Verdict | Vote]:
        """Return the verdicts after the `n`-th tick in order of arrival, and each vote after the one that led to it."""
        questions = self._batch.questions[self._ends[n] : self._ends[n + 1]]
        votes = {question.vote.cause: question.vote for question in questions if question.vote}
        arrived = by_arrival([verdict for question in questions for verdict in question.verdicts])
        answers: list[Verdict | Vote] = []
        for seq, verdict in enumerate(arrived, self._seqs[n] + 1):
            answers.append(replace(verdict, seq=seq))
            if verdict.id in votes:
                answers.append(replace(votes[verdict.id], seq=seq))
        return answers

    def _observed(self, n: int, tick: ClockTicked, answers: Iterable[Verdict | Vote]) -> Iterator[Observation]:
        """Yield the `n`-th tick and the predictions among these answers to it, with the market data at that time."""
        notes, index_of = self._notes, self._index_of
        prices, seen_at, position = notes.prices[n], notes.seen_at[n], notes.rows[n] + self._offset
        yield Observation(tick, prices, seen_at, 0, position)
        for event in filter(predicts, answers):
            yield Observation(event, prices, seen_at, notes.regimes.item(n, index_of[event.instrument]), position)
