"""Lifts the answers of models, as a log stored them."""

from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.schemas.migrations.v0_6.failed_calls import coded


def with_code(verdict: VerdictGiven | VerdictFailed) -> VerdictGiven | VerdictFailed:
    """Return a stored answer. A failure has its code, whichever release stored it.

    Only a reader that acts on codes calls this. A replay must not, because it repeats a stored answer byte for byte.
    """
    return coded(verdict) if isinstance(verdict, VerdictFailed) else verdict
