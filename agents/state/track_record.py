"""The track record of a model on trial, and the statistical rules for promoting, demoting or stopping it.

The model on trial is the *candidate*, and the one that it would replace is the *incumbent*. An *outcome* is one
independent observation. Calls that see the same price move share one, so the counts here are fractions.
"""

from collections.abc import Sequence
from math import fsum, sqrt

import msgspec
from msgspec import field

from quorum.agents.state.accuracy import sum_ints
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.events.rollout import Performance
from quorum.series.exact import log

ALPHA = 0.05
"""The probability that the confidence interval ever misses the true accuracy."""
MIXING_VARIANCE = 10.0
"""Makes the interval narrowest, compared with a fixed sample's, at about 300 outcomes."""
MAX_MISSED_PCT = 5
MAX_MISSED_IN_A_ROW = 3
PENALTY_PER_MISS = 10
"""The number of answered rounds that make up for a missed one."""
MAX_MISS_PENALTY = 10 * PENALTY_PER_MISS


def accuracy_margin(outcomes: float) -> float:
    """Return half the width of the 95 % confidence interval of an accuracy that rests on this many outcomes.

    The interval stays valid however often it is checked. A fixed-sample interval would not: checked after every
    outcome, it sooner or later passes a coin. This is the normal mixture boundary (Robbins 1970; Howard et al. 2021,
    Time-uniform confidence sequences, eq. 14).
    """
    if not outcomes:
        return 1.0
    variance = outcomes / 4 + MIXING_VARIANCE  # a hit or a miss has a variance of at most 1/4
    margin_in_hits = sqrt(variance * log(variance / (MIXING_VARIANCE * ALPHA * ALPHA)))
    return margin_in_hits / outcomes


class TrialOutcome(msgspec.Struct, frozen=True):
    """The result of one question to a model on trial: its answer, the price move, and how the incumbent did."""

    instrument: str
    side: int
    """The candidate's answer is 1 for BUY, -1 for SELL, and otherwise 0."""
    move: int
    """The price's direction is 1 for up, -1 for down, and otherwise 0."""
    incumbent_score: int = field(name="incumbent_gain")
    """The incumbent scores 1 if it was right, -1 if it was wrong, and otherwise 0."""

    @property
    def score(self) -> int:
        """The candidate's score: 1 if it was right, -1 if it was wrong, and 0 for a HOLD or an unchanged price."""
        return self.side * self.move


class TrackRecord(msgspec.Struct, kw_only=True):
    """Running totals of how well a model on trial has predicted.

    Questions asked at the same time share the weight of one outcome, because instruments move together.
    """

    outcomes: float = 0.0
    hits: float = 0.0
    net_rises: dict[str, float] = field(default_factory=dict, name="drift")
    """By instrument, this counts the outcomes in which the price rose, less those in which it fell."""
    lead_over_incumbent: float = field(default=0.0, name="lead")
    """This is half of the difference between the two models' scores on the same questions."""
    score_drawdown: float = field(default=0.0, name="drawdown")
    """The candidate's score, which is hits less misses, has fallen this far from its peak."""
    lead_drawdown: float = field(default=0.0, name="lag")
    """The lead over the incumbent has fallen this far from its peak."""
    rounds: int = 0
    missed_rounds: int = field(default=0, name="missed")
    missed_in_a_row: int = 0
    miss_penalty: int = field(default=0, name="absence")
    """The candidate must answer this many rounds to make up for those that it has recently missed."""

    def add(self, results: Sequence[TrialOutcome], round_weight: float) -> float:
        """Add a trial model's results from one round of questions, which share `round_weight` equally.

        Return the number of outcomes that this adds. HOLDs, and calls after which the price did not move, add none.
        """
        question_weight = round_weight / len(results)
        scored_calls = [result for result in results if result.score]
        new_outcomes = question_weight * len(scored_calls)
        hits_less_misses = question_weight * sum_ints(call.score for call in scored_calls)

        self.outcomes += new_outcomes
        self.hits += (new_outcomes + hits_less_misses) / 2  # outcomes are hits plus misses, so the misses cancel
        self.score_drawdown = max(0.0, self.score_drawdown - hits_less_misses)

        # The direction of the market tells how well a constant answer would have done.
        for call in scored_calls:
            self.net_rises[call.instrument] = self.net_rises.get(call.instrument, 0.0) + question_weight * call.move
        return new_outcomes

    def compare_with_incumbent(self, results: Sequence[TrialOutcome], round_weight: float) -> None:
        """Update a trial model's lead over the model that it would replace with the results of one round."""
        score_difference = sum_ints(result.score - result.incumbent_score for result in results)
        # A hit against a miss differs by 2 points, and counts as a lead of one outcome.
        lead_gained = round_weight * score_difference / (2 * len(results))
        self.lead_over_incumbent += lead_gained
        self.lead_drawdown = max(0.0, self.lead_drawdown - lead_gained)

    def record_attendance(self, *, has_answered: bool) -> None:
        """Count a round of questions that a trial model has answered or missed."""
        self.rounds += 1
        if has_answered:
            self.missed_in_a_row = 0
            self.miss_penalty = max(0, self.miss_penalty - 1)
        else:
            self.missed_rounds += 1
            self.missed_in_a_row += 1
            self.miss_penalty = min(MAX_MISS_PENALTY, self.miss_penalty + PENALTY_PER_MISS)

    def performance(self) -> Performance:
        """Summarize a trial model's record: its accuracy with a confidence interval, and the baseline to beat."""
        accuracy = self._hit_rate(self.hits)
        margin = accuracy_margin(self.outcomes)

        # In a trend, a model without skill is right by always giving the same answer. So the baseline answers only BUY
        # or only SELL, whichever did better in each instrument. Its hits exceed its misses by the net rises or falls.
        baseline_surplus = fsum(abs(net_rises) for net_rises in self.net_rises.values())
        baseline_accuracy = self._hit_rate((self.outcomes + baseline_surplus) / 2)

        return Performance(
            outcomes=round(self.outcomes),
            accuracy=accuracy,
            low=max(0.0, accuracy - margin),
            high=min(1.0, accuracy + margin),
            one_sided=baseline_accuracy,  # of a model that always takes the same side
            lead=self.lead_over_incumbent,
            drawdown=self.score_drawdown,
            lag=self.lead_drawdown,  # how far the lead has fallen from its peak
            rounds=self.rounds,
            missed=self.missed_rounds,
        )

    def _hit_rate(self, hits: float) -> float:
        """Return `hits` as a share of the outcomes, or that of a coin if there are no outcomes yet."""
        return min(1.0, hits / self.outcomes) if self.outcomes else 0.5


def why_not_promotable(record: TrackRecord, outcomes_in_stage: int, settings: RolloutSettings) -> Problem | None:
    """Return the first reason why a trial model's record does not justify promotion, or None if it does."""
    performance = record.performance()
    accuracy = accuracy_facts(performance)
    lowest_plausible_accuracy = performance.low
    baseline_accuracy = performance.one_sided  # of always giving the same answer
    worst_drawdown = max(record.score_drawdown, record.lead_drawdown)

    # Each pair is a condition and the objection that it raises.
    objections = (
        # The evidence must suffice, and show skill.
        (
            outcomes_in_stage < settings.min_outcomes,
            Problem("too_few_outcomes", outcomes=outcomes_in_stage, min_outcomes=settings.min_outcomes),
        ),
        (
            lowest_plausible_accuracy <= settings.min_accuracy,
            Problem("accuracy_unproven", min_accuracy=settings.min_accuracy, **accuracy),
        ),
        (
            lowest_plausible_accuracy <= baseline_accuracy,
            Problem("accuracy_like_constant", baseline=baseline_accuracy, **accuracy),
        ),
        (
            record.lead_over_incumbent < 0.0,
            Problem("behind_incumbent", outcomes=-record.lead_over_incumbent),
        ),
        # The model must not be more than halfway to a demotion, and must answer reliably.
        (
            2 * worst_drawdown > settings.max_drawdown,
            Problem("below_its_best", outcomes=worst_drawdown),
        ),
        (
            100 * record.missed_rounds > MAX_MISSED_PCT * record.rounds,
            Problem("missed_rounds", missed=record.missed_rounds, rounds=record.rounds),
        ),
        (2 * record.miss_penalty > MAX_MISS_PENALTY, Problem("missed_recent_rounds")),
        (record.missed_in_a_row > 0, Problem("missed_last_round")),
    )
    for applies, objection in objections:
        if applies:
            return objection
    return None


def why_deteriorated(record: TrackRecord, max_drawdown: float) -> Problem | None:
    """Return why a trial model should lose its vote for declining accuracy, or None.

    These are two CUSUM tests (Page): one against chance, and one against the model that it replaces.
    """
    if record.score_drawdown >= max_drawdown:
        return Problem("often_wrong", outcomes=record.score_drawdown)
    if record.lead_drawdown >= max_drawdown:
        return Problem("lost_to_incumbent", outcomes=record.lead_drawdown)
    return None


def why_unreliable(record: TrackRecord) -> Problem | None:
    """Return why a trial model should lose its vote for failing to answer, or None."""
    if record.missed_in_a_row >= MAX_MISSED_IN_A_ROW:
        return Problem("silent_in_a_row", rounds=MAX_MISSED_IN_A_ROW)
    if record.miss_penalty >= MAX_MISS_PENALTY:
        return Problem("often_silent")
    return None


def accuracy_facts(performance: Performance) -> dict[str, float]:
    """Return a model's accuracy and its confidence interval, as facts of a `Problem`."""
    return {"accuracy": performance.accuracy, "low": performance.low, "high": performance.high}


def describe_accuracy(performance: Performance) -> str:
    """Format a model's accuracy with its confidence interval, as in `an accuracy of 56.0% (51.0% to 61.0%)`."""
    return f"an accuracy of {performance.accuracy:.1%} ({performance.low:.1%} to {performance.high:.1%})"
