"""Measure how fast an audit rebuilds a run and compares every derived byte: `python -m benchmarks.audit`.

The runs are replays of the benchmark books over a random walk, with full logs. Times include reading the market from
Parquet.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from tempfile import TemporaryDirectory

from rich.console import Console
from rich.table import Table

from benchmarks.market import write_market
from benchmarks.peers.peer import Lap, Stopwatch
from benchmarks.quorum_ema import archived, ema_book, replayed
from quorum.collector import gc_paused
from quorum.replay.audit.log import Audited
from quorum.replay.audit.run import audit
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.book.book import Book
from quorum.storage.archive.sources import open_archive

MODELS = ("vader", "textblob", "trend")
BOOKS: dict[str, Book] = {
    "usual": ema_book(400, 1000),
    "busy": ema_book(20, 50),
    "guarded": ema_book(400, 1000, guarded=True),
    "guarded, with models": ema_book(400, 1000, MODELS, guarded=True),
}


def fastest(run: Path, archive: Path, repeat: int) -> tuple[Audited, Lap]:
    """Audit a run `repeat` times, and return the result and the fastest lap."""
    laps: list[Lap] = []
    for _ in range(repeat):
        watch = Stopwatch()
        with gc_paused():
            audited = audit(run, archive)
        laps.append(watch.lap())
    return audited, min(laps, key=lambda lap: lap.cpu_s)


def main() -> None:
    """Measure and print a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bars", type=int, default=1_000_000)
    parser.add_argument("--repeat", type=int, default=3)
    arguments = parser.parse_args()
    table = Table("book", "bars", "journal entries", "derived events", "bars/s of processor time", "bars/s")
    with TemporaryDirectory(prefix="quorum-audit-") as folder:
        market = Path(folder) / "market.parquet"
        write_market(market, arguments.bars, seed=1)
        archive = archived(market)
        for name, book in BOOKS.items():
            replayed(book, open_archive(archive, book).frames(), Path(folder) / name, RecordedVerdicts())
            audited, lap = fastest(Path(folder) / name, archive, arguments.repeat)
            counts = (audited.market_events, audited.journal_entries, audited.derived_events)
            rates = (audited.market_events / seconds for seconds in (lap.cpu_s, lap.wall_s))
            table.add_row(name, *(f"{count:,}" for count in counts), *(f"{rate:,.0f}" for rate in rates))
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
