"""The topic table: every event type has exactly one topic, and Kafka accepts all names."""

import re

import pytest

from quorum.schemas.base import Event
from quorum.schemas.events import (
    accounting,
    control,
    corporate_actions,
    decisions,
    documents,
    execution,
    lessons,
    lifecycle,
    market,
    notices,
    operations,
    placements,
    rollout,
    targets,
    texts,
    trades,
    verdicts,
    weights,
)
from quorum.schemas.events.execution import ExecutorRecord
from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF, TOPICS, TOPICS_OF, Topic

MODULES = (
    accounting,
    corporate_actions,
    control,
    decisions,
    documents,
    execution,
    lessons,
    lifecycle,
    market,
    notices,
    operations,
    placements,
    rollout,
    targets,
    texts,
    trades,
    verdicts,
    weights,
)


def test_every_event_type_belongs_to_one_topic_but_fills_and_targets_to_two() -> None:
    defined = {
        value
        for module in MODULES
        for value in vars(module).values()
        if isinstance(value, type)
        and issubclass(value, Event)
        and value
        not in (
            Event,
            control.Command,
            ExecutorRecord,
            verdicts.QuestionEvent,
            verdicts.VerdictRequested,
            verdicts.ModelEvent,
        )
    }
    assert set(EVENT_TYPES) == defined
    assert len(EVENT_TYPES) == len(defined)
    for topic in TOPICS:
        for kind in topic.events:
            own = ("fills", "paper-fills") if "fills" in topic.name else (topic.name,)
            assert TOPICS_OF[kind] == (("targets", "external-targets") if kind is targets.TargetsStated else own)
            assert TOPIC_OF[kind] == TOPICS_OF[kind][0]


def test_names_are_unique_and_valid_in_kafka() -> None:
    names = [topic.name for topic in TOPICS]
    assert len(names) == len(set(names))
    assert all(re.fullmatch(r"[a-z][a-z-]{0,62}", name) for name in names)
    kinds = [kind.__name__ for kind in EVENT_TYPES]
    assert len(kinds) == len(set(kinds))


@pytest.mark.parametrize("topic", TOPICS, ids=lambda topic: topic.name)
def test_the_settings_of_a_topic_are_consistent(topic: Topic) -> None:
    assert topic.events
    assert topic.partitions > 0
    assert topic.retention_days == -1 or topic.retention_days > 0
    assert not topic.compacted or topic.retention_days == -1


def test_only_topics_with_events_from_outside_are_inputs() -> None:
    assert [topic.name for topic in TOPICS if topic.is_input] == [
        "ticks",
        "bars",
        "funding",
        "actions",
        "series",
        "tweets",
        "news",
        "verdicts",
        "targets",
        "external-targets",
        "fills",
        "paper-fills",
        "control",
    ]


@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_event_types_have_past_tense_names_and_use_them_as_tags(kind: type[Event]) -> None:
    participles = ("ed", "Reached", "Given", "Taken", "Pulled", "Reset", "Found", "Paid", "Withdrawn")
    assert kind.__name__.endswith(participles)
    assert kind.__struct_config__.tag == kind.__name__
    assert kind.__struct_config__.tag_field == "type"


@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_events_are_frozen_and_forbid_unknown_fields(kind: type[Event]) -> None:
    config = kind.__struct_config__
    assert config.frozen
    assert config.forbid_unknown_fields
    assert config.omit_defaults
