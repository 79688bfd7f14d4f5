"""Decides whether and when an entry is sent or withdrawn. `entry_checks.py` has the rules, `entry_orders.py` the size.

A stop entry is held by the executor, and sent when a quote reaches its trigger. If it rested at the venue, it would
fill without a fresh check of the limits, the price and the position.
"""

from collections.abc import Iterable, Iterator

from quorum.agents.executor import auctions, buying_power, log, prices
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import FAST_POLL_NS, POLL_NS, RECONCILE_NS
from quorum.agents.executor.entry_checks import (
    AGAINST_OWNER,
    BESIDE_OWNER,
    UNREADABLE,
    opposes_owner,
    stops_of,
    why_rejected,
    why_unprotectable,
)
from quorum.agents.executor.entry_orders import PRICE_MARGIN, plan_or_end_entry, worst_unit_notional
from quorum.agents.executor.instrument import TradedInstrument, backed_quantity
from quorum.agents.executor.messages import Find, ReadHoldings, ReadOrders, ReadQuote
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.protective_orders import active_protective_orders, are_stops_lifted_for_add
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import ZERO, floor_to_step, plain
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import (
    NO_POWER,
    TAKEN_OVER,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    role_name,
)

MAX_UNRECONCILED_NS = 5 * RECONCILE_NS
AWAITS_SALE = "the orders that would free the buying power for it have not filled yet"


def update_entries(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Update the status of an instrument's entry orders, without calling the venue."""
    for entry in [order for order in instrument.orders.values() if order.role == "entry"]:
        # An entry must not go on filling once its own stop or take-profit closes the position.
        for order in instrument.orders.values():
            if order.is_triggered and order.lot_id == entry.lot_id:
                entry.cancel_reason = entry.cancel_reason or f"its {role_name(order.role)} has triggered"

        # While its order at the venue may still trade, an entry can only be marked for canceling.
        if instrument.placements_of(entry):
            entry.cancel_reason = entry.cancel_reason or _why_withdrawn(state, instrument, entry)
        elif entry.request.takeover_price:
            _take_over(state, instrument, entry)
        else:
            _update_entry_not_at_venue(state, instrument, entry)


def _take_over(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> None:
    """Report a fill that moves a position from the account's owner to the book. Nothing is sent to the venue.

    It waits until book and venue are reconciled, and fills no more than the account really holds. A holding that could
    get no stop is left to the owner.
    """
    if not entry.is_wanted or instrument.first_reconciled_at == 0 or _must_wait(state, instrument, entry):
        return

    request = entry.request
    held = backed_quantity(SIGN[request.side] * request.quantity, instrument.owner_holding)
    quantity = floor_to_step(held, instrument.market.lot_size)
    if quantity == ZERO:
        log.end_order(state, entry, OrderRejected, "the account does not hold the position to take over")
        return
    if obstacle := why_unprotectable(instrument, entry, quantity):
        text = f"the holding is left to you, because it could get no stop: {obstacle}"
        advice = "To have it taken over, remove the cause, change its stop in `holdings`, and apply the book again."
        log.report_mismatch(state, VenueMismatch("stop", request.instrument, text, advice, halts=False))
        log.end_order(state, entry, OrderRejected, obstacle)
        return

    log.accept_order(state, entry)
    log.write_event(
        state,
        OrderFilled,
        request.id + TAKEN_OVER,
        request.instrument,
        order=request.id,
        side=request.side,
        quantity=plain(quantity),
        price=request.takeover_price,
        fee=ZERO,
        leaves_quantity=ZERO,
    )


def _update_entry_not_at_venue(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> None:
    """End an entry without a working order at the venue if it may not be sent. Else watch a stop entry's trigger."""
    # An entry that has been at the venue is not sent again, so its unfilled quantity is canceled. For a stop entry,
    # `is_accepted` proves nothing, because the executor itself accepts it while it waits for the trigger.
    was_at_venue = entry.has_reached_venue if entry.request.is_stop_entry else entry.is_accepted
    if was_at_venue:
        # If the venue gave no reason for the unfilled quantity, the executor had cut the entry before sending it.
        why_smaller = NO_POWER if entry.lacks_buying_power else "the rest would exceed max_notional or the balance"
        log.end_order(state, entry, OrderCanceled, entry.last_venue_reason or why_smaller)
    elif entry.send_deadline < state.now:
        if entry.lacks_buying_power and buying_power.will_grow(state.instruments.values(), state.now):
            log.end_order(state, entry, OrderCanceled, AWAITS_SALE)
        else:
            log.end_order(state, entry, OrderExpired)
    elif rejection := why_rejected(state, instrument, entry):
        log.end_order(state, entry, OrderRejected, rejection)
    elif entry.request.is_stop_entry:
        log.accept_order(state, entry)
        prices.watch_level(instrument, entry, entry.request.trigger_price or ZERO, state.now)


def _why_withdrawn(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> str:
    """Return why an entry that is at the venue must be canceled, or an empty string."""
    if state.now < instrument.unreadable_ban_until:  # its fill might go unnoticed
        return UNREADABLE
    if state.is_stopping and stops_of(instrument, entry):
        return "the executor was stopped, and a fill would have had no stop"

    # A venue that forbids open buys and sells at once would reject the position's stop or exit beside an open entry.
    blocking = entries_blocking_close(instrument, are_stops_lifted=are_stops_lifted_for_add(state, instrument))
    if any(placement.order is entry and placement.is_open_and_booked for placement in blocking):
        return BESIDE_OWNER if instrument.owner_orders else "the venue takes no stop or exit while an entry is open"
    return AGAINST_OWNER if opposes_owner(instrument, entry) else ""


def entries_needing_stop(instrument: TradedInstrument) -> list[TrackedPlacement]:
    """Return the open entry orders that would need a stop placed if they filled.

    This includes entries with an attached stop, because that does not protect a partial fill.
    """
    return [
        placement
        for placement in instrument.working_placements.values()
        if placement.order.role == "entry" and stops_of(instrument, placement.order)
    ]


def entries_blocking_close(instrument: TradedInstrument, *, are_stops_lifted: bool = False) -> list[TrackedPlacement]:
    """Return the entries to cancel before a stop or an exit, at a venue that forbids open buys and sells at once.

    At such a venue, the position's stops are taken off for a few seconds to let an entry enlarge it. While
    `are_stops_lifted` for that, a stop displaces the entry only once it has triggered.
    """
    if not instrument.market.is_one_sided:
        return []

    # If the account's owner has an open order in the instrument, all entries are canceled.
    entries = [placement for placement in instrument.working_placements.values() if placement.order.role == "entry"]
    if instrument.owner_orders:
        return entries

    # These closing orders need to be at the venue now.
    closing_orders = [
        order
        for order, _, _ in active_protective_orders(instrument)
        if order.is_triggered or (order.role == "stop" and not are_stops_lifted)
    ]
    for order in instrument.orders.values():
        is_due_exit = order.is_market_exit or (order.is_limit_exit and order.level_reached_at != 0)
        if order.is_wanted and is_due_exit:
            closing_orders.append(order)
    return [entry for entry in entries if any(order.request.side != entry.params.side for order in closing_orders)]


def entry_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the next venue calls for entries: a quote if stop entries wait, and a step for the oldest due entry."""
    wanted = (order for order in instrument.orders.values() if order.role == "entry" and order.is_wanted)
    unsent = (entry for entry in wanted if not (instrument.placements_of(entry) or entry.request.takeover_price))
    sendable = [entry for entry in unsent if auctions.may_send_now(state, instrument, entry)]
    if any(entry.request.is_stop_entry for entry in sendable):
        yield VenueCall(Priority.POLL, ReadQuote(instrument.market.instrument), prices.next_read_at(instrument))

    # A stop entry is due only while the price is beyond its trigger.
    due_entries = (entry for entry in sendable if not entry.request.is_stop_entry or entry.level_reached_at != 0)
    oldest = next(due_entries, None)
    if oldest and not _must_wait(state, instrument, oldest):
        yield from _next_entry_call(state, instrument, oldest)


def resting_entry_lookups(instruments: Iterable[TradedInstrument]) -> Iterator[VenueCall]:
    """Yield lookups of the resting entries in turn, so that a fill gets its stop sooner than by regular polling."""
    # `lookup_s` is the time between two lookups that the venue's rate limit allows; 0 if it has no room for any.
    resting = [
        (instrument, placement)
        for instrument in instruments
        if instrument.market.lookup_s > 0 and instrument.is_reachable
        for placement in instrument.working_placements.values()
        if placement.order.role == "entry" and placement.is_open_and_booked
    ]

    for instrument, entry in resting:
        # All entries share one rate limit. With too many of them, regular polling is as fast.
        market = instrument.market
        interval_ns = int(market.lookup_s * len(resting) * NS_PER_S)
        if interval_ns >= POLL_NS:
            continue

        # If the venue forbids open buys and sells at once (`is_one_sided`), an order of the owner could block the stop.
        # So there all open orders are read, which shows the owner's too.
        if market.is_one_sided:
            yield VenueCall(Priority.POLL, ReadOrders(market.instrument), instrument.orders_read_at + interval_ns)
        else:
            yield VenueCall(Priority.POLL, Find(entry.params), max(entry.looked_up_at, entry.changed_at) + interval_ns)


def _next_entry_call(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> Iterator[VenueCall]:
    """Yield the next step for an entry: a quote or the buying power that it needs, or its placement."""
    # As a time, the entry's small arrival number is long past. So its calls are due at once, and the oldest entry wins.
    due_at = entry.arrival_number

    # The limit on the day's loss needs a recent price for every open position. With many positions an older one must
    # do, or the first quote would be stale again before the last is read.
    with_position = {traded_id: traded for traded_id, traded in state.instruments.items() if traded.position != ZERO}
    max_quote_age_ns = 2 * max(POLL_NS, len(with_position) * FAST_POLL_NS)
    for traded_id, traded in with_position.items():
        can_be_quoted = traded.is_listed_at_venue and not state.keeps_failing(ReadQuote, traded_id)
        if can_be_quoted and state.now - traded.quote_read_at > max_quote_age_ns:
            yield VenueCall(Priority.ENTER, ReadQuote(traded_id), due_at)
            return

    # If the venue has only an old price, the entry waits for a new one until its deadline.
    price = prices.market_price(instrument, entry.request.side, state.now)
    if price is None:
        read_at = prices.next_read_at(instrument)
        yield VenueCall(
            Priority.ENTER, ReadQuote(instrument.market.instrument), read_at if read_at > state.now else due_at
        )
        return

    cost = entry.remaining * worst_unit_notional(instrument.market, entry.request, price, PRICE_MARGIN)
    if buying_power.must_be_read(state, entry.request.side, cost):
        yield VenueCall(Priority.ENTER, ReadHoldings(), due_at)
        return

    planned = plan_or_end_entry(state, instrument, entry, price)
    if planned:
        yield VenueCall(Priority.ENTER, [planned], due_at)


def _must_wait(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    """Return whether an entry must wait: something is unclear, or an exit must free the position or the cash first."""
    # A recent reconciliation must have found book and venue in agreement, and nothing may be in doubt since.
    is_reconciliation_old = state.now - state.reconciled_at > MAX_UNRECONCILED_NS
    current_mismatches = state.rounds_by_mismatch.keys()  # even those that only one reconciliation has reported
    if is_reconciliation_old or any(mismatch.halts for mismatch in current_mismatches):
        return True
    if not (instrument.is_up_to_date and instrument.is_reachable) or instrument.orders_missing_from_log:
        return True

    # The account's number of shares has changed without a trade, as by a transfer. If the book opened a position before
    # that is settled, the change would look like a stock split, and halt the instrument.
    if instrument.has_shares and instrument.unexplained_change != ZERO:
        return True

    # At a venue that forbids open buys and sells at once (`is_one_sided`), a limit exit must be canceled first.
    placements = instrument.working_placements.values()
    if instrument.market.is_one_sided and any(placement.order.is_limit_exit for placement in placements):
        return True
    return _awaits_exit(state, instrument, entry)


def _awaits_exit(state: ExecutorState, entry_instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    """Return whether an entry must wait for a market exit: an earlier one, or for a stop entry any."""
    for instrument in state.instruments.values():
        for order in instrument.orders.values():
            goes_first = order.arrival_number < entry.arrival_number or entry.request.is_stop_entry
            if not (order.is_market_exit and goes_first):
                continue

            # An exit in another instrument only frees cash, so it holds the entry up for a short time at most.
            was_just_requested = state.now - order.request.observed_at < POLL_NS
            has_just_become_due = 0 <= state.now - order.request.place_from < POLL_NS
            if instrument is entry_instrument or was_just_requested or has_just_become_due:
                return True
    return False
