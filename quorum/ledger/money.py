"""Exact decimal arithmetic in its own context, so that no host program's decimal settings change a cent."""

from collections.abc import Iterable
from decimal import ROUND_DOWN, ROUND_HALF_EVEN, Context, Decimal
from functools import reduce

from msgspec.json import encode

CONTEXT = Context(prec=34, rounding=ROUND_HALF_EVEN)
"""34 digits, as in IEEE 754 decimal128: a fill's notional is exact, and only averages are rounded."""
_CUTTING = Context(prec=34, rounding=ROUND_DOWN)
_SHOWN = Context(prec=8, rounding=ROUND_HALF_EVEN)
UNLIMITED = Decimal("Infinity")
ZERO = Decimal(0)
ONE = Decimal(1)
CENT = Decimal("0.01")
COST_STEP = Decimal("1E-10")
PRICE_DIGITS = 12
"""Significant digits of a fill's price without a tick size. More would leave too few for an exact notional."""
FINEST_TICK = Decimal("1E-18")
_HUNDRED = Decimal(100)
_nearest = CONTEXT.to_integral_value
_cut = _CUTTING.to_integral_value
_shown = _SHOWN.normalize
_normalize = Context(prec=34, rounding=ROUND_HALF_EVEN, Emax=33, clamp=1).normalize
"""With these bounds, no exponent is above 0."""
_parse = CONTEXT.create_decimal

add = CONTEXT.add
subtract = CONTEXT.subtract
multiply = CONTEXT.multiply
divide = CONTEXT.divide
remainder = CONTEXT.remainder
negative = CONTEXT.minus
magnitude = CONTEXT.abs
quantize = CONTEXT.quantize
"""Arithmetic of CONTEXT, bound once, which halves the cost of a call."""


def plain(value: Decimal) -> Decimal:
    """Return the canonical form of a number: no trailing zeros, no positive exponent."""
    return _normalize(value) if value else ZERO


def exact(value: float) -> Decimal:
    """Return the decimal that prints as this float does: 0.1 becomes 0.1."""
    return _parse(encode(value).decode())  # the digits of repr, at a third of its cost


def to_step(value: Decimal, step: Decimal) -> Decimal:
    """Round to the nearest multiple of `step`, half to even."""
    return multiply(_nearest(divide(value, step)), step)


def price_step(price: Decimal, tick: Decimal | None) -> Decimal:
    """Return the step to which a price is rounded: `tick`, or without one, a unit of its 12th significant digit."""
    return tick or max(CONTEXT.scaleb(ONE, price.adjusted() + 1 - PRICE_DIGITS), FINEST_TICK)


def to_tick(price: Decimal, tick: Decimal | None) -> Decimal:
    """Round a price or a distance to the nearest tick, at least one."""
    tick = tick or price_step(price, None)
    return to_step(price, tick) if price > tick else tick


def floor_to_step(value: Decimal, step: Decimal) -> Decimal:
    """Round towards zero to a multiple of `step`."""
    return multiply(_cut(divide(value, step)), step)


def to_cent(value: Decimal) -> Decimal:
    """Round an amount to cents, for display in a decision. The accounts never use this."""
    return plain(quantize(value, CENT))


def figure(value: Decimal) -> str:
    """Return a measured value for the log: at most eight significant digits, and no exponent."""
    return f"{_shown(value):f}"


def percent_of(value: Decimal, percent: Decimal) -> Decimal:
    """Return `percent` of a value."""
    return divide(multiply(value, percent), _HUNDRED)


def distance_of(price: Decimal, pct: Decimal, tick: Decimal | None) -> Decimal:
    """Return `pct` percent of a price as a positive distance, rounded to the nearest tick and at least one tick."""
    return to_tick(percent_of(magnitude(price), pct), tick)


def moved_by_bps(value: Decimal, bps: float) -> Decimal:
    """Return a value raised by so many basis points, or lowered if they are negative."""
    return add(value, percent_of(value, divide(exact(bps), _HUNDRED)))


def total(amounts: Iterable[Decimal]) -> Decimal:
    """Return the exact sum."""
    return reduce(add, amounts, ZERO)


def level_on_tick(price: Decimal | None, tick: Decimal | None, side: int) -> Decimal | None:
    """Round a price level to a tick, away from the market, which is below it (side 1) or above it (-1).

    Without a tick size, it keeps the digits of a float, so a stop at an earlier low is touched by an equal low.
    """
    if price is None:
        return None
    if tick is None:
        return plain(max(exact(float(price)), FINEST_TICK))
    level = floor_to_step(price, tick)
    return plain(max(level if side < 0 or level == price else add(level, tick), tick))


def distance_on_tick(price: Decimal | None, tick: Decimal | None) -> Decimal | None:
    """Round the price distance `price` to the nearest tick, and to at least one tick. None stays None."""
    return None if price is None else plain(to_tick(price, tick))
