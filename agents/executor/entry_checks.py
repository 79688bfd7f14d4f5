"""Says why an entry is ruled out. Only entries are subject to the account's limits.

Each check is a query, and returns a reason that is empty if the entry passes. `entries.py` ends the order with it.
"""

from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor import prices
from quorum.agents.executor.constants import FAST_POLL_NS, MIN_FRACTION_AFTER_FEES
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO, floor_to_step, plain, to_cent, total
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.ledger.triggers import has_reached, level_of
from quorum.schemas.venue import Market

UNREADABLE = "the venue has sent an answer that is not understood"
AGAINST_OWNER = "the account's owner holds a position on the other side, which the entry would close"
BESIDE_OWNER = "the account's owner has an open order here, for which the venue could refuse the stop and the exit"


class EntrySize(NamedTuple):
    """The size in which an entry would be sent."""

    quantity: Decimal
    unit_notional: Decimal
    """One unit is expected to have at most this notional."""
    existing_quantity: Decimal
    """This is the position plus the entries that are open at the venue, without a sign."""


def stops_of(instrument: TradedInstrument, entry: RequestedOrder) -> list[RequestedOrder]:
    """Return an entry's stop orders that are still wanted, oldest first."""
    orders = instrument.orders.values()
    return [order for order in orders if order.role == "stop" and order.lot_id == entry.lot_id and order.is_wanted]


def opposes_owner(instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    """Return whether an entry would be netted against a position of the account's owner on the other side."""
    return instrument.market.kind != "spot" and instrument.owner_holding * SIGN[entry.request.side] < ZERO


def is_below_minimum(market: Market, quantity: Decimal, unit_notional: Decimal) -> bool:
    """Return whether an order is below the venue's minimum quantity or its minimum notional."""
    return quantity < market.min_quantity or quantity * unit_notional < market.min_notional


def why_rejected(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> str:
    """Return why an entry is ruled out at any price, or an empty string."""
    request = entry.request
    market = instrument.market
    ban = state.entry_ban or _why_banned_by_venue(state, instrument, entry)
    if ban:
        return ban

    waits_for_trigger = request.order_type in ("stop", "take_profit")
    is_valid_stop_entry = request.is_stop_entry and request.trigger_price
    if waits_for_trigger and not is_valid_stop_entry:
        return "only a stop entry may open a position at a trigger"
    if market.kind == "spot" and request.side == "sell":
        return "a spot account cannot sell short"

    if floor_to_step(request.quantity, market.lot_size) != request.quantity:
        return f"the quantity is not a multiple of the venue's lot size {plain(market.lot_size)}"
    if request.limit_price and floor_to_step(request.limit_price, market.tick_size) != request.limit_price:
        return f"the limit is not a multiple of the venue's tick size {plain(market.tick_size)}"
    return ""


def _why_banned_by_venue(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> str:
    """Return why the venue, a mismatch with it, or the account's owner rules out an entry, or an empty string."""
    if instrument.market.status != "trading":
        return f"the venue has {instrument.market.status} the instrument"

    # For a while after an answer that the adapter could not parse, an entry's fill might go unnoticed too.
    if state.now < instrument.unreadable_ban_until:
        return UNREADABLE

    # A one-sided market refuses a stop while an order on the other side is open, which an order of the owner's may be.
    # Only a fresh list of orders counts. An older one is read again before the entry is sent.
    are_open_orders_fresh = state.now <= instrument.orders_read_at + FAST_POLL_NS
    if instrument.market.is_one_sided and instrument.owner_orders and are_open_orders_fresh:
        return BESIDE_OWNER

    for mismatch in state.confirmed_mismatches:
        if mismatch.halts or mismatch.instrument == instrument.market.instrument:
            return f"book and venue differ: {mismatch.text}"
    return AGAINST_OWNER if opposes_owner(instrument, entry) else instrument.entry_ban


def why_unprotectable(instrument: TradedInstrument, takeover: RequestedOrder, quantity: Decimal) -> str:
    """Return why `quantity` of the owner's holding could get no stop if the book took it over, or an empty string."""
    market = instrument.market
    stops = stops_of(instrument, takeover)
    if not stops:
        return ""
    if market.status != "trading":
        return f"the venue has {market.status} it"
    if _is_unsellable_at_stop(instrument, takeover, quantity, takeover.request.takeover_price or ZERO):
        return "at its stop, it would be below the venue's minimum order"

    # The owner's closing orders must fit into what the owner keeps. Beside a stop, they would lock the same shares or
    # sell them twice. A one-sided market takes no stop beside an order in the position's direction either.
    closing = [order for order in instrument.owner_orders if order.side != takeover.request.side]
    opening = [order for order in instrument.owner_orders if order.side == takeover.request.side]
    closing_quantity = total(order.quantity - order.filled for order in closing)
    if closing_quantity > abs(instrument.owner_holding) - quantity and not market.has_reduce_only:
        return f"your open order {closing[0].venue_order} would close it too"
    if opening and market.is_one_sided:
        return f"the venue takes no stop beside your open order {opening[0].venue_order}"
    return ""


def has_reached_protective_level(instrument: TradedInstrument, entry: RequestedOrder, price: Decimal, now: int) -> bool:
    """Return whether the price has already reached an entry's stop or take-profit, which would close it at once."""
    # The entry would fill at the market's `price`, or at its limit if that is better for the book.
    limit_price = entry.request.limit_price or price
    fill_price = min(price, limit_price) if entry.request.side == "buy" else max(price, limit_price)

    # A stop is compared with the quote at which it would trade (the bid for a sale), a take-profit with the fill.
    for order in instrument.orders.values():
        if order.role in PROTECTIVE and order.lot_id == entry.lot_id and order.is_wanted:
            stop_price = prices.market_price(instrument, order.request.side, now)
            compared_price = stop_price if order.role == "stop" else fill_price
            trigger_price = order.request.trigger_price
            if compared_price and trigger_price and has_reached(order.request, trigger_price, compared_price):
                return True
    return False


def why_size_rejected(
    state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder, size: EntrySize
) -> str:
    """Return the rule of the venue or limit of the account that an entry would break, or an empty string."""
    market = instrument.market
    side = entry.request.side
    if instrument.position * SIGN[side] < ZERO:
        return "the position on the other side is still open"
    placements = instrument.working_placements.values()
    if any(placement.order.role == "entry" and placement.params.side != side for placement in placements):
        return "an entry on the other side rests at the venue, which would net the two; use stop entries"

    # The venue's rules must let the position be opened, and be closed again.
    if is_below_minimum(market, size.quantity, size.unit_notional):
        return f"the venue's minimum is a quantity of {market.min_quantity} and a notional of {market.min_notional}"
    if market.max_quantity and size.existing_quantity + size.quantity > market.max_quantity:
        return f"the position could not be closed: the venue's largest market order is {plain(market.max_quantity)}"
    if _is_unsellable_at_stop(instrument, entry, size.quantity, size.unit_notional):
        return "at its stop, the position would be below the venue's minimum and could not be sold; use larger orders"
    return _why_over_account_limit(state, entry, size)


def _why_over_account_limit(state: ExecutorState, entry: RequestedOrder, size: EntrySize) -> str:
    """Return which limit in the account's settings an entry would exceed, or an empty string."""
    # The day's loss includes open losses, but no open gains.
    open_loss = total(
        max(instrument.cost - instrument.position * instrument.last_price * instrument.market.multiplier, ZERO)
        for instrument in state.instruments.values()
    )
    entry_count = state.entries_today + (1 if entry.placement_count == 0 else 0)  # a retry is counted already
    position_notional = (size.existing_quantity + size.quantity) * size.unit_notional

    account = state.account
    for setting, maximum, value in (
        ("max_order_notional", account.max_order_notional, size.quantity * size.unit_notional),
        ("max_position_notional", account.max_position_notional, position_notional),
        ("max_orders_per_day", account.max_orders_per_day, Decimal(entry_count)),
        ("max_daily_loss", account.max_daily_loss, open_loss - state.pnl_today),
    ):
        if value > maximum:
            return f"{to_cent(value)} exceeds the account's {setting} of {maximum}"
    return ""


def _is_unsellable_at_stop(
    instrument: TradedInstrument, entry: RequestedOrder, quantity: Decimal, price: Decimal
) -> bool:
    """Return whether a spot entry, less fees, would be below the venue's minimum at its stop, and so unsellable."""
    market = instrument.market
    if market.kind != "spot":
        return False

    quantity_after_fees = floor_to_step(quantity * MIN_FRACTION_AFTER_FEES, market.lot_size)
    for stop in stops_of(instrument, entry):
        trigger_price = level_of(stop.request, price, market.tick_size) or price
        if is_below_minimum(market, quantity_after_fees, trigger_price):
            return True
    return False
