"""Sends the entry of a symbol that is listed on several venues to the cheapest after fees.

The first listing gives the signal, and the book holds the symbol at one venue at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.features import Features
from quorum.agents.frame import BAR
from quorum.agents.orders import Orders
from quorum.agents.risk.checks.entry import TRIAL
from quorum.agents.risk.sizer import Sizer
from quorum.agents.rules.money import moved_by_bps, multiply, plain
from quorum.agents.rules.sizing import SIDE_OF, Denial
from quorum.agents.strategy import Strategy
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import Route, TradeProposed, TradeRejected

MAX_LAG_NS = 5 * NS_PER_S
"""Maximum age of a price against the newest that it is compared with. In a trend, an old price looks cheap."""
BAR_WAIT_NS = NS_PER_S
"""How long an entry waits for bars of other venues that closed at the same time as the signal's."""
_WAITING = Denial("waiting for the other venues' bars")
_LASTING = {"the venue is closed": 1, "restricted": 2, "not shortable": 3}
"""If no listing can take an entry, the reason that ends soonest decides when it is proposed again."""


class RouterState(State, kw_only=True):
    """`due` is when the entries of `waiting`, by first listing, are proposed again."""

    waiting: list[str]


class Router(Agent[RouterState]):
    """Compares venues for risk, and has an entry that had to wait proposed again."""

    name = "router"

    def __init__(self, book: Book, features: Features, sizer: Sizer, strategy: Strategy, orders: Orders) -> None:
        """Start without waiting entries."""
        super().__init__(book, RouterState(waiting=[]))
        self._features, self._sizer, self._strategy, self._orders = features, sizer, strategy, orders

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the start and the end of a wait."""
        return {
            TradeRejected: self.on_trade_rejected,
            ClockTicked: self.on_clock_ticked,
            PositionChanged: self.on_position_changed,
        }

    def adapt(self, before: Book) -> None:
        """Leave waiting entries to the next bar."""
        self.state.waiting, self.state.due = [], NEVER

    def choose(self, event: TradeProposed) -> tuple[int, tuple[Route, ...]] | Denial:
        """Return the cheapest listing that can take an entry, and the comparison. The earlier listing wins a tie."""
        listings, side = self.listings[self.index_of[event.instrument]], SIDE_OF[event.target]
        newest, seen = max(map(self._sizer.facts.priced_at, listings)), self._features.state.seen[listings[0]]
        lagging = [k for k in listings if newest - self._sizer.facts.priced_at(k) > MAX_LAG_NS]
        if lagging and seen[f.SEEN_KIND] == BAR and event.observed_at < seen[f.SEEN_AT] + BAR_WAIT_NS:
            return _WAITING
        denials = {k: Denial("stale price") if k in lagging else self._denial(event, k) for k in listings}
        routes = {k: self._route(k, side, denial) for k, denial in denials.items()}
        if able := [k for k in listings if denials[k] is None]:
            return min(able, key=lambda k: multiply(routes[k].net_price, side)), tuple(routes.values())
        return min(filter(None, denials.values()), key=lambda denial: _LASTING.get(denial.reason, 0))

    def _denial(self, event: TradeProposed, k: int) -> Denial | None:
        """Return why a listing cannot take an entry, or None."""
        if self.book.instruments[k].closing:
            return Denial("the instrument is closing")
        sized = self._sizer.entry(event, k, self._sizer.price(k), TRIAL)
        return sized if isinstance(sized, Denial) else None

    def _route(self, k: int, side: int, denial: Denial | None) -> Route:
        name, price = self.book.instruments[k].id, self._sizer.price(k)
        fees = self.book.venue.at(name)
        fee_bps = fees.maker_bps if self.book.execution.rests else fees.taker_bps
        net, excluded = moved_by_bps(price, side * fee_bps), denial.reason if denial else ""
        return Route(instrument=name, price=plain(price), fee_bps=fee_bps, net_price=plain(net), excluded=excluded)

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """Wait for the other venues' bars."""
        if event.reason == _WAITING.reason and event.instrument not in self.state.waiting:
            self.state.waiting.append(event.instrument)
            self.state.due = event.observed_at + BAR_WAIT_NS
        return ()

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Propose the entries that have waited, if they are still called for."""
        state = self.state
        if event.observed_at < state.due:
            return ()
        waiting, state.waiting, state.due = state.waiting, [], NEVER
        return [proposal for name in waiting for proposal in self._strategy.retry(self.lead_of[name], event)]

    def on_position_changed(self, event: PositionChanged) -> Iterable[Event]:
        """Propose the second half of a reversal once its exit has closed the position at another venue."""
        order = self._orders.known(event.order)
        if event.quantity or order is None or order.role != "exit" or len(self.listings[order.index]) == 1:
            return ()
        return self._strategy.retry(self.lead_of[event.instrument], event)
