"""Gives the wordings in which earlier releases sent a question. A log keeps only a digest of what was sent."""

from quorum.schemas.migrations.v0_4 import prompts as v0_4


def earlier_wordings(question: str) -> list[str]:
    """Return how earlier releases may have worded a rendered question, so that their recorded calls can be checked."""
    return v0_4.wordings(question)
