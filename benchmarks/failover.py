"""Break brokers while orders flow: `python -m benchmarks.failover --runs 30 --seed 1 [--faults freeze,…]`.

A paper book and a book at the test venue trade every two seconds, through worker processes and three brokers. A failed
broker stays away until both books have traded without it. At the end, the log is compared with the acknowledged quotes
and with the venue's record, and both books are audited from the lake. Exits with status 1 if anything differs.
"""

import argparse
import sys
import time
from pathlib import Path
from tempfile import mkdtemp

from deploy.kafka.three_brokers import ThreeBrokers
from tests.support.integration.failover import (
    BOOKS,
    FAULTS,
    trading,
)
from tests.support.kafka import storage

# Victims


# Faults


def main() -> int:
    """Run the requested faults and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=len(FAULTS), help="number of faults, spread evenly over the kinds")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first fault; each further one uses the next")
    parser.add_argument("--faults", default=",".join(FAULTS), help="kinds of faults, separated by commas")
    parser.add_argument("--session-ms", default="9000", help="the brokers' broker.session.timeout.ms")
    arguments = parser.parse_args()
    names = arguments.faults.split(",")
    if unknown := sorted(set(names) - FAULTS.keys()):
        parser.error(f"unknown fault {unknown[0]}; choose from {', '.join(FAULTS)}")
    folder = Path(mkdtemp(prefix="quorum-failover-"))
    settings = {"broker.session.timeout.ms": arguments.session_ms}
    print(f"logs and lake in {folder}", flush=True)
    pauses = []
    with storage() as data, ThreeBrokers(Path(data), settings=settings) as cluster, trading(cluster, folder) as run:
        for n in range(arguments.runs):
            fault = names[n % len(names)]
            seed = arguments.seed + n
            began = time.strftime("%T")
            pauses.append(run.suffer(fault, seed))
            print(f"{began}  seed {seed:3}  {fault:30}{pauses[-1]:5.1f} s between fills", flush=True)
        complaints = run.complaints()
        print(f"{len(run.acknowledged):,} quotes, {len(complaints)} complaints, longest pause {max(pauses):.1f} s")
        for book in BOOKS:
            rejected = len(run.witness.of(book, "fills", "OrderRejected", "OrderExpired"))
            orders = len(run.witness.orders(book))
            fills = len(run.witness.filled[book])
            print(f"{book}: {orders:,} orders, {fills:,} fills, {rejected} rejected or expired", flush=True)
        audits = [run.audit(book) for book in BOOKS]
    print(*complaints, *(output for _, output in audits), sep="\n")
    return int(bool(complaints) or not all(is_equal for is_equal, _ in audits))


if __name__ == "__main__":
    sys.exit(main())
