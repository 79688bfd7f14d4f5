"""Keeps the last consensus on each instrument until it expires. Positions stay when a vote is dropped."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.records import BARS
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
    """Take the vote as the bias, and close the gap. Except in mode `advisory`, a vote is a new signal."""
    k, votes = strategy.index_of[event.instrument], strategy.state.votes
    votes.pop(event.instrument, None)
    votes[event.instrument] = event
    _drop(strategy, ())
    strategy.view.changed.add(k)
    if strategy.book.strategy.mode != "advisory":
        strategy.lock(k, 0)
    return close_gap(strategy, k, event) if strategy.view.market.rows.item(k, BARS) > 0 else ()


def on_model_stage_changed(strategy: Strategy, event: ModelStageChanged) -> Iterable[Event]:
    """Drop every vote that rests on a model which no longer votes."""
    _drop(strategy, [name for name, vote in strategy.state.votes.items() if is_voided(vote, event)])
    return ()


def on_time(strategy: Strategy, event: ClockTicked | BookChanged) -> Iterable[Event]:
    """Drop every vote that has expired."""
    if event.observed_at >= strategy.state.due:
        oldest = event.observed_at - strategy.book.strategy.bias_ttl_min * NS_PER_MIN
        _drop(strategy, [name for name, vote in strategy.state.votes.items() if vote.observed_at <= oldest])
    return ()


def adapt(strategy: Strategy, before: Book) -> None:
    """Drop the votes on instruments that have left the book, or all if the voters or the method have changed."""
    is_same = voting_setup(before) == voting_setup(strategy.book)
    strategy.state.votes = {
        name: vote for name, vote in strategy.state.votes.items() if is_same and name in strategy.index_of
    }
    _drop(strategy, ())


def _drop(strategy: Strategy, instruments: Iterable[str]) -> None:
    """Drop these votes, and ask for a clock tick when the oldest of the others expires."""
    state = strategy.state
    for name in instruments:
        del state.votes[name]
        strategy.view.changed.add(strategy.index_of[name])
    oldest = next(iter(state.votes.values()), None)
    state.due = oldest.observed_at + strategy.book.strategy.bias_ttl_min * NS_PER_MIN if oldest else NEVER
