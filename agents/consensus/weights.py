"""Combines the voters' portfolios into one: a weight moves only as far as a majority wants it to move.

With 2 of 3, that is the median. A voter without an answer stands for the present weights. Whatever fewer than `agree`
voters answer, each weight ends between the present one and that of one of the others, and gross exposure does not rise
above the highest of theirs. If `agree` voters give the same answer, that is the result.
"""

from collections.abc import Mapping, Sequence
from math import fsum

from quorum.ledger.position import without_increase

Weights = Mapping[str, float]
_FULLY_INVESTED = 1.0 + 1e-12
"""This is all of equity, with room for rounding. An answer that keeps some positions may add up to more."""


def feasible_weights(proposed: Weights, is_shortable: Mapping[str, bool]) -> dict[str, float]:
    """Return a model's proposed weights without leverage, forbidden shorts, zero weights and unknown instruments.

    `is_shortable` has every instrument that the model was asked about.
    """
    allowed = {}
    for name, weight in sorted(proposed.items()):
        if name not in is_shortable:
            continue
        if weight > 0.0 or (weight < 0.0 and is_shortable[name]):
            allowed[name] = weight

    leverage = max(_gross_weight(allowed), 1.0)
    return {name: weight / leverage for name, weight in allowed.items()}


def agreed_weights(current: Weights, answers: Sequence[Weights], majority: int) -> dict[str, float]:
    """Return new portfolio weights, each moved from `current` only as far as `majority` voters want to move it.

    `majority` must be more than half of the number of answers, and at most that number.
    """
    wanted = {}
    for name, weight in current.items():
        proposals = [answer.get(name, 0.0) for answer in answers]
        wanted[name] = _moved_by_majority(weight, proposals, majority)

    # Different majorities back different increases, so together they can exceed what any voter would invest. The gross
    # exposure is therefore voted on in the same way.
    proposed_gross = [_gross_weight(answer) for answer in answers]
    max_gross = min(_moved_by_majority(_gross_weight(current), proposed_gross, majority), _FULLY_INVESTED)

    # The reductions are made in full. The increases share the headroom that is left, pro rata.
    reduced = {name: without_increase(weight, wanted[name]) for name, weight in current.items()}
    headroom = max(max_gross - _gross_weight(reduced), 0.0)
    total_increase = _gross_weight(wanted) - _gross_weight(reduced)
    if total_increase <= headroom:
        return wanted
    granted_share = headroom / total_increase
    return {name: weight + (wanted[name] - weight) * granted_share for name, weight in reduced.items()}


def _moved_by_majority(current: float, proposals: Sequence[float], majority: int) -> float:
    """Return a weight that is raised or lowered from `current` as far as at least `majority` of the proposals go."""
    ascending = sorted(proposals)
    floor = ascending[-majority]  # a majority wants at least this
    ceiling = ascending[majority - 1]  # a majority wants at most this
    return min(max(current, floor), ceiling)


def _gross_weight(weights: Weights) -> float:
    """Return a portfolio's gross exposure as a share of equity: its long and short weights added without sign."""
    return fsum(map(abs, weights.values()))
