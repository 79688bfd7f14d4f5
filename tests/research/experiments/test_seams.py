"""Every bar belongs to exactly one window, so a crash counts once wherever the windows are cut."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.cli.markets import dates, import_bars, write_book
from tests.support.research.lab import Lab, lab

pytestmark = pytest.mark.slow

__all__ = ["lab"]

UP = "UP/USD@x"
DAYS = dates("2023-01-01", 41)


def crashing(root: Path, times: list[str], at: int, **book: Any) -> list[float]:
    """Write an always-long book on a market that rises by about 1 % a bar and loses 40 % in one. Return its closes."""
    moves = [0.6 if n == at else 1.005 + 0.01 * (n % 2) for n in range(len(times))]
    closes: list[float] = (100 * np.cumprod(moves)).round(2).tolist()
    for old in (root / "archive").rglob("*.parquet"):
        old.unlink()
    import_bars(root, UP, times, closes)
    write_book(root, [UP], **book)
    return closes


def assert_returned(summary: dict[str, Any], first: float, last: float) -> None:
    expected = 100 * (last / first - 1)
    assert summary["median_path"]["buy_and_hold"]["total_return_pct"] == pytest.approx(expected, abs=1e-4)
    assert [path["total_return_pct"] for path in summary["paths"]] == pytest.approx([expected], abs=0.5)


@pytest.mark.parametrize(("test_days", "crash"), [(10, 20), (10, 21), (30, 20), (30, 40)])
def test_a_walk_forward_counts_a_crash_at_either_end_of_a_window(lab: Lab, test_days: int, crash: int) -> None:
    closes = crashing(lab.root, DAYS, crash)
    summary = lab.summary(validation={"method": "walk_forward", "train_days": 10, "test_days": test_days})
    assert_returned(summary, closes[10], closes[40])
    assert summary["splits"][0]["test"][0].startswith("2023-01-12 to")
    assert any("ended with an open position: 2." in each for each in summary["caveats"]) == (test_days == 10)


@pytest.mark.parametrize("clock", ["", "T05:00Z", "T21:00Z"])
def test_cross_validation_of_a_stock_counts_the_bars_around_weekends(lab: Lab, clock: str) -> None:
    times = [each + clock for each in dates("2023-01-06", 21, weekdays=True)]
    closes = crashing(lab.root, times, 6, periods_per_year=252)
    assert_returned(lab.summary(validation={"method": "cross_validation", "groups": 4}), closes[0], closes[-1])


def test_windows_of_hourly_bars_count_the_first_hour_after_the_night(lab: Lab) -> None:
    times = [f"{day}T{hour}:00Z" for day in DAYS[:4] for hour in range(14, 20)]
    closes = crashing(lab.root, times, 12, features={"bar_s": 3_600}, mark_every_min=60)
    summary = lab.summary(validation={"method": "walk_forward", "train_days": 1, "test_days": 1})
    assert_returned(summary, closes[5], closes[-1])


@pytest.mark.parametrize("crash", [5, 6])
def test_periods_that_touch_lose_no_bar(lab: Lab, crash: int) -> None:
    closes = crashing(lab.root, dates("2023-01-06", 11, weekdays=True), crash, periods_per_year=252)
    for seam in ("2023-01-14", "2023-01-16"):
        (only,) = lab.summary(periods=[{"to": seam}, {"from": seam}])["ranking"]
        assert only["metrics"]["total_return_pct"] == pytest.approx(100 * (closes[-1] / closes[0] - 1), abs=0.5)


def test_a_path_of_weekly_bars_is_annualized_by_weeks(lab: Lab) -> None:
    weeks = dates("2023-01-02", 21, 7)
    closes = np.array(crashing(lab.root, weeks, 12, periods_per_year=252, features={"bar_s": 604_800}))
    summary = lab.summary(validation={"method": "walk_forward", "train_days": 5, "test_days": 5})
    returns = closes[6:] / closes[5:-1] - 1
    expected = returns.mean() / returns.std(ddof=1) * 52**0.5
    assert summary["median_path"]["buy_and_hold"]["sharpe"] == pytest.approx(expected, abs=1e-4)
