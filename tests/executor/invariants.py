"""What must hold between the desk, the topics and the test venue's own books. The executor's state is not read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from decimal import Decimal

from quorum.agents.rules.money import total
from quorum.connectors.testvenue.engine import Engine
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import (
    OrderAccepted,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
    PositionAdjusted,
    ends_order,
)
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, PlacementStarted
from tests.executor.world import PLENTY, World

ZERO = Decimal(0)
OUTSIDERS = ("web_", "autoclose-")


def owned(world: World, key: str) -> Decimal:
    """Return the position at the venue, without what is not the book's or has been written off."""
    dust = sum(e.quantity for e in world.fills if type(e) is PositionAdjusted and (e.key, e.reason) == (key, "dust"))
    return world.engine.position(key) - world.account.other_holdings.get(key, ZERO) + dust


def is_protected(world: World, key: str, up_to: Decimal = PLENTY) -> bool:
    """Return whether stops cover a position up to a size, except what may be watched, or it is being closed."""
    held, market = owned(world, key), world.engine.markets[key]
    side = "sell" if held > 0 else "buy"
    closing = [o for o in world.engine.resting.values() if (o.placement.instrument, o.placement.side) == (key, side)]
    if any(order.placement.order_type == "market" or order.triggered for order in closing):
        return True
    bare = min(abs(held), up_to) - sum(order.left for order in closing if order.placement.order_type == "stop")
    if any(o.placement.instrument == key and o.placement.side != side for o in world.engine.resting.values()):
        bare -= abs(held) / 30  # a tenth of the smallest of three stops, while the entry is filling
    return bare < market.lot_size or (market.kind == "spot" and _is_dust(world, key, bare / _lots(world, key)))


def _lots(world: World, key: str) -> int:
    """Return the number of entries that have filled since a spot position was last flat, at least 1."""
    held, entries = ZERO, set()
    for event in world.fills:
        if event.key == key and isinstance(event, OrderFilled | PositionAdjusted):
            side = getattr(event, "side", "")
            held += -event.quantity if side == "sell" else event.quantity
            if side == "buy":
                entries.add(event.order)
            elif not held:
                entries.clear()
    return max(len(entries), 1)


def _is_dust(world: World, key: str, quantity: Decimal) -> bool:
    market = world.engine.markets[key]
    return (quantity - market.lot_size) * world.engine.quotes[key].bid < 2 * market.min_notional


def check_agreement(world: World) -> None:
    """Check a world that has come to rest."""
    check_lives(world.orders, world.fills)
    check_placements(world.orders, world.fills, world.engine)
    _check_accounts(world)
    differences = world.written(DifferenceFound)
    for found in differences:
        assert found.about == "stop", f"false halt: {found.text}"
        assert _most_failed_stops(world) >= 3, f"false halt: {found.text}"
    is_halted = any(event.rule == "invariant" for event in world.written(BreakerTripped))
    alerts = [
        event.text for event in world.written(AlertRaised) if event.severity == "critical" and event.key != "book"
    ]
    if any(order.filled and order.placement.id.startswith(OUTSIDERS) for order in world.engine.orders.values()):
        assert is_halted, "someone else's trade did not halt the book"
    else:
        assert len(alerts) == len(differences), f"false halt: {alerts}"


def _most_failed_stops(world: World) -> int:
    """Return the largest number of placements for one stop that never rested or that the venue ended."""
    kept = {order.placement.id for order in world.engine.orders.values() if not order.reason}
    failed = Counter(e.order for e in world.written(PlacementStarted) if e.order_type == "stop" and e.id not in kept)
    return max(failed.values(), default=0)


def check_lives(orders: Sequence[Event], fills: Sequence[Event]) -> None:
    """Check that each order is accepted before it fills, fills no more than its size, and ends once."""
    assert len({event.id for event in fills}) == len(fills), "an event id is used twice"
    left = {order.id: order.quantity for order in orders if isinstance(order, OrderRequested)}
    accepted = set()
    for event in fills:
        if not isinstance(event, OrderAnswer) or event.order.startswith("external/"):
            continue
        assert event.order in left, f"{event.id} comes after the end of its order"
        if isinstance(event, OrderAccepted):
            accepted.add(event.order)
        elif isinstance(event, OrderFilled):
            assert event.order in accepted, f"{event.id} comes before the acceptance"
            left[event.order] -= event.quantity
            assert left[event.order] == event.leaves_quantity, f"{event.id} overfills its order"
        if ends_order(event):
            del left[event.order]
    assert left.keys() <= accepted, "an order was never answered"


def check_placements(orders: Sequence[Event], fills: Sequence[Event], engine: Engine) -> None:
    """Check that the venue got each order once, after it was recorded, and that its trades are those on `fills`."""
    started = {event.id: event.order for event in fills if isinstance(event, PlacementStarted)}
    requests = {order.id: order for order in orders if isinstance(order, OrderRequested)}
    ours = [order for order in engine.orders.values() if not order.placement.id.startswith(OUTSIDERS)]
    assert all(order.placement.id in started for order in ours), "an order was sent before it was recorded"
    assert len({order.placement.id for order in ours}) == len(ours), "a placement was sent twice"
    for name, count in Counter(started[order.placement.id] for order in ours).items():
        assert count == 1 or requests[name].reduce_only, "an entry was placed twice"
    owners = {str(order.number): started[order.placement.id] for order in ours}
    traded = Counter((owners.get(t.venue_order, "external"), t.side, t.quantity, t.price) for t in engine.fills)
    filled = [event for event in fills if isinstance(event, OrderFilled)]
    booked = Counter((e.order.partition("/")[0], e.side, e.quantity, e.price) for e in filled)
    assert traded == booked, f"fills differ: lost {traded - booked}, invented {booked - traded}"


def _check_accounts(world: World) -> None:
    engine, portfolio = world.engine, world.desk.portfolio
    for index, key in enumerate(world.markets):
        assert portfolio.quantity(index) == owned(world, key), f"positions differ in {key}"
    for event in world.written(PositionAdjusted):
        assert event.reason == "fee" or _is_dust(world, event.key, -event.quantity), "more than dust was written off"
    for change in world.written(PositionChanged):
        assert change.reason != "dust" or not change.quantity, "a part of a position was written off"
    rates = {engine.markets[world.key].quote: Decimal(1), engine.fee_in: engine.fee_price}
    gained = total((engine.account.balances.get(c, ZERO) - world.opening.get(c, ZERO)) * rates[c] for c in rates)
    gained -= total(position.cost for position in engine.account.positions.values())
    assert portfolio.state.cash - PLENTY == gained, f"cash differs: {portfolio.state.cash - PLENTY}, {gained}"
