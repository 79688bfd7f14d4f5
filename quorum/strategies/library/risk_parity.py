"""Each month, weigh the instruments so that each contributes the same risk."""

from quorum import portfolio
from quorum.indicators import across, roc, window
from quorum.portfolios import covariance, risk_parity


@portfolio(every="month")
def equal_risk(day, returns=across(window(63, roc(1)))):
    """Estimate the covariances from a quarter of daily returns."""
    return risk_parity(covariance(returns))
