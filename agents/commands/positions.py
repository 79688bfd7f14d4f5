"""Two operator commands: allow re-entry after a stop or a manual trade, and write a position off without trading."""

from quorum.agents.desk import Desk
from quorum.agents.goals import manual, progress
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.policy.authority import TOO_OLD, is_old
from quorum.schemas.events.control import UnlockRequested, WriteOffRequested
from quorum.schemas.events.execution import ReleaseRequested


def is_locked(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether re-entry is blocked until a new signal, because the last trade was stopped out or
    otherwise ended.
    """
    signal = instrument.signal
    trading = instrument.routed_listing
    if trading.goal.request or trading.position_with_entries(1) or trading.position_with_entries(-1):
        return False

    # There are two locks: a book that needs votes awaits a new one, or the strategy's target is locked out.
    awaits_vote = signal.locked_side and desk.book.strategy.mode != "advisory" and not desk.book.votes_on_weights
    return bool(awaits_vote or (signal.stated and signal.stated.is_locked_out and trading.ending.side))


def unlock(desk: Desk, event: UnlockRequested) -> None:
    """Let the strategy re-enter without a new signal, at an operator's request. A rule then acts at its next bar."""
    lead = desk.instruments[event.instrument].primary if event.instrument in desk.instruments else None
    objection = _objection(desk, lead, event)
    if objection or lead is None:
        desk.refuse(f"nothing was unlocked for {event.operator}: {objection}")
        return
    desk.alert("info", f"{event.operator} lets the strategy enter {event.instrument} again without a new signal")
    manual.unlock(desk, lead.routed_listing)


def _objection(desk: Desk, instrument: InstrumentState | None, event: UnlockRequested) -> str:
    """Return why an instrument cannot be unlocked, or an empty string if it can."""
    if instrument is None:
        return not_traded(desk, event.instrument)
    if is_old(event):  # it could lift the lock of a later stop
        return TOO_OLD
    if instrument.goal.request:
        return f"{instrument.name} has a manual trade; request `flat` first, and wait until the position is closed"

    # A reversal whose entry was refused is locked out while the old position is still held.
    ending = instrument.routed_listing.ending
    is_reversal_locked = ending.why == "refused" and instrument.routed_listing.position_on(-ending.side)
    if is_reversal_locked or is_locked(desk, instrument):
        return ""
    return f"no lock keeps the strategy out of {event.instrument}"


def not_traded(desk: Desk, instrument: str) -> str:
    """Return the error message for a command that names an instrument which the book does not trade."""
    return f"the book does not trade {instrument}; it trades {', '.join(desk.instruments)}"


def write_off(desk: Desk, event: WriteOffRequested) -> None:
    """Ask the executor to remove a position from the accounts without trading. It stays until the executor confirms."""
    key = event.instrument
    instrument = desk.instruments.get(event.instrument)
    if instrument is None:
        desk.refuse(not_traded(desk, key))
    elif not desk.book.accounts:
        desk.refuse(f"the book trades on paper; send one more price of {key} to close it there")
    elif is_old(event):  # it could hit a position that was opened since
        desk.refuse(f"nothing was written off: {TOO_OLD}")
    else:
        progress.drop_entries(instrument)
        cancel_entries(desk, instrument, "written off")
        desk.emit(ReleaseRequested, key, event.id, instrument=key, price=event.price)
