"""The EMA cross in other engines: `python ema_cross.py ENGINE BARS.parquet FASTS SLOWS [STOPS PROFITS]`.

The book holds one unit on the side of the fast average, trades at the next open and pays 10 bps. For each combination
of the periods and the levels in bps, which are lists with commas, it prints the number of entries and the final equity.
Each engine imports only what it needs.
"""

import sys
from itertools import product

import numpy as np
import pyarrow.parquet as pq

CASH, FEE = 100_000_000, 0.001
engine, path, *periods = sys.argv[1:]


def wanted(fast, slow):
    """Return the side after each bar. As in TA-Lib, an average starts from the mean of its first period."""
    import pandas as pd

    def ema(n):
        seeded = np.concatenate((np.full(n - 1, np.nan), [bars["close"][:n].mean()], bars["close"][n:]))
        return pd.Series(seeded).ewm(span=n, adjust=False).mean()

    return np.sign(ema(fast) - ema(slow)).fillna(0).to_numpy()


def backtesting(settings):
    import pandas as pd
    from backtesting import Backtest, Strategy

    class Cross(Strategy):
        periods, stop, profit = (), 0, 0

        def init(self):
            self.wanted, self.side = self.I(wanted, *self.periods), 0

        def next(self):
            if (side := self.wanted[-1]) != self.side:
                self.side = side
                self.position.close()
                if side:
                    (self.buy if side > 0 else self.sell)(size=1, **self.levels(side) if self.stop else {})

        def levels(self, side):
            close = self.data.Close[-1]
            return {"sl": close * (1 - side * self.stop / 1e4), "tp": close * (1 + side * self.profit / 1e4)}

    backtest = Backtest(pd.DataFrame(bars, times).rename(columns=str.title), Cross, cash=CASH, commission=FEE)
    for setting in settings:
        result = backtest.run(periods=setting[:2], **dict(zip(("stop", "profit"), setting[2:], strict=False)))
        yield result["# Trades"] + len(result["_strategy"].trades), result["Equity Final [$]"]


def nautilus(pairs):
    """It fills at the close of the deciding bar, so each bar that it gets closes at the next one's open."""
    import nautilus_setup as setup
    import pandas as pd
    from nautilus_trader.model import BarType, Quantity, enums
    from nautilus_trader.persistence.wranglers import BarDataWrangler
    from nautilus_trader.trading.strategy import Strategy

    run, (instrument,) = setup.engine(["X"], CASH, FEE, 8)
    answers = iter(wanted(*pairs[0]).tolist())
    kind = BarType.from_str("X.SIM-1-MINUTE-LAST-EXTERNAL")

    class Cross(Strategy):
        side = entries = 0

        def on_start(self):
            self.subscribe_bars(kind)

        def on_bar(self, _):
            if (side := next(answers)) != self.side:
                way = enums.OrderSide.BUY if side > self.side else enums.OrderSide.SELL
                for _ in range(int(abs(side - self.side))):
                    self.submit_order(self.order_factory.market(instrument.id, way, Quantity(1, 0)))
                self.side, self.entries = side, self.entries + bool(side)

    frame = pd.DataFrame(dict.fromkeys(bars, bars["open"][1:]) | {"volume": 1e6}, pd.to_datetime(times[1:], utc=True))
    run.add_data(BarDataWrangler(kind, instrument).process(frame))
    run.add_strategy(strategy := Cross())
    run.run()
    yield strategy.entries, setup.equity(run, {"X": bars["close"][-1]})


table = pq.ParquetFile(path).read()
times = table["ts"].to_numpy().astype("datetime64[ns]")
bars = {name: table[name].to_numpy() for name in ("open", "high", "low", "close", "volume")}
for entries, equity in globals()[engine](list(product(*(map(int, each.split(",")) for each in periods)))):
    print(entries, equity)
