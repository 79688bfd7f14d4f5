"""Of two `shortable` instruments, buy the cheap one and sell the dear one, by a rolling hedge ratio."""

from quorum import portfolio
from quorum.indicators import across, window
from quorum.portfolios import covariance, mean, normalized, volatility


@portfolio(every="bar", tolerance_pct=2)
def pairs(day, closes=across(window(60)), enter=2.0, leave=0.5, gross=0.5):
    """Regress the first symbol on the second. Enter beyond `enter` deviations of the residual; leave at `leave`."""
    if len(closes) == 1:
        return {}
    y, x = day.symbols
    matrix = covariance(closes)
    shares = {y: 1.0, x: -matrix[y][x] / matrix[x][x] if matrix[x][x] else 0.0}
    spread = sum(shares[each] * (closes[each][-1] - mean(closes[each])) for each in shares)
    z = spread / (volatility(shares, matrix) or 1.0)
    if abs(z) <= (leave if day.held.get(y, 0.0) * z < 0 else enter):
        return {}
    return normalized({each: -z * shares[each] * closes[each][-1] for each in shares}, gross)
