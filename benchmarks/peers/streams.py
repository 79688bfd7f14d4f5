"""Work off a backlog of ticks without Quorum: `streams.py quix|hops BOOTSTRAP TOPIC SINCE_MS COUNT`.

It reads COUNT ticks that were written from SINCE_MS on, and prints what it did as JSON. Its processor time counts from
the first tick.
"""

import json
import sys
import tempfile
import time
from collections import Counter

import msgspec
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

KIND, BOOTSTRAP, TOPIC = sys.argv[1:4]
SINCE_MS, COUNT = map(int, sys.argv[4:])
GROUP = f"{TOPIC}.{KIND}"
BAR_MS = 10_000
READERS = 3


def consumer_in(group):
    return Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": group, "auto.offset.reset": "earliest"})


def subscribed(topic, group):
    consumer = consumer_in(group)
    consumer.subscribe([topic])
    return consumer


def skip_to_backlog():
    """Commit the offsets at which the backlog begins, so that the group does not read the warm-up."""
    consumer = consumer_in(GROUP)
    partitions = consumer.list_topics(TOPIC).topics[TOPIC].partitions
    starts = consumer.offsets_for_times([TopicPartition(TOPIC, number, SINCE_MS) for number in partitions])
    consumer.commit(offsets=[start for start in starts if start.offset >= 0], asynchronous=False)
    consumer.close()


def quix():
    """Make bars of each instrument, apply the book's rule, and write an order when it changes sides, exactly once."""
    from quixstreams import Application
    from quixstreams.dataframe.windows import First, Last, Max, Min, Sum

    ticks = bars = orders = 0
    began = ended = 0.0

    def count_tick(_):
        nonlocal ticks, began, ended
        ticks += 1
        if ticks == 1:
            began = time.process_time()
        if ticks == COUNT:
            ended = time.process_time()  # its last commit is left out, with its shutdown
            app.stop()

    def order_of(bar, state):
        nonlocal bars, orders
        bars += 1
        is_long = bar["close"] > 100
        if is_long == state.get("long", False):
            return None
        state.set("long", is_long)
        orders += 1
        return {"side": "buy" if is_long else "sell", "at": bar["end"]}

    with tempfile.TemporaryDirectory() as state_folder:
        app = Application(
            broker_address=BOOTSTRAP,
            consumer_group=GROUP,
            auto_offset_reset="earliest",
            loglevel="ERROR",
            processing_guarantee="exactly-once",
            state_dir=state_folder,
        )
        topic = app.topic(TOPIC, timestamp_extractor=lambda tick, *_: tick["occurred_at"] // 10**6)
        windows = app.dataframe(topic).update(count_tick).tumbling_window(BAR_MS)
        closed_bars = windows.agg(
            open=First("price"), high=Max("price"), low=Min("price"), close=Last("price"), volume=Sum("size")
        ).final()
        closed_bars.apply(order_of, stateful=True).filter(bool).to_topic(app.topic(f"{GROUP}.orders"))
        app.run()
    return {"seconds": ended - began, "ticks": ticks, "bars": bars, "orders": orders}


class Tick(msgspec.Struct, tag="TradeTicked", forbid_unknown_fields=True, gc=False):
    id: str
    key: str
    occurred_at: int
    observed_at: int
    price: float
    size: float
    book: str = ""
    seq: int = 0


def hops():
    """Decode, number and pack the ticks into a journal in transactions. Then three readers decode it."""
    journal = f"{GROUP}.journal"
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    admin.create_topics([NewTopic(journal, 1)])[journal].result()
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": GROUP, "compression.type": "lz4"})
    producer.init_transactions()
    decoder = msgspec.json.Decoder(Tick)
    encoder = msgspec.json.Encoder()

    consumer = subscribed(TOPIC, GROUP)
    ids = set()
    began = 0.0
    while len(ids) < COUNT:
        ticks = [decoder.decode(record.value()) for record in consumer.consume(min(2000, COUNT - len(ids)), 0.1)]
        for tick in ticks:
            ids.add(tick.id)
            tick.book = "load"
            tick.seq = len(ids)
        if ticks:
            began = began or time.process_time()
            producer.begin_transaction()
            producer.produce(journal, encoder.encode_lines(ticks))
            producer.commit_transaction()
    consumer.close()

    read_by_reader = Counter()
    for reader in range(READERS):
        consumer = subscribed(journal, f"{GROUP}-{reader}")
        last_prices = {}
        while read_by_reader[reader] < COUNT:
            for record in consumer.consume(10, 0.1):
                ticks = decoder.decode_lines(record.value())
                for tick in ticks:
                    last_prices[tick.key] = tick.price
                read_by_reader[reader] += len(ticks)
        consumer.close()
    return {"seconds": time.process_time() - began, "ticks": min(read_by_reader.values())}


if __name__ == "__main__":
    skip_to_backlog()
    print(json.dumps({"quix": quix, "hops": hops}[KIND]()))
