"""Closes the gap between what the book should hold and what it will hold once its working orders are done.

`close_gap` is the one way from a target to a proposal: for an entry, an exit, a reversal, a resize, a roll, or to obey
a constraint.

- A lasting target names the allowed sides, not a quantity, so a change of price alone proposes no trade.
- A caller that wants a quantity passes a `Size`. That leads to one proposal, and is not remembered.
- After a stop or a take-profit, the side is locked until there is a new signal.
- The strictest constraint counts, and none holds back a reduction.
- Once a proposal is approved or awaits confirmation, a second run proposes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.common.money import ZERO, magnitude, plain, subtract
from quorum.agents.common.order import SIGN
from quorum.agents.common.position import sign
from quorum.agents.common.records import SEEN_AT
from quorum.agents.common.rejections import ends_signal
from quorum.agents.common.sizing import SIDE_OF
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.risk import Constraint
from quorum.agents.state.view import View
from quorum.agents.strategy.agent import Strategy
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked, KillSwitchPulled
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, PositionWanted, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderFilled, PositionAdjusted
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.predictions import LATENCY_NS
from quorum.schemas.fields import MAX_NOTE_CHARS


class Size(NamedTuple):
    """A quantity to hold on one side of an instrument."""

    side: int
    quantity: Decimal
    terms: Mapping[str, object] = {}
    """Fields of `TradeProposed` that differ from the strategy's usual ones."""


def next_side(strategy: Strategy, k: int, expected: int) -> tuple[int, int, int]:
    """Return the side that the book is on, the side to propose, and the bar at which to check again.

    `expected` is the side that the working orders lead to. If that is flat, a side that awaits confirmation counts.
    The last value is a number of closed bars, or NEVER if no entry waits for a bar.
    """
    view, from_bar = strategy.view, strategy.entry_bars
    is_flat = False
    for constraint in view.constraints_on(k) if view.risk.constraints else ():
        if constraint.source == "confirmation":
            expected = expected or constraint.side
        elif constraint.source == "refusal":
            from_bar = max(from_bar, constraint.until_bar)
        is_flat |= constraint.effect == "flat"
    carried = strategy.state.signals[k].carried  # a position that is being rolled counts as held
    side = 0 if is_flat else strategy.target(k).nearest(expected or (carried.position.side if carried else 0))
    if side in (0, expected):
        return expected, side, NEVER
    if side == strategy.state.signals[k].locked:
        return expected, 0, NEVER
    return (expected, 0, from_bar) if from_bar and view.bars(k) < from_bar else (expected, side, NEVER)


def close_gap(
    strategy: Strategy, k: int, cause: Event, reason: str = "", size: Size | TradeProposed | None = None
) -> tuple[Event, ...]:
    """Propose the trade that brings the `k`-th instrument to its target: another side, or this `size`.

    A ladder passes a draft proposal as `size`, because risk chooses its quantity.
    """
    strategy.view.changed.add(k)
    if isinstance(size, TradeProposed):
        draft = size if may_increase(strategy, k, SIDE_OF[size.target]) else None
    elif isinstance(size, Size):
        draft = _to_size(strategy, k, reason, size)
    else:
        draft = _to_side(strategy, k, reason)
    may_wait = strategy.has_model and not isinstance(size, Size)
    if draft is None or (may_wait and _wait_for_model(strategy, k, cause, draft)):
        return ()
    return (strategy.derive(draft, cause),)


def _wait_for_model(strategy: Strategy, k: int, cause: Event, draft: TradeProposed) -> bool:
    """Let an increase wait if the model has yet to answer the newest bar, and return whether it does.

    In a replay, an unchanged prediction emits no event, so the wait ends `LATENCY_NS` after the bar.
    """
    view, last = strategy.view, strategy.state.model.answers[k]
    until = view.market.seen.item(k, SEEN_AT) + LATENCY_NS if last.due == NEVER else NEVER
    is_behind = strategy.answers.sides[k] and view.bars(k) > last.bars and cause.observed_at < until
    if not is_behind or draft.target == "flat":
        return False
    last.awaited_until = last.awaited_until or until
    strategy.state.model.due = min(strategy.state.model.due, until)
    return True


def close_gaps(strategy: Strategy, instruments: Iterable[str], cause: Event, reason: str = "") -> list[Event]:
    """Close the gap in each of these instruments, in their order."""
    return [each for name in instruments for each in close_gap(strategy, strategy.index_of[name], cause, reason)]


def _to_side(strategy: Strategy, k: int, reason: str) -> TradeProposed | None:
    view = strategy.view
    expected, side, _ = next_side(strategy, k, view.orders.sides[k])
    if side == expected:
        return None
    if strategy.file and _is_left_to_ladder(strategy, k, expected, side):
        return None
    if not expected and strategy.book.strategy.mode != "advisory" and _is_closing(view, k, side):
        strategy.lock(k, side)  # a vote from before the exit's fill is no new signal
        return None
    if not reason:
        constraint = None if side else view.kept_flat_by(k)
        reason = _in_words(constraint) if constraint else strategy.reason(k)
    return strategy.proposal(k, side, reason[:MAX_NOTE_CHARS])


def _is_left_to_ladder(strategy: Strategy, k: int, expected: int, side: int) -> bool:
    """Return whether the rule's entry has lapsed, or its resting orders only have to be canceled first."""
    ladder, view = strategy.state.ladders.of[k], strategy.view
    unfilled = [each for each in ladder.trades.values() if each.left != ZERO] if ladder.trades else ()
    if unfilled and all(each.rests and each.left for each in unfilled):
        return any(each.side == side for each in unfilled) or not any(map(view.portfolio.quantity, view.listings[k]))
    has_lapsed = not expected and side == strategy.answers.sides[k] and not ladder.first(side)
    return has_lapsed and not strategy.state.signals[k].carried_on(side)


def may_increase(strategy: Strategy, k: int, side: int) -> bool:
    """Return whether the vote and the constraints let a rule have more of a side that it wants."""
    view = strategy.view
    if view.kept_flat_by(k) or side == strategy.state.signals[k].locked:
        return False
    return view.bars(k) >= strategy.entry_bars and strategy.target(k, side).nearest(0) == side


def _to_size(strategy: Strategy, k: int, reason: str, size: Size) -> TradeProposed | None:
    """Draft the trade to `size`. A position may always shrink, but grows only if a flat book would enter now."""
    view, lead, key = strategy.view, strategy.view.leads[k], strategy.view.instruments[k]
    held = magnitude(view.portfolio.quantity(k)) if view.orders.sides[k] == size.side else ZERO
    change = subtract(size.quantity, held)
    adds = held > ZERO and change > ZERO
    if not change and (size.quantity or view.orders.sides[k] != size.side):
        return None
    if adds and not strategy.portfolio and next_side(strategy, lead, 0)[:2] != (0, size.side):
        return None
    draft = strategy.proposal(lead, size.side if change > ZERO else 0, reason)
    most = plain(magnitude(change)) if size.quantity else None
    terms = {"price": view.price(k) or draft.price, "adds": adds, "max_quantity": most, **size.terms}
    return replace(draft, key=key, instrument=key, **terms)


def set_wake(strategy: Strategy, entry: Event | None) -> tuple[Event, ...]:
    """Set the next bar at which the scan must stop, for each instrument that has changed.

    `close_gap` cannot know it: an approval, a refusal or a fill changes the answer afterwards.
    """
    view, wake = strategy.view, strategy.wake
    is_listening = strategy.portfolio and strategy.state.weights.is_listening
    for k in view.changed:
        expected, side, from_bar = next_side(strategy, k, view.orders.sides[k])
        needs_every_bar = is_listening or side != expected or strategy.state.signals[k].carried
        wake[k, 0] = 0 if needs_every_bar or _has_turned(strategy, k) else from_bar
        for rung in strategy.state.ladders.of[k].rungs:
            if rung.from_bar and view.bars(k) < rung.from_bar < wake[k, 0]:
                wake[k, 0] = rung.from_bar
        if strategy.ema_bars != NEVER:
            wake[k, 1] = strategy.rule_side(k) or 0
    return ()


def _has_turned(strategy: Strategy, k: int) -> bool:
    """Return whether the rule points away from a locked side. In mode `advisory`, that lifts the lock."""
    locked = strategy.state.signals[k].locked
    if not locked or strategy.book.strategy.mode != "advisory":
        return False
    return strategy.rule_side(k) == -locked and not strategy.state.ladders.of[k].first(locked)


def _is_closing(view: View, k: int, side: int) -> bool:
    """Return whether one of the book's `exits` is closing this side of an instrument, at any of its listings."""
    orders = view.in_flight_anywhere(k)
    return any(order.exit_kind and order.closes_all and SIGN[order.side] == -side for order in orders)


def _in_words(constraint: Constraint) -> str:
    if constraint.source == "breaker":
        return f"the {constraint.reason} breaker closes the position"
    return "the kill switch is pulled" if constraint.source == "operator" else constraint.reason


# Signals


def on_bar(strategy: Strategy, k: int, event: Event) -> tuple[Event, ...]:
    """Return the proposal, if any, for a closed bar at which the scan has stopped."""
    if _has_turned(strategy, k):
        strategy.lock(k, 0)
    return close_gap(strategy, k, event)


def on_position_wanted(strategy: Strategy, event: PositionWanted) -> tuple[Event, ...]:
    """Follow the book's own rule. In mode `advisory`, a change of its side allows a new entry."""
    k = strategy.index_of[event.instrument]
    if strategy.book.strategy.mode == "advisory":
        strategy.lock(k, 0)
    return close_gap(strategy, k, event)


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> tuple[Event, ...]:
    """Lock a side that was refused for good."""
    if ends_signal(event):
        k = strategy.lead_of[event.instrument]
        strategy.lock(k, strategy.state.signals[k].proposed)
    return ()


def on_order_filled(strategy: Strategy, event: OrderFilled) -> tuple[Event, ...]:
    """Lock a side whose stop or target has traded, unless the strategy was about to leave it anyway."""
    view, k = strategy.view, strategy.lead_of[event.key]
    side = view.orders.side_closed_by(event.order)
    if side and (
        view.orders.sides[k] == side
        or (view.open_breaker(strategy.index_of[event.key], "flat") and strategy.target(k).nearest(side) == side)
    ):
        strategy.lock(k, side)
    return ()


def on_position_adjusted(strategy: Strategy, event: PositionAdjusted) -> tuple[Event, ...]:
    """Lock a side that was written off, as after its stop."""
    if event.reason == "write_off" and event.quantity:
        strategy.lock(strategy.lead_of[event.key], -sign(event.quantity))
    return ()


# Constraints that keep an instrument flat


def on_position_changed(strategy: Strategy, event: PositionChanged) -> tuple[Event, ...]:
    """Close a position that has opened while its instrument had to stay flat."""
    k = strategy.index_of[event.instrument]
    return close_gap(strategy, k, event) if strategy.view.kept_flat_by(k) else ()


def on_kill_switch_pulled(strategy: Strategy, event: KillSwitchPulled) -> list[Event]:
    """Close all positions."""
    return close_gaps(strategy, strategy.view.instruments, event, f"kill switch: {event.reason}")


def on_book_changed(strategy: Strategy, event: BookChanged) -> list[Event]:
    """Close positions in instruments that are leaving the book."""
    return close_gaps(strategy, [each.id for each in strategy.book.instruments if each.kept_flat], event)


def close_leavers(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Close the positions in the instruments that have just left the universe."""
    return close_gaps(strategy, strategy.view.leavers(), event)


def on_day_end(strategy: Strategy, event: ClockTicked | BookChanged) -> list[Event]:
    """Leave positions before the end of the trading day, and enter for the next open once the day is over."""
    return close_gaps(strategy, strategy.view.risk.closes.changed, event)


def on_breaker_tripped(strategy: Strategy, event: BreakerTripped) -> list[Event]:
    """Close the positions that an open breaker with the action `close` covers, manual ones too."""
    view = strategy.view
    if all(each.effect != "flat" for each in view.risk.set_by("breaker")):
        return []
    return close_gaps(strategy, [name for name, k in view.index_of.items() if view.open_breaker(k, "flat")], event)


def on_breaker_reset(strategy: Strategy, event: BreakerReset) -> list[Event]:
    """Close what other breakers still cover. Retry the entries whose bar has just closed; others wait for the next."""
    view, has_halted = strategy.view, event.action != "alert" and event.reason != "operator"
    due = (
        name
        for name, k in view.index_of.items()
        if view.open_breaker(k, "flat") or (has_halted and view.has_just_closed(k, event.observed_at))
    )
    return close_gaps(strategy, sorted(due), event)
