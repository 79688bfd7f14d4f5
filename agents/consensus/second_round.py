"""If the voters differ, shows each the others' reasons, and counts what they answer then.

The first round has half of the time, and the second the rest. A voter that is asked again has no vote until it answers
again, so a failure or an empty budget cannot cause a trade. A voter without news hears nothing of those with news, not
even their votes: a text that has steered one of them would otherwise steer it too.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.agents.consensus import tally
from quorum.agents.consensus.briefing import with_prompt_changes_per_model
from quorum.agents.consensus.prompt import digest_of
from quorum.agents.consensus.tally import VoteResult
from quorum.agents.desk import Desk
from quorum.agents.state.consensus import FirstRounds, earliest_deadline
from quorum.agents.text.disguise import cleaned
from quorum.agents.text.injection import MIN_FLAGGED_SCORE, score_injection
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import Vote
from quorum.schemas.events.verdicts import REASON_CHARS, SECOND_ROUND, OpinionPart, QuestionAsked, VerdictGiven
from quorum.schemas.fields import MAX_PARTS


def store_first_round(first_rounds: FirstRounds, question: QuestionAsked) -> None:
    """Store a question during its first round of voting, in case the models disagree and must be asked again."""
    first_rounds.asked[question.question] = question
    first_rounds.due = min(first_rounds.due, question.deadline_at)


def begin_if_answered(desk: Desk, question_id: str) -> Sequence[VoteResult]:
    """End a question's first round once every model has answered. Return the results if no second round is needed."""
    question = desk.voting.tally.open_questions.get(question_id)
    if question and question.round == "first" and all(question.votes.values()):
        return _ask_again_or_decide(desk, question_id)
    return ()


def begin_overdue(desk: Desk) -> Sequence[VoteResult]:
    """End each first round whose deadline has passed. Return the results of those that need no second round."""
    first_rounds = desk.voting.first_rounds.asked
    overdue = [question_id for question_id, question in first_rounds.items() if question.deadline_at <= desk.now]
    results = list[VoteResult]()
    for question_id in overdue:
        results += _ask_again_or_decide(desk, question_id)
    return results


def _ask_again_or_decide(desk: Desk, question_id: str) -> Sequence[VoteResult]:
    """End a question's first round: ask the voters again with each other's opinions, or else decide the vote now.

    Return the results of the votes that this ends.
    """
    first_rounds = desk.voting.first_rounds
    first_round = first_rounds.asked.pop(question_id)
    first_rounds.due = earliest_deadline(first_rounds.asked.values(), lower_bound=first_rounds.due)
    question = desk.voting.tally.open_questions.get(question_id)
    if not question:  # a newer vote has superseded it, or new settings have voided it
        return ()

    # Only a voter that reads the prompt, and may see another's reasoning, can be asked again.
    book = desk.book
    cast_votes = tally.cast_votes_on(question)
    models_to_ask = book.second_round_voters([vote.model for vote in cast_votes])
    if not (models_to_ask and tally.is_disputed(book.consensus, question, cast_votes, models_to_ask)):
        return tally.end_first_round(desk, question_id, asked_again=())

    # Even if the question cannot be sent, the first votes of these models no longer count.
    opinions = [_shared_opinion(book, vote, question.verdicts[vote.model]) for vote in cast_votes]
    _send_second_question(desk, first_round, opinions, models_to_ask, question.deadline_at)
    return tally.end_first_round(desk, question_id, asked_again=models_to_ask)


def _send_second_question(
    desk: Desk, first_question: QuestionAsked, opinions: list[OpinionPart], models: tuple[str, ...], deadline_at: int
) -> None:
    """Ask `models` a question again, with the voters' first answers added, unless it is too long or too late."""
    prompt = (*first_question.prompt, *opinions)
    draft = replace(
        first_question,
        models=models,
        shadows=(),  # the models on trial are not asked again
        prompt=prompt,
        prompt_sha256=digest_of(prompt),
        deadline_at=deadline_at,
    )

    # `contradiction` is the event's own validation, which reports a prompt with too many bytes.
    is_too_long = len(prompt) > MAX_PARTS or bool(draft.contradiction())
    is_in_backlog = desk.now < desk.breakers.catching_up_until  # of the records that piled up during an outage
    if is_too_long:
        desk.alert("second_round_too_long")
    elif not is_in_backlog and desk.now < deadline_at:
        # A brief adapts the shared prompt to one model's role and inputs.
        desk.publish(with_prompt_changes_per_model(desk.book, draft), SECOND_ROUND + first_question.id)


def _shared_opinion(book: Book, vote: Vote, verdict: VerdictGiven) -> OpinionPart:
    """Return a voter's answer as the others see it in the second round, without its reasoning if that is unsafe."""
    voter = book.models[vote.model]
    # A masked prompt hides the instrument and its prices. A voter that does not read the prompt may name the real ones.
    may_lift_mask = book.analysts.mask and not voter.reads_prompt
    looks_like_injection = score_injection(verdict.reasoning).score >= MIN_FLAGGED_SCORE
    return OpinionPart(
        model=vote.model,
        has_read_texts=voter.reads_texts,
        action=verdict.action,
        confidence=verdict.confidence,
        weights=vote.weights,
        text="" if may_lift_mask or looks_like_injection else cleaned(verdict.reasoning)[:REASON_CHARS],
    )
