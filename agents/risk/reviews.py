"""Judges what is not an entry but adds risk all the same: new weights, a wider stop, and entries that keep resting."""

from collections.abc import Iterator
from decimal import Decimal

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import rescale
from quorum.agents.goals.sizer import kept, loss_at_stop
from quorum.agents.instrument import InstrumentState
from quorum.agents.policy.rejections import RETRY_S, Rejection
from quorum.agents.risk.approvals import caps_at_stop
from quorum.agents.risk.checks import halted, reward_to_risk
from quorum.agents.risk.headroom import ROUNDING, Headroom, scale_of_weights
from quorum.agents.risk.limits import Exposure, exposure_of
from quorum.agents.state.goals import PriceLevel, Trade
from quorum.ledger.money import FINEST_TICK, ZERO, exact, figure
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import StopApproved, StopProposed, TradeRejected
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted


def scale_weights(desk: Desk, weights: dict[str, float], cause: str, equity: Decimal) -> float:
    """Return the common factor that scales a portfolio's weights down to the risk limits, keeping their proportions."""
    values = {name: float(valuation.position_value(desk, desk.instruments[name])) for name in sorted(desk.active)}
    held = {name: round(value / (float(equity) or 1.0), 6) for name, value in values.items() if value}
    wanted = desk.emit(WeightsWanted, desk.book.name, cause, weights=weights, held=held)
    scale, limit = scale_of_weights(desk, weights)
    desk.emit(PortfolioScaled, desk.book.name, wanted.id, scale=scale, limit=limit)
    return scale


def scale_again(desk: Desk) -> None:
    """Rescale the unfinished entries of a rebalance after the risk limits have changed, keeping their proportions."""
    targets = {name: signal.stated for name, signal in desk.signals.items() if signal.stated}
    targets = {name: stated for name, stated in targets.items() if stated.unit == "weight"}
    weights = {name: leg.size for name, stated in targets.items() for leg in stated.target.legs if leg.size}
    scale, _ = scale_of_weights(desk, weights)
    for name, stated in targets.items():
        rescale(desk.instruments[name].routed_listing, stated, scale)


def allows_wider_stop(desk: Desk, instrument: InstrumentState, trade: Trade, stop: Decimal | None) -> bool | None:
    """Run the risk checks on widening a position's stop to `stop`, or removing it (None), and log the decision.

    Return whether it is approved, or None while the user's own risk checks have yet to answer.
    """
    entry_price = trade.rolled.entry_price if trade.rolled else instrument.entry_price()
    entry_price = max(entry_price, FINEST_TICK)

    # A stop that can lose money must meet every limit that an entry's stop must meet.
    rejection = halted(desk, instrument)
    risks_loss = stop is None or trade.side * (stop - entry_price) < ZERO
    if risks_loss and not rejection:
        rejection = _too_wide(desk, instrument, trade, entry_price, stop)
    if risks_loss and not rejection and desk.book.risk.code:
        exceeded = caps_at_stop(desk, instrument, trade.side, entry_price, stop)
        if exceeded is None:
            return None
        if exceeded:
            rejection = Rejection("risk rule", exceeded[0].check, value=exceeded[0].reason)

    name = instrument.name
    proposal = desk.emit(StopProposed, name, desk.cause, instrument=name, stop_price=stop)
    if rejection:
        why = {
            "reason": rejection.reason,
            "limit": rejection.limit,
            "limit_value": rejection.limit_value,
            "value": rejection.value,
        }
        desk.emit(TradeRejected, name, proposal.id, instrument=name, proposal=proposal.id, adds=True, **why)
        return False
    desk.emit(StopApproved, name, proposal.id, instrument=name, stop_price=stop)
    return True


def _too_wide(
    desk: Desk, instrument: InstrumentState, trade: Trade, entry: Decimal, stop: Decimal | None
) -> Rejection | None:
    """Return a denial if a position with this entry price would risk too much at a new stop, or gain too little."""
    if desk.limits.sizing == "risk_per_trade":
        # Without a stop, the whole entry price counts as the loss per unit.
        loss = loss_at_stop(desk, instrument, trade.side, entry, PriceLevel(stop)) if stop else float(entry)
        most = desk.exact["risk_per_trade_pct"]
        quantity = max(kept(instrument, trade.side).quantity, instrument.position_with_entries(trade.side))
        if (
            isinstance(loss, Rejection)
            or quantity * valuation.unit_value(desk, instrument, exact(loss)) * 100 > valuation.equity(desk) * most
        ):
            return Rejection("the stop is too wide", "risk_per_trade_pct", figure(most))
    if desk.limits.min_reward_to_risk:
        is_passed, least, ratio = reward_to_risk(desk, instrument, entry, stop, trade.take_profit)
        if not is_passed:
            return Rejection("the stop is too wide", "min_reward_to_risk", str(least), str(ratio))
    return None


def oversized(desk: Desk) -> Iterator[InstrumentState]:
    """Yield the instruments whose working entries no longer fit the limits."""
    # All limits are checked each hour, or each bar if bars are longer. Net exposure is checked at every decision,
    # because a hedge may have gone.
    is_due = desk.now >= desk.risk_state.next_review_at
    if is_due:
        every = max(RETRY_S, desk.bar_s) * NS_PER_S
        desk.risk_state.next_review_at = (desk.now // every + 1) * every
    elif not desk.limits.max_net_exposure_pct:
        return

    headroom = None
    for name in sorted(desk.active):
        instrument = desk.instruments[name]
        if not instrument.orders.working:
            continue
        entries = [x for x in instrument.orders.working.values() if x.params.role == "entry" and not x.is_canceling]
        for side in dict.fromkeys(order.params.side for order in entries):
            headroom = headroom or Headroom(desk, max(valuation.equity(desk), ZERO) * ROUNDING)
            bounds = headroom.bounds(_at_own_prices(desk, instrument, side), side)

            # Between the full reviews only temporary limits count, of which net exposure is one.
            if any(bound.left < ZERO for bound in bounds if is_due or bound.limit.is_temporary):
                yield instrument
                break


def _at_own_prices(desk: Desk, instrument: InstrumentState, side: int) -> Exposure:
    """Return an exposure at the highest price at which its entries can fill. A rally does not enlarge a limit below."""
    exposure = exposure_of(desk, instrument)
    prices = []
    for order in instrument.orders.working.values():
        params = order.params
        if params.role == "entry" and params.side == side:
            # A buy stop and a sell limit fill above the market, and the other two below it.
            own_price = params.trigger or params.limit or exposure.price
            fills_above = bool(params.trigger) == (side > 0)
            prices.append(max(own_price, exposure.price) if fills_above else min(own_price, exposure.price))
    exposure.unit = valuation.unit_value(desk, instrument, abs(max(prices)))
    return exposure
