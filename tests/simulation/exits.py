"""Check managed positions: a stop only tightens, it is canceled only for one that works, and adds are bounded."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import PARTIAL_EXITS, CancelRequested, OrderRequested

if TYPE_CHECKING:
    from tests.simulation.checker import Checker


def mismanaged(event: Event, checker: Checker) -> Iterator[str]:
    """Yield what is wrong with an event that the checker has just processed."""
    if isinstance(event, OrderRequested) and event.replaces:
        old, entry = checker.orders[event.replaces], checker.orders[event.protects]
        level = old.request.trigger_price or entry.fills[0].price + old.sign * (old.request.trigger_distance or 0)
        if event.trigger_price is None or (event.trigger_price - level) * entry.sign <= 0:
            yield f"a stop moved from {level} to {event.trigger_price}"
        if old.fills or old.end or old.request.protects != event.protects:
            yield "a stop replaces one that has traded, has ended or is another entry's"
    elif isinstance(event, CancelRequested) and event.reason == "the stop has moved":
        successors = (each for each in checker.orders.values() if each.request.replaces == event.order)
        if not any(each.request.seq < event.seq and not each.end for each in successors):
            yield "a stop was canceled before the venue had taken its successor"
    elif isinstance(event, TradeApproved):
        held = abs(checker.accounts.quantity[event.instrument])
        if event.exit_kind in PARTIAL_EXITS and event.quantity >= held:
            yield f"a partial exit closes {event.quantity} of {held}"
        if event.adds_to and (event.adds_to != held or (event.stop_price is None and not checker.book.has_portfolio)):
            yield f"an add has no stop, or counts {event.adds_to} where {held} is held"
        resting = (each for each in checker.orders.values() if each.request.key == event.key and each.left)
        approvals = {each.request.approval for each in resting if each.cancel_at is None} if event.adds_to else ()
        if checker.book.exits.add_every_atr and len(approvals) > checker.book.exits.max_adds:
            yield "a position has more adds than max_adds"
