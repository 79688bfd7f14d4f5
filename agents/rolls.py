"""Rolls a position from a future that is about to expire into the next contract.

The timetable closes the expiring contract, and keeps the next one flat until then. Once the old position is closed, its
goal moves on and the next contract may be entered.
"""

from quorum.agents import agenda
from quorum.agents.breakers import timetable
from quorum.agents.desk import Desk
from quorum.agents.goals import conversions
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import EXPIRING, NOT_CURRENT


def advance_roll(desk: Desk, future: InstrumentState) -> None:
    """Advance a futures roll: record the expiring position, and once it is closed, continue it in the next contract."""
    # A roll is under way only while the old contract is expiring and the next one still waits for it.
    successor = desk.instruments.get(future.spec.roll_to)
    if not (successor and EXPIRING in future.restrictions and NOT_CURRENT in successor.restrictions):
        return
    if not timetable.has_left_contract(future, desk.now):
        conversions.begin_roll(future)
        return

    # The next contract gets the goal, loses its restriction, and is decided in this same moment.
    conversions.finish_roll(desk, future, successor)
    timetable.apply_timetable(desk, successor)
    agenda.mark_dirty(desk, successor)


def advance_roll_into(desk: Desk, successor: InstrumentState) -> None:
    """Let the expiring contract hand on its goal before the next one is decided, whichever name sorts first."""
    future = desk.predecessors[successor.name]
    timetable.apply_timetable(desk, future)
    advance_roll(desk, future)
