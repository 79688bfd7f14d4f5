"""A function of a frame without a zone sees its user's own times, and trades as it does with the zone."""

from typing import Any

import numpy as np
import pytest

import quorum

pd = pytest.importorskip("pandas", reason="run `make crosscheck`")
pl = pytest.importorskip("polars", reason="run `make crosscheck`")

pytestmark = pytest.mark.filterwarnings("ignore::quorum.research.backtest.CaveatWarning")

DAYS = pd.bdate_range("2024-03-04", "2024-03-15")
TIMES = pd.DatetimeIndex([day + pd.Timedelta(minutes=570 + 30 * n) for day in DAYS for n in range(13)], name="time")
CLOSES = 100 + np.random.default_rng(1).normal(0, 0.1, len(TIMES)).cumsum().round(2)
BARS = pd.DataFrame(dict.fromkeys(("open", "high", "low", "close"), CLOSES) | {"volume": 1e7}, TIMES)
ZONED = BARS.tz_localize("America/New_York")


def mornings(df: Any) -> Any:
    return pd.Series(df.index.hour < 12, df.index)


def above_yesterday(df: Any) -> Any:
    return (df.close.resample("D").first().dropna().diff() > 0).astype(float)


def filled(**arguments: Any) -> list[list[object]]:
    rows = quorum.backtest(**arguments).fills.to_pandas().select_dtypes(["datetimetz", "float"]).to_numpy().tolist()
    assert rows
    return rows


@pytest.mark.parametrize("changes", [{"rule": mornings}, {"rule": above_yesterday, "known_at": "label"}])
def test_a_function_trades_alike_with_and_without_the_zone(changes: dict[str, Any]) -> None:
    assert filled(bars=BARS, **changes) == filled(bars=ZONED, **changes)


def test_a_function_may_compare_with_times_without_a_zone() -> None:
    def late(df: Any) -> Any:
        return pd.Series(df.index >= pd.Timestamp("2024-03-12 11:00"), df.index)

    assert filled(bars=BARS, rule=late)[0].count(pd.Timestamp("2024-03-12 16:00", tz="UTC"))


def test_polars_sees_the_same_clock() -> None:
    def in_polars(df: Any) -> Any:
        return df.select("time", signal=pl.col("time").dt.hour() < 12)

    assert filled(bars=pl.from_pandas(BARS.reset_index()), rule=in_polars) == filled(bars=ZONED, rule=mornings)
