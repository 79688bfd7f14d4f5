"""Scores a run's votes against the price's move until the next question, so that no move counts twice."""

from __future__ import annotations

from collections import defaultdict

import numpy as np

from quorum.agents.common.frame import Floats
from quorum.reports.measures.sweep_outcomes import VoteDay, Votes
from quorum.research.experiments.sweep import SweepLog
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import NOTHING, PricePart, QuestionAsked, VerdictFailed, VerdictGiven


class VoteLog(SweepLog):
    """A sweep's log that also follows questions, answers and the vote that the book counted."""

    def __init__(self, book: Book) -> None:
        """Start without questions."""
        super().__init__()
        self._deadline_ms = 1_000 * book.analysts.deadline_s
        self._answers, self._failures, self._cost_usd = 0, 0, NOTHING
        self._asked: dict[str, QuestionAsked] = {}
        """The last question about each instrument."""
        self._stakes: dict[str, float] = {}
        self._days: dict[int, Floats] = defaultdict(lambda: np.zeros(len(VoteDay._fields)))

    def journal(self, event: Event) -> None:
        """Count an answer."""
        super().journal(event)
        if isinstance(event, VerdictGiven | VerdictFailed):
            self._answers += 1
            self._failures += isinstance(event, VerdictFailed) or event.latency_ms > self._deadline_ms
            self._cost_usd += event.cost_usd

    def derived(self, event: Event) -> None:
        """Keep a vote, or score it at the next question. A vote that comes after that question is not scored."""
        super().derived(event)
        if isinstance(event, ConsensusReached):
            for instrument, stake in (event.weights or {event.instrument: SIDES[event.action]}).items():
                if instrument in self._asked and self._asked[instrument].question == event.question:
                    self._stakes[instrument] = stake
        elif isinstance(event, QuestionAsked):
            for price in (part for part in event.prompt if isinstance(part, PricePart)):
                if last := self._asked.get(price.instrument):
                    stake = self._stakes.pop(price.instrument, 0.0)
                    self._days[last.observed_at // NS_PER_DAY] += VoteDay.of(stake, price.return_since_ask)
                self._asked[price.instrument] = event

    def votes(self) -> Votes:
        """Return the scores."""
        days = tuple(VoteDay(*self._days[day].tolist()) for day in sorted(self._days))
        return Votes(self._failures / max(self._answers, 1), self._cost_usd, days)
