"""Short the perpetuals whose longs pay the most funding, and hedge each with its spot pair, which the book lists."""

from quorum import portfolio
from quorum.indicators import across, series, sma
from quorum.portfolios import top


@portfolio(every="day", tolerance_pct=1)
def funding_carry(day, rate=across(sma(24, of=series("funding"))), least_bps=0.5, hold=1, gross=0.9):
    """Only perpetuals have a rate. The spot pair of BTC/USDT:USDT@binance is BTC/USDT."""
    weights: dict[str, float] = {}
    for perpetual in top(rate, hold):
        if 10_000 * rate[perpetual] > least_bps:
            weights |= {perpetual: -gross / hold / 2, perpetual.split(":")[0]: gross / hold / 2}
    return weights
