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
from math import fsum
from typing import Literal

from quorum.agents import agenda
from quorum.agents.consensus.weights import agreed_weights, feasible_weights
from quorum.agents.desk import Desk
from quorum.agents.goals.votes import expected_weights
from quorum.agents.policy.suggested_levels import without_implausible_levels
from quorum.agents.rollout.trials import panel_of
from quorum.agents.state.accuracy import EQUAL_WEIGHT, sum_ints, vote_weights
from quorum.agents.state.consensus import OpenQuestion, TallyState, Voting, earliest_deadline, takes_side, voting_setup
from quorum.ledger.corporate_actions import with_levels
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.book.voting import ConsensusSettings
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
VoteResult = ConsensusReached | ConsensusFailed

# Why a model has no vote
MISSED_DEADLINE = "no answer by the deadline"
NOT_NEEDED = "not waited for"
DEMOTED = "lost its vote"


def on_settings(desk: Desk, old_book: Book) -> None:
    """Drop the open questions about instruments that have left the book, or all if the voting setup has changed."""
    tally = desk.voting.tally
    if voting_setup(old_book) != voting_setup(desk.book):
        tally.open_questions.clear()
        tally.screening_answers.clear()

    # A question about the portfolio lasts only as long as the instruments stay the same.
    valid_subjects = set(desk.instruments)
    if old_book.instruments == desk.book.instruments:
        valid_subjects.add(PORTFOLIO)
    tally.open_questions = {
        question_id: question
        for question_id, question in tally.open_questions.items()
        if question.instrument in valid_subjects
    }
    tally.due = earliest_deadline(tally.open_questions.values())


# Collecting votes


def expect_votes(desk: Desk, asked: QuestionAsked) -> None:
    """Start collecting votes on a question that has been sent to the models.

    A book may have a cheap screening model, which gets each question first and alone. The question is then sent twice,
    and is opened for votes only the second time, when the other models get it.
    """
    screening_model = desk.book.analysts.screen
    screening_model_votes = screening_model in desk.book.analysts.models
    tally = desk.voting.tally

    # If the screening model also votes, its answer is kept until the others are asked.
    is_screening = screening_model in asked.models
    if is_screening:
        if screening_model_votes:
            tally.screening_answers[asked.question] = None
        return

    question = _new_open_question(desk, asked)
    tally.open_questions[asked.question] = question
    tally.due = min(tally.due, asked.deadline_at)

    # A vote of None is still awaited. The screening model's may have come already.
    if screening_model_votes:
        question.votes[screening_model] = None
        screening_answer = tally.screening_answers.pop(asked.question, None)
        if screening_answer and _is_countable(screening_answer, question):
            _record_vote(desk.book, desk.voting, screening_answer, question)

    # The `shadows` are models on trial, which are asked but have no vote.
    question.votes |= {model: None for model in asked.models if model not in asked.shadows}


def _new_open_question(desk: Desk, asked: QuestionAsked) -> OpenQuestion:
    """Build the record in which the votes on a question are collected."""
    settings = desk.book.consensus
    question = OpenQuestion(instrument=asked.instrument, deadline_at=asked.deadline_at, votes={}, verdicts={})
    question.round = "first" if settings.second_round else "only"

    # The answers' stops, take-profits and weights are checked against what the question has shown.
    prices = [section for section in asked.prompt if type(section) is PricePart]
    for price in prices:
        if price.instrument == asked.instrument:
            question.price = price.close
            question.atr = price.atr
    if asked.instrument == PORTFOLIO:
        is_shortable_by_instrument = {price.instrument: price.shortable for price in prices}
        question.portfolio_instruments = is_shortable_by_instrument

    # Each voter's weight is fixed now, so outcomes that are measured during the vote do not change it.
    if settings.weights == "accuracy":
        voters = panel_of(desk, asked.question).voters
        question.vote_weights = vote_weights(voters, desk.voting.tally.accuracy, settings.prior_outcomes)
    return question


def drop_demoted_voter(desk: Desk, change: ModelStageChanged) -> Sequence[VoteResult]:
    """Void the votes of a model that may no longer vote. Return the results of the questions that this decides."""
    if change.stage in VOTING:
        return ()

    open_questions = desk.voting.tally.open_questions
    affected = {
        question_id: question for question_id, question in open_questions.items() if change.model in question.votes
    }
    for question in affected.values():
        question.votes[change.model] = _failed_vote(question, change.model, DEMOTED)

    results = list[VoteResult]()
    for question_id, question in affected.items():
        results += _close_if_decided(desk, question_id, question)
    return results


def count_answer(desk: Desk, answer: VerdictGiven | VerdictFailed) -> Sequence[VoteResult]:
    """Record a model's answer or failure in its open question, and return the results of any votes that this ends.

    A late or repeated answer is ignored.
    """
    tally = desk.voting.tally

    # The screening model answers before the question is open, so its vote is kept until then.
    if answer.model == desk.book.analysts.screen and answer.question in tally.screening_answers:
        tally.screening_answers[answer.question] = answer
        return ()

    question = tally.open_questions.get(answer.question)
    if not (question and _is_countable(answer, question)):
        return ()
    _record_vote(desk.book, desk.voting, answer, question)
    have_all_answered = all(question.votes.values())
    if have_all_answered:
        return _close_if_decided(desk, answer.question, question)

    # Other answers may come in the same moment. The count waits for its end, so that their order changes nothing.
    tally.newly_answered[answer.question] = None
    agenda.decide_by(desk, desk.now)
    return ()


def _is_countable(answer: VerdictGiven | VerdictFailed, question: OpenQuestion) -> bool:
    """Return whether an answer is on time, was asked for in this round, and is the model's first."""
    is_on_time = answer.observed_at <= question.deadline_at
    is_awaited = answer.model in question.votes and question.votes[answer.model] is None
    is_of_this_round = answer.is_second_round == (question.round == "second")
    return is_on_time and is_awaited and is_of_this_round


def _record_vote(book: Book, voting: Voting, answer: VerdictGiven | VerdictFailed, question: OpenQuestion) -> None:
    """Record a model's answer, or its failure to give one, as its vote on a question."""
    if not isinstance(answer, VerdictGiven):
        failure = as_name(f"{answer.reason}: {answer.detail}" if answer.detail else answer.reason)
        question.votes[answer.model] = _failed_vote(question, answer.model, failure, verdict_id=answer.id)
    elif question.portfolio_instruments:
        _record_portfolio_vote(answer, question, book.consensus.min_confidence)
    else:
        _record_instrument_vote(book, voting, answer, question)


def _record_portfolio_vote(verdict: VerdictGiven, question: OpenQuestion, min_confidence: float) -> None:
    """Record a vote on the portfolio. A verdict without weights, or with too little confidence, is an abstention."""
    is_confident = verdict.confidence > 0.0 and verdict.confidence >= min_confidence
    if is_confident and verdict.weights is not None:
        weights = feasible_weights(verdict.weights, question.portfolio_instruments)
        confidence = verdict.confidence
    else:
        weights = None
        confidence = 0.0

    question.verdicts[verdict.model] = verdict
    question.votes[verdict.model] = Vote(
        model=verdict.model,
        action="HOLD",  # the weights say what to do
        confidence=confidence,
        verdict=verdict.id,
        weights=weights,
        keeps=verdict.keeps,
    )


def _record_instrument_vote(book: Book, voting: Voting, verdict: VerdictGiven, question: OpenQuestion) -> None:
    """Record a vote on one instrument. A stop or a take-profit that is implausible at the shown price is dropped."""
    action, confidence = voting.tally.effective_answer(verdict, book.consensus)
    checked_verdict = verdict
    ignored_levels = ""
    if action != "HOLD":
        checked_verdict, ignored_levels = without_implausible_levels(verdict, question.price, question.atr)

    question.verdicts[verdict.model] = checked_verdict
    question.votes[verdict.model] = Vote(
        model=verdict.model,
        action=action,
        confidence=confidence,
        verdict=verdict.id,
        weight=question.vote_weights.get(verdict.model),
        ignored=ignored_levels,
    )


def cast_votes_on(question: OpenQuestion) -> list[Vote]:
    """Return the votes that count: those that have come in, and are neither failures nor abstentions."""
    return [vote for vote in question.votes.values() if vote and takes_side(vote)]


# Second rounds


def is_disputed(
    settings: ConsensusSettings, question: OpenQuestion, cast_votes: list[Vote], askable_again: Sequence[str]
) -> bool:
    """Return whether a second round is worthwhile: enough models have voted, they differ, and it could matter."""
    do_votes_differ = any(
        vote.action != cast_votes[0].action or vote.weights != cast_votes[0].weights for vote in cast_votes
    )

    # The models that cannot be asked again may already decide the result among themselves. They never settle a
    # portfolio, though, because every answer may change its weights.
    final_votes = [vote for vote in cast_votes if vote.model not in askable_again]
    is_settled = not question.portfolio_instruments and bool(_winning_votes(settings, final_votes))
    return do_votes_differ and _would_be_quorum(settings, cast_votes) and not is_settled


def end_first_round(desk: Desk, question_id: str, asked_again: Sequence[str]) -> Sequence[VoteResult]:
    """End the first round of voting on a question, and wait for second answers from the models in `asked_again`.

    Other models that have not answered count as failed. Return the results of any votes that this ends. If no model is
    asked again, the question is decided now.
    """
    question = desk.voting.tally.open_questions[question_id]
    for vote in _all_votes(question, missing_reason=MISSED_DEADLINE):
        question.votes[vote.model] = None if vote.model in asked_again else vote  # None is awaited again

    # A first round never decides. Without a second one, it counts as the only round, which does.
    question.round = "second" if asked_again else "only"
    return _close_if_decided(desk, question_id, question)


# Deciding


def close_due(desk: Desk) -> Sequence[VoteResult]:
    """Close the questions that this moment's answers decide or whose deadline has passed, and return the results."""
    tally = desk.voting.tally
    if desk.now < tally.due and not tally.newly_answered:
        return ()
    newly_answered = tally.newly_answered
    tally.newly_answered = {}

    results = list[VoteResult]()
    for question_id, question in list(tally.open_questions.items()):
        is_overdue = desk.now >= question.deadline_at
        if is_overdue or question_id in newly_answered:
            results += _close_if_decided(desk, question_id, question, is_overdue=is_overdue)
    return results


def _close_if_decided(
    desk: Desk, question_id: str, question: OpenQuestion, *, is_overdue: bool = False
) -> Sequence[VoteResult]:
    """Close a question if its result is certain. Return that result, after those of the questions it supersedes."""
    tally = desk.voting.tally

    # Only a book that allows a second round has a "first" one; an ordinary question has the round "only". A first
    # round decides nothing until `second_round` ends it, which it does by that round's deadline.
    if question.round == "first":
        return ()
    if question_id not in tally.open_questions:  # a newer question has just superseded it
        return ()
    result = _emit_result_if_certain(desk, question_id, question, is_overdue=is_overdue)
    if result is None:
        return ()

    del tally.open_questions[question_id]
    superseded = list(_supersede_older(desk, question)) if type(result) is ConsensusReached else []

    # The timer moves on to the next deadline among the questions that are still open.
    tally.due = earliest_deadline(tally.open_questions.values(), lower_bound=tally.due)
    return [*superseded, result]


def _emit_result_if_certain(
    desk: Desk, question_id: str, question: OpenQuestion, *, is_overdue: bool
) -> VoteResult | None:
    """Emit and return a vote's result: what enough models agree on, else the fallback model's answer, else a failure.

    Return None while answers that are still awaited could change the result.
    """
    settings = desk.book.consensus
    cast_votes = cast_votes_on(question)
    awaits_answers = not (is_overdue or all(question.votes.values()))

    if _would_be_quorum(settings, cast_votes):
        # Every answer may change a portfolio's weights, whereas an action has won once enough models agree.
        if question.portfolio_instruments:
            return None if awaits_answers else _emit_agreed_weights(desk, question_id, question, cast_votes)
        if winning_votes := _winning_votes(settings, cast_votes):
            return _emit_agreed_action(desk, question_id, question, winning_votes, is_fallback=False)

    if fallback_vote := _deciding_fallback_vote(settings, question, cast_votes, is_overdue=is_overdue):
        return _emit_agreed_action(desk, question_id, question, [fallback_vote], is_fallback=True)
    return None if awaits_answers else _emit_failure(desk, question_id, question, cast_votes)


def _supersede_older(desk: Desk, decided: OpenQuestion) -> Iterator[VoteResult]:
    """End the older questions about a decided one's instrument, and yield their failures.

    Their late results would otherwise replace a vote on newer data.
    """
    instrument_name = decided.instrument
    votes_by_question = _drop_older_open_questions(desk.voting.tally, decided)

    # An older question may also still wait for the screening model, and so have no votes.
    decided_asked_at = decided.deadline_at - desk.book.analysts.deadline_s * NS_PER_S
    for question_id in _drop_unscreened_questions(desk.voting, instrument_name, asked_before=decided_asked_at):
        votes_by_question[question_id] = ()

    for question_id, votes in votes_by_question.items():
        yield desk.emit(
            ConsensusFailed,
            instrument_name,
            desk.cause,
            instrument=instrument_name,
            question=question_id,
            reason="superseded",
            votes=votes,
        )


def _drop_older_open_questions(tally: TallyState, decided: OpenQuestion) -> dict[str, tuple[Vote, ...]]:
    """Drop the open questions on `decided`'s instrument that have an earlier deadline. Return their votes, by id."""
    earliest_deadline_at = tally.due
    if earliest_deadline_at >= decided.deadline_at:  # none is older, which saves the search
        return {}

    votes_by_question = {}
    for question_id, question in list(tally.open_questions.items()):
        if question.instrument == decided.instrument and question.deadline_at < decided.deadline_at:
            del tally.open_questions[question_id]
            votes_by_question[question_id] = _all_votes(question, missing_reason=NOT_NEEDED)
    return votes_by_question


def _drop_unscreened_questions(voting: Voting, instrument_name: str, *, asked_before: int) -> list[str]:
    """Drop an instrument's questions from before a time that still await the screening model. Return their ids."""
    screen = voting.screen
    dropped_ids = []
    for question_id, question in list(screen.unanswered.items()):
        if question.observed_at >= asked_before:  # they are stored oldest first, so the rest are newer too
            break
        if question.instrument == instrument_name:
            del screen.unanswered[question_id]
            voting.tally.screening_answers.pop(question_id, None)
            screen.due = earliest_deadline(screen.unanswered.values(), lower_bound=screen.due)
            dropped_ids.append(question_id)
    return dropped_ids


def _winning_votes(settings: ConsensusSettings, cast_votes: list[Vote]) -> list[Vote]:
    """Return the votes for the action on which enough models agree, or an empty list if there is none."""
    for action in ACTIONS:
        votes_for_action = [vote for vote in cast_votes if vote.action == action]
        if _would_be_quorum(settings, votes_for_action):
            return votes_for_action
    return []


def _deciding_fallback_vote(
    settings: ConsensusSettings, question: OpenQuestion, cast_votes: list[Vote], *, is_overdue: bool
) -> Vote | None:
    """Return the fallback model's vote if it has cast one, and only the failures of others prevent a quorum."""
    # After a second round, the fallback model would overrule those who have disagreed with it.
    if not settings.fallback or question.round == "second":
        return None

    # A model without a vote may still answer, or else it is down: it has failed, or missed the deadline.
    missing = [vote for vote in _all_votes(question, missing_reason=MISSED_DEADLINE) if vote.failure]
    awaited = [] if is_overdue else [vote for vote in missing if question.votes[vote.model] is None]
    down = [vote for vote in missing if vote not in awaited]

    is_quorum_still_possible = _would_be_quorum(settings, cast_votes + awaited)
    is_outage_to_blame = _would_be_quorum(settings, cast_votes + down)
    if is_quorum_still_possible or not is_outage_to_blame:
        return None
    return next((vote for vote in cast_votes if vote.model == settings.fallback), None)


def _would_be_quorum(settings: ConsensusSettings, votes: Sequence[Vote]) -> bool:
    """Return whether these votes would win if they agreed: by their number, or by weight if votes are weighted."""
    votes_needed = settings.agree
    if settings.weights != "accuracy":
        return len(votes) >= votes_needed

    # Where several votes are needed, even the most accurate model cannot decide alone.
    if len(votes) < min(2, votes_needed):
        return False
    # The votes must weigh more than `votes_needed` - 1/2 equal ones. Doubling both sides keeps that in integers.
    total_weight = sum_ints([vote.weight or 0 for vote in votes])
    return 2 * total_weight > (2 * votes_needed - 1) * EQUAL_WEIGHT


# Results


def _emit_failure(desk: Desk, question_id: str, question: OpenQuestion, cast_votes: list[Vote]) -> ConsensusFailed:
    """Emit that a vote has failed, and why: the models disagree, too many are down, or too many abstain."""
    settings = desk.book.consensus
    all_votes = _all_votes(question, missing_reason=MISSED_DEADLINE)
    failed_votes = [vote for vote in all_votes if vote.failure]

    reason: Literal["disagreement", "no_quorum", "abstained"]
    if _would_be_quorum(settings, cast_votes):
        reason = "disagreement"
    elif _would_be_quorum(settings, cast_votes + failed_votes):
        reason = "no_quorum"
    else:
        reason = "abstained"

    failure = desk.emit(
        ConsensusFailed,
        question.instrument,
        desk.cause,
        instrument=question.instrument,
        question=question_id,
        reason=reason,
        votes=all_votes,
    )
    if reason == "disagreement":
        _alert_of_disagreement(desk, question.instrument, all_votes)
    return failure


def _alert_of_disagreement(desk: Desk, instrument_name: str, votes: Sequence[Vote]) -> None:
    """Alert that the models disagree about an instrument, if the book wants that and the last alert is old enough."""
    interval_min = desk.book.consensus.disagreement_alert_min
    if interval_min is None:
        return
    last_alert_at = desk.voting.tally.alerted_at.get(instrument_name)
    if last_alert_at is not None and desk.now - last_alert_at < interval_min * NS_PER_MIN:
        return

    desk.voting.tally.alerted_at[instrument_name] = desk.now
    summary = ", ".join(_describe_vote(vote) for vote in votes)
    desk.alert("models_disagree", instrument_name, instrument=instrument_name, votes=summary)


def _emit_agreed_action(
    desk: Desk, question_id: str, question: OpenQuestion, winning_votes: list[Vote], *, is_fallback: bool
) -> ConsensusReached:
    """Emit the agreed action, with the weighted mean confidence and the most careful size, stop and take-profit."""
    action = winning_votes[0].action
    weights = [vote.weight or 1 for vote in winning_votes]  # unweighted votes count equally
    weighted_confidences = [vote.confidence * weight for vote, weight in zip(winning_votes, weights, strict=True)]

    # A HOLD opens nothing, so it has no size and no levels.
    verdicts = [question.verdicts[vote.model] for vote in winning_votes] if action != "HOLD" else []
    sizes = [verdict.size_hint for verdict in verdicts if verdict.size_hint is not None]
    stops = [verdict.stop_price for verdict in verdicts if verdict.stop_price is not None]
    take_profits = [verdict.target_price for verdict in verdicts if verdict.target_price is not None]

    # The most careful levels are those nearest to the price.
    if action == "BUY":
        stop = max(stops, default=None)
        take_profit = min(take_profits, default=None)
    else:
        stop = min(stops, default=None)
        take_profit = max(take_profits, default=None)

    # The draft gets its id and its times when it is published.
    draft = ConsensusReached(
        id="",
        key=question.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=question.instrument,
        question=question_id,
        action=action,
        confidence=fsum(weighted_confidences) / sum_ints(weights),
        agree=len(winning_votes),
        of=len(question.votes),
        votes=_all_votes(question, missing_reason=NOT_NEEDED),
        fallback=is_fallback,
        size_hint=min(sizes, default=None),
        stop_price=stop,
        target_price=take_profit,
    )
    if question.split_factor != 1.0:  # the levels are in prices from before a split
        draft = with_levels(draft, question.split_factor)
    return desk.publish(draft)


def _emit_agreed_weights(
    desk: Desk, question_id: str, question: OpenQuestion, cast_votes: list[Vote]
) -> ConsensusReached:
    """Emit the portfolio weights that the voters agree on. A position that they were not asked about keeps its own."""
    majority = desk.book.consensus.agree

    # A running rebalance counts as done. Otherwise a vote for no change would undo it, and the next would undo that.
    current_weights = expected_weights(desk)
    weights_voted_on = {name: current_weights.get(name, 0.0) for name in question.portfolio_instruments}

    # A voter abstains on the instruments in its `keeps`. That counts as a vote for their current weights.
    answers = []
    for vote in cast_votes:
        unchanged = {name: weights_voted_on.get(name, 0.0) for name in vote.keeps}
        answers.append((vote.weights or {}) | unchanged)
    new_weights = current_weights | agreed_weights(weights_voted_on, answers, majority)

    # The result has the highest confidence that a majority reaches.
    confidence = sorted(vote.confidence for vote in cast_votes)[-majority]
    return desk.emit(
        ConsensusReached,
        PORTFOLIO,
        desk.cause,
        instrument=PORTFOLIO,
        question=question_id,
        action="HOLD",
        confidence=confidence,
        agree=len(cast_votes),
        of=len(question.votes),
        votes=_all_votes(question, missing_reason=MISSED_DEADLINE),
        weights={name: weight for name, weight in sorted(new_weights.items()) if weight != 0.0},
    )


def _describe_vote(vote: Vote) -> str:
    """Describe a vote without quoting text from the model."""
    if not takes_side(vote):
        return f"{vote.model} none"
    return f"{vote.model} {vote.action} {vote.confidence:.2f}"


def _all_votes(question: OpenQuestion, missing_reason: str) -> tuple[Vote, ...]:
    """Return a vote for each model, in the order asked. One that has not answered has failed for `missing_reason`."""
    return tuple([vote or _failed_vote(question, model, missing_reason) for model, vote in question.votes.items()])


def _failed_vote(question: OpenQuestion, model: str, failure: str, verdict_id: str = "") -> Vote:
    """Return the record of a model that has no vote on a question, with the reason."""
    weight = question.vote_weights.get(model)
    return Vote(model=model, action="HOLD", confidence=0.0, verdict=verdict_id, failure=failure, weight=weight)
