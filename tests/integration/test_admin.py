"""Creating and deleting the topics on a real broker."""

import secrets
from collections.abc import Callable, Iterator

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType
from msgspec import structs

from deploy.kafka.broker import Broker
from quorum.schemas.errors import KafkaError
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.topic_rules import MS_PER_DAY
from tests.support.patience import PATIENCE_S, wait_for


@pytest.fixture
def empty(broker: Kafka) -> Iterator[Kafka]:
    kafka = structs.replace(broker, namespace=f"test-{secrets.token_hex(4)}.")
    yield kafka
    delete_topics(kafka)


def partitions(kafka: Kafka) -> dict[str, int]:
    topics = AdminClient(kafka.client()).list_topics(timeout=PATIENCE_S).topics
    return {
        name.removeprefix(kafka.namespace): len(topic.partitions)
        for name, topic in topics.items()
        if name.startswith(kafka.namespace) and not name.startswith("__")
    }


def make(kafka: Kafka, topics: dict[str, int]) -> None:
    """Create topics and wait until the broker lists them, which may be later than its reply."""
    new = [NewTopic(kafka.name(name), count, 1) for name, count in topics.items()]
    admin = AdminClient(kafka.client())  # keep a reference until all futures are done
    for future in admin.create_topics(new, operation_timeout=PATIENCE_S).values():
        future.result()
    wait_for(lambda: partitions(kafka) == topics)


def configs(kafka: Kafka) -> dict[str, dict[str, str]]:
    resources = [ConfigResource(ResourceType.TOPIC, kafka.name(topic.name)) for topic in TOPICS]
    admin = AdminClient(kafka.client())
    answers = admin.describe_configs(resources)
    return {
        resource.name.removeprefix(kafka.namespace): {name: str(entry.value) for name, entry in future.result().items()}
        for resource, future in answers.items()
    }


def test_creates_every_topic_once(empty: Kafka) -> None:
    assert create_topics(empty) == [empty.name(topic.name) for topic in TOPICS]
    assert partitions(empty) == {topic.name: topic.partitions for topic in TOPICS}
    assert create_topics(empty) == []


@pytest.mark.nightly
def test_create_topics_waits_until_every_partition_is_ready(empty: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    led: set[tuple[str, int]] = set()

    def record_topics(kafka: Kafka, asked: list[tuple[str, int]], timeout_s: float) -> None:
        led.update(bounds_of(kafka, asked, timeout_s))

    monkeypatch.setattr("quorum.streams.transports.kafka.admin.bounds_of", record_topics)
    every = {(topic.name, n) for topic in TOPICS for n in range(topic.partitions)}
    for _ in ("new", "made by another worker, just now perhaps"):
        led.clear()
        create_topics(empty)
        assert led == every


def test_creates_only_the_missing_topics(empty: Kafka) -> None:
    make(empty, {"orders": 8})
    assert create_topics(empty) == [empty.name(topic.name) for topic in TOPICS if topic.name != "orders"]


@pytest.mark.nightly
def test_rehearsal_topics_keep_records_forever(kafka: Kafka) -> None:
    found = configs(kafka)
    assert {config["retention.ms"] for config in found.values()} == {"-1"}
    assert {name for name, config in found.items() if config["cleanup.policy"] == "compact"} == {
        topic.name for topic in TOPICS if topic.compacted
    }
    assert {name for name, config in found.items() if config["max.message.bytes"] == "16000000"} == {
        "journal",
        "snapshots",
        "strategy-states",
        "paper-accounts",
    }


def test_rejects_topics_with_a_wrong_partition_count(empty: Kafka) -> None:
    make(empty, {"ticks": 3, "orders": 1})
    with pytest.raises(KafkaError) as refused:
        create_topics(empty)
    assert f"({empty.name('orders')} has 1 and needs 8); add the others" in str(refused.value)
    assert partitions(empty) == {"ticks": 3, "orders": 1}


@pytest.mark.nightly
def test_rejects_a_replication_factor_above_the_broker_count(empty: Kafka) -> None:
    with pytest.raises(KafkaError, match=rf"did not create topic {empty.name('ticks')}: .*replication factor"):
        create_topics(structs.replace(empty, replicas=2))


def test_deleting_topics_spares_other_namespaces(kafka: Kafka, empty: Kafka) -> None:
    create_topics(empty)
    assert len(delete_topics(empty)) == len(TOPICS)
    assert partitions(empty) == {}
    assert delete_topics(empty) == []
    assert len(partitions(kafka)) == len(TOPICS)


@pytest.mark.nightly
def test_live_topics_survive_a_killed_broker_with_their_retention(
    make_broker: Callable[..., Broker],
) -> None:
    broker = make_broker()
    live = Kafka(bootstrap=broker.bootstrap)
    create_topics(live)
    broker.kill()
    assert broker.pid == 0
    broker.start()
    assert create_topics(live) == []
    assert partitions(live) == {topic.name: topic.partitions for topic in TOPICS}
    assert {name: int(config["retention.ms"]) for name, config in configs(live).items()} == {
        topic.name: topic.retention_days * MS_PER_DAY if topic.retention_days > 0 else -1 for topic in TOPICS
    }
    with pytest.raises(KafkaError, match="never deleted"):
        delete_topics(live)
    with pytest.raises(KafkaError, match=f"port {broker.port} is in use"):
        make_broker(port=broker.port)


@pytest.mark.nightly
def test_a_broker_that_fails_to_start_reports_the_reason(make_broker: Callable[..., Broker]) -> None:
    with pytest.raises(KafkaError, match=r"cannot format the broker's storage in .*process[.]roles"):
        make_broker(settings={"process.roles": "no.such"})
    broker = make_broker()
    broker.stop()
    meta = broker.folder / "data" / "meta.properties"
    meta.write_text(meta.read_text().replace("node.id=1", "node.id=7"))
    with pytest.raises(KafkaError, match=r"exited during startup with status 1: .*node[.]id|7"):
        broker.start()
    assert broker.pid == 0
