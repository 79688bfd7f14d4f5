"""The linear model of `finance`: stable scores, confidence curves and reproducible weights."""

import json
import os
import subprocess
import sys
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.voters.finance.features import features
from quorum.connectors.voters.finance.model import FINANCE
from quorum.connectors.voters.linear import BIAS, Weights, probabilities
from tests.support.connectors.finance import SCORES, SIGNS


def test_features_without_a_weight_are_ignored() -> None:
    known: Weights = {BIAS: (0, 0), "up": (64, 0), "fall": (0, 64)}
    assert probabilities(known, ["up"]) == (0.5761, 0.2119)
    assert probabilities(known, ["fall"]) == (0.2119, 0.5761)
    assert probabilities(known, ["down"]) == (0.3333, 0.3333)


@pytest.mark.slow
def test_scores_do_not_depend_on_the_hash_seed() -> None:
    code = (
        "import json, sys\n"
        "from quorum.connectors.voters.finance.features import features\n"
        "from quorum.connectors.voters.finance.model import FINANCE\n"
        "print(json.dumps([[FINANCE.score(text), features(text)] for text in json.load(sys.stdin)]))\n"
    )
    texts = [*SCORES, *SIGNS]
    outputs = {
        subprocess.run(
            [sys.executable, "-c", code],
            env=os.environ | {"PYTHONHASHSEED": seed},
            input=json.dumps(texts),
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for seed in "01"
    }
    assert len(outputs) == 1
    here = [[FINANCE.score(text), features(text)] for text in texts]
    assert json.loads(outputs.pop()) == here


@given(st.floats(0, 1), st.floats(0, 1))
def test_confidence_is_monotonic_on_each_side_of_the_threshold(a: float, b: float) -> None:
    low, high = sorted((a, b))
    if low >= FINANCE.threshold:
        assert FINANCE.confidence(low) <= FINANCE.confidence(high) + 1e-12
    if high < FINANCE.threshold:
        assert FINANCE.confidence(low) >= FINANCE.confidence(high) - 1e-12


def test_confidence_curves_cover_every_score() -> None:
    assert FINANCE.held[0][0] == 0.0
    assert FINANCE.held[-1][0] == FINANCE.sided[0][0] == FINANCE.threshold
    assert FINANCE.sided[-1][0] == 1.0
    for curve in (FINANCE.held, FINANCE.sided):
        assert all(a < b for (a, _), (b, _) in pairwise(curve))
        assert all(0.0 <= share <= 1.0 for _, share in curve)
