"""Closes futures before they expire, and rolls their positions into the next contract.

A roll is an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
Signals are kept by contract, and no stop ends those of a contract that is not traded yet. So a trade that has ended in
the old contract is ended in the new one too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorum.agents.common.money import ZERO, divide, magnitude, multiply
from quorum.agents.common.position import sign
from quorum.agents.state.risk import Roll
from quorum.agents.strategy import ladders, model, rule
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap, close_gaps
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the futures that risk has just begun to keep flat."""
    new = [each.instrument for each in strategy.view.risk.set_by("expiry") if each.since == event.observed_at]
    rolls, answers = strategy.view.risk.expiry.rolls, close_gaps(strategy, new, event)
    for name in new:
        is_held = name in rolls and rolls[name].quantity
        answers += _take_side(strategy, event, name, rolls[name]) if is_held else _hand_over(strategy, event, name)
    return answers


def on_position_wanted(strategy: Strategy, event: PositionWanted) -> Iterable[Event]:
    """Pass on the exit of a rule that reads its position. Any other rule finds its exit in each contract by itself."""
    reads_position = strategy.runner and strategy.runner.graph.position is not None
    return end_signals(strategy, event, strategy.index_of[event.key]) if reads_position and not event.position else ()


def successors(strategy: Strategy, k: int) -> Iterator[int]:
    """Yield the contracts that follow this one and are not traded yet."""
    while (name := strategy.book.instruments[k].roll_to) and strategy.view.risk.constraint("roll", name):
        yield (k := strategy.index_of[name])


def _take_side(strategy: Strategy, cause: Event, name: str, roll: Roll) -> Iterable[Event]:
    """Of two stop entries in the next contract, keep the one that has filled in this one."""
    k = next(successors(strategy, strategy.index_of[name]), None)
    if k is None or roll.is_manual:
        return ()
    return ladders.take_side(strategy, cause, k, sign(roll.quantity), f"that stop entry has filled in {name}")


def end_signals(strategy: Strategy, cause: Event, old: int, stopped: int = 0) -> list[Event]:
    """End what the rule or the model wants of the contracts that wait behind this one, and pass on its lock.

    `stopped` is the side of a position whose stop or target has traded during its roll, or 0. A model has no memory, so
    only a lock can end its signal.
    """
    runner, sides, answers = strategy.runner, strategy.answers.sides, list[Event]()
    why = "its trade has ended in the last contract"
    for k in filter(sides.__getitem__, successors(strategy, old)):
        locked = strategy.locks_of_file()[old] or (0 if runner and runner.graph.reenters else stopped)
        if runner:
            answers.append(rule.end(strategy, cause, k, why, locked))
        elif locked == sides[k]:
            answers += model.end(strategy, cause, k, why)
    return answers


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Once the old contract is closed, ask for a position in the next one that is no larger, or say why not."""
    index, view = strategy.index_of[event.key], strategy.view
    old, roll = strategy.book.instruments[index], view.risk.expiry.rolls.get(event.key)
    if event.quantity:
        strategy.state.signals[index].rolled = ZERO
    if event.quantity or not old.roll_to:
        return ()
    if roll is None or not roll.quantity:
        order = view.orders.known(event.order)
        has_ended = order and (order.protects or order.exit_kind) and strategy.answers.sides[index] == 0
        return end_signals(strategy, event, index) if has_ended else ()
    k, side = strategy.index_of[old.roll_to], sign(roll.quantity)
    signal, closed = strategy.state.signals[k], min(roll.closed, magnitude(roll.quantity))
    quantity = divide(multiply(closed, old.multiplier), strategy.book.instruments[k].multiplier)
    signal.rolled, signal.rolled_fraction = multiply(quantity, side), roll.fraction
    if objection := _objection(strategy, event, roll, k):
        signal.rolled = ZERO
        text = f"{old.id} was closed, but not rolled into {old.roll_to}: {objection}"
        alert = strategy.emit(AlertRaised, event, old.id, severity="warning", text=text)
        return alert, *_hand_over(strategy, event, old.id, roll)
    return close_gap(strategy, k, event, f"roll from {old.id}", Size(side, quantity, {"conviction": 1.0}))


def _hand_over(strategy: Strategy, cause: Event, name: str, refused: Roll | None = None) -> Iterable[Event]:
    """Let the next contract wait for a new signal if this one waits for one, or its roll was `refused`."""
    old = strategy.index_of[name]
    if (new := strategy.index_of.get(strategy.book.instruments[old].roll_to or "")) is None:
        return ()
    side = sign(refused.quantity) if refused and not refused.is_manual else 0
    stopped = side if refused and refused.is_stopped else 0
    if side and strategy.answers.sides[new] == side:
        return end_signals(strategy, cause, old, stopped)
    if locked := strategy.state.signals[old].locked or stopped:
        strategy.lock(new, locked)
    return ()


def _objection(strategy: Strategy, event: PositionChanged, roll: Roll, k: int) -> str:
    """Return why a position is not rolled into the `k`-th instrument, or an empty string."""
    view, side = strategy.view, sign(roll.quantity)
    would_close = view.kept_flat_by(k, but="roll") or strategy.target(k).nearest(side) != side
    objections = {
        "it was a manual trade; request it again": roll.is_manual,
        "its stop or target was reached first": roll.is_stopped,
        "something else has closed it first": not roll.closed,
        "an operator has requested `flat`": strategy.state.signals[k].locked == side,
        "the strategy no longer wants it": strategy.target(strategy.index_of[event.key]).nearest(side) != side,
        "that contract has too few bars; check its feed": view.bars(k) < strategy.book.features.atr,
        "the strategy would close that position at once": would_close,
    }
    if found := [text for text, holds in objections.items() if holds]:
        return found[0]
    terms = strategy.proposal(k, side, "")
    has_stop = terms.stop_price or terms.stop_distance
    return "the new position would have no stop; set strategy.stop_atr" if roll.has_stop and not has_stop else ""
