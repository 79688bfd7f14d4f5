"""Compares a projected state with the state of the desk that made the decisions."""

from __future__ import annotations

import pytest

from quorum.agents.consensus import Consensus
from quorum.agents.pipeline import Desk
from quorum.agents.risk.agent import Risk
from quorum.agents.rules.limits import fall_pct
from quorum.agents.rules.records import DAY_START, PEAK
from quorum.reports.state import BookState


def assert_equal(state: BookState, desk: Desk) -> None:
    [risk] = [agent for agent in desk.agents if isinstance(agent, Risk)]
    [consensus] = [agent for agent in desk.agents if isinstance(agent, Consensus)]
    portfolio, breakers, name = desk.portfolio, desk.breakers.state, desk.book.name
    assert (state.cash, state.equity) == (portfolio.state.cash, portfolio.equity())
    assert [each.quantity for each in state.instruments] == [each.quantity for each in portfolio.state.positions]
    assert {each.order.id: (each.filled, each.is_canceling) for each in state.orders} == {
        id: (order.filled, order.canceling) for id, order in desk.orders.state.working.items()
    }
    assert {(each.rule, each.key): (each.until, each.action) for each in state.breakers} == {
        (trip.rule, trip.instrument or name): (trip.until, trip.action) for trip in breakers.open
    }
    assert {each.id for each in state.confirmations} == set(risk.state.waiting)
    assert (state.halt is not None) == (risk.state.paused or risk.state.killed)
    assert state.changed_limits == risk.state.rules
    assert [each.signal for each in state.instruments] == desk.strategy.state.votes
    if not desk.book.analysts.screen:
        assert [each.deadline_at for each in state.questions] == [e.deadline_at for e in consensus.state.open.values()]
    if desk.book.breakers.max_drawdown_pct is not None:
        fall = max(0.0, fall_pct(float(state.equity), float(breakers.marks[PEAK])))
        assert state.drawdown_pct == pytest.approx(fall, abs=1e-6)


def daily_profit(desk: Desk) -> float | None:
    """Return today's profit as the daily-loss breaker measures it; None if the book has no such breaker."""
    if desk.book.breakers.max_daily_loss_pct is None:
        return None
    return float(desk.portfolio.equity()) - float(desk.breakers.state.marks[DAY_START])
