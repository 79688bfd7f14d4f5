"""Closes futures before they expire, and rolls their positions into the next contract.

A roll is an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
"""

from __future__ import annotations

from msgspec.structs import replace

from quorum.agents.common.money import ZERO, divide, magnitude, multiply, plain
from quorum.agents.common.records import BARS
from quorum.agents.state.risk import Roll
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the futures that risk has just begun to keep flat."""
    new = [each.instrument for each in strategy.view.risk.set_by("expiry") if each.since == event.observed_at]
    return [answer for name in new for answer in close_gap(strategy, strategy.index_of[name], event)]


def on_position_changed(strategy: Strategy, event: PositionChanged) -> list[Event]:
    """Propose the position in the next contract once the old one is closed, or say why not."""
    if event.quantity or event.key not in strategy.view.risk.expiry.rolls:
        return []
    roll, successor = (
        strategy.view.risk.expiry.rolls[event.key],
        strategy.book.instruments[strategy.index_of[event.key]].roll_to,
    )
    if not successor:
        return []
    rolled = _rolled(strategy, event, roll, strategy.index_of[successor])
    if isinstance(rolled, str):
        text = f"{event.key} was closed, but not rolled into {successor}: {rolled}"
        rolled = strategy.emit(AlertRaised, event, event.key, severity="warning", text=text)
    return [rolled]


def _rolled(strategy: Strategy, event: PositionChanged, roll: Roll, k: int) -> Event | str:
    """Return the proposal for the `k`-th instrument, no larger than the old position, or why there is none."""
    rows, side = strategy.view.market.rows, 1 if roll.quantity > ZERO else -1
    if roll.is_manual:
        return "it was a manual trade; request it again"
    if strategy.view.orders.side_protected_by(event.order):
        return "its stop or target was reached first"
    if rows.item(k, BARS) < strategy.book.features.atr:
        return "that contract has too few bars; check its feed"
    if strategy.view.kept_flat_by(k, but="roll") or strategy.target(k).nearest(side) != side:
        return "the strategy would close that position at once"
    proposal = strategy.proposal(k, side, f"roll from {event.key}")
    if roll.has_stop and not (proposal.stop_price or proposal.stop_distance):
        return "the new position would have no stop; set strategy.stop_atr"
    old, new = strategy.book.instruments[strategy.index_of[event.key]], strategy.book.instruments[k]
    most = divide(multiply(magnitude(roll.quantity), old.multiplier), new.multiplier)
    return strategy.derive(replace(proposal, conviction=1.0, max_quantity=plain(most)), event)
