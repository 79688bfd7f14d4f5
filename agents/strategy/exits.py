"""Manages open positions, whether or not the book is paused: makes the moves of `EXITS` when they are due.

It sets each position's desired stop and size; `orders.stops` and `close_gap` act on them. All entries of a position
share one stop and one take-profit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal, localcontext
from importlib import import_module
from math import inf
from operator import attrgetter
from typing import get_args

from msgspec.structs import replace

from quorum.agents.common.bars import BAR_POLL_NS
from quorum.agents.common.frame import BAR
from quorum.agents.common.levels import on_side
from quorum.agents.common.money import CONTEXT, ZERO, distance_of, exact, level_on_tick, price_step, to_tick
from quorum.agents.common.order import NOT_RESTING, SIGN, Order
from quorum.agents.common.position import sign
from quorum.agents.common.records import ATR, BARS, SEEN_KIND
from quorum.agents.common.rejections import When, proposed_again
from quorum.agents.common.sizing import LEAST_MOVE_TICKS
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series.define import REMOVE
from quorum.agents.series.graph import Wanted
from quorum.agents.state.strategy import ManagedPosition
from quorum.agents.strategy.agent import NO_LEVEL, Strategy
from quorum.agents.strategy.gap import Size, close_gap
from quorum.agents.strategy.moves import ANY_PRICE, Add, Close, Move, OpenPosition, Reduce, Tighten, trail_by_percent
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.exits import EXITS
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import StopApproved, StopProposed, TradeApproved, TradeRejected
from quorum.schemas.events.execution import ExitKind, OrderCanceled, OrderExpired, OrderFilled, OrderRejected
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised

REFUSED_S = 60
"""Pause after the venue has refused a moved stop or a partial exit. It grows by as much with each refusal."""


def _load(path: str) -> Callable[[OpenPosition, object], Iterable[Move]]:
    """Return the exit that a row names as `file.function`."""
    file, _, name = path.partition(".")
    function: Callable[..., Iterable[Move]] = getattr(import_module(f"quorum.agents.strategy.{file}"), name)
    return function


_FUNCTIONS = {setting: _load(row.function) for setting, row in EXITS.items()}


# Prices


def on_price(strategy: Strategy, event: Event) -> list[Event]:
    """Make the moves that a market event's price has reached."""
    position = strategy.state.exits.positions.get(event.key)
    if not (position and event.occurred_at >= position.opened_at and strategy.view.is_staying_open(position)):
        return []
    with localcontext(CONTEXT):
        position.atr = position.atr or _measured_atr(strategy, position.index)
        current = describe(strategy, event, position)
        return [*_make_moves(strategy, event, current), *_plan_next_move(strategy, event, position)]


def _moves(strategy: Strategy, current: OpenPosition) -> list[Move]:
    """Return the moves that pauses, working orders and `max_adds` allow, without the reductions that are done."""
    pauses, orders = current.position.pauses, strategy.view.orders.in_flight(current.position.index)
    may_add = current.position.may_add and current.position.adds < current.settings.max_adds
    allowed = {
        Tighten: True,
        Add: may_add and not orders and "add" not in pauses,
        Reduce: "part" not in pauses and all(order.role == "entry" or order.price for order in orders),
        Close: "close" not in pauses,
    }
    exits = strategy.exits_in_use.items()
    moves = [move for setting, value in exits for move in _FUNCTIONS[setting](current, value) if allowed[type(move)]]
    if percent := current.position.trail_pct:  # only ticks come often enough to flood a venue
        has_bars = strategy.view.market.seen.item(current.position.index, SEEN_KIND) == BAR
        tick = price_step(current.price, current.instrument.tick_size)
        moves += trail_by_percent(current, percent, tick if has_bars else None)
    return [move for move in moves if not isinstance(move, Reduce) or move.profit_atr or move.keep < current.quantity]


def _make_moves(strategy: Strategy, cause: Event, current: OpenPosition) -> Iterable[Event]:
    """Choose the tightest stop, and then make the trade that leaves the smallest position. The last wins a tie.

    Levels are compared as floats, as a scan does.
    """
    _tighten(strategy, current)
    price = float(current.price)
    reached = [move for move in reversed(_moves(strategy, current)) if price >= float(move.at_or_above)]
    if closes := [move for move in reached if isinstance(move, Close)]:
        return _close(strategy, cause, current.position, closes[0])
    reductions = (move for move in reached if isinstance(move, Reduce))
    if possible := [move for move in reductions if move.profit_atr or _to_close(current, move)]:
        return _reduce(strategy, cause, current, min(possible, key=attrgetter("keep")))
    adds = [move for move in reached if isinstance(move, Add)]
    return _add(strategy, cause, current, adds[0]) if adds else ()


def _tighten(strategy: Strategy, current: OpenPosition) -> None:
    position, price = current.position, float(current.price)
    for move in _moves(strategy, current):
        if isinstance(move, Tighten) and price >= float(move.at_or_above) and move.stop > position.stop:
            if position.side < 0 and move.stop > ZERO > current.price:
                raise ValueError(f"an exit moves a short's stop to {move.stop}; multiply prices by the position's side")
            position.stop, position.widest_stop, position.stop_kind = move.stop, move.stop, _kind(move)


def _kind(move: Tighten | Close) -> ExitKind:
    """Return a move's kind. Raises ValueError for an unknown one, because no executor could decode its order."""
    if move.kind not in get_args(ExitKind):
        raise ValueError(f"an exit's kind is {move.kind!r}; use one of {', '.join(get_args(ExitKind))}")
    return move.kind


def _to_close(current: OpenPosition, move: Reduce) -> Decimal:
    """Return the quantity that a reduction can close now."""
    return current.part(current.quantity - move.keep) if move.keep > ZERO else current.quantity


def _reduce(strategy: Strategy, cause: Event, current: OpenPosition, move: Reduce) -> Iterable[Event]:
    position, quantity = current.position, _to_close(current, move)
    kind: ExitKind = "partial_take_profit" if move.profit_atr else "scale_out"
    position.may_add = False
    if move.profit_atr:
        position.taken_atr, position.untaken = move.profit_atr, ZERO
    if quantity == current.quantity:
        return _close(strategy, cause, position, Close(move.at_or_above, move.reason, kind=kind))
    if not quantity:
        key = current.instrument.id
        text = f"{key}: {move.reason}, but no profit is taken: the part or the rest would be too small to trade"
        return (strategy.emit(AlertRaised, cause, key, severity="info", text=text),)
    position.reducing = kind
    return _resize(strategy, cause, position, current.quantity - quantity, move.reason, exit_kind=kind)


def _add(strategy: Strategy, cause: Event, current: OpenPosition, move: Add) -> Iterable[Event]:
    """Add to a position, once this bar's vote is in. A veto would come too late to cancel the order."""
    position, target, now = current.position, current.position.target_price, cause.observed_at
    if current.instrument.roll_to and now >= current.instrument.closes_at:
        return ()  # it stays due in the next contract
    if strategy.view.vote_due(position.index, now):
        position.pauses["add"] = now + BAR_POLL_NS
        return ()
    position.added_at = current.price
    terms = {
        "fraction": float(move.fraction),
        "target_price": float(target) if target and target > ZERO else None,
        "target_distance": None,
        "target_pct": None,
        "limit_price": None,
        "trigger_price": None,
    }
    if position.stop != ANY_PRICE:
        terms |= {"stop_price": float(abs(current.on_tick(position.stop))), "stop_distance": None, "stop_pct": None}
    # Sized by risk alone, a near stop would make it huge.
    quantity = current.quantity + to_tick(position.opening * move.fraction, current.instrument.lot_size)
    reason = f"add {position.adds + 1} of at most {strategy.book.exits.max_adds}: {move.reason}"
    return _resize(strategy, cause, position, quantity, reason, **terms)


def _close(strategy: Strategy, cause: Event, position: ManagedPosition, move: Close) -> Iterable[Event]:
    """Close a position. An exit that fails is proposed again after a bar."""
    position.pauses["close"], position.may_add = cause.observed_at + strategy.view.bar_ns, False
    strategy.lock(strategy.view.leads[position.index], position.side)
    return _resize(strategy, cause, position, ZERO, move.reason, exit_kind=_kind(move))


def _resize(
    strategy: Strategy, cause: Event, position: ManagedPosition, quantity: Decimal, reason: str, **terms: object
) -> Iterable[Event]:
    """Propose the trade that leaves `quantity`."""
    size = Size(position.side, quantity, {"price": _price(strategy, position), **terms})
    return close_gap(strategy, position.index, cause, reason, size)


# The rule's levels


def set_levels(strategy: Strategy, cause: Event, position: ManagedPosition, levels: Wanted) -> list[Event]:
    """Put the stop and the target where the rule wants them. A wider stop is only proposed."""
    side, answers = position.side, list[Event]()
    with localcontext(CONTEXT):
        current = describe(strategy, cause, position)
        tick, key = current.instrument.tick_size, current.instrument.id
        average = strategy.view.entry_price(position)
        entry = round(average / tick, 6) * tick if tick else average

        def level(price: float, percent: float, way: int) -> Decimal | None:
            found = entry + way * distance_of(entry, exact(percent), tick) if percent else exact(price)
            return None if price == REMOVE else level_on_tick(found, tick, way)

        if levels.target or levels.target_pct:
            position.target_price, position.target_kind = level(levels.target, levels.target_pct, side), "rule_target"
        if levels.trail_pct:
            position.trail_pct = max(levels.trail_pct, 0.0)
        if levels.stop or levels.stop_pct:
            wanted = level(levels.stop, levels.stop_pct, -side), level(position.reverses_at or REMOVE, 0.0, -side)
            stop = max([position.widest_stop, *(side * each for each in wanted if each)])
            if stop > position.stop:
                position.stop, position.stop_kind = stop, "rule_stop"
            elif stop < position.stop and (stop == ANY_PRICE or current.on_tick(stop) < current.on_tick(position.stop)):
                price = None if stop == ANY_PRICE else abs(current.on_tick(stop))
                answers.append(strategy.emit(StopProposed, cause, key, instrument=key, stop_price=price))
        if levels.trail_pct > 0.0:
            _tighten(strategy, current)
    return answers + _plan_next_move(strategy, cause, position)


def on_stop_approved(strategy: Strategy, event: StopApproved) -> Iterable[Event]:
    """Widen the stop, or remove it."""
    position = strategy.state.exits.positions[event.instrument]
    stop = CONTEXT.multiply(event.stop_price, position.side) if event.stop_price else ANY_PRICE
    position.stop = max(stop, position.widest_stop)
    position.stop_kind = "rule_stop"
    position.widened = [*position.entries]
    return _plan_next_move(strategy, event, position)


# Time and settings


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """End pauses, close positions whose time has come, and go on with an add that has awaited a vote."""
    now, state, answers = event.observed_at, strategy.state.exits, list[Event]()
    if now < state.due:
        return ()
    with localcontext(CONTEXT):
        for position in [each for each in state.positions.values() if each.due <= now]:
            has_awaited_vote = "add" in position.pauses
            position.pauses = {what: until for what, until in position.pauses.items() if until > now}
            is_open = strategy.view.is_staying_open(position)
            possible = _moves(strategy, describe(strategy, event, position)) if is_open else []
            if closes := [move for move in possible if isinstance(move, Close) and move.due <= now]:
                answers += _close(strategy, event, position, closes[-1])
            elif is_open and has_awaited_vote:
                answers += _make_moves(strategy, event, describe(strategy, event, position))
            answers += _plan_next_move(strategy, event, position)
    _reset_due(strategy, event)
    return answers


def time_up_at(strategy: Strategy, cause: Event, k: int) -> int:
    """Return when an exit closes the position at any price, or NEVER."""
    position = strategy.state.exits.positions.get(strategy.view.instruments[k])
    moves = _moves(strategy, describe(strategy, cause, position)) if position else []
    return min((move.due for move in moves if isinstance(move, Close)), default=NEVER)


def on_book_changed(strategy: Strategy, event: BookChanged) -> Iterator[Event]:
    """Apply the new settings. A position opened without `exits` is left alone: its first fill is unknown."""
    for key, k in strategy.index_of.items():
        if position := strategy.state.exits.positions.get(key):
            position.memories = {
                name: kept for name, kept in position.memories.items() if name in strategy.exits_in_use
            }
            yield from _plan_next_move(strategy, event, position)
        elif strategy.view.portfolio.quantity(k):
            text = f"{key}: `exits` and the rule manage the next position; the open one keeps its stop and target"
            yield strategy.emit(AlertRaised, event, key, severity="warning", text=text)


# Proposals and orders


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Count an add that is not the rule's."""
    if event.adds_to and (position := strategy.state.exits.positions.get(event.instrument)):
        position.adds += event.id not in strategy.state.ladders.of[strategy.lead_of[event.key]].trades
    return on_progress(strategy, event)


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Add no more to a position once an add was refused for good, for instance by a person."""
    is_level = event.limit in ("stop_price", "target_price")  # the next add may have another price
    if event.adds and not is_level and proposed_again(event.reason) is When.NEW_SIGNAL:
        if position := strategy.state.exits.positions.get(event.instrument):
            position.may_add = False
        else:  # the first entry has not filled yet
            for trade in strategy.state.ladders.of[strategy.lead_of[event.key]].trades.values():
                trade.may_add = False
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
            _note_entry(strategy, position, event, order)
            position.largest = max(position.largest, held)
            if order.adds and position.entry_offset:
                position.entry_offset *= 1 - event.quantity / held
            if order.adds and ((opens and not order.price) or position.is_stopped or position.is_leftover):
                position.is_leftover, position.may_add = True, False
                position.pauses.pop("leftover", None)
        elif position and order.protects in position.entries:
            position.is_stopped, position.may_add = True, False
            position.is_leftover |= bool(strategy.runner) and _levels_differ(strategy, position, order)
        elif position and order.exit_kind and order.closes_all and strategy.book.strategy.mode != "advisory":
            # A vote may have come while the exit was under way.
            strategy.lock(strategy.lead_of[event.key], position.side)
    if opens and strategy.exits_in_use and not positions[event.key].atr:
        text = f"{event.key}: the ATR is not measured yet; any exits and adds that count in ATRs wait for it"
        return (strategy.emit(AlertRaised, event, event.key, severity="info", text=text),)
    return ()


def _levels_differ(strategy: Strategy, position: ManagedPosition, order: Order) -> bool:
    """Return whether a position's entries still have different prices for this stop or target."""
    entries = filter(None, map(strategy.view.orders.known, position.entries))
    return len({each.trigger_of(order.role) for each in entries if not each.is_emptied}) > 1


def _note_entry(strategy: Strategy, position: ManagedPosition, fill: OrderFilled, order: Order) -> None:
    """Count the fill of an entry, and forget the entries that reductions have emptied."""
    known = {key: each for key in position.entries if (each := strategy.view.orders.known(key)) and not each.is_emptied}
    if known and all(each.approval != order.approval for each in known.values()):
        position.increases += 1
    if not position.increases:
        position.opening += fill.quantity
    position.entries = [*(known | {fill.order: order})]


def _measured_atr(strategy: Strategy, index: int) -> Decimal:
    """Return the ATR, or 0 if it rests on too few bars or the price stands still."""
    row = strategy.view.market.rows[strategy.view.leads[index]]
    tick = float(strategy.book.instruments[index].tick_size or 0)
    is_measured = row.item(BARS) >= strategy.book.features.atr and row.item(ATR) >= LEAST_MOVE_TICKS * tick
    return exact(row.item(ATR)) if is_measured else ZERO


def _opened(strategy: Strategy, fill: OrderFilled, entry: Order) -> ManagedPosition:
    side, trigger, lead = SIGN[entry.side], entry.trigger_of("stop"), strategy.lead_of[fill.key]
    stop = ANY_PRICE if trigger is None else side * max(trigger, ZERO)
    trade = strategy.state.ladders.of[lead].trades.get(entry.approval)
    widest = ANY_PRICE if trigger is None else _stop_without_rule(strategy, lead, side, entry.first_price)
    if carried := strategy.state.signals[lead].carried_on(side):
        was, offset = carried.position, carried.entry - entry.first_price
        fraction, opening = 0.0 if trade else was.fraction, was.opening if was.increases else ZERO
        was = was if was.stop.is_finite() else replace(was, stop=stop, widest_stop=min(stop, widest))
        return replace(was, index=entry.index, entry_offset=offset, fraction=fraction, opening=opening)
    trail_pct = max(trade.levels.trail_pct, 0.0) if trade and trade.levels else 0.0
    if trail_pct:
        tick = strategy.book.instruments[entry.index].at(fill.occurred_at).tick_size
        widest = max(widest, side * entry.first_price - distance_of(entry.first_price, exact(trail_pct), tick))
    return ManagedPosition(
        index=entry.index,
        side=side,
        opened_at=min(fill.occurred_at, fill.observed_at),
        first_price=side * entry.first_price,
        added_at=side * entry.first_price,
        atr=_measured_atr(strategy, entry.index),
        stop=stop,
        widest_stop=min(stop, widest),
        trail_pct=trail_pct,
        target_price=entry.trigger_of("target"),
        fraction=0.0 if trade else 1.0,
        may_add=not trade or trade.may_add,
    )


def _stop_without_rule(strategy: Strategy, k: int, side: int, price: Decimal) -> Decimal:
    """Return the nearer of the stops that the book's settings and the vote give a position, signed."""
    vote, atrs, stops = strategy.state.votes.get(strategy.view.instruments[k]), strategy.book.strategy.stop_atr, []
    if atrs:
        distance = exact(atrs * strategy.view.market.rows.item(k, ATR))
        stops.append(side * price - to_tick(distance, strategy.book.instruments[k].tick_size))
    if vote and (voted := on_side(vote.stop_price, float(price), -side)):
        stops.append(side * exact(voted))
    return max(stops, default=ANY_PRICE)


def on_order_ended(strategy: Strategy, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterator[Event]:
    """Pause after the venue has not taken a moved stop or a partial exit."""
    order, position = strategy.view.orders.known(event.order), strategy.state.exits.positions.get(event.key)
    if order and order.moves_to and not order.canceling and position and order.role not in position.pauses:
        position.refusals += 1
        pause_s = position.refusals * REFUSED_S
        position.pauses[order.role] = event.observed_at + pause_s * NS_PER_S
        was_refused = type(event) is OrderRejected and event.reason != NOT_RESTING
        if position.refusals == 1 and order.replaces in strategy.view.orders.working and was_refused:
            text = f"{event.key}: the {order.role} was not moved to {order.moves_to}; the old one stays for now"
            yield strategy.emit(AlertRaised, event, event.key, severity="warning", text=text)
    elif order and position and position.reducing and order.exit_kind == position.reducing:
        _put_back(strategy, event, position, order)
    yield from on_progress(strategy, event)


def _put_back(strategy: Strategy, cause: Event, position: ManagedPosition, order: Order) -> None:
    """Make the rest of a partial exit due again after a pause, once the orders agent has given up on it."""
    with localcontext(CONTEXT):
        held = strategy.view.portfolio.quantity(position.index) * position.side
        if held <= order.left or any(each.role == "exit" for each in strategy.view.orders.in_flight(position.index)):
            return
        if position.reducing == "partial_take_profit":  # other exits work out what is left by themselves
            position.untaken = order.left
    position.reducing = None
    position.failed_parts += 1
    position.pauses["part"] = cause.observed_at + position.failed_parts * REFUSED_S * NS_PER_S


def on_progress(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Forget a position that is closed, or go on with it now that its orders have changed."""
    position = strategy.state.exits.positions.get(event.key)
    if position is None:
        return ()
    if strategy.view.portfolio.quantity(position.index) * position.side > ZERO:
        has_moves = strategy.exits_in_use or position.trail_pct or position.stop_kind or position.target_kind
        return _plan_next_move(strategy, event, position) if has_moves or position.is_leftover else ()
    del strategy.state.exits.positions[event.key]
    strategy.state.exits.levels[position.index] = NO_LEVEL
    if position.due < NEVER:
        _reset_due(strategy, event)
    return ()


def _plan_next_move(strategy: Strategy, cause: Event, position: ManagedPosition) -> list[Event]:
    """Close any leftover, and set the price and the time at which the exits are next called."""
    answers, k = [*_close_leftover(strategy, cause, position)], position.index
    strategy.view.changed.update(strategy.listings[k])
    strategy.state.exits.levels[k], times = NO_LEVEL, [*position.pauses.values()]
    if not answers and (strategy.exits_in_use or position.trail_pct) and strategy.view.is_staying_open(position):
        with localcontext(CONTEXT):
            possible = _moves(strategy, describe(strategy, cause, position))
        can_skip_prices = strategy.exits_plan_ahead and position.atr  # any price may complete the ATR
        level = min((float(move.at_or_above) for move in possible), default=inf) if can_skip_prices else -inf
        strategy.state.exits.levels[k] = position.side, level
        times += [move.due for move in possible if isinstance(move, Close)]
    if position.due != (due := min(times, default=NEVER)):
        position.due = due
        _reset_due(strategy, cause)
    return answers


def _close_leftover(strategy: Strategy, cause: Event, position: ManagedPosition) -> Iterable[Event]:
    """Close what a stop or a target has not covered, such as a late add. Retry a failure after a bar."""
    if not position.is_leftover or "leftover" in position.pauses or not strategy.view.is_staying_open(position):
        return ()
    position.pauses["leftover"] = cause.observed_at + strategy.view.bar_ns
    reason, kind = "the rest of its position was stopped or closed", "early_exit" if strategy.runner else None
    return _resize(strategy, cause, position, ZERO, reason, exit_kind=kind)  # without a lock: the rule may enter again


def _reset_due(strategy: Strategy, cause: Event) -> None:
    state, now = strategy.state.exits, cause.observed_at
    rolled = (strategy.state.signals[k].carried for k in strategy.successors)
    times = [each.due for each in state.positions.values()] + [x.ends_at for x in rolled if x and x.ends_at > now]
    state.due = max(min(times, default=NEVER), now)


def _price(strategy: Strategy, position: ManagedPosition) -> float:
    return strategy.view.price(position.index) or abs(float(position.first_price))


def unmanaged(strategy: Strategy, k: int) -> ManagedPosition:
    """Build the record of a position that neither a rule nor `exits` manage, from its working stop and target."""
    view, side = strategy.view, sign(strategy.view.portfolio.quantity(k))
    working, price = view.orders.working_in.get(k, {}).values(), CONTEXT.multiply(side, view.average_price(k))
    levels = {each.role: entry.trigger_of(each.role) for each in working if (entry := view.orders.known(each.protects))}
    stop = ANY_PRICE if (trigger := levels.get("stop")) is None else CONTEXT.multiply(side, trigger)
    return ManagedPosition(
        index=k,
        side=side,
        opened_at=view.portfolio.filled_at.get(view.instruments[k], 0),
        first_price=price,
        added_at=price,
        atr=ZERO,
        stop=stop,
        widest_stop=stop,
        target_price=levels.get("target"),
        fraction=1.0,
    )


def describe(strategy: Strategy, cause: Event, position: ManagedPosition) -> OpenPosition:
    """Return a position as it is now. The arithmetic needs `money.CONTEXT`."""
    k, side = position.index, position.side
    instrument, booked = strategy.book.instruments[k], strategy.view.portfolio.positions[k]
    fees, first = strategy.book.venue.at(instrument.id), float(position.first_price)
    paid, due = (side * exact(min(fees.in_bps(instrument, first, way), 5_000.0)) / 10_000 for way in (side, -side))
    break_even = sign(booked.quantity) * strategy.view.entry_price(position) * (1 + paid) / (1 - due)
    price, settings, now = side * exact(_price(strategy, position)), strategy.book.exits, cause.observed_at
    instrument, clock = instrument.at(now), strategy.view.clocks[k]
    return OpenPosition(position, instrument, abs(booked.quantity), price, break_even, settings, now, clock)
