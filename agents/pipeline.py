"""The whole flow on one page: who handles which event, and in which order.

    market ─▶ voting ─▶ strategy ─▶ risk ─▶ orders ─▶ portfolio

`gap.close_gap` proposes a trade, `decisions.on_trade_proposed` judges it, `lifecycle.on_trade_approved` orders it.

An event goes to every handler in its row. Each answer is then dispatched in the same way, with everything that follows
from it, before the next. A handler runs as the agent whose package it is in.
A row may name just a module or class: in the row `OrderFilled`, `gap` means `gap.on_order_filled`.
A handler sees what earlier ones have written. So breakers come before whatever proposes, and `exits` after the orders.
`breakers_first` adds the `HANDLERS` of the breakers' modules. `state.optional` says what a book leaves out.

Ticks and bars bypass the table, as most cause no event. For one that does, `Desk.apply_row` takes these steps:
1. It updates prices, indicators and rolling windows.
2. It calls the strategy: `rule.answer`, `rolls.on_bar`, `gap.on_bar`, `weights.on_bar`.
3. It calls the breakers, `losses.on_row` and `rolling.on_row`, and only then dispatches the answers of both.
4. It calls `exits.on_price`, and then `LAST`.
"""

from __future__ import annotations

from quorum.agents.market import actions as market_actions
from quorum.agents.market import ingestion
from quorum.agents.market.agent import Market
from quorum.agents.memory import lessons, trades
from quorum.agents.orders import actions as order_actions
from quorum.agents.orders import lifecycle, schedules, stops
from quorum.agents.orders.agent import Orders
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk import actions as risk_actions
from quorum.agents.risk import closes, constraints, custom, decisions, expiry, recheck, scaling, universe, widening
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers import board, breakers_first, faults, fills, losses, rolling
from quorum.agents.rollout import rounds
from quorum.agents.rollout.agent import Rollout
from quorum.agents.state.agent import Gates, Handler, by_name
from quorum.agents.strategy import actions as strategy_actions
from quorum.agents.strategy import exits, gap, ladders, locks, manual, model, rolls, rule, votes, waits, weights
from quorum.agents.voting import actions as voting_actions
from quorum.agents.voting import consensus, documents, outcomes, parts, questions, screen
from quorum.schemas.events import control, execution

# fmt: off
GATES: Gates = {control.Command: Risk.refuse, execution.Booking: faults.unbookable}
"""Risk sees these inputs first. Unless it returns None, its answers replace those of the handlers."""
_ENDED = (lifecycle.on_order_ended, faults.check_stops, manual.on_progress, exits.on_order_ended,
    weights.on_order_ended, ladders.on_order_ended, expiry.on_progress)
HANDLERS: dict[str, tuple[Handler, ...]] = breakers_first(by_name({
    "TweetPosted": (ingestion, questions),
    "NewsPublished": (ingestion, questions),
    "NewsVetted": (Market, questions, rule),
    "NewsDiscarded": (questions,), "AnalysisRequested": (questions,),
    "TextAccepted": (ingestion.on_text_reviewed,), "TextRejected": (ingestion.on_text_reviewed,),
    "HistoryGiven": (Market, parts, rule, model.on_started),
    "SeriesPublished": (parts.on_published, rule.on_published),
    "FundingSettled": (parts.on_published, rule.on_published),
    "PassagesRetrieved": (documents,),
    "QuestionAsked": (rounds, screen, consensus),
    "VerdictGiven": (rounds.on_verdict, screen.on_answer, consensus.on_answer, outcomes.on_opinion, parts),
    "VerdictFailed": (screen.on_answer, consensus.on_answer),
    "QuestionScreened": (consensus, constraints.on_vote),
    "OutcomeMeasured": (consensus, parts),
    "ConsensusReached": (losses.on_vote, constraints.on_vote, votes, weights, decisions, lifecycle,
        outcomes.on_opinion),
    "ConsensusFailed": (losses.on_vote, constraints.on_vote, weights),
    "ModelStageChanged": (consensus, votes),
    "PositionPredicted": (model,), "PredictionFailed": (model,), "RuleFailed": (faults,),
    "PositionWanted": (constraints, gap),
    "WeightsWanted": (decisions, constraints.on_room_made, scaling),
    "IncreasesProposed": (scaling,), "PortfolioScaled": (weights, lifecycle.cancel_overruled),
    "TradeRequested": (manual,), "UnlockRequested": (locks,), "WriteOffRequested": (lifecycle,),
    "TradeWithdrawn": (manual, decisions, lifecycle),
    "TradeProposed": (trades, custom, decisions, ladders),
    "StopProposed": (widening,), "StopApproved": (exits,),
    "ConfirmationRequested": (constraints,),
    "TradeConfirmed": (custom.check, decisions), "TradeDeclined": (decisions,),
    "TradeRejected": (ladders, rule, model, gap, weights, constraints, trades, custom, exits, rolls),
    "TradeApproved": (trades, recheck, constraints, weights, lifecycle, schedules, manual, ladders, exits),
    "ScheduleEnded": (manual.on_progress, exits.on_progress, ladders.on_progress),
    "OrderAccepted": (lifecycle.on_venue_answer, exits.on_progress),
    "OrderRejected": (constraints, *_ENDED),
    "OrderCanceled": (*_ENDED, waits, rolls), "OrderExpired": _ENDED,
    "OrderFilled": (faults, gap, schedules, lifecycle.on_venue_answer, Portfolio, exits, ladders, stops, expiry),
    "PositionAdjusted": (faults, Portfolio, gap, stops),
    "ActionTaken": (faults, strategy_actions, market_actions),
    "ActionApplied": (market_actions, voting_actions, rounds, strategy_actions, risk_actions, Portfolio, decisions,
        order_actions),
    "FundingPaid": (Portfolio,),
    "PositionChanged": (faults, losses, trades, constraints, waits, rule, model, gap, custom.check,
        lifecycle.cancel_unhedged, lifecycle, schedules, lifecycle.close_surplus, faults.check_stops, weights,
        manual.on_progress, rolls, expiry.on_progress, exits.on_progress, ladders),
    "TradeClosed": (Portfolio, lessons),
    "BreakerTripped": (lifecycle, gap),
    "BreakerReset": (constraints.on_room_made, gap, ladders.on_room_made),
    "DifferenceFound": (faults,), "OtherHoldingChanged": (faults,),
    "BacklogFound": (questions, faults),
    "BookPaused": (constraints, lifecycle.on_halted),
    "KillSwitchPulled": (constraints, gap, decisions, lifecycle.on_halted),
    "BookResumed": (rolling, board, weights, rule, ladders.on_room_made, model, custom, constraints, lifecycle),
    "RulesChanged": (constraints.on_room_made, constraints, lifecycle, ladders.on_room_made),
    "RulesProposed": (constraints,),
    "BookChanged": (Rollout, model.on_started, votes.on_time, gap, lessons, decisions, lifecycle, expiry.on_time,
        rolls.on_time, closes.on_time, gap.on_day_end, exits, market_actions, universe.on_time, gap.close_leavers,
        rule.on_joined, ladders.on_room_made, rule),
    "PromotionRequested": (Rollout,), "DemotionRequested": (Rollout,),
    "ReviewRequested": (lessons,),
    "LessonApproved": (lessons,), "LessonDismissed": (lessons,),
    "ClockTicked": (rule.on_overdue, universe.on_time, lifecycle.cancel_leavers, gap.close_leavers, rule.on_joined,
        outcomes.start, rounds, documents, questions, fills.on_overdue, losses, board, faults, recheck,
        lifecycle.cancel_oversized, constraints, waits, screen, consensus, rule, model, votes.on_time, lessons, custom,
        decisions, schedules, Portfolio, expiry.on_time, rolls.on_time, closes.on_time, gap.on_day_end, exits, ladders,
        outcomes, weights),
}))
LAST = rolls.drop_unwanted, ladders.follow, stops.follow, schedules.advance, rule.show_book, gap.set_wake
"""These run last if a journal entry has changed an instrument. They start over whenever one of them emits something."""
ADAPT = (Market.adapt, Rollout.adapt, questions.adapt, screen.adapt, consensus.adapt, rolling.adapt, losses.adapt,
    custom.adapt, Risk.adapt, rule.adapt, weights.adapt, votes.adapt, manual.adapt, lessons.adapt, Orders.adapt,
    documents.adapt, rolls.adapt, Portfolio.adapt)
"""Adjust a state that was saved under other settings. The portfolio books a deposit last."""
# fmt: on
