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

from __future__ import annotations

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
        _may_lack_stop(inst) if _may_place(inst) else entries.exposed(inst) for inst in state.instruments.values()
    )


def _may_place(inst: TradedInstrument) -> bool:
    return inst.takes_unlogged_stops or (inst.market.has_fence and inst.market.status == "trading")


def cut_off(copy: ExecutorState, unsent: Sequence[Command], sent: Sequence[Command]) -> ExecutorState:
    """Prepare a copy of the executor's state for placing stops while the log cannot be written.

    `unsent` are the venue calls that still wait for the log. `sent` are those made by an earlier copy that crashed.
    """
    copy.cut_off_at = copy.now
    copy.turn += 1  # no earlier answer counts as the latest
    for placement in (each for command in unsent if isinstance(command, Place) for each in command.placements):
        if not (live := copy.instruments[placement.instrument].live)[placement.id].is_repeated:
            del live[placement.id]
    for inst in copy.instruments.values():
        inst.is_contested = False
        inst.bygone = {}
    suspect(copy, sent)
    return copy


def own_series(state: ExecutorState, inst: TradedInstrument, stop: RequestedOrder) -> str:
    """Return this executor's own prefix for the client ids of stops that it places while the log cannot be written."""
    return stop.series(0 if stop.request.protects and stop.lot not in inst.inherited else state.started_at)


def _may_lack_stop(inst: TradedInstrument) -> bool:
    is_moving = any(placed.order.role == "entry" or not placed.is_steady for placed in inst.live.values())
    return is_moving or protection.lacks_stop(inst)


def tasks(state: ExecutorState, inst: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the venue calls that keep positions protected by stops while the log cannot be written.

    Open orders and trades are read just before each change. An entry is canceled if it blocks a stop, or if its fills
    might get no stop during a long outage or a shutdown.
    """
    if inst.takes_unlogged_stops:
        yield from (VenueCall(Rank.CANCEL, placed) for placed in entries.in_the_way(inst))
    is_overdue = not inst.takes_unlogged_stops and state.now >= state.cut_off_at + POLL_NS
    if inst.is_listed and (is_overdue or state.is_stopping):
        yield from (VenueCall(Rank.CANCEL, placed) for placed in entries.exposed(inst))
    if _may_place(inst) and not inst.unsought() and inst.count != "differs":
        yield from _stops(state, inst)


def _stops(state: ExecutorState, inst: TradedInstrument) -> Iterator[VenueCall]:
    inst.is_contested |= any(not inst.known(order.id) for order in inst.forgotten or ())
    if inst.is_contested or inst.is_stale or inst.unbooked or inst.actions or inst.releases or not inst.may_close:
        return
    if any(p.order.role == "stop" and p.status == "open" and p.unlisted_at for p in inst.live.values()):
        return  # another executor may have canceled it and used the next id
    is_closing = any(order.is_market_exit or order.is_triggered or order.passed_at for order in inst.orders.values())
    if is_closing and state.now <= state.cut_off_at + SEND_WITHIN_NS:  # or no exit would get past a log that is slow
        return
    protection.keep_stops(inst)
    for cover in protection.covers(inst):
        stop = cover.order
        series = own_series(state, inst, cover.order)
        if stop.role != "stop" or not _free_next_id(state, inst, stop, series):
            continue
        if inst.takes_unlogged_stops:
            yield from (
                VenueCall(Rank.CANCEL, p) for p in inst.placed(stop) if p.status == "canceling" and not is_closing
            )
        for task in protection.rest(state, inst, cover, []):
            if inst.takes_unlogged_stops or (task.rank is Rank.PROTECT and series == stop.series()):
                yield task._replace(what=_next_look(state, inst) or task.what)


def _free_next_id(state: ExecutorState, inst: TradedInstrument, stop: RequestedOrder, series: str) -> bool:
    """Pass over the id of a stop that may be lost, if it may be repeated. Return whether the next id is free."""
    last = inst.live.get(stop.unlogged_id(state.book, series))
    if last and last.may_be_lost and inst.may_repeat_stop and inst.takes_unlogged_stops:
        inst.pass_over(state.book, last)
    return stop.unlogged_id(state.book, series) not in inst.live


def _next_look(state: ExecutorState, inst: TradedInstrument) -> Command | None:
    """Return the read that may show another executor's order. Trades come last, since it may fill in between."""
    if inst.listed_turn == state.turn:
        return ReadTrades(inst.market.instrument, inst.trades_until - OVERLAP_NS)
    return None if inst.listed_turn + 1 == inst.traded_turn == state.turn else ReadOrders(inst.market.instrument)


# Finding them


def suspect(state: ExecutorState, sent: Sequence[Command] = ()) -> None:
    """Schedule a search of the venue for orders that were sent but never logged.

    `sent` has those known to this process.
    """
    for placement in (each for command in sent if isinstance(command, Place) for each in command.placements):
        if not (inst := state.instruments[placement.instrument]).known(placement.id):
            inst.unrecorded[placement.id] = placement
    for inst in state.instruments.values():
        for placed in inst.live.values():  # a cancel may be under way
            placed.amendment = None
        inst.seek()
        inst.doubt()
        inst.orders_at = 0


def follow_up(state: ExecutorState, inst: TradedInstrument) -> None:
    """Search the venue once more for unlogged copies of a stop order that has ended.

    A stop from an earlier executor may appear late, and would then close the next position.
    """
    for stop, due in list(inst.bygone.items()):
        if due <= state.now:
            inst.bygone[stop] = NEVER
            inst.orders_at = 0
            stop.unsought = list(dict.fromkeys((stop.series(), *stop.unlogged)))
        elif due == NEVER and not stop.unsought:
            del inst.bygone[stop]


def lookups(state: ExecutorState, inst: TradedInstrument) -> Iterator[Command]:
    """Yield the venue queries that look for stops placed during an outage of the log, by trying each next client id."""
    if not (inst.orders_at or state.cut_off_at) and inst.unsought():  # the list shows how far to search
        yield ReadOrders(inst.market.instrument)
    for name, order in _sought(state, inst).items():
        request = order.request
        yield Find(
            Placement(
                id=name,
                instrument=request.instrument,
                side=request.side,
                order_type="stop",
                quantity=request.quantity,
                trigger_price=_trigger(inst, order),
                send_by=request.observed_at,  # adapters search the venue's history from here on
            )
        )


def sought_from(state: ExecutorState, inst: TradedInstrument) -> int:
    """Return when the search for unlogged stops may start, in ns.

    Until then an earlier executor could still place one.
    """
    may_race = inst.market.has_fence and any(stop.lot in inst.inherited for stop in inst.unsought())
    return state.started_at + SEND_WITHIN_NS if may_race and not state.is_read_only else 0


def _sought(state: ExecutorState, inst: TradedInstrument) -> dict[str, RequestedOrder]:
    return {stop.unlogged_id(state.book, series): stop for stop in inst.unsought() for series in stop.unsought}


def _trigger(inst: TradedInstrument, stop: RequestedOrder) -> Decimal:
    """Return a stop's trigger, or one tick if that can no longer be known."""
    tick = inst.market.tick_size
    lot = inst.lots.get(stop.lot)
    earlier = (each.placement.trigger_price for each in inst.past.values() if each.order is stop)
    level = level_of(stop.request, lot.first_price if lot else None, tick) or next(filter(None, earlier), tick)
    return to_tick(level, tick)


def on_found(state: ExecutorState, placement: Placement, listed: OrderReport | None) -> None:
    """Log a stop that was placed during an outage of the log, once a lookup finds it or a higher id proves that it
    existed.
    """
    inst = state.instruments[placement.instrument]
    if order := _sought(state, inst).get(placement.id):
        own = inst.unrecorded.pop(placement.id, None)
        series = series_of(placement.id)
        placement = own or placement
        names = (*inst.client_ids.values(), *inst.unrecorded)
        is_used = any(series_of(name) == series and name >= placement.id for name in names)
        known = inst.known(placement.id)
        is_new = bool(listed or is_used or own) and not known
        if known and known.order is order and inst.market.has_harmless_stops and not state.cut_off_at:
            inst.pass_over(state.book, known)  # it may have been repeated under the next id
        elif listed is None and not is_new:
            order.unsought.remove(series)
        if is_new:
            quantity = listed.quantity if listed and listed.quantity else placement.quantity
            draft = PlannedOrder(order, "stop", quantity, trigger_price=placement.trigger_price)
            log.start(state, draft, placement.id, placement.send_by)
            if state.cut_off_at and not own:  # once another's stop is canceled, nothing may lead the log to it
                inst.live[placement.id].cancel_at = NEVER
            if listed is None and is_used:
                log.signal(state, inst.live[placement.id], "absent", reason="the venue does not know the order")
            inst.forgotten = inst.forgotten and [each for each in inst.forgotten if each.id != placement.id]
            inst.adopted_at = state.now
            inst.doubt()
            for placed in inst.live.values():  # it may have replaced one of them
                placed.find_at = 0
        if listed is not None and listed.status == "rejected":  # its id is used up, unlike that of a refused request
            listed = replace(listed, status="expired")
    if inst.known(placement.id):
        reports.on_found(state, placement, listed)


def on_open_orders(state: ExecutorState, inst: TradedInstrument, listing: Sequence[OrderReport]) -> None:
    """Process the venue's list of open orders, and log any stops in it that were placed during an outage of the log."""
    for listed in listing:
        if listed.quantity and not inst.known(listed.id) and sealed(state.book, listed.id) == listed.id:
            _record_unexpected(state, inst, listed)
    reports.on_open_orders(state, inst, listing)
    for listed in sorted(inst.forgotten or (), key=lambda each: each.id):  # a series' ids sort by their number
        for lookup in list(lookups(state, inst)):
            if isinstance(lookup, Find) and lookup.placement.id == listed.id:
                on_found(state, lookup.placement, listed)


def _record_unexpected(state: ExecutorState, inst: TradedInstrument, listed: OrderReport) -> None:
    """Record an attached stop before its entry is seen to be filled, or an unlogged one whose order has ended."""
    for entry in (*inst.live.values(), *inst.past.values()):
        if entry.placement.stop_id == listed.id:
            trades.record_attached(state, inst, entry, listed.quantity)
            inst.adopted_at = state.now
            inst.doubt()
    for order in () if state.cut_off_at else inst.ended_stops.values():
        if order.is_unlogged(listed.id):
            draft = PlannedOrder(
                order, "stop", listed.quantity, trigger_price=listed.trigger_price or _trigger(inst, order)
            )
            log.start(state, draft, listed.id, order.request.observed_at)


def is_catching_up(state: ExecutorState, inst: TradedInstrument) -> bool:
    """Return whether orders must stay unchanged while stops from an outage of the log are still being searched for.

    Acting earlier could place a stop twice, or cancel one before its fill is booked.
    """
    backoffs = (state.backoffs.get((Find, name), CallBackoff()) for name in _sought(state, inst))
    is_blind = inst.market.has_fence and inst.orders_at <= state.now  # only a recent list stands in for lookups
    return any(is_blind or each.failures < MAX_FAILURES for each in backoffs) or (
        state.now < inst.adopted_at + POLL_NS
        and (inst.is_stale or bool(inst.unbooked) or not all(placed.find_at for placed in inst.live.values()))
    )
