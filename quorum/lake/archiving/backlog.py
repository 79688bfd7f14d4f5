"""Compares the end of a lake with Kafka: what is not archived yet, and what never can be. It writes to neither."""

from collections.abc import Sequence
from typing import NamedTuple

from quorum.connectors.store.protocol import Store
from quorum.lake.format.chains import Partition
from quorum.lake.format.verify import threads
from quorum.lake.restoring.restore import THREADS, has_survived
from quorum.schemas.base import NS_PER_MS
from quorum.streams.transports.kafka.lag import bounds_of, current_partitions
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, PartitionId


class Backlog(NamedTuple):
    """A partition that is not completely archived."""

    name: str
    since: int = 0
    """Timestamp of its first waiting record, in ns."""
    obstacle: str = ""
    """Why no archiver can continue it; empty if one can."""


def backlogs(kafka: Kafka, store: Store, chains: Sequence[Partition]) -> list[Backlog]:
    """Return the partitions whose records on Kafka are not all in the lake, each with since when or why.

    `chains` are the lake's partitions; all Kafka partitions of their topics are checked. Raises KafkaError or
    StoreError.
    """
    archived = {(chain.topic, chain.partition): chain for chain in chains if chain.links}
    bounds = bounds_of(
        kafka, current_partitions(kafka, sorted(PARTITIONS_OF.keys() & {chain.topic for chain in chains}))
    )

    def compare(place: PartitionId) -> Backlog | None:
        low, high = bounds[place]
        chain = archived.get(place)
        name = "{}/{}".format(*place)
        end = chain.links[-1].manifest.next if chain else low
        if low > end:
            return Backlog(name, obstacle="Kafka has deleted records before they were archived")
        if chain and not has_survived(kafka, store, chain, high):
            return Backlog(name, obstacle="the topic was recreated or truncated, or belongs to another cluster")
        waiting = next(read_partition(kafka, *place, end), None) if high > end else None
        return None if waiting is None else Backlog(name, since=waiting.timestamp()[1] * NS_PER_MS)

    with threads(THREADS) as pool:
        return list(filter(None, pool.map(compare, bounds)))
