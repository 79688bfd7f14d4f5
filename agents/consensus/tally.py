"""Combines the verdicts on a question into one signal once enough models agree, or the deadline passes.

All answers that are in by the end of that moment count.
Only a model's first verdict counts, and only if it is on time. Failures and abstentions are not votes. If too few
models take a side because some have failed, the fallback model's vote decides, provided that it took one. It never
replaces a model that abstains. A question fails only after every model has answered or the deadline has passed, so the
order of the answers does not matter.

Votes may be weighted by measured accuracy. An action then wins if its models weigh more than `agree` - 1/2 equal votes.
If `agree` is 2 or more, at least two models must agree. See docs/voting.md.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile
from math import fsum
from typing import Literal

from quorum.agents import agenda
from quorum.agents.consensus.weights import agreed, feasible
from quorum.agents.desk import Desk
from quorum.agents.goals.votes import expected_weights
from quorum.agents.policy.suggested_levels import plausible
from quorum.agents.rollout.stages import panel_of
from quorum.agents.state.accuracy import EQUAL, INT_ZERO, weights_of
from quorum.agents.state.consensus import OpenQuestion, next_deadline, takes_side, voting_setup
from quorum.ledger.corporate_actions import with_levels
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, Vote
from quorum.schemas.events.rollout import VOTING, ModelStageChanged
from quorum.schemas.events.verdicts import (
    PORTFOLIO,
    Action,
    PricePart,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)
from quorum.schemas.fields import as_name

ACTIONS: tuple[Action, ...] = ("BUY", "SELL", "HOLD")
Result = ConsensusReached | ConsensusFailed
SILENT = "no answer by the deadline"
NOT_NEEDED = "not waited for"
DEMOTED = "lost its vote"


def adapt(desk: Desk, before: Book) -> None:
    """Drop questions about instruments that have left the book, or all if the voting setup has changed."""
    state = desk.voting.consensus
    if voting_setup(before) != voting_setup(desk.book):
        state.open.clear()
        state.screening.clear()

    # A question about the portfolio lasts only as long as the instruments stay the same.
    known = {*desk.instruments, PORTFOLIO} if before.instruments == desk.book.instruments else desk.instruments
    state.open = {key: question for key, question in state.open.items() if question.instrument in known}
    state.due = next_deadline(state.open.values())


def _screen_has_vote(desk: Desk) -> bool:
    return desk.book.analysts.screen in desk.book.analysts.models


def expect_votes(desk: Desk, event: QuestionAsked) -> None:
    """Start collecting votes on a question. While only the screening model is asked, keep a place for its vote."""
    if desk.book.analysts.screen not in event.models:
        _open_question(desk, event).votes |= {model: None for model in event.models if model not in event.shadows}
    elif _screen_has_vote(desk):
        desk.voting.consensus.screening[event.question] = None


def _open_question(desk: Desk, event: QuestionAsked) -> OpenQuestion:
    """Open a question, and count the screening model's answer if that model has a vote."""
    state = desk.voting.consensus
    question = OpenQuestion(instrument=event.instrument, deadline_at=event.deadline_at, votes={}, verdicts={})
    question.round = "first" if desk.book.consensus.second_round else "only"

    # The answers are checked against what the question has shown.
    for part in event.prompt:
        if type(part) is PricePart and part.instrument == event.instrument:
            question.price = part.close
            question.atr = part.atr
    if event.instrument == PORTFOLIO:
        question.universe = {part.instrument: part.shortable for part in event.prompt if type(part) is PricePart}

    if desk.book.consensus.weights == "accuracy":
        voters = panel_of(desk, event.question).voters
        question.weights = weights_of(voters, state.accuracy, desk.book.consensus.prior_outcomes)

    state.open[event.question] = question
    state.due = min(state.due, event.deadline_at)

    if _screen_has_vote(desk):
        question.votes[desk.book.analysts.screen] = None
        answer = state.screening.pop(event.question, None)
        if answer and _is_countable(answer, question):
            _count(desk, answer, question)
    return question


def strike(desk: Desk, event: ModelStageChanged) -> Sequence[Result]:
    """Remove a model that may no longer vote from all undecided questions, so that the remaining models decide them."""
    if event.stage in VOTING:
        return ()

    model = event.model
    struck = [(key, each) for key, each in desk.voting.consensus.open.items() if model in each.votes]
    for _, question in struck:
        question.votes[model] = _no_vote(question, model, DEMOTED)
    return [result for key, question in struck for result in _conclude(desk, key, question)]


def count(desk: Desk, event: VerdictGiven | VerdictFailed) -> Sequence[Result]:
    """Record a model's answer or failure in its open question, and return the results of any votes that this ends.

    A late or repeated answer is ignored.
    """
    state = desk.voting.consensus

    # The screening model answers before the question is open, so its vote is kept until then.
    if event.model == desk.book.analysts.screen and event.question in state.screening:
        state.screening[event.question] = event
        return ()

    question = state.open.get(event.question)
    if not (question and _is_countable(event, question)):
        return ()
    _count(desk, event, question)
    if all(question.votes.values()):
        return _conclude(desk, event.question, question)

    # Other answers may come in the same moment. They all count, so that their order changes nothing.
    state.answered[event.question] = None
    agenda.decide_by(desk, desk.now)
    return ()


def _is_countable(event: VerdictGiven | VerdictFailed, question: OpenQuestion) -> bool:
    """Return whether an answer is on time, was asked for in this round, and is the model's first."""
    is_on_time = event.observed_at <= question.deadline_at
    is_awaited = event.model in question.votes and question.votes[event.model] is None
    is_of_this_round = event.is_second_round == (question.round == "second")
    return is_on_time and is_awaited and is_of_this_round


def _count(desk: Desk, event: VerdictGiven | VerdictFailed, question: OpenQuestion) -> None:
    """Record an answer as a vote."""
    if not isinstance(event, VerdictGiven):
        failure = as_name(f"{event.reason}: {event.detail}" if event.detail else event.reason)
        question.votes[event.model] = _no_vote(question, event.model, failure, event.id)
    elif question.universe:
        _count_portfolio(desk, event, question)
    else:
        _count_action(desk, event, question)


def _count_portfolio(desk: Desk, verdict: VerdictGiven, question: OpenQuestion) -> None:
    """Record a vote on the portfolio. A verdict without weights, or with too little confidence, is an abstention."""
    is_sure = verdict.confidence and verdict.confidence >= desk.book.consensus.min_confidence
    if is_sure and verdict.weights is not None:
        weights = feasible(verdict.weights, question.universe)
        confidence = verdict.confidence
    else:
        weights = None
        confidence = 0.0

    model = verdict.model
    question.verdicts[model] = verdict
    question.votes[model] = Vote(
        model=model, action="HOLD", confidence=confidence, verdict=verdict.id, weights=weights, keeps=verdict.keeps
    )


def _count_action(desk: Desk, verdict: VerdictGiven, question: OpenQuestion) -> None:
    """Record a vote on one instrument. A BUY or SELL is kept without the levels that are implausible at its price."""
    action, confidence = desk.voting.consensus.counted(verdict, desk.book)
    checked = verdict
    ignored = ""
    if action != "HOLD":
        checked, ignored = plausible(verdict, question.price, question.atr)

    model = verdict.model
    weight = question.weights.get(model)
    question.verdicts[model] = checked
    question.votes[model] = Vote(
        model=model, action=action, confidence=confidence, verdict=verdict.id, weight=weight, ignored=ignored
    )


def is_disputed(desk: Desk, question: OpenQuestion, sided: list[Vote], again: Sequence[str]) -> bool:
    """Return whether a second round of voting is worthwhile: the first-round votes `sided` are enough, but disagree.

    It is not if the votes of the models outside `again`, which would not be asked again, already decide the result.
    """
    differ = any((vote.action, vote.weights) != (sided[0].action, sided[0].weights) for vote in sided)
    standing = [vote for vote in sided if vote.model not in again]
    # The other votes never settle a portfolio, because every answer may change its weights.
    is_settled = not question.universe and _agreeing(desk, standing)
    return differ and _are_enough(desk, sided) and not is_settled


def end_first_round(desk: Desk, question_id: str, again: Sequence[str]) -> Sequence[Result]:
    """End the first round of voting on a question, and wait for second answers from the models in `again`.

    Other models that have not answered count as failed. Return the results of any votes that this ends. If `again` is
    empty, the question is decided now.
    """
    question = desk.voting.consensus.open[question_id]
    question.votes = {vote.model: None if vote.model in again else vote for vote in _all_votes(question, SILENT)}
    question.round = "second" if again else "only"
    return _conclude(desk, question_id, question)


def close_due(desk: Desk) -> Sequence[Result]:
    """Decide the questions that this moment's answers settle, and those whose deadline has passed."""
    state = desk.voting.consensus
    if desk.now < state.due and not state.answered:
        return ()
    answered, state.answered = state.answered, {}

    results = list[Result]()
    for key, question in list(state.open.items()):
        time_is_up = desk.now >= question.deadline_at
        if time_is_up or key in answered:
            results += _conclude(desk, key, question, time_is_up=time_is_up)
    return results


def _conclude(desk: Desk, question_id: str, question: OpenQuestion, *, time_is_up: bool = False) -> Sequence[Result]:
    """Close the question once its result is certain: the agreed action, else the fallback model's, else a failure."""
    state = desk.voting.consensus
    if question.round == "first":  # `second_round` ends that round
        return ()
    if question_id not in state.open:  # this event may have decided a newer question
        return ()

    sided = [vote for vote in question.votes.values() if vote and takes_side(vote)]
    has_quorum = _are_enough(desk, sided)
    is_waiting = not (time_is_up or all(question.votes.values()))

    # Only a question about the portfolio has a `universe`.
    if has_quorum and question.universe:
        if is_waiting:  # every answer may change the weights
            return ()
        result = _reached_on_portfolio(desk, question_id, question, sided)
    elif has_quorum and (agreeing := _agreeing(desk, sided)):
        result = _reached(desk, question_id, question, agreeing, is_fallback=False)
    elif desk.book.consensus.fallback and (fallback_votes := _fallback(desk, question, sided, time_is_up=time_is_up)):
        result = _reached(desk, question_id, question, fallback_votes, is_fallback=True)
    elif is_waiting:
        return ()
    else:
        result = _failed(desk, question_id, question, sided)

    del state.open[question_id]
    superseded = [*_supersede(desk, question)] if type(result) is ConsensusReached else []
    state.due = next_deadline(state.open.values(), state.due)
    return [*superseded, result]


def _supersede(desk: Desk, decided: OpenQuestion) -> Iterator[Result]:
    """End the older questions about the same instrument. Their late results would replace a vote on newer data."""
    state = desk.voting.consensus
    name = decided.instrument
    ended: dict[str, tuple[Vote, ...]] = {}

    # `due` is the earliest deadline of all, so it tells whether any open question is older.
    if state.due < decided.deadline_at:
        for key, question in [*state.open.items()]:
            if question.instrument == name and question.deadline_at < decided.deadline_at:
                ended[key] = _all_votes(state.open.pop(key), NOT_NEEDED)

    # An older question may also still wait for the screening model. Those are kept oldest first.
    screen = desk.voting.screen
    asked_at = decided.deadline_at - desk.book.analysts.deadline_s * NS_PER_S
    for request in [*takewhile(lambda each: each.observed_at < asked_at, screen.asked.values())]:
        if request.instrument == name:
            del screen.asked[request.question]
            state.screening.pop(request.question, None)
            screen.due = next_deadline(screen.asked.values(), screen.due)
            ended[request.question] = ()

    for key, votes in ended.items():
        yield desk.emit(
            ConsensusFailed, name, desk.cause, instrument=name, question=key, reason="superseded", votes=votes
        )


def _agreeing(desk: Desk, sided: list[Vote]) -> list[Vote]:
    """Return the votes for the action that has won, if any."""
    for action in ACTIONS:
        agreeing = [vote for vote in sided if vote.action == action]
        if _are_enough(desk, agreeing):
            return agreeing
    return []


def _fallback(desk: Desk, question: OpenQuestion, sided: list[Vote], *, time_is_up: bool) -> list[Vote]:
    """Return the fallback model's vote if it took a side, and only the failures of others prevent a quorum."""
    if question.round == "second":  # it would overrule those who have disagreed with it
        return []

    # A model without a vote may still answer, or else it is down: it has failed, or missed the deadline.
    missing = [vote for vote in _all_votes(question, SILENT) if vote.failure]
    waiting = [vote for vote in missing if not time_is_up and question.votes[vote.model] is None]
    down = [vote for vote in missing if vote not in waiting]

    # The fallback is needed if those still awaited cannot make a quorum, but those that are down would have.
    is_needed = not _are_enough(desk, sided + waiting) and _are_enough(desk, sided + down)
    return [vote for vote in sided if is_needed and vote.model == desk.book.consensus.fallback]


def _are_enough(desk: Desk, votes: Sequence[Vote]) -> bool:
    """Return whether these votes win if they agree: by number, or by weight if votes are weighted."""
    needed = desk.book.consensus.agree
    if desk.book.consensus.weights != "accuracy":
        return len(votes) >= needed

    # The votes must weigh more than `needed` - 1/2 equal ones. Doubling both sides keeps that in integers.
    weight = sum([vote.weight or 0 for vote in votes], INT_ZERO)
    return len(votes) >= min(2, needed) and 2 * weight > (2 * needed - 1) * EQUAL


def _failed(desk: Desk, question_id: str, question: OpenQuestion, sided: list[Vote]) -> Result:
    """Emit `ConsensusFailed`. The reason is `no_quorum` only if the models that failed could have made a quorum."""
    reason: Literal["disagreement", "no_quorum", "abstained"]
    votes = _all_votes(question, SILENT)
    if _are_enough(desk, sided):
        reason = "disagreement"
    elif _are_enough(desk, sided + [vote for vote in votes if vote.failure]):
        reason = "no_quorum"
    else:
        reason = "abstained"

    key = question.instrument
    failed = desk.emit(
        ConsensusFailed, key, desk.cause, instrument=key, question=question_id, reason=reason, votes=votes
    )
    if reason == "disagreement":
        _alert_of_disagreement(desk, key, votes)
    return failed


def _alert_of_disagreement(desk: Desk, key: str, votes: Sequence[Vote]) -> None:
    """Alert that the models disagree about an instrument, if the book wants that and the last alert is old enough."""
    every_min = desk.book.consensus.disagreement_alert_min
    alerted_at = desk.voting.consensus.alerted_at
    if every_min is None or (key in alerted_at and desk.now - alerted_at[key] < every_min * NS_PER_MIN):
        return
    alerted_at[key] = desk.now
    desk.alert("warning", f"{key}: the models disagree ({', '.join(map(_in_words, votes))})", key)


def _reached(
    desk: Desk, question_id: str, question: OpenQuestion, agreeing: list[Vote], *, is_fallback: bool
) -> Result:
    """Emit the agreed action, with the weighted mean confidence and the most careful size, stop and take-profit."""
    action = agreeing[0].action
    weights = [vote.weight or 1 for vote in agreeing]
    weighted = [vote.confidence * weight for vote, weight in zip(agreeing, weights, strict=True)]

    verdicts = [question.verdicts[vote.model] for vote in agreeing] if action != "HOLD" else []
    sizes = [each.size_hint for each in verdicts if each.size_hint is not None]
    stops = [each.stop_price for each in verdicts if each.stop_price is not None]
    take_profits = [each.target_price for each in verdicts if each.target_price is not None]

    # The most careful levels are those nearest to the price.
    if action == "BUY":
        stop = max(stops, default=None)
        take_profit = min(take_profits, default=None)
    else:
        stop = min(stops, default=None)
        take_profit = max(take_profits, default=None)

    reached = ConsensusReached(
        id="",
        key=question.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=question.instrument,
        question=question_id,
        action=action,
        confidence=fsum(weighted) / sum(weights, INT_ZERO),
        agree=len(agreeing),
        of=len(question.votes),
        votes=_all_votes(question, NOT_NEEDED),
        fallback=is_fallback,
        size_hint=min(sizes, default=None),
        stop_price=stop,
        target_price=take_profit,
    )
    if question.factor != 1.0:  # the levels are in prices from before a split
        reached = with_levels(reached, question.factor)
    return desk.publish(reached)


def _reached_on_portfolio(desk: Desk, question_id: str, question: OpenQuestion, sided: list[Vote]) -> Result:
    """Emit the agreed weights. A position that the voters were not asked about keeps its own.

    The last rebalance counts as done. Otherwise a vote for no change would undo it, and the next one would undo that.
    """
    present = expected_weights(desk)
    agree = desk.book.consensus.agree
    asked = {key: present.get(key, 0.0) for key in question.universe}
    # `keeps` has the instruments on which a voter abstains. It counts as voting for their present weights.
    answers = [(vote.weights or {}) | {key: asked.get(key, 0.0) for key in vote.keeps} for vote in sided]
    weights = present | agreed(asked, answers, agree)

    # The result has the highest confidence that `agree` voters reach.
    confidence = sorted(vote.confidence for vote in sided)[-agree]
    return desk.emit(
        ConsensusReached,
        PORTFOLIO,
        desk.cause,
        instrument=PORTFOLIO,
        question=question_id,
        action="HOLD",
        confidence=confidence,
        agree=len(sided),
        of=len(question.votes),
        votes=_all_votes(question, SILENT),
        weights={key: weight for key, weight in sorted(weights.items()) if weight},
    )


def _in_words(vote: Vote) -> str:
    """Describe a vote without quoting text from the model."""
    if not takes_side(vote):
        return f"{vote.model} none"
    return f"{vote.model} {vote.action} {vote.confidence:.2f}"


def _all_votes(question: OpenQuestion, missing: str) -> tuple[Vote, ...]:
    """Return the votes in the order in which the models were asked. `missing` is the failure of a silent model."""
    return tuple([vote or _no_vote(question, model, missing) for model, vote in question.votes.items()])


def _no_vote(question: OpenQuestion, model: str, failure: str, verdict: str = "") -> Vote:
    weight = question.weights.get(model)
    return Vote(model=model, action="HOLD", confidence=0.0, verdict=verdict, failure=failure, weight=weight)
