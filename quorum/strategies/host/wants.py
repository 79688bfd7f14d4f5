"""Checks what a strategy has returned, and turns its `Want`s into legs."""

from math import copysign
from numbers import Real
from typing import Any

import numpy as np

from quorum.agents.goals.validation import LEVEL_PCT_RANGE
from quorum.schemas.events.targets import Leg, Levels
from quorum.schemas.fields import MAX_PRICE, MAX_SIZE, MIN_PRICE, MIN_SIZE
from quorum.series.define import REMOVE, Want
from quorum.strategies.host.errors import StrategyAnswerError

MAX_MINUTES = 10_000_000
MAX_LEGS = 50
_PRICE = MIN_PRICE, MAX_PRICE, "a price above 0"
_MIN_PERCENT, _MAX_PERCENT = LEVEL_PCT_RANGE
_PERCENT = _MIN_PERCENT, _MAX_PERCENT, "above 0 and below 100"
_BOUNDS = {
    "stop": _PRICE,
    "take_profit": _PRICE,
    "limit": _PRICE,
    "minutes": (MIN_PRICE, MAX_MINUTES, f"above 0 and at most {MAX_MINUTES:,}"),
    "trigger": _PRICE,
    "bars": (1, MAX_MINUTES, "a whole number from 1 on"),
    "stop_pct": _PERCENT,
    "take_profit_pct": (100 * MIN_PRICE, 10_000, "above 0 and below 10,000"),
    "trail_pct": _PERCENT,
}
"""The terms of a `Want` in its order, each with its lowest and its highest value, and those in words."""
_NO_TERMS = Want(0.0)[1:]
_REMOVABLE = "stop", "take_profit", "trail_pct"


def checked(answer: Any) -> Want:
    """Validate what a rule has returned, a number or a `Want`, and return it as a `Want` of plain floats.

    NumPy's numbers count too. Raises StrategyAnswerError if a value is invalid, or contradicts another.
    """
    if type(answer) is float:
        return Want._make((answer, *_NO_TERMS))

    fields: tuple[Any, ...] = answer if type(answer) is Want else Want(answer)
    position, *terms, reason, at, quantity = fields
    if not (isinstance(position, float | Real | np.bool_) and isinstance(reason, str)):
        raise StrategyAnswerError(
            f"the strategy returned a {type(position).__name__} that is not a position; return LONG, SHORT, FLAT, a"
            " number between them, Want(position, reason=text), or a list of these"
        )

    for place, (name, (low, high, words)) in enumerate(_BOUNDS.items()):
        if (term := terms[place]) is not None:
            if not (
                (isinstance(term, (float, Real)) and low <= float(term) <= high)
                or (term == REMOVE and name in _REMOVABLE)
            ):
                raise StrategyAnswerError(f"the strategy returned {term} as its {name}, which must be {words}")
            terms[place] = float(term)

    want = Want._make((float(position), *terms, reason, at, _checked_quantity(quantity)))
    if want.quantity == 0.0:  # as when half of one share is rounded down
        want = want._replace(position=0.0, quantity=None)
    if problem := _contradiction(want):
        raise StrategyAnswerError(f"the strategy returned {problem}")
    return want


def _checked_quantity(quantity: Any) -> float | None:
    """Return a `Want`'s quantity as a float, or None if it has none. Raises StrategyAnswerError if it is invalid."""
    if quantity is None:
        return None
    if not (isinstance(quantity, Real) and (quantity == 0 or MIN_SIZE <= float(quantity) <= MAX_SIZE)):
        raise StrategyAnswerError(
            f"the strategy returned {quantity} as its quantity, which must be a number of 0 or more; for a short"
            " position, write Want(SHORT, quantity=...)"
        )
    return float(quantity)


def as_fractions(wants: list[Want]) -> tuple[list[Want], float | None]:
    """Return an answer in fractions of a full position, and the quantity of that position if the answer has quantities.

    The largest quantity keeps its `position`, and the others get theirs in proportion. Raises StrategyAnswerError if
    only some of the positions have a quantity.
    """
    quantities = [want.quantity for want in wants if want.quantity]
    if not quantities:
        return wants, None
    if any(want.position and not want.quantity for want in wants):
        raise StrategyAnswerError(
            "the rule returned a `quantity` for only some of its positions; give one to all but FLAT"
        )

    most = max(quantities)
    size = next(abs(want.position) for want in wants if want.quantity == most)
    fractions = [
        want._replace(position=copysign(size * (want.quantity / most), want.position), quantity=None)
        if want.quantity
        else want
        for want in wants
    ]
    return fractions, min(most / size, MAX_SIZE)


def sizes_up_to(most: int) -> str:
    """Describe the valid range of a rule's position for an error message. `most` is the highest allowed leverage."""
    return "from -1 to 1, " + (f"or up to {most} times that for leverage" if most > 1 else "since `risk` states a size")


def _contradiction(want: Want) -> str:
    """Describe the terms of a `Want` that cannot go together, for an error message; empty if there are none."""
    if want.at not in (None, "open", "close"):
        return f'at={want.at!r}; write at="open" or at="close"'  # type: ignore[unreachable]
    if (want.stop and want.stop_pct) or (want.take_profit and want.take_profit_pct):
        return "a level both as a price and in percent; give one of them"
    if want.quantity and not want.position:
        return "FLAT with a `quantity`; name the side, and the quantity to hold after the trade"
    if want.trigger and not want.position:
        return "FLAT with a `trigger`; to leave at a worse price, set a `stop`"
    if want.bars and (want.bars % 1 or not (want.limit or want.trigger)):
        return f"bars={want.bars:g}; give a whole number, and only beside a `limit` or a `trigger`"
    is_unreachable = want.position < 0.0 and (want.take_profit_pct or 0.0) > _MAX_PERCENT
    return "a take_profit_pct of 100 or more for a short position; give less" if is_unreachable else ""


def leg_of(want: Want, shares: float, *, reduces: bool = False) -> Leg:
    """Convert a rule's validated `Want` to one order (leg) of a target.

    Prices are divided by `shares`, the split factor.
    """

    def price(value: float | None) -> float | None:
        # With 14 digits, the error in a float's last digit is not rounded to a whole tick.
        return value and (0.0 if value == REMOVE else float(f"{value / shares:.14g}"))

    levels = None
    if want.stop or want.take_profit or want.stop_pct or want.take_profit_pct or want.trail_pct:
        levels = Levels(
            stop=price(want.stop),
            stop_pct=want.stop_pct,
            take_profit=price(want.take_profit),
            take_profit_pct=want.take_profit_pct,
            trail_pct=want.trail_pct and max(want.trail_pct, 0.0),
        )
    return Leg(
        size=want.position,
        limit=price(want.limit),
        trigger=price(want.trigger),
        reduces=reduces,
        levels=levels,
        at=want.at,
    )
