"""Combines the voters' portfolios into one: a weight moves only as far as a majority wants it to move.

With 2 of 3, that is the median. A voter without an answer stands for the present weights. Whatever fewer than `agree`
voters answer, each weight ends between the present one and that of one of the others, and gross exposure does not rise
above the highest of theirs. If `agree` voters give the same answer, that is the result.
"""

from collections.abc import Mapping, Sequence
from math import fsum

from quorum.ledger.position import without_increase

Weights = Mapping[str, float]
_ALL = 1.0 + 1e-12
"""All of equity, with room for rounding. An answer that keeps some positions may add up to more."""


def feasible(weights: Weights, shortable: Mapping[str, bool]) -> dict[str, float]:
    """Return a model's proposed weights without leverage, forbidden shorts, zero weights and unknown instruments.

    `shortable` says for each known instrument whether it may be shorted.
    """
    known = {key: weight for key, weight in sorted(weights.items()) if key in shortable}
    kept = {key: weight for key, weight in known.items() if weight > 0.0 or (weight and shortable[key])}
    gross = max(_gross_weight(kept), 1.0)
    return {key: weight / gross for key, weight in kept.items()}


def agreed(present: Weights, answers: Sequence[Weights], agree: int) -> dict[str, float]:
    """Return new portfolio weights, each moved from `present` only as far as at least `agree` models want to move it.

    `agree` must be more than half of the number of answers, and at most that number.
    """
    wanted = {key: _agreed_weight(now, [each.get(key, 0.0) for each in answers], agree) for key, now in present.items()}
    max_gross = min(_agreed_weight(_gross_weight(present), list(map(_gross_weight, answers)), agree), _ALL)

    # The reductions are made in full. The increases share the headroom that is left.
    reduced = {key: without_increase(now, wanted[key]) for key, now in present.items()}
    headroom = max(max_gross - _gross_weight(reduced), 0.0)
    needed = _gross_weight(wanted) - _gross_weight(reduced)
    if needed <= headroom:
        return wanted

    # Different majorities back different increases, so together they can exceed what any voter would invest.
    return {key: weight + (wanted[key] - weight) * (headroom / needed) for key, weight in reduced.items()}


def _agreed_weight(now: float, weights: Sequence[float], agree: int) -> float:
    """Return the weight `now`, raised or lowered as far as at least `agree` of the voters' `weights` go."""
    # `agree` voters want at least `ranked[-agree]`, and `agree` voters want at most `ranked[agree - 1]`.
    ranked = sorted(weights)
    return min(max(now, ranked[-agree]), ranked[agree - 1])


def _gross_weight(weights: Weights) -> float:
    return fsum(map(abs, weights.values()))
