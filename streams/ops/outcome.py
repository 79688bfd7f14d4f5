"""How far a command has come, and the sentence that tells its operator."""

from __future__ import annotations

from typing import Literal

import msgspec

from quorum.schemas.events.control import Command, KillSwitchPulled

Status = Literal["refused", "sent", "journaled", "closing", "done"]


class Outcome(msgspec.Struct, frozen=True):
    """Progress of a command."""

    seq: int = 0
    """Its journal entry; 0 if no sequencer has processed it."""
    refused: str = ""
    taken_seq: int = 0
    """Last journal entry that the desk has processed."""
    stopped: str = ""
    """Why the desk processes no entries; empty if it does."""
    left: tuple[str, ...] = ()
    """Positions and orders that the kill switch has not yet closed or canceled."""

    @property
    def is_processed(self) -> bool:
        """Return whether the desk has processed the command."""
        return 0 < self.seq <= self.taken_seq

    @property
    def status(self) -> Status:
        """Return the last stage that the command has reached."""
        if self.refused:
            return "refused"
        if not self.is_processed:
            return "journaled" if self.seq else "sent"
        return "closing" if self.left else "done"

    def sentence(self, event: Command, wait_s: float) -> str:
        """Return what became of a command within `wait_s`, and what to do if it has not taken effect."""
        kind, book, after = type(event).__name__, event.key, f"after {wait_s:g} s"
        entry = f"{kind} is journal entry {self.seq:,} of {book}"
        match self.status:
            case "refused":
                return f"{kind} for {book} was refused: {self.refused}"
            case "sent":
                return (
                    f"{kind} for {book} was sent (id {event.id}), but was not in the journal {after}; it takes "
                    "effect once a sequencer runs: check `quorum status`"
                )
            case "journaled":
                why = f"has stopped ({self.stopped})" if self.stopped else f"is at entry {self.taken_seq:,} {after}"
                return f"{entry}, but its desk {why}: nothing has changed yet; if it is urgent, act at the venue"
            case "closing":
                return (
                    f"{entry} and was processed, but still open {after}: {', '.join(self.left)}; watch "
                    "`quorum status`, and close what remains at the venue"
                )
            case "done":
                is_kill = isinstance(event, KillSwitchPulled)
                return f"{entry}, and {'all orders and positions are closed' if is_kill else 'in effect'}"
