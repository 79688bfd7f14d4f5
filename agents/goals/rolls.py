"""Watches the stop, the take-profit and the time limit of a position that is between two futures contracts."""

from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.goals.progress import close_and_lock_side
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Trade
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_MIN


def protect_pending_roll(desk: Desk, instrument: InstrumentState, trade: Trade) -> None:
    """Abandon a futures roll if the time limit, stop or take-profit is reached before the next contract is entered.

    `instrument` is the next contract, and `trade` is the round trip that is being rolled into it.
    """
    side = trade.side

    # The time limit keeps running during the roll.
    max_hold_min = desk.book.exits.max_hold_min
    if max_hold_min:
        time_up_at = instrument.clock.after(trade.opened_at, max_hold_min * NS_PER_MIN)
        if time_up_at <= desk.now:
            close_and_lock_side(desk, instrument, side, "time limit")
            return
        agenda.set_timer(desk, time_up_at, instrument)

    # No order protects the position until the next contract is entered, so each of its prices is checked here.
    expiring = desk.predecessors.get(instrument.name)
    if not expiring or instrument.position_with_entries(side):
        return
    instrument.watch_next_price()

    # The roll begins when the book closes the expiring contract, so earlier prices do not count.
    market = instrument.market
    if not market.row or market.priced_at <= expiring.spec.closes_at:
        return

    # A bar's first four values are its open, high, low and close. Signed by the side, higher is always better.
    kind, _, _, _, _, values, _ = market.row
    prices = values[:4] if kind == BAR else (market.price,)
    signed_prices = [side * price for price in prices]
    if trade.stop and min(signed_prices) <= side * float(trade.stop):
        close_and_lock_side(desk, instrument, side, "stop")
    elif trade.take_profit and max(signed_prices) >= side * float(trade.take_profit):
        close_and_lock_side(desk, instrument, side, "take-profit")
