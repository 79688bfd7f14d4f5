"""Watches the stop, the take-profit and the time limit of a position that is between two futures contracts."""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals.progress import give_up
from quorum.agents.state.goals import Trade
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_MIN


def end_if_over(desk: Desk, holding: Holding, trade: Trade) -> None:
    """Abandon a futures roll if the time limit, stop or take-profit is reached before the next contract is entered."""
    if minutes := desk.book.exits.max_hold_min:
        if (due := holding.clock.after(trade.opened_at, minutes * NS_PER_MIN)) <= desk.now:
            give_up(desk, holding, trade.side, "time limit")
            return
        desk.wake(due, holding)
    before, market, side = desk.predecessors.get(holding.name), holding.market, trade.side
    if before and not holding.reach(side):
        holding.watch_next_price()
    if not (before and market.row) or holding.reach(side) or market.priced_at <= before.instrument.closes_at:
        return
    kind, _, _, _, _, values, _ = market.row
    prices = [side * price for price in (values[:4] if kind == BAR else (market.price,))]
    if trade.stop and min(prices) <= side * float(trade.stop):
        give_up(desk, holding, side, "stop")
    elif trade.take_profit and max(prices) >= side * float(trade.take_profit):
        give_up(desk, holding, side, "take-profit")
