"""Places stops while the log (Kafka) cannot be written, and records them in the log afterwards.

Normally the log keeps two executors from acting at once. During an outage, a copy of the state places and resizes
stops, but only where a duplicate stop cannot open a position, and only until it sees another executor at work. The
copy's events are thrown away.

These stops get consecutively numbered client ids, called a series, so they can later be looked up one by one. Venues
forget canceled orders, so the search continues while any open order or trade has a higher number. For the same reason
no lookup proves an id unused, so each executor has its own series. The first series belongs to the executor that placed
the entry. A successor's series is discovered from an open order or a trade.

At a stock broker a duplicate stop would open a position, so there the broker's terminal keeps a second executor out.
Only the first series is used, and no stop is canceled, since access may be lost before its replacement is placed.
"""

from collections.abc import Iterator, Sequence
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.executor import entries, log, protection, reports, stop_renewal, stop_slices, trades
from quorum.agents.executor.calls import PlannedOrder, Priority, VenueCall
from quorum.agents.executor.constants import POLL_NS, READ_OVERLAP_NS, SEND_WITHIN_NS
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import Command, Find, Place, ReadOrders, ReadTrades
from quorum.agents.executor.orders import RequestedOrder, TrackedPlacement, is_order_of_book, series_of
from quorum.agents.executor.protective_orders import ProtectiveOrder, active_protective_orders, lacks_stop
from quorum.agents.executor.state import ExecutorState
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import ZERO, to_tick
from quorum.ledger.triggers import level_of
from quorum.schemas.venue import OrderReport, Placement

LONG_OUTAGE_NS = POLL_NS
"""After this long without the log, entries are canceled where their fills might get no stop."""

# Without the log


def must_work_without_log(state: ExecutorState) -> bool:
    """Return whether the executor must keep working during an outage of the log, because a position may need a stop."""
    # Where no stop can be placed without the log, the work is to cancel the entries that would need one.
    return any(
        _may_need_stop(instrument, state.now)
        if _may_place_stops(instrument)
        else entries.entries_needing_stop(instrument)
        for instrument in state.instruments.values()
    )


def _may_place_stops(instrument: TradedInstrument) -> bool:
    """Return whether stops may be placed while the log cannot be written, when a second executor might place them too.

    Either a duplicate stop is harmless, or the broker has a fence: it refuses the stop if another executor may have
    used the account.
    """
    if instrument.are_stops_limited_to_book_position:
        return True
    return instrument.market.has_fence and instrument.market.status == "trading"


def _may_need_stop(instrument: TradedInstrument, now: int) -> bool:
    """Return whether a stop is missing, or may soon be: it expires, an entry is open, or an order is in doubt."""
    placements = instrument.working_placements.values()
    may_change = any(placement.order.role == "entry" or not placement.is_open_and_booked for placement in placements)
    return may_change or lacks_stop(instrument) or stop_renewal.has_expiring_stop(instrument, now)


def prepare_for_outage(copy: ExecutorState, unsent: Sequence[Command], sent: Sequence[Command]) -> ExecutorState:
    """Prepare a copy of the executor's state for placing stops while the log cannot be written, and return it.

    `unsent` are the venue calls that still wait for the log. `sent` are those made by an earlier copy that crashed: the
    new copy first searches the venue for those stops, so that it does not place them twice.
    """
    copy.log_outage_since = copy.now
    copy.answer_number += 1  # skips one in the count of the venue's answers, so that no earlier read counts as fresh

    # An order that still waits for the log is not at the venue, unless it has been sent before.
    for params in _orders_in(unsent):
        working = copy.instruments[params.instrument].working_placements
        if not working[params.id].is_resent:
            del working[params.id]

    for instrument in copy.instruments.values():
        instrument.has_someone_else_acted = False  # only what others do from now on makes the copy leave stops alone
        # The scheduled searches for stops that have ended are dropped, since no stop is placed while a search runs.
        instrument.final_search_at_by_stop = {}
    schedule_search_for_unlogged_stops(copy, sent)
    return copy


def _orders_in(commands: Sequence[Command]) -> list[Placement]:
    """Return the new orders that these commands send."""
    return [params for command in commands if isinstance(command, Place) for params in command.placements]


def series_of_this_executor(instrument: TradedInstrument, stop: RequestedOrder, started_at: int) -> str:
    """Return this executor's prefix for the client ids of a stop that it places while the log cannot be written."""
    # The executor that placed the stop's entry uses a prefix that any later one can derive from the stop alone.
    entry_id = stop.request.protects  # empty if the stop is tied to no entry
    was_entry_placed_by_us = bool(entry_id) and stop.lot_id not in instrument.inherited_lot_ids
    if was_entry_placed_by_us:
        return stop.unlogged_series()

    # For any other stop, an earlier executor may have used ids with that prefix, and nothing shows which. So this one
    # derives a new prefix from its start time.
    return stop.unlogged_series(started_at)


def outage_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that keep positions protected by stops while the log cannot be written."""
    # Without the log, a second executor may place the same stop. That is harmless if no stop can sell more than the
    # book's position.
    is_duplicate_harmless = instrument.are_stops_limited_to_book_position

    # Where stops can be placed freely, only the entries that would block one are canceled.
    if is_duplicate_harmless:
        yield from (VenueCall(Priority.CANCEL, entry) for entry in entries.entries_blocking_close(instrument))

    # All entries are canceled if their fills might get no stop: during a shutdown, or in a long outage at a venue
    # where a duplicate stop could do harm.
    is_long_outage = state.now >= state.log_outage_since + LONG_OUTAGE_NS
    may_get_no_stop = state.is_stopping or (is_long_outage and not is_duplicate_harmless)
    if instrument.is_listed_at_venue and may_get_no_stop:
        yield from (VenueCall(Priority.CANCEL, entry) for entry in entries.entries_needing_stop(instrument))

    # No stop is placed until the search for earlier unlogged ones is over, or while a stock split is suspected.
    may_be_split = instrument.share_count_status == "differs"
    if _may_place_stops(instrument) and not instrument.stops_to_search_for() and not may_be_split:
        yield from _stop_calls(state, instrument)


def _stop_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the calls that place and resize an instrument's stops while the log cannot be written, if that is safe."""
    # An open order of the book's that this executor does not track is the work of another executor. Once that flag is
    # set, `_must_leave_stops_alone` holds for the rest of the outage.
    unlogged_orders = instrument.orders_missing_from_log or ()
    instrument.has_someone_else_acted |= any(instrument.find_placement(report.id) is None for report in unlogged_orders)
    if _must_leave_stops_alone(instrument):
        return

    # A closing order gets some time before the stop is placed again, or no exit would get past a log that is slow.
    orders = instrument.orders.values()
    is_closing = any(order.is_market_exit or order.is_triggered or order.level_reached_at != 0 for order in orders)
    if is_closing and state.now <= state.log_outage_since + SEND_WITHIN_NS:
        return

    protection.defer_cancels_of_last_stops(instrument)
    for protective in active_protective_orders(instrument):
        if protective.order.role == "stop":
            yield from _calls_for_stop(state, instrument, protective, is_closing=is_closing)


def _must_leave_stops_alone(instrument: TradedInstrument) -> bool:
    """Return whether changing stops without the log is unsafe: the position is in doubt, or someone else is acting."""
    is_position_in_doubt = (
        instrument.is_position_stale or instrument.unbooked_trades or not instrument.can_rely_on_position
    )

    # A split, a delisting or an operator's removal of the position from the book may be waiting to be applied.
    is_position_about_to_change = instrument.pending_actions or instrument.pending_write_offs
    if instrument.has_someone_else_acted or is_position_in_doubt or is_position_about_to_change:
        return True

    # If a stop has left the list of open orders, another executor may have canceled it and used the next id.
    stops = (placement for placement in instrument.working_placements.values() if placement.order.role == "stop")
    return any(stop.status == "open" and stop.absent_from_open_orders_since != 0 for stop in stops)


def _calls_for_stop(
    state: ExecutorState, instrument: TradedInstrument, protective: ProtectiveOrder, *, is_closing: bool
) -> Iterator[VenueCall]:
    """Yield the calls that place or resize one stop while the log cannot be written.

    Such stops get numbered client ids, with one prefix (`series`) for each executor. `is_closing` says that an exit or
    a triggered order is about to close the position.
    """
    stop = protective.order
    series = series_of_this_executor(instrument, stop, state.started_at)
    _skip_id_of_lost_stop(state.book, instrument, stop, series)
    if stop.next_unlogged_id(state.book, series) in instrument.working_placements:  # its outcome is not known yet
        return

    # Cancels that have begun are carried through, except where the stop might not be replaced.
    is_duplicate_harmless = instrument.are_stops_limited_to_book_position
    if is_duplicate_harmless and not is_closing:
        canceling = (placement for placement in instrument.placements_of(stop) if placement.status == "canceling")
        yield from (VenueCall(Priority.CANCEL, placement) for placement in canceling)

    # Where a duplicate could do harm, stops are only added, and only by the executor that placed the entry.
    for call in stop_slices.resting_stop_calls(state, instrument, protective, oco_candidates=[]):
        is_added_by_entrys_executor = call.priority is Priority.PROTECT and series == stop.unlogged_series()
        if is_duplicate_harmless or is_added_by_entrys_executor:
            # Each change waits for fresh reads that show no other executor at work. They go out in its place first.
            pending_read = _next_check_for_other_executor(instrument, state.answer_number)
            yield call._replace(payload=pending_read or call.payload)


def _skip_id_of_lost_stop(book: str, instrument: TradedInstrument, stop: RequestedOrder, series: str) -> None:
    """Give up the client id of an unlogged stop that seems lost, so that the stop is sent again under the next id.

    The lost one may still arrive, so this is done only where two stops cannot close more than their entry's position.
    """
    current = instrument.working_placements.get(stop.next_unlogged_id(book, series))
    if (
        current
        and current.is_possibly_lost_stop
        and instrument.is_duplicate_stop_harmless
        and instrument.are_stops_limited_to_book_position
    ):
        instrument.use_up_unlogged_id(book, current)


def _next_check_for_other_executor(instrument: TradedInstrument, latest_answer_number: int) -> Command | None:
    """Return the next read that must precede a change of stops without the log, or None if the change may go ahead.

    The venue's answers are numbered. The last two must be the open orders and then the trades, because these reveal
    another executor's order. Trades come last, since that order may fill between the two reads.
    """
    instrument_id = instrument.market.instrument
    were_orders_just_read = instrument.orders_answer_number == latest_answer_number
    if were_orders_just_read:
        return ReadTrades(instrument_id, instrument.trades_booked_until - READ_OVERLAP_NS)
    were_both_just_read = instrument.orders_answer_number + 1 == instrument.trades_answer_number == latest_answer_number
    return None if were_both_just_read else ReadOrders(instrument_id)


# Finding them


def schedule_search_for_unlogged_stops(state: ExecutorState, sent: Sequence[Command] = ()) -> None:
    """Schedule a search of the venue for orders that were sent but never logged.

    `sent` has the commands that this process has itself given without the log.
    """
    for params in _orders_in(sent):
        instrument = state.instruments[params.instrument]
        if instrument.find_placement(params.id) is None:
            instrument.stops_sent_without_log[params.id] = params

    for instrument in state.instruments.values():
        for placement in instrument.working_placements.values():
            placement.pending_amendment = None  # a cancel may be under way
        instrument.schedule_stop_search()
        instrument.mark_position_stale()
        instrument.next_orders_read_at = 0


def schedule_searches_for_ended_stops(instrument: TradedInstrument, now: int) -> None:
    """Start the last search at the venue for each ended stop when that is due, and drop the finished searches.

    An earlier executor may have sent such a stop during an outage of the log. If it arrives late, it would close the
    next position. The search goes through each prefix of client ids (*series*) that the stop is known to have.
    """
    for stop, search_at in list(instrument.final_search_at_by_stop.items()):
        has_started = search_at == NEVER
        if search_at <= now:
            instrument.final_search_at_by_stop[stop] = NEVER  # marks the search as started
            instrument.next_orders_read_at = 0  # the open orders are read at once, as they show how far to search
            stop.series_to_search = list(dict.fromkeys((stop.unlogged_series(), *stop.used_ids_by_series)))
        elif has_started and not stop.series_to_search:
            del instrument.final_search_at_by_stop[stop]


def queries_for_unlogged_stops(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Command]:
    """Yield the venue queries that look for stops placed during an outage of the log, by trying each next client id."""
    # The list of open orders comes first, because its ids show how far to search.
    is_list_outdated = instrument.next_orders_read_at == 0  # 0 asks for a read at once
    is_log_writable = state.log_outage_since == 0
    if is_list_outdated and is_log_writable and instrument.stops_to_search_for():
        yield ReadOrders(instrument.market.instrument)

    for client_id, stop in _sought_stops_by_id_to_look_up(state.book, instrument).items():
        request = stop.request
        yield Find(
            Placement(
                id=client_id,
                instrument=request.instrument,
                side=request.side,
                order_type="stop",
                quantity=request.quantity,
                trigger_price=_best_known_trigger(instrument, stop),
                send_by=request.observed_at,  # adapters search the venue's history from here on
            )
        )


def search_starts_at(state: ExecutorState, instrument: TradedInstrument) -> int:
    """Return when to start looking for stops that were sent to the venue while the log was down; 0 for at once.

    Some brokers have a *fence*: they refuse an earlier executor's stops once this one has used the account. But a
    stop may still pass just after this one's start, and a duplicate there could open a position. So the search waits.
    """
    if not instrument.market.has_fence or state.is_read_only:
        return 0

    # An earlier executor sends such stops only for its own entries, whose lots this one has inherited.
    has_inherited_stop = any(stop.lot_id in instrument.inherited_lot_ids for stop in instrument.stops_to_search_for())
    return state.started_at + SEND_WITHIN_NS if has_inherited_stop else 0


def _sought_stops_by_id_to_look_up(book: str, instrument: TradedInstrument) -> dict[str, RequestedOrder]:
    """Return the stops that are searched for, by the client order ids that are to be looked up next."""
    stops = instrument.stops_to_search_for()
    return {stop.next_unlogged_id(book, series): stop for stop in stops for series in stop.series_to_search}


def _best_known_trigger(instrument: TradedInstrument, stop: RequestedOrder) -> Decimal:
    """Return a stop's trigger price: from its request, else from an earlier placement, else one tick as a stand-in."""
    tick_size = instrument.market.tick_size
    lot = instrument.lots.get(stop.lot_id)
    level = level_of(stop.request, lot.first_fill_price if lot else None, tick_size)

    # A stop at a distance from its entry's fill has no level once that lot is gone.
    if not level:
        earlier = (placement.params for placement in instrument.ended_placements.values() if placement.order is stop)
        level = next((params.trigger_price for params in earlier if params.trigger_price), tick_size)
    return to_tick(level, tick_size)


def on_lookup(state: ExecutorState, params: Placement, report: OrderReport | None) -> None:
    """Process the venue's answer to the lookup of one order. `report` is None if the venue does not know the order.

    The lookup may be one step of a search for unlogged stops, which tries their numbered client ids in turn. A stop
    that it finds is logged first, so that it is tracked like any other order.
    """
    instrument = state.instruments[params.instrument]
    stop = _sought_stops_by_id_to_look_up(state.book, instrument).get(params.id)
    if stop:
        # A search has to guess the stop's quantity and price, unless this process has sent it.
        sent_params = instrument.stops_sent_without_log.pop(params.id, None)
        params = sent_params or params
        _log_found_stop_or_end_search(state, instrument, stop, params, report, was_sent_by_us=sent_params is not None)

        # A rejected placement is treated as if it never existed, which would leave its id free. But the venue lists
        # this one, so its id is used up. It is therefore passed on as an order that has existed and ended.
        if report is not None and report.status == "rejected":
            report = replace(report, status="expired")

    if instrument.find_placement(params.id):
        reports.on_lookup(state, params, report)


def _log_found_stop_or_end_search(
    state: ExecutorState,
    instrument: TradedInstrument,
    stop: RequestedOrder,
    params: Placement,
    report: OrderReport | None,
    *,
    was_sent_by_us: bool,
) -> None:
    """Advance the search for stops that were placed while the log was down, with the lookup of one client id.

    Such ids are numbered within a series. A stop that turns up is logged, and the first unused id ends the search of
    its series. `report` is None if the venue does not know the id. A stop that the venue knows needs no step forward
    here: the caller applies the report, which uses up the id, so that the next lookup tries the following one.
    """
    series = series_of(params.id)
    is_id_used = _is_id_or_later_seen(instrument, params.id)
    tracked = instrument.find_placement(params.id)
    has_existed = report is not None or is_id_used or was_sent_by_us
    is_log_down = state.log_outage_since != 0

    if tracked is None and has_existed:
        placement = _log_unlogged_stop(state, instrument, stop, params, report)
        if is_log_down and not was_sent_by_us:
            # Another executor's stop must stay until it is really logged, because venues forget canceled orders.
            placement.next_cancel_at = NEVER
        was_forgotten_by_venue = report is None and is_id_used
        if was_forgotten_by_venue:
            log.advance_placement(state, placement, "absent", reason="the venue does not know the order")
        _recheck_after_adoption(instrument, params.id, state.now)
        return

    # Where duplicates are harmless, a stop that is already tracked may have been sent again under the next id.
    may_have_been_repeated = instrument.market.has_harmless_stops and not is_log_down
    if tracked and tracked.order is stop and may_have_been_repeated:
        instrument.use_up_unlogged_id(state.book, tracked)
    elif report is None:  # the series ends here
        stop.series_to_search.remove(series)


def _is_id_or_later_seen(instrument: TradedInstrument, client_id: str) -> bool:
    """Return whether a stop's numbered client id, or a higher one with the same prefix, is known to have been used.

    Venues forget canceled orders, so this may be the only proof that the stop existed.
    """
    series = series_of(client_id)
    used_ids = (*instrument.client_id_by_venue_id.values(), *instrument.stops_sent_without_log)
    return any(series_of(used_id) == series and used_id >= client_id for used_id in used_ids)


def _log_unlogged_stop(
    state: ExecutorState,
    instrument: TradedInstrument,
    stop: RequestedOrder,
    params: Placement,
    report: OrderReport | None,
) -> TrackedPlacement:
    """Log a stop that was placed during an outage of the log as if it were being sent now, and return its placement."""
    quantity = report.quantity if report and report.quantity else params.quantity
    planned = PlannedOrder(stop, "stop", quantity, trigger_price=params.trigger_price)
    log.record_placement(state, planned, params.id, params.send_by)
    return instrument.working_placements[params.id]


def _recheck_after_adoption(instrument: TradedInstrument, client_id: str, now: int) -> None:
    """Have trades and orders read again, because the stop `client_id`, which the log lacked, has just been logged."""
    missing_from_log = instrument.orders_missing_from_log
    if missing_from_log:
        instrument.orders_missing_from_log = [missing for missing in missing_from_log if missing.id != client_id]
    instrument.stop_adopted_at = now

    # The stop may have filled, and it may have replaced another order.
    instrument.mark_position_stale()
    for working in instrument.working_placements.values():
        working.next_lookup_at = 0


def on_open_orders(state: ExecutorState, instrument: TradedInstrument, open_orders: Sequence[OrderReport]) -> None:
    """Process the venue's list of open orders, and log any stops in it that were placed during an outage of the log."""
    for report in open_orders:
        is_untracked = report.quantity != ZERO and instrument.find_placement(report.id) is None
        if is_untracked and is_order_of_book(state.book, report.id):
            _adopt_unexpected_stop(state, instrument, report)
    reports.on_open_orders(state, instrument, open_orders)

    # That has stored the open orders which the log lacks. If the search was about to look one of them up, its report
    # serves as the answer. They are taken in the order of their ids, since each answer moves the search to the next id.
    for report in sorted(instrument.orders_missing_from_log or (), key=lambda report: report.id):
        for query in list(queries_for_unlogged_stops(state, instrument)):
            if isinstance(query, Find) and query.placement.id == report.id:
                on_lookup(state, query.placement, report)


def _adopt_unexpected_stop(state: ExecutorState, instrument: TradedInstrument, report: OrderReport) -> None:
    """Start tracking a stop of the book's that is open at the venue but missing from the log. Nothing is sent.

    This covers the two cases that the search for unlogged stops misses. A client id fits at most one of them.
    """
    # First, the stop may have been sent attached to an entry whose fill has not been read yet.
    for entry in (*instrument.working_placements.values(), *instrument.ended_placements.values()):
        if entry.params.stop_id == report.id:
            trades.track_attached_stop(state, instrument, entry, report.quantity)
            instrument.stop_adopted_at = state.now
            instrument.mark_position_stale()

    # Second, it may have been sent while the log was down, for a stop order that has ended since. That is recorded
    # only once the log is back.
    if state.log_outage_since != 0:
        return
    for stop in instrument.ended_stops.values():
        if stop.matches_unlogged_id(report.id):
            trigger_price = report.trigger_price or _best_known_trigger(instrument, stop)
            planned = PlannedOrder(stop, "stop", report.quantity, trigger_price=trigger_price)
            log.record_placement(state, planned, report.id, stop.request.observed_at)


def must_wait_for_unlogged_stops(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether orders must stay unchanged while stops from an outage of the log are still being searched for.

    Acting earlier could place a stop twice, or cancel one before its fill is booked.
    """
    # The search goes on while it has ids to look up, but a lookup that keeps failing is not waited for. Where a
    # duplicate stop could open a position, a recent list of open orders must then take that lookup's place.
    is_duplicate_dangerous = instrument.market.has_fence  # such brokers lock a second executor out for that reason
    lacks_recent_list = is_duplicate_dangerous and instrument.next_orders_read_at <= state.now
    ids_to_look_up = _sought_stops_by_id_to_look_up(state.book, instrument)
    if any(lacks_recent_list or not state.keeps_failing(Find, client_id) for client_id in ids_to_look_up):
        return True

    # After a stop has been found, the trades are read and the other orders are looked up, for a limited time.
    if state.now >= instrument.stop_adopted_at + POLL_NS:
        return False
    if instrument.is_position_stale or instrument.unbooked_trades:
        return True
    placements = instrument.working_placements.values()
    return any(placement.next_lookup_at == 0 for placement in placements)  # 0 asks for a lookup at once
