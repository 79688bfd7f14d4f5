"""Works out which stops, take-profits and exits should be at the venue, and the next safe step towards that.

The closing orders that could fill must not add up to more than the position. So an order counts until the venue
confirms its end, and an exit waits until enough stops are canceled. For the same reason, a limit exit rests at the
venue only if the position has no stop. Otherwise the executor holds it, and sends an immediate-or-cancel order whenever
the price is at the limit.

The venue's reduce-only flag is not enough: it prevents a reversal, but could close a position that the account's owner
has just opened. The executor relies on the flag only for a stop that is moved or attached, for an order that may be
lost, and when the venue keeps failing to cancel the stop or to accept the exit. At venues where an order locks its
balance or position, that lock likewise guards against an order that may be lost.
"""

from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from quorum.agents.executor import auctions
from quorum.agents.executor.log import accept, end, report, write
from quorum.agents.executor.messages import Place, ReadHoldings, ReadQuote, ReadTrades
from quorum.agents.executor.state import (
    CLOSE_BY_HAND,
    MAX_FAILURES,
    MAX_LOST,
    OVERLAP_NS,
    POLL_NS,
    WATCH_NS,
    Amendment,
    CallBackoff,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    VenueMismatch,
)
from quorum.agents.executor.tasks import PlannedOrder, Rank, VenueCall
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, floor_to_step, plain, to_cent, to_tick, total
from quorum.ledger.order_states import NOT_RESTING, PROTECTIVE, TOO_SMALL_ALONE
from quorum.ledger.triggers import level_of
from quorum.schemas.base import NS_PER_S, derived_id
from quorum.schemas.events.execution import REMOVED, OrderCanceled, OrderRejected, PositionAdjusted, Side, role_name
from quorum.schemas.venue import OrderReport

MAX_SLICES = 3
"""Number of orders at the venue that make up one stop while its entry is filling; one more may follow at its end.
Binance allows five stop orders per spot market."""
KEPT_SHARE = Decimal("0.98")
"""Share of a spot entry that is taken to be left at its stop, after fees and slippage."""
NOTABLE_DUST = Decimal("0.01")
"""Share of the account's largest order from which dust raises an alert."""
MAX_CANCELS = 5
"""Number of cancels without effect after which a position is closed although its reduce-only stop still rests."""
MAX_LOOKS = 5
"""Number of tries after which an exit beside its stop reads no trades first: that may use up a rate limit."""
FRESH_NS = NS_PER_S
"""Age up to which a read shows that two closing orders may overlap."""
MIN_GROWTH = Decimal("0.1")
"""A resting stop is taken down only for one that is larger by this share, since nothing protects it in between."""


class Protector(NamedTuple):
    """A stop or a take-profit, with the quantity that it must close and its trigger price."""

    order: RequestedOrder
    quantity: Decimal
    trigger: Decimal


def protectors(instrument: TradedInstrument) -> list[Protector]:
    """Return each stop and take-profit that protects an open quantity.

    If an entry has two of a kind, the newer is used.
    """
    wanted = (order for order in instrument.orders.values() if order.role in PROTECTIVE and order.is_wanted)
    latest = {(order.lot, order.role): order for order in wanted}

    found: list[Protector] = []
    for order in latest.values():
        request = order.request
        lot = instrument.lots.get(order.lot)
        if lot:
            held = lot.quantity
        elif request.protects:  # its entry holds nothing
            held = ZERO
        else:  # it is tied to no entry
            held = order.left

        # All stops together, and all take-profits together, may close no more than the position.
        taken = total(protector.quantity for protector in found if protector.order.role == order.role)
        quantity = min(held, order.left, instrument.closable(request.side) - taken)
        trigger = level_of(request, lot.first_price if lot else None, instrument.market.tick_size)
        if quantity > ZERO and trigger is not None:
            found.append(Protector(order, quantity, to_tick(trigger, instrument.market.tick_size)))
    return found


def _held_limits(state: ExecutorState, instrument: TradedInstrument) -> list[RequestedOrder]:
    """Return the limit exits that may trade now and are not at the venue."""
    wanted = (order for order in instrument.orders.values() if order.is_limit_exit and order.is_wanted)
    return [order for order in wanted if order.request.place_from <= state.now and not instrument.placed(order)]


# What follows without asking the venue


def keep_stops(instrument: TradedInstrument) -> None:
    """Refuse to cancel the only stop of an open position, unless the strategy has removed that stop on purpose.

    Such a cancel means that the desk wrongly believes the position closed, for example after a false fill.
    """
    stops = [order for order in instrument.orders.values() if order.role == "stop"]
    for stop in stops:
        # A cancel that was refused earlier takes effect as soon as the stop is no longer needed.
        reason = stop.cancel_reason or stop.refused_cancel
        if not reason:
            continue

        lot = instrument.lots.get(stop.lot)
        is_open = lot and lot.quantity and instrument.closable(stop.request.side)
        is_replaced = any(other.lot == stop.lot and other is not stop and other.is_wanted for other in stops)
        is_kept = is_open and not is_replaced and reason != REMOVED
        stop.cancel_reason = "" if is_kept else reason
        stop.refused_cancel = reason if is_kept else ""


def obey_halts(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Mark the entries from before a pause or a kill for canceling. Carry out a kill if the desk sends no exits."""
    halted_at, reason = max((state.killed_at, "kill switch"), (state.paused_at, "paused"))
    for order in instrument.orders.values():
        if order.role == "entry" and order.request.observed_at <= halted_at:
            order.cancel_reason = order.cancel_reason or reason

    # The desk gets some time to close the positions with exits of its own.
    has_exit = any(order.is_market_exit and order.request.auction != "close" for order in instrument.orders.values())
    if state.now < state.killed_at + POLL_NS or has_exit:
        return

    # After that, each position is closed by triggering its stop, or else its take-profit. One with neither stays open,
    # since no approved order could close it.
    for order, _, _ in sorted(protectors(instrument), key=lambda protector: protector.order.role != "stop"):
        is_closing = any(other.is_triggered and other.lot == order.lot for other in instrument.orders.values())
        if order.request.observed_at <= state.killed_at and not is_closing:
            instrument.trigger(order)

    # Once all is closed, cancel the remaining stops and take-profits. A desk that was restored from a backup may not
    # know them.
    is_anything_left = instrument.position or instrument.live or instrument.forgotten
    if instrument.opened_at and instrument.is_steady and not is_anything_left:
        for order in [each for each in instrument.orders.values() if each.request.observed_at <= state.killed_at]:
            may_fill = any(each.status == "lost" and each.order.lot == order.lot for each in instrument.past.values())
            if order.role in PROTECTIVE and order.lot not in instrument.orders and not may_fill:
                order.cancel_reason = order.cancel_reason or "kill switch"


def settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Update the status of an instrument's closing orders, without calling the venue.

    This accepts stops and take-profits, triggers those whose price was passed without the venue acting, writes off
    remainders too small to trade, and ends finished exits.
    """
    _report_blocker(state, instrument)
    _reject_moves(state, instrument)

    active = protectors(instrument)
    for protector in active:
        _trigger_if_needed(state, instrument, protector)
    for order in _held_limits(state, instrument):
        instrument.watch(order, order.request.limit_price or ZERO, state.now)
    _settle_small_lots(state, instrument, active)

    # The desk cancels the old stop once its replacement is accepted, so a replacement must rest at the venue first.
    for order in list(instrument.orders.values()):
        if order.role in PROTECTIVE:
            must_rest_first = any(
                protector.order is order and _awaits_venue(instrument, protector) for protector in active
            )
            if not must_rest_first:
                accept(state, order)
        elif order.role == "exit" and not instrument.placed(order):
            _settle_exit(state, instrument, order)


def blocked_by(order: OrderReport) -> str:
    """Return the message that an order which the account's owner placed is blocking the book's stops and exits."""
    return f"your open order {order.venue_order} ({order.side} {plain(order.quantity)}) blocks new stops and exits"


def _report_blocker(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Alert once for each order of the account's owner that blocks the book's stops and exits."""
    order = instrument.blocker
    if order and order.venue_order != instrument.reported_blocker:
        text = blocked_by(order)
        advice = "Cancel it at the venue now: the position may have no stop. The executor then carries on by itself."
        report(state, VenueMismatch("stop", instrument.market.instrument, text, advice, halts=False))
    instrument.reported_blocker = order.venue_order if order else ""


def _reject_moves(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Reject moved stops and take-profits that come too late or that the venue refuses.

    The old order then counts again.
    """
    tries = 2 if instrument.market.has_oco else 1  # after an OCO order, the stop is tried alone
    for order in list(instrument.orders.values()):
        if order.request.replaces and not order.is_accepted and not instrument.placed(order):
            old = instrument.orders.get(order.request.replaces)
            if old is None or old.is_triggered:
                end(state, order, OrderRejected, NOT_RESTING)
            elif _outlasts_position(instrument):
                end(state, order, OrderRejected, "the venue does not show the position")
            elif order.failures >= tries:
                end(state, order, OrderRejected, order.last_reason)


def _outlasts_position(instrument: TradedInstrument) -> bool:
    """Return whether stops stay although the venue shows no position: it may be wrong, and they can open none."""
    return ZERO < abs(instrument.position) <= instrument.shortfall and instrument.takes_unlogged_stops


def _awaits_venue(instrument: TradedInstrument, protector: Protector) -> bool:
    """Return whether a moved stop must rest before it is accepted, since the desk then gives up the old one."""
    order = protector.order
    will_rest = (
        instrument.market.has_stops
        and not order.is_triggered
        and _tradable_part(instrument, protector.quantity, protector.trigger)
    )
    return bool(order.role == "stop" and order.request.replaces and not order.is_accepted and will_rest)


def _stands_in(instrument: TradedInstrument, old: RequestedOrder, protector: Protector) -> bool:
    """Return whether the stop `old` stays at the venue until `protector`, which replaces it, rests there.

    It stays if reduce-only lets both rest at once, or if the new stop could not be placed now.
    """
    is_replaced = protector.order.request.replaces == old.request.id and _awaits_venue(instrument, protector)
    return is_replaced and (instrument.is_guarded or not instrument.may_close or _is_pinned(instrument))


def _trigger_if_needed(state: ExecutorState, instrument: TradedInstrument, protector: Protector) -> None:
    """Have a stop or a take-profit close at the market if the venue does not do that.

    That is so if its price has passed and it has not filled, or if a stop cannot be placed at all.
    """
    order = protector.order
    if order.is_triggered:
        # Its market order may be waiting so that the stop can rest again. Past the trigger, that wait is cut short.
        if order.role == "stop" and instrument.watch(order, protector.trigger, state.now) and order.unplaced:
            order.retry_at = min(order.retry_at, state.now + WATCH_NS)
        return

    # A stop that keeps failing closes its position. But if the account may hold too little, the stop is too large, and
    # a smaller one follows.
    may_hold_less = any(
        (each.kind, each.instrument, rounds) == ("position", instrument.market.instrument, 1)
        for each, rounds in state.differences.items()
    )
    is_due = order.role == "stop" and order.failures >= MAX_FAILURES and not may_hold_less
    if is_due:
        held = abs(instrument.position)
        part = (
            "the position" if protector.quantity == held else f"{plain(protector.quantity)} of the {plain(held)} held"
        )
        text = f"{part} is being closed, because its stop could not be placed ({order.last_reason or 'unknown error'})"
        advice = "Check how many stop orders the account may place, and that whatever is still held has a stop."
        report(state, VenueMismatch("stop", instrument.market.instrument, text, advice))

    # Once the price has passed, an order that rests at the venue gets some time to fill there.
    if instrument.watch(order, protector.trigger, state.now):
        is_due |= not rests(instrument, protector) or instrument.quoted_at - order.passed_at >= POLL_NS
    if is_due:
        instrument.trigger(order)


def _settle_small_lots(state: ExecutorState, instrument: TradedInstrument, active: list[Protector]) -> None:
    """Deal with triggered lots that are below the venue's minimum, once no larger lot is left.

    A stop may not trade more than its own entry. If the lots can trade together, it is canceled, and the desk sends one
    exit for all. Otherwise the position is written off if it is dust, or else reported for closing by hand.
    """
    due = [protector.order for protector in active if protector.order.is_triggered]
    if not due or not instrument.is_steady or _is_closing(instrument):
        return

    order = due[0]
    held = instrument.closable(order.request.side)
    lot_quantities = {protector.order.lot: protector.quantity for protector in active}.values()
    if any(_tradable_part(instrument, quantity) for quantity in (*lot_quantities, held - total(lot_quantities))):
        return

    if _tradable_part(instrument, held):
        end(state, order, OrderCanceled, TOO_SMALL_ALONE)
    elif _is_dust(instrument, held):
        if not instrument.live:  # an entry may still make the position sellable
            _write_off(state, instrument, order, held)
    elif not any(each.is_reported_small for each in due):
        order.is_reported_small = True
        minimum = plain(instrument.market.min_quantity or instrument.market.min_notional)
        role = role_name(order.role)
        text = f"the position of {plain(held)} has reached its {role}, but the venue's minimum order is {minimum}"
        report(state, VenueMismatch("stop", instrument.market.instrument, text, CLOSE_BY_HAND))


def _settle_exit(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder) -> None:
    """Update an exit that has no order at the venue. It ends if it keeps failing, or has too little left to trade."""
    if order.failures >= MAX_FAILURES:
        end(state, order, OrderRejected, order.last_reason)
        return

    held = instrument.closable(order.request.side)
    is_position_known = instrument.is_steady or not (instrument.position or instrument.is_listed)
    is_position_final = is_position_known and not _awaits_entry(instrument, order)
    if not is_position_final or _tradable_part(instrument, min(held, order.left), order.request.limit_price):
        if order.is_limit_exit:
            accept(state, order)
        return

    # The exit can trade nothing more. If the position itself is dust, it is written off.
    is_due = order.is_market_exit or order.filled
    is_for_all = order.left >= held and not instrument.live
    if _is_dust(instrument, held) and (is_due or is_for_all):
        if not (is_due or order.passed_at):  # a limit exit for all of it waits for its price
            accept(state, order)
            return
        if any(placed.order.role != "entry" for placed in instrument.live.values()):
            return
        _write_off(state, instrument, order, held)
    end(state, order, OrderCanceled, "the rest is too small to trade" if held else "nothing is left to close")


def _is_closing(instrument: TradedInstrument) -> bool:
    """Return whether there is a market exit, or any closing order at the venue."""
    has_exit = any(order.is_market_exit for order in instrument.orders.values())
    return has_exit or any(placed.order.role != "entry" for placed in instrument.live.values())


def _is_dust(instrument: TradedInstrument, quantity: Decimal) -> bool:
    """Return whether a spot quantity is a remainder that is too small to sell.

    A whole entry is not dust, even if the venue has since raised its minimum above it.
    """
    if not (quantity and instrument.market.kind == "spot" and instrument.is_steady) or _tradable_part(
        instrument, quantity
    ):
        return False
    entries = (
        each for each in instrument.past.values() if each.order.role == "entry" and each.order.lot in instrument.lots
    )
    return all(quantity < each.placement.quantity * KEPT_SHARE for each in entries)


def _write_off(state: ExecutorState, instrument: TradedInstrument, order: RequestedOrder, quantity: Decimal) -> None:
    """Book a position of dust as lost, at a price of 0, and alert if it is worth a notable amount."""
    market = instrument.market
    worth = to_cent(quantity * instrument.last_price)
    if worth > max(2 * market.min_notional, state.account.max_order_notional * NOTABLE_DUST):
        text = f"{plain(quantity)}, worth {worth} {market.quote}, is less than the venue trades, and is booked as lost"
        advice = "It stays in the account without a stop. Have fees charged in another currency, or use larger orders."
        report(state, VenueMismatch("market", market.instrument, text, advice, halts=False))

    name = derived_id(order.request.id, "dust", instrument.write_offs)
    change = {"quantity": plain(-quantity), "price": ZERO, "reason": "dust", "order": order.request.id}
    write(state, PositionAdjusted, name, instrument.market.instrument, at=0, **change)


def _tradable_part(instrument: TradedInstrument, quantity: Decimal, price: Decimal | None = None) -> Decimal:
    """Return the part of a quantity that the venue lets one order close; 0 if that is below its minimum.

    Only spot markets insist on a notional. By default it is taken at the last price, but at least half the entry price.
    """
    market = instrument.market
    quantity = floor_to_step(min(quantity, market.max_quantity or quantity), market.lot_size)
    if price is None:  # one absurd quote must not turn a position into dust
        price = max(instrument.last_price, instrument.cost / instrument.position / 2 if instrument.position else ZERO)
    is_cheap = market.kind == "spot" and quantity * price < market.min_notional
    return ZERO if is_cheap or quantity < market.min_quantity else quantity


def rests(instrument: TradedInstrument, protector: Protector) -> bool:
    """Return whether a stop or a take-profit rests at the venue in full, but for a remainder too small to trade."""
    resting = total(placed.left for placed in instrument.placed(protector.order) if placed.status in ("open", "ending"))
    return bool(resting) and not _tradable_part(instrument, max(protector.quantity - resting, ZERO), protector.trigger)


def lacks_stop(instrument: TradedInstrument) -> bool:
    """Return whether a position's stop is missing at the venue, although the venue supports stops of that size."""
    stops = (
        protector
        for protector in protectors(instrument)
        if protector.order.role == "stop" and instrument.market.has_stops
    )
    return any(
        _tradable_part(instrument, protector.quantity, protector.trigger) and not rests(instrument, protector)
        for protector in stops
    )


def _awaits_entry(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an exit must wait for an earlier entry that is about to fill or be canceled.

    A limit or stop entry that is still wanted delays no exit. Nor does an add that waits in an auction, unless the
    venue would refuse the exit beside it.
    """
    may_pass_auction = bool(instrument.position) and not instrument.market.is_one_sided
    return any(
        other.role == "entry" and other.arrival < order.arrival and other.request.side != order.request.side
        for other in instrument.orders.values()
        if other.request.order_type == "market" or not other.is_wanted
        if not (may_pass_auction and any(placed.is_in_auction for placed in instrument.placed(other)))
    )


# What to ask of the venue


def tasks(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that bring an instrument's stops, take-profits and exits closer to what they should be."""
    # `closer` is the one order that is to reduce the position now, if any. Stops may have to make room for it.
    active = protectors(instrument)
    closer, quantity = _next_close(state, instrument, active)
    stops = _wanted_stops(state, instrument, active, closer)

    # Cancel the closing orders that are no longer wanted, or are too large.
    for placed in instrument.live.values():
        role = placed.order.role
        if role in PROTECTIVE and placed.placement.order_type != "market":
            # A take-profit rests only as the partner of a stop.
            stop = instrument.live.get(placed.partner) if role == "take_profit" else placed
            if stop is None or not _may_stay(instrument, stop.order, stops):
                yield VenueCall(Rank.CANCEL, placed, instead=_amendment_for(instrument, placed, stops))
        elif role != "entry" and placed.is_steady and placed.left > instrument.closable(placed.placement.side):
            yield VenueCall(Rank.CANCEL, placed)  # reduce-only would let the excess close what the owner buys meanwhile

    # Place those that are missing.
    if instrument.may_close:
        yield from _closing_calls(state, instrument, closer, quantity)
        for protector in stops:
            if instrument.market.has_stops and protector.order.may_rest:
                yield from rest(state, instrument, protector, active)
    yield from _rest_limits(state, instrument, active, closer, quantity)

    # The price is read more often while the executor has to act on it, because an order does not rest at the venue.
    limits = _held_limits(state, instrument)
    if limits or active:
        all_rest = not limits and all(rests(instrument, protector) for protector in active)
        every_ns = POLL_NS if all_rest else WATCH_NS
        yield VenueCall(Rank.POLL, ReadQuote(instrument.market.instrument), instrument.quoted_at + every_ns)


def _wanted_stops(
    state: ExecutorState, instrument: TradedInstrument, active: list[Protector], closer: RequestedOrder | None
) -> list[Protector]:
    """Return the stops that should rest at the venue now: those that need not make room for `closer` or an add."""
    stops = [protector for protector in active if protector.order.role == "stop"]

    # No stop makes room for an order that cannot be sent, as when that must wait for a stop that may be lost.
    maybe_lost = (placed for placed in instrument.live.values() if placed.may_be_lost)
    awaited = (placed for placed in maybe_lost if not (instrument.is_guarded or instrument.may_repeat_stop))
    is_blocked = _is_pinned(instrument) or any(_displaces(instrument, closer, placed.order) for placed in awaited)
    if instrument.may_close and not is_blocked:
        stops = [each for each in stops if not each.order.is_triggered or _tradable_part(instrument, each.quantity)]
        stops = [each for each in stops if not _displaces(instrument, closer, each.order)]

    return [] if stops_wait_for_add(state, instrument) else stops


def _may_stay(instrument: TradedInstrument, stop: RequestedOrder, wanted: list[Protector]) -> bool:
    """Return whether a stop may stay at the venue, as it does if it is wanted or stands in for one that is."""
    if _outlasts_position(instrument):
        return True
    return any(protector.order is stop or _stands_in(instrument, stop, protector) for protector in wanted)


def stops_wait_for_add(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether the stops stay off the venue for a few seconds, because it would refuse an add beside them.

    The executor watches their prices meanwhile. One that is reached ends the wait.
    """
    if state.is_stopping or any(order.is_triggered for order in instrument.orders.values()):
        return False
    return any(order.is_wanted and state.now < order.stops_wait_until for order in instrument.orders.values())


def _amendment_for(instrument: TradedInstrument, placed: Placed, stops: list[Protector]) -> Amendment | None:
    """Return new terms that turn a resting stop into its replacement, which saves a cancel; None if there are none."""
    if not instrument.may_close or instrument.is_guarded:  # with reduce-only, the new stop is placed beside the old one
        return None

    for order, quantity, trigger in stops:
        lacking = quantity - total(each.left for each in instrument.placed(order))
        if order.request.replaces == placed.order.request.id and placed.left <= lacking and not order.is_triggered:
            return Amendment(order, placed.left, trigger)
    return None


def _closing_calls(
    state: ExecutorState, instrument: TradedInstrument, closer: RequestedOrder | None, quantity: Decimal
) -> Iterator[VenueCall]:
    """Send a closing order again that may be lost, or send the next one."""
    for placed in instrument.live.values():
        if (
            placed.is_lost_close
            and placed.order.is_wanted
            and placed.left <= instrument.closable(placed.placement.side)
        ):
            yield from _resend(state, instrument, placed)

    if closer and quantity and _has_room(instrument, closer, quantity):
        # If another closing order or the stop may trade as well, the position is checked just before this is sent.
        task = VenueCall(Rank.PROTECT, [_closing_draft(state, closer, quantity)], _blocked_until(instrument))
        overlaps = any(_may_overlap(instrument, order) for order in instrument.lost_closers)
        overlaps |= _may_overlap(instrument, closer) and closer.unplaced < MAX_LOOKS
        if overlaps:
            yield from _after_fresh_reads(state, instrument, task)
        else:
            yield task


def _after_fresh_reads(state: ExecutorState, instrument: TradedInstrument, task: VenueCall) -> Iterator[VenueCall]:
    """Yield `task`, an order that overlaps another, once fresh reads show the position unchanged; or the next read.

    The other order may have filled, or the account's owner may have bought. After such a change, nothing is yielded.
    """
    key = instrument.market.instrument

    # Coins also come without trades, so on spot they are counted first.
    is_spot = instrument.market.kind == "spot"
    lost = (placed for placed in instrument.live.values() if placed.is_lost_close)
    if is_spot and any(instrument.held_turn < placed.found_turn for placed in lost):
        yield task._replace(what=ReadHoldings())
        return

    # The trades come next, but they hold nothing up if that read keeps failing.
    can_read = state.backoffs.get((ReadTrades, key), CallBackoff()).failures < MAX_FAILURES
    are_trades_old = instrument.traded_turn < instrument.held_turn or state.now - instrument.traded_at >= FRESH_NS
    if can_read and are_trades_old:
        yield task._replace(what=ReadTrades(key, instrument.trades_until - OVERLAP_NS))
        return

    has_changed = instrument.unbooked or (
        is_spot and _tradable_part(instrument, abs(instrument.held - instrument.position))
    )
    if not has_changed:
        yield task


def _closing_draft(state: ExecutorState, order: RequestedOrder, quantity: Decimal) -> PlannedOrder:
    if order.is_limit_exit:
        return PlannedOrder(order, "limit", quantity, order.request.limit_price, time_in_force="ioc")
    auction = order.request.auction if state.now < order.request.place_from else None
    return PlannedOrder(order, "market", quantity, time_in_force=auction or "gtc")


def _rest_limits(
    state: ExecutorState,
    instrument: TradedInstrument,
    active: list[Protector],
    closer: RequestedOrder | None,
    needed: Decimal,
) -> Iterator[VenueCall]:
    """Rest limit exits while nothing else needs the position, and take them down when something does.

    `closer` is the order that closes now, if any, and `needed` is the quantity that must be free for it.
    """
    # A stop needs the position. In a one-sided market, an entry that is due cannot be open beside a limit exit either.
    must_make_room = any(protector.order.role == "stop" or protector.order.is_triggered for protector in active)
    orders = instrument.orders.values()
    due = (order for order in orders if order.passed_at or instrument.placed(order) or not order.request.is_stop_entry)
    must_make_room |= instrument.market.is_one_sided and any(order.role == "entry" for order in due)

    for placed in instrument.live.values():
        is_resting = placed.order.is_limit_exit and not placed.is_immediate
        if is_resting and (must_make_room or _unreserved(instrument, placed.placement.side) < needed):
            yield VenueCall(Rank.CANCEL, placed)
    if must_make_room or closer or not instrument.may_close or instrument.market.status != "trading":
        return

    for order in _held_limits(state, instrument):
        if order.retry_at > state.now:
            continue
        limit = order.request.limit_price
        free = max(_unreserved(instrument, order.request.side), ZERO)
        if quantity := _tradable_part(instrument, min(order.left, free), limit):
            yield VenueCall(Rank.ENTER, [PlannedOrder(order, "limit", quantity, limit)], order.arrival)


def _next_close(
    state: ExecutorState, instrument: TradedInstrument, active: list[Protector]
) -> tuple[RequestedOrder | None, Decimal]:
    """Return the one order that closes now, and the quantity to send, which is 0 while one is under way."""
    # Only one closing order is under way at a time, unless a triggered stop may overtake those that seem lost.
    if sent := [placed for placed in instrument.live.values() if placed.is_close]:
        for order, quantity, _ in active:
            if order.retry_at <= state.now and _may_overtake(instrument, order, sent):
                size = _tradable_part(instrument, quantity)
                if size:
                    return order, size
        return sent[-1].order, ZERO
    if instrument.has_unknown_closer or _is_pinned(instrument):
        return None, ZERO

    # An order that is too small to trade counts only if the position is dust.
    due = _due_closes(state, instrument, active)
    ready = [(order, _tradable_part(instrument, size)) for order, size in due if size and order.retry_at <= state.now]
    ready = [
        (order, size) for order, size in ready if size or _is_dust(instrument, instrument.closable(order.request.side))
    ]

    def priority(candidate: tuple[RequestedOrder, Decimal]) -> tuple[bool, bool]:
        """Prefer an order that can trade, and then one that need not wait for a cancel."""
        order, size = candidate
        return not size, not _has_room(instrument, order, size)

    return min(ready, key=priority) if ready else (None, ZERO)


def _due_closes(
    state: ExecutorState, instrument: TradedInstrument, active: list[Protector]
) -> list[tuple[RequestedOrder, Decimal]]:
    """Return each order that wants to close now, with its quantity: triggered ones, market exits, then limit exits."""
    due = [
        (protector.order, _tradable_part(instrument, protector.quantity))
        for protector in active
        if protector.order.is_triggered
    ]
    for order in instrument.orders.values():
        # Until an exit is due, the stops stay.
        is_due = auctions.is_due(state, instrument, order) and not instrument.placed(order)
        if order.is_market_exit and order.is_wanted and is_due and not _awaits_entry(instrument, order):
            due.append((order, min(order.left, instrument.closable(order.request.side))))
    for order in _held_limits(state, instrument):
        if order.passed_at:
            size = min(order.left, instrument.closable(order.request.side))
            due.append((order, _tradable_part(instrument, size)))

    # What an exit in an auction will close is not available to them.
    committed = total(
        each.left for each in instrument.live.values() if each.is_in_auction and each.order.role == "exit"
    )
    if committed:
        return [
            (order, min(size, max(instrument.closable(order.request.side) - committed, ZERO))) for order, size in due
        ]
    return due


def _may_overtake(instrument: TradedInstrument, stop: RequestedOrder, sent: list[Placed]) -> bool:
    """Return whether a triggered stop may send its market order while the closing orders `sent` seem to be lost.

    Past its trigger the stop cannot rest, so waiting would leave the position unprotected. It may go wherever it could
    rest beside them. If its own market order is lost, that is repeated once, provided no entry can fill meanwhile.
    """
    if stop.role != "stop" or not stop.is_triggered or _is_pinned(instrument):
        return False
    if own_closes := sum(placed.order is stop for placed in sent):
        is_alone = all(placed.is_lost_close or placed.may_be_lost for placed in instrument.live.values())
        return own_closes < MAX_LOST and is_alone and instrument.may_repeat_stop
    return all(placed.is_lost_close and not _displaces(instrument, placed.order, stop) for placed in sent)


def _is_pinned(instrument: TradedInstrument) -> bool:
    """Return whether a resting stop must stay, because a suspension or an order of the owner would block a new one."""
    is_shut = instrument.market.status == "suspended" or instrument.blocker is not None
    return is_shut and any(placed.order.role == "stop" for placed in instrument.live.values())


def _displaces(instrument: TradedInstrument, closer: RequestedOrder | None, resting: RequestedOrder) -> bool:
    """Return whether a stop or take-profit must leave before `closer` is sent."""
    if closer is None or _may_overlap(instrument, closer):
        return False
    return closer.role == "exit" or closer.lot == resting.lot


def _may_overlap(instrument: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether a closing order may be at the venue beside stops for the same quantity.

    That is allowed only if it seems lost or keeps getting lost, and the venue would not let both trade.
    """
    if instrument.is_guarded and order.role == "exit":
        return order.unplaced >= MAX_LOST or order in instrument.lost_closers
    return order in instrument.lost_closers and instrument.may_repeat_stop


def _counts(instrument: TradedInstrument, placed: Placed) -> bool:
    """Return whether a closing placement takes up its part of the position."""
    return (placed.order.role == "stop" and not placed.is_lost_close) or not _may_overlap(instrument, placed.order)


def _has_room(instrument: TradedInstrument, closer: RequestedOrder, quantity: Decimal) -> bool:
    """Return whether a closing order may be sent now, beside the closing orders that are at the venue."""
    side = closer.request.side
    protective = (placed for placed in _closing(instrument, side) if placed.order.role in PROTECTIVE)
    displaced = [placed for placed in protective if _displaces(instrument, closer, placed.order)]
    in_the_way = [placed for placed in displaced if _counts(instrument, placed)]
    if quantity > _unreserved(instrument, side):
        in_the_way += [placed for placed in _closing(instrument, side) if placed.order.is_limit_exit]
    if not in_the_way:
        return quantity <= _unreserved(instrument, side) or _may_overlap(instrument, closer)

    # It goes ahead of orders that are lost or cannot be canceled, but only if the venue keeps both from trading.
    closes_all = closer.role == "exit" or instrument.closable(side) - quantity < instrument.market.lot_size
    is_stuck = all(
        placed.may_be_lost or (placed.status == "canceling" and placed.cancels >= MAX_CANCELS) for placed in in_the_way
    )
    is_harmless = instrument.is_guarded or (
        instrument.may_repeat_stop and all(placed.may_be_lost for placed in in_the_way)
    )
    return is_harmless and closes_all and is_stuck


def _closing(instrument: TradedInstrument, side: Side) -> list[Placed]:
    """Return the live placements that close a position. Of the two legs of an OCO order, only the stop counts."""
    live = instrument.live
    closing = (placed for placed in live.values() if placed.order.role != "entry" and placed.placement.side == side)
    return [placed for placed in closing if not (placed.order.role == "take_profit" and placed.partner in live)]


def _unreserved(instrument: TradedInstrument, side: Side) -> Decimal:
    """Return the quantity that another order may close."""
    taken = total(placed.left for placed in _closing(instrument, side) if _counts(instrument, placed))
    return instrument.closable(side) - taken


def rest(
    state: ExecutorState, instrument: TradedInstrument, protector: Protector, active: list[Protector]
) -> Iterator[VenueCall]:
    """Yield the venue calls that make a stop rest at the venue with its right quantity.

    A stop is enlarged by an additional order, a slice, and not replaced, so the part that is protected stays protected.
    `active` has the take-profits with which a new slice may form an OCO order.
    """
    stop = protector.order
    side = stop.request.side
    slices = [
        each for each in _closing(instrument, side) if each.order.role in PROTECTIVE and each.order.lot == stop.lot
    ]
    slices = [placed for placed in slices if _counts(instrument, placed)]

    # Two kinds of slice are not waited for: those of a replaced stop under reduce-only, and those that may be lost and
    # may be repeated. If a lost one turns up, one slice is canceled.
    leaving = [each for each in slices if each.order is not stop and stop.request.replaces and instrument.is_guarded]
    lost = [each for each in slices if each.may_be_lost and each not in leaving and instrument.may_repeat_stop]
    leaving += lost
    yield from _repairs(state, instrument, protector)
    slices = [placed for placed in slices if placed not in leaving]

    lacking = protector.quantity - total(placed.left for placed in slices)  # negative if too much rests
    if lacking >= ZERO:
        lacking = floor_to_step(lacking, instrument.market.lot_size)
        if not lacking:  # a stop in an older, finer lot size stays
            return
    lacking = min(lacking, instrument.market.max_quantity or lacking)

    # Add a slice if that is possible. Without the log, a broker's stop is never canceled, so it takes any number.
    max_slices = MAX_SLICES if stop.lot in instrument.orders else MAX_SLICES + 1
    is_full = len(slices) >= max_slices and not (state.cut_off_at and instrument.market.has_fence)
    if lacking < ZERO or is_full or not _tradable_part(instrument, lacking, protector.trigger):
        yield from _resize(instrument, protector, slices, lacking)
    elif lacking <= _unreserved(instrument, side) + total(placed.left for placed in leaving):
        drafts = _stop_drafts(instrument, protector, active, lacking)
        due = stop.rest_at if stop.is_triggered else stop.retry_at
        task = VenueCall(Rank.PROTECT, drafts, max(due, _repeat_at(lost), _blocked_until(instrument)))
        if any(placed.status == "open" for placed in leaving):  # the old stop may have filled
            yield from _after_fresh_reads(state, instrument, task)
        else:
            yield task


def _resize(
    instrument: TradedInstrument, protector: Protector, slices: list[Placed], lacking: Decimal
) -> Iterator[VenueCall]:
    """Yield the cancel of a stop's smallest slice, so that it can return larger by `lacking`, which may be negative."""
    if not (slices and all(placed.is_steady for placed in slices)):
        return

    # A slice that must not be canceled comes last.
    smallest = min(slices, key=lambda placed: (placed.cancel_at == NEVER, placed.left))

    # Nothing protects the slice's part in between, so it is enlarged only for a notable gain. An excess always goes.
    grown = _tradable_part(instrument, smallest.left + max(lacking, ZERO), protector.trigger)
    if lacking < ZERO or (grown >= smallest.left * (1 + MIN_GROWTH) and not _is_pinned(instrument)):
        stop = protector.order
        size = _tradable_part(instrument, max(smallest.left + lacking, ZERO), protector.trigger)
        may_amend = size and smallest.order is stop and lacking <= max(_unreserved(instrument, stop.request.side), ZERO)
        yield VenueCall(Rank.CANCEL, smallest, instead=Amendment(stop, size, protector.trigger) if may_amend else None)


def _stop_drafts(
    instrument: TradedInstrument, protector: Protector, active: list[Protector], size: Decimal
) -> list[PlannedOrder]:
    """Return a new slice of a stop, together with its entry's take-profit if the two can form an OCO order."""
    stop = protector.order
    drafts = [PlannedOrder(stop, "stop", size, trigger_price=protector.trigger)]
    if instrument.market.has_oco and not stop.failures:  # after a failure, the stop is tried alone
        for order, quantity, trigger in active:
            is_partner = order.role == "take_profit" and order.lot == stop.lot
            if is_partner and not order.is_triggered and quantity >= protector.quantity:
                drafts.append(PlannedOrder(order, "take_profit", size, trigger_price=trigger))
    return drafts


def _repeat_at(lost: list[Placed]) -> int:
    """Return when to repeat a stop. Each wait is a second longer, since all may arrive and must be looked up."""
    return lost[-1].changed_at + (len(lost) - 1) * NS_PER_S if len(lost) > 1 else 0


def _repairs(state: ExecutorState, instrument: TradedInstrument, protector: Protector) -> Iterator[VenueCall]:
    """Send a stop again that may be lost. Cancel one that was attached for another fill price."""
    for placed in instrument.placed(protector.order):
        if placed.may_be_lost:
            yield from _resend(state, instrument, placed)
        elif placed.placement.trigger_price != protector.trigger and placed.placement.parent:
            yield VenueCall(Rank.CANCEL, placed)


def _resend(state: ExecutorState, instrument: TradedInstrument, placed: Placed) -> Iterator[VenueCall]:
    """Yield a repeat of a placement that may be lost, once, if the venue takes the same client id only once."""
    may_repeat = instrument.market.has_unique_ids and state.now < placed.placement.send_by
    id_may_be_free = placed.is_immediate and instrument.market.reuses_ids
    if may_repeat and not (placed.is_repeated or placed.seems_refused or id_may_be_free):
        legs = (instrument.live[name] for name in (placed.placement.id, placed.partner) if name in instrument.live)
        yield VenueCall(Rank.PROTECT, Place(tuple(leg.placement for leg in legs)))


def _blocked_until(instrument: TradedInstrument) -> int:
    """Return until when a stop or an exit waits for entries to leave a one-sided market. Refusals would end it.

    An attached stop may lock the position before all of its entry's trades are listed.
    """
    if not instrument.market.is_one_sided:
        return 0
    entries = (placed for placed in instrument.live.values() if placed.order.role == "entry")
    blocking = (entry for entry in entries if entry.stop or entry.status in ("open", "canceling"))
    return max((entry.changed_at + POLL_NS for entry in blocking), default=0)
