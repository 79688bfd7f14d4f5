"""Defines a trade: a round trip from flat or a reversal until the position is closed or reversed."""

from __future__ import annotations

from decimal import Decimal

import msgspec

from quorum.agents.rules.money import ZERO, add, subtract
from quorum.schemas.events.accounting import PositionChanged


class OpenTrade(msgspec.Struct, kw_only=True, gc=False):
    """A round trip in progress."""

    side: int = 0
    """1 long, -1 short, 0 flat."""
    pnl: Decimal = ZERO
    """Realized PnL less fees. The fee of a fill that reverses the position belongs to the trade that it ends."""

    def book(self, event: PositionChanged) -> Decimal | None:
        """Add a change of the position. If that ends the trade, return its PnL and begin the next."""
        if event.reason == "funding" and not self.side:  # its trade has been counted
            return None
        pnl = subtract(add(self.pnl, event.realised_pnl), event.fee)
        side = (event.quantity > ZERO) - (event.quantity < ZERO)
        has_ended = self.side not in (side, 0)
        self.side, self.pnl = side, ZERO if has_ended else pnl
        return pnl if has_ended else None
