"""Runs the executor through seeded sessions with faults, kills and zombies, and checks it against the venue's books.

python -m benchmarks.executor                        # 5,000 sessions; Ctrl-C prints the totals so far
python -m benchmarks.executor --first 17 --seeds 1   # one again, with its log
"""

import argparse
import logging
import sys
import time
from collections import Counter

from quorum.schemas.codec import encode
from tests.support.agents.executor.simulation import CALM_BOUND_S, OWNER_S, RECOVERY_BOUND_S, Session


def main() -> int:
    """Print the totals, and each seed that breaks an invariant."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5000, help="number of sessions")
    parser.add_argument("--first", type=int, default=0, help="seed of the first")
    parser.add_argument("--exits", action="store_true", help="also move stops, and close positions on time")
    parser.add_argument("--collars", action="store_true", help="send entries as limit orders at a price collar")
    parser.add_argument("--others", action="store_true", help="the owner uses the account, the venue changes rules")
    parser.add_argument("--ladders", action="store_true", help="trade rules that ask for every kind of order")
    parser.add_argument("--partitions", action="store_true", help="executors that have lost the log keep placing stops")
    options = parser.parse_args()
    if options.ladders and (options.exits or options.collars):
        parser.error("--ladders chooses its own orders; leave out --exits and --collars")
    logging.disable(logging.WARNING)
    counts: Counter[str] = Counter()
    longest: dict[str, float] = {}
    failed = 0
    started = time.process_time()
    for seed in range(options.first, options.first + options.seeds):
        session = Session(
            seed,
            exits=options.exits,
            collars=options.collars,
            others=options.others,
            ladders=options.ladders,
            partitions=options.partitions,
        )
        try:
            session.run()
        except AssertionError as error:
            failed += 1
            print(f"seed {seed}: {error}", flush=True)
        except KeyboardInterrupt:
            options.seeds = seed - options.first
            break
        counts += session.counts
        longest = {name: max(seconds, longest.get(name, 0)) for name, seconds in session.longest_s.items()}
        if options.seeds == 1:
            for event in sorted(session.world.topics.read(), key=lambda each: each.observed_at):
                print(encode(event).decode())
    print(f"{options.seeds:,} sessions, {failed} failed, {time.process_time() - started:.0f} CPU s")
    print(", ".join(f"{count:,} {name}" for name, count in sorted(counts.items())))
    print(
        f"longest time without a stop: {longest['calm']:.1f} s without failures (bound {CALM_BOUND_S}),"
        f" {longest['recovery']:.1f} s after the last failure (bound {RECOVERY_BOUND_S}),"
        f" {longest['any']:.1f} s including the failures"
    )
    if options.others:
        print(f"the bounds are {OWNER_S} s longer while the owner trades")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
