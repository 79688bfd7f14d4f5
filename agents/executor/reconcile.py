"""Compares the book with the venue: orders, trades and funding are read first, then positions and the balance.

These reads are not one snapshot, so a trade between two of them looks like a difference. A difference counts once two
rounds in a row have found it with the same figures. It is reported, and never corrected by a made-up fill.

The account may hold more than the book. The rest is its owner's, who may change it while the book's part is covered.
Shares are the exception, since a split looks like a deposit: see `share_count.py`. `order_mismatches.py` compares the
orders.
"""

from collections.abc import Iterable, Iterator
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.executor import booking, inventory, log, markets, order_mismatches, share_count
from quorum.agents.executor.constants import (
    BALANCE_TOLERANCE,
    FAST_POLL_NS,
    MAX_FAILURES,
    POLL_NS,
    READ_OVERLAP_NS,
    RECONCILE_NS,
    WRITE_OFF_COMMAND,
)
from quorum.agents.executor.instrument import TradedInstrument, backed_quantity
from quorum.agents.executor.messages import Command, ReadFunding, ReadHoldings, ReadOrders, ReadTrades, instrument_of
from quorum.agents.executor.order_mismatches import LOST_FILLS_ADVICE
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.ledger.money import UNLIMITED, ZERO, plain, total
from quorum.schemas.base import NS_PER_DAY, derived_id
from quorum.schemas.events.placements import AccountReconciled, OtherHoldingChanged
from quorum.schemas.venue import Holdings

ROUNDS_TO_CONFIRM = 2
MAX_PAYMENT_DELAY_NS = 90 * NS_PER_DAY
"""The cash of a corporate action is expected within this time of its ex-date."""
MAY_HAVE_FILLED = (
    "The venue no longer knows one of the book's orders. Check the position and its stop there now. If the statement"
    " shows that the order has filled, use `quorum venue check BOOK --missed-trades FILE`"
    " (docs/runbook.md#missed-trades)."
    f" Otherwise undo the transfer or trade, or take the position out of the book with {WRITE_OFF_COMMAND}."
)


def start_round(state: ExecutorState) -> None:
    """Start a reconciliation by queuing its reads: open orders, trades and funding, then balances and positions."""
    reads: list[Command] = []
    for instrument_id, instrument in state.instruments.items():
        if instrument.is_listed_at_venue:
            reads.append(ReadOrders(instrument_id))

        # Until book and venue have agreed once, the book has placed nothing, so no trade can be its own.
        if instrument.is_listed_at_venue and instrument.first_reconciled_at != 0:
            reads.append(ReadTrades(instrument_id, instrument.trades_booked_until - READ_OVERLAP_NS))
            if instrument.market.kind == "perpetual":
                reads.append(ReadFunding(instrument_id, instrument.funding_booked_until - READ_OVERLAP_NS))

    state.reconcile_reads = [*reads, ReadHoldings()]
    state.reconcile_started_at = state.now
    state.reconcile_read_failures = 0
    state.skipped_instruments = set()


def on_read_done(state: ExecutorState, result: object) -> None:
    """Advance a reconciliation to its next read. After the last one, compare the venue's holdings with the book's."""
    del state.reconcile_reads[:1]
    state.reconcile_read_failures = 0
    if isinstance(result, Holdings):
        _finish_round(state, result)


def on_read_failed(state: ExecutorState) -> None:
    """Count a failed read of a reconciliation.

    An instrument's read is skipped if it keeps failing, so that the others are still checked. The account's never is.
    """
    state.reconcile_read_failures += 1
    instrument = state.instruments.get(instrument_of(state.reconcile_reads[0]))
    if instrument is None:  # the read is about the whole account
        return

    instrument_id = instrument.market.instrument
    has_failed_before = instrument.reads_failing_since != 0 or instrument_id in state.skipped_instruments
    if has_failed_before or state.reconcile_read_failures >= MAX_FAILURES:
        state.skipped_instruments.add(instrument_id)
        on_read_done(state, None)


def _finish_round(state: ExecutorState, holdings: Holdings) -> None:
    """Finish a reconciliation: report what differs for the second time, record what agrees, and schedule the next."""
    mismatches: list[VenueMismatch] = []
    for instrument_id, instrument in state.instruments.items():
        _track_failing_reads(state, instrument, was_skipped=instrument_id in state.skipped_instruments)
        reserved_by_open_orders = holdings.locked.get(instrument_id, ZERO)
        mismatches += _reconcile_instrument(state, instrument, reserved_by_open_orders)

    # The balance is compared only if no other difference halts the book.
    is_halted = any(mismatch.halts for mismatch in mismatches)
    balance = None if is_halted else _comparable_balance(state.instruments.values(), holdings)
    balance_mismatch = None if balance is None else _reconcile_balance(state, balance)
    if balance_mismatch:
        mismatches.append(balance_mismatch)

    _report_repeated_mismatches(state, mismatches)

    # A deposit is reported once. The new balance is then the reference.
    if balance_mismatch and balance_mismatch in state.confirmed_mismatches:
        del state.rounds_by_mismatch[balance_mismatch]
        state.expected_balance = None
        balance_mismatch = None

    if not is_halted:
        for instrument in state.instruments.values():
            _record_agreement(state, instrument, None if balance_mismatch else balance)
    state.reconciled_at = state.now
    state.inventory = inventory.build_inventory(state)  # lists the venue's positions and orders, to confirm a kill
    state.next_reconcile_at = state.now + _next_round_delay_ns(state)


def _track_failing_reads(state: ExecutorState, instrument: TradedInstrument, *, was_skipped: bool) -> None:
    """Record since when reconciliations have had to skip an instrument, because the venue fails its reads."""
    if not was_skipped:
        instrument.reads_failing_since = 0
    elif instrument.reads_failing_since == 0:  # the venue answers other reads, so it may have dropped this market
        instrument.reads_failing_since = state.now
        state.schedule_markets_read()


def _report_repeated_mismatches(state: ExecutorState, mismatches: Iterable[VenueMismatch]) -> None:
    """Count how many reconciliations in a row have found each mismatch, and report it when a second one confirms it.

    One finding is not enough, because a trade between two reads looks like a difference.
    """
    state.rounds_by_mismatch = {mismatch: state.rounds_by_mismatch.get(mismatch, 0) + 1 for mismatch in mismatches}
    for mismatch, rounds in state.rounds_by_mismatch.items():
        if rounds == ROUNDS_TO_CONFIRM:
            log.report_mismatch(state, mismatch)


def _reconcile_instrument(
    state: ExecutorState, instrument: TradedInstrument, locked_quantity: Decimal
) -> list[VenueMismatch]:
    """Return all differences between book and venue in one instrument. Open orders lock `locked_quantity` there."""
    mismatches = list(markets.trading_obstacles(instrument, state.now))
    if not instrument.is_listed_at_venue:
        return mismatches

    # In a market that is down, a stuck order is no surprise, and does not halt the book. Missing trades always do.
    is_market_up = instrument.is_reachable and instrument.market.status == "trading"
    stuck = order_mismatches.stuck_orders(state, instrument)
    mismatches += [replace(mismatch, halts=is_market_up or mismatch.kind == "trades") for mismatch in stuck]
    mismatches += order_mismatches.unwatched_stops(instrument, state.now)
    mismatches += order_mismatches.orders_not_in_log(instrument)
    mismatches += _reconcile_position(state, instrument, locked_quantity)

    # At a split, a broker may change the stops itself.
    may_be_split = instrument.pending_actions or instrument.share_count_status == "differs"
    if instrument.is_reachable and not may_be_split:
        mismatches += order_mismatches.reconcile_altered_stops(state, instrument)
    return mismatches


def _next_round_delay_ns(state: ExecutorState) -> int:
    """Return how long to wait for the next reconciliation. It comes sooner while something is in doubt."""
    instruments = state.instruments.values()
    if any(map(_do_closing_orders_await_holdings, instruments)):
        return FAST_POLL_NS

    # A difference that only one round has found needs a second round to confirm it.
    has_new_mismatch = any(rounds < ROUNDS_TO_CONFIRM for rounds in state.rounds_by_mismatch.values())
    is_holding_in_doubt = any(
        instrument.unexplained_change or instrument.shortfall or instrument.share_count_status == "differs"
        for instrument in instruments
    )
    return POLL_NS if has_new_mismatch or is_holding_in_doubt or state.skipped_instruments else RECONCILE_NS


def _do_closing_orders_await_holdings(instrument: TradedInstrument) -> bool:
    """Return whether stops and exits are held back until the account's holdings have confirmed the position.

    Without that, they might open an opposite position. Spot needs no confirmation: it cannot sell more than is there.
    """
    awaits_holdings = instrument.market.kind != "spot" and not instrument.is_closable_quantity_known

    # The wait does not count if the instrument cannot be read anyway, or if closing orders are safe without the
    # holdings, as they are under the venue's reduce-only flag.
    return awaits_holdings and instrument.is_reachable and not instrument.can_rely_on_position


def _record_agreement(state: ExecutorState, instrument: TradedInstrument, balance: Decimal | None) -> None:
    """Log `AccountReconciled` if book and venue agree on an instrument: once a day, or when a restart must know of it.

    `balance` is the account's balance, or None if it could not be compared or differs.
    """
    is_day_old = state.now - instrument.last_reconciled_at >= NS_PER_DAY
    sets_reference_balance = state.expected_balance is None and balance is not None
    settles_lost_order = _may_have_traded_unseen(instrument)

    # The event also sets how far the account's shares may change without a trade. While the book holds some, any change
    # suggests a stock split. While it is flat, any change is the account owner's business.
    tolerance = ZERO if instrument.position != ZERO else UNLIMITED
    changes_tolerance = instrument.has_shares and instrument.split_suspicion_threshold != tolerance
    is_worth_logging = is_day_old or sets_reference_balance or settles_lost_order or changes_tolerance

    is_holding_explained = instrument.unexplained_change == ZERO and instrument.share_count_status != "differs"
    if is_worth_logging and _is_settled_and_reachable(instrument) and is_holding_explained:
        instrument_id = instrument.market.instrument
        log.write_event(
            state,
            AccountReconciled,
            derived_id(instrument_id, f"{state.book}/reconciled", state.now),
            instrument_id,
            venue_time=instrument.trades_booked_until,
            balance=balance,
            other_holding=plain(instrument.account_holding - instrument.position),
        )


def _is_settled_and_reachable(instrument: TradedInstrument) -> bool:
    """Return whether the book's position is settled, so that it can be compared with the venue's."""
    is_settled = instrument.is_up_to_date or instrument.first_reconciled_at == 0
    return instrument.is_reachable and not instrument.pending_actions and is_settled


def _may_have_traded_unseen(instrument: TradedInstrument) -> bool:
    """Return whether an order was lost since book and venue agreed, at a venue that may have forgotten its trades."""
    is_crypto_exchange = instrument.market.kind == "spot"  # shares at a broker have the kind "margin"
    if is_crypto_exchange:  # these keep their trade history; only brokers clear it
        return False
    return any(
        placement.status == "lost" and placement.changed_at > instrument.last_reconciled_at
        for placement in instrument.ended_placements.values()
    )


def _reconcile_position(
    state: ExecutorState, instrument: TradedInstrument, locked_quantity: Decimal
) -> Iterator[VenueMismatch]:
    """Yield a difference if the account lacks some of the position, or holds more that may be the book's.

    This also updates how far the position can be relied on, and books transfers by the account's owner. Open orders
    lock `locked_quantity` of the account's holding.
    """
    # Until book and venue have agreed once, the executor has placed nothing. So no order of its own can have changed
    # the position unseen, and only the starting position is checked.
    if instrument.first_reconciled_at == 0:
        instrument.is_closable_quantity_known = True
        yield from _starting_position_mismatch(instrument)
        return

    # Whatever the owner's sell orders lock cannot back the book's position.
    locked_by_owner = max(locked_quantity - _locked_by_book(instrument), ZERO)
    _track_unexplained_lock(instrument, locked_by_owner, state.now)

    # After a lost order, a change of the holding may be its fill, and so cannot be put down to the owner.
    has_lost_order = _may_have_traded_unseen(instrument)
    change = instrument.account_holding - instrument.owner_holding - instrument.position
    available = instrument.account_holding - locked_by_owner - (instrument.owner_holding if has_lost_order else ZERO)
    shortfall = abs(instrument.position) - backed_quantity(instrument.position, available)
    may_be_missed_fill = change != ZERO and has_lost_order
    is_intact = shortfall == ZERO and not may_be_missed_fill
    _update_closable_quantity(instrument, shortfall, is_intact=is_intact)

    instrument_id = instrument.market.instrument
    if not _is_settled_and_reachable(instrument):  # there is no news either way, so what has been reported stands
        reported = (mismatch for mismatch in state.confirmed_mismatches if mismatch.instrument == instrument_id)
        yield from (mismatch for mismatch in reported if mismatch.kind == "position")
    elif share_count.suggests_split(instrument):
        instrument.share_count_status = "differs"
        yield share_count.describe_mismatch(instrument)
    elif not is_intact:
        mismatch = _describe_position(instrument, available, locked_by_owner, has_lost_order=has_lost_order)
        _record_shortfall_if_repeated(state, instrument, mismatch, shortfall)
        yield mismatch
    else:
        _book_owner_transfer(state, instrument, change)
        instrument.shortfall = ZERO


def _track_unexplained_lock(instrument: TradedInstrument, locked_by_others: Decimal, now: int) -> None:
    """Record since when the venue has locked coins that no open order of the book or the account's owner explains."""
    if locked_by_others == ZERO or instrument.owner_orders:
        instrument.coins_reserved_by_unknown_since = 0
    elif instrument.coins_reserved_by_unknown_since == 0:
        instrument.coins_reserved_by_unknown_since = now


def _update_closable_quantity(instrument: TradedInstrument, shortfall: Decimal, *, is_intact: bool) -> None:
    """Record what the account's holdings show about whether closing orders may be sent, and for how much.

    `shortfall` is how much of the book's position the account lacks. `is_intact` says that it lacks nothing, and that
    no fill can have been missed.
    """
    placements = instrument.working_placements.values()
    if shortfall == ZERO:  # the whole position is there to be closed
        instrument.is_closable_quantity_known = True

    # The recorded shortfall, by which stops and exits are cut, grows only after a second finding. It shrinks at once,
    # except while an entry is open, whose unbooked fill could hide it.
    if all(placement.order.role != "entry" for placement in placements):
        instrument.shortfall = min(instrument.shortfall, shortfall)

    # The holdings vouch for the position only if no order is in flight, being canceled, or has an unbooked fill.
    are_orders_settled = all(placement.is_open_and_booked for placement in placements)
    instrument.do_fresh_holdings_cover_position = is_intact and are_orders_settled


def _book_owner_transfer(state: ExecutorState, instrument: TradedInstrument, change: Decimal) -> None:
    """Book a `change` of the holding that no trade explains as the owner's transfer, if two rounds in a row saw it."""
    if change != ZERO and change == instrument.unexplained_change:
        instrument_id = instrument.market.instrument
        event_id = derived_id(instrument_id, f"{state.book}/transfer", state.now)
        log.write_event(state, OtherHoldingChanged, event_id, instrument_id, quantity=plain(change), reason="transfer")

    # This is computed anew, because the event has added the change to the owner's holding.
    instrument.unexplained_change = instrument.account_holding - instrument.owner_holding - instrument.position


def _locked_by_book(instrument: TradedInstrument) -> Decimal:
    """Return the quantity that the book's sell orders lock at the venue, including those that the log lacks."""
    placements = instrument.working_placements.values()
    tracked = total(placement.remaining for placement in placements if placement.params.side == "sell")
    reports = instrument.orders_missing_from_log or ()
    return tracked + total(report.quantity - report.filled for report in reports if report.side == "sell")


def _describe_position(
    instrument: TradedInstrument, available: Decimal, locked_by_owner: Decimal, *, has_lost_order: bool
) -> VenueMismatch:
    """Describe that the book's position is not the quantity `available` at the venue, and what to do about it."""
    text = f"the book holds {plain(instrument.position)}, the venue {plain(available)}"
    if locked_by_owner != ZERO:
        text += " that other orders do not lock"
        advice = "Cancel those orders at the venue."
    elif has_lost_order:
        advice = MAY_HAVE_FILLED
    else:
        advice = (
            "Look in the venue's history for a transfer or a trade, and undo it."
            f" Or take the position out of the book with {WRITE_OFF_COMMAND}."
        )
    return VenueMismatch("position", instrument.market.instrument, text, advice)


def _starting_position_mismatch(instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield a difference if the account's holding is unexplained, before book and venue have ever agreed."""
    # At this stage, the owner's holding is what the settings declare. The account should have no more than that,
    # and a position in the log must be the difference between the two.
    book_holding = instrument.account_holding - instrument.owner_holding
    is_position_wrong = instrument.position not in (ZERO, book_holding)
    is_unexplained = _holds_more_than_declared(instrument) or is_position_wrong
    if not is_unexplained or not _is_settled_and_reachable(instrument):
        return

    # Open orders of the book's prove that it has traded here before, so its log must have lost records.
    if instrument.orders_missing_from_log:
        subject = "the executor's log"
        advice = LOST_FILLS_ADVICE
    else:
        subject = "the book"
        advice = (
            "If the book has opened it, `fills` has lost records: see docs/runbook.md#lost-topic."
            " Otherwise close it at the venue, or list it under `other_holdings` of the account."
            " A book with paper fills needs a new name."
        )
    text = f"{subject} holds {plain(instrument.position)}, the venue {plain(book_holding)}"
    yield VenueMismatch("position", instrument.market.instrument, text, advice)


def _holds_more_than_declared(instrument: TradedInstrument) -> bool:
    """Return whether the account holds a tradable quantity that the owner's declared holding does not account for."""
    holding = instrument.account_holding
    declared_quantity = backed_quantity(instrument.owner_holding, holding)  # as far as the account really has it
    return abs(holding) - declared_quantity >= instrument.market.lot_size


def _record_shortfall_if_repeated(
    state: ExecutorState, instrument: TradedInstrument, mismatch: VenueMismatch, shortfall: Decimal
) -> None:
    """Record that the account lacks `shortfall` of the position, if the previous reconciliation has found the same.

    Stops and exits are from then on sized to the position less `instrument.shortfall`.
    """
    were_coins_just_reserved = state.now < instrument.coins_reserved_by_unknown_since + POLL_NS
    if were_coins_just_reserved:
        # Another executor's stop may have reserved them, and not yet be among the venue's open orders. So the earlier
        # finding is forgotten, and two more reconciliations must agree.
        state.rounds_by_mismatch.pop(mismatch, None)
    elif mismatch in state.rounds_by_mismatch:
        if shortfall > instrument.shortfall:
            for order in instrument.orders.values():
                order.failures = 0  # they failed because they were too large
        instrument.is_closable_quantity_known = True
        instrument.shortfall = shortfall


def _comparable_balance(instruments: Iterable[TradedInstrument], holdings: Holdings) -> Decimal | None:
    """Return the account's balance in the quote currency, or None while the book's trades cannot account for it."""
    tradable = [instrument for instrument in instruments if instrument.is_listed_at_venue]
    if not tradable or not all(map(_is_settled_and_reachable, tradable)):
        return None

    # The owner's perpetuals move the balance, and brokers settle open positions without a trade that shows it.
    for instrument in tradable:
        kind = instrument.market.kind
        has_owner_perpetuals = kind == "perpetual" and instrument.owner_holding != ZERO
        has_broker_position = kind not in ("spot", "perpetual") and instrument.account_holding != ZERO
        if has_owner_perpetuals or has_broker_position:
            return None
    return plain(holdings.balances.get(tradable[0].market.quote, ZERO))


def _reconcile_balance(state: ExecutorState, balance: Decimal) -> VenueMismatch | None:
    """Return the difference between the venue's balance and the expected one, or None if that is small or explained.

    If a corporate action explains it, the expected balance is cleared, so that the venue's becomes the reference.
    """
    if state.expected_balance is None:
        return None

    # Venues round amounts in their own ways, so a small fraction of the account is tolerated.
    instruments = state.instruments.values()
    expected = state.expected_balance + booking.cost_of_perpetuals(instruments)
    account_size = max(abs(expected), *(abs(instrument.cost) for instrument in instruments))
    tolerance = account_size * BALANCE_TOLERANCE
    drift = balance - expected
    if abs(drift) <= tolerance:
        return None

    # The cash of a corporate action, such as a dividend, arrives on a day that is not known here. Any share of it
    # counts, since tax may be withheld.
    expected_since = state.now - MAX_PAYMENT_DELAY_NS
    state.unpaid_actions = [action for action in state.unpaid_actions if action.observed_at > expected_since]
    cash_in_same_direction = total(action.cash for action in state.unpaid_actions if action.cash * drift > ZERO)
    if abs(drift) <= abs(cash_in_same_direction) + tolerance:
        state.expected_balance = None
        return None

    market = next(instrument.market for instrument in instruments if instrument.is_listed_at_venue)
    text = f"the balance is {balance} {market.quote}, but the book's trades lead to {plain(expected)}"
    advice = "Look for a transfer, interest or a charge at the venue. Change the book's `cash` if it should count."
    return VenueMismatch("balance", market.instrument, text, advice, halts=False)
