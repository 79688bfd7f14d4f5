"""Closes futures before they expire, and rolls their positions into the next contract.

A roll is an exit and then an ordinary proposal, so every limit applies and the book never holds both contracts.
"""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents import features as f
from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.features import Features
from quorum.agents.orders import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.crossing import would_keep
from quorum.agents.rules.money import ZERO, divide, magnitude, multiply, plain
from quorum.agents.strategy import MANUAL, Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised


class Roll(NamedTuple):
    """A position as it was when the book began to close it."""

    quantity: Decimal
    has_stop: bool
    is_manual: bool


class ExpiryState(State, kw_only=True):
    """`due` is the time at which the next future is closed."""

    expiring: list[str]
    """Futures that have reached that time."""
    rolls: dict[str, Roll]
    """Those of them whose position is still closing."""


class Expiry(Agent[ExpiryState]):
    """Keeps the strategy to the current contract."""

    name = "expiry"

    def __init__(
        self, book: Book, features: Features, strategy: Strategy, orders: Orders, portfolio: Portfolio
    ) -> None:
        """Start with the first contract of each chain. The first clock tick skips those that have expired."""
        super().__init__(book, ExpiryState(expiring=[], rolls={}))
        self._features, self._strategy, self._orders, self._portfolio = features, strategy, orders, portfolio
        self._closes_at = {each.id: each.closes_at for each in book.instruments if each.expiry}
        self._restored()

    def _restored(self) -> None:
        expiring, rolls = self.state.expiring, self.state.rolls
        current = (each for each in self.book.instruments if each.id not in expiring or each.id in rolls)
        later = {each.roll_to: f"{each.id} is still the current contract" for each in current if each.roll_to}
        self._strategy.keep_out(self.name, later | dict.fromkeys(expiring, "the contract is about to expire"))

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the time, and for the end of a position."""
        return {ClockTicked: self.on_time, BookChanged: self.on_time, PositionChanged: self.on_position_changed}

    def on_time(self, event: ClockTicked | BookChanged) -> list[Event]:
        """Close the futures whose time has come. The strategy keeps trying until they are closed."""
        state, now, before = self.state, event.observed_at, self.state.expiring
        state.due = min((at for at in self._closes_at.values() if at > now), default=NEVER)
        state.expiring = [name for name, at in self._closes_at.items() if at <= now]
        if state.expiring == before:
            return []
        state.rolls = {name: roll for name, roll in state.rolls.items() if name in state.expiring}
        new = {name: self.index_of[name] for name in state.expiring if name not in before}
        for name, k in new.items():
            if held := self._portfolio.quantity(k):
                has_stop = any(
                    order.index == k and order.role == "stop" for order in self._orders.state.working.values()
                )
                state.rolls[name] = Roll(held, has_stop, bool(self._strategy.state.signals.item(k, MANUAL)))
        self._restored()
        return [answer for k in new.values() for answer in self._strategy.propose(k, event)]

    def on_position_changed(self, event: PositionChanged) -> list[Event]:
        """Propose the position in the next contract once the old one is closed, or say why not."""
        if event.quantity or event.key not in self.state.rolls:
            return []
        roll, successor = self.state.rolls.pop(event.key), self.book.instruments[self.index_of[event.key]].roll_to
        self._restored()
        if not successor:
            return []
        rolled = self._rolled(event, roll, self.index_of[successor])
        if isinstance(rolled, str):
            text = f"{event.key} was closed, but not rolled into {successor}: {rolled}"
            rolled = self.emit(AlertRaised, event, event.key, severity="warning", text=text)
        return [rolled]

    def _rolled(self, event: PositionChanged, roll: Roll, k: int) -> Event | str:
        """Return the proposal for the `k`-th instrument, no larger than the old position, or why there is none."""
        strategy, rows, side = self._strategy, self._features.state.rows, 1 if roll.quantity > ZERO else -1
        if roll.is_manual:
            return "it was a manual trade; request it again"
        if self._orders.side_protected_by(event.order):
            return "its stop or target was reached first"
        if rows.item(k, f.BARS) < self.book.features.atr:
            return "that contract has too few bars; check its feed"
        if not would_keep(k, side, rows, strategy.state.signals, strategy.rules):
            return "the strategy would close that position at once"
        proposal = strategy.proposal(event, k, side, f"roll from {event.key}")
        if roll.has_stop and not (proposal.stop_price or proposal.stop_distance):
            return "the new position would have no stop; set strategy.stop_atr"
        old, new = self.book.instruments[self.index_of[event.key]], self.book.instruments[k]
        most = divide(multiply(magnitude(roll.quantity), old.multiplier), new.multiplier)
        return replace(proposal, conviction=1.0, max_quantity=plain(most))
