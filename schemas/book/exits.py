"""How a book manages its open positions."""

from __future__ import annotations

from typing import Annotated

from msgspec.structs import asdict

from quorum.schemas.book.settings import AverageRanges, Minutes, Section, within

Part = Annotated[float, within(0.001, 99)]
"""In percent."""


class TakeProfit(Section, frozen=True, kw_only=True):
    """A gain at which part of a position is closed."""

    at_atr: AverageRanges
    """Gain at which the part is closed, in ATRs."""
    close_pct: Part
    """Part to close, in percent of the largest quantity that the position has had."""


class ExitSettings(Section, frozen=True, kw_only=True):
    """How open positions are managed. Null turns a setting off.

    Gains count from a position's first fill, and the ATR is the one at that fill.
    """

    trail_atr: AverageRanges | None = None
    """Distance at which a trailing stop follows the price, in ATRs."""
    trail_pct: Part | None = None
    """Distance at which a trailing stop follows the price, in percent of the price. If `trail_atr` is set too, the
    nearer stop counts."""
    trail_after_atr: AverageRanges | None = None
    """Gain from which the trailing stop follows the price, in ATRs; with null, it follows at once."""
    break_even_atr: AverageRanges | None = None
    """Gain at which the stop moves to the average entry price plus fees, in ATRs."""
    min_step_atr: AverageRanges = 0.25
    """Smallest move of a trailing stop or a rule's stop, in ATRs."""
    max_hold_min: Minutes | None = None
    """Time after which a position is closed, in minutes. A roll into the next future starts it again."""
    take_profits: tuple[TakeProfit, ...] = ()
    """Gains at which parts of a position are closed, as in `[{at_atr: 2, close_pct: 50}]`."""
    add_every_atr: AverageRanges | None = None
    """Add to a position each time it has gained this much, in ATRs."""
    add_pct: Annotated[float, within(0.001, 100)] = 50.0
    """Size of each addition by `add_every_atr`, in percent of a full entry."""
    max_adds: Annotated[int, within(0, 50)] = 3
    """Maximum number of additions to a position, including those by the rule. Each has its own stop order."""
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
        return any(value for name, value in asdict(self).items() if name not in _DETAILS)


_DETAILS = ("trail_after_atr", "min_step_atr", "add_pct", "max_adds", "min_resize_pct")
"""Settings that only adjust another."""
