"""The voters and the operator of a hostile market, who answer the book at random."""

from random import Random
from typing import Any

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.events.control import (
    TextAccepted,
    TextRejected,
    TradeConfirmed,
    TradeDeclined,
)
from quorum.schemas.events.decisions import ConfirmationRequested, NewsFlagged
from quorum.schemas.events.lessons import LessonApproved, LessonDismissed, LessonProposed
from quorum.schemas.events.verdicts import PORTFOLIO, Action, PricePart, VerdictFailed, VerdictGiven, VerdictRequested
from tests.support.simulation.accounts import price_of
from tests.support.simulation.hostile import Scenario, maybe

REPLACES = {"good": "m0", "fickle": "m1", "bad": "m2"}
"""Candidates of a rollout, and the voters that they may replace."""
ACTIONS: tuple[Action, ...] = ("BUY", "BUY", "SELL", "SELL", "HOLD")


class RandomModels:
    """Fake models with random answers: mostly the same for one question, sometimes with absurd stops and
    take-profits.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed

    def answer(self, request: VerdictRequested) -> Event:
        """Return the verdict on a request; it depends only on the seed and the request."""
        together = Random(f"{self._seed}/{request.question}")
        alone = Random(f"{self._seed}/{request.question}/{request.model}")
        at = request.observed_at + alone.choice((0, 200, 5_000, 50_000)) * NS_PER_MS
        envelope: dict[str, Any] = {
            "id": f"{request.id}/verdict",
            "key": request.instrument,
            "occurred_at": at,
            "observed_at": at,
            "cause": request.id,
            "question": request.question,
            "instrument": request.instrument,
            "model": request.model,
        }
        action = (together if alone.random() < 0.8 else alone).choice(ACTIONS)
        if alone.random() < 0.1:
            return VerdictFailed(**envelope, reason="unavailable")
        if request.instrument == PORTFOLIO:
            names = [part.instrument for part in request.prompt if isinstance(part, PricePart)]
            keeps = tuple(name for name in names if alone.random() < 0.2)
            random = together if alone.random() < 0.6 else alone
            weights = {name: random.choice((-1.0, -0.2, 0.0, 1e-9, 0.1, 0.3, 1.0)) for name in (*names, "OTHER/USD@x")}
            return VerdictGiven(
                **envelope, action="HOLD", confidence=alone.choice((0.0, 0.7, 1.0, 1.0)), weights=weights, keeps=keeps
            )
        [price] = [part.close for part in request.prompt if isinstance(part, PricePart)]
        return VerdictGiven(
            **envelope,
            action=action,
            confidence=alone.choice((0.1, 0.5, 0.7, 1.0)),
            size_hint=maybe(alone, 0.3, 0.0, 0.5, 1.0),
            stop_price=maybe(alone, 0.4, *(price * part for part in (0.2, 0.95, 0.999, 1.0, 1.001, 1.05, 4.0))),
            target_price=maybe(alone, 0.4, *(price * part for part in (0.2, 0.95, 0.999, 1.0, 1.001, 1.05, 4.0))),
        )


class Candidates(RandomModels):
    """Adds a rollout's candidates: `good` is right, `bad` is wrong, and `fickle` is right for most of the run."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario.seed)
        self._scenario = scenario

    def answer(self, request: VerdictRequested) -> Event:
        verdict = super().answer(request)
        if request.model not in REPLACES or not isinstance(verdict, VerdictGiven):
            return verdict

        scenario = self._scenario
        frame = scenario.frame
        end = request.observed_at + scenario.book.strategy.bias_ttl_min * NS_PER_MIN
        is_known = (frame.observed_at <= end) & (frame.instrument == frame.instruments.index(request.instrument))
        later = price_of(frame.event(is_known.nonzero()[0].item(-1), "", 0)) or 0
        [price] = [part.close for part in request.prompt if isinstance(part, PricePart)]
        is_wrong = request.model == "bad" or (request.model == "fickle" and request.observed_at > scenario.time(0.7))
        action: Action = "BUY" if (later > price) != is_wrong else "SELL"
        return replace(verdict, action=action, occurred_at=request.observed_at, observed_at=request.observed_at)


def operators_answer(seed: int, event: Event) -> list[Event]:
    """Return what the operator does about an event, if it asks for a decision. Some are never answered."""
    kinds: tuple[type[Event] | None, ...]
    match event:
        case ConfirmationRequested():
            kinds = (*[TradeConfirmed] * 4, TradeDeclined, None)
            fields = {"confirmation": event.id}
        case NewsFlagged():
            kinds = TextAccepted, TextRejected, None
            fields = {"text": event.cause}
        case LessonProposed():
            kinds = LessonApproved, LessonApproved, LessonDismissed
            fields = {"lesson": event.id}
        case _:
            return []

    random = Random(f"{seed}/operator/{event.observed_at}/{event.key}")
    kind = random.choice(kinds)
    at = event.observed_at + random.choice((0, 5, 5, 200, 1000)) * NS_PER_S
    sender: dict[str, Any] = {"key": event.book, "operator": "ann", "occurred_at": at, "observed_at": at}
    return [kind(id=f"{event.id}/answer", **sender | fields)] if kind else []
