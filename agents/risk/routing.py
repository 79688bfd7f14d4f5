"""Sends the entry of a symbol that has listings on several venues to the cheapest after fees.

The book holds the symbol at one venue at a time. Its goal moves to another listing only while it has nothing there.
"""

from msgspec.structs import replace

from quorum.agents import agenda, valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.conversions import move_to_listing, trial_goal
from quorum.agents.goals.sizer import size_entries
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.policy.rejections import MAX_LAG_NS, Rejection
from quorum.agents.risk.decisions import reject
from quorum.agents.risk.entries import dry_run
from quorum.agents.risk.headroom import ApprovedSize
from quorum.ledger.money import ZERO, exact, moved_by_bps, plain
from quorum.schemas.events.decisions import Route


def route(desk: Desk, instrument: InstrumentState, entries: list[OrderIntent]) -> list[OrderIntent]:
    """Choose the cheapest venue for a new position. Return the entries if they go ahead at this listing, or else none.

    If another listing is cheaper, the goal moves there, and that listing works out new entries.
    """
    # A symbol is traded at one venue at a time. After a late fill at another, the entries wait until that position has
    # been closed. Like entries that lack headroom, they are tried again when a position changes.
    if any(listing.position.quantity != 0 for listing in instrument.listings if listing is not instrument):
        agenda.wait_for_headroom(desk, instrument)
        return []

    # A position that has begun here stays here.
    is_entering = any(order.params.role == "entry" for order in instrument.orders.working.values())
    awaits_approval = bool(instrument.pending_approvals.confirmations or instrument.pending_approvals.risk_file_checks)
    if is_entering or awaits_approval or instrument.position_on(instrument.goal.side) > 0:
        return entries

    # The first entry is priced at each listing. A listing is excluded if risk would reject the entry there.
    first_entry = entries[0]
    routes = {listing: _route_via(desk, listing, first_entry) for listing in instrument.listings}
    usable = [listing for listing in instrument.listings if not routes[listing].excluded]
    if not usable:  # any of them may become usable first, so the next bar of each causes another try
        for listing in instrument.listings:
            listing.watch_next_close()

    # The best has the lowest price after fees for a buy, and the highest for a sell.
    best = min(usable, key=lambda listing: routes[listing].net_price * first_entry.leg.side, default=instrument)
    if best is not instrument:
        # The goal cannot move while a position here is still being closed.
        if instrument.position.quantity == 0 and not instrument.orders.working:
            move_to_listing(instrument, best)
            instrument.deferral = None
            agenda.mark_dirty(desk, best)
        return []

    # The goal stays here even if no listing is usable. It must not enter at a price that lags the other venues'.
    if _has_lagging_price(instrument):
        previous_deferral = instrument.deferral  # why the entry waited at the last try, which this one replaces
        instrument.deferral = None
        reject(desk, first_entry, Rejection("stale price"), previous_deferral)
        return []
    first_entry.routes = tuple(routes.values()) if usable else ()
    return entries


def _has_lagging_price(listing: InstrumentState) -> bool:
    """Return whether a listing's price is too old to compare with the newest one of its symbol."""
    newest_at = max(other.market.priced_at for other in listing.listings)
    return newest_at - listing.market.priced_at > MAX_LAG_NS


def _route_via(desk: Desk, listing: InstrumentState, entry: OrderIntent) -> Route:
    """Return an entry's price after fees at one listing, and the reason why risk would reject it there, if any."""
    outcome = Rejection("stale price") if _has_lagging_price(listing) else _dry_run_at(desk, listing, entry)
    excluded_reason = outcome.reason if isinstance(outcome, Rejection) else ""

    # An order that rests in the order book pays the maker's fee. A limit rests if it is short of the last price, a
    # market entry if the execution style says so, and a stop entry never.
    price = max(exact(listing.market.price), ZERO)
    side = entry.leg.side
    limit = entry.params.limit
    would_rest = side * (price - limit) > ZERO if limit else desk.book.execution.entries_rest
    is_maker = would_rest and not entry.params.trigger
    fee_bps = desk.book.venue.at(listing.name).in_bps(listing.spec, listing.market.price, side, rests=is_maker)

    net_price = max(moved_by_bps(price, side * fee_bps), ZERO)
    return Route(
        instrument=listing.name,
        price=plain(price),
        fee_bps=fee_bps,
        net_price=plain(net_price),
        excluded=excluded_reason,
    )


def _dry_run_at(desk: Desk, listing: InstrumentState, entry: OrderIntent) -> ApprovedSize | Rejection:
    """Return the size that an entry would get at another listing's price and lot size, or its rejection there."""
    # Sizing changes a goal, so it runs on a copy that has only this entry's leg.
    goal = entry.instrument.goal
    leg = replace(entry.leg)
    if entry.leg is goal.market_leg:
        single_leg_goal = replace(goal, market_leg=leg, resting_entries=[])
    else:
        single_leg_goal = replace(goal, market_leg=None, resting_entries=[leg])

    with trial_goal(listing, single_leg_goal):
        if rejection := size_entries(desk, listing, max(valuation.equity(desk), ZERO)):
            return rejection
        return dry_run(desk, OrderIntent(listing, leg, entry.params, leg.quantity, leg.stop, leg.take_profit))
