"""Labels an entry with its market conditions, such as `regime=calm`. Lessons refer to these labels."""

from quorum.agents.memory.history import PastTrade
from quorum.agents.memory.search import TradeCase
from quorum.schemas.book.hours import WEEKDAYS
from quorum.schemas.book.lessons import HOUR_BLOCKS, Conditions
from quorum.schemas.events.trades import Situation, TradeClosed


def conditions_of(side: str, situation: Situation) -> Conditions:
    """Return the labels of the conditions under which an entry is made, for finding kinds of entries that lose."""
    return (
        f"side={side}",
        f"regime={situation.regime}",
        f"weekday={WEEKDAYS[situation.weekday]}",
        f"hours={HOUR_BLOCKS[situation.hour // 4]}",  # a block of four hours
        f"hour={situation.hour:02}",
        *[f"pattern={pattern}" for pattern in situation.patterns],
        *[f"model={model}" for model in situation.models],
    )


def case_of(trade: TradeClosed | PastTrade) -> TradeCase:
    """Reduce a closed trade to its entry conditions and its result, for the search for losing patterns."""
    closed_at = trade.observed_at if isinstance(trade, TradeClosed) else trade.closed_at
    return TradeCase(trade.opened_at, closed_at, trade.return_pct, conditions_of(trade.side, trade.situation))
