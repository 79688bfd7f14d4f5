"""Approves simultaneous entries together: checks each, shares the capacity under the limits, and cuts their sizes."""

from collections.abc import Iterator
from decimal import Decimal

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals import styles
from quorum.agents.goals.progress import settle_for
from quorum.agents.goals.sizer import is_too_small
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.memory import recall
from quorum.agents.policy.rejections import NO_ROOM, WAITING_FOR_EXITS, Rejection
from quorum.agents.risk import approvals, cash, checks, decisions, slots
from quorum.agents.risk.headroom import ApprovedSize, Asks, Bound, Headroom
from quorum.agents.risk.limits import Exposure, Limit, exposure_of
from quorum.agents.state.risk import Deferral
from quorum.ledger.money import UNLIMITED, ZERO, figure, floor_to_step, level_on_tick, plain, to_cent
from quorum.schemas.events.decisions import Checked, Clamp, Route, TradeApproved
from quorum.schemas.events.weights import IncreasesProposed

_NUDGE = Decimal("1.0000000000000000000000001")
"""The last digit of a quotient must not cost a lot."""
MANY_LOTS = 10
"""Size of a position from which less than one lot is a matter of rounding."""


class Screening(Struct, gc=False):
    """What risk has found out about an instrument's entries before they are sized."""

    rejection: Rejection | None
    """Why none of them may be placed, if that is so."""
    side: int
    """That of the first entry. `passed` and `routes` apply only to the entries on this side."""
    passed: list[Checked]
    routes: tuple[Route, ...]
    deferral: Deferral | None
    """Why the instrument was held back at the decision before."""


def log_increases(desk: Desk, intents: dict[InstrumentState, list[OrderIntent]]) -> None:
    """Log the increases of a rebalance together, before any of them is checked. A rule's entries have no such event."""
    if next(iter(intents)).goal.unit != "weight":
        return
    firsts = (own[0] for own in intents.values())
    quantities = {first.instrument.name: plain(first.quantity * first.params.side) for first in firsts}
    desk.emit(IncreasesProposed, desk.book.name, desk.cause, quantities=quantities)


def screen(desk: Desk, instrument: InstrumentState, first: OrderIntent) -> Screening:
    """Run the checks that need no size on an instrument's first entry: restrictions, and the book's past trades."""
    screening = Screening(checks.halted(desk, instrument), first.leg.side, [], first.routes, instrument.deferral)
    instrument.deferral = None

    # A rejection by past trades takes priority over a halt. Otherwise the signal would be retried when the halt ends.
    if desk.keeps_trades and _is_new_signal(instrument, first):
        screening.rejection = (
            recall.check_entry(desk, instrument, first.leg.side, screening.passed) or screening.rejection
        )
    return screening


def check(
    desk: Desk, instrument: InstrumentState, entries: list[OrderIntent], screening: Screening
) -> list[OrderIntent]:
    """Run the pass-or-fail checks on an instrument's sized entries. Reject those that fail, and return the others."""
    if instrument.pending.confirmations:
        entries = approvals.not_awaiting_person(instrument, entries)
    if screening.rejection and entries:
        decisions.reject(desk, instrument, entries[0], screening.rejection, screening.deferral)
        return []

    passed = []
    refused_sides = []
    for entry in entries:
        side = entry.params.side
        if side in refused_sides:  # it was sized on top of a leg that is refused
            continue
        rejection = _prepare(desk, entry, screening)

        # An add that is too small to trade counts as done. Such a new position is rejected later, with the limits.
        if is_too_small(instrument, entry.quantity, entry.leg.price) and instrument.position_with_entries(side):
            _leave_out(desk, instrument, entry)
            continue

        # Its limit order has ended unfilled, and is priced again with the next bar.
        if instrument.market.closed_until < entry.leg.waits_for_bar:
            instrument.watch_next_close()
            refused_sides.append(side)
            continue

        rejection = rejection or checks.apply(desk.derived(checks.single_checks), desk, instrument, entry, entry.passed)
        if rejection:
            decisions.reject(desk, instrument, entry, rejection, entry.deferral)
            refused_sides.append(side)
        else:
            passed.append(entry)
    return passed


def _prepare(desk: Desk, entry: OrderIntent, screening: Screening) -> Rejection | None:
    """Give an entry its limit price and the results of the screening. Return a denial if past trades are against it."""
    instrument = entry.instrument
    entry.limit = styles.limit_price(desk, instrument, entry.leg)
    entry.deferral = screening.deferral
    if entry.params.side == screening.side:
        entry.routes = screening.routes
        entry.passed = list(screening.passed)
        return None

    # A stop entry on the other side is a signal of its own.
    if desk.keeps_trades and _is_new_signal(instrument, entry):
        return recall.check_entry(desk, instrument, entry.params.side, entry.passed)
    return None


def approve(desk: Desk, entries: list[OrderIntent], equity: Decimal) -> Iterator[tuple[OrderIntent, TradeApproved]]:
    """Fit checked entries under the limits, and yield those that are approved. Place each before taking the next.

    If they do not all fit, they wait for pending exits, and are then cut in proportion. Under `max_positions`, only as
    many new positions go ahead as fit whole.
    """
    # An entry that got a slot may still be rejected. The next round gives its slot to another.
    while entries:
        batch, entries = _next_batch(desk, entries, equity) if desk.limits.max_positions else (entries, [])
        yield from _approve_together(desk, batch, equity)


def _next_batch(desk: Desk, entries: list[OrderIntent], equity: Decimal) -> tuple[list[OrderIntent], list[OrderIntent]]:
    """Return the entries that fit the free slots and the headroom together, and those that must wait for their outcome.

    The largest wish goes first, and of equal ones the first by name. If none fits, all are returned to be rejected.
    """
    batch = []
    candidates: dict[InstrumentState, list[OrderIntent]] = {}
    for entry in entries:
        if slots.needs_slot(desk, entry.instrument):
            candidates.setdefault(entry.instrument, []).append(entry)
        else:
            batch.append(entry)

    headroom = Headroom(desk, equity)
    free_slots = desk.exact["max_positions"] - len(slots.taken(desk))
    opening: list[OrderIntent] = []  # the first entry of each new position in the batch
    deferred: list[OrderIntent] = []
    for ladder in sorted(candidates.values(), key=lambda ladder: -ladder[0].leg.size):
        if len(opening) < free_slots and _fit_whole(headroom, batch + ladder, [*opening, ladder[0]]):
            batch += ladder
            opening.append(ladder[0])
        else:
            deferred += ladder
    return (batch, deferred) if batch else (deferred, [])


def _fit_whole(headroom: Headroom, batch: list[OrderIntent], opening: list[OrderIntent]) -> bool:
    """Return whether each opening entry would be whole if the batch divided the headroom and the cash."""
    shares = _divide_headroom(headroom, batch)
    cash.divide(headroom.desk, batch)
    return not any(_lack_of_room(headroom, entry, shares) for entry in opening)


def _lack_of_room(headroom: Headroom, entry: OrderIntent, shares: dict[Limit, Asks]) -> Rejection | None:
    """Return a denial if other positions leave too little of a limit or of the cash for the whole of an entry."""
    exposure = _exposure(headroom.desk, entry)
    bounds = list(headroom.bounds(exposure, entry.params.side))

    # A limit on the instrument itself, such as `max_position_pct`, says what a whole position is.
    caps = [bound.left for bound in bounds if not bound.limit.is_shared]
    least = slots.WHOLE * min([entry.quantity * exposure.unit, *caps])

    for bound in bounds:
        share = shares.get(bound.limit, {}).get((entry.instrument.name, entry.params.side), bound.left)
        if min(share, bound.left) < least:
            return Rejection(NO_ROOM, bound.limit.name, bound.limit.text, _measured_text(headroom, bound, least))
    if entry.max_cost is not None and entry.max_cost < least:
        return Rejection(NO_ROOM)
    return None


def _approve_together(
    desk: Desk, entries: list[OrderIntent], equity: Decimal
) -> Iterator[tuple[OrderIntent, TradeApproved]]:
    """Divide the headroom and the cash among entries, and yield those that are approved."""
    headroom = Headroom(desk, equity)
    shares = _divide_headroom(headroom, entries) if len(desk.instrument_list) > 1 else {}
    reductions = {limit: headroom.oldest_reduction(limit) for limit in shares}
    cash.divide(desk, entries)

    asked = set()
    for entry in entries:
        instrument = entry.instrument
        if (instrument, entry.leg.side) in asked:  # the legs above an open question are sized on top of its answer
            continue
        size = _wait_or_cut(headroom, entry, shares, reductions)
        answer = approvals.obtain(desk, instrument, entry, size) if isinstance(size, ApprovedSize) else size

        if answer is None:  # a person or the user's risk file has been asked
            asked.add((instrument, entry.leg.side))
        elif isinstance(answer, Rejection):
            decisions.reject(desk, instrument, entry, answer, entry.deferral)
        else:
            yield entry, _approve(headroom, entry, answer, shares)
            headroom.changed(instrument)


def dry_run(desk: Desk, entry: OrderIntent) -> ApprovedSize | Rejection:
    """Return the size that the checks and limits would allow one entry, or a denial. Nothing is logged or approved."""
    instrument = entry.instrument
    rejection = checks.halted(desk, instrument) or checks.apply(
        desk.derived(checks.single_checks), desk, instrument, entry, []
    )
    return rejection or _cut_to_limits(Headroom(desk, max(valuation.equity(desk), ZERO)), entry, {})


def _leave_out(desk: Desk, instrument: InstrumentState, entry: OrderIntent) -> None:
    """Settle for what is held, because the rest is too small to trade. If that was a whole add, log a rejection."""
    leg = entry.leg

    # A rest of less than one lot beside a large position is rounding, and is not worth a rejection in the log.
    is_many_lots = instrument.position_on(leg.side) >= MANY_LOTS * instrument.spec.lot_size
    is_rounding = leg is instrument.goal.market_leg and not entry.quantity and is_many_lots
    is_whole_add = not (leg.is_approved or leg.has_filled or is_rounding)
    if is_whole_add and instrument.goal.unit == "fraction":
        name = "min_notional" if entry.quantity else "lot_size"
        least = plain(getattr(instrument.spec, name))
        notional = entry.quantity * valuation.unit_value(desk, instrument, leg.price)
        decisions.log_rejected_entry(
            desk, instrument, entry, Rejection("too small", name, f"{least:f}", str(to_cent(notional)))
        )
    settle_for(instrument, leg, leg.quantity - entry.quantity)


def _is_new_signal(instrument: InstrumentState, entry: OrderIntent) -> bool:
    """Return whether an entry opens a new position for the strategy. An add, a roll and a manual trade do not."""
    goes_on = instrument.position_with_entries(entry.leg.side) or (instrument.trade and instrument.trade.rolled)
    return not (goes_on or instrument.goal.request)


def _exposure(desk: Desk, entry: OrderIntent) -> Exposure:
    """Return the exposure that an entry adds to, valued at its own price if that lies above the market."""
    params = entry.params

    # Only a buy stop and a sell limit wait for a higher price.
    if params.trigger:
        price_above = params.trigger if params.side > 0 else None
    else:
        price_above = params.limit if params.side < 0 else None
    return exposure_of(desk, entry.instrument, price_above or ZERO)


def _divide_headroom(headroom: Headroom, entries: list[OrderIntent]) -> dict[Limit, Asks]:
    """Divide the headroom among simultaneous entries. Return each limit that cannot fit them all, with their shares."""
    asks: Asks = {}
    exposures: dict[str, Exposure] = {}
    for entry in entries:
        name = entry.instrument.name
        side = entry.params.side
        exposure = _exposure(headroom.desk, entry)
        exposures[name] = exposure

        # No entry asks for more than the limits on its own instrument allow, or it would take the others' share.
        asked = asks.get((name, side), ZERO)
        notional = entry.quantity * exposure.unit
        for limit in headroom.limits:
            if not limit.is_shared:
                used = ZERO if limit.is_temporary else limit.uses_towards(exposure, side) + asked
                notional = min(notional, limit.most(headroom.equity) - used)
        asks[name, side] = asked + max(notional, ZERO)
    return headroom.shares(asks, exposures)


def _wait_or_cut(
    headroom: Headroom, entry: OrderIntent, shares: dict[Limit, Asks], reductions: dict[Limit, list[tuple[int, str]]]
) -> ApprovedSize | Rejection:
    """Return the size that the limits allow an entry, unless it should wait for headroom that is about to be freed.

    `reductions` has, for each limit in `shares`, the times and instruments of the oldest orders that will free it.
    """
    desk = headroom.desk
    instrument = entry.instrument
    waits_since = (entry.deferral and entry.deferral.awaits_exits_since) or desk.now

    # It waits only for orders from before its wait began. Otherwise new weights with each bar would wait for ever.
    may_get_more = False
    for limit, granted in shares.items():
        placed = [at for at, name in reductions[limit] if name != instrument.name]
        if placed and (instrument.name, entry.params.side) in granted:
            may_get_more = True
            if min(placed) <= waits_since and desk.now < decisions.patience_ends(desk, instrument, waits_since):
                return Rejection(WAITING_FOR_EXITS, limit.name, figure(limit.value))

    # When its wait has ended, a portfolio's entry takes the headroom that there is, and orders the rest later.
    cut = _cut_to_limits(headroom, entry, shares)
    if may_get_more and isinstance(cut, ApprovedSize) and instrument.goal.unit == "weight":
        cut.is_final = False
    return cut


def _cut_to_limits(headroom: Headroom, entry: OrderIntent, shares: dict[Limit, Asks]) -> ApprovedSize | Rejection:
    """Return what the limits and its share of the headroom leave of an entry, unless that is too small to trade."""
    desk = headroom.desk
    instrument = entry.instrument
    side = entry.params.side
    if rejection := checks.apply(desk.derived(checks.count_checks), desk, instrument, entry, entry.passed):
        return rejection
    if slots.needs_slot(desk, instrument) and (rejection := _lack_of_room(headroom, entry, shares)):
        return rejection

    exposure = _exposure(desk, entry)
    price = _order_price(desk, entry) or exposure.price
    bounds = list(headroom.bounds(exposure, side))

    # Each limit in turn cuts the notional, and each cut is logged.
    notional = entry.quantity * exposure.unit
    clamps = list(entry.leg.clamps)
    tightest = None
    for bound in bounds:
        limit = bound.limit
        allowed = bound.left
        if limit in shares:  # if all shares were too small to trade, nobody would get any of the headroom
            share = max(shares[limit][instrument.name, side], _smallest_quantity(instrument, price) * exposure.unit)
            allowed = min(allowed, share)
        if notional > allowed * _NUDGE:
            after = max(allowed, ZERO)
            clamps.append(
                Clamp(limit=limit.name, value=plain(limit.value), before=to_cent(notional), after=to_cent(after))
            )
            notional = after
            tightest = limit

    # If too little is left, the denial lists each limit that has no room for even the smallest order.
    quantity = floor_to_step(notional * _NUDGE / exposure.unit, instrument.spec.lot_size)
    if is_too_small(instrument, quantity, price):
        least = (_smallest_quantity(instrument, price) or instrument.spec.lot_size) * exposure.unit
        full = tuple(
            _too_full(headroom, bound, least) for bound in bounds if bound.left < least and desk.limits.log_checks
        )
        return _too_small(headroom, instrument, tightest, quantity, notional, full)

    # A limit that frees up by itself does not settle the size of a weight or a roll. The rest is entered later.
    goes_on = instrument.goal.unit == "weight" or (instrument.trade and instrument.trade.rolled)
    is_final = not (tightest and tightest.is_temporary and goes_on)
    max_notional = _max_notional(headroom, bounds, exposure.on(side), notional)
    return ApprovedSize(quantity, exposure.unit, price, max_notional, clamps, bounds, is_final)


def _order_price(desk: Desk, entry: OrderIntent) -> Decimal | None:
    """Return the price at which the venue values an entry's order, or None if that is the last price."""
    params = entry.params
    return params.limit or entry.limit or checks.collar_price(desk, entry.instrument, params) or params.trigger


def _max_notional(headroom: Headroom, bounds: list[Bound], held: Decimal, notional: Decimal) -> Decimal:
    """Return the most that a position worth `held` may be worth at the fill of an entry of this notional.

    A higher price at the fill may use this entry's share of a limit's spare headroom, but not that of the others.
    """
    most = UNLIMITED
    for bound in bounds:
        if bound.limit.bounds_fill:
            own = notional * headroom.stretch[bound.limit] if bound.limit in headroom.stretch else bound.left
            most = min(most, held + min(bound.left, own))
    return most


def _too_small(
    headroom: Headroom,
    instrument: InstrumentState,
    tightest: Limit | None,
    quantity: Decimal,
    notional: Decimal,
    full: tuple[Checked, ...],
) -> Rejection:
    """Return the denial of an entry that is below the venue's minimum, in the name of the limit that made it so."""
    if not headroom.equity:
        return Rejection("no equity is left")
    if tightest:
        name = tightest.name
        value = tightest.value
    else:
        name = "min_notional" if quantity else "lot_size"
        value = getattr(instrument.spec, name)
    return Rejection("too small", name, f"{plain(value):f}", str(to_cent(notional)), full)


def _measured_text(headroom: Headroom, bound: Bound, notional: Decimal) -> str:
    """Return what a limit would measure after an entry of this notional, as text; empty if it shows no value."""
    measured = bound.limit.shown(bound.used + bound.rate * notional, headroom.equity)
    return "" if measured is None else figure(measured)


def _too_full(headroom: Headroom, bound: Bound, least: Decimal) -> Checked:
    """Return a limit that even the smallest order would break, with what it would then measure."""
    value = _measured_text(headroom, bound, least)
    return Checked(limit=bound.limit.name, limit_value=bound.limit.text, value=value, reason="too small")


def _approve(headroom: Headroom, entry: OrderIntent, cut: ApprovedSize, shares: dict[Limit, Asks]) -> TradeApproved:
    """Log an entry's approval at this size, take it from its shares of the headroom, and tell its goal."""
    instrument = entry.instrument
    notional = cut.quantity * cut.unit
    for bound in cut.bounds:
        limit = bound.limit
        entry.passed.append(
            Checked(limit=limit.name, limit_value=limit.text, value=_measured_text(headroom, bound, notional))
        )
        if limit in shares:
            shares[limit][instrument.name, entry.leg.side] -= notional

    if cut.is_final:
        # A leg's quantity is the whole position, so it shrinks by what was cut from this order.
        settle_for(instrument, entry.leg, entry.leg.quantity - entry.quantity + cut.quantity)
    return decisions.approve_entry(
        headroom.desk, instrument, entry, cut.quantity, cut.max_notional, cut.clamps, entry.passed
    )


def _smallest_quantity(instrument: InstrumentState, price: Decimal) -> Decimal:
    """Return the quantity of the smallest order that the venue takes."""
    spec = instrument.spec
    return level_on_tick(spec.min_notional / (price * spec.multiplier), spec.lot_size, 1) or ZERO
