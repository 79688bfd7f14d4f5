"""Keeps an instrument flat for reasons that are known in advance: its settings, its expiry, or the time of day."""

from __future__ import annotations

from bisect import bisect_right

from quorum.agents.desk import Desk, Holding
from quorum.agents.policy.rejections import DAY_IS_ENDING, NO_MEMBER
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.trading import Constraint
from quorum.ledger.corporate_actions import DELISTED
from quorum.market.bars import LATE_BAR_S
from quorum.schemas.base import NS_PER_MIN, NS_PER_S

EXPIRING, NOT_CURRENT = "the contract is about to expire", "not the current contract"
_FLAT = Constraint("calendar", "close")


def follow_timetable(desk: Desk, holding: Holding) -> None:
    """Set or lift the scheduled reasons to keep an instrument flat, such as its expiry, and set a timer for the next
    change.
    """
    instrument, now = holding.instrument, desk.now
    if instrument.closing or not instrument.traded:
        keep_flat(holding, instrument.kept_flat)
    if instrument.member:
        times = [*(at * NS_PER_S for at in instrument.member_times), NEVER]
        keep_flat(holding, NO_MEMBER, is_on=not instrument.is_member(now))
        desk.wake(times[bisect_right(times, now, hi=len(times) - 1)], holding)
    if instrument.expiry:
        before = desk.predecessors.get(holding.name)
        keep_flat(holding, NOT_CURRENT, is_on=before is not None and not is_left(desk, before))
        if now >= instrument.closes_at:
            keep_flat(holding, EXPIRING)
        if now < instrument.closes_at or (holding.orders.working and now < instrument.expires_at):
            desk.wake(instrument.closes_at if now < instrument.closes_at else instrument.expires_at, holding)
    if desk.book.strategy.flat_before_close_min:
        start, end = flat_span(desk, holding)
        keep_flat(holding, DAY_IS_ENDING, is_on=now >= start)
        desk.wake(end if now >= start else start, holding)


def keep_flat(holding: Holding, reason: str, *, is_on: bool = True) -> None:
    """Turn on or off one named reason why an instrument must have no position."""
    if is_on:
        holding.constraints[reason] = _FLAT
    else:
        holding.constraints.pop(reason, None)


def is_gone(holding: Holding) -> bool:
    """Return whether an instrument can no longer be held: it left the universe, was delisted, or expires without a
    roll.
    """
    named = holding.constraints
    return NO_MEMBER in named or DELISTED in named or (EXPIRING in named and not holding.instrument.roll_to)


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
