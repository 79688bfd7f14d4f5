"""Closes futures before they expire, and rolls their positions into the next contract.

A roll is an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.money import divide, magnitude, multiply
from quorum.agents.common.position import sign
from quorum.agents.common.records import BARS
from quorum.agents.state.risk import Roll
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the futures that risk has just begun to keep flat."""
    new = [each.instrument for each in strategy.view.risk.set_by("expiry") if each.since == event.observed_at]
    return [answer for name in new for answer in close_gap(strategy, strategy.index_of[name], event)]


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Once the old contract is closed, ask for a position in the next one that is no larger, or say why not."""
    old, roll = strategy.book.instruments[strategy.index_of[event.key]], strategy.view.risk.expiry.rolls.get(event.key)
    if event.quantity or roll is None or not old.roll_to:
        return ()
    k = strategy.index_of[old.roll_to]
    if objection := _objection(strategy, event, roll, k):
        text = f"{old.id} was closed, but not rolled into {old.roll_to}: {objection}"
        return (strategy.emit(AlertRaised, event, old.id, severity="warning", text=text),)
    quantity = divide(multiply(magnitude(roll.quantity), old.multiplier), strategy.book.instruments[k].multiplier)
    return close_gap(
        strategy, k, event, f"roll from {old.id}", Size(sign(roll.quantity), quantity, {"conviction": 1.0})
    )


def _objection(strategy: Strategy, event: PositionChanged, roll: Roll, k: int) -> str:
    """Return why a position is not rolled into the `k`-th instrument, or an empty string."""
    side = sign(roll.quantity)
    if roll.is_manual:
        return "it was a manual trade; request it again"
    if strategy.view.orders.side_protected_by(event.order):
        return "its stop or target was reached first"
    if strategy.view.market.rows.item(k, BARS) < strategy.book.features.atr:
        return "that contract has too few bars; check its feed"
    if strategy.view.kept_flat_by(k, but="roll") or strategy.target(k).nearest(side) != side:
        return "the strategy would close that position at once"
    terms = strategy.proposal(k, side, "")
    if roll.has_stop and not (terms.stop_price or terms.stop_distance):
        return "the new position would have no stop; set strategy.stop_atr"
    return ""
