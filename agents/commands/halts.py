"""Follows the operators' commands that halt a book, resume it or change its limits."""

import msgspec

from quorum.agents import agenda
from quorum.agents.breakers import board, losses, markets, strategy
from quorum.agents.desk import Desk
from quorum.agents.goals import progress, sources
from quorum.agents.orders import stage as orders
from quorum.agents.policy.setting_changes import limits_with
from quorum.agents.risk import approvals, reviews
from quorum.schemas.events.control import (
    BookPaused,
    BookResumed,
    KillSwitchPulled,
    RulesChanged,
    RulesProposed,
)


def pause(desk: Desk, command: BookPaused) -> None:
    """Carry out an operator's pause: block new entries, and leave positions and their exits as they are."""
    board.impose(desk, "paused", "stop")
    desk.alert("warning", f"paused by {command.operator}: {command.reason}")


def kill(desk: Desk, command: KillSwitchPulled) -> None:
    """Close all positions, and keep the book flat."""
    board.impose(desk, "kill switch", "close")
    desk.alert("critical", f"kill switch pulled by {command.operator}: {command.reason}")
    for instrument in desk.instrument_list:
        approvals.end_all(desk, instrument, "kill switch")
        orders.on_kill(instrument)


def resume(desk: Desk, command: BookResumed) -> None:
    """Carry out an operator's resume: end a pause, or else end a kill and reset the tripped breakers.

    A pause is routine, and may be ended by a script each night. That must not let a book pass its loss limits.
    """
    text = f"resumed by {command.operator}: {command.reason}"
    restrictions = desk.breakers.restrictions
    ends_pause = "paused" in restrictions and "kill switch" not in restrictions
    tripped = board.tripped(desk)
    if ends_pause and tripped:
        board.lift(desk, "paused")
        names = ", ".join(tripped)
        desk.alert("warning", f"the pause has ended, but not the breaker {names}; resume again to reset it; {text}")
        return

    # Only a breaker that is reset starts its measurement again.
    losses.restart_tripped(desk)
    for instrument in desk.instrument_list:
        if "fast_move" in instrument.restrictions:
            markets.forget_moves(instrument)
        orders.on_resume(instrument)
    board.lift_all(desk)

    # A silent strategy gets its full time to answer again, and one that a wrong epoch has locked out is heard again.
    strategy.wait_again(desk)
    sources.forget_epoch(desk)

    desk.alert("info", text)
    agenda.mark_all_dirty(desk)


def change_limits(desk: Desk, command: RulesChanged) -> None:
    """Apply an operator's change of risk limits, or raise an alert if it is not allowed.

    Open entry orders are canceled, so that those still wanted are sized and checked again under the new limits.
    """
    changes = dict(sorted((desk.changed_limits | command.changes).items()))
    try:
        _check_size(desk, command.changes)
        desk.change_limits(changes)
    except msgspec.ValidationError as error:
        desk.refuse(f"rules not changed: {error}")
        return

    listed = ", ".join(f"{name} {value:g}" for name, value in sorted(command.changes.items()))
    desk.alert("info", f"limits changed by {command.operator}: {listed}{command.reason and f' ({command.reason})'}")
    for instrument in desk.instrument_list:
        orders.cancel_entries(desk, instrument, "new limits")
        progress.size_again(instrument)
    reviews.scale_again(desk)
    agenda.mark_all_dirty(desk)


def propose_limits(desk: Desk, command: RulesProposed) -> None:
    """Alert the operators that new risk limits were proposed.

    The proposer's reason is left out: a model may have written it, and the alert contains a command to run.
    """
    if not desk.book.risk.manual_trades:
        desk.refuse("the book accepts no proposals; set `risk.manual_trades: true`")
        return
    try:
        _check_size(desk, command.changes)
        limits_with(desk.book.risk, desk.changed_limits | command.changes)
    except msgspec.ValidationError as error:
        desk.refuse(f"nothing was proposed: {error}")
        return
    changes = " ".join(f"{name}={value:g}" for name, value in sorted(command.changes.items()))
    now = ", ".join(f"{name} {getattr(desk.limits, name)}" for name in sorted(command.changes))
    to_run = f"quorum control limits {desk.book.name} {changes} --reason WHY"
    desk.alert("warning", f"{command.operator} proposes to change {now}; if you agree, run `{to_run}`")


def _check_size(desk: Desk, changes: dict[str, float]) -> None:
    """Raise ValidationError for a size above an equal share. Unlike a limit, an `order_pct` of null is not off."""
    share = desk.book.equal_share_pct(desk.now)
    if desk.book.risk.order_pct is None and changes.get("order_pct", 0.0) > share:
        raise msgspec.ValidationError(f"the book lets order_pct rise to {share:g} at most")
