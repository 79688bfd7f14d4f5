"""Every standard indicator equals TA-Lib's, on random and on real bars. The run prints the largest differences."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
import pytest

from quorum import indicators as ta
from quorum.market.frame import Floats
from quorum.strategies.indicator_columns import IndicatorColumns
from tests.support.crosscheck.peers import MISSING_PEER
from tests.support.indicators.charts import random_chart

talib = pytest.importorskip("talib", reason=MISSING_PEER)

SEEDED_LATER = {"macd": 200, "keltner": 300}
"""Number of first bars that are not compared. TA-Lib starts the shorter average of these late; the difference fades."""
TOLERANCE = 1e-9
"""As a share of the indicator's largest value."""


def ago(bars: int, column: Floats) -> Floats:
    return np.append(np.full(bars, np.nan), column[:-bars])


def references(bars: Floats) -> dict[str, tuple[Any, Floats]]:
    """Return each of our series with TA-Lib's values."""
    _, high, low, close, volume, time = np.ascontiguousarray(bars.T)
    hlc = (high, low, close)
    rsi = talib.RSI(close, 14)
    cloud = talib.ICHIMOKU(high, low)
    days = [time // 86_400 == day for day in np.unique(time // 86_400)]
    inputs = {
        "sma ema rma wma dema tema hma rsi roc stddev change=mom slope=linearreg_slope": (close,),
        "atr adx plus_di minus_di cci williams_r=willr": hlc,
        "mfi cmf": (*hlc, volume),
        "vwma": (close, volume),
        "highest=max": (high,),
        "lowest=min": (low,),
        "rolling_sum=sum": (volume,),
    }
    found = {
        "typical_price": (ta.typical_price(), talib.TYPPRICE(*hlc)),
        "true_range": (ta.true_range(), talib.TRANGE(*hlc)),
        "obv": (ta.obv(), talib.OBV(close, volume)),
        "sar": (ta.sar(), talib.SAR(high, low, 0.02, 0.2)),
        "vwap": (ta.vwap(), np.hstack([talib.VWAP(high[day], low[day], close[day], volume[day]) for day in days])),
        "zscore": (ta.zscore(20), (close - talib.SMA(close, 20)) / talib.STDDEV(close, 20)),
        "correlation": (ta.correlation(30, ta.close, ta.volume), talib.CORREL(close, volume, 30)),
        "beta": (ta.beta(30, ta.roc(1, ta.low), ta.roc(1, ta.high)), talib.BETA(high, low, 30)),
    }
    for names, columns in inputs.items():
        for ours, _, theirs in (name.partition("=") for name in names.split()):
            for period in (14, 45):
                expected = getattr(talib, (theirs or ours).upper())(*columns, period)
                found[f"{ours}.{period}"] = getattr(ta, ours)(period), expected
    records = {
        "macd line signal histogram": talib.MACD(close, 12, 26, 9),
        "stochastic k d": talib.STOCH(*hlc, 14, 3, 0, 3, 0),
        "stoch_rsi k d": talib.STOCH(rsi, rsi, rsi, 14, 3, 0, 3, 0),
        "aroon down up": talib.AROON(high, low, 14),
        "bollinger upper middle lower": talib.BBANDS(close, 20, 2.0, 2.0),
        "keltner upper middle lower": talib.KC(*hlc, 20, 10, 2.0),
        "donchian upper middle lower": [ago(1, band) for band in talib.DONCHIAN(high, low, 20)],
        "supertrend line side": [np.where(each, each, np.nan) for each in talib.SUPERTREND(*hlc, 10, 3.0)],
        "ichimoku conversion base span_a span_b": [
            np.where(np.isnan(ago(26, cloud[3])), np.nan, line)
            for line in (*cloud[:2], ago(26, cloud[2]), ago(26, cloud[3]))
        ],
    }
    for names, outputs in records.items():
        name, *fields = names.split()
        for field, expected in zip(fields, outputs, strict=True):
            found[f"{name}.{field}"] = getattr(getattr(ta, name)(), field), expected
    return found


def real_bars(path: Path) -> Floats:
    table = pq.read_table(path).slice(0, 10_000)
    prices = [table[name].to_numpy() for name in ("open", "high", "low", "close", "volume")]
    return np.column_stack([*prices, table["ts"].cast("int64").to_numpy() // 1_000])


@pytest.mark.parametrize("source", ["a random walk", "bitfinex_btcusd_1m_2018.parquet"])
def test_indicators_equal_ta_lib(
    source: str, shared_data: Callable[[str], Path], capsys: pytest.CaptureFixture[str]
) -> None:
    bars = real_bars(shared_data(f"bars/{source}")) if source.endswith(".parquet") else random_chart(3_000)
    pairs = references(bars)
    ours = IndicatorColumns(60, {key: series for key, (series, _) in pairs.items()})(bars)
    largest: dict[str, float] = {}
    wrong = []
    for key, (_, theirs) in sorted(pairs.items()):
        name = key.partition(".")[0]
        difference = np.nanmax(np.abs(ours[key] - theirs)[SEEDED_LATER.get(name, 0) :])
        largest[name] = max(largest.get(name, 0.0), difference)
        starts_together = np.array_equal(np.isnan(ours[key]), np.isnan(theirs))
        if not (starts_together and difference <= TOLERANCE * np.nanmax(np.abs(theirs))):
            wrong.append(key)
    with capsys.disabled():
        rows = [f"  {name:<14} {difference:.1e}" for name, difference in largest.items()]
        print(f"\nLargest difference from TA-Lib {talib.__version__}, {len(bars):,} bars of {source}:", *rows, sep="\n")  # noqa: T201
    assert wrong == []
