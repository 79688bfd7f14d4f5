"""Sweep ten fast averages and five stops in ATRs in backtesting.py: `python atr_sweep.py BARS`. Prints all fills."""

import sys
import warnings

import pandas as pd
from backtesting import Backtest, Strategy


class Cross(Strategy):
    period = atrs = side = 0

    def init(self):
        bars = self.data.df
        before = bars.Close.shift()
        ranges = bars.High.clip(lower=before) - bars.Low.clip(upper=before)
        self.fast = self.I(lambda: bars.Close.ewm(span=self.period, adjust=False, min_periods=self.period).mean())
        self.slow = self.I(lambda: bars.Close.ewm(span=100, adjust=False, min_periods=100).mean())
        self.atr = self.I(lambda: ranges.ewm(alpha=1 / 14, adjust=False).mean())

    def next(self):
        side = 1 if self.fast[-1] > self.slow[-1] else -1
        if side != self.side:
            self.side = side
            self.position.close()
            (self.buy if side > 0 else self.sell)(size=0.4, sl=self.data.Close[-1] - side * self.atrs * self.atr[-1])


warnings.simplefilter("ignore")
bars = pd.read_parquet(sys.argv[1]).set_index("ts").rename(columns=str.title)
test = Backtest(bars, Cross, cash=100_000, commission=0.0005, finalize_trades=True)
print(2 * sum(test.run(period=n, atrs=atrs)["# Trades"] for n in range(5, 55, 5) for atrs in range(2, 7)))
