"""Two strategies that come with backtrader, on daily bars of SPY."""

import backtrader as bt
from ports_common import CASH, QUANTITY, daily, definitions


def run(strategy):
    bars, engine = daily("spy"), bt.Cerebro(stdstats=False)
    engine.adddata(bt.feeds.PandasData(dataname=bars))
    engine.addstrategy(strategy)
    engine.addsizer(bt.sizers.FixedSize, stake=QUANTITY)
    engine.broker.setcash(CASH)
    engine.run()
    fills = [order.executed for order in engine.broker.orders if order.executed.size]
    return {"SPY": bars}, [(bt.num2date(each.dt), "SPY", each.size, each.price) for each in fills]


def sma_cross():
    return run(bt.strategies.MA_CrossOver)


def bracket():
    return run(definitions("mementum/backtrader", "samples/bracket/bracket.py")["St"])
