"""Hands the venue's answer to a command, or the failure of that call, to the modules that deal with it."""

from quorum.agents.executor import markets, pacing, prices, reconcile, reports, share_count, trades, unlogged
from quorum.agents.executor.constants import FAST_POLL_NS, POLL_NS, RECONCILE_NS
from quorum.agents.executor.messages import (
    Amend,
    Cancel,
    Command,
    Find,
    Identify,
    Place,
    ReadFunding,
    ReadHoldings,
    ReadMarkets,
    ReadOrders,
    ReadQuote,
    ReadTrades,
    VenueAnswer,
    VenueFailure,
    instrument_of,
)
from quorum.agents.executor.state import ExecutorState
from quorum.ledger.money import ZERO
from quorum.schemas.venue import Quote


def on_answer(state: ExecutorState, answer: VenueAnswer) -> None:
    """Apply the venue's answer to the last command, or the failure of that call."""
    command = answer.command
    result = answer.result
    if isinstance(result, Quote) and min(result.bid, result.ask) <= 0:  # an empty order book is no price
        result = VenueFailure()

    pacing.update_backoffs(state, command, result)
    if isinstance(command, Cancel | Amend):
        reports.schedule_repeat_cancel(state, command)

    # An answer also advances the reconciliation if it is for the read that the round needs next.
    is_reconcile_read = False
    if state.reconcile_reads:
        needed_type_and_subject = pacing.backoff_key(state, state.reconcile_reads[0])
        is_reconcile_read = pacing.backoff_key(state, command) == needed_type_and_subject

    if isinstance(result, VenueFailure):
        if result.unreadable:
            _on_unreadable(state, command, result)
        if isinstance(command, Place | ReadQuote):  # the venue may have suspended or dropped the market
            _recheck_markets_soon(state)
        if is_reconcile_read:
            reconcile.on_read_failed(state)
        return

    _apply_result(state, answer)
    if is_reconcile_read:
        reconcile.on_read_done(state, result)

    # Any answer may reveal whose a waiting trade is, so booking is tried again in every instrument.
    for instrument in state.instruments.values():
        trades.book_trades(state, instrument)


def _recheck_markets_soon(state: ExecutorState) -> None:
    """Schedule a new read of the venue's list of markets, at least `RECONCILE_NS` after the last one.

    That download takes seconds, so it starts only after a short delay, in which a stop can be sent.
    """
    recheck_at = max(state.markets_read_at + RECONCILE_NS, state.now + FAST_POLL_NS)
    state.schedule_markets_read(after_last_read_ns=recheck_at - state.markets_read_at)


def _on_unreadable(state: ExecutorState, command: Command, failure: VenueFailure) -> None:
    """Handle an answer that the adapter did not understand: block entries, and go on protecting the position.

    Such an answer never proves that an order or a trade is absent.
    """
    markets.ban_entries_after_unreadable(state, instrument_of(command), failure.unreadable)

    match command:
        case ReadTrades(instrument_id):
            trades.on_incomplete_trades(state, state.instruments[instrument_id], failure.trades)
        case ReadOrders(instrument_id):  # without the list of open orders, each is looked up by itself
            for placement in state.instruments[instrument_id].working_placements.values():
                placement.next_lookup_at = min(placement.next_lookup_at, placement.looked_up_at + POLL_NS)
        case Place((params, *_)) if params.order_type == "stop":
            # The answer may have been a rejection, which leaves the position without a stop. Where a duplicate would be
            # harmless, the stop is marked so that it counts as failed as soon as one lookup does not find it.
            # A stop that replaces another needs no such haste, since the old one protects the position.
            instrument = state.instruments[params.instrument]
            placement = instrument.working_placements[params.id]
            is_moved_stop = bool(placement.order.request.replaces) and not placement.order.is_accepted
            placement.seems_rejected = instrument.is_duplicate_stop_harmless and not (
                placement.is_resent or is_moved_stop
            )


def _apply_result(state: ExecutorState, answer: VenueAnswer) -> None:  # noqa: C901 # one case per command
    """Hand the result of a call that the venue has answered to the module that deals with it."""
    result = answer.result
    match answer.command:
        case Place(placements):
            reports.on_orders_sent(state, placements, result)
        case Find(params):
            unlogged.on_lookup(state, params, result)
        case Identify(instrument_id, venue_order_id):
            reports.on_client_id(state, state.instruments[instrument_id], venue_order_id, result)
        case ReadMarkets():
            markets.on_markets(state, result)
        case ReadOrders(instrument_id):
            unlogged.on_open_orders(state, state.instruments[instrument_id], result)
        case ReadTrades(instrument_id):
            trades.on_trades(state, state.instruments[instrument_id], result)
        case ReadFunding(instrument_id):
            trades.on_funding(state, state.instruments[instrument_id], result)
        case ReadHoldings():
            state.buying_power_read_at = state.now
            state.buying_power = result.buying_power
            for instrument_id, instrument in state.instruments.items():
                instrument.account_holding = result.positions.get(instrument_id, ZERO)
                instrument.holdings_answer_number = state.answer_number
                share_count.on_holdings(state, instrument)
        case ReadQuote(instrument_id):
            prices.on_quote(state.instruments[instrument_id], result, state.now)
