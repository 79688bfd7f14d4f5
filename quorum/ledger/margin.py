"""Margin and liquidation prices of linear perpetuals and futures, for risk, the simulated exchange and the views.

A book's `cash` pays the full notional of every position, as on spot. A margin account's balance is therefore cash plus
the cost of its contracts. Spot positions are paid in full and are no collateral.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

from quorum.ledger.money import (
    ONE,
    ZERO,
    add,
    divide,
    exact,
    level_on_tick,
    magnitude,
    multiply,
    percent_of,
    price_step,
    subtract,
)
from quorum.schemas.book.instrument import Instrument


class MarkedPosition(NamedTuple):
    """A position at its last price. Quantity and cost are negative if it is short."""

    instrument: Instrument
    quantity: Decimal
    cost: Decimal
    price: Decimal
    rate: Decimal = ONE
    """Converts the price into the currency of `cost`, which all amounts are in."""

    @property
    def is_cross(self) -> bool:
        """Whether the position is a cross-margined derivative, so that the whole account is its collateral."""
        return self.instrument.kind != "spot" and self.instrument.margin_mode == "cross"

    @property
    def value(self) -> Decimal:
        """Signed notional."""
        value = multiply(multiply(self.quantity, self.instrument.multiplier), self.price)
        return value if self.rate is ONE else multiply(value, self.rate)

    @property
    def margin(self) -> Decimal:
        """Initial margin: at the last price for a cross position, else what was set aside at the entry."""
        return divide(magnitude(self.value if self.is_cross else self.cost), self.instrument.leverage)

    @property
    def maintenance(self) -> Decimal:
        """Maintenance margin."""
        return percent_of(magnitude(self.value), exact(self.instrument.maintenance_margin_pct))


def available(cash: Decimal, positions: Sequence[MarkedPosition]) -> Decimal:
    """Return the margin that is free for a new position. Only the unrealized PnL of cross positions counts."""
    for position in positions:
        cash = add(cash, subtract(position.value if position.is_cross else position.cost, position.margin))
    return cash


def cushion(position: MarkedPosition, cash: Decimal, positions: Sequence[MarkedPosition]) -> Decimal:
    """Return by how much the margin behind one of the `positions` exceeds its maintenance margin."""
    if not position.is_cross:
        return subtract(add(position.margin, subtract(position.value, position.cost)), position.maintenance)
    for each in positions:
        cash = add(cash, subtract(each.value, each.maintenance) if each.is_cross else subtract(each.cost, each.margin))
    return cash


def price_after(position: MarkedPosition, used: Decimal) -> Decimal:
    """Return the price at which a position has lost a given amount of its spare margin. The result may be negative."""
    unit = position._replace(price=ONE, rate=position.rate or ONE)
    above = subtract(unit.value, unit.maintenance)
    below = add(unit.value, unit.maintenance)
    first, second = (below, above) if position.price < ZERO else (above, below)  # maintenance grows again beyond zero
    price = subtract(position.price, divide(used, first))
    return price if (price < ZERO) == (position.price < ZERO) else divide(multiply(price, first), second)


def liquidation_price(position: MarkedPosition, cash: Decimal, positions: Sequence[MarkedPosition]) -> Decimal | None:
    """Return the price at which one of the `positions` is liquidated if no other price moves; None if there is none.

    It is rounded to a tick on the side that is reached first.
    """
    if position.instrument.kind == "spot":
        return None
    price = price_after(position, cushion(position, cash, positions))
    is_long = position.quantity > ZERO
    tick = price_step(price, position.instrument.tick_size)
    if price <= ZERO and position.instrument.kind == "future":
        level = level_on_tick(magnitude(price), tick, -1 if is_long else 1)
        return level and level.copy_negate()
    return None if is_long and price <= ZERO else level_on_tick(price, tick, 1 if is_long else -1)
