"""The whole flow on one page: who handles which event, and in which order.

    market ─▶ voting ─▶ strategy ─▶ risk ─▶ orders ─▶ portfolio

An event goes to every handler in its row. Each answer is then dispatched in the same way, with everything that follows
from it, before the next. A handler runs as the agent whose package it is in. Market data goes to `desk.apply_row`.
A handler sees what earlier ones have written. So breakers come before whatever proposes, and `exits` after the orders.
`breakers_first` adds the `HANDLERS` of each module that the table in `schemas.book.breakers` names.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorum.agents.market import actions as market_actions
from quorum.agents.market import ingestion
from quorum.agents.market.agent import Market
from quorum.agents.memory import lessons, trades
from quorum.agents.orders import actions as order_actions
from quorum.agents.orders import lifecycle, schedules, stops
from quorum.agents.orders import recheck as cancels
from quorum.agents.orders import universe as order_universe
from quorum.agents.orders.agent import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk import actions as risk_actions
from quorum.agents.risk import closes, constraints, custom, decisions, expiry, recheck, scaling, universe, widening
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers import board, faults, losses, rolling, windows
from quorum.agents.risk.breakers.table import IF_SET, breakers_first
from quorum.agents.rollout import rounds
from quorum.agents.rollout.agent import Rollout
from quorum.agents.state.agent import Handler
from quorum.agents.strategy import actions as strategy_actions
from quorum.agents.strategy import (
    daytrading,
    exits,
    gap,
    ladders,
    manual,
    model,
    rolls,
    rule,
    series,
    votes,
    waits,
    weights,
)
from quorum.agents.strategy import universe as strategy_universe
from quorum.agents.voting import accuracy, consensus, documents, outcomes, parts, questions, screen
from quorum.agents.voting import actions as voting_actions
from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of
from quorum.schemas.events import control, execution

# fmt: off
GATES: dict[Any, Callable[..., Any]] = {control.Command: Risk.refuse, execution.Booking: faults.unbookable}
"""Risk sees these inputs first. Unless it returns None, its answers replace those of the handlers."""
_ENDED = (lifecycle.on_order_ended, faults.check_stops, manual.on_progress, exits.on_order_ended,
    weights.on_order_ended, ladders.on_order_ended)
HANDLERS: dict[str, tuple[Handler, ...]] = breakers_first({
    "TweetPosted": (ingestion.on_tweet_posted, questions.on_tweet_posted),
    "NewsPublished": (ingestion.on_news_published, questions.on_news_published),
    "NewsVetted": (Market.on_news_vetted, questions.on_news_vetted, rule.on_news_vetted),
    "NewsDiscarded": (questions.on_news_discarded,), "AnalysisRequested": (questions.on_analysis_requested,),
    "TextAccepted": (ingestion.on_text_reviewed,), "TextRejected": (ingestion.on_text_reviewed,),
    "HistoryGiven": (Market.on_history_given, parts.on_history_given, rule.on_history_given, model.on_started),
    "SeriesPublished": (parts.on_published, series.on_published),
    "FundingSettled": (parts.on_published, series.on_published),
    "PassagesRetrieved": (documents.on_passages_retrieved,),
    "QuestionAsked": (rounds.on_question_asked, screen.on_question_asked, consensus.on_question_asked),
    "VerdictGiven": (rounds.on_verdict, screen.on_answer, consensus.on_answer, outcomes.on_opinion,
        parts.on_verdict_given),
    "VerdictFailed": (screen.on_answer, consensus.on_answer),
    "QuestionScreened": (consensus.on_question_screened,),
    "OutcomeMeasured": (accuracy.on_outcome_measured, parts.on_outcome_measured),
    "ConsensusReached": (losses.on_vote, votes.on_consensus_reached, weights.on_consensus_reached, outcomes.on_opinion),
    "ConsensusFailed": (losses.on_vote, weights.on_consensus_failed),
    "ModelStageChanged": (consensus.on_model_stage_changed, votes.on_model_stage_changed),
    "PositionPredicted": (model.on_position_predicted,),
    "PredictionFailed": (model.on_prediction_failed,), "RuleFailed": (faults.on_rule_failed,),
    "PositionWanted": (constraints.on_position_wanted, gap.on_position_wanted),
    "WeightsWanted": (decisions.on_weights_wanted, constraints.on_room_made, scaling.on_weights_wanted),
    "IncreasesProposed": (scaling.on_increases_proposed,), "PortfolioScaled": (weights.on_portfolio_scaled,),
    "TradeRequested": (manual.on_trade_requested,), "WriteOffRequested": (lifecycle.on_write_off_requested,),
    "TradeWithdrawn": (manual.on_trade_withdrawn, decisions.on_trade_withdrawn, lifecycle.on_trade_withdrawn),
    "TradeProposed": (trades.on_trade_proposed, custom.on_trade_proposed, decisions.on_trade_proposed,
        ladders.on_trade_proposed),
    "StopProposed": (widening.on_stop_proposed,), "StopApproved": (exits.on_stop_approved,),
    "ConfirmationRequested": (constraints.on_confirmation_requested,),
    "TradeConfirmed": (custom.check, decisions.on_trade_confirmed), "TradeDeclined": (decisions.on_trade_declined,),
    "TradeRejected": (ladders.on_trade_rejected, rule.on_trade_rejected, model.on_trade_rejected, gap.on_trade_rejected,
        weights.on_trade_rejected, constraints.on_trade_rejected, trades.on_trade_rejected, custom.on_trade_rejected,
        exits.on_trade_rejected),
    "TradeApproved": (trades.on_trade_approved, recheck.on_trade_approved, constraints.on_trade_approved,
        weights.on_trade_approved, lifecycle.on_trade_approved, schedules.on_trade_approved, manual.on_trade_approved,
        ladders.on_trade_approved, exits.on_trade_approved),
    "ScheduleEnded": (manual.on_progress, exits.on_progress, ladders.on_progress),
    "OrderAccepted": (lifecycle.on_venue_answer, exits.on_progress),
    "OrderRejected": (constraints.on_order_rejected, *_ENDED),
    "OrderCanceled": (*_ENDED, waits.on_order_canceled), "OrderExpired": _ENDED,
    "OrderFilled": (faults.on_order_filled, gap.on_order_filled, schedules.on_order_filled, lifecycle.on_venue_answer,
        Portfolio.on_order_filled, exits.on_order_filled, ladders.on_order_filled, stops.on_order_filled,
        expiry.on_order_filled),
    "PositionAdjusted": (faults.on_position_adjusted, Portfolio.on_position_adjusted, gap.on_position_adjusted,
        stops.on_position_adjusted),
    "ActionTaken": (faults.on_action_taken, strategy_actions.on_action_taken, market_actions.on_action_taken),
    "ActionApplied": (market_actions.on_action_applied, voting_actions.on_action_applied, rounds.on_action_applied,
        strategy_actions.on_action_applied, risk_actions.on_action_applied, Portfolio.on_action_applied,
        decisions.on_action_applied, order_actions.on_action_applied),
    "FundingPaid": (Portfolio.on_funding_paid,),
    "PositionChanged": (faults.on_position_changed, losses.on_position_changed, trades.on_position_changed,
        constraints.on_position_changed, waits.on_position_changed, rule.on_position_changed, model.on_position_changed,
        gap.on_position_changed, custom.check, lifecycle.cancel_unhedged, lifecycle.on_position_changed,
        schedules.on_position_changed, lifecycle.close_surplus, faults.check_stops, weights.on_position_changed,
        manual.on_progress, rolls.on_position_changed, expiry.on_position_changed, exits.on_progress,
        ladders.on_position_changed),
    "TradeClosed": (Portfolio.on_trade_closed, lessons.on_trade_closed),
    "BreakerTripped": (lifecycle.on_breaker_tripped, gap.on_breaker),
    "BreakerReset": (constraints.on_room_made, gap.on_breaker, ladders.on_room_made),
    "DifferenceFound": (faults.on_difference_found,), "OtherHoldingChanged": (faults.on_other_holding_changed,),
    "BacklogFound": (questions.on_backlog_found, faults.on_backlog_found),
    "BookPaused": (constraints.on_book_paused, lifecycle.on_halted),
    "KillSwitchPulled": (constraints.on_kill_switch_pulled, gap.on_kill_switch_pulled, decisions.on_kill_switch_pulled,
        lifecycle.on_halted),
    "BookResumed": (rolling.on_book_resumed, board.on_book_resumed, weights.on_book_resumed, rule.on_book_resumed,
        ladders.on_room_made, model.on_book_resumed, custom.on_book_resumed, constraints.on_book_resumed,
        lifecycle.on_book_resumed),
    "RulesChanged": (constraints.on_room_made, constraints.on_rules_changed, lifecycle.on_rules_changed,
        ladders.on_room_made),
    "RulesProposed": (constraints.on_rules_proposed,),
    "BookChanged": (Rollout.on_book_changed, model.on_started, votes.on_time, gap.on_book_changed,
        lessons.on_book_changed, decisions.on_book_changed, lifecycle.on_book_changed, expiry.on_time, rolls.on_time,
        closes.on_time, daytrading.on_time, exits.on_book_changed, market_actions.on_book_changed, universe.on_time,
        strategy_universe.on_time, rule.on_joined, ladders.on_room_made, series.on_book_changed),
    "PromotionRequested": (Rollout.on_promotion_requested,), "DemotionRequested": (Rollout.on_demotion_requested,),
    "ReviewRequested": (lessons.on_review_requested,),
    "LessonApproved": (lessons.on_lesson_approved,), "LessonDismissed": (lessons.on_lesson_dismissed,),
    "ClockTicked": (rule.on_overdue, universe.on_time, order_universe.on_clock_ticked, strategy_universe.on_time,
        rule.on_joined, rounds.on_clock_ticked, documents.on_clock_ticked, questions.on_clock_ticked,
        board.on_clock_ticked,
        faults.on_clock_ticked, recheck.on_clock_ticked, cancels.on_clock_ticked, constraints.on_clock_ticked,
        waits.on_clock_ticked, screen.on_clock_ticked, consensus.on_clock_ticked, rule.on_clock_ticked,
        model.on_clock_ticked, votes.on_time, lessons.on_clock_ticked, custom.on_clock_ticked,
        decisions.on_clock_ticked, schedules.on_clock_ticked, Portfolio.on_clock_ticked, expiry.on_time, rolls.on_time,
        closes.on_time, daytrading.on_time, exits.on_clock_ticked, ladders.on_clock_ticked, outcomes.on_clock_ticked,
        weights.on_clock_ticked),
})
LAST: tuple[Handler, ...] = (ladders.follow, stops.follow, schedules.advance, rule.show_book, gap.set_wake)
"""Each runs until it answers nothing, once all else has followed from a journal entry that changed an instrument."""
ADAPT = (Market.adapt, Rollout.adapt, questions.adapt, screen.adapt, consensus.adapt, rolling.adapt, losses.adapt,
    custom.adapt, Risk.adapt, rule.adapt, weights.adapt, votes.adapt, manual.adapt, lessons.adapt, Orders.adapt,
    documents.adapt, Portfolio.adapt)
"""Adjust a state that was saved under other settings. The portfolio books a deposit last."""
ONLY_IF: dict[tuple[Any, ...], Callable[[Book], object]] = IF_SET | {
    (questions,): lambda book: book.analysts.models, (screen,): lambda book: book.analysts.screen,
    (parts,): lambda book: book.slots, (documents,): lambda book: book.retrieves,
    (accuracy,): lambda book: book.consensus.learns, (rounds,): lambda book: book.rollout.candidates,
    (rule,): lambda book: book.strategy.code and not model_of(book), (model,): model_of,
    (ladders,): lambda book: book.strategy.code and not book.has_portfolio, (weights,): lambda book: book.has_portfolio,
    (exits, stops): lambda book: book.exits.in_use or (book.strategy.code and not book.has_portfolio),
    (waits, recheck, cancels): lambda book: len(book.instruments) > 1 or book.strategy.code,
    (expiry, rolls): lambda book: any(each.expiry for each in book.instruments),
    (universe, order_universe, strategy_universe): lambda book: book.has_members,
    (closes, daytrading): lambda book: book.strategy.flat_before_close_min,
    (schedules,): lambda book: book.execution.style != "market", (trades,): lambda book: book.keeps_trades,
    (custom,): lambda book: book.risk.code, (rolling,): lambda book: book.breakers.uses(windows.ROLLING),
}
"""Modules that a book may have no use for. They then cost nothing, and forget their state."""
# fmt: on
