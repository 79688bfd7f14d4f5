"""Checks the limits on losses after each fill or payment, since the next price may be a whole bar away.

A fill records no peak: more fills of the same moment may follow.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from quorum.agents.common.frame import BAR
from quorum.agents.common.limits import latest
from quorum.agents.common.records import HIGHEST, SEEN_AT, SEEN_INTERVAL_NS, SEEN_KIND
from quorum.agents.common.snapshot import NEVER
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.losses import check_losses, is_unchecked
from quorum.agents.risk.breakers.rolling import check_rolling_loss
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected


def on_trade_approved(risk: Risk, event: TradeApproved) -> Iterable[Event]:
    """Have equity wait for the fill of a market order, which may be one leg of a hedge."""
    view, k = risk.view, risk.index_of[event.instrument]
    rests = event.limit_price or event.trigger_price or event.style
    if len(view.instruments) > 1 and not rests and view.market.seen.item(k, SEEN_KIND) == BAR:
        end = view.clocks[k].after(view.priced_at(k), view.market.seen.item(k, SEEN_INTERVAL_NS))
        risk.state.fills.expected_at[event.instrument] = risk.fills_at[k] = end
        risk.state.fills.due = min(risk.state.fills.due, max(end, event.observed_at + 1))
    return ()


def on_order_ended(risk: Risk, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterable[Event]:
    """Expect no fill of it."""
    if event.key in risk.state.fills.expected_at:
        _stop_expecting(risk, event.key, event.order, latest(risk.view.market.seen))
    return ()


def _stop_expecting(risk: Risk, instrument: str, answered: str, priced_at: int) -> None:
    """End the wait for an instrument's fills, if all have come before their bar. Otherwise `on_overdue` ends it."""
    state, k = risk.state.fills, risk.index_of.get(instrument)
    if k is not None and priced_at < state.expected_at[instrument] and not _has_unfilled(risk, k, answered):
        del state.expected_at[instrument]
        risk.fills_at[k], state.due = 0, state.due if state.expected_at else NEVER


def _has_unfilled(risk: Risk, k: int, but: str = "") -> bool:
    other = risk.view.orders.known(but)
    return not all(each is other or each.price or each.filled for each in risk.view.orders.in_flight(k))


def on_overdue(risk: Risk, event: ClockTicked) -> Iterable[Event]:
    """Record and check the equity of a moment whose bars have passed while fills were expected."""
    state, view, now = risk.state.fills, risk.view, event.observed_at
    if now < state.due:
        return ()
    over = np.flatnonzero((risk.fills_at > 0) & (risk.fills_at <= now)).tolist()
    live = (k for k in over if view.market.seen.item(k, SEEN_AT) > view.priced_at(k))
    if view.awaits_prices(now) or any(
        now < risk.fills_at[k] + view.bar_grace_ns and _has_unfilled(risk, k) for k in live
    ):
        state.due = now + NS_PER_S
        return ()
    state.expected_at = {name: at for name, at in state.expected_at.items() if at > now}
    risk.fills_at[over], state.due = 0, min(state.expected_at.values(), default=NEVER)
    if not over or is_unchecked(risk):
        return ()
    equity, marks = view.float_equity(), risk.state.breakers.marks
    marks[HIGHEST] = max(marks[HIGHEST], equity)
    if risk.book.breakers.max_rolling_loss_pct:
        last = risk.state.rolling.windows.equity
        last[0] = max(last[0], equity)
    return _check(risk, event)


def on_order_filled(risk: Risk, event: OrderFilled) -> Iterable[Event]:
    """Note the price, and that this fill is no longer expected."""
    fills, k = risk.state.fills, risk.index_of[event.key]
    fills.at[k], fills.prices[k] = min(event.occurred_at, event.observed_at), float(event.price)
    if event.key in fills.expected_at:
        _stop_expecting(risk, event.key, event.order, risk.view.priced_at(k))
    return ()


def on_position_changed(risk: Risk, event: PositionChanged) -> Iterable[Event]:
    """Check equity, unless the prices of this moment are still arriving. The last of them checks it then."""
    return () if _are_arriving(risk, event.observed_at) else _check(risk, event)


def _check(risk: Risk, event: Event) -> list[Event]:
    equity = _equity(risk)
    return [*check_losses(risk, event, equity), *check_rolling_loss(risk, event, equity)]


def _are_arriving(risk: Risk, now: int) -> bool:
    """Return whether only some of the positions have their newest prices and fills, and the rest are expected."""
    if len(seen := risk.view.market.seen) == 1 or not is_unchecked(risk):
        return False
    return bool(seen[:, SEEN_AT].max() >= now or latest(seen) in risk.fills_at or risk.view.awaits_prices(now))


def _equity(risk: Risk) -> float:
    """Return equity at the last prices or, if higher, at those of newer fills: buying after a gap is no loss."""
    view, fills = risk.view, risk.state.fills
    newest = np.where(fills.at > view.market.seen[:, SEEN_AT], fills.prices, view.market.prices)
    return max(view.float_equity(), view.float_equity(newest))


HANDLERS = {
    TradeApproved: on_trade_approved,
    OrderFilled: on_order_filled,
    PositionChanged: on_position_changed,
    **dict.fromkeys((OrderRejected, OrderCanceled, OrderExpired), on_order_ended),
}
