"""Produces trades or bars of a made-up market: python examples/produce_ticks.py BTC/USD@synthetic [--bars 60] [COUNT].

It needs only confluent-kafka. Replace `walk` with your own feed; the rest follows docs/integrate.md.
"""

import json
import math
import os
import random
import sys
import time
from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from confluent_kafka import KafkaError, Message, Producer

NAMESPACE = os.environ.get("QUORUM_KAFKA_NAMESPACE", "")
NS_PER_S = 1_000_000_000
PAUSE_S = 0.1
Trade = tuple[int, float, float]
"""Exchange time in ns, price, size."""


def walk(price: float = 100.0) -> Iterator[Trade]:
    """Yield a trade every tenth of a second, with prices from a random walk."""
    while True:
        price *= math.exp(random.gauss(0.0, 1e-4))
        yield time.time_ns(), round(price, 2), round(random.uniform(0.01, 2.0), 4)  # noqa: S311 - no secret
        time.sleep(PAUSE_S)


def trades(instrument: str, source: Iterator[Trade]) -> Iterator[dict[str, Any]]:
    """Yield each trade as an event. Use the exchange's trade id if there is one; this market has only the time."""
    for at, price, size in source:
        yield {
            "type": "TradeTicked",
            "id": f"{instrument}/trade/{at}",
            "key": instrument,
            "occurred_at": at,
            "observed_at": time.time_ns(),
            "price": price,
            "size": size,
        }


def bars(instrument: str, source: Iterator[Trade], interval_s: int) -> Iterator[dict[str, Any]]:
    """Yield a bar at the end of each interval that has trades."""
    interval_ns = interval_s * NS_PER_S
    opened_at = 0
    current = list[Trade]()
    for trade in source:
        start = trade[0] - trade[0] % interval_ns
        if current and start > opened_at:
            prices = [price for _, price, _ in current]
            yield {
                "type": "BarClosed",
                "id": f"{instrument}/bar{interval_s}/{opened_at}",
                "key": instrument,
                "occurred_at": opened_at + interval_ns,
                "observed_at": time.time_ns(),
                "open": prices[0],
                "high": max(prices),
                "low": min(prices),
                "close": prices[-1],
                "volume": sum(size for _, _, size in current),
                "interval_ns": interval_ns,
            }
            current = []
        opened_at = start
        current.append(trade)


def check(error: KafkaError | None, message: Message) -> None:
    """Exit with an error if the broker did not accept a record."""
    if error is not None:
        sys.exit(f"produce_ticks.py: {message.topic()}: {error.str()}")


def main() -> None:
    """Produce until Ctrl-C, or COUNT events."""
    parser = ArgumentParser(description="Produce trades or bars of a made-up market.")
    parser.add_argument("instrument")
    parser.add_argument("count", type=int, nargs="?", default=0)
    parser.add_argument("--bars", type=int, default=0, metavar="SECONDS", help="bars of this length in place of trades")
    arguments = parser.parse_args()
    producer = Producer(
        {
            "bootstrap.servers": os.environ.get("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:9092"),
            "enable.idempotence": True,  # retries cause no duplicates and keep the order
            "linger.ms": 5,  # ticks within 5 ms are sent as one batch
            "compression.type": "gzip",  # every client can read it
            "topic.metadata.refresh.interval.ms": 10_000,  # the default, 5 min, is too slow after a broker restart
        }
    )
    source = walk()
    events = (
        bars(arguments.instrument, source, arguments.bars) if arguments.bars else trades(arguments.instrument, source)
    )
    for number, event in enumerate(events, 1):
        topic = "bars" if event["type"] == "BarClosed" else "ticks"
        producer.produce(NAMESPACE + topic, key=event["key"], value=json.dumps(event), on_delivery=check)
        producer.poll(0)
        if number == arguments.count:
            break
    producer.flush()


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
