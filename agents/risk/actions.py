"""Keeps a corporate action from tripping a breaker, and a delisted instrument from being traded again."""

from __future__ import annotations

from quorum.agents.common.actions import DELISTED
from quorum.agents.risk.agent import Risk
from quorum.agents.state.risk import Constraint
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied


def on_action_applied(risk: Risk, event: ActionApplied) -> tuple[Event, ...]:
    """Restate the prices that the breakers remember."""
    state, k = risk.state, risk.index_of[event.key]
    if event.action == "delisting":
        risk.impose(Constraint("delisting", DELISTED, "flat", event.key))
        return ()
    if event.action == "split":
        samples = state.breakers.samples.items()
        state.breakers.samples = {key: values for key, values in samples if key.partition(" ")[2] != event.key}
    state.rolling.moves[k].reshape(-1, 3)[:, 1:] *= event.factor
    state.rolling.prices[k] *= event.factor
    state.fills.prices[k] *= event.factor
    slippage, per_new_share = state.slippage, event.old_shares / event.new_shares
    for name, price in slippage.expected.items():
        if (order := risk.view.orders.known(name)) and order.index == k:
            slippage.expected[name] = price * (per_new_share if order.protects else event.factor)
    return ()
