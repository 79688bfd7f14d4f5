"""Proposes an entry again once what it has waited for is over: exits in other instruments, or other venues' bars.

Risk judges it anew, at the prices and limits of that moment. If the strategy no longer wants it, nothing is proposed.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.sizing import BAR_WAIT_NS, WAITING_FOR_BARS, WAITING_FOR_EXITS
from quorum.agents.common.snapshot import NEVER
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import TradeRejected


def on_trade_rejected(strategy: Strategy, event: TradeRejected) -> Iterable[Event]:
    """Note what an entry waits for."""
    state = strategy.state.waits
    if event.reason == WAITING_FOR_EXITS and event.instrument not in state.for_exits:
        state.for_exits.append(event.instrument)
    elif event.reason == WAITING_FOR_BARS and event.instrument not in state.for_bars:
        state.for_bars.append(event.instrument)
        state.due = event.observed_at + BAR_WAIT_NS
    return ()


def on_clock_ticked(strategy: Strategy, event: ClockTicked) -> Iterable[Event]:
    """Propose the entries that have waited for bars."""
    state = strategy.state.waits
    if event.observed_at < state.due:
        return ()
    waiting, state.for_bars, state.due = state.for_bars, [], NEVER
    return _propose(strategy, event, waiting)


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Propose the entries that have waited for exits once no exit is left to wait for.

    Until then, each is proposed at its next bar. The entry of a reversal also waits for an exit at another venue.
    """
    view, state, order = strategy.view, strategy.state.waits, strategy.view.orders.known(event.order)
    if order is None or order.role == "entry":
        return ()
    is_routed_exit = order.role == "exit" and len(strategy.listings[order.index]) > 1
    waiting = [event.instrument] if is_routed_exit and not event.quantity else []
    if state.for_exits and not any(view.awaited_exits(event.observed_at)):
        waiting, state.for_exits = waiting + state.for_exits, []
    return _propose(strategy, event, waiting)


def _propose(strategy: Strategy, cause: Event, instruments: list[str]) -> list[Event]:
    leads = dict.fromkeys(strategy.lead_of[name] for name in instruments)
    return [proposal for k in leads for proposal in close_gap(strategy, k, cause)]


def adapt(strategy: Strategy, before: Book) -> None:
    """Leave waiting entries to the next bar."""
    state = strategy.state.waits
    state.for_exits, state.for_bars, state.due = [], [], NEVER
