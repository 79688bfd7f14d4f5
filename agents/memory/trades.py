"""Follows each trade from its proposal to its last fill, and remembers how it ended.

A position that began without a proposal, or before the book kept its trades, has no situation and is not remembered.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from decimal import Decimal

import msgspec

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.analysts import Analysts
from quorum.agents.calendar import weekday_of
from quorum.agents.features import Features
from quorum.agents.memory.history import History, Stored
from quorum.agents.memory.similar import similar, win_rate
from quorum.agents.memory.situation import patterns_of, vector_of
from quorum.agents.memory.trip import OpenTrade
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.money import ZERO, magnitude, plain
from quorum.agents.rules.regime import regime_of
from quorum.agents.rules.sizing import SIDE_OF
from quorum.agents.strategy import Strategy
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.trades import Neighbour, Situation, TradeClosed, TradesRecalled

MAX_PENDING = 256
"""Maximum number of undecided proposals, and of unfilled approvals, to keep. That is four per instrument."""


class Entry(msgspec.Struct, kw_only=True):
    """How a trade began."""

    proposal: str
    situation: Situation
    opened_at: int = 0
    notional: Decimal = ZERO
    """Largest cost of the position so far."""


class Totals(msgspec.Struct, kw_only=True):
    """Sums over all closed trades. A trade that breaks even counts as a loss."""

    wins: int = 0
    losses: int = 0
    won_pct: float = 0.0
    """Sum of the winners' returns."""
    lost_pct: float = 0.0
    """Sum of the losers' returns, as a positive number."""


class TradesState(State, kw_only=True):
    """A situation moves from `proposed` (by proposal) to `approved` (by approval), to `entries` and to `closed`."""

    proposed: dict[str, Situation] = msgspec.field(default_factory=dict)
    approved: dict[str, Entry] = msgspec.field(default_factory=dict)
    trips: list[OpenTrade]
    entries: list[Entry | None]
    closed: Stored = msgspec.field(default_factory=Stored)
    totals: Totals = msgspec.field(default_factory=Totals)
    recalled: TradesRecalled | None = None
    """What was recalled for the last proposed entry. Risk judges the entry by it."""


class Trades(Agent[TradesState]):
    """Keeps the book's closed trades."""

    name = "trades"
    by_instrument = ("trips", "entries")

    def __init__(
        self,
        book: Book,
        features: Features,
        strategy: Strategy,
        orders: Orders,
        portfolio: Portfolio,
        analysts: Analysts,
    ) -> None:
        """`features`, `strategy` and `analysts` provide the situation, `orders` the approval behind a fill."""
        n = len(book.instruments)
        super().__init__(book, TradesState(trips=[OpenTrade() for _ in range(n)], entries=[None] * n))
        self._features, self._strategy, self._orders, self._portfolio = features, strategy, orders, portfolio
        self._analysts, self._rag = analysts, book.rag or RagSettings()
        self._restored()

    def _restored(self) -> None:
        self.closed = History(self.state.closed, self._rag.max_trades)

    def adapt(self, before: Book) -> None:
        """Note the positions that are open already, so that adding to one does not begin a trade."""
        for trip, position in zip(self.state.trips, self._portfolio.state.positions, strict=True):
            trip.side = (position.quantity > ZERO) - (position.quantity < ZERO)

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for proposals, their fate, and positions."""
        return {
            TradeProposed: self.on_trade_proposed,
            TradeRejected: self.on_trade_rejected,
            TradeApproved: self.on_trade_approved,
            PositionChanged: self.on_position_changed,
        }

    def situation(self, proposal: TradeProposed) -> Situation:
        """Return the situation in which an entry was proposed, until risk has approved or rejected it."""
        k, side = self.index_of[proposal.instrument], SIDE_OF[proposal.target]
        return self.state.proposed.get(proposal.id) or self.situation_now(k, side, proposal.observed_at)

    def situation_now(self, k: int, side: int, now: int) -> Situation:
        """Return the situation of an entry in the `k`-th instrument."""
        row, vote = self._features.state.rows[k], self._strategy.state.votes[k]
        action, regime = "BUY" if side > 0 else "SELL", regime_of(row)
        instrument = self._features.instruments[k]
        texts = [part.text for part in self._analysts.text_parts(instrument, now)]
        return Situation(
            regime=regime,
            hour=now % NS_PER_DAY * 24 // NS_PER_DAY,
            weekday=weekday_of(now // NS_PER_DAY),
            models=tuple(sorted(each.model for each in vote.votes if each.action == action)) if vote else (),
            patterns=patterns_of(side, row),
            vector=vector_of(side, row, regime, self._features.tone(instrument, now), texts),
        )

    def similar_now(self, k: int, side: int, now: int) -> tuple[Neighbour, ...]:
        """Return the closed trades that are most similar to an entry in the `k`-th instrument."""
        return similar(self.closed, self.situation_now(k, side, now).vector, now, self._rag)

    def on_trade_proposed(self, event: TradeProposed) -> Iterable[Event]:
        """Keep the situation of an entry, which may have to wait for a person, and recall similar trades."""
        if event.target == "flat":
            return ()
        proposed, key = self.state.proposed, event.instrument
        situation = proposed[event.id] = self.situation(event)
        if len(proposed) > MAX_PENDING:
            del proposed[next(iter(proposed))]
        if self.book.rag is None or event.adds:
            return ()
        neighbours = similar(self.closed, situation.vector, event.observed_at, self._rag)
        rate = win_rate(neighbours, self._rag)
        self.state.recalled = self.emit(
            TradesRecalled, event, key, instrument=key, neighbours=neighbours, win_rate=rate
        )
        return (self.state.recalled,)

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """Forget the situation."""
        self.state.proposed.pop(event.proposal, None)
        return ()

    def on_trade_approved(self, event: TradeApproved) -> Iterable[Event]:
        """Keep the situation until the entry fills."""
        approved = self.state.approved
        if not event.reduce_only and (situation := self.state.proposed.pop(event.proposal, None)):
            approved[event.id] = Entry(proposal=event.proposal, situation=situation)
            if len(approved) > MAX_PENDING:
                del approved[next(iter(approved))]
        return ()

    def on_position_changed(self, event: PositionChanged) -> Iterable[Event]:
        """End a trade, begin one, or both. An add that fills after its trade has ended begins another.

        The late rest of a trade's first entry is not remembered: its situation has been counted.
        """
        state, k = self.state, self.index_of[event.instrument]
        trip, entry = state.trips[k], state.entries[k]
        side, pnl = trip.side, trip.book(event)
        closed = [self._close(event, entry, side, pnl)] if entry and pnl is not None else []
        order = self._orders.known(event.order)
        if trip.side != side:
            opens = order is not None and order.role == "entry" and trip.side != 0
            entry = state.entries[k] = state.approved.pop(order.approval, None) if order and opens else None
        elif order and order.adds and all(each.approval != order.approval for each in self._orders.under_way(k)):
            state.approved.pop(order.approval, None)
        if entry:
            entry.opened_at = entry.opened_at or event.observed_at
            entry.notional = max(entry.notional, magnitude(self._portfolio.state.positions[k].cost))
        return closed

    def _close(self, event: PositionChanged, entry: Entry, side: int, pnl: Decimal) -> TradeClosed:
        totals = self.state.totals
        trade = self.emit(
            TradeClosed,
            event,
            event.instrument,
            instrument=event.instrument,
            number=self.state.closed.count + 1,
            side="long" if side > 0 else "short",
            proposal=entry.proposal,
            opened_at=entry.opened_at,
            pnl=plain(pnl),
            return_pct=100.0 * float(pnl) / float(entry.notional) if entry.notional else 0.0,
            situation=entry.situation,
        )
        self.closed.add(trade)
        if pnl > ZERO:
            totals.wins, totals.won_pct = totals.wins + 1, totals.won_pct + trade.return_pct
        else:
            totals.losses, totals.lost_pct = totals.losses + 1, totals.lost_pct - trade.return_pct
        return trade
