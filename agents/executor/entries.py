"""Decides whether, when and in what size an entry order is sent. Only entries are subject to the account's limits.

A stop entry is held by the executor, and sent when a quote reaches its trigger. If it rested at the venue, it would
fill without a fresh check of the limits, the price and the position.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.executor import auctions, buying_power
from quorum.agents.executor.log import accept, end
from quorum.agents.executor.messages import Find, ReadHoldings, ReadOrders, ReadQuote
from quorum.agents.executor.protection import KEPT, covers, stops_wait_for_add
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

MARGIN = Decimal("1.002")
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


def settle(state: ExecutorState, inst: TradedInstrument) -> None:
    """Update the status of an instrument's entry orders, without calling the venue.

    An entry is marked for canceling if its stop or take-profit has triggered. One with no order open at the venue is
    ended if it is finished, too late or not allowed. A waiting stop entry is accepted, and its trigger is checked.
    """
    for order in [each for each in inst.orders.values() if each.role == "entry"]:
        for other in inst.orders.values():
            if other.is_triggered and other.lot == order.lot:
                order.cancel_reason = order.cancel_reason or f"its {role_name(other.role)} has triggered"
        if inst.placed(order):
            order.cancel_reason = order.cancel_reason or _why_withdrawn(state, inst, order)
            continue
        if order.has_reached_venue if order.request.is_stop_entry else order.is_accepted:
            cut = NO_POWER if order.lacks_power else "the rest would exceed max_notional or the balance"
            end(state, order, OrderCanceled, order.last_reason or cut)
        elif order.place_by < state.now and order.lacks_power and buying_power.will_grow(state):
            end(state, order, OrderCanceled, AWAITS_SALE)
        elif order.place_by < state.now:
            end(state, order, OrderExpired)
        elif objection := _objection(state, inst, order):
            end(state, order, OrderRejected, objection)
        elif order.request.is_stop_entry:
            accept(state, order)
            inst.watch(order, order.request.trigger_price or ZERO, state.now)


def _why_withdrawn(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> str:
    """Return why an entry must leave the venue, or an empty string."""
    if state.now < inst.unreadable_until:  # its fill might go unnoticed
        return UNREADABLE
    if state.is_stopping and _stops(inst, order):
        return "the executor was stopped, and a fill would have had no stop"
    blocking = in_the_way(inst, stops_wait=stops_wait_for_add(state, inst))
    if any(placed.order is order and placed.is_steady for placed in blocking):
        return BESIDE_OWNER if inst.foreign else "the venue takes no stop or exit while an entry is open"
    return AGAINST_OWNER if _is_against_owner(inst, order) else ""


def exposed(inst: TradedInstrument) -> list[Placed]:
    """Return the open entry orders that would need a stop placed if they filled.

    This includes entries with an attached stop, because that does not protect a partial fill.
    """
    return [placed for placed in inst.live.values() if placed.order.role == "entry" and _stops(inst, placed.order)]


def in_the_way(inst: TradedInstrument, *, stops_wait: bool = False) -> list[Placed]:
    """Return the entry orders to cancel before a stop or an exit, at a venue that forbids open buys and
    sells at once. While the `stops_wait`, only exits count.
    """
    if not inst.market.is_one_sided:
        return []
    due = [
        each.order for each in covers(inst) if (each.order.role == "stop" and not stops_wait) or each.order.is_triggered
    ]
    due += (o for o in inst.orders.values() if o.is_wanted and (o.is_market_exit or (o.is_limit_exit and o.passed_at)))
    entries = (placed for placed in inst.live.values() if placed.order.role == "entry")
    return [each for each in entries if inst.foreign or any(o.request.side != each.placement.side for o in due)]


def tasks(state: ExecutorState, inst: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the next venue calls for entries: a quote if stop entries are waiting, and a step for the
    oldest due entry.
    """
    unsent = (o for o in inst.orders.values() if o.role == "entry" and o.is_wanted and not inst.placed(o))
    waiting = [order for order in unsent if auctions.is_due(state, inst, order)]
    if any(order.request.is_stop_entry for order in waiting):
        yield VenueCall(Rank.POLL, ReadQuote(inst.market.instrument), inst.quoted_at + WATCH_NS)
    order = next((each for each in waiting if each.passed_at or not each.request.is_stop_entry), None)
    if order and not _must_wait(state, inst, order):
        yield from _send(state, inst, order)


def lookups(state: ExecutorState) -> Iterator[VenueCall]:
    """Yield status requests for resting entry orders in turn, so that a fill gets its stop sooner than by regular
    polling.
    """
    watched = (inst for inst in state.instruments.values() if inst.market.lookup_s and inst.is_reachable)
    resting = [(inst, p) for inst in watched for p in inst.live.values() if p.order.role == "entry" and p.is_steady]
    for inst, placed in resting:
        if (every := int(inst.market.lookup_s * len(resting) * NS_PER_S)) >= POLL_NS:
            continue
        if inst.market.is_one_sided:  # the list also shows the owner's orders
            yield VenueCall(Rank.POLL, ReadOrders(inst.market.instrument), inst.listed_at + every)
        else:
            yield VenueCall(Rank.POLL, Find(placed.placement), max(placed.found_at, placed.changed_at) + every)


def _send(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> Iterator[VenueCall]:
    """Yield the next step for an entry: a quote or the buying power that it needs, or its placement."""
    positions = {key: each for key, each in state.instruments.items() if each.position}
    stale_ns = 2 * max(POLL_NS, len(positions) * WATCH_NS)  # or the first quote is stale again before the last is read
    for key, other in positions.items():
        has_price = other.is_listed and state.backoffs.get((ReadQuote, key), CallBackoff()).failures < MAX_FAILURES
        if has_price and state.now - other.quoted_at > stale_ns:  # for the day's loss
            yield VenueCall(Rank.ENTER, ReadQuote(key), order.arrival)
            return
    price = inst.price(order.request.side, state.now)
    if price is None:
        yield VenueCall(Rank.ENTER, ReadQuote(inst.market.instrument), order.arrival)
    elif buying_power.must_be_read(state, order.request.side, order.left * _unit(inst, order, price, MARGIN)):
        yield VenueCall(Rank.ENTER, ReadHoldings(), order.arrival)
    else:
        yield from _send_at(state, inst, order, price)


def _unit(inst: TradedInstrument, order: RequestedOrder, price: Decimal, margin: Decimal) -> Decimal:
    """Return the highest notional that one unit of an entry is expected to have."""
    worst = order.request.limit_price or price * margin
    return (worst if order.request.side == "buy" else max(worst, price)) * inst.market.multiplier


def _send_at(
    state: ExecutorState, inst: TradedInstrument, order: RequestedOrder, price: Decimal
) -> Iterator[VenueCall]:
    """Yield an entry's placement. End it if the price or the position rules it out, unless its time has yet to come."""
    request = order.request
    auction = request.auction if state.now < request.place_from else None
    unit = _unit(inst, order, price, AUCTION_MARGIN if auction else MARGIN)
    held = abs(inst.position) + total(placed.left for placed in inst.live.values() if placed.order.role == "entry")
    cash = min(_spendable(state, inst, order.left, unit), _max_cost(inst, order))
    room = min(cash / unit, UNLIMITED if request.max_notional is None else request.max_notional / unit - held)
    quantity = floor_to_step(room, inst.market.lot_size) if room < order.left else order.left
    power = buying_power.available(state, request.side)
    order.lacks_power = quantity * unit > power
    if auction:
        obstacle = _passed_level(state, inst, order, price) or _breach(state, inst, order, quantity, unit, held)
        order.skips_auction = quantity <= ZERO or order.lacks_power or bool(obstacle)
        if not order.skips_auction:
            limit = request.limit_price or _auction_limit(state, inst, order, quantity, price, held)
            draft = PlannedOrder(order, "limit" if limit else "market", quantity, limit, time_in_force=auction)
            yield VenueCall(Rank.ENTER, [draft], order.arrival)
    elif request.is_stop_entry and inst.position * SIGN[request.side] < ZERO:
        if not any(cover.order.passed_at or cover.order.is_triggered for cover in covers(inst)):  # those go first
            end(state, order, OrderCanceled, OPPOSED)
    elif _passed_level(state, inst, order, price):
        end(state, order, OrderCanceled, PASSED)
    elif quantity <= ZERO or (held and quantity < order.left and _is_too_small(inst, quantity, unit)):
        end(state, order, OrderCanceled, NO_ROOM)
    elif not (order.lacks_power and buying_power.will_grow(state)):
        quantity = floor_to_step(power / unit, inst.market.lot_size) if order.lacks_power else quantity
        if _admit(state, inst, order, quantity, unit, held) and _clear_stops(state, inst, order, price):
            yield VenueCall(Rank.ENTER, [_draft(inst, order, quantity, price, held, min(cash, power))], order.arrival)


def _admit(
    state: ExecutorState, inst: TradedInstrument, order: RequestedOrder, quantity: Decimal, unit: Decimal, held: Decimal
) -> bool:
    """Return whether the account can take an entry of this size. If not, end the entry."""
    if quantity <= ZERO:
        end(
            state,
            order,
            OrderCanceled,
            f"{DECLINED}the account's buying power is {to_cent(state.buying_power or ZERO)}",
        )
    elif breach := _breach(state, inst, order, quantity, unit, held):
        end(state, order, OrderRejected, breach)
    return not order.is_ended


def _clear_stops(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder, price: Decimal) -> bool:
    """Return whether no stop keeps an entry out of a one-sided market. Otherwise have the stops make way, or end it.

    They make way once, and only for an add that can fill at once.
    """
    request = order.request
    stops = (each for each in inst.live.values() if each.order.role == "stop")
    if not inst.market.is_one_sided or all(stop.placement.side == request.side for stop in stops):
        return True

    would_rest = request.limit_price and (price - request.limit_price) * SIGN[request.side] > ZERO
    if would_rest or request.post_only:
        end(state, order, OrderCanceled, DECLINED + BESIDE_STOP)
    elif 0 < order.stops_wait_until <= state.now:
        end(state, order, OrderCanceled, STOP_STAYED)
    elif inst.may_close and not _is_clearing(state):
        order.stops_wait_until = state.now + STOPS_WAIT_NS
    return False


def _is_clearing(state: ExecutorState) -> bool:
    """Return whether stops are making way for an add that is not sent yet. Instruments take turns at that."""
    orders = (order for inst in state.instruments.values() for order in inst.orders.values())
    return any(order.is_wanted and not order.placements and state.now < order.stops_wait_until for order in orders)


def _auction_limit(
    state: ExecutorState,
    inst: TradedInstrument,
    order: RequestedOrder,
    quantity: Decimal,
    price: Decimal,
    held: Decimal,
) -> Decimal | None:
    """Return the highest price at which a purchase keeps all limits. No order type caps the price of a short sale."""
    if order.request.side == "sell":
        return None
    position = min(order.request.max_notional or UNLIMITED, state.account.max_position_notional)
    cost = min(state.account.max_order_notional, buying_power.available(state, "buy"), _max_cost(inst, order))
    unit = min(position / (held + quantity), cost / quantity)
    return floor_to_step(min(unit / inst.market.multiplier, price * AUCTION_BAND), inst.market.tick_size)


def _max_cost(inst: TradedInstrument, order: RequestedOrder) -> Decimal:
    """Return what the book lets a purchase cost before its fee. It is infinite if the book may borrow."""
    if order.request.max_cost is None:
        return UNLIMITED
    return order.request.max_cost / (1 + (inst.market.taker_bps or ZERO) / 10_000)


def _spendable(state: ExecutorState, inst: TradedInstrument, quantity: Decimal, unit: Decimal) -> Decimal:
    """Return what a purchase on spot may cost before its fee, so that the last one of a fully invested book fits.

    It is infinite if the balance is unknown, is far too low, or pays for no new position. The venue then decides,
    and its refusal raises an alert.
    """
    if inst.market.kind != "spot" or state.balance is None:
        return UNLIMITED
    size = state.balance + total(each.cost for each in state.instruments.values())
    buys = (p for each in state.instruments.values() for p in each.live.values() if p.order.role == "entry")
    locked = total(each.left * (each.placement.limit_price or ZERO) for each in buys)
    cash = (state.balance - size * BALANCE_TOLERANCE) / (1 + (inst.market.taker_bps or ZERO) / 10_000) - locked
    lots = floor_to_step(cash / unit, inst.market.lot_size)
    is_usable = inst.position or (lots > ZERO and not _is_too_small(inst, lots, unit))
    return cash if is_usable and quantity * unit - cash <= size * MAX_SHORTFALL else UNLIMITED


def _is_too_small(inst: TradedInstrument, quantity: Decimal, unit: Decimal) -> bool:
    return quantity < inst.market.min_quantity or quantity * unit < inst.market.min_notional


def _draft(
    inst: TradedInstrument, order: RequestedOrder, quantity: Decimal, price: Decimal, held: Decimal, cash: Decimal
) -> PlannedOrder:
    request = order.request
    market = inst.market
    if request.limit_price is None and request.side == "buy" and request.max_notional is not None:
        most = min(request.max_notional / ((held + quantity) * market.multiplier), price * (1 + market.price_band))
        most = min(most, cash / quantity)  # the venue locks the quantity at its limit
        return PlannedOrder(order, "limit", quantity, floor_to_step(most, market.tick_size), time_in_force="ioc")
    draft = PlannedOrder(order, "limit" if request.limit_price else "market", quantity, request.limit_price)
    return _with_stop(inst, draft._replace(time_in_force="post_only") if request.post_only else draft, price)


def _with_stop(inst: TradedInstrument, draft: PlannedOrder, price: Decimal) -> PlannedOrder:
    """Attach its stop to an entry that will rest. Beside those of partial fills it is one too many, so there must be
    no other position that it could close. In a one-sided market, it leaves with its entry before those are placed.
    """
    entry = draft.order
    limit = draft.limit_price
    tick = inst.market.tick_size
    is_alone = not inst.position and all(each is entry or each.role != "entry" for each in inst.orders.values())
    will_rest = limit and (price - limit) * SIGN[entry.request.side] > ZERO
    is_safe = inst.is_guarded or (inst.market.is_one_sided and inst.takes_unlogged_stops)
    if inst.market.attaches_stops and is_safe and is_alone and limit and will_rest:
        for stop in _stops(inst, entry)[-1:]:
            level = to_tick(level_of(stop.request, limit, tick) or ZERO, tick)
            if level > ZERO and stop.left >= draft.quantity and not has_reached(stop.request, level, limit):
                return draft._replace(stop=stop, stop_price=level)
    return draft


def _must_wait(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether something is unclear, or an earlier exit must free the position or the cash first."""
    if any(each.halts for each in state.differences) or state.now - state.reconciled_at > MAX_UNRECONCILED_NS:
        return True
    return (
        not (inst.is_steady and inst.is_reachable)
        or bool(inst.forgotten)
        or (inst.has_shares and bool(inst.unexplained))  # beside a position, the change would halt the instrument
        or (inst.market.is_one_sided and any(placed.order.is_limit_exit for placed in inst.live.values()))
        or any(
            other.is_market_exit
            and (other.arrival < order.arrival or order.request.is_stop_entry)
            and (
                each is inst
                or 0 <= state.now - other.request.place_from < POLL_NS
                or state.now - other.request.observed_at < POLL_NS
            )
            for each in state.instruments.values()
            for other in each.orders.values()
        )
    )


def _is_against_owner(inst: TradedInstrument, entry: RequestedOrder) -> bool:
    return inst.market.kind != "spot" and inst.other * SIGN[entry.request.side] < ZERO


def _passed_level(state: ExecutorState, inst: TradedInstrument, entry: RequestedOrder, price: Decimal) -> str:
    """Return the role of a stop that would trigger at once, or of a target that the entry would pay; else nothing."""
    paid = (min if entry.request.side == "buy" else max)(price, entry.request.limit_price or price)
    for order in inst.orders.values():
        if order.role in PROTECTIVE and order.lot == entry.lot and order.is_wanted:
            at = inst.price(order.request.side, state.now) if order.role == "stop" else paid
            if at and (trigger := order.request.trigger_price) and has_reached(order.request, trigger, at):
                return order.role
    return ""


def _is_unsellable(inst: TradedInstrument, entry: RequestedOrder, quantity: Decimal, price: Decimal) -> bool:
    """Return whether the coins would be dust at their stop, which would then lose all of them."""
    kept = floor_to_step(quantity * KEPT, inst.market.lot_size)
    for stop in _stops(inst, entry) if inst.market.kind == "spot" else ():
        trigger = level_of(stop.request, price, inst.market.tick_size) or price
        if _is_too_small(inst, kept, trigger):
            return True
    return False


def _stops(inst: TradedInstrument, entry: RequestedOrder) -> list[RequestedOrder]:
    return [o for o in inst.orders.values() if o.role == "stop" and o.lot == entry.lot and o.is_wanted]


def _objection(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> str:
    """Return why an entry is ruled out at any price, or an empty string."""
    request = order.request
    market = inst.market
    if ban := state.entry_ban or _ban(state, inst, order):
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


def _ban(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> str:
    """Return why the venue or the account's owner leaves no room for an entry, or an empty string."""
    if inst.market.status != "trading":
        return f"the venue has {inst.market.status} the instrument"
    if state.now < inst.unreadable_until:
        return UNREADABLE
    is_fresh = state.now <= inst.listed_at + WATCH_NS  # an older list is read again first
    if inst.market.is_one_sided and inst.foreign and is_fresh:
        return BESIDE_OWNER
    for found in state.lasting:
        if found.halts or found.instrument == inst.market.instrument:
            return f"book and venue differ: {found.text}"
    return AGAINST_OWNER if _is_against_owner(inst, order) else inst.entry_ban


def _breach(
    state: ExecutorState, inst: TradedInstrument, order: RequestedOrder, quantity: Decimal, unit: Decimal, held: Decimal
) -> str:
    """Return the limit that an entry would break, or an empty string. `unit` is the notional of one unit."""
    account = state.account
    market = inst.market
    if inst.position * SIGN[order.request.side] < ZERO:
        return "the position on the other side is still open"
    if any(each.order.role == "entry" and each.placement.side != order.request.side for each in inst.live.values()):
        return "an entry on the other side rests at the venue, which would net the two; use stop entries"
    if _is_too_small(inst, quantity, unit):
        return f"the venue's minimum is a quantity of {market.min_quantity} and a notional of {market.min_notional}"
    if market.max_quantity and held + quantity > market.max_quantity:
        return f"the position could not be closed: the venue's largest market order is {plain(market.max_quantity)}"
    if _is_unsellable(inst, order, quantity, unit):
        return "at its stop, the position would be below the venue's minimum and could not be sold; use larger orders"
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
    return next(
        (f"{to_cent(value)} exceeds the account's {name} of {most}" for name, most, value in limits if value > most), ""
    )
