"""Closes futures before they expire, and continues their trades in the next contract.

When a contract's time has come, its successor takes over the rule's signal, the locks and what is remembered of the
position. All prices move by the spread between the two, as in a back-adjusted series. The position itself follows with
an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import deepcopy
from decimal import Decimal, localcontext

from msgspec.structs import replace

from quorum.agents.common.money import CONTEXT, ZERO, divide, exact, magnitude, multiply, subtract
from quorum.agents.common.position import sign
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.risk import Roll
from quorum.agents.state.strategy import Carried
from quorum.agents.strategy import exits, ladders, model, rule
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap, close_gaps
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import OrderCanceled
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised


def successor(strategy: Strategy, k: int) -> int | None:
    """Return the contract that this one is rolled into, if any."""
    return strategy.index_of.get(strategy.book.instruments[k].roll_to or "")


# Handing over


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the futures that risk has just begun to keep flat, and hand their trades over."""
    names = [each.instrument for each in strategy.view.risk.set_by("expiry") if each.since == event.observed_at]
    answers = close_gaps(strategy, names, event)
    for old in map(strategy.index_of.__getitem__, names):
        if (new := successor(strategy, old)) is not None:
            answers += _hand_over(strategy, event, old, new)
    return answers


def on_position_wanted(strategy: Strategy, event: PositionWanted) -> Iterable[Event]:
    """Note that the next contract's last turn is no longer the newer one."""
    if (new := successor(strategy, strategy.index_of[event.key])) is not None:
        strategy.state.signals[new].turned_from = None
    return ()


def _hand_over(strategy: Strategy, cause: Event, old: int, new: int) -> Iterable[Event]:
    """A rule keeps its signal in the new contract only if it has turned there first, since a cross comes only once."""
    view, signal, side = strategy.view, strategy.state.signals[new], strategy.state.rule.sides[old]
    spread, roll = (
        subtract(exact(view.price(new)), exact(view.price(old))),
        view.risk.expiry.rolls.get(view.instruments[old]),
    )
    with localcontext(CONTEXT):
        signal.carried = _carried(strategy, old, new, spread) if roll and roll.quantity and not roll.is_manual else None
    strategy.lock(new, strategy.state.signals[old].locked)
    if side not in (None, signal.turned_from) and view.price(new):
        return rule.hand_over(strategy, cause, old, new, float(spread))
    locked = strategy.state.model.answers[old].locked
    return _end_signal(strategy, cause, new, locked, locked)


def _carried(strategy: Strategy, old: int, new: int, spread: Decimal) -> Carried:
    """Return a position as if it had been opened in the new contract."""
    view, instrument = strategy.view, strategy.book.instruments[new]
    was = deepcopy(strategy.state.exits.positions.get(view.instruments[old])) or exits.unmanaged(strategy, old)
    shift, ratio = was.side * spread, strategy.book.instruments[old].multiplier / instrument.multiplier
    for memory in was.memories.values():
        memory.prices = {name: price + shift for name, price in memory.prices.items()}
        memory.quantities = {name: quantity * ratio for name, quantity in memory.quantities.items()}
    position = replace(
        was,
        **{name: getattr(was, name) + shift for name in ("first_price", "stop", "widest_stop", "added_at")},
        **{name: getattr(was, name) * ratio for name in ("largest", "untaken", "opening")},
        target_price=was.target_price + spread if was.target_price and was.target_price > ZERO else None,
        reverses_at=was.reverses_at and was.reverses_at + float(spread),
        entries=[],
        widened=[],
        pauses={},
        due=NEVER,
    )
    return Carried(position, abs(view.portfolio.quantity(old)) * ratio, view.entry_price(was) + spread)


# From the exit to the entry


def drop_unwanted(strategy: Strategy, entry: Event) -> Iterable[Event]:
    """Forget a position between two contracts once the strategy would close it, or an operator has taken over."""
    for k in strategy.view.changed:
        signal = strategy.state.signals[k]
        side = signal.carried.position.side if signal.carried else 0
        if side and (side == signal.locked or strategy.target(k).nearest(side) != side or strategy.view.is_manual(k)):
            _drop(strategy, k)
    return ()


def _drop(strategy: Strategy, k: int) -> None:
    signal = strategy.state.signals[k]
    if signal.carried:
        ladders.start_over(strategy, k, signal.carried.position.side)
    signal.carried = None


def on_order_canceled(strategy: Strategy, event: OrderCanceled) -> Iterable[Event]:
    """Place an entry in the next contract, now that it cannot fill in the old one."""
    order = strategy.view.orders.known(event.order)
    if order is None or order.role != "entry" or not strategy.view.risk.constraint("expiry", event.key):
        return ()
    return () if (new := successor(strategy, order.index)) is None else close_gap(strategy, new, event)


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Once the old contract is closed, ask for the same position in the next one, or say why not."""
    old, roll = strategy.index_of[event.key], strategy.view.risk.expiry.rolls.get(event.key)
    if event.quantity:
        strategy.state.signals[old].carried = None
    if event.quantity or not roll or (new := successor(strategy, old)) is None:
        return ()
    if not roll.quantity:
        return _end_trade(strategy, event, old, new, roll)
    carried, closed, opened = strategy.state.signals[new].carried, *(strategy.book.instruments[k] for k in (old, new))
    if (objection := _objection(strategy, roll, old, new)) or not carried:
        text = f"{closed.id} was closed, but not rolled into {opened.id}: {objection}"
        alert = strategy.emit(AlertRaised, event, closed.id, severity="warning", text=text)
        return alert, *_end_trade(strategy, event, old, new, roll)
    most = min(roll.closed, magnitude(roll.quantity))
    carried.quantity = divide(multiply(most, closed.multiplier), opened.multiplier)
    if was := strategy.state.exits.positions.get(event.key):  # a reduction may have filled meanwhile
        carried.position.fraction = min(carried.position.fraction, was.fraction)
    return close_gap(strategy, new, event, f"roll from {closed.id}", Size(carried.position.side, carried.quantity))


def _objection(strategy: Strategy, roll: Roll, old: int, new: int) -> str:
    """Return why a position is not rolled, or an empty string. Of the old contract, the rule no longer counts."""
    view, side, signal = strategy.view, sign(roll.quantity), strategy.state.signals[new]
    would_close = view.kept_flat_by(new, but="roll") or strategy.target(new).nearest(side) != side
    is_wanted = signal.carried and strategy.target(old, side if strategy.runner else 0).nearest(side) == side
    objections = {
        "it was a manual trade; request it again": roll.is_manual,
        "its stop or target was reached first": roll.is_stopped,
        "something else has closed it first": not roll.closed,
        "an operator has requested `flat`": signal.locked == side,
        "that contract has too few bars; check its feed": view.bars(new) < strategy.book.features.atr,
        "the strategy would close that position at once": would_close,
        "the strategy no longer wants it": not is_wanted,
    }
    return next((text for text, holds in objections.items() if holds), "")


def _end_trade(strategy: Strategy, cause: PositionChanged, old: int, new: int, roll: Roll) -> Iterable[Event]:
    """Let the next contract wait for a new signal, as the old one would after a close of this kind."""
    view, signals, order = strategy.view, strategy.state.signals, strategy.view.orders.known(cause.order)
    side, was_carried = view.portfolio.side_before, signals[new].carried is not None
    is_stopped = roll.is_stopped or bool(view.orders.side_protected_by(cause.order))
    _drop(strategy, new)
    if roll.is_manual or not (was_carried or is_stopped or (order and order.exit_kind)):
        return ()
    if is_stopped or signals[old].locked == side:
        strategy.lock(new, side)
    reenters = strategy.runner and strategy.runner.graph.reenters
    return _end_signal(strategy, cause, new, side, side if is_stopped and not reenters else 0)


def _end_signal(strategy: Strategy, cause: Event, k: int, side: int, locked: int) -> Iterable[Event]:
    """End a side that the rule or the model wants. A model has no memory, so only a lock can end its signal."""
    why = "its trade has ended in the last contract"
    if not side or strategy.answers.sides[k] != side:
        return ()
    if strategy.runner:
        return (rule.end(strategy, cause, k, why, locked),)
    return model.end(strategy, cause, k, why) if locked else ()
