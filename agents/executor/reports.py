"""Updates each order's status from the venue's order reports.

Fills are never taken from these, only from its trades.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal

from quorum.agents.executor import auctions
from quorum.agents.executor.log import accept, end, report, signal
from quorum.agents.executor.messages import Amend, Cancel, Find, Place
from quorum.agents.executor.state import (
    MAX_FAILURES,
    MAX_LOST,
    POLL_NS,
    RECONCILE_NS,
    URGENT_TRIES,
    WATCH_NS,
    CallBackoff,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    VenueMismatch,
    sealed,
)
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import plain
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import DECLINED, OrderCanceled, OrderRejected, role_name
from quorum.schemas.venue import OrderReport, Placement, Refusal

ROUNDING = Decimal("0.001")
"""Share of a trigger by which a venue may round it."""
MAX_DIVIDEND = Decimal("0.05")
"""Share of a sell stop's trigger by which a broker may lower it on an ex-date."""
INSISTENT_TRIES = 20
"""Number of tries after which a closing order lets the stop return after all, unless reads meet a rate limit too."""


def on_placed(state: ExecutorState, placements: Sequence[Placement], result: list[OrderReport] | Refusal) -> None:
    """Handle the venue's response to new orders.

    An order that it omits, or calls a duplicate, is looked up afterwards.
    """
    inst = state.instruments[placements[0].instrument]
    for placement in placements:
        placed = inst.live[placement.id]
        if isinstance(result, Refusal):
            if result.kind != "duplicate" and not placed.is_repeated:  # the first request may still arrive
                _refuse(state, inst, placed, result)
        elif listed := next((each for each in result if each.id == placement.id), None):
            _see(state, inst, placed, listed)


def on_asked(state: ExecutorState, command: Cancel | Amend) -> None:
    """Schedule a repeat cancel after a cancel or an amendment was sent, whatever the venue replied.

    The repeat is dropped once a status lookup shows that the order has ended or has its new terms.
    """
    inst = state.instruments[command.placement.instrument]
    name = command.placement.id
    if (placed := inst.known(name)) is None:  # a forgotten order: the list of open ones shows its end
        return
    placed.cancels += isinstance(command, Cancel)
    again_at = state.now if 0 < state.times_put_off(Cancel, name) < URGENT_TRIES else state.again_at(placed.changed_at)
    placed.cancel_at = max(again_at, state.pause.until) + NS_PER_S


def on_found(state: ExecutorState, placement: Placement, listed: OrderReport | None) -> None:
    """Handle the result of an order status lookup.

    "Unknown order" is believed only once so much time has passed that the order cannot still be on its way.
    """
    inst = state.instruments[placement.instrument]
    placed = inst.live.get(placement.id) or inst.past[placement.id]
    if listed is None and placed.seems_refused and placed.status == "sent" and not placed.found_at:
        _fail(state, placed)
    placed.found_at = state.asked_at
    placed.found_turn = state.turn
    deadline = _deadline(inst, placement)
    if listed is not None:
        _see(state, inst, placed, listed)
    elif state.asked_at <= deadline:
        placed.find_at = min(state.again_at(placed.changed_at), deadline + 1)
    else:
        _miss(state, inst, placed)


def on_identified(state: ExecutorState, inst: TradedInstrument, venue_order: str, name: str) -> None:
    """Link a venue's order id to its client order id, so that an entry's fills can be booked even if status lookups
    fail.
    """
    inst.client_ids[venue_order] = name
    inst.attributed_at = state.now
    if sealed(state.book, name) == name:
        inst.seek()
    if (placed := inst.live.get(name)) and (placed.order.role, placed.status) == ("entry", "sent"):
        accept(state, placed.order, venue_order)
        signal(state, placed, "seen_open", venue_order)


def _miss(state: ExecutorState, inst: TradedInstrument, placed: Placed) -> None:
    order = placed.order
    if placed.status == "sent" and order.role == "stop":
        order.failures += not (placed.seems_refused or placed.is_overtaken)
    inst.is_contested |= placed.status == "open" and order.role == "stop"
    signal(state, placed, "absent", reason="the venue does not know the order")
    if order.unplaced >= MAX_LOST and not (order.is_triggered and inst.may_repeat_stop):  # or the stop rests beside it
        _give_way(inst, placed, state.now + RECONCILE_NS)
    placed.find_at = NEVER
    _recount(state, inst)


def on_open_orders(state: ExecutorState, inst: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    """Compare the venue's list of open orders with ours, and schedule a status lookup for each of ours that is missing.

    If lookups fail, an order that is missing from two lists counts as ended, and the trades show how much of it filled.
    An order of ours that is not in the log and disappears from the list may have filled too.
    """
    inst.orders_at = state.now + POLL_NS
    inst.listed_turn = state.turn
    forgotten = []
    _note_listing(inst, listing)
    unknown: list[OrderReport] = []
    for placed in inst.live.values():
        if _should_be_listed(state, inst, placed):
            placed.find_at = 0
            placed.unlisted_at = placed.unlisted_at or state.now
    for listed in listing:
        # A MetaTrader broker may overwrite the client id, and Alpaca chooses that of an attached stop.
        unnamed = (each for each in inst.live.values() if each.placement.parent or not listed.id)
        by_number = (each for each in unnamed if listed.venue_order in each.venue_orders)
        ours = inst.known(listed.id) or next(by_number, None)
        if ours and ours.status != "ended":
            _see(state, inst, ours, listed)
        elif ours or sealed(state.book, listed.id) == listed.id:
            forgotten.append(listed)
            inst.client_ids[listed.venue_order] = listed.id
        else:
            unknown.append(listed)
    _note_foreign(inst, unknown)
    if any(each not in (inst.forgotten or ()) for each in forgotten):
        inst.seek()
    if forgotten != inst.forgotten:
        inst.forgotten = forgotten
        _recount(state, inst)
    for placed in list(inst.live.values()):
        cannot_find = state.backoffs.get((Find, placed.placement.id), CallBackoff()).failures >= MAX_FAILURES
        if cannot_find and _should_be_listed(state, inst, placed) and 0 < placed.unlisted_at <= state.now - POLL_NS:
            _miss(state, inst, placed)


def _note_listing(inst: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    if any(order not in listing for order in inst.listing if order.trigger_price):
        inst.count_again()  # brokers adjust, replace or cancel stops at a split
    inst.listing = list(listing)


def _note_foreign(inst: TradedInstrument, unknown: list[OrderReport]) -> None:
    """Keep the owner's orders. An attached stop is known only by its terms until its entry's fill is booked."""
    stops = (p.placement.attached for p in (*inst.live.values(), *inst.past.values()) if p.placement.stop_id)
    attached = {(stop.side, stop.trigger_price) for stop in stops}
    was_blocked = inst.blocker
    inst.foreign = [order for order in unknown if (order.side, order.trigger_price) not in attached]
    for order in inst.orders.values() if was_blocked and not inst.blocker else ():
        order.retry_at = order.rest_at = 0


def _should_be_listed(state: ExecutorState, inst: TradedInstrument, placed: Placed) -> bool:
    """Return whether a placement is open unless it has ended. Only a lookup settles an entry: it could trade twice."""
    if placed.status == "sent":
        return placed.order.role != "entry" and state.asked_at > _deadline(inst, placed.placement)
    return placed.status in ("open", "canceling")


def _recount(state: ExecutorState, inst: TradedInstrument) -> None:
    """Have trades and holdings read before anything is closed."""
    inst.doubt()
    inst.count_again()
    inst.is_confirmed = False
    state.reconcile_at = min(state.reconcile_at, state.now)


def _deadline(inst: TradedInstrument, placement: Placement) -> int:
    """Return when a placement is visible at the latest, even if a frozen executor sent it at the last moment."""
    return placement.send_by + inst.market.in_flight_s * NS_PER_S


def _see(state: ExecutorState, inst: TradedInstrument, placed: Placed, listed: OrderReport) -> None:
    if listed.status == "rejected" and placed.status == "sent" and not listed.filled:
        _refuse(state, inst, placed, Refusal(kind="invalid", reason=listed.reason or "rejected by the venue"))
        return
    _compare_terms(state, inst, placed, listed)
    accept(state, placed.order, listed.venue_order)
    if listed.filled > max(placed.reported, placed.booked):
        inst.doubt()
    placed.reported = max(placed.booked if listed.is_estimate else placed.reported, listed.filled)
    placed.unlisted_at = 0
    is_young = state.now - placed.placement.send_by < NS_PER_MIN
    if listed.status == "open":
        signal(state, placed, "seen_open", listed.venue_order)
        if listed.is_inactive:
            _report_inactive(state, placed.order)
        if 0 < listed.quantity < placed.placement.quantity and placed.order.is_unlogged(listed.id):
            signal(state, placed, "cancel")  # it was recorded unseen, and protects less than the log says
        rests = placed.status == "open" and not placed.is_immediate
        placed.find_at = NEVER if rests else state.again_at(placed.changed_at)
        if not is_young:
            placed.order.failures = 0
        return
    _plan_retry(state, inst, placed, listed, is_young=is_young)
    reason = listed.reason or ("" if listed.status == "filled" else f"{listed.status} at the venue")
    signal(state, placed, "seen_ended", listed.venue_order, reason)
    placed.find_at = state.again_at(placed.changed_at) if listed.is_estimate else NEVER


def _plan_retry(
    state: ExecutorState, inst: TradedInstrument, placed: Placed, listed: OrderReport, *, is_young: bool
) -> None:
    """Decide when an order whose placement has ended is tried again."""
    if placed.status in ("sent", "open") and not listed.filled:  # the venue ended it unasked
        inst.doubt()
        inst.count_again()
        inst.is_contested |= (placed.order.role, listed.status) == ("stop", "canceled")
        has_price_left = placed.order.is_limit_exit and placed.is_immediate
        may_be_flat = placed.order.role == "stop" and inst.lost_closers
        if has_price_left or may_be_flat:  # neither is a failure
            _defer(placed, state.now + WATCH_NS)
        elif is_young and state.now >= inst.adopted_at + POLL_NS:  # or it has made room for an unlogged stop
            _fail(state, placed)
    elif placed.status == "canceling" and placed.is_close and placed.order.is_limit_exit:  # it has lapsed
        _defer(placed, state.now + POLL_NS)


def _report_inactive(state: ExecutorState, order: RequestedOrder) -> None:
    """Alert once if the venue holds back a closing order. A second one could reverse the position."""
    if order.role != "entry" and not order.is_reported_inactive:
        order.is_reported_inactive = True
        text = f"the venue lists the {role_name(order.role)} as inactive, so it may not trade"
        advice = "Check it there now."
        report(state, VenueMismatch("stop", order.request.instrument, text, advice, halts=False))


def _compare_terms(state: ExecutorState, inst: TradedInstrument, placed: Placed, listed: OrderReport) -> None:
    """Record an amendment that has taken effect, and notice one that someone else has made."""
    before = placed.altered
    placed.altered = None
    if listed.status != "open" or listed.filled or placed.booked or placed.placement.order_type != "stop":
        return
    if placed.status == "open" and (is_edited(inst, placed, listed) or 0 < listed.quantity < placed.left):
        placed.altered = listed
        if before is None:
            state.reconcile_at = min(state.reconcile_at, state.now)
    if not (listed.trigger_price and inst.market.amends_stops):
        return
    new = placed.amendment
    terms = (listed.quantity, listed.trigger_price)
    if placed.status == "open":
        inst.is_contested |= terms != (placed.placement.quantity, placed.placement.trigger_price)
    elif placed.status == "canceling" and new and new.order.is_wanted and terms == (new.quantity, new.trigger_price):
        quantity = plain(new.quantity)
        trigger = plain(new.trigger_price)
        signal(state, placed, "amended", order=new.order.request.id, quantity=quantity, trigger_price=trigger)
        placed.amendment = None
        placed.cancel_at = 0


def is_edited(inst: TradedInstrument, placed: Placed, listed: OrderReport) -> bool:
    """Return whether someone else has enlarged or moved a stop at the venue.

    A stock broker's own adjustments for splits and dividends are allowed for.
    """
    sent = placed.placement.trigger_price
    shown = listed.trigger_price
    has_moved = bool(sent and shown and abs(shown - sent) > max(inst.market.tick_size, sent * ROUNDING))
    if inst.market.kind != "margin":
        return has_moved or listed.quantity > placed.placement.quantity
    may_be_dividend = sent and shown and listed.side == "sell" and 0 < sent - shown <= sent * MAX_DIVIDEND
    return has_moved and listed.quantity == placed.placement.quantity and not may_be_dividend


def _refuse(state: ExecutorState, inst: TradedInstrument, placed: Placed, refusal: Refusal) -> None:
    order = placed.order
    signal(state, placed, "refusal", reason=refusal.reason)
    is_busy = refusal.kind == "busy" and inst.market.status != "suspended"
    if is_busy or refusal.kind == "late" or order.is_ended:
        order.unplaced += 1
        if is_busy:
            _wait_out(state, inst, placed)
        return
    if placed.is_in_auction:
        auctions.report_refusal(state, order, refusal.reason)
        inst.doubt()
        return
    if refusal.kind == "invalid":  # the trading filters may have changed
        state.recheck_markets(min(order.failures * POLL_NS, RECONCILE_NS))
    elif refusal.kind == "funds":  # the account may have lost some of the position
        state.reconcile_at = min(state.reconcile_at, state.now)
    if order.role == "entry":
        _reject_entry(state, order, refusal)
    else:
        _retry_close(state, inst, placed, refusal)


def _retry_close(state: ExecutorState, inst: TradedInstrument, placed: Placed, refusal: Refusal) -> None:
    """Decide when and how a refused stop, target or exit is tried again."""
    order = placed.order
    inst.doubt()  # the position may be smaller than it seems
    may_be_locked = state.now < inst.locked_at + POLL_NS or any(each.may_be_lost for each in inst.live.values())
    if inst.market.status == "suspended" or inst.blocker:  # nothing is given up for that
        _defer(placed, state.now + RECONCILE_NS)
    elif inst.lost_closers or (refusal.kind == "funds" and may_be_locked):
        _defer(placed, state.now + WATCH_NS)  # an order that does not show yet may have closed or locked the position
    elif placed.partner:
        order.failures += 1  # either leg may be at fault: the stop is tried alone, at once
    elif refusal.kind == "would_trigger" and not (order.is_triggered or state.cut_off_at):
        inst.trigger(order)
    else:
        _fail(state, placed)


def _wait_out(state: ExecutorState, inst: TradedInstrument, placed: Placed) -> None:
    """Wait for a busy venue. If that lasts, check once whether it has suspended the market.

    If it puts off the returning stop too, the closing order keeps its turn for a while. Otherwise, placing and
    canceling the stop could use up a rate limit for ever.
    """
    order = placed.order
    if order.unplaced == MAX_FAILURES:
        state.recheck_markets(POLL_NS)
    stops = (each for each in inst.orders.values() if each.role == "stop")  # a triggered one counts this refusal too
    names = (stop.request.id for stop in stops if state.times_put_off(Place, stop.request.id) > (stop is order))
    tries, turn_ns = (URGENT_TRIES, 2 * POLL_NS) if state.now < state.throttled_until else (INSISTENT_TRIES, POLL_NS)
    if order.unplaced > tries or all(state.now >= state.backoffs[Place, name].until + turn_ns for name in names):
        _give_way(inst, placed, state.now + min(order.unplaced * NS_PER_S, POLL_NS))


def _reject_entry(state: ExecutorState, order: RequestedOrder, refusal: Refusal) -> None:
    """End an entry that the venue has refused. A lack of funds also raises an alert."""
    if refusal.kind == "forbidden":
        end(state, order, OrderCanceled, f"{DECLINED}the venue forbids it: {refusal.reason}")
        return
    end(state, order, OrderRejected, refusal.reason)
    if refusal.kind == "funds":
        text = "the account cannot pay for an entry"
        advice = "Fund it, or lower the book's `cash`."
        report(state, VenueMismatch("balance", order.request.instrument, text, advice, halts=False))


def _give_way(inst: TradedInstrument, placed: Placed, until: int) -> None:
    """Let the stop return for a while, if a closing order that needs its place fails to arrive."""
    order = placed.order
    is_closing = placed.is_close or (placed.is_in_auction and order.role == "exit")
    needs_place = is_closing and not (order.role == "exit" and inst.is_guarded)
    can_return = inst.market.has_stops and (order.role != "stop" or order.may_rest)
    if needs_place and can_return:
        order.retry_at = until


def _fail(state: ExecutorState, placed: Placed) -> None:
    """Count a failure, and wait. Without the log, no market order can take over from a stop, so that hardly waits."""
    order = placed.order
    order.failures += bool(state.cut_off_at) or not placed.is_fallback
    wait_s = 1 if state.cut_off_at and order.failures < URGENT_TRIES else max(order.failures, 1)
    _defer(placed, state.now + min(wait_s * NS_PER_S, POLL_NS))


def _defer(placed: Placed, until: int) -> None:
    if placed.is_fallback:
        placed.order.rest_at = until
    else:
        placed.order.retry_at = until
