"""Compares the book with the venue: orders, trades and funding are read first, then positions and the balance.

These reads are not one snapshot, so a trade between two of them looks like a difference. A difference counts once two
rounds in a row have found it with the same figures. It is reported, and never corrected by a made-up fill.

The account may hold more than the book. The rest is its owner's, who may change it while the book's part is covered.
Shares are the exception, since a split looks like a deposit: see `share_count.py`.
"""

from collections.abc import Iterator
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.executor import inventory, share_count
from quorum.agents.executor.log import margined_cost, report, signal, write
from quorum.agents.executor.markets import trouble
from quorum.agents.executor.messages import (
    Cancel,
    Command,
    ReadFunding,
    ReadHoldings,
    ReadOrders,
    ReadTrades,
    instrument_of,
)
from quorum.agents.executor.protection import lacks_stop, protectors
from quorum.agents.executor.reports import is_edited
from quorum.agents.executor.state import (
    BALANCE_TOLERANCE,
    CLOSE_BY_HAND,
    MAX_FAILURES,
    MAX_UNPLACED,
    OVERLAP_NS,
    POLL_NS,
    RECONCILE_NS,
    WATCH_NS,
    WRITE_OFF_COMMAND,
    ExecutorState,
    Placed,
    TradedInstrument,
    VenueMismatch,
    covered,
)
from quorum.ledger.money import UNLIMITED, ZERO, floor_to_step, plain, total
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, derived_id
from quorum.schemas.events.execution import role_name
from quorum.schemas.events.placements import AccountReconciled, OtherHoldingChanged
from quorum.schemas.venue import Holdings, OrderReport, Placement

PAYABLE_NS = 90 * NS_PER_DAY
"""Time from an ex-date within which the cash is expected."""
KEEP_STOP = (
    "Leave the position's stop at the venue, or set one if it has none: the executor cannot replace it. Check that no"
    " other cluster runs this book, and restore `orders` (docs/runbook.md#lost-topic). Or close the position while its"
    " market is open: run `quorum control kill BOOK`, only then cancel the stop at the venue, and close there what"
    " remains."
)
CANCEL_IT = (
    "The log was restored from a backup, or a copy of this book runs elsewhere. End any copy, then cancel the order at"
    " the venue: the executor places the stop that its log has. Or close the position with `quorum control kill BOOK`."
)
MAY_HAVE_FILLED = (
    "The venue no longer knows one of the book's orders. Check the position and its stop there now. If the statement"
    " shows that the order has filled, use `quorum venue check BOOK --missed-trades FILE`"
    " (docs/runbook.md#missed-trades)."
    f" Otherwise undo the transfer or trade, or take the position out of the book with {WRITE_OFF_COMMAND}."
)
LOST_FILLS = (
    "The log was restored from a backup, topic `fills` has lost records, or a copy of this book runs elsewhere."
    " Leave a stop at the venue while its position is open: the executor can neither protect nor close what its log"
    " lacks. Run `quorum control kill BOOK`, then cancel the book's orders at the venue and at once close there what"
    " it has opened (docs/runbook.md#lost-topic)."
)


def reads(state: ExecutorState) -> list[Command]:
    """Start a reconciliation, and return its reads: open orders, trades and funding, then balances and positions."""
    commands: list[Command] = []
    for key, instrument in state.instruments.items():
        if instrument.is_listed:
            commands.append(ReadOrders(key))
        if instrument.is_listed and instrument.opened_at:
            commands.append(ReadTrades(key, instrument.trades_until - OVERLAP_NS))
            if instrument.market.kind == "perpetual":
                commands.append(ReadFunding(key, instrument.funding_until - OVERLAP_NS))

    state.failed_reads = 0
    state.skipped = set()
    return [*commands, ReadHoldings()]


def on_read(state: ExecutorState, result: object) -> None:
    """Advance a reconciliation to its next query. After the last one, compare the venue's holdings with the book's."""
    del state.round[:1]
    state.failed_reads = 0
    if isinstance(result, Holdings):
        _compare(state, result)


def on_failure(state: ExecutorState) -> None:
    """Count a failed read of a reconciliation.

    An instrument's read is skipped if it keeps failing, so that the others are still checked. The account's never is.
    """
    state.failed_reads += 1
    instrument = state.instruments.get(instrument_of(state.round[0]))
    if instrument is None:  # the read is about the whole account
        return

    key = instrument.market.instrument
    if instrument.failing_since or key in state.skipped or state.failed_reads >= MAX_FAILURES:
        state.skipped.add(key)
        on_read(state, None)


def _compare(state: ExecutorState, holdings: Holdings) -> None:
    """Finish a reconciliation: report what differs for the second time, record what agrees, and schedule the next."""
    found: list[VenueMismatch] = []
    for key, instrument in state.instruments.items():
        if key not in state.skipped:
            instrument.failing_since = 0
        elif not instrument.failing_since:  # the venue answers, so it may have dropped the instrument
            instrument.failing_since = state.now
            state.recheck_markets()
        found += _mismatches(state, instrument, holdings.locked.get(key, ZERO))

    # The balance is compared only if no other difference halts the book.
    is_halted = any(each.halts for each in found)
    balance = None if is_halted else _comparable_balance(state, holdings)
    drift = None if balance is None else _balance_drift(state, balance)

    # A trade between two reads looks like a difference, so only one that the next round finds again is reported.
    state.differences = {each: state.differences.get(each, 0) + 1 for each in (*found, drift) if each}
    for each, rounds in state.differences.items():
        if rounds == 2:  # noqa: PLR2004
            report(state, each)
    if drift in state.lasting:  # a deposit is reported once; the new balance is then the reference
        del state.differences[drift]
        state.balance = None
        drift = None

    if not is_halted:
        for instrument in state.instruments.values():
            _record_agreement(state, instrument, None if drift else balance)
    state.reconciled_at = state.now
    state.inventory = inventory.take(state)
    state.reconcile_at = state.now + _next_round_ns(state)


def _mismatches(state: ExecutorState, instrument: TradedInstrument, locked: Decimal) -> list[VenueMismatch]:
    """Return all differences between book and venue in one instrument. Open orders lock `locked` of its holding."""
    found = list(trouble(state, instrument))
    if not instrument.is_listed:
        return found

    works = instrument.is_reachable and instrument.market.status == "trading"  # if not, stuck orders are no surprise
    found += [replace(each, halts=works or each.kind == "trades") for each in _stuck_orders(state, instrument)]
    found += _forgotten_orders(instrument)
    found += _position_mismatch(state, instrument, locked)

    # At a split, a broker may change the stops itself.
    if instrument.is_reachable and not instrument.actions and instrument.count != "differs":
        found += _altered_stops(state, instrument)
    return found


def _next_round_ns(state: ExecutorState) -> int:
    """Return how long to wait for the next reconciliation. It comes sooner while something is in doubt."""
    instruments = state.instruments.values()
    derivatives = (
        instrument for instrument in instruments if instrument.market.kind != "spot" and instrument.is_reachable
    )
    if any(not (instrument.is_confirmed or instrument.may_close) for instrument in derivatives):
        return WATCH_NS  # a stop may be waiting

    # A difference that only one round has found needs a second round to confirm it.
    has_new_difference = 1 in state.differences.values()
    is_in_doubt = any(
        instrument.unexplained or instrument.shortfall or instrument.count == "differs" for instrument in instruments
    )
    return POLL_NS if has_new_difference or is_in_doubt or state.skipped else RECONCILE_NS


def _record_agreement(state: ExecutorState, instrument: TradedInstrument, balance: Decimal | None) -> None:
    """Log that book and venue agree: once a day, and whenever that settles something that a restart must know.

    That is a new reference balance, the outcome of a lost order, or a new `leeway` for changes of shares.
    """
    key = instrument.market.instrument
    is_new_balance = state.balance is None and balance is not None
    is_due = state.now - instrument.agreed_at >= NS_PER_DAY or is_new_balance or _has_lost_placement(instrument)
    is_due |= instrument.has_shares and instrument.leeway != (ZERO if instrument.position else UNLIMITED)

    if is_due and _is_comparable(instrument) and not instrument.unexplained and instrument.count != "differs":
        name = derived_id(key, f"{state.book}/reconciled", state.now)
        other = plain(instrument.held - instrument.position)
        write(state, AccountReconciled, name, key, instrument.trades_until, balance=balance, other_holding=other)


def _is_comparable(instrument: TradedInstrument) -> bool:
    """Return whether the book's position is settled, so that it can be compared with the venue's."""
    return instrument.is_reachable and not instrument.actions and (instrument.is_steady or not instrument.opened_at)


def _has_lost_placement(instrument: TradedInstrument) -> bool:
    """Return whether an order may have traded unseen since book and venue agreed. Only brokers forget trades."""
    lost = (
        each for each in instrument.past.values() if each.status == "lost" and each.changed_at > instrument.agreed_at
    )
    return instrument.market.kind != "spot" and any(lost)


def _position_mismatch(state: ExecutorState, instrument: TradedInstrument, locked: Decimal) -> Iterator[VenueMismatch]:
    """Yield a difference if the account lacks some of the position, or holds more that may be the book's.

    This also updates how far the position can be relied on, and books transfers by the account's owner. Open orders
    lock `locked` of the holding.
    """
    if not instrument.opened_at:  # book and venue have never agreed
        instrument.is_confirmed = True
        yield from _starting_position(instrument)
        return

    # Whatever the owner's sell orders lock cannot back the book's position.
    locked_by_book = total(each.left for each in instrument.live.values() if each.placement.side == "sell")
    locked_by_book += total(each.quantity - each.filled for each in instrument.forgotten or () if each.side == "sell")
    locked_by_owner = max(locked - locked_by_book, ZERO)
    if locked_by_owner and not instrument.foreign:
        instrument.locked_at = instrument.locked_at or state.now
    else:
        instrument.locked_at = 0

    # After a lost order, a change of the holding may be its fill, and so cannot be put down to the owner.
    may_be_ours = _has_lost_placement(instrument)
    change = instrument.held - instrument.other - instrument.position
    held = instrument.held - locked_by_owner - (instrument.other if may_be_ours else ZERO)
    shortfall = abs(instrument.position) - covered(instrument.position, held)
    is_whole = not (shortfall or (change and may_be_ours))

    # These fields decide whether closing orders may be sent, and for how much.
    instrument.is_confirmed |= not shortfall
    if all(placed.order.role != "entry" for placed in instrument.live.values()):  # an unbooked entry would hide it
        instrument.shortfall = min(instrument.shortfall, shortfall)
    instrument.is_counted = is_whole and all(placed.is_steady for placed in instrument.live.values())

    key = instrument.market.instrument
    if not _is_comparable(instrument):  # no news either way, so what has been reported stands
        yield from (each for each in state.lasting if (each.kind, each.instrument) == ("position", key))
    elif share_count.differs(instrument):
        instrument.count = "differs"
        yield share_count.difference(instrument)
    elif not is_whole:
        advice = (
            "Look in the venue's history for a transfer or a trade, and undo it."
            f" Or take the position out of the book with {WRITE_OFF_COMMAND}."
        )
        advice = MAY_HAVE_FILLED if may_be_ours else advice
        text = f"the book holds {plain(instrument.position)}, the venue {plain(held)}"
        if locked_by_owner:
            text = f"{text} that other orders do not lock"
            advice = "Cancel those orders at the venue."
        found = VenueMismatch("position", key, text, advice)
        _confirm_shortfall(state, instrument, found, shortfall)
        yield found
    else:
        # The book's part is covered. A change that two rounds in a row have seen is a transfer by the owner.
        if change and change == instrument.unexplained:
            name = derived_id(key, f"{state.book}/transfer", state.now)
            write(state, OtherHoldingChanged, name, key, 0, quantity=plain(change), reason="transfer")
        instrument.unexplained = instrument.held - instrument.other - instrument.position
        instrument.shortfall = ZERO


def _starting_position(instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a difference if the account's holding is unexplained, before book and venue have ever agreed."""
    # `held` is all that the account holds, and `other` is what the settings declare to be its owner's.
    change = instrument.held - instrument.other - instrument.position
    is_undeclared = abs(instrument.held) - covered(instrument.other, instrument.held) >= instrument.market.lot_size
    differs = is_undeclared or (instrument.position and change)
    if not (_is_comparable(instrument) and differs):
        return

    if instrument.forgotten:
        who = "the executor's log"
        advice = LOST_FILLS
    else:
        who = "the book"
        advice = (
            "If the book has opened it, `fills` has lost records: see docs/runbook.md#lost-topic."
            " Otherwise close it at the venue, or list it under `other_holdings` of the account."
            " A book with paper fills needs a new name."
        )
    text = f"{who} holds {plain(instrument.position)}, the venue {plain(instrument.held - instrument.other)}"
    yield VenueMismatch("position", instrument.market.instrument, text, advice)


def _confirm_shortfall(
    state: ExecutorState, instrument: TradedInstrument, found: VenueMismatch, shortfall: Decimal
) -> None:
    """Cut stops and exits to what the account holds, if the previous reconciliation has found the same difference."""
    if state.now < instrument.locked_at + POLL_NS:  # it may be another executor's stop, which the lists do not show yet
        state.differences.pop(found, None)
    elif found in state.differences:
        if shortfall > instrument.shortfall:
            for order in instrument.orders.values():
                order.failures = 0  # they were too large
        instrument.is_confirmed = True
        instrument.shortfall = shortfall


def _altered_stops(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a difference for each stop that was changed at the venue. If found twice, it is canceled and placed anew.

    Venues shrink reduce-only orders to the position, so a smaller one counts only if it leaves some of that bare.
    """
    stops = [each for each in instrument.live.values() if each.order.role == "stop" and each.is_steady]
    resting = total(each.altered.quantity if each.altered else each.left for each in stops)
    is_bare = covered(instrument.position, instrument.held) - resting >= instrument.market.lot_size

    for placed in stops:
        shown = placed.altered
        if shown and (is_bare or is_edited(instrument, placed, shown)):
            sent = placed.placement
            text = (
                f"the stop for {sent.quantity} at {sent.trigger_price} has been changed at the venue"
                f" to {plain(shown.quantity)} at {shown.trigger_price or sent.trigger_price}"
            )
            advice = "A running executor replaces it. Check that it has, and do not edit the book's orders."
            found = VenueMismatch("stop", instrument.market.instrument, text, advice)

            # The stop is canceled only if it can be placed again.
            is_blocked = instrument.blocker or state.cut_off_at
            can_return = instrument.may_close and instrument.market.status == "trading" and not is_blocked
            if found in state.differences and can_return and not instrument.shortfall:
                signal(state, placed, "cancel")
            yield found


def _forgotten_orders(instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield differences for the book's orders that are missing from the log, above all those open at the venue.

    A stop that was placed during an outage of the log is left out while its entry's fill has yet to be booked.
    """
    if instrument.has_lost_orders:
        text = "the log has lost orders of the open position, so its stop and exits may not work"
        yield VenueMismatch("stop", instrument.market.instrument, text, KEEP_STOP)

    protectable = total(each.quantity for each in protectors(instrument) if each.order.role == "stop")
    awaiting_fill = [
        stop for stop in instrument.orders.values() if stop.lot not in instrument.lots and not instrument.is_steady
    ]
    for order in instrument.forgotten or ():
        if any(stop.is_unlogged(order.id) for stop in awaiting_fill):
            continue

        # Canceling the order is good advice only if the stops in the log can protect all that is held.
        advice = CANCEL_IT
        held = instrument.held if order.side == "sell" else -instrument.held
        if instrument.closable(order.side) - protectable >= instrument.market.lot_size:
            advice = KEEP_STOP
        elif held - protectable >= instrument.market.lot_size:  # what a forgotten entry opened passes for the owner's
            advice = LOST_FILLS
        yield _not_in_log(order, advice)


def _not_in_log(order: OrderReport, advice: str) -> VenueMismatch:
    text = f"the open order {order.venue_order} ({order.side} {order.quantity}) is the book's, but not in its log"
    return VenueMismatch("order", order.instrument, text, advice)


def cancels_for_kill(state: ExecutorState, instrument: TradedInstrument) -> Iterator[Cancel]:
    """Yield a cancel for one of the book's orders that is missing from the log and blocks the kill switch from closing.

    Stops are canceled last. The market must be open, and two reconciliations must have found that the logged stops
    could replace all such orders.
    """
    if not instrument.forgotten or instrument.market.status != "trading" or instrument.blocker:
        return
    if not (instrument.is_steady or instrument.is_guarded):
        return

    is_killed = any(protector.order.request.observed_at <= state.killed_at for protector in protectors(instrument))
    is_open = not instrument.calendar or instrument.calendar.opens_at(state.now) <= state.now
    may_go = all(
        instrument.closable(each.side) and _not_in_log(each, CANCEL_IT) in state.lasting
        for each in instrument.forgotten
    )
    if is_killed and is_open and may_go and not state.is_stopping:
        # The log has no placement for this order, so one is made up from the venue's report.
        order = min(instrument.forgotten, key=lambda each: bool(each.trigger_price))
        placement = Placement(
            id=order.id,
            instrument=order.instrument,
            side=order.side,
            order_type="stop" if order.trigger_price else "limit",
            quantity=order.quantity,
            trigger_price=order.trigger_price,
            send_by=state.now,
        )
        yield Cancel(placement, order.venue_order)


def record_cancel(state: ExecutorState, cancel: Cancel) -> None:
    """Log that an order which is missing from the log will be canceled, before the cancel is sent.

    An executor that has been replaced cannot write to the log, and so cannot send the cancel. The cancel is repeated if
    two more reconciliations still find the order.
    """
    instrument = state.instruments[cancel.placement.instrument]
    order = next(each for each in instrument.forgotten or () if each.venue_order == cancel.venue_order)
    del state.differences[_not_in_log(order, CANCEL_IT)]
    instrument.orders_at = 0
    state.reconcile_at = min(state.reconcile_at, state.now + WATCH_NS)

    text = f"the kill cancels order {order.venue_order}, which the log lacks"
    report(state, VenueMismatch("order", order.instrument, text, "Check that the position closes.", halts=False))


def _awaited_since(placed: Placed) -> int:
    """Return since when the venue owes an answer. A cancel that has just missed the cut-off waits for the auction."""
    is_deferred = placed.is_in_auction and placed.status == "canceling"
    return max(placed.changed_at, placed.order.request.auction_at if is_deferred else 0)


def _stuck_orders(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a difference for each order that has made no progress for too long, or that the venue keeps refusing."""
    key = instrument.market.instrument
    long_ago = state.now - instrument.market.in_flight_s * NS_PER_S
    is_brief_outage = instrument.failing_since > state.now - RECONCILE_NS  # trades that were not read are not missing
    for name, placed in instrument.live.items():
        is_overdue = placed.changed_at < long_ago and not is_brief_outage
        if instrument.unlisted(placed) and (is_overdue or state.is_read_only):
            text = f"order {name} has filled {plain(placed.reported)}, but its trades add up to {plain(placed.booked)}"
            advice = (
                "Check the position and its stop at the venue now, then book the trades with"
                " `quorum venue check BOOK --missed-trades FILE` (docs/runbook.md#missed-trades)."
            )
            yield VenueMismatch("trades", key, text, advice)
        elif placed.status in ("sent", "canceling") and _awaited_since(placed) < long_ago - RECONCILE_NS:
            text = f"the venue does not say what became of order {name}"
            yield VenueMismatch("order", key, text, "Cancel it at the venue, and check that the position has a stop.")

    for order in instrument.orders.values():
        is_vital = order.is_triggered or order.role in ("stop", "exit")
        if order.refused_cancel and instrument.position:
            text = (
                f"the desk has canceled the stop of a position of {plain(instrument.position)}; the executor keeps it"
            )
            advice = "The desk has the wrong position: find the fill that the venue does not list."
            yield VenueMismatch("stop", key, text, advice)
        elif order.is_triggered and order.failures >= MAX_FAILURES and instrument.position:
            text = f"the venue refuses to close the position for its {role_name(order.role)}"
            yield VenueMismatch("stop", key, text, CLOSE_BY_HAND)
        elif is_vital and order.unplaced >= MAX_UNPLACED and instrument.position:
            text = f"the venue answers, but does not take the {role_name(order.role)}"
            advice = "Protect or close the position at the venue now, and check that the account may still trade."
            yield VenueMismatch("stop", key, text, advice)


def _comparable_balance(state: ExecutorState, holdings: Holdings) -> Decimal | None:
    """Return the account's balance in the quote currency, or None while the book's trades cannot account for it.

    The owner's perpetuals move it, and brokers settle open positions without a trade that shows it.
    """
    instruments = [instrument for instrument in state.instruments.values() if instrument.is_listed]
    owner_has_perpetuals = any(instrument.other for instrument in instruments if instrument.market.kind == "perpetual")
    broker_has_positions = any(
        instrument.held for instrument in instruments if instrument.market.kind not in ("spot", "perpetual")
    )
    is_moving = owner_has_perpetuals or broker_has_positions
    if instruments and all(map(_is_comparable, instruments)) and not is_moving:
        return plain(holdings.balances.get(instruments[0].market.quote, ZERO))
    return None


def _balance_drift(state: ExecutorState, balance: Decimal) -> VenueMismatch | None:
    """Return the difference between the venue's balance and the expected one, or None if that is small or explained."""
    if state.balance is None:
        return None

    expected = state.balance + margined_cost(state)
    market = next(instrument.market for instrument in state.instruments.values() if instrument.is_listed)
    size = max(abs(expected), *(abs(instrument.cost) for instrument in state.instruments.values()))
    if abs(balance - expected) <= size * BALANCE_TOLERANCE:
        return None

    # The cash of a corporate action, such as a dividend, arrives on a day that is not known here.
    state.payable = [each for each in state.payable if each.observed_at > state.now - PAYABLE_NS]
    owed = [each.cash for each in state.payable]
    change = balance - expected
    if abs(change) <= abs(total(cash for cash in owed if cash * change > ZERO)) + size * BALANCE_TOLERANCE:
        state.balance = None  # any part counts, since tax may be withheld; the new balance is the reference
        return None

    text = f"the balance is {balance} {market.quote}, but the book's trades lead to {plain(expected)}"
    advice = "Look for a transfer, interest or a charge at the venue. Change the book's `cash` if it should count."
    return VenueMismatch("balance", market.instrument, text, advice, halts=False)


def unfinished(instrument: TradedInstrument) -> str:
    """Describe what failed venue calls have left undone, such as a fill without a stop; empty if there is nothing."""
    live = instrument.live.values()
    if instrument.failing_since and any(each.order.role == "entry" and instrument.unlisted(each) for each in live):
        return "an entry has filled, but its trades cannot be read, so it may have no stop"
    has_failed = any(each.is_unseen for each in live) or any(each.unplaced for each in instrument.orders.values())
    if has_failed and lacks_stop(instrument):
        return "the position's stop is not at the venue"
    if any(each.status == "canceling" and each.cancels >= MAX_FAILURES for each in live):
        return "an order cannot be canceled"
    return ""


def unprotected(instrument: TradedInstrument) -> Decimal:
    """Return the quantity of a position that no stop at the venue covers, rounded down to whole lots."""
    resting = total(
        each.left for each in instrument.live.values() if each.order.role == "stop" and each.status == "open"
    )
    return plain(floor_to_step(max(abs(instrument.position) - resting, ZERO), instrument.market.lot_size))
