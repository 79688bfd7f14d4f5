"""Time the Gymnasium environment beside three others, and check that its rewards add up to the change in equity.

python3 -m venv VENV
VENV/bin/pip install gym-anytrading==2.0.0 gym-trading-env==0.3.5
VENV/bin/pip install --no-deps finrl==0.3.7
python -m benchmarks.gym --peers VENV
"""

from __future__ import annotations

import argparse
import json
import subprocess
import tempfile
import time
from math import fsum
from pathlib import Path
from typing import Any

import gymnasium
import numpy as np
import pyarrow.csv
import pyarrow.parquet as pq
from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.exits import succeeds
from benchmarks.market import write_market
from quorum.research.gym.market import CANDLES

NAME, CASH, BOOKS, HALF_A_CENT = "BTC/USD@walk", 100_000, 4, 0.005
BOOK = {
    "name": "gym",
    "cash": CASH,
    "instruments": [{"id": NAME, "lot_size": "0.0001", "shortable": True}],
    "risk": {"order_pct": 1, "max_orders_per_day": 10_000},
}
HOLDS = (100, 1)
"""Numbers of steps for which the random policies keep an action."""
ENV = "quorum.gym:quorum/Trading-v0"


def timed(env: Any, actions: list[Any]) -> tuple[float, float]:  # noqa: ANN401 - single or vector
    """Return steps per CPU second, and by how much the rewards miss the change in equity."""
    env.reset(seed=0)
    rewards, began = [], time.process_time()
    for action in actions:
        _, reward, _, _, info = env.step(action)
        rewards.append(reward)
    spent_s = time.process_time() - began
    return np.size(rewards) / spent_s, abs(fsum(np.ravel(rewards)) - float(np.sum(info["equity"] - CASH)))


def main() -> None:
    """Print one line per environment."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--peers", type=Path, metavar="VENV", help="has the peers; see the docstring of gym.py")
    options = parser.parse_args()
    drawn = np.random.default_rng(1).integers(-1, 2, options.steps)
    policies = [drawn.repeat(hold)[: options.steps].tolist() for hold in HOLDS]
    table, worst = Table("steps per CPU second", *(f"new action every {hold}" for hold in HOLDS)), 0.0
    with tempfile.TemporaryDirectory() as folder:
        walk, bars, archive = (Path(folder, name) for name in ("walk.parquet", "bars.csv", "archive"))
        write_market(walk, options.steps + CANDLES + 2, seed=1)
        pyarrow.csv.write_csv(pq.read_table(walk).rename_columns({"ts_ns": "time"}), bars)
        succeeds("import", "bars", bars, "--instrument", NAME, "--into", archive)
        own: dict[str, tuple[Any, Any]] = {
            "Quorum": (gymnasium.make(ENV, book=BOOK, archive=archive).unwrapped, 1),
            f"Quorum, vector of {BOOKS}": (gymnasium.make_vec(ENV, BOOKS, book=BOOK, archive=archive), np.ones(BOOKS)),
        }
        for name, (env, flat) in track(own.items(), "stepping"):
            timed(env, [flat + side for side in drawn[:200]])  # loads the kernels
            results = [timed(env, [flat + side for side in sides]) for sides in policies]
            table.add_row(name, *(f"{rate:,.0f}" for rate, _ in results))
            worst = max(worst, *(missed for _, missed in results))
        if options.peers:
            command = [options.peers / "bin" / "python", Path(__file__).parent / "peers" / "gym_envs.py", bars]
            printed = subprocess.check_output(command, input=json.dumps(policies), text=True)  # noqa: S603
            for name, rates in json.loads(printed).items():
                table.add_row(name, *(f"{rate:,.0f}" for rate in rates))
        else:
            print("The peers are skipped; name their environment with --peers.")
    Console().print(table)
    print(f"Quorum's rewards differ from its change in equity by at most {worst:.1e} USD.")
    raise SystemExit(int(worst > HALF_A_CENT))


if __name__ == "__main__":
    main()
