"""Lifts the recorded scores of models' answers."""

from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.migrations.v0_4 import books as v0_4_books
from quorum.schemas.migrations.v0_4 import scores as v0_4

WHY_NO_MOVES = v0_4.WHY_NO_MOVES
"""What to tell the reader of a log that has scored calls, but not what buying would have made."""
calls_to_score_anew = v0_4.calls_to_score_anew


def were_scored_by_another_rule(settings: str) -> bool:
    """Return whether the release that stored these settings of a book scored its calls otherwise than this one."""
    return v0_4_books.has_stored(settings)


def lifted_outcome(outcome: OutcomeMeasured) -> OutcomeMeasured:
    """Return an outcome that has a question, a start and an end."""
    is_complete = outcome.question and outcome.started_at and outcome.ended_at
    return outcome if is_complete else v0_4.completed(outcome)
