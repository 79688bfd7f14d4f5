"""Portfolios in bt, with its own rebalancing and accounts. Their signals are computed with pandas, numpy and ffn.

bt trades at the close that it has just seen, and Quorum at the next open. So each bar here opens at the close before.
"""

import bt
import ffn
import numpy as np
import pandas as pd
from bt import algos
from ports_common import CASH, DATA, daily


def funds(*symbols):
    """Return closes from 2009 on, after the last split of these funds."""
    return pd.DataFrame({symbol: daily(symbol.lower()).close for symbol in symbols}).loc["2009":].dropna()


def stocks():
    """Return five years of adjusted closes of ten stocks."""
    files = sorted((DATA / "text/stocknet/prices_daily").glob("*.csv"))
    return pd.DataFrame({file.stem: pd.read_csv(file, index_col=0, parse_dates=True)["Adj Close"] for file in files})


def traded(closes, warm_up, *steps):
    """Run bt from the first bar after the warm-up, and return the bars and its fills."""
    test = bt.Backtest(bt.Strategy("port", list(steps)), closes.iloc[warm_up:], initial_capital=CASH)
    test.run()
    changes, opens = test.positions.fillna(0).diff().shift().stack().dropna(), closes.shift().fillna(closes)
    fills = [(at, symbol, size, opens.loc[at, symbol]) for (at, symbol), size in changes.items() if size]
    bars = {symbol: pd.DataFrame({"open": opens[symbol], "close": closes[symbol]}) for symbol in closes}
    return {name: x.assign(high=x.max(axis=1), low=x.min(axis=1), volume=1e9) for name, x in bars.items()}, fills


def monthly(closes, warm_up, *steps):
    """Rebalance on the first day, and on the last of each month."""
    return traded(closes, warm_up, algos.RunMonthly(run_on_end_of_period=True), *steps, algos.Rebalance())


def sixty_forty():
    """The data has no bonds, so two stock funds stand in."""
    return monthly(funds("EEM", "SPY"), 0, algos.WeighSpecified(EEM=0.6, SPY=0.4))


def momentum_rotation():
    """The best three of ten."""
    closes = stocks()
    return monthly(closes, 126, algos.SetStat(closes.pct_change(126)), algos.SelectN(3), algos.WeighEqually())


def dual_momentum():
    """The best of three, among those that have risen."""
    closes = funds("EEM", "IWM", "SPY")
    gains = closes.pct_change(252)
    return monthly(closes, 252, algos.SetStat(gains[gains > 0]), algos.SelectN(1), algos.WeighEqually())


def risk_parity():
    """As bt's WeighERC, but over a number of bars instead of calendar days."""
    closes = stocks()

    def weigh(target):
        returns = closes.pct_change().loc[: target.now].iloc[-63:]
        options = {"covar_method": "standard", "maximum_iterations": 10_000, "tolerance": 1e-24}
        target.temp["weights"] = ffn.calc_erc_weights(returns, **options)
        return True

    return monthly(closes, 63, weigh)


def pairs():
    """A line is fitted every day. Quantities are rounded here, because bt rounds a short position away from zero."""
    closes = funds("IWM", "SPY").loc["2016":]

    def trade(target):
        y, x = closes.loc[: target.now].iloc[-60:].to_numpy().T
        ratio, constant = np.polyfit(x, y, 1)
        residuals = y - ratio * x - constant
        z, equity = residuals[-1] / residuals.std(ddof=1), target.value
        held = [target[symbol].position if symbol in target.children else 0 for symbol in closes]
        is_on = abs(z) > (0.5 if held[0] * z < 0 else 2)
        shares = -np.sign(z) * is_on * np.array([1, -ratio]) * equity / 2 / (y[-1] + abs(ratio) * x[-1])
        for symbol, now, wanted, price in zip(closes, held, np.trunc(shares), (y[-1], x[-1]), strict=True):
            if wanted != now and (wanted * now <= 0 or abs(wanted - now) * price > 0.02 * equity):
                target.transact(wanted - now, symbol)
        return True

    return traded(closes, 59, trade)
