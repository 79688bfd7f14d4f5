"""How the start of a venue executor on Kafka grows with a book's orders: `python -m benchmarks.executor_start`.

A round trip at the test venue is written to `orders` and `fills` many times, under new ids. The time is that of
reading both topics, checking the signatures and rebuilding the state.
"""

import argparse
import time
from collections.abc import Sequence
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from benchmarks.live.cluster import namespace
from deploy.kafka.broker import Broker
from quorum.schemas.base import Event
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.executor.driver import Driver
from quorum.streams.workers.executor.topics import FencedLog
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.executor.world import Clock, World, market_of

LINKS = ("id", "cause", "order", "placement", "protects")


def round_trip() -> World:
    """Return a book that has opened a position with a stop, and closed it."""
    clock = Clock()
    market = market_of("spot")
    engine = MatchingEngine([market], {"USDT": Decimal(10_000)}, clock)
    engine.set_price(market.instrument, Decimal(100))
    world = World(engine, DirectVenue(engine), clock.advance)
    world.want("long", stop_price=90.0, max_quantity=Decimal(1))
    world.run(5)
    world.want("flat")
    world.run(5)
    return world


def repeated(events: Sequence[Event], trips: int) -> list[Event]:
    """Return the events once for each round trip, with the trip's number in every id."""
    return [
        replace(each, book="book", seq=0, **{x: f"{trip}-{name}" for x in LINKS if (name := getattr(each, x, ""))})
        for trip in range(trips)
        for each in events
    ]


def measure(kafka: Kafka, trips: int) -> str:
    """Write a book's history, start its executor, and describe how long that took."""
    world = round_trip()
    orders = repeated(world.orders, trips)
    fills = repeated(world.fills, trips)
    with closing(KafkaPublisher(kafka)) as publisher:
        publisher.publish(orders)
    log = FencedLog(kafka, "book", "x", "secret")
    log.read()
    log.append(fills)
    wall = time.perf_counter()
    cpu = time.process_time()
    Driver("book", world.account, world.venue, FencedLog(kafka, "book", "x", "secret"), world.engine.clock)
    took = f"{time.perf_counter() - wall:.1f} s, {time.process_time() - cpu:.1f} s of CPU"
    return f"{trips:,} round trips, {2 * len(orders) + len(fills):,} records: {took}"


def main() -> None:
    """Print the time for each size."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--trips", type=int, nargs="+", default=(50, 500, 5000))
    sizes = parser.parse_args().trips
    with TemporaryDirectory() as folder, Broker(Path(folder)) as broker:
        for trips in sizes:
            with namespace(broker.bootstrap) as kafka:
                print(measure(kafka, trips))


if __name__ == "__main__":
    main()
