"""Updates each order's status from the venue's order reports.

Fills are never taken from these, only from its trades.
"""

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
    instrument = state.instruments[placements[0].instrument]
    for placement in placements:
        placed = instrument.live[placement.id]
        if isinstance(result, Refusal):
            if result.kind != "duplicate" and not placed.is_repeated:  # the first request may still arrive
                _record_refusal(state, instrument, placed, result)
        elif listed := next((each for each in result if each.id == placement.id), None):
            _apply_report(state, instrument, placed, listed)


def on_asked(state: ExecutorState, command: Cancel | Amend) -> None:
    """Schedule a repeat cancel after a cancel or an amendment was sent, whatever the venue replied.

    The repeat is dropped once a status lookup shows that the order has ended or has its new terms.
    """
    instrument = state.instruments[command.placement.instrument]
    name = command.placement.id
    placed = instrument.known(name)
    if placed is None:  # a forgotten order: the list of open ones shows its end
        return

    if isinstance(command, Cancel):
        placed.cancels += 1

    # A cancel that met a rate limit or a busy venue is repeated soon. Otherwise the wait grows with its age.
    was_put_off = 0 < state.times_put_off(Cancel, name) < URGENT_TRIES
    again_at = state.now if was_put_off else state.again_at(placed.changed_at)
    placed.cancel_at = max(again_at, state.pause.until) + NS_PER_S


def on_found(state: ExecutorState, placement: Placement, listed: OrderReport | None) -> None:
    """Handle the result of an order status lookup.

    "Unknown order" is believed only once so much time has passed that the order cannot still be on its way.
    """
    instrument = state.instruments[placement.instrument]
    placed = instrument.live.get(placement.id) or instrument.past[placement.id]

    # A stop whose answer was not understood counts as refused if its first lookup misses it.
    if listed is None and placed.seems_refused and placed.status == "sent" and not placed.found_at:
        _count_failure(state, placed)
    placed.found_at = state.asked_at
    placed.found_turn = state.turn

    deadline = _visible_by(instrument, placement)
    if listed is not None:
        _apply_report(state, instrument, placed, listed)
    elif state.asked_at <= deadline:
        placed.find_at = min(state.again_at(placed.changed_at), deadline + 1)
    else:
        _record_missing(state, instrument, placed)


def on_identified(state: ExecutorState, instrument: TradedInstrument, venue_order: str, name: str) -> None:
    """Link a venue's order id to its client order id, so that an entry's fills can be booked even if lookups fail."""
    instrument.client_ids[venue_order] = name
    instrument.attributed_at = state.now
    if sealed(state.book, name) == name:  # the id is one of the book's, so it may be that of a stop which the log lacks
        instrument.seek()

    # An entry that has traded has reached the venue, even if no answer has said so.
    placed = instrument.live.get(name)
    if placed and placed.order.role == "entry" and placed.status == "sent":
        accept(state, placed.order, venue_order)
        signal(state, placed, "seen_open", venue_order)


def _record_missing(state: ExecutorState, instrument: TradedInstrument, placed: Placed) -> None:
    """Record that the venue does not know a placement, and have the position checked."""
    # A stop that never arrived is a failure, unless that is counted already or another has taken its place.
    # One that was open may have been canceled by someone else.
    order = placed.order
    if placed.status == "sent" and order.role == "stop":
        order.failures += not (placed.seems_refused or placed.is_overtaken)
    instrument.is_contested |= placed.status == "open" and order.role == "stop"
    signal(state, placed, "absent", reason="the venue does not know the order")

    # A closing order that keeps getting lost lets the stop return, unless the stop can rest beside it.
    if order.unplaced >= MAX_LOST and not (order.is_triggered and instrument.may_repeat_stop):
        _give_way(instrument, placed, state.now + RECONCILE_NS)
    placed.find_at = NEVER
    _recount(state, instrument)


def on_open_orders(state: ExecutorState, instrument: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    """Compare the venue's list of open orders with ours, and schedule a lookup for each of ours that is missing."""
    instrument.orders_at = state.now + POLL_NS
    instrument.listed_turn = state.turn
    _note_listing(instrument, listing)

    # Each of our orders counts as missing until it is seen in the list below.
    for placed in instrument.live.values():
        if _should_be_listed(state, instrument, placed):
            placed.find_at = 0
            placed.unlisted_at = placed.unlisted_at or state.now

    # A listed order is one that we track, one of the book's that the log lacks, or someone else's.
    forgotten = []
    unknown: list[OrderReport] = []
    for listed in listing:
        # A MetaTrader broker may overwrite the client id, and Alpaca chooses that of an attached stop.
        unnamed = (each for each in instrument.live.values() if each.placement.parent or not listed.id)
        by_number = (each for each in unnamed if listed.venue_order in each.venue_orders)
        ours = instrument.known(listed.id) or next(by_number, None)
        if ours and ours.status != "ended":
            _apply_report(state, instrument, ours, listed)
        elif ours or sealed(state.book, listed.id) == listed.id:
            forgotten.append(listed)
            instrument.client_ids[listed.venue_order] = listed.id
        else:
            unknown.append(listed)
    _note_foreign(instrument, unknown)

    # A new order that the log lacks may be an unlogged stop. One that disappears from the list may have filled.
    if any(each not in (instrument.forgotten or ()) for each in forgotten):
        instrument.seek()
    if forgotten != instrument.forgotten:
        instrument.forgotten = forgotten
        _recount(state, instrument)

    # If lookups fail, an order that is missing from two lists counts as ended. The trades show how much of it filled.
    for placed in list(instrument.live.values()):
        cannot_find = state.backoffs.get((Find, placed.placement.id), CallBackoff()).failures >= MAX_FAILURES
        is_missing_again = 0 < placed.unlisted_at <= state.now - POLL_NS
        if cannot_find and _should_be_listed(state, instrument, placed) and is_missing_again:
            _record_missing(state, instrument, placed)


def _note_listing(instrument: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    if any(order not in listing for order in instrument.listing if order.trigger_price):
        instrument.count_again()  # brokers adjust, replace or cancel stops at a split
    instrument.listing = list(listing)


def _note_foreign(instrument: TradedInstrument, unknown: list[OrderReport]) -> None:
    """Store which of the `unknown` open orders are the account owner's.

    That is all but the stops attached to our entries, which are known only by their terms until the fill is booked.
    """
    ours = (*instrument.live.values(), *instrument.past.values())
    stops = (placed.placement.attached for placed in ours if placed.placement.stop_id)
    attached = {(stop.side, stop.trigger_price) for stop in stops}
    was_blocked = instrument.blocker
    instrument.foreign = [order for order in unknown if (order.side, order.trigger_price) not in attached]

    # Orders that the owner's order has held up are tried again at once.
    if was_blocked and not instrument.blocker:
        for order in instrument.orders.values():
            order.retry_at = 0
            order.rest_at = 0


def _should_be_listed(state: ExecutorState, instrument: TradedInstrument, placed: Placed) -> bool:
    """Return whether a placement must be among the venue's open orders by now, unless it has ended.

    An unconfirmed entry does not count. Only a lookup settles it, since it could otherwise trade twice.
    """
    if placed.status == "sent":
        return placed.order.role != "entry" and state.asked_at > _visible_by(instrument, placed.placement)
    return placed.status in ("open", "canceling")


def _recount(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Have trades and holdings read before anything is closed."""
    instrument.doubt()
    instrument.count_again()
    instrument.is_confirmed = False
    state.reconcile_at = min(state.reconcile_at, state.now)


def _visible_by(instrument: TradedInstrument, placement: Placement) -> int:
    """Return when a placement is visible at the latest, even if a frozen executor sent it at the last moment."""
    return placement.send_by + instrument.market.in_flight_s * NS_PER_S


def _apply_report(state: ExecutorState, instrument: TradedInstrument, placed: Placed, listed: OrderReport) -> None:
    """Update a placement from the venue's report of it, and decide when to look it up again."""
    if listed.status == "rejected" and placed.status == "sent" and not listed.filled:
        _record_refusal(
            state, instrument, placed, Refusal(kind="invalid", reason=listed.reason or "rejected by the venue")
        )
        return

    _compare_terms(state, instrument, placed, listed)
    accept(state, placed.order, listed.venue_order)
    if listed.filled > max(placed.reported, placed.booked):  # there are trades that have not been read
        instrument.doubt()
    placed.reported = max(placed.booked if listed.is_estimate else placed.reported, listed.filled)
    placed.unlisted_at = 0

    # A placement that has lasted for a minute clears its order's failures. One that ends sooner may count as one.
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

    # The placement has ended. It is looked up again only if its filled quantity is still an estimate.
    _plan_retry(state, instrument, placed, listed, is_young=is_young)
    reason = listed.reason or ("" if listed.status == "filled" else f"{listed.status} at the venue")
    signal(state, placed, "seen_ended", listed.venue_order, reason)
    placed.find_at = state.again_at(placed.changed_at) if listed.is_estimate else NEVER


def _plan_retry(
    state: ExecutorState, instrument: TradedInstrument, placed: Placed, listed: OrderReport, *, is_young: bool
) -> None:
    """Decide when an order whose placement has ended is tried again.

    If the venue has ended it unasked and unfilled, the position is checked again too. That counts as a failure only if
    the placement `is_young`: less than a minute old.
    """
    if placed.status in ("sent", "open") and not listed.filled:  # the venue ended it unasked
        instrument.doubt()
        instrument.count_again()
        instrument.is_contested |= (placed.order.role, listed.status) == ("stop", "canceled")
        has_missed_its_price = placed.order.is_limit_exit and placed.is_immediate
        may_be_flat = placed.order.role == "stop" and instrument.lost_closers
        if has_missed_its_price or may_be_flat:  # neither is a failure
            _delay_retry(placed, state.now + WATCH_NS)
        elif is_young and state.now >= instrument.adopted_at + POLL_NS:  # or it has made room for an unlogged stop
            _count_failure(state, placed)
    elif placed.status == "canceling" and placed.is_close and placed.order.is_limit_exit:  # it has lapsed
        _delay_retry(placed, state.now + POLL_NS)


def _report_inactive(state: ExecutorState, order: RequestedOrder) -> None:
    """Alert once if the venue holds back a closing order. A second one could reverse the position."""
    if order.role != "entry" and not order.is_reported_inactive:
        order.is_reported_inactive = True
        text = f"the venue lists the {role_name(order.role)} as inactive, so it may not trade"
        advice = "Check it there now."
        report(state, VenueMismatch("stop", order.request.instrument, text, advice, halts=False))


def _compare_terms(state: ExecutorState, instrument: TradedInstrument, placed: Placed, listed: OrderReport) -> None:
    """Record an amendment that has taken effect, and notice one that someone else has made."""
    altered_before = placed.altered
    placed.altered = None
    if listed.status != "open" or listed.filled or placed.booked or placed.placement.order_type != "stop":
        return

    # A stop with other terms than were sent is left to a reconciliation, which starts at once.
    if placed.status == "open" and (is_edited(instrument, placed, listed) or 0 < listed.quantity < placed.left):
        placed.altered = listed
        if altered_before is None:
            state.reconcile_at = min(state.reconcile_at, state.now)

    # Where stops can be amended, new terms come from our own amendment, or else from someone else.
    if not (listed.trigger_price and instrument.market.amends_stops):
        return
    new = placed.amendment
    terms = (listed.quantity, listed.trigger_price)
    if placed.status == "open":
        instrument.is_contested |= terms != (placed.placement.quantity, placed.placement.trigger_price)
    elif placed.status == "canceling" and new and new.order.is_wanted and terms == (new.quantity, new.trigger_price):
        quantity = plain(new.quantity)
        trigger = plain(new.trigger_price)
        signal(state, placed, "amended", order=new.order.request.id, quantity=quantity, trigger_price=trigger)
        placed.amendment = None
        placed.cancel_at = 0


def is_edited(instrument: TradedInstrument, placed: Placed, listed: OrderReport) -> bool:
    """Return whether someone else has enlarged or moved a stop at the venue.

    A stock broker's own adjustments for splits and dividends are allowed for.
    """
    sent = placed.placement.trigger_price
    shown = listed.trigger_price
    has_moved = bool(sent and shown and abs(shown - sent) > max(instrument.market.tick_size, sent * ROUNDING))
    if instrument.market.kind != "margin":
        return has_moved or listed.quantity > placed.placement.quantity

    # A split changes the quantity as well as the trigger, and a dividend lowers a sell stop a little.
    may_be_dividend = sent and shown and listed.side == "sell" and 0 < sent - shown <= sent * MAX_DIVIDEND
    return has_moved and listed.quantity == placed.placement.quantity and not may_be_dividend


def _record_refusal(state: ExecutorState, instrument: TradedInstrument, placed: Placed, refusal: Refusal) -> None:
    """Record that the venue has refused a placement, and decide whether and when its order is tried again."""
    order = placed.order
    signal(state, placed, "refusal", reason=refusal.reason)

    # A busy venue or a late request is no fault of the order, so it does not count as a failure.
    is_busy = refusal.kind == "busy" and instrument.market.status != "suspended"
    if is_busy or refusal.kind == "late" or order.is_ended:
        order.unplaced += 1
        if is_busy:
            _wait_out(state, instrument, placed)
        return

    if placed.is_in_auction:  # it gets another chance as an ordinary order
        auctions.report_refusal(state, order, refusal.reason)
        instrument.doubt()
        return

    if refusal.kind == "invalid":  # the trading filters may have changed
        state.recheck_markets(min(order.failures * POLL_NS, RECONCILE_NS))
    elif refusal.kind == "funds":  # the account may have lost some of the position
        state.reconcile_at = min(state.reconcile_at, state.now)

    if order.role == "entry":
        _reject_entry(state, order, refusal)
    else:
        _retry_close(state, instrument, placed, refusal)


def _retry_close(state: ExecutorState, instrument: TradedInstrument, placed: Placed, refusal: Refusal) -> None:
    """Decide when and how a refused stop, take-profit or exit is tried again."""
    order = placed.order
    instrument.doubt()  # the position may be smaller than it seems

    is_newly_locked = state.now < instrument.locked_at + POLL_NS
    may_be_locked = is_newly_locked or any(each.may_be_lost for each in instrument.live.values())
    if instrument.market.status == "suspended" or instrument.blocker:  # nothing is given up for that
        _delay_retry(placed, state.now + RECONCILE_NS)
    elif instrument.lost_closers or (refusal.kind == "funds" and may_be_locked):
        # An order that does not show yet may have closed or locked the position.
        _delay_retry(placed, state.now + WATCH_NS)
    elif placed.partner:
        order.failures += 1  # either leg may be at fault: the stop is tried alone, at once
    elif refusal.kind == "would_trigger" and not (order.is_triggered or state.cut_off_at):
        instrument.trigger(order)
    else:
        _count_failure(state, placed)


def _wait_out(state: ExecutorState, instrument: TradedInstrument, placed: Placed) -> None:
    """Handle a busy venue's refusal of an order: decide whether a closing order lets the stop return meanwhile.

    After `MAX_FAILURES` in a row, also check once whether the venue has suspended the market.
    """
    order = placed.order
    if order.unplaced == MAX_FAILURES:
        state.recheck_markets(POLL_NS)

    if state.now < state.throttled_until:  # reads meet a rate limit too
        max_tries = URGENT_TRIES
        turn_ns = 2 * POLL_NS
    else:
        max_tries = INSISTENT_TRIES
        turn_ns = POLL_NS

    # If the venue puts off the returning stop too, the closing order keeps its turn for a while. Otherwise, placing and
    # canceling the stop could use up a rate limit for ever. A triggered stop's count includes this refusal.
    stops = (each for each in instrument.orders.values() if each.role == "stop")
    put_off = (stop.request.id for stop in stops if state.times_put_off(Place, stop.request.id) > (stop is order))
    if order.unplaced > max_tries or all(state.now >= state.backoffs[Place, name].until + turn_ns for name in put_off):
        _give_way(instrument, placed, state.now + min(order.unplaced * NS_PER_S, POLL_NS))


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


def _give_way(instrument: TradedInstrument, placed: Placed, until: int) -> None:
    """Put off a closing order that fails to arrive until `until`, so that the stop which made room for it returns."""
    order = placed.order
    is_closing = placed.is_close or (placed.is_in_auction and order.role == "exit")
    needs_place = is_closing and not (order.role == "exit" and instrument.is_guarded)
    can_return = instrument.market.has_stops and (order.role != "stop" or order.may_rest)
    if needs_place and can_return:
        order.retry_at = until


def _count_failure(state: ExecutorState, placed: Placed) -> None:
    """Count a failure of a placement's order, and delay its next try by a second per failure, up to `POLL_NS`.

    A triggered stop's failure to rest does not count: `failures` is then about its market order. During an outage of
    the log no market order can take over, so every failure counts, and the first `URGENT_TRIES` delays are one second.
    """
    order = placed.order
    if state.cut_off_at or not placed.is_fallback:
        order.failures += 1
    wait_s = 1 if state.cut_off_at and order.failures < URGENT_TRIES else max(order.failures, 1)
    _delay_retry(placed, state.now + min(wait_s * NS_PER_S, POLL_NS))


def _delay_retry(placed: Placed, until: int) -> None:
    """Delay the next try of a placement's order. A triggered stop has separate timers for resting and for closing."""
    if placed.is_fallback:
        placed.order.rest_at = until
    else:
        placed.order.retry_at = until
