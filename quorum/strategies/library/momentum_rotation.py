"""Each month, hold the three instruments that have risen most in half a year."""

from quorum import portfolio
from quorum.indicators import across, roc
from quorum.portfolios import equal, top


@portfolio(every="month")
def momentum_rotation(day, gain=across(roc(126)), hold=3):
    """Split the equity equally among the best `hold`."""
    return equal(top(gain, hold))
