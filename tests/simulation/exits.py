"""Check managed positions: only risk widens a stop, it is canceled only for one that works, and adds are bounded."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved, TradeProposed
from quorum.schemas.events.execution import PARTIAL_EXITS, CancelRequested, OrderRequested

if TYPE_CHECKING:
    from tests.simulation.checker import Checker


def mismanaged(event: Event, checker: Checker) -> Iterator[str]:
    """Yield what is wrong with an event that the checker has just processed."""
    if isinstance(event, OrderRequested) and event.replaces:
        old, entry = checker.orders[event.replaces], checker.orders[event.protects]
        level = old.trigger(entry, next(each for each in checker.book.instruments if each.id == event.key))
        new = (event.trigger_price or level) * entry.sign
        if event.role == "stop" and new <= level * entry.sign and (entry.widest is None or new < entry.widest):
            yield f"a stop moved from {level} to {event.trigger_price}"
        if old.fills or old.end or old.request.protects != event.protects:
            yield "a stop replaces one that has traded, has ended or is another entry's"
    elif isinstance(event, CancelRequested) and event.reason in ("the stop has moved", "the target has moved"):
        successors = (each for each in checker.orders.values() if each.request.replaces == event.order)
        if not any(each.request.seq < event.seq and not each.end for each in successors):
            yield "a stop was canceled before the venue had taken its successor"
    elif isinstance(event, TradeProposed):
        if event.adds and (code := checker.book.strategy.code) and event.reason.startswith(code.file):
            checker.rule_adds.add(event.id)
    elif isinstance(event, TradeApproved):
        if event.proposal in checker.rule_adds:
            checker.rule_adds.add(event.id)
        yield from _of_approval(event, checker)


def _of_approval(event: TradeApproved, checker: Checker) -> Iterator[str]:
    held = abs(checker.accounts.quantity[event.instrument])
    if event.exit_kind in PARTIAL_EXITS and (event.quantity > held if event.limit_price else event.quantity >= held):
        yield f"a partial exit closes {event.quantity} of {held}"
    own = (each for each in checker.orders.values() if (each.request.key, each.request.side) == (event.key, event.side))
    held += sum(each.left for each in own if each.request.role == "entry")
    has_stop = event.stop_price or (
        checker.book.strategy.code and (event.stop_distance or not checker.book.strategy.stop_atr)
    )
    if event.adds_to and (event.adds_to != held or not (has_stop or checker.book.has_portfolio)):
        yield f"an add has no stop, or counts {event.adds_to} where {held} is held or on order"
    resting = (each for each in checker.orders.values() if each.request.key == event.key and each.left)
    approvals = {each.request.approval for each in resting if each.cancel_at is None}
    is_counted = event.adds_to and checker.book.exits.add_every_atr and event.id not in checker.rule_adds
    if is_counted and len(approvals - checker.rule_adds) > checker.book.exits.max_adds:
        yield "a position has more adds than max_adds"
