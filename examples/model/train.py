"""Trains `up.py` on four days, and replays the two that follow. Needs `pip install scikit-learn`."""

from pathlib import Path

import joblib
import numpy as np
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

import quorum

BOOK = Path(__file__).with_name("up.yaml")
SPLIT = "2024-01-05"
HORIZON = 60

rows = quorum.features(BOOK, end=SPLIT)
close = rows["close"].to_numpy()
inputs = np.column_stack([rows["strength"], rows["trend"], rows["stretch"]])[:-HORIZON]
has_risen = close[HORIZON:] > close[:-HORIZON]  # no label reaches past the split

joblib.dump(make_pipeline(StandardScaler(), LogisticRegression()).fit(inputs, has_risen), BOOK.with_name("up.joblib"))
print(quorum.backtest(BOOK, start=SPLIT, out="runs/up", force=True))
