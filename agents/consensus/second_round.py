"""If the voters differ, shows each the others' reasons, and counts what they answer then.

The first round has half of the time, and the second the rest. A voter that is asked again has no vote until it answers
again, so a failure or an empty budget cannot cause a trade. A voter without news hears nothing of those with news, not
even their votes: a text that has steered one of them would otherwise steer it too.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.agents.consensus import tally
from quorum.agents.consensus.briefing import briefed
from quorum.agents.consensus.prompt import digest_of
from quorum.agents.consensus.tally import Result
from quorum.agents.desk import Desk
from quorum.agents.state.consensus import next_deadline, takes_side
from quorum.agents.text.disguise import cleaned
from quorum.agents.text.injection import MIN_FLAGGED_SCORE, score_injection
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import Vote
from quorum.schemas.events.verdicts import REASON_CHARS, SECOND_ROUND, OpinionPart, QuestionAsked, VerdictGiven
from quorum.schemas.fields import MAX_PARTS


def expect(desk: Desk, asked: QuestionAsked) -> None:
    """Store a question during its first round of voting, in case the models disagree and must be asked again."""
    state = desk.voting.first_rounds
    state.asked[asked.question] = asked
    state.due = min(state.due, asked.deadline_at)


def begin_if_answered(desk: Desk, question_id: str) -> Sequence[Result]:
    """End the first round of voting on a question once every model has answered, and start a second if it is needed."""
    question = desk.voting.consensus.open.get(question_id)
    is_over = question and question.round == "first" and all(question.votes.values())
    return _ask_again_or_count(desk, question_id) if is_over else ()


def begin_overdue(desk: Desk) -> Sequence[Result]:
    """End each first round of voting whose deadline has passed, and start a second round where it is needed.

    Return the results of the votes that this decides.
    """
    over = [key for key, asked in desk.voting.first_rounds.asked.items() if asked.deadline_at <= desk.now]
    return [result for key in over for result in _ask_again_or_count(desk, key)]


def _ask_again_or_count(desk: Desk, question_id: str) -> Sequence[Result]:
    """Ask again, or count the first round if a second could change nothing."""
    state = desk.voting.first_rounds
    first = state.asked.pop(question_id)
    state.due = next_deadline(state.asked.values(), state.due)
    if not (question := desk.voting.consensus.open.get(question_id)):  # superseded, or void under new settings
        return ()

    book = desk.book
    sided = [vote for vote in question.votes.values() if vote and takes_side(vote)]
    # Only a voter that reads the prompt, and may see another's reasoning, can be asked again.
    again = book.hearers([vote.model for vote in sided])
    if not (again and tally.is_disputed(desk, question, sided, again)):
        return tally.end_first_round(desk, question_id, ())

    prompt = (*first.prompt, *(_shared_opinion(book, vote, question.verdicts[vote.model]) for vote in sided))
    draft = replace(
        first,
        models=again,
        shadows=(),
        prompt=prompt,
        prompt_sha256=digest_of(prompt),
        deadline_at=question.deadline_at,
    )

    # Even if the question cannot be sent, the first votes of these models no longer count.
    if len(prompt) > MAX_PARTS or draft.contradiction():
        desk.alert("warning", "a question has no room for its second round, so its vote fails; lower text.max_texts")
    elif desk.breakers.catching_up_until <= desk.now < question.deadline_at:
        desk.publish(briefed(book, draft), SECOND_ROUND + first.id)
    return tally.end_first_round(desk, question_id, again)


def _shared_opinion(book: Book, vote: Vote, verdict: VerdictGiven) -> OpinionPart:
    """Return an answer as others see it. Its reasons are left out if they look like an injection, or lift the mask."""
    voter = book.models[vote.model]
    # A voter that does not read the masked prompt may name the real instrument or prices in its reasons.
    is_unmasked = book.analysts.mask and not voter.reads_prompt
    is_withheld = is_unmasked or score_injection(verdict.reasoning).score >= MIN_FLAGGED_SCORE
    return OpinionPart(
        model=vote.model,
        has_read_texts=voter.reads_texts,
        action=verdict.action,
        confidence=verdict.confidence,
        weights=vote.weights,
        text="" if is_withheld else cleaned(verdict.reasoning)[:REASON_CHARS],
    )
