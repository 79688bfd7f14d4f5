"""Finds the jumps in a run's prices that no corporate action explains, and tells likely splits from possible crashes.

A split moves the price between two bars, by a ratio of small numbers, and leaves trading as it was. Only an import sees
the opens and volumes that show this, so it notes such gaps. A move inside a daily bar is real, unless it is huge.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from quorum.archive.column_checks import Mask
from quorum.market.frame import Floats, Ints
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.corporate_actions import CorporateActionApplied

NEAR = 0.06
AFTER_GAP = 0.1
"""How far a move from close to close may be from a split's ratio: in general, and if it began with such a gap."""
SMALLEST_GAP = 1.1
"""Ratio of closes below which a noted gap has closed again, or lies outside the run."""
SMALLEST_SPLIT = 1.5
"""A smaller fall is far more often bad news than a split, unless an import has seen that trading stayed calm."""
LARGEST_USUAL_MOVE = 1.75
"""Ratio of prices up to which a rise, or the move of a week or a month, is no sign of a split."""
LARGEST_CRASH = 4.5
"""Ratio of prices beyond which a move is more often a split or bad data than real."""
OTHER_UNIT = 20
"""Ratio beyond which a price is in another unit, such as pounds among pence, even if the splits are known."""
LARGEST_HALF_STEP = 3
"""Below this ratio, splits such as 5 for 2 occur too."""


class Jump(NamedTuple):
    """A move from one sampled price to the next. Times are in ns."""

    before: int
    at: int
    move: float
    """The new price divided by the old one."""
    is_clear: bool
    """Whether it is much more likely a split or bad data than a real move."""


class SampledPrices(NamedTuple):
    """An instrument's prices in a run, adjusted for its corporate actions, and what else is known about them."""

    at: Ints
    prices: Floats
    noted: Mapping[str, list[int]]
    """What imports have noted; see `Report.unmodeled`."""
    actions: Sequence[CorporateActionApplied]
    closes: bool
    """Whether the market closes, as a stock's does."""
    bar_ns: int
    is_stock: bool
    """Whether nothing in its name says otherwise."""

    @property
    def are_splits_known(self) -> bool:
        """Whether the data account for all splits. A fall by half is then just a crash."""
        return "jumps" in self.noted

    @property
    def _may_be_closed(self) -> bool:
        """Whether the market closes, or bars are too long to show that."""
        return self.closes or self.bar_ns > NS_PER_DAY

    def jumps(self) -> list[Jump]:
        """Return the moves that look like a split or like bad data, in order."""
        if len(self.at) <= 1 or not (self._may_be_closed or self.is_stock):
            return []
        with np.errstate(divide="ignore", invalid="ignore"):
            moves = self.prices[1:] / self.prices[:-1]
            ratios = np.maximum(moves, 1 / moves)
            is_odd, is_clear = self._judged(moves, ratios)

        # After a delisting, the price is what holders were paid.
        ends = [each.observed_at for each in self.actions if each.action == "delisting"]
        is_odd &= self.at[1:] < min(ends, default=self.at[-1] + 1)
        return [
            Jump(self.at.item(k), self.at.item(k + 1), moves.item(k), is_clear.item(k)) for k in np.flatnonzero(is_odd)
        ]

    def _judged(self, moves: Floats, ratios: Floats) -> tuple[Mask, Mask]:
        """Return which moves are worth naming, and which of those are clear."""
        whole = np.maximum(np.round(ratios), 2)
        has_gap = self._contain("splits", ratios)
        fits_gap = np.isclose(ratios, whole, rtol=AFTER_GAP) | np.isclose(ratios, SMALLEST_SPLIT, rtol=NEAR)
        is_split = (has_gap & fits_gap) | self._contain("calm gaps", ratios)

        # Prices may only look adjusted, because they have many decimals. So a stock's gap still counts.
        if self.are_splits_known:
            is_clear = self._contain("jumps", ratios) | (is_split & self.is_stock) | (ratios > OTHER_UNIT)
            return is_clear | ((ratios > LARGEST_CRASH) & self._may_be_closed), is_clear
        if not self._may_be_closed:  # it may be a coin, which can halve in a day
            return is_split, is_split

        steps = np.where(ratios < LARGEST_HALF_STEP, np.round(2 * ratios) / 2, whole)
        is_large = (ratios > LARGEST_USUAL_MOVE) | (self.closes & (moves < 1))
        is_near = is_large & np.isclose(ratios, np.maximum(steps, SMALLEST_SPLIT), rtol=NEAR) & np.isfinite(ratios)

        # A week hides the gap inside its bar, and no import looks for gaps among ticks.
        is_hidden = (self.bar_ns != NS_PER_DAY) & (moves < 1) & np.isclose(ratios, whole, rtol=NEAR)
        is_clear = is_split | (is_near & (is_hidden | (ratios > LARGEST_CRASH)))
        return has_gap | is_split | is_near, is_clear & (self.closes or self.is_stock)

    def _contain(self, noted_as: str, ratios: Floats) -> Mask:
        """Return which moves contain a gap that an import has noted, and that no corporate action explains."""
        gaps = self.noted.get(noted_as, [])
        for action in self.actions if gaps else ():  # it explains the gap before the next price
            following = self.at[self.at > action.observed_at][:1]
            explained = range(action.observed_at, int(following.max(initial=0)) + NS_PER_DAY)
            gaps = [each for each in gaps if each not in explained]

        # A gap is noted at the end of its bar. The sample may come later, or earlier if a calendar ends the day.
        found = np.zeros(len(ratios), np.bool_)
        for later in self.at.searchsorted(gaps).tolist():
            first = max(later - 2, 0)
            if len(nearby := ratios[first:later]) and nearby.max() > SMALLEST_GAP:
                found[first + nearby.argmax()] = True
        return found
