"""The track record of a model on trial, and the statistical rules for promoting, demoting or stopping it."""

from collections.abc import Sequence
from math import fsum, sqrt

import msgspec

from quorum.agents.state.accuracy import INT_ZERO
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.events.rollout import Performance
from quorum.series.exact import log

ALPHA = 0.05
MIXING = 10.0
"""Makes the interval narrowest, compared with a fixed sample's, at about 300 outcomes."""
MAX_MISSED_PCT = 5
MAX_MISSED_IN_A_ROW = 3
MISS_COST = 10
"""Answered rounds that make up for a missed one."""
MAX_ABSENCE = 10 * MISS_COST


def margin_of(outcomes: float) -> float:
    """Return half the width of an interval that covers a mean accuracy at all times at once, with 95 % probability.

    A fixed-sample interval would be wrong here: checked after every outcome, it sooner or later passes a coin. This is
    the normal mixture boundary (Robbins 1970; Howard et al. 2021, Time-uniform confidence sequences, eq. 14).
    """
    variance = outcomes / 4 + MIXING
    return sqrt(variance * log(variance / (MIXING * ALPHA * ALPHA))) / outcomes if outcomes else 1.0


class TrialOutcome(msgspec.Struct, frozen=True):
    """The result of one question to a model on trial: its answer, the price move, and how the incumbent did.

    `side` is 1 for BUY and -1 for SELL, and `move` is 1 for up and -1 for down. Both are otherwise 0.
    """

    instrument: str
    side: int
    move: int
    incumbent_gain: int
    """1 if the incumbent was right, -1 if it was wrong."""


class TrackRecord(msgspec.Struct, kw_only=True):
    """Running totals of how well a model on trial has predicted.

    Questions asked at the same time share the weight of one observation, because instruments move together.
    """

    outcomes: float = 0.0
    hits: float = 0.0
    drift: dict[str, float] = msgspec.field(default_factory=dict)
    """Rises less falls, by instrument."""
    lead: float = 0.0
    drawdown: float = 0.0
    lag: float = 0.0
    rounds: int = 0
    missed: int = 0
    missed_in_a_row: int = 0
    absence: int = 0
    """Answered rounds that it needs to make up for its recent misses."""

    def add(self, results: Sequence[TrialOutcome], weight: float) -> float:
        """Add a trial model's predictions from one round of questions, which share `weight` equally.

        Return the weight that was counted. It leaves out HOLDs, and predictions after which the price did not move.
        """
        called = [each for each in results if each.side and each.move]
        share = weight / len(results)
        # `side * move` is 1 for a hit and -1 for a miss, so the gain is the weight of the hits less that of the misses.
        gain = share * sum([each.side * each.move for each in called], INT_ZERO)
        added = share * len(called)
        self.outcomes += added
        self.hits += (added + gain) / 2
        self.drawdown = max(0.0, self.drawdown - gain)
        for each in called:
            self.drift[each.instrument] = self.drift.get(each.instrument, 0.0) + share * each.move
        return added

    def compare(self, results: Sequence[TrialOutcome], weight: float) -> None:
        """Add one round to the comparison of a trial model with the model that it would replace."""
        lead = (
            weight
            * sum([each.side * each.move - each.incumbent_gain for each in results], INT_ZERO)
            / (2 * len(results))
        )
        self.lead += lead
        self.lag = max(0.0, self.lag - lead)

    def attend(self, *, has_answered: bool) -> None:
        """Record whether a trial model answered. Call it only if that model or its rival did, to excuse outages."""
        self.rounds += 1
        self.missed += not has_answered
        self.missed_in_a_row = 0 if has_answered else self.missed_in_a_row + 1
        self.absence = max(0, self.absence - 1) if has_answered else min(MAX_ABSENCE, self.absence + MISS_COST)

    def performance(self) -> Performance:
        """Return the summary of the track record for events, including the accuracy and its confidence interval."""
        # The hits of a baseline that always answers BUY or always SELL, whichever did better in each instrument.
        constant_hits = (self.outcomes + fsum(map(abs, self.drift.values()))) / 2
        accuracy, one_sided = (
            min(1.0, hits / self.outcomes) if self.outcomes else 0.5 for hits in (self.hits, constant_hits)
        )
        margin = margin_of(self.outcomes)
        return Performance(
            outcomes=round(self.outcomes),
            accuracy=accuracy,
            low=max(0.0, accuracy - margin),
            high=min(1.0, accuracy + margin),
            one_sided=one_sided,
            lead=self.lead,
            drawdown=self.drawdown,
            lag=self.lag,
            rounds=self.rounds,
            missed=self.missed,
        )


def objection(record: TrackRecord, in_stage: int, settings: RolloutSettings) -> str:
    """Return why a trial model's record does not justify promotion, or an empty string if it does.

    `in_stage` is the number of its predictions that were scored in its current stage.
    """
    now = record.performance()
    needed = settings.min_outcomes
    rules = (
        (
            in_stage < needed,
            f"it has {in_stage} of the {needed} outcomes it needs in this stage, against this incumbent",
        ),
        (now.low <= settings.min_accuracy, f"{accuracy_of(now)} is not clearly above {settings.min_accuracy:.1%}"),
        (now.low <= now.one_sided, f"{accuracy_of(now)} is not clearly above a constant answer's {now.one_sided:.1%}"),
        (now.lead < 0.0, f"it is {-now.lead:.1f} outcomes behind the incumbent on the same questions"),
        (
            2 * max(now.drawdown, now.lag) > settings.max_drawdown,
            f"it is {max(now.drawdown, now.lag):.1f} outcomes below its best, over half of rollout.max_drawdown",
        ),
        (100 * now.missed > MAX_MISSED_PCT * now.rounds, f"it gave no answer in {now.missed} of {now.rounds} rounds"),
        (2 * record.absence > MAX_ABSENCE, "it has missed too many of the recent rounds"),
        (record.missed_in_a_row > 0, "it gave no answer in the last round"),
    )
    return next((reason for is_broken, reason in rules if is_broken), "")


def deterioration(record: TrackRecord, settings: RolloutSettings) -> str:
    """Return why a trial model should lose its vote for declining accuracy, or an empty string.

    Two CUSUM tests (Page) are used: one against chance, and one against the model that it replaces.
    """
    if record.drawdown >= settings.max_drawdown:
        return f"since its best, it has been wrong {record.drawdown:.0f} more times than right"
    if record.lag >= settings.max_drawdown:
        return f"since its best, it has lost {record.lag:.0f} outcomes to the incumbent"
    return ""


def silence(record: TrackRecord) -> str:
    """Return why a trial model should lose its vote for failing to answer, or an empty string."""
    if record.missed_in_a_row >= MAX_MISSED_IN_A_ROW:
        return f"it gave no answer in the last {MAX_MISSED_IN_A_ROW} rounds"
    return "it gave no answer in too many of the recent rounds" if record.absence >= MAX_ABSENCE else ""


def accuracy_of(performance: Performance) -> str:
    """Format a model's accuracy with its confidence interval, as in `an accuracy of 56.0% (51.0% to 61.0%)`."""
    return f"an accuracy of {performance.accuracy:.1%} ({performance.low:.1%} to {performance.high:.1%})"
