"""The alerts that the desk raises about a book's trading."""

from quorum.schemas.alerts.rows import AlertRow

DESK_ALERTS: dict[str, AlertRow] = {
    # Breakers
    "breaker_blocks_entries": AlertRow(
        "warning",
        "{key}: the {breaker} breaker tripped at {value:g}{unit} (limit {limit:g}{unit}) and blocks entries",
        "breaker",
    ),
    "breaker_closes_positions": AlertRow(
        "critical",
        "{key}: the {breaker} breaker tripped at {value:g}{unit} (limit {limit:g}{unit}) and closes positions and"
        " blocks entries",
        "breaker",
    ),
    "breaker_holds_entries": AlertRow(
        "warning",
        "{key}: the {breaker} breaker tripped at {value:g}{unit} (limit {limit:g}{unit}) and holds entries for"
        " confirmation",
        "breaker",
    ),
    "breaker_blocks_nothing": AlertRow(
        "warning",
        "{key}: the {breaker} breaker tripped at {value:g}{unit} (limit {limit:g}{unit}) and blocks nothing",
        "breaker",
    ),
    "halted": AlertRow(
        "critical", "{key}: {reason:why}; nothing is opened until an operator resumes the book", "invariant"
    ),
    # The venue
    "stray_answer": AlertRow(
        "critical", "{answer} for order {order}, which has ended or is unknown; reconcile the executor", "invariant"
    ),
    "exits_keep_failing": AlertRow(
        "critical",
        "{instrument}: the venue has ended {count} exits in a row, and the position is still open",
        "invariant",
    ),
    "partial_exits_keep_failing": AlertRow(
        "warning",
        "{instrument}: the venue has ended {count} exits in a row, and the position is still open",
        "invariant",
    ),
    "level_not_moved": AlertRow(
        "warning", "{instrument}: the {role} was not moved to {price}; the old one stays for now"
    ),
    "entry_unfilled": AlertRow("warning", "{instrument}: {reason:why}"),
    "filled_after_end": AlertRow(
        "critical",
        "{instrument}: an order has filled after its end. The fill is booked, and any surplus is closed",
        "invariant",
    ),
    "position_differs": AlertRow("critical", "{key}: {difference}. {advice}", "invariant"),
    "account_differs": AlertRow("warning", "{key}: {difference}. {advice}", "invariant"),
    "owner_traded": AlertRow(
        "warning",
        "{instrument}: someone else has traded {quantity}. That counts as the owner's, and the book still holds"
        " {position}; if it was meant to close the position, run `quorum control write-off BOOK INSTRUMENT --price"
        " PRICE`",
        "invariant",
    ),
    "holding_past_level": AlertRow(
        "warning",
        "{instrument} is not taken over, because the price has passed its {level} of {price:f}; close it yourself, or"
        " change that level in `holdings`",
    ),
    "holding_not_taken_over": AlertRow(
        "warning", "{instrument} is not taken over, so it has no stop; compare `holdings` with the account"
    ),
    # The strategy and the risk file
    "strategy_warned": AlertRow("warning", "{warning}"),
    "strategy_silent": AlertRow(
        "critical",
        "the strategy has not answered the last bar. Until it does, nothing is opened and positions keep their stops;"
        " check the log of the strategy's process",
        "breaker",
    ),
    "strategy_answers_again": AlertRow("info", "the strategy answers again"),
    "strategy_failed": AlertRow(
        "critical",
        "{file}: {error}. Open positions keep their stops, but the rule no longer closes them; apply a corrected file"
        " and resume the book, or kill it",
        "rule",
    ),
    "risk_file_failed": AlertRow(
        "critical",
        "{error}. Nothing is opened until you apply a corrected file and resume the book; exits still work",
        "rule",
    ),
    "risk_file_silent": AlertRow(
        "warning", "{instrument}: more risk is refused, because the risk file did not answer in time"
    ),
    "backlog": AlertRow(
        "info", "the book has a backlog of {backlog_s:,.0f} s, and opens nothing until it has caught up"
    ),
    # Targets and exits
    "entry_missed": AlertRow(
        "warning",
        "{instrument}: an entry was missed. The book was to go {side}, but"
        " {reason:why}.{held_back_by:? It was held back by: ….} `quorum why {book}` has the details",
    ),
    "target_overtaken": AlertRow(
        "info", "{instrument}: a target was overtaken ({ended_by}), and does not open that position again"
    ),
    "target_late": AlertRow("warning", "{instrument}: a target is over two bars old, and can only reduce"),
    "close_missed": AlertRow("warning", "{instrument}: an {role} has missed the close, and trades at the next open"),
    "atr_not_measured": AlertRow(
        "info", "{instrument}: the ATR is not measured yet; any exits that count in ATRs wait for it"
    ),
    "stop_awaits_fill": AlertRow(
        "info",
        "A position in {instrument} has no stop, because a stop beside `limit` or `trigger` begins with that order's"
        " fill; to have one now, also return Want(side * fraction, stop=...)",
    ),
    "exits_apply_later": AlertRow(
        "warning", "{instrument}: the new exits apply to the next position; the open one keeps its stop and take-profit"
    ),
    # Corporate actions
    "symbol_renamed": AlertRow(
        "warning", "{instrument} now trades as {symbol}; a live book needs the new id in its file"
    ),
    "action_not_applied": AlertRow(
        "critical", "{instrument}: the {action} of {per_share:g} was not applied, because {reason:why}"
    ),
    "dividend_after_fill": AlertRow(
        "warning",
        "{instrument}: the dividend of {per_share:g} is booked on the position after a later fill; if the broker pays"
        " another amount, correct the book's `cash`",
    ),
    # Models
    "passages_missing": AlertRow("warning", "a question lacks passages: {reason:why}"),
    "second_round_too_long": AlertRow(
        "warning", "a question has no room for its second round, so its vote fails; lower text.max_texts"
    ),
    "models_disagree": AlertRow("warning", "{instrument}: the models disagree ({votes})"),
    "lesson_in_force": AlertRow(
        "info", "a lesson against {conditions} is in force; see `quorum control pending {book}`"
    ),
    "lesson_proposed": AlertRow(
        "info", "a lesson against {conditions} waits for approval; see `quorum control pending {book}`"
    ),
    "model_promotable": AlertRow("info", "{model} may be promoted; see `quorum models list --candidates {book}`"),
    "model_lost_vote": AlertRow("warning", "{model} has lost its vote: {reason:why}"),
    "model_stopped": AlertRow("warning", "{model} is no longer asked: {reason:why}"),
}
