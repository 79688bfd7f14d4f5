"""Derives the weight of a model's vote and the value of its confidence from how often it was right.

A few outcomes prove little, so every estimate is shrunk. A hit rate is shrunk towards 1/2, as the mean of a beta
distribution (a generalization of Laplace's rule of succession). A confidence is shrunk towards the one that the model
stated. See docs/voting.md.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from quorum.schemas.events.accounting import OutcomeMeasured

BINS = 10
"""The number of bins of stated confidence, all of equal width. The last one includes 1."""
EQUAL_WEIGHT = 1000
"""The weight of a vote if all votes weigh the same."""
_INT_ZERO = 0


def sum_ints(values: Iterable[int]) -> int:
    """Return the sum of whole numbers. The desk has no bare `sum`, whose floats differ between Python versions."""
    return sum(values, _INT_ZERO)


def bin_of(confidence: float) -> int:
    """Return the bin, 0 to 9, of a confidence from 0 to 1."""
    return min(int(confidence * BINS), BINS - 1)


class Accuracy(msgspec.Struct):
    """Outcomes of one model's BUY and SELL verdicts, by bin of stated confidence."""

    outcomes: list[int] = msgspec.field(default_factory=lambda: [0] * BINS)
    hits: list[int] = msgspec.field(default_factory=lambda: [0] * BINS)
    """These are the outcomes in which the price moved as predicted."""

    def add(self, outcome: OutcomeMeasured, *, was_correct: bool | None = None) -> None:
        """Count a scored call in the bin of its confidence.

        If `outcome` revises an earlier score of the same call, `was_correct` is what that one said.
        """
        confidence_bin = bin_of(outcome.confidence)
        is_revision = was_correct is not None
        if not is_revision:
            self.outcomes[confidence_bin] += 1
        if was_correct:
            self.hits[confidence_bin] -= 1
        if outcome.correct:
            self.hits[confidence_bin] += 1


NO_OUTCOMES = Accuracy()


def vote_weights(models: Sequence[str], accuracies: Mapping[str, Accuracy], prior_outcomes: int) -> dict[str, int]:
    """Return the weight of each model's vote, in proportion to its hit rate. The mean weight is `EQUAL_WEIGHT`.

    A short record proves little, so each model is credited with `prior_outcomes` more outcomes, half of them hits.
    """
    records = [accuracies.get(model, NO_OUTCOMES) for model in models]

    # A hit rate is (hits + prior / 2) / (outcomes + prior). Over a common denominator, the rates are exact integers.
    numerators = [2 * sum_ints(record.hits) + prior_outcomes for record in records]
    denominators = [2 * (sum_ints(record.outcomes) + prior_outcomes) for record in records]
    common_denominator = 1
    for denominator in denominators:
        common_denominator *= denominator
    scaled_hit_rates = [
        numerator * common_denominator // denominator
        for numerator, denominator in zip(numerators, denominators, strict=True)
    ]

    # Each model gets 1 for certain, so that no vote weighs nothing.
    extra_weights = _apportion((EQUAL_WEIGHT - 1) * len(models), scaled_hit_rates)
    return {model: 1 + extra for model, extra in zip(models, extra_weights, strict=True)}


def _apportion(units: int, proportions: Sequence[int]) -> list[int]:
    """Divide whole `units` in the given proportions, by the largest remainder method. In a tie, the first one wins."""
    total = sum_ints(proportions)
    allotted = [units * proportion // total for proportion in proportions]
    remainders = [units * proportion % total for proportion in proportions]

    units_left = units - sum_ints(allotted)
    by_largest_remainder = sorted(range(len(proportions)), key=lambda index: -remainders[index])
    for index in by_largest_remainder[:units_left]:
        allotted[index] += 1
    return allotted


def calibrated(confidence: float, accuracy: Accuracy, prior_outcomes: int) -> float:
    """Return a model's stated confidence, adjusted towards its actual hit rate at that level of confidence.

    The stated confidence weighs as much as `prior_outcomes` measured outcomes.
    """
    confidence_bin = bin_of(confidence)
    outcomes = accuracy.outcomes[confidence_bin]
    if not outcomes:
        return confidence
    hits = accuracy.hits[confidence_bin]
    return (hits + prior_outcomes * confidence) / (outcomes + prior_outcomes)
