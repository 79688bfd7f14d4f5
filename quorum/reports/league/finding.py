"""Says what a league shows: who has skill, whether the vote beats its best member, or how long it will take to know."""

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
GOOD_HIT_RATE = 0.6


class Evidence(NamedTuple):
    """What the finding needs of one row."""

    entrant: Entrant
    rank: int
    """Its place in the table, from 0."""
    following: float
    has_skill: bool
    gains: Gains
    """Beyond its average position, on the days that it cannot remember."""
    raw_gains: Gains
    """On the same days, with that position."""
    profits: Gains
    """What following it made on those days, in money, after costs and the bill."""


def shown_name(name: str) -> str:
    """Return what people read for an entrant's name."""
    return f"the vote{name.removeprefix(VOTE_NAME)}" if name.partition(" ")[0] == VOTE_NAME else name


def finding_of(rows: Sequence[Evidence], tries: int, *, is_live: bool) -> str:
    """Return one or two sentences on the rows of a league, without its baselines. `tries` is at least their number."""
    if not any(len(each.entrant.moves) for each in rows):
        return "No vote has been scored yet."
    judged = [each for each in rows if len(each.gains.days)]
    if not judged:
        return "No model can show skill here, since it may remember these days; state an earlier models.NAME.cutoff."

    skilled = [each for each in judged if each.has_skill]
    if not skilled:
        return f"No one has shown skill{' yet' * is_live}. {_wait(judged, tries)}"
    first = f"{_listed(skilled)} {'has' if len(skilled) == 1 else 'have'} shown skill"
    if losing := [each for each in skilled if each.following <= 0]:
        first += f", but following {_listed(losing)} has not paid after costs and the bill"
    if skilled[0].entrant.name.partition(" ")[0] == VOTE_NAME:  # a model's own name keeps its case
        first = first[0].upper() + first[1:]
    return " ".join([f"{first}.", *_vote_against_best(judged, tries)])


def _listed(rows: Sequence[Evidence]) -> str:
    *others, last = (shown_name(each.entrant.name) for each in rows)
    return f"{', '.join(others)} and {last}" if others else last


def _vote_against_best(rows: Sequence[Evidence], tries: int) -> Iterable[str]:
    vote = next((each for each in rows if each.entrant.kind == "vote" and not each.entrant.is_retired), None)
    members = [each for each in rows if vote and each.entrant.name in vote.entrant.members]
    if not (vote and members):
        return ()

    best = min(members, key=attrgetter("rank"))
    member = f"its best member, {best.entrant.name}"
    if not vote.raw_gains.minus(best.raw_gains).values.any():
        return [f"The vote has made the same calls as {member}."]

    # The table also counts the days that a model may remember, and those before a vote was formed.
    lead = vote.profits.minus(best.profits)
    is_ahead = lead.edge > 0
    subject = "The vote" if is_ahead == (vote.rank < best.rank) else "On the days that count for both, the vote"
    if lead.chance * tries <= LEVEL:
        return [f"{subject} beats {member}."]
    if Gains(lead.days, -lead.values).chance * tries <= LEVEL:
        return [f"{subject} does worse than {member}."]
    return [f"{subject} is {'ahead of' if is_ahead else 'behind'} {member}, but that could be luck."]


def _wait(rows: Sequence[Evidence], tries: int) -> str:
    """Return how long it would take to find the leader's edge, or else that of a good voter."""
    present = [each for each in rows if not each.entrant.is_retired] or rows
    leader = max(present, key=attrgetter("gains.edge"))
    days = len(leader.gains.days)
    if days >= FEWEST_DAYS_FOR_PACE and (needed := days_to_show(leader.gains.edge, tries)):
        name = shown_name(leader.entrant.name)
        return f"If {name} keeps up its pace, that will show in about {_rounded(needed - days)} more trading days."

    needed = days_to_show(max(map(_good_edge, present)), tries)
    good = f"A model that is right in {100 * GOOD_HIT_RATE:.0f} % of such calls"
    if needed is None:
        return f"{good} would need over ten years to show it; more BUYs and SELLs shorten that."
    if needed > days:
        return f"{good} would need about {_rounded(needed - days)} more trading days; more symbols shorten that."
    return f"{good} would more likely than not have shown it by now."


def _good_edge(row: Evidence) -> float:
    """Return the `Gains.edge` that a row would have with a good hit rate.

    It is measured against the row's own ups and downs, which grow if its calls overlap or are wrong together.
    """
    days, values = row.raw_gains
    calls = row.entrant.calls[row.entrant.calls["began"] // NS_PER_DAY >= days[0]]
    gain = (2 * GOOD_HIT_RATE - 1) * float(np.abs(calls["side"] * calls["move"]).sum()) / len(days)
    return gain and gain / sqrt(gain**2 + float(np.mean(values**2)))


def _rounded(days: int) -> str:
    return f"{max(5, 5 * round(float(f'{days:.2g}') / 5)):,}"
