"""A run's daily tables align with pandas' own, and its figures equal quantstats' as docs/results.md
describes.
"""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

import quorum
from quorum.research.run import Run

REASON = "it is installed by `make crosscheck`"
pd = pytest.importorskip("pandas", reason=REASON)
qs = pytest.importorskip("quantstats", reason=REASON)
pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
FREE = {"taker_bps": 0, "maker_bps": 0, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0, "funding_pct": 0}


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def market(index: Any, seed: int = 0) -> Any:
    close = pd.Series(50 * np.random.default_rng(seed).normal(1.001, 0.01, len(index)).cumprod(), index).round(2)
    bars = pd.DataFrame({"open": close.shift().bfill(), "close": close})
    return bars.assign(high=bars.max(axis=1), low=bars.min(axis=1), volume=1e9)


def trend(bars: Any, **changes: Any) -> Run:
    return quorum.backtest(bars=bars, signal=bars.close > bars.close.rolling(20).mean(), **changes)


@pytest.mark.parametrize(("days", "periods"), [("B", 252), ("D", 365)])
def test_figures_equal_those_of_quantstats(days: str, periods: int) -> None:
    bars = market(pd.date_range("2021-01-04", periods=500, freq=days))
    run = trend(bars, venue=FREE)
    stats = qs.stats
    returns = run.returns.to_pandas()
    held = bars.close.pct_change().dropna()
    greeks = stats.greeks(returns, held, periods=periods)
    by_calendar = len(returns) * 365 / run.summary.days
    expected = {
        "total_return_pct": 100 * stats.comp(returns),
        "volatility_pct": 100 * stats.volatility(returns, periods=periods),
        "sharpe": stats.sharpe(returns, periods=periods),
        "sortino": stats.sortino(returns, periods=periods),
        "max_drawdown_pct": -100 * stats.max_drawdown(returns),
        "alpha_pct": 100 * greeks["alpha"],
        "beta": greeks["beta"],
        "cagr_pct": 100 * stats.cagr(returns, periods=by_calendar),
        "calmar": stats.calmar(returns, periods=by_calendar),
    }
    assert {name: run.metrics[name] for name in expected} == pytest.approx(expected, abs=1e-6)
    other = market(bars.index, seed=1).close + bars.close
    greeks = stats.greeks(returns, other.pct_change().dropna(), periods=periods)
    for given in (other, other.pct_change(), other.tz_localize("Asia/Tokyo"), bars.assign(close=other)):
        found = run.against(given)
        assert (found.alpha_pct, found.beta) == pytest.approx((100 * greeks["alpha"], greeks["beta"]), abs=1e-6)


def test_the_cash_rate_is_the_risk_free_rate() -> None:
    bars = market(pd.bdate_range("2021-01-04", periods=500))
    run = trend(bars.assign(symbol="ABC/USD"), venue={"interest": {"USD": {"credit_pct": 5}}})
    returns = run.returns.to_pandas()
    nights = bars.index.to_series().diff().dt.days.dropna()
    excess = returns - ((1 + 0.05 / 365) ** nights - 1)
    for name in ("sharpe", "sortino"):
        assert run.metrics[name] == pytest.approx(getattr(qs.stats, name)(excess), abs=2e-3)
        assert run.metrics[name] == pytest.approx(getattr(qs.stats, name)(returns, rf=0.05), abs=0.02)


@pytest.mark.parametrize("zone", [None, "America/New_York", "Asia/Tokyo", "Australia/Sydney"])
@pytest.mark.parametrize("hours", [[0], range(10, 16)], ids=["daily", "hourly"])
def test_a_book_that_holds_a_stock_has_its_returns_under_its_dates(zone: str | None, hours: list[int]) -> None:
    days = pd.bdate_range("2023-03-06", periods=40, tz=zone)  # New York and Sydney change their clocks
    bars = market(pd.DatetimeIndex([day + pd.Timedelta(hours=hour) for day in days for hour in hours]))
    run = quorum.backtest(bars=bars, signal=np.ones(len(bars)), venue=FREE)
    own = bars.close.groupby(bars.index.normalize()).last().pct_change()
    assert list(run.positions.to_pandas().index) == list(days)
    for returns in (run.returns.to_pandas(), run.equity.to_pandas().equity.pct_change()):
        assert (returns - own).iloc[1:].tolist() == pytest.approx([0] * 39, abs=1e-4)
    assert run.against(bars.close).beta == pytest.approx(1, abs=1e-3)
    assert run.against(run.returns.to_polars()).beta == 1


@pytest.mark.parametrize("period", ["W-MON", "W-FRI", "W", "MS", "ME"])
def test_weeks_months_and_symbols_keep_their_labels(period: str) -> None:
    bars = market(pd.date_range("2021-01-01", periods=30, freq=period))
    run = quorum.backtest(bars={"BTC-USD": bars}, signal=bars.close > 0, venue=FREE)
    own = bars.close.pct_change().dropna()
    assert (run.returns.to_pandas() - own).tolist() == pytest.approx([0] * 29, abs=1e-4)
    assert run.positions.to_pandas()["BTC-USD"].tolist() == pytest.approx([0] + [1] * 29, abs=1e-3)
    assert [run.against(each).beta for each in (bars, own, "BTC-USD", run)] == pytest.approx([1] * 4, abs=1e-3)
