"""Checks the stop and take-profit prices that each model suggests, so that one bad answer cannot distort the vote."""

from msgspec.structs import replace

from quorum.schemas.events.verdicts import VerdictGiven

NEAREST_ATR = 0.1
"""Minimum distance from the price, in average true ranges. The noise within a bar reaches a nearer level."""
FARTHEST = 0.5
"""Maximum distance from the price, as a fraction of it. A level that is farther away protects nothing."""
MIN_DISTANCE = 1e-6


def plausible(verdict: VerdictGiven, price: float, atr: float) -> tuple[VerdictGiven, str]:
    """Remove an implausible stop-loss or take-profit from a model's verdict. Return the verdict and the reasons.

    The reasons are empty if nothing was removed. `price` and `atr` are the values that the model was shown.
    """
    if verdict.action == "HOLD":
        return verdict, ""
    side = 1 if verdict.action == "BUY" else -1
    ignored = []
    for name, level, beyond in (
        ("stop_price", verdict.stop_price, -side),
        ("target_price", verdict.target_price, side),
    ):
        if level is not None and (reason := _objection(level, price, atr, beyond)):
            verdict = replace(verdict, **{name: None})
            ignored.append(f"{name} {level:g} {reason} {price:g}")
    return verdict, "; ".join(ignored)


def _objection(level: float, price: float, atr: float, beyond: int) -> str:
    """Return why a level is implausible, or an empty string. It must be above (`beyond` 1) or below (-1) the price."""
    distance = beyond * (level - price)
    if distance <= 0.0:
        return "is not above" if beyond > 0 else "is not below"
    if distance > FARTHEST * price:
        return "is too far from"
    return "is too near to" if distance < NEAREST_ATR * atr else ""


def on_side(level: float | None, price: float, side: int) -> float | None:
    """Return a level if it is on the given side of the price (1 above, -1 below), else None."""
    if level is None or level <= 0.0 or side * (level - price) <= 0.0:
        return None
    return level
