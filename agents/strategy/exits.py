"""Manages open positions, whether or not the book is paused: makes the moves of `moves` when they are due.

It states where the stop should be, and the orders agent moves it there. Exits and adds are proposed to risk, which
passes every exit and checks an add like any entry. All entries of a position share one stop and one take-profit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal, localcontext
from math import inf
from typing import Any

from msgspec.structs import replace

from quorum.agents.common.money import CONTEXT, ZERO, divide, exact, plain
from quorum.agents.common.order import NOT_RESTING, SIGN, Order
from quorum.agents.common.records import ATR, BARS, PRICE, SEEN_AT
from quorum.agents.common.sizing import LEAST_MOVE_TICKS, RETRY_S, When, proposed_again
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.strategy import Managed
from quorum.agents.strategy.agent import NO_LEVEL, Strategy
from quorum.agents.strategy.gap import next_side
from quorum.agents.strategy.moves import ANY_PRICE, Add, Open, Reduce, additions, reductions, resize, stop_moves
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

REFUSED_S = 60
"""Pause after the venue has refused a moved stop or a partial exit. It grows by as much with each refusal."""
NO_MORE_ADDS = "The rule wanted a larger position, but it already had `exits.max_adds` adds and stayed as it was."


# Prices and the rule


def answer(strategy: Strategy, event: Event, *, has_price: bool = False) -> list[Event]:
    """Make the moves that the rule calls for and, with `has_price`, those that the event's price has reached."""
    answers: list[Event] = []
    with localcontext(CONTEXT):
        for key, position in strategy.state.exits.positions.items():
            is_priced = has_price and key == event.key and event.occurred_at >= position.opened_at
            if (is_priced or _follows_rule(strategy)) and strategy.view.is_kept(position):
                if is_priced and not position.atr:
                    position.atr = _measured_atr(strategy, position.index)
                now = _open(strategy, position)
                answers += _make_moves(strategy, event, now, float(now.price) if is_priced else -inf)
                answers += _settle(strategy, event, position)
    return answers


def _make_moves(strategy: Strategy, cause: Event, now: Open, price: float) -> Iterator[Event]:
    """Choose the tightest stop, and propose at most one trade. Levels are compared as floats, as a scan does."""
    position, settings = now.position, strategy.book.exits
    for move in list(stop_moves(now, settings)):
        if price >= float(move.at) and move.stop > position.stop:
            position.stop, position.stop_kind = move.stop, move.kind
    if trades := [trade for trade in _trades(strategy, now) if price >= float(trade.at)]:
        trade, k = trades[-1], position.index
        if isinstance(trade, Reduce):
            yield from _reduce(strategy, cause, position, trade)
        elif strategy.index_of.get(cause.key) == k or strategy.view.market.seen.item(k, SEEN_AT) >= cause.observed_at:
            yield from _add(strategy, cause, now, trade)  # otherwise its price is old, and it waits for the next
    elif position.adds >= settings.max_adds and not strategy.state.exits.has_warned and _is_idle(strategy, position):
        strategy.state.exits.has_warned = resize(now, settings) > ZERO
        if strategy.state.exits.has_warned:
            yield strategy.emit(AlertRaised, cause, severity="info", text=NO_MORE_ADDS)


def _trades(strategy: Strategy, now: Open) -> Iterator[Add | Reduce]:
    """Yield the trades that the working orders allow, the most urgent last."""
    if _is_idle(strategy, now.position):
        yield from additions(now, strategy.book.exits)
    if all(order.role == "entry" for order in strategy.view.orders.under_way(now.position.index)):
        yield from reductions(now, strategy.book.exits)


def _reduce(strategy: Strategy, cause: Event, position: Managed, move: Reduce) -> Iterator[Event]:
    if move.kind == "scale_out":
        reason = f"the rule wants {move.reached:.0%} of a full position, down from {position.fraction:.0%}"
        position.fraction = exact(move.reached)
    else:
        reason = f"the position has gained {move.reached:g} ATRs"
        position.taken_atr, position.untaken, position.may_add = move.reached, ZERO, False
    if move.quantity:
        position.is_reducing = True
        yield _propose(strategy, cause, position, 0, reason, exit_kind=move.kind, max_quantity=plain(move.quantity))
    else:
        key = strategy.book.instruments[position.index].id
        text = f"{key}: {reason}, but no profit is taken: the part or the rest would be too small to trade"
        yield strategy.emit(AlertRaised, cause, key, severity="info", text=text)


def _add(strategy: Strategy, cause: Event, now: Open, move: Add) -> Iterator[Event]:
    """Propose an add if the strategy would enter now, were the book flat."""
    position = now.position
    position.added_at, why = now.price, "the price has moved in its favor"
    if move.at == ANY_PRICE:
        position.pauses["add"] = cause.observed_at + RETRY_S * NS_PER_S
        why = f"the rule wants {position.fraction + move.fraction:.0%} of a full position"
    asked, side, _ = next_side(strategy, strategy.listings[position.index][0], 0)
    if side == position.side and not asked:
        target, stop = position.target_price, {}
        if position.stop != ANY_PRICE:
            stop = {"stop_price": float(abs(now.on_tick(position.stop))), "stop_distance": None}
        yield _propose(
            strategy,
            cause,
            position,
            position.side,
            f"add {position.adds + 1} of at most {strategy.book.exits.max_adds}: {why}",
            adds=True,
            fraction=float(move.fraction),
            max_quantity=plain(now.in_proportion(move.fraction)),  # sized by risk, a near stop would make it huge
            target_price=float(target) if target and target > ZERO else None,
            target_distance=None,
            limit_price=None,
            **stop,
        )


def _propose(strategy: Strategy, cause: Event, position: Managed, side: int, reason: str, **terms: Any) -> Event:  # noqa: ANN401
    k = position.index
    key, draft = strategy.book.instruments[k].id, strategy.proposal(strategy.listings[k][0], side, reason)
    return strategy.derive(replace(draft, key=key, instrument=key, price=_price(strategy, position), **terms), cause)


# Time and settings


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """End pauses, and close positions whose time is up. An exit that fails is proposed again after a bar."""
    now, answers = event.observed_at, list[Event]()
    for position in strategy.state.exits.positions.values() if now >= strategy.state.exits.due else ():
        position.pauses = {what: until for what, until in position.pauses.items() if until > now}
        if now >= _ends_at(strategy, position):
            position.pauses["time_exit"] = now + strategy.book.features.bar_s * NS_PER_S
            position.may_add = False
            strategy.lock(strategy.listings[position.index][0], position.side)
            reason = f"the position has been open for {strategy.book.exits.max_hold_min} minutes"
            answers.append(_propose(strategy, event, position, 0, reason, exit_kind="time_exit"))
        answers += _settle(strategy, event, position)
    return answers


def _ends_at(strategy: Strategy, position: Managed) -> int:
    minutes = strategy.book.exits.max_hold_min
    if not minutes or "time_exit" in position.pauses or not strategy.view.is_kept(position):
        return NEVER
    return position.opened_at + minutes * NS_PER_MIN


def on_book_changed(strategy: Strategy, event: BookChanged) -> Iterator[Event]:
    """Apply the new settings. A position opened without `exits` is left alone: its first fill is unknown."""
    for key, k in strategy.index_of.items():
        if key in strategy.state.exits.positions:
            yield from _settle(strategy, event, strategy.state.exits.positions[key])
        elif strategy.view.portfolio.quantity(k):
            text = f"{key}: `exits` applies from the next position on; the open one keeps its stop and target"
            yield strategy.emit(AlertRaised, event, key, severity="warning", text=text)


# Proposals and orders


def on_trade_proposed(strategy: Strategy, event: TradeProposed) -> Iterable[Event]:
    """Note which fraction an entry stands for."""
    if event.target != "flat" and not event.request:
        strategy.state.exits.proposed[strategy.lead_of[event.instrument]] = event.fraction or 1.0
    return ()


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Count an add, and note what it will contribute."""
    if event.adds_to and (position := strategy.state.exits.positions.get(event.instrument)):
        position.adds += 1
        position.pauses.pop("add", None)
        position.fraction_per_unit = divide(
            exact(strategy.state.exits.proposed[strategy.lead_of[event.key]]), event.quantity
        )
    return on_progress(strategy, event)


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Add no more to a position once an add was refused for good, for instance by a person."""
    if event.adds and (position := strategy.state.exits.positions.get(event.instrument)):
        position.may_add &= proposed_again(event.reason) is not When.NEW_SIGNAL
    return ()


def on_order_filled(strategy: Strategy, event: OrderFilled) -> Iterable[Event]:
    """Begin to manage a position that an entry has opened. Stop adding to one that is being closed."""
    order, positions = strategy.view.orders.known(event.order), strategy.state.exits.positions
    if order is None:
        return ()
    with localcontext(CONTEXT):
        held = strategy.view.portfolio.quantity(order.index) * SIGN[order.side]
        opens = order.first_price and ZERO < held <= event.quantity
        if opens:
            positions[event.key] = _opened(strategy, event, order)
        position = positions.get(event.key)
        if position and order.role == "entry" and held > ZERO:
            position.entries = list(dict.fromkeys((*position.entries, event.order)))
            position.largest = max(position.largest, held)
            position.fraction += position.fraction_per_unit * event.quantity
            if order.adds and (opens or position.is_stopped or position.is_leftover):
                position.is_leftover, position.may_add = True, False
                position.pauses.pop("leftover", None)
        elif position and order.protects in position.entries:
            position.is_stopped, position.may_add = True, False
        elif position and order.exit_kind == "time_exit" and strategy.book.strategy.mode != "advisory":
            # A vote may have come while the exit was under way.
            strategy.lock(strategy.lead_of[event.key], position.side)
    if opens and not positions[event.key].atr:
        text = f"{event.key}: the ATR is not measured yet; any exits and adds that count in ATRs wait for it"
        return (strategy.emit(AlertRaised, event, event.key, severity="info", text=text),)
    return ()


def _measured_atr(strategy: Strategy, index: int) -> Decimal:
    """Return the ATR, or 0 if it rests on too few bars or the price stands still."""
    row, tick = (
        strategy.view.market.rows[strategy.listings[index][0]],
        float(strategy.book.instruments[index].tick_size),
    )
    is_measured = row.item(BARS) >= strategy.book.features.atr and row.item(ATR) >= LEAST_MOVE_TICKS * tick
    return exact(row.item(ATR)) if is_measured else ZERO


def _opened(strategy: Strategy, fill: OrderFilled, entry: Order) -> Managed:
    side, stop = SIGN[entry.side], entry.trigger_of("stop")
    return Managed(
        index=entry.index,
        side=side,
        opened_at=min(fill.occurred_at, fill.observed_at),
        first_price=side * entry.first_price,
        added_at=side * entry.first_price,
        atr=_measured_atr(strategy, entry.index),
        stop=ANY_PRICE if stop is None else side * max(stop, ZERO),
        target_price=entry.trigger_of("target"),
        fraction=exact(strategy.state.exits.proposed[strategy.lead_of[fill.key]]),
    )


def on_order_ended(strategy: Strategy, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterator[Event]:
    """Pause after the venue has not taken a moved stop or a partial exit."""
    order, position = strategy.view.orders.known(event.order), strategy.state.exits.positions.get(event.key)
    if order and order.moves_to and not order.canceling and position and "stop" not in position.pauses:
        position.refusals += 1
        pause_s = position.refusals * REFUSED_S
        position.pauses["stop"] = event.observed_at + pause_s * NS_PER_S
        was_refused = type(event) is OrderRejected and event.reason != NOT_RESTING
        if position.refusals == 1 and order.replaces in strategy.view.orders.working and was_refused:
            text = f"{event.key}: the stop was not moved to {order.moves_to}; the old one stays until a retry works"
            yield strategy.emit(AlertRaised, event, event.key, severity="warning", text=text)
    elif order and order.role == "exit" and not order.closes_all and position and position.is_reducing:
        _put_back(strategy, event, position, order)
    yield from on_progress(strategy, event)


def _put_back(strategy: Strategy, cause: Event, position: Managed, order: Order) -> None:
    """Make the rest of a partial exit due again after a pause, once the orders agent has given up on it."""
    with localcontext(CONTEXT):
        held = strategy.view.portfolio.quantity(position.index) * position.side
        if held <= order.left or any(each.role == "exit" for each in strategy.view.orders.under_way(position.index)):
            return
        if order.exit_kind == "scale_out":
            position.fraction = position.fraction * held / (held - order.left)
        else:
            position.untaken = order.left
    position.is_reducing = False
    position.failed_parts += 1
    position.pauses["part"] = cause.observed_at + position.failed_parts * REFUSED_S * NS_PER_S


def on_progress(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Forget a position that is closed, or go on with it now that its orders have changed."""
    position = strategy.state.exits.positions.get(event.key)
    if position is None:
        return ()
    if strategy.view.portfolio.quantity(position.index) * position.side > ZERO:
        return _settle(strategy, event, position)
    del strategy.state.exits.positions[event.key]
    strategy.state.exits.levels[position.index] = NO_LEVEL
    _reset_due(strategy, event)
    return ()


def _settle(strategy: Strategy, cause: Event, position: Managed) -> list[Event]:
    """Close what has filled too late, and set the next price and time to act on."""
    answers = _close_leftover(strategy, cause, position)
    strategy.view.changed.add(position.index)
    _reset_due(strategy, cause)
    strategy.state.exits.levels[position.index] = NO_LEVEL
    if answers or not strategy.view.is_kept(position):
        return answers
    with localcontext(CONTEXT):
        now = _open(strategy, position)
        levels = [move.at for move in stop_moves(now, strategy.book.exits)] + [
            move.at for move in _trades(strategy, now)
        ]
        if not position.atr:
            levels.append(ANY_PRICE)  # any row may close the bar that measures it
        strategy.state.exits.levels[position.index] = position.side, min(map(float, levels), default=inf)
    return answers


def _close_leftover(strategy: Strategy, cause: Event, position: Managed) -> list[Event]:
    """Close what an add has filled too late. An exit that fails is proposed again after a bar."""
    if not position.is_leftover or "leftover" in position.pauses or not strategy.view.is_kept(position):
        return []
    position.pauses["leftover"] = cause.observed_at + strategy.book.features.bar_s * NS_PER_S
    return [_propose(strategy, cause, position, 0, "an add has filled after its position was stopped or closed")]


def _reset_due(strategy: Strategy, cause: Event) -> None:
    times = (
        at
        for each in strategy.state.exits.positions.values()
        for at in (_ends_at(strategy, each), *each.pauses.values())
    )
    strategy.state.exits.due = max(min(times, default=NEVER), cause.observed_at)


def _is_idle(strategy: Strategy, position: Managed) -> bool:
    return not strategy.view.orders.under_way(position.index)


def _price(strategy: Strategy, position: Managed) -> float:
    return strategy.view.market.rows.item(position.index, PRICE) or abs(float(position.first_price))


def _open(strategy: Strategy, position: Managed) -> Open:
    k, side = position.index, position.side
    instrument, held, lead = strategy.book.instruments[k], strategy.view.portfolio.positions[k], strategy.listings[k][0]
    fee = side * exact(strategy.book.venue.at(instrument.id).taker_bps) / Decimal(10_000)
    break_even = held.cost / abs(held.quantity) / instrument.multiplier * (1 + fee) / (1 - fee)
    wanted = strategy.wanted(lead) if _follows_rule(strategy) and not strategy.view.is_manual(lead) else None
    followed = wanted if wanted and wanted.position * side > 0.0 else None
    return Open(
        position, instrument, abs(held.quantity), side * exact(_price(strategy, position)), break_even, followed
    )


def _follows_rule(strategy: Strategy) -> bool:
    return bool(strategy.file) and strategy.book.exits.follow_rule
