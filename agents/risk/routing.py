"""Sends the entry of a symbol that is listed on several venues to the cheapest after fees.

The book holds the symbol at one venue at a time. Its goal moves to another listing only while it has nothing there.
"""

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.conversions import move_to_listing, tried_at
from quorum.agents.goals.sizer import size_entries
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import MAX_LAG_NS, Rejection
from quorum.agents.risk.decisions import reject
from quorum.agents.risk.entries import dry_run
from quorum.agents.risk.headroom import ApprovedSize
from quorum.agents.state.goals import Goal
from quorum.ledger.money import ZERO, exact, moved_by_bps, plain
from quorum.schemas.events.decisions import Route


def route(desk: Desk, instrument: InstrumentState, entries: list[OrderIntent]) -> list[OrderIntent]:
    """Choose the cheapest venue for a new position. Return the entries if that is this venue, and otherwise none."""
    # After a late fill at another venue, that position is closed first.
    if any(each.position.quantity for each in instrument.listings if each is not instrument):
        agenda.wait_for_headroom(desk, instrument)
        return []

    # A position that has begun here stays here.
    is_entering = any(order.params.role == "entry" for order in instrument.orders.working.values())
    is_asked = instrument.pending.confirmations or instrument.pending.risk_file_checks
    if is_entering or is_asked or instrument.position_on(instrument.goal.side):
        return entries

    # Each listing is tried with the first entry. The best has the lowest net price to buy, or the highest to sell.
    first = entries[0]
    routes = {each: _route(desk, each, instrument.goal, first) for each in instrument.listings}
    usable = [each for each in instrument.listings if not routes[each].excluded]
    if not usable:  # another listing may come back first
        for each in instrument.listings:
            each.watch_next_close()

    # The goal moves to a better venue, which is decided next. It waits while a position here is still being closed.
    best = min(usable, key=lambda each: routes[each].net_price * first.leg.side, default=instrument)
    if best is not instrument:
        if not (instrument.position.quantity or instrument.orders.working):
            move_to_listing(instrument, best)
            instrument.deferral = None
            agenda.mark_dirty(desk, best)
        return []

    # The goal stays here even if no listing is usable. It must not enter at a price that lags the other venues'.
    if _lags(instrument):
        earlier = instrument.deferral
        instrument.deferral = None
        reject(desk, instrument, first, Rejection("stale price"), earlier)
        return []
    first.routes = tuple(routes.values()) if usable else ()
    return entries


def _lags(listing: InstrumentState) -> bool:
    """Return whether a listing's price is too old to compare with the newest one of its symbol."""
    return max(each.market.priced_at for each in listing.listings) - listing.market.priced_at > MAX_LAG_NS


def _try_at(desk: Desk, listing: InstrumentState, goal: Goal, entry: OrderIntent) -> ApprovedSize | Rejection:
    """Size and check a copy of an entry by a listing's own price and lots."""
    leg = replace(entry.leg)
    if entry.leg is goal.market_leg:
        only_leg = replace(goal, market_leg=leg, resting_entries=[])
    else:
        only_leg = replace(goal, market_leg=None, resting_entries=[leg])
    with tried_at(listing, only_leg):
        rejection = size_entries(desk, listing, max(valuation.equity(desk), ZERO))
        return rejection or dry_run(
            desk, OrderIntent(listing, leg, entry.params, leg.quantity, leg.stop, leg.take_profit)
        )


def _route(desk: Desk, listing: InstrumentState, goal: Goal, entry: OrderIntent) -> Route:
    """Return what an entry would cost at one listing after fees, and why it could not be placed there, if so."""
    tried = Rejection("stale price") if _lags(listing) else _try_at(desk, listing, goal, entry)
    excluded = tried.reason if isinstance(tried, Rejection) else ""

    # An order that rests in the book pays the maker's fee.
    price = max(exact(listing.market.price), ZERO)
    side = entry.leg.side
    limit = entry.params.limit
    rests = side * (price - limit) > ZERO if limit else desk.book.execution.rests
    fees = desk.book.venue.at(listing.name)
    fee_bps = fees.in_bps(listing.spec, listing.market.price, side, rests=rests and not entry.params.trigger)

    net = max(moved_by_bps(price, side * fee_bps), ZERO)
    return Route(instrument=listing.name, price=plain(price), fee_bps=fee_bps, net_price=plain(net), excluded=excluded)
