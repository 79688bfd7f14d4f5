"""Keeps a future flat from shortly before it expires, and its successor until the position in it is closed."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.money import ZERO, add, exact, subtract
from quorum.agents.common.order import PROTECTIVE
from quorum.agents.common.position import sign
from quorum.agents.common.rejections import MAX_LAG_NS
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.state.risk import Roll, Spread
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.lifecycle import BookChanged

SPREAD_BARS, SPREAD_HOURS = 30, 96
"""Numbers of bars, and of hours, before a roll at which its spread is measured. The next contract often trades only now
and then, and the roll may fall on a long weekend."""


def spread_grids(bar_ns: int) -> tuple[tuple[int, int], ...]:
    """Return when the spread is measured before a roll: steps in ns, each with the number of times that it is taken."""
    return (bar_ns, SPREAD_BARS), (60 * NS_PER_MIN, SPREAD_HOURS if bar_ns < NS_PER_DAY else 0)


def on_time(risk: Risk, event: ClockTicked | BookChanged) -> Iterable[Event]:
    """Constrain the futures whose time has come, and note their positions for the roll."""
    view, state, now = risk.view, risk.state.expiry, event.observed_at
    closes_at, before = {each.id: each.closes_at for each in risk.book.instruments if each.expiry}, state.expiring
    bar_ns, grids = view.bar_ns, spread_grids(view.bar_ns)
    coming = {each.id: each.closes_at for each in risk.book.instruments if each.roll_to and each.id not in before}
    for name, at in coming.items():
        if type(event) is BookChanged:  # it may name another contract, or another time
            state.spreads.pop(name, None)
        if at <= now or max(state.due, at - max(step * count for step, count in grids)) <= now:
            _measure_spread(risk, name, max(bar_ns, NS_PER_MIN))
    state.expiring = [
        name for name, at in closes_at.items() if at <= now or (name in before and _holds_successor(risk, name))
    ]
    if state.expiring != before:
        state.rolls = {name: roll for name, roll in state.rolls.items() if name in state.expiring}
        for name in state.expiring:
            k = risk.index_of[name]
            if name not in before and ((held := view.portfolio.quantity(k)) or _is_entering(risk, k, now)):
                state.rolls[name] = Roll(held if view.orders.sides[k] == sign(held) else ZERO, view.is_left_alone(k))
        risk.follow_contracts(now)
    for name in [*state.rolls]:
        _release(risk, name, now)
    waits = (risk.book.instruments[risk.index_of[name]].expires_at for name, x in state.rolls.items() if not x.quantity)
    samples = (at - min((at - now - 1) // step, n) * step for at in coming.values() if at > now for step, n in grids)
    state.due = min((at for at in (*closes_at.values(), *waits, *samples) if at > now), default=NEVER)
    return ()


def _measure_spread(risk: Risk, name: str, most_lag: int) -> None:
    """Keep the newest of the spreads whose prices are nearest in time. Others would include a move of the market."""
    view, spreads, old = risk.view, risk.state.expiry.spreads, risk.index_of[name]
    new = risk.index_of[risk.book.instruments[old].roll_to or name]
    lag = max(abs(view.priced_at(new) - view.priced_at(old)), MAX_LAG_NS)
    if view.price(old) and view.price(new) and lag <= (spreads[name].lag if name in spreads else most_lag):
        spreads[name] = Spread(subtract(exact(view.price(new)), exact(view.price(old))), lag)


def _holds_successor(risk: Risk, name: str) -> bool:
    """Return whether the next contract is held. New settings then do not bring the old one back."""
    successor = risk.book.instruments[risk.index_of[name]].roll_to
    return bool(successor and risk.view.largest_quantity(risk.index_of[successor]))


def on_order_filled(risk: Risk, event: OrderFilled) -> Iterable[Event]:
    """Note what has closed a position that is being rolled."""
    roll, order = risk.state.expiry.rolls.get(event.key), risk.view.orders.known(event.order)
    if roll and order:
        roll.is_stopped |= order.role in PROTECTIVE
        if order.role == "exit" and not order.exit_kind:
            roll.closed = add(roll.closed, event.quantity)
    return ()


def on_progress(risk: Risk, event: Event) -> Iterable[Event]:
    """Make the next contract the current one once the position in the old one is closed, or its entry has ended."""
    if event.key in risk.state.expiry.rolls:
        _release(risk, event.key, event.observed_at)
    return ()


def _release(risk: Risk, name: str, now: int) -> None:
    rolls, k = risk.state.expiry.rolls, risk.index_of[name]
    if not risk.view.portfolio.quantity(k) and (rolls[name].quantity or not _is_entering(risk, k, now)):
        del rolls[name]
        risk.follow_contracts()


def _is_entering(risk: Risk, k: int, now: int) -> bool:
    """Return whether an entry may still fill. After the expiry it cannot, even if the venue never answers."""
    orders = risk.view.orders.working_in.get(k, {}).values()
    return now < risk.book.instruments[k].expires_at and any(order.role == "entry" for order in orders)
