"""Measure the time from a signal to its order at the venue: `python -m benchmarks.venue_latency`.

A trade request goes through Kafka, sequencer, desk and executor, with its write-ahead record, and through ccxt to the
test venue's Binance on this machine. Beside it: `create_order` of a bare ccxt. There is no network here. At a real
venue, add one round trip for each request before the order, and half of one for the order.
"""

from __future__ import annotations

import argparse
import time
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import ccxt
import numpy as np
from confluent_kafka import Consumer, TopicPartition

from deploy.kafka.broker import Broker
from quorum.connectors.venues.ccxt_binance import BinanceVenue
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.accounting import PositionChanged
from quorum.streams.kafka.admin import create_topics
from quorum.streams.kafka.records import read_own
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.testkit.venue.server import Dialect
from tests.integration.venues import VenueSession, trading

PAUSE_S = 0.15
"""Time between trades, so that none waits for the end of the one before."""
WARM_UP = 3


def _await_booking(portfolio: Consumer) -> None:
    while (message := portfolio.poll(60)) is not None:
        if read_own(message, PositionChanged):
            return
    raise SystemExit("the desk has booked no fill for 60 s")


def round_trip(session: VenueSession, booked: Consumer) -> dict[str, int]:
    """Open and close a position. Return each latency in ns, by the venue's own timestamps."""
    engine, took = session.engine, {}
    asked_at = session.trade("long")
    _await_booking(booked)
    session.wait_for("the stop rests", lambda: bool(engine.resting))
    took["signal to entry"] = engine.fills[-1].at - asked_at
    took["entry to its stop"] = engine.open_orders()[0].updated_at - engine.fills[-1].at
    time.sleep(PAUSE_S)
    asked_at = session.trade("flat")
    _await_booking(booked)
    took["signal to exit, with stop canceled"] = engine.fills[-1].at - asked_at
    time.sleep(PAUSE_S)
    return took


def bare(session: VenueSession, count: int) -> list[int]:
    """Return the time from calling ccxt to the order at the venue, in ns."""
    keys = {"apiKey": Dialect.key, "secret": Dialect.secret}
    exchange = ccxt.binance({**keys, "enableRateLimit": False, "options": dict(BinanceVenue.OPTIONS)})
    exchange.urls["api"] |= dict.fromkeys(("public", "private"), f"{session.url}/api/v3")
    took = []
    for n in range(count):
        asked_at = time.time_ns()
        exchange.create_order("BTC/USDT", "market", "sell" if n % 2 else "buy", 0.01)
        took.append(session.engine.fills[-1].at - asked_at)
    return took


def measure(session: VenueSession, seconds: float) -> dict[str, list[int]]:
    """Trade for some time, and return the latencies by name."""
    kafka, executor, took = session.kafka, session.executor(), defaultdict(list)
    with closing(Consumer(kafka.consumer("reader"))) as booked:
        booked.assign([TopicPartition(kafka.name("portfolio"), partition_of(session.book.name), 0)])
        for _ in range(WARM_UP):
            round_trip(session, booked)
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            for name, ns in round_trip(session, booked).items():
                took[name].append(ns)
    session.stop(executor)
    return took | {"bare ccxt call to order": bare(session, WARM_UP + 200)[WARM_UP:]}


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=25, help="how long to trade (default 25)")
    seconds = parser.parse_args().seconds
    with TemporaryDirectory(prefix="quorum-venue-") as name, Broker(Path(name) / "kafka") as broker:
        kafka = Kafka(bootstrap=broker.bootstrap)
        create_topics(kafka)
        with trading(kafka, Path(name)) as session:
            took = measure(session, seconds)
    for what, values in took.items():
        p50, p99 = np.percentile(values, (50, 99), method="higher") / NS_PER_MS
        print(f"{what:36} p50 {p50:7.1f} ms   p99 {p99:7.1f} ms   {len(values)} orders")
    print("With fewer than 100 orders, p99 is the slowest one.")


if __name__ == "__main__":
    main()
