"""Judges a wider stop. It is new risk, so every limit that has read the entry's stop must hold for this one too."""

from __future__ import annotations

from quorum.agents.common.money import FINEST_TICK, ZERO, exact, figure, magnitude, multiply, percent_of
from quorum.agents.common.rejections import Denial
from quorum.agents.common.sizing import Sizing
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.checks import HALTS, reward_to_risk
from quorum.agents.risk.custom import own_checks
from quorum.agents.risk.sizer import loss_at_stop
from quorum.agents.state.entry import Entry
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import StopApproved, StopProposed, TradeRejected


def on_stop_proposed(risk: Risk, event: StopProposed) -> tuple[Event]:
    """Approve or reject a wider stop."""
    key = event.instrument
    if denial := _halt(risk, risk.index_of[key]) or _broken_limit(risk, event):
        why = {name: getattr(denial, name) for name in ("reason", "limit", "limit_value", "value")}
        return (risk.emit(TradeRejected, event, key, instrument=key, proposal=event.id, adds=True, **why),)
    return (risk.emit(StopApproved, event, key, instrument=key, stop_price=event.stop_price),)


def _halt(risk: Risk, k: int) -> Denial | None:
    if risk.state.set_by("operator"):
        return Denial("paused")
    rule = risk.view.open_breaker(k, *HALTS, "confirm")
    return Denial("breaker", rule) if rule else None


def _broken_limit(risk: Risk, event: StopProposed) -> Denial | None:
    """Judge the position as an entry at its average price."""
    view, limits, k, now = risk.view, risk.state.limits, risk.index_of[event.instrument], event.observed_at
    position, instrument = view.strategy.exits.positions[event.key], risk.book.instruments[k].at(now)
    price = max(view.entry_price(position), instrument.tick_size or FINEST_TICK)
    unit, equity = view.unit(k, price), max(view.equity(), ZERO)
    terms = Sizing(
        proposal=event.id,
        index=k,
        side="buy" if position.side > 0 else "sell",
        quantity=magnitude(view.portfolio.quantity(k)),
        price=price,
        stop_price=event.stop_price,
        target_price=position.target_price,
    )
    notional = multiply(terms.quantity, unit)
    if event.stop_price and (event.stop_price >= price) == (position.side > 0):
        return None  # it gives back only profit
    if limits.sizing == "risk_per_trade":
        share, most = loss_at_stop(view, terms) if event.stop_price else 1.0, exact(limits.risk_per_trade_pct)
        if isinstance(share, Denial) or multiply(notional, exact(share)) > percent_of(equity, most):
            return Denial("the stop is too wide", "risk_per_trade_pct", figure(most))
    if limits.min_reward_to_risk:
        found = reward_to_risk(Entry(view, False, terms, now, k, instrument, position.side, price, unit, equity))  # noqa: FBT003
        if found and not found.passed:
            return Denial("the stop is too wide", "min_reward_to_risk", str(found.limit_value), str(found.value))
    caps = own(now, terms, notional) if (own := own_checks(risk)) else []
    if isinstance(caps, Denial):
        return caps
    return next((Denial("risk rule", cap.limit, value=cap.reason) for cap in caps if cap.most < notional), None)
