"""Time live trading on Kafka, with each role in a process of its own. benchmarks/README.md has the method."""

import argparse
import logging
import shutil
import sys
from collections import defaultdict
from pathlib import Path

from benchmarks.live.backlog import PEERS
from benchmarks.live.cases import NAMES, Cases
from benchmarks.live.cluster import local_broker
from benchmarks.live.deployment import Setup, log
from benchmarks.live.workload import Workload
from deploy.kafka.broker import interrupt_on_signals


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=NAMES, default=NAMES, help="the cases to run")
    parser.add_argument(
        "--python", nargs="+", default=[sys.executable], metavar="PATH", help="the interpreter of each checkout to time"
    )
    parser.add_argument("--ticks", type=int, default=Workload.backlog, help="size of the backlog; variants get a fifth")
    parser.add_argument("--seconds", type=float, default=15, help="length of `latency` and `overload`")
    parser.add_argument(
        "--no-peers", dest="has_peers", action="store_false", help="leave out Quix Streams and the hops"
    )
    parser.add_argument("--profile", type=Path, metavar="FOLDER", help="record each role's stacks with py-spy")
    parser.add_argument("--verbose", action="store_true", help="show how long each step takes")
    options = parser.parse_args()

    for program in *options.python, *(["py-spy"] if options.profile else []):
        if not shutil.which(program):
            parser.error(f"cannot run {program}")
    if options.has_peers and "backlog" in options.only and not PEERS.exists():
        parser.error("the peers are not installed; use `make bench-live`, or pass --no-peers")
    return options


def _shown(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"  # noqa: PLR2004 - three digits


def _print_table(pythons: list[str], values_by_figure: dict[str, dict[str, float]]) -> None:
    print(f"\n| case | {' | '.join(pythons)} |\n|---|{'--:|' * len(pythons)}")
    for name, values in values_by_figure.items():
        cells = [_shown(values[python]) if python in values else "failed" for python in pythons]
        print(f"| {name} | {' | '.join(cells)} |")


def main() -> int:
    """Run each case with each checkout in turn, so that a change in the machine's speed affects all alike."""
    options = _parse_options()
    logging.basicConfig(format="%(asctime)s %(message)s")
    log.setLevel(logging.INFO if options.verbose else logging.WARNING)
    interrupt_on_signals()
    cases = Cases(options.only, options.ticks, options.seconds, options.has_peers)
    values_by_figure = defaultdict[str, dict[str, float]](dict)
    has_failed = False

    with local_broker() as bootstrap:
        for name, case in cases.chosen().items():
            for number, python in enumerate(options.python):
                print(f"{name}, with {python}", flush=True)
                profiles = options.profile and options.profile / str(number)
                try:
                    for figure in case(Setup(bootstrap, python, profiles)):
                        values_by_figure[figure.name][python] = figure.value
                        print(f"  {figure.name}: {_shown(figure.value)}  {figure.details}".rstrip(), flush=True)
                except SystemExit as failure:
                    print(f"  failed: {failure}", flush=True)
                    has_failed = True
    _print_table(options.python, values_by_figure)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
