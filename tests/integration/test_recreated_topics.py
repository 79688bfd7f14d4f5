"""A topic is deleted and created again under its readers. Kafka's client may then deliver nothing, and say nothing."""

import time
from collections.abc import Callable
from contextlib import closing
from unittest.mock import patch

import pytest

from deploy.kafka.broker import Broker
from quorum.agents.executor.messages import Kill
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.control import BookPaused, BookResumed, Command, KillSwitchPulled
from quorum.schemas.topics import CONTROL
from quorum.streams.kafka_log import KafkaLog, KafkaTail
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.reading import Reader
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.executor.worker import KafkaHalts
from quorum.streams.workers.sequencer.inputs import InputPartitions
from quorum.streams.workers.sequencer.intake import Intake
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import COMMANDS
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.integration.alerts import alerts
from tests.support.integration.executor import recreate_topic
from tests.support.integration.sequencer import ALPHA, entries, is_ticking, send, sequencing
from tests.support.patience import wait_for


def command(id: str, kind: type[Command] = KillSwitchPulled, age_s: int = 0, book: str = ALPHA.name) -> Command:
    at = time.time_ns() - age_s * NS_PER_S
    return kind(id=id, key=book, occurred_at=at, observed_at=at, operator="ann")


def await_ids(reader: Reader | None) -> None:
    def has_ids() -> bool:
        assert reader
        reader.watch.check()
        return bool(reader.watch.ids)

    wait_for(has_ids)


def await_error(read: Callable[[float], object]) -> str:
    def keep_reading() -> bool:
        read(0.1)
        return False

    with pytest.raises(KafkaError) as raised:
        wait_for(keep_reading)
    return str(raised.value)


def test_a_watch_tells_a_new_topic_from_an_untouched_one(kafka: Kafka) -> None:
    with Reader(kafka, {(CONTROL, 0): 0, ("ticks", 0): 0}) as reader:
        await_ids(reader)
        recreate_topic(kafka, "ticks")
        assert kafka.name("ticks") in await_error(lambda _: reader.watch.check())


@pytest.mark.nightly
def test_no_reader_stays_deaf_on_a_broker_that_was_restarted(make_broker: Callable[..., Broker]) -> None:
    broker = make_broker()
    kafka = Kafka(bootstrap=broker.bootstrap)
    create_topics(kafka)
    broker.kill()
    broker.start()  # this raises the leader's epoch above that of a new topic
    with (
        closing(KafkaHalts(kafka, ALPHA.name)) as halts,
        closing(InputPartitions(kafka, COMMANDS, {}, "earliest")) as inputs,
        closing(KafkaTail(kafka, CONTROL, "", 0)) as tail,
    ):
        send(kafka, [command("old")])
        wait_for(lambda: any(halts.poll(ALPHA, time.time_ns())))
        wait_for(lambda: bool(inputs.poll(0.1)))
        wait_for(lambda: bool(tail.poll(0.1)))
        for reader in (halts._reader, inputs._reader, tail._reader):
            await_ids(reader)
        recreate_topic(kafka, CONTROL)
        send(kafka, [new := command("new")])
        wait_for(lambda: Kill(new.occurred_at) in list(halts.poll(ALPHA, time.time_ns())))
        await_error(inputs.poll)
        await_error(tail.poll)
        wait_for(lambda: new in tail.poll(0.1))


def test_a_kill_is_journaled_although_its_offset_was_read_in_the_old_topic(kafka: Kafka) -> None:
    for id in ("old", "new"):
        recreate_topic(kafka, CONTROL)
        send(kafka, [command(id)])
        with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), ALPHA.name):
            wait_for(is_ticking(kafka, ALPHA.name, time.time_ns()))
    assert [each.id for each in entries(kafka, ALPHA.name) if isinstance(each, Command)] == ["old", "new"]


def test_going_back_repeats_no_older_command(kafka: Kafka) -> None:
    journal = Journal(kafka, partition_of(ALPHA.name))
    journal.open()
    journal.write([journal.next_record(command("journaled", age_s=60), ALPHA.name)])
    old = [command("misdated"), command("old", BookResumed, age_s=120), command("journaled")]
    new = [
        command("resume", BookResumed),
        command("other", age_s=120, book="beta"),
        command("pause", BookPaused),
        command("kill"),
    ]
    send(kafka, old + new)
    recalled = journal.open()
    for read, resumes_at in [(2, 2), (3, 3), (5, 5), (7, 5), (8, 3)]:
        journal.offsets = {CONTROL: {"0": read}}
        journal.rewind_replaced_commands([ALPHA.name], recalled, time.time_ns())
        assert journal.offsets == {CONTROL: {"0": resumes_at}}


def test_a_restored_resume_does_not_undo_the_kill_that_the_lake_lacks(kafka: Kafka) -> None:
    resume = command("resume", BookResumed, age_s=600)
    for commands in ([resume, command("kill", age_s=500)], [resume]):
        recreate_topic(kafka, CONTROL)
        send(kafka, commands)
        forgetting = patch.object(Intake, "remember")  # as after many entries
        with forgetting, sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), ALPHA.name):
            wait_for(is_ticking(kafka, ALPHA.name, time.time_ns()))
    assert [each.id for each in entries(kafka, ALPHA.name) if isinstance(each, Command)] == ["resume", "kill"]
    assert [each[:2] for each in alerts(kafka)] == [(ALPHA.name, "critical")]
