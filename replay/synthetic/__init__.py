"""Synthetic markets, generated from a seed: the same bits on every machine. Nothing here is real.

`walk` is a plain random walk for benchmarks of any size. `market` adds what a book reacts to: news that precedes price
moves, trends and, on request, a flash crash, an attack with fake news, and gaps.
"""

from quorum.replay.synthetic.market import write_archive
from quorum.replay.synthetic.random_bars import BarColumns, walk, write_bars
from quorum.replay.synthetic.scenario import Scenario

__all__ = ["BarColumns", "Scenario", "walk", "write_archive", "write_bars"]
