"""Counts losing trades and failed votes in a row. Another streak extends its breaker."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.money import ZERO
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import trip
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import Breaker, ConsensusFailed, ConsensusReached


def on_position_changed(risk: Risk, event: PositionChanged) -> Iterable[Event]:
    """Count consecutive losing trades, after fees. A trade ends when its position is closed or reversed."""
    pnl = risk.view.portfolio.trade_pnl
    return () if pnl is None else _count(risk, event, "losing_streak", is_bad=pnl < ZERO)


def on_vote(risk: Risk, event: ConsensusReached | ConsensusFailed) -> Iterable[Event]:
    """Count consecutive questions without a usable answer. A disagreement or an abstention is an answer."""
    is_bad = type(event) is ConsensusFailed and event.reason == "no_quorum"
    return _count(risk, event, "model_outage", is_bad=is_bad)


def _count(risk: Risk, event: Event, breaker: Breaker, *, is_bad: bool) -> Iterable[Event]:
    """Extend or end a streak. One that reaches its limit trips the breaker and starts again."""
    streaks = risk.state.breakers.streaks
    streaks[breaker] = streaks.get(breaker, 0) + 1 if is_bad else 0
    if is_bad and (limit := risk.book.breakers.limit(breaker)) and streaks[breaker] >= limit:
        return trip(risk, event, breaker, streaks.pop(breaker))
    return ()


HANDLERS = {PositionChanged: on_position_changed, ConsensusReached: on_vote, ConsensusFailed: on_vote}
