"""The course of a vote: question, passages, screen, verdicts, second round, result, and later its outcome."""

from __future__ import annotations

from collections.abc import Sequence

from quorum.agents.consensus import (
    chart,
    documents,
    excursions,
    outcomes,
    parts,
    questions,
    screen,
    second_round,
    tally,
)
from quorum.agents.consensus.tally import Result
from quorum.agents.desk import Desk, Holding
from quorum.agents.rollout import rounds
from quorum.agents.state.voting import Voting
from quorum.market.bars import Candle
from quorum.market.frame import Row
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven


def pass_time(desk: Desk) -> Sequence[Result]:
    """Run the timers of voting: ask scheduled questions, score old predictions, and return the votes that timed out."""
    documents.release_overdue(desk)
    if desk.book.analysts.models:
        questions.ask_on_schedule(desk)
    screen.pass_over_silence(desk)
    results = [*second_round.begin_overdue(desk), *tally.close_overdue(desk)]
    for outcome in outcomes.measure_due(desk):
        parts.remember_outcome(desk, outcome)
    return results


def record_answer(desk: Desk, event: VerdictGiven | VerdictFailed) -> Sequence[Result]:
    """Count a model's answer, and return the votes that it decides.

    Only first-round answers count towards its accuracy.
    """
    if isinstance(event, VerdictGiven) and not event.is_second_round:
        rounds.record_verdict(desk, event)
        outcomes.predict(desk, event)
        parts.remember_vote(desk, event)
    results = [*tally.count(desk, event), *second_round.begin_if_answered(desk, event.question)]
    screen.record_answer(desk, event)
    return results


def follow_row(desk: Desk, holding: Holding, row: Row, closed: Sequence[Candle]) -> None:
    """Update the voting state, such as open predictions and prompt candles, with a market event and the
    bars it closed.
    """
    if predictions := desk.voting.outcomes.of.get(holding.name):
        excursions.follow_row(predictions, row, holding.market.price)
    for bar in closed:
        chart.add_bar(desk, holding, bar)
    if desk.live_bar[0]:
        questions.end_wait_for_feed(desk, holding)


def restate(desk: Desk, action: CorporateActionApplied) -> None:
    """Adjust the prices in the voting state for a split or a dividend, so that it is not scored as a price move.

    A split also drops the instrument's questions that still wait for a document search.
    """
    state, key = desk.voting, action.key
    if asked := state.questions.asked.get(key):
        state.questions.asked[key] = asked[0], asked[1] * action.factor
    if predictions := state.outcomes.of.get(key):
        excursions.restate(predictions, action.factor)
    chart.restate(desk, action)
    rounds.restate(desk, action)
    if action.action == "split":
        for question in state.consensus.open.values():
            if question.instrument == key:
                question.factor *= action.factor
        # A question that waits for passages would be asked at the old prices.
        state.documents.open = {id: each for id, each in state.documents.open.items() if key not in each.found}
        state.documents.reset_due()


def adapt(desk: Desk, before: Book) -> None:
    """Discard the open questions and other voting state that a change of the book's settings has invalidated."""
    if not desk.has_voters:
        desk.voting = Voting()
    for module in questions, documents, screen, tally, chart:
        module.adapt(desk, before)
    desk.voting.outcomes.of = {name: each for name, each in desk.voting.outcomes.of.items() if name in desk.holdings}
