"""Check excursions on a year of real bars: `python -m benchmarks.outcomes`.

Needs the recordings in $QUORUM_DATA.
"""

from __future__ import annotations

import argparse
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pyarrow.parquet as pq

from benchmarks.market import COLUMNS
from benchmarks.quorum_ema import INSTRUMENT, archived
from benchmarks.realdata import REAL_DATA
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.reports.measures.scorecard import HEADINGS, scorecard
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.storage.rundir import RunDir
from tests.replay.excursions import naive_excursion

BARS = REAL_DATA / "bars" / "bitfinex_btcusd_1m_2018.parquet"


def book_of() -> Book:
    """Return a book that asks the three built-in voters every 15 minutes."""
    names = ("vader", "textblob", "trend")
    return parse_book(
        {
            "name": "outcomes",
            "instruments": [{"id": INSTRUMENT}],
            "features": {"ema_fast": 400, "ema_slow": 1000},
            "models": {name: {"kind": name} for name in names},
            "analysts": {"models": names},
            "consensus": {"agree": 1},  # without texts, only trend votes
        }
    )


def _main() -> None:
    argparse.ArgumentParser(description="Check excursions on real bars.").parse_args()
    table = pq.read_table(BARS)
    closed_at = table["ts"].cast("int64").to_numpy() * NS_PER_MS + NS_PER_MIN
    bars = np.column_stack([table[name].to_numpy() for name in ("high", "low", "close")])
    with TemporaryDirectory() as made:
        folder = Path(made)
        pq.write_table(table.set_column(0, COLUMNS[0], [closed_at]), folder / "bars.parquet")
        archive = archived(folder / "bars.parquet")
        Run(book_of(), Settings(archive=archive, out=folder / "year", report=False)).run(lambda _: None)
        outcomes = list(RunDir(folder / "year").events("portfolio", OutcomeMeasured))
        equal = Counter((each.best_pct, each.worst_pct) == naive_excursion(each, closed_at, bars) for each in outcomes)
        print(f"{equal[True]:,} outcomes equal the naive recomputation, {equal[False]:,} differ")
        for cells in (("model", "regime", *HEADINGS), *(row.cells() for row in scorecard(outcomes, ["regime"]))):
            print(" | ".join(cells))
    if equal[False]:
        raise SystemExit("excursions differ from the naive recomputation")


if __name__ == "__main__":
    _main()
