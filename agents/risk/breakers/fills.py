"""Checks the limits on losses after each fill or payment, since the next price may be a whole bar away.

It records no peak: more fills of the same moment may follow.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from quorum.agents.common.frame import BAR
from quorum.agents.common.limits import latest
from quorum.agents.common.records import SEEN_AT, SEEN_INTERVAL_NS, SEEN_KIND
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.losses import check_losses, is_unchecked
from quorum.agents.risk.breakers.rolling import check_rolling_loss
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected


def on_trade_approved(risk: Risk, event: TradeApproved) -> Iterable[Event]:
    """Have equity wait for the fill of a market order, which may be one leg of a hedge."""
    view, k = risk.view, risk.index_of[event.instrument]
    rests = event.limit_price or event.trigger_price or event.style
    if len(view.instruments) > 1 and not rests and view.market.seen.item(k, SEEN_KIND) == BAR:
        end = view.clocks[k].after(view.priced_at(k), view.market.seen.item(k, SEEN_INTERVAL_NS))
        risk.state.fills.expected_at[event.instrument] = risk.fills_at[k] = end
    return ()


def on_order_ended(risk: Risk, event: OrderRejected | OrderCanceled | OrderExpired) -> Iterable[Event]:
    """Expect no fill of it."""
    _stop_expecting(risk, event.key, event.order)
    return ()


def _stop_expecting(risk: Risk, instrument: str, answered: str) -> None:
    """End the wait for an instrument's fills, unless another of its market orders has had none."""
    if instrument in risk.state.fills.expected_at and (k := risk.index_of.get(instrument)) is not None:
        done = risk.view.orders.known(answered)
        if all(each is done or each.price or each.filled for each in risk.view.orders.in_flight(k)):
            del risk.state.fills.expected_at[instrument]
            risk.fills_at[k] = 0


def on_order_filled(risk: Risk, event: OrderFilled) -> Iterable[Event]:
    """Note the price."""
    fills, k = risk.state.fills, risk.index_of[event.key]
    fills.at[k], fills.prices[k] = min(event.occurred_at, event.observed_at), float(event.price)
    _stop_expecting(risk, event.key, event.order)
    return ()


def on_position_changed(risk: Risk, event: PositionChanged) -> Iterable[Event]:
    """Check equity, unless the prices of this moment are still arriving. The last of them checks it then."""
    if _are_arriving(risk, event.observed_at):
        return ()
    equity = _equity(risk)
    return [*check_losses(risk, event, equity), *check_rolling_loss(risk, event, equity)]


def _are_arriving(risk: Risk, now: int) -> bool:
    """Return whether only some of the positions have their newest prices and fills, and the rest are expected."""
    newest = latest(risk.view.market.seen)
    return is_unchecked(risk) and (newest >= now or newest in risk.fills_at or risk.view.awaits_prices(now))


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
