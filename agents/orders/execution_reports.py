"""Records what the venue reports of the orders: acceptances, fills and ends. Nothing is placed or canceled here."""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.conversions import level_after_split
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders import stalls
from quorum.agents.policy.executor_kind import shows_real_executor
from quorum.agents.state.goals import PriceLevel
from quorum.agents.state.orders import Backoff, BackoffKind, EndedOrder, Lot, Order, Orders
from quorum.ledger.corporate_actions import price_after_split, quantity_after_split
from quorum.ledger.money import FINEST_TICK, ZERO, distance_of, plain
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import NO_CASH, OrderAccepted, OrderFilled

MAX_ENDED = 32
"""The number of an instrument's ended orders that are remembered. A fill of an older one halts the book."""
MAX_BACKOFF_S = 3_600
MAX_EXIT_BACKOFF_S = 60


def remember_if_real_executor(desk: Desk, record: Event) -> None:
    """Set `desk.has_seen_real_executor` if this record shows that the simulated exchange is not a live book's executor.

    The book's first settings may say so outright. An acceptance shows it by an id that the simulated exchange would not
    have given it.
    """
    if desk.is_live and shows_real_executor(record):
        desk.has_seen_real_executor = True


def record_acceptance(desk: Desk, instrument: InstrumentState, acceptance: OrderAccepted) -> None:
    """Record that the venue has accepted an order, and ask for a decision if that calls for one."""
    orders = instrument.orders
    remember_if_real_executor(desk, acceptance)

    # The stop or take-profit that this one replaces can now be canceled.
    if protective_order := orders.protective.get(acceptance.order):
        protective_order.is_accepted = True
        lot = orders.lots.get(protective_order.protects)
        if lot and lot.quantity != 0:
            agenda.mark_dirty(desk, instrument)
        return

    # A closing order's time to fill begins now. The next decision sets the timer for it.
    order = orders.working.get(acceptance.order)
    if order and stalls.can_stall(desk, instrument, order):
        order.progressed_at = desk.now
        agenda.mark_dirty(desk, instrument)


# Ends


def on_order_end(desk: Desk, instrument: InstrumentState, order_id: str, cancel_reason: str) -> Order | None:
    """Record that an order has ended before it was filled completely. Return it, or None if it had ended before."""
    orders = instrument.orders
    order = orders.working.pop(order_id, None) or orders.protective.pop(order_id, None)
    if order is None:
        return None
    desk.open_entries.pop(order_id, None)

    # A fill may still be reported after the end, so the order and its lot are remembered for a while.
    lot = orders.lots.get(order_id)
    orders.ended[order_id] = EndedOrder(order, replace(lot, quantity=ZERO) if lot else None)
    if len(orders.ended) > MAX_ENDED:
        oldest_id = next(iter(orders.ended))
        del orders.ended[oldest_id]

    # An end that the book did not expect counts as a rejection, and delays the next order of its kind.
    has_expired = order.placed_at < order.expires_at <= desk.now  # `expires_at` is 0 for an order that never expires
    # A post-only entry that would have crossed is priced again with the next bar, unless its goal has set the price.
    is_priced_again = order.is_post_only and not order.params.limit
    # A purchase that has filled until the cash ran out is complete.
    is_cut_to_cash = cancel_reason == NO_CASH and instrument.position_on(order.params.side) != 0
    is_expected = order.is_canceling or has_expired or is_priced_again or is_cut_to_cash
    if not is_expected and is_needed(instrument, order):
        _back_off(instrument.orders, order, desk.now, desk.seq)

    # The instrument's orders need a review, unless the book itself has canceled a stop or a take-profit. But if it
    # has canceled a triggered stop that stalled, an exit must now close the rest.
    is_canceled_protection = bool(order.protects) and order.is_canceling
    if order.has_stalled or not is_canceled_protection:
        agenda.mark_dirty(desk, instrument)
    return order


def _back_off(orders: Orders, rejected: Order, now: int, seq: int) -> None:
    """Set when a rejected order may be sent again: first at once, and then after a wait that doubles each time."""
    # Rejections are counted by the order's role. A stop or take-profit that was to replace one that still works is
    # counted apart, as a "move", because the position is still protected.
    is_failed_move = orders.has_sibling(rejected)
    kind: BackoffKind = "move" if is_failed_move else rejected.params.role
    previous = orders.backoffs.get(kind)

    if previous is None or rejected.placed_at > previous.until + MAX_BACKOFF_S * NS_PER_S:
        # This is the first rejection, or the first for a long time.
        orders.backoffs[kind] = Backoff(count=1, seq=seq, until=now)
    elif rejected.seq > previous.seq:
        # The order was sent after the previous rejection. Orders that were already working then count as one with it.
        max_wait_s = MAX_EXIT_BACKOFF_S if kind == "exit" else MAX_BACKOFF_S
        wait_s = min(1 << previous.count, max_wait_s)
        orders.backoffs[kind] = Backoff(count=previous.count + 1, seq=seq, until=now + wait_s * NS_PER_S)


def is_needed(instrument: InstrumentState, order: Order) -> bool:
    """Return whether an ended order still had a purpose. An entry always has; any other needs something to close."""
    if order.protects:  # a stop or a take-profit
        lot = instrument.orders.lots.get(order.protects)
        has_open_lot = lot is not None and lot.quantity != 0
        return has_open_lot or order.protects in instrument.orders.working
    return order.params.role == "entry" or instrument.position_on(-order.params.side) != 0


# Fills


def on_fill(desk: Desk, instrument: InstrumentState, fill: OrderFilled, order: Order | None) -> None:
    """Update an order and the instrument's lots after a fill that the accounts have booked.

    `order` is None if the desk does not know it, as after a liquidation.
    """
    if order is None:
        shrink_lots_to_position(instrument)
        return
    orders = instrument.orders
    if order.params.role == "entry":
        _add_to_lot(instrument, fill, desk.now)
    order.open_quantity = max(order.open_quantity - fill.quantity, ZERO)
    order.has_filled = True

    # A fill shows that the venue works, so the stalls and rejections before it are forgotten.
    if stalls.can_stall(desk, instrument, order):
        order.progressed_at = desk.now
    orders.stall_count = 0
    orders.backoffs.pop(order.params.role, None)

    if order.open_quantity == 0:
        orders.working.pop(order.id, None)
        orders.protective.pop(order.id, None)
        desk.open_entries.pop(order.id, None)

    # A stop or a take-profit closes the lot that it protects.
    shrink_lots_to_position(instrument, first_entry_id=order.protects)


def _add_to_lot(instrument: InstrumentState, fill: OrderFilled, now: int) -> None:
    """Add an entry's booked fill to its lot, as far as it has opened a position and not closed an opposite one."""
    entry_id = fill.order
    lots = instrument.orders.lots
    if entry_id not in lots:  # the entry has filled after its end, when its lot was already dropped
        ended_lot = instrument.orders.ended[entry_id].lot
        if ended_lot:
            lots[entry_id] = replace(ended_lot)
    lot = lots[entry_id]  # every entry has a lot, and keeps a copy of it when it ends
    opened_quantity = min(fill.quantity, instrument.position_on(lot.side))
    if opened_quantity == 0:
        return

    # The lots are kept in the order of their first fills, since the oldest is closed first.
    if lot.quantity == 0:
        lots[entry_id] = lots.pop(entry_id)
    lot.quantity += opened_quantity
    if lot.stop or lot.take_profit:
        _anchor_levels_to_fill_price(instrument.orders, lot, fill, instrument.spec.at(now).tick_size)


def _anchor_levels_to_fill_price(orders: Orders, lot: Lot, fill: OrderFilled, tick: Decimal | None) -> None:
    """Turn a lot's stop and take-profit into prices if they are distances from its first fill, as the venue does."""
    lot.stop = _level_from_fill(lot.stop, fill.price, -lot.side, tick)
    lot.take_profit = _level_from_fill(lot.take_profit, fill.price, lot.side, tick)

    # The working orders get the same prices, or they would seem to be at the wrong level and be replaced.
    for order in orders.protective.values():
        if order.protects == fill.order and order.level and order.level.distance:
            order.level = lot.stop if order.params.role == "stop" else lot.take_profit


def _level_from_fill(
    level: PriceLevel | None, fill_price: Decimal, direction: int, tick: Decimal | None
) -> PriceLevel | None:
    """Turn a stop or take-profit that is a distance from a fill into a price of at least one tick.

    It lies above the fill for a `direction` of 1, and below it for -1. A level that is already a price stays as it is.
    """
    if level is None or level.distance is None:
        return level

    # For a level in percent, `distance` was only an estimate, made before the fill's price was known.
    distance = distance_of(fill_price, level.percent, tick) if level.percent else level.distance
    return PriceLevel(plain(max(fill_price + direction * distance, tick or FINEST_TICK)))


def shrink_lots_to_position(instrument: InstrumentState, first_entry_id: str = "") -> None:
    """Reduce the lots until they add up to the position: first the lot of `first_entry_id`, and then the oldest."""
    lots = instrument.orders.lots
    position = instrument.position.quantity

    # A lot on the other side than the position is closed completely.
    surplus: Decimal = -abs(position)
    for lot in lots.values():
        if lot.side * position <= ZERO:
            lot.quantity = ZERO
        surplus += lot.quantity
    if surplus <= ZERO:
        return

    # The sort is stable, so it only moves that one lot to the front.
    for entry_id in sorted(lots, key=lambda entry_id: entry_id != first_entry_id):
        closed_quantity = min(surplus, lots[entry_id].quantity)
        lots[entry_id].quantity -= closed_quantity
        surplus -= closed_quantity


# Splits


def adjust_for_split(orders: Orders, split: CorporateActionApplied) -> None:
    """Convert the quantities and prices of working orders and lots to post-split shares, as the executor does."""
    # A late fill of an ended order would be in the old shares. Once the order is forgotten, such a fill halts the book.
    orders.ended.clear()

    for order in (*orders.working.values(), *orders.protective.values()):
        params = order.params
        order.price_when_sent = order.price_when_sent * split.factor
        order.open_quantity = quantity_after_split(order.open_quantity, split, opens=params.role == "entry")
        order.level = level_after_split(order.level, split)
        order.params = replace(
            params,
            limit=price_after_split(params.limit, split),
            trigger=price_after_split(params.trigger, split),
            stop=level_after_split(params.stop, split),
            take_profit=level_after_split(params.take_profit, split),
        )

    for lot in orders.lots.values():
        lot.ordered_quantity = quantity_after_split(lot.ordered_quantity, split)
        lot.quantity = quantity_after_split(lot.quantity, split)
        lot.stop = level_after_split(lot.stop, split)
        lot.take_profit = level_after_split(lot.take_profit, split)
