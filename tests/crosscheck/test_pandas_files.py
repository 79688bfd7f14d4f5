"""A table that pandas writes with its defaults, or with a fixed number of decimals, imports at the first try."""

import random
from pathlib import Path

import numpy as np
import pytest

from quorum.importers.files.settings import ImportSettings
from tests.support.crosscheck.frames import pd
from tests.support.importers.files.files import imported, rows

ROWS = 30


@pytest.mark.parametrize("seed", range(60))
def test_bars_that_pandas_writes_keep_their_times_and_prices(tmp_path: Path, seed: int) -> None:
    draw = random.Random(seed)
    step = draw.choice(["1min", "1h", "1D"])
    zone = draw.choice([None, "UTC", "Asia/Tokyo", "America/New_York"])
    times = pd.date_range(f"20{draw.randint(10, 25)}-05-0{draw.randint(1, 9)}", periods=ROWS, freq=step, tz=zone)
    close = draw.choice([3, 150, 900, 40_000]) * np.exp(np.random.default_rng(seed).normal(0, 0.003, ROWS).cumsum())
    prices = {"open": close, "high": close * 1.01, "low": close * 0.99, "close": close, "volume": close / 7}
    frame = pd.DataFrame(prices, times.rename(draw.choice([None, "date", "Datetime"])))
    frame = frame.reset_index() if draw.random() < 1 / 3 else frame
    decimals = [None, 1, 2, 3, 3, 4, 8][seed % 7]
    frame.to_csv(path := tmp_path / "BTCUSD.csv", float_format=decimals and f"%.{decimals}f")

    (report,) = imported(path, ImportSettings())
    bars = rows(tmp_path / "archive", "bars")
    assert not report.dropped
    assert [bar["number"] for bar in bars] == times.as_unit("ns").asi8.tolist()
    assert [bar["close"] for bar in bars] == [round(each, decimals or 17) for each in close.tolist()]


@pytest.mark.parametrize("decimals", [None, "%.3f"])
@pytest.mark.parametrize("layout", ["index", "column", "transposed"])
@pytest.mark.parametrize("step", ["D", "M", "Q", "Y"])
def test_series_that_pandas_writes_keep_their_values(tmp_path: Path, step: str, layout: str, decimals: str) -> None:
    values = {"sales": [101.125, 102.25, np.nan, 104.5], "profit": [-1.125, 2.375, 3.625, 4.875]}
    frame = pd.DataFrame(values, pd.period_range("2015-01-01", periods=4, freq=step))
    frame = {"index": frame, "column": frame.reset_index(names="date"), "transposed": frame.T}[layout]
    frame.to_csv(path := tmp_path / "figures.csv", float_format=decimals)

    imported(path, ImportSettings(kind="series", delay_ms=0 if step == "M" else None))
    found: dict[str, list[float]] = {}
    for row in sorted(rows(tmp_path / "archive", "series"), key=lambda row: row["occurred_at"]):
        found.setdefault(row["name"], []).append(row["reading"])
    assert found == {name: [each for each in column if not np.isnan(each)] for name, column in values.items()}
