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
NOT_SENT = "not_sent"
"""Code of an error after which a command is certain to have no effect."""
COMMAND_NAMES: dict[type[Command], str] = {
    BookPaused: "pause",
    BookResumed: "resume",
    KillSwitchPulled: "kill",
    BookChangeRequested: "change",
    TradeRequested: "manual trade",
    WriteOffRequested: "write-off",
}
"""What messages call a command. Any other is "the command"."""
UNPROCESSED_KILL_WARNING = (
    ". POSITIONS MAY STILL BE OPEN: until a desk processes the kill, only those with a stop or a target are closed, and"
    " only while their account's executor works; if it is urgent, close the rest at the venue"
)


class CommandOutcome(msgspec.Struct, frozen=True):
    """Progress of a command."""

    seq: int = 0
    """Number of the command's journal record; 0 if no sequencer has processed the command."""
    refusal: str = ""
    """Why the sequencer, the desk or risk has refused the command; empty if none has."""
    refusal_code: str = ""
    """The code of the dead letter, if it is the sequencer that has refused the command."""
    processed_seq: int = 0
    """Last journal record that the desk has processed."""
    stop_reason: str = ""
    """Why the book has stopped; empty if it has not. Its desk then processes no command but a kill."""
    still_open: tuple[str, ...] = ()
    """Positions and orders that the kill switch or a write-off has not yet closed or canceled."""
    unbooked_positions: tuple[str, ...] = ()
    """What the venue may hold after a kill because of fills that were not booked. No order of the book closes that."""
    owner_holdings: tuple[str, ...] = ()
    """Holdings and orders in the book's instruments that a kill leaves at the venue, because they are the owner's."""
    decision_text: str = ""
    """The risk decision on a manual trade, in words: what was approved, or that it needs confirmation or no order."""
    is_undecided: bool = False
    """Whether a manual trade still awaits the risk checks, which run at the next tick when the book is up to date."""
    venue_problems: tuple[str, ...] = ()
    """What keeps the book's executors from closing what is `still_open`."""
    watch_error: str = ""
    """Why the command could not be followed any further. It may have taken effect."""
    blocked_reason: str = ""
    """What keeps sequencers from reading the command, such as a backlog, and the remedy."""

    def with_decisions(self, command: Command, decisions: Iterable[Event]) -> CommandOutcome:
        """Return this outcome with the risk decisions on a manual trade or a confirmation added.

        A reversal has two decisions: one on closing the old position and one on opening the new one.
        """
        approval_by_id: dict[str, str] = {}
        rejection = ""
        for decision in decisions:
            if isinstance(decision, TradeApproved):
                purpose = "close" if decision.reduce_only else "open"
                cuts = "".join(f", cut by {clamp.limit}" for clamp in decision.clamps)
                order = f"{decision.side} {decision.quantity:f} to {purpose}"
                approval_by_id[decision.id] = f"risk approved an order to {order}{cuts}"
            elif isinstance(decision, ConfirmationRequested):
                approval_by_id[decision.id] = f"nothing is traded until a person confirms {decision.id}"
            elif isinstance(decision, TradeRejected):
                # A trade that a person confirms has passed the risk checks once before.
                verb = "does not allow" if isinstance(command, TradeRequested) else "no longer allows"
                rejection = f"risk {verb} the trade: {because(decision.reason, decision.limit)}"

        if not approval_by_id:
            return msgspec.structs.replace(self, refusal=rejection, is_undecided=not rejection)

        # One half of a reversal may be rejected. The other still trades, so the command does not count as refused.
        sentences = list(approval_by_id.values())
        if rejection:
            sentences.append(rejection)
        return msgspec.structs.replace(self, decision_text="; ".join(sentences))

    @property
    def is_processed(self) -> bool:
        """Return whether the desk has processed the command."""
        return 0 < self.seq <= self.processed_seq

    @property
    def status(self) -> Status:
        """Return the last stage that the command has reached."""
        if self.refusal:
            return "refused"
        if self.is_undecided or not self.is_processed:
            return "journaled" if self.seq > 0 else "sent"
        return "closing" if self.still_open or self.unbooked_positions else "done"

    @property
    def is_final(self) -> bool:
        """Return whether waiting would change nothing."""
        # A kill stays "closing" while fills are unbooked, but only a person can close those, at the venue.
        has_only_unbooked_left = self.status == "closing" and not self.still_open
        return self.status in ("done", "refused") or has_only_unbooked_left

    def sentence(self, command: Command, wait_s: float, address: str = "") -> str:
        """Return what became of a command within `wait_s`, and what to do if it has not taken effect.

        `address` is that of the log to which it went, if the operator could have meant another.
        """
        sentence = self._describe(command, wait_s)
        return f"{sentence}. It went to {address}" if address else sentence

    def _describe(self, command: Command, wait_s: float) -> str:
        subject = f"The {COMMAND_NAMES.get(type(command), 'command')} for {command.key}"
        recorded = f"{subject} is recorded (journal record {self.seq:,})"
        after_wait = f"after {wait_s:g} s"
        kill_warning = UNPROCESSED_KILL_WARNING if isinstance(command, KillSwitchPulled) else ""
        stop_remark = f"; the book remains stopped ({self.stop_reason})" if self.stop_reason else ""

        match self.status:
            case "refused":
                return f"{subject} was refused: {self.refusal}"
            case _ if self.watch_error:
                return (
                    f"{subject} was sent (id {command.id}) and may have taken effect, so look at the venue before"
                    f" you repeat it or act there; it could not be followed: {self.watch_error}{kill_warning}"
                )
            case "sent":
                if self.blocked_reason:
                    outlook = f"waits because {self.blocked_reason}"
                else:
                    outlook = "takes effect once the book's process or a sequencer runs: check `quorum status`"
                return (
                    f"{subject} was sent (id {command.id}), but was not in the journal {after_wait}; "
                    f"it {outlook}{kill_warning}"
                )
            case "journaled":
                return f"{recorded}, but {self._describe_unprocessed(command, after_wait)}"
            case "closing":
                return f"{recorded} and was processed, but {self._describe_still_open(after_wait)}{stop_remark}"
            case "done":
                return f"{recorded}, and {self._describe_effect(command)}{stop_remark}"

    def _describe_unprocessed(self, command: Command, after_wait: str) -> str:
        """Return why a command in the journal has had no effect, and what the operator can do about it."""
        is_kill = isinstance(command, KillSwitchPulled)
        if self.stop_reason and is_kill:
            still_open = self._describe_open_in_stopped_book()
            return f"its desk has stopped ({self.stop_reason}), and has not taken the kill {after_wait}; {still_open}"

        if self.stop_reason:
            desk_progress = f"has stopped ({self.stop_reason})"
        elif self.is_undecided:
            desk_progress = f"has not decided on the trade {after_wait}"
        else:
            desk_progress = f"is at record {self.processed_seq:,} {after_wait}"
        advice = UNPROCESSED_KILL_WARNING if is_kill else ": nothing has changed yet; if it is urgent, act at the venue"
        return f"its desk {desk_progress}{advice}"

    def _describe_open_in_stopped_book(self) -> str:
        """Return what a book that cannot take a kill has open, and what the operator can do about it."""
        unbooked = [f"NOT BOOKED: {position}" for position in self.unbooked_positions]
        if not (self.still_open or unbooked):
            return "its log shows no open position and no working order"
        remarks = "; ".join(filter(None, [", ".join(self.still_open), *unbooked, *self._owner_holding_remarks]))
        return f"STILL OPEN, with the fills since: {remarks}; close that at the venue, and only then cancel the stops"

    def _describe_still_open(self, after_wait: str) -> str:
        """Return what a kill or a write-off has not closed, and what the operator can do about it."""
        unbooked = [f"NOT BOOKED: {position}" for position in self.unbooked_positions]
        if not self.still_open:
            return (
                f"it closes only what the book knows of; {'; '.join(unbooked)}; close that at the venue, and see"
                " `quorum ops letters`"
            )

        remarks = [", ".join(self.still_open), *unbooked, *self._owner_holding_remarks, *self.venue_problems]
        return (
            f"still open {after_wait}: {'; '.join(remarks)}; watch `quorum status`; "
            "if that does not change, close what remains at the venue, or see `quorum control write-off --help`"
        )

    @property
    def _owner_holding_remarks(self) -> list[str]:
        """Return a remark on each holding that a kill leaves at the venue, because it is the account owner's."""
        return [f"still at the venue, and not counted as the book's: {holding}" for holding in self.owner_holdings]

    def _describe_effect(self, command: Command) -> str:
        """Return the end of the sentence that reports a completed command to the operator."""
        if isinstance(command, KillSwitchPulled):
            if self.owner_holdings:  # the account is not empty, although the book is
                return "; ".join(("the book has no order or position left", *self._owner_holding_remarks))
            return "all orders and positions are closed"
        if isinstance(command, WriteOffRequested):
            return f"the book holds no {command.instrument}"
        if isinstance(command, RulesProposed):
            return "nothing changes until an operator agrees"
        if isinstance(command, TradeWithdrawn):
            return "is in effect; an entry may still fill until the venue has canceled it"

        effect = self.decision_text or "is in effect"
        return f"{effect} (request {command.id})" if isinstance(command, TradeRequested) else effect
