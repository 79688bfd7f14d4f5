"""Inject faults: `python -m benchmarks.faults --runs 104 --seed 1 --lanes 2 [--faults kill-desk,…] [--json FILE]`.

Uses real brokers and workers. Each run has its own book and market, and one fault at seeded points. Afterwards the log
of each book is compared with the events sent and with a replay of its journal. The table counts lost and duplicated
inputs and orders, and books whose log diverged. Exits with status 1 if there are any.
"""

import argparse
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from tempfile import mkdtemp

import msgspec
from rich.console import Console
from rich.table import Table

from deploy.kafka.broker import Broker
from tests.support.integration.fault_kinds import FAULTS
from tests.support.integration.faults import (
    Result,
    SessionRunner,
)

# Market events


# Output


def show(results: Sequence[Result]) -> None:
    """Print one line per fault, and every complaint."""
    table = Table(title="Faults, counted")
    for name in ("fault", "runs", "inputs", "orders", "lost", "doubled", "diverged", "settled (max, s)"):
        table.add_column(name, justify="left" if name == "fault" else "right")
    for fault in (*FAULTS, "all"):
        matching = [result for result in results if fault in {result.fault, "all"}]
        if matching:
            sums = [sum(getattr(result, name) for result in matching) for name in ("told", "orders", "lost", "doubled")]
            longest = max(result.settled_s for result in matching)
            diverged = sum(result.diverged for result in matching)
            table.add_row(fault, *(f"{each:,}" for each in (len(matching), *sums, diverged)), f"{longest:.1f}")
    Console(width=None if sys.stdout.isatty() else 110).print(table)
    for result in results:
        for complaint in result.complaints:
            print(f"{result.fault}, seed {result.seed}: {complaint}")


def measure(
    plans: Sequence[tuple[str, int]], parallel: int, folder: Path, report: Callable[[list[Result]], None]
) -> None:
    """Run the plans, pairs of fault and seed, on `parallel` brokers at once."""
    with ExitStack() as stack:
        brokers = [stack.enter_context(Broker(folder / f"lane-{n}" / "kafka")) for n in range(parallel)]
        pool = stack.enter_context(ThreadPoolExecutor(parallel))
        work = [
            pool.submit(SessionRunner(folder / f"lane-{n}", broker).run, plans[n::parallel], report)
            for n, broker in enumerate(brokers)
        ]
        for each in work:
            each.result()


def main() -> int:
    """Run the requested faults and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=len(FAULTS), help="number of runs, spread evenly over the faults")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first run; each further run uses the next")
    parser.add_argument("--faults", default=",".join(FAULTS), help="faults to test, separated by commas")
    parser.add_argument("--lanes", type=int, default=2, help="parallel runs, each with its own broker")
    parser.add_argument("--json", type=Path, help="JSON file for the results of all runs")
    arguments = parser.parse_args()
    names = arguments.faults.split(",")
    if unknown := sorted(set(names) - FAULTS.keys()):
        parser.error(f"unknown fault {unknown[0]}; choose from {', '.join(FAULTS)}")
    plans = [(names[n % len(names)], arguments.seed + n) for n in range(arguments.runs)]
    folder = Path(mkdtemp(prefix="quorum-faults-"))
    results: list[Result] = []

    def report(more: list[Result]) -> None:
        results.extend(more)
        if arguments.json:
            arguments.json.write_bytes(msgspec.json.format(msgspec.json.encode(results)))

    try:
        measure(plans, arguments.lanes, folder, report)
    finally:
        show(results)
    bad = any(result.lost or result.doubled or result.diverged for result in results)
    print(f"logs in {folder}")
    return int(bad)


if __name__ == "__main__":
    sys.exit(main())
