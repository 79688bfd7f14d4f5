"""Proposes a routed entry again once what it has waited for is over: the other venues' bars, or the exit elsewhere."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.sizing import BAR_WAIT_NS, WAITING_FOR_BARS
from quorum.agents.common.snapshot import NEVER
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeRejected


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Wait for the other venues' bars."""
    state = strategy.state.routing
    if event.reason == WAITING_FOR_BARS and event.instrument not in state.waiting:
        state.waiting.append(event.instrument)
        state.due = event.observed_at + BAR_WAIT_NS
    return ()


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """Propose the entries that have waited, if the strategy still wants them."""
    state = strategy.state.routing
    if event.observed_at < state.due:
        return ()
    waiting, state.waiting, state.due = state.waiting, [], NEVER
    return [proposal for name in waiting for proposal in close_gap(strategy, strategy.lead_of[name], event)]


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Propose the second half of a reversal once its exit has closed the position at another venue."""
    order = strategy.view.orders.known(event.order)
    if event.quantity or order is None or order.role != "exit" or len(strategy.listings[order.index]) == 1:
        return ()
    return close_gap(strategy, strategy.lead_of[event.instrument], event)


def adapt(strategy: Strategy, before: Book) -> None:
    """Leave waiting entries to the next bar."""
    strategy.state.routing.waiting, strategy.state.routing.due = [], NEVER
