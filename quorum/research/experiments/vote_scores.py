"""Scores a run's votes against the price's move until the next question, so that no move counts twice.

While the market is closed, the move starts at the next open. The night's news tell the gap, but nobody can trade it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from math import prod

import numpy as np

from quorum.market.calendar import calendars
from quorum.market.frame import QUOTE, Floats, Frame, Ints
from quorum.reports.measures.sweep_outcomes import VoteDay, VoteWatch
from quorum.research.experiments.sweep import SweepLog
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.parts import SIDES
from quorum.schemas.events.verdicts import NOTHING, PricePart, QuestionAsked, VerdictFailed, VerdictGiven


class VoteLog(SweepLog):
    """A backtest's log that also scores each consensus against the price's move until the next question."""

    def __init__(self, book: Book, frames: Sequence[Frame]) -> None:
        """`frames` has the run's market data."""
        super().__init__()
        self._calendars = dict(zip((each.id for each in book.instruments), calendars(book), strict=True))
        self._first_prices = cache(lambda instrument: _first_prices(frames, instrument))
        self._actions: dict[str, list[CorporateActionApplied]] = defaultdict(list)
        self._versions: set[str] = set()
        self._deadlines: dict[str, int] = {}
        self._answers = 0
        self._failures = 0
        self._cost_usd = NOTHING
        self._asked: dict[str, QuestionAsked] = {}
        """The last question about each instrument."""
        self._stakes: dict[str, float] = {}
        self._days: dict[int, Floats] = defaultdict(lambda: np.zeros(len(VoteDay._fields)))

    def journal(self, event: Event) -> None:
        """Count an input event. For a model's answer, also note its cost and whether it failed or came late."""
        super().journal(event)
        if isinstance(event, VerdictGiven | VerdictFailed):
            self._answers += 1
            self._failures += isinstance(event, VerdictFailed) or event.observed_at > self._deadlines[event.cause]
            self._cost_usd += event.cost_usd
        if isinstance(event, VerdictGiven) and event.model_version:
            self._versions.add(event.model_version)

    def derived(self, event: Event) -> None:
        """Remember each consensus, and score it against the price's move when the next question is asked.

        A consensus that is reached after that question is not scored.
        """
        super().derived(event)
        if isinstance(event, CorporateActionApplied):
            self._actions[event.key].append(event)
        elif isinstance(event, ConsensusReached):
            for name in [event.instrument] if event.weights is None else self._asked:
                if (asked := self._asked[name]).question == event.question:
                    self._stakes[f"{name} {asked.observed_at}"] = (event.weights or {}).get(name, SIDES[event.action])
        elif isinstance(event, QuestionAsked):
            self._deadlines[event.id] = event.deadline_at
            for price in (part for part in event.prompt if isinstance(part, PricePart) and not event.is_second_round):
                if last := self._asked.get(price.instrument):
                    stake = self._stakes.get(f"{price.instrument} {last.observed_at}", 0.0)
                    self._days[last.observed_at // NS_PER_DAY] += VoteDay.of(stake, self._move(last.observed_at, price))
                self._asked[price.instrument] = event

    def _move(self, asked_at: int, then: PricePart) -> float:
        """Return the move from one question to the price of the next, as a fraction."""
        calendar = self._calendars[then.instrument]
        if not calendar or (opens_at := calendar.opens_at(asked_at)) <= asked_at:
            return then.return_since_ask
        times, prices = self._first_prices(then.instrument)
        row = int(times.searchsorted(opens_at, "right"))
        if row == len(times) or times[row] > then.observed_at or prices[row] <= 0:
            return 0.0
        factor = prod(each.factor for each in self._actions[then.instrument] if each.observed_at > times[row])
        return then.close / (float(prices[row]) * factor) - 1

    def votes(self) -> VoteWatch:
        """Return the run's votes with their daily scores, the models' cost, and the share of failed answers."""
        dates = tuple(sorted(self._days))
        return VoteWatch(
            failed_share=self._failures / max(self._answers, 1),
            cost_usd=self._cost_usd,
            days=tuple(VoteDay(*self._days[day].tolist()) for day in dates),
            dates=dates,
            stakes=self._stakes,
            versions=tuple(sorted(self._versions)),
            closed_on=tuple(at // NS_PER_DAY for at in self.round_trips()[0]),
        )


def _first_prices(frames: Sequence[Frame], instrument: str) -> tuple[Ints, Floats]:
    """Return when each market event of an instrument was observed, and its open, its price or its mid."""
    times = []
    prices = []
    for frame in frames:
        own = frame.instrument == frame.instruments.index(instrument)
        times.append(frame.observed_at[own])
        prices.append(np.where(frame.kind[own] == QUOTE, frame.values[own, :2].mean(axis=1), frame.values[own, 0]))
    return np.concatenate(times), np.concatenate(prices)
