"""What must hold between the desk, the topics and the test venue's own books. The executor's state is not read."""

from collections import Counter
from collections.abc import Collection, Sequence
from decimal import Decimal

from quorum.ledger.money import floor_to_step, total
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import KillSwitchPulled, WriteOffRequested
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import (
    EXTERNAL,
    FundingPaid,
    OrderAccepted,
    OrderAnswer,
    OrderFilled,
    OrderRequested,
    PositionAdjusted,
    ends_order,
)
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged, PlacementStarted
from quorum.schemas.venue import TradeReport
from quorum.streams.workers.executor.topics import _split_off_placements_without_order
from quorum.testkit.venue.account import UNIT
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.executor.world import PLENTY, World

ZERO = Decimal(0)
OUTSIDERS = ("web_", "autoclose-")
DRIFT = Decimal("1.2")
"""Factor by which a price may exceed the one at which the executor has found a quantity too small to trade."""


def is_foreign(engine: MatchingEngine, trade: TradeReport) -> bool:
    return engine.orders[int(trade.venue_order)].placement.id.startswith(OUTSIDERS)


def change_of(trade: TradeReport) -> Decimal:
    """Return by how much a trade changes the account's holding."""
    in_coin = trade.fee if trade.instrument.startswith(f"{trade.fee_currency}/") else ZERO
    return SIGN[trade.side] * trade.quantity - in_coin


def owned(world: World, key: str) -> Decimal:
    """Return what the book's orders have traded at the venue, less what others have closed or it has written off."""
    engine = world.engine
    held = total(change_of(each) for each in engine.fills if each.instrument == key and not is_foreign(engine, each))
    for event in world.fills:
        if type(event) is PositionAdjusted and event.key == key and event.reason != "fee":
            held += event.quantity
        elif type(event) is OrderFilled and event.key == key and event.order.startswith(EXTERNAL):
            held += SIGN[event.side] * event.quantity
    return held


def is_intruded(world: World, key: str) -> bool:
    """Return whether someone else has traded against the book's position, or the venue has liquidated it."""
    held = ZERO
    for trade in world.engine.fills if world.has_outsiders else ():
        if trade.instrument != key:
            continue
        if not is_foreign(world.engine, trade):
            held += change_of(trade)
        elif held * SIGN[trade.side] < 0:
            return True
    return False


def is_protected(world: World, key: str, up_to: Decimal = PLENTY) -> bool:
    """Return whether stops cover a position up to a size, except what may be watched, or it is being closed."""
    held = owned(world, key)
    market = world.markets[key]
    side = "sell" if held > 0 else "buy"
    closing = [o for o in world.engine.resting.values() if (o.placement.instrument, o.placement.side) == (key, side)]
    if any(order.placement.order_type == "market" or order.triggered for order in closing):
        return True
    stops = [order.left for order in closing if order.placement.order_type == "stop"]
    bare = min(abs(held), up_to) - sum(stops)
    is_filling = any(o.placement.instrument == key and o.placement.side != side for o in world.engine.resting.values())
    if is_filling and len(stops) >= 3:  # see "An entry that fills in many parts" in docs/venues.md
        bare -= abs(held) / 30
    is_too_small = bare / _lots(world, key) < max(market.lot_size, market.min_quantity) and world.has_changed(key)
    return (
        bare < market.lot_size
        or is_too_small
        or (market.kind == "spot" and _is_dust(world, key, bare / _lots(world, key)))
    )


def _lots(world: World, key: str) -> int:
    """Return the number of entries that have filled since the position was last flat, at least 1."""
    held = ZERO
    entries = set()
    opening = {order.id for order in world.orders if isinstance(order, OrderRequested) and not order.reduce_only}
    for event in world.fills:
        if event.key == key and isinstance(event, OrderFilled | PositionAdjusted):
            side = event.side if isinstance(event, OrderFilled) else None
            held += -event.quantity if side == "sell" else event.quantity
            if side and held * SIGN[side] > 0 and event.order in opening:
                entries.add(event.order)
            elif not held:
                entries.clear()
    return max(len(entries), 1)


def _is_dust(world: World, key: str, quantity: Decimal) -> bool:
    market = world.markets[key]
    price = world.engine.tape[key][-1].price
    return (quantity - market.lot_size) * price < DRIFT * max(market.min_notional, market.min_quantity * price)


def check_agreement(world: World) -> None:
    """Check a world that has come to rest."""
    check_lives(world.orders, world.fills)
    check_placements(world.orders, world.fills, world.engine)
    _check_accounts(world)
    _check_halts(world)
    _check_alerts(world)


def _check_halts(world: World) -> None:
    """Check that the book halts if someone else has closed its position, and otherwise only if a stop cannot work."""
    halts = [found for found in world.written(DifferenceFound) if found.halts]
    for found in halts:
        if found.about in ("position", "stop") and is_intruded(world, found.key):
            continue
        before = world.fills[: world.fills.index(found)]
        has_no_stop = _is_below_new_minimum(world, found, before) or _most_failed_stops(world, found.key, before) >= 3
        assert found.about == "stop", f"false halt: {found.text}"
        assert has_no_stop, f"false halt: {found.text}"

    trips = {event.key for event in world.written(BreakerTripped) if event.rule == "invariant"}
    if any(fill.order.startswith(EXTERNAL) for fill in world.written(OrderFilled)):
        assert trips, "someone else closed the position, and the book was not halted"
    if trips and not any(is_intruded(world, key) for key in world.markets):
        assert halts, f"false halt: {world.written(AlertRaised)[-1].text}"


def _check_alerts(world: World) -> None:
    """Check that there is a critical alert for each halt, and no other unless somebody has interfered."""

    def is_disturbed(event: Event) -> bool:
        return world.has_changed(event.key, by=event.observed_at) or is_intruded(world, event.key)

    kills = {command.id for command in world.commands if isinstance(command, KillSwitchPulled)}
    orders = world.engine.orders.values() if world.markets[world.key].is_one_sided else ()
    blockers = [f"your open order {each.number} " for each in orders if each.placement.id.startswith("web_")]
    alerts = [
        event.text
        for event in world.written(AlertRaised)
        if event.severity == "critical" and event.cause not in kills and not is_disturbed(event)
        if not any(name in event.text for name in blockers)
    ]
    halts = [found for found in world.written(DifferenceFound) if found.halts and not is_disturbed(found)]
    assert len(alerts) == len(halts), f"{len(halts)} halts, but the critical alerts are {alerts}"


def _is_below_new_minimum(world: World, found: DifferenceFound, before: Sequence[Event]) -> bool:
    """Return whether the venue had changed its rules, and the position was too small to trade under the strictest."""
    if not world.has_changed(found.key, by=found.observed_at):
        return False
    own = [each for each in before if each.key == found.key]
    held = total(SIGN[each.side] * each.quantity for each in own if isinstance(each, OrderFilled))
    held += total(each.quantity for each in own if isinstance(each, PositionAdjusted))
    market = world.markets[found.key]
    tradable = floor_to_step(abs(held), market.lot_size)
    price = next(each.price for each in reversed(world.engine.tape[found.key]) if each.at <= found.observed_at)
    return not tradable or tradable < market.min_quantity or tradable * price < market.min_notional * DRIFT


def check_ownership(world: World) -> None:
    """Check that no trade of the owner's is the book's, and that no exit, stop or take-profit traded more than it
    held.
    """
    assert not any(fill.order.startswith(EXTERNAL) for fill in world.written(OrderFilled)), "booked the owner's trade"
    requests = {order.id: order for order in world.orders if isinstance(order, OrderRequested)}
    started = {event.id: requests[event.order] for event in world.written(PlacementStarted)}
    held = dict.fromkeys(world.markets, ZERO)
    for trade in (each for each in world.engine.fills if not is_foreign(world.engine, each)):
        request = started[world.engine.orders[int(trade.venue_order)].placement.id]
        held[trade.instrument] += change_of(trade)
        is_beyond = request.reduce_only and held[trade.instrument] * SIGN[trade.side] > 0
        assert not is_beyond, f"the book's {request.role} traded what is the owner's"


def _most_failed_stops(world: World, key: str, before: Sequence[Event]) -> int:
    """Return the largest number of placements for one stop that never rested or that the venue ended."""
    kept = {order.placement.id for order in world.engine.orders.values() if not order.reason}
    stops = (each for each in before if isinstance(each, PlacementStarted) and each.order_type == "stop")
    failed = Counter(each.order for each in stops if each.key == key and each.id not in kept)
    return max(failed.values(), default=0)


def check_lives(orders: Sequence[Event], fills: Sequence[Event], restated: Collection[str] = ()) -> None:
    """Check that each order is accepted before it fills, fills no more than its size, and ends once.

    `restated` are the ids of fills whose order has changed its size in a split.
    """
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
            adds_up = left[event.order] - event.quantity == event.leaves_quantity
            assert adds_up or event.id in restated, f"{event.id} overfills its order"
            left[event.order] = event.leaves_quantity
        if ends_order(event):
            del left[event.order]
    assert left.keys() <= accepted, "an order was never answered"


def check_placements(orders: Sequence[Event], fills: Sequence[Event], engine: MatchingEngine) -> None:
    """Check that the venue got each order once, after it was recorded, and that its trades are those on `fills`."""
    known = [order for order in orders if isinstance(order, OrderRequested)]
    assert not _split_off_placements_without_order(known, fills)[1], "a restart would take the log for damaged"
    started = {event.id: event.order for event in fills if isinstance(event, PlacementStarted)}
    started |= {event.placement: event.order for event in fills if isinstance(event, PlacementChanged) and event.order}
    entries = (event for event in fills if isinstance(event, PlacementStarted) and event.stop)
    started |= {f"leg-{entry.id}": entry.stop for entry in entries}  # Alpaca names an attached stop itself
    requests = {order.id: order for order in orders if isinstance(order, OrderRequested)}
    ours = [order for order in engine.orders.values() if not order.placement.id.startswith(OUTSIDERS)]
    assert all(order.placement.id in started for order in ours), "an order was sent before it was recorded"
    assert len({order.placement.id for order in ours}) == len(ours), "a placement was sent twice"
    for name, count in Counter(started[order.placement.id] for order in ours).items():
        assert count == 1 or requests[name].reduce_only, "an entry was placed twice"
    owners = {str(order.number): started[order.placement.id] for order in ours}
    own = (trade for trade in engine.fills if trade.venue_order in owners)
    traded = Counter((owners[t.venue_order], t.side, t.quantity, t.price) for t in own)
    filled = [event for event in fills if isinstance(event, OrderFilled)]
    booked = Counter((e.order, e.side, e.quantity, e.price) for e in filled if not e.order.startswith(EXTERNAL))
    assert traded == booked, f"fills differ: lost {traded - booked}, invented {booked - traded}"
    foreign = [trade for trade in engine.fills if trade.venue_order not in owners]
    for fill in (each for each in filled if each.order.startswith(EXTERNAL)):
        alike = (each for each in foreign if (each.side, each.price) == (fill.side, fill.price))
        assert any(fill.quantity <= each.quantity for each in alike), f"{fill.id} is nobody else's trade"


def _check_accounts(world: World) -> None:
    engine = world.engine
    cash = world.desk.accounts.cash
    for index, key in enumerate(world.markets):
        assert world.booked(index) == owned(world, key), f"positions differ in {key}"
    write_offs = {command.instrument for command in world.commands if isinstance(command, WriteOffRequested)}
    for event in world.written(PositionAdjusted):
        assert event.reason != "write_off" or event.key in write_offs, "nobody asked for a write-off"
        assert event.reason != "dust" or _is_dust(world, event.key, -event.quantity), "more than dust was written off"
    for change in world.written(PositionChanged):
        assert change.reason != "dust" or not change.quantity, "a part of a position was written off"
    rates = {world.markets[world.key].quote: Decimal(1), engine.fee_in: engine.fee_price}
    if any(is_foreign(engine, trade) for trade in engine.fills) or world.has_transfers:
        gained = _gained_by_own_trades(world, rates)
    else:
        gained = total((engine.account.balances.get(c, ZERO) - world.opening.get(c, ZERO)) * rates[c] for c in rates)
        gained -= total(position.cost for position in engine.account.positions.values())
    for event in world.written(PositionAdjusted):
        gained -= event.quantity * event.price * world.markets[event.key].multiplier * (event.reason == "write_off")
    assert cash - PLENTY == gained, f"cash differs: {cash - PLENTY}, {gained}"


def _check_funding(world: World, key: str) -> None:
    """Check that the book pays the share of each funding that its own trades have caused."""
    if is_intruded(world, key) or world.has_changed(key):  # a part of its position may have become somebody else's
        return
    engine = world.engine
    due = ZERO
    payments = [each for each in engine.payments if each.instrument == key]
    for payment in payments:
        trades = [each for each in engine.fills if each.instrument == key and each.at <= payment.at]
        own = total(change_of(each) for each in trades if not is_foreign(engine, each))
        if account := total(map(change_of, trades)):
            due += payment.amount * own / account
    paid = total(event.amount for event in world.written(FundingPaid) if event.key == key)
    assert abs(paid - due) <= len(payments) * UNIT, f"funding differs: {paid}, {due}"


def _gained_by_own_trades(world: World, rates: dict[str, Decimal]) -> Decimal:
    """Return the book's cash flow in an account that it shares. Its share of funding and of others' trades is taken."""
    for key in world.markets:
        _check_funding(world, key)
    gained = -total(event.amount for event in world.written(FundingPaid))
    for trade in (each for each in world.engine.fills if not is_foreign(world.engine, each)):
        notional = SIGN[trade.side] * trade.quantity * trade.price * world.markets[trade.instrument].multiplier
        gained -= notional + trade.fee * rates.get(trade.fee_currency, ZERO)
    for fill in (each for each in world.written(OrderFilled) if each.order.startswith(EXTERNAL)):
        gained -= SIGN[fill.side] * fill.quantity * fill.price * world.markets[fill.key].multiplier + fill.fee
    return gained
