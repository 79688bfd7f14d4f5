"""What a pre-trade check may read: the entry, and the book that it would join."""

from __future__ import annotations

from decimal import Decimal

import msgspec

from quorum.agents import features as f
from quorum.agents.breakers import Breakers
from quorum.agents.calendar import Calendar
from quorum.agents.features import Features
from quorum.agents.lessons.agent import Lessons
from quorum.agents.memory.trades import Trades
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.margin import Holding
from quorum.agents.rules.money import ZERO
from quorum.agents.rules.sizing import Sizing
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.events.decisions import Checked, TradeProposed


class Facts(msgspec.Struct):
    """The agents whose state checks read but never change, and the limits in force."""

    book: Book
    features: Features
    portfolio: Portfolio
    breakers: Breakers
    orders: Orders
    trades: Trades
    lessons: Lessons
    limits: RiskSettings
    exact: dict[str, Decimal]
    """The limits that are numbers and are set, as decimals."""

    def priced_at(self, index: int) -> int:
        """Return when the instrument's last price occurred at its source, however late it was delivered."""
        at: int = self.features.state.seen.item(index, f.SEEN_OCCURRED_AT)
        return at

    def holding(self, index: int) -> Holding:
        """Return the position in an instrument at its last price."""
        position = self.portfolio.state.positions[index]
        price = self.portfolio.exact_price(index, self.portfolio.price(index))
        return Holding(self.book.instruments[index], position.quantity, position.cost, price)


class Standing(msgspec.Struct, frozen=True, gc=False):
    """What only the risk agent knows of the book."""

    killed: bool = False
    paused: bool = False
    orders_today: int = 0


TRIAL = Standing()
"""Stands in while the router compares listings. Checks that cannot tell listings apart wait for its choice."""


class Entry(msgspec.Struct):
    """An entry that is being checked."""

    facts: Facts
    standing: Standing
    terms: TradeProposed | Sizing
    """The proposal, or the sized entry if a person has just confirmed it."""
    now: int
    index: int
    instrument: Instrument
    side: int
    price: Decimal
    equity: Decimal
    """What percentages refer to: the portfolio's equity, but at least zero."""
    calendar: Calendar | None
    adds_to: Decimal = ZERO
    """Quantity that is held or in flight on this side of the instrument. `held` is its notional."""
    held: Decimal = ZERO
    passed: list[Checked] = []


class Reading(msgspec.Struct, frozen=True, gc=False):
    """What a check that rejects has found. It is turned into text only if it is logged."""

    passed: bool
    limit_value: object = ""
    value: object = ""
    limit: str = ""
    """Name of the limit, if that is not the row's setting."""
