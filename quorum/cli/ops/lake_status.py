"""What `quorum ops lake status` prints: a row for each topic, and how far the lake is behind Kafka."""

from collections.abc import Sequence

from quorum.cli.live_connection import cluster
from quorum.cli.log_search import is_kafka_chosen
from quorum.cli.printing import fail, print_table, say, tell
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import Store
from quorum.display.formats import moment
from quorum.lake.format.chains import Partition, partitions_of, read_partition


def print_status(lake: str, topics: Sequence[str]) -> None:
    """Print the status of `topics`, or of all if it is empty."""
    store = open_store(lake)
    places = partitions_of(store, topics)
    chains = [(topic, read_partition(store, topic, partition)) for topic, partition in places]
    rows = (_row(topic, [chain for of, chain in chains if of == topic]) for topic in dict(places))
    print_table(("topic", "partitions", "segments", "records", "files", "bytes", "offsets", "from", "to"), rows)
    if is_kafka_chosen():
        _compare_with_kafka(store, [chain for _, chain in chains])
    else:
        tell("This does not show whether archiving goes on; set QUORUM_KAFKA_BOOTSTRAP to compare with Kafka.")


def _row(topic: str, chains: Sequence[Partition]) -> tuple[str, ...]:
    manifests = [link.manifest for chain in chains for link in chain.links]
    files = [file for chain in chains for file, _ in chain.files.values()]
    times = [at for each in manifests for at in (each.observed_from, each.observed_to) if at]
    records = sum(each.rows for each in manifests)
    offsets = sum(each.next - each.first for each in manifests)
    counts = len(chains), len(manifests), records, len(files), sum(file.bytes for file in files), offsets
    return topic, *(f"{count:,}" for count in counts), *(moment(end(times)) if times else "-" for end in (min, max))


def _compare_with_kafka(store: Store, chains: Sequence[Partition]) -> None:
    from quorum.lake.archiving.backlog import backlogs  # needs the extra for Kafka

    found = backlogs(cluster(), store, chains)
    if not found:
        say("Kafka has nothing newer in these topics.")
    if waiting := [(each.since, each.name) for each in found if not each.obstacle]:
        since, name = min(waiting)
        say(f"Partitions with records to archive: {len(waiting):,}. The oldest, in {name}, is of {moment(since)} UTC.")
    if stuck := [f"{each.name} cannot be archived here: {each.obstacle}" for each in found if each.obstacle]:
        fail(*stuck, "keep this lake, and see docs/runbook.md#lost-topic")
