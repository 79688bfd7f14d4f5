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

_FLAT = Restriction("calendar", "close")


def apply_timetable(desk: Desk, instrument: InstrumentState) -> None:
    """Set or lift the scheduled reasons to keep an instrument flat, and set a timer for the next change."""
    spec = instrument.spec
    if spec.kept_flat:
        keep_flat(instrument, spec.kept_flat)
    if spec.member:
        _follow_membership(desk, instrument)
    if spec.expiry:
        _follow_expiry(desk, instrument)
    if desk.book.strategy.flat_before_close_min:
        start, end = flat_period(desk, instrument)
        is_ending = desk.now >= start
        keep_flat(instrument, DAY_IS_ENDING, is_on=is_ending)
        agenda.set_timer(desk, end if is_ending else start, instrument)


def _follow_membership(desk: Desk, instrument: InstrumentState) -> None:
    """Keep an instrument flat while it is outside the universe, such as an index that it has yet to join."""
    spec = instrument.spec
    keep_flat(instrument, NO_MEMBER, is_on=not spec.is_member(desk.now))
    changes = (at * NS_PER_S for at in spec.member_times)
    agenda.set_timer(desk, next((at for at in changes if at > desk.now), NEVER), instrument)


def _follow_expiry(desk: Desk, future: InstrumentState) -> None:
    """Keep a future flat until the book has left the contract before it, and again from its own day to close."""
    spec = future.spec
    before = desk.predecessors.get(future.name)
    keep_flat(future, NOT_CURRENT, is_on=before is not None and not has_left_contract(desk, before))
    if desk.now < spec.closes_at:
        agenda.set_timer(desk, spec.closes_at, future)
        return

    keep_flat(future, EXPIRING)
    if future.orders.working and desk.now < spec.expires_at:  # from then on they cannot fill; see `has_left_contract`
        agenda.set_timer(desk, spec.expires_at, future)


def keep_flat(instrument: InstrumentState, reason: str, *, is_on: bool = True) -> None:
    """Turn on or off one named reason why an instrument must have no position."""
    if is_on:
        instrument.restrictions[reason] = _FLAT
    else:
        instrument.restrictions.pop(reason, None)


def has_left_contract(desk: Desk, future: InstrumentState) -> bool:
    """Return whether the book is out of an expiring future: it is due to be closed, and no position or
    entry is left.
    """
    if desk.now >= future.spec.expires_at:  # an entry that the venue has not ended can no longer fill
        return not future.position.quantity
    is_due = desk.now >= future.spec.closes_at or EXPIRING in future.restrictions
    return is_due and not (future.position_with_entries(1) or future.position_with_entries(-1))


def flat_period(desk: Desk, instrument: InstrumentState) -> tuple[int, int]:
    """Return the current or next period around a day's close in which `flat_before_close_min` forbids positions."""
    minutes = desk.book.strategy.flat_before_close_min
    # The period lasts a little beyond the close, because the day's last live bar arrives after it.
    grace = LATE_BAR_S * NS_PER_S
    if not (instrument.calendar and minutes):
        return NEVER, NEVER
    close = instrument.calendar.next_close(desk.now - grace)
    return close - minutes * NS_PER_MIN, close + grace


def adapt(desk: Desk, instrument: InstrumentState) -> None:
    """Lift the restrictions that came from the old settings. The next decision imposes those of the new ones."""
    # A delisting is no setting, and a roll that has begun is not undone.
    lasting = {DELISTED}
    if instrument.name in desk.predecessors:
        lasting.add(NOT_CURRENT)
    if instrument.spec.roll_to:
        lasting.add(EXPIRING)
    instrument.restrictions = {
        name: each for name, each in instrument.restrictions.items() if each.source != "calendar" or name in lasting
    }
