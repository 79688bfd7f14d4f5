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

from __future__ import annotations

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
KEPT = Decimal("0.98")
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


class Cover(NamedTuple):
    """A stop or a take-profit, with the quantity that it must close and its trigger price."""

    order: RequestedOrder
    quantity: Decimal
    trigger: Decimal


def covers(inst: TradedInstrument) -> list[Cover]:
    """Return each stop and take-profit that protects an open quantity.

    If an entry has two of a kind, the newer is used.
    """
    latest = {(o.lot, o.role): o for o in inst.orders.values() if o.role in PROTECTIVE and o.is_wanted}
    found: list[Cover] = []
    for order in latest.values():
        request = order.request
        lot = inst.lots.get(order.lot)
        if lot:
            held = lot.quantity
        elif request.protects:
            held = ZERO
        else:
            held = order.left
        taken = total(cover.quantity for cover in found if cover.order.role == order.role)
        quantity = min(held, order.left, inst.closable(request.side) - taken)
        trigger = level_of(request, lot.first_price if lot else None, inst.market.tick_size)
        if quantity > ZERO and trigger is not None:
            found.append(Cover(order, quantity, to_tick(trigger, inst.market.tick_size)))
    return found


def _held_limits(state: ExecutorState, inst: TradedInstrument) -> list[RequestedOrder]:
    """Return the limit exits that may trade now and are not at the venue."""
    wanted = (order for order in inst.orders.values() if order.is_limit_exit and order.is_wanted)
    return [order for order in wanted if order.request.place_from <= state.now and not inst.placed(order)]


# What follows without asking the venue


def keep_stops(inst: TradedInstrument) -> None:
    """Refuse to cancel the only stop of a position that is still open, unless the strategy removed that stop on
    purpose.

    Such a cancel means that the trading core wrongly believes the position closed, for example after a false fill.
    """
    stops = [order for order in inst.orders.values() if order.role == "stop"]
    for stop in stops:
        if reason := stop.cancel_reason or stop.refused_cancel:
            lot = inst.lots.get(stop.lot)
            is_open = lot and lot.quantity and inst.closable(stop.request.side)
            has_heir = any(other.lot == stop.lot and other is not stop and other.is_wanted for other in stops)
            is_kept = is_open and not has_heir and reason != REMOVED
            stop.cancel_reason, stop.refused_cancel = ("", reason) if is_kept else (reason, "")


def obey_halts(state: ExecutorState, inst: TradedInstrument) -> None:
    """Cancel the entry orders that were requested before a pause or a kill switch.

    If the trading core sends no exits after a kill, close the positions by triggering their stops. A position without a
    stop or a take-profit stays open, since no approved order could close it. Once all is closed, cancel the remaining
    stops and take-profits, which a core that was restored from a backup may not know.
    """
    halted_at, reason = max((state.killed_at, "kill switch"), (state.paused_at, "paused"))
    for order in inst.orders.values():
        if order.role == "entry" and order.request.observed_at <= halted_at:
            order.cancel_reason = order.cancel_reason or reason
    has_exit = any(order.is_market_exit and order.request.auction != "close" for order in inst.orders.values())
    if state.now < state.killed_at + POLL_NS or has_exit:
        return
    for order, _, _ in sorted(covers(inst), key=lambda cover: cover.order.role != "stop"):
        is_closing = any(other.is_triggered and other.lot == order.lot for other in inst.orders.values())
        if order.request.observed_at <= state.killed_at and not is_closing:
            inst.trigger(order)
    if inst.opened_at and inst.is_steady and not (inst.position or inst.live or inst.forgotten):
        for order in [each for each in inst.orders.values() if each.request.observed_at <= state.killed_at]:
            may_fill = any(each.status == "lost" and each.order.lot == order.lot for each in inst.past.values())
            if order.role in PROTECTIVE and order.lot not in inst.orders and not may_fill:
                order.cancel_reason = order.cancel_reason or "kill switch"


def settle(state: ExecutorState, inst: TradedInstrument) -> None:
    """Update the status of an instrument's closing orders, without calling the venue.

    This accepts stops and take-profits, triggers those whose price was passed without the venue acting, writes off
    remainders too small to trade, and ends finished exits.
    """
    _report_blocker(state, inst)
    _reject_moves(state, inst)
    active = covers(inst)
    for cover in active:
        _watch(state, inst, cover)
    for order in _held_limits(state, inst):
        inst.watch(order, order.request.limit_price or ZERO, state.now)
    _settle_small_lots(state, inst, active)
    for order in list(inst.orders.values()):
        if order.role in PROTECTIVE:
            if not any(cover.order is order and _awaits_venue(inst, cover) for cover in active):
                accept(state, order)
        elif order.role == "exit" and not inst.placed(order):
            _settle_exit(state, inst, order)


def blocked_by(order: OrderReport) -> str:
    """Return the message that an order which the account's owner placed is blocking the book's stops and exits."""
    return f"your open order {order.venue_order} ({order.side} {plain(order.quantity)}) blocks new stops and exits"


def _report_blocker(state: ExecutorState, inst: TradedInstrument) -> None:
    order = inst.blocker
    if order and order.venue_order != inst.reported_blocker:
        text = blocked_by(order)
        advice = "Cancel it at the venue now: the position may have no stop. The executor then carries on by itself."
        report(state, VenueMismatch("stop", inst.market.instrument, text, advice, halts=False))
    inst.reported_blocker = order.venue_order if order else ""


def _reject_moves(state: ExecutorState, inst: TradedInstrument) -> None:
    """Reject moved stops and take-profits that come too late or that the venue refuses.

    The old order then counts again.
    """
    for order in list(inst.orders.values()):
        if order.request.replaces and not order.is_accepted and not inst.placed(order):
            old = inst.orders.get(order.request.replaces)
            if old is None or old.is_triggered:
                end(state, order, OrderRejected, NOT_RESTING)
            elif _outlasts_position(inst):
                end(state, order, OrderRejected, "the venue does not show the position")
            elif order.failures > inst.market.has_oco:  # after an OCO order, the stop is tried alone
                end(state, order, OrderRejected, order.last_reason)


def _outlasts_position(inst: TradedInstrument) -> bool:
    """Return whether stops stay although the venue shows no position: it may be wrong, and they can open none."""
    return ZERO < abs(inst.position) <= inst.shortfall and inst.takes_unlogged_stops


def _awaits_venue(inst: TradedInstrument, cover: Cover) -> bool:
    """Return whether a moved stop must rest before it is accepted, since the desk then gives up the old one."""
    order = cover.order
    will_rest = inst.market.has_stops and not order.is_triggered and _tradable(inst, cover.quantity, cover.trigger)
    return bool(order.role == "stop" and order.request.replaces and not order.is_accepted and will_rest)


def _stands_in(inst: TradedInstrument, old: RequestedOrder, cover: Cover) -> bool:
    """Return whether a replaced stop stays at the venue for now. Only with reduce-only may both rest at once."""
    is_replaced = cover.order.request.replaces == old.request.id and _awaits_venue(inst, cover)
    return is_replaced and (inst.is_guarded or not inst.may_close or _is_pinned(inst))


def _watch(state: ExecutorState, inst: TradedInstrument, cover: Cover) -> None:
    order = cover.order
    if order.is_triggered:
        if order.role == "stop" and inst.watch(order, cover.trigger, state.now) and order.unplaced:
            order.retry_at = min(order.retry_at, state.now + WATCH_NS)  # it has given way to a stop that cannot help
        return
    may_be_short = any(
        (each.kind, each.instrument, rounds) == ("position", inst.market.instrument, 1)
        for each, rounds in state.differences.items()
    )  # then the stop is too large, and a smaller one follows
    is_due = order.role == "stop" and order.failures >= MAX_FAILURES and not may_be_short
    if is_due:
        held = abs(inst.position)
        part = "the position" if cover.quantity == held else f"{plain(cover.quantity)} of the {plain(held)} held"
        text = f"{part} is being closed, because its stop could not be placed ({order.last_reason or 'unknown error'})"
        advice = "Check how many stop orders the account may place, and that whatever is still held has a stop."
        report(state, VenueMismatch("stop", inst.market.instrument, text, advice))
    if inst.watch(order, cover.trigger, state.now):
        is_due |= not rests(inst, cover) or inst.quoted_at - order.passed_at >= POLL_NS
    if is_due:
        inst.trigger(order)


def _settle_small_lots(state: ExecutorState, inst: TradedInstrument, active: list[Cover]) -> None:
    """Deal with triggered lots that are below the venue's minimum, once no larger lot is left.

    A stop may not trade more than its own entry, so closing several lots together takes an exit from the desk.
    """
    due = [cover.order for cover in active if cover.order.is_triggered]
    if not due or not inst.is_steady or _is_closing(inst):
        return
    order = due[0]
    held = inst.closable(order.request.side)
    lots = {cover.order.lot: cover.quantity for cover in active}.values()
    if any(_tradable(inst, quantity) for quantity in (*lots, held - total(lots))):
        return
    if _tradable(inst, held):
        end(state, order, OrderCanceled, TOO_SMALL_ALONE)
    elif _is_dust(inst, held):
        if not inst.live:  # an entry may still make the position sellable
            _write_off(state, inst, order, held)
    elif not any(each.is_reported_small for each in due):
        order.is_reported_small = True
        least = plain(inst.market.min_quantity or inst.market.min_notional)
        role = role_name(order.role)
        text = f"the position of {plain(held)} has reached its {role}, but the venue's minimum order is {least}"
        report(state, VenueMismatch("stop", inst.market.instrument, text, CLOSE_BY_HAND))


def _settle_exit(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder) -> None:
    held = inst.closable(order.request.side)
    if order.failures >= MAX_FAILURES:
        end(state, order, OrderRejected, order.last_reason)
    elif (
        (inst.is_steady or not (inst.position or inst.is_listed))
        and not _awaits_entry(inst, order)
        and not _tradable(inst, min(held, order.left), order.request.limit_price)
    ):
        is_due = order.is_market_exit or order.filled
        if _is_dust(inst, held) and (is_due or (order.left >= held and not inst.live)):
            if not (is_due or order.passed_at):  # a limit exit for all of it waits for its price
                accept(state, order)
                return
            if any(placed.order.role != "entry" for placed in inst.live.values()):
                return
            _write_off(state, inst, order, held)
        end(state, order, OrderCanceled, "the rest is too small to trade" if held else "nothing is left to close")
    elif order.is_limit_exit:
        accept(state, order)


def _is_closing(inst: TradedInstrument) -> bool:
    """Return whether there is a market exit, or any closing order at the venue."""
    has_exit = any(order.is_market_exit for order in inst.orders.values())
    return has_exit or any(placed.order.role != "entry" for placed in inst.live.values())


def _is_dust(inst: TradedInstrument, quantity: Decimal) -> bool:
    """Return whether coins are a remainder that cannot be sold. A whole entry below a new minimum is not."""
    if not (quantity and inst.market.kind == "spot" and inst.is_steady) or _tradable(inst, quantity):
        return False
    entries = (each for each in inst.past.values() if each.order.role == "entry" and each.order.lot in inst.lots)
    return all(quantity < each.placement.quantity * KEPT for each in entries)


def _write_off(state: ExecutorState, inst: TradedInstrument, order: RequestedOrder, quantity: Decimal) -> None:
    """Write off a whole position that should be sold and is below the venue's minimum."""
    market = inst.market
    worth = to_cent(quantity * inst.last_price)
    if worth > max(2 * market.min_notional, state.account.max_order_notional * NOTABLE_DUST):
        text = f"{plain(quantity)}, worth {worth} {market.quote}, is less than the venue trades, and is booked as lost"
        advice = "It stays in the account without a stop. Have fees charged in another currency, or use larger orders."
        report(state, VenueMismatch("market", market.instrument, text, advice, halts=False))
    name = derived_id(order.request.id, "dust", inst.write_offs)
    change = {"quantity": plain(-quantity), "price": ZERO, "reason": "dust", "order": order.request.id}
    write(state, PositionAdjusted, name, inst.market.instrument, 0, **change)


def _tradable(inst: TradedInstrument, quantity: Decimal, price: Decimal | None = None) -> Decimal:
    """Return the part of a quantity that the venue lets one order close. Only spot markets insist on a notional."""
    market = inst.market
    quantity = floor_to_step(min(quantity, market.max_quantity or quantity), market.lot_size)
    if price is None:  # one absurd quote must not turn a position into dust
        price = max(inst.last_price, inst.cost / inst.position / 2 if inst.position else ZERO)
    is_cheap = market.kind == "spot" and quantity * price < market.min_notional
    return ZERO if is_cheap or quantity < market.min_quantity else quantity


def rests(inst: TradedInstrument, cover: Cover) -> bool:
    """Return whether a stop or a take-profit rests at the venue in full, ignoring a remainder that is too small to
    trade.
    """
    resting = total(placed.left for placed in inst.placed(cover.order) if placed.status in ("open", "ending"))
    return bool(resting) and not _tradable(inst, max(cover.quantity - resting, ZERO), cover.trigger)


def lacks_stop(inst: TradedInstrument) -> bool:
    """Return whether a position's stop is missing at the venue, although the venue supports stops of that size."""
    stops = (cover for cover in covers(inst) if cover.order.role == "stop" and inst.market.has_stops)
    return any(_tradable(inst, cover.quantity, cover.trigger) and not rests(inst, cover) for cover in stops)


def _awaits_entry(inst: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether an earlier entry is about to end. One that stands until its price comes delays no exit.

    Nor does an add that waits in an auction, unless the venue would refuse the exit beside it.
    """
    may_pass = bool(inst.position) and not inst.market.is_one_sided
    return any(
        other.role == "entry" and other.arrival < order.arrival and other.request.side != order.request.side
        for other in inst.orders.values()
        if other.request.order_type == "market" or not other.is_wanted
        if not (may_pass and any(placed.is_in_auction for placed in inst.placed(other)))
    )


# What to ask of the venue


def tasks(state: ExecutorState, inst: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that bring an instrument's stops, take-profits and exits closer to what they should be."""
    active = covers(inst)
    closer, quantity = _closer(state, inst, active)
    stops = [cover for cover in active if cover.order.role == "stop"]
    awaited = (p for p in inst.live.values() if p.may_be_lost and not (inst.is_guarded or inst.may_repeat_stop))
    is_blocked = _is_pinned(inst) or any(_displaces(inst, closer, placed.order) for placed in awaited)
    if inst.may_close and not is_blocked:  # no stop makes room for an order that cannot be sent
        stops = [each for each in stops if not each.order.is_triggered or _tradable(inst, each.quantity)]
        stops = [each for each in stops if not _displaces(inst, closer, each.order)]
    if stops_wait_for_add(state, inst):
        stops = []
    for placed in inst.live.values():
        if placed.order.role in PROTECTIVE and placed.placement.order_type != "market":
            stop = inst.live.get(placed.partner) if placed.order.role == "take_profit" else placed
            if stop is None or not (
                _outlasts_position(inst)
                or any(cover.order is stop.order or _stands_in(inst, stop.order, cover) for cover in stops)
            ):
                yield VenueCall(Rank.CANCEL, placed, instead=_moved(inst, placed, stops))
        elif placed.order.role != "entry" and placed.is_steady and placed.left > inst.closable(placed.placement.side):
            yield VenueCall(Rank.CANCEL, placed)  # reduce-only would let the excess close what the owner buys meanwhile
    if inst.may_close:
        yield from _close(state, inst, closer, quantity)
        for cover in (each for each in stops if inst.market.has_stops and each.order.may_rest):
            yield from rest(state, inst, cover, active)
    yield from _rest_limits(state, inst, active, closer, quantity)
    if (limits := _held_limits(state, inst)) or active:
        every = POLL_NS if not limits and all(rests(inst, cover) for cover in active) else WATCH_NS
        yield VenueCall(Rank.POLL, ReadQuote(inst.market.instrument), inst.quoted_at + every)


def stops_wait_for_add(state: ExecutorState, inst: TradedInstrument) -> bool:
    """Return whether the stops stay off the venue for a few seconds, because it would refuse an add beside them.

    The executor watches their prices meanwhile. One that is reached ends the wait.
    """
    if state.is_stopping or any(order.is_triggered for order in inst.orders.values()):
        return False
    return any(order.is_wanted and state.now < order.stops_wait_until for order in inst.orders.values())


def _moved(inst: TradedInstrument, placed: Placed, stops: list[Cover]) -> Amendment | None:
    """Return the terms under which a placement would serve the stop that replaces its own."""
    for order, quantity, trigger in stops if inst.may_close and not inst.is_guarded else ():
        lacking = quantity - total(each.left for each in inst.placed(order))
        if order.request.replaces == placed.order.request.id and placed.left <= lacking and not order.is_triggered:
            return Amendment(order, placed.left, trigger)
    return None


def _close(
    state: ExecutorState, inst: TradedInstrument, closer: RequestedOrder | None, quantity: Decimal
) -> Iterator[VenueCall]:
    """Send a closing order again that may be lost, or send the next one."""
    for placed in inst.live.values():
        if placed.is_lost_close and placed.order.is_wanted and placed.left <= inst.closable(placed.placement.side):
            yield from _resend(state, inst, placed)
    if closer and quantity and _has_room(inst, closer, quantity):
        task = VenueCall(Rank.PROTECT, [_closing_draft(state, closer, quantity)], _blocked_until(inst))
        overlaps = any(_may_overlap(inst, order) for order in inst.lost_closers)
        overlaps |= _may_overlap(inst, closer) and closer.unplaced < MAX_LOOKS
        yield from _after_a_look(state, inst, task) if overlaps else [task]


def _after_a_look(state: ExecutorState, inst: TradedInstrument, task: VenueCall) -> Iterator[VenueCall]:
    """Yield an order that overlaps another, or first a read: that one may have filled, or the owner may have bought.

    Coins also come without trades, so on spot they are counted first. Trades that keep failing hold nothing up.
    """
    key = inst.market.instrument
    is_spot = inst.market.kind == "spot"
    can_read = state.backoffs.get((ReadTrades, key), CallBackoff()).failures < MAX_FAILURES
    if is_spot and any(p.is_lost_close and inst.held_turn < p.found_turn for p in inst.live.values()):
        yield task._replace(what=ReadHoldings())
    elif can_read and (inst.traded_turn < inst.held_turn or state.now - inst.traded_at >= FRESH_NS):
        yield task._replace(what=ReadTrades(key, inst.trades_until - OVERLAP_NS))
    elif not (inst.unbooked or (is_spot and _tradable(inst, abs(inst.held - inst.position)))):
        yield task


def _closing_draft(state: ExecutorState, order: RequestedOrder, quantity: Decimal) -> PlannedOrder:
    if order.is_limit_exit:
        return PlannedOrder(order, "limit", quantity, order.request.limit_price, time_in_force="ioc")
    auction = order.request.auction if state.now < order.request.place_from else None
    return PlannedOrder(order, "market", quantity, time_in_force=auction or "gtc")


def _rest_limits(
    state: ExecutorState, inst: TradedInstrument, active: list[Cover], closer: RequestedOrder | None, needed: Decimal
) -> Iterator[VenueCall]:
    """Rest limit exits while nothing else needs the position, and take them down when something does."""
    is_needed = any(cover.order.role == "stop" or cover.order.is_triggered for cover in active)
    due = (o for o in inst.orders.values() if o.passed_at or inst.placed(o) or not o.request.is_stop_entry)
    is_needed |= inst.market.is_one_sided and any(order.role == "entry" for order in due)
    for placed in inst.live.values():
        is_resting = placed.order.is_limit_exit and not placed.is_immediate
        if is_resting and (is_needed or _free(inst, placed.placement.side) < needed):
            yield VenueCall(Rank.CANCEL, placed)
    if is_needed or closer or not inst.may_close or inst.market.status != "trading":
        return
    for order in _held_limits(state, inst):
        limit = order.request.limit_price
        free = max(_free(inst, order.request.side), ZERO)
        if order.retry_at <= state.now and (quantity := _tradable(inst, min(order.left, free), limit)):
            yield VenueCall(Rank.ENTER, [PlannedOrder(order, "limit", quantity, limit)], order.arrival)


def _closer(state: ExecutorState, inst: TradedInstrument, active: list[Cover]) -> tuple[RequestedOrder | None, Decimal]:
    """Return the one order that closes now, and the quantity to send, which is 0 while one is under way."""
    if sent := [placed for placed in inst.live.values() if placed.is_close]:
        for order, quantity, _ in active:
            if order.retry_at <= state.now and _may_overtake(inst, order, sent) and (size := _tradable(inst, quantity)):
                return order, size
        return sent[-1].order, ZERO
    if inst.has_unknown_closer or _is_pinned(inst):
        return None, ZERO
    wanted = [(cover.order, _tradable(inst, cover.quantity)) for cover in active if cover.order.is_triggered]
    for order in inst.orders.values():
        is_due = auctions.is_due(state, inst, order) and not inst.placed(order)  # until then, the stops stay
        if order.is_market_exit and order.is_wanted and is_due and not _awaits_entry(inst, order):
            wanted.append((order, min(order.left, inst.closable(order.request.side))))
    reached = (order for order in _held_limits(state, inst) if order.passed_at)
    wanted += [(order, _tradable(inst, min(order.left, inst.closable(order.request.side)))) for order in reached]
    if committed := total(p.left for p in inst.live.values() if p.is_in_auction and p.order.role == "exit"):
        wanted = [
            (order, min(size, max(inst.closable(order.request.side) - committed, ZERO))) for order, size in wanted
        ]
    ready = [(order, _tradable(inst, size)) for order, size in wanted if size and order.retry_at <= state.now]
    ready = [(order, size) for order, size in ready if size or _is_dust(inst, inst.closable(order.request.side))]
    return min(ready, key=lambda pair: (not pair[1], not _has_room(inst, *pair))) if ready else (None, ZERO)


def _may_overtake(inst: TradedInstrument, stop: RequestedOrder, sent: list[Placed]) -> bool:
    """Return whether a triggered stop closes without waiting for orders that may be lost, since it may not rest.

    That is safe wherever it could rest beside them. Its own is repeated once, if no other entry can fill meanwhile.
    """
    if stop.role != "stop" or not stop.is_triggered or _is_pinned(inst):
        return False
    if own := sum(placed.order is stop for placed in sent):
        is_alone = all(placed.is_lost_close or placed.may_be_lost for placed in inst.live.values())
        return own < MAX_LOST and is_alone and inst.may_repeat_stop
    return all(placed.is_lost_close and not _displaces(inst, placed.order, stop) for placed in sent)


def _is_pinned(inst: TradedInstrument) -> bool:
    """Return whether a stop rests that could not be placed again."""
    is_shut = inst.market.status == "suspended" or inst.blocker is not None
    return is_shut and any(placed.order.role == "stop" for placed in inst.live.values())


def _displaces(inst: TradedInstrument, closer: RequestedOrder | None, resting: RequestedOrder) -> bool:
    """Return whether a stop or take-profit must leave before `closer` is sent."""
    if closer is None or _may_overlap(inst, closer):
        return False
    return closer.role == "exit" or closer.lot == resting.lot


def _may_overlap(inst: TradedInstrument, order: RequestedOrder) -> bool:
    """Return whether a closing order may be lost or keeps getting lost, and the venue keeps it apart from stops."""
    if inst.is_guarded and order.role == "exit":
        return order.unplaced >= MAX_LOST or order in inst.lost_closers
    return order in inst.lost_closers and inst.may_repeat_stop


def _counts(inst: TradedInstrument, placed: Placed) -> bool:
    """Return whether a closing placement takes up its part of the position."""
    return (placed.order.role == "stop" and not placed.is_lost_close) or not _may_overlap(inst, placed.order)


def _has_room(inst: TradedInstrument, closer: RequestedOrder, quantity: Decimal) -> bool:
    side = closer.request.side
    in_the_way = [p for p in _closing(inst, side) if p.order.role in PROTECTIVE and _displaces(inst, closer, p.order)]
    in_the_way = [placed for placed in in_the_way if _counts(inst, placed)]
    if quantity > _free(inst, side):
        in_the_way += [placed for placed in _closing(inst, side) if placed.order.is_limit_exit]
    if not in_the_way:
        return quantity <= _free(inst, side) or _may_overlap(inst, closer)
    spares_no_lot = closer.role == "exit" or inst.closable(side) - quantity < inst.market.lot_size
    is_stuck = all(p.may_be_lost or (p.status == "canceling" and p.cancels >= MAX_CANCELS) for p in in_the_way)
    is_harmless = inst.is_guarded or (inst.may_repeat_stop and all(placed.may_be_lost for placed in in_the_way))
    return is_harmless and spares_no_lot and is_stuck


def _closing(inst: TradedInstrument, side: Side) -> list[Placed]:
    """Return the live placements that close a position. Of the two legs of an OCO order, only the stop counts."""
    closing = (p for p in inst.live.values() if p.order.role != "entry" and p.placement.side == side)
    return [placed for placed in closing if not (placed.order.role == "take_profit" and placed.partner in inst.live)]


def _free(inst: TradedInstrument, side: Side) -> Decimal:
    """Return the quantity that another order may close."""
    return inst.closable(side) - total(p.left for p in _closing(inst, side) if _counts(inst, p))


def rest(state: ExecutorState, inst: TradedInstrument, cover: Cover, active: list[Cover]) -> Iterator[VenueCall]:
    """Work out the venue calls that give a stop its right quantity.

    A stop is enlarged by an additional order and not replaced, so the part that is protected stays protected.
    """
    stop = cover.order
    slices = [p for p in _closing(inst, stop.request.side) if p.order.role in PROTECTIVE and p.order.lot == stop.lot]
    slices = [placed for placed in slices if _counts(inst, placed)]
    leaving = [p for p in slices if p.order is not stop and stop.request.replaces and inst.is_guarded]
    lost = [p for p in slices if p.may_be_lost and p not in leaving and inst.may_repeat_stop]
    leaving += lost  # they are not waited for; if one turns up, one goes
    yield from _repairs(state, inst, cover)
    slices = [placed for placed in slices if placed not in leaving]
    lacking = cover.quantity - total(placed.left for placed in slices)
    if lacking >= ZERO and not (lacking := floor_to_step(lacking, inst.market.lot_size)):
        return  # a stop in an older, finer lot size stays
    lacking = min(lacking, inst.market.max_quantity or lacking)
    most = MAX_SLICES if stop.lot in inst.orders else MAX_SLICES + 1
    is_full = len(slices) >= most and not (state.cut_off_at and inst.market.has_fence)
    if lacking < ZERO or is_full or not _tradable(inst, lacking, cover.trigger):
        if slices and all(placed.is_steady for placed in slices):
            smallest = min(slices, key=lambda placed: (placed.cancel_at == NEVER, placed.left))
            grown = _tradable(inst, smallest.left + max(lacking, ZERO), cover.trigger)
            if lacking < ZERO or (grown >= smallest.left * (1 + MIN_GROWTH) and not _is_pinned(inst)):
                size = _tradable(inst, max(smallest.left + lacking, ZERO), cover.trigger)
                fits = size and smallest.order is stop and lacking <= max(_free(inst, stop.request.side), ZERO)
                yield VenueCall(Rank.CANCEL, smallest, instead=Amendment(stop, size, cover.trigger) if fits else None)
    elif lacking <= _free(inst, stop.request.side) + total(placed.left for placed in leaving):
        drafts = [PlannedOrder(stop, "stop", lacking, trigger_price=cover.trigger)]
        for target, quantity, trigger in active if inst.market.has_oco and not stop.failures else ():
            if (
                target.role == "take_profit"
                and target.lot == stop.lot
                and not target.is_triggered
                and quantity >= cover.quantity
            ):
                drafts.append(PlannedOrder(target, "take_profit", lacking, trigger_price=trigger))
        due = stop.rest_at if stop.is_triggered else stop.retry_at
        task = VenueCall(Rank.PROTECT, drafts, max(due, _repeat_at(lost), _blocked_until(inst)))
        yield from _after_a_look(state, inst, task) if any(p.status == "open" for p in leaving) else [task]


def _repeat_at(lost: list[Placed]) -> int:
    """Return when to repeat a stop. Each wait is a second longer, since all may arrive and must be looked up."""
    return lost[-1].changed_at + (len(lost) - 1) * NS_PER_S if lost[1:] else 0


def _repairs(state: ExecutorState, inst: TradedInstrument, cover: Cover) -> Iterator[VenueCall]:
    """Send a stop again that may be lost. Cancel one that was attached for another fill price."""
    for placed in inst.placed(cover.order):
        if placed.may_be_lost:
            yield from _resend(state, inst, placed)
        elif placed.placement.trigger_price != cover.trigger and placed.placement.parent:
            yield VenueCall(Rank.CANCEL, placed)


def _resend(state: ExecutorState, inst: TradedInstrument, placed: Placed) -> Iterator[VenueCall]:
    """Repeat a request once, where the venue takes its id only once."""
    may_repeat = inst.market.has_unique_ids and state.now < placed.placement.send_by
    may_be_free = placed.is_immediate and inst.market.reuses_ids
    if may_repeat and not (placed.is_repeated or placed.seems_refused or may_be_free):
        legs = (leg for name in (placed.placement.id, placed.partner) if (leg := inst.live.get(name)))
        yield VenueCall(Rank.PROTECT, Place(tuple(leg.placement for leg in legs)))


def _blocked_until(inst: TradedInstrument) -> int:
    """Return until when a stop or an exit waits for entries to leave a one-sided market. Refusals would end it.

    An attached stop may lock the position before all of its entry's trades are listed.
    """
    entries = (p for p in inst.live.values() if p.order.role == "entry" and inst.market.is_one_sided)
    return max((p.changed_at + POLL_NS for p in entries if p.stop or p.status in ("open", "canceling")), default=0)
