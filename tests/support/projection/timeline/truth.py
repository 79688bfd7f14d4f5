"""Compares a projected state with the state of the desk that made the decisions."""

import pytest

from quorum.agents import valuation
from quorum.agents.breakers.windows import fall_pct
from quorum.agents.desk import Desk
from quorum.agents.risk.approvals import awaiting_person
from quorum.agents.state.snapshot import NEVER
from quorum.projection.state import BookState
from quorum.projection.timeline.run_loader import add_events
from quorum.projection.timeline.timeline import Timeline
from tests.support.agents.scene import Scene


def assert_equal(state: BookState, desk: Desk) -> None:
    consensus = desk.voting.tally
    breakers = desk.breakers
    assert (state.cash, state.equity) == (valuation.cash(desk), valuation.equity(desk))
    assert [each.quantity for each in state.instruments] == [each.position.quantity for each in desk.instrument_list]
    assert {each.order.id: (each.order.quantity - each.filled, each.is_canceling) for each in state.orders} == {
        id: (order.open_quantity, order.is_canceling)
        for each in desk.instrument_list
        for id, order in (each.orders.working | each.orders.protective).items()
    }
    constraints = {desk.book.name: breakers.restrictions} | {
        each.name: each.restrictions for each in desk.instrument_list
    }
    assert {(each.rule, each.key): (each.until, each.response) for each in state.breakers} == {
        (name, key): (0 if trip.until == NEVER else trip.until, trip.response)
        for key, own in constraints.items()
        for name, trip in own.items()
        if trip.source == "breaker"
    }
    asked = {permit.id for each in desk.instrument_list for permit in awaiting_person(each)}
    assert {each.id for each in state.confirmations} == asked
    assert (state.halt is not None) == any(each.source == "operator" for each in breakers.restrictions.values())
    assert state.changed_limits == desk.changed_limits
    assert [each.signal for each in state.instruments] == [
        x.signal.vote if state.at < x.signal.vote_ends_at else None for x in desk.instrument_list
    ]
    deadlines = [each.deadline_at for each in consensus.open_questions.values()]
    deadlines += [each.deadline_at for each in desk.voting.screen.unanswered.values()]
    assert sorted(each.deadline_at for each in state.questions) == sorted(deadlines)
    if desk.book.breakers.max_drawdown_pct is not None:
        fall = max(0.0, fall_pct(float(state.equity), breakers.peak_equity))
        assert state.drawdown_pct == pytest.approx(fall, abs=1e-6)


def timeline_of(scene: Scene) -> Timeline:
    """Return what a scene has logged so far."""
    timeline = Timeline(scene.desk.book)
    add_events(timeline, scene.journal + scene.emitted)
    timeline.last_seq = scene.desk.seq
    return timeline


def daily_profit(desk: Desk) -> float | None:
    """Return today's profit as the daily-loss breaker measures it; None if the book has no such breaker."""
    if desk.book.breakers.max_daily_loss_pct is None:
        return None
    return float(valuation.equity(desk)) - desk.breakers.day_start_equity
