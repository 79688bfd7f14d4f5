"""Works a market entry as a series of limit orders, as the setting `execution.style` prescribes.

Each order is an ordinary entry with its own risk approval and stop. The next is sent only once the last has ended.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.money import ZERO, exact, level_on_tick, moved_by_bps
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.following import watch_next_close
from quorum.agents.goals.progress import drop_leg, is_tried_once, settle_for
from quorum.agents.state.trading import Missing, Schedule, SizedLeg
from quorum.schemas.base import NS_PER_S


def _step_ns(desk: Desk) -> int:
    return (desk.book.execution.interval_s or desk.bar_s) * NS_PER_S


def _step(desk: Desk, holding: Holding, schedule: Schedule) -> int:
    return min(holding.clock.age(schedule.began_at, desk.now) // _step_ns(desk), desk.book.execution.steps)


def start_of(desk: Desk, holding: Holding, schedule: Schedule, step: int) -> int:
    """Return the time, in ns, at which step number `step` begins for an entry that is worked in timed steps."""
    return holding.clock.after(schedule.began_at, step * _step_ns(desk))


def price(desk: Desk, holding: Holding, entry: Missing) -> bool:
    """Set the limit price of the next order of an entry that is worked in timed steps, and return whether to send it.

    The limit is `execution.offset_bps` better than the market price. After the last step, or if the price has run too
    far, the limit is removed so that the order crosses the spread, or the entry is given up, as `execution.then` says.
    """
    settings, schedule, side = desk.book.execution, entry.leg.schedule, entry.leg.side
    near = moved_by_bps(exact(holding.market.price), -side * settings.offset_bps)
    entry.limit = limit = level_on_tick(near, holding.instrument.at(desk.now).tick_size, -side)
    if schedule is None or limit is None:
        return True
    if (rest := schedule.position - holding.held(side)) <= ZERO:
        entry.leg.schedule = None
        return True
    step, entry.quantity = _step(desk, holding, schedule), min(entry.quantity, rest)
    if step == schedule.step and not schedule.has_crossed:
        desk.wake(start_of(desk, holding, schedule, step + 1), holding)
        return False
    is_far = side * (limit - moved_by_bps(schedule.price, side * settings.max_chase_bps)) > ZERO
    if not schedule.has_crossed and step < settings.steps and not is_far:
        return True
    if settings.then == "cross" and not schedule.has_crossed:
        entry.limit = None
        return True
    _give_up(desk, holding, entry.leg)
    return False


def _give_up(desk: Desk, holding: Holding, leg: SizedLeg) -> None:
    """Settle for what has filled. An entry that has got nothing begins again with the next bar."""
    leg.schedule = None
    if is_tried_once(holding, leg):
        drop_leg(desk, holding, leg)
    elif leg.has_filled and holding.held(leg.side):
        settle_for(holding, leg, holding.held(leg.side))
    else:
        begin_again(holding, leg)
        watch_next_close(holding)


def begin_again(holding: Holding, leg: SizedLeg) -> None:
    """Restart an entry that is worked as a series of limit orders: size it again, and begin with the first step."""
    leg.schedule, leg.is_firm, holding.goal.sized_at = None, False, 0


def note_order(desk: Desk, holding: Holding, entry: Missing, quantity: Decimal, max_notional: Decimal) -> Schedule:
    """Record that the next order of an entry worked in timed steps is being sent, and return the entry's schedule."""
    leg, position = entry.leg, holding.held(entry.leg.side) + quantity
    schedule = leg.schedule = leg.schedule or Schedule(desk.now, exact(holding.market.price), max_notional, position)
    schedule.step, schedule.has_crossed = _step(desk, holding, schedule), entry.limit is None
    return schedule
