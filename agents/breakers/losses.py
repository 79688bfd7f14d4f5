"""The circuit breakers on drawdown, daily loss and loss over 24 hours.

Equity is checked only after all prices with the same timestamp have arrived. Before that it mixes new prices with old
ones, and the loss on one leg of a hedge would look real.
"""

from math import inf

import numpy as np

from quorum.agents import agenda, valuation
from quorum.agents.breakers.board import is_open, trip
from quorum.agents.breakers.windows import SLOTS, add_to_window, fall_pct, has_as_high, window_max
from quorum.agents.desk import Desk
from quorum.agents.ingestion.late_bars import are_bars_due, are_fills_due
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import FillMarkup
from quorum.ledger.order_states import SIGN
from quorum.market.frame import Floats, Ints
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled

SLOT_NS = NS_PER_DAY // SLOTS


def follow_price(desk: Desk, instrument: InstrumentState, before: float) -> None:
    """Update the running estimate of equity after an instrument's price has moved from `before`.

    If the estimate is below a loss limit, schedule an immediate check of the breakers.
    """
    state = desk.breakers
    if instrument.name in desk.active:
        state.equity += state.equity_per_point.get(instrument.name, 0.0) * (instrument.market.price - before)

    # That step is not enough if the price is an exchange rate, or if a fill was valued at its own price.
    priced_at, multiple = instrument.fill_markup
    if instrument.index in desk.rates.converted_by or multiple != 1.0:
        instrument.fill_markup = FillMarkup(priced_at, _price_multiple(instrument))
        _estimate_equity(desk)

    if state.equity < state.equity_floor:
        agenda.decide_at(desk, desk.now)


def apply_ticks(desk: Desk, gains: Floats, times: Ints) -> int:
    """Do what `follow_price` does for many ticks, up to the first that may trip a breaker. Return how many that are.

    `gains` has the change of equity with each tick, and `times` has when each was observed, in ns.
    """
    state = desk.breakers
    settings = desk.book.breakers
    equity = np.concatenate(([state.equity], gains)).cumsum()  # in the same order as `follow_price` adds them

    # A new peak raises the floor, so each tick is compared with the highest equity before it.
    most_loss_pct = min(settings.max_drawdown_pct or inf, settings.max_rolling_loss_pct or inf, 100.0)
    floors = np.maximum((1.0 - most_loss_pct / 100.0) * np.maximum.accumulate(equity), state.equity_floor)
    may_trip = (equity < floors)[1:]
    count = int(may_trip.argmax()) if may_trip.any() else len(gains)

    # Only the equity at the end of a moment can be a peak.
    ends_moment = times[:count] > np.concatenate(([desk.now], times))[:count]
    if ends_moment.any():
        state.equity = float(equity[:count][ends_moment].max())
        note_peak(desk, desk.now)
    state.equity = equity.item(count)
    return count


def follow_fill(instrument: InstrumentState, fill: OrderFilled) -> None:
    """Value a newly filled quantity at its fill price until a newer market price arrives.

    Otherwise a purchase after an upward gap would be valued at the old price, and look like a loss.
    """
    market = instrument.market
    held = instrument.position_on(SIGN[fill.side])
    if held and fill.occurred_at > market.priced_at and market.price > 0.0:
        new_share = min(float(fill.quantity / held), 1.0)
        multiple = new_share * float(fill.price) / market.price + (1 - new_share) * _price_multiple(instrument)
        instrument.fill_markup = FillMarkup(market.priced_at, multiple)


def _price_multiple(instrument: InstrumentState) -> float:
    """Return the multiple of the last price at which a position is valued. It is 1 unless a fill is newer."""
    priced_at, multiple = instrument.fill_markup
    return multiple if priced_at == instrument.market.priced_at else 1.0


def before_time_passes(desk: Desk, until: int) -> None:
    """Note that the present equity lasts until a later time, in ns.

    A punctual backtest sets no timer for the end of the day, so its daily loss restarts here.
    """
    state = desk.breakers
    if 0 < state.day_end < until and desk.is_punctual:
        _estimate_equity(desk)
        state.day_start_equity = state.equity
        state.day_end = desk.day_end(until - 1)
        set_floor(desk)
    note_peak(desk, until)


def note_peak(desk: Desk, until: int) -> None:
    """Update the high-water marks from which drawdown and rolling loss are measured, using the current equity.

    `until` is the time, in ns, up to which that equity was valid. Nothing changes while live bars or fills for the
    current timestamp are still expected.
    """
    if desk.has_late_bars and (are_bars_due(desk, desk.active) or are_fills_due(desk)):
        return

    state = desk.breakers
    peaks = state.recent_peaks
    has_window = desk.book.breakers.max_rolling_loss_pct
    slot = until // SLOT_NS
    # Usually equity is no new high, neither of all time nor of the rolling window's present slot.
    if state.equity <= state.peak_equity and (not has_window or has_as_high(peaks, slot, state.equity)):
        return

    peak_before = state.peak_equity
    recent_before = peaks[0][1] if peaks else 0.0  # the window's first value is its highest
    state.peak_equity = max(state.peak_equity, state.equity)
    recent = 0.0
    if has_window:
        add_to_window(peaks, max(desk.now // SLOT_NS, slot - 1), state.equity)
        recent = window_max(peaks, slot)

    # The equity at which a breaker trips depends on these two peaks.
    if (state.peak_equity, recent) != (peak_before, recent_before):
        set_floor(desk)


def check_equity(desk: Desk) -> None:
    """Trip the loss breakers whose limits are exceeded. Then, if the trading day has ended, restart the daily loss."""
    state = desk.breakers
    _estimate_equity(desk)
    for name, mark, limit in _armed_breakers(desk):
        loss_pct = fall_pct(state.equity, mark)
        if loss_pct > limit:
            trip(desk, name, loss_pct)
            if name == "daily_loss":
                # While it is open, only a later day's loss trips it again; see `_armed_breakers`.
                state.tripped_day_end = state.day_end

    if desk.now >= state.day_end:
        state.day_start_equity = state.equity
        state.day_end = desk.day_end()
        if not desk.is_punctual:
            agenda.set_timer(desk, state.day_end)
    set_floor(desk)


def restart_tripped(desk: Desk) -> None:
    """Measure each tripped loss breaker from the current equity, or it would trip again as soon as it resets."""
    state = desk.breakers
    _estimate_equity(desk)
    if "drawdown" in state.restrictions:
        state.peak_equity = state.equity
    if "daily_loss" in state.restrictions:
        state.day_start_equity = state.equity
    if "rolling_loss" in state.restrictions:
        state.recent_peaks.clear()


def set_floor(desk: Desk) -> None:
    """Store the equity level below which the first of the loss breakers would trip, in `desk.breakers.equity_floor`."""
    floors = [mark * (1.0 - limit / 100.0) for _, mark, limit in _armed_breakers(desk) if mark > 0.0]
    desk.breakers.equity_floor = max(floors, default=-inf)


def loss_pct_of(desk: Desk, name: str) -> float:
    """Return the current drawdown or daily loss in percent, for the breaker named `drawdown` or `daily_loss`."""
    state = desk.breakers
    return max(fall_pct(state.equity, state.peak_equity if name == "drawdown" else state.day_start_equity), 0.0)


def _armed_breakers(desk: Desk) -> list[tuple[str, float, float]]:
    """Return the breakers that may trip, each with the equity that it measures from and its limit.

    The loss on a day's last bar halts the next day. That day has its own loss, although the breaker is open.
    """
    state = desk.breakers
    settings = desk.book.breakers
    rows = (
        ("drawdown", state.peak_equity, settings.max_drawdown_pct),
        ("daily_loss", state.day_start_equity, settings.max_daily_loss_pct),
        ("rolling_loss", window_max(state.recent_peaks, desk.now // SLOT_NS), settings.max_rolling_loss_pct),
    )
    is_new_day = state.tripped_day_end < state.day_end
    return [
        (name, mark, limit)
        for name, mark, limit in rows
        if limit is not None
        if not is_open(desk, name) or (name == "daily_loss" and is_new_day)
    ]


def _estimate_equity(desk: Desk) -> None:
    """Add up equity anew, in floats, and note how it changes with each price."""
    prices = valuation.pair_prices(desk)
    equity = float(desk.accounts.cash)
    for currency, balance in desk.accounts.balances.items():
        equity += float(balance.cash) * float(desk.rates.of(currency, prices))

    desk.breakers.equity_per_point = {}
    for name in desk.active:
        instrument = desk.instruments[name]
        units = float(instrument.position.quantity) * float(instrument.spec.multiplier)
        if instrument.index in desk.rates.foreign:
            units *= float(desk.rates.at(instrument.index, prices))
        desk.breakers.equity_per_point[name] = units
        equity += units * instrument.market.price * _price_multiple(instrument)
    desk.breakers.equity = equity


def adapt(desk: Desk, before: Book) -> None:
    """Adjust the loss breakers' baselines after a change of settings.

    A deposit or withdrawal leaves each loss the same in percent. A newly enabled limit starts from the current equity.
    """
    _estimate_equity(desk)
    state = desk.breakers
    # The change of the setting `cash` is the deposit or the withdrawal.
    equity_before = state.equity - float(desk.book.cash - before.cash)
    factor = state.equity / equity_before if equity_before > 0.0 else 1.0

    state.peak_equity = state.peak_equity * factor if before.breakers.max_drawdown_pct else state.equity
    state.day_start_equity = state.day_start_equity * factor if before.breakers.max_daily_loss_pct else state.equity
    peaks = state.recent_peaks if before.breakers.max_rolling_loss_pct else []
    state.recent_peaks = [(slot, peak * factor) for slot, peak in peaks]
    set_floor(desk)
