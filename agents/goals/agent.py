"""The goals agent turns what the strategy and the voters want into quantities, and tracks how far the book has got.

Receives:  targets, the results of votes, fills, ended orders and corporate actions. `risk` tells it what was approved.
Owns:      `state/goals.py`: each instrument's signals, its goal, and its open round trip with stop and take-profit.
Emits:     `PositionWanted`.
"""

from __future__ import annotations

from quorum.agents.desk import Desk, Holding
from quorum.agents.goals import adoption, authors, exits, manual, progress, restating, rolls
from quorum.agents.goals.authors import follow_schedule as on_auction
from quorum.agents.goals.authors import record_targets as on_targets
from quorum.agents.goals.authors import record_weights as on_weights
from quorum.agents.goals.authors import voted_weights
from quorum.agents.goals.following import note_price as on_market_data
from quorum.agents.goals.levels import is_tighter, keep_stop, move_stop, wanted_stop
from quorum.agents.goals.progress import follow_adjustment as on_adjustment
from quorum.agents.goals.progress import follow_fill as on_fill
from quorum.agents.goals.sizer import needs_sizing, size_entries
from quorum.agents.state.consensus import voting_setup
from quorum.agents.state.orders import Order
from quorum.ledger.order_states import TOO_SMALL_ALONE
from quorum.ledger.position import sign
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.targets import TargetsStated

__all__ = [
    "accepts",
    "is_tighter",
    "keep_stop",
    "move_stop",
    "needs_sizing",
    "on_adjustment",
    "on_auction",
    "on_decision",
    "on_event",
    "on_fill",
    "on_instrument_settings",
    "on_market_data",
    "on_order_end",
    "on_restrictions",
    "on_targets",
    "on_weights",
    "size_entries",
    "voted_weights",
    "wanted_stop",
]


def accepts(desk: Desk, event: TargetsStated) -> bool:
    """Return whether a strategy's targets are valid and up to date. If they are not, alert that they are ignored."""
    problem = authors.objection(desk, event)
    if problem and event.targets:
        desk.refuse(f"the targets {event.id} were ignored: {problem}")
    return not problem


def on_event(desk: Desk, event: Event) -> None:
    """Take the result of a vote, a model's loss of its vote, or a corporate action. A failed vote causes no trade."""
    match event:
        case ConsensusReached():
            authors.record_vote(desk, event)
        case ConsensusFailed() if desk.now >= desk.received.votes_end_at:
            authors.expire_weights(desk)
        case ModelStageChanged():
            authors.void_votes(desk, event)
        case CorporateActionApplied():
            holding = desk.holdings[event.key]
            if event.action == "split":
                restating.split_goal(desk, holding, event)
            if event.held and not event.quantity:
                progress.follow_cash_out(desk, holding, sign(event.held))


def on_order_end(desk: Desk, holding: Holding, order: Order, reason: str) -> None:
    """Decide what becomes of the unfilled rest of an order that has ended. `reason` is the executor's, for a cancel."""
    if order.terms.role == "entry":
        progress.follow_end(desk, holding, order, reason)
    elif order.protects and reason == TOO_SMALL_ALONE:
        # It has triggered, but its part of the position is below the venue's minimum. An exit closes all of it.
        progress.give_up(desk, holding, -order.terms.side, "stop" if order.terms.role == "stop" else "take-profit")


def on_restrictions(desk: Desk, holding: Holding) -> None:
    """Stop wanting a position that the instrument will never allow again. A passing restriction keeps the goal."""
    is_short = holding.trade is not None and holding.trade.side < 0
    if is_short and not holding.instrument.shortable:  # it was opened under earlier settings
        progress.give_up(desk, holding, -1, "long only")
    if holding.constraints and holding.is_gone:
        progress.give_up_all(desk, holding, "gone")


def on_decision(desk: Desk, holding: Holding, *, is_up_to_date: bool) -> None:
    """Update an instrument's goal for the current time, price and vote.

    `is_up_to_date` is False while the book waits for a backlog, a bar or an answer. The exit rules then wait too.
    """
    progress.pass_time(desk, holding)
    if holding.trade and holding.trade.rolled:
        rolls.end_if_over(desk, holding, holding.trade)

    # Control passes from an operator to the vote or the strategy, and between those two.
    if holding.goal.author == "operator":
        manual.end_if_done(desk, holding)
    if desk.has_voters:
        authors.follow_vote(desk, holding)

    if desk.exits and is_up_to_date:
        exits.follow(desk, holding)
    if holding.goal.unit == "weight":
        adoption.size_late_reduction(desk, holding)


def on_instrument_settings(desk: Desk, holding: Holding, old: Book) -> None:
    """Adapt an instrument's goal to new settings. An open position keeps its stop and its take-profit."""
    progress.size_again(holding)
    restating.round_legs(desk, holding)
    if holding is holding.lead:
        _adapt_vote(desk, holding, old)

    # A goal ends with the setting that allowed its source.
    source = holding.goal.author
    ends_manual_trades = old.risk.manual_trades and not desk.book.risk.manual_trades
    if (source == "operator" and ends_manual_trades) or (source == "vote" and not desk.has_voters):
        authors.return_to_strategy(desk, holding)

    trade = holding.trade
    if trade is None:
        return
    if trade.managed:
        trade.managed.memories = {name: each for name, each in trade.managed.memories.items() if name in desk.exits}
    if _levels_of(old) != _levels_of(desk.book) or (desk.exits and not trade.managed):
        text = f"{holding.name}: the new exits apply to the next position; the open one keeps its stop and take-profit"
        desk.alert("warning", text, holding.name)


def _adapt_vote(desk: Desk, holding: Holding, old: Book) -> None:
    """Drop the last vote if the voters have changed. Otherwise give it the new lifetime, unless it has expired."""
    signal = holding.signal
    if voting_setup(old) != voting_setup(desk.book):
        signal.vote = None
    elif signal.vote:
        ends_at = holding.clock.after(signal.vote.observed_at, desk.book.strategy.bias_ttl_min * NS_PER_MIN)
        signal.vote_ends_at = ends_at if desk.now < signal.vote_ends_at else 0


def _levels_of(book: Book) -> tuple[float | None, ...]:
    """Return the settings that give a position its stop and its take-profit when it opens."""
    return book.exits.stop_pct, book.exits.take_profit_pct, book.strategy.stop_atr, book.strategy.take_profit_atr
