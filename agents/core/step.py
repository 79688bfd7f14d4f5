"""How a journal becomes orders, from top to bottom.

    market data ─▶ see ────▶ prices, bars ─▶ (the strategy, outside) ─▶ targets
    other inputs ─▶ step ─▶ record: targets become goals, fills are booked, commands become constraints
    a clock tick ─▶ step ─▶ decide: breakers ─▶ goals ─▶ exits and stops ─▶ risk ─▶ entries

Inputs only change the state, and note which instruments they concern. A clock tick ends their moment, and only then
are orders placed and canceled. So the order of the inputs within a moment makes no difference, and after an outage
the book trades once, towards its newest goals. `desk.due` says when the host must journal the next tick.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import getcontext, setcontext
from math import inf

from quorum.agents.common.actions import DELISTED
from quorum.agents.common.money import CONTEXT, ZERO
from quorum.agents.common.order import NOT_RESTING
from quorum.agents.common.rejections import NO_LONGER_FITS
from quorum.agents.common.snapshot import NEVER
from quorum.agents.core import accounts
from quorum.agents.core.breakers import board, faults, losses, markets, operators, timetable, venue
from quorum.agents.core.desk import Desk, Holding
from quorum.agents.core.goals import adoption, levels, progress, restating
from quorum.agents.core.ingestion.corporate_actions import record_action
from quorum.agents.core.ingestion.prices import Row, record_row
from quorum.agents.core.orders import answers, requests
from quorum.agents.core.orders.protection import reconcile_protection
from quorum.agents.core.orders.reconciliation import reconcile_entries, reconcile_exits
from quorum.agents.core.risk import decisions, entries, reviews
from quorum.agents.core.state import Candle, Missing
from quorum.agents.core.targets import TargetsStated
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.control import (
    BacklogFound,
    BookPaused,
    BookResumed,
    ClockTicked,
    Command,
    KillSwitchPulled,
    RulesChanged,
)
from quorum.schemas.events.execution import (
    Booking,
    FundingPaid,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    PositionAdjusted,
)
from quorum.schemas.events.placements import DifferenceFound


def see(desk: Desk, row: Row) -> Sequence[Candle]:
    """Apply the next journal entry, which is market data, and return the bars that it closes.

    Most prices call for no decision. They stay in floats, and cause no event.
    """
    holding, observed_at = desk.listed[row[1]], row[4]
    market = holding.market
    price_before, close_before = market.price, market.close
    desk.seq = desk.priced_seq = desk.seq + 1
    if observed_at > desk.now:
        if desk.watches_losses:
            losses.note_peak(desk, observed_at)
        desk.now = observed_at
    closed = record_row(desk, holding, row)
    if desk.watches_losses:
        losses.follow_price(desk, holding, price_before)
    if desk.watches_prices:
        markets.measure_row(desk, holding, row, close_before)
    if market.bars >= holding.wake_bar or not holding.quiet_from <= market.price <= holding.quiet_to:
        desk.touch(holding)
    return closed


def step(desk: Desk, event: Event) -> list[Event]:
    """Apply any other journal entry, and return the events that follow from it."""
    hosts_context = getcontext()
    setcontext(CONTEXT)  # no decimal setting of the host program may change a cent
    try:
        desk.seq, desk.cause, desk.events = event.seq, event.id, []
        if event.observed_at > desk.now:
            if desk.watches_losses:
                losses.note_peak(desk, event.observed_at)
            desk.now = event.observed_at
        if type(event) is ClockTicked:
            decide(desk)
        else:
            record(desk, event)
    finally:
        setcontext(hosts_context)
    return desk.events


# Deciding


def decide(desk: Desk) -> None:
    """Bring the orders of every instrument that has changed into line with its goal and the limits."""
    # 1. Time passes, and the breakers judge the moment as a whole.
    desk.ring_timers()
    judge_book(desk)

    # 2. Each instrument gets its exits and stops, and loses the orders that it no longer wants.
    missing: dict[Holding, list[Missing]] = {}
    while desk.changed:  # more than once only after a roll or a halt
        for holding in map(desk.holdings.__getitem__, sorted(desk.changed)):
            advance(desk, holding)
            del desk.changed[holding.name]
            missing[holding] = reconcile(desk, holding)
    for holding in reviews.oversized(desk):
        requests.cancel_entries(desk, holding, NO_LONGER_FITS)
        missing[holding] = []

    # 3. The entries that are missing share the room under the limits.
    if any(missing.values()):
        for holding, entry, approval in entries.judge(desk, missing):
            requests.place_entry(desk, holding, entry, approval)
    desk.due = desk.now if desk.changed else desk.timers[0][0]


def judge_book(desk: Desk) -> None:
    """Mark equity if that is due, and trip and reset the breakers on the whole book."""
    if desk.now >= desk.accounts.mark_at:
        accounts.mark_equity(desk)
        if "invariant" not in desk.breakers.constraints and (problem := faults.unbalanced(desk)):
            board.halt(desk, desk.book.name, problem)
    if desk.breakers.breaches:
        board.trip_breached(desk)
    if desk.watches_losses:
        losses.check_equity(desk)  # before the resets, or yesterday's loss would trip its breaker again
    if desk.breakers.constraints:
        board.reset_expired(desk)
        if desk.watches_losses:
            losses.check_equity(desk)  # a loss may have outlasted its cooldown


def advance(desk: Desk, holding: Holding) -> None:
    """Let time and prices act on an instrument's constraints and on its goal."""
    holding.quiet_from, holding.quiet_to, holding.wake_bar = -inf, inf, NEVER
    if before := desk.predecessors.get(holding.name):  # it hands on its goal first, whichever name sorts first
        timetable.follow_timetable(desk, before)
        roll(desk, before)
    timetable.follow_timetable(desk, holding)
    if holding.doubted_fills and (problem := faults.implausible_fill(holding)):
        board.halt(desk, holding.name, problem)
    if limit_s := desk.book.breakers.max_data_gap_s:
        markets.measure_silence(desk, holding, limit_s)
    if holding.breaches:
        board.trip_breached(desk, holding)
    if holding.constraints:
        board.reset_expired(desk, holding)
        if timetable.is_gone(holding):
            progress.give_up_all(desk, holding, "closed")
        roll(desk, holding)
    progress.pass_time(desk, holding)
    if holding.goal.unit == "weight":
        adoption.size_late_reduction(desk, holding)


def reconcile(desk: Desk, holding: Holding) -> list[Missing]:
    """Place and cancel all that needs no room under the limits. Return the entries that an instrument lacks.

    While the book catches up, its goals may be out of date. It then only cancels, protects, and closes what it must.
    """
    is_current, trade = desk.now >= desk.breakers.catching_up_until, holding.trade
    if is_current:
        move_stop(desk, holding)
    else:
        desk.wake(desk.breakers.catching_up_until, holding)
    if is_current or desk.constrained(holding, "close") or (trade and trade.ended_by):
        for terms, quantity in reconcile_exits(desk, holding).items():
            requests.place_exit(desk, holding, terms, decisions.approve_exit(desk, holding, terms, quantity))
    missing = reconcile_entries(desk, holding)
    reconcile_protection(desk, holding)
    if not missing:
        holding.wait = None
    return missing if is_current else []


def move_stop(desk: Desk, holding: Holding) -> None:
    """Follow the goal's levels. A nearer stop applies at once, and a wider one if risk allows it."""
    trade = holding.trade
    if trade is None or trade.ended_by or trade.side != holding.goal.side:
        return
    stop = levels.wanted_stop(desk, holding, trade)
    if stop == trade.stop:
        return
    if levels.tightest(trade.side, trade.stop, stop) == stop or reviews.allows_wider_stop(desk, holding, trade, stop):
        levels.move_stop(trade, stop)
    else:
        levels.keep_stop(trade)


def roll(desk: Desk, future: Holding) -> None:
    """Remember the position in a future that is closed for its expiry, and then go on in the next contract."""
    successor = desk.holdings.get(future.instrument.roll_to)
    if not (successor and timetable.EXPIRING in future.constraints and timetable.NOT_CURRENT in successor.constraints):
        return
    if timetable.is_left(desk, future):
        restating.finish_roll(desk, future, successor)
        timetable.follow_timetable(desk, successor)
        desk.touch(successor)
    else:
        restating.begin_roll(future)


# Recording


def record(desk: Desk, event: Event) -> None:
    """Write an input into the state."""
    holding = desk.holdings.get(event.key)
    match event:
        case OrderAccepted() if holding:
            answers.record_acceptance(desk, holding, event.order)
            venue.count_answer(desk, is_rejection=False)
        case OrderFilled() | FundingPaid() | PositionAdjusted():
            record_booking(desk, holding, event)
        case TargetsStated():
            record_targets(desk, event)
        case OrderCanceled() | OrderRejected() | OrderExpired() if holding:
            record_end(desk, holding, event)
        case ActionTaken() if holding:
            record_corporate_action(desk, holding, event)
        case BacklogFound():
            operators.catch_up(desk, event)
        case DifferenceFound(halts=True):
            board.halt(desk, event.key, f"{event.text}. {event.advice.rstrip('.')}")
        case DifferenceFound():
            is_at_risk = event.about != "balance" and event.key in desk.active
            desk.alert("critical" if is_at_risk else "warning", f"{event.key}: {event.text}. {event.advice}", event.key)
        case Command() if operators.is_allowed(desk, event):
            record_command(desk, event)


def record_targets(desk: Desk, event: TargetsStated) -> None:
    """Make the strategy's targets the goals. An answer that is invalid or out of date changes nothing."""
    if problem := adoption.objection(desk, event):
        desk.alert("warning", f"the targets {event.id} were ignored: {problem}")
        return
    equity = max(desk.equity(), ZERO)
    adoption.adopt(desk, event, reviews.scale_weights(desk, event, equity) if event.unit == "weight" else 1.0, equity)


def record_booking(desk: Desk, holding: Holding | None, event: Booking) -> None:
    """Book a fill, a payment or an adjustment once, and take it into account in the orders and the goal."""
    if accounts.is_repeated(desk, event):
        return
    problem = faults.unbookable(desk, holding, event) if holding else "the book does not trade that"
    if problem or holding is None:
        board.halt(desk, event.key, f"{event.id} was not booked, because {problem}")
        return
    before, desk.priced_seq = holding.position.quantity, desk.seq
    if isinstance(event, OrderFilled):
        order = answers.find(holding, event.order)
        if problem := faults.wrong_fill(holding, event, order):
            board.halt(desk, holding.name, problem)
        elif order:
            faults.doubt_price(holding, event, order)
            venue.measure_slippage(desk, holding, order, event)
        pnl = accounts.book(desk, holding, event)
        answers.record_fill(desk, holding, event, order)
        progress.follow_fill(desk, holding, event, order, before)
    else:
        pnl = accounts.book(desk, holding, event)
        if (after := holding.position.quantity) and after * before <= ZERO:
            board.halt(desk, holding.name, f"an adjustment has turned a position of {before} into {after}")
        if before and after != before:
            answers.empty_lots(holding)
            progress.follow_adjustment(desk, holding, before)
    if pnl is not None:
        losses.count_trade(desk, pnl)
    if holding.instrument.roll_to:  # at once, so that the strategy sees this moment's bar with the rolled position
        roll(desk, holding)
    desk.touch(holding)
    desk.touch_waiting()


def record_end(desk: Desk, holding: Holding, event: OrderCanceled | OrderRejected | OrderExpired) -> None:
    """Note an order's end. Whatever its goal still calls for is placed again at the next decision."""
    order = answers.record_end(desk, holding, event.order)
    if order is None:
        return
    if isinstance(event, OrderRejected) and event.reason != NOT_RESTING and answers.is_needed(holding, order):
        venue.count_answer(desk, is_rejection=True)
    if not order.protects:
        desk.touch_waiting()
        if order.terms.role == "entry":
            progress.follow_end(desk, holding, order, event.reason if isinstance(event, OrderCanceled) else "")
    elif problem := faults.lost_stop(holding, order):
        board.halt(desk, holding.name, problem)


def record_corporate_action(desk: Desk, holding: Holding, event: ActionTaken) -> None:
    """Change the price, the position, the goal and the orders together, so that no breaker sees a jump."""
    is_late = holding.market.priced_at > event.occurred_at
    if (action := record_action(desk, holding, event)) is None:
        return
    accounts.book_corporate_action(desk, holding, action)
    markets.restate_moves(holding, action.factor)
    if action.action == "split":
        restating.split_goal(holding, action)
        answers.split_orders(holding, action)
        if is_late:
            board.halt(desk, holding.name, "its split was reported after its first new price")
    elif action.action == "delisting":
        timetable.keep_flat(holding, DELISTED)
    answers.empty_lots(holding)
    if action.held and not action.quantity:
        progress.give_up(desk, holding, 1 if action.held > ZERO else -1, "closed")
    desk.priced_seq = desk.seq
    desk.touch(holding)
    desk.touch_waiting()


def record_command(desk: Desk, event: Command) -> None:
    """Follow an operator's command. Entries that were approved before it never fill under the old terms."""
    match event:
        case BookPaused():
            operators.pause(desk, event)
        case KillSwitchPulled():
            operators.kill(desk, event)
        case BookResumed():
            operators.resume(desk, event)
        case RulesChanged():
            for holding in desk.listed if operators.change_limits(desk, event) else ():
                requests.cancel_entries(desk, holding, "new limits")
                progress.size_again(holding)
        case _:
            desk.alert("warning", f"the reconciling core does not follow {type(event).__name__} yet")
