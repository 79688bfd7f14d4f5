"""The circuit breakers on drawdown, daily loss and loss over 24 hours.

Each price updates a cheap estimate of equity, and compares it with one threshold for all three limits. A breaker
trips only after all prices with the same timestamp have arrived. Before that, equity mixes new prices with old ones,
and the loss on one side of a hedge would look real. Times are the market's, which may lag the book's clock.
"""

from collections.abc import Sequence
from decimal import Decimal
from math import inf

import numpy as np

from quorum.agents import agenda, valuation
from quorum.agents.breakers.board import is_open, record_if_over_limit, trip
from quorum.agents.breakers.windows import SLOTS, VALUE, add_to_window, fall_pct, is_within_slot_high, slide_and_get_max
from quorum.agents.desk import Desk
from quorum.agents.ingestion.late_bars import are_bars_due, are_fills_due
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.breakers import Breakers, FillMarkup, UnpricedFill
from quorum.ledger.money import ZERO
from quorum.market.frame import Floats, Ints
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book

SLOT_NS = NS_PER_DAY // SLOTS
LOSS_BREAKERS = "drawdown", "daily_loss", "rolling_loss"
NO_MARKUP = FillMarkup()

# The estimate of equity


def apply_price(desk: Desk, instrument: InstrumentState, price_before: float) -> None:
    """Update the running estimate of equity for a new price. Ask for a decision if a loss limit may be broken."""
    state = desk.breakers
    market = instrument.market

    # The first price of a new day ends the old one, because a backlog has no clock events. Otherwise a book with live
    # bars leaves that to its decision, which waits for the day's last bars.
    begins_day = market.priced_at > state.day_end > 0 and desk.now > state.day_end
    if begins_day and (desk.now < state.catching_up_until or not desk.has_late_bars):
        _end_day_by_price(desk, min(market.priced_at, desk.now))

    # Behind the watermark, an instrument may still have a position that an early fill has closed.
    if instrument.name in desk.active_instruments or state.watermark:
        state.equity += state.equity_per_point.get(instrument.name, 0.0) * (market.price - price_before)

    # That step is not enough if the price is an exchange rate, which revalues other positions. Nor is it if a recent
    # fill was valued at its fill price, as a multiple of the old market price. Equity is then added up anew.
    needs_recompute = instrument.index in desk.rates.converted_by
    markup = instrument.fill_markup
    if markup != NO_MARKUP:
        instrument.fill_markup = _markup_at_new_price(instrument, price_before)
        needs_recompute |= markup.multiple != 1.0 or instrument.fill_markup.multiple != 1.0
    if needs_recompute:
        recompute_equity(desk)

    if state.equity < state.equity_trip_threshold:
        agenda.decide_at(desk, desk.now)


def apply_ticks(desk: Desk, equity_changes: Floats, times: Ints) -> int:
    """Apply many ticks to the estimate of equity and to its peaks, up to the first that may trip a loss breaker.

    Return the number of ticks applied; the caller must process the others one by one. Both arrays have one item for
    each tick: what it adds to equity, and the market's time with it.
    """
    state = desk.breakers
    market_time = state.market_time(desk.now)
    settings = desk.book.breakers

    # Item n is the equity before tick n. The floats are added in the order of single ticks, so they round alike.
    equity = np.concatenate(([state.equity], equity_changes)).cumsum()

    # A breaker trips below the threshold. A new peak raises that, so the tighter of the limits on a fall from a peak is
    # also applied to the highest equity before each tick. A limit that is off is None.
    max_loss_pct = min(settings.max_drawdown_pct or inf, settings.max_rolling_loss_pct or inf, 100.0)
    floors = np.maximum((1.0 - max_loss_pct / 100.0) * np.maximum.accumulate(equity), state.equity_trip_threshold)
    needs_step = (equity < floors)[1:]

    # Only the equity at the end of a moment can be a peak. That is the equity before a tick with a later time.
    begins_moment = times > np.concatenate(([market_time], times[:-1]))
    if desk.has_late_bars:  # whether a new peak counts then depends on the bars that are missing at its time
        needs_step |= begins_moment & (equity[:-1] > _lowest_peak(desk))
    count = int(needs_step.argmax()) if needs_step.any() else len(equity_changes)

    begins_moment = begins_moment[:count]
    if begins_moment.any():
        state.equity = float(equity[:count][begins_moment].max())  # only for `_update_peaks`, which reads it there
        _update_peaks(desk, market_time)
    state.equity = equity.item(count)
    return count


def _lowest_peak(desk: Desk) -> float:
    """Return the equity above which there is a new high, of all time or of the rolling window's present time slot."""
    state = desk.breakers
    if not desk.book.breakers.max_rolling_loss_pct:
        return state.peak_equity
    slot, slot_high = state.recent_peaks[-1] if state.recent_peaks else (0, -inf)
    return min(state.peak_equity, slot_high) if slot == state.market_time(desk.now) // SLOT_NS else -inf


def value_at_fill_price(desk: Desk, fill: UnpricedFill) -> None:
    """Value a newly filled quantity at its fill price until a market price from after the fill arrives.

    Otherwise a purchase after an upward gap would be valued at the old price, and look like a loss.
    """
    instrument = desk.instruments[fill.instrument]
    market = instrument.market
    later_quantity = sum((later.quantity for later in _early_fills(desk) if later.instrument == instrument.name), ZERO)
    position = instrument.position.quantity - later_quantity
    has_increased = position * fill.quantity > ZERO
    if not (has_increased and fill.filled_at > market.priced_at and market.price > 0.0):
        return

    # The whole position gets one multiple of the market price: the weighted mean of the fill's and the earlier one.
    earlier = _markup_of(instrument)
    share = min(float(fill.quantity / position), 1.0)
    instrument.fill_markup = FillMarkup(
        market.priced_at,
        multiple=share * fill.price / market.price + (1 - share) * earlier.multiple,
        new_share=share + (1 - share) * earlier.new_share,
        filled_at=max(fill.filled_at, earlier.filled_at),
    )


def _markup_of(instrument: InstrumentState) -> FillMarkup:
    """Return how a position is valued relative to the last price. A markup holds only for the price that it names."""
    markup = instrument.fill_markup
    return markup if markup.priced_at == instrument.market.priced_at else NO_MARKUP


def _markup_at_new_price(instrument: InstrumentState, price_before: float) -> FillMarkup:
    """Return what is left of a position's markup after a new price: nothing, unless that is from before the fill.

    Such a late price revalues only the quantity that was held at its time.
    """
    market = instrument.market
    markup = instrument.fill_markup
    if market.priced_at >= markup.filled_at or market.price <= 0.0:
        return NO_MARKUP
    old_share = 1.0 - markup.new_share
    value_of_new_share = (markup.multiple - old_share) * price_before
    return markup._replace(priced_at=market.priced_at, multiple=old_share + value_of_new_share / market.price)


def _early_fills(desk: Desk) -> Sequence[UnpricedFill]:
    """Return the booked fills that the market's time has not reached."""
    watermark = desk.breakers.watermark
    return watermark.early_fills if watermark else ()


def recompute_equity(desk: Desk) -> None:
    """Add up the breakers' estimate of equity anew, in floats, and store what it gains per point of each price."""
    fx_prices = valuation.pair_prices(desk)
    equity = float(desk.accounts.cash)
    for currency, balance in desk.accounts.balances.items():
        equity += float(balance.cash) * float(desk.rates.of(currency, fx_prices))

    equity_per_point = {}
    for name in desk.active_instruments:
        instrument = desk.instruments[name]
        per_point = _per_point(desk, instrument, instrument.position.quantity, fx_prices)
        equity_per_point[name] = per_point

        # The multiple values a fill that is newer than the last price at its fill price.
        equity += per_point * instrument.market.price * _markup_of(instrument).multiple

    # A fill that the market's time has not reached is taken back, at its own price.
    for fill in _early_fills(desk):
        if traded := desk.instruments.get(fill.instrument):
            per_point = _per_point(desk, traded, fill.quantity, fx_prices)
            equity_per_point[traded.name] = equity_per_point.get(traded.name, 0.0) - per_point
            equity += per_point * (fill.price - traded.market.price * _markup_of(traded).multiple)

    desk.breakers.equity = equity
    desk.breakers.equity_per_point = equity_per_point


def _per_point(desk: Desk, instrument: InstrumentState, quantity: Decimal, fx_prices: dict[int, float]) -> float:
    """Return what a signed quantity gains, in the book's currency, if the instrument's price rises by 1."""
    per_point = float(quantity) * float(instrument.spec.multiplier)
    if instrument.index in desk.rates.foreign:
        per_point *= float(desk.rates.at(instrument.index, fx_prices))
    return per_point


# The baselines from which losses are measured


def before_time_passes(desk: Desk, until: int) -> None:
    """Update the baselines of the loss breakers with the present equity, before the market's time is `until`."""
    state = desk.breakers

    # A punctual desk, which is a backtest whose bars are all on time, sets no timer for the end of the day. So its
    # daily loss restarts here.
    passes_day_end = 0 < state.day_end < until  # `day_end` is 0 until the first day has begun
    if passes_day_end and desk.is_backtest_without_late_bars:
        recompute_equity(desk)
        _begin_day(desk, until)
    elif passes_day_end and state.watermark:
        _end_day_by_price(desk, until)
    _update_peaks(desk, until)


def _end_day_by_price(desk: Desk, at: int) -> None:
    """End a day that no clock event has ended, and begin that of the time `at`. Two days' losses must not add up."""
    state = desk.breakers

    # A breaker that resets with the day would be closed again by now. Any other still has to trip.
    if desk.book.breakers.reset("daily_loss") != "day_end":
        record_if_over_limit(desk, "daily_loss", fall_pct(state.equity, state.day_start_equity))
    _begin_day(desk, at)
    agenda.set_timer(desk, state.day_end)


def _begin_day(desk: Desk, at: int) -> None:
    """Measure the daily loss from the present estimate of equity, for the day of the time `at`."""
    state = desk.breakers
    state.day_start_equity = state.equity
    state.day_end = desk.day_end(after=at - 1)  # the first end of a day at or after `at`
    _recompute_trip_threshold(desk)


def _update_peaks(desk: Desk, until: int) -> None:
    """Raise the high-water marks of drawdown and of the 24-hour loss to the present equity, which lasts to `until`.

    The marks of the last 24 hours are a queue of (time slot, equity), highest first. A slot is `SLOT_NS` long.
    """
    state = desk.breakers
    window = state.recent_peaks
    has_rolling_limit = desk.book.breakers.max_rolling_loss_pct
    last_slot = until // SLOT_NS

    # Usually equity is no new high, neither of all time nor of the rolling window's present time slot.
    is_within_peak = state.equity <= state.peak_equity
    if is_within_peak and (not has_rolling_limit or is_within_slot_high(window, last_slot, state.equity)):
        return

    # While bars or fills of this moment are missing, equity mixes old prices with new ones and may show a false peak.
    if desk.has_late_bars and (are_bars_due(desk, desk.active_instruments) or are_fills_due(desk)):
        return

    peak_before = state.peak_equity
    rolling_peak_before = window[0][VALUE] if window else 0.0
    state.peak_equity = max(state.peak_equity, state.equity)
    rolling_peak = 0.0
    if has_rolling_limit:
        # Equity that lasts across a gap, such as a weekend, is dated near the gap's end. It is still recent then.
        add_to_window(window, max(state.market_time(desk.now) // SLOT_NS, last_slot - 1), state.equity)
        rolling_peak = slide_and_get_max(window, last_slot)

    # The equity at which a breaker trips depends on these two peaks.
    if (state.peak_equity, rolling_peak) != (peak_before, rolling_peak_before):
        _recompute_trip_threshold(desk)


def restart_tripped(desk: Desk) -> None:
    """Measure each open loss breaker from the current equity, or it would trip again as soon as it resets."""
    _restart_at_present(desk, [name for name in LOSS_BREAKERS if name in desk.breakers.restrictions])


def _restart_at_present(desk: Desk, names: list[str]) -> None:
    """Measure these loss breakers from the equity of the present, which a backlog of prices may have yet to reveal."""
    restart(desk, names)
    watermark = desk.breakers.watermark
    if watermark and names:
        watermark.restarted_breakers = sorted({*watermark.restarted_breakers, *names})
        watermark.restart_at = desk.now


def restart(desk: Desk, names: list[str]) -> None:
    """Measure these loss breakers from the equity at the market's time."""
    state = desk.breakers
    recompute_equity(desk)
    if "drawdown" in names:
        state.peak_equity = state.equity
    if "daily_loss" in names:
        state.day_start_equity = state.equity
    if "rolling_loss" in names:
        state.recent_peaks.clear()


def adapt_baselines(desk: Desk, old_book: Book) -> None:
    """Adjust the equity from which each loss breaker measures, after a change of settings."""
    recompute_equity(desk)
    state = desk.breakers

    # A change of the setting `cash` is a deposit or a withdrawal. It must leave each loss the same in percent.
    equity_before = state.equity - float(desk.book.cash - old_book.cash)
    factor = state.equity / equity_before if equity_before > 0.0 else 1.0
    state.peak_equity *= factor
    state.day_start_equity *= factor
    state.recent_peaks = [(slot, peak * factor) for slot, peak in state.recent_peaks]

    # A limit that was off starts from the current equity.
    _restart_at_present(desk, [name for name in LOSS_BREAKERS if not old_book.breakers.limit(name)])
    _recompute_trip_threshold(desk)


# The limits


def check_equity(desk: Desk) -> None:
    """Trip the loss breakers whose limits are exceeded. Then, if the trading day has ended, restart the daily loss."""
    state = desk.breakers
    recompute_equity(desk)
    for name, baseline, limit_pct in _armed_breakers(desk):
        loss_pct = fall_pct(state.equity, baseline)
        if loss_pct > limit_pct:
            trip(desk, name, loss_pct)
            if name == "daily_loss":  # while it is open, only a later day's loss trips it again
                state.tripped_day_end = state.day_end

    if desk.now >= state.day_end:
        state.day_start_equity = state.equity
        state.day_end = desk.day_end()
        # A backtest whose bars are all on time needs no timer. It restarts the day when its clock passes the end.
        if not desk.is_backtest_without_late_bars:
            agenda.set_timer(desk, state.day_end)

    # A trip or a new day changes the equity below which the next loss breaker trips.
    _recompute_trip_threshold(desk)


def loss_pct_of(breakers: Breakers, name: str) -> float:
    """Return the current drawdown or daily loss in percent, for the breaker named `drawdown` or `daily_loss`."""
    baseline = breakers.peak_equity if name == "drawdown" else breakers.day_start_equity
    return max(fall_pct(breakers.equity, baseline), 0.0)


def _recompute_trip_threshold(desk: Desk) -> None:
    """Store the equity below which the first of the loss breakers would trip."""
    armed = _armed_breakers(desk)
    floors = [baseline * (1.0 - limit_pct / 100.0) for _, baseline, limit_pct in armed if baseline > 0.0]
    desk.breakers.equity_trip_threshold = max(floors, default=-inf)


def _armed_breakers(desk: Desk) -> list[tuple[str, float, float]]:
    """Return each loss breaker that may trip now, as its name, the equity that it measures from, and its limit in %."""
    state = desk.breakers
    settings = desk.book.breakers
    rolling_peak = slide_and_get_max(state.recent_peaks, state.market_time(desk.now) // SLOT_NS)
    loss_breakers = (
        ("drawdown", state.peak_equity, settings.max_drawdown_pct),
        ("daily_loss", state.day_start_equity, settings.max_daily_loss_pct),
        ("rolling_loss", rolling_peak, settings.max_rolling_loss_pct),
    )

    # An open breaker is not armed, with one exception. A loss on a day's last bar keeps the daily breaker open through
    # the next day, and that day's loss may trip it again.
    is_new_day = state.tripped_day_end < state.day_end
    return [
        (name, baseline, limit_pct)
        for name, baseline, limit_pct in loss_breakers
        if limit_pct is not None
        if not is_open(desk, name) or (name == "daily_loss" and is_new_day)
    ]
