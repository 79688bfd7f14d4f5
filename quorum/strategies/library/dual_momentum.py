"""Each month, hold the instrument that has risen most in a year, or cash if none has risen (after Gary Antonacci)."""

from quorum import portfolio
from quorum.indicators import across, roc
from quorum.portfolios import top


@portfolio(every="month")
def dual_momentum(day, gain=across(roc(252)), hurdle_pct=0.0):
    """The best must also beat `hurdle_pct`, which stands for the return of bills."""
    [best] = top(gain, 1)
    return {best: 1.0} if gain[best] > hurdle_pct else {}
