"""Winds up the orders that `orders` has lost. They are known from `fills` or from a cancel, and are never placed.

`fills` has their placements, but neither their side nor their role. Once the venue shows that one cannot close the
position, it is adopted as an entry that is being canceled. One that can may be the only stop, and is left alone.
"""

from __future__ import annotations

from msgspec.structs import replace

from quorum.agents.common.money import ZERO, total
from quorum.agents.common.order import SIGN
from quorum.agents.executor.log import end
from quorum.agents.executor.state import InstrumentState, Order, Placed, State
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderCanceled, Side
from quorum.schemas.venue import TradeReport


def adopt_resting(inst: InstrumentState) -> None:
    """Adopt the lost orders that the venue lists, unless an unbooked trade may have opened a position for them."""
    for listed in () if inst.is_stale or inst.unbooked else (*(inst.forgotten or ()), *inst.foreign):
        if placed := _orphan(inst, listed.id, listed.venue_order):
            _adopt(inst, placed.order, listed.side)


def adopt_traded(inst: InstrumentState, trade: TradeReport) -> None:
    """Adopt the lost entry that has made a trade, so that its position is the book's and a kill closes it."""
    placed = orphan_of(inst, trade)
    if placed and not placed.placement.trigger_price and (inst.market.kind != "spot" or trade.side == "buy"):
        _adopt(inst, placed.order, trade.side)


def end_absent(state: State, inst: InstrumentState) -> None:
    """End the lost orders if a reconciliation shows that nothing of the book's is held, rests or may still arrive."""
    sent_by = max((each.placement.send_by for each in inst.orphans.values()), default=0)
    may_rest = inst.forgotten or any(_orphan(inst, each.id, each.venue_order) for each in inst.foreign)
    may_arrive = inst.listed_at <= sent_by + inst.market.in_flight_s * NS_PER_S
    if not (inst.position or inst.unexplained or inst.live or may_rest or may_arrive):
        for order in list(inst.lost.values()):
            end(state, order, OrderCanceled, order.cancel_reason)


def orphan_of(inst: InstrumentState, trade: TradeReport) -> Placed | None:
    """Return the lost order's placement that has made a trade, unless it is adopted."""
    return _orphan(inst, inst.client_ids.get(trade.venue_order, ""), trade.venue_order)


def _orphan(inst: InstrumentState, name: str, venue_order: str) -> Placed | None:
    return inst.orphans.get(name) or next((p for p in inst.orphans.values() if venue_order in p.venue_orders), None)


def _adopt(inst: InstrumentState, order: Order, side: Side) -> None:
    if inst.position * SIGN[side] < ZERO:
        return
    placements = [each for each in inst.orphans.values() if each.order is order]
    for placed in placements:
        placed.placement = replace(placed.placement, side=side)
        inst.live[placed.placement.id] = inst.orphans.pop(placed.placement.id)
    order.request = replace(order.request, side=side, quantity=order.filled + total(each.left for each in placements))
    inst.orders[order.request.id], inst.orders_at = order, 0
