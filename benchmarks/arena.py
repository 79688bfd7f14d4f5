"""Measures how often the arena's statistics are wrong, with planted voters on StockBench's stocks.

    python -m benchmarks.arena [SEEDS]    # error rates, without replays
    python -m benchmarks.arena FOLDER     # writes a book with the offline voters and two planted ones

The voters of one kind form an arena of their own, which is wrong if any of them is said to predict or to beat another.
"""

from __future__ import annotations

import sys
from pathlib import Path

from tests.support.realdata import REAL_DATA
from tests.support.research.arena_worlds import (
    closes_of,
    rates,
    write_book,
)


def main(argument: str = "1000") -> None:
    """Print the rates, or write the book."""
    if not argument.isdecimal():
        sys.stdout.write(f"{write_book(REAL_DATA / 'stockbench', Path(argument))}\n")
        return
    closes = closes_of(REAL_DATA / "stockbench")[2]
    for (kind, what), rate in rates(closes[1:] / closes[:-1] - 1, int(argument)).items():
        sys.stdout.write(f"{kind:40}{what:30}{rate:6.1%}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
