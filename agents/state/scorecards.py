"""Sums up how the models' calls turned out, in a scorecard for each week, model, instrument, timeframe and regime."""

from bisect import bisect_right
from typing import NamedTuple, get_args

import msgspec
from msgspec import field

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.accounting import OutcomeMeasured, PredictionsScored, Timeframe
from quorum.schemas.fields import Regime

REGIMES: tuple[Regime, ...] = get_args(Regime)
TIMEFRAMES: tuple[Timeframe, ...] = get_args(Timeframe)
_TIMEFRAME_BOUNDS_MIN = 5, 15, 30, 60, 240, 1440, 10_080
FIRST_MONDAY_NS = 4 * NS_PER_DAY
"""The first Monday was four days after 1 January 1970."""
MAX_AT_ONCE = 1_000
"""A clock event publishes at most this many scorecards. The rest follow with the next outcomes."""


class ScorecardKey(NamedTuple):
    """What the calls on one scorecard have in common."""

    week_ends_at: int
    model: str
    instrument: str
    timeframe: Timeframe
    regime: Regime


def timeframe_index(horizon_ms: int) -> int:
    """Return the index in `TIMEFRAMES` of the bucket for a call's horizon."""
    horizon_min = -(-horizon_ms // 60_000)  # rounded up
    return bisect_right(_TIMEFRAME_BOUNDS_MIN, horizon_min)


def profit_factor(gains: float, losses: float) -> float | None:
    """Return gains over losses, or None without losses."""
    return gains / losses if losses else None


class Scorecard(msgspec.Struct):
    """Running totals of the calls' results for one combination of week, model, instrument, timeframe and regime."""

    first_outcome_at: int = field(name="since")
    calls: int = field(default=0, name="predictions")
    hits: int = 0
    gains_pct: float = 0.0
    losses_pct: float = 0.0
    confidence_sum: float = field(default=0.0, name="confidence")
    squared_error_sum: float = field(default=0.0, name="squared_error")


class Scorecards(msgspec.Struct):
    """The scorecards that have not yet been published as events."""

    unpublished: dict[ScorecardKey, Scorecard] = field(default_factory=dict, name="tallies")
    first_week_ends_at: int = field(default=NEVER, name="due")

    def add(self, outcome: OutcomeMeasured) -> None:
        """Add a scored call to its model's weekly scorecard. One without a timeframe or a regime is ignored."""
        if outcome.timeframe is None or outcome.regime is None:
            return

        # A week ends on Monday at 00:00 UTC.
        rest_of_week_ns = (FIRST_MONDAY_NS - outcome.observed_at) % (7 * NS_PER_DAY)
        week_ends_at = outcome.observed_at + rest_of_week_ns
        key = ScorecardKey(week_ends_at, outcome.model, outcome.instrument, outcome.timeframe, outcome.regime)
        if key not in self.unpublished:
            self.unpublished[key] = Scorecard(first_outcome_at=outcome.observed_at)
            self.first_week_ends_at = min(self.first_week_ends_at, week_ends_at)

        scorecard = self.unpublished[key]
        scorecard.calls += 1
        scorecard.confidence_sum += outcome.confidence
        # The Brier score compares the confidence with what happened: 1 for a hit, and 0 for a miss.
        error = outcome.confidence - int(outcome.correct)
        scorecard.squared_error_sum += error * error
        if outcome.correct:
            scorecard.hits += 1
            scorecard.gains_pct += abs(outcome.return_pct)
        else:
            scorecard.losses_pct += abs(outcome.return_pct)

    def pop_finished(self, now: int) -> list[PredictionsScored]:
        """Remove the scorecards of the weeks that have ended, and return them as events to publish."""
        finished_keys = sorted(key for key in self.unpublished if key.week_ends_at <= now)
        drafts = [_draft_event(key, self.unpublished.pop(key)) for key in finished_keys[:MAX_AT_ONCE]]
        self.first_week_ends_at = min((key.week_ends_at for key in self.unpublished), default=NEVER)
        return drafts


def _draft_event(key: ScorecardKey, scorecard: Scorecard) -> PredictionsScored:
    """Return a weekly scorecard as an event. It gets its id and its times when it is published."""
    return PredictionsScored(
        id="",
        key=key.instrument,
        occurred_at=0,
        observed_at=0,
        instrument=key.instrument,
        model=key.model,
        timeframe=key.timeframe,
        regime=key.regime,
        since=scorecard.first_outcome_at,
        until=key.week_ends_at,
        predictions=scorecard.calls,
        accuracy=scorecard.hits / scorecard.calls,
        gains_pct=scorecard.gains_pct,
        losses_pct=scorecard.losses_pct,
        profit_factor=profit_factor(scorecard.gains_pct, scorecard.losses_pct),
        mean_confidence=scorecard.confidence_sum / scorecard.calls,
        brier=scorecard.squared_error_sum / scorecard.calls,
    )
