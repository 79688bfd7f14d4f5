"""Scenes with open questions, and the voters' answers and records."""

from collections.abc import Iterator, Sequence
from typing import Any, Literal

from quorum.agents.settings import new_desk
from quorum.agents.state.accuracy import Accuracy
from quorum.agents.state.consensus import OutcomesState
from quorum.agents.state.recent_ids import RecentInputs
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import (
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from tests.support.agents.answers import no_verdict, verdict
from tests.support.agents.builders import BTC, bar, clock, make_book, make_input
from tests.support.agents.scene import Scene, all_of

Kind = Literal["BUY", "SELL", "HOLD", "abstain", "fail", "silent"]
Outcome = tuple[str, str] | None
"""Outcome of a question: an action and "agreed" or "fallback", or a reason and "failed". None if it is open."""


def asked_scene(
    models: int = 3, agree: int = 2, outcomes: Sequence[tuple[int, int]] = (), **sections: Any
) -> tuple[Scene, list[VerdictRequested]]:
    """Return a scene and the requests of its first question, asked at minute 15 with 30 seconds to answer.

    `outcomes` are the hits and misses measured for each model before that.
    """
    consensus = {"agree": agree, **sections.pop("consensus", {})}
    scene = Scene(make_book(models=models, consensus=consensus, **sections))
    give_outcomes(scene, outcomes)
    scene.send(clock(0), bar(14, 100.0))
    return scene, all_of(VerdictRequested, scene.send(clock(15)))


def measured(outcomes: Sequence[tuple[int, int]], confidence: float = 0.5) -> Iterator[OutcomeMeasured]:
    """Yield measured outcomes for each model, from its numbers of hits and misses."""
    for i, (hits, misses) in enumerate(outcomes):
        for n in range(hits + misses):
            yield make_input(
                OutcomeMeasured,
                1,
                BTC,
                instrument=BTC,
                prediction=f"p{i}-{n}-{confidence}",
                model=f"m{i}",
                action="BUY",
                confidence=confidence,
                horizon_ms=60_000,
                return_pct=0.1,
                correct=n < hits,
            )


def accuracies(outcomes: Sequence[tuple[int, int]]) -> dict[str, Accuracy]:
    """Return each model's accuracy, counted as the vote counts it."""
    records: dict[str, Accuracy] = {}
    for outcome in measured(outcomes):
        records.setdefault(outcome.model, Accuracy()).add(outcome)
    return records


def give_outcomes(scene: Scene, outcomes: Sequence[tuple[int, int]], confidence: float = 0.5) -> None:
    """Add hits and misses to each model's record."""
    for outcome in measured(outcomes, confidence):
        scene.desk.voting.tally.accuracy.setdefault(outcome.model, Accuracy()).add(outcome)


def state_of(scene: Scene) -> bytes:
    """Return the desk's state without its place in the journal, and without the predictions that it only measures."""
    desk = new_desk(scene.desk.book)
    desk.restore(scene.snapshot())
    desk.now = desk.seq = desk.decision_due_at = 0
    desk.cause = ""
    desk.recent_inputs = RecentInputs()
    desk.voting.outcomes = OutcomesState()
    return desk.snapshot()


def answer(request: VerdictRequested, kind: Kind) -> VerdictGiven | VerdictFailed:
    if kind == "fail":
        return no_verdict(request)
    return verdict(request, "HOLD", confidence=0.0) if kind == "abstain" else verdict(request, kind)


def settled(answers: Sequence[Event]) -> Outcome:
    """Return the outcome of the question that these events settle, or None if they settle none."""
    found = [event for event in answers if isinstance(event, ConsensusReached | ConsensusFailed)]
    assert len(found) <= 1
    for event in found:
        if isinstance(event, ConsensusReached):
            return event.action, "fallback" if event.fallback else "agreed"
        return event.reason, "failed"
    return None
