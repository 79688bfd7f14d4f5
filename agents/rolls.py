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
    successor = desk.instruments.get(future.spec.roll_to)
    # A roll is under way only while the old contract is expiring and the next one still waits for it.
    if not (successor and EXPIRING in future.restrictions and NOT_CURRENT in successor.restrictions):
        return
    if timetable.has_left_contract(desk, future):
        conversions.finish_roll(desk, future, successor)
        timetable.apply_timetable(desk, successor)
        agenda.mark_dirty(desk, successor)
    else:
        conversions.begin_roll(future)


def advance_roll_into(desk: Desk, successor: InstrumentState) -> None:
    """Let the expiring contract hand on its goal before the next one is decided, whichever name sorts first."""
    future = desk.predecessors[successor.name]
    timetable.apply_timetable(desk, future)
    advance_roll(desk, future)
