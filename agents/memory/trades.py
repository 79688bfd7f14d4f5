"""Follows each trade from its proposal to its last fill, and remembers how it ended.

A position that began without a proposal, or before the book kept its trades, has no situation and is not remembered.
"""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal

from quorum.agents.common.money import magnitude, plain
from quorum.agents.common.sizing import SIDE_OF
from quorum.agents.memory.agent import Memory, Opening, situation_now
from quorum.agents.memory.similar import similar, win_rate
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.trades import TradeClosed, TradesRecalled

MAX_PENDING = 256
"""Maximum number of undecided proposals, and of unfilled approvals, to keep besides one for each instrument."""


def on_trade_proposed(memory: Memory, event: TradeProposed) -> Iterable[Event]:
    """Keep the situation of an entry, which may have to wait for a person, and recall similar trades."""
    if event.target == "flat":
        return ()
    proposed, key = memory.state.trades.proposed, event.instrument
    situation = proposed[event.id] = situation_now(
        memory.view, memory.index_of[key], SIDE_OF[event.target], event.observed_at
    )
    if len(proposed) > MAX_PENDING + len(memory.book.instruments):
        del proposed[next(iter(proposed))]
    if memory.book.rag is None or event.adds:
        return ()
    neighbours = similar(memory.state.history, situation.vector, event.observed_at, memory.rag)
    rate = win_rate(neighbours, memory.rag)
    memory.state.trades.recalled = memory.emit(
        TradesRecalled, event, key, instrument=key, neighbours=neighbours, win_rate=rate
    )
    return (memory.state.trades.recalled,)


def on_trade_rejected(memory: Memory, event: TradeRejected) -> Iterable[Event]:
    """Forget the situation."""
    memory.state.trades.proposed.pop(event.proposal, None)
    return ()


def on_trade_approved(memory: Memory, event: TradeApproved) -> Iterable[Event]:
    """Keep the situation until the entry fills."""
    approved = memory.state.trades.approved
    if not event.reduce_only and (situation := memory.state.trades.proposed.pop(event.proposal, None)):
        approved[event.id] = Opening(proposal=event.proposal, situation=situation)
        if len(approved) > MAX_PENDING + len(memory.book.instruments):
            del approved[next(iter(approved))]
    return ()


def on_position_changed(memory: Memory, event: PositionChanged) -> Iterable[Event]:
    """End a trade, begin one, or both. An add that fills after its trade has ended begins another.

    The late rest of a trade's first entry is not remembered: its situation has been counted.
    """
    state, k = memory.state.trades, memory.index_of[event.instrument]
    accounts, entry = memory.view.portfolio, state.entries[k]
    trip, side, pnl = accounts.trades[k], accounts.side_before, accounts.trade_pnl
    closed = [_close(memory, event, entry, side, pnl)] if entry and pnl is not None else []
    order = memory.view.orders.known(event.order)
    if trip.side != side:
        opens = order is not None and order.role == "entry" and trip.side != 0
        entry = state.entries[k] = state.approved.pop(order.approval, None) if order and opens else None
    elif order and order.adds and all(each.approval != order.approval for each in memory.view.orders.in_flight(k)):
        state.approved.pop(order.approval, None)
    if entry and order and order.role == "entry":
        entry.opened_at = entry.opened_at or event.observed_at
        entry.notional = max(entry.notional, magnitude(memory.view.holding(k).cost))
    return closed


def _close(memory: Memory, event: PositionChanged, entry: Opening, side: int, pnl: Decimal) -> TradeClosed:
    trade = memory.emit(
        TradeClosed,
        event,
        event.instrument,
        instrument=event.instrument,
        number=memory.state.trades.closed.count + 1,
        side="long" if side > 0 else "short",
        proposal=entry.proposal,
        opened_at=entry.opened_at,
        pnl=plain(pnl),
        return_pct=100.0 * float(pnl) / float(entry.notional) if entry.notional else 0.0,
        situation=entry.situation,
    )
    memory.state.history.add(trade)
    return trade
