"""Watches the stop, the take-profit and the time limit of a position that is between two futures contracts."""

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

    # No order protects the position until the next contract is entered, so each of its prices is checked here.
    # Only those from after the expiring contract's closing time count.
    expiring = desk.predecessors.get(instrument.name)
    market = instrument.market
    side = trade.side
    if expiring and not instrument.position_with_entries(side):
        instrument.watch_next_price()
    if (
        not (expiring and market.row)
        or instrument.position_with_entries(side)
        or market.priced_at <= expiring.spec.closes_at
    ):
        return

    # A bar's first four values are its open, high, low and close. Signed by the side, higher is always better.
    kind, _, _, _, _, values, _ = market.row
    prices = [side * price for price in (values[:4] if kind == BAR else (market.price,))]
    if trade.stop and min(prices) <= side * float(trade.stop):
        give_up(desk, instrument, side, "stop")
    elif trade.take_profit and max(prices) >= side * float(trade.take_profit):
        give_up(desk, instrument, side, "take-profit")
