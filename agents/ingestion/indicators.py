"""Keeps the built-in indicators for stops, sizes and questions. A rule's `ema`, `rsi` and `atr` have the same values.

EMA, RSI and ATR have TA-Lib's values, and are plain means until their period is full (Wilder 1978, New Concepts in
Technical Trading Systems). The variance of returns has exponential weights (RiskMetrics 1996, section 5.2).

A *swing* is the price range of one day's number of bars. News of a crash or a surge is checked against the last two.
"""

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.sizing import LEAST_MOVE_TICKS
from quorum.agents.state.ingestion import MarketState
from quorum.ledger.money import ZERO, exact
from quorum.market.bars import Candle
from quorum.schemas.book.book import Book
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.fields import Regime
from quorum.series.define import Bar

ANCHOR_BARS = 30
"""Minimum number of bars over which a trend is measured."""
REGIME_BARS = 1000
"""Number of bars over which the usual variance is averaged."""
TURBULENT_RATIO = 1.5
"""Volatility, as a multiple of the usual one, above which a market is turbulent."""
_FIELDS_IN_PRICE_UNITS = (
    *("close", "close_before", "anchor", "anchor_before", "swing_from", "swing_high", "swing_low"),
    *("atr", "ema_fast", "ema_slow", "gain", "loss", "peak"),
)


def update_indicators(desk: Desk, market: MarketState, bar: Candle | Bar) -> None:
    """Count a bar that has closed, and update the instrument's last close, daily range and built-in indicators."""
    earlier_bars = market.bars
    previous_close = market.close
    market.bars = earlier_bars + 1
    market.close_before = previous_close
    market.close = bar.close

    # A swing is the price range of one day's number of bars. News of a crash is checked against the last two swings.
    if earlier_bars % desk.bars_per_day == 0:
        market.swing_before = market.swing_from, market.swing_high, market.swing_low, previous_close
        start_price = previous_close or bar.close  # the very first bar has no previous close
        market.swing_from = start_price
        market.swing_high = start_price
        market.swing_low = start_price
    if bar.high > market.swing_high:  # noqa: PLR1730 - calling `max` takes several times as long, on every bar
        market.swing_high = bar.high
    if bar.low < market.swing_low:  # noqa: PLR1730
        market.swing_low = bar.low

    # Most backtests read no built-in indicator, and save the time.
    if desk.computes_indicators:
        _update_averages(market, bar, earlier_bars, desk.book.features)


def largest_rise_and_fall(first_price: float, high: float, low: float, last_price: float) -> tuple[float, float]:
    """Return the largest rise and the largest fall within a period's prices, both as positive fractions."""
    if low <= 0.0:  # there are no prices yet, or a return has no meaning
        return 0.0, 0.0

    # Whether the high or the low came first is unknown, so a move counts only from the start or up to the end.
    rise = max(high / first_price, last_price / low) - 1.0
    fall = 1.0 - min(low / first_price, last_price / high)
    return rise, fall


def _update_averages(market: MarketState, bar: Candle | Bar, earlier_bars: int, periods: FeatureSettings) -> None:
    """Update the EMAs, RSI, ATR, variance and highest close with a closed bar that follows `earlier_bars` others.

    As in TA-Lib, an average is a plain mean until its period is full, and has exponential weights from then on.
    """
    close = bar.close
    is_first_bar = earlier_bars == 0

    # Every thirtieth close is kept as an anchor, along with the one before. The older anchor is thus 30 to 59 bars
    # old, and `regime_of` can measure a trend from it without a list of closes.
    if earlier_bars % ANCHOR_BARS == 0:
        market.anchor_before = close if is_first_bar else market.anchor
        market.anchor = close

    if is_first_bar:
        market.ema_fast = close
        market.ema_slow = close
        market.peak = close
        market.atr = bar.high - bar.low
        return

    # The newest of n values weighs 1 / n in a plain mean, and 2 / (period + 1) in an EMA.
    fast_weight = 1.0 / (earlier_bars + 1) if earlier_bars < periods.ema_fast else 2.0 / (periods.ema_fast + 1.0)
    slow_weight = 1.0 / (earlier_bars + 1) if earlier_bars < periods.ema_slow else 2.0 / (periods.ema_slow + 1.0)
    market.ema_fast += (close - market.ema_fast) * fast_weight
    market.ema_slow += (close - market.ema_slow) * slow_weight

    # The RSI compares the average gain with the average loss. Like the ATR, it uses Wilder's weight, 1 / period.
    previous_close = market.close_before
    change = close - previous_close
    gain = change if change > 0.0 else 0.0  # noqa: FURB136 - `max` is slower
    loss = 0.0 if change > 0.0 else -change
    rsi_weight = 1.0 / earlier_bars if earlier_bars < periods.rsi else 1.0 / periods.rsi
    market.gain += (gain - market.gain) * rsi_weight
    market.loss += (loss - market.loss) * rsi_weight

    # The ATR and the variance start afresh with the second bar, which is the first to have a previous close.
    is_second_bar = earlier_bars == 1
    previous_atr = 0.0 if is_second_bar else market.atr
    true_range = max(bar.high, previous_close) - min(bar.low, previous_close)
    atr_weight = 1.0 / earlier_bars if earlier_bars < periods.atr else 1.0 / periods.atr
    market.atr = previous_atr + (true_range - previous_atr) * atr_weight

    # The recent variance forgets old returns quickly, and the usual one slowly. Their ratio shows turbulence.
    bar_return = market.move
    decay = 0.0 if is_second_bar else periods.volatility_decay
    market.variance = decay * market.variance + (1.0 - decay) * bar_return * bar_return
    market.usual_variance += (bar_return * bar_return - market.usual_variance) / min(REGIME_BARS, earlier_bars)

    market.peak = max(market.peak, close)


def recompute_indicators(desk: Desk, market: MarketState, bars: Iterable[Candle]) -> None:
    """Reset an instrument's built-in indicators, and compute them again from past bars, oldest first.

    The last price is left alone, so that no order is priced from history.
    """
    scale_indicators(market, 0.0)  # resets all that are in price units
    market.bars = 0
    market.closed_at = 0
    market.variance = 0.0
    market.usual_variance = 0.0

    for bar in bars:
        update_indicators(desk, market, bar)


def scale_indicators(market: MarketState, factor: float) -> None:
    """Multiply the built-in indicators that are in price units, such as the ATR, by `factor`, as after a split."""
    for name in _FIELDS_IN_PRICE_UNITS:
        setattr(market, name, getattr(market, name) * factor)


def bars_needed(book: Book) -> int:
    """Return how many bars must close until the indicators that a book relies on have their full periods."""
    return max(book.features.atr, book.strategy.warm_up_bars(book.features))


def measured_atr(book: Book, instrument: InstrumentState) -> Decimal:
    """Return an instrument's average true range, or 0 if it is based on too few bars or is far below one tick."""
    market = instrument.primary.market
    tick_size = float(instrument.spec.tick_size or 0)
    is_reliable = market.bars >= book.features.atr and market.atr >= LEAST_MOVE_TICKS * tick_size
    return exact(market.atr) if is_reliable else ZERO


def regime_of(market: MarketState) -> Regime:
    """Return whether a market is calm, trending or turbulent, compared with its own past. This is no forecast."""
    # `anchor_before` is a close from 30 to 59 bars ago. Without one, there is too little history to tell.
    if market.bars <= ANCHOR_BARS or market.anchor_before == 0:
        return "calm"

    # The ratio is one of volatilities, so it is squared for variances.
    turbulent_variance = TURBULENT_RATIO * TURBULENT_RATIO * market.usual_variance
    if market.variance > turbulent_variance > 0.0:
        return "turbulent"

    # A trend is a move of more than one standard deviation of a random walk, whose variance grows with every bar.
    return_since_anchor = market.close / market.anchor_before - 1.0
    bars_since_anchor = ANCHOR_BARS + (market.bars - 1) % ANCHOR_BARS
    random_walk_variance = bars_since_anchor * market.variance
    return "trending" if return_since_anchor * return_since_anchor > random_walk_variance else "calm"
