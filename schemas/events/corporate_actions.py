"""Corporate actions: what a company did to its shares, and what that does to a book."""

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


class CorporateActionTaken(Event, frozen=True, kw_only=True):
    """A corporate action took effect for the instrument in `key`.

    `occurred_at` must lie between the last price before the ex-date and the first price on the ex-date. A book applies
    at most one action of each kind per instrument and UTC day.
    """

    action: ActionKind
    """Kind of corporate action. A bankruptcy is a delisting that pays nothing."""
    per_share: PriceOrZero = _NONE
    """For a dividend, the cash per share. For a split, the number of new shares per old share, such as 4. For a
    delisting, the cash paid per share, where 0 means the last price."""
    symbol: Label = ""
    """For a rename, the new id of the instrument."""

    def __post_init__(self) -> None:
        """Replace zero with the default object: msgspec leaves defaults off the wire by identity."""
        if self.per_share == _NONE:
            force_setattr(self, "per_share", _NONE)

    @property
    def ratio(self) -> Fraction:
        """New shares per old one, exactly: 300 shares become 100 in a split of 1 for 3."""
        return Fraction(self.per_share if self.action == "split" else 1).limit_denominator(MAX_RATIO)

    def contradiction(self) -> tuple[str, str] | None:
        """Return (field, reason) if a split's ratio, a dividend's amount or a rename's symbol is invalid; else None."""
        if self.action == "split" and not 1 / MAX_RATIO <= self.per_share <= MAX_RATIO:
            return "per_share", f"{self.per_share:g} is not the number of new shares per old one"
        if self.action == "dividend" and not self.per_share:
            return "per_share", "is missing on a dividend"
        if self.action == "rename" and self.symbol in ("", self.key):
            return "symbol", "must be the new id of the instrument"
        return None


class CorporateActionApplied(Event, frozen=True, kw_only=True):
    """The book has adjusted its position for a corporate action, and its executor must do the same.

    The executor must not report a fill or a payment for the action. After a split, it converts the open orders to new
    shares, as `ledger.corporate_actions.restated` does, and keeps their ids. After a delisting, it cancels them.
    """

    instrument: Name
    """Id of the instrument, as `SYMBOL@venue`."""
    action: Literal["split", "dividend", "delisting"]
    """Kind of corporate action."""
    held: DecimalChange
    """The position before the action; negative if short."""
    quantity: DecimalChange
    """The position after the action; negative if short."""
    cash: Decimal
    """Cash from the action, in the instrument's currency: the dividend, or the value of the shares that were paid out.
    A short position pays this amount instead of receiving it."""
    price: DecimalPriceOrZero
    """Value of a share after the action; 0 if the book has seen no price."""
    factor: NonNegativeFloat
    """Price adjustment factor: `price` divided by the last price before the action."""
    lot_size: DecimalSize
    """The instrument's quantity step, for rounding converted orders."""
    tick_size: DecimalLevel | None = None
    """The instrument's price step; null if prices are not rounded."""
    new_shares: PositiveInt = 1
    """Numerator of the split ratio: 3 in a 3-for-2 split."""
    old_shares: PositiveInt = 1
    """Denominator of the split ratio: 2 in a 3-for-2 split."""
