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
from quorum.schemas.events.decisions import TradeApproved, TradeRejected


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
    """Propose the entries whose wait for an exit risk has ended, and those that have waited long enough for bars."""
    state, constraint = strategy.state.waits, strategy.view.risk.constraint
    over = [name for name in state.for_exits if not constraint("refusal", name)]
    for name in over:
        state.for_exits.remove(name)
    if event.observed_at >= state.due:
        over, state.for_bars, state.due = over + state.for_bars, [], NEVER
    return _propose(strategy, event, over) if over else ()


def on_position_changed(strategy: Strategy, event: PositionChanged) -> Iterable[Event]:
    """Propose the second half of a reversal once its exit has closed the position at another venue."""
    order = strategy.view.orders.known(event.order)
    if event.quantity or order is None or order.role != "exit" or len(strategy.listings[order.index]) == 1:
        return ()
    return _propose(strategy, event, [event.instrument])


def on_trade_approved(strategy: Strategy, event: TradeApproved) -> Iterable[Event]:
    """Forget the wait of an entry that has gone out at a bar."""
    waiting, name = strategy.state.waits.for_exits, strategy.view.instruments[strategy.lead_of[event.instrument]]
    if name in waiting and not event.reduce_only:
        waiting.remove(name)
    return ()


def _propose(strategy: Strategy, cause: Event, instruments: list[str]) -> list[Event]:
    leads = dict.fromkeys(strategy.lead_of[name] for name in instruments)
    return [proposal for k in leads for proposal in close_gap(strategy, k, cause)]


def adapt(strategy: Strategy, before: Book) -> None:
    """Leave waiting entries to the next bar."""
    state = strategy.state.waits
    state.for_exits, state.for_bars, state.due = [], [], NEVER
