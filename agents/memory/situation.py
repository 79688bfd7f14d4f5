"""Describes a situation as labels and as a vector of signed bytes.

The scales are fixed, not fitted, so a vector never depends on later data. Prices are measured in ATRs, so that trades
in different instruments compare. A typical difference in one indicator is about 20 steps.
"""

from collections.abc import Sequence
from math import frexp, sqrt

import numpy as np

from quorum.agents.state.ingestion import MarketState
from quorum.agents.state.memory import MEANING
from quorum.agents.text.meaning import embed
from quorum.schemas.events.trades import Pattern

LIMIT = 127
_RSI_70 = 0.4
_EXTENDED_ATR = 3
_JUMP_DEVIATIONS = 2


def vector_of(side: int, market: MarketState, regime: str, tone: tuple[int, float], texts: Sequence[str]) -> bytes:
    """Encode the market at an entry as a vector, for finding similar trades.

    `tone` is the news count and mean sentiment.
    """
    price = market.price
    atr = market.atr
    text_count, sentiment = tone
    # Each factor sets a feature's weight in the distance between two situations.
    values = (
        LIMIT * side,  # so far apart that a long is never similar to a short
        16 * _ratio(market.ema_fast - market.ema_slow, atr),
        10 * _ratio(price - market.ema_slow, atr),
        5 * _ratio(price - market.anchor_before, atr),
        100 * _strength(market),
        12 * _ratio(market.move, sqrt(market.variance)),
        20 * _octaves(256 * _ratio(atr, price)),
        60 * _ratio(price - market.peak, market.peak),
        32 * (regime == "trending"),
        32 * (regime == "turbulent"),
        8 * _octaves(1 + text_count),
        48 * sentiment,
        *_meaning(texts),
    )
    return np.array([round(max(-LIMIT, min(LIMIT, value))) for value in values], np.int8).tobytes()


def patterns_of(side: int, market: MarketState) -> tuple[str, ...]:
    """Return the labels of the market patterns that are present for a long or a short entry."""
    jump = side * _ratio(market.move, sqrt(market.variance))
    applies: dict[Pattern, bool] = {
        "overbought": _strength(market) >= _RSI_70,
        "oversold": _strength(market) <= -_RSI_70,
        "against_trend": side * (market.ema_fast - market.ema_slow) < 0,
        "extended": side * _ratio(market.price - market.ema_slow, market.atr) >= _EXTENDED_ATR,
        "chasing_jump": jump >= _JUMP_DEVIATIONS,
        "fading_jump": jump <= -_JUMP_DEVIATIONS,
    }
    return tuple(name for name, is_true in applies.items() if is_true)


def _meaning(texts: Sequence[str]) -> list[float]:
    """Return what the texts are about, as a direction of length 24; zeros without texts."""
    total = np.zeros(MEANING, np.int64)
    for text in texts:
        total += np.frombuffer(embed(text), np.int8, MEANING)
    length = sqrt(int((total * total).sum()))
    return [24 * _ratio(part, length) for part in total.tolist()]


def _strength(market: MarketState) -> float:
    """Return the RSI on a scale from -1 to 1."""
    gain = market.gain
    loss = market.loss
    return _ratio(gain - loss, gain + loss)


def _ratio(part: float, whole: float) -> float:
    return part / whole if whole > 0.0 else 0.0


def _octaves(value: float) -> float:
    """Return log2, interpolated between powers of two. Unlike `math.log2`, this is exact on every machine."""
    mantissa, exponent = frexp(value)
    return exponent + 2 * mantissa - 2 if value > 0.0 else -LIMIT
