"""Corporate actions: what a company did to its shares, and what that does to a book."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from typing import Literal

from msgspec.structs import force_setattr

from quorum.schemas.base import Event
from quorum.schemas.fields import (
    DecimalChange,
    DecimalLevel,
    DecimalPriceOrZero,
    DecimalSize,
    Label,
    Name,
    NonNegativeFloat,
    PositiveInt,
    PriceOrZero,
)

ActionKind = Literal["rename", "split", "dividend", "delisting", "bankruptcy"]
DELISTINGS = "delisting", "bankruptcy"
"""In the order in which the actions of one day take effect."""
_NONE = 0.0
MAX_RATIO = 100_000
"""Most shares that a split makes of one, or makes into one."""


class ActionTaken(Event, frozen=True, kw_only=True):
    """A corporate action of `key` took effect.

    `occurred_at` lies after the last price before the ex-date, and before the first price on it. A book applies one
    action of each kind per instrument and UTC day.
    """

    action: ActionKind
    """A bankruptcy is a delisting that pays nothing."""
    per_share: PriceOrZero = _NONE
    """Of a dividend, the cash per share. Of a split, the new shares per old one. Of a delisting, the cash per share, or
    0 for the last price."""
    symbol: Label = ""
    """Of a rename, the new id of the instrument."""

    def __post_init__(self) -> None:
        """Replace zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.per_share == _NONE:
            force_setattr(self, "per_share", _NONE)

    @property
    def ratio(self) -> Fraction:
        """New shares per old one, exactly: 300 shares become 100 in a split of 1 for 3."""
        return Fraction(self.per_share if self.action == "split" else 1).limit_denominator(MAX_RATIO)

    def contradiction(self) -> tuple[str, str] | None:
        """Refuse an action that lacks what its kind needs."""
        if self.action == "split" and not 1 / MAX_RATIO <= self.per_share <= MAX_RATIO:
            return "per_share", f"{self.per_share:g} is not the number of new shares per old one"
        if self.action == "dividend" and not self.per_share:
            return "per_share", "is missing on a dividend"
        if self.action == "rename" and self.symbol in ("", self.key):
            return "symbol", "must be the new id of the instrument"
        return None


class ActionApplied(Event, frozen=True, kw_only=True):
    """The book has applied a corporate action, and its executor must do the same. Report no fill or payment for it.

    After a split, restate the earlier orders in new shares as `agents.common.actions.restated` does; they keep their
    ids. After a delisting, cancel them.
    """

    instrument: Name
    action: Literal["split", "dividend", "delisting"]
    held: DecimalChange
    """Signed position before."""
    quantity: DecimalChange
    """Signed position after."""
    cash: Decimal
    """The dividend, or the value of the shares that are gone, in the instrument's currency. A short pays it."""
    price: DecimalPriceOrZero
    """Value of a share after the action; 0 if the book has seen no price."""
    factor: NonNegativeFloat
    """`price` divided by the last price before."""
    lot_size: DecimalSize
    tick_size: DecimalLevel | None = None
    new_shares: PositiveInt = 1
    old_shares: PositiveInt = 1
    """A split gives `new_shares` for so many."""
