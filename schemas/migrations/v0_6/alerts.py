"""Finds the code of an alert that was stored with a sentence alone. These sentences are frozen with their releases."""

import re

_TRIPPED = r"\S+: the \w+ breaker tripped.* and "
_DESK_CODES = {
    # These come first, because the rest of them is free text.
    "paused by ": "paused",
    "kill switch pulled by ": "killed",
    "resumed by ": "resumed",
    "the pause has ended, but ": "only_pause_ended",
    "limits changed by ": "limits_changed",
    r"\S+: .*; nothing is opened until an operator resumes the book$": "halted",
    ".*Open positions keep their stops, but the rule no longer closes them": "strategy_failed",
    ".*Nothing is opened until you apply a corrected file": "risk_file_failed",
    # Breakers and the venue
    _TRIPPED + "closes positions": "breaker_closes_positions",
    _TRIPPED + "blocks entries": "breaker_blocks_entries",
    _TRIPPED + "holds entries": "breaker_holds_entries",
    _TRIPPED + "blocks nothing": "breaker_blocks_nothing",
    r"\w+ for order \S+, which has ended or is unknown": "stray_answer",
    r"\S+: the venue has ended \d+ exits": "exits_keep_failing",
    r"\S+: the \S+ was not moved to ": "level_not_moved",
    r"\S+: (the manual entry expired|an entry (of|expired|ended at)) ": "entry_unfilled",
    r"\S+: an order has filled after its end": "filled_after_end",
    r"\S+: someone else has traded \S+ That counts as the owner's": "owner_traded",
    r"\S+ is not taken over, because": "holding_past_level",
    r"\S+ is not taken over, so": "holding_not_taken_over",
    # The strategy, its targets and its exits
    "the strategy has not answered the last bar": "strategy_silent",
    "the strategy answers again": "strategy_answers_again",
    r"\S+: more risk is refused": "risk_file_silent",
    "the book has a backlog": "backlog",
    r"(\S+: )*an entry was missed": "entry_missed",
    r"\S+: a target was overtaken": "target_overtaken",
    r"\S+: a target is over two bars old": "target_late",
    r"\S+: an \w+ has missed the close": "close_missed",
    r"\S+: the ATR is not measured yet": "atr_not_measured",
    r"A position in \S+ has no stop, because a stop beside": "stop_awaits_fill",
    r"\S+: the new exits apply": "exits_apply_later",
    # Corporate actions
    r"\S+ now trades as ": "symbol_renamed",
    r"\S+: the \S+ of \S+ was not applied": "action_not_applied",
    r"\S+: the dividend of \S+ is booked": "dividend_after_fill",
    # Models
    "a question lacks passages": "passages_missing",
    "a question has no room for its second round": "second_round_too_long",
    r"\S+: the models disagree": "models_disagree",
    "a lesson against .* is in force": "lesson_in_force",
    "a lesson against .* waits for approval": "lesson_proposed",
    r"\S+ may be promoted": "model_promotable",
    r"\S+ has lost its vote": "model_lost_vote",
    r"\S+ is no longer asked": "model_stopped",
    # Commands
    ".* proposes to change ": "limits_proposed",
    ".* flat until the strategy's next signal": "kept_flat",
    ".* lets the strategy enter ": "unlocked",
}
_REFUSAL_CODES = {
    r"\w+ in the name of .* has no effect": "not_authorized",
    "rules not changed": "limits_refused",
    "nothing was proposed": "proposal_refused",
    "the book accepts no proposals": "proposals_off",
    "nothing was traded": "trade_refused",
    "confirmation ": "confirmation_refused",
    "request .* was not withdrawn": "withdrawal_refused",
    "nothing was unlocked": "unlock_refused",
    "the book does not trade |the book trades on paper|nothing was written off": "write_off_refused",
    "no model is asked": "analysis_refused",
    "text .* does not wait for a person": "text_review_refused",
    "the book does not learn": "lessons_off",
    "lesson .* is in force already": "lesson_approval_refused",
    "lesson .* has ended or is unknown": "lesson_dismissal_refused",
    r"\S+ cannot be promoted": "promotion_refused",
    r"\S+ cannot be demoted": "demotion_refused",
    "the edits of the file would undo": "settings_overtaken",
    "the targets .* were ignored": "targets_refused",
    r"\S+: corrected bars must be daily": "revision_refused",
}
_WORKER_CODES = {
    "the budget of feed .* is not stated": "feed_budget_unstated",
    "the budget of feed ": "feed_budget_used_up",
    "the budget of .* is not stated": "budget_unstated",
    "the budget of .* stopped a call": "budget_stopped_call",
    "the budget of .* is used up": "budget_used_up",
    "the budget of ": "budget_nearly_used",
    r"calls to \S+ are paused: ": "calls_paused",
    "the model behind ": "model_changed",
    "a fill was not booked: ": "fill_refused",
    "a paper fill was not booked: ": "paper_fill_refused",
    "settings were not applied: ": "settings_refused",
    "topic fills has lost records": "fills_lost",
    "topic control has lost records": "commands_lost",
    "records of topic .* The book goes on without them": "inputs_deleted",
    "records of topic ": "vital_inputs_deleted",
    "the book has started again": "crashed",
    "old events stay on this disk": "archiving_failed",
    r"\S+: the executor has not ended": "order_stalled",
    r"\S+: the executor has not answered": "cancel_stalled",
    r"the feed \S+ fails": "feed_failing",
    r"the feed \S+ works again, and": "history_received",
    r"the feed \S+ works again": "feed_recovered",
    "the book waits for its history": "history_awaited",
    "the book warms up on live bars": "history_unavailable",
    r"\S+: the price went .* its prices are held back": "prices_held",
    r"\S+: its prices of \S+ are no longer held back": "prices_released",
    r"\S+: the price went ": "split_ruled_out",
    r"\S+: the split of ": "split_revised",
    r"\S+: the dividend of ": "dividend_revised",
    r"\S+: a book follows only .* before that day": "unfollowed_action_announced",
    r"\S+: a book follows only ": "unfollowed_action_due",
    r"\S+: no splits or dividends are fetched": "actions_not_fetched",
    r"\S+: \S+ does not answer requests for corporate actions": "actions_unavailable",
    r"\S+: the bars from ": "bars_missing",
    r"\S+: the bar of ": "bar_widened",
    "IB finds no contract": "contract_unknown",
    r"the source \S+ works again": "source_recovered",
    ".* may be missing, because ": "source_failing",
    ".* have been silent for ": "stream_silent",
    ".* arrive again": "stream_recovered",
}
"""A worker's sentence may quote outside text, but never at its start. No code that is found further in has a route."""


def alert_code(text: str, *, is_from_desk: bool, is_refusal: bool) -> str:
    """Return the code for an alert's sentence; empty for free text, such as a strategy's. Facts are not recovered."""
    desk_codes = _REFUSAL_CODES if is_refusal else _DESK_CODES
    codes = desk_codes if is_from_desk else _WORKER_CODES
    return next((code for pattern, code in codes.items() if re.match(pattern, text, re.DOTALL)), "")
