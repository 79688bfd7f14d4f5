"""Notes what the venue reports of the orders. Nothing is placed or canceled here."""

from decimal import Decimal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.conversions import split_level
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders import stalls
from quorum.agents.policy.executor_kind import shows_own_executor
from quorum.agents.state.goals import PriceLevel
from quorum.agents.state.orders import Backoff, BackoffKind, EndedOrder, Lot, Order
from quorum.ledger.corporate_actions import new_level, new_lots
from quorum.ledger.money import FINEST_TICK, ZERO, distance_of, plain
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import NO_CASH, OrderAccepted, OrderFilled

MAX_ENDED = 32
"""Number of an instrument's ended orders that are remembered. A fill of an older one halts the book."""
LONGEST_BACKOFF_S = 3_600
LONGEST_EXIT_BACKOFF_S = 60


def note_executor(desk: Desk, record: Event) -> None:
    """Note if a live book's first settings, or an acceptance, show that its orders are not simulated."""
    if desk.is_live and shows_own_executor(record):
        desk.has_outside_executor = True


def record_acceptance(desk: Desk, instrument: InstrumentState, acceptance: OrderAccepted) -> None:
    """Note that the venue has taken an order. A stop or a take-profit that it replaces can then be canceled."""
    orders = instrument.orders
    note_executor(desk, acceptance)

    if order := orders.protective.get(acceptance.order):
        order.is_accepted = True
        if (lot := orders.lots.get(order.protects)) and lot.quantity:
            agenda.mark_dirty(desk, instrument)
    elif (order := orders.working.get(acceptance.order)) and stalls.is_watched(desk, instrument, order):
        order.progressed_at = desk.now
        agenda.mark_dirty(desk, instrument)  # the next decision sets the timer for its fill


def on_order_end(desk: Desk, instrument: InstrumentState, id: str, reason: str) -> Order | None:
    """Record that an order has ended with a part of it unfilled. Return the order, or None if it had ended before.

    An unexpected end delays the next order of its kind. `reason` is the executor's, for a cancel.
    """
    orders = instrument.orders
    order = orders.working.pop(id, None) or orders.protective.pop(id, None)
    if order is None:
        return None
    desk.open_entries.pop(id, None)

    # A fill may still be reported after the end, so the order and its lot are remembered for a while.
    lot = orders.lots.get(id)
    orders.ended[id] = EndedOrder(order, lot and replace(lot, quantity=ZERO))
    if len(orders.ended) > MAX_ENDED:
        oldest = next(iter(orders.ended))
        del orders.ended[oldest]

    # An end that the book did not expect is a refusal.
    is_asked_for = order.is_canceling or order.placed_at < order.expires_at <= desk.now
    is_priced_again = order.is_post_only and not order.params.limit  # with the next bar
    is_complete = reason == NO_CASH and instrument.position_on(order.params.side)  # its rest is not retried
    if not (is_asked_for or is_priced_again or is_complete) and is_needed(instrument, order):
        _back_off(desk, instrument, order)

    # The orders are reviewed again, unless the book itself has canceled a stop or a take-profit. But an exit
    # waits for the end of a stalled stop.
    if order.has_stalled or not (order.protects and order.is_canceling):
        agenda.mark_dirty(desk, instrument)
    return order


def _back_off(desk: Desk, instrument: InstrumentState, refused: Order) -> None:
    """Set when a refused order may be sent again: first at once, and then after a wait that doubles each time."""
    # A refused replacement of a stop or take-profit that still works is counted apart, as a `move`.
    backoffs = instrument.orders.backoffs
    kind: BackoffKind = "move" if instrument.orders.has_sibling(refused) else refused.params.role
    last = backoffs.get(kind)
    if last is None or refused.placed_at > last.until + LONGEST_BACKOFF_S * NS_PER_S:  # the count starts anew
        backoffs[kind] = Backoff(1, desk.seq, desk.now)
    elif refused.seq > last.seq:  # orders that were working together count as one refusal
        longest_s = LONGEST_EXIT_BACKOFF_S if kind == "exit" else LONGEST_BACKOFF_S
        wait_s = min(1 << last.count, longest_s)
        backoffs[kind] = Backoff(last.count + 1, desk.seq, desk.now + wait_s * NS_PER_S)


def is_needed(instrument: InstrumentState, order: Order) -> bool:
    """Return whether an order still had a purpose: it is an entry, or there is a position or an entry
    for it to close.
    """
    if order.protects:
        lot = instrument.orders.lots.get(order.protects)
        return bool(lot and lot.quantity) or order.protects in instrument.orders.working
    return order.params.role == "entry" or bool(instrument.position_on(-order.params.side))


def on_fill(desk: Desk, instrument: InstrumentState, fill: OrderFilled, order: Order | None) -> None:
    """Take a booked fill from its order's open quantity, and track which entry (lot) each part of the position is from.

    `order` is None if the desk does not know it, as after a liquidation.
    """
    if order is None:
        empty_lots(instrument)
        return
    orders = instrument.orders
    if order.params.role == "entry":
        _fill_lot(desk, instrument, fill)

    order.open_quantity = max(order.open_quantity - fill.quantity, ZERO)
    order.has_filled = True
    if stalls.is_watched(desk, instrument, order):
        order.progressed_at = desk.now
    orders.stall_count = 0
    orders.backoffs.pop(order.params.role, None)
    if not order.open_quantity:
        orders.working.pop(order.id, None)
        orders.protective.pop(order.id, None)
        desk.open_entries.pop(order.id, None)
    empty_lots(instrument, first=order.protects)


def _fill_lot(desk: Desk, instrument: InstrumentState, fill: OrderFilled) -> None:
    """Add an entry's fill to its lot, as far as it has opened a position and not closed one on the other side."""
    lots = instrument.orders.lots
    if fill.order not in lots:  # it has filled after its end
        _, ended_lot = instrument.orders.ended[fill.order]
        if ended_lot:
            lots[fill.order] = replace(ended_lot)
    lot = lots[fill.order]
    opened = min(fill.quantity, instrument.position_on(lot.side))
    if not opened:
        return

    if not lot.quantity:  # the lots are kept in the order of their first fills, since the oldest is closed first
        lots[fill.order] = lots.pop(fill.order)
    lot.quantity += opened
    if lot.stop or lot.take_profit:
        _fix_levels(desk, instrument, lot, fill)


def _fix_levels(desk: Desk, instrument: InstrumentState, lot: Lot, fill: OrderFilled) -> None:
    """Turn the levels that count from an entry's first fill into prices, as the venue does."""

    def fixed(level: PriceLevel | None, way: int) -> PriceLevel | None:
        if level is None or level.distance is None:
            return level
        tick = instrument.spec.at(desk.now).tick_size
        distance = distance_of(fill.price, level.percent, tick) if level.percent else level.distance
        return PriceLevel(plain(max(fill.price + way * distance, tick or FINEST_TICK)))

    lot.stop, lot.take_profit = fixed(lot.stop, -lot.side), fixed(lot.take_profit, lot.side)
    for order in instrument.orders.protective.values():
        if order.protects == fill.order and order.level and order.level.distance:
            order.level = lot.stop if order.params.role == "stop" else lot.take_profit


def empty_lots(instrument: InstrumentState, first: str = "") -> None:
    """Reduce the quantities held per entry (the lots) to match a smaller position: lot `first`, and then the oldest."""
    lots = instrument.orders.lots
    position = instrument.position.quantity

    # A lot on the other side than the position holds nothing.
    surplus: Decimal = -abs(position)
    for lot in lots.values():
        if lot.side * position <= ZERO:
            lot.quantity = ZERO
        surplus += lot.quantity
    if surplus <= ZERO:
        return

    for entry in sorted(lots, key=lambda each: each != first):
        taken = min(surplus, lots[entry].quantity)
        lots[entry].quantity -= taken
        surplus -= taken


def split_orders(instrument: InstrumentState, split: CorporateActionApplied) -> None:
    """Adjust open orders and held lots for a split, as the executor does.

    A later fill in pre-split shares halts the book.
    """
    orders = instrument.orders
    orders.ended.clear()  # a fill of an order that is not remembered halts the book
    for order in (*orders.working.values(), *orders.protective.values()):
        params = order.params
        order.market_price = order.market_price * split.factor
        order.open_quantity, order.level = (
            new_lots(order.open_quantity, split, opens=params.role == "entry"),
            split_level(order.level, split),
        )
        order.params = replace(
            params,
            limit=new_level(params.limit, split),
            trigger=new_level(params.trigger, split),
            stop=split_level(params.stop, split),
            take_profit=split_level(params.take_profit, split),
        )
    for lot in orders.lots.values():
        lot.ordered_quantity, lot.quantity = new_lots(lot.ordered_quantity, split), new_lots(lot.quantity, split)
        lot.stop, lot.take_profit = split_level(lot.stop, split), split_level(lot.take_profit, split)
