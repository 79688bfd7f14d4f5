"""Says what a league shows: who has skill, whether the vote beats its best member, or how long it will take to know."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import sqrt
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from quorum.reports.league.entrants import Entrant
from quorum.reports.league.skill import LEVEL, Gains, days_to_show
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.accounting import VOTE_NAME

FEWEST_DAYS_FOR_PACE = 20
"""An edge that is measured on fewer days says nothing about the wait."""
GOOD_VOTER_EDGE = 0.1
"""`Gains.edge` of a voter that makes one call a day and is right in 60 %. It grows with the root of the calls."""


class Evidence(NamedTuple):
    """What the finding needs of one row."""

    entrant: Entrant
    following: float
    has_skill: bool
    gains: Gains
    """Beyond its average position, on the days that it cannot remember."""
    raw_gains: Gains
    """On the same days, with that position."""


def shown_name(name: str) -> str:
    """Return what people read for an entrant's name."""
    return f"the vote{name.removeprefix(VOTE_NAME)}" if name.partition(" ")[0] == VOTE_NAME else name


def finding_of(rows: Sequence[Evidence], *, is_live: bool) -> str:
    """Return one or two sentences on the rows of a league, without its baseline."""
    if not any(len(each.entrant.moves) for each in rows):
        return "No call has reached its horizon yet."
    judged = [each for each in rows if len(each.gains.days)]
    if not judged:
        return "No model can show skill here, since it may remember these days; state an earlier models.NAME.cutoff."

    skilled = [each for each in judged if each.has_skill]
    if not skilled:
        return f"No one has shown skill{' yet' * is_live}. {_wait(judged, len(rows))}"
    first = f"{_listed(skilled)} {'has' if len(skilled) == 1 else 'have'} shown skill"
    if losing := [each for each in skilled if each.following <= 0]:
        first += f", but following {_listed(losing)} has not paid after costs and the bill"
    if first.startswith("the vote"):
        first = f"T{first[1:]}"
    return " ".join([f"{first}.", *_vote_against_best(judged, len(rows))])


def _listed(rows: Sequence[Evidence]) -> str:
    *others, last = (shown_name(each.entrant.name) for each in rows)
    return f"{', '.join(others)} and {last}" if others else last


def _vote_against_best(rows: Sequence[Evidence], tries: int) -> Iterable[str]:
    vote = next((each for each in rows if each.entrant.kind == "vote" and not each.entrant.is_retired), None)
    leads = [(vote.raw_gains.minus(x.raw_gains), x) for x in rows if vote and x.entrant.name in vote.entrant.members]
    if not leads:
        return ()

    lead, best = min(leads, key=lambda each: each[0].values.sum())
    member = f"its best member, {best.entrant.name}"
    if lead.chance * tries <= LEVEL:
        return [f"The vote beats {member}."]
    if Gains(lead.days, -lead.values).chance * tries <= LEVEL:
        return [f"The vote does worse than {member}."]
    if not lead.values.any():
        return [f"The vote has made the same calls as {member}."]
    return [f"The vote is {'ahead of' if lead.edge > 0 else 'behind'} {member}, but that could be luck."]


def _wait(rows: Sequence[Evidence], tries: int) -> str:
    """Return how long it would take to find the leader's edge, or else that of a good voter."""
    present = [each for each in rows if not each.entrant.is_retired] or rows
    leader = max(present, key=attrgetter("gains.edge"))
    days = len(leader.gains.days)
    if days >= FEWEST_DAYS_FOR_PACE and (needed := days_to_show(leader.gains.edge, tries)):
        name = shown_name(leader.entrant.name)
        return f"If {name} keeps up its pace, that will show in about {_rounded(needed - days)} more trading days."

    moves = leader.entrant.moves
    calls_a_day = len(moves) / len(np.unique(moves["began"] // NS_PER_DAY))
    needed = days_to_show(GOOD_VOTER_EDGE * sqrt(min(calls_a_day, len(np.unique(moves["symbol"])) * 4)), tries)
    if needed and needed > days:
        wait = f"about {_rounded(needed - days)} more trading days"
        return f"A model that is right in 60 % of such calls would need {wait}; more symbols shorten that."
    return "A model that is right in 60 % of such calls would most likely have shown it by now."


def _rounded(days: int) -> str:
    return f"{max(5, 5 * round(float(f'{days:.2g}') / 5)):,}"
