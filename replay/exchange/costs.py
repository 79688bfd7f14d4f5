"""Fees, slippage, available size and order checks of the simulated exchange.

All results are exact decimals on the instrument's steps. Prices are rounded against the order.
"""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.common.money import (
    ONE,
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    multiply,
    percent_of,
    plain,
    quantize,
    remainder,
    subtract,
)
from quorum.replay.exchange.matching import Hit, Liquidity
from quorum.schemas.book.book import Instrument, VenueSettings
from quorum.schemas.events.execution import OrderRequested, OrderType, Side

FEE_STEP = Decimal("1E-8")
"""Fees are rounded half to even to this step, the finest that venues use."""
_TEN_THOUSAND = Decimal(10_000)
_PRICE_FIELD: dict[OrderType, str] = {
    "market": "",
    "limit": "limit_price",
    "stop": "trigger_price",
    "take_profit": "trigger_price",
}


class Costs:
    """What a fill costs at a venue: fees, slippage and stop overrun, and how much of a row the book may take."""

    def __init__(self, venue: VenueSettings) -> None:
        """Convert basis points into exact factors."""
        slip = divide(exact(venue.slippage_bps), _TEN_THOUSAND)
        self._factor: dict[Side, Decimal] = {
            "buy": add(ONE, slip),
            "sell": subtract(ONE, slip),
        }
        self._rate: dict[Liquidity, Decimal] = {
            "maker": divide(exact(venue.maker_bps), _TEN_THOUSAND),
            "taker": divide(exact(venue.taker_bps), _TEN_THOUSAND),
        }
        self._overrun = percent_of(ONE, exact(venue.stop_overrun_pct))
        most_pct = venue.max_volume_pct
        self._share = None if most_pct is None else percent_of(ONE, exact(most_pct))

    def price(self, order: OrderRequested, hit: Hit, tick: Decimal) -> Decimal:
        """Return the price of a fill. Limit orders have no slippage. Prices are rounded to a tick against the order.

        The result may lie outside the row's prices. It is never better than them, and never below one tick.
        """
        if hit.liquidity == "maker" and order.limit_price and hit.price == float(order.limit_price):
            return order.limit_price
        price = self.reached(hit)
        slipped = price if order.order_type == "limit" else multiply(price, self._factor[order.side])
        return _round_against(slipped, order.side, tick)

    def reached(self, hit: Hit) -> Decimal:
        """Return the price that the market has reached when a hit fills: for a stop, that includes its overrun."""
        price = exact(hit.price)
        return price if hit.worst is None else add(price, multiply(subtract(exact(hit.worst), price), self._overrun))

    def fee(self, price: Decimal, quantity: Decimal, multiplier: Decimal, liquidity: Liquidity) -> Decimal:
        """Return the fee on the notional value, in the book's currency."""
        notional = multiply(multiply(price, quantity), multiplier)
        fee = multiply(notional, self._rate[liquidity])
        return plain(quantize(fee, FEE_STEP))

    def available(self, quantity: Decimal, size: float, traded: Decimal, lot: Decimal) -> Decimal:
        """Limit a quantity to the book's share of a row of this size, less what it has `traded`, in whole lots."""
        if self._share is None:
            return quantity
        limit = max(subtract(multiply(exact(size), self._share), traded), ZERO)
        return quantity if quantity <= limit else plain(floor_to_step(limit, lot))


def _round_against(price: Decimal, side: Side, tick: Decimal) -> Decimal:
    """Round to a tick, up for a buy order and down for a sell order, but to one tick at least."""
    floor = floor_to_step(price, tick)
    if side == "buy":
        return floor if floor == price else add(floor, tick)
    return floor or tick


def refusal(order: OrderRequested, instrument: Instrument) -> str:
    """Return why an order violates an instrument's expiry, lot size or tick size, or an empty string if it does not."""
    quantity = order.quantity
    if instrument.expiry and order.observed_at >= instrument.expires_at:
        return f"the contract expired at {instrument.expiry}"
    if quantity <= ZERO or remainder(quantity, instrument.lot_size):
        return f"quantity {quantity} is not a multiple of the lot size {instrument.lot_size}"
    name = _PRICE_FIELD[order.order_type]
    if name == "trigger_price" and order.trigger_distance is not None:
        name = "trigger_distance"
    if not name:
        return ""
    price: Decimal | None = getattr(order, name)
    if price is None:
        return f"a {order.order_type} order needs a {name}"
    if price <= ZERO or remainder(price, instrument.tick_size):
        return f"{name} {price} is not a multiple of the tick size {instrument.tick_size}"
    return ""


def below_min_notional(order: OrderRequested, instrument: Instrument, last_price: float) -> str:
    """Return why an order's notional value is too small for an instrument, or an empty string if it is not.

    An order without a price is valued at `last_price`. If that is not known yet (0), the value is not checked.
    """
    price: Decimal = getattr(order, _PRICE_FIELD[order.order_type], None) or exact(last_price)
    notional = multiply(multiply(price, order.quantity), instrument.multiplier)
    if price and notional < instrument.min_notional:
        return f"notional {plain(notional)} is below the minimum of {instrument.min_notional}"
    return ""
