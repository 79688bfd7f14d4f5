"""A voter without any skill, to compare others with."""

from hashlib import sha256

from quorum.connectors.voters.protocol import Answer, Opinion, computed
from quorum.schemas.events.verdicts import InstructionPart, VerdictRequested


class Coin:
    """Votes BUY or SELL by a hash of the instrument, the time and `analysts.sample`."""

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        """Toss the coin."""
        sample = next((part.sample for part in request.prompt if isinstance(part, InstructionPart)), 0)
        is_heads = sha256(f"{request.instrument} {request.observed_at} {sample}".encode()).digest()[0] % 2
        return computed(Opinion(action="BUY" if is_heads else "SELL", confidence=1.0, reasoning="A coin toss."))
