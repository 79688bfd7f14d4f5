"""The strategies of backtesting.py's tutorials, on the daily bars of GOOG that come with it."""

from backtesting import Backtest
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
