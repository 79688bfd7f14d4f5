"""Approves simultaneous entries together: divides the headroom and the cash among them, and cuts their sizes.

A *slot* is room for one position under `max_positions`. A *grant* is an entry's share of a limit's headroom.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.progress import approve_entry_quantity
from quorum.agents.goals.sizer import is_too_small
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import NO_ROOM, WAITING_FOR_EXITS, Rejection
from quorum.agents.risk import approvals, cash, checks, decisions, slots
from quorum.agents.risk.enabled_checks import enabled_count_checks, enabled_entry_checks
from quorum.agents.risk.headroom import (
    Allocation,
    ApprovedSize,
    Headroom,
    LimitHeadroom,
    NotionalByEntry,
    PendingReduction,
)
from quorum.agents.risk.limits import Exposure, Limit, exposure_of
from quorum.ledger.money import UNLIMITED, ZERO, figure, floor_to_step, level_on_tick, plain, to_cent
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.decisions import Checked, Clamp, TradeApproved

_LAST_DIGIT_TOLERANCE = Decimal("1.0000000000000000000000001")
"""A quotient may be too small in its last digit. This factor keeps that from rounding a quantity down by a lot."""


def approve_entries(
    desk: Desk, entries: list[OrderIntent], equity: Decimal
) -> Iterator[tuple[OrderIntent, TradeApproved]]:
    """Fit checked entries under the limits, and yield those that are approved. Place each before taking the next.

    If they do not all fit, they wait for pending exits, and are then cut in proportion. Under `max_positions`, only as
    many new positions go ahead as fit whole.
    """
    if not desk.limits.max_positions:
        if entries:
            yield from _approve_batch(desk, entries, equity)
        return

    # An entry that got a slot may still be rejected. The next round gives its slot to another.
    remaining = entries
    while remaining:
        batch, remaining = _fill_free_slots(desk, remaining, equity)
        yield from _approve_batch(desk, batch, equity)


def dry_run(desk: Desk, entry: OrderIntent) -> ApprovedSize | Rejection:
    """Return the size that the checks and limits would allow one entry, or its rejection. Nothing is logged."""
    if rejection := checks.restriction_rejection(desk, entry.instrument):
        return rejection
    for list_checks in enabled_entry_checks, enabled_count_checks:
        enabled_checks = desk.cached(list_checks)
        if rejection := checks.run_checks(desk, entry, enabled_checks).rejection:
            return rejection
    headroom = Headroom(desk, max(valuation.equity(desk), ZERO))
    return _cut_to_limits(headroom, entry, Allocation())


# Choosing the new positions under `max_positions`


def _fill_free_slots(
    desk: Desk, entries: list[OrderIntent], equity: Decimal
) -> tuple[list[OrderIntent], list[OrderIntent]]:
    """Split entries into a batch that fits `max_positions` and the headroom, and the rest, which await its outcome.

    A slot is room for one position under `max_positions`. If no entry fits, all are returned as the batch, so that
    each gets its rejection.
    """
    # Entries for a position that the book already has need no slot. A new position may have several, one for each leg.
    batch = []
    entries_by_new_position: dict[InstrumentState, list[OrderIntent]] = {}
    for entry in entries:
        if slots.needs_slot(desk.limits, entry.instrument):
            entries_by_new_position.setdefault(entry.instrument, []).append(entry)
        else:
            batch.append(entry)

    headroom = Headroom(desk, equity)
    free_slots = desk.decimal_limits["max_positions"] - len(slots.symbols_with_slot(desk))
    opening_entries: list[OrderIntent] = []  # the first entry of each new position in the batch
    waiting: list[OrderIntent] = []

    # The position with the largest first leg goes first. Equal ones stay in the order of their names.
    for position_entries in sorted(entries_by_new_position.values(), key=lambda legs: -legs[0].leg.size):
        opening_entry = position_entries[0]
        has_slot = len(opening_entries) < free_slots
        if has_slot and _try_to_fit(headroom, batch + position_entries, [*opening_entries, opening_entry]):
            batch += position_entries
            opening_entries.append(opening_entry)
        else:
            waiting += position_entries
    return (batch, waiting) if batch else (waiting, [])


def _try_to_fit(headroom: Headroom, batch: list[OrderIntent], opening_entries: list[OrderIntent]) -> bool:
    """Return whether all `opening_entries` keep nearly their full size if `batch` shares the headroom and the cash.

    They are the entries of the batch that open new positions. Dividing the cash sets each purchase's `max_cost`.
    """
    allocation = _allocate_headroom(headroom, batch)
    cash.assign_max_costs(headroom.desk, batch)
    return not any(_partial_position_rejection(headroom, entry, allocation) for entry in opening_entries)


def _partial_position_rejection(headroom: Headroom, entry: OrderIntent, allocation: Allocation) -> Rejection | None:
    """Return a rejection if other positions leave too little headroom or cash to enter a new position nearly in full.

    Under `max_positions`, a sliver of a position would keep out another that could be entered whole.
    """
    exposure = _exposure_at_entry_price(headroom.desk, entry)
    rooms = list(headroom.for_entry(exposure, entry.params.side))  # the room left under each limit

    # A limit on the instrument itself, such as `max_position_pct`, says what a whole position is.
    instrument_caps = [room.free_notional for room in rooms if not room.limit.is_shared]
    whole_notional = min([entry.quantity * exposure.unit_value, *instrument_caps])
    min_notional = slots.MIN_SHARE_OF_WHOLE * whole_notional

    # Where simultaneous entries compete for a limit, this one may use only the share that it was granted.
    for room in rooms:
        grants = allocation.grants_by_limit.get(room.limit, {})
        granted = grants.get((entry.instrument.name, entry.params.side), room.free_notional)
        if min(granted, room.free_notional) < min_notional:
            usage = room.usage_text(min_notional, headroom.equity)
            return Rejection(NO_ROOM, room.limit.name, room.limit.value_text, usage)
    if entry.max_cost is not None and entry.max_cost < min_notional:
        return Rejection(NO_ROOM)
    return None


# Approving a batch


def _approve_batch(
    desk: Desk, entries: list[OrderIntent], equity: Decimal
) -> Iterator[tuple[OrderIntent, TradeApproved]]:
    """Divide the headroom and the cash among simultaneous entries, and yield those that are approved."""
    headroom = Headroom(desk, equity)
    can_compete = len(desk.instrument_list) > 1
    allocation = _allocate_headroom(headroom, entries) if can_compete else Allocation()
    # An entry that a limit cuts may wait for exits and cancels that are under way, counted from the oldest of them.
    freeing_orders_by_limit = {
        limit: headroom.oldest_orders_that_free_headroom(limit) for limit in allocation.grants_by_limit
    }
    cash.assign_max_costs(desk, entries)

    sides_awaiting_answer = set()
    for entry in entries:
        # A leg is sized on top of those before it, so it waits for the answer about them.
        instrument = entry.instrument
        if (instrument, entry.leg.side) in sides_awaiting_answer:
            continue

        # An entry that waits for headroom comes back as a rejection, which is tried again once the exits have filled.
        size = _size_or_reject(headroom, entry, allocation, freeing_orders_by_limit)
        outcome = approvals.obtain_approvals(desk, entry, size) if isinstance(size, ApprovedSize) else size
        if outcome is None:  # a person or the user's risk file has been asked
            sides_awaiting_answer.add((instrument, entry.leg.side))
        elif isinstance(outcome, Rejection):
            decisions.reject(desk, entry, outcome, entry.previous_deferral)
        else:
            yield entry, _approve(headroom, entry, outcome, allocation)
            headroom.invalidate(instrument)  # the caller has placed the order by now


def _allocate_headroom(headroom: Headroom, entries: list[OrderIntent]) -> Allocation:
    """Return how the headroom under the book-wide limits is divided among simultaneous entries."""
    requested: NotionalByEntry = {}
    exposures: dict[str, Exposure] = {}
    for entry in entries:
        name = entry.instrument.name
        side = entry.params.side
        exposure = _exposure_at_entry_price(headroom.desk, entry)
        exposures[name] = exposure

        # No entry requests more than the limits on its instrument allow, or it would take the others' share.
        earlier_legs_notional = requested.get((name, side), ZERO)
        notional = entry.quantity * exposure.unit_value
        for limit in headroom.limits:
            if not limit.is_shared:
                # A limit whose headroom returns with each fill, such as that on order size, applies afresh to each leg.
                usage = ZERO if limit.is_temporary else limit.usage_before_entry(exposure, side) + earlier_legs_notional
                notional = min(notional, limit.capacity(headroom.equity) - usage)
        requested[name, side] = earlier_legs_notional + max(notional, ZERO)
    return headroom.allocate(requested, exposures)


def _size_or_reject(
    headroom: Headroom,
    entry: OrderIntent,
    allocation: Allocation,
    freeing_orders_by_limit: dict[Limit, list[PendingReduction]],
) -> ApprovedSize | Rejection:
    """Return the size that the limits allow an entry, or its rejection.

    If exits or cancels in other instruments are about to free headroom that it lacks, the entry is not cut. It is
    rejected with `WAITING_FOR_EXITS`, for a limited time. `freeing_orders_by_limit` has the oldest such orders for each
    limit that cannot fit all entries.
    """
    desk = headroom.desk
    instrument = entry.instrument
    deferral = entry.previous_deferral
    waiting_since = deferral.awaits_exits_since if deferral and deferral.awaits_exits_since else desk.now

    expects_more_headroom = False
    for limit, grants in allocation.grants_by_limit.items():
        placed_times = [
            order.placed_at for order in freeing_orders_by_limit[limit] if order.instrument_name != instrument.name
        ]
        competes_for_limit = (instrument.name, entry.params.side) in grants
        if not (placed_times and competes_for_limit):
            continue
        expects_more_headroom = True

        # Only orders from before the wait began count. A portfolio that rebalances with each bar always has new exits,
        # and its entries would wait for ever.
        has_earlier_reduction = min(placed_times) <= waiting_since
        if has_earlier_reduction and desk.now < decisions.exit_wait_ends_at(instrument, waiting_since, desk.bar_s):
            return Rejection(WAITING_FOR_EXITS, limit.name, figure(limit.value))

    # The limits on counts are checked only now, because each approval in this batch counts towards them.
    if rejection := checks.check_entry(desk, entry, desk.cached(enabled_count_checks)):
        return rejection

    # When its wait has ended, a portfolio's entry takes the headroom that there is, and orders the rest later.
    size = _cut_to_limits(headroom, entry, allocation)
    if expects_more_headroom and isinstance(size, ApprovedSize) and instrument.goal.unit == "weight":
        size.is_final = False  # the goal does not settle for the cut size
    return size


def _approve(headroom: Headroom, entry: OrderIntent, size: ApprovedSize, allocation: Allocation) -> TradeApproved:
    """Log an entry's approval at this size, deduct it from its share of the headroom, and update its goal."""
    instrument = entry.instrument
    notional = size.quantity * size.unit_value
    for room in size.rooms:  # one for each limit that the entry uses
        limit = room.limit
        usage = room.usage_text(notional, headroom.equity)
        entry.passed_checks.append(Checked(limit=limit.name, limit_value=limit.value_text, value=usage))

        # The instrument's later legs get only what is left of its share.
        if limit in allocation.grants_by_limit:
            allocation.grants_by_limit[limit][instrument.name, entry.leg.side] -= notional

    # The goal settles for a final size, so that what was cut is not ordered later. A leg's quantity is the whole
    # position, so it shrinks by the cut.
    if size.is_final:
        approve_entry_quantity(instrument, entry.leg, entry.leg.quantity - entry.quantity + size.quantity)
    return decisions.approve_entry(headroom.desk, entry, size)


# Cutting one entry


def _cut_to_limits(headroom: Headroom, entry: OrderIntent, allocation: Allocation) -> ApprovedSize | Rejection:
    """Cut an entry to the headroom under each limit, and to whole lots. Return that size, or a rejection if too small.

    `allocation` has the entry's granted share of each limit for which simultaneous entries compete.
    """
    desk = headroom.desk
    instrument = entry.instrument
    params = entry.params
    side = params.side

    # Under `max_positions`, a new position is entered nearly whole or not at all.
    if slots.needs_slot(desk.limits, instrument) and (
        rejection := _partial_position_rejection(headroom, entry, allocation)
    ):
        return rejection

    exposure = _exposure_at_entry_price(desk, entry)
    unit_value = exposure.unit_value

    # The venue applies its minimum notional at the order's limit, else at its trigger, else at the last price. An entry
    # at the market may still get a limit, from the book's execution style or from its price collar.
    limit_price = params.limit or entry.execution_style_limit or checks.collar_price(desk, instrument, params)
    order_price = limit_price or params.trigger or exposure.price

    # Each limit in turn cuts the notional to the room that is left under it, and each cut is logged as a clamp.
    rooms = list(headroom.for_entry(exposure, side))
    notional = entry.quantity * unit_value
    clamps = list(entry.leg.clamps)
    tightest = None
    for room in rooms:
        limit = room.limit
        allowed = room.free_notional
        if limit in allocation.grants_by_limit:
            # Simultaneous entries compete for this limit. Each is granted at least the smallest order, because if all
            # shares were too small to trade, nobody would use the headroom.
            granted = allocation.grants_by_limit[limit][instrument.name, side]
            allowed = min(allowed, max(granted, _min_order_quantity(instrument.spec, order_price) * unit_value))
        if notional > allowed * _LAST_DIGIT_TOLERANCE:
            before = to_cent(notional)
            notional = max(allowed, ZERO)
            clamps.append(Clamp(limit=limit.name, value=plain(limit.value), before=before, after=to_cent(notional)))
            tightest = limit

    # The tolerance makes up for a quotient that is too small in its last digit, which would cost a whole lot.
    quantity = floor_to_step(notional * _LAST_DIGIT_TOLERANCE / unit_value, instrument.spec.lot_size)
    if is_too_small(instrument, quantity, order_price):
        min_quantity = _min_order_quantity(instrument.spec, order_price) or instrument.spec.lot_size
        exhausted_limits = (
            _exhausted_limits(rooms, min_quantity * unit_value, headroom.equity) if desk.limits.log_checks else ()
        )
        return _too_small_rejection(instrument.spec, headroom.equity, tightest, quantity, notional, exhausted_limits)

    # The goal usually settles for the cut size. But a portfolio weight or a futures roll orders the rest later, if it
    # was cut by a limit whose headroom returns as orders fill, such as that on one order's size.
    is_roll = instrument.trade is not None and instrument.trade.pending_roll is not None
    enters_in_steps = instrument.goal.unit == "weight" or is_roll
    is_cut_temporary = tightest is not None and tightest.is_temporary
    is_final = not (enters_in_steps and is_cut_temporary)

    max_notional = _max_notional_at_fill(rooms, allocation, exposure.notional_on(side), notional)
    return ApprovedSize(quantity, unit_value, order_price, max_notional, clamps, rooms, is_final)


def _exposure_at_entry_price(desk: Desk, entry: OrderIntent) -> Exposure:
    """Return the exposure that an entry adds to, valued at the entry's price if that lies above the market."""
    params = entry.params

    # Only a buy stop and a sell limit wait for a higher price.
    if params.trigger:
        price_above_market = params.trigger if params.side > 0 else None
    else:
        price_above_market = params.limit if params.side < 0 else None

    # The exposure is valued at the higher of the market price and the one given here, so zero leaves the market price.
    return exposure_of(desk, entry.instrument, price_above_market or ZERO)


def _max_notional_at_fill(
    rooms: list[LimitHeadroom], allocation: Allocation, position_notional: Decimal, entry_notional: Decimal
) -> Decimal:
    """Return the most that a position may be worth once an entry has filled, however far the price has risen."""
    max_notional = UNLIMITED
    for room in rooms:
        if not room.limit.depends_on_fill_price:
            continue

        # A higher price may use this entry's share of a limit's spare headroom, but not that of simultaneous entries.
        # The growth factor, which is at least 1, is the multiple of its notional that uses up that share.
        max_fill_notional = room.free_notional
        if room.limit in allocation.max_growth_factors:
            max_fill_notional = min(max_fill_notional, entry_notional * allocation.max_growth_factors[room.limit])
        max_notional = min(max_notional, position_notional + max_fill_notional)
    return max_notional


def _exhausted_limits(rooms: list[LimitHeadroom], min_notional: Decimal, equity: Decimal) -> tuple[Checked, ...]:
    """Return the limits that even the smallest order would break, each with the usage that it would then have."""
    return tuple(
        Checked(
            limit=room.limit.name,
            limit_value=room.limit.value_text,
            value=room.usage_text(min_notional, equity),
            reason="too small",
        )
        for room in rooms
        if room.free_notional < min_notional
    )


def _too_small_rejection(
    spec: Instrument,
    equity: Decimal,
    tightest: Limit | None,
    quantity: Decimal,
    notional: Decimal,
    exhausted_limits: tuple[Checked, ...],
) -> Rejection:
    """Return the rejection of an entry that is below the venue's minimum.

    It names the `tightest` limit that has cut the entry, or the venue's minimum if none has. For the log, it also lists
    the `exhausted_limits`, which even the smallest order would break.
    """
    if equity == 0:
        return Rejection("no equity is left")
    if tightest:
        limit_name = tightest.name
        limit_value = tightest.value
    else:
        # A quantity of 0 was rounded down from less than one lot.
        limit_name = "lot_size" if quantity == 0 else "min_notional"
        limit_value = getattr(spec, limit_name)
    return Rejection("too small", limit_name, f"{plain(limit_value):f}", str(to_cent(notional)), exhausted_limits)


def _min_order_quantity(spec: Instrument, price: Decimal) -> Decimal:
    """Return the smallest quantity, in whole lots, that reaches the venue's minimum notional; 0 if it has none."""
    unrounded_quantity = spec.min_notional / (price * spec.multiplier)
    # The rounding of prices to ticks also serves for lots. A `side` of 1 rounds up.
    return level_on_tick(unrounded_quantity, spec.lot_size, side=1) or ZERO
