"""The loops of a sweep's shortcut. They are the only code that numba compiles, and need `quorum-trading[fast]`.

They use no fast-math, so floats have the same bits as in Python. Integers have 64 bits, and overflow silently.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import chdir, nullcontext
from math import floor, isnan, log10, nan
from pathlib import Path
from typing import NamedTuple, TypeVar, cast

from quorum.agents.common.frame import Floats, Ints
from quorum.runtime.import_path import STANDARD_LIBRARY

# numba reads settings from the working directory. A stranger's file there can name a cache, whose code numba would run.
with chdir(STANDARD_LIBRARY) if Path(".numba_config.yaml").exists() else nullcontext():
    from numba import njit
    from numba.core import config
config._config_fname = ""  # noqa: SLF001 - numba has no switch for it
config.reload_config()  # type: ignore[no-untyped-call]

Function = TypeVar("Function", bound=Callable[..., object])
Average = tuple[float, float, float]
"""An EMA's period, the number of bars that it has seen, and its mean so far."""
MAX_UNITS = 2.0**61
"""Three amounts below this add up within 64 bits."""
ERROR = 1e-14
"""Bound on the relative error of the few float operations behind a size or a limit."""
SIZE_DIGITS = 13
"""The sizer rounds a quantity to so many digits, and then down to lots."""


class Terms(NamedTuple):
    """A book's settings as integers for the compiled loop `account`: money in a common smallest unit, quantities in
    lots.
    """

    cash: int
    tick_value: int
    """Of one lot."""
    fee_step: int
    fee_numerator: int
    fee_denominator: int
    """With the numerator: the fee on `tick_value`, in steps."""
    lots: int
    """Size of an entry; -1 if it is `order_share` of equity."""
    order_share: float
    max_share: float
    min_notional: float
    lot_size: float
    lot_decimals: int
    may_borrow: bool
    """Whether a full position is larger than the equity. Otherwise a purchase is cut to the cash."""


def _compiled(function: Function) -> Function:
    """Compile a function that creates no array at its first call, and cache the machine code on disk."""
    return cast("Function", njit(cache=True, error_model="numpy", _nrt=False)(function))  # type: ignore[call-overload]


@_compiled
def _next_average(average: Average, close: float) -> Average:
    period, bars, mean = average
    weight = 1.0 / (bars + 1.0) if bars < period else 2.0 / (period + 1.0)
    return period, bars + 1.0, mean + weight * (close - mean)


@_compiled
def cross(closes: Floats, fast: Average, slow: Average, sides: Floats) -> None:
    """Fill `sides` with the signal of the built-in rule `ema_cross` after each bar.

    It is 1 if the fast average is above the slow one, -1 if below, and NaN if they are equal or still warming up.
    """
    for i in range(len(closes)):
        fast, slow = _next_average(fast, closes[i]), _next_average(slow, closes[i])
        is_warm = fast[1] >= fast[0] and slow[1] >= slow[0]
        sides[i] = nan if not is_warm or fast[2] == slow[2] else 1 if fast[2] > slow[2] else -1


@_compiled
def decide(positions: Floats, lowest: float, rows: Ints) -> int:
    """Fill `rows` with the indexes of the bars at which the wanted position changes, and return their number.

    Positions below `lowest` are raised to it. NaN keeps the previous position, which is 0 at the start.
    """
    count, held = 0, 0.0
    for i in range(len(positions)):
        if not isnan(positions[i]) and max(positions[i], lowest) != held:
            rows[count], count, held = i, count + 1, max(positions[i], lowest)
    return count


@_compiled
def _whole_lots(lots: float, terms: Terms) -> int:
    """Round as the sizer does. Return -1 if that has too few digits for single lots."""
    if lots <= 0.0:
        return -1
    decimals = SIZE_DIGITS - 1 - floor(log10(lots * terms.lot_size))
    return int(lots + 0.5 * 10.0**-decimals / terms.lot_size) if decimals >= terms.lot_decimals else -1


@_compiled
def _fee(lots: int, price: int, terms: Terms) -> int:
    """Return the fee of a fill at a price in ticks, rounded half to even."""
    steps, rest = divmod(lots * price * terms.fee_numerator, terms.fee_denominator)
    return (steps + (2 * rest + steps % 2 > terms.fee_denominator)) * terms.fee_step


@_compiled
def _paid_for(lots: int, price: int, cash: int, terms: Terms) -> int:
    """Return the most of these lots that the cash pays for. Return -1 if floats cannot tell how the exchange rounds."""
    cost = lots * price * terms.tick_value + _fee(lots, price, terms)
    if cost <= cash:
        return lots
    exactly = float(lots) * cash / cost
    most = int(exactly * (1 - ERROR))
    is_certain = most == int(exactly * (1 + ERROR))
    return most if is_certain and most * price * terms.tick_value + _fee(most, price, terms) <= cash else -1


@_compiled
def account(turns: Ints, closes: Floats, fills: Ints, volumes: Floats, terms: Terms, after: Ints) -> int:
    """Simulate a book's trades in integers. Return the total fees, or -1 if the full engine must run the book.

    Each input has one row per change of the wanted position. `turns` has the bar's index and three sides (1, 0 or -1):
    held before, wanted and reached. `closes` and `fills` are the bar's close and the fill price in ticks, and `volumes`
    is the most lots that may fill. `after` is filled with the cash and the signed position in lots after each change.
    """
    cash, held, fees = terms.cash, 0, 0
    for n in range(len(turns)):
        unit, lots = closes[n] * terms.tick_value, 0
        if turns[n, 2]:
            equity, error = cash + held * unit, (abs(cash) + abs(held) * unit) * ERROR
            fixed, share = max(terms.lots, 0), terms.order_share / unit if terms.lots < 0 else 0.0
            lots = _whole_lots(fixed + (equity - error) * share, terms)
            if lots != _whole_lots(fixed + (equity + error) * share, terms):
                return -1
            largest = (lots + 1) * max(closes[n], float(fills[n])) * terms.tick_value  # limits act before rounding
            if lots * unit <= terms.min_notional or largest >= (equity - error) * terms.max_share:
                return -1
        if turns[n, 1] != turns[n, 3]:
            size = float(max(abs(held), lots)) * fills[n] * max(terms.tick_value, terms.fee_numerator)
            if max(size, abs(cash), fees) > MAX_UNITS / 2 or abs(held) + lots > volumes[n]:
                return -1
            exit_fee = _fee(abs(held), fills[n], terms)
            cash += held * fills[n] * terms.tick_value - exit_fee

            if turns[n, 3] > 0 and not terms.may_borrow:
                lots = _paid_for(lots, fills[n], cash, terms)
                if lots <= 0:
                    return -1
            held = lots * turns[n, 3]
            entry_fee = _fee(abs(held), fills[n], terms)
            cash -= held * fills[n] * terms.tick_value + entry_fee
            fees += exit_fee + entry_fee
        after[n, 0], after[n, 1] = cash, held
    return fees
