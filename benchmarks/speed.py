"""Time whole commands beside other engines, and print each ratio: `make bench`.

The exit status is 1 if a ratio that `recorded.json` lists is a third worse than there, if a peer trades differently,
or if a case cannot run. benchmarks/README.md describes the cases. `--memory YEARS` instead prints the peak memory of
replays over one year and over so many.
"""

from __future__ import annotations

import argparse
import csv
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from math import ceil, inf
from pathlib import Path
from shutil import rmtree
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import yaml
from pyarrow.csv import read_csv

from benchmarks import live, universe
from benchmarks.realdata import BARS, REAL_DATA
from benchmarks.universe import HERE, PEERS, QUORUM, Used, measured
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import QuorumError

RECORDED = HERE / "recorded.json"
WORSE = 4 / 3
SHORT_RUNS = 5
"""Of a command that takes about a second, the fastest of so many runs counts."""
EQUITY_TOLERANCE = 0.01
YEAR, TWEETS = BARS / "bitfinex_btcusd_1m_2018.parquet", REAL_DATA / "text/tweets_account_bitcoin.jsonl.gz"
INSTRUMENT = "BTC/USD@synthetic"
"""The name in the example book. All bars here are real."""
FASTS, SLOWS = (",".join(map(str, periods)) for periods in (range(5, 25), range(26, 126, 2)))
BOOK: dict[str, Any] = {
    "name": "ema",
    "cash": 100_000_000,
    "instruments": [{"id": INSTRUMENT, "lot_size": 1, "tick_size": "0.00000001"}],
    "features": {"ema_fast": 12, "ema_slow": 26},
    "strategy": {"mode": "advisory"},
    "risk": {"order_quantity": 1, "max_price_age_s": 604_800},
    "venue": {"taker_bps": 10, "slippage_bps": 0, "latency_ms": 0, "max_volume_pct": None},
}
LONG_ONLY = {"instruments.0.shortable": False}


class Timed(NamedTuple):
    """The times of a case."""

    ours: Used
    theirs_s: float
    beside: str = ""


class Cases:
    """The cases, and the inputs that they share. Each exits with a sentence if it fails."""

    def __init__(self, stack: ExitStack) -> None:
        """Work in a temporary folder."""
        self._stack, self._folder = stack, Path(stack.enter_context(TemporaryDirectory(prefix="quorum-speed-")))
        self._out = self._folder / "out"
        os.environ.update(QUORUM_TRIAL_LOG=str(self._folder / "trials.sqlite"), RAPTORBT_NO_VERSION_CHECK="1")

    def daily(self) -> Timed:
        """Replay Apple's days from 2012 to 2017."""
        book = self._book(self._days, {"features.bar_s": 86_400, "mark_every_min": 1_440})
        ours = min(self._replay(book) for _ in range(SHORT_RUNS))
        theirs_s = min(self._peer("backtesting", self._days, "both") for _ in range(SHORT_RUNS))
        return Timed(ours, theirs_s, self._beside(self._days, "both"))

    def minutes(self) -> Timed:
        """Replay bitcoin's minutes of 2018."""
        ours = self._replay(self._warm(self._book(YEAR, {})))
        return Timed(ours, self._peer("backtesting", YEAR, "both"), self._beside(YEAR, "both"))

    def voters(self) -> Timed:
        """Replay the example book over that year, with and without its voters."""
        book = self._warm(self._example("voted"))
        alone = self._replay(book, "--set=strategy.mode=advisory", "--set=analysts.models=[]")
        return Timed(self._replay(book), alone.seconds)

    def sweep(self) -> Timed:
        """Sweep 20 fast and 50 slow periods."""
        command = *QUORUM, "sweep", self._book(YEAR, LONG_ONLY), "--out", self._folder / "sweep"
        measured(*command, "--vary=features.ema_slow=5000:8000:1000", "--workers=1")  # caches the kernels
        ours = measured(*command, f"--vary=features.ema_fast={FASTS}", f"--vary=features.ema_slow={SLOWS}")
        theirs = measured(PEERS, HERE / "peers/ema_cross.py", "raptorbt", YEAR, "long", FASTS, SLOWS)
        with (self._folder / "sweep/sweep.csv").open() as file:
            for row, printed in zip(csv.DictReader(file), theirs.printed, strict=True):
                check_same("raptorbt", printed, int(row["fills"]), float(row["end_equity"]))
        return Timed(ours, theirs.seconds)

    def stocks(self) -> Timed:
        """Hold the tenth of the stocks that has risen most.

        Zipline is stopped at a third more than bt's time, so its fills are also compared on a smaller market.
        """
        universe.write_market(warm_up := self._folder / "warm-up", 100, 8)
        universe.write_market(small := self._folder / "few", 50, 2)
        universe.write_market(folder := self._folder / "stocks", 500, 20)
        universe.replayed(warm_up, "tenth")
        universe.replayed(small, "tenth")
        measured(PEERS, "-c", "import bt")
        ours, bt = universe.replayed(folder, "tenth"), universe.in_bt(folder, "tenth")
        for market, limit_s in ((small, 0), (folder, ceil(WORSE * bt.seconds))):
            measured(*(zipline := (PEERS, HERE / "peers/zipline_universe.py", market)), "ingest")
            if (other := measured(*zipline, "run", limit_s=limit_s)).printed:
                universe.check_fills(market, "tenth", "zipline")
        beside = f"bt {bt.seconds:.3g} s, zipline {'' if other.printed else 'stopped at '}{other.seconds:.3g} s"
        return Timed(ours, (min(bt, other) if other.printed else bt).seconds, beside)

    def latency(self) -> Timed:
        """Measure wall time from a tick to its order."""
        ours, theirs = (float(np.percentile(live.tick_to_order(self._broker, is_bare=x), 99)) for x in (False, True))
        return Timed(Used(ours), theirs)

    def peaks(self, years: int) -> Iterator[str]:
        """Yield a table of the peak memory of `minutes` and `voters`, over the first year and over all."""
        pq.write_table(_repeated(years), bars := self._folder / "years.parquet")
        yield f"| case | 1 year | {years} years |\n|---|--:|--:|"
        for name, book in (("minutes", self._book(bars, {})), ("voters", self._example("long", bars))):
            short, long = self._replay(self._warm(book), "--to=2019-01-01"), self._replay(book)
            yield f"| {name} | {short.mb:,.0f} MB | {long.mb:,.0f} MB |"

    @cached_property
    def _broker(self) -> str:
        return self._stack.enter_context(live.warm_broker())

    @cached_property
    def _days(self) -> Path:
        table = read_csv(REAL_DATA / "text/stocknet/prices_daily/AAPL.csv").drop_columns("Adj Close")
        pq.write_table(table.rename_columns(pq.read_schema(YEAR).names), path := self._folder / "days.parquet")
        return path

    def _example(self, name: str, bars: Path = YEAR) -> Path:
        """Write the example book and its archive. Without tweets, two of its voters would never take a side."""
        book, archive = yaml.safe_load((HERE.parent / "examples/btc.yaml").read_text()), self._folder / name
        measured(*QUORUM, "import", "bars", bars, "--instrument", INSTRUMENT, "--into", archive)
        measured(*QUORUM, "import", "tweets", TWEETS, "--source=bitcoin", "--from=2018-01-01", "--into", archive)
        return _written(book, {"breakers.max_drawdown_pct": None}, archive)

    def _book(self, bars: Path, changes: dict[str, Any]) -> Path:
        if not (archive := self._folder / bars.stem).exists():
            measured(*QUORUM, "import", "bars", bars, "--instrument", INSTRUMENT, "--into", archive)
        return _written(BOOK, changes, archive)

    def _replay(self, book: Path, *options: str, command: Sequence[str] = QUORUM) -> Used:
        rmtree(self._out, ignore_errors=True)
        return measured(*command, "replay", book, "--out", self._out, *options)

    def _warm(self, book: Path) -> Path:
        """Cache a book's kernels, and return it."""
        self._replay(book, "--to=2018-01-08", command=("env", "QUORUM_KERNELS=compiled", *QUORUM))
        return book

    def _peer(self, engine: str, bars: Path, sides: str) -> float:
        """Return a peer's time for the book that was replayed last."""
        used, ours = measured(PEERS, HERE / "peers/ema_cross.py", engine, bars, sides, 12, 26), _summary(self._out)
        check_same(engine, used.printed[0], ours["metrics"]["fills"], ours["end_equity"])
        return used.seconds

    def _beside(self, bars: Path, sides: str) -> str:
        measured(PEERS, HERE / "peers/ema_cross.py", "vectorbt", self._days, sides, 12, 26)  # it has kernels too
        names = {"NautilusTrader": "nautilus", "vectorbt": "vectorbt"}
        return ", ".join(f"{name} {self._peer(engine, bars, sides):.3g} s" for name, engine in names.items())


ROWS: dict[Callable[[Cases], Timed], tuple[str, str]] = {
    Cases.daily: ("five years of daily bars", "backtesting.py"),
    Cases.minutes: ("a year of minutes, 17,836 trades", "backtesting.py"),
    Cases.voters: ("three voters, a year of minutes", "its rule alone"),
    Cases.sweep: ("1,000 settings over that year", "raptorbt"),
    Cases.stocks: ("500 stocks, 20 years, monthly", "bt or zipline"),
    Cases.latency: ("Kafka, tick to order, p99", "two bare steps"),
}
"""Each case with its title and what it is compared with."""


def _repeated(years: int) -> pa.Table:
    """Return the year's bars so many times. Every other year runs backwards, so that the price never jumps."""
    bars = pq.read_table(YEAR)
    ways, times = (bars, bars[::-1].rename_columns({"open": "close", "close": "open"})), bars["ts"].to_numpy()
    parts = (ways[n % 2].set_column(0, "ts", [times + np.timedelta64(365 * n, "D")]) for n in range(years))
    return pa.concat_tables(part.select(bars.column_names) for part in parts)


def _written(book: dict[str, Any], changes: dict[str, Any], archive: Path) -> Path:
    (path := archive.with_suffix(".yaml")).write_bytes(
        orjson.dumps(with_values(book, changes | {"archive": archive.name}))
    )
    return path


def _summary(run: Path) -> dict[str, Any]:
    return dict(orjson.loads((run / "summary.json").read_text()))


def check_same(engine: str, printed: str, fills: int, equity: float) -> None:
    """Exit unless a peer has printed Quorum's number of entries and, to the cent, its final equity."""
    their_entries, their_equity = map(float, printed.split())
    if their_entries != ceil(fills / 2) or not abs(their_equity - equity) < EQUITY_TOLERANCE:
        sys.exit(f"entries and equity are {printed} in {engine}, but {ceil(fills / 2)} {equity} in Quorum")


def run(names: Sequence[str]) -> Iterator[str]:
    """Print the table, and yield a sentence for each failure."""
    recorded = orjson.loads(RECORDED.read_text())
    print("| case | Quorum | against | ratio | beside |\n|---|--:|---|--:|---|")
    with ExitStack() as stack:
        cases = Cases(stack)
        for case, (title, against) in ROWS.items():
            if (name := case.__name__) not in names:
                continue
            try:
                ours, theirs_s, beside = case(cases)
            except (OSError, QuorumError, SystemExit, subprocess.SubprocessError) as error:
                yield f"{name} was not measured: {error}"
                continue
            ratio, own = ours.seconds / theirs_s, f"{ours.seconds:.3g} s" + f", {ours.mb:,.0f} MB" * bool(ours.mb)
            print(f"| {title} | {own} | {against}, {theirs_s:.3g} s | {ratio:.2f} | {beside} |", flush=True)
            if ratio > WORSE * recorded.get(name, inf):
                yield f"{name} has a ratio of {ratio:.2f}, a third worse than the recorded {recorded[name]}"


if __name__ == "__main__":
    parser, every = argparse.ArgumentParser(description=__doc__), [case.__name__ for case in ROWS]
    parser.add_argument("--only", nargs="+", choices=every, default=every, help="cases to measure")
    parser.add_argument("--memory", type=int, metavar="YEARS", help="compare peak memory with that of a longer run")
    if not (options := parser.parse_args()).memory:
        sys.exit("\n".join(run(options.only)) or 0)
    with ExitStack() as opened:
        print(*Cases(opened).peaks(options.memory), sep="\n")
