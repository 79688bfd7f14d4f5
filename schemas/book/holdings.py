"""What the user of `quorum ask` really holds."""

from decimal import Decimal
from typing import Annotated

from quorum.schemas.book.settings import MANY, Holding, Money, Section, within


class HeldPosition(Section, frozen=True, kw_only=True):
    """A position that you hold."""

    quantity: Holding
    """Number of shares or coins; negative if short."""
    price: Money | None = None
    """Average price that you paid, in the instrument's currency. With null, models are not told your gain or loss."""


class Holdings(Section, frozen=True, kw_only=True):
    """What you really hold. Only `quorum ask` reads it, to tell the models and to fit its advice."""

    positions: Annotated[dict[str, HeldPosition], MANY] = {}
    """Your positions by ticker, as in `{NVDA: {quantity: 120, price: 95.5}}`."""
    cash: Annotated[Decimal, within(-1e15, 1e15)] | None = None
    """Your cash beside them, in the book's currency. With null, it is what they leave of the book's `cash`."""
