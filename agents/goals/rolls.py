"""Moves a goal from a future that is about to expire to the next contract."""

from __future__ import annotations

from quorum.agents.breakers import timetable
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import restating


def roll(desk: Desk, future: Holding) -> None:
    """Remember the position in a future that is closed for its expiry, and then go on in the next contract."""
    successor = desk.holdings.get(future.instrument.roll_to)
    if not (successor and timetable.EXPIRING in future.constraints and timetable.NOT_CURRENT in successor.constraints):
        return
    if timetable.is_left(desk, future):
        restating.finish_roll(desk, future, successor)
        timetable.follow_timetable(desk, successor)
        desk.touch(successor)
    else:
        restating.begin_roll(future)
