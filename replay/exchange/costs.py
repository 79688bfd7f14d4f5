"""Fees, slippage, available size and order checks of the simulated exchange.

All results are exact decimals. If the book states a tick size, prices are rounded to it against the order.
"""

from collections.abc import Callable
from decimal import Decimal
from functools import lru_cache
from itertools import repeat
from math import sqrt

import msgspec
from msgspec.structs import replace

from quorum.ledger.money import (
    ONE,
    ZERO,
    add,
    divide,
    exact,
    floor_to_step,
    multiply,
    percent_of,
    plain,
    price_step,
    quantize,
    remainder,
    subtract,
    to_tick,
)
from quorum.market.frame import BAR, TRADE
from quorum.replay.exchange.fill_check import check_fill
from quorum.replay.exchange.matching import Hit, Liquidity
from quorum.replay.exchange.quoted_bars import side_of
from quorum.replay.exchange.state import ASK_SIZE, BAR_VOLUME, BID_SIZE, HIGH, LOW, SIZE, Moment, Working
from quorum.replay.exchange.tape import Tape
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.costs import is_currency_pair
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.events.execution import OrderRequested, OrderType, Side

FEE_STEP = Decimal("1E-8")
"""Fees are rounded half to even to this step, the finest that venues use."""
_NO_LIMIT = Decimal("Infinity")
_PRICE_FIELD: dict[OrderType, str] = {"limit": "limit_price", "stop": "trigger_price", "take_profit": "trigger_price"}
MINUTE_OVERRUN_PCT = 15.0
"""Overrun of a stop on bars of a minute. Markets range from 1 to 41; see `python -m benchmarks.fills --stops`."""


@lru_cache
def overrun_pct(minute_pct: float, bar_ns: float) -> float:
    """Return a stop's slippage in percent of the distance from its trigger to the bar's worst price.

    `minute_pct` is that on bars of a minute. The real slippage does not depend on the bar's length, but that distance
    grows with the square root of the length.
    """
    return min(100.0, round(minute_pct * sqrt(NS_PER_MIN / bar_ns), 2)) if bar_ns else 100.0


def usual_overrun_pct(bar_ns: float) -> float:
    """Return a stop's average slippage on bars of this length, as `overrun_pct` counts it."""
    return overrun_pct(MINUTE_OVERRUN_PCT, bar_ns)


def _overrun(trigger: float, worst: float, pct: float) -> Decimal:
    """Return the price that lies `pct` percent of the way from a stop's trigger to the worst price."""
    price = exact(trigger)
    return add(price, percent_of(subtract(exact(worst), price), exact(pct)))


class FillTerms(msgspec.Struct, frozen=True, gc=False):
    """The details of a fill that determine its fee, such as its side, its size and whether it was maker or taker."""

    side: Side
    quantity: Decimal
    notional: Decimal
    liquidity: Liquidity = "taker"
    is_quoted: bool = False
    """Whether the price is a bid or an ask, which has paid the spread."""


def _share(bps: float) -> Decimal:
    return divide(exact(bps), 10_000)


def on_tick(price: Decimal, side: Side, tick: Decimal | None, limit: Decimal | None = None) -> Decimal:
    """Round a positive fill price to a tick, up for a buy and down for a sale, but never beyond the order's limit.

    Without a tick size, the price only loses the digits beyond `PRICE_DIGITS`.
    """
    if tick is None:
        nearest = to_tick(price, None)
        step = price_step(price, None)
        if side == "buy":
            return subtract(nearest, step) if limit and nearest > limit else nearest
        return add(nearest, step) if limit and nearest < limit else nearest

    floor = floor_to_step(price, tick)
    if side == "buy":
        return floor if floor == price else min(add(floor, tick), limit or _NO_LIMIT)
    return max(floor or tick, limit or ZERO)


class Costs:
    """The terms on which an instrument trades: its trading filters, fees, slippage, stop overrun and volume cap."""

    def __init__(self, venue: VenueSettings, instrument: Instrument) -> None:
        """Convert basis points into exact factors."""
        self.instrument = instrument
        self.expires_at = instrument.expires_at
        self._ticks = (instrument.tick_size, *instrument.tick_size_before.values()) if instrument.tick_size else ()
        """Earlier tick sizes stay valid, since a stop is sent again with the level that it first had."""

        fees = venue.at(instrument.id)
        self.fees = fees

        # The loan behind a currency pair is offset by the currency that it buys. What remains is a swap, unless the
        # book states interest rates.
        is_swapped = fees.has_swaps or (is_currency_pair(instrument) and not venue.interest)
        self.is_paid_in_full = instrument.kind == "spot" and not is_swapped
        """Whether a purchase is paid from the cash that bears interest."""

        self._rate: dict[Liquidity, Decimal] = {"maker": _share(fees.maker_bps), "taker": _share(fees.taker_bps)}
        self._tax: dict[Side, Decimal] = {"buy": _share(fees.buy_tax_bps), "sell": _share(fees.sell_tax_bps)}
        self._per_unit = fees.per_unit(instrument)
        self._half_spread = _share(fees.spread_bps / 2)

        slip = _share(venue.slippage_bps)
        self.factor: dict[Side, Decimal] = {"buy": add(ONE, slip), "sell": subtract(ONE, slip)}
        """What slippage multiplies a price by."""
        self._slippage_bps = venue.slippage_bps
        self._overrun_pct = venue.stop_overrun_pct if venue.slippage_bps else venue.stop_overrun_pct or 0.0
        """None stands for `usual_overrun_pct`. In a book without slippage, the default is 0 instead."""

        pct = venue.max_volume_pct if instrument.has_volume else None
        self.share = ZERO if pct is None else percent_of(ONE, exact(pct))
        """Part of a row's size that the book may take; 0 if there is no cap."""

    def price(self, order: Working, hit: Hit, row: Moment, at: int, /) -> Decimal:
        """Return the price of a fill. Limit orders have no slippage. Prices are rounded to a tick against the order.

        The result is never zero. Raises StoppedError if it is further from the row's prices than the costs explain.
        `quorum compare` replaces this and `fee_of_fill` by those of a live session.
        """
        limit = order.request.limit_price
        tick = self.instrument.at(at).tick_size
        if tick and hit.liquidity == "maker" and limit and hit.price == float(limit):
            price = limit
        else:
            price = self._slipped(order, self.reached(hit), tick)
        check_fill(order, row, float(price), self._slippage_bps, float(price_step(price, tick)))
        return price

    def doubt(self, order: Working, hit: Hit, bar: Moment, at: int) -> float:
        """Return how much worse per unit an order's fill on a bar would be under pessimistic assumptions."""
        buys = order.request.side == "buy"
        worst = side_of(bar, buys=buys).values[HIGH if buys else LOW] if hit.worst is None else hit.worst

        # A stop gets the worst price of the minute in which it was triggered.
        if hit.phase != "open" and order.request.order_type == "stop":
            tick = self.instrument.at(at).tick_size
            pct = overrun_pct(100.0, bar.occurred_at - bar.starts_at)
            feared = self._slipped(order, _overrun(hit.price, worst, pct), tick)
            worse = float(subtract(feared, self._slipped(order, self.reached(hit), tick)))
            return max(worse if buys else -worse, 0.0)
        if hit.phase != "open" or order.active_at <= bar.starts_at or hit.liquidity == "maker":
            return 0.0

        # A market order that came just after the open gets as much of the way there as a random walk covers in that
        # time. So does a limit order that takes liquidity, up to its limit.
        elapsed_share = (order.active_at - bar.starts_at) / (bar.occurred_at - bar.starts_at)
        move = abs(worst - hit.price) * sqrt(elapsed_share)
        return move if order.triggered else min(move, abs(order.level - hit.price))

    def _slipped(self, order: Working, price: Decimal, tick: Decimal | None) -> Decimal:
        """Return a market price after slippage, rounded to a tick against the order."""
        request = order.request
        if price <= ZERO:
            return self._below_zero(order, price, price_step(price, tick))
        if request.order_type != "limit":
            price = multiply(price, self.factor[request.side])
        return on_tick(price, request.side, tick, request.limit_price)

    def _below_zero(self, order: Working, price: Decimal, tick: Decimal) -> Decimal:
        """Return the price of a fill where the market has reached zero or less. A limit entry pays one tick."""
        if order.request.order_type == "limit":
            return tick

        # Below zero, it is the other side's factor that makes the price worse, and rounding towards zero rounds up.
        buys = order.request.side == "buy"
        price = multiply(price, self.factor["sell" if buys else "buy"])
        ceiling = floor_to_step(price, tick)
        if buys:
            return ceiling or tick
        return ceiling if ceiling and ceiling == price else subtract(ceiling, tick)

    def reached(self, hit: Hit) -> Decimal:
        """Return the market price at which an order fills. For a stop, this includes the slippage past its trigger."""
        if hit.worst is None:
            return exact(hit.price)
        pct = usual_overrun_pct(hit.bar_ns) if self._overrun_pct is None else self._overrun_pct
        return _overrun(hit.price, hit.worst, pct)

    def fee_of_fill(self, order: Working, deal: FillTerms, _at: int, /) -> Decimal:
        """Return the fee of an order's next fill."""
        return self.fee(deal, order)

    def fee(self, deal: FillTerms, order: Working | None = None) -> Decimal:
        """Return commission, tax and spread, in the quote currency. An order's first fill pays its minimum."""
        notional = deal.notional.copy_abs()
        fee = multiply(notional, self._rate[deal.liquidity])
        if self._per_unit:
            fee = add(fee, multiply(deal.quantity, self._per_unit))

        # The minimum applies once per order, so a fill pays what the order owes by now, less what it has paid.
        if least := self.fees.min_fee:
            before = order.commission if order else None
            whole = add(fee, before or ZERO)
            paid = ZERO if before is None else max(before, least)
            fee = subtract(max(whole, least), paid)
            if order:
                order.commission = whole

        if tax := self._tax[deal.side]:
            fee = add(fee, multiply(notional, tax))
        if self._half_spread and deal.liquidity == "taker" and not deal.is_quoted:
            fee = add(fee, multiply(notional, self._half_spread))  # in the price, it would be rounded up to a tick
        return plain(quantize(fee, FEE_STEP))

    def cost(self, order: Working, quantity: Decimal, price: Decimal, hit: Hit, row: Moment) -> Decimal:
        """Return what the next fill of a purchase would cost with its fee, in the quote currency."""
        notional = multiply(multiply(price, quantity), self.instrument.multiplier)
        deal = FillTerms("buy", quantity, notional, hit.liquidity, row.is_quoted)
        return add(notional, self.fee(deal, replace(order)))  # a copy, because `fee` notes the commission on it

    def affordable(
        self, wanted: Decimal, price: Decimal, cash: Decimal, cost_of: Callable[[Decimal], Decimal]
    ) -> Decimal:
        """Return the most whole lots of a purchase that `cash` pays for. `cost_of` gives the cost of a quantity."""
        cost = cost_of(wanted)
        if cost <= cash or cost <= ZERO:
            return wanted

        lot = self.instrument.lot_size
        quantity = floor_to_step(divide(multiply(wanted, max(cash, ZERO)), cost), lot)

        # A minimum fee does not shrink with the order, and a fee is rounded.
        excess = subtract(cost_of(quantity), cash)
        if quantity and excess > ZERO:
            too_many = divide(excess, multiply(price, self.instrument.multiplier))
            quantity = floor_to_step(max(subtract(quantity, too_many), ZERO), lot)
        return plain(quantity)

    def capped(self, quantity: Decimal, side: Side, moment: Moment, traded: Decimal) -> Decimal:
        """Return `quantity`, reduced to whole lots if it exceeds the allowed share of a bar's or tick's size.

        `traded` is how much of that share earlier fills have used. The size is a bar's volume, a trade's size, or the
        quoted size that the order would take. A bar without volume sets no limit: unless it is a suspension, which
        fills nothing anyway, its volume is missing.
        """
        if moment.kind == BAR:
            size = moment.values[BAR_VOLUME]
        elif moment.kind == TRADE:
            size = moment.values[SIZE]
        else:
            size = moment.values[ASK_SIZE if side == "buy" else BID_SIZE]
        if not size and moment.kind == BAR:
            return quantity

        limit = subtract(multiply(exact(size), self.share), traded)
        return quantity if quantity <= limit else plain(floor_to_step(max(limit, ZERO), self.instrument.lot_size))

    def refusal(self, order: OrderRequested, tape: Tape, index: int) -> str:
        """Return why an order violates the expiry or a trading filter, or an empty string if it does not.

        An order without a price is valued at the last price. If there is none yet, its value is not checked.
        """
        instrument = self.instrument
        quantity = order.quantity
        if instrument.expiry and order.observed_at >= self.expires_at:
            return f"the contract expired at {instrument.expiry}"
        if quantity <= ZERO or remainder(quantity, instrument.lot_size):
            return f"quantity {quantity} is not a multiple of the lot size {instrument.lot_size}"

        price = None
        if order.order_type != "market" and not order.counts_from_fill:
            name = _PRICE_FIELD[order.order_type]
            price = getattr(order, name)
            if price is None:
                return f"a {order.order_type} order needs a {name}"
        for name in ("limit_price", "trigger_price", "trigger_distance"):
            level = getattr(order, name)
            if level is None:
                continue
            remainders = map(remainder, repeat(level), self._ticks)  # one tick size that divides it is enough
            if level <= ZERO or (self._ticks and all(remainders)):
                return f"{name} {level} is not a multiple of the tick size {instrument.tick_size}"

        if instrument.min_notional and not order.reduce_only:
            price = price or exact(tape.read_one(index).last_price)
            notional = multiply(multiply(price, quantity), instrument.multiplier)
            if price and notional < instrument.min_notional:
                return f"notional {plain(notional)} is below the minimum of {instrument.min_notional}"
        return ""
