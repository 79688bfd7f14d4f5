"""Which settings a topic gets, and which are unsafe."""

import json

import pytest

from quorum.schemas.codec import MAX_RECORD_BYTES, decode, encode
from quorum.schemas.errors import KafkaError, RefusedError
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka, kafka_from
from quorum.streams.transports.kafka.topic_rules import plan_topic, unsafe_settings
from tests.support.cli.commands import quorum
from tests.support.schemas.samples import sparse

WEEK = "604800000"


@pytest.mark.parametrize(
    ("name", "changes", "unsafe"),
    [
        ("journal", {"retention.ms": WEEK}, ["retention.ms"]),
        ("journal", {"retention.ms": str(2**63 - 1)}, []),
        ("ticks", {"retention.ms": "604799999"}, ["retention.ms"]),
        ("ticks", {"retention.ms": "-1"}, []),
        ("fills", {"retention.bytes": "1000000000"}, ["retention.bytes"]),
        ("orders", {"cleanup.policy": "compact", "retention.ms": WEEK}, ["retention.ms", "cleanup.policy"]),
        ("orders", {"cleanup.policy": "delete,compact"}, ["cleanup.policy"]),
        ("snapshots", {"retention.ms": WEEK}, []),
        ("snapshots", {"cleanup.policy": "compact,delete", "retention.ms": WEEK}, ["retention.ms"]),
        ("snapshots", {"min.compaction.lag.ms": "0"}, ["min.compaction.lag.ms"]),
        ("snapshots", {"max.message.bytes": "8388608"}, ["max.message.bytes"]),
        ("control", {"max.message.bytes": "1000000"}, ["max.message.bytes"]),
        ("control", {"unclean.leader.election.enable": "true"}, ["unclean.leader.election.enable"]),
        ("control", {"min.insync.replicas": "1"}, ["min.insync.replicas"]),
        ("control", {"min.insync.replicas": "4"}, ["min.insync.replicas"]),
        ("bars", {"message.timestamp.type": "LogAppendTime"}, ["message.timestamp.type"]),
        ("bars", {"message.timestamp.before.max.ms": WEEK}, ["message.timestamp.before.max.ms"]),
        ("bars", {"message.timestamp.after.max.ms": "0"}, ["message.timestamp.after.max.ms"]),
    ],
)
def test_finds_unsafe_settings_and_their_remedy(name: str, changes: dict[str, str], unsafe: list[str]) -> None:
    topic = next(each for each in TOPICS if each.name == name)
    config = plan_topic(Kafka(), topic, 3).config | changes
    found = list(unsafe_settings(Kafka(), topic, 3, config))
    assert [each.setting for each in found] == unsafe
    assert not list(unsafe_settings(Kafka(), topic, 3, config | {each.setting: each.wanted for each in found}))


def test_the_printed_list_follows_the_settings_without_a_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    values = {"BOOTSTRAP": "127.0.0.1:1", "NAMESPACE": "q.", "REPLICAS": "4", "MAX_MESSAGE_BYTES": "8388608"}
    for name, value in (values | {"RETENTION_DAYS": "7, ticks=1,news=forever"}).items():
        monkeypatch.setenv(ENVIRONMENT + name, value)
    topics = {each["name"]: each for each in json.loads(quorum("ops", "acl", "--print-topics", "--json").out)["topics"]}
    kept = [topics[f"q.{name}"]["config"]["retention.ms"] for name in ("ticks", "bars", "news", "journal")]
    assert kept == ["86400000", WEEK, "-1", "-1"]
    assert {each["replication_factor"] for each in topics.values()} == {4}
    assert {each["config"]["max.message.bytes"] for each in topics.values()} == {"1048576", "8388608"}


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("RETENTION_DAYS", "journal=7", "names journal, but records may expire only in ticks, bars"),
        ("RETENTION_DAYS", "ticks=0", "is not a list such as 14,ticks=3"),
        ("MAX_MESSAGE_BYTES", "1000000", ">= 1048576"),
        ("REPLICAS", "three", "replicas"),
    ],
)
def test_refuses_invalid_settings(name: str, value: str, message: str) -> None:
    with pytest.raises(KafkaError, match=message):
        kafka_from({ENVIRONMENT + name: value})


def test_an_input_that_would_outgrow_a_journal_record_is_refused() -> None:
    targets = [
        {"instrument": f"S{n}/USD@x", "legs": [{"size": 1, "limit": "far"}], "reason": "x" * 20} for n in range(10_000)
    ]
    event = json.loads(encode(sparse(TargetsStated))) | {"targets": targets}
    payload = json.dumps(event, separators=(",", ":")).replace('"far"', "1e11").encode()
    assert len(payload) < MAX_RECORD_BYTES
    with pytest.raises(RefusedError, match="once written in full"):
        decode(payload)
