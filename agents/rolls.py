"""Rolls a position from a future that is about to expire into the next contract.

The timetable closes the expiring contract, and keeps the next one flat until then. Once the old position is closed, its
goal moves on and the next contract may be entered.
"""

from __future__ import annotations

from quorum.agents.breakers import timetable
from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import restating
from quorum.agents.policy.rejections import EXPIRING, NOT_CURRENT


def roll(desk: Desk, future: Holding) -> None:
    """Advance a futures roll: record the expiring position, and once it is closed, continue it in the next contract."""
    successor = desk.holdings.get(future.instrument.roll_to)
    if not (successor and EXPIRING in future.constraints and NOT_CURRENT in successor.constraints):
        return
    if timetable.is_left(desk, future):
        restating.finish_roll(desk, future, successor)
        timetable.follow_timetable(desk, successor)
        desk.touch(successor)
    else:
        restating.begin_roll(future)


def roll_into(desk: Desk, successor: Holding) -> None:
    """Let the expiring contract hand on its goal before the next one is decided, whichever name sorts first."""
    future = desk.predecessors[successor.name]
    timetable.follow_timetable(desk, future)
    roll(desk, future)
