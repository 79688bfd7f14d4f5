"""Derives the weight of a model's vote and the value of its confidence from how often it was right.

A few outcomes prove little, so every estimate is shrunk. A hit rate is shrunk towards 1/2, as the mean of a beta
distribution (a generalization of Laplace's rule of succession). A confidence is shrunk towards the one that the model
stated. See docs/voting.md.
"""

from collections.abc import Mapping, Sequence

import msgspec

from quorum.schemas.events.accounting import OutcomeMeasured

BINS = 10
"""Number of bins of stated confidence, all of equal width. The last one includes 1."""
EQUAL = 1000
"""Weight of a vote if all votes weigh the same."""
INT_ZERO = 0
"""Start value of sums that must be whole numbers."""


def bin_of(confidence: float) -> int:
    """Return the bin, 0 to 9, of a confidence from 0 to 1."""
    return min(int(confidence * BINS), BINS - 1)


class Accuracy(msgspec.Struct):
    """Outcomes of one model's BUY and SELL verdicts, by bin of stated confidence."""

    outcomes: list[int] = msgspec.field(default_factory=lambda: [0] * BINS)
    hits: list[int] = msgspec.field(default_factory=lambda: [0] * BINS)
    """Outcomes in which the price moved as predicted."""

    def add(self, measured: OutcomeMeasured, *, was_correct: bool | None = None) -> None:
        """Count a scored verdict in the bin of its confidence. `was_correct` is the outcome that this one revises."""
        k = bin_of(measured.confidence)
        # A revision adds no outcome, and takes back the hit of the one that it replaces.
        self.outcomes[k] += was_correct is None
        self.hits[k] += measured.correct - bool(was_correct)


NO_OUTCOMES = Accuracy()


def weights_of(models: Sequence[str], known: Mapping[str, Accuracy], prior: int) -> dict[str, int]:
    """Return the weight of each model's vote, in thousandths of an equal vote. They add up to one equal vote per model.

    Each model gets one thousandth, and a share of the rest in proportion to (hits + prior/2) / (outcomes + prior).
    Thousandths that are left over after rounding go to the largest fractions, and among equal ones to the model named
    first.
    """
    records = [known.get(model, NO_OUTCOMES) for model in models]
    # The hit rates are put over a common denominator, so that all arithmetic is exact.
    denominators = [2 * (sum(one.outcomes, INT_ZERO) + prior) for one in records]
    common = 1
    for part in denominators:
        common *= part
    shares = [
        (2 * sum(one.hits, INT_ZERO) + prior) * common // part for one, part in zip(records, denominators, strict=True)
    ]
    rest = (EQUAL - 1) * len(models)
    total = sum(shares, INT_ZERO)
    whole = [rest * share // total for share in shares]
    by_fraction = sorted(range(len(models)), key=lambda i: (-(rest * shares[i] % total), i))
    for i in by_fraction[: rest - sum(whole, INT_ZERO)]:
        whole[i] += 1
    return {model: 1 + part for model, part in zip(models, whole, strict=True)}


def calibrated(confidence: float, known: Accuracy, prior: int) -> float:
    """Return a model's stated confidence, adjusted towards its actual hit rate at that level of confidence.

    The result is (hits + prior * confidence) / (outcomes + prior), with the counts of that confidence's bin in `known`.
    `prior` is the number of outcomes that the stated confidence counts as.
    """
    k = bin_of(confidence)
    if not known.outcomes[k]:
        return confidence
    return (known.hits[k] + prior * confidence) / (known.outcomes[k] + prior)
