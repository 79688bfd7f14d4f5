"""Chooses the stop and the target of an entry. Each verdict is checked on its own, so none spoils the others."""

from __future__ import annotations

from decimal import Decimal

from msgspec.structs import replace

from quorum.schemas.events.verdicts import VerdictGiven

NEAREST_ATR = 0.1
"""Minimum distance from the price, in average true ranges. The noise within a bar reaches a nearer level."""
FARTHEST = 0.5
"""Maximum distance from the price, as a fraction of it. A level that is farther away protects nothing."""
MIN_DISTANCE = 1e-6


def plausible(verdict: VerdictGiven, price: float, atr: float) -> tuple[VerdictGiven, str]:
    """Return a verdict without its stop and target if they are implausible, and the reasons.

    `price` and `atr` are the values that the model was shown.
    """
    if verdict.action == "HOLD":
        return verdict, ""
    side, ignored = 1 if verdict.action == "BUY" else -1, []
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


def nearest_stop(voted: float | None, ruled: float, distance: float | None, price: float, side: int) -> float | None:
    """Return the nearest of the vote's and the rule's stop, or None if the book's own `distance` is nearer.

    A stop that the price has passed counts, and risk rejects the trade, unless it is a vote's and there is another.
    """
    stop = on_side(voted, price, -side) if ruled or distance is not None else voted
    if ruled and (stop is None or side * (ruled - stop) > 0.0):
        stop = ruled
    return None if stop is None or (distance is not None and side * (price - stop) > distance) else stop


def on_side(level: float | None, price: float, side: int) -> float | None:
    """Return a level if it is on the given side of the price (1 above, -1 below), else None."""
    if level is None or level <= 0.0 or side * (level - price) <= 0.0:
        return None
    return level


def atr_distance(atrs: float | None, atr: float, price: float) -> float | None:
    """Return `atrs` times the average true range, but at least MIN_DISTANCE times the price."""
    return None if atrs is None else max(atrs * atr, abs(price) * MIN_DISTANCE)


def entry_price(
    price: float, limit: float | Decimal | None, side: int, trigger: float | Decimal | None = None
) -> float:
    """Return the price at which an entry is expected to fill: the market's, a worse trigger, or a better limit."""
    if trigger and side * (float(trigger) - price) > 0.0:
        price = float(trigger)
    return price if not limit or side * (price - float(limit)) < 0.0 else float(limit)
