"""Faults to plant, to show that the months find them. Each seed finds its own within a week."""

from tests.support.system.bugs import Bug

BUGS = {
    "missed-bars-are-not-fetched": Bug(
        "feed",
        45,
        "connectors.feeds.bar_feed",
        "self._next_ms = newest.occurred_at // NS_PER_MS",
        "self._next_ms = max(newest.occurred_at, last_close(self._sink.now(), self._grid_ns) - self._grid_ns) // 10**6",
    ),
    "late-daily-bar-is-not-awaited": Bug(
        "strategy",
        38,
        "strategies.host.moments",
        "return min(opens) - BEFORE_OPEN_NS if self._desk.bar_s >= DAY_S else 0",
        "return 0",
    ),
    "missed-question-is-dropped": Bug(
        "desk",
        2,
        "agents.consensus.questions",
        "schedule.awaiting_price = instrument_names",
        "schedule.awaiting_price = [] if schedule.next_at < _caught_up_at(desk) else instrument_names",
    ),
    "rotation-stays-cut": Bug("desk", 30, "agents.risk.entries", "size.is_final = False", "size.is_final = True"),
    "strategy-ignores-a-split": Bug(
        "strategy",
        60,
        "strategies.host.inputs",
        "self.shares[instrument.index] *= action.new_shares / action.old_shares",
        "pass",
    ),
    "missed-entry-is-silent": Bug("desk", 75, "agents.goals.missed", "if not desk.is_live or", "if desk.is_live or"),
    "missed-headlines-are-dropped": Bug(
        "feed",
        2,
        "connectors.feeds.rss",
        "if id_ not in self._published:",
        "if id_ not in self._published and published_at > sink.now() - 600 * NS_PER_S:",
    ),
}
