"""The executor's step: `step(state, input) -> state, events, commands`.

    a request  is noted                                                       log.py
    an answer  becomes events                                                 reports.py, trades.py, reconcile.py,
                                                                              markets.py
    a tick     compares what should be at the venue with what is,             protection.py, entries.py, share_count.py
               and gives the one most urgent command                          auctions.py, buying_power.py

No sequence of steps is stored, so there is none to resume after a crash. The caller makes the events durable before it
carries out the command, and answers the command before the next tick. `unlogged.py` is the one exception, and
docs/explanation/executor.md has the bounds.
"""

from __future__ import annotations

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
    protection,
    reconcile,
    reports,
    share_count,
    trades,
    unlogged,
)
from quorum.agents.executor import messages as m
from quorum.agents.executor.state import (
    MAX_FAILURES,
    OVERLAP_NS,
    POLL_NS,
    RECONCILE_NS,
    SEND_WITHIN_NS,
    URGENT_TRIES,
    WATCH_NS,
    Amendment,
    CallBackoff,
    ExecutorState,
    Placed,
    RequestedOrder,
    TradedInstrument,
    sealed,
)
from quorum.agents.executor.tasks import PlannedOrder, Rank, VenueCall
from quorum.ledger.money import CONTEXT, ZERO, plain
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_S, Event, derived_id
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderRejected
from quorum.schemas.venue import Market, Quote, Refusal

FIRST_PAUSE_S = 0.25
LONGEST_PAUSE_S = 4.0
"""Time without any call after one failure, and after many. The call that failed waits twice as long, so that one
broken endpoint does not starve the others. Longer pauses would leave a position without its stop after an outage."""
URGENT_PAUSE_S = 0.5
"""The longest pause while a stop is known to be missing, for `URGENT_TRIES` failures. `Retry-After` still counts."""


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
    states = {
        each.id: TradedInstrument(
            known.get(each.id) or markets.delisted(each), other=account.other_holdings.get(each.id, ZERO)
        )
        for each in instruments
    }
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
    """Mark a state that was rebuilt from the log, so that the venue is checked for orders sent but not logged before a
    crash.
    """
    for inst in state.instruments.values():
        inst.inherited = {*inst.lots, *(order.lot for order in inst.orders.values() if order.placements)}
        for placed in inst.live.values():
            placed.is_repeated = True
    unlogged.suspect(state)
    return state


def step(state: ExecutorState, given: m.Input) -> tuple[ExecutorState, list[Event], list[m.Command]]:
    """Advance the executor by one input, and return its state, the events to log and the calls to make to the venue.

    The state is changed in place. Only a clock event produces a call.
    """
    commands: list[m.Command] = []
    with localcontext(CONTEXT):
        if isinstance(given, m.Tick):
            state.now = state.asked_at = given.now
            for key in given.pushed:
                trades.on_push(state.instruments[key])
            commands = _on_tick(state)
        elif isinstance(given, m.VenueAnswer):
            state.now = given.now
            state.turn = state.turn + 1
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
    """Return the instruments that make a shutdown unsafe: a stop is missing, or an open entry could fill
    without one.
    """
    listed = ((key, inst) for key, inst in state.instruments.items() if inst.is_listed)
    return [key for key, inst in listed if entries.exposed(inst) or protection.lacks_stop(inst)]


# Ticks


def _on_tick(state: ExecutorState) -> list[m.Command]:
    if not state.started_at:
        state.started_at = state.markets_read_at = state.now
    log.turn_day(state, state.now)
    state.reconcile_at = min(state.reconcile_at, inventory.due_at(state))
    if not state.round and state.now >= state.reconcile_at:
        state.round, state.round_at = reconcile.reads(state), state.now
    tasks = [VenueCall(Rank.POLL, read, state.reconcile_at) for read in state.round[:1]]
    tasks.append(markets.task(state))
    for order in list(state.strays.values()):
        log.end(state, order, OrderRejected, "the executor's book file does not list this instrument")
    for inst in state.instruments.values():
        if inst.unbooked:  # a trade may have waited long enough
            trades.book_trades(state, inst)
        if (inst.orders or inst.live or inst.releases or inst.actions) and not state.is_read_only:
            tasks += _duties(state, inst)
        if inst.is_listed:
            unlogged.follow_up(state, inst)
            tasks += _questions(state, inst)
    tasks += entries.lookups(state)
    in_turn = _in_turn(state, tasks)
    ready = [task for task in (in_turn if state.now < state.queue_until else tasks) if _is_ready(state, task)]
    if not ready or state.now < state.pause.until:
        return []
    first = min(ready, key=lambda task: _urgency(state, task))
    state.has_jumped_queue = first not in in_turn
    return [_command(state, first)]


def _command(state: ExecutorState, task: VenueCall) -> m.Command:
    what = task.what
    if isinstance(what, list):
        return _place(state, what)
    if isinstance(what, Placed):
        return _amend(state, what, task.instead) if task.instead and _may_amend(state, what) else _cancel(state, what)
    if isinstance(what, m.Cancel):
        reconcile.record_cancel(state, what)
    for placement in what.placements if isinstance(what, m.Place) else ():
        state.instruments[placement.instrument].live[placement.id].is_repeated = True
    return what


def _duties(state: ExecutorState, inst: TradedInstrument) -> Iterable[VenueCall]:
    if inst.is_listed and unlogged.is_catching_up(state, inst):
        return ()
    share_count.review(state, inst)
    if state.cut_off_at:
        return unlogged.tasks(state, inst)
    _settle(state, inst)
    return [*_lapsed(state, inst), *_changes(state, inst)]


def _lapsed(state: ExecutorState, inst: TradedInstrument) -> list[VenueCall]:
    """Return the cancels of the day orders that stand in for immediate-or-cancel orders."""
    if inst.market.has_ioc:
        return []
    return [VenueCall(Rank.CANCEL, placed) for placed in inst.live.values() if placed.lapses_at <= state.now]


def _settle(state: ExecutorState, inst: TradedInstrument) -> None:
    """Write what follows from the state and the time. No order ends while one of its placements may still trade."""
    if inst.actions:
        actions.settle(state, inst)
        return
    if inst.releases:
        markets.release(state, inst)
        return
    protection.keep_stops(inst)
    protection.obey_halts(state, inst)
    for order in list(inst.orders.values()):
        if _is_over(state, order) and not inst.placed(order):
            log.end(state, order, OrderCanceled if order.cancel_reason else OrderExpired, order.cancel_reason)
    auctions.settle(state, inst)
    if share_count.must_wait(state, inst):
        share_count.settle(state, inst)
    else:
        protection.settle(state, inst)
    entries.settle(state, inst)


def _is_over(state: ExecutorState, order: RequestedOrder) -> bool:
    return not order.is_wanted or 0 < order.request.expires_at <= state.now


def _changes(state: ExecutorState, inst: TradedInstrument) -> list[VenueCall]:
    """Return what to place and to cancel. An entry waits until nothing else in its instrument needs doing."""
    if not (inst.opened_at and inst.is_listed):
        return []
    if inst.actions:
        return actions.tasks(inst)
    if inst.releases:
        return [VenueCall(Rank.CANCEL, placed) for placed in inst.live.values()]
    if share_count.must_wait(state, inst):
        return share_count.tasks(state, inst)
    tasks = [VenueCall(Rank.CANCEL, cancel) for cancel in reconcile.cancels_for_kill(state, inst)]
    tasks += [
        VenueCall(Rank.CANCEL, p) for p in inst.live.values() if p.status == "canceling" or _is_over(state, p.order)
    ]
    tasks += auctions.cancels(state, inst)
    tasks += protection.tasks(state, inst)
    if all(task.rank is Rank.POLL for task in tasks) and not state.is_stopping:
        tasks += entries.tasks(state, inst)
    if inst.market.is_one_sided and state.now > inst.listed_at + WATCH_NS:
        look = m.ReadOrders(inst.market.instrument)
        return [task._replace(what=look) if _needs_look(state, look, task) else task for task in tasks]
    return tasks


def _needs_look(state: ExecutorState, look: m.ReadOrders, task: VenueCall) -> bool:
    """Return whether a task depends on the owner's open orders. Only an entry waits for a list that fails."""
    what = task.what
    has_failed = _endpoint(state, look) in state.backoffs
    if isinstance(what, list):
        return what[0].order.role == "entry" or (what[0].order.retry_at > 0 and not has_failed)
    return isinstance(what, Placed) and (what.order.role, what.status) == ("stop", "open") and not has_failed


def _questions(state: ExecutorState, inst: TradedInstrument) -> Iterator[VenueCall]:
    yield from (
        VenueCall(Rank.PROTECT, each, unlogged.sought_from(state, inst)) for each in unlogged.lookups(state, inst)
    )
    for placed in inst.live.values():
        if placed.find_at <= state.now:
            yield VenueCall(Rank.CLARIFY, m.Find(placed.placement), placed.find_at)
    for placed in trades.to_identify(state, inst):
        yield VenueCall(Rank.CLARIFY, m.Find(placed.placement))
    for venue_order in trades.to_attribute(state, inst):
        yield VenueCall(Rank.CLARIFY, m.Identify(inst.market.instrument, venue_order))
    for count in trades.to_count(state, inst):
        yield VenueCall(Rank.CLARIFY, count)
    if inst.orders and inst.blocker:
        yield VenueCall(Rank.POLL, m.ReadOrders(inst.market.instrument), inst.listed_at + WATCH_NS)
    elif (inst.live or inst.forgotten) and inst.orders_at <= state.now:
        yield VenueCall(Rank.POLL, m.ReadOrders(inst.market.instrument), inst.orders_at)
    if inst.opened_at and inst.trades_at <= state.now and (inst.is_stale or inst.live or inst.position):
        read = m.ReadTrades(inst.market.instrument, inst.trades_until - OVERLAP_NS)
        yield VenueCall(Rank.POLL if inst.is_steady and not inst.is_pushed else Rank.CLARIFY, read, inst.trades_at)


def _in_turn(state: ExecutorState, tasks: list[VenueCall]) -> list[VenueCall]:
    """Leave out the reads and entries that would use up a rate limit for which a more urgent call is waiting.

    Those that have not been put off themselves wait only briefly: the limit may not apply to them. In an instrument
    that has not met it, the reads on which a stop or an exit depends do not wait at all.
    """
    if state.now >= state.throttled_until:
        return tasks
    waiting = [((task.rank, task.due), _backoff(state, task).put_off_at) for task in tasks if task.due <= state.now]
    head, since = min(((place, at) for place, at in waiting if at), default=((Rank.RETRY, 0), 0))
    limited = {task.instrument for task in tasks if _backoff(state, task).put_off_at}
    return [
        task
        for task in tasks
        if task.rank <= Rank.RECHECK
        or (task.rank, task.due) <= head
        or isinstance(task.what, m.ReadQuote)
        or (state.now > max(since, task.due) + _queue_ns(state) and not _backoff(state, task).put_off_at)
        or (task.rank is Rank.CLARIFY and task.instrument not in limited)
    ]


def _awaits_lookup(state: ExecutorState, placed: Placed) -> bool:
    """Return whether repeating a cancel that the venue has served would only take the turn of its lookup."""
    name = placed.placement.id
    inst = state.instruments[placed.placement.instrument]
    is_served = placed.cancels >= (protection.MAX_CANCELS if inst.is_guarded else 1)  # so many let an exit go ahead
    return is_served and (m.Cancel, name) not in state.backoffs and 0 < state.times_put_off(m.Find, name) < URGENT_TRIES


def _is_ready(state: ExecutorState, task: VenueCall) -> bool:
    what = task.what
    if isinstance(what, Placed):  # one that is unconfirmed is looked up first: a cancel could overtake it
        must_wait = _awaits_lookup(state, what) or auctions.is_binding(state, what)
        return what.status in ("open", "canceling") and what.cancel_at <= state.now and not must_wait
    return max(task.due, _backoff(state, task).until) <= state.now


def _urgency(state: ExecutorState, task: VenueCall) -> tuple[Rank, int]:
    """Return the key by which the lowest task wins. Calls that keep failing take turns after all the others."""
    backoff = _backoff(state, task)
    return (task.rank, task.due) if backoff.failures < MAX_FAILURES else (Rank.RETRY, backoff.until)


def _backoff(state: ExecutorState, task: VenueCall) -> CallBackoff:
    what = m.Cancel(task.what.placement, "") if isinstance(task.what, Placed) else task.what
    endpoint = (m.Place, what[0].order.request.id) if isinstance(what, list) else _endpoint(state, what)
    return state.backoffs.get(endpoint) or CallBackoff()


def _place(state: ExecutorState, drafts: list[PlannedOrder]) -> m.Place:
    """Record placements, each under a client order id that the venue has never taken."""
    names = [sealed(state.book, derived_id(d.order.request.id, "placement", d.order.placements)) for d in drafts]
    order = drafts[0].order
    inst = state.instruments[order.request.instrument]
    is_alone = all(each.order.lot == order.lot and each.status != "sent" for each in inst.live.values())
    is_repeatable = drafts[0].order_type == "stop" and inst.may_repeat_stop and is_alone and not order.unplaced
    if state.cut_off_at:
        series = unlogged.own_series(state, inst, order)
        names = [order.unlogged_id(state.book, series)]
        order.unsought = [series]
    for draft, name, partner in zip(drafts, names, reversed(names), strict=True):
        send_by = min(state.now + SEND_WITHIN_NS, draft.order.place_by)
        log.start(state, draft, name, send_by, "" if partner == name else partner)
    return m.Place(tuple(replace(inst.live[name].placement, is_repeatable=is_repeatable) for name in names))


def _cancel(state: ExecutorState, placed: Placed) -> m.Cancel:
    """Record a cancel, so that an executor that has been replaced cannot start one. It ends both legs of an OCO."""
    for leg in (placed, state.instruments[placed.placement.instrument].live.get(placed.partner)):
        if leg:
            log.signal(state, leg, "cancel")
            leg.find_at = 0
            leg.amendment = None
    return m.Cancel(placed.placement, placed.venue_orders[-1] if placed.venue_orders else "")


def _may_amend(state: ExecutorState, placed: Placed) -> bool:
    is_untouched = placed.is_steady and not (placed.booked or placed.partner or placed.order.is_triggered)
    return is_untouched and state.instruments[placed.placement.instrument].market.amends_stops and not state.cut_off_at


def _amend(state: ExecutorState, placed: Placed, new: Amendment) -> m.Amend:
    """Record a cancel, but first ask for the terms that make it unnecessary."""
    log.signal(state, placed, "cancel", quantity=plain(max(new.quantity, placed.placement.quantity)))
    placed.find_at = 0
    placed.amendment = new
    return m.Amend(replace(placed.placement, quantity=new.quantity, trigger_price=new.trigger_price))


# Answers


def _on_answer(state: ExecutorState, answer: m.VenueAnswer) -> None:
    command = answer.command
    result = answer.result
    if isinstance(result, Quote) and min(result.bid, result.ask) <= 0:  # an empty order book is no price
        result = m.VenueFailure()
    _pace(state, command, result)
    if isinstance(command, m.Cancel | m.Amend):
        reports.on_asked(state, command)
    is_of_round = bool(state.round) and _endpoint(state, state.round[0]) == _endpoint(state, command)
    if isinstance(result, m.VenueFailure):
        if result.unreadable:
            _on_unreadable(state, command, result)
        if isinstance(command, m.Place | m.ReadQuote):  # markets take seconds to download, so a stop goes first
            state.recheck_markets(max(RECONCILE_NS, state.now + WATCH_NS - state.markets_read_at))
        if is_of_round:
            reconcile.on_failure(state)
        return
    _learn(state, answer)
    if is_of_round:
        reconcile.on_read(state, result)
    for inst in state.instruments.values():
        trades.book_trades(state, inst)


def _on_unreadable(state: ExecutorState, command: m.Command, failure: m.VenueFailure) -> None:
    """Rule out entries, and go on protecting the position. Such an answer never proves that something is absent."""
    markets.on_unreadable(state, m.instrument_of(command), failure.unreadable)
    match command:
        case m.ReadTrades(instrument):
            trades.on_incomplete(state, state.instruments[instrument], failure.trades)
        case m.ReadOrders(instrument):
            for placed in state.instruments[instrument].live.values():
                placed.find_at = min(placed.find_at, placed.found_at + POLL_NS)
        case m.Place((first, *_)) if first.order_type == "stop":
            inst = state.instruments[first.instrument]
            placed = inst.live[first.id]
            is_move = placed.order.request.replaces and not placed.order.is_accepted  # it falls back on the old stop
            placed.seems_refused = inst.may_repeat_stop and not (placed.is_repeated or is_move)


def _learn(state: ExecutorState, answer: m.VenueAnswer) -> None:  # noqa: C901 # one case per command
    result = answer.result
    match answer.command:
        case m.Place(placements):
            reports.on_placed(state, placements, result)
        case m.Find(placement):
            unlogged.on_found(state, placement, result)
        case m.Identify(instrument, venue_order):
            reports.on_identified(state, state.instruments[instrument], venue_order, result)
        case m.ReadMarkets():
            markets.on_markets(state, result)
        case m.ReadOrders(instrument):
            unlogged.on_open_orders(state, state.instruments[instrument], result)
        case m.ReadTrades(instrument):
            trades.on_trades(state, state.instruments[instrument], result)
        case m.ReadFunding(instrument):
            trades.on_funding(state, state.instruments[instrument], result)
        case m.ReadHoldings():
            state.buying_power_at = state.now
            state.buying_power = result.buying_power
            for key, inst in state.instruments.items():
                inst.held = result.positions.get(key, ZERO)
                inst.held_turn = state.turn
                share_count.on_holdings(state, inst)
        case m.ReadQuote(instrument):
            inst = state.instruments[instrument]
            inst.quote = result
            inst.quoted_at = state.now
            inst.last_price = result.bid


def _pace(state: ExecutorState, command: m.Command, result: object) -> None:
    """Back off after a failure or a rate limit, and bring the next reconciliation forward."""
    now = state.now
    endpoint = _endpoint(state, command)
    if isinstance(result, m.VenueFailure | Refusal):
        state.reconcile_at = min(state.reconcile_at, now + POLL_NS)
        if isinstance(result, m.VenueFailure) or result.kind in ("busy", "late"):
            state.backoffs = {key: each for key, each in state.backoffs.items() if each.until > now - OVERLAP_NS}
            asked_s = result.retry_after_s if isinstance(result, Refusal) else 0
            waits = [(state.backoffs.setdefault(endpoint, CallBackoff()), 2)]
            has_waited = isinstance(command, m.Place) and isinstance(
                result, m.VenueFailure
            )  # a timeout is pause enough
            since = state.asked_at if has_waited else now
            is_urgent = any(protection.lacks_stop(inst) for inst in state.instruments.values() if inst.is_listed)
            is_close = isinstance(command, m.Place) and _first_leg(state, command).is_close
            stop_goes_first = is_urgent and is_close and not (asked_s or state.pause.failures)
            if not (stop_goes_first if isinstance(result, Refusal) else state.is_known_to_fail(command)):
                waits.append((state.pause, 1))
            for backoff, factor in waits:
                backoff.failures += 1
                longest_s = URGENT_PAUSE_S if is_urgent and backoff.failures < URGENT_TRIES else LONGEST_PAUSE_S
                wait_s = backoff_s(backoff.failures, factor * FIRST_PAUSE_S, factor * longest_s, asked_s=asked_s)
                backoff.until = since + int(wait_s * NS_PER_S)
            if not isinstance(command, m.ReadQuote | m.ReadMarkets):  # public calls have their own limit
                _queue(state, state.backoffs[endpoint], result)
            return
    state.pause.failures = 0
    state.backoffs.pop(endpoint, None)


def _queue(state: ExecutorState, backoff: CallBackoff, result: m.VenueFailure | Refusal) -> None:
    """Have calls queue when one is first put off, and again whenever one that goes ahead of it fares no better."""
    is_put_off = result.is_throttled if isinstance(result, m.VenueFailure) else result.kind == "busy"
    backoff.put_off_at = (backoff.put_off_at or state.now) if is_put_off else 0
    if is_put_off and isinstance(result, m.VenueFailure):
        state.throttled_until = state.now + RECONCILE_NS
    if is_put_off and (backoff.failures == 1 or state.has_jumped_queue):
        state.queue_until = state.now + _queue_ns(state)


def _queue_ns(state: ExecutorState) -> int:
    """Return how long to wait behind a call that may never be served. A fixed time could match the venue's period."""
    return POLL_NS + (1 + state.turn % 7) * NS_PER_S


def _first_leg(state: ExecutorState, command: m.Place) -> Placed:
    first = command.placements[0]
    return state.instruments[first.instrument].live[first.id]


def _endpoint(state: ExecutorState, command: m.Command) -> tuple[type, str]:
    """Return what repeats of a command have in common."""
    if isinstance(command, m.Place):
        return m.Place, _first_leg(state, command).order.request.id
    if isinstance(command, m.Find | m.Cancel):
        return type(command), command.placement.id
    return type(command), m.instrument_of(command)
