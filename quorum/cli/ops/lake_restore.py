"""The steps of `quorum ops lake restore`: first the lake's topics, then what only the journal has of `fills`."""

from collections.abc import Sequence

from msgspec import structs

from quorum.cli.live_connection import cluster
from quorum.cli.printing import fail, interruptible, say
from quorum.connectors.store.opening import open_store
from quorum.display.console import counted_progress
from quorum.display.formats import moment
from quorum.lake.restoring.fills import complete_fills
from quorum.lake.restoring.restore import restore
from quorum.schemas.errors import QuorumError
from quorum.schemas.topics import FILLS, JOURNAL
from quorum.streams.transports.kafka.reading import newest_checkpoint
from quorum.streams.transports.kafka.settings import Kafka


def restore_cluster(lake: str | None, topics: Sequence[str], namespace: str | None) -> None:
    """Restore `topics`, or all if it is empty, and print what was restored. Raises QuorumError."""
    kafka = cluster()
    if namespace is not None:
        kafka = structs.replace(kafka, namespace=namespace)
    if lake is not None:
        _restore_topics(kafka, lake, topics)
    if not topics or FILLS in topics:
        has_real_books = _complete_fills(kafka)
        if lake is None and not has_real_books:
            raise QuorumError("nothing was restored: no running book uses Quorum's venue executor; name a lake")
    say("Anything newer in these topics stays lost, and can make audits fail; see docs/runbook.md#lost-topic.")


def _restore_topics(kafka: Kafka, lake: str, topics: Sequence[str]) -> None:
    with interruptible("repeat the command to resume"), counted_progress("restoring") as progress:
        done = restore(kafka, open_store(lake), topics, progress)
    for topic in dict.fromkeys(each.topic for each in done):
        parts = [each for each in done if each.topic == topic]
        records = sum(each.records for each in parts)
        there = sum(each.there for each in parts)
        before = f" in addition to {there:,} already there" if there else ""
        until = f", up to {moment(at)} UTC" if (at := max(each.ends_at for each in parts)) else ""
        say(f"{kafka.name(topic)}: {records:,} records in {len(parts)} partitions{before}{until}")
        if retimed := sum(each.retimed for each in parts):
            say(f"  {retimed:,} of them had no producer timestamp and got new ones")
    for each in (each for each in done if each.topic == JOURNAL):
        for book, seq in sorted(newest_checkpoint(kafka, each.partition).seqs.items()):
            say(f"book {book} is restored up to journal record {seq:,}, at {moment(each.ends_at)} UTC")


def _complete_fills(kafka: Kafka) -> bool:
    """Complete `fills` from the journal, and return whether any book is concerned."""
    advice = "resume with `quorum ops lake restore --topic fills`, without the lake"
    with interruptible(advice), counted_progress("completing fills") as progress:
        done = complete_fills(kafka, progress)
    for book, records, _ in (each for each in done if not each.refusal):
        say(f"{book}: {records:,} records of `fills` taken from the journal; run `quorum venue check --reconcile`")
    if refused := [f"{each.book}: `fills` was not completed, because {each.refusal}" for each in done if each.refusal]:
        fail(*refused, 'leave the stops at the venue; see "A real book has lost records" in docs/runbook.md#lost-topic')
    return bool(done)
