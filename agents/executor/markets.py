"""Tracks changes of the venue's lot sizes, ticks and trading status, and removes positions that an operator writes off.

A problem with one instrument does not halt the book: the other instruments keep trading.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from quorum.agents.executor import log
from quorum.agents.executor.calls import Priority, VenueCall
from quorum.agents.executor.constants import RECONCILE_NS, WRITE_OFF_COMMAND
from quorum.agents.executor.instrument import TradedInstrument
from quorum.agents.executor.messages import ReadMarkets
from quorum.agents.executor.state import ExecutorState, VenueMismatch
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import FINEST_TICK, ZERO, plain, total
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderCanceled, PositionAdjusted
from quorum.schemas.venue import Market

FILTER_NAMES = ("lot_size", "tick_size", "min_quantity", "max_quantity", "min_notional")
MARKETS_POLL_NS = 15 * NS_PER_MIN
"""Trading filters are read at this interval while nothing is rejected. An exchange's list takes seconds to load."""
UNREADABLE_BAN_NS = 15 * NS_PER_MIN
WRITE_OFF_ADVICE = f"If it is gone for good, run {WRITE_OFF_COMMAND}."


def delisted_market(instrument: Instrument) -> Market:
    """Return a stand-in market for an instrument that the venue no longer lists, so that its trades can be booked."""
    return Market(
        instrument=instrument.id,
        kind=instrument.kind,
        base="",
        quote="",
        lot_size=instrument.lot_size,
        tick_size=instrument.tick_size or FINEST_TICK,
        multiplier=instrument.multiplier,
        status="delisted",
    )


def read_markets_call(state: ExecutorState) -> VenueCall:
    """Return the call that next reads the venue's lot sizes, ticks and trading status.

    It is due at once after a rejected order, every minute while a position or an order is stuck, and otherwise rarely.
    """
    if state.markets_recheck_at <= state.now:
        return VenueCall(Priority.RECHECK, ReadMarkets())

    untradable = (
        instrument
        for instrument in state.instruments.values()
        if instrument.market.status != "trading" or instrument.reads_failing_since != 0
    )
    is_stuck = any(instrument.position != ZERO or instrument.orders for instrument in untradable)
    interval_ns = RECONCILE_NS if is_stuck else MARKETS_POLL_NS
    return VenueCall(Priority.POLL, ReadMarkets(), state.markets_read_at + interval_ns)


def on_markets(state: ExecutorState, venue_markets: Sequence[Market]) -> None:
    """Store the venue's current lot sizes, ticks and minimums. If they changed, retry the rejected orders at once."""
    market_by_id = {market.instrument: market for market in venue_markets}
    for instrument_id, instrument in state.instruments.items():
        old = instrument.market
        new = market_by_id.get(instrument_id) or replace(old, status="delisted")
        if new == old:
            continue

        changed_filters = [name for name in FILTER_NAMES if getattr(new, name) != getattr(old, name)]
        if changed_filters and instrument.is_listed_at_venue:
            text = "the venue now has " + ", ".join(f"{name} {plain(getattr(new, name))}" for name in changed_filters)
            advice = "Stops and exits follow it. Run `quorum venue check BOOK.yaml`, or entries may be rejected."
            log.report_mismatch(state, VenueMismatch("market", instrument_id, text, advice, halts=False))
        if not instrument.is_listed_at_venue:  # it was delisted and is back
            instrument.orders_missing_from_log = None  # unknown until its open orders are read
        instrument.market = new

        # A new reconciliation starts at once, and orders that failed under the old rules get another try.
        instrument.mark_position_stale()
        state.reconcile_reads = []
        state.next_reconcile_at = 0
        for order in instrument.orders.values():
            order.failures = 0
            order.undelivered_tries = 0
            order.retry_at = 0

    state.markets_read_at = state.now
    state.markets_recheck_at = NEVER


def ban_entries_after_unreadable(state: ExecutorState, affected_id: str, answer_text: str) -> None:
    """Block entries for a while after a venue response that cannot be parsed, and alert when the ban begins.

    Only the instrument `affected_id` is blocked. That id is empty for a response about the account, which blocks all.
    """
    for instrument_id, instrument in state.instruments.items():
        if affected_id in ("", instrument_id):
            if instrument.unreadable_ban_until <= state.now:
                advice = "Check the position at the venue. Stops stay; entries resume 15 minutes after the last one."
                log.report_mismatch(state, VenueMismatch("market", instrument_id, answer_text, advice, halts=False))
            instrument.unreadable_ban_until = state.now + UNREADABLE_BAN_NS


def trading_obstacles(instrument: TradedInstrument, now: int) -> Iterator[VenueMismatch]:
    """Yield the problem that keeps an instrument from trading, if any, such as a halt or a delisting at the venue."""
    instrument_id = instrument.market.instrument
    status = instrument.market.status
    if status != "trading":
        advice = f"Its stops and exits wait, and the other instruments trade on. {WRITE_OFF_ADVICE}"
        text = f"the venue has {status} it"
        if instrument.has_shares and instrument.position != ZERO and not instrument.is_listed_at_venue:
            holdings = f"the book holds {plain(instrument.position)}, the venue {plain(instrument.account_holding)}"
            text += f" or renamed it: {holdings} by this name"
        yield VenueMismatch("market", instrument_id, text, advice, halts=False)
    elif _have_reads_failed_for_long(instrument, now):
        advice = f"Check its position and its stop at the venue; the executor's log has the error. {WRITE_OFF_ADVICE}"
        text = "the venue does not answer questions about it"
        yield VenueMismatch("market", instrument_id, text, advice, halts=False)
    elif instrument.entry_ban:
        advice = "Nothing is opened in it. Run `quorum venue check BOOK.yaml`."
        yield VenueMismatch("market", instrument_id, instrument.entry_ban, advice, halts=False)


def _have_reads_failed_for_long(instrument: TradedInstrument, now: int) -> bool:
    """Return whether the venue has been failing reads about an instrument for over a minute."""
    return instrument.reads_failing_since != 0 and instrument.reads_failing_since < now - RECONCILE_NS


def _must_write_off_wait(state: ExecutorState, instrument: TradedInstrument, instrument_id: str) -> bool:
    """Return whether a write-off has to wait, because the position may still change and the venue will say how."""
    may_still_change = instrument.working_placements or not instrument.is_up_to_date
    was_ever_reconciled = instrument.first_reconciled_at != 0  # the executor places nothing before that
    if not may_still_change or not was_ever_reconciled:
        return False

    is_unreachable = not instrument.is_listed_at_venue or _have_reads_failed_for_long(instrument, state.now)
    if is_unreachable:
        return False

    # Waiting is also useless if the venue does not say what became of the orders, unless it still lists one as open.
    # A pending write-off cancels every order, so one that is still open has the status `canceling`.
    is_outcome_unknown = any(
        mismatch.instrument == instrument_id and mismatch.kind in ("order", "trades")
        for mismatch in state.confirmed_mismatches
    )
    is_still_open = any(
        placement.status == "canceling" and placement.absent_from_open_orders_since == 0
        for placement in instrument.working_placements.values()
    )
    return is_still_open or not is_outcome_unknown


def write_off_when_ready(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Remove a position from the accounts without trading, as an operator has asked.

    This waits until its orders are canceled and their fills are booked, unless the venue makes that impossible.
    """
    request = next(iter(instrument.pending_write_offs.values()))  # the oldest
    if _must_write_off_wait(state, instrument, request.instrument):
        return

    placements = instrument.working_placements.values()
    unpriced_quantity = total(map(instrument.filled_without_trades, placements))
    if unpriced_quantity != ZERO:
        text = f"the book's orders have traded {plain(unpriced_quantity)} whose prices the venue does not list"
        advice = "The write-off's price counts instead. Compare the venue's statement, and correct the book's `cash`."
        log.report_mismatch(state, VenueMismatch("trades", request.instrument, text, advice, halts=False))

    log.write_event(
        state,
        PositionAdjusted,
        f"{request.id}/released",
        request.instrument,
        cause=request.id,
        quantity=plain(-instrument.position),
        price=request.price,
        reason="write_off",
        order=request.id,
    )
    for order in list(instrument.orders.values()):
        log.end_order(state, order, OrderCanceled, "written off")

    # The venue's open orders count as unread again, and a reconciliation is due at once.
    instrument.orders_missing_from_log = None
    state.next_reconcile_at = 0
