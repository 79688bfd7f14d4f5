"""Carries out the operators' commands that halt a book, resume it or change its limits."""

import msgspec

from quorum.agents import agenda
from quorum.agents.breakers import board, losses, markets, strategy
from quorum.agents.desk import Desk
from quorum.agents.goals import progress, sources
from quorum.agents.orders import stage as orders
from quorum.agents.policy.setting_changes import limits_with
from quorum.agents.risk import approvals, reviews
from quorum.schemas.book.book import Book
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
    desk.alert("paused", operator=command.operator, note=command.reason)


def kill(desk: Desk, command: KillSwitchPulled) -> None:
    """Carry out the kill switch: have all positions closed, cancel the pending approvals, and keep the book flat."""
    board.impose(desk, "kill switch", "close")
    desk.alert("killed", operator=command.operator, note=command.reason)
    for instrument in desk.instrument_list:
        approvals.cancel_all(desk, instrument, "kill switch")
        orders.on_kill(instrument)


def resume(desk: Desk, command: BookResumed) -> None:
    """Carry out an operator's resume: end a pause, or else end a kill and reset the open breakers."""
    # A pause is routine, and may be ended by a script each night. That must not let a book pass its loss limits.
    restrictions = desk.breakers.restrictions
    is_only_paused = "paused" in restrictions and "kill switch" not in restrictions
    open_breakers = board.open_breaker_names(desk.breakers, desk.instrument_list)
    if is_only_paused and open_breakers:
        board.lift(desk, "paused")
        desk.alert(
            "only_pause_ended", breakers=", ".join(open_breakers), operator=command.operator, note=command.reason
        )
        return

    # An open breaker starts its measurement again, or it would trip at once. The others keep theirs.
    losses.restart_tripped(desk)
    for instrument in desk.instrument_list:
        if "fast_move" in instrument.restrictions:
            markets.forget_moves(instrument)
        orders.clear_rejection_backoffs(instrument)  # so that rejected orders are tried again at once
    board.lift_all(desk)

    # A silent strategy gets its full time to answer again.
    strategy.restart_timeout(desk.awaited_answers, desk.target_watermarks, desk.now)

    # Of several copies of an external strategy, only those with the highest epoch number are obeyed. A number that was
    # too high by mistake would shut all others out, so it is forgotten.
    sources.forget_epoch(desk.target_watermarks)

    desk.alert("resumed", operator=command.operator, note=command.reason)
    agenda.mark_all_dirty(desk)


def change_limits(desk: Desk, command: RulesChanged) -> None:
    """Apply an operator's change of risk limits on top of the earlier ones, or refuse it with an alert."""
    all_changes = dict(sorted((desk.changed_limits | command.changes).items()))
    try:
        _check_order_pct(desk.book, command.changes, desk.now)
        desk.change_limits(all_changes)
    except msgspec.ValidationError as error:
        desk.refuse("limits_refused", error=str(error))
        return

    new_values = ", ".join(f"{name} {value:g}" for name, value in sorted(command.changes.items()))
    desk.alert("limits_changed", changes=new_values, operator=command.operator, note=command.reason)

    # Working entries are canceled, so that those still wanted are sized and checked again under the new limits.
    for instrument in desk.instrument_list:
        orders.cancel_entries(desk, instrument, "new limits")
        progress.reset_entry_sizes(instrument)
    reviews.rescale_weights(desk)
    agenda.mark_all_dirty(desk)


def propose_limits(desk: Desk, command: RulesProposed) -> None:
    """Alert the operators to proposed risk limits, with the command that would apply them. Nothing changes yet."""
    if not desk.book.risk.manual_trades:
        desk.refuse("proposals_off")
        return

    # A proposal that the book would refuse as a command is not passed on.
    try:
        _check_order_pct(desk.book, command.changes, desk.now)
        limits_with(desk.book.risk, desk.changed_limits | command.changes)
    except msgspec.ValidationError as error:
        desk.refuse("proposal_refused", error=str(error))
        return

    # The proposer's reason is left out: a model may have written it, and the alert contains a command to run.
    arguments = " ".join(f"{name}={value:g}" for name, value in sorted(command.changes.items()))
    present_values = ", ".join(f"{name} {getattr(desk.limits, name)}" for name in sorted(command.changes))
    desk.alert(
        "limits_proposed", operator=command.operator, limits=present_values, changes=arguments, book=desk.book.name
    )


def _check_order_pct(book: Book, changes: dict[str, float], now: int) -> None:
    """Raise ValidationError if an operator would raise `order_pct` above its default, an equal share per symbol.

    `order_pct` is a full position in percent of equity. If the book leaves it null, that does not mean "no limit", as
    with other risk settings, but the equal share.
    """
    equal_share_pct = book.equal_share_pct(now)
    if book.risk.order_pct is None and changes.get("order_pct", 0.0) > equal_share_pct:
        raise msgspec.ValidationError(f"the book lets order_pct rise to {equal_share_pct:g} at most")
