"""Sums up how the models' predictions turned out, by week, model, instrument, timeframe and market regime."""

from bisect import bisect_right
from typing import get_args

import msgspec

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.accounting import OutcomeMeasured, PredictionsScored, Timeframe
from quorum.schemas.fields import Regime

REGIMES: tuple[Regime, ...] = get_args(Regime)
TIMEFRAMES: tuple[Timeframe, ...] = get_args(Timeframe)
_BOUNDS_MIN = 5, 15, 30, 60, 240, 1440, 10_080
FIRST_MONDAY_NS = 4 * NS_PER_DAY
MAX_AT_ONCE = 1_000
"""Maximum number of scorecards per clock event. The rest follow with the next outcomes."""
Cell = tuple[int, str, str, Timeframe, Regime]
"""End of the period, model, instrument, timeframe and regime."""


def timeframe_index(horizon_ms: int) -> int:
    """Return the index in `TIMEFRAMES` of the bucket for a prediction's horizon, rounded up to whole minutes."""
    return bisect_right(_BOUNDS_MIN, -(-horizon_ms // 60_000))


def profit_factor(gains: float, losses: float) -> float | None:
    """Return gains over losses, or None without losses."""
    return gains / losses if losses else None


class PredictionTotals(msgspec.Struct):
    """Running totals of prediction results for one combination of week, model, instrument, timeframe and regime."""

    since: int
    predictions: int = 0
    hits: int = 0
    gains_pct: float = 0.0
    losses_pct: float = 0.0
    confidence: float = 0.0
    squared_error: float = 0.0


class Scorecards(msgspec.Struct):
    """The totals of the models' prediction results that have not yet been published as events."""

    tallies: dict[Cell, PredictionTotals] = {}
    due: int = NEVER
    """Earliest end of their periods."""

    def add(self, outcome: OutcomeMeasured) -> None:
        """Add a scored prediction to its model's weekly totals. One without a timeframe or a regime is ignored."""
        if outcome.timeframe is None or outcome.regime is None:
            return
        # A week ends on Monday at 00:00 UTC. The first Monday was four days after 1 January 1970.
        until = outcome.observed_at + (FIRST_MONDAY_NS - outcome.observed_at) % (7 * NS_PER_DAY)
        cell = until, outcome.model, outcome.instrument, outcome.timeframe, outcome.regime
        tally = self.tallies.get(cell)
        if tally is None:
            tally = self.tallies[cell] = PredictionTotals(outcome.observed_at)
            self.due = min(self.due, until)
        error = outcome.confidence - outcome.correct
        tally.predictions += 1
        tally.confidence += outcome.confidence
        tally.squared_error += error * error
        if outcome.correct:
            tally.hits += 1
            tally.gains_pct += abs(outcome.return_pct)
        else:
            tally.losses_pct += abs(outcome.return_pct)

    def close(self, now: int) -> list[PredictionsScored]:
        """Remove the prediction totals of finished weeks, and return them as events to publish."""
        ended = sorted(cell for cell in self.tallies if cell[0] <= now)[:MAX_AT_ONCE]
        summaries = [_draft(cell, self.tallies.pop(cell)) for cell in ended]
        self.due = min((cell[0] for cell in self.tallies), default=NEVER)
        return summaries


def _draft(cell: Cell, tally: PredictionTotals) -> PredictionsScored:
    until, model, instrument, timeframe, regime = cell
    return PredictionsScored(
        id="",
        key=instrument,
        occurred_at=0,
        observed_at=0,
        instrument=instrument,
        model=model,
        timeframe=timeframe,
        regime=regime,
        since=tally.since,
        until=until,
        predictions=tally.predictions,
        accuracy=tally.hits / tally.predictions,
        gains_pct=tally.gains_pct,
        losses_pct=tally.losses_pct,
        profit_factor=profit_factor(tally.gains_pct, tally.losses_pct),
        mean_confidence=tally.confidence / tally.predictions,
        brier=tally.squared_error / tally.predictions,
    )
