"""Buys while a classifier expects a higher price in an hour. `train.py` writes its file."""

import joblib
import numpy as np

from quorum import FLAT, LONG, columns
from quorum.indicators import close, ema, rsi


@columns(files=["up.joblib"], load=joblib.load, frame="numpy", history=1)
def wanted(bars, fitted, strength=rsi(60), trend=ema(30) / ema(120), stretch=close / ema(240), sure=0.55):
    """Return a position for each row."""
    up = fitted.predict_proba(np.column_stack([strength, trend, stretch]))[:, 1]
    return np.where(up > sure, LONG, FLAT)
