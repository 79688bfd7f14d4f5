"""Compares the entries and exits that a goal calls for with those that are working.

The result depends on the state alone, not on which event came last. No order knows which target, leg, rebalance or
roll it serves: orders are matched by their terms. What is no longer wanted is canceled first, and its successor waits
until it has ended, so the two never both fill.
"""

from decimal import Decimal

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals import auctions, votes
from quorum.agents.goals.levels import protection_of
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.orders.requests import cancel
from quorum.agents.policy.rejections import DAY_IS_ENDING, VETOED
from quorum.agents.state.orders import BackoffKind, Order, OrderParams
from quorum.ledger.money import ZERO

NOT_WANTED = "the strategy no longer wants it"
CANNOT_WAIT = "the trade no longer waits for the auction"


def is_backing_off(desk: Desk, instrument: InstrumentState, kind: BackoffKind) -> bool:
    """Return whether orders of this kind must wait after a rejection by the venue. If so, set a timer for the retry."""
    backoff = instrument.orders.backoffs.get(kind)
    if backoff is None or backoff.until <= desk.now:
        return False
    agenda.set_timer(desk, backoff.until, instrument)
    return True


def _leave_auctions(desk: Desk, instrument: InstrumentState) -> None:
    """Cancel the orders that wait for an auction if the trade must now happen sooner, as after the kill switch."""
    for order in instrument.orders.working.values():
        if order.awaits_auction_until > desk.now:
            place_from, _ = auctions.when_to_place(desk, instrument)
            if place_from < order.awaits_auction_until:
                cancel(desk, instrument, order, CANNOT_WAIT)


# Exits


def wanted_exits(desk: Desk, instrument: InstrumentState) -> dict[OrderParams, Decimal]:
    """Return the exit orders that should be open with their quantities: one at the market, and the scale-outs."""
    position = instrument.position.quantity
    if not position:
        return {}
    side = 1 if position > ZERO else -1
    held = abs(position)
    goal = instrument.goal
    ended_by = instrument.trade.ended_by if instrument.trade else None

    # Whatever the goal does not keep is closed at the market.
    stays = goal.side == side and not ended_by and not desk.restriction_on(instrument, "close")
    kept = min(held, goal.max_quantity) if stays else ZERO
    surplus = held - kept

    # A stop that has begun to fill closes its own part. A reversal does not rely on that, and sends its own exit.
    if ended_by not in (None, "target") and goal.side != -side:
        surplus -= _being_stopped(instrument)
    wanted = {OrderParams("exit", -side): surplus} if surplus > ZERO else {}

    # Each scale-out sells down to the quantity that is to remain at its price.
    for leg in goal.scale_outs:
        if kept > leg.quantity:
            params = OrderParams("exit", -side, leg.limit)
            wanted[params] = wanted.get(params, ZERO) + kept - leg.quantity
            kept = leg.quantity
    return wanted


def _being_stopped(instrument: InstrumentState) -> Decimal:
    """Return what is held by the lots whose stop has begun to fill. Such a stop goes on as a market order."""
    orders = instrument.orders
    stopped = [
        order.protects
        for order in orders.protective.values()
        if order.params.role == "stop" and order.has_filled and order.is_relied_on
    ]
    return sum((lot.quantity for entry, lot in orders.lots.items() if entry in stopped), ZERO)


def _exits_ahead_of_fills(instrument: InstrumentState) -> dict[OrderParams, Decimal]:
    """Return exits for the entries at the market. A daily bar shows their fills only when it is too late to leave."""
    orders = (x for x in instrument.orders.working.values() if not x.is_canceling)
    return {
        OrderParams("exit", -x.params.side): x.open_quantity
        for x in orders
        if x.params == OrderParams("entry", x.params.side)
    }


def reconcile_exits(desk: Desk, instrument: InstrumentState) -> dict[OrderParams, Decimal]:
    """Cancel the exit orders that are no longer wanted, and return those to place now.

    An exit whose cancel has no answer can still fill, so its successor waits. If the position must be closed, whatever
    those exits leave of it is sent at once.
    """
    orders = instrument.orders
    missing = wanted_exits(desk, instrument) if instrument.position.quantity else {}
    if not (missing or orders.working):
        return missing
    if orders.working:
        _leave_auctions(desk, instrument)

    # Just before the day ends, entries whose fills are not known yet get their exits in advance.
    position = instrument.position.quantity
    if (
        not position
        and DAY_IS_ENDING in instrument.restrictions
        and (instrument.position_with_entries(1) or instrument.position_with_entries(-1))
    ):
        return _exits_ahead_of_fills(instrument)

    # A working exit stays if it is not larger than wanted. One that closes everything may be, as it can only reduce.
    at_market = OrderParams("exit", -1 if position > ZERO else 1)
    closes_all = missing.get(at_market) == abs(position)
    canceling = ZERO
    for order in orders.working.values():
        if order.params.role != "exit":
            continue
        fits = order.open_quantity <= missing.get(order.params, ZERO) or (closes_all and order.params == at_market)
        if fits and not order.is_canceling and order.params in missing:
            missing[order.params] -= order.open_quantity
        else:
            cancel(desk, instrument, order, NOT_WANTED if position else "position closed")
            canceling += order.open_quantity

    # Exits that are being canceled may still fill, so only a forced close goes ahead, with what they leave.
    if canceling:
        if not (closes_all and must_close(desk, instrument)):
            return {}
        missing[at_market] -= canceling
    if orders.backoffs and is_backing_off(desk, instrument, "exit"):
        return {}

    # Less than one lot is sent only as the last of a position.
    lot_size = instrument.spec.lot_size
    return {params: left for params, left in missing.items() if left >= lot_size or (closes_all and left > ZERO)}


def must_close(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a position is closed by a restriction, such as the kill switch, or because its stop was hit."""
    is_stopped = instrument.trade is not None and instrument.trade.ended_by == "stop"
    return is_stopped or bool(desk.restriction_on(instrument, "close"))


# Entries


def missing_entries(instrument: InstrumentState) -> tuple[list[OrderIntent], list[Order]]:
    """Return the entry orders that are wanted but not open, and those that are open but no longer wanted.

    In a ladder, each order is for the difference from the step below. A step that is not yet approved is listed even if
    its quantity is zero, because sizing it again may change that.
    """
    goal = instrument.goal
    is_ending = instrument.trade is not None and instrument.trade.ended_by is not None
    wanted: list[OrderIntent] = []
    reached: dict[int, Decimal] = {}  # by side, the position once the entries listed so far have filled
    for leg in goal.entries:
        side = leg.side
        held = instrument.position_on(side)
        reached_below = reached.get(side, held)

        # A position does not grow while it is being reduced. A ladder does not go on until a reversal has opened it.
        is_reducing = held and (side != goal.side or held > goal.max_quantity or is_ending)
        is_behind_reversal = side in reached and instrument.position_on(-side)
        is_reached = leg.is_approved and leg.quantity <= reached_below
        if is_reducing or is_behind_reversal or is_reached:
            continue

        stop, take_profit = protection_of(instrument, leg)
        if leg is goal.market_leg:
            params = OrderParams("entry", side)
        else:
            params = OrderParams("entry", side, leg.limit, leg.trigger, stop, take_profit)
        reached[side] = max(leg.quantity, reached_below)
        wanted.append(OrderIntent(instrument, leg, params, reached[side] - reached_below, stop, take_profit))

    # Each working entry takes its quantity from the list, or else is unwanted.
    unwanted = []
    for order in instrument.orders.working.values():
        if order.params.role != "entry":
            continue
        entry = _served_by(instrument, order, wanted)
        if entry is None:
            unwanted.append(order)
            continue

        # What a market order leaves missing is entered only once that order has ended.
        entry.quantity -= order.open_quantity
        if not entry.quantity or not (order.params.limit or order.params.trigger):
            wanted.remove(entry)
    return wanted, unwanted


def _served_by(instrument: InstrumentState, order: Order, wanted: list[OrderIntent]) -> OrderIntent | None:
    """Return the first of the wanted entries that a working order serves, if any."""
    if order.is_canceling:
        return None
    for entry in wanted:
        # A partly filled order needs only the same side and prices. Its stop and take-profit may differ, because they
        # already follow the position's.
        goes_on = order.has_filled and order.params.is_entry(entry.leg.side, entry.leg.limit, entry.leg.trigger)
        if (goes_on or entry.params == order.params) and _has_fitting_size(instrument, order, entry):
            return entry
    return None


def _has_fitting_size(instrument: InstrumentState, order: Order, entry: OrderIntent) -> bool:
    """Return whether an order may stay. One that waits for a price is replaced if its leg is sized anew.

    A second order for the difference would have a stop and a minimum fee of its own. Only a roll enters in parts.
    """
    is_waiting = (order.params.limit or order.params.trigger) and not order.has_filled
    if is_waiting and not (entry.leg.is_approved or (instrument.trade and instrument.trade.rolled)):
        return order.open_quantity == entry.quantity
    return order.open_quantity <= entry.quantity


def awaits_own_exit(instrument: InstrumentState) -> bool:
    """Return whether an entry waits for the close of a position on its own side, which the strategy has left."""
    trade = instrument.trade
    return (
        trade is not None
        and trade.ended_by == "target"
        and any(x.side == trade.side for x in instrument.goal.resting_entries)
    )


def reconcile_entries(desk: Desk, instrument: InstrumentState) -> list[OrderIntent]:
    """Cancel the entry orders that are no longer wanted or allowed, and return the entries to send to the risk checks.

    None are returned while a cancel is pending, or while the book waits to retry after a rejection by the venue.
    """
    orders = instrument.orders
    missing, unwanted = missing_entries(instrument)
    if not (missing or orders.working):
        return missing
    for order in unwanted:
        cancel(desk, instrument, order, desk.restriction_on(instrument, "close") or NOT_WANTED)
    if orders.working or orders.backoffs:
        _cancel_barred_entries(desk, instrument)

    # The old order and its successor must never both fill.
    is_canceling = orders.working and any(order.is_canceling for order in orders.working.values())
    is_refused = orders.backoffs and any(is_backing_off(desk, instrument, role) for role in ("entry", "exit", "stop"))
    if is_canceling or is_refused or auctions.is_superseded(instrument):
        return []
    return [entry for entry in missing if _has_vote(desk, instrument, entry)] if desk.has_voters else missing


def _cancel_barred_entries(desk: Desk, instrument: InstrumentState) -> None:
    """Cancel the working entries that a restriction or the vote forbids, or that would be left without a stop."""
    barred = desk.restriction_on(instrument, "stop", "close")
    if instrument.orders.backoffs and is_backing_off(desk, instrument, "stop"):
        barred = "the venue refuses stops"
    for order in instrument.orders.working.values():
        if order.params.role != "entry":
            continue
        if barred:
            cancel(desk, instrument, order, barred)
        elif desk.has_voters and votes.vetoes(desk, instrument, order.params.side):
            cancel(desk, instrument, order, VETOED)


def _has_vote(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> bool:
    """Return whether the vote allows an entry now. If not, arrange to look again when that may have changed."""
    # A market order would fill before a veto could cancel it, so it waits for a vote that is about to come.
    if entry.leg is instrument.goal.market_leg:
        if asked_at := votes.question_before_open(desk, instrument):
            # It is not postponed, or a portfolio's entries elsewhere would miss their open.
            agenda.set_timer(desk, asked_at, instrument)
            return False
        if until := votes.awaited_until(desk, instrument):
            agenda.postpone(desk, instrument)
            agenda.set_timer(desk, until, instrument)
            return False

    if votes.allows_entry(desk, instrument, entry.leg.side):
        return True
    if desk.book.strategy.mode == "advisory":  # the veto ends when the vote expires
        agenda.set_timer(desk, instrument.signal.vote_ends_at, instrument)
    return False


# After a fill


def is_at_rest(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a decision on an instrument would change nothing, so that its last fill needs no clock event.

    That is so if a plain goal is reached, or will be by the entry that is still working. In doubt, the answer is no.
    """
    goal = instrument.goal
    orders = instrument.orders
    has_other_entries = not desk.open_entries.keys() <= orders.working.keys()
    if desk.needs_regular_decisions or desk.watches_losses or desk.exits or desk.scheduled or has_other_entries:
        return False

    has_levels = orders.protective or goal.levels or goal.resting_entries or goal.scale_outs
    is_restricted = (
        instrument.restrictions or desk.breakers.restrictions or instrument.doubted_fills or instrument.deferral
    )
    is_special = goal.source != "strategy" or instrument.spec.expiry or instrument.is_routed
    if has_levels or is_restricted or is_special:
        return False

    # A working exit has either filled in part, or is no longer wanted.
    if any(order.params.role == "exit" for order in orders.working.values()) or wanted_exits(desk, instrument):
        return False
    missing, unwanted = missing_entries(instrument)
    return not (missing or unwanted)
