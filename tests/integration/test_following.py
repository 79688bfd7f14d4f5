"""The follower on a real Kafka: a recent window shows the same states as the whole journal."""

from contextlib import closing

import pytest
from confluent_kafka import Producer
from msgspec.structs import replace

from quorum.schemas.codec import encode
from quorum.schemas.topics import CONTROL, JOURNAL, PAPER_FILLS, TOPIC_OF, TOPICS_OF
from quorum.streams.ops import topic_watcher
from quorum.streams.ops.topic_watcher import KafkaFollower
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.progress import build_progress_report
from tests.support.patience import PATIENCE_S
from tests.support.projection.timeline.live_runs import filled
from tests.support.simulation.harness import (
    with_changes,
)
from tests.support.simulation.hostile import Run

pytestmark = pytest.mark.nightly

YEAR_S = 365 * 86_400


def publish(kafka: Kafka, run: Run) -> None:
    """Write a simulated session to the topics, as sequencer and desk did long ago."""
    producer = Producer(kafka.client(enable_idempotence=True))
    book = run.journal[0].book
    read = {CONTROL: 0, PAPER_FILLS: 0}
    for entry, answers in zip(run.journal, run.answers, strict=True):
        if (topic := TOPICS_OF[type(entry)][-1]) in read:
            producer.produce(kafka.name(topic), encode(replace(entry, seq=0)), partition=0)
            read[topic] += 1
        headers = frame_headers(
            SequencerCheckpoint({book: entry.seq}, {topic: {"0": n} for topic, n in read.items()}), 1
        )
        producer.produce(
            kafka.name(JOURNAL), encode(entry), partition=partition_of(book), headers=list(headers), timestamp=1
        )
        for event in (*answers, build_progress_report(f"p{entry.seq}", book, entry.seq, entry.observed_at)):
            producer.produce(kafka.name(TOPIC_OF[type(event)]), encode(event), key=book, partition=0)
    assert producer.flush(PATIENCE_S) == 0


def test_a_window_has_the_positions_orders_and_halts_from_before_it(
    kafka: Kafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = max(
        map(with_changes, range(4)), key=lambda each: sum(PAPER_FILLS in TOPICS_OF[type(e)] for e in each.journal)
    )
    expected = filled(run)
    publish(kafka, run)
    busy = [entry.seq for entry in run.journal if expected.state_at(entry.seq).orders]
    for start in (0, busy[len(busy) // 2], busy[-1]):
        monkeypatch.setattr(topic_watcher, "MAX_OFFSETS", len(run.journal) - start)
        with closing(KafkaFollower(kafka, YEAR_S)) as follower:
            follower.catch_up()
        [timeline] = follower.timelines.values()
        assert (timeline.first_seq > start, timeline.last_seq) == (True, expected.last_seq)
        assert bool(timeline.caveats) == bool(start)
        for seq in range(timeline.first_seq, timeline.last_seq + 1):
            shown = timeline.state_at(seq)
            true = expected.state_at(seq)
            for field in ("status", "cash", "orders", "breakers", "confirmations", "changed_limits"):
                assert getattr(shown, field) == getattr(true, field), (seq, field)
            assert [each.quantity for each in shown.instruments] == [each.quantity for each in true.instruments]
