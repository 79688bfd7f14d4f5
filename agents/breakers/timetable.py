"""Keeps an instrument flat for reasons that are known in advance: its settings, its expiry, or the time of day."""

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import DAY_IS_ENDING, EXPIRING, NO_MEMBER, NOT_CURRENT
from quorum.agents.state.breakers import Restriction
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import DELISTED
from quorum.market.bars import LATE_BAR_S
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book

_FLAT = Restriction("calendar", "close")


def apply_timetable(desk: Desk, instrument: InstrumentState) -> None:
    """Set or lift the scheduled reasons to keep an instrument flat, and set a timer for the next change."""
    spec = instrument.spec
    if spec.kept_flat:  # the settings name a reason why it is never traded
        keep_flat(instrument, spec.kept_flat)
    if spec.member:  # it is in the universe only during these periods
        _apply_membership(desk, instrument)
    if spec.expiry:
        _apply_expiry(desk, instrument)

    # An intraday strategy takes no position into the close.
    if desk.book.strategy.flat_before_close_min:
        start, end = flat_period(desk.book, instrument, desk.now)
        is_day_ending = desk.now >= start
        keep_flat(instrument, DAY_IS_ENDING, is_on=is_day_ending)
        agenda.set_timer(desk, end if is_day_ending else start, instrument)


def _apply_membership(desk: Desk, instrument: InstrumentState) -> None:
    """Keep an instrument flat while it is outside the universe, such as an index that it has yet to join."""
    spec = instrument.spec
    keep_flat(instrument, NO_MEMBER, is_on=not spec.is_member(desk.now))

    change_times = (time_s * NS_PER_S for time_s in spec.member_times)
    next_change_at = next((at for at in change_times if at > desk.now), NEVER)
    agenda.set_timer(desk, next_change_at, instrument)


def _apply_expiry(desk: Desk, future: InstrumentState) -> None:
    """Keep a future flat before and after its turn as the traded contract, and set a timer for the next change."""
    # Its turn begins once the book is out of the earlier contract that rolls into it, if there is one.
    spec = future.spec
    previous = desk.predecessors.get(future.name)
    is_previous_current = previous is not None and not has_left_contract(previous, desk.now)
    keep_flat(future, NOT_CURRENT, is_on=is_previous_current)

    # Its turn ends at `closes_at`, ahead of the expiry, when the book closes its position.
    if desk.now < spec.closes_at:
        agenda.set_timer(desk, spec.closes_at, future)
        return
    keep_flat(future, EXPIRING)

    # The roll to the next contract waits while an order here may still fill. None can after the expiry, so look then.
    if future.orders.working and desk.now < spec.expires_at:
        agenda.set_timer(desk, spec.expires_at, future)


def keep_flat(instrument: InstrumentState, reason: str, *, is_on: bool = True) -> None:
    """Turn on or off one named reason why an instrument must have no position."""
    if is_on:
        instrument.restrictions[reason] = _FLAT
    else:
        instrument.restrictions.pop(reason, None)


def has_left_contract(future: InstrumentState, now: int) -> bool:
    """Return whether the book is out of an expiring future: it is due to be closed, and has no position or entry."""
    # After the expiry, an entry that the venue has not ended can no longer fill.
    if now >= future.spec.expires_at:
        return not future.position.quantity

    is_due_to_close = now >= future.spec.closes_at or EXPIRING in future.restrictions
    return is_due_to_close and not (future.position_with_entries(1) or future.position_with_entries(-1))


def flat_period(book: Book, instrument: InstrumentState, now: int) -> tuple[int, int]:
    """Return the start and end of the current or next period in which `flat_before_close_min` forbids positions."""
    minutes = book.strategy.flat_before_close_min
    if not (instrument.calendar and minutes):
        return NEVER, NEVER

    # The period lasts a little beyond the close, because the day's last live bar arrives after it.
    grace_ns = LATE_BAR_S * NS_PER_S
    close_at = instrument.calendar.next_close(now - grace_ns)
    return close_at - minutes * NS_PER_MIN, close_at + grace_ns


def lift_old_timetable(instrument: InstrumentState, *, has_predecessor: bool) -> None:
    """Lift the calendar restrictions that came from old settings. The next decision imposes those of the new ones.

    `has_predecessor` says whether another future rolls into this instrument.
    """
    # A delisting is no setting, and a roll that has begun is not undone.
    lasting = {DELISTED}
    if has_predecessor:
        lasting.add(NOT_CURRENT)
    if instrument.spec.roll_to:
        lasting.add(EXPIRING)

    instrument.restrictions = {
        name: restriction
        for name, restriction in instrument.restrictions.items()
        if restriction.source != "calendar" or name in lasting
    }
