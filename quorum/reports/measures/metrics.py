"""Standard performance measures of a run, each with its formula, its source and the cases in which it has no value.

Sums have a fixed order and results are rounded to 6 decimals, so every machine prints the same figures. A measure
without a value is None, never NaN or infinity. Run as a module, this prints the tables of `docs/results.md`.
"""

import sys
from collections.abc import Callable, Sequence
from math import fsum, isfinite, nan, sqrt
from typing import Any, NamedTuple, cast

import numpy as np

from quorum.display.formats import Unit
from quorum.market.frame import Floats
from quorum.reports.measures.curves import NO_DRAWDOWN, Curve, Drawdown, above_cash
from quorum.reports.measures.trades import Activity
from quorum.schemas.base import NS_PER_DAY, NS_PER_S

SHORTEST_CAGR_DAYS = 30
"""Shortest run whose growth is compounded to a year. GIPS would require a full year."""
MIN_RETURNS = 5
"""Minimum number of daily returns for an annualized ratio: one week of trading. With two, a ratio can take any
value."""
NEGLIGIBLE = 1e-12
"""Deviations below this share of the largest return are float rounding, not variance."""
LOG = "the log"
NO_TRADES = "no round trip was closed"
NO_WIN = "no round trip made a profit"
NO_LOSS = "no round trip made a loss"
NO_VARIANCE = f"there are fewer than {MIN_RETURNS} daily returns or no variance, or trading stopped early"


class Metric(NamedTuple):
    """The definition of one performance metric, from which the report's tooltips and the reference page are made."""

    name: str
    label: str
    unit: Unit
    formula: str
    compute: Callable[[Any], float]
    """Returns NaN, or divides by zero, if the measure has no value."""
    null: str = ""
    """When the measure has no value; empty if it always has one."""
    source: str = "the convention of trading platforms' reports"


def measure(table: Sequence[Metric], sample: Curve | Activity) -> dict[str, float | None]:
    """Compute every measure of a table, rounded to 6 decimals, or None if it has no value."""
    return {metric.name: _value(metric, sample) for metric in table}


def _value(metric: Metric, sample: Curve | Activity) -> float | None:
    try:
        with np.errstate(over="raise", invalid="raise"):
            value = metric.compute(sample)
    except ArithmeticError:  # a ratio on an equity of 1e-200 is too large for a float
        return None
    if not isfinite(value):
        return None
    return value if isinstance(value, int) else round(value, 6) + 0.0  # + 0.0 turns -0.0 into 0.0


def _sum(values: Sequence[float] | Floats) -> float:
    """Add from left to right. The order of `np.sum` depends on the machine, and `fsum` would slow a sweep down."""
    return float(np.cumsum(values)[-1]) if len(values) else 0.0


def _mean(values: Sequence[float] | Floats) -> float:
    return _sum(values) / len(values)


def _deviation(values: Floats) -> float:
    """Return the sample standard deviation, or NaN for fewer than `MIN_RETURNS` values or no variance."""
    if len(values) < MIN_RETURNS:
        return nan
    deviation = sqrt(_covariance(values, values))
    return nan if deviation <= NEGLIGIBLE * abs(values).max() else deviation


def _covariance(a: Floats, b: Floats) -> float:
    return _sum((a - _mean(a)) * (b - _mean(b))) / (len(a) - 1)


def _growth(curve: Curve) -> float:
    return float(curve.values[-1]) / float(curve.values[0])


def _cagr_pct(curve: Curve) -> float:
    days = float(curve.times[-1] - curve.times[0]) / NS_PER_DAY
    if days < SHORTEST_CAGR_DAYS or _growth(curve) <= 0 or curve.is_stopped:
        return nan
    return float((_growth(curve) ** (365 / days) - 1) * 100)


def _daily_sharpe(curve: Curve) -> float:
    return _mean(curve.excess) / _deviation(curve.excess)


def _sortino(curve: Curve) -> float:
    if len(curve.daily) < MIN_RETURNS:
        return nan
    return _mean(curve.excess) / sqrt(_mean(np.minimum(curve.excess, 0.0) ** 2)) * sqrt(curve.periods_per_year)


def _beta(curve: Curve) -> float:
    market = above_cash(curve.market, curve.cash)
    return _covariance(curve.excess, market) / _deviation(market) ** 2


def _alpha_pct(curve: Curve) -> float:
    explained = _beta(curve) * _mean(above_cash(curve.market, curve.cash))
    return (_mean(curve.excess) - explained) * curve.periods_per_year * 100


def _deepest(curve: Curve) -> Drawdown:
    return curve.drawdown or NO_DRAWDOWN


def _wins(activity: Activity) -> Sequence[float]:
    nets = np.asarray(activity.nets, float)
    return cast("Sequence[float]", nets[nets > 0].data)


def _losses(activity: Activity) -> Sequence[float]:
    nets = np.asarray(activity.nets, float)
    return cast("Sequence[float]", nets[nets < 0].data)


def _longest_losing_streak(activity: Activity) -> int:
    others = np.flatnonzero(np.asarray(activity.nets, float) >= 0)
    return int(np.diff(others, prepend=-1, append=len(activity.nets)).max()) - 1


def _turnover(activity: Activity) -> float:
    mean = _mean(activity.equity)
    return activity.traded_notional / 2 / mean if mean > 0 else nan


CURVE_METRICS = (
    Metric(
        "total_return_pct",
        "Total return",
        "%",
        "The change in equity over the whole run: last equity / first equity - 1",
        lambda c: (_growth(c) - 1) * 100,
        source="Bacon, Practical Portfolio Performance Measurement and Attribution, 2nd ed. 2008",
    ),
    Metric(
        "cagr_pct",
        "CAGR",
        "%",
        "The compound annual growth rate: (last equity / first equity)^(365 / days) - 1, counting calendar days from"
        " the first signal to the last price",
        _cagr_pct,
        f"the run is shorter than {SHORTEST_CAGR_DAYS} days, trading stopped early, or equity ended at or below zero",
        "Bacon 2008",
    ),
    Metric(
        "volatility_pct",
        "Volatility, annualized",
        "%",
        "The sample standard deviation of the daily returns, multiplied by √P, where P is the number of returns in a"
        " year",
        lambda c: _deviation(c.daily) * sqrt(c.periods_per_year) * 100,
        NO_VARIANCE,
        "Bacon 2008",
    ),
    Metric(
        "sharpe",
        "Sharpe ratio",
        "ratio",
        "The annualized excess return per unit of volatility: mean(x) / sd(x) · √P, where x is the daily return minus"
        " the cash rate, sd is the sample standard deviation, and P is the number of returns in a year",
        lambda c: _daily_sharpe(c) * sqrt(c.periods_per_year),
        NO_VARIANCE,
        "Sharpe, The Sharpe Ratio, J. of Portfolio Management 21(1), 1994",
    ),
    Metric(
        "sharpe_standard_error",
        "Sharpe ratio, standard error",
        "ratio",
        "The uncertainty of the Sharpe ratio if returns are independent: √((1 + S²/2) / n) · √P, where S is the daily"
        " Sharpe ratio, n is the number of daily returns, and P is the number of returns in a year",
        lambda c: sqrt((1 + _daily_sharpe(c) ** 2 / 2) / len(c.daily)) * sqrt(c.periods_per_year),
        NO_VARIANCE,
        "Lo, The Statistics of Sharpe Ratios, Financial Analysts Journal 58(4), 2002",
    ),
    Metric(
        "sortino",
        "Sortino ratio",
        "ratio",
        "The annualized excess return per unit of downside deviation: mean(x) / √mean(min(x, 0)²) · √P, where x is"
        " the daily return minus the cash rate and P is the number of returns in a year. Both means are taken over all"
        " days",
        _sortino,
        f"{NO_VARIANCE}, or no day earned less than cash",
        "Sortino and Price, Performance Measurement in a Downside Risk Framework, J. of Investing 3(3), 1994",
    ),
    Metric(
        "max_drawdown_pct",
        "Max drawdown",
        "%",
        "The largest fall of equity from an earlier peak: 1 - equity / peak. It is measured at the close of every bar",
        lambda c: _deepest(c).depth * 100,
        source="Magdon-Ismail and Atiya, Maximum Drawdown, Risk 17(10), 2004",
    ),
    Metric(
        "max_drawdown_days",
        "Max drawdown, length",
        "days",
        "The length of the deepest drawdown, from when equity left its peak until it regained that peak. Without a"
        " recovery, it runs to the end of trading",
        lambda c: _deepest(c).days,
        source="Bacon 2008 (drawdown duration)",
    ),
    Metric(
        "calmar",
        "Calmar ratio",
        "ratio",
        "The compound annual growth rate divided by the maximum drawdown, both over the whole run",
        lambda c: _cagr_pct(c) / (_deepest(c).depth * 100),
        "there is no CAGR, or equity never fell",
        "Young, Calmar Ratio: A Smoother Tool, Futures, October 1991 (there over 36 months)",
    ),
    Metric(
        "alpha_pct",
        "Alpha, annualized",
        "%",
        "The annual excess return that beta does not explain: (mean(x) - beta · mean(m)) · P, where x and m are the"
        " daily returns of the book and of buy and hold, each minus the cash rate, and P is the number of returns in a"
        " year",
        _alpha_pct,
        NO_VARIANCE,
        "Jensen, The Performance of Mutual Funds in the Period 1945-1964, J. of Finance 23(2), 1968",
    ),
    Metric(
        "beta",
        "Beta",
        "ratio",
        "The sensitivity of returns to those of buy and hold: cov(x, m) / var(m), where x and m are the daily returns"
        " of the book and of buy and hold, each minus the cash rate",
        _beta,
        NO_VARIANCE,
        "Jensen 1968",
    ),
)
"""Measures of a `Curve`, computed for the book's equity and for buy and hold."""
ACTIVITY_METRICS = (
    Metric(
        "orders", "Orders", "count", "The number of orders requested, filled or not", lambda a: a.orders, source=LOG
    ),
    Metric("fills", "Fills", "count", "The number of fills that changed a position", lambda a: a.fills, source=LOG),
    Metric(
        "trades",
        "Trades",
        "count",
        "The number of closed round trips. A round trip is one position in one instrument, from flat to flat. A fill"
        " that reverses a position ends one round trip and starts another",
        lambda a: len(a.nets),
        source=LOG,
    ),
    Metric(
        "win_rate_pct",
        "Win rate",
        "%",
        "The share of closed round trips that made a profit after fees and funding",
        lambda a: len(_wins(a)) / len(a.nets) * 100,
        NO_TRADES,
    ),
    Metric(
        "profit_factor",
        "Profit factor",
        "ratio",
        "The total profit of winning round trips divided by the total loss of losing ones, after fees and funding",
        lambda a: fsum(_wins(a)) / -fsum(_losses(a)),
        NO_LOSS,
    ),
    Metric(
        "expectancy",
        "Expectancy",
        "money",
        "The mean profit or loss of a closed round trip, after fees and funding",
        lambda a: _mean(a.nets),
        NO_TRADES,
        "Vince, Portfolio Management Formulas, 1990 (mathematical expectation)",
    ),
    Metric(
        "average_win",
        "Average win",
        "money",
        "The mean profit of the winning round trips, after fees and funding",
        lambda a: _mean(_wins(a)),
        NO_WIN,
    ),
    Metric(
        "average_loss",
        "Average loss",
        "money",
        "The mean loss of the losing round trips, after fees and funding, as a negative number",
        lambda a: _mean(_losses(a)),
        NO_LOSS,
    ),
    Metric(
        "longest_losing_streak",
        "Longest losing streak",
        "count",
        "The largest number of consecutive losing round trips, ordered by closing time and then by instrument",
        _longest_losing_streak,
    ),
    Metric(
        "average_holding_s",
        "Average holding time",
        "s",
        "The mean time from the first fill of a closed round trip to its last fill",
        lambda a: _mean(a.holding_ns) / NS_PER_S,
        NO_TRADES,
    ),
    Metric(
        "turnover",
        "Turnover",
        "x",
        "How many times the equity was bought and sold: half the notional of all fills, divided by the mean equity at"
        " the closes up to the end of trading. It is not annualized",
        _turnover,
        "mean equity is not above zero",
        "Grinold and Kahn, Active Portfolio Management, 2nd ed. 2000, ch. 16",
    ),
    Metric(
        "time_in_market_pct",
        "Time in market",
        "%",
        "The share of time with at least one open position, from the first signal to the end of trading",
        lambda a: a.in_market_ns / a.span_ns * 100,
        "the run has no length",
    ),
    Metric(
        "gross_exposure_pct",
        "Mean exposure",
        "%",
        "The notional of long plus short positions as a share of equity, averaged over time up to the end of trading."
        " Nights and weekends count too",
        lambda a: a.exposure * 100,
        "the run has no length, or equity fell to zero",
    ),
    Metric("fees_paid", "Fees paid", "money", "The fees of all fills, minus rebates", lambda a: a.fees, source=LOG),
    Metric(
        "slippage_paid",
        "Slippage paid",
        "money",
        "The cost of filling at worse prices than the market price, including price rounding. Each buy adds (fill"
        " price - market price) · quantity · multiplier, and each sale adds the same with the opposite sign",
        lambda a: a.slippage,
        source=LOG,
    ),
    Metric(
        "slippage_bps",
        "Mean slippage",
        "bps",
        "The slippage paid, in basis points of the notional of the fills at market prices",
        lambda a: a.slippage_bps,
        source=LOG,
    ),
    Metric(
        "stop_cost",
        "Stop fills against their triggers",
        "money",
        "The cost of stop orders, including stop entries, filling at worse prices than their triggers. Each sale adds"
        " (trigger - fill price) · quantity · multiplier, and each buy adds the same with the opposite sign",
        lambda a: a.stop_cost,
        source=LOG,
    ),
    Metric(
        "stop_slippage",
        "Stop fills, slippage only",
        "money",
        "The part of the gap between stop triggers and fill prices that is due to slippage. The rest of that cost"
        " comes from the market moving past the trigger",
        lambda a: a.stop_slippage,
        source=LOG,
    ),
)
"""Measures of an `Activity`."""
METRICS = {metric.name: metric for metric in (*CURVE_METRICS, *ACTIVITY_METRICS)}
PESSIMISTIC = Metric(
    "pessimistic_return_pct",
    "With pessimistic fills",
    "%",
    "The total return of the same trades, if each fill that a bar leaves in doubt had got a worse price",
    lambda _: nan,
    "no bar left the price of a fill in doubt",
    "the simulated exchange",
)
"""The simulated exchange measures this one, so it is not among `METRICS`."""
SHOWN_METRICS = {metric.name: metric for metric in (CURVE_METRICS[0], PESSIMISTIC)} | METRICS
"""What a reader is shown of a run: the pessimistic return always follows the total return."""


def tables() -> str:
    """Return the measures as Markdown tables, for `docs/results.md`."""
    lines = []
    for title, table in (("Equity curve", CURVE_METRICS), ("Trading activity", ACTIVITY_METRICS)):
        lines += [f"### {title}", "", "| name | unit | formula | source | null when |", "|---|---|---|---|---|"]
        lines += [f"| `{m.name}` | {m.unit} | {m.formula} | {m.source} | {m.null or 'never'} |" for m in table]
        lines.append("")
    return "\n".join(lines)


if __name__ == "__main__":
    sys.stdout.write(tables())
