"""Moves the positions that a user already holds (`holdings.managed`) into a running book. This is called a takeover.

A takeover is an entry order, so the position gets a lot, a stop and a round trip like any other. At a real account,
the executor sends nothing to the venue, and only reports a fill. The user carries the risk already, so a takeover
needs no vote, no room under the limits and no confirmation. Each position is taken over once.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals import stage as goals
from quorum.agents.ingestion.indicators import measured_atr
from quorum.agents.instrument import InstrumentState
from quorum.agents.intents import OrderIntent
from quorum.agents.orders import stage as orders
from quorum.agents.risk import stage as risk
from quorum.agents.state.goals import PriceLevel, SizedLeg
from quorum.agents.state.orders import Order, OrderParams
from quorum.ledger.money import exact
from quorum.ledger.position import sign


def on_start(desk: Desk) -> None:
    """Make a new book decide on each held instrument at its first price, so that the takeover needs no signal."""
    if desk.book.holdings.managed and desk.is_live:
        for name in desk.book.holdings.positions:
            desk.instruments[name].watch_next_price()


def take_over_if_due(desk: Desk, instrument: InstrumentState) -> None:
    """Place the order that takes over the user's position, once the book is flat, has a price and is not halted."""
    holding = desk.book.holdings.positions.get(instrument.name)
    if holding is None or not holding.quantity or instrument.orders.takeover != "due":
        return

    # Today's holdings do not belong in a backtest. A user's own executor would really buy them a second time.
    if not desk.is_live or (desk.has_seen_real_executor and not desk.book.accounts):
        return
    if instrument.position.quantity or instrument.orders.working or desk.restriction_on(instrument, "stop", "close"):
        return
    if not instrument.market.priced_at:
        instrument.watch_next_price()
        return
    settings = desk.book.strategy
    needs_atr = (settings.stop_atr and not holding.stop) or (settings.take_profit_atr and not holding.take_profit)
    if needs_atr and not measured_atr(desk.book, instrument):
        instrument.watch_next_close()
        return

    stop, take_profit = goals.holding_levels(desk.book, instrument, holding, desk.now)
    side = sign(holding.quantity)
    if passed := goals.passed_level(side, exact(instrument.market.price), stop, take_profit):
        # The book would close the position at once, which its user may not want.
        level_name, level = passed
        orders.refuse_takeover(instrument)
        desk.alert("holding_past_level", instrument.name, instrument=instrument.name, level=level_name, price=level)
        return

    quantity = abs(holding.quantity)
    leg = SizedLeg(side, size=1.0, quantity=quantity)
    stop_level = PriceLevel(stop) if stop else None
    take_profit_level = PriceLevel(take_profit) if take_profit else None
    entry = OrderIntent(instrument, leg, OrderParams("entry", side), quantity, stop_level, take_profit_level)
    orders.place_takeover(desk, entry, risk.approve_takeover(desk, entry))


def on_fill(desk: Desk, instrument: InstrumentState, order: Order | None) -> None:
    """After the fill of a takeover, make its position the goal, with the price that the user paid as its entry."""
    if not (order and order.takes_over):
        return
    holding = desk.book.holdings.positions.get(instrument.name)
    goals.keep_taken_over(instrument, desk.cause, exact(holding.price) if holding and holding.price else None)


def on_order_end(desk: Desk, instrument: InstrumentState, order: Order) -> None:
    """Handle a takeover that ended without a fill: retry if the book canceled it, as in a pause, or else alert."""
    if order.has_filled:
        return
    if order.is_canceling:
        orders.renew_takeover(instrument)
    else:
        orders.refuse_takeover(instrument)
        desk.alert("holding_not_taken_over", instrument.name, instrument=instrument.name)


def on_settings(instrument: InstrumentState) -> None:
    """Retry a refused takeover, because the new settings may have corrected its quantity or its levels."""
    if instrument.orders.takeover == "refused":
        orders.renew_takeover(instrument)
