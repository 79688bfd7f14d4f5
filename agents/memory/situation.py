"""Describes a situation as labels and as a vector of signed bytes.

The scales are fixed, not fitted, so a vector never depends on later data. Prices are measured in ATRs, so that trades
in different instruments compare. A typical difference in one indicator is about 20 steps.
"""

from collections.abc import Sequence
from math import frexp, sqrt

import numpy as np

from quorum.agents.state.ingestion import MarketState
from quorum.agents.state.memory import TEXT_DIMENSIONS
from quorum.agents.text.meaning import embed
from quorum.schemas.events.trades import Pattern

MAX_COMPONENT = 127
"""Each component of a vector is a signed byte."""
_TEXT_VECTOR_LENGTH = 24
_OVERBOUGHT = 0.4
"""This is an RSI of 70, on the scale of `_centered_rsi`."""
_EXTENDED_ATRS = 3
_JUMP_DEVIATIONS = 2


def situation_vector(
    side: int, market: MarketState, regime: str, text_count: int, sentiment: float, texts: Sequence[str]
) -> bytes:
    """Encode the market and the news at an entry as a vector of signed bytes, for finding similar trades."""
    price = market.price
    atr = market.atr
    # Each factor sets a feature's weight in the distance between two situations.
    components = (
        MAX_COMPONENT * side,  # so far apart that a long is never similar to a short
        16 * _ratio(market.ema_fast - market.ema_slow, atr),  # trend
        10 * _ratio(price - market.ema_slow, atr),  # distance from the average
        5 * _ratio(price - market.anchor_before, atr),  # momentum over 30 to 60 bars
        100 * _centered_rsi(market),
        12 * _ratio(market.move, sqrt(market.variance)),  # the last move, in standard deviations
        20 * _rough_log2(256 * _ratio(atr, price)),  # volatility, in doublings from an ATR of 1/256 of the price
        60 * _ratio(price - market.peak, market.peak),  # drawdown
        32 * (regime == "trending"),
        32 * (regime == "turbulent"),
        8 * _rough_log2(1 + text_count),
        48 * sentiment,
        *_topic_vector(texts),
    )
    clipped = [round(max(-MAX_COMPONENT, min(MAX_COMPONENT, component))) for component in components]
    return np.array(clipped, np.int8).tobytes()


def patterns_of(side: int, market: MarketState) -> tuple[str, ...]:
    """Return the labels of the market patterns that are present for a long or a short entry."""
    # Each of these is positive if it points in the entry's direction.
    trend = side * (market.ema_fast - market.ema_slow)
    atrs_beyond_average = side * _ratio(market.price - market.ema_slow, market.atr)
    last_move_deviations = side * _ratio(market.move, sqrt(market.variance))

    rsi = _centered_rsi(market)  # from -1 to 1
    is_present_by_pattern: dict[Pattern, bool] = {
        "overbought": rsi >= _OVERBOUGHT,
        "oversold": rsi <= -_OVERBOUGHT,
        "against_trend": trend < 0,
        "extended": atrs_beyond_average >= _EXTENDED_ATRS,
        "chasing_jump": last_move_deviations >= _JUMP_DEVIATIONS,
        "fading_jump": last_move_deviations <= -_JUMP_DEVIATIONS,
    }
    return tuple(pattern for pattern, is_present in is_present_by_pattern.items() if is_present)


def _topic_vector(texts: Sequence[str]) -> list[float]:
    """Return what the texts are about: the sum of their embeddings, scaled to a fixed length. It is 0 without texts."""
    embedding_sum = np.zeros(TEXT_DIMENSIONS, np.int64)
    for text in texts:
        embedding_sum += np.frombuffer(embed(text), np.int8, TEXT_DIMENSIONS)
    length = sqrt(int((embedding_sum * embedding_sum).sum()))
    return [_TEXT_VECTOR_LENGTH * _ratio(component, length) for component in embedding_sum.tolist()]


def _centered_rsi(market: MarketState) -> float:
    """Return the RSI on a scale from -1 to 1."""
    return _ratio(market.gain - market.loss, market.gain + market.loss)


def _ratio(numerator: float, denominator: float) -> float:
    """Return the quotient, or 0 if the denominator is not positive, as before an indicator's first bar."""
    return numerator / denominator if denominator > 0.0 else 0.0


def _rough_log2(value: float) -> float:
    """Return log2, interpolated linearly between powers of two. Unlike `math.log2`, it is the same on every machine."""
    if value > 0.0:
        mantissa, exponent = frexp(value)  # the mantissa is from 0.5 to 1
        return exponent + 2 * mantissa - 2
    return -MAX_COMPONENT  # stands in for minus infinity, as the lowest value that a situation's vector can have
