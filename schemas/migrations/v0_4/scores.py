"""Scores of 0.4.0, which measured a call by another rule, and did not measure what buying would have made."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from operator import attrgetter

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.accounting import VOTE_NAME, OutcomeMeasured
from quorum.schemas.events.control import PastCall
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, VerdictGiven

WHY_NO_MOVES = "Quorum 0.4.0 scored these calls by another rule; replay or ask again for always BUY and a finding."


def completed(outcome: OutcomeMeasured) -> OutcomeMeasured:
    """Return an outcome with the times of its prices. It named no question, so its answer's id stands for that."""
    ended_at = outcome.ended_at or outcome.observed_at
    return replace(
        outcome,
        question=outcome.question or outcome.prediction,
        started_at=outcome.started_at or ended_at - outcome.horizon_ms * NS_PER_MS,
        ended_at=ended_at,
    )


def calls_to_score_anew(
    answers: Iterable[VerdictGiven | ConsensusReached | ConsensusFailed],
    outcomes: Iterable[OutcomeMeasured],
    horizon_ns_at: Callable[[int], int],
) -> dict[str, list[PastCall]]:
    """Return the answers that today's rule has not scored yet, by instrument, oldest first.

    `horizon_ns_at` gives the book's horizon at a record of its journal.
    """
    outcome_of = {outcome.prediction: outcome for outcome in outcomes}
    calls = defaultdict[str, list[PastCall]](list)
    for answer in sorted(answers, key=attrgetter("seq")):
        outcome = outcome_of.get(answer.id)
        is_scored_anew = outcome is not None and outcome.question != ""
        is_repeated = isinstance(answer, VerdictGiven) and (answer.repeats or answer.is_second_round)
        if is_scored_anew or is_repeated or answer.question.startswith(ANALYSIS):
            continue

        call = PastCall(
            id=answer.id,
            question=answer.question,
            model=answer.model if isinstance(answer, VerdictGiven) else VOTE_NAME,
            action="HOLD" if isinstance(answer, ConsensusFailed) else answer.action,
            confidence=0.0 if isinstance(answer, ConsensusFailed) else answer.confidence,
            made_at=answer.observed_at,
            horizon_ns=horizon_ns_at(answer.seq),
            outcome=outcome.id if outcome else "",
            was_correct=outcome.correct if outcome else None,
        )
        calls[answer.instrument].append(call)
    return calls
