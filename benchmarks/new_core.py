"""Runs another module with the reconciling core in place of the handlers, wherever it replays a book into a folder.

    python -m benchmarks.new_core quorum.cli replay BOOK.yaml --out RUN
    python -m benchmarks.new_core benchmarks.ports
    python -m benchmarks.new_core benchmarks.scenarios

Archive, exchange, log and outputs are the product's. `quorum audit` cannot read such a run yet.
"""

from __future__ import annotations

import runpy
import sys
from collections.abc import Iterator

from quorum.agents.common.frame import Frame
from quorum.replay import run
from quorum.replay.backtest import Data
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.moment_loop import MomentLoop
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.storage.log import Log
from quorum.strategies.host.loading import load_strategy


class Backtest(MomentLoop):
    """The new loop, with what `replay.run` reads of the old one."""

    is_partial = False
    count = 0
    """Number of replays so far. It shows that the other module has not gone its own way."""

    def __init__(self, book: Book, data: Data, *_: object, sink: Log, **__: object) -> None:
        if book.strategy.code is None or data.past:
            raise BookError(
                f"{book.name}: the reconciling core needs a strategy file, and cannot warm up on a past yet"
            )
        super().__init__(book, load_strategy(book.strategy.code), SimulatedExchange(book), sink)
        Backtest.count += 1
        self._data, self.rows, self.now, self.seq = data, 0, 0, 0

    def __iter__(self) -> Iterator[Frame]:
        for frame in self.run(self._data.frames, self._data.inputs):
            self.rows, self.now, self.seq = self.rows + len(frame), self.desk.now, self.desk.seq
            yield frame
        self.now, self.seq = self.desk.now, self.desk.seq

    def ended_series(self) -> list[tuple[str, int]]:
        return []


if __name__ == "__main__":
    if not sys.argv[1:]:
        sys.exit(__doc__)
    vars(run)["Backtest"] = Backtest
    del sys.argv[0]
    try:
        runpy.run_module(sys.argv[0], run_name="__main__")
    finally:
        print(f"replays on the reconciling core: {Backtest.count}", file=sys.stderr)
