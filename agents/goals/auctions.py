"""Queues a target that is meant for the open or the close, until shortly before that auction.

It then becomes the goal like any other, so it is sized and checked at the latest prices. Until then the position keeps
its stops, and a newer target replaces it. A leg names its auction in `at`. Each queued target has exactly one leg.
"""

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

ADVANCE_NS = 15 * NS_PER_MIN
"""Orders are placed this long before their auction. The NYSE takes those for the close until ten minutes before it."""


def may_involve_auction(desk: Desk, target: Target) -> bool:
    """Return whether a target may be meant for an auction, or may replace one that is."""
    if desk.auction_targets or desk.book.execution.at in ("open", "close"):
        return True
    return any(map(attrgetter("at"), target.legs))


def queue_target(desk: Desk, instrument: InstrumentState, received: ReceivedTarget) -> ReceivedTarget | None:
    """Queue the legs of a target that are to trade at the open or the close. Return the rest to trade now, if any.

    A leg's `at` names its auction, if it has one. A leg `waits` if it has a limit, a trigger or an auction.
    """
    # The new target replaces those that wait. It keeps their stop and take-profit, unless it names others.
    for replaced in desk.auction_targets.pop(instrument.primary.name, ()):
        received.target = with_inherited_levels(replaced.target, received.target)

    # The book's default auction applies to a target with a single leg at the market.
    legs = received.target.legs
    default_auction = desk.book.execution.at
    if default_auction in ("open", "close") and len(legs) == 1 and not legs[0].waits:
        legs = (replace(legs[0], at=default_auction),)

    # Each leg with an auction becomes a separate target, earliest first.
    timed_legs = [
        (_next_auction(instrument, leg.at, desk.bar_s, desk.now), replace(leg, at=None)) for leg in legs if leg.at
    ]
    if not timed_legs:
        return received
    queue = []
    for timing, leg in sorted(timed_legs, key=lambda timing_and_leg: timing_and_leg[0].at):
        queue.append(replace(received, target=replace(received.target, legs=(leg,)), scheduled_auction=timing))

    # A target that changes only the stop or the take-profit applies at once, because a tighter stop must not wait.
    # Nothing is queued: the previous target already wants this size. Its auction is kept, so that an order which still
    # waits for that auction goes on waiting.
    previous = instrument.signal.latest_target
    if len(legs) == 1 and previous and _changes_only_levels(previous, received):
        return replace(queue[0], scheduled_auction=previous.scheduled_auction)

    _set_queue(desk, instrument, queue)
    agenda.mark_dirty(desk, instrument)
    if previous:  # until the auction, it must not enter more than the new target will keep
        previous.is_superseded = _wants_less(queue[0], previous)

    # The legs without an auction trade now. If there are none, a target without legs still cancels resting orders.
    legs_for_now = tuple(leg for leg in legs if not leg.at)
    if legs_for_now or instrument.goal.resting_entries or instrument.goal.scale_outs:
        return replace(received, target=replace(received.target, legs=legs_for_now))
    return None


def _wants_less(queued: ReceivedTarget, previous: ReceivedTarget) -> bool:
    """Return whether a target that waits for its auction wants less than the previous one did on its side."""
    # Sizes that are fractions of different quantities cannot be compared. A yes only holds entries back, which is safe.
    if queued.target.full_quantity != previous.target.full_quantity:
        return True
    previous_size = max((abs(leg.size) for leg in previous.target.legs), default=0.0)

    # Multiplied by the previous side, a size on the other side is negative, and so counts as less. `scale` is the
    # factor by which risk has shrunk a portfolio's weights to fit its limits.
    return previous.side * target_size(queued) * queued.weight_scale < previous_size * previous.weight_scale


def _changes_only_levels(previous: ReceivedTarget, received: ReceivedTarget) -> bool:
    """Return whether a new target of one leg wants the same position as the previous one, which is still in force.

    Only its stop or its take-profit can then differ.
    """
    previous_legs = previous.target.legs
    was_one_market_leg = len(previous_legs) == 1 and not previous_legs[0].waits
    if not was_one_market_leg or previous.is_locked_out:  # the book has given up a target that is locked out
        return False

    # Both sizes must be fractions of the same full position.
    are_fractions = received.unit == previous.unit == "fraction"
    has_same_full_position = previous.target.full_quantity == received.target.full_quantity
    return are_fractions and has_same_full_position and previous_legs[0].size == target_size(received)


def requeue_missed_entry(desk: Desk, instrument: InstrumentState) -> None:
    """Let an entry that a halt has kept from its auction wait for the next one, if the book trades only at auctions."""
    goal = instrument.goal
    auction = desk.book.execution.at
    is_already_queued = instrument.primary.name in desk.auction_targets
    if auction not in ("open", "close") or goal.source != "strategy" or is_already_queued:
        return

    latest = instrument.signal.latest_target
    has_auction_passed = goal.scheduled_auction is not None and goal.scheduled_auction.at < desk.now
    is_unfilled = goal.market_leg is not None and goal.market_leg.quantity > instrument.position_with_entries(goal.side)
    if latest and latest.target.legs and has_auction_passed and is_unfilled:
        # A copy waits for the next auction. Until then, the target in force enters nothing.
        timing = _next_auction(instrument, auction, desk.bar_s, desk.now)
        _set_queue(desk, instrument, [replace(latest, scheduled_auction=timing, is_superseded=False)])
        latest.is_superseded = True


def is_superseded(instrument: InstrumentState) -> bool:
    """Return whether the present goal may enter nothing, because a target that waits for its auction will replace it.

    The goal keeps its position meanwhile, and may continue it in the next futures contract.
    """
    latest = instrument.signal.latest_target
    is_rolling = instrument.trade is not None and instrument.trade.pending_roll is not None
    return latest is not None and latest.is_superseded and instrument.goal.source == "strategy" and not is_rolling


def _next_auction(instrument: InstrumentState, auction: Auction, bar_s: int, now: int) -> AuctionTiming:
    """Return the next opening or closing auction of an instrument's market."""
    calendar = instrument.calendar or always_open()

    # A venue without auctions gets the orders for the close `LAST_CALL_NS` before it, so that is this auction's time.
    # The first close for which that time is now or later counts. `next_close` looks strictly after its argument.
    if auction == "close":
        closes_at = calendar.next_close(now + LAST_CALL_NS - 1)
        return AuctionTiming(auction, closes_at - LAST_CALL_NS)

    # In a market without a break, a day's last bar arrives just after the next day has opened. The answer to that bar
    # should not wait a whole day, so an open that is at most a short grace period ago still counts as the next.
    day_index = calendar.day_opens.searchsorted(now - grace_ns(bar_s))
    return AuctionTiming(auction, calendar.day_opens.item(day_index))


def pop_due_target(desk: Desk, instrument: InstrumentState) -> ReceivedTarget | None:
    """Pop the next target that waits for the open or the close, if it is due. Otherwise set a timer and return None."""
    queue = desk.auction_targets.get(instrument.primary.name)
    if not queue:
        return None

    # A target is due a while before its auction, so that its orders reach the venue in time.
    first, *later = queue
    if first.scheduled_auction:  # always true of a queued target; this rules out None for the type checker
        due_at = first.scheduled_auction.at - ADVANCE_NS
        if desk.now < due_at:
            agenda.set_timer(desk, due_at, instrument)
            return None
    _set_queue(desk, instrument, later)
    return first


def drop_queued_targets(desk: Desk, instrument: InstrumentState, side: int) -> None:
    """Drop the targets on this side that wait for an auction, so that they cannot reopen a position that has ended."""
    queue = desk.auction_targets.get(instrument.primary.name, ())
    _set_queue(desk, instrument, [queued for queued in queue if target_size(queued) * side <= 0.0])


def withdraw_entries(desk: Desk, instrument: InstrumentState) -> None:
    """Restrict the targets that wait for an auction to reducing the position. If there is no position, drop them."""
    queue = desk.auction_targets.get(instrument.primary.name)
    if not queue:
        return
    listing = instrument.routed_listing
    if listing.position_with_entries(1) or listing.position_with_entries(-1):
        _set_queue(desk, instrument, [replace(queued, only_reduces=True) for queued in queue])
    else:
        _set_queue(desk, instrument, [])


def forget(desk: Desk, name: str) -> None:
    """Drop the queued targets of an instrument that has left the book."""
    desk.auction_targets.pop(name, None)


def target_size(queued: ReceivedTarget) -> float:
    """Return the size that a target of one leg asks for, negative if short."""
    return queued.target.legs[0].size


def _set_queue(desk: Desk, instrument: InstrumentState, queue: list[ReceivedTarget]) -> None:
    """Replace the targets that wait for an auction. An empty queue is not stored."""
    if queue:
        desk.auction_targets[instrument.primary.name] = queue
    else:
        desk.auction_targets.pop(instrument.primary.name, None)


# Orders


def _is_exit_forced(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a position must be closed now, and cannot wait for an auction."""
    return bool((instrument.trade and instrument.trade.ended_by) or desk.restriction_on(instrument, "close"))


def warn_of_missed_close(desk: Desk, instrument: InstrumentState, order: OrderRequested) -> None:
    """Warn if an order was meant for the closing auction, but will only be placed at the next open."""
    timing = instrument.goal.scheduled_auction
    calendar = instrument.calendar
    if not (timing and timing.auction == "close" and calendar):
        return
    if _is_exit_forced(desk, instrument):  # such an exit, as after a stop, was never meant for the auction
        return

    # `place_from` is the earliest time at which the executor sends the order to the venue.
    open_after_auction = calendar.next_open(timing.at)
    if order.place_from == open_after_auction:
        desk.alert("close_missed", instrument.name, instrument=instrument.name, role=order.role)


def when_to_place(desk: Desk, instrument: InstrumentState) -> tuple[int, Auction | None]:
    """Return the time until which a new order waits (0 if it need not), and the auction that it waits for, if any."""
    # An order waits for its goal's auction while that is still ahead, unless a stop or a restriction forces an exit.
    timing = instrument.goal.scheduled_auction
    if timing and desk.now <= timing.at and not _is_exit_forced(desk, instrument):
        return timing.at, timing.auction

    # Any other order waits for the market to open. With `same_close`, it is sent at once even after the close.
    opens_at = instrument.calendar.opens_at(desk.now) if instrument.calendar else 0
    if opens_at > desk.now and desk.book.execution.at != "same_close":
        return opens_at, None
    return 0, None
