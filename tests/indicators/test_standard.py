"""What the cross-check with TA-Lib leaves open: bad settings, flat markets, crosses, sessions and the score."""

from datetime import UTC, datetime
from typing import Any

import numpy as np
import pytest

from quorum import indicators as ta
from quorum.schemas.zones import zone_of
from quorum.series.score import in_words
from tests.support.indicators.charts import chart, values


@pytest.mark.parametrize(
    ("series", "words"),
    [
        (ta.rsi(1), "from 2 to 5,000, not 1"),
        (ta.sma(2.5), "whole number from 1 to 5,000, not 2.5"),
        (ta.previous(-1), "not -1"),
        (ta.ema(ta.close), "pass a series as `of=`"),
        (ta.ema(9, 21), "`of` must be a series of single numbers"),
        (ta.rsi(9, ta.macd()), "`of` must be a series of single numbers"),
        (ta.macd(26, 12).line, "`fast` below `slow`"),
        (ta.macd().hist, "^macd has no `hist`; its fields are: line, signal, histogram"),
        (ta.sar(0.3, 0.2), "step <= maximum"),
        (ta.session("Paris").active, "Europe/Berlin"),
        (ta.session("UTC", "9:30").active, "write 9.5"),
        (ta.other(), "even number of instruments"),
        (ta.confluence(a=(ta.close, 0)), "not all 0"),
        (ta.confluence(a=(ta.close, -1)), "negate it"),
    ],
)
def test_nonsense_is_refused(series: Any, words: str) -> None:
    with pytest.raises((TypeError, ValueError), match=words):
        values(series, chart(1))


def test_a_flat_market_without_volume_gives_no_signal() -> None:
    bars = chart(*[0.1] * 60)
    bars[:, 4] = 0.0
    neutral = {
        0.1: [ta.sma(), ta.ema(), ta.wma(), ta.vwma(), ta.bollinger().lower, ta.sar()],
        50.0: [ta.rsi(), ta.mfi(), ta.stochastic().k, ta.stoch_rsi().k],
        0.0: [ta.zscore(), ta.cci(), ta.adx(), ta.plus_di(), ta.cmf(), ta.slope(), ta.beta(5, ta.close, ta.low)],
    }
    for expected, all_series in neutral.items():
        assert [values(series, bars)[-1] for series in all_series] == [expected] * len(all_series)
    assert values(ta.vwap(), bars)[-1] == pytest.approx(0.1)


def test_a_touch_is_no_cross() -> None:
    bars = chart(4, 5, 4, 5, 6, 6, 6, 4)
    cross = ta.crosses(ta.close, 5)
    assert values(cross, bars) == [0, 0, 0, 0, 1, 0, 0, -1]
    assert values(ta.recent(2, cross), bars) == [None, 0, 0, 0, 1, 1, 0, -1]


@pytest.mark.slow
@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Europe/London", "Asia/Kolkata", "Australia/Lord_Howe"])
def test_local_time_equals_the_time_zone_database(zone: str) -> None:
    sundays = np.arange("1996-01-07", "2026", 7, dtype="datetime64[D]").astype("datetime64[s]").astype(float)
    times = np.add.outer(sundays, 3_600 * np.array([0.5, 1, 5.5, 6, 6.5, 7, 7.5, 8])).ravel()
    local = [datetime.fromtimestamp(time, zone_of(zone)) for time in times]
    bars = np.column_stack([np.ones((len(times), 5)), times])
    assert values(ta.local_hour(zone), bars) == [each.hour + each.minute / 60 for each in local]


def test_a_session_moves_with_daylight_saving_and_keeps_its_range_afterwards() -> None:
    bars = chart(*range(48), bar_s=3_600, start=datetime(2024, 3, 9, tzinfo=UTC).timestamp())
    session = ta.session("America/New_York", 9, 11)
    assert [hour % 24 for hour, active in enumerate(values(session.active, bars)) if active] == [14, 15, 13, 14]
    assert values(session.high, bars) == [None] * 14 + [14] + [15] * 22 + [37] + [38] * 10
    assert values(session.low, bars) == values(session.open, bars) == [None] * 14 + [14] * 23 + [37] * 11


def test_a_session_may_span_midnight() -> None:
    bars = chart(1, 2, 3, 4, 5, bar_s=3_600, start=22 * 3_600)
    session = ta.session("UTC", 23, 2)
    assert values(session.active, bars) == [None, 1, 1, 1, 0]
    assert values(session.low, bars) == [None, 2, 2, 2, 2]


def test_a_confluence_is_the_weighted_mean_of_clipped_signals() -> None:
    score = ta.confluence(level=(ta.close - 10, 3), move=ta.change())
    assert values(score, chart(10, 20, 15, 10.5, 1)) == [None, 1, 0.5, 0.125, -1]
    with pytest.raises(TypeError, match="takes named series"):
        ta.confluence(ta.close)


def test_a_score_is_put_in_words() -> None:
    shown = {"score": 0.25, "rsi": 31.0, "score.trend": 0.5, "score.order_block": -0.25, "score.gap": 0.0}
    assert (
        in_words(shown.items()) == "score 0.25 (bullish: trend +0.50; bearish: order block -0.25; neutral: gap), rsi 31"
    )
