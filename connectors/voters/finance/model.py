"""The `finance` voter: scores a text by the integer weights of its features (see `connectors/voters/linear`)."""

from functools import cache, lru_cache
from importlib.resources import files

from quorum.connectors.voters.finance.features import features
from quorum.connectors.voters.lexicons import CACHED_TEXTS
from quorum.connectors.voters.linear import CalibratedVoter, Weights, score_by

WEIGHTS = "weights.tsv"
"""One feature per line, with its weights for bullish and bearish relative to neutral. Comments begin with `#!`."""


@cache
def weights() -> Weights:
    """Read the bullish and bearish weights of the `finance` voter's features from the file that comes with Quorum."""
    lines = files(__package__).joinpath(WEIGHTS).read_text("utf-8").splitlines()
    rows = (line.split("\t") for line in lines if not line.startswith("#!"))
    return {feature: (int(bullish), int(bearish)) for feature, bullish, bearish in rows}


@lru_cache(CACHED_TEXTS)
def finance_score(text: str) -> float:
    """Return P(bullish) - P(bearish) of a text, -1 to 1."""
    return score_by(weights(), features(text))


FINANCE = CalibratedVoter(
    "finance",
    finance_score,
    threshold=0.2,
    held=((0.0, 0.93), (0.025, 0.93), (0.075, 0.8), (0.125, 0.7), (0.175, 0.66), (0.2, 0.66)),
    sided=((0.2, 0.39), (0.28, 0.39), (0.44, 0.48), (0.6, 0.67), (0.76, 0.8), (0.92, 0.94), (1.0, 0.94)),
)
"""On the training split, macro-F1 is within 0.004 of its best at every threshold from 0.2 to 0.34 (`python -m
benchmarks.accuracy --tune`), and the lowest of them takes a side most often. The curves are measured on the same split,
on texts held out from training the weights (`python -m benchmarks.train_finance --calibrate`).
"""
