"""The figures of a verdict as lines of a table, for the terminal and for pages."""

from __future__ import annotations

from collections.abc import Iterator

from quorum.research.luck.verdict import Verdict, percent

LIMITS = "None of these tests detects look-ahead, missing costs, or a market that changes."


def explained(verdict: Verdict) -> Iterator[tuple[str, str, str]]:
    """Yield the name, value and meaning of each figure."""
    f = verdict.figures
    if f is None:
        return
    yield "Sharpe ratio", f"{f.sharpe:.2f}", "annual, over the whole period"
    yield "Sharpe ratio of the edge", f"{f.edge_sharpe:.2f}", "without the market's part; the tests below use it"
    yield "Sharpe ratio of luck", f"{f.lucky_sharpe:.2f}", "expected of the best trial if none has skill"
    yield "Days", f"{verdict.days:,}", f"count as {f.independent_days:,.0f}; days that echo earlier ones add less"
    yield "Trials on this data", f"{verdict.trials:,}", f"count as {f.independent_trials:,.0f}; similar trials add less"
    yield "p-value after all trials", percent(f.p_value), "how often luck does as well; skill needs 5 % or less"
    yield "Superior predictive ability", percent(f.spa_p_value), "p-value of the best edge here; also 5 % or less"
    yield (
        "Probabilistic Sharpe ratio",
        percent(f.probabilistic_sharpe),
        "confidence in an edge, had there been one trial",
    )
    yield "Deflated Sharpe ratio", percent(f.deflated_sharpe), "confidence in an edge above that of luck"
    if f.overfitting_probability is not None:
        meaning = "how often the best in one half of the days is not above the median in the other"
        yield "Probability of overfitting", f"{100 * f.overfitting_probability:.0f} %", meaning
    if f.minimum_track_record_days is not None:
        yield "Minimum track record", f"{f.minimum_track_record_days:,} days", "new data that would confirm this edge"
    if f.minimum_backtest_years:
        meaning = "on less, luck is expected to find this edge"
        yield "Minimum backtest length", f"{f.minimum_backtest_years:,.1f} years", meaning
