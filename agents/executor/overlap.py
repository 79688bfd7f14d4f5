"""Keeps the closing orders that could fill from adding up to more than the position.

So an order counts until the venue confirms its end, and an exit waits until enough stops are canceled.

The venue's reduce-only flag is not enough: it prevents a reversal, but could close a position that the account's owner
has just opened. The executor relies on the flag only for a stop that is moved or attached, for an order that may be
lost, and when the venue keeps failing to cancel the stop or to accept the exit. At venues where an order locks its
balance or position, that lock likewise guards against an order that may be lost.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import MAX_CANCELS, MAX_LOST_CLOSES, POLL_NS, READ_OVERLAP_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Place, ReadHoldings, ReadTrades
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement
from quorum.agents.executor.protective_orders import tradable_quantity
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO, total
from quorum.ledger.order_states import PROTECTIVE
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import Side

FRESH_READ_NS = NS_PER_S
"""Up to this age, a read shows that two closing orders may overlap."""


def must_cancel_for(
    instrument: TradedInstrument, closing_order: RequestedOrder | None, protective_order: RequestedOrder
) -> bool:
    """Return whether a stop or a take-profit must leave the venue before a closing order is sent."""
    if closing_order is None or may_overlap_stops(instrument, closing_order):
        return False
    # An exit may close any lot. A triggered stop or take-profit closes only its own.
    return closing_order.role == "exit" or closing_order.lot_id == protective_order.lot_id


def may_overlap_stops(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether a closing order may be at the venue beside stops for the same quantity.

    That is allowed only if the order is lost or keeps getting lost, and the venue would not let both trade. The
    position would otherwise have no stop while the executor waits for an order that may never arrive.
    """
    # Reduce-only keeps an exit and the stops within the position. So an exit may rest beside them even between two
    # tries, once several of its placements in a row have failed to reach the venue.
    if instrument.can_rely_on_reduce_only and order.role == "exit":
        keeps_getting_lost = order.undelivered_tries >= MAX_LOST_CLOSES
        return keeps_getting_lost or order in instrument.orders_with_lost_close

    # Otherwise it overlaps only while a placement cannot be found at the venue, and the venue cannot fill both.
    return order in instrument.orders_with_lost_close and instrument.is_duplicate_stop_harmless


def reserves_position(instrument: TradedInstrument, placement: TrackedPlacement) -> bool:
    """Return whether a closing placement takes up its quantity of the position, so that no other may close that."""
    # A stop's placement always reserves its quantity, unless it is the lost market order of a triggered stop.
    is_lost_market_order = placement.is_possibly_lost_close
    if placement.order.role == "stop" and not is_lost_market_order:
        return True

    # That one, an exit or a take-profit reserves it too, unless the order is allowed at the venue beside the stops:
    # then the venue would not let both trade.
    return not may_overlap_stops(instrument, placement.order)


def closing_placements(instrument: TradedInstrument, order_side: Side) -> list[TrackedPlacement]:
    """Return the working stops, take-profits and exits that trade on `order_side`: "sell" closes a long position."""
    working = instrument.working_placements
    placements = []
    for placement in working.values():
        # Only one half of an OCO order can fill, so its stop counts for both.
        is_oco_take_profit = placement.order.role == "take_profit" and placement.oco_partner_id in working
        if placement.order.role != "entry" and placement.params.side == order_side and not is_oco_take_profit:
            placements.append(placement)
    return placements


def unreserved_quantity(instrument: TradedInstrument, side: Side) -> Decimal:
    """Return the quantity that another order may close. It is negative if too much is at the venue already."""
    placements = closing_placements(instrument, side)
    reserved = total(placement.remaining for placement in placements if reserves_position(instrument, placement))
    return instrument.closable_quantity(side) - reserved


def has_room_for(instrument: TradedInstrument, closing_order: RequestedOrder, quantity: Decimal) -> bool:
    """Return whether a closing order may be sent now, beside the closing orders that are at the venue."""
    fits_position = quantity <= unreserved_quantity(instrument, closing_order.request.side)
    obstacles = _placements_to_cancel_first(instrument, closing_order, fits_position=fits_position)
    if obstacles:
        return _may_go_ahead_of(instrument, closing_order, quantity, obstacles)
    return fits_position or may_overlap_stops(instrument, closing_order)


def _placements_to_cancel_first(
    instrument: TradedInstrument, closing_order: RequestedOrder, *, fits_position: bool
) -> list[TrackedPlacement]:
    """Return the orders that must leave the venue before a closing order is sent, so that nothing is closed twice.

    These are the stops and take-profits for the same quantity. Limit exits must leave too, unless the closing order
    `fits_position` beside all that is at the venue.
    """
    at_venue = closing_placements(instrument, closing_order.request.side)
    protective = (placement for placement in at_venue if placement.order.role in PROTECTIVE)
    to_cancel = (placement for placement in protective if must_cancel_for(instrument, closing_order, placement.order))
    obstacles = [placement for placement in to_cancel if reserves_position(instrument, placement)]
    if not fits_position:
        obstacles += [placement for placement in at_venue if placement.order.is_limit_exit]
    return obstacles


def _may_go_ahead_of(
    instrument: TradedInstrument, closing_order: RequestedOrder, quantity: Decimal, obstacles: list[TrackedPlacement]
) -> bool:
    """Return whether a closing order may be sent although `obstacles`, which close the same quantity, have not ended.

    That is the last resort if they are lost or cannot be canceled, and only if the venue keeps both from trading.
    """
    are_all_stuck = all(
        placement.is_possibly_lost_stop or (placement.status == "canceling" and placement.cancels_sent >= MAX_CANCELS)
        for placement in obstacles
    )
    are_all_lost_stops = all(placement.is_possibly_lost_stop for placement in obstacles)
    is_overlap_harmless = instrument.can_rely_on_reduce_only or (
        instrument.is_duplicate_stop_harmless and are_all_lost_stops
    )

    # A triggered stop or take-profit must close the whole position, or a stuck order could also close another lot.
    position_after = instrument.closable_quantity(closing_order.request.side) - quantity
    is_exit_or_full_close = closing_order.role == "exit" or position_after < instrument.market.lot_size
    return are_all_stuck and is_overlap_harmless and is_exit_or_full_close


def after_fresh_reads(state: ExecutorState, instrument: TradedInstrument, call: VenueCall) -> Iterator[VenueCall]:
    """Yield the next read that must precede `call`, or `call` itself once fresh reads show the position unchanged.

    `call` sends a closing order while another for the same quantity is lost or still open. That other order may have
    filled, or the account's owner may have bought. After such a change, nothing is yielded. The venue's answers are
    numbered as they arrive, so the read with the lower `answer_number` is the older one.
    """
    instrument_id = instrument.market.instrument

    # A spot balance can change without a trade, so it must have been read since the last lookup of each lost exit.
    is_spot = instrument.market.kind == "spot"
    lost = (placement for placement in instrument.working_placements.values() if placement.is_possibly_lost_close)
    if is_spot and any(instrument.holdings_answer_number < placement.lookup_answer_number for placement in lost):
        yield call._replace(payload=ReadHoldings())
        return

    # The trades come next, but they hold nothing up if that read keeps failing.
    are_holdings_newer = instrument.trades_answer_number < instrument.holdings_answer_number
    are_trades_old = are_holdings_newer or state.now - instrument.trades_read_at >= FRESH_READ_NS
    if are_trades_old and not state.keeps_failing(ReadTrades, instrument_id):
        yield call._replace(payload=ReadTrades(instrument_id, instrument.trades_booked_until - READ_OVERLAP_NS))
        return

    # The position has changed if the reads show a new trade, or a tradable difference between account and book.
    if instrument.unbooked_trades:
        return
    if is_spot and tradable_quantity(instrument, abs(instrument.account_holding - instrument.position)) > ZERO:
        return
    yield call


def blocked_by_entries_until(instrument: TradedInstrument) -> int:
    """Return until when a stop or an exit waits for open entries to end; 0 if it need not wait.

    Some venues take no buy and sell at once. They would reject it beside an open entry, and repeated rejections would
    end it. The wait lasts at most `POLL_NS` from the entry's last change, so that a stuck entry cannot block for ever.
    """
    if not instrument.market.is_one_sided:
        return 0

    # An entry's attached stop may lock the position before all of that entry's trades are listed.
    entries = (placement for placement in instrument.working_placements.values() if placement.order.role == "entry")
    blocking = (entry for entry in entries if entry.attached_stop or entry.status in ("open", "canceling"))
    return max((entry.changed_at + POLL_NS for entry in blocking), default=0)


def resend_if_safe(instrument: TradedInstrument, placement: TrackedPlacement, now: int) -> Iterator[VenueCall]:
    """Yield a repeat of a placement that may be lost, once, if the venue takes the same client id only once."""
    market = instrument.market
    if not market.has_unique_ids or now >= placement.params.send_by:
        return

    # Some venues free an id when its order ends, so an order that fills at once could trade twice.
    may_id_be_free = placement.is_immediate and market.reuses_ids
    if not (placement.is_resent or placement.seems_rejected or may_id_be_free):
        working = instrument.working_placements
        client_ids = (placement.params.id, placement.oco_partner_id)
        all_params = tuple(working[client_id].params for client_id in client_ids if client_id in working)
        yield VenueCall(Priority.PROTECT, Place(all_params))
