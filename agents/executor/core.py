"""The executor's step: `step(state, input) -> state, events, commands`.

    a request  is added to the state                              apply.py
    an answer  becomes events                                     answers.py, and from there reports.py, trades.py,
                                                                  reconcile.py, markets.py and prices.py
    a tick     updates the status of the orders,                  protection.py, entries.py, auctions.py
               compares what should be at the venue with what is, closing.py, entries.py, share_count.py
               and gives the one most urgent command              pacing.py

No sequence of steps is stored, so there is none to resume after a crash. The caller makes the events durable before it
carries out the command, and answers the command before the next tick. `unlogged.py` is the one exception, and
docs/venues.md has the bounds.
"""

from collections.abc import Iterable, Iterator
from decimal import localcontext

from msgspec.structs import replace

from quorum.agents.executor import (
    actions,
    answers,
    attribution,
    auctions,
    closing,
    entries,
    inventory,
    log,
    markets,
    order_mismatches,
    pacing,
    protection,
    reconcile,
    share_count,
    trades,
    unlogged,
)
from quorum.agents.executor.apply import apply_event, apply_request, reset_limits_if_new_day
from quorum.agents.executor.calls import PlannedOrder, Priority, VenueCall
from quorum.agents.executor.constants import FAST_POLL_NS, READ_OVERLAP_NS, SEND_WITHIN_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import (
    Amend,
    BookPause,
    Cancel,
    Command,
    Find,
    Identify,
    Input,
    Kill,
    Place,
    ReadOrders,
    ReadTrades,
    Request,
    Tick,
    VenueAnswer,
)
from quorum.agents.executor.orders import Amendment, RequestedOrder, TrackedPlacement, with_checksum
from quorum.agents.executor.protective_orders import lacks_stop
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.schemas.base import Event, derived_id
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderRejected
from quorum.schemas.venue import Market


def restore(
    book: str,
    account: AccountSettings,
    instruments: Iterable[Instrument],
    venue_markets: Iterable[Market],
    history: Iterable[Event],
) -> ExecutorState:
    """Rebuild the executor's state after a restart, from the logged orders and fills."""
    state = initial_state(book, account, instruments, venue_markets)
    return resume(replay_log(state, history, {}))


def initial_state(
    book: str, account: AccountSettings, instruments: Iterable[Instrument], venue_markets: Iterable[Market]
) -> ExecutorState:
    """Return the executor's initial state, with no orders or positions."""
    market_by_id = {market.instrument: market for market in venue_markets}
    traded_instruments = {}
    for instrument in instruments:
        market = market_by_id.get(instrument.id) or markets.delisted_market(instrument)
        owner_holding = account.other_holdings.get(instrument.id, ZERO)
        traded_instruments[instrument.id] = TradedInstrument(market, owner_holding=owner_holding)
    return ExecutorState(book, account, traded_instruments)


def replay_log(
    state: ExecutorState, history: Iterable[Event], applied: dict[tuple[type[Event], str], None]
) -> ExecutorState:
    """Update the executor's state in place with logged orders and fills, and return it.

    `applied` is the ordered set of the events so far, by type and id. Those are skipped, and new ones are added to it.
    """
    with localcontext(CONTEXT):
        for event in history:
            if (type(event), event.id) in applied:
                continue
            applied[type(event), event.id] = None
            if isinstance(event, Request):
                apply_request(state, event)
            else:
                apply_event(state, event)
    return state


def resume(state: ExecutorState) -> ExecutorState:
    """Prepare a state that was rebuilt from the log, so that the venue is checked for orders that the log lacks."""
    for instrument in state.instruments.values():
        # An earlier executor has placed these entries, and may have placed their stops during an outage of the log.
        sent_lot_ids = (order.lot_id for order in instrument.orders.values() if order.placement_count > 0)
        instrument.inherited_lot_ids = {*instrument.lots, *sent_lot_ids}
        for placement in instrument.working_placements.values():
            placement.is_resent = True  # the log does not say whether it was sent twice
    unlogged.schedule_search_for_unlogged_stops(state)
    return state


def step(state: ExecutorState, message: Input) -> tuple[ExecutorState, list[Event], list[Command]]:
    """Advance the executor by one input, and return its state, the events to log and the calls to make to the venue.

    The state is changed in place. Only a tick produces a call.
    """
    commands: list[Command] = []
    with localcontext(CONTEXT):
        if isinstance(message, Tick):
            state.now = message.now
            state.command_sent_at = message.now
            for instrument_id in message.pushed:  # the venue's stream has announced a trade in these
                trades.on_trade_announced(state.instruments[instrument_id])
            commands = _on_tick(state)
        elif isinstance(message, VenueAnswer):
            state.now = message.now
            state.answer_number += 1
            answers.on_answer(state, message)
        elif isinstance(message, BookPause):
            state.paused_at = max(state.paused_at, message.at)
        elif isinstance(message, Kill):
            state.killed_at = max(state.killed_at, message.at)
        else:
            apply_request(state, message)

    events = state.outbox
    state.outbox = []
    return state, events, commands


def unsafe_to_leave(state: ExecutorState) -> list[str]:
    """Return the instruments that make a shutdown unsafe: a stop is missing, or an entry could fill without one."""
    return [
        instrument_id
        for instrument_id, instrument in state.instruments.items()
        if instrument.is_listed_at_venue and (entries.entries_needing_stop(instrument) or lacks_stop(instrument))
    ]


def _on_tick(state: ExecutorState) -> list[Command]:
    """Bring the state up to date, list the possible calls to the venue, and return the most urgent that is due."""
    if state.started_at == 0:
        state.started_at = state.now
        state.markets_read_at = state.now
    reset_limits_if_new_day(state, state.now)

    # A reconciliation is a round of reads, of which only the next one is a candidate.
    state.next_reconcile_at = min(state.next_reconcile_at, inventory.next_kill_check_at(state))
    if not state.reconcile_reads and state.now >= state.next_reconcile_at:
        reconcile.start_round(state)
    calls = [VenueCall(Priority.POLL, read, state.next_reconcile_at) for read in state.reconcile_reads[:1]]
    calls.append(markets.read_markets_call(state))

    for order in list(state.stray_orders.values()):
        log.end_order(state, order, OrderRejected, "the executor's book file does not list this instrument")

    # Each instrument adds the orders that it wants placed or canceled, and the reads that it needs.
    for instrument in state.instruments.values():
        if instrument.unbooked_trades:  # a trade may have waited long enough for its order to be identified
            trades.book_trades(state, instrument)
        has_orders = instrument.orders or instrument.working_placements
        if (has_orders or instrument.pending_write_offs or instrument.pending_actions) and not state.is_read_only:
            calls += _manage_orders(state, instrument)
        if instrument.is_listed_at_venue:
            # A stop that an earlier executor sent during an outage of the log may arrive after its order has ended.
            unlogged.schedule_searches_for_ended_stops(instrument, state.now)
            calls += _read_calls(state, instrument)
    calls += entries.resting_entry_lookups(state.instruments.values())

    chosen_call = pacing.dequeue_call(state, calls)
    return [_issue_command(state, chosen_call)] if chosen_call else []


def _manage_orders(state: ExecutorState, instrument: TradedInstrument) -> Iterable[VenueCall]:
    """Update an instrument's orders, and return the calls that place, change or cancel them at the venue."""
    # Stops that were sent during an outage of the log must be found first, or one could be placed twice.
    if instrument.is_listed_at_venue and unlogged.must_wait_for_unlogged_stops(state, instrument):
        return ()
    share_count.update_status(instrument, state.now)
    if state.log_outage_since != 0:  # the log cannot be written, so only protection matters
        return unlogged.outage_calls(state, instrument)

    _update_orders(state, instrument)
    return [*_expired_ioc_cancels(instrument, state.now), *_order_calls(state, instrument)]


def _expired_ioc_cancels(instrument: TradedInstrument, now: int) -> list[VenueCall]:
    """Return the cancels of the day orders that stand in for immediate-or-cancel orders, once their time is up."""
    if instrument.market.has_ioc:
        return []
    placements = instrument.working_placements.values()
    return [VenueCall(Priority.CANCEL, placement) for placement in placements if placement.ioc_expires_at <= now]


def _update_orders(state: ExecutorState, instrument: TradedInstrument) -> None:
    """End, accept or trigger an instrument's orders as the state and the time require, without calling the venue.

    No order ends while one of its placements may still trade.
    """
    # A pending split, delisting or write-off holds up everything else in the instrument.
    if instrument.pending_actions:
        actions.apply_when_ready(state, instrument)
        return
    if instrument.pending_write_offs:
        markets.write_off_when_ready(state, instrument)
        return

    # Decide which orders are to be canceled, and end those that have nothing left at the venue.
    protection.defer_cancels_of_last_stops(instrument)
    protection.obey_halts(state, instrument)
    for order in list(instrument.orders.values()):
        if _is_canceled_or_expired(order, state.now) and not instrument.placements_of(order):
            log.end_order(state, order, OrderCanceled if order.cancel_reason else OrderExpired, order.cancel_reason)

    auctions.update_auction_orders(state, instrument)
    if share_count.blocks_orders(state, instrument):  # prices may be those after a split, and must trigger nothing
        share_count.update_halted_orders(state, instrument)
    else:
        protection.update_closing_orders(state, instrument)
    entries.update_entries(state, instrument)


def _is_canceled_or_expired(order: RequestedOrder, now: int) -> bool:
    """Return whether an order has ended, is to be canceled, or has expired. With `expires_at` 0, it never expires."""
    return not order.is_wanted or 0 < order.request.expires_at <= now


def _order_calls(state: ExecutorState, instrument: TradedInstrument) -> list[VenueCall]:
    """Return the calls that place and cancel an instrument's orders at the venue."""
    if instrument.first_reconciled_at == 0 or not instrument.is_listed_at_venue:  # book and venue must have agreed once
        return []

    # A split, a delisting, a write-off or a doubt about the number of shares suspends normal trading.
    if instrument.pending_actions:
        return actions.calls_before_action(instrument)
    if instrument.pending_write_offs:
        return [VenueCall(Priority.CANCEL, placement) for placement in instrument.working_placements.values()]
    if share_count.blocks_orders(state, instrument):
        return share_count.calls_while_blocked(state, instrument)

    calls = [VenueCall(Priority.CANCEL, cancel) for cancel in order_mismatches.cancels_for_kill(state, instrument)]
    calls += [
        VenueCall(Priority.CANCEL, placement)
        for placement in instrument.working_placements.values()
        if placement.status == "canceling" or _is_canceled_or_expired(placement.order, state.now)
    ]
    calls += auctions.cancel_calls(instrument, state.now)
    calls += closing.closing_order_calls(state, instrument)

    # An entry waits until nothing else in its instrument needs doing.
    if all(call.priority is Priority.POLL for call in calls) and not state.is_stopping:
        calls += entries.entry_calls(state, instrument)

    # If the venue forbids open buys and sells at once (`is_one_sided`), an order of the account's owner can block ours.
    # So there an old list of the open orders is read again first.
    if instrument.market.is_one_sided and state.now > instrument.orders_read_at + FAST_POLL_NS:
        read = ReadOrders(instrument.market.instrument)
        return [call._replace(payload=read) if _needs_open_orders(state, read, call) else call for call in calls]
    return calls


def _needs_open_orders(state: ExecutorState, read: ReadOrders, call: VenueCall) -> bool:
    """Return whether a call must wait for `read`, a fresh list of the venue's open orders.

    The venue forbids open buys and sells at once, so an order of the account's owner can block the book's. An entry
    always waits for the list. Other calls go ahead if the read has failed, so that a position can still be closed.
    """
    payload = call.payload
    has_read_failed = pacing.backoff_key(state, read) in state.backoffs

    # A closing order's first try does not wait. Its retry does, since the owner's order may be why it was rejected.
    if isinstance(payload, list):  # of orders to place
        order = payload[0].order
        is_retry = order.retry_at > 0
        return order.role == "entry" or (is_retry and not has_read_failed)

    # Once a resting stop is canceled, an order of the owner could block its replacement.
    cancels_stop = isinstance(payload, TrackedPlacement) and payload.order.role == "stop" and payload.status == "open"
    return cancels_stop and not has_read_failed


def _read_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the reads that keep an instrument's orders and trades up to date."""
    instrument_id = instrument.market.instrument

    # Orders whose outcome is unknown are looked up, including stops that may have been sent while the log was down.
    for lookup in unlogged.queries_for_unlogged_stops(state, instrument):
        yield VenueCall(Priority.PROTECT, lookup, unlogged.search_starts_at(state, instrument))
    for placement in instrument.working_placements.values():
        if placement.next_lookup_at <= state.now:
            yield VenueCall(Priority.CLARIFY, Find(placement.params), placement.next_lookup_at)

    # A trade that matches no known order is booked only once it is clear whose it is.
    for placement in attribution.placements_to_look_up(instrument, state.now):
        yield VenueCall(Priority.CLARIFY, Find(placement.params))
    for venue_order_id in attribution.venue_orders_to_identify(state, instrument):
        yield VenueCall(Priority.CLARIFY, Identify(instrument_id, venue_order_id))
    for read in attribution.reads_to_attribute_spot_sale(instrument, state.now):
        yield VenueCall(Priority.CLARIFY, read)

    # Open orders are polled more often while an order of the account's owner is in the way of the book's.
    has_orders_at_venue = instrument.working_placements or instrument.orders_missing_from_log
    if instrument.orders and instrument.blocking_owner_order:
        yield VenueCall(Priority.POLL, ReadOrders(instrument_id), instrument.orders_read_at + FAST_POLL_NS)
    elif has_orders_at_venue and instrument.next_orders_read_at <= state.now:
        yield VenueCall(Priority.POLL, ReadOrders(instrument_id), instrument.next_orders_read_at)

    # Trades are polled only after the first reconciliation, which sets the time from which they count. They are more
    # urgent if the position is in doubt, or the venue has announced one.
    may_have_traded = instrument.is_position_stale or instrument.working_placements or instrument.position != ZERO
    if instrument.first_reconciled_at != 0 and instrument.next_trades_read_at <= state.now and may_have_traded:
        is_routine = instrument.is_up_to_date and not instrument.has_announced_trade
        read = ReadTrades(instrument_id, instrument.trades_booked_until - READ_OVERLAP_NS)
        yield VenueCall(Priority.POLL if is_routine else Priority.CLARIFY, read, instrument.next_trades_read_at)


def _issue_command(state: ExecutorState, call: VenueCall) -> Command:
    """Return the command that carries out the chosen call. A new order or a cancel is recorded in the log first."""
    payload = call.payload
    if isinstance(payload, list):  # of orders to place
        return _issue_orders(state, payload)
    if isinstance(payload, TrackedPlacement):  # to cancel
        if call.amendment and _may_amend(state, payload):
            return _issue_amendment(state, payload, call.amendment)
        return _issue_cancel(state, payload)

    # Any other payload is a command already.
    if isinstance(payload, Cancel):  # of an order that the log lacks
        order_mismatches.record_cancel_for_kill(state, payload)
    elif isinstance(payload, Place):  # a request that may be lost is sent again
        for params in payload.placements:
            state.instruments[params.instrument].working_placements[params.id].is_resent = True
    return payload


def _issue_orders(state: ExecutorState, planned_orders: list[PlannedOrder]) -> Place:
    """Log one planned order, or both halves of an OCO order, and return the command that sends them."""
    order = planned_orders[0].order
    instrument = state.instruments[order.request.instrument]
    is_safe_to_resend = _is_repeatable_stop(instrument, planned_orders[0])

    if state.log_outage_since == 0:
        client_ids = [_next_client_id(state.book, planned.order) for planned in planned_orders]
    else:
        # While the log is down, only single stops are planned, and they are recorded only in a copy of the state. Such
        # a stop takes the next id of a numbered series, by which it can be found later.
        series = unlogged.series_of_this_executor(instrument, order, state.started_at)
        client_ids = [order.next_unlogged_id(state.book, series)]
        order.series_to_search = [series]

    # The two halves of an OCO order are each other's partners. A single order is paired with itself, and has none.
    for planned, client_id, partner_id in zip(planned_orders, client_ids, reversed(client_ids), strict=True):
        send_by = min(state.now + SEND_WITHIN_NS, planned.order.send_deadline)
        log.record_placement(state, planned, client_id, send_by, "" if partner_id == client_id else partner_id)

    logged_params = [instrument.working_placements[client_id].params for client_id in client_ids]
    return Place(tuple(replace(params, is_repeatable=is_safe_to_resend) for params in logged_params))


def _next_client_id(book: str, order: RequestedOrder) -> str:
    """Return the client order id of an order's next placement. Its count of placements makes that id a new one."""
    return with_checksum(book, derived_id(order.request.id, "placement", order.placement_count))


def _is_repeatable_stop(instrument: TradedInstrument, planned: PlannedOrder) -> bool:
    """Return whether a planned order is a stop whose duplicate could do no harm, so that its timeout may be short.

    That holds only for its first try, and only if all working placements belong to its own lot and the venue has
    answered for each.
    """
    order = planned.order
    working = instrument.working_placements.values()
    is_undisturbed = all(placement.order.lot_id == order.lot_id and placement.status != "sent" for placement in working)
    is_first_try = order.undelivered_tries == 0
    return planned.order_type == "stop" and instrument.is_duplicate_stop_harmless and is_undisturbed and is_first_try


def _issue_cancel(state: ExecutorState, placement: TrackedPlacement) -> Cancel:
    """Mark a placement and its OCO partner as canceling, and return the command that cancels both.

    The cancel is logged first, so an executor that has been replaced, and cannot write to the log, cannot send it.
    """
    partner = state.instruments[placement.params.instrument].working_placements.get(placement.oco_partner_id)
    for canceled in (placement, partner):
        if canceled:
            log.advance_placement(state, canceled, "cancel")
            canceled.next_lookup_at = 0  # only a lookup shows whether the cancel has worked
            canceled.pending_amendment = None
    return Cancel(placement.params, placement.venue_order_ids[-1] if placement.venue_order_ids else "")


def _may_amend(state: ExecutorState, stop: TrackedPlacement) -> bool:
    """Return whether a stop may be amended instead of canceled: it rests alone and unfilled, and the log works."""
    is_resting_unfilled = stop.is_open_and_booked and stop.booked_quantity == ZERO
    if not is_resting_unfilled or stop.oco_partner_id or stop.order.is_triggered:
        return False
    return state.instruments[stop.params.instrument].market.amends_stops and state.log_outage_since == 0


def _issue_amendment(state: ExecutorState, stop: TrackedPlacement, amendment: Amendment) -> Amend:
    """Return the command that gives a resting stop a new quantity and trigger, in place of a cancel and a new order.

    The stop is logged as canceling, so it is canceled after all unless a lookup shows that the amendment has worked.
    """
    # Until then, either quantity may fill.
    log.advance_placement(state, stop, "cancel", quantity=plain(max(amendment.quantity, stop.params.quantity)))
    stop.next_lookup_at = 0
    stop.pending_amendment = amendment
    return Amend(replace(stop.params, quantity=amendment.quantity, trigger_price=amendment.trigger_price))
