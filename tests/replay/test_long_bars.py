"""Ratios of bars longer than a day are annualized by the number of such bars in a year."""

from pathlib import Path

import numpy as np
import pytest

from quorum.reports.pages.choice import read_choice
from tests.support.cli.markets import dates, import_bars, summary_of, write_book

CLOSES = np.array([100, 100, 102, 101, 104, 103, 107, 105, 106, 110, 108, 111, 112], float)
RETURNS = CLOSES[1:] / CLOSES[:-1] - 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "step", "periods", "in_a_year"),
    [("2024-01-05", 7, 252, 52), ("2024-01-01", 7, 252, 52), ("2024-01-01", 7, 365, 52), ("2024-01-01", 30, 252, 12)],
)
def test_ratios_follow_the_bars(tmp_path: Path, first: str, step: int, periods: int, in_a_year: int) -> None:
    import_bars(tmp_path, "W/USD@us", dates(first, len(CLOSES), step), CLOSES.tolist())
    book = write_book(tmp_path, ["W/USD@us"], periods_per_year=periods, features={"bar_s": step * 86_400})
    summary = summary_of(book)
    deviation = RETURNS.std(ddof=1)
    assert summary["buy_and_hold"]["sharpe"] == pytest.approx(RETURNS.mean() / deviation * in_a_year**0.5)
    assert summary["metrics"]["volatility_pct"] == pytest.approx(100 * deviation * in_a_year**0.5, rel=0.02)
    assert read_choice(tmp_path / "run").market == pytest.approx(RETURNS)
