"""The arithmetic of `finance`: a three-class linear model with integer weights, and calibrated confidence.

A text scores P(bullish) - P(bearish). Integer sums and the correctly rounded `Decimal.exp` give identical bits on every
machine. `python -m benchmarks.train_finance` trains the weights.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Context, Decimal
from itertools import pairwise

from quorum.connectors.voters.lexicons import TextVoter, steady

UNIT = 64
"""A weight of this size multiplies the odds by e."""
BIAS = "=bias"
"""Name of the weights that apply to every text."""
_EXACT = Context(prec=20, rounding=ROUND_HALF_EVEN)

Weights = Mapping[str, tuple[int, int]]
"""Weights of each feature for bullish and for bearish, both relative to neutral."""


def probabilities(known: Weights, features: Iterable[str]) -> tuple[float, float]:
    """Return the probabilities that a text with these features is bullish and that it is bearish; the rest is neutral.

    Both have four decimals. Features without weights are ignored.
    """
    found = [known[feature] for feature in (BIAS, *features) if feature in known]
    bullish, bearish = (_EXACT.exp(Decimal(sum(side)) / UNIT) for side in zip(*found, strict=True))
    total = 1 + bullish + bearish
    return steady(float(bullish / total)), steady(float(bearish / total))


def score_by(known: Weights, features: Iterable[str]) -> float:
    """Return P(bullish) - P(bearish) of a text with these features."""
    bullish, bearish = probabilities(known, features)
    return steady(bullish - bearish)


Curve = tuple[tuple[float, float], ...]
"""Share of correct votes by absolute score, interpolated linearly between the points."""


@dataclass(frozen=True)
class CalibratedVoter(TextVoter):
    """A voter whose confidence is the measured share of correct votes at the same score."""

    held: Curve
    """Curve for HOLD, from 0 to the threshold."""
    sided: Curve
    """Curve for BUY and SELL, from the threshold to 1."""

    def confidence(self, strength: float) -> float:
        curve = self.sided if strength >= self.threshold else self.held
        for (a, low), (b, high) in pairwise(curve):
            if strength <= b:
                return low + (high - low) * max(0.0, strength - a) / (b - a)
        return curve[-1][1]
