"""A position at average cost, and a trade: a round trip from flat or a reversal until it is closed or reversed."""

from decimal import Decimal

import msgspec

from quorum.ledger.money import COST_STEP, ZERO, add, divide, magnitude, multiply, negative, quantize, subtract
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import PAYMENTS


class BookedPosition(msgspec.Struct, kw_only=True):
    """A signed quantity, and the signed cost of the open position (quantity times average price times multiplier)."""

    quantity: Decimal = ZERO
    cost: Decimal = ZERO


def change_position(position: BookedPosition, change: Decimal, notional: Decimal) -> Decimal:
    """Change a position by a signed quantity with its signed notional. Return the PnL that this realizes."""
    held = position.quantity
    cost = position.cost
    total = add(held, change)
    if held == ZERO or (held > ZERO) == (change > ZERO):
        position.quantity = total
        position.cost = add(cost, notional)
        return ZERO
    if magnitude(change) <= magnitude(held):
        closed_cost = cost if total == ZERO else _share(cost, change, held)
        position.quantity = total
        position.cost = subtract(cost, closed_cost)
        return negative(add(notional, closed_cost))
    closing_notional = _share(notional, held, change)
    position.quantity = total
    position.cost = subtract(notional, closing_notional)
    return negative(add(closing_notional, cost))


def _share(amount: Decimal, part: Decimal, whole: Decimal) -> Decimal:
    """Return |part / whole| of an amount, rounded to 1e-10."""
    share = divide(multiply(amount, magnitude(part)), magnitude(whole))
    return quantize(share, COST_STEP)


class OpenTrade(msgspec.Struct, kw_only=True, gc=False):
    """A round trip in progress."""

    side: int = 0
    """1 long, -1 short, 0 flat."""
    pnl: Decimal = ZERO
    """Realized PnL less fees. The fee of a fill that reverses the position belongs to the trade that it ends."""

    def book(self, event: PositionChanged) -> Decimal | None:
        """Add a position change to the round trip. If it closes or reverses the position, return the PnL after fees.

        Otherwise return None. After a round trip ends, this object tracks the next one.
        """
        if event.reason in PAYMENTS and (event.reason == "interest" or not self.side):  # no part of this trade
            return None
        pnl = subtract(add(self.pnl, event.realised_pnl), event.fee)
        side = sign(event.quantity)
        has_ended = self.side not in (side, 0)
        self.side = side
        self.pnl = ZERO if has_ended else pnl
        return pnl if has_ended else None


def sign(value: Decimal | float) -> int:
    """Return 1 for a long position, -1 for a short one, else 0."""
    if value > 0:
        return 1
    return -1 if value < 0 else 0


def without_increase(held: float, wanted: float) -> float:
    """Return the weight nearest to `wanted` that can be reached by only reducing the position: between 0 and `held`."""
    return sorted((0.0, held, wanted))[1]
