"""Sweeps in a process that has done one before: `python sweeps.py quorum|vectorbt|backtesting CASE DATA FOLDER`.

`signals` tries 1,000 pairs of averages on SPY's days of 2001 to 2020, long only with one share. `portfolios` tries 50
momentum portfolios of 100 invented stocks over ten years, rebalanced monthly. Orders fill at the next open, and pay
10 bps. Every engine computes each setting's signals with the same pandas function, and ranks by final equity.

It prints the processor seconds until the ranking, and each setting's final equity.
"""

import os
import sys
import warnings
from itertools import product
from time import process_time

import numpy as np
import pandas as pd

CASH = 100_000
FEE = 0.001
engine, case, data, folder = sys.argv[1:]
warnings.simplefilter("ignore")


def cross(bars, fast=10, slow=30):
    return (bars.Close.ewm(span=fast).mean() > bars.Close.ewm(span=slow, min_periods=slow).mean()).astype(float)


def momentum(closes, days=100, count=10):
    """Hold the stocks that have risen most, from the first close of each month, with 95 % of the equity."""
    is_held = closes.pct_change(days).rank(axis=1, ascending=False) <= count
    is_first = closes.index.month != np.roll(closes.index.month, 1)
    return (is_held * 0.95 / count)[is_first].reindex(closes.index)


if case == "signals":
    bars = pd.read_parquet(data).set_index("ts").rename(columns=str.title)
    strategy = cross
    varied = {"fast": list(range(5, 25)), "slow": list(range(26, 126, 2))}
else:
    days = pd.bdate_range("2011", "2020-12-31", name="Date")
    moves = np.random.default_rng(0).normal(0.0003, 0.015, (len(days), 100))
    bars = pd.DataFrame(50 * np.exp(moves.cumsum(axis=0)), days, [f"S{n:03}" for n in range(100)]).round(2)
    strategy = momentum
    varied = {"days": list(range(20, 220, 20)), "count": [5, 10, 15, 20, 25]}


def quorum(varied, note_ranking):
    import quorum
    from quorum.research.experiments.runner import Runner

    def prove(runner, best, prove=Runner.prove):
        note_ranking()
        return prove(runner, best)

    os.chdir(folder)
    Runner.prove = prove
    size = {"risk": {"order_quantity": 1}} if case == "signals" else {}
    swept = quorum.sweep(
        vary=varied,
        bars=bars,
        rule=strategy,
        venue={"taker_bps": 10, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0},
        **size,
    )
    Runner.prove = prove.__defaults__[0]
    results = swept.results.to_pandas().sort_values([f"strategy.with.{name}" for name in varied])
    if results.proved.all():
        sys.exit(f"nothing was screened: {swept.significance.caveats}")
    return results.end_equity


def vectorbt(varied, _note_ranking):
    import vectorbt as vbt

    settings = list(product(*varied.values()))
    wanted = pd.concat([strategy(bars, *each).shift() for each in settings], axis=1, keys=range(len(settings)))
    terms = {"fees": FEE, "init_cash": CASH, "freq": "1D"}
    if case == "signals":
        result = vbt.Portfolio.from_orders(bars.Close, wanted, size_type="targetamount", price=bars.Open, **terms)
    else:
        terms |= {"size_type": "targetpercent", "group_by": 0, "cash_sharing": True, "call_seq": "auto"}
        result = vbt.Portfolio.from_orders(np.tile(bars, len(settings)), wanted, **terms)
    result.sharpe_ratio()
    result.max_drawdown()
    return result.final_value()


def backtesting(varied, _note_ranking):
    from backtesting import Backtest, Strategy

    class Follower(Strategy):
        periods = ()

        def init(self):
            self.wanted = self.I(cross(bars, *self.periods).to_numpy)
            self.side = 0

        def next(self):
            if self.wanted[-1] != self.side:
                self.side = self.wanted[-1]
                self.position.close()
                if self.side:
                    self.buy(size=1)

    backtest = Backtest(bars, Follower, cash=CASH, commission=FEE)
    return [backtest.run(periods=each)["Equity Final [$]"] for each in product(*varied.values())]


# A small sweep imports and compiles.
globals()[engine]({name: values[:3] for name, values in varied.items()}, lambda: None)
ranked_at = []
began = process_time()
equities = globals()[engine](varied, lambda: ranked_at.append(process_time()))
ended = process_time()
print(min([*ranked_at, ended]) - began)
print(*equities)
