"""Checks who has sent a command, and carries out the commands that concern several stages.

Receives:  every `Command`. Those for one stage alone, such as the review of a text, then go straight to that stage.
Owns:      `Desk.authority`: the signed commands that were accepted. All else is changed through its owner's functions.
Emits:     `AlertRaised` for each halt, resume and refusal, and `ReleaseRequested` for a write-off.
"""

from collections.abc import Callable
from typing import Any

from quorum.agents.commands import halts, manual_trades, positions
from quorum.agents.desk import Desk
from quorum.schemas.base import Event
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    RulesChanged,
    RulesProposed,
    TradeConfirmed,
    TradeDeclined,
    TradeRequested,
    TradeWithdrawn,
    UnlockRequested,
    WriteOffRequested,
)

COMMANDS: dict[type[Event], Callable[[Desk, Any], None]] = {
    BookPaused: halts.pause,
    KillSwitchPulled: halts.kill,
    BookResumed: halts.resume,
    RulesChanged: halts.change_limits,
    RulesProposed: halts.propose_limits,
    TradeRequested: manual_trades.on_request,
    TradeWithdrawn: manual_trades.on_withdrawal,
    TradeConfirmed: manual_trades.on_answer,
    TradeDeclined: manual_trades.on_answer,
    UnlockRequested: positions.unlock,
    WriteOffRequested: positions.write_off,
}
"""The one function that carries out each command."""


def authorize(desk: Desk, command: Command) -> bool:
    """Accept an operator's command and use up its signature, or refuse it with an alert. Return whether it is accepted.

    A book that lists operators accepts only commands that one of them has signed, and each command only once.
    """
    if reason := desk.authority.why_refused(desk.book, command):
        desk.refuse("not_authorized", command=type(command).__name__, operator=command.operator, reason=reason)
        return False
    desk.authority.remember(command)
    return True
