"""Decides whether, when and in what size an entry order is sent. Only entries are subject to the account's limits.

A stop entry is held by the executor, and sent when a quote reaches its trigger. If it rested at the venue, it would
fill without a fresh check of the limits, the price and the position.
"""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor import auctions, buying_power
from quorum.agents.executor.log import accept, end
from quorum.agents.executor.messages import Find, ReadHoldings, ReadOrders, ReadQuote
from quorum.agents.executor.protection import KEPT_SHARE, protectors, stops_wait_for_add
from quorum.agents.executor.state import (
    BALANCE_TOLERANCE,
    MAX_FAILURES,
    POLL_NS,
    RECONCILE_NS,
    WATCH_NS,
    CallBackoff,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
)
from quorum.agents.executor.tasks import PlannedOrder, Rank, VenueCall
from quorum.ledger.money import UNLIMITED, ZERO, floor_to_step, plain, to_cent, to_tick, total
from quorum.ledger.order_states import PROTECTIVE, SIGN
from quorum.ledger.triggers import has_reached, level_of
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import (
    DECLINED,
    NO_POWER,
    NO_ROOM,
    OPPOSED,
    PASSED,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    role_name,
)

PRICE_MARGIN = Decimal("1.002")
"""A market entry is sized to stay within its notional if the price rises by this factor."""
AUCTION_MARGIN = Decimal("1.01")
"""The same for an entry in an auction, which is a quarter of an hour away."""
AUCTION_BAND = Decimal("1.025")
"""Highest limit of a purchase in an auction, relative to the price. By default, TWS holds back one that is 3 % away."""
MAX_SHORTFALL = Decimal("0.02")
"""Share of a spot account that spreads and fees may have taken beyond what the book expects."""
MAX_UNRECONCILED_NS = 5 * RECONCILE_NS
UNREADABLE = "the venue has sent an answer that is not understood"
AGAINST_OWNER = "the account's owner holds a position on the other side, which the entry would close"
STOPS_WAIT_NS = 10 * NS_PER_S
"""Longest time for which a position's stops leave a one-sided market, so that an add can be sent and fill."""
BESIDE_STOP = "the venue lets no add rest beside the position's stop, as a possible wash trade; add at the market"
STOP_STAYED = "the position's stop could not be taken down in time for the add"
AWAITS_SALE = "the orders that would free the buying power for it have not filled yet"
BESIDE_OWNER = "the account's owner has an open order here, for which the venue could refuse the stop and the exit"


def settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Update the status of an instrument's entry orders, without calling the venue."""
    for order in [each for each in instrument.orders.values() if each.role == "entry"]:
        # An entry must not go on filling once its own stop or take-profit closes the position.
        for other in instrument.orders.values():
            if other.is_triggered and other.lot == order.lot:
                order.cancel_reason = order.cancel_reason or f"its {role_name(other.role)} has triggered"

        # While its order at the venue may still trade, an entry can only be marked for canceling.
        if instrument.placed(order):
            order.cancel_reason = order.cancel_reason or _why_withdrawn(state, instrument, order)
            continue

        # An entry that has reached the venue is not sent again. A stop entry is accepted earlier, while it waits.
        was_placed = order.has_reached_venue if order.request.is_stop_entry else order.is_accepted
        is_late = order.place_by < state.now
        if was_placed:
            cut_reason = NO_POWER if order.lacks_power else "the rest would exceed max_notional or the balance"
            end(state, order, OrderCanceled, order.last_reason or cut_reason)
        elif is_late and order.lacks_power and buying_power.will_grow(state):
            end(state, order, OrderCanceled, AWAITS_SALE)
        elif is_late:
            end(state, order, OrderExpired)
        elif objection := _objection(state, instrument, order):
            end(state, order, OrderRejected, objection)
        elif order.request.is_stop_entry:
            accept(state, order)
            instrument.watch(order, order.request.trigger_price or ZERO, state.now)


def _why_withdrawn(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> str:
    """Return why an entry that is at the venue must be canceled, or an empty string."""
    if state.now < instrument.unreadable_until:  # its fill might go unnoticed
        return UNREADABLE
    if state.is_stopping and _stops_of(instrument, order):
        return "the executor was stopped, and a fill would have had no stop"

    # In a one-sided market, an open entry can make the venue refuse the position's stop or exit.
    blocking = in_the_way(instrument, stops_wait=stops_wait_for_add(state, instrument))
    if any(placed.order is order and placed.is_steady for placed in blocking):
        return BESIDE_OWNER if instrument.foreign else "the venue takes no stop or exit while an entry is open"
    return AGAINST_OWNER if _is_against_owner(instrument, order) else ""


def exposed(instrument: TradedInstrument) -> list[Placed]:
    """Return the open entry orders that would need a stop placed if they filled.

    This includes entries with an attached stop, because that does not protect a partial fill.
    """
    return [
        placed
        for placed in instrument.live.values()
        if placed.order.role == "entry" and _stops_of(instrument, placed.order)
    ]


def in_the_way(instrument: TradedInstrument, *, stops_wait: bool = False) -> list[Placed]:
    """Return the entries to cancel before a stop or an exit, at a venue that forbids open buys and sells at once.

    `stops_wait` says that the stops are off the venue for an add. A stop then counts only if it has triggered.
    """
    if not instrument.market.is_one_sided:
        return []

    # These closing orders need to be at the venue now.
    protective = (protector.order for protector in protectors(instrument))
    due = [order for order in protective if (order.role == "stop" and not stops_wait) or order.is_triggered]
    for order in instrument.orders.values():
        is_due_exit = order.is_market_exit or (order.is_limit_exit and order.passed_at)
        if order.is_wanted and is_due_exit:
            due.append(order)

    # Beside an order of the account's owner, no entry stays.
    entries = (placed for placed in instrument.live.values() if placed.order.role == "entry")
    return [
        entry
        for entry in entries
        if instrument.foreign or any(order.request.side != entry.placement.side for order in due)
    ]


def tasks(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the next venue calls for entries: a quote if stop entries wait, and a step for the oldest due entry."""
    wanted = (order for order in instrument.orders.values() if order.role == "entry" and order.is_wanted)
    waiting = [order for order in wanted if not instrument.placed(order) and auctions.is_due(state, instrument, order)]
    if any(order.request.is_stop_entry for order in waiting):
        yield VenueCall(Rank.POLL, ReadQuote(instrument.market.instrument), instrument.quoted_at + WATCH_NS)

    # A stop entry is due only while the price is beyond its trigger.
    order = next((each for each in waiting if each.passed_at or not each.request.is_stop_entry), None)
    if order and not _must_wait(state, instrument, order):
        yield from _next_call(state, instrument, order)


def lookups(state: ExecutorState) -> Iterator[VenueCall]:
    """Yield lookups of the resting entries in turn, so that a fill gets its stop sooner than by regular polling."""
    resting = [
        (instrument, placed)
        for instrument in state.instruments.values()
        if instrument.market.lookup_s and instrument.is_reachable
        for placed in instrument.live.values()
        if placed.order.role == "entry" and placed.is_steady
    ]

    for instrument, placed in resting:
        # All entries share one rate limit. With too many of them, regular polling is as fast.
        every_ns = int(instrument.market.lookup_s * len(resting) * NS_PER_S)
        if every_ns >= POLL_NS:
            continue
        if instrument.market.is_one_sided:  # the list also shows the owner's orders
            yield VenueCall(Rank.POLL, ReadOrders(instrument.market.instrument), instrument.listed_at + every_ns)
        else:
            yield VenueCall(Rank.POLL, Find(placed.placement), max(placed.found_at, placed.changed_at) + every_ns)


def _next_call(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> Iterator[VenueCall]:
    """Yield the next step for an entry: a quote or the buying power that it needs, or its placement."""
    # The limit on the day's loss needs a recent price for every open position.
    positions = {key: each for key, each in state.instruments.items() if each.position}
    stale_ns = 2 * max(POLL_NS, len(positions) * WATCH_NS)  # or the first quote is stale again before the last is read
    for key, other in positions.items():
        can_be_quoted = other.is_listed and state.backoffs.get((ReadQuote, key), CallBackoff()).failures < MAX_FAILURES
        if can_be_quoted and state.now - other.quoted_at > stale_ns:
            yield VenueCall(Rank.ENTER, ReadQuote(key), order.arrival)
            return

    price = instrument.price(order.request.side, state.now)
    if price is None:
        yield VenueCall(Rank.ENTER, ReadQuote(instrument.market.instrument), order.arrival)
    elif buying_power.must_be_read(
        state, order.request.side, order.left * _unit_notional(instrument, order, price, PRICE_MARGIN)
    ):
        yield VenueCall(Rank.ENTER, ReadHoldings(), order.arrival)
    else:
        yield from _placement_at(state, instrument, order, price)


def _unit_notional(instrument: TradedInstrument, order: RequestedOrder, price: Decimal, margin: Decimal) -> Decimal:
    """Return the highest notional that one unit of an entry is expected to have."""
    worst = order.request.limit_price or price * margin
    return (worst if order.request.side == "buy" else max(worst, price)) * instrument.market.multiplier


def _placement_at(
    state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder, price: Decimal
) -> Iterator[VenueCall]:
    """Size an entry at `price` and yield its placement, unless it must wait or is ruled out.

    An entry that the price, the position or a limit rules out is ended, or only skips its auction if that is ahead.
    """
    request = order.request
    auction = request.auction if state.now < request.place_from else None

    # The entry is cut to what the cash and its `max_notional` allow. `held` includes the entries that are still open.
    unit = _unit_notional(instrument, order, price, AUCTION_MARGIN if auction else PRICE_MARGIN)
    ordered = total(placed.left for placed in instrument.live.values() if placed.order.role == "entry")
    held = abs(instrument.position) + ordered
    cash = min(_spendable(state, instrument, order.left, unit), _max_cost(instrument, order))
    room = min(cash / unit, UNLIMITED if request.max_notional is None else request.max_notional / unit - held)
    quantity = floor_to_step(room, instrument.market.lot_size) if room < order.left else order.left
    power = buying_power.available(state, request.side)
    order.lacks_power = quantity * unit > power

    # An entry that does not fit its auction is not ended. It gets another chance as an ordinary order.
    if auction:
        passed_level = _passed_level(state, instrument, order, price)
        obstacle = passed_level or _broken_limit(state, instrument, order, quantity, unit, held)
        order.skips_auction = quantity <= ZERO or order.lacks_power or bool(obstacle)
        if not order.skips_auction:
            limit = request.limit_price or _auction_limit(state, instrument, order, quantity, price, held)
            draft = PlannedOrder(order, "limit" if limit else "market", quantity, limit, time_in_force=auction)
            yield VenueCall(Rank.ENTER, [draft], order.arrival)
    elif request.is_stop_entry and instrument.position * SIGN[request.side] < ZERO:
        # A stop entry never reverses a position. It waits only if a stop or a take-profit is about to close that.
        if not any(protector.order.passed_at or protector.order.is_triggered for protector in protectors(instrument)):
            end(state, order, OrderCanceled, OPPOSED)
    elif _passed_level(state, instrument, order, price):
        end(state, order, OrderCanceled, PASSED)
    elif quantity <= ZERO or (held and quantity < order.left and _is_too_small(instrument, quantity, unit)):
        end(state, order, OrderCanceled, NO_ROOM)
    elif not (order.lacks_power and buying_power.will_grow(state)):  # otherwise it waits for the buying power
        quantity = floor_to_step(power / unit, instrument.market.lot_size) if order.lacks_power else quantity
        if not _admit_or_end(state, instrument, order, quantity, unit, held):
            return
        if _is_blocked_by_stop(instrument, order):
            _make_way(state, instrument, order, price)
        else:
            draft = _planned_order(instrument, order, quantity, price, held, min(cash, power))
            yield VenueCall(Rank.ENTER, [draft], order.arrival)


def _admit_or_end(
    state: ExecutorState,
    instrument: TradedInstrument,
    order: RequestedOrder,
    quantity: Decimal,
    unit: Decimal,
    held: Decimal,
) -> bool:
    """Return whether the account can take an entry of this size. If not, end the entry."""
    if quantity <= ZERO:
        power = to_cent(state.buying_power or ZERO)
        end(state, order, OrderCanceled, f"{DECLINED}the account's buying power is {power}")
    elif breach := _broken_limit(state, instrument, order, quantity, unit, held):
        end(state, order, OrderRejected, breach)
    return not order.is_ended


def _is_blocked_by_stop(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether a stop keeps an entry out of a market that allows open orders on one side only."""
    stops = (each for each in instrument.live.values() if each.order.role == "stop")
    return instrument.market.is_one_sided and any(stop.placement.side != order.request.side for stop in stops)


def _make_way(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder, price: Decimal) -> None:
    """Have the stops leave a one-sided market for a few seconds so that an add can be sent, or else end the add.

    The position is unprotected meanwhile, so they leave only once, and only for an add that can fill at once.
    """
    request = order.request
    would_rest = request.limit_price and (price - request.limit_price) * SIGN[request.side] > ZERO
    if would_rest or request.post_only:
        end(state, order, OrderCanceled, DECLINED + BESIDE_STOP)
    elif 0 < order.stops_wait_until <= state.now:
        end(state, order, OrderCanceled, STOP_STAYED)
    elif instrument.may_close and not _are_stops_making_way(state):
        order.stops_wait_until = state.now + STOPS_WAIT_NS


def _are_stops_making_way(state: ExecutorState) -> bool:
    """Return whether stops are making way for an add that is not sent yet. Instruments take turns at that."""
    orders = (order for instrument in state.instruments.values() for order in instrument.orders.values())
    return any(order.is_wanted and not order.placements and state.now < order.stops_wait_until for order in orders)


def _auction_limit(
    state: ExecutorState,
    instrument: TradedInstrument,
    order: RequestedOrder,
    quantity: Decimal,
    price: Decimal,
    held: Decimal,
) -> Decimal | None:
    """Return the limit price for a purchase in an auction: the highest that keeps it within all limits on notional.

    Return None for a short sale, since no order type caps its price. `held` includes the open entries.
    """
    if order.request.side == "sell":
        return None

    max_position = min(order.request.max_notional or UNLIMITED, state.account.max_position_notional)
    max_cost = min(state.account.max_order_notional, buying_power.available(state, "buy"), _max_cost(instrument, order))
    max_unit = min(max_position / (held + quantity), max_cost / quantity)
    max_price = min(max_unit / instrument.market.multiplier, price * AUCTION_BAND)
    return floor_to_step(max_price, instrument.market.tick_size)


def _max_cost(instrument: TradedInstrument, order: RequestedOrder) -> Decimal:
    """Return what the book lets a purchase cost before its fee. It is infinite if the book may borrow."""
    if order.request.max_cost is None:
        return UNLIMITED
    return order.request.max_cost / (1 + (instrument.market.taker_bps or ZERO) / 10_000)


def _spendable(state: ExecutorState, instrument: TradedInstrument, quantity: Decimal, unit: Decimal) -> Decimal:
    """Return what a purchase on spot may cost before its fee, so that the last one of a fully invested book fits.

    It is infinite if the balance is unknown, is far too low, or pays for no new position. The venue then decides,
    and its refusal raises an alert.
    """
    if instrument.market.kind != "spot" or state.balance is None:
        return UNLIMITED

    # The balance may have drifted a little, the fee comes on top, and open entries lock their cost.
    account_size = state.balance + total(each.cost for each in state.instruments.values())
    live = (placed for each in state.instruments.values() for placed in each.live.values())
    locked = total(each.left * (each.placement.limit_price or ZERO) for each in live if each.order.role == "entry")
    fee_factor = 1 + (instrument.market.taker_bps or ZERO) / 10_000
    cash = (state.balance - account_size * BALANCE_TOLERANCE) / fee_factor - locked

    affordable = floor_to_step(cash / unit, instrument.market.lot_size)
    is_usable = instrument.position or (affordable > ZERO and not _is_too_small(instrument, affordable, unit))
    return cash if is_usable and quantity * unit - cash <= account_size * MAX_SHORTFALL else UNLIMITED


def _is_too_small(instrument: TradedInstrument, quantity: Decimal, unit: Decimal) -> bool:
    return quantity < instrument.market.min_quantity or quantity * unit < instrument.market.min_notional


def _planned_order(
    instrument: TradedInstrument, order: RequestedOrder, quantity: Decimal, price: Decimal, held: Decimal, cash: Decimal
) -> PlannedOrder:
    """Return the order to send to the venue for an entry. `cash` is the most that it may cost."""
    request = order.request
    market = instrument.market

    # A market buy goes out as an immediate-or-cancel limit order, so that the venue enforces `max_notional`.
    if request.limit_price is None and request.side == "buy" and request.max_notional is not None:
        limit = min(request.max_notional / ((held + quantity) * market.multiplier), price * (1 + market.price_band))
        limit = min(limit, cash / quantity)  # the venue locks the quantity at its limit
        return PlannedOrder(order, "limit", quantity, floor_to_step(limit, market.tick_size), time_in_force="ioc")

    draft = PlannedOrder(order, "limit" if request.limit_price else "market", quantity, request.limit_price)
    if request.post_only:
        draft = draft._replace(time_in_force="post_only")
    return _with_stop(instrument, draft, price)


def _with_stop(instrument: TradedInstrument, draft: PlannedOrder, price: Decimal) -> PlannedOrder:
    """Return an entry's order with its stop attached, if the order will rest and that is safe. Else return it as is."""
    entry = draft.order
    limit = draft.limit_price
    will_rest = limit and (price - limit) * SIGN[entry.request.side] > ZERO

    # Beside the stops of partial fills, the attached stop is one too many, so there must be no other position that it
    # could close. In a one-sided market, it leaves with its entry before those stops are placed.
    others = (order for order in instrument.orders.values() if order is not entry)
    is_alone = not instrument.position and all(order.role != "entry" for order in others)
    is_safe = instrument.is_guarded or (instrument.market.is_one_sided and instrument.takes_unlogged_stops)
    if not (instrument.market.attaches_stops and is_safe and is_alone and limit and will_rest):
        return draft

    # The newest stop must cover the whole entry, and must not trigger at the entry's own price.
    if stops := _stops_of(instrument, entry):
        stop = stops[-1]
        tick = instrument.market.tick_size
        level = to_tick(level_of(stop.request, limit, tick) or ZERO, tick)
        if level > ZERO and stop.left >= draft.quantity and not has_reached(stop.request, level, limit):
            return draft._replace(stop=stop, stop_price=level)
    return draft


def _must_wait(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether something is unclear, or an earlier exit must free the position or the cash first."""
    # A recent reconciliation must have found book and venue in agreement, and nothing may be in doubt since.
    if any(each.halts for each in state.differences) or state.now - state.reconciled_at > MAX_UNRECONCILED_NS:
        return True
    if not (instrument.is_steady and instrument.is_reachable) or instrument.forgotten:
        return True
    if instrument.has_shares and instrument.unexplained:  # beside a position, the change would halt the instrument
        return True

    # A one-sided market takes no entry beside a limit exit, so that must be canceled first.
    if instrument.market.is_one_sided and any(placed.order.is_limit_exit for placed in instrument.live.values()):
        return True
    return _awaits_exit(state, instrument, order)


def _awaits_exit(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    """Return whether an entry must wait for a market exit: an earlier one, or for a stop entry any.

    An exit in another instrument counts only for `POLL_NS` after it was requested or became due.
    """
    for each in state.instruments.values():
        for order in each.orders.values():
            request = order.request
            goes_first = order.is_market_exit and (order.arrival < entry.arrival or entry.request.is_stop_entry)
            is_recent = 0 <= state.now - request.place_from < POLL_NS or state.now - request.observed_at < POLL_NS
            if goes_first and (each is instrument or is_recent):
                return True
    return False


def _is_against_owner(instrument: TradedInstrument, entry: RequestedOrder) -> bool:
    return instrument.market.kind != "spot" and instrument.other * SIGN[entry.request.side] < ZERO


def _passed_level(state: ExecutorState, instrument: TradedInstrument, entry: RequestedOrder, price: Decimal) -> str:
    """Return the role of an entry's stop or take-profit if the price has already reached it, or an empty string."""
    limit = entry.request.limit_price or price
    fill_price = min(price, limit) if entry.request.side == "buy" else max(price, limit)

    # A stop is compared with the quote on its own side, and a take-profit with the price of the entry's fill.
    for order in instrument.orders.values():
        if order.role in PROTECTIVE and order.lot == entry.lot and order.is_wanted:
            compared = instrument.price(order.request.side, state.now) if order.role == "stop" else fill_price
            trigger = order.request.trigger_price
            if compared and trigger and has_reached(order.request, trigger, compared):
                return order.role
    return ""


def _is_unsellable(instrument: TradedInstrument, entry: RequestedOrder, quantity: Decimal, price: Decimal) -> bool:
    """Return whether a spot entry, less fees, would be below the venue's minimum at its stop, and so unsellable."""
    if instrument.market.kind != "spot":
        return False

    kept = floor_to_step(quantity * KEPT_SHARE, instrument.market.lot_size)
    for stop in _stops_of(instrument, entry):
        trigger = level_of(stop.request, price, instrument.market.tick_size) or price
        if _is_too_small(instrument, kept, trigger):
            return True
    return False


def _stops_of(instrument: TradedInstrument, entry: RequestedOrder) -> list[RequestedOrder]:
    """Return an entry's stop orders that are still wanted, oldest first."""
    orders = instrument.orders.values()
    return [order for order in orders if order.role == "stop" and order.lot == entry.lot and order.is_wanted]


def _objection(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> str:
    """Return why an entry is ruled out at any price, or an empty string."""
    request = order.request
    market = instrument.market
    if ban := state.entry_ban or _venue_ban(state, instrument, order):
        return ban

    if request.order_type in ("stop", "take_profit") and not (request.is_stop_entry and request.trigger_price):
        return "only a stop entry may open a position at a trigger"
    if market.kind == "spot" and request.side == "sell":
        return "a spot account cannot sell short"

    if floor_to_step(request.quantity, market.lot_size) != request.quantity:
        return f"the quantity is not a multiple of the venue's lot size {plain(market.lot_size)}"
    if request.limit_price and floor_to_step(request.limit_price, market.tick_size) != request.limit_price:
        return f"the limit is not a multiple of the venue's tick size {plain(market.tick_size)}"
    return ""


def _venue_ban(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> str:
    """Return why the venue, a mismatch with it, or the account's owner rules out an entry, or an empty string."""
    if instrument.market.status != "trading":
        return f"the venue has {instrument.market.status} the instrument"
    if state.now < instrument.unreadable_until:
        return UNREADABLE

    is_fresh = state.now <= instrument.listed_at + WATCH_NS  # an older list is read again first
    if instrument.market.is_one_sided and instrument.foreign and is_fresh:
        return BESIDE_OWNER

    for found in state.lasting:
        if found.halts or found.instrument == instrument.market.instrument:
            return f"book and venue differ: {found.text}"
    return AGAINST_OWNER if _is_against_owner(instrument, order) else instrument.entry_ban


def _broken_limit(
    state: ExecutorState,
    instrument: TradedInstrument,
    order: RequestedOrder,
    quantity: Decimal,
    unit: Decimal,
    held: Decimal,
) -> str:
    """Return the rule of the venue or limit of the account that an entry would break, or an empty string.

    `unit` is the notional of one unit. `held` is the position plus the open entries, without a sign.
    """
    account = state.account
    market = instrument.market
    if instrument.position * SIGN[order.request.side] < ZERO:
        return "the position on the other side is still open"
    open_entries = (placed for placed in instrument.live.values() if placed.order.role == "entry")
    if any(entry.placement.side != order.request.side for entry in open_entries):
        return "an entry on the other side rests at the venue, which would net the two; use stop entries"

    # The venue's rules must let the position be opened, and be closed again.
    if _is_too_small(instrument, quantity, unit):
        return f"the venue's minimum is a quantity of {market.min_quantity} and a notional of {market.min_notional}"
    if market.max_quantity and held + quantity > market.max_quantity:
        return f"the position could not be closed: the venue's largest market order is {plain(market.max_quantity)}"
    if _is_unsellable(instrument, order, quantity, unit):
        return "at its stop, the position would be below the venue's minimum and could not be sold; use larger orders"

    # The account's own limits come last. The day's loss includes open losses, but no open gains.
    open_loss = total(
        max(each.cost - each.position * each.last_price * each.market.multiplier, ZERO)
        for each in state.instruments.values()
    )
    limits = (
        ("max_order_notional", account.max_order_notional, quantity * unit),
        ("max_position_notional", account.max_position_notional, (held + quantity) * unit),
        ("max_orders_per_day", account.max_orders_per_day, Decimal(state.entries_today + (not order.placements))),
        ("max_daily_loss", account.max_daily_loss, open_loss - state.pnl_today),
    )
    breaches = (
        f"{to_cent(value)} exceeds the account's {name} of {most}" for name, most, value in limits if value > most
    )
    return next(breaches, "")
