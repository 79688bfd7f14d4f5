"""Watches the stop, the take-profit and the time limit of a position that is between two futures contracts."""

from __future__ import annotations

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.progress import give_up
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Trade
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_MIN


def end_if_over(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Abandon a futures roll if the time limit, stop or take-profit is reached before the next contract is entered."""
    if minutes := desk.book.exits.max_hold_min:
        if (due := instrument.clock.after(trade.opened_at, minutes * NS_PER_MIN)) <= desk.now:
            give_up(desk, instrument, trade.side, "time limit")
            return
        agenda.set_timer(desk, due, instrument)
    before = desk.predecessors.get(instrument.name)
    market = instrument.market
    side = trade.side
    if before and not instrument.held_or_ordered(side):
        instrument.watch_next_price()
    if not (before and market.row) or instrument.held_or_ordered(side) or market.priced_at <= before.spec.closes_at:
        return
    kind, _, _, _, _, values, _ = market.row
    prices = [side * price for price in (values[:4] if kind == BAR else (market.price,))]
    if trade.stop and min(prices) <= side * float(trade.stop):
        give_up(desk, instrument, side, "stop")
    elif trade.take_profit and max(prices) >= side * float(trade.take_profit):
        give_up(desk, instrument, side, "take-profit")
