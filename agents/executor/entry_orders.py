"""Sizes an entry that is due at a fresh price, and plans the order that goes to the venue.

An entry that the price, the position or a limit rules out is ended here.
"""

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents.executor import buying_power, log
from quorum.agents.executor.buying_power import max_entry_notional
from quorum.agents.executor.calls import PlannedOrder
from quorum.agents.executor.constants import BALANCE_TOLERANCE
from quorum.agents.executor.entry_checks import (
    EntrySize,
    has_reached_protective_level,
    is_below_minimum,
    stops_of,
    why_size_rejected,
)
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.orders import RequestedOrder
from quorum.agents.executor.protective_orders import active_protective_orders
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import UNLIMITED, ZERO, floor_to_step, to_cent, to_tick, total
from quorum.ledger.order_states import SIGN
from quorum.ledger.triggers import has_reached, level_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import (
    DECLINED,
    NO_ROOM,
    OPPOSED,
    PASSED,
    OrderCanceled,
    OrderRejected,
    OrderRequested,
    TimeInForce,
)
from quorum.schemas.venue import Market

PRICE_MARGIN = Decimal("1.002")
"""A market entry is sized to stay within its notional if the price rises by this factor."""
AUCTION_PRICE_MARGIN = Decimal("1.01")
"""This factor applies to an entry in an auction, which is a quarter of an hour away."""
AUCTION_BAND = Decimal("1.025")
"""A purchase in an auction has a limit of at most this times the price. By default, TWS holds back one 3 % away."""
MAX_CASH_SHORTFALL = Decimal("0.02")
"""Spreads and fees may have taken this fraction of a spot account beyond what the book expects."""
STOP_LIFT_NS = 10 * NS_PER_S
"""A position's stops leave a one-sided market for at most this long, so that an add can be sent and fill."""
BESIDE_STOP = "the venue lets no add rest beside the position's stop, as a possible wash trade; add at the market"
STOP_STAYED = "the position's stop could not be taken down in time for the add"


def worst_unit_notional(market: Market, request: OrderRequested, price: Decimal, price_margin: Decimal) -> Decimal:
    """Return the highest notional that one unit of an entry is expected to have."""
    worst_price = request.limit_price or price * price_margin
    if request.side == "sell":  # a sale may fill above its limit
        worst_price = max(worst_price, price)
    return worst_price * market.multiplier


def plan_or_end_entry(
    state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder, price: Decimal
) -> PlannedOrder | None:
    """Size an entry at `price`, and return its order for the venue. Return None if it must wait or has been ended."""
    request = entry.request
    market = instrument.market

    # An entry for an auction can join it only before `place_from`. From then on, it goes out as an ordinary order.
    auction = request.auction if state.now < request.place_from else None
    unit_notional = worst_unit_notional(market, request, price, AUCTION_PRICE_MARGIN if auction else PRICE_MARGIN)
    cash = min(_spot_cash_limit(state, instrument, entry.remaining, unit_notional), _max_cost(market, request))
    size = _size_within_cash_and_notional(instrument, entry, unit_notional, cash)
    entry.lacks_buying_power = size.quantity * unit_notional > max_entry_notional(state.buying_power, request.side)
    if auction:
        return _plan_auction_entry(state, instrument, entry, size, price, auction)

    # A stop entry never reverses a position. It waits only if a stop or a take-profit is about to close that.
    if request.is_stop_entry and instrument.position * SIGN[request.side] < ZERO:
        protective_orders = active_protective_orders(instrument)
        if not any(order.level_reached_at != 0 or order.is_triggered for order, _, _ in protective_orders):
            log.end_order(state, entry, OrderCanceled, OPPOSED)
        return None

    # An entry whose stop or take-profit the price has reached already would be closed at once.
    if has_reached_protective_level(instrument, entry, price, state.now):
        log.end_order(state, entry, OrderCanceled, PASSED)
        return None

    # An add that the limits have cut below the venue's minimum has simply run out of room.
    is_cut_add = size.existing_quantity != ZERO and size.quantity < entry.remaining
    if size.quantity <= ZERO or (is_cut_add and is_below_minimum(market, size.quantity, unit_notional)):
        log.end_order(state, entry, OrderCanceled, NO_ROOM)
        return None
    return _plan_within_buying_power(state, instrument, entry, size, price, cash)


def _size_within_cash_and_notional(
    instrument: TradedInstrument, entry: RequestedOrder, unit_notional: Decimal, cash: Decimal
) -> EntrySize:
    """Return an entry's size, cut to what `cash` pays for and to the request's `max_notional`.

    The position and the other open entries count towards that notional too.
    """
    placements = instrument.working_placements.values()
    open_entry_quantity = total(placement.remaining for placement in placements if placement.order.role == "entry")
    existing_quantity = abs(instrument.position) + open_entry_quantity

    max_quantity = cash / unit_notional
    if entry.request.max_notional is not None:
        max_quantity = min(max_quantity, entry.request.max_notional / unit_notional - existing_quantity)
    quantity = entry.remaining
    if max_quantity < quantity:
        quantity = floor_to_step(max_quantity, instrument.market.lot_size)
    return EntrySize(quantity, unit_notional, existing_quantity)


def _plan_within_buying_power(
    state: ExecutorState,
    instrument: TradedInstrument,
    entry: RequestedOrder,
    size: EntrySize,
    price: Decimal,
    cash: Decimal,
) -> PlannedOrder | None:
    """Cut an entry to the broker's buying power, check it against the limits, and return its order for the venue.

    Return None if it must wait or has been ended. `cash` is the most that the book lets it cost.
    """
    affordable_notional = max_entry_notional(state.buying_power, entry.request.side)
    if entry.lacks_buying_power:
        if buying_power.will_grow(state.instruments.values(), state.now):  # it waits, rather than shrink
            return None
        size = size._replace(
            quantity=floor_to_step(affordable_notional / size.unit_notional, instrument.market.lot_size)
        )

    if size.quantity <= ZERO:
        reason = f"{DECLINED}the account's buying power is {to_cent(state.buying_power or ZERO)}"
        log.end_order(state, entry, OrderCanceled, reason)
        return None
    reason = why_size_rejected(state, instrument, entry, size)
    if reason:
        log.end_order(state, entry, OrderRejected, reason)
        return None

    # Some venues reject an add, an entry that enlarges a position, while the position's stop rests on the other side.
    # The add then waits until the stop is off the venue, or is canceled.
    if _is_blocked_by_stop(instrument, entry):
        _suspend_stops_or_cancel_add(state, instrument, entry, price)
        return None
    return _plan_ordinary_entry(instrument, entry, size, price, min(cash, affordable_notional))


def _is_blocked_by_stop(instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    """Return whether a stop keeps an entry out of a market that allows open orders on one side only."""
    stops = (placement for placement in instrument.working_placements.values() if placement.order.role == "stop")
    return instrument.market.is_one_sided and any(stop.params.side != entry.request.side for stop in stops)


def _suspend_stops_or_cancel_add(
    state: ExecutorState, instrument: TradedInstrument, add: RequestedOrder, price: Decimal
) -> None:
    """Have a position's stops canceled for a few seconds so that an add can be sent, or cancel the add, or wait.

    This is for a venue that takes no buy and sell at once. The position is unprotected meanwhile, so the stops are
    lifted (taken off the venue) only once, and only for an add that can fill at once. Nothing changes, and the add
    waits, while the position is in doubt, since the stops could not be placed again, or while any are lifted already.
    """
    request = add.request
    would_rest = request.limit_price and (price - request.limit_price) * SIGN[request.side] > ZERO
    has_lift_expired = 0 < add.stops_lifted_until <= state.now  # 0 means that they have not been lifted yet
    if would_rest or request.post_only:
        log.end_order(state, add, OrderCanceled, DECLINED + BESIDE_STOP)
    elif has_lift_expired:
        log.end_order(state, add, OrderCanceled, STOP_STAYED)
    elif instrument.can_rely_on_position and not _are_any_stops_lifted(state.instruments.values(), state.now):
        add.stops_lifted_until = state.now + STOP_LIFT_NS


def _are_any_stops_lifted(instruments: Iterable[TradedInstrument], now: int) -> bool:
    """Return whether stops are making way for an add that is not sent yet. Instruments take turns at that."""
    orders = (order for instrument in instruments for order in instrument.orders.values())
    return any(order.is_wanted and order.placement_count == 0 and now < order.stops_lifted_until for order in orders)


def _plan_auction_entry(
    state: ExecutorState,
    instrument: TradedInstrument,
    entry: RequestedOrder,
    size: EntrySize,
    price: Decimal,
    auction: TimeInForce,
) -> PlannedOrder | None:
    """Return an entry's order for the opening or closing auction, or mark it as skipping that and return None.

    An entry that does not fit its auction is not ended. It gets another chance as an ordinary order.
    """
    is_at_level = has_reached_protective_level(instrument, entry, price, state.now)
    is_ruled_out = is_at_level or bool(why_size_rejected(state, instrument, entry, size))
    entry.skips_auction = size.quantity <= ZERO or entry.lacks_buying_power or is_ruled_out
    if entry.skips_auction:
        return None
    limit_price = entry.request.limit_price or _auction_limit_price(
        state, instrument.market, entry.request, size, price
    )
    return PlannedOrder(entry, "limit" if limit_price else "market", size.quantity, limit_price, time_in_force=auction)


def _auction_limit_price(
    state: ExecutorState, market: Market, request: OrderRequested, size: EntrySize, price: Decimal
) -> Decimal | None:
    """Return the limit price for a purchase in an auction: the highest that keeps it within all limits on notional.

    Return None for a short sale, since no order type caps its price.
    """
    if request.side == "sell":
        return None

    max_position_notional = min(request.max_notional or UNLIMITED, state.account.max_position_notional)
    affordable_notional = max_entry_notional(state.buying_power, "buy")
    max_order_notional = min(state.account.max_order_notional, affordable_notional, _max_cost(market, request))
    position_after = size.existing_quantity + size.quantity
    max_unit_notional = min(max_position_notional / position_after, max_order_notional / size.quantity)

    # A broker holds back a limit that is too far from the market.
    max_price = min(max_unit_notional / market.multiplier, price * AUCTION_BAND)
    return floor_to_step(max_price, market.tick_size)


def _max_cost(market: Market, request: OrderRequested) -> Decimal:
    """Return what the book lets a purchase cost before its fee. It is infinite if the book may borrow."""
    if request.max_cost is None:
        return UNLIMITED
    return request.max_cost / (1 + (market.taker_bps or ZERO) / 10_000)


def _spot_cash_limit(
    state: ExecutorState, instrument: TradedInstrument, quantity: Decimal, unit_notional: Decimal
) -> Decimal:
    """Return the most that a spot purchase of `quantity` may cost before its fee, or `UNLIMITED` to leave it uncut.

    Spreads and fees leave the account a little less cash than the book expects. Without this limit, the venue would
    reject the last purchase of a fully invested book.
    """
    market = instrument.market
    if market.kind != "spot" or state.expected_balance is None:
        return UNLIMITED

    # The balance may have drifted a little, the fee comes on top, and open entries lock their cost.
    instruments = state.instruments.values()
    account_size = state.expected_balance + total(traded.cost for traded in instruments)
    placements = (placement for traded in instruments for placement in traded.working_placements.values())
    open_entries = (placement for placement in placements if placement.order.role == "entry")
    locked_cash = total(entry.remaining * (entry.params.limit_price or ZERO) for entry in open_entries)
    fee_factor = 1 + (market.taker_bps or ZERO) / 10_000
    cash = (state.expected_balance - account_size * BALANCE_TOLERANCE) / fee_factor - locked_cash

    # A new position is not cut to less than the venue's minimum order.
    affordable_quantity = floor_to_step(cash / unit_notional, market.lot_size)
    pays_for_minimum = affordable_quantity > ZERO and not is_below_minimum(market, affordable_quantity, unit_notional)
    if instrument.position == ZERO and not pays_for_minimum:
        return UNLIMITED

    # A cut must not hide a large lack of cash. Uncut, the order is rejected by the venue, which raises an alert.
    missing_cash = quantity * unit_notional - cash
    return cash if missing_cash <= account_size * MAX_CASH_SHORTFALL else UNLIMITED


def _plan_ordinary_entry(
    instrument: TradedInstrument, entry: RequestedOrder, size: EntrySize, price: Decimal, max_cost: Decimal
) -> PlannedOrder:
    """Return the order to send to the venue for an entry outside an auction."""
    request = entry.request
    market = instrument.market
    quantity = size.quantity

    # A market buy goes out as an immediate-or-cancel limit order, so that the venue enforces `max_notional`.
    if request.limit_price is None and request.side == "buy" and request.max_notional is not None:
        max_price = min(
            request.max_notional / ((size.existing_quantity + quantity) * market.multiplier),
            price * (1 + market.price_band),  # venues reject limits that are far from the market
            max_cost / quantity,  # the venue locks the quantity at its limit
        )
        return PlannedOrder(entry, "limit", quantity, floor_to_step(max_price, market.tick_size), time_in_force="ioc")

    planned = PlannedOrder(entry, "limit" if request.limit_price else "market", quantity, request.limit_price)
    if request.post_only:
        planned = planned._replace(time_in_force="post_only")
    return _with_attached_stop(instrument, planned, price)


def _with_attached_stop(instrument: TradedInstrument, planned: PlannedOrder, price: Decimal) -> PlannedOrder:
    """Return an entry's order with its stop attached, if the order will rest and that is safe. Else return it as is."""
    entry = planned.order
    market = instrument.market
    limit_price = planned.limit_price
    if not market.attaches_stops or not limit_price:
        return planned
    will_rest = (price - limit_price) * SIGN[entry.request.side] > ZERO

    # If the entry fills in part, the executor places a stop for that quantity, which the attached stop covers too. The
    # surplus must not be able to close another lot or open a position. Reduce-only prevents the latter. At a venue that
    # forbids open buys and sells at once (`is_one_sided`), the entry and its attached stop are canceled before any
    # other stop is placed.
    has_other_entry = any(order.role == "entry" and order is not entry for order in instrument.orders.values())
    is_only_lot = instrument.position == ZERO and not has_other_entry
    is_harmless = instrument.can_rely_on_reduce_only or (
        market.is_one_sided and instrument.are_stops_limited_to_book_position
    )
    stops = stops_of(instrument, entry)
    if not (will_rest and is_only_lot and is_harmless and stops):
        return planned

    # The newest stop must cover the whole entry, and must not trigger at the entry's own price.
    stop = stops[-1]
    level = to_tick(level_of(stop.request, limit_price, market.tick_size) or ZERO, market.tick_size)
    if level > ZERO and stop.remaining >= planned.quantity and not has_reached(stop.request, level, limit_price):
        return planned._replace(attached_stop=stop, attached_stop_price=level)
    return planned
