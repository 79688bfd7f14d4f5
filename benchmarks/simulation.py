"""Runs the whole live system in virtual time, through seeded faults, and checks it.

python -m benchmarks.simulation --seeds 200                # Ctrl-C prints the totals so far
python -m benchmarks.simulation --seed 17                  # one seed again, with its trace
python -m benchmarks.simulation --seed 17 --show fills     # the same, with the records of a topic
python -m benchmarks.simulation --planted                  # how many seeds it takes to find each planted bug

The production code of the live roles runs in one process. Only Kafka, the venue, the model providers and the object
store are simulated, and a run is judged only by what they show. No input or order may be lost or repeated, the audit
must pass, limits and budgets must hold, each position must equal the venue's and have a stop, and a restart must be
safe from every checkpoint. A seed gives the same run only on the same commit, so give each bug a test of its own.

It cannot find bugs in Faust's event loop, librdkafka, the clients of outside services, the feeds, a strategy's child
process, alerts, the API or the command line. Threads switch only where they block, and idle loops mostly sleep longer
than in production, so it misses races between two statements and most exact timeouts. It leaves out runs of many
hours, large states, lost topics, upgrades, manual trades at the venue, and clocks that start over 30 s wrong.

Exits with status 1 if a seed fails, or if a planted bug is not found.
"""

import argparse
import gc
import multiprocessing
import os
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext, suppress
from functools import cache, partial
from statistics import median

from quorum.display.console import ProgressBar
from quorum.schemas.topics import TOPICS
from tests.support.system.bugs import BUGS, planted
from tests.support.system.plan import plan_of
from tests.support.system.run import COMMAND, Outcome, Simulation


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    topics = [topic.name for topic in TOPICS]
    add("--seeds", type=int, default=1_000, metavar="N", help="number of seeds; with --planted, at most per bug (1000)")
    add("--first", type=int, default=0, metavar="N", help="the first seed (0)")
    add("--workers", type=int, default=os.cpu_count() or 1, metavar="N", help="processes (one per core)")
    add("--ladders", action="store_true", help="trade rules that ask for every kind of order")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--seed", type=int, metavar="N", help="run this seed alone, and print its trace")
    mode.add_argument("--planted", action="store_true", help="search for each planted bug, or for those of --bug")
    add("--show", nargs="+", default=[], choices=topics, metavar="TOPIC", help="add these topics to the trace")
    add("--bug", nargs="+", default=[], choices=BUGS, metavar="BUG", help=f"plant a bug: {', '.join(BUGS)}")
    options = parser.parse_args(arguments)
    if options.seeds < 1 or options.workers < 1 or min(options.first, options.seed or 0) < 0:
        parser.error("--seeds and --workers must be at least 1, and a seed at least 0")
    if options.show and options.seed is None:
        parser.error("--show adds to the trace of one seed; add --seed")
    if options.bug and not options.planted and (options.seed is None or len(options.bug) > 1):
        parser.error("--bug needs --planted, or --seed and a single bug")
    variants = {"ladders": True} if options.ladders else {}
    if variants and options.planted:
        parser.error("--planted chooses its own books")
    seeds = range(options.first, options.first + options.seeds)
    if options.seed is not None:
        return show(options.seed, options.bug, options.show, variants)
    if options.planted:
        return hunt(options.bug or list(BUGS), seeds, options.workers)
    return sweep(seeds, options.workers, variants)


def show(seed: int, bugs: Sequence[str], topics: Sequence[str], variants: dict[str, bool]) -> int:
    """Print the plan, the trace and the result of a seed."""
    simulation = Simulation(seed, plan_of(seed, **variants))
    with planted(bugs[0]) if bugs else nullcontext():
        outcome = simulation.run()
    print(simulation.plan, "", *simulation.trace(topics), "", sep="\n")
    print(f"seed {seed}, digest {outcome.digest}: {outcome.failure or 'all checks passed'}")
    return int(bool(outcome.failure))


def sweep(seeds: range, workers: int, variants: dict[str, bool]) -> int:
    """Print each seed that fails, then what the seeds have reached and how fast they ran."""
    times: Counter[str] = Counter()
    reached: Counter[str] = Counter()
    done = failed = 0
    simulated_s = cpu_s = settled_s = 0.0
    with suppress(KeyboardInterrupt):
        for outcome, took_s in _each(partial(_timed, variants), seeds, workers, "seeds"):
            done = done + 1
            simulated_s = simulated_s + outcome.simulated_s
            cpu_s = cpu_s + took_s
            settled_s = max(settled_s, outcome.settled_s)
            rows = rows_of(outcome.counts)
            times += rows
            reached.update(rows.keys())
            if outcome.failure:
                failed += 1
                print(
                    f"{outcome.failure}\n    {COMMAND} --seed {outcome.seed}", *(f"--{x}" for x in variants), flush=True
                )
    if done:
        print(f"{'times':>10} {'seeds':>7}")
        print(*(f"{times[name]:>10,} {reached[name]:>7,}  {name}" for name in sorted(times)), sep="\n")
        print(
            f"{simulated_s / 3_600:,.1f} simulated hours in {cpu_s:,.0f} CPU s: {simulated_s / cpu_s:,.0f} times real"
            f" time, {cpu_s / done:.2f} s a seed. The slowest seed settled {settled_s:.0f} s after its last fault."
        )
    print(f"{done:,} of {len(seeds):,} seeds from {seeds.start} on, {failed:,} failed")
    if failed:
        return 1
    return 128 + signal.SIGINT if done < len(seeds) else 0


def rows_of(counts: Counter[str]) -> Counter[str]:
    """Return a seed's counts, with one row for messages that differ only in a position."""
    rows: Counter[str] = Counter()
    for name, count in counts.items():
        rows[re.sub(r"\S+/\d+ after offset \S+;", "TOPIC/N after offset X;", name)] += count
    return rows


def hunt(bugs: Sequence[str], seeds: range, workers: int) -> int:
    """Print how many seeds it takes to find each bug."""
    needed = []
    with suppress(KeyboardInterrupt):
        for name, outcome in _each(partial(_first_failure, seeds), bugs, workers, "bugs"):
            if outcome is None:
                print(f"{BUGS[name].role:<10} {name:<27} NOT FOUND in {len(seeds):,} seeds", flush=True)
                continue
            needed.append(outcome.seed - seeds.start + 1)
            print(f"{BUGS[name].role:<10} {name:<27} {needed[-1]:>4}  {outcome.failure.splitlines()[0][:70]}")
            print(f"    {COMMAND} --seed {outcome.seed} --bug {name}", flush=True)
    print(
        f"{len(needed)} of {len(bugs)} bugs found" + (f", after a median of {median(needed):g} seeds" if needed else "")
    )
    return int(len(needed) < len(bugs))


def _first_failure(seeds: range, name: str) -> tuple[str, Outcome | None]:
    """Return the first seed that fails with a bug and passes without it. Seeds without its role only count."""
    _warm_up()
    for seed in seeds:
        if any(BUGS[name].role in roles for roles in plan_of(seed).workers):
            with planted(name):
                outcome = Simulation(seed).run()
            if outcome.failure and not Simulation(seed).run().failure:
                return name, outcome
    return name, None


def _timed(variants: dict[str, bool], seed: int) -> tuple[Outcome, float]:
    _warm_up()
    began = time.process_time()
    return Simulation(seed, plan_of(seed, **variants)).run(), time.process_time() - began


@cache
def _warm_up() -> None:
    """Import everything outside the measurement, and hide the modules from the garbage collector."""
    Simulation(0).run()
    gc.collect()
    gc.freeze()


def _each[T, R](work: Callable[[T], R], items: Sequence[T], workers: int, what: str) -> Iterator[R]:
    """Yield the results in order, with a progress bar."""
    with ProgressBar() as bar:
        if workers == 1:
            yield from bar.track(map(work, items), len(items), description=what)
            return
        with multiprocessing.get_context("spawn").Pool(workers, signal.signal, (signal.SIGINT, signal.SIG_IGN)) as pool:
            yield from bar.track(pool.imap(work, items), len(items), description=what)


if __name__ == "__main__":
    sys.exit(main())
