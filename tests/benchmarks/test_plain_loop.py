"""The book of `make bench` trades like a plain Python loop that shares no code with Quorum."""

from pathlib import Path
from statistics import fmean

import pyarrow.parquet as pq
import pytest

from benchmarks.speed import BOOK, INSTRUMENT
from quorum.replay.settings import Sources
from quorum.replay.synthetic.random_bars import write_bars
from tests.support.research.sweeps import sweep


def test_fills_and_final_equity_are_those_of_the_plain_loop(tmp_path: Path) -> None:
    path = tmp_path / "bars.parquet"
    write_bars(path, 2_000, seed=1, key=INSTRUMENT)
    bars = pq.read_table(path).to_pydict()
    cash = BOOK["cash"]
    held = 0
    fills = 0
    ema = {12: 0.0, 26: 0.0}
    for count, (close, price) in enumerate(zip(bars["close"], bars["open"][1:], strict=False), 1):
        ema = {n: x + (close - x) * 2 / (n + 1) if count > n else fmean(bars["close"][:count]) for n, x in ema.items()}
        change = (1 if ema[12] > ema[26] else -1) - held if count >= 26 else 0
        cash = cash - (change + abs(change) / 1_000) * price
        held = held + change
        fills = fills + abs(change)
    (found,) = sweep(BOOK, [{}], Sources(archive=path), workers=1)
    assert found.fills == fills > 0
    assert found.end_equity == pytest.approx(cash + held * bars["close"][-1], abs=0.01)
