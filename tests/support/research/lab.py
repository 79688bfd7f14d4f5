"""A folder in which matrices of backtests are run."""

import json
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pyarrow.parquet as pq
import pytest

from quorum.cli.backtest import sweep as command
from quorum.research.experiments import worker
from quorum.research.experiments.outputs import RESULTS
from quorum.research.experiments.summary import SUMMARY
from quorum.runs.study import newest_study
from tests.support.cli.commands import quorum
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC, archive, bar

BOOK: dict[str, Any] = pinned(
    {
        "name": "lab",
        "archive": "archive",
        "instruments": [{"id": BTC}],
        "features": {"ema_fast": 3, "ema_slow": 12},
        "venue": {"max_volume_pct": None},
    }
)


class Lab:
    """A folder with a market and a book, and a pool that runs in this process."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.out = root / "out"
        self.matrix = root / "matrix.yaml"
        self.order = 1
        self.replayed = 0
        self.write_market()
        self.write_book()

    def write_market(self, mirrored: Sequence[int] = ()) -> None:
        """Write an hour of bars on each of six days."""
        shutil.rmtree(self.root / "archive", ignore_errors=True)
        moves = np.random.default_rng(3).normal(0, 0.1, (6, 60)).cumsum(axis=1).round(2)
        moves[list(mirrored)] *= -1
        bars = [bar(BTC, minute, 100 + float(move), day, volume=1e6) for (day, minute), move in np.ndenumerate(moves)]
        archive(self.root / "archive", bars=bars)

    def write_book(self, **changes: object) -> None:
        (self.root / "book.yaml").write_bytes(msgspec.json.encode(BOOK | changes))

    def command(self, **matrix: object) -> list[str | Path]:
        self.matrix.write_text(json.dumps({"books": ["book.yaml"], "rank_by": "total_return_pct"} | matrix))
        return ["sweep", self.matrix, "--out", self.out]

    def summary(self, code: int = 0, **matrix: object) -> dict[str, Any]:
        self.replayed = 0
        result = quorum(*self.command(**matrix))
        assert result.code == code, result
        return dict(json.loads((newest_study(self.out) / SUMMARY).read_text()))

    def replays(self, **matrix: object) -> int:
        self.summary(0, **matrix)
        return self.replayed

    def rows(self) -> list[dict[str, Any]]:
        return list(pq.ParquetFile(self.out / RESULTS).read().to_pylist())

    def run[Task, Result](self, work: Callable[[Task], Result], tasks: Sequence[Task]) -> Iterator[tuple[int, Result]]:
        if work is not worker.screen:  # only proved results are stored, so screening is repeated
            self.replayed += len(tasks)
        return ((index, work(tasks[index])) for index in range(len(tasks))[:: self.order])

    def close(self) -> None:
        pass


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    made = Lab(tmp_path)
    monkeypatch.setattr(command, "pool_of", lambda *_: made)
    return made
