"""Two operator commands: allow re-entry after a stop or a manual trade, and write a position off without trading."""

from quorum.agents.desk import Desk
from quorum.agents.goals import manual, progress
from quorum.agents.instrument import InstrumentState
from quorum.agents.orders.requests import cancel_entries
from quorum.agents.policy.authority import MAX_DELAY_S, OUT_OF_DATE, is_out_of_date
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import UnlockRequested, WriteOffRequested
from quorum.schemas.events.execution import ReleaseRequested


def is_locked(book: Book, instrument: InstrumentState) -> bool:
    """Return whether a flat instrument needs a new signal to enter again, as after its last trade was stopped out."""
    signal = instrument.signal
    listing = instrument.routed_listing
    is_flat = listing.position_with_entries(1) == 0 and listing.position_with_entries(-1) == 0
    if listing.goal.is_manual or not is_flat:
        return False

    # The first lock: the side of the last vote has ended, and the book needs a new vote to enter. That does not apply
    # if the votes can only veto (mode `advisory`), or are on the whole portfolio.
    needs_vote_to_enter = book.strategy.mode != "advisory" and not book.votes_on_weights
    awaits_new_vote = needs_vote_to_enter and signal.locked_side != 0

    # The second lock: the book has given up the side that the strategy still wants, and no operator has unlocked it.
    is_target_locked_out = signal.latest_target is not None and signal.latest_target.is_locked_out
    has_given_up_side = listing.signal_end.side != 0  # unlocking resets it to 0
    return awaits_new_vote or (is_target_locked_out and has_given_up_side)


def unlock(desk: Desk, command: UnlockRequested) -> None:
    """Let the strategy re-enter without a new signal, at an operator's request. A rule then acts at its next bar."""
    instrument = desk.instruments.get(command.instrument)
    if instrument is None:
        reason = unknown_instrument(desk.instruments, command.instrument)
        desk.refuse("unlock_refused", operator=command.operator, reason=reason)
        return
    primary = instrument.primary
    if objection := _why_not_unlockable(desk.book, primary, command):
        desk.refuse("unlock_refused", operator=command.operator, reason=objection)
        return
    desk.alert("unlocked", operator=command.operator, instrument=command.instrument)
    manual.unlock(desk, primary.routed_listing)


def _why_not_unlockable(book: Book, instrument: InstrumentState, command: UnlockRequested) -> Problem | None:
    """Return why an operator cannot let the strategy re-enter an instrument, or None if they can."""
    if is_out_of_date(command):  # it could lift the lock of a later stop
        return OUT_OF_DATE
    if instrument.goal.is_manual:
        return Problem("manual_trade_open", instrument=instrument.name)

    # A reversal whose entry was rejected is locked out although the old position is still open.
    listing = instrument.routed_listing  # of a symbol's listings, the one that now gets its orders
    signal_end = listing.signal_end
    was_entry_rejected = signal_end.why == "refused"  # the stored word for a final rejection
    is_reversal_locked = was_entry_rejected and listing.position_on(-signal_end.side) != 0
    if is_reversal_locked or is_locked(book, instrument):
        return None
    return Problem("not_locked", instrument=command.instrument)


def unknown_instrument(instruments: dict[str, InstrumentState], instrument_name: str) -> Problem:
    """Return the reason to refuse a command that names an instrument which the book does not trade."""
    return Problem("unknown_instrument", instrument=instrument_name, instruments=", ".join(instruments))


def write_off(desk: Desk, command: WriteOffRequested) -> None:
    """Ask the executor to remove a position from the accounts without trading. It stays until the executor confirms."""
    name = command.instrument
    instrument = desk.instruments.get(name)
    if instrument is None:
        desk.refuse("write_off_refused", reason=unknown_instrument(desk.instruments, name))
    elif not desk.book.accounts:
        # A book without broker accounts has no executor to ask. Its simulated exchange fills a closing order only when
        # a price comes, so a price is all that a stuck position lacks.
        desk.refuse("write_off_refused", reason=Problem("write_off_on_paper", instrument=name))
    elif is_out_of_date(command):  # it could hit a position that was opened since
        desk.refuse("write_off_refused", reason=Problem("write_off_out_of_date", max_delay_s=MAX_DELAY_S))
    else:
        # Otherwise an entry would open the position again.
        progress.drop_entries(instrument)
        cancel_entries(desk, instrument, "written off")
        desk.emit(ReleaseRequested, name, command.id, instrument=name, price=command.price)
