"""What the desk has to decide on, and when.

No stage decides at once. It marks an instrument or sets a timer, and the next clock event does the rest.
"""

from heapq import heappop, heappush

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.snapshot import NEVER


def mark_dirty(desk: Desk, instrument: InstrumentState) -> None:
    """Mark an instrument as dirty, so that its orders are reviewed at the next clock event."""
    desk.dirty[instrument.name] = None
    desk.decision_due_at = desk.now


def mark_symbol_dirty(desk: Desk, instrument: InstrumentState) -> None:
    """Mark an instrument as dirty, and also the listing to which its symbol's orders are routed."""
    mark_dirty(desk, instrument)
    if instrument.is_routed:
        mark_dirty(desk, instrument.routed_listing)


def mark_all_dirty(desk: Desk) -> None:
    """Mark all instruments as dirty, so that their orders are reviewed at the next clock event."""
    desk.dirty = dict.fromkeys(desk.instruments)
    desk.decision_due_at = desk.now


def mark_clean(desk: Desk, instrument: InstrumentState) -> None:
    """Clear an instrument's dirty mark, because the current decision has taken its changes into account."""
    del desk.dirty[instrument.name]


def wait_for_headroom(desk: Desk, instrument: InstrumentState) -> None:
    """Have an instrument decided again once another one's position or orders have changed."""
    desk.awaiting_headroom[instrument.name] = None


def retry_waiting(desk: Desk) -> None:
    """Have the entries that wait for headroom under the risk limits reviewed at the next clock event."""
    if desk.awaiting_headroom:
        desk.dirty |= desk.awaiting_headroom
        desk.awaiting_headroom = {}
        desk.decision_due_at = desk.now


def postpone(desk: Desk, instrument: InstrumentState) -> None:
    """Have an instrument decided again at the next decision, whatever causes that."""
    desk.postponed[instrument.name] = None


def retry_postponed(desk: Desk) -> None:
    """Mark the postponed instruments as dirty, because what they await may have come."""
    if desk.postponed:
        desk.dirty |= desk.postponed
        desk.postponed = {}
        desk.decision_due_at = desk.now


def activate(desk: Desk, instrument: InstrumentState) -> None:
    """Record that an instrument has a position or an entry. Equity and the limits look only at such instruments."""
    desk.active_instruments[instrument.name] = None


def deactivate(desk: Desk, instrument: InstrumentState) -> None:
    """Record that an instrument has neither a position nor an entry."""
    desk.active_instruments.pop(instrument.name, None)


def forget(desk: Desk, name: str) -> None:
    """Stop tracking an instrument that new settings have removed from the book."""
    for names in desk.active_instruments, desk.awaiting_headroom, desk.postponed:
        names.pop(name, None)


def decide_at(desk: Desk, at: int) -> None:
    """Ask for the next clock event at a time in ns, instead of any that was asked for before."""
    desk.decision_due_at = at


def decide_by(desk: Desk, at: int) -> None:
    """Ask for a clock event at a time in ns, unless an earlier one is due."""
    desk.decision_due_at = min(desk.decision_due_at, at)


def set_timer(desk: Desk, at: int, instrument: InstrumentState | None = None) -> None:
    """Set a timer, so that the book, or one instrument, is evaluated again at the time `at`, in ns.

    An instrument's timers must be set again each time that it is evaluated.
    """
    # An instrument needs only its earliest timer, because the later ones are set again when that rings.
    earliest_timer_at = instrument.timer_at if instrument else NEVER
    if at >= earliest_timer_at:
        return
    heappush(desk.timers, (at, instrument.name if instrument else ""))
    desk.decision_due_at = min(desk.decision_due_at, at)
    if instrument:
        instrument.timer_at = at


def mark_expired_timers_dirty(desk: Desk) -> None:
    """Mark the instruments whose timers have expired, so that their orders are reviewed."""
    while desk.timers:
        rings_at, name = desk.timers[0]
        if rings_at > desk.now:
            return
        heappop(desk.timers)

        # A timer of the whole book names no instrument. It has done its job by causing this decision.
        instrument = desk.instruments.get(name)
        if instrument:
            instrument.timer_at = NEVER
            mark_dirty(desk, instrument)
