"""Judges what is not an entry but adds risk all the same: new weights, a wider stop, and entries that keep resting."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.adoption import rescale
from quorum.agents.goals.sizer import kept, loss_at_stop
from quorum.agents.policy.rejections import RETRY_S, Denial
from quorum.agents.risk.checks import halted, reward_to_risk
from quorum.agents.risk.limits import Exposure, exposure_of
from quorum.agents.risk.permits import caps_at_stop
from quorum.agents.risk.room import ROUNDING, Room, scale_of_weights
from quorum.agents.state.trading import Trade, Trigger
from quorum.ledger.money import FINEST_TICK, ZERO, exact, figure
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import StopApproved, StopProposed, TradeRejected
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted


def scale_weights(desk: Desk, weights: dict[str, float], cause: str, equity: Decimal) -> float:
    """Return the common factor that scales a portfolio's weights down to the risk limits, keeping their proportions."""
    values = {name: float(desk.value(desk.holdings[name])) for name in sorted(desk.active)}
    held = {name: round(value / (float(equity) or 1.0), 6) for name, value in values.items() if value}
    wanted = desk.emit(WeightsWanted, desk.book.name, cause, weights=weights, held=held)
    scale, limit = scale_of_weights(desk, weights)
    desk.emit(PortfolioScaled, desk.book.name, wanted.id, scale=scale, limit=limit)
    return scale


def scale_again(desk: Desk) -> None:
    """Rescale the unfinished entries of a rebalance after the risk limits have changed, keeping their proportions."""
    stated = {x: x.signal.stated for x in desk.listed if x.signal.stated and x.signal.stated.unit == "weight"}
    weights = {x.name: leg.size for x, each in stated.items() for leg in each.target.legs if leg.size}
    scale, _ = scale_of_weights(desk, weights)
    for holding, each in stated.items():
        rescale(holding.trading, each, scale)


def allows_wider_stop(desk: Desk, holding: Holding, trade: Trade, stop: Decimal | None) -> bool | None:
    """Run the risk checks on widening a position's stop to `stop`, or removing it (None), and log the decision.

    The new stop must meet every limit that depends on an entry's stop. Return whether it is approved, or None while the
    user's own risk checks have yet to answer.
    """
    name, entry = holding.name, max(trade.rolled[1] if trade.rolled else holding.entry_price(), FINEST_TICK)
    risks_loss = stop is None or trade.side * (stop - entry) < ZERO
    denial = halted(desk, holding) or (_too_wide(desk, holding, trade, entry, stop) if risks_loss else None)
    if risks_loss and desk.book.risk.code and not denial:
        if (caps := caps_at_stop(desk, holding, trade.side, entry, stop)) is None:
            return None
        denial = Denial("risk rule", caps[0].check, value=caps[0].reason) if caps else None
    proposal = desk.emit(StopProposed, name, desk.cause, instrument=name, stop_price=stop)
    if denial:
        why = {"reason": denial.reason, "limit": denial.limit, "limit_value": denial.limit_value, "value": denial.value}
        desk.emit(TradeRejected, name, proposal.id, instrument=name, proposal=proposal.id, adds=True, **why)
        return False
    desk.emit(StopApproved, name, proposal.id, instrument=name, stop_price=stop)
    return True


def _too_wide(desk: Desk, holding: Holding, trade: Trade, entry: Decimal, stop: Decimal | None) -> Denial | None:
    if desk.limits.sizing == "risk_per_trade":
        loss = loss_at_stop(desk, holding, trade.side, entry, Trigger(stop)) if stop else float(entry)
        most, quantity = desk.exact["risk_per_trade_pct"], max(kept(holding, trade.side)[1], holding.reach(trade.side))
        if isinstance(loss, Denial) or quantity * desk.unit(holding, exact(loss)) * 100 > desk.equity() * most:
            return Denial("the stop is too wide", "risk_per_trade_pct", figure(most))
    if desk.limits.min_reward_to_risk:
        is_passed, least, ratio = reward_to_risk(desk, holding, entry, stop, trade.take_profit)
        if not is_passed:
            return Denial("the stop is too wide", "min_reward_to_risk", str(least), str(ratio))
    return None


def oversized(desk: Desk) -> Iterator[Holding]:
    """Yield the instruments whose working entries no longer fit the limits.

    Entries are checked each hour, or each bar if bars are longer, and whenever a hedge may have gone.
    """
    if is_due := desk.now >= desk.approvals.review_at:
        every = max(RETRY_S, desk.bar_s) * NS_PER_S
        desk.approvals.review_at = (desk.now // every + 1) * every
    elif not desk.limits.max_net_exposure_pct:
        return
    room = None
    for holding in map(desk.holdings.__getitem__, sorted(desk.active)):
        if not (orders := holding.orders.working.values()):
            continue
        for side in dict.fromkeys(x.terms.side for x in orders if x.terms.role == "entry" and not x.is_canceling):
            room = room or Room(desk, max(desk.equity(), ZERO) * ROUNDING)
            bounds = room.bounds(_at_own_prices(desk, holding, side), side)
            if any(most < ZERO for limit, most, _, _ in bounds if is_due or limit.is_passing):
                yield holding
                break


def _at_own_prices(desk: Desk, holding: Holding, side: int) -> Exposure:
    """Return an exposure at the highest price at which its entries can fill. A rally does not enlarge a limit below."""
    exposure = exposure_of(desk, holding)
    entries = [x.terms for x in holding.orders.working.values() if x.terms.role == "entry" and x.terms.side == side]
    prices = [
        (max if bool(terms.trigger) == (side > 0) else min)(
            terms.trigger or terms.limit or exposure.price, exposure.price
        )
        for terms in entries
    ]
    exposure.unit = desk.unit(holding, abs(max(prices)))
    return exposure
