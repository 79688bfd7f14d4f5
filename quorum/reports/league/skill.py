"""Tests whether an entrant has skill, in a way that stays valid although the user looks every day.

Skill is profit beyond that of one's own average position, so leaning long in a rising market is none. The day is the
unit of evidence, because instruments move together and horizons overlap: each call's move is split into its days, and
all parts of a day are added up. The test is the one-sided normal mixture of Robbins (1970) on those daily gains, scaled
by their own squares. Its value reaches 1/p with a chance of at most p, however often it is looked at.
`python -m benchmarks.league` measures the error rates.
"""

from __future__ import annotations

from bisect import bisect_left
from math import log, sqrt
from statistics import NormalDist
from typing import NamedTuple

import numpy as np

from quorum.market.frame import Floats, Ints
from quorum.reports.league.calls import Rows, matches
from quorum.reports.league.entrants import Entrant
from quorum.schemas.base import NS_PER_DAY

LEVEL = 0.05
"""The chance of ever finding skill in a league that has none."""
PRIOR_DAYS = 15
"""The width of the mixture. With this, the test is quickest for an edge that takes two to five months to show."""
MOST_DAYS = 2_520
"""Ten years of trading days. No longer wait is estimated."""
_NORMAL = NormalDist()


class Gains(NamedTuple):
    """What was gained on each of some days since 1970, in percent of one stake."""

    days: Ints
    values: Floats

    @classmethod
    def summed(cls, days: Ints, values: Floats) -> Gains:
        """Return the sum of the values of each day."""
        distinct, places = np.unique(days, return_inverse=True)
        return cls(distinct, _sums(places, values, len(distinct)))

    def minus(self, other: Gains) -> Gains:
        """Return the lead over other gains, on the days that both have."""
        days, own, others = np.intersect1d(self.days, other.days, return_indices=True)
        return Gains(days, self.values[own] - other.values[others])

    @property
    def edge(self) -> float:
        """The mean gain of a day over its root mean square, from -1 to 1. One wild day cannot make it large."""
        squares = float(self.values @ self.values)
        return float(self.values.sum()) / sqrt(squares * len(self.values)) if squares else 0.0

    @property
    def chance(self) -> float:
        """The p-value of "there is no edge", valid at every look."""
        return min(1.0, float(np.exp(-_log_evidence(self.edge, len(self.days)))))


def _sums(places: Ints, values: Floats, length: int) -> Floats:
    """Return the sum of the values at each place."""
    return np.bincount(places, values, length).astype(float)


def _log_evidence(edge: float, days: int) -> float:
    z = max(edge, 0.0) * days / sqrt(days + PRIOR_DAYS)
    return log(2 * sqrt(PRIOR_DAYS / (days + PRIOR_DAYS)) * _NORMAL.cdf(z)) + z * z / 2


def days_to_show(edge: float, tries: int) -> int | None:
    """Return after how many days in all an edge is found among so many entrants; None if not within `MOST_DAYS`."""
    days = bisect_left(range(MOST_DAYS), log(tries / LEVEL), key=lambda days: _log_evidence(edge, days))
    return days if days < MOST_DAYS else None


def gains_of(entrant: Entrant, since: int = 0, *, beyond_average: bool = True) -> Gains:
    """Return an entrant's daily gains before costs, from the calls that began at `since` (ns) or later.

    `beyond_average` subtracts what its average position until each call would have gained.
    """
    moves = entrant.moves[entrant.moves["began"] >= since]
    calls = entrant.calls[entrant.calls["began"] >= since]
    has_move, places = _moves_of(calls, moves)
    calls = calls[has_move]
    sides = _sums(places, calls["side"], len(moves))

    # A slow answer starts later than its question's move. What its own score differs by goes to its first day.
    differences = _sums(places, calls["side"] * (calls["move"] - moves["move"][places]), len(moves))
    if beyond_average:
        known = moves["began"].searchsorted(moves["began"], "right")
        sides = sides - np.cumsum(sides)[known - 1] / known

    by_number = np.argsort(moves["number"])
    is_own, found = matches(entrant.move_days["number"], moves["number"][by_number])
    later_days = entrant.move_days[is_own]
    owners = by_number[found]
    first_days = moves["move"] - _sums(owners, later_days["move"], len(moves))
    return Gains.summed(
        np.concatenate((moves["began"] // NS_PER_DAY, later_days["day"])),
        np.concatenate((sides * first_days + differences, sides[owners] * later_days["move"])),
    )


def _moves_of(calls: Rows, moves: Rows) -> tuple[Rows, Ints]:
    """Return which calls have a move, and its place: the last one of the instrument that began no later."""
    places = np.full(len(calls), -1)
    for symbol in np.unique(calls["symbol"]):
        own_calls = calls["symbol"] == symbol
        own_moves = np.append(-1, np.flatnonzero(moves["symbol"] == symbol))
        places[own_calls] = own_moves[moves["began"][own_moves[1:]].searchsorted(calls["began"][own_calls], "right")]
    return places >= 0, places[places >= 0]
