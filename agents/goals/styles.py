"""Turns an entry at the market into one limit order, if the setting `execution.style` asks for that."""

from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import SizedLeg
from quorum.ledger.money import exact, level_on_tick, moved_by_bps

LIFETIME_BARS = 5
"""How long the order rests if the book does not say."""


def applies_to(desk: Desk, instrument: InstrumentState, leg: SizedLeg) -> bool:
    """Return whether an entry gets its limit price from the book's style. One with a price of its own does not."""
    return desk.book.execution.rests and leg is instrument.goal.market_leg


def limit_price(desk: Desk, instrument: InstrumentState, leg: SizedLeg) -> Decimal | None:
    """Return the price that is `execution.offset_bps` better than the last one, or None if the style does not apply."""
    if not applies_to(desk, instrument, leg):
        return None
    price = moved_by_bps(exact(instrument.market.price), -leg.side * desk.book.execution.offset_bps)
    return level_on_tick(price, instrument.spec.at(desk.now).tick_size, -leg.side)


def lifetime_s(desk: Desk) -> int:
    """Return how long the order rests, in seconds of trading time."""
    return desk.book.execution.lifetime_s or LIFETIME_BARS * desk.bar_s
