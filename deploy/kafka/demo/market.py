"""An invented market on plain Kafka clients. It sends ticks, tweets and news, and reads what Quorum makes of them."""

import json
import time
from collections import Counter
from collections.abc import Iterator
from itertools import cycle, permutations, product
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from deploy.kafka.demo.programs import waiting_for

INSTRUMENT = "QLMR/USD@demo"
SYMBOL = "QLMR"
INPUTS = ("ticks", "tweets", "news")
OUTPUTS = ("books", "signals", "proposals", "risk-decisions", "orders", "paper-fills", "portfolio", "alerts")
FEATURES = ("ride", "view", "cabin", "deck", "range", "speed", "crew", "cafe")
PORTS = ("Alder", "Brill", "Corry", "Dunlin", "Eyot", "Firth", "Garve", "Holm")
PRAISE = ("a strong success", "a record success", "a strong upgrade", "a winning upgrade")
TICK_EVERY_S = 0.05
TICKS_PER_TWEET = 20
TIMEOUT_S = 30
Event = dict[str, Any]


def tweets() -> Iterator[str]:
    """Yield half an hour of praise, so that a slow machine tells the same story.

    No two tweets have the same words, because Quorum discards a repeated text and asks nobody about it.
    """
    for (start, end), feature, praise in product(permutations(PORTS, 2), FEATURES, PRAISE):
        yield f"The {feature} of the new Quillmere ferry from {start} to {end} is {praise}"


class Market:
    """One stock, which trades a few cents around `price` whenever the demo waits for something."""

    def __init__(self, bootstrap: str) -> None:
        """Connect, once Quorum has created its topics."""
        self.price = 50.0
        self.sent: Counter[str] = Counter()
        self._cents = cycle((0, 2, 5, 3, 0, -2, -5, -3))
        self._tweets = cycle(tweets())
        self._events: list[Event] = []
        cluster = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._producer = Producer(cluster | {"enable.idempotence": True})
        self._consumer = Consumer(cluster | {"group.id": "demo", "enable.auto.commit": False})
        for _ in waiting_for("Quorum's topics", pause_s=0.2):
            topics = self._consumer.list_topics(timeout=TIMEOUT_S).topics
            if all(name in topics and topics[name].partitions for name in (*INPUTS, *OUTPUTS)):
                break
        partitions = [TopicPartition(name, n, OFFSET_BEGINNING) for name in OUTPUTS for n in topics[name].partitions]
        self._consumer.assign(partitions)

    def close(self) -> None:
        """Disconnect."""
        self._consumer.close()

    def report(self, source: str, title: str) -> None:
        """Publish a headline about the stock."""
        self._send("news", type="NewsPublished", key=SYMBOL, source=source, title=title)

    def trade_until(self, kind: str, **fields: object) -> Event:
        """Send ticks until the topics have an event of this type with these fields, and return the first."""
        wanted = fields | {"type": kind}
        for _ in waiting_for(kind):
            found = [event for event in self._events if wanted.items() <= event.items()]
            if found:
                break
            self._trade()
            records = self._consumer.consume(1000, TICK_EVERY_S)
            self._events += [json.loads(each.value() or b"") for each in records if not each.error()]
        return found[0]

    def _trade(self) -> None:
        """Send a tick, and now and then a tweet. Each tweet is a reason to ask the voters again."""
        price = round(self.price + next(self._cents) / 100, 2)
        self._send("ticks", type="TradeTicked", key=INSTRUMENT, price=price, size=5000)
        if self.sent["ticks"] % TICKS_PER_TWEET == 0:
            self._send("tweets", type="TweetPosted", key=SYMBOL, author="islander", text=next(self._tweets))

    def _send(self, topic: str, key: str, **fields: object) -> None:
        self.sent[topic] += 1
        now = time.time_ns()
        event = {"id": f"{topic}/{self.sent[topic]}", "key": key, "occurred_at": now, "observed_at": now, **fields}
        self._producer.produce(topic, key=key, value=json.dumps(event))
        self._producer.flush(TIMEOUT_S)
