"""The strategies of backtesting.py's tutorials, on the daily bars of GOOG that come with it."""

from backtesting import Backtest, Strategy
from backtesting.test import GOOG
from ports_common import CASH, QUANTITY, definitions


def tutorial(title, name):
    return definitions("kernc/backtesting.py", f"doc/examples/{title}.py")[name]


def run(strategy, **settings):
    """Run a strategy with a fixed quantity, because the engine would size an order by the price of its fill."""

    class Fixed(strategy):
        def buy(self, **terms):
            return super().buy(**terms | {"size": QUANTITY})

        def sell(self, **terms):
            return super().sell(**terms | {"size": QUANTITY})

    ended = Backtest(GOOG, Fixed, cash=CASH).run(**settings)["_strategy"]
    fills = [(each.entry_time, "GOOG", each.size, each.entry_price) for each in ended.closed_trades + ended.trades]
    fills += [(each.exit_time, "GOOG", -each.size, each.exit_price) for each in ended.closed_trades]
    return {"GOOG": GOOG}, fills


def sma_reversal():
    return run(tutorial("Quick Start User Guide", "SmaCross"))


def atr_trailing():
    return run(tutorial("Strategies Library", "SmaCross"))


def weekly_rsi():
    """With the settings that the tutorial's optimization finds; its first ones make four trades."""
    return run(tutorial("Multiple Time Frames", "System"), d_rsi=30, w_rsi=10, level=60)


def atr_trailing_control():
    """The original without a second trade beside the first, and without trades before its ATR is known."""

    class Single(tutorial("Strategies Library", "SmaCross")):
        def buy(self, **terms):
            return None if self.position or len(self.data) <= 100 else super().buy(**terms)

    return run(Single)


def follow_signal():
    """A column from pandas: long in the top fifth of the last 60 closes, and short in the bottom fifth."""
    place = GOOG.Close.rolling(60).rank(pct=True)
    signal = (place > 0.8).astype(int) - (place < 0.2)

    class Follow(Strategy):
        def init(self):
            pass

        def next(self):
            if (side := signal.iloc[len(self.data) - 1]) * QUANTITY != self.position.size:
                self.position.close()
                if side:
                    self.buy() if side > 0 else self.sell()

    return *run(Follow), {"signal.json": signal.to_json(orient="values")}
