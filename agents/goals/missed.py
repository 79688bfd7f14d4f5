"""Tells the operator of a live book about each position that was wanted at the market and never opened.

An entry that is merely late is not missed: its goal stands, and the book keeps trying.
"""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import votes

MISSED = "an entry was missed"


def would_open(desk: Desk, holding: Holding, side: int) -> bool:
    """Return whether a live book has nothing on a side, although neither the vote nor its operator is against it."""
    if not desk.began_at or holding.reach(side) or (side < 0 and not holding.is_shortable):
        return False
    constraints = (desk.breakers.constraints | holding.constraints).values()
    is_barred = any(each.source != "breaker" and each.action in ("stop", "close") for each in constraints)
    return not is_barred and (holding.goal.author == "vote" or votes.allows_entry(desk, holding, side))


def report_unreached(desk: Desk, holding: Holding, why: str) -> None:
    """Alert if the goal, which is about to be dropped, still lacks its first fill at the market."""
    leg = holding.goal.now
    if leg and not (leg.has_filled or holding.goal.most or holding.goal.request):
        report(desk, holding, leg.side, why)


def report(desk: Desk, holding: Holding, side: int, why: str) -> None:
    """Alert that the book has not opened a side. `why` says what has ended the attempt."""
    if would_open(desk, holding, side):
        held_back = f" It was held back by: {', '.join(holding.wait.reasons)}." if holding.wait else ""
        text = f"{MISSED}. The book was to go {'long' if side > 0 else 'short'}, but {why}.{held_back}"
        desk.alert("warning", f"{holding.name}: {text} `quorum why` has the details", holding.name)
