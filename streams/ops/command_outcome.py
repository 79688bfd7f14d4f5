"""The progress of an operator's command, and the message that reports it to the operator."""

from collections.abc import Iterable
from typing import Literal

import msgspec

from quorum.projection.wording.reasons import because
from quorum.schemas.base import Event
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    RulesProposed,
    TradeRequested,
    TradeWithdrawn,
    WriteOffRequested,
)
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeRejected

Status = Literal["refused", "sent", "journaled", "closing", "done"]
NOT_SENT = "the command was not sent"
NAMES: dict[type[Command], str] = {
    BookPaused: "pause",
    BookResumed: "resume",
    KillSwitchPulled: "kill",
    BookChangeRequested: "change",
    TradeRequested: "manual trade",
    WriteOffRequested: "write-off",
}
"""What messages call a command. Any other is "the command"."""
UNPROCESSED_KILL = (
    ". POSITIONS MAY STILL BE OPEN: until a desk processes the kill, only those with a stop or a target are closed, and"
    " only while their account's executor works; if it is urgent, close the rest at the venue"
)


class CommandOutcome(msgspec.Struct, frozen=True):
    """Progress of a command."""

    seq: int = 0
    """Number of the command's journal record; 0 if no sequencer has processed the command."""
    refused: str = ""
    taken_seq: int = 0
    """Last journal record that the desk has processed."""
    stopped: str = ""
    """Why the desk processes no entries; empty if it does."""
    left: tuple[str, ...] = ()
    """Positions and orders that the kill switch or a write-off has not yet closed or canceled."""
    doubts: tuple[str, ...] = ()
    """What the venue may hold after a kill because of fills that were not booked. No order of the book closes that."""
    others: tuple[str, ...] = ()
    """Holdings and orders in the book's instruments that a kill leaves at the venue, because they are the owner's."""
    decided: str = ""
    """The risk decision on a manual trade, in words: what was approved, or that it needs confirmation or no order."""
    is_undecided: bool = False
    """Whether a manual trade still awaits the risk checks, which run at the next tick when the book is up to date."""
    obstacles: tuple[str, ...] = ()
    """What keeps the book's executors from closing what is `left`."""
    unknown: str = ""
    """Why the command could not be followed any further. It may have taken effect."""
    blocked: str = ""
    """What keeps sequencers from reading the command, and the remedy."""

    def with_decisions(self, event: Command, decisions: Iterable[Event]) -> CommandOutcome:
        """Return this outcome with the risk decisions on a manual trade or a confirmation added.

        A reversal has two decisions: one on closing the old position and one on opening the new one.
        """
        granted = dict[str, str]()
        refused = ""
        for each in decisions:
            if isinstance(each, TradeApproved):
                purpose = "close" if each.reduce_only else "open"
                cuts = "".join(f", cut by {clamp.limit}" for clamp in each.clamps)
                granted[each.id] = f"risk approved an order to {each.side} {each.quantity:f} to {purpose}{cuts}"
            elif isinstance(each, ConfirmationRequested):
                granted[each.id] = f"nothing is traded until a person confirms {each.id}"
            elif isinstance(each, TradeRejected):
                verdict = "does not allow" if isinstance(event, TradeRequested) else "no longer allows"
                refused = f"risk {verdict} the trade: {because(each.reason, each.limit)}"
        if not granted:
            return msgspec.structs.replace(self, refused=refused, is_undecided=not refused)
        return msgspec.structs.replace(self, decided="; ".join(filter(None, (*granted.values(), refused))))

    @property
    def is_processed(self) -> bool:
        """Return whether the desk has processed the command."""
        return 0 < self.seq <= self.taken_seq

    @property
    def status(self) -> Status:
        """Return the last stage that the command has reached."""
        if self.refused:
            return "refused"
        if self.is_undecided or not self.is_processed:
            return "journaled" if self.seq else "sent"
        return "closing" if self.left or self.doubts else "done"

    @property
    def is_final(self) -> bool:
        """Return whether waiting would change nothing."""
        return self.status in ("done", "refused") or (self.status == "closing" and not self.left)

    def sentence(self, event: Command, wait_s: float) -> str:
        """Return what became of a command within `wait_s`, and what to do if it has not taken effect."""
        kind = f"The {NAMES.get(type(event), 'command')}"
        book = event.key
        after = f"after {wait_s:g} s"
        entry = f"{kind} for {book} is recorded (journal record {self.seq:,})"
        still_open = UNPROCESSED_KILL if isinstance(event, KillSwitchPulled) else ""
        match self.status:
            case "refused":
                return f"{kind} for {book} was refused: {self.refused}"
            case _ if self.unknown:
                return (
                    f"{kind} for {book} was sent (id {event.id}) and may have taken effect, so look at the venue before"
                    f" you repeat it or act there; it could not be followed: {self.unknown}{still_open}"
                )
            case "sent":
                why = "takes effect once the book's process or a sequencer runs: check `quorum status`"
                why = f"waits because {self.blocked}" if self.blocked else why
                return (
                    f"{kind} for {book} was sent (id {event.id}), but was not in the journal {after}; "
                    f"it {why}{still_open}"
                )
            case "journaled":
                why = "has not decided on the trade" if self.is_undecided else f"is at record {self.taken_seq:,}"
                why = f"has stopped ({self.stopped})" if self.stopped else f"{why} {after}"
                advice = still_open or ": nothing has changed yet; if it is urgent, act at the venue"
                return f"{entry}, but its desk {why}{advice}"
            case "closing":
                return f"{entry} and was processed, but {self._still_open(after)}"
            case "done":
                return f"{entry}, and {self._effect(event)}"

    def _still_open(self, after: str) -> str:
        unbooked = [f"NOT BOOKED: {doubt}" for doubt in self.doubts]
        if not self.left:
            return (
                f"it closes only what the book knows of; {'; '.join(unbooked)}; close that at the venue, and see"
                " `quorum ops letters`"
            )
        remaining = "; ".join((", ".join(self.left), *unbooked, *self._owners, *self.obstacles))
        return (
            f"still open {after}: {remaining}; watch `quorum status`; "
            "if that does not change, close what remains at the venue, or see `quorum control write-off --help`"
        )

    @property
    def _owners(self) -> list[str]:
        return [f"still at the venue, and not counted as the book's: {each}" for each in self.others]

    def _effect(self, event: Command) -> str:
        if isinstance(event, KillSwitchPulled):
            closed = "the book has no order or position left" if self.others else "all orders and positions are closed"
            return "; ".join((closed, *self._owners))
        if isinstance(event, WriteOffRequested):
            return f"the book holds no {event.instrument}"
        if isinstance(event, RulesProposed):
            return "nothing changes until an operator agrees"
        if isinstance(event, TradeWithdrawn):
            return "is in effect; an entry may still fill until the venue has canceled it"
        effect = self.decided or "is in effect"
        return f"{effect} (request {event.id})" if isinstance(event, TradeRequested) else effect
