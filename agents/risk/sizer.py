"""Works out whether the market and the account allow an entry, and how large it may be. Keeps no state."""

from __future__ import annotations

from decimal import Decimal

from quorum.agents.breakers import Breakers
from quorum.agents.features import Features
from quorum.agents.lessons.agent import Lessons
from quorum.agents.memory.trades import Trades
from quorum.agents.orders import Orders
from quorum.agents.own_risk.agent import OwnRisk
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk.checks.entry import TRIAL, Facts, Standing
from quorum.agents.risk.checks.run import Checks
from quorum.agents.risk.size import Size
from quorum.agents.rules.money import ZERO, exact, multiply, to_tick
from quorum.agents.rules.sizing import Denial, Sizing, set_levels
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import NUMERIC_LIMITS, RiskSettings
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import Side


class Sizer:
    """Sizes trades for the risk agent."""

    def __init__(
        self,
        book: Book,
        features: Features,
        portfolio: Portfolio,
        breakers: Breakers,
        orders: Orders,
        trades: Trades,
        lessons: Lessons,
        own: OwnRisk | None,
    ) -> None:
        """Keep the other agents, whose state is read but never changed."""
        self.book, self._features, self._portfolio, self._breakers = book, features, portfolio, breakers
        self._orders, self._trades, self._own = orders, trades, own
        self._size, self._lessons = Size(book, features, trades), lessons
        self.use(book.risk)

    def use(self, limits: RiskSettings) -> None:
        """Use these limits, both as they are and as exact decimals."""
        self.limits = limits
        numbers = {name: getattr(limits, name) for name in NUMERIC_LIMITS}
        self.exact = {name: exact(number) for name, number in numbers.items() if number is not None}
        agents = self._features, self._portfolio, self._breakers, self._orders, self._trades, self._lessons
        self.facts = Facts(self.book, *agents, limits, self.exact)
        self.checks = Checks(self.facts)

    def price(self, index: int, proposed: float | None = None) -> Decimal:
        """Return a proposal's price, or else the instrument's last, as a decimal."""
        return self._portfolio.exact_price(index, proposed or self._portfolio.price(index))

    def entry(self, event: TradeProposed, index: int, price: Decimal, standing: Standing) -> Sizing | Denial:
        """Return the size of the new position, or why it is denied. A trial leaves out the book's own risk checks."""
        entry = self.checks.admit(event, event.observed_at, index, price, standing)
        if isinstance(entry, Denial):
            return entry
        instrument, side, equity = entry.instrument, entry.side, entry.equity
        unit, tick = multiply(price, instrument.multiplier), instrument.tick_size
        sizing = Sizing(
            proposal=event.id,
            index=index,
            side="buy" if side > 0 else "sell",
            quantity=ZERO,
            price=to_tick(price, tick),
            clamps=[],
            max_notional=ZERO,
            order_pct=self.limits.order_pct,
            adds_to=entry.adds_to,
        )
        set_levels(sizing, event, tick)
        wanted = self._size.wanted(self.limits, event, sizing, unit, equity)
        if isinstance(wanted, Denial):
            return wanted
        sizing.wanted = wanted
        own = None if standing is TRIAL or event.needs_confirmation else self._own  # a failing rule halts the book
        return self.checks.cut(entry, sizing, wanted, own) or sizing

    def exit(self, event: TradeProposed, index: int, price: Decimal) -> Sizing:
        """Return the size of the exit that a proposal to go flat leads to."""
        long, short = self._orders.at_stake(index, 1), self._orders.at_stake(index, -1)
        side: Side = "sell" if long > short else "buy"
        return Sizing(
            proposal=event.id,
            index=index,
            side=side,
            quantity=max(long, short),
            price=price,
            clamps=[],
            max_notional=ZERO,
        )

    def resize(self, now: int, sizing: Sizing, standing: Standing) -> Denial | None:
        """Check an entry that has waited and cut it to the current price and limits, or return why it is denied."""
        entry = self.checks.admit(sizing, now, sizing.index, self.price(sizing.index), standing)
        if isinstance(entry, Denial):
            return entry
        sizing.price = to_tick(entry.price, entry.instrument.tick_size)
        wanted = self._size.still_wanted(self.limits, sizing, self._portfolio.unit(sizing.index), entry.equity)
        return wanted if isinstance(wanted, Denial) else self.checks.cut(entry, sizing, wanted, self._own)

    def asks(self, index: int) -> str:
        """Return the open breaker that requires confirmation of the instrument's entries, or an empty string."""
        return self._breakers.asks(index)
