"""The only decision of a book that has stopped and been killed: close what is open.

It uses as little of the desk as it can, because some part of that has failed. No price, vote, timer or goal counts.
"""

from collections.abc import Container
from decimal import localcontext

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders import stage as orders
from quorum.agents.risk import stage as risk
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import advance_to
from quorum.ledger.money import CONTEXT
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked


def wind_down(desk: Desk, clock: ClockTicked, in_doubt: Container[str]) -> list[Event]:
    """Cancel a killed book's entries and close its positions at a clock event, and return the events.

    The position in an instrument `in_doubt` may differ from the book's. It gets no exit, and keeps its stops.
    """
    desk.clear_output()
    with localcontext(CONTEXT):
        advance_to(desk, clock)
        for name, instrument in sorted(desk.instruments.items()):
            orders.cancel_entries(desk, instrument, "kill switch")
            if name not in in_doubt and has_anything_open(instrument):
                _close(desk, instrument)

    # Every regular clock event looks at all instruments again, so no timer is needed.
    agenda.mark_expired_timers_dirty(desk)
    agenda.decide_at(desk, NEVER)
    return desk.events


def has_anything_open(instrument: InstrumentState) -> bool:
    """Return whether an instrument has a position or an order."""
    return bool(instrument.position.quantity or instrument.orders.working or instrument.orders.protective)


def _close(desk: Desk, instrument: InstrumentState) -> None:
    """Send the exit that an instrument's position lacks, and cancel the stops of what has been closed."""
    orders.cancel_stalled(desk, instrument)
    for params, quantity in orders.reconcile_exits(desk, instrument).items():
        approval = risk.approve_exit(desk, instrument, params, quantity)
        orders.place_exit(desk, instrument, params, approval)
    orders.reconcile_protection(desk, instrument)
