"""Rebalance to the weights that another program has computed."""

from quorum import portfolio
from quorum.indicators import across, series, window

# A window keeps an instrument's value up to date on a day on which it has no bar.
WEIGHT = across(window(1, series("weight", default=0.0)))
REBALANCE = across(series("rebalance", default=0.0))


@portfolio(every="bar")
def follow_weights(day, weight=WEIGHT, rebalance=REBALANCE, done={"count": 0.0}):  # noqa: B006 - declares state
    """Return the series `weight` whenever the series `rebalance`, which counts them, has a new value."""
    count = max(rebalance.values())
    if count == done["count"]:
        return None
    done["count"] = count
    return {symbol: values[0] for symbol, values in weight.items()}
