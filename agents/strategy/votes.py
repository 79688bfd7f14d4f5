"""Keeps the last consensus on each instrument until it expires. Positions stay when a vote is dropped."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.calendar import Clock
from quorum.agents.common.snapshot import NEVER
from quorum.agents.state.voting import is_voided, voting_setup
from quorum.agents.strategy.agent import Strategy
from quorum.agents.strategy.gap import close_gap
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.rollout import ModelStageChanged


def on_consensus_reached(strategy: Strategy, event: ConsensusReached) -> Iterable[Event]:
    """Store the vote, and propose a trade if the target needs one. Except in mode `advisory`, it is a new signal."""
    if event.weights is not None:
        return ()
    k, votes = strategy.index_of[event.instrument], strategy.state.votes
    votes.pop(event.instrument, None)
    votes[event.instrument] = event
    _schedule_expiry(strategy)
    strategy.view.changed.add(k)
    if strategy.book.strategy.mode != "advisory":
        strategy.lock(k, 0)
    return close_gap(strategy, k, event) if strategy.view.bars(k) > 0 else ()


def on_model_stage_changed(strategy: Strategy, event: ModelStageChanged) -> Iterable[Event]:
    """Drop every vote that rests on a model which no longer votes."""
    _drop(strategy, [name for name, vote in strategy.state.votes.items() if is_voided(vote, event)])
    return ()


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> Iterable[Event]:
    """Drop every vote that has expired."""
    if event.observed_at >= strategy.state.due:
        _drop(strategy, [name for name in strategy.state.votes if _expiry(strategy, name) <= event.observed_at])
    return ()


def adapt(strategy: Strategy, before: Book) -> None:
    """Drop the votes on instruments that have left the book, or all if the voters or the method have changed."""
    is_same = voting_setup(before) == voting_setup(strategy.book)
    strategy.state.votes = {
        name: vote for name, vote in strategy.state.votes.items() if is_same and name in strategy.index_of
    }
    _schedule_expiry(strategy)


def _drop(strategy: Strategy, instruments: Iterable[str]) -> None:
    for name in instruments:
        del strategy.state.votes[name]
        strategy.view.changed.add(strategy.index_of[name])
    _schedule_expiry(strategy)


def _schedule_expiry(strategy: Strategy) -> None:
    """Ask for a clock tick when the first vote expires."""
    state, view = strategy.state, strategy.view
    oldest: dict[Clock, str] = {}
    for name in state.votes:
        oldest.setdefault(view.clocks[view.index_of[name]], name)
        if len(oldest) == len(view.distinct_clocks):
            break
    state.due = min([_expiry(strategy, name) for name in oldest.values()], default=NEVER)


def _expiry(strategy: Strategy, instrument: str) -> int:
    clock, lifetime = strategy.view.clocks[strategy.index_of[instrument]], strategy.book.strategy.bias_ttl_min
    return clock.after(strategy.state.votes[instrument].observed_at, lifetime * NS_PER_MIN)
