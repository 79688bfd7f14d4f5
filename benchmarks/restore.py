"""Records a second that a lake is restored at: `python -m benchmarks.restore`.

The lake has one partition, written with a transaction for each record, so every second offset is a marker. A journal
record has five trades and the clock, and a segment has a minute of them at ten records a second. The time includes
verifying the lake. The restored records are then compared with the lake's.
"""

import argparse
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.live.cluster import namespace
from deploy.kafka.broker import Broker
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.kafka_record import KafkaRecord, packed
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.restoring.restore import CREATE_TIME, record_of, restore
from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderAccepted
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import FILLS, JOURNAL, TOPICS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack

BOOK = "bench"
INSTRUMENT = "BTC/USDT@binance"
PARTITION = partition_of(BOOK)
START_NS = 1_723_075_200 * NS_PER_S
STEP_NS = 100 * NS_PER_MS
ENTRIES = 6
SEGMENT_RECORDS = 600
INPUTS = {topic.name: dict.fromkeys(map(str, range(topic.partitions)), 0) for topic in TOPICS if topic.is_input}


def record(topic: str, number: int) -> KafkaRecord:
    """Return a record of the journal or of `fills`."""
    at = START_NS + number * STEP_NS
    last = (number + 1) * ENTRIES
    common: dict[str, Any] = {"book": BOOK, "occurred_at": at, "observed_at": at}
    if topic == FILLS:
        answer = OrderAccepted(id=f"accepted/{number}", key=INSTRUMENT, order=f"order/{number}", **common)
        headers = packed(headers_of(answer))
        return KafkaRecord(2 * number, at // NS_PER_MS, CREATE_TIME, key_of(answer), headers, encode(answer))
    trades = (
        TradeTicked(id=f"{INSTRUMENT}/trade/{seq}", key=INSTRUMENT, seq=seq, price=6e4 + seq % 997, size=0.25, **common)
        for seq in range(last - ENTRIES + 1, last)
    )
    lines = [*map(encode, trades), encode(ClockTicked(id=f"{BOOK}/clock/{at}", key=BOOK, seq=last, **common))]
    headers = packed(frame_headers(SequencerCheckpoint({BOOK: last}, INPUTS), ENTRIES))
    return KafkaRecord(2 * number, at // NS_PER_MS, CREATE_TIME, None, headers, pack(lines))


def measure(bootstrap: str, topic: str, count: int) -> float:
    """Return the seconds that the restore of so many records takes."""
    records = [record(topic, number) for number in range(count)]
    with TemporaryDirectory() as folder, namespace(bootstrap) as kafka:
        store = FolderStore(Path(folder))
        chain = ManifestChain(store, topic, PARTITION)
        for lo in range(0, count, SEGMENT_RECORDS):
            segment = records[lo : lo + SEGMENT_RECORDS]
            chain.commit(chain.next() or 0, segment[-1].offset + 1, segment)
        began = time.monotonic()
        restore(kafka, store)
        seconds = time.monotonic() - began
        if [*map(record_of, read_partition(kafka, topic, PARTITION, 0))] != records:
            raise SystemExit(f"the restored records of {topic} differ from the lake's")
    return seconds


def main() -> None:
    """Measure both topics."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--journal", type=int, default=50_000, help="number of records in the journal")
    parser.add_argument("--fills", type=int, default=2_000, help="number of records in `fills`")
    parser.add_argument("--bootstrap", help="address of a running cluster; by default, a broker is started")
    options = parser.parse_args()
    with TemporaryDirectory() as folder, ExitStack() as stack:
        bootstrap = options.bootstrap or stack.enter_context(Broker(Path(folder))).bootstrap
        for topic, count in ((JOURNAL, options.journal), (FILLS, options.fills)):
            seconds = measure(bootstrap, topic, count)
            print(f"{topic}: {count:,} records in {seconds:.1f} s, {count / seconds:,.0f} a second", flush=True)


if __name__ == "__main__":
    main()
