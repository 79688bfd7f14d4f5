"""Holds back a target that is meant for the open or the close, until shortly before that auction.

It then becomes the goal like any other, so it is sized and checked at the latest prices. Until then the position keeps
its stops, and a newer target replaces it.
"""

from collections.abc import Iterable
from operator import attrgetter

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import with_inherited_levels
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import AuctionTiming, ReceivedTarget
from quorum.market.bars import grace_ns
from quorum.market.periods import always_open
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.execution import LAST_CALL_NS, Auction, OrderRequested
from quorum.schemas.events.targets import Target

LEAD_NS = 15 * NS_PER_MIN
"""How long before an auction its orders are placed. The NYSE takes those for the close until ten minutes before it."""


def are_involved(desk: Desk, target: Target) -> bool:
    """Return whether a target may be meant for an auction, or may replace one that is."""
    if desk.auction_targets or desk.book.execution.at in ("open", "close"):
        return True
    return any(map(attrgetter("at"), target.legs))


def schedule(desk: Desk, instrument: InstrumentState, stated: ReceivedTarget) -> ReceivedTarget | None:
    """Queue the legs of a target that are to trade at the open or the close. Return the part to trade now, if any."""
    # The new target replaces those that wait. It keeps their stop and take-profit, unless it states its own.
    for replaced in desk.auction_targets.pop(instrument.primary.name, ()):
        stated.target = with_inherited_levels(replaced.target, stated.target)

    # The book's own auction applies to a plain target that names none.
    legs = stated.target.legs
    usual = desk.book.execution.at
    if usual in ("open", "close") and len(legs) == 1 and not legs[0].waits:
        legs = (replace(legs[0], at=usual),)
    timed = [(_next_auction(desk, instrument, leg.at), replace(leg, at=None)) for leg in legs if leg.at]
    if not timed:
        return stated

    # Each timed leg becomes a target of its own, earliest first.
    timed.sort(key=lambda each: each[0].at)
    later = [replace(stated, target=replace(stated.target, legs=(leg,)), timing=timing) for timing, leg in timed]
    before = instrument.signal.latest_target
    if len(legs) == 1 and before and _changes_only_levels(before, stated):  # a nearer stop must not wait
        return replace(later[0], timing=before.timing)
    _set(desk, instrument, later)
    agenda.mark_dirty(desk, instrument)
    if before:
        before.is_superseded = _wants_less(later[0], before)

    # Even an empty rest is followed if the old goal has resting orders, since that cancels them.
    rest = tuple(leg for leg in legs if not leg.at)
    has_resting_legs = instrument.goal.resting_entries or instrument.goal.scale_outs
    return replace(stated, target=replace(stated.target, legs=rest)) if rest or has_resting_legs else None


def _wants_less(scheduled: ReceivedTarget, before: ReceivedTarget) -> bool:
    """Return whether a target that waits for its auction wants less than an earlier one did on its side."""
    if scheduled.target.full_quantity != before.target.full_quantity:
        return True  # their sizes cannot be compared, and waiting is safe
    largest = max((abs(leg.size) for leg in before.target.legs), default=0.0)

    # Multiplied by the earlier side, a size on the other side is negative, and so counts as less.
    return before.side * target_size(scheduled) * scheduled.scale < largest * before.scale


def requeue_missed_entry(desk: Desk, instrument: InstrumentState) -> None:
    """Let an entry that a halt has kept from its auction wait for the next one, if the book trades only at those."""
    goal = instrument.goal
    stated = instrument.signal.latest_target
    auction = desk.book.execution.at
    if auction not in ("open", "close") or goal.source != "strategy" or instrument.primary.name in desk.auction_targets:
        return
    has_missed = goal.timing is not None and goal.timing.at < desk.now
    is_missing = goal.market_leg is not None and goal.market_leg.quantity > instrument.position_with_entries(goal.side)
    if stated and stated.target.legs and has_missed and is_missing:
        # A copy waits for the next auction. Until then, the target in force enters nothing.
        _set(desk, instrument, [replace(stated, timing=_next_auction(desk, instrument, auction), is_superseded=False)])
        stated.is_superseded = True


def is_superseded(instrument: InstrumentState) -> bool:
    """Return whether the present goal only keeps its position until a target that waits for its auction takes over.

    If a halt has closed that position or held it back, it is not entered meanwhile.
    """
    stated = instrument.signal.latest_target
    is_rolling = instrument.trade is not None and instrument.trade.pending_roll is not None
    return stated is not None and stated.is_superseded and instrument.goal.source == "strategy" and not is_rolling


def _changes_only_levels(before: ReceivedTarget, stated: ReceivedTarget) -> bool:
    """Return whether a target of one leg asks for the same fraction as the one in force, which had no waiting leg."""
    is_same = [(leg.size, leg.waits) for leg in before.target.legs] == [(target_size(stated), False)]
    is_same &= before.target.full_quantity == stated.target.full_quantity
    return is_same and not before.is_locked_out and stated.unit == before.unit == "fraction"


def _next_auction(desk: Desk, instrument: InstrumentState, auction: Auction) -> AuctionTiming:
    """Return the next auction of a kind. Where a day opens as the last one closes, a late bar still gets that open."""
    # The time of a close is its last call, `LAST_CALL_NS` before it. Once that has passed, the next day's counts.
    calendar = instrument.calendar or always_open()
    if auction == "close":
        return AuctionTiming(auction, calendar.next_close(desk.now + LAST_CALL_NS - 1) - LAST_CALL_NS)
    return AuctionTiming(
        auction, calendar.day_opens.item(calendar.day_opens.searchsorted(desk.now - grace_ns(desk.bar_s)))
    )


def take_due(desk: Desk, instrument: InstrumentState) -> ReceivedTarget | None:
    """Pop the next target that waits for the open or the close, if it is due. Otherwise set a timer and return None."""
    if not (scheduled := desk.auction_targets.get(instrument.primary.name)):
        return None
    first, *later = scheduled
    if first.timing and desk.now < (due := first.timing.at - LEAD_NS):
        agenda.set_timer(desk, due, instrument)
        return None
    _set(desk, instrument, later)
    return first


def drop_side(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """Drop the long or the short targets that wait for an auction, so that they cannot reopen a position that has
    ended.
    """
    _set(
        desk,
        instrument,
        (each for each in desk.auction_targets.get(instrument.primary.name, ()) if target_size(each) * side <= 0.0),
    )


def withdraw_entries(desk: Desk, instrument: InstrumentState) -> None:
    """Restrict the targets that wait for an auction to reducing the position. If there is no position, drop them."""
    if scheduled := desk.auction_targets.get(instrument.primary.name):
        may_hold = instrument.routed_listing.position_with_entries(
            1
        ) or instrument.routed_listing.position_with_entries(-1)
        _set(desk, instrument, (replace(each, only_reduces=True) for each in scheduled if may_hold))


def forget(desk: Desk, name: str) -> None:
    """Drop the waiting targets of an instrument that has left the book."""
    desk.auction_targets.pop(name, None)


def target_size(scheduled: ReceivedTarget) -> float:
    """Return the position that a target which waits for an auction asks for, negative if short."""
    return scheduled.target.legs[0].size


def _set(desk: Desk, instrument: InstrumentState, scheduled: Iterable[ReceivedTarget]) -> None:
    desk.auction_targets[instrument.primary.name] = left = list(scheduled)
    if not left:
        del desk.auction_targets[instrument.primary.name]


def _is_forced(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a position must be closed now, and cannot wait for an auction."""
    return bool((instrument.trade and instrument.trade.ended_by) or desk.restriction_on(instrument, "close"))


def warn_of_missed_close(desk: Desk, instrument: InstrumentState, order: OrderRequested) -> None:
    """Warn that an order has missed the closing auction, and will trade at the next open."""
    timing = instrument.goal.timing
    calendar = instrument.calendar
    if not (timing and timing.auction == "close" and calendar) or _is_forced(desk, instrument):
        return
    if order.place_from == calendar.next_open(timing.at):
        text = f"{instrument.name}: an {order.role} has missed the close, and trades at the next open"
        desk.alert("warning", text, instrument.name)


def when_to_place(desk: Desk, instrument: InstrumentState) -> tuple[int, Auction | None]:
    """Return the time in ns until which a new order waits, and the auction that it waits for, if any.

    Without an auction, it waits for the market to open. The time is 0 if it need not wait.
    """
    timing = instrument.goal.timing
    if timing and desk.now <= timing.at and not _is_forced(desk, instrument):
        return timing.at, timing.auction

    # With `same_close`, an order is sent at once even if the market has closed.
    opens_at = instrument.calendar.opens_at(desk.now) if instrument.calendar else 0
    must_wait = opens_at > desk.now and desk.book.execution.at != "same_close"
    return opens_at if must_wait else 0, None
