"""Prompts of 0.4.0, which told a model of its own rule for scoring."""

_SCORED_SINCE = "It is scored over that time, from the first price that can be traded after your answer."
_SCORED = "Unless you name another horizon, it is scored at the first question after {}."


def wordings(question: str) -> list[str]:
    """Return both ways in which 0.4.0 may have worded a question of the next release."""
    return [question.replace(_SCORED_SINCE, _SCORED.format(limit)) for limit in ("that", "7 days")]
