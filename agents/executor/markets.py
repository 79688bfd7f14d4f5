"""Tracks changes of the venue's lot sizes, ticks and trading status, and removes positions that an operator writes off.

A problem with one instrument does not halt the book: the other instruments keep trading.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from quorum.agents.executor.log import end, report, write
from quorum.agents.executor.messages import ReadMarkets
from quorum.agents.executor.state import (
    FILTERS_NS,
    RECONCILE_NS,
    WRITE_OFF_COMMAND,
    ExecutorState,
    TradedInstrument,
    VenueMismatch,
)
from quorum.agents.executor.tasks import Rank, VenueCall
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.money import FINEST_TICK, plain, total
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.events.execution import OrderCanceled, PositionAdjusted
from quorum.schemas.venue import Market

LIMITS = ("lot_size", "tick_size", "min_quantity", "max_quantity", "min_notional")
UNREADABLE_NS = 15 * NS_PER_MIN
WRITE_OFF = f"If it is gone for good, run {WRITE_OFF_COMMAND}."


def delisted(instrument: Instrument) -> Market:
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


def task(state: ExecutorState) -> VenueCall:
    """Schedule the next fetch of the venue's lot sizes, ticks and trading status.

    It is due at once after a rejected order, every minute while a position or an order is stuck, and otherwise rarely.
    """
    if state.markets_at <= state.now:
        return VenueCall(Rank.RECHECK, ReadMarkets())

    closed = (
        instrument
        for instrument in state.instruments.values()
        if instrument.market.status != "trading" or instrument.failing_since
    )
    is_stuck = any(instrument.position or instrument.orders for instrument in closed)
    return VenueCall(Rank.POLL, ReadMarkets(), state.markets_read_at + (RECONCILE_NS if is_stuck else FILTERS_NS))


def on_markets(state: ExecutorState, listed: Sequence[Market]) -> None:
    """Store the venue's current lot sizes, ticks and minimums. If they changed, retry the rejected orders at once."""
    known = {market.instrument: market for market in listed}
    for key, instrument in state.instruments.items():
        old = instrument.market
        new = known.get(key) or replace(instrument.market, status="delisted")
        if new == old:
            continue

        changes = [f"{name} {plain(getattr(new, name))}" for name in LIMITS if getattr(new, name) != getattr(old, name)]
        if changes and instrument.is_listed:
            advice = "Stops and exits follow it. Run `quorum venue check BOOK.yaml`, or entries may be rejected."
            report(state, VenueMismatch("market", key, f"the venue now has {', '.join(changes)}", advice, halts=False))
        if not instrument.is_listed:
            instrument.forgotten = None  # it is listed again, and its open orders have yet to be read
        instrument.market = new

        # The position is compared anew, and orders that failed under the old rules get another try.
        instrument.doubt()
        state.round = []
        state.reconcile_at = 0
        for order in instrument.orders.values():
            order.failures = 0
            order.unplaced = 0
            order.retry_at = 0

    state.markets_read_at = state.now
    state.markets_at = NEVER


def on_unreadable(state: ExecutorState, instrument_id: str, answer: str) -> None:
    """Block entries for a while after a venue response that cannot be parsed.

    Only the response's instrument is blocked, or all instruments if the response was about the account.
    """
    for key, instrument in state.instruments.items():
        if instrument_id in ("", key):
            if instrument.unreadable_until <= state.now:
                advice = "Check the position at the venue. Stops stay; entries resume 15 minutes after the last one."
                report(state, VenueMismatch("market", key, answer, advice, halts=False))
            instrument.unreadable_until = state.now + UNREADABLE_NS


def trouble(state: ExecutorState, instrument: TradedInstrument) -> Iterator[VenueMismatch]:
    """Yield the problem that keeps an instrument from trading, if any, such as a halt or a delisting at the venue."""
    key = instrument.market.instrument
    status = instrument.market.status
    if status != "trading":
        advice = f"Its stops and exits wait, and the other instruments trade on. {WRITE_OFF}"
        text = f"the venue has {status} it"
        if instrument.has_shares and instrument.position and not instrument.is_listed:
            holdings = f"the book holds {plain(instrument.position)}, the venue {plain(instrument.held)}"
            text += f" or renamed it: {holdings} by this name"
        yield VenueMismatch("market", key, text, advice, halts=False)
    elif _is_silent(state, instrument):
        advice = f"Check its position and its stop at the venue; the executor's log has the error. {WRITE_OFF}"
        yield VenueMismatch("market", key, "the venue does not answer questions about it", advice, halts=False)
    elif instrument.entry_ban:
        advice = "Nothing is opened in it. Run `quorum venue check BOOK.yaml`."
        yield VenueMismatch("market", key, instrument.entry_ban, advice, halts=False)


def _is_silent(state: ExecutorState, instrument: TradedInstrument) -> bool:
    return 0 < instrument.failing_since < state.now - RECONCILE_NS


def release(state: ExecutorState, instrument: TradedInstrument) -> None:
    """Remove a position from the accounts without trading, as an operator has asked.

    This waits until its orders are canceled and their fills are booked, unless the venue makes that impossible.
    """
    request = next(iter(instrument.releases.values()))

    # Waiting is useless if the venue does not say what became of the orders, unless one is still listed as open.
    unknown = (
        each for each in state.lasting if each.instrument == request.instrument and each.kind in ("order", "trades")
    )
    rests = any(placed.status == "canceling" and not placed.unlisted_at for placed in instrument.live.values())
    is_stuck = not instrument.is_listed or _is_silent(state, instrument) or (any(unknown) and not rests)
    if (instrument.live or not instrument.is_steady) and instrument.opened_at and not is_stuck:
        return

    if unlisted := total(map(instrument.unlisted, instrument.live.values())):
        text = f"the book's orders have traded {plain(unlisted)} whose prices the venue does not list"
        advice = "The write-off's price counts instead. Compare the venue's statement, and correct the book's `cash`."
        report(state, VenueMismatch("trades", request.instrument, text, advice, halts=False))

    change = {
        "quantity": plain(-instrument.position),
        "price": request.price,
        "reason": "write_off",
        "order": request.id,
    }
    write(state, PositionAdjusted, f"{request.id}/released", request.instrument, 0, cause=request.id, **change)
    for order in list(instrument.orders.values()):
        end(state, order, OrderCanceled, "written off")
    instrument.forgotten = None
    state.reconcile_at = 0
