"""Measure what the breakers with a rolling window add to a bar that leads to no decision.

`python -m benchmarks.breakers` prints the desk's CPU time per bar, the best of several passes over a random walk.
"""

from __future__ import annotations

from time import process_time

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.frame import Frame
from quorum.schemas.base import NS_PER_MIN
from tests.agents.builders import BTC, T0, make_book

BARS, PASSES = 1_000_000, 15
MOVE, LOSS = {"max_move_pct": 10}, {"max_rolling_loss_pct": 5}


def main() -> None:
    """Print the time without these breakers, with each, and with both."""
    times, zeros = T0 + np.arange(1, BARS + 1) * NS_PER_MIN, np.zeros(BARS, np.int64)
    closes = 100 * np.exp(np.cumsum(np.random.default_rng(1).normal(0, 0.001, BARS)))
    values = np.column_stack([*[closes] * 5, np.full(BARS, NS_PER_MIN)])
    frame = Frame((BTC,), zeros, zeros, times - NS_PER_MIN, times, times, values)
    for name, limits in (("neither", {}), ("fast_move", MOVE), ("rolling_loss", LOSS), ("both", MOVE | LOSS)):
        seconds = []
        for _ in range(PASSES):
            desk = Desk(make_book(models=0, breakers={"max_drawdown_pct": 20} | limits))
            started = process_time()
            list(desk.apply_frame(frame, 1))
            seconds.append(process_time() - started)
        print(f"{name:14}{min(seconds) / BARS * 1e9:5.0f} ns per bar")


if __name__ == "__main__":
    main()
