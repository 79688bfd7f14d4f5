"""Keeps an instrument flat for reasons that are known in advance: its settings, its expiry, or the time of day."""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.policy.rejections import DAY_IS_ENDING, EXPIRING, NO_MEMBER, NOT_CURRENT
from quorum.agents.state.breakers import Constraint
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import DELISTED
from quorum.market.bars import LATE_BAR_S
from quorum.schemas.base import NS_PER_MIN, NS_PER_S

_FLAT = Constraint("calendar", "close")


def follow_timetable(desk: Desk, holding: Holding) -> None:
    """Set or lift the scheduled reasons to keep an instrument flat, and set a timer for the next change."""
    instrument = holding.instrument
    if instrument.kept_flat:
        keep_flat(holding, instrument.kept_flat)
    if instrument.member:
        _follow_membership(desk, holding)
    if instrument.expiry:
        _follow_expiry(desk, holding)
    if desk.book.strategy.flat_before_close_min:
        start, end = flat_span(desk, holding)
        is_ending = desk.now >= start
        keep_flat(holding, DAY_IS_ENDING, is_on=is_ending)
        desk.wake(end if is_ending else start, holding)


def _follow_membership(desk: Desk, holding: Holding) -> None:
    """Keep an instrument flat while it is outside the universe, such as an index that it has yet to join."""
    instrument = holding.instrument
    keep_flat(holding, NO_MEMBER, is_on=not instrument.is_member(desk.now))
    changes = (at * NS_PER_S for at in instrument.member_times)
    desk.wake(next((at for at in changes if at > desk.now), NEVER), holding)


def _follow_expiry(desk: Desk, future: Holding) -> None:
    """Keep a future flat until the book has left the contract before it, and again from its own day to close."""
    instrument = future.instrument
    before = desk.predecessors.get(future.name)
    keep_flat(future, NOT_CURRENT, is_on=before is not None and not is_left(desk, before))
    if desk.now < instrument.closes_at:
        desk.wake(instrument.closes_at, future)
        return

    keep_flat(future, EXPIRING)
    if future.orders.working and desk.now < instrument.expires_at:  # from then on they cannot fill; see `is_left`
        desk.wake(instrument.expires_at, future)


def keep_flat(holding: Holding, reason: str, *, is_on: bool = True) -> None:
    """Turn on or off one named reason why an instrument must have no position."""
    if is_on:
        holding.constraints[reason] = _FLAT
    else:
        holding.constraints.pop(reason, None)


def is_left(desk: Desk, future: Holding) -> bool:
    """Return whether the book is out of an expiring future: it is due to be closed, and no position or
    entry is left.
    """
    if desk.now >= future.instrument.expires_at:  # an entry that the venue has not ended can no longer fill
        return not future.position.quantity
    is_due = desk.now >= future.instrument.closes_at or EXPIRING in future.constraints
    return is_due and not (future.reach(1) or future.reach(-1))


def flat_span(desk: Desk, holding: Holding) -> tuple[int, int]:
    """Return the current or next period around a day's close in which `flat_before_close_min` forbids positions."""
    minutes, grace = desk.book.strategy.flat_before_close_min, LATE_BAR_S * NS_PER_S
    if not (holding.calendar and minutes):
        return NEVER, NEVER
    close = holding.calendar.next_close(desk.now - grace)
    return close - minutes * NS_PER_MIN, close + grace


def adapt(desk: Desk, holding: Holding) -> None:
    """Lift the restrictions that came from the old settings. The next decision imposes those of the new ones."""
    # A delisting is no setting, and a roll that has begun is not undone.
    lasting = {DELISTED}
    if holding.name in desk.predecessors:
        lasting.add(NOT_CURRENT)
    if holding.instrument.roll_to:
        lasting.add(EXPIRING)
    holding.constraints = {
        name: each for name, each in holding.constraints.items() if each.source != "calendar" or name in lasting
    }
