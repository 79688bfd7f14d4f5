"""One backtest in a process that has run another, as in a notebook: `python notebook.py ENGINE CASE BARS FOLDER`.

It prints the processor seconds of that call, the number of fills, and the final equity as a multiple of the cash.
"""

import os
import sys
import warnings
from time import process_time

import numpy as np
import pandas as pd

engine, case, path, folder = sys.argv[1:]
os.chdir(folder)
warnings.simplefilter("ignore")
FEE = 0.0005
"""Quorum's default."""
CASH = 10_000_000
BAND = 0.004
"""The distance of a limit order from the mean of 20 closes."""


def cross(bars):
    return bars.close.ewm(span=fast).mean() > bars.close.ewm(span=26, min_periods=26).mean()


def above(bars):
    return bars.close.rolling(50).mean() > bars.close.rolling(200).mean()


def stocks(days, count):
    """Return invented closes."""
    steps = np.random.default_rng(1).normal(0, 0.015, (days, count))
    dates = pd.bdate_range("2015-01-01", periods=days)
    return pd.DataFrame(50 * np.exp(steps.cumsum(0)), dates, [f"S{n}" for n in range(count)]).round(2)


if case == "monthly":  # the fifth of the stocks that has risen most in half a year
    bars = stocks(1_260, 200)
    weights = (bars.pct_change(126).rank(axis=1, ascending=False) <= 40) * 0.98 / 40
    weights = weights[126:].groupby(bars.index[126:].to_period("M")).head(1)
elif case == "rebalance":  # all stocks, by the inverse of their volatility
    bars = stocks(250, 100)
    calm = 1 / bars.pct_change().rolling(10).std()
    weights = 0.98 * calm.div(calm.sum(axis=1), axis=0).dropna()
else:
    bars = pd.read_parquet(path).set_index("ts")[: 10_000 if case == "requote" else None]


def quorum(bars):
    import quorum
    from quorum import FLAT, LONG, Want
    from quorum.indicators import position, sma

    def band(bar, last, held=position, mean=sma(20)):  # noqa: ARG001, B008 - the form of a rule
        return Want(FLAT, limit=mean * (1 + BAND)) if held.side else Want(LONG, limit=mean * (1 - BAND))

    if case == "notebook":
        free = {"slippage_bps": 0, "borrow_pct": 0, "debit_pct": 0}
        terms = {"signal": cross(bars), "risk": {"order_quantity": 1}, "venue": free, "cash": CASH}
    elif case in ("function", "requote"):
        terms = {"rule": above if case == "function" else band, "allow": ["volume"]}
    else:
        terms = {"execution": {"at": "same_close"}, "venue": {"slippage_bps": 0}, "cash": CASH}
        terms |= {"weights": weights.loc[: bars.index[-1]], "known_at": "label"}
    run = quorum.backtest(bars=bars, **terms)
    return run.metrics["fills"], run.summary.end_equity / float(run.book.cash)


def backtesting(bars):
    from backtesting import Backtest, Strategy

    class Follower(Strategy):
        def init(self):
            self.wanted = self.I((cross if case == "notebook" else above)(bars).to_numpy)

        def next(self):
            if self.wanted[-1] and not self.position:
                self.buy(size=1 if case == "notebook" else 0.9)
            elif not self.wanted[-1] and self.position:
                self.position.close()

    class Band(Strategy):
        def init(self):
            self.mean = self.I(bars.close.rolling(20).mean().to_numpy)

        def next(self):
            for order in self.orders:
                order.cancel()
            if self.position:
                self.sell(size=self.position.size, limit=self.mean[-1] * (1 + BAND))
            else:
                self.buy(size=10, limit=self.mean[-1] * (1 - BAND))

    strategy = Band if case == "requote" else Follower
    result = Backtest(bars.rename(columns=str.title), strategy, cash=CASH, commission=FEE).run()
    return 2 * result["# Trades"] + len(result["_strategy"].trades), result["Equity Final [$]"] / CASH


def bt(bars):
    import bt

    strategy = bt.Strategy("weights", [bt.algos.WeighTarget(weights), bt.algos.Rebalance()])
    terms = {"commissions": lambda size, price: abs(size) * price * FEE, "progress_bar": False}
    test = bt.Backtest(strategy, bars, initial_capital=CASH, **terms)
    bt.run(test)
    return np.count_nonzero(np.diff(test.positions.fillna(0), axis=0)), test.strategy.value / CASH


def backtrader(bars):
    import backtrader

    class Counting(backtrader.Strategy):
        fills = 0

        def notify_order(self, order):
            self.fills += order.status == order.Completed

    class Band(Counting):
        def __init__(self):
            self.mean = backtrader.indicators.SMA(period=20)
            self.order = None

        def next(self):
            if self.order:
                self.cancel(self.order)
            place, way = (self.sell, 1) if self.position else (self.buy, -1)
            self.order = place(size=10, price=self.mean[0] * (1 + way * BAND), exectype=backtrader.Order.Limit)

    class Weights(Counting):
        def next(self):
            if (day := pd.Timestamp(self.datetime.date())) in weights.index:
                wanted = self.broker.getvalue() * weights.loc[day] // bars.loc[day]
                changes = [size - self.getposition(feed).size for size, feed in zip(wanted, self.datas, strict=True)]
                for n in np.argsort(changes):  # sales come first
                    self.order_target_size(self.datas[n], wanted.iloc[n])

    run = backtrader.Cerebro(stdstats=False)
    for frame in [bars] if case == "requote" else [as_bars(bars[name]) for name in bars]:
        run.adddata(backtrader.feeds.PandasData(dataname=frame))
    run.addstrategy(Band if case == "requote" else Weights)
    run.broker = backtrader.brokers.BackBroker(cash=CASH, coc=case != "requote")
    run.broker.setcommission(FEE)
    return run.run()[0].fills, run.broker.getvalue() / CASH


def nautilus(bars):
    import nautilus_setup as setup
    from nautilus_trader.indicators import SimpleMovingAverage
    from nautilus_trader.model import BarType, Price, Quantity
    from nautilus_trader.model.enums import OrderSide
    from nautilus_trader.persistence.wranglers import BarDataWrangler
    from nautilus_trader.trading.strategy import Strategy

    frames = {"X": bars.assign(volume=1e6)} if case == "requote" else {name: as_bars(bars[name]) for name in bars}
    run, instruments = setup.engine(frames, CASH, FEE, 4)
    kinds = [
        BarType.from_str(f"{each.id}-1-{'MINUTE' if case == 'requote' else 'DAY'}-LAST-EXTERNAL")
        for each in instruments
    ]
    for kind, instrument, frame in zip(kinds, instruments, frames.values(), strict=True):
        run.add_data(BarDataWrangler(kind, instrument).process(frame), sort=kind is kinds[-1])

    class Counting(Strategy):
        fills = 0

        def on_start(self):
            self.mean = SimpleMovingAverage(20)
            self.register_indicator_for_bars(kinds[0], self.mean)
            self.subscribe_bars(kinds[-1])

        def on_order_filled(self, _):
            self.fills += 1

    class Band(Counting):
        def on_bar(self, _):
            name = instruments[0].id
            if self.mean.initialized:
                self.cancel_all_orders(name)
                side, way = (OrderSide.BUY, -1) if self.portfolio.is_flat(name) else (OrderSide.SELL, 1)
                price = Price(self.mean.value * (1 + way * BAND), 4)
                self.submit_order(self.order_factory.limit(name, side, Quantity(10, 0), price))

    class Weights(Counting):
        def on_bar(self, bar):
            if (day := pd.Timestamp(bar.ts_event)) in weights.index:
                wanted = setup.equity(run, bars.loc[day]) * weights.loc[day] // bars.loc[day]
                for size, instrument in zip(wanted, instruments, strict=True):
                    if change := size - float(self.portfolio.net_position(instrument.id)):
                        side = OrderSide.BUY if change > 0 else OrderSide.SELL
                        self.submit_order(self.order_factory.market(instrument.id, side, Quantity(abs(change), 0)))

    run.add_strategy(strategy := Band() if case == "requote" else Weights())
    run.run()
    return strategy.fills, setup.equity(run, {name: each.close.iloc[-1] for name, each in frames.items()}) / CASH


def as_bars(closes):
    return pd.DataFrame(dict.fromkeys(("open", "high", "low", "close"), closes) | {"volume": 1e9})


# The first call imports. The case `notebook` is short, so it then tries five more signals on the same bars.
fast = 9
globals()[engine](bars[: {"notebook": None, "monthly": 150, "rebalance": 14}.get(case, 500)])
seconds = []
for _ in range(5 if case == "notebook" else 1):
    fast += 1
    began = process_time()
    results = globals()[engine](bars)
    seconds.append(process_time() - began)
print(np.median(seconds), *results)
