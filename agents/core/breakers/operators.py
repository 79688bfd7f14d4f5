"""Follows the operators' commands that halt a book, resume it or change its limits."""

from __future__ import annotations

import msgspec

from quorum.agents.common.changes import limits_with
from quorum.agents.core.breakers import board, losses, markets
from quorum.agents.core.desk import Desk
from quorum.agents.core.state import Constraint
from quorum.schemas.events.control import BacklogFound, BookPaused, BookResumed, Command, KillSwitchPulled, RulesChanged


def is_allowed(desk: Desk, command: Command) -> bool:
    """Return whether a command may be followed. A book that names operators obeys only what they have signed, once."""
    if reason := desk.breakers.authority.refuse(desk.book, command):
        desk.alert("critical", f"{type(command).__name__} by {command.operator} was refused: {reason}")
    return not reason


def pause(desk: Desk, command: BookPaused) -> None:
    """Block entries."""
    desk.breakers.constraints["paused"] = Constraint("operator", "stop")
    desk.alert("warning", f"paused by {command.operator}: {command.reason}")
    desk.touch_all()


def kill(desk: Desk, command: KillSwitchPulled) -> None:
    """Close all positions, and keep the book flat."""
    desk.breakers.constraints["kill switch"] = Constraint("operator", "close")
    desk.alert("critical", f"kill switch pulled by {command.operator}: {command.reason}")
    desk.touch_all()


def resume(desk: Desk, command: BookResumed) -> None:
    """Lift what operators and breakers have imposed, and measure from here on."""
    for holding in None, *desk.listed:
        constraints = (holding or desk.breakers).constraints
        for name, constraint in list(constraints.items()):
            if constraint.source == "breaker":
                board.reset(desk, name, holding, "operator")
            elif constraint.source == "operator":
                del constraints[name]
        if holding:
            markets.forget_moves(holding)
    losses.start_afresh(desk)
    desk.breakers.rejections.clear()
    desk.alert("info", f"resumed by {command.operator}: {command.reason}")
    desk.touch_all()


def change_limits(desk: Desk, command: RulesChanged) -> bool:
    """Put new limits in force, and return whether they were allowed. Otherwise nothing changes."""
    changes = dict(sorted((desk.breakers.changed_limits | command.changes).items()))
    try:
        desk.use_limits(limits_with(desk.book.risk, changes))
    except msgspec.ValidationError as error:
        desk.alert("warning", f"rules not changed: {error}")
        return False
    desk.breakers.changed_limits = changes
    listed = ", ".join(f"{name} {value:g}" for name, value in sorted(command.changes.items()))
    desk.alert("info", f"limits changed by {command.operator}: {listed}")
    desk.touch_all()
    return True


def catch_up(desk: Desk, backlog: BacklogFound) -> None:
    """Follow no target until the book has caught up after an outage. Working orders stay."""
    desk.breakers.catching_up_until = max(desk.breakers.catching_up_until, backlog.until)
