"""The goals stage turns what the strategy and the voters want into quantities, and tracks how far the book has got.

Receives:  targets, the results of votes, fills, ended orders and corporate actions. `risk` tells it what was approved.
Owns:      `state/goals.py`: each instrument's signals, its goal, and its open round trip with stop and take-profit.
Emits:     `PositionWanted`.
"""

from quorum.agents.desk import Desk
from quorum.agents.goals import adoption, conversions, exits, manual, progress, rolls, sources, validation
from quorum.agents.goals.fills import keep_taken_over, on_fill
from quorum.agents.goals.following import on_market_data
from quorum.agents.goals.levels import holding_levels, is_tighter, keep_stop, move_stop, passed_level, wanted_stop
from quorum.agents.goals.progress import is_exit_final, on_adjustment
from quorum.agents.goals.sizer import needs_sizing, size_entries
from quorum.agents.goals.sources import on_auction, on_targets, on_weights, voted_weights
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import voting_setup
from quorum.agents.state.goals import Trade
from quorum.agents.state.orders import Order
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.order_states import TRIGGERED_LOT_TOO_SMALL
from quorum.ledger.position import sign
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.rollout import ModelStageChanged
from quorum.schemas.events.targets import TargetsStated

__all__ = [
    "accepts",
    "holding_levels",
    "is_exit_final",
    "is_tighter",
    "keep_stop",
    "keep_taken_over",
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
    "passed_level",
    "size_entries",
    "voted_weights",
    "wanted_stop",
]


def accepts(desk: Desk, event: TargetsStated) -> bool:
    """Return whether a strategy's targets are valid and up to date. If they are not, alert that they are ignored."""
    problem = validation.why_refused(desk, event)
    if problem and event.targets:
        desk.refuse("targets_refused", targets=event.id, reason=problem)
    return not problem


def on_event(desk: Desk, event: Event) -> None:
    """Apply the result of a vote, a model's loss of its vote, or a corporate action to the goals."""
    match event:
        case ConsensusReached():
            sources.record_vote(desk, event)
        case ConsensusFailed() if desk.now >= desk.target_watermarks.weights_expire_at:
            # A failed vote causes no trade. But nothing has replaced the last voted weights, and they are too old.
            sources.expire_weights(desk)
        case ModelStageChanged():
            sources.void_votes(desk, event)
        case CorporateActionApplied():
            instrument = desk.instruments[event.key]
            if event.action == "split":
                conversions.split_goal(desk, instrument, event)

            position_before = event.held
            position_after = event.quantity
            if position_before and not position_after:
                progress.on_cash_out(desk, instrument, sign(position_before))


def on_order_end(desk: Desk, instrument: InstrumentState, order: Order, reason: str) -> None:
    """Decide what becomes of the unfilled rest of an order that has ended. `reason` is the executor's, for a cancel."""
    if order.params.role == "entry":
        progress.on_entry_end(desk, instrument, order, reason)
    elif order.protects and reason == TRIGGERED_LOT_TOO_SMALL:
        # A stop or take-profit has triggered, but its lot is below the venue's minimum. An exit closes the position.
        progress.close_and_lock_side(
            desk, instrument, -order.params.side, "stop" if order.params.role == "stop" else "take-profit"
        )


def on_restrictions(desk: Desk, instrument: InstrumentState) -> None:
    """Stop wanting a position that the instrument will never allow again. A passing restriction keeps the goal."""
    is_short = instrument.trade is not None and instrument.trade.side < 0
    if is_short and not instrument.spec.shortable:  # it was opened under earlier settings
        progress.close_and_lock_side(desk, instrument, -1, "long only")
    if instrument.restrictions and instrument.is_gone:
        progress.close_and_lock_both_sides(desk, instrument, "gone")


def on_decision(desk: Desk, instrument: InstrumentState, *, is_up_to_date: bool) -> None:
    """Update an instrument's goal for the current time, price and vote.

    `is_up_to_date` is False while the book waits for a backlog, a bar or an answer. The exit rules then wait too.
    """
    target = instrument.goal.target
    has_expiring_entries = instrument.goal.entries_expire_at < NEVER
    has_time_limit = target and target.until
    if has_expiring_entries or has_time_limit:
        progress.apply_deadlines(desk, instrument)
    if instrument.trade and instrument.trade.pending_roll:
        rolls.protect_pending_roll(desk, instrument, instrument.trade)

    # Control passes from an operator to the vote or the strategy, and between those two.
    if instrument.goal.source == "operator":
        manual.end_if_done(desk, instrument)
    if desk.has_voters:
        sources.apply_vote(desk, instrument)

    if desk.exits_in_use and is_up_to_date:
        exits.apply_exit_rules(desk, instrument)

    # A sale down to a portfolio weight may have had to wait. What is to remain then follows the latest prices.
    if instrument.goal.unit == "weight":
        adoption.resize_unsent_reduction(desk, instrument)


def on_instrument_settings(desk: Desk, instrument: InstrumentState, old_book: Book) -> None:
    """Adapt an instrument's goal to new settings. An open position keeps its stop and its take-profit."""
    # The limits and the tick size may have changed.
    progress.reset_entry_sizes(instrument)
    conversions.round_legs(instrument, desk.now)
    if instrument is instrument.primary:  # a symbol's listings share one vote
        _adapt_vote(desk.book, instrument, old_book, desk.now)

    # A goal ends with the setting that allowed its source.
    source = instrument.goal.source
    ends_manual_trades = old_book.risk.manual_trades and not desk.book.risk.manual_trades
    if (source == "operator" and ends_manual_trades) or (source == "vote" and not desk.has_voters):
        sources.return_to_strategy(desk, instrument)

    if instrument.trade is not None:
        _adapt_open_trade(desk, instrument.name, instrument.trade, old_book)


def _adapt_open_trade(desk: Desk, instrument_name: str, trade: Trade, old_book: Book) -> None:
    """Apply new exit settings to an open position, and warn if some of them can only apply to the next one."""
    # Exit rules that are now off lose what they have stored about the position.
    if trade.exit_state:
        memories = trade.exit_state.memories
        trade.exit_state.memories = {
            setting: memory for setting, memory in memories.items() if setting in desk.exits_in_use
        }

    # A position gets its levels and its exit state when it opens, so the user must know that these do not change.
    lacks_exit_state = desk.exits_in_use and not trade.exit_state
    if _level_settings(old_book) != _level_settings(desk.book) or lacks_exit_state:
        desk.alert("exits_apply_later", instrument_name, instrument=instrument_name)


def _adapt_vote(book: Book, instrument: InstrumentState, old_book: Book, now: int) -> None:
    """Drop the last vote if the voters have changed. Otherwise give it the new lifetime, unless it has expired."""
    signal = instrument.signal
    if voting_setup(old_book) != voting_setup(book):
        signal.vote = None
    elif signal.vote:
        ends_at = instrument.clock.after(signal.vote.observed_at, book.strategy.bias_ttl_min * NS_PER_MIN)
        signal.vote_ends_at = ends_at if now < signal.vote_ends_at else 0


def _level_settings(book: Book) -> tuple[float | None, ...]:
    """Return the settings that give a position its stop and its take-profit when it opens."""
    return book.exits.stop_pct, book.exits.take_profit_pct, book.strategy.stop_atr, book.strategy.take_profit_atr
