"""Checks the limits on losses after each fill or payment, since the next price may be a whole bar away.

It records no peak: more fills of the same moment may follow.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from quorum.agents.common.limits import are_all_priced
from quorum.agents.common.records import SEEN_AT
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.losses import check_losses
from quorum.agents.risk.breakers.rolling import check_rolling_loss
from quorum.agents.risk.breakers.windows import latest
from quorum.agents.state.view import View
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderFilled


def on_order_filled(risk: Risk, event: OrderFilled) -> Iterable[Event]:
    """Note the price."""
    fills, k = risk.state.fills, risk.index_of[event.key]
    fills.at[k], fills.prices[k] = min(event.occurred_at, event.observed_at), float(event.price)
    return ()


def on_position_changed(risk: Risk, event: PositionChanged) -> Iterable[Event]:
    """Check equity, unless the prices of this moment are still arriving. The last of them checks it then."""
    if _are_arriving(risk.view, event.observed_at):
        return ()
    equity = _equity(risk)
    return [*check_losses(risk, event, equity), *check_rolling_loss(risk, event, equity)]


def _are_arriving(view: View, now: int) -> bool:
    """Return whether only some of the positions have the newest prices, and the others' are expected."""
    seen, newest = view.market.seen, latest(view.market.seen)
    if are_all_priced(-1, newest, seen, view.portfolio.exposures, view.entering):
        return False
    return newest >= now or view.awaits_prices(now)


def _equity(risk: Risk) -> float:
    """Return equity at the last prices or, if higher, at those of newer fills: buying after a gap is no loss."""
    view, fills = risk.view, risk.state.fills
    newest = np.where(fills.at > view.market.seen[:, SEEN_AT], fills.prices, view.market.prices)
    return max(view.float_equity(), view.float_equity(newest))


HANDLERS = {OrderFilled: on_order_filled, PositionChanged: on_position_changed}
