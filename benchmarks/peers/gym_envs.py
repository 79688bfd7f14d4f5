"""Print the steps per CPU second of three environments. Bars come from a CSV file, positions from standard input."""

import json
import runpy
import sys
import time
import warnings
from importlib.metadata import distribution, version
from unittest.mock import Mock

import numpy as np
import pandas as pd
from gym_anytrading.envs import StocksEnv
from gymnasium import Env

with warnings.catch_warnings():  # it turns all warnings into errors
    from gym_trading_env.environments import TradingEnv

CANDLES, FEE, CASH = 100, 0.001, 100_000


def _anytrading(bars: pd.DataFrame, sides: list[int]) -> tuple[Env, list]:
    return StocksEnv(bars.rename(columns=str.title), CANDLES, (CANDLES, len(bars))), [int(side > 0) for side in sides]


def _trading_env(bars: pd.DataFrame, sides: list[int]) -> tuple[Env, list]:
    shown = bars.join(bars.add_prefix("feature_"))
    env = TradingEnv(shown, [-0.01, 0, 0.01], windows=CANDLES, trading_fees=FEE, initial_position=0, verbose=0)
    return env, [side + 1 for side in sides]


def _finrl(bars: pd.DataFrame, sides: list[int]) -> tuple[Env, list]:
    """Load only the environment's file. The package would import torch and brokers, which a step never uses."""
    sys.modules["stable_baselines3.common.vec_env"] = Mock()
    file = distribution("finrl").locate_file("finrl/meta/env_stock_trading/env_stocktrading.py")
    table, shown = bars.reset_index(names="date").assign(tic="X"), ["open", "high", "low", "volume"]
    env = runpy.run_path(str(file))["StockTradingEnv"](table, 1, 1, CASH, [0], [FEE], [FEE], 1.0, 7, 1, shown)
    return env, list(np.diff(np.maximum(sides, 0), prepend=0)[:, None])


def _rate(env: Env, actions: list) -> float:
    env.reset(seed=0)
    began = time.process_time()
    for action in actions:
        env.step(action)
    return len(actions) / (time.process_time() - began)


if __name__ == "__main__":
    market, policies = pd.read_csv(sys.argv[1], index_col=0), json.load(sys.stdin)
    market.index = pd.to_datetime(market.index)
    peers = {"gym-anytrading": _anytrading, "gym-trading-env": _trading_env, "FinRL": _finrl}
    rates = {
        f"{name} {version(name)}": [_rate(*make(market, each)) for each in policies] for name, make in peers.items()
    }
    print(json.dumps(rates))
