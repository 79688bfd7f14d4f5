"""Closes futures before they expire, and continues their trades in the next contract.

When a contract's time has come, its successor takes over the rule's signal, the locks and what is remembered of the
position. All prices move by the spread between the two, as in a back-adjusted series. The position itself follows with
an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
"""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal, localcontext

from msgspec.structs import replace

from quorum.agents.common.frame import BAR
from quorum.agents.common.money import CONTEXT, ZERO, divide, magnitude, multiply
from quorum.agents.common.position import sign
from quorum.agents.common.records import SEEN_KIND
from quorum.agents.common.rejections import When, proposed_again
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.risk import Roll
from quorum.agents.state.strategy import Carried, ExitMemory
from quorum.agents.strategy import exits, ladders, model, rule
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import Size, close_gap, close_gaps
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeRejected
from quorum.schemas.events.execution import OrderCanceled
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import AlertRaised

ENDED = "its trade has ended in the last contract"
ENDED_BETWEEN = "the stop, target or time limit of its trade came during the roll"
_SHORT_WAITS = When.NEXT_BAR, When.OTHER_BARS, When.EXIT, When.OPEN, When.NOT_REFUSED


def successor(strategy: Strategy, k: int) -> int | None:
    """Return the contract that this one is rolled into, if any."""
    return strategy.index_of.get(strategy.book.instruments[k].roll_to or "")


# Handing over


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the futures that risk has just begun to keep flat, hand their trades over, and end those out of time."""
    names = [each.instrument for each in strategy.view.risk.set_by("expiry") if each.since == event.observed_at]
    answers = close_gaps(strategy, names, event)
    for old in map(strategy.index_of.__getitem__, names):
        if (new := successor(strategy, old)) is not None:
            answers += _hand_over(strategy, event, old, new)
    for k in strategy.successors:
        answers += _end_if_over(strategy, event, k)
    return answers


def _hand_over(strategy: Strategy, cause: Event, old: int, new: int) -> Iterable[Event]:
    """Copy the position, the locks and the rule's signal to the next contract.

    A rule that has already turned there keeps that signal: averages that crossed earlier will not cross again.
    """
    state, expiry, key = strategy.state, strategy.view.risk.expiry, strategy.view.instruments[old]
    signal, sides, roll = state.signals[new], state.rule.sides, expiry.rolls.get(key)
    spread = expiry.spreads.get(key) if not strategy.runner or sides[new] is not None else None
    signal.carried = None
    if spread and roll and roll.quantity and not roll.is_manual:
        with localcontext(CONTEXT):
            signal.carried = _carried(strategy, old, new, spread.amount)
            signal.carried.ends_at = exits.time_up_at(strategy, cause, old)
    strategy.lock(new, state.signals[old].locked)
    if not strategy.runner or sides[old] is None:
        locked = state.model.answers[old].locked
        return _end_signal(strategy, cause, new, locked, locked)
    locked = strategy.runner.locked_sides()[old]
    if not spread:
        return (rule.end(strategy, cause, new, ENDED, locked),) if locked or sides[new] else ()
    is_ahead = signal.turned_from == sides[old] and signal.turned_at > state.signals[old].turned_at
    return () if is_ahead and not locked else rule.hand_over(strategy, cause, old, new, float(spread.amount))


def _carried(strategy: Strategy, old: int, new: int, spread: Decimal) -> Carried:
    """Return a position as if it had been opened in the new contract."""
    view, instrument = strategy.view, strategy.book.instruments[new]
    was = strategy.state.exits.positions.get(view.instruments[old]) or exits.unmanaged(strategy, old)
    shift, ratio = was.side * spread, strategy.book.instruments[old].multiplier / instrument.multiplier
    memories = {
        setting: ExitMemory(
            {name: price + shift for name, price in memory.prices.items()},
            {name: quantity * ratio for name, quantity in memory.quantities.items()},
            dict(memory.numbers),
        )
        for setting, memory in was.memories.items()
    }
    position = replace(
        was,
        **{name: getattr(was, name) + shift for name in ("first_price", "stop", "widest_stop", "added_at")},
        **{name: getattr(was, name) * ratio for name in ("largest", "untaken", "opening")},
        target_price=was.target_price + spread if was.target_price and was.target_price > ZERO else None,
        reverses_at=was.reverses_at and was.reverses_at + float(spread),
        memories=memories,
        entries=[],
        widened=[],
        pauses={},
        due=NEVER,
    )
    return Carried(position, abs(view.portfolio.quantity(old)) * ratio, view.entry_price(was) + spread)


# From the exit to the entry


def on_bar(strategy: Strategy, k: int, event: Event) -> list[Event]:
    """End a trade whose stop or target a bar has reached while no order protected it."""
    carried = strategy.state.signals[k].carried
    if not carried or type(event) is not BarClosed:
        return []
    position, newer = carried.position, strategy.state.ladders.of[k].new_levels
    worst, best = sorted(position.side * price for price in (event.low, event.high))
    target = None if newer and newer.target else position.target_price
    if worst <= float(position.stop) or (target and best > position.side * float(target)):
        carried.ends_at = min(carried.ends_at, event.observed_at)
    return _end_if_over(strategy, event, k)


def _end_if_over(strategy: Strategy, cause: Event, k: int) -> list[Event]:
    """Withdraw the entry of a trade that has ended. While the old contract is still held, its close does that."""
    carried = strategy.state.signals[k].carried
    if not carried or cause.observed_at < carried.ends_at or strategy.view.kept_flat_by(k):
        return []
    side = carried.position.side
    withdrawn = close_gap(strategy, k, cause, ENDED_BETWEEN, Size(side, ZERO))
    _drop(strategy, k)
    strategy.lock(k, side)
    return [*withdrawn, *_end_signal(strategy, cause, k, side, _lock_after_stop(strategy, side))]


def drop_unwanted(strategy: Strategy, entry: Event) -> Iterable[Event]:
    """Forget a position between two contracts once the book would close it, or an operator has taken over."""
    view = strategy.view
    for k in sorted(view.changed):
        if carried := strategy.state.signals[k].carried:
            side, is_barred = carried.position.side, view.is_left_alone(k) or view.kept_flat_by(k, but="roll")
            if is_barred or side == strategy.state.signals[k].locked or strategy.target(k).nearest(side) != side:
                _drop(strategy, k)
    return ()


def adapt(strategy: Strategy, before: Book) -> None:
    """Abandon a roll whose two contracts no longer follow each other."""
    links = {(each.id, each.roll_to) for each in strategy.book.instruments}
    for each in before.instruments:
        if each.roll_to and each.roll_to in strategy.index_of and (each.id, each.roll_to) not in links:
            _drop(strategy, strategy.index_of[each.roll_to])


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Abandon a roll that would have to wait long. If its side is still wanted afterwards, that is a new trade."""
    if not event.request and proposed_again(event.reason) not in _SHORT_WAITS:
        _drop(strategy, strategy.index_of[event.key])
    return ()


def _drop(strategy: Strategy, k: int) -> None:
    signal = strategy.state.signals[k]
    if signal.carried:
        ladders.start_over(strategy, k, signal.carried.position.side)
    signal.carried = None
    strategy.view.changed.add(k)


def on_order_canceled(strategy: Strategy, event: OrderCanceled) -> Iterable[Event]:
    """Place an entry in the next contract, now that it cannot fill in the old one."""
    order = strategy.view.orders.known(event.order)
    if order is None or order.role != "entry" or not strategy.view.risk.constraint("expiry", event.key):
        return ()
    return () if (new := successor(strategy, order.index)) is None else close_gap(strategy, new, event)


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Once the old contract is closed, ask for the same position in the next one, or say why not."""
    old, roll = strategy.index_of[event.key], strategy.view.risk.expiry.rolls.get(event.key)
    if event.quantity:  # a roll into this contract is complete
        strategy.state.signals[old].carried = None
    if event.quantity or not roll or (new := successor(strategy, old)) is None:
        return ()
    if not roll.quantity:
        return _end_trade(strategy, event, old, new, roll)
    carried, closed, opened = strategy.state.signals[new].carried, *(strategy.book.instruments[k] for k in (old, new))
    if carried and carried.ends_at <= event.observed_at:
        return _end_trade(strategy, event, old, new, replace(roll, is_stopped=True))
    if (objection := _objection(strategy, roll, old, new)) or not carried:
        text = f"{closed.id} was closed, but not rolled into {opened.id}: {objection}"
        alert = strategy.emit(AlertRaised, event, closed.id, severity="warning", text=text)
        return alert, *_end_trade(strategy, event, old, new, roll)
    most = min(roll.closed, magnitude(roll.quantity))
    carried.quantity = divide(multiply(most, closed.multiplier), opened.multiplier)
    if was := strategy.state.exits.positions.get(event.key):  # a reduction may have filled meanwhile
        carried.position.fraction = min(carried.position.fraction, was.fraction)
    if _awaits_bar(strategy, new, event.observed_at):
        return ()  # `gap` proposes it with that bar
    _, quantity = carried.wanted_by(strategy.state.ladders.of[new])
    return close_gap(strategy, new, event, size=Size(carried.position.side, quantity))


def _awaits_bar(strategy: Strategy, k: int, now: int) -> bool:
    """Return whether the price is stale only because a fill precedes the bar of its moment."""
    view = strategy.view
    is_bar = view.market.seen.item(k, SEEN_KIND) == BAR
    return is_bar and view.risk.limits.max_price_age_s * NS_PER_S < view.price_age(k, now) <= view.bar_ns


def _objection(strategy: Strategy, roll: Roll, old: int, new: int) -> str:
    """Return why a position is not rolled, or an empty string. Of the old contract, the rule no longer counts."""
    view, side, signal = strategy.view, sign(roll.quantity), strategy.state.signals[new]
    would_close = view.kept_flat_by(new, but="roll") or strategy.target(new).nearest(side) != side
    is_wanted = signal.carried and strategy.target(old, side if strategy.runner else 0).nearest(side) == side
    is_cold = strategy.state.rule.sides[old] is not None and strategy.state.rule.sides[new] is None
    has_spread = view.instruments[old] in view.risk.expiry.spreads
    objections = {
        "it was a manual trade; request it again": roll.is_manual,
        "its stop or target was reached first": roll.is_stopped,
        "something else has closed it first": not roll.closed,
        "an operator has requested `flat`": signal.locked == side,
        "that contract has too few bars; check its feed": is_cold or view.bars(new) < strategy.book.features.atr,
        "the two had no prices of the same time; check their feeds": not has_spread,
        "the strategy would close that position at once": would_close,
        "the strategy no longer wants it": not is_wanted,
    }
    return next((text for text, holds in objections.items() if holds), "")


def _end_trade(strategy: Strategy, cause: PositionChanged, old: int, new: int, roll: Roll) -> Iterable[Event]:
    """Let the next contract wait for a new signal, as the old one would after a close of this kind."""
    view, signals, order = strategy.view, strategy.state.signals, strategy.view.orders.known(cause.order)
    side, was_carried = view.portfolio.side_before, signals[new].carried is not None
    is_stopped = roll.is_stopped or bool(view.orders.side_closed_by(cause.order))
    _drop(strategy, new)
    if roll.is_manual or not (was_carried or is_stopped or (order and order.exit_kind)):
        return ()
    if is_stopped or signals[old].locked == side:
        strategy.lock(new, side)
    return _end_signal(strategy, cause, new, side, _lock_after_stop(strategy, side) if is_stopped else 0)


def _lock_after_stop(strategy: Strategy, side: int) -> int:
    return 0 if strategy.runner and strategy.runner.graph.reenters else side


def _end_signal(strategy: Strategy, cause: Event, k: int, side: int, locked: int) -> Iterable[Event]:
    """End a side that the rule or the model wants. A model has no memory, so only a lock can end its signal."""
    if not side or strategy.answers.sides[k] != side:
        return ()
    if strategy.runner:
        return (rule.end(strategy, cause, k, ENDED, locked),)
    return model.end(strategy, cause, k, ENDED) if locked else ()
