"""Describes an entry by the conditions that a lesson can name."""

from __future__ import annotations

from quorum.agents.memory.history import PastTrade
from quorum.agents.memory.search import Case
from quorum.schemas.book.hours import WEEKDAYS
from quorum.schemas.book.lessons import HOUR_BLOCKS, Conditions
from quorum.schemas.events.trades import Situation, TradeClosed


def conditions_of(side: str, situation: Situation) -> Conditions:
    """Return the conditions that hold for an entry."""
    return (
        f"side={side}",
        f"regime={situation.regime}",
        f"weekday={WEEKDAYS[situation.weekday]}",
        f"hours={HOUR_BLOCKS[situation.hour // 4]}",
        f"hour={situation.hour:02}",
        *[f"pattern={pattern}" for pattern in situation.patterns],
        *[f"model={model}" for model in situation.models],
    )


def case_of(trade: TradeClosed | PastTrade) -> Case:
    """Return what the search needs of a trade from the log or from the memory."""
    closed_at = trade.observed_at if isinstance(trade, TradeClosed) else trade.closed_at
    return Case(trade.opened_at, closed_at, trade.return_pct, conditions_of(trade.side, trade.situation))
