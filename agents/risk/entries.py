"""Approves simultaneous entries together: checks each, shares the capacity under the limits, and cuts their sizes."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

from msgspec import Struct

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import styles
from quorum.agents.goals.following import watch_next_close
from quorum.agents.goals.progress import settle_for
from quorum.agents.goals.sizer import is_too_small, size_entries
from quorum.agents.memory import recall
from quorum.agents.orders.reconciliation import reconcile_entries
from quorum.agents.policy.rejections import WAITING_FOR_EXITS, Denial
from quorum.agents.risk import cash, checks, decisions, permits
from quorum.agents.risk.limits import Exposure, Limit, exposure_of
from quorum.agents.risk.room import Asks, Cut, Room
from quorum.agents.state.trading import Missing, Wait
from quorum.ledger.money import UNLIMITED, ZERO, figure, floor_to_step, level_on_tick, plain, to_cent
from quorum.schemas.events.decisions import Checked, Clamp, TradeApproved
from quorum.schemas.events.weights import IncreasesProposed

_NUDGE = Decimal("1.0000000000000000000000001")
"""The last digit of a quotient must not cost a lot."""
MANY_LOTS = 10
"""Size of a position from which less than one lot is a matter of rounding."""


class Request(Struct, gc=False):
    """An entry that has passed its pass-or-fail checks, and must now be fitted under the limits on size."""

    holding: Holding
    entry: Missing
    passed: list[Checked]
    earlier: Wait | None
    """Why its instrument was held back at the decision before."""


def judge(desk: Desk, missing: dict[Holding, list[Missing]]) -> Iterator[tuple[Holding, Missing, TradeApproved]]:
    """Run the risk checks on the wanted entries, and yield those approved. Place each before taking the next.

    If they do not all fit under the limits, they wait for pending exits, and are then cut in proportion.
    """
    room = Room(desk, max(desk.equity(), ZERO))
    missing = {holding: entries for holding, entries in missing.items() if entries}
    if next(iter(missing)).goal.unit == "weight":
        quantities = {x.name: plain(first.quantity * first.terms.side) for x, (first, *_) in missing.items()}
        desk.emit(IncreasesProposed, desk.book.name, desk.cause, quantities=quantities)
    requests = [request for holding, entries in missing.items() for request in _check(room, holding, entries)]
    shares = _share(room, requests) if len(desk.listed) > 1 else {}
    reductions = {limit: room.oldest_reduction(limit) for limit in shares}
    cash.divide(desk, [(request.holding, request.entry) for request in requests])
    asked = set()
    for request in requests:
        holding, entry = request.holding, request.entry
        if (holding, entry.leg.side) in asked:  # the legs above an open question are sized on top of its answer
            continue
        cut = _wait_or_cut(room, request, shares, reductions)
        permitted = permits.obtain(desk, holding, entry, cut) if isinstance(cut, Cut) else cut
        if isinstance(permitted, Cut):
            yield holding, entry, _approve(room, request, permitted, shares)
            room.changed(holding)
        elif permitted:
            decisions.reject(desk, holding, entry, permitted, request.earlier)
        else:
            asked.add((holding, entry.leg.side))


def try_out(desk: Desk, holding: Holding, entry: Missing) -> Cut | Denial:
    """Do a dry run of the risk checks and limits on one entry.

    Return its allowed size or a denial, and change nothing.
    """
    denial = checks.halted(desk, holding) or checks.apply(desk.derived(checks.checks_of)[0], desk, holding, entry, [])
    return denial or _cut(Room(desk, max(desk.equity(), ZERO)), Request(holding, entry, [], None), {})


def _check(room: Room, holding: Holding, entries: list[Missing]) -> Iterator[Request]:
    """Size an instrument's entries at the present prices, and yield those that pass the checks."""
    desk, earlier, holding.wait = room.desk, holding.wait, None
    denial, routes, recalled = checks.halted(desk, holding), entries[0].routes, list[Checked]()
    first_side = entries[0].leg.side
    if desk.keeps_trades and _is_new_signal(holding, entries[0]):
        # First, or a signal would get a second chance behind a reason that passes with time.
        denial = recall.judge(desk, holding, first_side, recalled) or denial
    if not denial and (not holding.goal.sized_at or holding.goal.sized_at < desk.priced_seq):
        denial = size_entries(desk, holding, room.equity)
        entries = reconcile_entries(desk, holding)
    if holding.permits.confirmations:
        entries = permits.not_awaiting_person(holding, entries)
    if denial and entries:
        decisions.reject(desk, holding, entries[0], denial, earlier)
        return
    refused_sides = []
    for entry in entries:
        side, entry.routes = entry.terms.side, routes if entry.terms.side == first_side else ()
        passed = [*recalled] if side == first_side else []
        if side in refused_sides:
            continue
        is_second_signal = side != first_side and desk.keeps_trades and _is_new_signal(holding, entry)
        denial = recall.judge(desk, holding, side, passed) if is_second_signal else None
        entry.limit = styles.limit_price(desk, holding, entry.leg)
        if is_too_small(holding, entry.quantity, entry.leg.price) and holding.reach(side):
            _leave_out(desk, holding, entry)
        elif holding.market.closed_until < entry.leg.waits_for_bar:
            watch_next_close(holding)
            refused_sides.append(side)
        elif denial := denial or checks.apply(desk.derived(checks.checks_of)[0], desk, holding, entry, passed):
            decisions.reject(desk, holding, entry, denial, earlier)
            refused_sides.append(side)  # the legs above it were sized on top of it
        else:
            yield Request(holding, entry, passed, earlier)


def _leave_out(desk: Desk, holding: Holding, entry: Missing) -> None:
    """Settle for what is held, because the rest is too small to trade. If that was a whole add, say so."""
    leg = entry.leg
    is_many_lots = holding.held(leg.side) >= MANY_LOTS * holding.instrument.lot_size
    is_rounding = leg is holding.goal.now and not entry.quantity and is_many_lots
    if holding.goal.unit == "fraction" and not (leg.is_firm or leg.has_filled or is_rounding):
        name = "min_notional" if entry.quantity else "lot_size"
        least, notional = plain(getattr(holding.instrument, name)), entry.quantity * desk.unit(holding, leg.price)
        decisions.log_rejected_entry(
            desk, holding, entry, Denial("too small", name, f"{least:f}", str(to_cent(notional)))
        )
    settle_for(holding, leg, leg.quantity - entry.quantity)


def _is_new_signal(holding: Holding, entry: Missing) -> bool:
    """Return whether closed trades have a say. They have none in adds, rolls, and a person's trades."""
    goes_on = holding.reach(entry.leg.side) or (holding.trade and holding.trade.rolled)
    return not (goes_on or holding.goal.request)


def _exposure(desk: Desk, request: Request) -> Exposure:
    """Return the exposure that an entry adds to, valued at its price if that lies above the market."""
    terms = request.entry.terms
    above = terms.trigger if terms.side > 0 else None if terms.trigger else terms.limit
    return exposure_of(desk, request.holding, above or ZERO)


def _share(room: Room, requests: list[Request]) -> dict[Limit, Asks]:
    """Share the room. No entry asks for more than the limits on its own instrument allow."""
    asks: Asks = {}
    exposures: dict[str, Exposure] = {}
    for request in requests:
        name, side = key = request.holding.name, request.entry.terms.side
        exposure = exposures[name] = _exposure(room.desk, request)
        asked, notional = asks.get(key, ZERO), request.entry.quantity * exposure.unit
        for limit in room.limits:
            if not limit.is_shared:
                used = ZERO if limit.is_passing else limit.keeps(exposure, side) + asked
                notional = min(notional, limit.most(room.equity) - used)
        asks[key] = asked + max(notional, ZERO)
    return room.shares(asks, exposures)


def _wait_or_cut(
    room: Room, request: Request, shares: dict[Limit, Asks], reductions: dict[Limit, list[tuple[int, str]]]
) -> Cut | Denial:
    """Cut an entry, unless it lacks room that another instrument is about to free.

    It waits only for orders from before its wait began. Otherwise new weights with each bar would wait for ever.
    A weight that waits no longer takes what there is, and the rest later.
    """
    desk, holding, may_get_more = room.desk, request.holding, False
    since = (request.earlier and request.earlier.for_exits_since) or desk.now
    for limit, granted in shares.items():
        placed = [at for at, name in reductions[limit] if name != holding.name]
        if placed and (holding.name, request.entry.terms.side) in granted:
            may_get_more = True
            if min(placed) <= since and desk.now < decisions.patience_ends(desk, holding, since):
                return Denial(WAITING_FOR_EXITS, limit.name, figure(limit.value))
    cut = _cut(room, request, shares)
    if may_get_more and isinstance(cut, Cut) and holding.goal.unit == "weight":
        cut.is_final = False
    return cut


def _cut(room: Room, request: Request, shares: dict[Limit, Asks]) -> Cut | Denial:
    """Return what the limits and its share of the room leave of an entry, unless that is too small to trade."""
    desk, holding, entry, passed = room.desk, request.holding, request.entry, request.passed
    if denial := checks.apply(desk.derived(checks.checks_of)[1], desk, holding, entry, passed):
        return denial
    side, exposure, instrument = entry.terms.side, _exposure(desk, request), holding.instrument
    price = (
        entry.terms.limit
        or entry.limit
        or checks.collar_price(desk, holding, entry.terms)
        or entry.terms.trigger
        or exposure.price
    )
    bounds, key = list(room.bounds(exposure, side)), (holding.name, side)
    notional, clamps, tightest = entry.quantity * exposure.unit, list(entry.leg.clamps), None
    for limit, most, _, _ in bounds:
        allowed = most
        if limit in shares:  # if all shares were too small to trade, nobody would get any of the room
            allowed = min(most, max(shares[limit][key], _smallest(holding, price) * exposure.unit))
        if notional > allowed * _NUDGE:
            before, notional, tightest = notional, max(allowed, ZERO), limit
            clamps.append(
                Clamp(limit=limit.name, value=plain(limit.value), before=to_cent(before), after=to_cent(notional))
            )
    quantity = floor_to_step(notional * _NUDGE / exposure.unit, instrument.lot_size)
    if is_too_small(holding, quantity, price):
        if not room.equity:
            return Denial("no equity is left")
        smallest = "min_notional" if quantity else "lot_size"
        name, value = (tightest.name, tightest.value) if tightest else (smallest, getattr(instrument, smallest))
        least = (_smallest(holding, price) or instrument.lot_size) * exposure.unit
        full = (_too_full(limit, used + rate * least, room) for limit, most, used, rate in bounds if most < least)
        failed = tuple(full) if desk.limits.log_checks else ()
        return Denial("too small", name, f"{plain(value):f}", str(to_cent(notional)), failed)

    # A higher price at the fill may use this entry's share of a limit's spare room, but not that of the others.
    at_fill = UNLIMITED
    for limit, most, _, _ in bounds:
        if limit.bounds_fill:
            own = notional * room.stretch[limit] if limit in room.stretch else most
            at_fill = min(at_fill, exposure.on(side) + min(most, own))

    goes_on = holding.goal.unit == "weight" or (holding.trade and holding.trade.rolled)
    is_final = not (tightest and tightest.is_passing and goes_on)
    return Cut(quantity, exposure.unit, price, at_fill, clamps, bounds, is_final)


def _too_full(limit: Limit, total: Decimal, room: Room) -> Checked:
    """Return a limit that even the smallest order would break, with what it would then measure."""
    value = "" if (measured := limit.shown(total, room.equity)) is None else figure(measured)
    return Checked(limit=limit.name, limit_value=limit.text, value=value, reason="too small")


def _approve(room: Room, request: Request, cut: Cut, shares: dict[Limit, Asks]) -> TradeApproved:
    holding, entry, passed, notional = request.holding, request.entry, request.passed, cut.quantity * cut.unit
    for limit, _, used, rate in cut.bounds:
        measured = limit.shown(used + rate * notional, room.equity)
        passed.append(
            Checked(limit=limit.name, limit_value=limit.text, value="" if measured is None else figure(measured))
        )
        if limit in shares:
            shares[limit][holding.name, entry.leg.side] -= notional
    if cut.is_final:
        settle_for(holding, entry.leg, entry.leg.quantity - entry.quantity + cut.quantity)
    return decisions.approve_entry(room.desk, holding, entry, cut.quantity, cut.max_notional, cut.clamps, passed)


def _smallest(holding: Holding, price: Decimal) -> Decimal:
    """Return the quantity of the smallest order that the venue takes."""
    instrument = holding.instrument
    return level_on_tick(instrument.min_notional / (price * instrument.multiplier), instrument.lot_size, 1) or ZERO
