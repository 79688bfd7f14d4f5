"""Sends entries in the book's style, as ordinary child orders that each have a stop and a target.

The unsent rest of an entry counts like a working order, and whatever cancels entries ends it too. The next child is
sent only after the venue has ended the last.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from quorum.agents.common.bars import BAR_POLL_NS, LATE_BAR_S
from quorum.agents.common.money import exact
from quorum.agents.common.sizing import before_close, fill_timeout_s
from quorum.agents.orders.agent import Orders
from quorum.agents.orders.children import Child, End, next_move
from quorum.agents.orders.stops import NOT_WANTED
from quorum.agents.state.orders import Schedule
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderAnswer, OrderFilled
from quorum.schemas.fields import LATEST_NS


def on_trade_approved(orders: Orders, event: TradeApproved) -> list[Event]:
    """Start the schedule of an entry that has a style."""
    if not event.style:
        return []
    schedule = orders.state.schedules[event.id] = Schedule(index=orders.index_of[event.instrument], terms=event)
    orders.time_schedules()
    return _make_move(orders, event, schedule)


def on_order_filled(orders: Orders, event: OrderFilled) -> Iterable[Event]:
    """Count the fill of a child."""
    order = orders.state.known(event.order)
    if order and order.role == "entry" and (schedule := orders.state.schedules.get(order.approval)):
        schedule.book(event, orders.book.instruments[schedule.index].at(event.observed_at).tick_size)
    return ()


def on_clock_ticked(orders: Orders, event: ClockTicked) -> Sequence[Event]:
    """Begin the next step of each schedule whose interval has passed."""
    if event.observed_at >= orders.state.due:
        for schedule in orders.state.schedules.values():
            age = orders.view.clocks[schedule.index].age(schedule.terms.observed_at, event.observed_at)
            step = min(age // orders.step_ns, orders.book.execution.steps)
            if step > schedule.step and _awaits_bar(orders, schedule, event.observed_at):
                schedule.waits_until = event.observed_at + BAR_POLL_NS
            elif step > schedule.step or schedule.waits_until:
                schedule.step, schedule.waits_until = step, 0
                orders.wake(schedule)
        orders.time_schedules()
    return ()


def _awaits_bar(orders: Orders, schedule: Schedule, now: int) -> bool:
    """Return whether the next step waits for a bar that a live feed has yet to deliver: half a step at most."""
    has_closed = orders.view.price_age(schedule.index, now) >= orders.view.bar_ns
    until = orders.start_of(schedule, schedule.step + 1) + min(LATE_BAR_S * NS_PER_S, orders.step_ns // 2)
    return orders.view.has_live_bars(schedule.index) and has_closed and now + BAR_POLL_NS < until


def _awaits_vote(orders: Orders, schedule: Schedule, now: int) -> bool:
    """Return whether a market child waits for the vote on its bar. A veto would come too late to cancel it.

    The first never does: risk has decided whether it waits, and only its order makes the book expect a position.
    """
    may_wait = orders.book.waits_for_votes and bool(schedule.child) and not schedule.terms.request
    is_due = now >= orders.view.voting.questions.due  # a fill precedes its bar, so the price only seems to go stale
    return may_wait and (is_due or orders.view.vote_due(schedule.index, now) > 0)


def _end(orders: Orders, cause: Event, schedule: Schedule, reason: str) -> list[Event]:
    return orders.cancel_entries(cause, reason, schedule.index, schedule.terms.side)


def advance(orders: Orders, entry: Event) -> list[Event]:
    """Make the moves that a journal entry calls for, unless something that followed from it has ended the schedule."""
    due = [each for each in orders.state.schedules.values() if each.is_due or _is_unwanted(orders, each)]
    return [answer for schedule in due for answer in _make_move(orders, entry, schedule)]


def _is_unwanted(orders: Orders, schedule: Schedule) -> bool:
    trade = orders.view.strategy.ladders.of[orders.view.leads[schedule.index]].trades.get(schedule.terms.id)
    return trade is not None and trade.is_unwanted


def _why_over(orders: Orders, schedule: Schedule, now: int) -> str:
    """Return why a schedule ends whatever the price is, or an empty string."""
    if not schedule.left:
        return "filled"
    if _is_unwanted(orders, schedule):
        return NOT_WANTED
    return "the venue is closed" if 0 < schedule.terms.closes_at <= now else ""


def _make_move(orders: Orders, cause: Event, schedule: Schedule) -> list[Event]:
    schedule.is_due = False
    k = schedule.index
    if reason := _why_over(orders, schedule, cause.observed_at):
        return _end(orders, cause, schedule, reason)
    is_stale = orders.view.price_age(k, cause.observed_at) > orders.view.risk.limits.max_price_age_s * NS_PER_S
    precedes_bar = isinstance(cause, OrderAnswer) and schedule.step < orders.book.execution.steps
    if schedule.waits_until or (is_stale and precedes_bar):
        return []
    if is_stale:
        return _end(orders, cause, schedule, "stale price")
    if schedule.child in orders.state.working:
        return []
    instrument, price = orders.book.instruments[k].at(cause.observed_at), exact(orders.view.price(k))
    move = next_move(schedule, orders.book.execution, instrument, price)
    if isinstance(move, Child):
        return _send(orders, cause, schedule, move)
    return _end(orders, cause, schedule, move.reason) if isinstance(move, End) else []


def _send(orders: Orders, cause: Event, schedule: Schedule, child: Child) -> list[Event]:
    """Request a child. A limit expires with the last step, so it does not outlast a desk that has crashed."""
    if child.limit is None and _awaits_vote(orders, schedule, cause.observed_at):
        schedule.waits_until = cause.observed_at + BAR_POLL_NS
        orders.time_schedules()
        return []
    settings, limits = orders.book.execution, orders.view.risk.limits
    view, k = orders.view, schedule.index
    at_market = view.clocks[k].after(view.priced_at(k), fill_timeout_s(limits, orders.book.features.bar_s) * NS_PER_S)
    expires_at = min(orders.start_of(schedule, settings.steps) if child.limit else at_market, LATEST_NS)
    terms = replace(
        schedule.terms,
        quantity=child.quantity,
        limit_price=child.limit,
        place_by=view.opens_at(k, cause.observed_at) + limits.max_order_delay_s * NS_PER_S,
        expires_at=before_close(expires_at, schedule.terms.closes_at),
    )
    requests = orders.enter(cause, terms, part_of=schedule.terms.quantity)
    schedule.child, schedule.sent_in = requests[-1].id, schedule.step
    schedule.has_crossed = child.limit is None
    return requests


def on_position_changed(orders: Orders, event: PositionChanged) -> list[Event]:
    """End a schedule whose stop or target has traded, or whose working child turns out to be too large."""
    order = orders.state.known(event.order)
    if order and (schedule := orders.state.schedules.get(order.approval)):
        if order.role != "entry":
            return _end(orders, event, schedule, f"its {order.role} has traded")
        if event.order != schedule.child:
            return _end(orders, event, schedule, "a fill was reported after its order had ended")
        if event.order not in orders.state.working:
            orders.wake(schedule)
    return []
