"""The executor's step: `step(state, input) -> state, events, commands`.

    a request  is noted                                                       log.py
    an answer  becomes events                                                 reports.py, trades.py, reconcile.py,
                                                                              markets.py
    a tick     compares what should be at the venue with what is,             protection.py, entries.py, share_count.py
               and gives the one most urgent command                          auctions.py, buying_power.py, pacing.py

No sequence of steps is stored, so there is none to resume after a crash. The caller makes the events durable before it
carries out the command, and answers the command before the next tick. `unlogged.py` is the one exception, and
docs/venues.md has the bounds.
"""

from collections.abc import Iterable, Iterator
from decimal import localcontext

from msgspec.structs import replace

from quorum.agents.executor import (
    actions,
    auctions,
    entries,
    inventory,
    log,
    markets,
    pacing,
    protection,
    reconcile,
    reports,
    share_count,
    trades,
    unlogged,
)
from quorum.agents.executor import messages as m
from quorum.agents.executor.state import (
    OVERLAP_NS,
    POLL_NS,
    RECONCILE_NS,
    SEND_WITHIN_NS,
    WATCH_NS,
    Amendment,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    sealed,
)
from quorum.agents.executor.tasks import PlannedOrder, Rank, VenueCall
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.schemas.base import Event, derived_id
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderRejected
from quorum.schemas.venue import Market, Quote


def restore(
    book: str,
    account: AccountSettings,
    instruments: Iterable[Instrument],
    listed: Iterable[Market],
    history: Iterable[Event],
) -> ExecutorState:
    """Rebuild the executor's state after a restart, from the logged orders and fills.

    `listed` has the venue's markets.
    """
    return resumed(replayed(blank(book, account, instruments, listed), history, {}))


def blank(
    book: str, account: AccountSettings, instruments: Iterable[Instrument], listed: Iterable[Market]
) -> ExecutorState:
    """Return the executor's initial state, with no orders or positions."""
    known = {market.instrument: market for market in listed}
    states = {}
    for each in instruments:
        market = known.get(each.id) or markets.delisted(each)
        states[each.id] = TradedInstrument(market, other=account.other_holdings.get(each.id, ZERO))
    return ExecutorState(book, account, states)


def replayed(
    state: ExecutorState, history: Iterable[Event], applied: dict[tuple[type[Event], str], None]
) -> ExecutorState:
    """Update the executor's state in place with logged orders and fills, and return it.

    `applied` tracks the events seen so far, so that duplicates are skipped.
    """
    with localcontext(CONTEXT):
        for event in history:
            if (type(event), event.id) in applied:
                continue
            applied[type(event), event.id] = None
            if isinstance(event, m.Request):
                log.take(state, event)
            else:
                log.apply(state, event)
    return state


def resumed(state: ExecutorState) -> ExecutorState:
    """Prepare a state that was rebuilt from the log, so that the venue is checked for orders that the log lacks."""
    for instrument in state.instruments.values():
        instrument.inherited = {
            *instrument.lots,
            *(order.lot for order in instrument.orders.values() if order.placements),
        }
        for placed in instrument.live.values():
            placed.is_repeated = True  # the log does not say whether it was sent twice
    unlogged.suspect(state)
    return state


def step(state: ExecutorState, given: m.Input) -> tuple[ExecutorState, list[Event], list[m.Command]]:
    """Advance the executor by one input, and return its state, the events to log and the calls to make to the venue.

    The state is changed in place. Only a clock event produces a call.
    """
    commands: list[m.Command] = []
    with localcontext(CONTEXT):
        if isinstance(given, m.Tick):
            state.now = given.now
            state.asked_at = given.now
            for key in given.pushed:  # the instruments in which the venue's stream has announced a trade
                trades.on_push(state.instruments[key])
            commands = _on_tick(state)
        elif isinstance(given, m.VenueAnswer):
            state.now = given.now
            state.turn += 1
            _on_answer(state, given)
        elif isinstance(given, m.BookPause):
            state.paused_at = max(state.paused_at, given.at)
        elif isinstance(given, m.Kill):
            state.killed_at = max(state.killed_at, given.at)
        else:
            log.take(state, given)

    events = state.outbox
    state.outbox = []
    return state, events, commands


def unsafe_to_leave(state: ExecutorState) -> list[str]:
    """Return the instruments that make a shutdown unsafe: a stop is missing, or an entry could fill without one."""
    listed = ((key, instrument) for key, instrument in state.instruments.items() if instrument.is_listed)
    return [key for key, instrument in listed if entries.exposed(instrument) or protection.lacks_stop(instrument)]


# Ticks


def _on_tick(state: ExecutorState) -> list[m.Command]:
    """Bring the state up to date, list the possible calls to the venue, and return the most urgent that is due."""
    if not state.started_at:
        state.started_at = state.now
        state.markets_read_at = state.now
    log.turn_day(state, state.now)

    # A reconciliation is a round of reads, of which only the next one is a candidate.
    state.reconcile_at = min(state.reconcile_at, inventory.due_at(state))
    if not state.round and state.now >= state.reconcile_at:
        state.round = reconcile.reads(state)
        state.round_at = state.now
    tasks = [VenueCall(Rank.POLL, read, state.reconcile_at) for read in state.round[:1]]
    tasks.append(markets.task(state))

    # A stray is an order for this venue in an instrument that the executor may not trade.
    for order in list(state.strays.values()):
        log.end(state, order, OrderRejected, "the executor's book file does not list this instrument")

    # Each instrument adds the orders that it wants placed or canceled, and the reads that it needs.
    for instrument in state.instruments.values():
        if instrument.unbooked:  # a trade may have waited long enough
            trades.book_trades(state, instrument)
        has_work = instrument.orders or instrument.live or instrument.releases or instrument.actions
        if has_work and not state.is_read_only:
            tasks += _order_calls(state, instrument)
        if instrument.is_listed:
            unlogged.follow_up(state, instrument)
            tasks += _reads(state, instrument)
    tasks += entries.lookups(state)

    chosen = pacing.take_next(state, tasks)
    return [_command(state, chosen)] if chosen else []


def _command(state: ExecutorState, task: VenueCall) -> m.Command:
    """Return the command that carries out the chosen task. A new order or a cancel is recorded in the log first."""
    what = task.what
    if isinstance(what, list):  # of orders to place
        return _place(state, what)
    if isinstance(what, Placed):  # an order to cancel
        if task.instead and _may_amend(state, what):
            return _amend(state, what, task.instead)
        return _cancel(state, what)

    # Any other task is a command already.
    if isinstance(what, m.Cancel):  # of an order that the log lacks
        reconcile.record_cancel(state, what)
    elif isinstance(what, m.Place):  # a request that may be lost is sent again
        for placement in what.placements:
            state.instruments[placement.instrument].live[placement.id].is_repeated = True
    return what


def _order_calls(state: ExecutorState, instrument: TradedInstrument) -> Iterable[VenueCall]:
    """Update an instrument's orders, and return the calls that place, change or cancel them at the venue."""
    if instrument.is_listed and unlogged.is_catching_up(state, instrument):
        return ()
    share_count.review(state, instrument)
    if state.cut_off_at:  # the log cannot be written, so only protection matters
        return unlogged.tasks(state, instrument)

    _settle(state, instrument)
    return [*_lapsed_cancels(state, instrument), *_changes(state, instrument)]


def _lapsed_cancels(state: ExecutorState, instrument: TradedInstrument) -> list[VenueCall]:
    """Return the cancels of the day orders that stand in for immediate-or-cancel orders."""
    if instrument.market.has_ioc:
        return []
    return [VenueCall(Rank.CANCEL, placed) for placed in instrument.live.values() if placed.lapses_at <= state.now]


def _settle(state: ExecutorState, instrument: TradedInstrument) -> None:
    """End, accept or trigger an instrument's orders as the state and the time require, without calling the venue.

    No order ends while one of its placements may still trade.
    """
    # A pending split, delisting or write-off holds up everything else in the instrument.
    if instrument.actions:
        actions.settle(state, instrument)
        return
    if instrument.releases:
        markets.release(state, instrument)
        return

    # Decide which orders are to be canceled, and end those that have nothing left at the venue.
    protection.keep_stops(instrument)
    protection.obey_halts(state, instrument)
    for order in list(instrument.orders.values()):
        if _is_over(state, order) and not instrument.placed(order):
            log.end(state, order, OrderCanceled if order.cancel_reason else OrderExpired, order.cancel_reason)

    auctions.settle(state, instrument)
    if share_count.must_wait(state, instrument):
        share_count.settle(state, instrument)
    else:
        protection.settle(state, instrument)
    entries.settle(state, instrument)


def _is_over(state: ExecutorState, order: RequestedOrder) -> bool:
    return not order.is_wanted or 0 < order.request.expires_at <= state.now


def _changes(state: ExecutorState, instrument: TradedInstrument) -> list[VenueCall]:
    """Return what to place and to cancel. An entry waits until nothing else in its instrument needs doing."""
    if not (instrument.opened_at and instrument.is_listed):  # book and venue must have agreed once
        return []

    # A split, a delisting, a write-off or a doubt about the number of shares suspends normal trading.
    if instrument.actions:
        return actions.tasks(instrument)
    if instrument.releases:
        return [VenueCall(Rank.CANCEL, placed) for placed in instrument.live.values()]
    if share_count.must_wait(state, instrument):
        return share_count.tasks(state, instrument)

    tasks = [VenueCall(Rank.CANCEL, cancel) for cancel in reconcile.cancels_for_kill(state, instrument)]
    live = instrument.live.values()
    unwanted = (placed for placed in live if placed.status == "canceling" or _is_over(state, placed.order))
    tasks += [VenueCall(Rank.CANCEL, placed) for placed in unwanted]
    tasks += auctions.cancels(state, instrument)
    tasks += protection.tasks(state, instrument)
    if all(task.rank is Rank.POLL for task in tasks) and not state.is_stopping:
        tasks += entries.tasks(state, instrument)

    # In a one-sided market, an order of the account's owner can block ours, so an old list of orders is read again.
    if instrument.market.is_one_sided and state.now > instrument.listed_at + WATCH_NS:
        read = m.ReadOrders(instrument.market.instrument)
        return [task._replace(what=read) if _needs_open_orders(state, read, task) else task for task in tasks]
    return tasks


def _needs_open_orders(state: ExecutorState, read: m.ReadOrders, task: VenueCall) -> bool:
    """Return whether a task must wait for `read`, a fresh list that may show an order of the account's owner.

    An entry always waits. A closing order that is retried and the cancel of a stop wait unless that read has failed.
    """
    what = task.what
    has_failed = pacing.endpoint_of(state, read) in state.backoffs
    if isinstance(what, list):
        order = what[0].order
        return order.role == "entry" or (order.retry_at > 0 and not has_failed)

    cancels_stop = isinstance(what, Placed) and what.order.role == "stop" and what.status == "open"
    return cancels_stop and not has_failed


def _reads(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueCall]:
    """Yield the reads that keep an instrument's orders and trades up to date."""
    key = instrument.market.instrument

    # Orders whose outcome is unknown are looked up.
    for lookup in unlogged.lookups(state, instrument):
        yield VenueCall(Rank.PROTECT, lookup, unlogged.sought_from(state, instrument))
    for placed in instrument.live.values():
        if placed.find_at <= state.now:
            yield VenueCall(Rank.CLARIFY, m.Find(placed.placement), placed.find_at)

    # A trade that matches no known order is booked only once it is clear whose it is.
    for placed in trades.to_identify(state, instrument):
        yield VenueCall(Rank.CLARIFY, m.Find(placed.placement))
    for venue_order in trades.to_attribute(state, instrument):
        yield VenueCall(Rank.CLARIFY, m.Identify(key, venue_order))
    for count in trades.to_count(state, instrument):
        yield VenueCall(Rank.CLARIFY, count)

    # Open orders are polled more often while an order of the account's owner is in the way of the book's.
    if instrument.orders and instrument.blocker:
        yield VenueCall(Rank.POLL, m.ReadOrders(key), instrument.listed_at + WATCH_NS)
    elif (instrument.live or instrument.forgotten) and instrument.orders_at <= state.now:
        yield VenueCall(Rank.POLL, m.ReadOrders(key), instrument.orders_at)

    # Trades are more urgent if the position is in doubt, or the venue has announced one.
    may_have_traded = instrument.is_stale or instrument.live or instrument.position
    if instrument.opened_at and instrument.trades_at <= state.now and may_have_traded:
        rank = Rank.POLL if instrument.is_steady and not instrument.is_pushed else Rank.CLARIFY
        yield VenueCall(rank, m.ReadTrades(key, instrument.trades_until - OVERLAP_NS), instrument.trades_at)


def _place(state: ExecutorState, drafts: list[PlannedOrder]) -> m.Place:
    """Log one planned order, or both legs of an OCO order, and return the command that sends them.

    Each gets a client order id that the venue has never taken.
    """
    order = drafts[0].order
    instrument = state.instruments[order.request.instrument]
    names = [
        sealed(state.book, derived_id(draft.order.request.id, "placement", draft.order.placements)) for draft in drafts
    ]

    # The adapter need not wait long for the answer to a stop if a second one could do no harm.
    is_alone = all(each.order.lot == order.lot and each.status != "sent" for each in instrument.live.values())
    is_repeatable = drafts[0].order_type == "stop" and instrument.may_repeat_stop and is_alone and not order.unplaced

    # Without the log, a stop takes the next id of a numbered series, by which it can be found later.
    if state.cut_off_at:
        series = unlogged.own_series(state, instrument, order)
        names = [order.unlogged_id(state.book, series)]
        order.unsought = [series]

    # The two legs of an OCO order are each other's partners.
    for draft, name, partner in zip(drafts, names, reversed(names), strict=True):
        send_by = min(state.now + SEND_WITHIN_NS, draft.order.place_by)
        log.start(state, draft, name, send_by, "" if partner == name else partner)
    return m.Place(tuple(replace(instrument.live[name].placement, is_repeatable=is_repeatable) for name in names))


def _cancel(state: ExecutorState, placed: Placed) -> m.Cancel:
    """Mark a placement and its OCO partner as canceling, and return the command that cancels both.

    The cancel is logged first, so an executor that has been replaced, and cannot write to the log, cannot send it.
    """
    partner = state.instruments[placed.placement.instrument].live.get(placed.partner)
    for leg in (placed, partner):
        if leg:
            log.signal(state, leg, "cancel")
            leg.find_at = 0  # only a lookup shows whether the cancel has worked
            leg.amendment = None
    return m.Cancel(placed.placement, placed.venue_orders[-1] if placed.venue_orders else "")


def _may_amend(state: ExecutorState, placed: Placed) -> bool:
    is_untouched = placed.is_steady and not (placed.booked or placed.partner or placed.order.is_triggered)
    return is_untouched and state.instruments[placed.placement.instrument].market.amends_stops and not state.cut_off_at


def _amend(state: ExecutorState, placed: Placed, new: Amendment) -> m.Amend:
    """Return the command that gives a resting stop new terms, in place of a cancel and a new order.

    The stop is logged as canceling, so it is canceled after all unless a lookup shows the new terms.
    """
    log.signal(state, placed, "cancel", quantity=plain(max(new.quantity, placed.placement.quantity)))
    placed.find_at = 0
    placed.amendment = new
    return m.Amend(replace(placed.placement, quantity=new.quantity, trigger_price=new.trigger_price))


# Answers


def _on_answer(state: ExecutorState, answer: m.VenueAnswer) -> None:
    """Apply the venue's answer to the last command, or the failure of that call."""
    command = answer.command
    result = answer.result
    if isinstance(result, Quote) and min(result.bid, result.ask) <= 0:  # an empty order book is no price
        result = m.VenueFailure()

    pacing.on_answer(state, command, result)
    if isinstance(command, m.Cancel | m.Amend):
        reports.on_asked(state, command)

    # An answer also advances the reconciliation if it is for the read that the round needs next.
    is_reconciling = bool(state.round) and pacing.endpoint_of(state, state.round[0]) == pacing.endpoint_of(
        state, command
    )
    if isinstance(result, m.VenueFailure):
        if result.unreadable:
            _on_unreadable(state, command, result)
        if isinstance(command, m.Place | m.ReadQuote):  # markets take seconds to download, so a stop goes first
            state.recheck_markets(max(RECONCILE_NS, state.now + WATCH_NS - state.markets_read_at))
        if is_reconciling:
            reconcile.on_failure(state)
        return

    # Any answer may reveal whose a waiting trade is, so booking is tried again in every instrument.
    _apply_result(state, answer)
    if is_reconciling:
        reconcile.on_read(state, result)
    for instrument in state.instruments.values():
        trades.book_trades(state, instrument)


def _on_unreadable(state: ExecutorState, command: m.Command, failure: m.VenueFailure) -> None:
    """Handle an answer that the adapter did not understand: block entries, and go on protecting the position.

    Such an answer never proves that an order or a trade is absent.
    """
    markets.on_unreadable(state, m.instrument_of(command), failure.unreadable)

    match command:
        case m.ReadTrades(key):
            trades.on_incomplete(state, state.instruments[key], failure.trades)
        case m.ReadOrders(key):  # lookups stand in for the list
            for placed in state.instruments[key].live.values():
                placed.find_at = min(placed.find_at, placed.found_at + POLL_NS)
        case m.Place((first, *_)) if first.order_type == "stop":
            # The stop may have been refused. Where a duplicate is harmless, one lookup that misses it settles that.
            instrument = state.instruments[first.instrument]
            placed = instrument.live[first.id]
            is_move = placed.order.request.replaces and not placed.order.is_accepted  # it falls back on the old stop
            placed.seems_refused = instrument.may_repeat_stop and not (placed.is_repeated or is_move)


def _apply_result(state: ExecutorState, answer: m.VenueAnswer) -> None:  # noqa: C901 # one case per command
    """Hand the result of a call that the venue has answered to the module that deals with it."""
    result = answer.result
    match answer.command:
        case m.Place(placements):
            reports.on_placed(state, placements, result)
        case m.Find(placement):
            unlogged.on_found(state, placement, result)
        case m.Identify(key, venue_order):
            reports.on_identified(state, state.instruments[key], venue_order, result)
        case m.ReadMarkets():
            markets.on_markets(state, result)
        case m.ReadOrders(key):
            unlogged.on_open_orders(state, state.instruments[key], result)
        case m.ReadTrades(key):
            trades.on_trades(state, state.instruments[key], result)
        case m.ReadFunding(key):
            trades.on_funding(state, state.instruments[key], result)
        case m.ReadHoldings():
            state.buying_power_at = state.now
            state.buying_power = result.buying_power
            for key, instrument in state.instruments.items():
                instrument.held = result.positions.get(key, ZERO)
                instrument.held_turn = state.turn
                share_count.on_holdings(state, instrument)
        case m.ReadQuote(key):
            instrument = state.instruments[key]
            instrument.quote = result
            instrument.quoted_at = state.now
            instrument.last_price = result.bid
