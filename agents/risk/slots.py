"""The limit on the number of positions, `risk.max_positions`. Each symbol with a position or an entry takes one slot.

Under this limit, a new position is entered whole or not at all. A sliver would take a slot from a signal that could
use it.
"""

from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.schemas.book.risk import RiskSettings

MIN_SHARE_OF_WHOLE = Decimal("0.9")
"""The share of its size from which a position counts as whole. With four slots of 25 %, fees and the gains of the first
three leave a little less than 25 % for the last, which would otherwise never be used."""


def symbols_with_slot(desk: Desk) -> set[str]:
    """Return the symbols that take a slot under `max_positions`, each by the name of its primary listing."""
    # A future keeps its slot between the exit from one contract and the entry into the next.
    candidates = (desk.instruments[name] for name in (*desk.active_instruments, *desk.predecessors))
    return {instrument.primary.name for instrument in candidates if _takes_slot(instrument)}


def needs_slot(limits: RiskSettings, instrument: InstrumentState) -> bool:
    """Return whether an entry needs a free slot under `max_positions`. An add, a reversal and a roll have theirs."""
    return limits.max_positions is not None and not any(map(_takes_slot, instrument.listings))


def _takes_slot(instrument: InstrumentState) -> bool:
    """Return whether an instrument has a position or a working entry, or a future is being rolled into it."""
    is_rolling_in = instrument.trade is not None and instrument.trade.pending_roll is not None
    return bool(instrument.position_with_entries(1) or instrument.position_with_entries(-1) or is_rolling_in)
