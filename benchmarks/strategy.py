"""Measure a user's RSI rule, compiled and in plain Python, beside the built-in EMA cross and other engines.

Run it as `python -m benchmarks.strategy`. Times are CPU seconds with the bars in memory; Quorum's include its full log.
"""

from __future__ import annotations

import argparse
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import orjson
from msgspec.structs import replace

from benchmarks.market import write_market
from benchmarks.quorum_ema import archived, ema_book, replayed
from benchmarks.replay import PEERS_VENV
from quorum.agents.series.evaluate import Runtime
from quorum.agents.series.loading import graph_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.storage.archive.sources import open_archive
from quorum.strategies.compile import Compiled
from quorum.strategies.library import library
from quorum.strategies.load import load
from quorum.strategies.runtime import REPLAY

YEAR = 525_600
REPEATS = 3


class Row(NamedTuple):
    """One engine's run."""

    name: str
    cpu_s: float
    orders: int
    equity: float


def quorum_rows(market: Path) -> Iterator[Row]:
    """Yield the best of a few replays in each way. Exits if compiled and plain Python write different logs."""
    built_in, code = ema_book(50, 100), library()["rsi_reversion"]
    own = replace(built_in, strategy=replace(built_in.strategy, rule=code))
    if reason := Compiled(graph_of(own, code, load(code))).compile():
        raise SystemExit(f"the rule was not compiled: {reason}")
    frames = list(open_archive(archived(market), own, None, None).frames())
    ways = {"RSI, compiled": (own, REPLAY), "RSI, plain Python": (own, Runtime(load))}
    logs = []
    for name, (book, runtime) in (ways | {"built-in EMA cross": (built_in, REPLAY)}).items():
        folders = (market.parent / f"{name} {n}" for n in range(REPEATS))
        runs = [replayed(book, frames, out, RecordedVerdicts(), runtime=runtime) for out in folders]
        logs.append(runs[0].log_sha256)
        yield Row(f"Quorum, {name}", min(run.time.cpu_s for run in runs), runs[0].orders, float(runs[0].equity))
    if logs[0] != logs[1]:
        raise SystemExit("compiled and plain Python wrote different logs")


def peer_rows(market: Path, python: Path) -> Iterator[Row]:
    """Yield one run of each other engine."""
    out = market.with_suffix(".json")
    for program in sorted(Path(__file__).parent.glob("peers/*_rsi.py")):
        subprocess.run([python, program, market, out], check=True, capture_output=True)  # noqa: S603 - our own
        report = orjson.loads(out.read_bytes())
        name = f"{report['engine']} {report['version']}, RSI"
        yield Row(name, report["run_cpu_s"], report["orders"], report["final_equity"])


def main(argv: Sequence[str] | None = None) -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bars", type=int, default=YEAR, metavar="N", help="one-minute bars (default: a year)")
    parser.add_argument("--peers", type=Path, default=PEERS_VENV, metavar="VENV", help="environment of the peers")
    arguments = parser.parse_args(argv)
    python = arguments.peers / "bin" / "python"
    with TemporaryDirectory() as folder:
        market = Path(folder) / "market.parquet"
        write_market(market, arguments.bars, 1)
        rows = [*quorum_rows(market), *(peer_rows(market, python) if python.exists() else ())]
    print("| engine | CPU s | times the first row | orders | final equity |\n|---|--:|--:|--:|--:|")
    for name, cpu_s, orders, equity in rows:
        print(f"| {name} | {cpu_s:.2f} | {cpu_s / rows[0].cpu_s:.1f} | {orders:,} | {equity:,.2f} |")
    if not python.exists():
        print(f"The other engines are missing; `make bench` installs them in {PEERS_VENV.name}.")


if __name__ == "__main__":
    main()
