"""Keeps the market's time apart from the book's clock while a command or a fill is ahead of a backlog of prices.

Such an input moves the clock past prices that the book has yet to see. As in a stream processor, a *watermark* then
says how far the prices have come. Equity and its baselines follow the watermark, so a fill counts only once the prices
have reached its time. Until the backlog ends, equity is neither marked nor judged, and no gap in the data is measured.
"""

from bisect import insort

from quorum.agents import agenda
from quorum.agents.breakers import faults, losses
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import UnpricedFill, Watermark
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.execution import OrderFilled

LATE_FILL_NS = 10 * NS_PER_S
"""How long after a backlog the loss breakers wait for the fill of a stop that its prices have passed."""


def on_backlog(desk: Desk, backlog: BacklogFound) -> None:
    """Leave the market's time where it is, if the next record is ahead of the backlog's prices."""
    if not backlog.is_overtaken:
        return
    state = desk.breakers
    if state.watermark:
        state.watermark.until = max(state.watermark.until, backlog.until)
    else:
        state.watermark = Watermark(at=desk.now, until=backlog.until)
    agenda.set_timer(desk, backlog.until)


def on_fill(desk: Desk, instrument: InstrumentState, fill: OrderFilled) -> None:
    """Count a booked fill in the breakers' equity, or keep it for later if the market's time has not reached it."""
    filled_at = min(fill.occurred_at, desk.now)  # a venue's clock may be fast
    unpriced = UnpricedFill(filled_at, instrument.name, SIGN[fill.side] * fill.quantity, float(fill.price))

    watermark = desk.breakers.watermark
    if watermark and filled_at > watermark.at:
        insort(watermark.early_fills, unpriced)
    elif desk.watches_losses:
        losses.value_at_fill_price(desk, unpriced)


def before_clock_moves(desk: Desk, now: int) -> None:
    """Let the market's time pass with the book's clock, unless prices from before `now` are still to come."""
    watermark = desk.breakers.watermark
    if watermark is None:
        if desk.watches_losses:
            losses.before_time_passes(desk, now)
    elif now >= watermark.until:
        advance_watermark(desk, watermark, now)
        desk.breakers.watermark = None
        agenda.mark_all_dirty(desk)  # the checks that were put off are due now


def advance_watermark(desk: Desk, watermark: Watermark, to: int) -> None:
    """Move the watermark forward to the time `to`, and count the fills and restarts on the way, each at its time."""
    while (next_at := next_deferred_at(watermark)) <= to:
        _pass_time(desk, watermark, next_at)
        if next_at == watermark.restart_at:
            losses.restart(desk, watermark.restarted_breakers)
            watermark.restarted_breakers = []
            watermark.restart_at = NEVER
        else:
            _count_fill(desk, watermark.early_fills.pop(0))
    _pass_time(desk, watermark, to)


def skip_to(watermark: Watermark, to: int) -> None:
    """Move the watermark over ticks that were applied in bulk. Nothing may be deferred to a time among them."""
    watermark.at = to


def next_deferred_at(watermark: Watermark) -> int:
    """Return the time of the first fill or restart of a loss breaker that the watermark has not reached, or `NEVER`."""
    first_fill_at = watermark.early_fills[0].filled_at if watermark.early_fills else NEVER
    return min(first_fill_at, watermark.restart_at)


def has_passed_stop(desk: Desk) -> bool:
    """Return whether an instrument's last price lies beyond the stop of a position that is still open."""
    for name in desk.active_instruments:
        instrument = desk.instruments[name]
        for lot in instrument.orders.lots.values():
            stop = lot.stop.price if lot.quantity and lot.stop else None
            if stop and lot.side * (instrument.market.price - float(stop)) <= 0.0:
                return True
    return False


def _pass_time(desk: Desk, watermark: Watermark, to: int) -> None:
    if to > watermark.at:
        if desk.watches_losses:
            losses.before_time_passes(desk, to)
        watermark.at = to


def _count_fill(desk: Desk, fill: UnpricedFill) -> None:
    """Compare an early fill with the prices of its own time, and add it to the breakers' equity."""
    instrument = desk.instruments.get(fill.instrument)
    if instrument is None:  # new settings have removed it
        return
    faults.clear_suspect_fills(instrument, until=fill.filled_at)
    if desk.watches_losses:
        losses.value_at_fill_price(desk, fill)
        losses.recompute_equity(desk)
