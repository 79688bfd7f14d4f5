"""Manages open positions, whether or not the book is paused: makes the moves of `EXITS` when they are due.

It states where the stop should be, and the orders agent moves it there. It states how large the position should be, and
`close_gap` proposes the difference. All entries of a position share one stop and one take-profit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal, localcontext
from math import inf
from operator import attrgetter

from quorum.agents import strategy as package
from quorum.agents.common.money import CONTEXT, ZERO, divide, exact
from quorum.agents.common.order import NOT_RESTING, SIGN, Order
from quorum.agents.common.records import ATR, BARS, SEEN_AT
from quorum.agents.common.sizing import LEAST_MOVE_TICKS, RETRY_S, When, proposed_again
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.strategy import Managed
from quorum.agents.strategy import *  # noqa: F403 # loads the files that `EXITS` names: they are the package's `__all__`
from quorum.agents.strategy.agent import NO_LEVEL, Strategy
from quorum.agents.strategy.gap import Size, close_gap
from quorum.agents.strategy.moves import ANY_PRICE, Add, Close, Move, OpenPosition, Reduce, Tighten, resize
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.exits import EXITS
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

_FUNCTIONS = {setting: attrgetter(row.function)(package) for setting, row in EXITS.items()}
_PRECEDENCE = {Add: 0, Reduce: 1, Close: 2}
"""Of several trades that are due, the highest is made; of equal ones, the last."""
REFUSED_S = 60
"""Pause after the venue has refused a moved stop or a partial exit. It grows by as much with each refusal."""
NO_MORE_ADDS = "The rule wanted a larger position, but it already had `exits.max_adds` adds and stayed as it was."


# Prices and the rule


def answer(strategy: Strategy, event: Event, *, has_price: bool = False) -> list[Event]:
    """Make the moves that the rule calls for and, with `has_price`, those that the event's price has reached."""
    answers, positions = list[Event](), strategy.state.exits.positions
    with localcontext(CONTEXT):
        for key in (
            positions if _follows_rule(strategy) else (event.key,) if has_price and event.key in positions else ()
        ):
            position = positions[key]
            is_priced = has_price and key == event.key and event.occurred_at >= position.opened_at
            if (is_priced or _follows_rule(strategy)) and strategy.view.is_staying_open(position):
                if is_priced and not position.atr:
                    position.atr = _measured_atr(strategy, position.index)
                held = _describe(strategy, event, position)
                answers += _make_moves(strategy, event, held, float(held.price) if is_priced else -inf)
                answers += _plan_next_move(strategy, event, position)
    return answers


def _moves(strategy: Strategy, held: OpenPosition) -> list[Move]:
    """Return the moves that pauses, working orders and `max_adds` allow."""
    pauses, orders = held.position.pauses, strategy.view.orders.under_way(held.position.index)
    allowed = {
        Tighten: True,
        Add: not orders and held.position.may_add and held.position.adds < held.settings.max_adds,
        Reduce: "part" not in pauses and all(order.role == "entry" for order in orders),
        Close: "close" not in pauses,
    }
    exits = strategy.exits_in_use.items()
    return [move for setting, value in exits for move in _FUNCTIONS[setting](held, value) if allowed[type(move)]]


def _make_moves(strategy: Strategy, cause: Event, held: OpenPosition, price: float) -> Iterable[Event]:
    """Choose the tightest stop, and then make at most one trade. Levels are compared as floats, as a scan does."""
    position, k = held.position, held.position.index
    for move in _moves(strategy, held):
        if isinstance(move, Tighten) and price >= float(move.at) and move.stop > position.stop:
            position.stop, position.stop_kind = move.stop, move.kind
    trades = [move for move in _moves(strategy, held) if not isinstance(move, Tighten) and price >= float(move.at)]
    if not trades:
        return _warn_of_max_adds(strategy, cause, held)
    if isinstance(trade := max(reversed(trades), key=lambda move: _PRECEDENCE[type(move)]), Close):
        return _close(strategy, cause, position, trade)
    if isinstance(trade, Reduce):
        return _reduce(strategy, cause, held, trade)
    is_fresh = strategy.index_of.get(cause.key) == k or strategy.view.market.seen.item(k, SEEN_AT) >= cause.observed_at
    return _add(strategy, cause, held, trade) if is_fresh else ()  # an old price waits for the next


def _warn_of_max_adds(strategy: Strategy, cause: Event, held: OpenPosition) -> Iterable[Event]:
    state, position = strategy.state.exits, held.position
    if position.adds < held.settings.max_adds or state.has_warned or strategy.view.orders.under_way(position.index):
        return ()
    state.has_warned = resize(held) > ZERO
    return (strategy.emit(AlertRaised, cause, severity="info", text=NO_MORE_ADDS),) if state.has_warned else ()


def _reduce(strategy: Strategy, cause: Event, held: OpenPosition, move: Reduce) -> Iterable[Event]:
    for name, value in move.notes.items():
        setattr(held.position, name, value)
    if not move.quantity:
        key = held.instrument.id
        text = f"{key}: {move.reason}, but no profit is taken: the part or the rest would be too small to trade"
        return (strategy.emit(AlertRaised, cause, key, severity="info", text=text),)
    held.position.is_reducing = True
    return _hold(strategy, cause, held.position, held.quantity - move.quantity, move.reason, exit_kind=move.kind)


def _add(strategy: Strategy, cause: Event, held: OpenPosition, move: Add) -> Iterable[Event]:
    position, target = held.position, held.position.target_price
    position.added_at = held.price
    if move.at == ANY_PRICE:
        position.pauses["add"] = cause.observed_at + RETRY_S * NS_PER_S
    terms = {
        "fraction": float(move.fraction),
        "target_price": float(target) if target and target > ZERO else None,
        "target_distance": None,
        "limit_price": None,
    }
    if position.stop != ANY_PRICE:
        terms |= {"stop_price": float(abs(held.on_tick(position.stop))), "stop_distance": None}
    quantity = held.quantity + held.in_proportion(move.fraction)  # sized by risk alone, a near stop would make it huge
    reason = f"add {position.adds + 1} of at most {strategy.book.exits.max_adds}: {move.reason}"
    return _hold(strategy, cause, position, quantity, reason, **terms)


def _close(strategy: Strategy, cause: Event, position: Managed, move: Close) -> Iterable[Event]:
    """Close a position. An exit that fails is proposed again after a bar."""
    position.pauses["close"], position.may_add = cause.observed_at + strategy.book.features.bar_s * NS_PER_S, False
    strategy.lock(strategy.listings[position.index][0], position.side)
    return _hold(strategy, cause, position, ZERO, move.reason, exit_kind=move.kind)


def _hold(
    strategy: Strategy, cause: Event, position: Managed, quantity: Decimal, reason: str, **terms: object
) -> Iterable[Event]:
    """State the quantity that a position should have."""
    size = Size(position.side, quantity, {"price": _price(strategy, position), **terms})
    return close_gap(strategy, position.index, cause, reason, size)


# Time and settings


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """End pauses, and close positions whose time has come."""
    now, state, answers = event.observed_at, strategy.state.exits, list[Event]()
    if now < state.due:
        return ()
    with localcontext(CONTEXT):
        for position in [each for each in state.positions.values() if each.due <= now]:
            position.pauses = {what: until for what, until in position.pauses.items() if until > now}
            is_open = strategy.view.is_staying_open(position)
            possible = _moves(strategy, _describe(strategy, event, position)) if is_open else []
            if closes := [move for move in possible if isinstance(move, Close) and move.when <= now]:
                answers += _close(strategy, event, position, closes[-1])
            answers += _plan_next_move(strategy, event, position)
    _reset_due(strategy, event)
    return answers


def on_book_changed(strategy: Strategy, event: BookChanged) -> Iterator[Event]:
    """Apply the new settings. A position opened without `exits` is left alone: its first fill is unknown."""
    for key, k in strategy.index_of.items():
        if key in strategy.state.exits.positions:
            yield from _plan_next_move(strategy, event, strategy.state.exits.positions[key])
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
        elif position and order.exit_kind and order.closes_all and strategy.book.strategy.mode != "advisory":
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
        return _plan_next_move(strategy, event, position)
    del strategy.state.exits.positions[event.key]
    strategy.state.exits.levels[position.index] = NO_LEVEL
    if position.due < NEVER:
        _reset_due(strategy, event)
    return ()


def _plan_next_move(strategy: Strategy, cause: Event, position: Managed) -> list[Event]:
    """Close any leftover, and set the price and the time at which the exits are next called."""
    answers, k = [*_close_leftover(strategy, cause, position)], position.index
    strategy.view.changed.add(k)
    strategy.state.exits.levels[k], times = NO_LEVEL, [*position.pauses.values()]
    if not answers and strategy.view.is_staying_open(position):
        with localcontext(CONTEXT):
            possible = _moves(strategy, _describe(strategy, cause, position))
        can_skip_prices = strategy.exits_plan_ahead and position.atr  # any price may complete the ATR
        level = min((float(move.at) for move in possible), default=inf) if can_skip_prices else -inf
        strategy.state.exits.levels[k] = position.side, level
        times += [move.when for move in possible if isinstance(move, Close)]
    if position.due != (due := min(times, default=NEVER)):
        position.due = due
        _reset_due(strategy, cause)
    return answers


def _close_leftover(strategy: Strategy, cause: Event, position: Managed) -> Iterable[Event]:
    """Close a position if an add was filled after it had been stopped out or closed. Retry a failure after a bar."""
    if not position.is_leftover or "leftover" in position.pauses or not strategy.view.is_staying_open(position):
        return ()
    position.pauses["leftover"] = cause.observed_at + strategy.book.features.bar_s * NS_PER_S
    return _hold(strategy, cause, position, ZERO, "an add has filled after its position was stopped or closed")


def _reset_due(strategy: Strategy, cause: Event) -> None:
    state = strategy.state.exits
    state.due = max(min((each.due for each in state.positions.values()), default=NEVER), cause.observed_at)


def _price(strategy: Strategy, position: Managed) -> float:
    return strategy.view.price(position.index) or abs(float(position.first_price))


def _describe(strategy: Strategy, cause: Event, position: Managed) -> OpenPosition:
    k, side = position.index, position.side
    instrument, held, lead = strategy.book.instruments[k], strategy.view.portfolio.positions[k], strategy.listings[k][0]
    fees, first = strategy.book.venue.at(instrument.id), float(position.first_price)
    paid, due = (side * exact(min(fees.in_bps(instrument, first, way), 5_000.0)) / 10_000 for way in (side, -side))
    break_even = held.cost / abs(held.quantity) / instrument.multiplier * (1 + paid) / (1 - due)
    wanted = strategy.wanted(lead) if _follows_rule(strategy) and not strategy.view.is_manual(lead) else None
    followed = wanted if wanted and wanted.position * side > 0.0 else None
    price, settings, now = side * exact(_price(strategy, position)), strategy.book.exits, cause.observed_at
    instrument, clock = instrument.at(now), strategy.view.clocks[k]
    return OpenPosition(position, instrument, abs(held.quantity), price, break_even, followed, settings, now, clock)


def _follows_rule(strategy: Strategy) -> bool:
    return bool(strategy.file) and strategy.book.exits.follow_rule
