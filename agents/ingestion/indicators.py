"""The book's own indicators, for its stops, sizes and questions. A rule's `ema`, `rsi` and `atr` have the same values.

EMA, RSI and ATR have TA-Lib's values, and are plain means until their period is full (Wilder 1978, New Concepts in
Technical Trading Systems). The variance of returns has exponential weights (RiskMetrics 1996, section 5.2).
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
"""Window, in bars, of the price move that tells a trend."""
REGIME_BARS = 1000
"""Number of bars over which the usual variance is averaged."""
TURBULENT_RATIO = 1.5
"""Volatility, as a multiple of the usual one, above which a market is turbulent."""
_IN_MONEY = (
    *("close", "close_before", "anchor", "anchor_before", "swing_from", "swing_high", "swing_low"),
    *("atr", "ema_fast", "ema_slow", "gain", "loss", "peak"),
)


def update_indicators(desk: Desk, market: MarketState, bar: Candle | Bar) -> None:
    """Update the indicators with a bar that has closed."""
    count = market.bars
    market.bars = count + 1
    close_before = market.close
    market.close_before = close_before
    market.close = bar.close

    # A swing is the range of one day's number of bars. The one before it is kept too.
    if not count % desk.bars_per_day:
        market.swing_before = market.swing_from, market.swing_high, market.swing_low, close_before
        start = close_before or bar.close
        market.swing_from = start
        market.swing_high = start
        market.swing_low = start
    if bar.high > market.swing_high:  # noqa: PLR1730 - calling `max` takes several times as long, on every bar
        market.swing_high = bar.high
    if bar.low < market.swing_low:  # noqa: PLR1730
        market.swing_low = bar.low

    if desk.measures_bars:
        _measure(market, bar, count, desk.book.features)


def swings(start: float, high: float, low: float, price: float) -> tuple[float, float]:
    """Return the largest rise and fall in a run of bars, as fractions.

    Each is measured from the run's first price to its high or low, or from that extreme to its last `price`.
    """
    if low <= 0.0:
        return 0.0, 0.0
    return max(high / start, price / low) - 1.0, 1.0 - min(low / start, price / high)


def _measure(market: MarketState, bar: Candle | Bar, count: int, periods: FeatureSettings) -> None:
    """Update the EMAs, RSI, ATR and variance with the bar after `count` others. The first bar's range is its ATR."""
    close = bar.close
    # The anchors are the earlier closes from which `regime_of` measures a trend.
    if not count % ANCHOR_BARS:
        market.anchor_before = market.anchor if count else close
        market.anchor = close
    if not count:
        market.ema_fast = close
        market.ema_slow = close
        market.peak = close
        market.atr = bar.high - bar.low
        return

    # Each average is a plain mean until its period is full, and has exponential weights from then on.
    fast = periods.ema_fast
    slow = periods.ema_slow
    market.ema_fast += (close - market.ema_fast) * (1.0 / (count + 1) if count < fast else 2.0 / (fast + 1.0))
    market.ema_slow += (close - market.ema_slow) * (1.0 / (count + 1) if count < slow else 2.0 / (slow + 1.0))

    # The RSI compares the average gain with the average loss.
    before = market.close_before
    change = close - before
    gain = change if change > 0.0 else 0.0  # noqa: FURB136 - `max` is slower
    loss = 0.0 if change > 0.0 else -change
    weight = 1.0 / count if count < periods.rsi else 1.0 / periods.rsi
    market.gain += (gain - market.gain) * weight
    market.loss += (loss - market.loss) * weight

    # The ATR and the variance start with the second bar, which is the first to have a close before it.
    atr = market.atr if count > 1 else 0.0
    true_range = max(bar.high, before) - min(bar.low, before)
    market.atr = atr + (true_range - atr) * (1.0 / count if count < periods.atr else 1.0 / periods.atr)

    move = market.move
    decay = periods.volatility_decay if count > 1 else 0.0
    market.variance = decay * market.variance + (1.0 - decay) * move * move
    market.usual_variance += (move * move - market.usual_variance) / min(REGIME_BARS, count)
    market.peak = max(market.peak, close)


def recompute_indicators(desk: Desk, market: MarketState, bars: Iterable[Candle]) -> None:
    """Recompute the built-in indicators from warm-up bars.

    The last price is left alone, so no order uses an old price.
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
    for name in _IN_MONEY:
        setattr(market, name, getattr(market, name) * factor)


def bars_needed(book: Book) -> int:
    """Return how many bars must close until the indicators that a book relies on have their full periods."""
    return max(book.features.atr, book.features.ema_slow if book.strategy.rule == "ema_cross" else 0)


def measured_atr(desk: Desk, instrument: InstrumentState) -> Decimal:
    """Return an instrument's average true range, or 0 if it is based on too few bars or is far below one tick."""
    market = instrument.primary.market
    tick = float(instrument.spec.tick_size or 0)
    is_measured = market.bars >= desk.book.features.atr and market.atr >= LEAST_MOVE_TICKS * tick
    return exact(market.atr) if is_measured else ZERO


def regime_of(market: MarketState) -> Regime:
    """Return whether a market is calm, trending or turbulent, compared with itself. The first 30 bars are calm.

    A market that is not turbulent is trending if it has moved further in the last 30 to 59 bars than one standard
    deviation of a random walk with its volatility. That describes the past, and is no forecast.
    """
    if market.bars <= ANCHOR_BARS or not market.anchor_before:
        return "calm"
    if market.variance > TURBULENT_RATIO * TURBULENT_RATIO * market.usual_variance > 0.0:
        return "turbulent"
    move = market.close / market.anchor_before - 1.0
    bars = ANCHOR_BARS + (market.bars - 1) % ANCHOR_BARS
    return "trending" if move * move > bars * market.variance else "calm"
