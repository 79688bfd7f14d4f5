"""Topics under somebody else's rules, on real brokers."""

import json
import re
import secrets
from collections.abc import Iterator
from contextlib import closing
from hashlib import sha256
from pathlib import Path
from random import Random

import pytest
import yaml
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType
from msgspec.structs import replace

from deploy.kafka.three_brokers import ThreeBrokers
from quorum.schemas.codec import MAX_RECORD_BYTES
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.topics import JOURNAL, SNAPSHOTS, TOPICS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.metrics import REGISTRY
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.cluster import Cluster
from quorum.streams.transports.kafka.reading import bounds, read_partition
from quorum.streams.transports.kafka.settings import MIN_MESSAGE_BYTES, Kafka, partition_of
from quorum.streams.transports.kafka.topic_check import TopicSettingsWatch, check_topics, refuse_first_start
from quorum.streams.transports.kafka.transactions import open_transactions, transaction
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.desk.snapshots import Snapshots, restore
from tests.support.cli.commands import quorum
from tests.support.connectors.receivers import HttpReceiver, running
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.session import Session, settings_of, write_live_book
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import sparse

WEEK = "604800000"


@pytest.fixture
def small(broker: Kafka, monkeypatch: pytest.MonkeyPatch) -> Iterator[Kafka]:
    """A namespace with the smallest records, which an administrator has created from the printed commands."""
    kafka = replace(broker, namespace=f"test-{secrets.token_hex(4)}.", replicas=1, max_message_bytes=MIN_MESSAGE_BYTES)
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    script = quorum("ops", "acl", "--print-topics").out
    admin = AdminClient(kafka.client())
    commands = re.findall(r"--topic (\S+) --partitions (\d+) --replication-factor (\d+) (.*)", script)
    new = [NewTopic(t, int(n), int(r), config=dict(re.findall(r"(\S+)=(\S+)", rest))) for t, n, r, rest in commands]
    for answer in admin.create_topics(new, operation_timeout=PATIENCE_S).values():
        answer.result()
    assert create_topics(kafka) == []
    yield kafka
    delete_topics(kafka)


def setting_of(kafka: Kafka, topic: str, setting: str) -> str:
    admin = AdminClient(kafka.client())
    (answer,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, kafka.name(topic))]).values()
    return str(answer.result()[setting].value)


def alter(kafka: Kafka, topic: str, setting: str, value: str | None) -> None:
    """Change a topic's setting; with None, to the broker's default."""
    admin = AdminClient(kafka.client())
    before = setting_of(kafka, topic, setting)
    entry = ConfigEntry(setting, value, incremental_operation=AlterConfigOpType["SET" if value else "DELETE"])
    admin.incremental_alter_configs(
        [ConfigResource(ResourceType.TOPIC, kafka.name(topic), incremental_configs=[entry])]
    )
    wait_for(lambda: setting_of(kafka, topic, setting) != before)


def write_journal(kafka: Kafka, value: bytes, position: SequencerCheckpoint) -> None:
    with transaction(open_transactions(kafka, "test", compression_type="lz4")) as producer:
        producer.produce(kafka.name(JOURNAL), value, None, partition_of("old"), headers=frame_headers(position, 0))
    wait_for_commits(kafka, JOURNAL)


def test_unsafe_settings_stop_a_first_start_but_no_restart(small: Kafka, caplog: pytest.LogCaptureFixture) -> None:
    assert (check_topics(small).lines(), setting_of(small, "ticks", "retention.ms")) == ([], WEEK)
    alter(small, JOURNAL, "retention.ms", None)
    alter(small, "orders", "retention.ms", WEEK)
    alter(small, "orders", "cleanup.policy", "compact")
    journal = small.name(JOURNAL)
    orders = small.name("orders")
    command = "kafka-configs.sh $CLUSTER --alter --entity-type topics --add-config"
    expiring = (
        f"topic {journal} and 1 more have retention.ms={WEEK}, which deletes records that a book needs for its whole"
        f" life; run `for topic in {journal} {orders}; do {command} retention.ms=-1 --entity-name $topic; done`"
    )
    compacted = (
        f"topic {orders} has cleanup.policy=compact, which keeps one record per key;"
        f" run `{command} cleanup.policy=delete --entity-name {orders}`"
    )
    with pytest.raises(KafkaError, match=re.escape(f"{expiring}. Also, {compacted}")):
        refuse_first_start(small)

    write_journal(small, b"", SequencerCheckpoint({"old": 1}))
    refuse_first_start(small)
    KafkaLog(small).admit(["old"])
    with pytest.raises(KafkaError, match="the new book new cannot start"):
        KafkaLog(small).admit(["old", "new"])

    watch = TopicSettingsWatch(small).turns()
    next(watch), next(watch)
    assert [each.message for each in caplog.records if each.levelname == "ERROR"] == [expiring, compacted]
    assert REGISTRY.get_sample_value("quorum_topic_settings_unsafe") == 3
    assert json.loads(quorum("status", "--json").out)["hazards"] == [expiring, compacted]
    assert f"warning: {compacted}\n" in quorum("status", "--once").out


class Holder:
    name = "old"
    state = b""

    def restore(self, saved: StateSaved) -> bool:
        self.state = saved.state
        return sha256(saved.state).hexdigest() == saved.state_sha256


def test_the_largest_records_fit_into_one_mebibyte(small: Kafka) -> None:
    partition = partition_of("old")
    random = Random(1)
    books = [f"{n:063}" for n in range(100)]
    entry = random.randbytes(MAX_RECORD_BYTES + 100)
    offsets = {each.name: {str(n): 10**12 for n in range(32)} for each in TOPICS if each.is_input}
    write_journal(
        small, entry, SequencerCheckpoint(dict.fromkeys(books, 10**12), offsets, dict.fromkeys(books, ("x" * 64,) * 3))
    )
    assert [each.value() for each in read_partition(small, JOURNAL, partition, 0)] == [entry]

    snapshots = Snapshots(small)
    large = random.randbytes(3_000_000)
    smaller = random.randbytes(10**6)
    holder = Holder()
    for offset, (state, written) in enumerate([(large, large), (smaller, smaller), (large, large[: 2 * 10**6])], 1):
        saved = replace(sparse(StateSaved), key="old", book="old", seq=0, state_sha256=sha256(state).hexdigest())
        snapshots.save(replace(saved, state=written), offset)  # the last one lacks its end, as after a crash
    wait_for(lambda: bounds(small, SNAPSHOTS, partition)[1] == 4 + 2 + 3)
    assert (restore(small, partition, {"old": holder}), holder.state == smaller) == ({"old": 2}, True)
    assert (restore(small, partition, {"old": holder}, before=1), holder.state == large) == ({"old": 1}, True)


@pytest.mark.nightly
def test_a_change_under_a_running_book_is_alerted_and_its_kill_switch_survives_a_restart(
    small: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    book, _ = (write_live_book(tmp_path / f"{name}.yaml", name) for name in ("old", "new"))
    channels = {"a": {"kind": "webhook", "url_env": "QUORUM_ALERT_A"}}
    routes = tmp_path / "routes.yaml"
    routes.write_text(yaml.safe_dump({"channels": channels, "routes": [{"to": ["a"]}], "grace_s": 1}))
    hasty = "from quorum.streams.transports.kafka import topic_check; topic_check.EVERY_S = 2"
    with running(HttpReceiver()) as http, closing(Session(small, tmp_path, hasty)) as session:

        def alerts() -> list[str]:
            return [each["text"] for each in http.bodies("/a") if each["kind"] == "topic" and WEEK in each["text"]]

        monkeypatch.setenv("QUORUM_ALERT_A", f"{http.url}/a")
        session.books = [tmp_path / "old.yaml"]
        first = session.start("live", "--alerts", str(routes))
        session.wait_for_clocks(book)
        alter(small, JOURNAL, "retention.ms", WEEK)
        session.wait_for("the alert", lambda: bool(alerts()))
        assert "for its whole life; `quorum status` shows how" in alerts()[0]
        session.stop(first)

        assert "the new book new cannot start" in quorum("books", "apply", tmp_path / "new.yaml", "--yes").err
        second = session.start("live", "--alerts", str(routes))
        assert quorum("control", "kill", "old", "--yes", "--wait", str(PATIENCE_S)).code == 0
        session.wait_for("the log names it", lambda: f"has retention.ms={WEEK}" in session.log_of(second))
        alter(small, JOURNAL, "retention.ms", "-1")
        session.wait_for("the all-clear", lambda: len(alerts()) > 1 and "are safe now" in session.log_of(second))


@pytest.mark.nightly
def test_topics_get_three_replicas_while_a_broker_is_down(three_brokers: ThreeBrokers) -> None:
    kafka = Kafka(bootstrap=three_brokers.brokers[1].bootstrap)
    three_brokers.brokers[3].kill()
    wait_for(lambda: len(Cluster(kafka).metadata().brokers) == 2)
    with pytest.raises(KafkaError, match="start all brokers, or choose fewer in QUORUM_KAFKA_REPLICAS"):
        create_topics(replace(kafka, replicas=4))
    admin = AdminClient(kafka.client())
    admin.create_topics([NewTopic("funding", 1, 2, config={"retention.ms": "-1"})])["funding"].result()
    created = create_topics(kafka)
    topics = Cluster(kafka).metadata().topics
    assert {len(each.replicas) for name in created for each in topics[name].partitions.values()} == {3}
    assert setting_of(kafka, JOURNAL, "min.insync.replicas") == "2"
    assert [each[:4] for each in check_topics(kafka).unsafe] == [("funding", "replicas", "2", "3")]
