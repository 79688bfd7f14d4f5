"""Measure every case that has a speed target, one after the other, and print the results next to the targets.

It takes about 17 minutes on an idle machine. The cases on Kafka need a JDK and Maven, and the ratios to NautilusTrader
need the environment that `make bench` builds. A case that cannot run is reported, and the exit status is then 1. A
missed target is a result, not a failure. Run it from the repository's root: `python -m benchmarks.speed`.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator, Sequence
from math import nan
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import numpy as np
from rich.markup import escape
from rich.table import Table

from benchmarks import books, bucket, lake, live, replay, restore, sweep, ticks
from benchmarks.market import write_market
from benchmarks.replay import NOTES, OUT, Engine, EngineFailedError, Report, Setting
from quorum.schemas.errors import QuorumError

BARS = replay.RECORDED_BARS
USUAL, BUSY = replay.SETTINGS[0], Setting("20,000 orders", 40, 100)
PER_CPU_S = "bars per CPU second"
RUNS = 3
"""Runs of Quorum in each comparison with the peers. Its runs are short, so a single one varies too much."""
ASKING = Engine(replay.ASKED, (*replay.QUORUM.command, "--guarded", "--models", *replay.MODELS))


class Result(NamedTuple):
    """A line of the table."""

    case: str
    value: float
    unit: str
    at_least: float | None = None
    at_most: float | None = None

    @property
    def target(self) -> str:
        """The target in words; empty for a figure that only explains another."""
        if self.at_least is not None:
            return f"at least {_shown(self.at_least)}"
        return "" if self.at_most is None else f"at most {_shown(self.at_most)}"

    @property
    def is_met(self) -> bool:
        """Whether the value is within the target."""
        return (self.at_least or 0) <= self.value <= (self.at_most or self.value)


def _shown(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.10g}"


def _reports(setting: Setting, engines: Sequence[Engine]) -> list[Report]:
    with TemporaryDirectory(prefix="quorum-benchmark-") as folder:
        market = Path(folder, "market.parquet")
        write_market(market, BARS, seed=1)
        return [replay.measured(engine, setting, market, Path(folder, "report.json")) for engine in engines]


def _models() -> Iterator[Result]:
    (report,) = _reports(USUAL, [ASKING])
    yield Result("three models asked every 15 minutes, full log", report.bars_per_cpu_s, PER_CPU_S, at_least=1e6)
    yield Result("the same from recorded answers", BARS / (report.run_recorded_cpu_s or nan), PER_CPU_S, at_least=1e6)
    yield Result("  including reading them", BARS / (report.run_reading_cpu_s or nan), PER_CPU_S)
    yield Result("  writing that log alone", BARS / (report.run_log_cpu_s or nan), PER_CPU_S)
    yield Result("  recorded, with a log of decisions", BARS / (report.run_decisions_cpu_s or nan), PER_CPU_S)


def _against_peers(setting: Setting, at_least: float | None, ratios: dict[str, float | None]) -> Iterator[Result]:
    """Yield Quorum's speed, and its ratio to each peer in `ratios`, which has the targets."""
    found, missing = replay.found_peers(replay.PEERS_VENV)
    peers = [peer for peer in found if peer.name in ratios]
    engines = [replay.PLAIN_LOOP, replay.QUORUM, *peers, *[replay.QUORUM] * (RUNS - 1)]
    reports = zip(engines, _reports(setting, engines), strict=True)
    runs = [replay.Run(engine.name, setting.name, report) for engine, report in reports]
    if broken := replay.broken_promises(runs, {}):
        raise EngineFailedError(broken[0])
    rows = {row.engine: row for row in replay.rows_of(runs)}
    own = rows[replay.QUORUM.name]
    yield Result(f"{own.orders:,} orders in {BARS:,} bars", own.bars_per_cpu_s, PER_CPU_S, at_least=at_least)
    for name, _ in peers:
        speed = rows[name].bars_per_cpu_s
        yield Result(f"  relative to {name}", own.bars_per_cpu_s / speed, f"times {speed:,.0f}", at_least=ratios[name])
    if len(peers) < len(ratios):
        raise EngineFailedError(f"{missing[0]} Run `make bench` to build the environment.")


def _orders() -> Iterator[Result]:
    return _against_peers(BUSY, 800_000, {replay.RATIO_TO: 50, "NautilusTrader (Rust)": None})


def _usual() -> Iterator[Result]:
    return _against_peers(USUAL, None, {replay.RATIO_TO: 100, "NautilusTrader (Rust)": 20})


def _ticks() -> Iterator[Result]:
    yield Result(f"{ticks.TICKS:,} ticks from Parquet", ticks.relative_speed(), "of pyarrow's speed", at_least=0.5)


def _sweep() -> Iterator[Result]:
    yield Result(f"sweep of {sweep.SETTINGS:,} settings over a year", sweep.measure()["sweep_s"], "s", at_most=60)


def _live() -> Iterator[Result]:
    with live.warm_broker() as bootstrap:
        p50, p99 = np.percentile(live.tick_to_order(bootstrap).ms, [50, 99])
        yield Result(f"tick to order at {live.PACE:,} events/s, p99", p99, "ms", at_most=20)
        yield Result("  p50", p50, "ms")
        many = books.measure(bootstrap)
        p50, p99 = 1000 * np.percentile(many.lags_s, [50, 99])
        yield Result(f"lag of the slowest of {many.books} books on one worker, p99", p99, "ms", at_most=200)
        yield Result("  p50", p50, "ms")


def _archiver() -> Iterator[Result]:
    per_s, per_cpu_s = lake.events_per_s()
    yield Result("archiver", per_s, "events per second", at_least=250_000)
    yield Result("  by its processor time", per_cpu_s, "events per CPU second")


def _restore() -> Iterator[Result]:
    found = restore.measure()
    yield Result(f"restore of {found.records:,} records in {found.segments:,} segments", found.wall_s, "s", at_most=10)


def _bucket() -> Iterator[Result]:
    yield Result("cold replay from S3 at 50 ms per request", bucket.cold_ratio(), "times a download", at_most=1.1)


CASES: dict[str, Callable[[], Iterator[Result]]] = {
    case.__name__.removeprefix("_"): case
    for case in (_models, _orders, _usual, _ticks, _sweep, _live, _archiver, _restore, _bucket)
}


def main(argv: Sequence[str] | None = None) -> int:
    """Measure the cases, print the table, and return the exit status: 1 if a case could not be measured."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES), help="cases to measure")
    names, failed = parser.parse_args(argv).only, []
    table = Table("case", "measured", "", "target", "met")
    table.columns[1].justify = "right"
    for number, name in enumerate(names, 1):
        NOTES.print(f"{name}, {number} of {len(names)}")
        try:
            for each in CASES[name]():
                NOTES.print(f"  {each.case.strip()}: {_shown(each.value)} {each.unit}")
                verdict = each.target and ("yes" if each.is_met else "no")
                table.add_row(each.case, _shown(each.value), each.unit, each.target, verdict)
        except (EngineFailedError, QuorumError, SystemExit) as error:  # the other benchmarks exit with a sentence
            failed.append(f"{name} is incomplete: {error}")
    OUT.print(table)
    for sentence in failed:
        NOTES.print(f"[bold red]{escape(sentence)}[/]")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
