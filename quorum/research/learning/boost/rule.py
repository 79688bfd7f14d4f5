"""Trades when boosted trees expect a move that pays for its costs. `quorum models train boost` writes boost.json.

To use other features, change the parameters of `wanted`, and train again into the same folder.
"""

from pathlib import Path

import lightgbm
import numpy as np
import orjson

from quorum import FLAT, LONG, SHORT, columns
from quorum.indicators import atr, close, ema, rsi


def load(path):
    """Return the cost of a round trip in basis points, and each model with the time from which it applies."""
    saved = orjson.loads(Path(path).read_bytes())
    return saved["cost_bps"], [(each["since"], lightgbm.Booster(model_str=each["trees"])) for each in saved["models"]]


@columns(files=["boost.json"], load=load, frame="numpy", history=1)
def wanted(
    bars,
    fitted,
    stretch_short=(close - ema(5)) / close,
    stretch_long=(close - ema(100)) / close,
    trend=ema(20) / ema(50),
    strength=rsi(14),
    strength_slow=rsi(56),
    volatility=atr(14) / close,
    volatility_slow=atr(100) / close,
    edge=1.0,
):
    """Return long, short or flat for each bar, by the return that the boosted trees predict.

    A position is taken only if the predicted move exceeds `edge` times the cost of a round trip. `fitted` is the result
    of `load`, and the other parameters are the features.
    """
    given = locals()
    cost_bps, models = fitted
    expected_bps = np.zeros(len(bars.time))
    for since, trees in models:  # a row gets the newest model that was trained before it, and none gets a later one
        rows = bars.time >= since
        if rows.any():
            features = np.column_stack([given[name][rows] for name in trees.feature_name()])
            expected_bps[rows] = trees.predict(features, num_threads=1)
    return np.select([expected_bps > edge * cost_bps, expected_bps < -edge * cost_bps], [LONG, SHORT], FLAT)
