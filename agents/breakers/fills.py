"""Checks the limits on losses after each fill or payment, since the next price may be a whole bar away."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.breakers.agent import Breakers
from quorum.agents.breakers.market import MarketWatch
from quorum.agents.features import SEEN_AT, Features
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.limits import equity_of, is_later, is_whole
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import Breaker
from quorum.schemas.events.execution import OrderFilled


class FillsState(State, kw_only=True):
    """By instrument, the time and the price of its last fill."""

    fills: list[tuple[int, float]]


class FillWatch(Agent[FillsState]):
    """Trips the breakers on losses between prices. It records no peak: more fills of the same moment may follow."""

    name = "fill_watch"
    by_instrument = ("fills",)
    rules: tuple[Breaker, ...] = ("drawdown", "daily_loss", "rolling_loss")

    def __init__(
        self, book: Book, breakers: Breakers, watch: MarketWatch, features: Features, portfolio: Portfolio
    ) -> None:
        """`breakers` and `watch` know what the losses are measured from."""
        super().__init__(book, FillsState(fills=[(0, 0.0)] * len(book.instruments)))
        self._breakers, self._watch, self._features, self._portfolio = breakers, watch, features, portfolio

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for fills and positions."""
        return {OrderFilled: self.on_order_filled, PositionChanged: self.on_position_changed}

    def on_order_filled(self, event: OrderFilled) -> Iterable[Event]:
        """Note the price."""
        self.state.fills[self.index_of[event.key]] = min(event.occurred_at, event.observed_at), float(event.price)
        return ()

    def on_position_changed(self, event: PositionChanged) -> Iterable[Event]:
        """Check equity, unless the prices of this moment are still arriving. The last of them checks it then."""
        now, seen = event.observed_at, self._features.state.seen
        if not (is_later(now, seen, 0) or is_whole(-1, now, seen, self._portfolio.exposures)):
            return ()
        equity = self._equity()
        return [*self._breakers.check(event, equity), *self._watch.check(event, equity)]

    def _equity(self) -> float:
        """Return equity at the last prices or, if higher, at those of newer fills: buying after a gap is no loss."""
        portfolio, seen = self._portfolio, self._features.state.seen
        prices = portfolio.prices.copy()
        at_last = equity_of(prices, portfolio.exposures, portfolio.cash_float)
        for k, (at, price) in enumerate(self.state.fills):
            if at > seen.item(k, SEEN_AT):
                prices[k] = price
        return float(max(at_last, equity_of(prices, portfolio.exposures, portfolio.cash_float)))
