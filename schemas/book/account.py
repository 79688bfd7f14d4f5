"""A book's account at a real venue. A book without accounts trades on paper.

Books are shared and journaled, so an account contains no key, no address and no name of an environment variable.
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from quorum.schemas.book.settings import Capital, Count, Holding, Section

Word = Annotated[str, Meta(pattern=r"^[a-z0-9]{0,40}$(?!\n)")]
"""Part of the name of an environment variable. Without underscores, two different accounts never share a name."""


class Account(Section, frozen=True, kw_only=True):
    """Where orders go, and the limits that the executor enforces whatever the desk requests. Exits always pass.

    Amounts are in the book's currency. The executor reads them from its own file, never from a topic.
    """

    kind: Literal["ccxt", "ib", "metatrader"] = "ccxt"
    exchange: Word = ""
    """For kind `ccxt`: its id of the exchange, such as `binance` or `binanceusdm`."""
    profile: Word = ""
    """Tells several accounts at one exchange apart. Each has its own keys."""
    max_order_notional: Capital
    max_position_notional: Capital
    """Per instrument."""
    max_orders_per_day: Count
    """Entries per UTC day."""
    max_daily_loss: Capital
    """Loss since midnight UTC after which entries are rejected."""
    other_holdings: dict[str, Holding] = {}
    """Quantity in the account that is not the book's, by instrument."""

    @property
    def name(self) -> str:
        """Identifies the account among those of all books: `binance`, `binance_savings`, `ib`."""
        return "_".join(filter(None, (self.exchange if self.kind == "ccxt" else self.kind, self.profile)))
