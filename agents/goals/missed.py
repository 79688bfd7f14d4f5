"""Alerts the operator when a live strategy wanted to enter at the market, but the position was never opened.

An entry that is still being retried does not count as missed.
"""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import votes

MISSED = "an entry was missed"


def would_open(desk: Desk, holding: Holding, side: int) -> bool:
    """Return whether a live book is free to open a long (`side` 1) or short (-1), but has no such position or entry.

    It is not free if the models' vote, an operator or the calendar forbids the entry, or if the instrument cannot be
    shorted. Circuit breakers are ignored.
    """
    if not desk.began_at or holding.reach(side) or (side < 0 and not holding.is_shortable):
        return False
    constraints = (desk.breakers.constraints | holding.constraints).values()
    is_barred = any(each.source != "breaker" and each.response in ("stop", "close") for each in constraints)
    return not is_barred and (holding.goal.author == "vote" or votes.allows_entry(desk, holding, side))


def report_unreached(desk: Desk, holding: Holding, why: str) -> None:
    """Alert about a missed trade if a wanted market entry is being dropped before any of it has filled."""
    leg = holding.goal.now
    if leg and not (leg.has_filled or holding.goal.most or holding.goal.request):
        report(desk, holding, leg.side, why)


def report(desk: Desk, holding: Holding, side: int, why: str) -> None:
    """Alert that a wanted long or short position was never opened. `why` says what ended the attempt."""
    if would_open(desk, holding, side):
        held_back = f" It was held back by: {', '.join(holding.wait.reasons)}." if holding.wait else ""
        text = f"{MISSED}. The book was to go {'long' if side > 0 else 'short'}, but {why}.{held_back}"
        desk.alert("warning", f"{holding.name}: {text} `quorum why` has the details", holding.name)
