"""The EMA cross with a stop in NautilusTrader, on minute bars from trades: `python nautilus_trades.py TRADES STOP_PCT`.

It prints the number of fills.
"""

import sys

import nautilus_setup as setup
import pandas as pd
from nautilus_trader.indicators import ExponentialMovingAverage
from nautilus_trader.model import BarType, Quantity
from nautilus_trader.model.enums import OrderSide
from nautilus_trader.persistence.wranglers import TradeTickDataWrangler
from nautilus_trader.trading.strategy import Strategy

path, stop_pct = sys.argv[1:]
run, (instrument,) = setup.engine(["X"], 100_000_000, 0.001, 2)
MINUTES = BarType.from_str("X.SIM-1-MINUTE-LAST-INTERNAL")
ONE = Quantity(1, 0)


class Cross(Strategy):
    side = fills = 0

    def on_start(self):
        self.fast = ExponentialMovingAverage(12)
        self.slow = ExponentialMovingAverage(26)
        self.register_indicator_for_bars(MINUTES, self.fast)
        self.register_indicator_for_bars(MINUTES, self.slow)
        self.subscribe_bars(MINUTES)

    def on_bar(self, bar):
        side = 1 if self.fast.value > self.slow.value else -1
        if self.slow.initialized and side != self.side:
            self.side = side
            self.cancel_all_orders(instrument.id)
            self.close_all_positions(instrument.id)
            entering, leaving = (OrderSide.BUY, OrderSide.SELL)[::side]
            stop = instrument.make_price(bar.close.as_double() * (1 - side * float(stop_pct) / 100))
            self.submit_order(self.order_factory.market(instrument.id, entering, ONE))
            self.submit_order(self.order_factory.stop_market(instrument.id, leaving, ONE, stop))

    def on_order_filled(self, _):
        self.fills += 1


trades = pd.read_parquet(path).set_index("ts").rename(columns={"size": "quantity"})
run.add_data(TradeTickDataWrangler(instrument).process(trades.assign(trade_id=range(len(trades)))))
run.add_strategy(strategy := Cross())
run.run()
print(strategy.fills)
