"""Checks the stop and take-profit prices that each model suggests, so that one bad answer cannot distort the vote."""

from msgspec.structs import replace

from quorum.schemas.events.verdicts import VerdictGiven

MIN_DISTANCE_ATRS = 0.1
"""A level's minimum distance from the price, in average true ranges. The noise within a bar reaches a nearer one."""
MAX_DISTANCE_FRACTION = 0.5
"""A level's maximum distance from the price, as a fraction of it. One that is farther away protects nothing."""
MIN_DISTANCE = 1e-6
"""The floor of a distance or a loss, as a fraction of the price, where sizing and levels need one above 0."""


def without_implausible_levels(verdict: VerdictGiven, price: float, atr: float) -> tuple[VerdictGiven, str]:
    """Return a model's verdict without an implausible stop-loss or take-profit, and the reasons for removing them.

    The reasons are empty if nothing was removed. `price` and `atr` are the values that the model was shown.
    """
    if verdict.action == "HOLD":
        return verdict, ""

    # A purchase has its stop below the price and its take-profit above. A sale has them the other way round.
    side = 1 if verdict.action == "BUY" else -1
    levels = [("stop_price", verdict.stop_price, -side), ("target_price", verdict.target_price, side)]
    reasons = []
    for field_name, level, direction in levels:
        if level is not None and (reason := _why_implausible(level, price, atr, direction)):
            verdict = replace(verdict, **{field_name: None})
            reasons.append(f"{field_name} {level:g} {reason} {price:g}")
    return verdict, "; ".join(reasons)


def _why_implausible(level: float, price: float, atr: float, direction: int) -> str:
    """Return why a level is implausible, or "". It must be above (`direction` 1) or below (-1) the price."""
    distance = direction * (level - price)
    if distance <= 0.0:
        return "is not above" if direction > 0 else "is not below"
    if distance > MAX_DISTANCE_FRACTION * price:
        return "is too far from"
    return "is too near to" if distance < MIN_DISTANCE_ATRS * atr else ""


def on_side(level: float | None, price: float, side: int) -> float | None:
    """Return a level if it is positive and on the given side of the price (1 above, -1 below), else None."""
    if level is None or level <= 0.0 or side * (level - price) <= 0.0:
        return None
    return level
