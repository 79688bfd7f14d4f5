"""Sends the entry of a symbol that is listed on several venues to the cheapest after fees.

The book holds the symbol at one venue at a time. Its goal moves to another listing only while it has nothing there.
"""

from __future__ import annotations

from msgspec.structs import replace

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.restating import move_to_listing
from quorum.agents.goals.sizer import size_entries
from quorum.agents.policy.rejections import MAX_LAG_NS, Denial
from quorum.agents.risk.decisions import reject
from quorum.agents.risk.entries import try_out
from quorum.agents.risk.room import Cut
from quorum.agents.state.trading import Goal, Missing
from quorum.ledger.money import ZERO, exact, moved_by_bps, plain
from quorum.schemas.events.decisions import Route


def route(desk: Desk, holding: Holding, entries: list[Missing]) -> list[Missing]:
    """Choose the cheapest venue for a new position. Return the entries if that is this venue, and otherwise none."""
    entry = entries[0]
    if any(each.position.quantity for each in holding.listings if each is not holding):  # it has had a late fill
        desk.waiting[holding.name] = None
        return []
    is_entering = any(order.terms.role == "entry" for order in holding.orders.working.values())
    is_asked = holding.permits.confirmations or holding.permits.checks
    if is_entering or is_asked or holding.held(holding.goal.side):
        return entries
    routes = {each: _route(desk, each, holding.goal, entry) for each in holding.listings}
    able = [each for each in holding.listings if not routes[each].excluded]
    best = min(able, key=lambda each: routes[each].net_price * entry.leg.side, default=holding)
    if not able:  # another listing may come back first
        for each in holding.listings:
            each.wake_bar = each.market.bars + 1
    if best is holding and _lags(holding):
        earlier, holding.wait = holding.wait, None
        reject(desk, holding, entry, Denial("stale price"), earlier)
        return []
    if best is holding:
        entry.routes = tuple(routes.values()) if able else ()
        return entries
    if not (holding.position.quantity or holding.orders.working):
        move_to_listing(holding, best)
        holding.wait = None
        desk.touch(best)
    return []


def _lags(listing: Holding) -> bool:
    return max(each.market.priced_at for each in listing.listings) - listing.market.priced_at > MAX_LAG_NS


def _try_at(desk: Desk, listing: Holding, goal: Goal, entry: Missing) -> Cut | Denial:
    """Size and judge a copy of an entry by a listing's own price and lots."""
    own, leg = listing.goal, replace(entry.leg)
    listing.goal = replace(goal, now=leg, adds=[]) if entry.leg is goal.now else replace(goal, now=None, adds=[leg])
    denial = size_entries(desk, listing, max(desk.equity(), ZERO))
    tried = denial or try_out(desk, listing, Missing(leg, entry.terms, leg.quantity, leg.stop, leg.take_profit))
    listing.goal = own
    return tried


def _route(desk: Desk, listing: Holding, goal: Goal, entry: Missing) -> Route:
    price, side, limit = max(exact(listing.market.price), ZERO), entry.leg.side, entry.terms.limit
    tried = Denial("stale price") if _lags(listing) else _try_at(desk, listing, goal, entry)
    excluded = tried.reason if isinstance(tried, Denial) else ""
    rests = (side * (price - limit) > ZERO if limit else desk.book.execution.rests) and not entry.terms.trigger
    fee_bps = desk.book.venue.at(listing.name).in_bps(listing.instrument, listing.market.price, side, rests=rests)
    net = max(moved_by_bps(price, side * fee_bps), ZERO)
    return Route(instrument=listing.name, price=plain(price), fee_bps=fee_bps, net_price=plain(net), excluded=excluded)
