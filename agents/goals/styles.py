"""Turns an entry at the market into one limit order, if the setting `execution.style` asks for that."""

from decimal import Decimal

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.goals import Goal, SizedLeg
from quorum.ledger.money import exact, level_on_tick, moved_by_bps
from quorum.schemas.book.book import Book

LIFETIME_BARS = 5
"""The order rests for this many bars if the book does not say."""


def applies_to(book: Book, goal: Goal, leg: SizedLeg) -> bool:
    """Return whether an entry gets its limit price from the book's style. One with a price of its own does not."""
    return book.execution.entries_rest and leg is goal.market_leg


def limit_price(desk: Desk, instrument: InstrumentState, leg: SizedLeg) -> Decimal | None:
    """Return the limit price that `execution.style` gives an entry at the market, or None if it does not apply."""
    if not applies_to(desk.book, instrument.goal, leg):
        return None

    # A buy rests below the last price and a sale above it. Rounding to a tick also goes away from the market.
    price = moved_by_bps(exact(instrument.market.price), -leg.side * desk.book.execution.offset_bps)
    return level_on_tick(price, instrument.spec.at(desk.now).tick_size, -leg.side)


def lifetime_s(desk: Desk) -> int:
    """Return how long an entry's limit order under `execution.style` rests, in seconds of trading time."""
    return desk.book.execution.lifetime_s or LIFETIME_BARS * desk.bar_s
