"""Check managed positions: only risk widens a stop, it is canceled only for one that works, and adds are protected."""

from collections.abc import Iterator
from decimal import Decimal
from typing import TYPE_CHECKING

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import PositionWanted, TradeApproved
from quorum.schemas.events.execution import PARTIAL_EXITS, CancelRequested, OrderRequested

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker


def mismanaged(event: Event, checker: Checker) -> Iterator[str]:
    """Yield what is wrong with an event that the checker has just processed."""
    if isinstance(event, OrderRequested) and event.replaces:
        old = checker.orders[event.replaces]
        entry = checker.orders[event.protects]
        level = old.trigger(entry, next(each for each in checker.book.instruments if each.id == event.key))
        new = (event.trigger_price or level) * entry.sign
        is_looser = new < level * entry.sign
        is_the_same = new == level * entry.sign and event.trails == old.request.trails
        if event.role == "stop" and (is_looser or is_the_same) and (entry.widest is None or new < entry.widest):
            yield f"a stop moved from {level} to {event.trigger_price}"
        if old.fills or old.end or old.request.protects != event.protects:
            yield "a stop replaces one that has traded, has ended or is another entry's"
    elif isinstance(event, CancelRequested) and event.order in checker.orders:
        successors = [each for each in checker.orders.values() if each.request.replaces == event.order and each.left]
        is_held = checker.accounts.quantity[event.key]
        if is_held and any(each.request.seq == event.seq for each in successors):
            yield "a stop was canceled before the venue had taken its successor"
    elif isinstance(event, PositionWanted):
        checker.turned_at[event.key] = event.seq
    elif isinstance(event, TradeApproved):
        yield from _of_approval(event, checker)


def _of_approval(event: TradeApproved, checker: Checker) -> Iterator[str]:
    held = abs(checker.accounts.quantity[event.instrument])
    if event.exit_kind in PARTIAL_EXITS and (event.quantity > held if event.limit_price else event.quantity >= held):
        yield f"a partial exit closes {event.quantity} of {held}"
    if not (event.reduce_only or event.adds_to):
        yield from _of_stop_pct(event, checker)
    if event.adds_to:
        on_its_side = checker.accounts.quantity[event.instrument] * (1 if event.side == "buy" else -1)
        yield from _of_add(event, max(on_its_side, Decimal(0)), checker)


def _of_stop_pct(entry: TradeApproved, checker: Checker) -> Iterator[str]:
    """Yield a new position whose stop is farther from the expected price than `exits.stop_pct` allows."""
    percent = checker.book.exits.stop_pct
    if not percent or entry.trigger_price or entry.limit_price:
        return
    [instrument] = [each for each in checker.book.instruments if each.id == entry.key]
    distance = abs(entry.price - entry.stop_price) if entry.stop_price else entry.stop_distance
    tick = instrument.at(entry.observed_at).tick_size or entry.price / 10**9
    if distance is None or distance > entry.price * Decimal(repr(percent)) / 100 + tick:
        yield f"an entry at {entry.price} has its stop {distance} away, beyond {percent} %"


def _of_add(event: TradeApproved, held: Decimal, checker: Checker) -> Iterator[str]:
    book = checker.book
    orders = [each for each in checker.orders.values() if each.request.key == event.key]
    entries = [each for each in orders if (each.request.role, each.request.side) == ("entry", event.side)]
    stops = [each for each in orders if each.request.role == "stop" and each.left and each.cancel_at is None]
    held += sum(each.left for each in entries)
    lot = next(each.lot_size for each in book.instruments if each.id == event.key)  # a split may round one away
    if book.strategy.is_hosted and book.strategy.rule != "ema_cross":
        has_stop = event.stop_price or event.stop_distance or not book.sets_stop
    else:
        has_stop = event.stop_price or (not stops and (event.stop_distance or not book.sets_stop))
    if event.adds_to != held or not has_stop:
        yield f"an add has no stop, or counts {event.adds_to} where {held} is held or on order"
    if checker.has_one_size and entries[-1].filled == entries[-1].request.quantity and event.quantity > lot:
        last = entries[-1]
        if last.request.seq < checker.turned_at.get(event.key, 0) < last.fills[-1].seq:
            return  # it was an earlier signal's, and the new one has its own size
        if any(each.end for each in last.exits) and held + event.quantity <= last.filled:
            return  # it has overtaken the exit of its reversal, so a part of it has only closed
        exits = (each for each in orders if each.request.role == "exit" and not each.request.exit_kind)
        if not any(fill.seq > last.request.seq for each in exits for fill in each.fills):  # despite its cancel
            yield "a position grows although its entry was complete"
