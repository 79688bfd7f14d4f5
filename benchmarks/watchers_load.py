"""The book of the watchers benchmark, and its inputs until killed: `python -m benchmarks.watchers_load`.

Events carry their scheduled time, so a sender that falls behind increases the measured latency.
"""

from __future__ import annotations

import time
from itertools import count
from pathlib import Path

import yaml
from confluent_kafka import Producer

from benchmarks.live_load import FLIPS, LOAD, book_file, flip, tick
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.texts import TweetPosted
from quorum.storage.book.files import load_book
from quorum.streams.kafka.settings import kafka_from

SYMBOLS = (LOAD, *FLIPS[:2])
TICKS_PER_S = 100
DESCRIPTION = f"{TICKS_PER_S} ticks/s, an order every second, a vote of three models every 5 s"


def watched_book(folder: Path) -> Book:
    """Return the book of the live benchmark, with three instruments and three voters."""
    path, voters = book_file(folder / "bench.yaml"), ["vader", "textblob", "trend"]
    settings = yaml.safe_load(path.read_bytes()) | {
        "instruments": [{"id": name} for name in SYMBOLS],
        "text": {"keys": ["LOAD"]},
        "analysts": {"models": voters, "on_news": True, "news_cooldown_s": 1, "deadline_s": 4},
        "models": {name: {"kind": name} for name in voters},
    }
    path.write_text(yaml.safe_dump(settings), encoding="utf-8")
    return load_book(path)


def main() -> None:
    """Send ticks, bars that each cause an order, and tweets that each cause a vote."""
    kafka, start = kafka_from(), time.time_ns()
    producer = Producer(kafka.producer() | {"linger.ms": 1})
    for number in count():
        at = start + number * NS_PER_S // TICKS_PER_S
        time.sleep(max(0, at - time.time_ns()) / NS_PER_S)
        producer.produce(kafka.name("ticks"), key=LOAD, value=tick(number, at))
        if number % TICKS_PER_S == 0:
            cycle, n = divmod(number // TICKS_PER_S, 2)
            producer.produce(kafka.name("bars"), key=FLIPS[n], value=flip(FLIPS[n], cycle, at))
        if number % (5 * TICKS_PER_S) == 0:
            word = "".join(chr(ord("a") + int(digit)) for digit in str(number))  # or it is dropped as a duplicate
            tweet = TweetPosted(id=word, key="LOAD", occurred_at=at, observed_at=at, author="a", text=f"Great {word}")
            producer.produce(kafka.name("tweets"), key="LOAD", value=encode(tweet))
        producer.poll(0)


if __name__ == "__main__":
    main()
