"""Judges a portfolio as a whole: scales all weights, and later all increases, by the one factor that fits every limit.

Cutting order by order would starve whichever instruments come last. Each order still passes every check afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal
from math import nextafter

from quorum.agents.common.money import ONE, ZERO, divide, exact, magnitude, multiply, percent_of, subtract, total
from quorum.agents.common.position import sign
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.checks import shared_limits
from quorum.agents.series.portfolio import ROUNDING
from quorum.schemas.base import Event
from quorum.schemas.events.weights import IncreasesProposed, PortfolioScaled, WeightsWanted


def on_weights_wanted(risk: Risk, event: WeightsWanted) -> Iterable[Event]:
    """Scale the weights to the limits in force, as if the book held nothing else."""
    weights = [(risk.index_of[key], sign(weight), exact(abs(weight))) for key, weight in event.weights.items()]
    largest = max((weight for _, _, weight in weights), default=ZERO)
    needs = [("max_position_pct", percent_of(ONE, risk.state.exact["max_position_pct"]), largest)]
    for each in shared_limits(risk.view):
        needed = total(multiply(weight, each.takes(k, side)) for k, side, weight in weights)
        needs.append((each.name, percent_of(ONE, each.pct), needed))
    scale, limit = _tightest(needs)
    if scale * ROUNDING >= 1.0:
        scale, limit = 1.0, ""
    return (risk.emit(PortfolioScaled, event, of="weights", scale=scale, limit=limit),)


def on_increases_proposed(risk: Risk, event: IncreasesProposed) -> Iterable[Event]:
    """Scale the increases to the room that there is, or let them wait for the reductions.

    No hedge counts unfilled. A reversal takes over the room of its old side, unless the book is beyond the limit.
    """
    view, needs = risk.view, []
    quantities = {risk.index_of[key]: quantity for key, quantity in event.quantities.items()}
    notionals = [(k, sign(quantity), multiply(magnitude(quantity), view.unit(k))) for k, quantity in quantities.items()]
    reused = [
        (k, side, min(notional, magnitude(view.value(k))))
        for k, side, notional in notionals
        if sign(view.portfolio.quantity(k)) == -side
    ]
    for each in shared_limits(view, quantities):
        needed = total(multiply(notional, max(each.takes(k, side), ZERO)) for k, side, notional in notionals)
        for k, side, notional in reused if each.room >= ZERO else ():
            needed = subtract(needed, multiply(notional, max(min(each.takes(k, side), each.takes(k, -side)), ZERO)))
        needs.append((each.name, each.room, needed))
    scale, limit = _tightest(needs)
    waits = bool(limit) and event.can_wait
    return (risk.emit(PortfolioScaled, event, of="increases", scale=scale, limit=limit, waits=waits),)


def _tightest(needs: Iterable[tuple[str, Decimal, Decimal]]) -> tuple[float, str]:
    """Return the largest factor up to 1 at which each need fits its room, and the limit that sets it."""
    short = [(divide(max(room, ZERO), needed), name) for name, room, needed in needs if needed > max(room, ZERO)]
    share, name = min(short, default=(ONE, ""))
    return float(share) if exact(float(share)) <= share else nextafter(float(share), 0.0), name
