"""A round: the questions of one moment, answered by a candidate and an incumbent, and measured over one horizon.

Every question is measured. Rounds that are less than a horizon apart see much the same move, so they share one outcome:
asking more often does not make a record look more certain.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from quorum.agents.rollout.record import Outcome
from quorum.schemas.events.verdicts import Action, VerdictGiven

SIDES: dict[Action, int] = {"BUY": 1, "SELL": -1, "HOLD": 0}


class Answer(msgspec.Struct, frozen=True):
    """A side, and the price when it became known. A slow model gains nothing from what it saw meanwhile."""

    side: int
    price: float

    def move(self, price: float) -> int:
        """Return the direction of the move to a later price."""
        return (price > self.price) - (price < self.price)


class Question(msgspec.Struct):
    """One question of a round, with the answers that came on time, by model."""

    instrument: str
    deadline_at: int
    answers: dict[str, Answer] = msgspec.field(default_factory=dict)


class Round(msgspec.Struct, kw_only=True):
    """Questions by id. Those asked before `deadline_at`, the first one's, belong to the round."""

    incumbent: str
    deadline_at: int
    ends_at: int
    weight: float
    """Its share of an outcome. It is set before anybody answers, so abstaining cannot shift it between rounds."""
    questions: dict[str, Question] = msgspec.field(default_factory=dict)

    @property
    def due(self) -> int:
        """Time at which the round closes. If nobody took a side, there is no horizon to wait for."""
        questions = self.questions.values()
        has_sides = any(answer.side for each in questions for answer in each.answers.values())
        return max(self.ends_at if has_sides else 0, *(each.deadline_at for each in questions))

    def note(self, verdict: VerdictGiven, action: Action, price_of: Callable[[str], float]) -> None:
        """Keep a model's first answer to a question of this round, if it is on time. It counts as `action`."""
        question = self.questions.get(verdict.question)
        if question is not None and verdict.observed_at <= question.deadline_at:
            question.answers.setdefault(verdict.model, Answer(SIDES[action], price_of(question.instrument)))

    def answered_by(self, model: str) -> bool:
        """Return whether a model answered every question."""
        return all(model in each.answers for each in self.questions.values())

    def outcomes(self, model: str, price_of: Callable[[str], float]) -> list[Outcome]:
        """Return the result of each question at the current prices."""
        results = []
        for question in self.questions.values():
            price = price_of(question.instrument)
            own, other = (question.answers.get(name, Answer(0, price)) for name in (model, self.incumbent))
            results.append(Outcome(question.instrument, own.side, own.move(price), other.side * other.move(price)))
        return results
