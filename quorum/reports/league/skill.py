"""Tests whether an entrant has skill, in a way that stays valid although the user looks every day.

Skill is profit beyond that of one's own average position, so leaning long in a rising market is none. The day is the
unit of evidence, because instruments move together and horizons overlap: each call's move is split into its days, and
all parts of a day are added up. The test is the one-sided normal mixture of Robbins (1970) on those daily gains, scaled
by their own squares. Its value reaches 1/p with a chance of at most p, however often it is looked at. That is exact
only for a known variance, so `python -m benchmarks.league` measures the error rates.
"""

from bisect import bisect_left
from math import log, sqrt
from operator import attrgetter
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


class Parts(NamedTuple):
    """What an entrant gained on each day of each move before costs, in percent of one stake."""

    days: Ints
    until: Ints
    """When the move ended, in ns."""
    raw: Floats
    beyond_average: Floats
    beyond_past_average: Floats
    """Beyond the average position of the moves that had ended when this one began."""


def gains_of(entrant: Entrant, since: int = 0, *, beyond_average: bool = True) -> Gains:
    """Return an entrant's daily gains before costs, from the calls that began at `since` (ns) or later.

    `beyond_average` subtracts what its average position would have gained. Of two averages, the stricter one counts.
    """
    parts = parts_of(entrant, since)
    if not beyond_average:
        return Gains.summed(parts.days, parts.raw)

    # The average of the whole time would flatter a voter that buys low, because any random walk returns to its own
    # average (Stambaugh 1999). That of the past would flatter one that leans ever longer in a rising market.
    both = (Gains.summed(parts.days, each) for each in (parts.beyond_past_average, parts.beyond_average))
    return min(both, key=attrgetter("edge"))


def parts_of(entrant: Entrant, since: int) -> Parts:
    """Split the moves that began at `since` (ns) or later into their days, and return an entrant's gains on them."""
    moves = entrant.moves[entrant.moves["began"] >= since]
    calls = entrant.calls[entrant.calls["began"] >= since]
    has_move, places = _moves_of(calls, moves)
    calls = calls[has_move]
    sides = _sums(places, calls["side"], len(moves))

    by_number = np.argsort(moves["number"])
    is_own, found = matches(entrant.move_days["number"], moves["number"][by_number])
    later_days = entrant.move_days[is_own]
    first_days = moves["move"] - _sums(by_number[found], later_days["move"], len(moves))
    owners = np.concatenate((np.arange(len(moves)), by_number[found]))
    changes = np.concatenate((first_days, later_days["move"]))

    # A slow answer starts later than its question's move. What its own score differs by goes to its first day.
    differences = _sums(places, calls["side"] * (calls["move"] - moves["move"][places]), len(owners))

    average = sides.sum() / max(len(sides), 1)
    return Parts(
        days=np.concatenate((moves["began"] // NS_PER_DAY, later_days["day"])),
        until=moves["until"][owners],
        raw=sides[owners] * changes + differences,
        beyond_average=(sides - average)[owners] * changes + differences,
        beyond_past_average=(sides - _past_averages(moves, sides))[owners] * changes + differences,
    )


def _past_averages(moves: Rows, sides: Floats) -> Floats:
    """Return the average position before each move. That of the first few days is mostly noise, and so counts less."""
    by_end = np.argsort(moves["until"], kind="stable")
    ended = moves["until"][by_end].searchsorted(moves["began"], "right")
    averages: Floats = np.append(0.0, np.cumsum(sides[by_end]))[ended] / np.maximum(ended, 1)
    days_before = np.unique(moves["began"] // NS_PER_DAY, return_inverse=True)[1]
    shrunk: Floats = averages * days_before / (days_before + PRIOR_DAYS)
    return shrunk


def _moves_of(calls: Rows, moves: Rows) -> tuple[Rows, Ints]:
    """Return which calls have a move, and its place: the last one of the instrument that began no later."""
    places = np.full(len(calls), -1)
    for symbol in np.unique(calls["symbol"]):
        own_calls = calls["symbol"] == symbol
        own_moves = np.flatnonzero(moves["symbol"] == symbol)
        begun = moves["began"][own_moves].searchsorted(calls["began"][own_calls], "right")
        places[own_calls] = np.append(-1, own_moves)[begun]  # -1 if no move has begun, else the last one that has
    return places >= 0, places[places >= 0]
