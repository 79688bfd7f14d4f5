"""Alerts the operator when a live strategy wanted to enter at the market, but the position was never opened.

An entry that is still being retried does not count as missed.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals import votes
from quorum.agents.instrument import InstrumentState
from quorum.schemas.alerts.catalog import Problem

MISSED = "an entry was missed"


def would_open(desk: Desk, instrument: InstrumentState, side: int) -> bool:
    """Return whether a live book is meant to open a position on this side, but has neither that nor an entry for it."""
    if not desk.is_live or instrument.position_with_entries(side):
        return False
    if side < 0 and not instrument.is_shortable:
        return False

    # An operator or the calendar forbids entries on purpose. An entry that a breaker blocks still counts as missed.
    for restriction in (desk.breakers.restrictions | instrument.restrictions).values():
        forbids_entries = restriction.response in ("stop", "close")
        if forbids_entries and restriction.source != "breaker":
            return False

    # Nor is an entry missed if it lacks the voters' support. A goal that a vote has set has that support.
    return instrument.goal.source == "vote" or votes.allows_entry(desk, instrument, side)


def report_unreached(desk: Desk, instrument: InstrumentState, why: Problem) -> None:
    """Alert about a missed trade if the goal's market entry is being dropped before any of it has filled."""
    goal = instrument.goal
    leg = goal.market_leg
    if not leg or leg.has_filled:
        return

    # A goal that keeps some position has only missed an add. A manual entry has its own alert.
    keeps_position = goal.max_quantity != 0  # the most of the present position that the goal lets the book keep
    if not (keeps_position or goal.is_manual):
        report(desk, instrument, leg.side, why)


def report(desk: Desk, instrument: InstrumentState, side: int, why: Problem) -> None:
    """Alert that a wanted long or short position was never opened. `why` says what ended the attempt."""
    if not would_open(desk, instrument, side):
        return

    held_back_by = instrument.deferral.relog_bar_by_reason.keys() if instrument.deferral else ()
    desk.alert(
        "entry_missed",
        instrument.name,
        instrument=instrument.name,
        side="long" if side > 0 else "short",
        reason=why,
        held_back_by=", ".join(held_back_by),
        book=desk.book.name,
    )
