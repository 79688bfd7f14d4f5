"""Later calls in a running process, as in a notebook: `python notebook.py LEAN_DAYS.zip FOLDER`.

Each call follows a new EMA cross over the days of 2001 to 2020, with one share and 10 bps. For each later call,
it prints Quorum's processor time, fills and final equity, and then the time, entries and equity of backtesting.py.
"""

import os
import sys
import warnings
from time import process_time

import pandas as pd
from backtesting import Backtest, Strategy

import quorum

COLUMNS = ["Date", "Open", "High", "Low", "Close", "Volume"]
bars = pd.read_csv(sys.argv[1], names=COLUMNS, index_col=0, parse_dates=True)["2001":"2020"] / [1e4, 1e4, 1e4, 1e4, 1]
os.chdir(sys.argv[2])
warnings.simplefilter("ignore")


def ours(signal):
    run = quorum.backtest(
        bars=bars,
        signal=signal,
        risk={"order_quantity": 1},
        venue={"taker_bps": 10, "slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0},
    )
    return run.metrics["fills"], run.summary.end_equity


def theirs(signal):
    class Follower(Strategy):
        def init(self):
            self.wanted, self.side = self.I(signal.to_numpy), False

        def next(self):
            if (side := self.wanted[-1]) != self.side:
                self.side = side
                self.position.close()
                if side:
                    self.buy(size=1)

    result = Backtest(bars, Follower, cash=100_000, commission=0.001).run()
    return result["# Trades"] + len(result["_strategy"].trades), result["Equity Final [$]"]


def timed(engine, fast):
    began = process_time()
    result = engine(bars.Close.ewm(span=fast).mean() > bars.Close.ewm(span=26, min_periods=26).mean())
    return process_time() - began, *result


for row in [(*timed(ours, fast), *timed(theirs, fast)) for fast in range(9, 15)][1:]:
    print(*row)
