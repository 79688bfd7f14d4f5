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

from quorum.agents.executor import entries, log, protection, reports, trades
from quorum.agents.executor.messages import Command, Find, Place, ReadOrders, ReadTrades
from quorum.agents.executor.state import (
    MAX_FAILURES,
    OVERLAP_NS,
    POLL_NS,
    SEND_WITHIN_NS,
    CallBackoff,
    ExecutorState,
    RequestedOrder,
    TradedInstrument,
    sealed,
    series_of,
)
from quorum.agents.executor.tasks import PlannedOrder, Rank, VenueCall
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import to_tick
from quorum.ledger.triggers import level_of
from quorum.schemas.venue import OrderReport, Placement

# Without the log


def is_needed(state: ExecutorState) -> bool:
    """Return whether the executor must keep working during an outage of the log, because a position may need a stop."""
    return any(
        _may_lack_stop(instrument) if _may_place(instrument) else entries.exposed(instrument)
        for instrument in state.instruments.values()
    )


def _may_place(instrument: TradedInstrument) -> bool:
    return instrument.takes_unlogged_stops or (instrument.market.has_fence and instrument.market.status == "trading")


def cut_off(copy: ExecutorState, unsent: Sequence[Command], sent: Sequence[Command]) -> ExecutorState:
    """Prepare a copy of the executor's state for placing stops while the log cannot be written.

    `unsent` are the venue calls that still wait for the log. `sent` are those made by an earlier copy that crashed.
    """
    copy.cut_off_at = copy.now
    copy.turn += 1  # no earlier answer counts as the latest

    # An order that still waits for the log is not at the venue, unless it has been sent before.
    for placement in (each for command in unsent if isinstance(command, Place) for each in command.placements):
        live = copy.instruments[placement.instrument].live
        if not live[placement.id].is_repeated:
            del live[placement.id]

    for instrument in copy.instruments.values():
        instrument.is_contested = False
        instrument.bygone = {}
    suspect(copy, sent)
    return copy


def own_series(state: ExecutorState, instrument: TradedInstrument, stop: RequestedOrder) -> str:
    """Return this executor's own prefix for the client ids of stops that it places while the log cannot be written."""
    return stop.series(0 if stop.request.protects and stop.lot not in instrument.inherited else state.started_at)


def _may_lack_stop(instrument: TradedInstrument) -> bool:
    is_moving = any(placed.order.role == "entry" or not placed.is_steady for placed in instrument.live.values())
    return is_moving or protection.lacks_stop(instrument)


def tasks(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that keep positions protected by stops while the log cannot be written.

    Open orders and trades are read just before each change. An entry is canceled if it blocks a stop, or if its fills
    might get no stop during a long outage or a shutdown.
    """
    if instrument.takes_unlogged_stops:  # a duplicate stop could do no harm here
        yield from (VenueCall(Rank.CANCEL, placed) for placed in entries.in_the_way(instrument))

    is_overdue = not instrument.takes_unlogged_stops and state.now >= state.cut_off_at + POLL_NS
    if instrument.is_listed and (is_overdue or state.is_stopping):
        yield from (VenueCall(Rank.CANCEL, placed) for placed in entries.exposed(instrument))

    # No stop is placed until the search for earlier unlogged ones is over, or while a split is suspected.
    if _may_place(instrument) and not instrument.unsought() and instrument.count != "differs":
        yield from _stop_calls(state, instrument)


def _stop_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the calls that place and resize stops without the log, if the position is known and nobody else acts."""
    instrument.is_contested |= any(not instrument.known(order.id) for order in instrument.forgotten or ())
    is_in_doubt = instrument.is_stale or instrument.unbooked or instrument.actions or instrument.releases
    if instrument.is_contested or is_in_doubt or not instrument.may_close:
        return

    # If a stop has left the list of open orders, another executor may have canceled it and used the next id.
    resting = (placed for placed in instrument.live.values() if placed.order.role == "stop" and placed.status == "open")
    if any(placed.unlisted_at for placed in resting):
        return

    # A closing order gets some time before the stop returns, or no exit would get past a log that is slow.
    is_closing = any(
        order.is_market_exit or order.is_triggered or order.passed_at for order in instrument.orders.values()
    )
    if is_closing and state.now <= state.cut_off_at + SEND_WITHIN_NS:
        return

    protection.keep_stops(instrument)
    for protector in protection.protectors(instrument):
        stop = protector.order
        series = own_series(state, instrument, stop)
        if stop.role != "stop" or not _free_next_id(state, instrument, stop, series):
            continue
        if instrument.takes_unlogged_stops and not is_closing:
            canceling = (placed for placed in instrument.placed(stop) if placed.status == "canceling")
            yield from (VenueCall(Rank.CANCEL, placed) for placed in canceling)

        # Where a duplicate stop could do harm, stops are only added, and only in the first series.
        for task in protection.rest(state, instrument, protector, []):
            if instrument.takes_unlogged_stops or (task.rank is Rank.PROTECT and series == stop.series()):
                yield task._replace(what=_next_read(state, instrument) or task.what)


def _free_next_id(state: ExecutorState, instrument: TradedInstrument, stop: RequestedOrder, series: str) -> bool:
    """Pass over the id of a stop that may be lost, if it may be repeated. Return whether the next id is free."""
    last = instrument.live.get(stop.unlogged_id(state.book, series))
    if last and last.may_be_lost and instrument.may_repeat_stop and instrument.takes_unlogged_stops:
        instrument.pass_over(state.book, last)
    return stop.unlogged_id(state.book, series) not in instrument.live


def _next_read(state: ExecutorState, instrument: TradedInstrument) -> Command | None:
    """Return the read that may show another executor's order. Trades come last, since it may fill in between."""
    if instrument.listed_turn == state.turn:
        return ReadTrades(instrument.market.instrument, instrument.trades_until - OVERLAP_NS)
    were_both_just_read = instrument.listed_turn + 1 == instrument.traded_turn == state.turn
    return None if were_both_just_read else ReadOrders(instrument.market.instrument)


# Finding them


def suspect(state: ExecutorState, sent: Sequence[Command] = ()) -> None:
    """Schedule a search of the venue for orders that were sent but never logged.

    `sent` has those known to this process.
    """
    for placement in (each for command in sent if isinstance(command, Place) for each in command.placements):
        instrument = state.instruments[placement.instrument]
        if not instrument.known(placement.id):
            instrument.unrecorded[placement.id] = placement

    for instrument in state.instruments.values():
        for placed in instrument.live.values():  # a cancel may be under way
            placed.amendment = None
        instrument.seek()
        instrument.doubt()
        instrument.orders_at = 0


def follow_up(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Search the venue once more for unlogged copies of a stop order that has ended.

    A stop from an earlier executor may appear late, and would then close the next position.
    """
    # `bygone` has the time of each stop's last search, or `NEVER` once that has begun.
    for stop, due in list(instrument.bygone.items()):
        if due <= state.now:
            instrument.bygone[stop] = NEVER
            instrument.orders_at = 0
            stop.unsought = list(dict.fromkeys((stop.series(), *stop.unlogged)))
        elif due == NEVER and not stop.unsought:
            del instrument.bygone[stop]


def lookups(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Command]:
    """Yield the venue queries that look for stops placed during an outage of the log, by trying each next client id."""
    if not (instrument.orders_at or state.cut_off_at) and instrument.unsought():  # the list shows how far to search
        yield ReadOrders(instrument.market.instrument)

    for name, order in _sought(state, instrument).items():
        request = order.request
        yield Find(
            Placement(
                id=name,
                instrument=request.instrument,
                side=request.side,
                order_type="stop",
                quantity=request.quantity,
                trigger_price=_known_trigger(instrument, order),
                send_by=request.observed_at,  # adapters search the venue's history from here on
            )
        )


def sought_from(state: ExecutorState, instrument: TradedInstrument) -> int:
    """Return when the search for unlogged stops may start, in ns; 0 for at once.

    At a broker, an earlier executor could still place a stop for its own entries just after this one has started.
    """
    may_race = instrument.market.has_fence and any(stop.lot in instrument.inherited for stop in instrument.unsought())
    return state.started_at + SEND_WITHIN_NS if may_race and not state.is_read_only else 0


def _sought(state: ExecutorState, instrument: TradedInstrument) -> dict[str, RequestedOrder]:
    return {stop.unlogged_id(state.book, series): stop for stop in instrument.unsought() for series in stop.unsought}


def _known_trigger(instrument: TradedInstrument, stop: RequestedOrder) -> Decimal:
    """Return a stop's trigger, or one tick if that can no longer be known."""
    tick = instrument.market.tick_size
    lot = instrument.lots.get(stop.lot)
    earlier = (each.placement.trigger_price for each in instrument.past.values() if each.order is stop)
    level = level_of(stop.request, lot.first_price if lot else None, tick) or next(filter(None, earlier), tick)
    return to_tick(level, tick)


def on_found(state: ExecutorState, placement: Placement, listed: OrderReport | None) -> None:
    """Handle the result of a lookup. If it was a search for a stop that the log lacks, record that stop first."""
    instrument = state.instruments[placement.instrument]
    if order := _sought(state, instrument).get(placement.id):
        sent_by_us = instrument.unrecorded.pop(placement.id, None)
        series = series_of(placement.id)
        placement = sent_by_us or placement

        # Venues forget canceled orders, so this id or a higher one, seen anywhere, also proves that the stop existed.
        names = (*instrument.client_ids.values(), *instrument.unrecorded)
        is_used = any(series_of(name) == series and name >= placement.id for name in names)
        known = instrument.known(placement.id)
        is_new = bool(listed or is_used or sent_by_us) and not known

        if known and known.order is order and instrument.market.has_harmless_stops and not state.cut_off_at:
            instrument.pass_over(state.book, known)  # it may have been repeated under the next id
        elif listed is None and not is_new:  # the series ends here
            order.unsought.remove(series)

        # The stop is logged now, as if it were just being sent. The report below then gives it its status.
        if is_new:
            quantity = listed.quantity if listed and listed.quantity else placement.quantity
            draft = PlannedOrder(order, "stop", quantity, trigger_price=placement.trigger_price)
            log.start(state, draft, placement.id, placement.send_by)
            if state.cut_off_at and not sent_by_us:  # once another's stop is canceled, nothing may lead the log to it
                instrument.live[placement.id].cancel_at = NEVER
            if listed is None and is_used:
                log.signal(state, instrument.live[placement.id], "absent", reason="the venue does not know the order")

            instrument.forgotten = instrument.forgotten and [
                each for each in instrument.forgotten if each.id != placement.id
            ]
            instrument.adopted_at = state.now
            instrument.doubt()
            for placed in instrument.live.values():  # it may have replaced one of them
                placed.find_at = 0

        if listed is not None and listed.status == "rejected":  # its id is used up, unlike that of a refused request
            listed = replace(listed, status="expired")

    if instrument.known(placement.id):
        reports.on_found(state, placement, listed)


def on_open_orders(state: ExecutorState, instrument: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    """Process the venue's list of open orders, and log any stops in it that were placed during an outage of the log."""
    for listed in listing:
        if listed.quantity and not instrument.known(listed.id) and sealed(state.book, listed.id) == listed.id:
            _record_unexpected(state, instrument, listed)
    reports.on_open_orders(state, instrument, listing)

    # A stop that is in the list needs no lookup of its own.
    for listed in sorted(instrument.forgotten or (), key=lambda each: each.id):  # a series' ids sort by their number
        for lookup in list(lookups(state, instrument)):
            if isinstance(lookup, Find) and lookup.placement.id == listed.id:
                on_found(state, lookup.placement, listed)


def _record_unexpected(state: ExecutorState, instrument: TradedInstrument, listed: OrderReport) -> None:
    """Record an attached stop before its entry is seen to be filled, or an unlogged one whose order has ended."""
    for entry in (*instrument.live.values(), *instrument.past.values()):
        if entry.placement.stop_id == listed.id:
            trades.record_attached(state, instrument, entry, listed.quantity)
            instrument.adopted_at = state.now
            instrument.doubt()

    if state.cut_off_at:  # the stop of an ended order is recorded only once the log is back
        return
    for order in instrument.ended_stops.values():
        if order.is_unlogged(listed.id):
            trigger = listed.trigger_price or _known_trigger(instrument, order)
            draft = PlannedOrder(order, "stop", listed.quantity, trigger_price=trigger)
            log.start(state, draft, listed.id, order.request.observed_at)


def is_catching_up(state: ExecutorState, instrument: TradedInstrument) -> bool:
    """Return whether orders must stay unchanged while stops from an outage of the log are still being searched for.

    Acting earlier could place a stop twice, or cancel one before its fill is booked.
    """
    # Lookups that keep failing hold nothing up, except at a broker, where a recent list of orders must stand in.
    backoffs = (state.backoffs.get((Find, name), CallBackoff()) for name in _sought(state, instrument))
    lacks_recent_list = instrument.market.has_fence and instrument.orders_at <= state.now
    if any(lacks_recent_list or each.failures < MAX_FAILURES for each in backoffs):
        return True

    # After a stop has been found, the trades are read and the other orders are looked up, for a limited time.
    if state.now >= instrument.adopted_at + POLL_NS:
        return False
    return (
        instrument.is_stale
        or bool(instrument.unbooked)
        or not all(placed.find_at for placed in instrument.live.values())
    )
