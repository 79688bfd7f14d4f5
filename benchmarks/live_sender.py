"""Send load at a steady rate, and bars that each cause an order: `python -m benchmarks.live_sender PACE SECONDS`.

It runs as a separate process, so that it does not slow down the receiver of the orders. Events carry their scheduled
time, so a sender that falls behind increases the measured latency, as it would for a user.
"""

import argparse
import time

from confluent_kafka import Producer

from benchmarks.live_load import FLIP_HZ, FLIPS, LOAD, WARM_FLIPS, flip, tick
from quorum.schemas.base import NS_PER_S
from quorum.streams.transports.kafka.settings import kafka_from

MAX_UNSENT = 50_000
"""Maximum number of unsent events; above it the sender waits, because the machine is saturated."""
STEP_S = 0.002
_SENTINEL = 1_111_111_111_111_111_111


def template(number: int) -> tuple[bytes, bytes, bytes]:
    """Return the parts of an encoded trade before, between and after its two times."""
    before, between, after = tick(number, _SENTINEL).split(b"%d" % _SENTINEL)
    return before, between, after


def main() -> None:
    """Send the load and the bars, and print the number of load events sent."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pace", type=float, help="events per second")
    parser.add_argument("seconds", type=float)
    arguments = parser.parse_args()
    kafka = kafka_from()
    producer = Producer(kafka.producer() | {"linger.ms": 1})
    ticks = kafka.name("ticks")
    bars = kafka.name("bars")
    bodies = [template(1_000_000 + number) for number in range(int(arguments.pace * arguments.seconds))]
    gap_ns = NS_PER_S / arguments.pace
    flip_gap_ns = NS_PER_S / FLIP_HZ / len(FLIPS)
    start = time.time_ns()
    sent = 0
    flips = 0
    while (passed := time.time_ns() - start) < arguments.seconds * NS_PER_S:
        due = min(int(passed / gap_ns), len(bodies), sent + max(MAX_UNSENT - len(producer), 0))
        for number in range(sent, due):
            at = b"%d" % (start + int(number * gap_ns))
            producer.produce(ticks, key=LOAD, value=at.join(bodies[number]))
        sent = due
        while flips < passed / flip_gap_ns:
            at_ns = start + int(flips * flip_gap_ns)
            cycle, n = divmod(flips, len(FLIPS))
            producer.produce(bars, key=FLIPS[n], value=flip(FLIPS[n], WARM_FLIPS + cycle, at_ns))
            flips += 1
        producer.poll(0)
        time.sleep(STEP_S)
    producer.flush()
    print(sent)


if __name__ == "__main__":
    main()
