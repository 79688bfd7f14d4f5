"""Updates an instrument's goal (its wanted position and orders) as orders fill, expire or are refused.

This must be recorded as it happens: a flat position alone does not show whether it was stopped out or never entered.
"""

from __future__ import annotations

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import auctions, missed, styles
from quorum.agents.goals.adoption import size_trims, state_levels
from quorum.agents.goals.levels import atr_distance, tightest
from quorum.agents.goals.votes import backing
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.policy.suggested_levels import on_side
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.trading import Ending, Lot, Managed, Order, SizedLeg, Terms, Trade, Why
from quorum.ledger.money import ZERO, distance_of, exact, level_on_tick
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import CUT_SHORT, DECLINED, PASSED, OrderFilled
from quorum.schemas.events.targets import Levels

_IN_WORDS: dict[Why, str] = {
    "stop": "its stop has closed the position",
    "take-profit": "its take-profit has closed the position",
    "time limit": "its time is up",
    "limit exit": "its limit exit has closed the position",
    "exit": "one of the book's exits closes the position",
    "closed": "its position was closed, and it has no entry left",
    "gone": "the instrument is not in the universe, is delisted, or expires",
    "passed": "its entry was rejected, because the price had passed its stop or its take-profit",
    "refused": "its entry was rejected",
    "manual": "after a manual trade, it must return something else before it enters again",
    "long only": "the instrument is not shortable",
}


def give_up(desk: Desk, holding: Holding, side: int, why: Why) -> None:
    """Stop wanting a long or a short position until the strategy's next target. An opposite stop entry stays active."""
    goal, trade = holding.goal, holding.trade
    if goal.side == side and why in ("passed", "time limit"):
        missed.report_unreached(desk, holding, _IN_WORDS[why])
    others = [leg for leg in goal.adds if leg.side != side]
    if goal.side == side or len(others) < len(goal.adds):
        goal.adds, holding.lead.signal.spent_side = others, side
        if goal.author == "strategy":
            end_signal(desk, holding, side, why)
    if goal.side == side:
        goal.side, goal.most, goal.now, goal.trims, goal.levels, goal.new_levels = 0, ZERO, None, [], None, None
        goal.reached = []
    if trade and trade.side == side:
        trade.ended_by, trade.rolled = why, None
        holding.trade = trade if holding.held(side) else None
    desk.touch(holding)


def end_signal(desk: Desk, holding: Holding, side: int, why: Why) -> None:
    """Mark the strategy's long or short signal as used up, as after a stop, so that it does not open the position
    again.
    """
    holding.ending, name = Ending(desk.seq, side, why, desk.now), holding.lead.name
    stated, goal = holding.lead.signal.stated, holding.goal
    auctions.drop_side(desk, holding, side)
    if stated and (goal.adds or goal.side == -side != 0):
        stated.side = -side
    elif stated and not stated.is_spent:
        stated.is_spent = True
        if stated.unit == "fraction":
            reason = f"the strategy wants flat: {_IN_WORDS[why]}"
            desk.emit(PositionWanted, name, desk.cause, instrument=name, position=0.0, reason=reason)


def drop_entries(holding: Holding) -> None:
    """Drop all unfilled entries and keep the position.

    The next target can enter again, even if it repeats the last one.
    """
    goal = holding.goal
    if goal.entries and holding.held(goal.side) <= goal.most:  # a fill that outruns its cancel stays, too
        goal.most = max(goal.most, min(holding.reach(goal.side), max(leg.quantity for leg in goal.entries)))
    goal.now, goal.adds, goal.reached, goal.lapses_at = None, [], [], NEVER
    goal.target = goal.target and replace(goal.target, legs=())


def drop_leg(desk: Desk, holding: Holding, leg: SizedLeg, why: Why = "refused") -> None:
    """Drop an entry permanently, with the larger steps of its ladder.

    If nothing is held yet, give up that whole direction.
    """
    goal, trade = holding.goal, holding.trade
    if trade and trade.side != leg.side:  # a reversal that may not enter still leaves at its trigger
        trade.stated_stop = tightest(trade.side, trade.stated_stop, leg.trigger)
    if not holding.reach(leg.side):
        give_up(desk, holding, leg.side, why)
        return
    if leg is goal.now:
        leg.quantity, leg.is_firm = min(leg.quantity, holding.held(leg.side)), True
    goal.adds = [each for each in goal.adds if each.side != leg.side or each.size < leg.size]


def give_up_all(desk: Desk, holding: Holding, why: Why) -> None:
    """Stop wanting any position, long or short, until the strategy's next target."""
    for side in 1, -1:
        give_up(desk, holding, side, why)


def pass_time(desk: Desk, holding: Holding) -> None:
    """Drop expired entries and end a wanted position at its time limit, or set a timer if that time is still ahead."""
    if holding.goal.lapses_at <= desk.now:
        drop_entries(holding)
    desk.wake(holding.goal.lapses_at, holding)
    target = holding.goal.target
    if target and target.until > desk.now:
        desk.wake(target.until, holding)
    elif target and target.until and holding.goal.timed_side:
        give_up(desk, holding, holding.goal.timed_side, "time limit")
    elif target and target.until:
        give_up_all(desk, holding, "time limit")


def settle_for(holding: Holding, leg: SizedLeg, quantity: Decimal) -> None:
    """Fix an entry's size at the position that risk has approved.

    A reduced size is final. Otherwise each new price could free a little room and cause another small order.
    """
    cut, leg.quantity, leg.is_firm = leg.quantity - quantity, quantity, True
    for above in holding.goal.adds if cut else ():
        if above.side == leg.side and above.size > leg.size and not above.is_firm:
            above.quantity -= cut


def follow_end(desk: Desk, holding: Holding, entry: Order, reason: str) -> None:
    """Decide what becomes of the unfilled rest of an entry order that has ended.

    If a limit or the balance left no room for the rest, the entry counts as complete. After a halt, and for a market
    entry, the rest is sized again before a retry. But if the price has already passed the stop or take-profit of an
    opening market entry, the trade is over, as if it had filled and closed at once. An entry that the account cannot
    take is dropped.
    """
    goal, terms, trade = holding.goal, entry.terms, holding.trade
    if goal.side != terms.side and not (entry.has_filled or terms.limit or terms.trigger):
        missed.report(desk, holding, terms.side, "the signal has ended before the venue filled the order")
    has_passed = reason == PASSED and goal.unit == "fraction" and not entry.is_canceling
    for leg in (goal.now, *goal.adds):
        if leg is None or not terms.is_entry(leg.side, leg.limit, leg.trigger):
            continue
        held = holding.held(leg.side)
        if reason in CUT_SHORT and trade and held and (leg.is_firm or not entry.has_filled):
            settle_for(holding, leg, min(leg.quantity, held))
            trade.size = leg.size if leg is goal.now else max(trade.size, leg.size)
            goal.adds = [each for each in goal.adds if each is not leg]
        elif has_passed and leg is goal.now and not holding.reach(leg.side):
            drop_leg(desk, holding, leg, "passed")
        elif (reason.startswith(DECLINED) and not entry.is_canceling) or goal.request:
            drop_leg(desk, holding, leg)
        elif styles.applies_to(desk, holding, leg) and not entry.is_canceling:
            _follow_limit_entry(holding, leg, entry)
        elif leg.quantity > held and (leg is goal.now or desk.constrained(holding, "stop", "close")):
            _retry(holding, leg)


def _follow_limit_entry(holding: Holding, leg: SizedLeg, entry: Order) -> None:
    """Settle for what a limit order under `execution.style` has filled. If that is nothing, try with the next bar."""
    held = holding.held(leg.side)
    if entry.has_filled and held:
        settle_for(holding, leg, min(leg.quantity, held))
    else:
        leg.waits_for_bar = holding.market.closed_until + 1
        _retry(holding, leg)


def _retry(holding: Holding, leg: SizedLeg) -> None:
    """Have the rest of an entry sized again before its next order. A futures roll keeps its quantity."""
    leg.is_firm = bool(holding.trade and holding.trade.rolled)
    holding.goal.sized_at = 0


def size_again(holding: Holding) -> None:
    """Discard the approved sizes of unfilled entries, so that they are computed again at current prices."""
    goal = holding.goal
    goal.sized_at = 0
    for leg in (goal.now, *goal.adds):
        if leg and leg.quantity > holding.held(leg.side):
            leg.is_firm = False
            leg.waits_for_bar = 0


def follow_adjustment(desk: Desk, holding: Holding, before: Decimal) -> None:
    """Lower the wanted quantity after a position has shrunk without our order, so that the difference is not bought
    back.

    Causes are a fee paid in the traded coin, a write-off, and a trade by someone else.
    """
    side, goal = 1 if before > ZERO else -1, holding.goal
    if not holding.held(side):
        give_up(desk, holding, side, "closed")
    elif goal.side == side:
        goal.most += (change := holding.held(side) - abs(before))
        for leg in (goal.now, *goal.adds):
            if leg and leg.side == side:
                leg.quantity += change
        size_trims(holding)


def follow_cash_out(desk: Desk, holding: Holding, side: int) -> None:
    """Update the wanted position after a corporate action has replaced the whole position with cash.

    The book stops wanting that `side`, unless an entry order is still open. Its fill then starts a new round trip.
    """
    if holding.reach(side):
        holding.trade = None
    else:
        give_up(desk, holding, side, "closed")


# Fills


def follow_fill(desk: Desk, holding: Holding, fill: OrderFilled, order: Order | None, before: Decimal) -> None:
    """Update the wanted position and the current round trip after a fill.

    `before` is the signed position before the fill.
    """
    side = 1 if fill.side == "buy" else -1
    if before * side < ZERO and order is None and holding.held(-side):  # the rest stays, with its stop
        follow_adjustment(desk, holding, before)
    elif before * side < ZERO:
        _reduced(desk, holding, -side, order, abs(before))
    if (lot := holding.orders.lots.get(fill.order)) and lot.held:
        _increased(desk, holding, fill, lot, max(before * side, ZERO))


def _reduced(desk: Desk, holding: Holding, side: int, order: Order | None, before: Decimal) -> None:
    goal, trade, held = holding.goal, holding.trade, holding.held(side)
    if trade and not trade.ended_by:
        if order and _is_abandoned(holding, trade, before):
            trade.ended_by = "target"
        elif order is None or order.protects:
            why: Why = "closed" if order is None else "stop" if order.terms.role == "stop" else "take-profit"
            give_up(desk, holding, side, why)
        elif order.terms.limit and order.terms.role == "exit" and goal.side == side:
            _trimmed(desk, holding, trade, order, before)
        elif trade.rolled:
            return
        elif goal.now and goal.side == side and goal.now.quantity == held:
            trade.size = goal.now.size
        else:
            trade.size *= float(held / before)
            if goal.unit == "weight":  # an older exit may have sold more than the newest weight allows
                size_again(holding)
    if not held:
        _closed(desk, holding, side)


def _closed(desk: Desk, holding: Holding, side: int) -> None:
    goal = holding.goal
    if holding.trade and holding.trade.ended_by not in (None, "target"):
        holding.lead.signal.spent_side = side  # a vote from before the last fill is no new signal
    holding.trade = None
    goal.adds, goal.reached = sorted([*goal.reached, *goal.adds], key=lambda leg: leg.size), []
    if goal.side == side and (goal.request or not (goal.now or goal.adds)):
        give_up(desk, holding, side, "closed")
    elif goal.side == side and all(leg.side != side for leg in goal.entries):  # nothing is left to reverse
        give_up_all(desk, holding, "closed")
    elif goal.side == side:  # a constraint has closed it, so it is entered afresh once that is lifted
        size_again(holding)


def _is_abandoned(holding: Holding, trade: Trade, held: Decimal) -> bool:
    """Return whether a rule has left a position, or has come back before the exit could be canceled.

    Once such a position shrinks, it is closed. The new signal gets an entry of its own, with a new stop. A weight
    keeps what is left.
    """
    if holding.goal.unit == "weight" or trade.rolled:
        return False
    at_market, orders = Terms("exit", -trade.side), holding.orders.working.values()
    is_recalled = any(x.is_canceling and x.terms == at_market and x.open >= held for x in orders)
    return is_recalled or holding.goal.side != trade.side


def _trimmed(desk: Desk, holding: Holding, trade: Trade, order: Order, before: Decimal) -> None:
    goal, held = holding.goal, holding.held(trade.side)
    if not held:
        give_up(desk, holding, trade.side, "limit exit")
        return
    trade.size *= float(held / before)
    for leg in goal.trims:
        if leg.limit == order.terms.limit and not order.open:  # an add may have left it more to close
            state_levels(goal, leg.levels)
    for leg in [leg for leg in goal.trims if held <= leg.quantity < before]:
        goal.trims.remove(leg)
        state_levels(goal, leg.levels)
        trade.size = leg.size if leg.quantity == held else trade.size
    goal.most, goal.now, goal.reached = min(goal.most, held), None, []
    if trade.rolled:
        trade.rolled = trade.rolled[0] - (before - held), trade.rolled[1]


def _increased(desk: Desk, holding: Holding, fill: OrderFilled, lot: Lot, before: Decimal) -> None:
    goal, side, held = holding.goal, lot.side, holding.held(lot.side)
    legs = [leg for leg in (goal.now, *goal.adds) if leg and leg.side == side and leg.quantity > before]
    trade = holding.trade if holding.trade and holding.trade.side == side else None
    if legs and not before and goal.side != side and not goal.now:  # of two stop entries, this one has filled first
        goal.side, goal.most, goal.levels, goal.new_levels, goal.trims = side, ZERO, None, None, []
        goal.adds = [leg for leg in goal.adds if leg.side == side]
    if trade is None:
        trade = holding.trade = _opened(desk, holding, fill, lot, legs[0] if legs else None)
    elif trade.rolled and not before:
        trade.entry_offset, trade.rolled, trade.size = trade.rolled[1] - fill.price, None, 0.0
    else:
        _added(trade, fill, lot, legs[0] if legs else None, float(before / held))
    if legs and goal.side == side and not trade.ended_by:
        _reach_legs(holding, trade, legs, before)
        before = legs[-1].quantity
    if held > before:  # no leg asks for this any more, but the next target must know that it is held
        trade.size += lot.size * float((held - before) / lot.ordered)


def _opened(desk: Desk, holding: Holding, fill: OrderFilled, lot: Lot, leg: SizedLeg | None) -> Trade:
    """Begin a trade with the levels that its entry was placed with."""
    side, goal, stop = lot.side, holding.goal, lot.stop.price if lot.stop else None
    trade = Trade(side, min(fill.occurred_at, desk.now), stated_stop=stop, stop=stop)
    trade.take_profit = lot.take_profit.price if lot.take_profit else None
    levels = leg and (goal.levels if leg is goal.now else leg.levels)
    trade.trail_pct = (levels and levels.trail_pct) or 0.0
    if desk.exits:
        atr = measured_atr(desk, holding)
        trade.managed = Managed(side=side, opened_at=trade.opened_at, first_price=side * fill.price, atr=atr)
        if not atr:
            text = "the ATR is not measured yet; any exits that count in ATRs wait for it"
            desk.alert("info", f"{holding.name}: {text}", holding.name)
    if stop and (trade.trail_pct or desk.book.sets_stop or desk.has_voters):
        tick, atrs = holding.instrument.at(desk.now).tick_size, desk.book.strategy.stop_atr
        distances = [atr_distance(holding, atrs, tick)] if atrs else []
        percents = trade.trail_pct, desk.book.exits.stop_pct
        distances += [distance_of(fill.price, exact(percent), tick) for percent in percents if percent]
        if (vote := backing(desk, holding, side)) and (voted := on_side(vote.stop_price, float(fill.price), -side)):
            distances.append(abs(fill.price - exact(voted)))
        if distances:
            trade.widest_stop = tightest(-side, stop, level_on_tick(fill.price - side * min(distances), tick, -side))
    return trade


def _added(trade: Trade, fill: OrderFilled, lot: Lot, leg: SizedLeg | None, share_before: float) -> None:
    if lot.held == fill.quantity and not (leg and leg.has_filled):
        trade.adds += 1
    stop = lot.stop.price if lot.stop and lot.held == fill.quantity else None
    if stop and not trade.stop:  # it would end the whole position, so it protects all of it, and later adds too
        trade.stop = trade.stated_stop = stop
    elif stop and tightest(trade.side, trade.stop, stop) != trade.stop:
        trade.stops[fill.order] = stop
    if trade.adds:
        trade.entry_offset *= exact(share_before)


def _reach_legs(holding: Holding, trade: Trade, legs: list[SizedLeg], before: Decimal) -> None:
    """Count an increase towards the legs above the earlier position, and drop the resting ones that it completes."""
    goal, held = holding.goal, holding.held(trade.side)
    for leg in legs:
        if not leg.has_filled and leg.size > trade.size:
            added = 1.0 - trade.size / leg.size
            trade.vote_factor += added * (leg.vote_factor - trade.vote_factor)
        leg.has_filled = True
        if leg is not goal.now:
            state_levels(goal, leg.levels)
        elif leg.levels and trade.adds:  # the average price has changed
            state_levels(goal, Levels(stop_pct=leg.levels.stop_pct, take_profit_pct=leg.levels.take_profit_pct))
        if held < leg.quantity:
            trade.size += (leg.size - trade.size) * float((held - before) / (leg.quantity - before))
        else:
            trade.size, before, leg.is_firm = leg.size, leg.quantity, True
        if held <= leg.quantity:
            break
    goal.most = max(goal.most, min(held, legs[-1].quantity))
    if goal.adds:
        goal.reached += [leg for leg in goal.adds if leg.side == trade.side and leg.quantity <= held]
        goal.adds = [leg for leg in goal.adds if leg.side != trade.side or leg.quantity > held]
    size_trims(holding)
