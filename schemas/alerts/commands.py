"""The alerts with which the desk answers a command, or refuses an input."""

from quorum.schemas.alerts.rows import AlertRow

COMMAND_ALERTS: dict[str, AlertRow] = {
    # Commands that were carried out
    "paused": AlertRow("warning", "paused by {operator}: {note}"),
    "killed": AlertRow("critical", "kill switch pulled by {operator}: {note}"),
    "resumed": AlertRow("info", "resumed by {operator}: {note}"),
    "only_pause_ended": AlertRow(
        "warning",
        "the pause has ended, but not the breaker {breakers}; resume again to reset it; resumed by {operator}: {note}",
    ),
    "limits_changed": AlertRow("info", "limits changed by {operator}: {changes}{note:? (…)}"),
    "limits_proposed": AlertRow(
        "warning",
        "{operator} proposes to change {limits}; if you agree, run `quorum control limits {book} {changes} --reason"
        " WHY`",
    ),
    "kept_flat": AlertRow(
        "info", "{operator} keeps {instrument} flat until the strategy's next signal; no order was needed"
    ),
    "unlocked": AlertRow("info", "{operator} lets the strategy enter {instrument} again without a new signal"),
    # Refused commands
    "not_authorized": AlertRow("critical", "{command} in the name of {operator} has no effect: {reason:why}"),
    "book_has_stopped": AlertRow(
        "warning", "the book has stopped and was killed, which is final; retire it, and begin another under a new name"
    ),
    "limits_refused": AlertRow("warning", "rules not changed: {error}"),
    "proposal_refused": AlertRow("warning", "nothing was proposed: {error}"),
    "proposals_off": AlertRow("warning", "the book accepts no proposals; set `risk.manual_trades: true`"),
    "trade_refused": AlertRow("warning", "nothing was traded for {operator}: {reason:why}"),
    "confirmation_refused": AlertRow(
        "warning", "confirmation {confirmation} has no effect: it was answered before, has lapsed, or is unknown"
    ),
    "withdrawal_refused": AlertRow(
        "warning",
        "request {request} was not withdrawn: it neither awaits confirmation nor has a working entry; to close a"
        " position, request `flat`",
    ),
    "unlock_refused": AlertRow("warning", "nothing was unlocked for {operator}: {reason:why}"),
    "write_off_refused": AlertRow("warning", "{reason:why}"),
    "analysis_refused": AlertRow("warning", "no model is asked about {instrument}: it is not traded, or has no price"),
    "text_review_refused": AlertRow(
        "warning", "text {text} does not wait for a person: it was decided, came too late, or is unknown"
    ),
    "lessons_off": AlertRow("warning", "the book does not learn; set `lessons.learn: true`"),
    "lesson_approval_refused": AlertRow("warning", "lesson {lesson} is in force already, has ended, or is unknown"),
    "lesson_dismissal_refused": AlertRow("warning", "lesson {lesson} has ended or is unknown"),
    "promotion_refused": AlertRow("warning", "{model} cannot be promoted: {reason:why}"),
    "demotion_refused": AlertRow("warning", "{model} cannot be demoted: {reason:why}"),
    "settings_overtaken": AlertRow(
        "warning", "the edits of the file would undo a change that came before them; start again to apply them"
    ),
    # Other refused inputs
    "targets_refused": AlertRow("warning", "the targets {targets} were ignored: {reason:why}"),
    "revision_refused": AlertRow(
        "warning", "{instrument}: corrected bars must be daily, have opens, and end with the book's last"
    ),
}
