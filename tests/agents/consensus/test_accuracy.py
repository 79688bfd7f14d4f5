"""Vote weights and calibrated confidence from measured outcomes, shrunk towards the prior and bounded."""

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.state.accuracy import BINS, EQUAL_WEIGHT, Accuracy, bin_of, calibrated, vote_weights

records = st.tuples(st.integers(0, 300), st.integers(0, 300))
"""Hits and misses."""
priors = st.integers(1, 100)


def accuracy_of(hits: int, misses: int, confidence: float = 0.5) -> Accuracy:
    record = Accuracy()
    record.outcomes[bin_of(confidence)] = hits + misses
    record.hits[bin_of(confidence)] = hits
    return record


def weights_from(known: list[tuple[int, int]], prior: int = 20) -> list[int]:
    names = [f"m{i}" for i in range(len(known))]
    weights = vote_weights(names, {name: accuracy_of(*one) for name, one in zip(names, known, strict=True)}, prior)
    assert list(weights) == names
    return list(weights.values())


@pytest.mark.parametrize(
    ("known", "weights"),
    [
        ([(0, 0), (0, 0), (0, 0)], [1000, 1000, 1000]),
        ([(5, 5), (0, 0), (50, 50)], [1000, 1000, 1000]),
        (
            [(60, 40), (0, 0), (40, 60)],
            [1167, 1000, 833],
        ),  # 7 : 6 : 5 of 2997, and one each; the first of two equal halves is rounded up
        ([(1, 0), (0, 0)], [1023, 977]),  # 11 : 10.5 of 1998, and one each
        ([(10**6, 0), (0, 0), (0, 10**6)], [1999, 1000, 1]),
    ],
)
def test_weights_match_hand_computed_values(known: list[tuple[int, int]], weights: list[int]) -> None:
    assert weights_from(known) == weights


@given(st.lists(records, min_size=1, max_size=8), priors)
def test_weights_are_shares_of_a_fixed_total_by_shrunk_accuracy(known: list[tuple[int, int]], prior: int) -> None:
    weights = weights_from(known, prior)
    assert sum(weights) == EQUAL_WEIGHT * len(known)
    assert min(weights) >= 1
    shares = [Fraction(2 * hits + prior, 2 * (hits + misses + prior)) for hits, misses in known]
    exact = [1 + (EQUAL_WEIGHT - 1) * len(known) * share / sum(shares) for share in shares]
    assert all(abs(weight - share) < 1 for weight, share in zip(weights, exact, strict=True))


@given(st.lists(records, min_size=1, max_size=8), priors)
def test_no_model_weighs_more_than_twice_an_unproven_one(known: list[tuple[int, int]], prior: int) -> None:
    *weights, unproven = weights_from([*known, (0, 0)], prior)
    assert all(weight <= 2 * unproven for weight in weights)


@given(st.lists(records, min_size=2, max_size=8), priors, st.data())
def test_another_hit_never_lowers_a_models_weight(
    known: list[tuple[int, int]], prior: int, data: st.DataObject
) -> None:
    i = data.draw(st.integers(0, len(known) - 1))
    better = [(hits + (k == i), misses) for k, (hits, misses) in enumerate(known)]
    assert weights_from(better, prior)[i] >= weights_from(known, prior)[i]


# Confidence


def test_confidence_bins_have_equal_width_and_the_last_includes_one() -> None:
    assert [bin_of(k / 100) for k in range(101)] == [min(k // 10, BINS - 1) for k in range(101)]


@pytest.mark.parametrize(
    ("stated", "known", "expected"),
    [
        (0.9, accuracy_of(0, 0, 0.9), 0.9),
        (0.9, accuracy_of(10, 0, 0.5), 0.9),  # outcomes in another bin do not count
        (0.9, accuracy_of(10, 10, 0.9), (10 + 20 * 0.9) / 40),
        (0.9, accuracy_of(0, 20, 0.95), 0.45),
        (0.1, accuracy_of(180, 0, 0.1), (180 + 20 * 0.1) / 200),
        (0.0, accuracy_of(0, 5, 0.0), 0.0),
    ],
)
def test_calibration_blends_stated_confidence_with_measured_accuracy(
    stated: float, known: Accuracy, expected: float
) -> None:
    assert calibrated(stated, known, 20) == expected


@given(st.floats(0, 1), records, priors)
def test_calibrated_confidence_lies_between_stated_and_measured(
    stated: float, known: tuple[int, int], prior: int
) -> None:
    expected = calibrated(stated, accuracy_of(*known, stated), prior)
    measured = known[0] / sum(known) if sum(known) else stated
    assert min(stated, measured) - 1e-12 <= expected <= max(stated, measured) + 1e-12
    assert 0.0 <= expected <= 1.0
