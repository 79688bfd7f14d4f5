"""Books fills, fees and funding from the venue's trade history, or from a statement once that has expired.

Event ids are derived from that history, so a trade is booked once however often it is listed. A trade from none of the
book's orders belongs to the account's owner. It is booked only as far as it eats into the book's own position.
`attribution.py` decides whose a trade is.
"""

from collections.abc import Sequence
from decimal import Decimal

from msgspec.structs import replace

from quorum.agents.executor import actions, attribution, log
from quorum.agents.executor.attribution import is_fee_in_traded_coin, placement_of
from quorum.agents.executor.calls import PlannedOrder
from quorum.agents.executor.constants import POLL_NS, READ_OVERLAP_NS
from quorum.agents.executor.instrument import TradedInstrument, UnbookedTrade
from quorum.agents.executor.orders import TrackedPlacement, is_order_of_book
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import COST_STEP, ONE, ZERO, plain, quantize
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import EXTERNAL, FundingPaid, OrderFilled, PositionAdjusted
from quorum.schemas.events.placements import OtherHoldingChanged
from quorum.schemas.venue import FundingReport, TradeReport

MIN_ANNOUNCED_READ_GAP_NS = NS_PER_S // 4
"""The reads of trades that the venue's announcements cause are at least this far apart."""
EVENT_ID_MEMORY_NS = 120 * NS_PER_MIN
"""Booked ids are kept for two hours, because MetaTrader's old trades seem an hour younger when summer time ends."""


def on_trade_announced(instrument: TradedInstrument) -> None:
    """Poll the venue's trades sooner, because its stream has announced a fill.

    The announcement itself is never booked, so a lost or false one costs only time.
    """
    if instrument.working_placements:
        earliest_read_at = instrument.trades_read_at + MIN_ANNOUNCED_READ_GAP_NS
        instrument.next_trades_read_at = min(instrument.next_trades_read_at, earliest_read_at)
        instrument.has_announced_trade = True


def on_trades(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Handle the venue's list of an instrument's trades: book the new ones, and schedule the next read.

    A trade that matches no order stays in `unbooked_trades` until it is clear whose it is.
    """
    _queue_new_trades(state, instrument, trades)

    # The list may lag behind the venue's stream. If an announced trade is not in it, an entry may have filled, and
    # would need its stop.
    lacks_announced_trade = instrument.has_announced_trade and not instrument.unbooked_trades
    may_lack_entry_fill = lacks_announced_trade and any(
        placement.order.role == "entry" for placement in instrument.working_placements.values()
    )

    instrument.trades_read_at = state.now
    instrument.trades_answer_number = state.answer_number
    instrument.has_announced_trade = False
    book_trades(state, instrument)
    instrument.is_position_stale = False
    _schedule_trades_read(state, instrument, may_lack_entry_fill=may_lack_entry_fill)
    _forget_booked_history(instrument, state.command_sent_at)

    # A placement that the venue does not know might still have traded. With every trade booked, it counts as lost.
    if not instrument.unbooked_trades:
        for placement in list(instrument.working_placements.values()):
            log.advance_placement(state, placement, "trades_read")


def _schedule_trades_read(state: ExecutorState, instrument: TradedInstrument, *, may_lack_entry_fill: bool) -> None:
    """Set when the venue's trades are read next: sooner than usual while a fill is known of, but not booked.

    `may_lack_entry_fill` says that the venue has announced a trade, perhaps an entry's, that its list did not have.
    """
    placements = instrument.working_placements.values()
    lagging = [placement for placement in placements if placement.reported_filled > placement.booked_quantity]
    if lagging:
        instrument.next_trades_read_at = state.next_poll_at(max(placement.changed_at for placement in lagging))
    else:
        instrument.next_trades_read_at = state.now + (NS_PER_S if may_lack_entry_fill else POLL_NS)


def _forget_booked_history(instrument: TradedInstrument, read_sent_at: int) -> None:
    """Drop what was kept to recognize trades that are booked now, after a read of the venue's trades."""
    # Once everything is booked, later reads need not go back before this one. The client ids that were looked up to
    # identify trades can go too, except those of open orders that the log lacks.
    if instrument.is_up_to_date:
        instrument.trades_booked_until = max(instrument.trades_booked_until, read_sent_at)
        reports = instrument.orders_missing_from_log or ()
        instrument.client_id_by_venue_id = {report.venue_order: report.id for report in reports}
    forget_old_event_ids(instrument)


def on_incomplete_trades(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Book what is safe from a list of trades that the adapter could parse only in part, and have the position checked.

    `trades` are the rows that it could parse.
    """
    # A running reconciliation does not retry the read of a skipped instrument. It goes on to the account's holdings,
    # for which a stop may be waiting.
    if trades:
        state.skipped_instruments.add(instrument.market.instrument)

    for trade in trades:
        # Trades of unknown orders wait for a complete list. So does an exit larger than the booked position, because
        # its entry may be among the missing rows.
        placement = placement_of(instrument, trade)
        if placement is None:
            continue
        if placement.order.role != "entry" and trade.quantity > instrument.closable_quantity(trade.side):
            continue

        # A new trade is booked at once, so that an entry gets its stop. A reconciliation then checks the position.
        event_id = _event_id(state.book, instrument, "fill", trade.id)
        was_queued = event_id in instrument.unbooked_trades
        _queue_new_trades(state, instrument, [trade])
        if event_id in instrument.unbooked_trades and not was_queued:
            _report_incomplete_trades(state, instrument, trade)
            book_trades(state, instrument)
            instrument.mark_position_stale()
            state.next_reconcile_at = min(state.next_reconcile_at, state.now)


def _report_incomplete_trades(state: ExecutorState, instrument: TradedInstrument, trade: TradeReport) -> None:
    """Alert the operator that a trade is booked from an incomplete list, but only once until book and venue agree."""
    is_already_reported = instrument.may_lack_trades  # logging the mismatch below sets it
    if not is_already_reported:
        text = "fills are being booked from a list of trades that is only partly understood"
        advice = "Check that the position at the venue is the book's, and that all of it has a stop."
        log.report_mismatch(state, VenueMismatch("trades", trade.instrument, text, advice, halts=False))


def _queue_new_trades(state: ExecutorState, instrument: TradedInstrument, trades: Sequence[TradeReport]) -> None:
    """Add the new trades to `unbooked_trades`, where they wait until it is clear whose they are."""
    oldest_at = instrument.trades_booked_until - READ_OVERLAP_NS  # older ones may be booked and forgotten
    for trade in trades:
        event_id = _event_id(state.book, instrument, "fill", trade.id)
        if event_id in instrument.booked_at_by_event_id:
            _book_coin_fee(state, instrument, trade)  # a crash may have come between the fill and its fee
            continue
        is_booked_as_owners = _event_id(state.book, instrument, "other", trade.id) in instrument.booked_at_by_event_id
        if is_booked_as_owners or trade.at < oldest_at or event_id in instrument.unbooked_trades:
            continue

        if placement_of(instrument, trade) is None:
            if (
                trade.at <= instrument.first_reconciled_at
            ):  # the holding on which book and venue first agreed includes it
                continue
            instrument.schedule_stop_search()  # it may come from a stop that the log lacks
        instrument.unbooked_trades[event_id] = UnbookedTrade(trade, state.now, state.answer_number)


def on_funding(state: ExecutorState, instrument: TradedInstrument, payments: Sequence[FundingReport]) -> None:
    """Book new funding payments, except what is due to positions that the account's owner holds outside the book."""
    # A payment waits until all earlier trades are booked, since they decide the book's fraction of it.
    since = instrument.funding_booked_until - READ_OVERLAP_NS
    until = min((unbooked.trade.at for unbooked in instrument.unbooked_trades.values()), default=NEVER)
    for payment in sorted(payments, key=lambda payment: payment.at):
        event_id = _event_id(state.book, instrument, "funding", payment.id)
        # The book places nothing before its first reconciliation, so earlier payments are the owner's.
        is_new = event_id not in instrument.booked_at_by_event_id and payment.at > instrument.first_reconciled_at
        if is_new and since <= payment.at < until:
            # The book gets the fraction of the account's position that was its own at the time of the payment.
            newest_first = reversed(instrument.funding_fractions)
            fraction = next((change.fraction for change in newest_first if change.starts_at <= payment.at), ONE)
            amount = payment.amount if fraction == ONE else quantize(payment.amount * fraction, COST_STEP)
            if amount != ZERO:
                log.write_event(state, FundingPaid, event_id, payment.instrument, payment.at, amount=plain(amount))

    # The venue's list is complete only up to the time at which it was requested.
    requested_at = state.command_sent_at
    instrument.funding_booked_until = max(instrument.funding_booked_until, min(requested_at, until))

    # Older payments are never booked, so of the fractions from before `since` only the last is still needed.
    old_count = sum(change.starts_at < since for change in instrument.funding_fractions)
    del instrument.funding_fractions[: max(old_count - 1, 0)]


def book_trades(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Book pending trades in time order, stopping at the first that cannot be attributed yet.

    Then end the placements whose trades are all booked.
    """
    for event_id, unbooked in sorted(instrument.unbooked_trades.items(), key=_booking_order_key):
        trade = unbooked.trade
        placement = placement_of(instrument, trade)
        if placement:
            if actions.fill_awaits_split(state, instrument, placement, unbooked):
                break
            if trade.quantity >= placement.remaining:  # an entry's last fill activates its attached stop
                track_attached_stop(state, instrument, placement, placement.params.quantity)
            _log_fill(state, instrument, event_id, trade, placement)
        elif attribution.is_origin_unclear(state, instrument, unbooked):
            break
        else:
            _book_unmatched_trade(state, instrument, event_id, trade)
        del instrument.unbooked_trades[event_id]

    # A placement is done once its trades add up to its quantity, or to what had filled when the venue ended it.
    for placement in list(instrument.working_placements.values()):
        final_quantity = placement.reported_filled if placement.status == "ending" else placement.params.quantity
        if placement.booked_quantity >= final_quantity:
            log.advance_placement(state, placement, "trades_add_up")


def _booking_order_key(item: tuple[str, UnbookedTrade]) -> tuple[int, int, str]:
    """Return the key that sorts trades by time, and then by id. Shorter ids come first, as smaller numbers do."""
    event_id, unbooked = item
    return unbooked.trade.at, len(event_id), event_id


def book_missed_trade(
    state: ExecutorState, instrument: TradedInstrument, trade: TradeReport, placement: TrackedPlacement
) -> None:
    """Book a trade that the venue no longer lists, and that an operator has copied from a statement."""
    log.accept_order(state, placement.order)
    if trade.quantity >= placement.remaining:  # an entry's last fill activates its attached stop
        track_attached_stop(state, instrument, placement, placement.params.quantity)
    _log_fill(state, instrument, fill_id(state, instrument, trade.id), trade, placement)


def fill_id(state: ExecutorState, instrument: TradedInstrument, trade_id: str) -> str:
    """Return the id of the event that books the venue's trade with this id."""
    return _event_id(state.book, instrument, "fill", trade_id)


def track_attached_stop(
    state: ExecutorState, instrument: TradedInstrument, entry: TrackedPlacement, quantity: Decimal
) -> None:
    """Log the stop that was sent attached to an entry as a placement of its own, so that its status is tracked.

    Nothing is logged if the entry has no attached stop, or if that stop is tracked already or ended long ago.
    """
    stop = entry.attached_stop
    client_id = entry.params.stop_id
    if stop is None or instrument.find_placement(client_id):
        return

    # Even if the book has ended the stop order, its attached placement may turn up at the venue. Only the latest
    # ended stops are remembered for that.
    if not stop.is_ended or stop.request.id in instrument.ended_stops:
        planned = PlannedOrder(stop, "stop", quantity, trigger_price=entry.params.stop_price)
        log.record_placement(state, planned, client_id, state.now)


def _book_unmatched_trade(
    state: ExecutorState, instrument: TradedInstrument, event_id: str, trade: TradeReport
) -> None:
    """Book a trade that no known placement has made.

    What closes some of the book's position becomes a fill. The rest changes the account owner's holding.
    """
    market = instrument.market
    client_id = instrument.client_id_by_venue_id.get(trade.venue_order, "")
    instrument.has_someone_else_acted = True

    # An order of the book's that the log lacks closes the book's position first. Anyone else's closes it last.
    if is_order_of_book(state.book, client_id):
        book_quantity = min(trade.quantity, instrument.closable_quantity(trade.side))
        text = (
            f"trade {trade.id} ({trade.side} {plain(trade.quantity)}) is the book's, but its order is not in the log,"
            " as after a restore from a backup"
        )
        advice = "The book's equity lacks it. If it has left a position, close that at the venue and cancel its stop."
        if book_quantity == trade.quantity:
            advice = "It has reduced the position. Check at the venue that whatever remains has a stop."
        log.report_mismatch(state, VenueMismatch("trades", trade.instrument, text, advice))
    else:
        book_quantity = attribution.quantity_taken_from_book(instrument, trade)

    owner_change = attribution.holding_change(market, trade)
    if book_quantity != ZERO:
        # The book pays its share of the fee. A fee in the traded coin comes out of the owner's holding instead.
        fee = ZERO
        if not is_fee_in_traded_coin(market, trade):
            fee = quantize(trade.fee * book_quantity / trade.quantity, COST_STEP)
        _log_fill(state, instrument, event_id, replace(trade, quantity=book_quantity, fee=fee), None)
        owner_change -= SIGN[trade.side] * book_quantity
    if owner_change != ZERO:
        log.write_event(
            state,
            OtherHoldingChanged,
            _event_id(state.book, instrument, "other", trade.id),
            trade.instrument,
            trade.at,
            quantity=plain(owner_change),
            reason="trade",
        )


def _log_fill(
    state: ExecutorState,
    instrument: TradedInstrument,
    event_id: str,
    trade: TradeReport,
    placement: TrackedPlacement | None,
) -> None:
    """Log a trade as a fill, with its fee in the book's currency. `placement` is None if no known order has made it."""
    is_fee_in_coin = is_fee_in_traded_coin(instrument.market, trade)
    is_fee_in_third_currency = (
        trade.fee != ZERO and trade.fee_currency != instrument.market.quote and not is_fee_in_coin
    )
    if is_fee_in_third_currency:
        fee_currency_price = trade.fee_price or ZERO
    elif is_fee_in_coin:
        fee_currency_price = trade.price
    else:
        fee_currency_price = ONE

    log.write_event(
        state,
        OrderFilled,
        event_id,
        trade.instrument,
        trade.at,
        cause=placement.params.id if placement else "",
        order=placement.order.request.id if placement else f"{EXTERNAL}{trade.id}",
        side=trade.side,
        quantity=plain(trade.quantity),
        price=plain(trade.price),
        fee=plain(trade.fee * fee_currency_price),
        leaves_quantity=plain(max(placement.order.remaining - trade.quantity, ZERO)) if placement else ZERO,
        liquidity="maker" if trade.is_maker else "taker",
        fee_currency=trade.fee_currency if is_fee_in_third_currency else "",
    )
    _book_coin_fee(state, instrument, trade)

    instrument.quote_read_at = 0  # a price from before this trade must trigger nothing
    if placement:
        placement.order.failures = 0

        # A market or immediate-or-cancel order has closed the position, whose stop was canceled to make room for it.
        # An earlier executor may have put that stop back while it could not write to the log, so it is searched for.
        if placement.is_immediate and instrument.position == ZERO:
            instrument.schedule_stop_search()

    if fee_currency_price == ZERO:
        text = f"trade {trade.id} cost {trade.fee} {trade.fee_currency}, which has no price and was booked as 0"
        advice = f"Have the venue charge fees in {instrument.market.quote}."
        log.report_mismatch(state, VenueMismatch("fee", trade.instrument, text, advice))


def _book_coin_fee(state: ExecutorState, instrument: TradedInstrument, trade: TradeReport) -> None:
    """Reduce the position by a fee that the venue has charged in the traded coin, unless that is booked already."""
    event_id = _event_id(state.book, instrument, "fee", trade.id)
    if not is_fee_in_traded_coin(instrument.market, trade) or event_id in instrument.booked_at_by_event_id:
        return
    placement = placement_of(instrument, trade)
    if placement:  # the fee of anyone else's trade is the owner's
        log.write_event(
            state,
            PositionAdjusted,
            event_id,
            trade.instrument,
            trade.at,
            order=placement.order.request.id,
            quantity=plain(-trade.fee),
            price=plain(trade.price),
            reason="fee",
        )


def forget_old_event_ids(instrument: TradedInstrument) -> None:
    """Drop the ids of booked trades and payments that are too old for the venue to list again."""
    booked_until = instrument.trades_booked_until
    if instrument.market.kind == "perpetual":
        booked_until = min(booked_until, instrument.funding_booked_until)

    keep_after = booked_until - EVENT_ID_MEMORY_NS
    booked = instrument.booked_at_by_event_id.items()
    instrument.booked_at_by_event_id = {event_id: at for event_id, at in booked if at > keep_after}


def _event_id(book: str, instrument: TradedInstrument, kind: str, venue_id: str) -> str:
    """Return the id of the event that books a trade, a fee or a payment. It is the same each time that is listed."""
    return f"{book}/{instrument.market.instrument}/{kind}/{venue_id}"
