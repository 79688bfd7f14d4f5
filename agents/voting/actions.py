"""Keeps a split or a dividend from counting as a move for or against a voter."""

from __future__ import annotations

from quorum.agents.voting.agent import Voting
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied


def on_action_applied(voting: Voting, event: ActionApplied) -> tuple[Event, ...]:
    """Restate the prices of candles, open questions and predictions."""
    state, k = voting.state, voting.index_of[event.key]
    if event.action == "delisting":
        return ()
    state.questions.asked_price[k] *= event.factor
    voting.excursions.scale(k, event.factor)
    voting.chart.scale(k, event.factor, 1 / event.factor if event.action == "split" else 1.0)
    if event.action == "split":  # a question that waits for passages would be asked at the old prices
        searches = state.documents
        searches.open = {question: each for question, each in searches.open.items() if event.key not in each.found}
        searches.reset_due()
    for prediction in state.outcomes.open:
        if prediction.index == k:
            prediction.price *= event.factor
    for question in state.consensus.open.values():
        if question.instrument == event.key and event.action == "split":
            question.factor *= event.factor
    return ()
