"""The alerts that workers raise outside the desk. No audit can reproduce them."""

from quorum.schemas.alerts.rows import AlertRow

WORKER_ALERTS: dict[str, AlertRow] = {
    # Feeds
    "feed_failing": AlertRow("warning", "the feed {feed} fails, and keeps trying: {error}"),
    "feed_recovered": AlertRow("info", "the feed {feed} works again"),
    "stream_silent": AlertRow(
        "warning", "{stream} have been silent for {silent_s:,} s, {reason:why}; the feed {remedy:why}"
    ),
    "stream_recovered": AlertRow("info", "{stream} arrive again"),
    "bars_missing": AlertRow(
        "warning",
        "{instrument}: the bars from {start} to {end} are missing: the venue does not return them, so they are left"
        " out",
    ),
    "bar_widened": AlertRow(
        "info",
        "{instrument}: the bar of {start} opens at {open} and closes at {close}, so its range of {low} to {high} was"
        " widened",
    ),
    "contract_unknown": AlertRow(
        "critical",
        "IB finds no contract, or several, for {instrument}; check `contracts`, and whether a future has expired",
    ),
    "source_failing": AlertRow("warning", "{texts} may be missing, because {error}"),
    "source_recovered": AlertRow("info", "the source {source} works again"),
    "history_awaited": AlertRow("warning", "the book waits for its history, and keeps trying: {error}"),
    "history_unavailable": AlertRow("warning", "the book warms up on live bars: {error}"),
    "history_received": AlertRow("info", "the feed {feed} works again, and the book has its history"),
    # Splits and dividends. An alert of the kind `stale-data` says that prices are held back, or flow again.
    "actions_not_fetched": AlertRow(
        "warning", "{instrument}: no splits or dividends are fetched, because {reason:why}"
    ),
    "actions_unavailable": AlertRow(
        "warning",
        "{instrument}: {source} does not answer requests for corporate actions on {day}; prices go on, and a dividend"
        " may be booked late",
    ),
    "split_revised": AlertRow(
        "critical",
        "{instrument}: the {action} of {per_share:g} on {day} is booked and stays so, but {source} now lists it"
        " {reason:why}; see docs/runbook.md#changed-shares",
    ),
    "dividend_revised": AlertRow(
        "warning",
        "{instrument}: the {action} of {per_share:g} on {day} is booked and stays so, but {source} now lists it"
        " {reason:why}; see docs/runbook.md#changed-shares",
    ),
    "unfollowed_action_announced": AlertRow(
        "warning",
        "{instrument}: a book follows only splits and cash dividends, not the {action} on {day}; close the position"
        " before that day",
    ),
    "unfollowed_action_due": AlertRow(
        "critical",
        "{instrument}: a book follows only splits and cash dividends, not the {action} on {day}; if it holds a"
        " position, see docs/runbook.md#changed-shares",
    ),
    "split_ruled_out": AlertRow(
        "warning",
        "{instrument}: the price went from {last_price:g} to {price:g} on {day} as at a split, but there was none; it"
        " counts as a real move",
    ),
    "prices_held": AlertRow(
        "critical",
        "{instrument}: the price went from {last_price:g} to {price:g} on {day} as at a split, but {reason:why},"
        " unless the broker's share count rules a split out. If you know that there was none, run `quorum control"
        " resume`; see docs/runbook.md#changed-shares",
        "stale-data",
    ),
    "prices_released": AlertRow("info", "{instrument}: its prices of {day} are no longer held back", "stale-data"),
    # Budgets and models
    "feed_budget_unstated": AlertRow(
        "critical",
        "the budget of feed {feed} is not stated, so it reads nothing; give it a per_day_usd in a trusted file",
        "budget",
    ),
    "feed_budget_used_up": AlertRow(
        "critical", "the budget of feed {feed} per day (${cap_usd:f}) is used up; it waits for 00:00 UTC", "budget"
    ),
    "budget_unstated": AlertRow(
        "critical",
        "the budget of model '{model}' is not stated, so it is not asked; to pay for it, confirm it in a terminal,"
        " add --yes, or write a budget in a trusted book, as in budget: {{per_day_usd: 5}}",
        "budget",
    ),
    "budget_stopped_call": AlertRow(
        "critical", "the budget of {scope:why} per {span} (${cap_usd:f}) stopped a call", "budget"
    ),
    "budget_used_up": AlertRow(
        "critical",
        "the budget of {scope:why} per {span} (${cap_usd:f}) is used up: ${spent_usd:f} spent, and further calls are"
        " refused",
        "budget",
    ),
    "budget_nearly_used": AlertRow(
        "warning",
        "the budget of {scope:why} per {span} (${cap_usd:f}) is more than 80 % used: ${spent_usd:f} spent",
        "budget",
    ),
    "calls_paused": AlertRow("warning", "calls to {endpoint} are paused: {error}; the last: {last_failure}", "model"),
    "model_changed": AlertRow("warning", "the model behind {model} has changed from {old_version} to {version}"),
    # The executor
    "order_stalled": AlertRow(
        "critical",
        "{instrument}: the executor has not ended the {role} {order}, which was due a minute ago; read its log, and"
        " check the position at the venue (docs/runbook.md#no-venue)",
        "venue",
    ),
    "cancel_stalled": AlertRow(
        "critical",
        "{instrument}: the executor has not answered the cancel of the {role} {order}, which was due a minute ago;"
        " read its log, and check the position at the venue (docs/runbook.md#no-venue)",
        "venue",
    ),
    # The sequencer and the log
    "fill_refused": AlertRow(
        "critical",
        "a fill was not booked: {error}; compare the position with the venue's, then see `quorum ops letters`",
        "invariant",
    ),
    "paper_fill_refused": AlertRow(
        "critical",
        "a paper fill was not booked: {error}; check who can write to paper-fills, and see `quorum ops letters`",
        "invariant",
    ),
    "settings_refused": AlertRow(
        "critical", "settings were not applied: {error}. If no operator sent them, see `quorum ops letters`"
    ),
    "fills_lost": AlertRow(
        "critical",
        "topic fills has lost records, so the executor may refuse its next start; leave the stops at the venue, and"
        " restore the topic now (docs/runbook.md#lost-topic)",
        "invariant",
    ),
    "commands_lost": AlertRow(
        "critical",
        "topic control has lost records, so the book's status may be shown wrongly; repeat the last pause, kill or"
        " resume (docs/runbook.md#lost-topic)",
    ),
    "vital_inputs_deleted": AlertRow(
        "critical", "records of topic {topic} were deleted before they were read. {remedy:why}"
    ),
    "inputs_deleted": AlertRow(
        "warning",
        "records of topic {topic} were deleted before they were read. The book goes on without them"
        " (docs/runbook.md#deleted-inputs)",
    ),
    "crashed": AlertRow(
        "warning",
        "the book has started again after {downtime} away. It had ended without shutting down, at {ended_at} UTC;"
        " look for the cause in the log of its process",
    ),
    "archiving_failed": AlertRow("warning", "old events stay on this disk until they can be archived: {error}"),
}
