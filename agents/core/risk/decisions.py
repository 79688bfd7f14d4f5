"""Writes down what risk has decided, so that every order leads back to a proposal and an approval."""

from __future__ import annotations

from decimal import Decimal
from math import inf

from quorum.agents.common.money import COST_STEP, FINEST_TICK, exact, plain
from quorum.agents.common.rejections import EXIT_BARS, Denial, When, proposed_again, retry_bars
from quorum.agents.common.sizing import before_close, fill_timeout_s
from quorum.agents.common.snapshot import NEVER
from quorum.agents.core.breakers.timetable import flat_span
from quorum.agents.core.desk import Desk, Holding
from quorum.agents.core.goals.progress import give_up
from quorum.agents.core.risk.checks import collar_price
from quorum.agents.core.state import Missing, Terms, Trigger, Wait
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import Checked, Clamp, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import ExitKind
from quorum.schemas.fields import LATEST_NS

_NO_LEVEL = Trigger()


def approve_exit(desk: Desk, holding: Holding, terms: Terms, quantity: Decimal) -> TradeApproved:
    """Approve an exit. No limit ever holds one back."""
    goal, trade, name = holding.goal, holding.trade, holding.name
    kind: ExitKind | None = None
    reason = goal.target.reason if goal.target else "no target wants the position"
    if constraint := desk.constrained(holding, "close"):
        reason = f"the position must be closed: {constraint}"
    elif trade and trade.ended_by == "time limit":
        reason, kind = "its time is up", "time_exit"
    elif trade and trade.ended_by not in (None, "target"):
        reason, kind = "the rest of its position was stopped or closed", "early_exit"
    elif terms.limit:
        kind = "limit_exit"
    elif goal.side == -terms.side and goal.most and not (trade and trade.ended_by):
        kind = "rebalance" if goal.unit == "weight" else "scale_out"
    price = holding.market.price or float(FINEST_TICK)
    proposal = desk.emit(
        TradeProposed,
        name,
        goal.cause or desk.cause,
        instrument=name,
        mode="advisory",
        target="flat",
        conviction=1.0,
        price=price,
        reason=reason,
        exit_kind=kind,
        weight=None if constraint else _weight(holding),
    )
    return desk.emit(
        TradeApproved,
        name,
        proposal.id,
        instrument=name,
        proposal=proposal.id,
        side="buy" if terms.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(price)),
        reduce_only=True,
        limit_price=terms.limit,
        exit_kind=kind,
    )


def _weight(holding: Holding) -> float | None:
    goal = holding.goal
    return None if goal.unit != "weight" else goal.now.side * goal.now.size if goal.now else 0.0


def _propose(desk: Desk, holding: Holding, entry: Missing) -> TradeProposed:
    goal, terms, name = holding.goal, entry.terms, holding.name
    reason = goal.target.reason if goal.target else ""
    if holding.trade and holding.trade.rolled and name in desk.predecessors:
        reason = f"roll from {desk.predecessors[name].name}"
    return desk.emit(
        TradeProposed,
        name,
        goal.cause,
        instrument=name,
        mode="advisory",
        target="long" if terms.side > 0 else "short",
        conviction=1.0,
        price=holding.market.price or float(FINEST_TICK),
        reason=reason,
        limit_price=terms.limit and float(terms.limit),
        trigger_price=terms.trigger and float(terms.trigger),
        adds=bool(holding.reach(terms.side)),
        weight=_weight(holding),
    )


def approve_entry(
    desk: Desk,
    holding: Holding,
    entry: Missing,
    quantity: Decimal,
    max_notional: Decimal,
    clamps: list[Clamp],
    checks: list[Checked],
) -> TradeApproved:
    """Approve an entry of this quantity. `max_notional` bounds its position at the fill, in the book's currency.

    The entry stands until the goal no longer calls for it. Only one that a collar has turned into a limit order expires
    by itself, so that it is tried again at a newer price.
    """
    proposal, terms, now = _propose(desk, holding, entry), entry.terms, desk.now
    stop, profit = entry.stop or _NO_LEVEL, entry.take_profit or _NO_LEVEL
    collar, closes_at, expires_at = collar_price(desk, holding, terms), flat_span(desk, holding)[0], NEVER
    if holding.entry_hours:
        closes_at = min(closes_at, holding.entry_hours.closes_at(now))
    if collar and not (terms.limit or terms.trigger):
        expires_at = holding.clock.after(now, fill_timeout_s(desk.limits, desk.bar_s) * NS_PER_S)
    expires_at = before_close(expires_at, closes_at)
    if holding.index in desk.rates.foreign:  # the venue bounds the fill in its own currency
        max_notional /= desk.rate(holding)
    if now >= desk.approvals.day_end:
        desk.approvals.day_end, desk.approvals.count = desk.day_end(), 0
    desk.approvals.count += 1
    return desk.emit(
        TradeApproved,
        holding.name,
        proposal.id,
        instrument=holding.name,
        proposal=proposal.id,
        side="buy" if terms.side > 0 else "sell",
        quantity=plain(quantity),
        price=plain(exact(proposal.price)),
        reduce_only=False,
        clamps=tuple(clamps),
        checks=tuple(checks) if desk.limits.log_checks else (),
        stop_price=stop.price,
        stop_distance=stop.distance,
        stop_pct=stop.percent,
        target_price=profit.price,
        target_distance=profit.distance,
        target_pct=profit.percent,
        limit_price=terms.limit,
        trigger_price=terms.trigger,
        collar_price=collar,
        adds_to=plain(holding.reach(terms.side)) if proposal.adds else None,
        max_notional=plain(max_notional.quantize(COST_STEP)),
        place_by=(holding.calendar.opens_at(now) if holding.calendar else now)
        + desk.limits.max_order_delay_s * NS_PER_S,
        expires_at=expires_at if expires_at < LATEST_NS else 0,
    )


def reject(desk: Desk, holding: Holding, entry: Missing, denial: Denial, earlier: Wait | None) -> None:
    """Hold back an entry, and arrange for it to be judged again once its reason may have passed.

    A rejection that only repeats the `earlier` one is logged once an hour, or once a bar if bars are longer.
    """
    goal, side, when = holding.goal, entry.terms.side, proposed_again(denial.reason)
    logs_from = earlier.reasons.get(denial.reason, 0) if earlier and earlier.cause == goal.cause else 0
    if holding.market.bars >= logs_from:
        logs_from = holding.market.bars + retry_bars(desk.bar_s)
        proposal = _propose(desk, holding, entry)
        why = {"reason": denial.reason, "limit": denial.limit, "limit_value": denial.limit_value, "value": denial.value}
        name = holding.name
        desk.emit(TradeRejected, name, proposal.id, instrument=name, proposal=proposal.id, adds=proposal.adds, **why)
    is_first = entry.leg is next((leg for leg in (goal.now, *goal.adds) if leg and leg.side == side), None)
    if when is When.NEW_SIGNAL and is_first and not holding.reach(side):
        give_up(desk, holding, side, "passed" if denial.limit else "refused")
        return
    wait = holding.wait = holding.wait or Wait(goal.cause)
    wait.reasons[denial.reason] = logs_from
    if when is When.EXIT:
        wait.for_exits_since = (earlier and earlier.for_exits_since) or desk.now
        desk.wake(patience_ends(desk, holding, wait.for_exits_since), holding)
    elif denial.reason == "stale price":
        holding.quiet_from = inf
    elif denial.limit == "hours" and holding.entry_hours:
        desk.wake(holding.entry_hours.next_open(desk.now), holding)
    elif when is not When.EVENT:
        holding.wake_bar = min(holding.wake_bar, logs_from if when is When.LATER else holding.market.bars + 1)
    if when in (When.EXIT, When.LATER):
        desk.waiting[holding.name] = None


def patience_ends(desk: Desk, holding: Holding, since: int) -> int:
    """Return when an entry stops waiting for the exits of others, and takes the room that there is."""
    return holding.clock.after(since, EXIT_BARS * desk.bar_s * NS_PER_S)
