"""Compares a projected state with the state of the desk that made the decisions."""

from __future__ import annotations

import pytest

from quorum.agents.common.limits import fall_pct
from quorum.agents.common.records import DAY_START, HIGHEST
from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.agents.risk.breakers.board import ACTION_OF
from quorum.reports.state import BookState


def assert_equal(state: BookState, desk: Desk) -> None:
    risk, consensus = desk.view.risk, desk.view.voting.consensus
    portfolio, breakers, name = desk.portfolio, desk.risk.state.breakers, desk.book.name
    assert (state.cash, state.equity) == (desk.view.cash(), desk.view.equity())
    assert [each.quantity for each in state.instruments] == [each.quantity for each in portfolio.state.positions]
    assert {each.order.id: (each.filled, each.is_canceling) for each in state.orders} == {
        id: (order.filled, order.canceling) for id, order in desk.orders.state.working.items()
    }
    assert {(each.rule, each.key): (each.until, each.action) for each in state.breakers} == {
        (trip.reason, trip.instrument or name): (0 if trip.until == NEVER else trip.until, ACTION_OF[trip.effect])
        for trip in risk.set_by("breaker")
    }
    assert {each.id for each in state.confirmations} == set(risk.waiting)
    assert (state.halt is not None) == bool(risk.set_by("operator"))
    assert state.changed_limits == risk.changes
    assert [each.signal for each in state.instruments] == [
        desk.view.strategy.votes.get(each) for each in desk.view.instruments
    ]
    if not desk.book.analysts.screen:
        assert [each.deadline_at for each in state.questions] == [e.deadline_at for e in consensus.open.values()]
    if desk.book.breakers.max_drawdown_pct is not None:
        fall = max(0.0, fall_pct(float(state.equity), float(breakers.marks[HIGHEST])))
        assert state.drawdown_pct == pytest.approx(fall, abs=1e-6)


def daily_profit(desk: Desk) -> float | None:
    """Return today's profit as the daily-loss breaker measures it; None if the book has no such breaker."""
    if desk.book.breakers.max_daily_loss_pct is None:
        return None
    return float(desk.view.equity()) - float(desk.risk.state.breakers.marks[DAY_START])
