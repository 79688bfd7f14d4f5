"""How a book manages its open positions."""

from __future__ import annotations

from typing import Annotated

from quorum.schemas.book.settings import AverageRanges, Minutes, Section, within

Part = Annotated[float, within(0.001, 99, always=True)]
"""In percent."""


class TakeProfit(Section, frozen=True, kw_only=True):
    """A gain at which part of a position is closed."""

    at_atr: AverageRanges
    close_pct: Part
    """Of the largest quantity that the position has had."""


class ExitSettings(Section, frozen=True, kw_only=True):
    """Gains count from a position's first fill, and the ATR is the one at that fill."""

    trail_atr: AverageRanges | None = None
    """Distance at which the stop follows the price."""
    trail_pct: Part | None = None
    """The same in percent of the price. If both are set, the nearer counts."""
    trail_after_atr: AverageRanges | None = None
    """Gain from which the stop follows."""
    break_even_atr: AverageRanges | None = None
    """Gain at which the stop moves to the average price plus fees."""
    min_step_atr: AverageRanges = 0.25
    """Smallest move of a trailing stop or a rule's stop."""
    max_hold_min: Minutes | None = None
    take_profits: tuple[TakeProfit, ...] = ()
    add_every_atr: AverageRanges | None = None
    """Gain between two adds."""
    add_pct: Annotated[float, within(0.001, 100, always=True)] = 50.0
    """Size of such an add, in percent of a full entry."""
    max_adds: Annotated[int, within(0, 50, always=True)] = 3
    """Per position, the rule's included. Each add has its own stop order."""
    follow_rule: bool = False
    """Apply the changes that the book's own rule makes to the stop and the size of an open position."""
    min_resize_pct: Part = 10.0
    """Smallest change of the rule's size that is traded, in percent of a full entry."""

    @property
    def trails(self) -> bool:
        """Whether the stop follows the price."""
        return bool(self.trail_atr or self.trail_pct)

    @property
    def watches_price(self) -> bool:
        """Whether anything happens at a certain gain."""
        return bool(self.trails or self.break_even_atr or self.take_profits or self.add_every_atr)

    @property
    def is_on(self) -> bool:
        """Whether the book manages its positions at all."""
        return bool(self.watches_price or self.max_hold_min or self.follow_rule)
