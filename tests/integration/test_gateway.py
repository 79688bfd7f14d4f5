"""The model gateway on a real broker: every request is answered, even if a gateway is killed or a model hangs."""

import json
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import cast

import msgspec
import pytest
from confluent_kafka import Producer
from msgspec.structs import replace

from quorum.connectors.voters import Answer, Opinion, Voter, computed, offline_voters
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.verdicts import (
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.schemas.topics import DEAD_LETTERS, PARTITIONS, REQUESTS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.gateway.gateway import KafkaGateway
from quorum.user_code.trust import trust
from tests.support.agents.answers import as_logged
from tests.support.agents.builders import BTC
from tests.support.connectors.documents.libraries import PLAYBOOK, reading_book, word_counts
from tests.support.connectors.models.asking import question as model_question
from tests.support.connectors.models.own import BUY, book_with
from tests.support.integration.feeding import published
from tests.support.integration.gateway import lag, running, verdicts, wait_for_verdicts
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.replay.gateway import book, request
from tests.support.schemas.samples import full

pytestmark = pytest.mark.topics_of("gateway")

ROOT = Path(__file__).parents[2]
HOLD = Opinion(action="HOLD", confidence=0.5, reasoning="Wait.")
CHILD = """
import json, sys, threading, time
from quorum.connectors.voters import Opinion, computed
from quorum.streams.workers.gateway.gateway import KafkaGateway
from quorum.streams.transports.kafka.settings import Kafka
from tests.replay.cassette.test_gateway import book

arguments = json.loads(sys.argv[1])

class Slow:
    def answer(self, request, within_s):
        time.sleep(0.05 + hash(request.id) % 10 * 0.1)
        return computed(Opinion(action="HOLD", confidence=0.5, reasoning="Wait."))

kafka = Kafka(bootstrap=arguments["bootstrap"], namespace=arguments["namespace"])
gateway = KafkaGateway(kafka, [book()], worker=arguments["worker"], voters=lambda _: {"words": Slow(), "chart": Slow()})
gateway.run(threading.Event())
"""


class Hanging:
    def answer(self, _: VerdictRequested, within_s: float) -> Answer:
        threading.Event().wait()
        raise AssertionError


class Quick:
    def answer(self, _: VerdictRequested, within_s: float) -> Answer:
        return computed(HOLD)


def requests(count: int, *, deadline_s: float = PATIENCE_S) -> list[VerdictRequested]:
    """Return requests of this moment to both models of the book."""
    now = time.time_ns()
    return [
        request(number, model, observed_at=now, occurred_at=now, deadline_at=now + round(deadline_s * NS_PER_S))
        for number in range(count)
        for model in ("words", "chart")
    ]


def publish(kafka: Kafka, questions: Sequence[VerdictRequested], *, pause_s: float = 0.0) -> None:
    producer = Producer(kafka.producer())
    for number, question in enumerate(questions):
        producer.produce(
            kafka.name(REQUESTS),
            partition=number % PARTITIONS,
            key=key_of(as_logged(question)),
            value=encode(as_logged(question)),
            headers=headers_of(as_logged(question)),
        )
        if pause_s:
            producer.flush()
            time.sleep(pause_s)
    producer.flush()


def with_voters(**voters: Voter) -> Callable[[Book], Mapping[str, Voter]]:
    return lambda _: voters


def test_two_gateways_share_the_work_and_answer_each_request_once(kafka: Kafka) -> None:
    pair = [KafkaGateway(kafka, [book()], worker=name) for name in "ab"]
    with running(*pair):
        wait_for(lambda: [len(gateway.partitions) for gateway in pair] == [PARTITIONS // 2] * 2)
        questions = requests(40)
        publish(kafka, questions)
        publish(kafka, questions[:8])
        found = wait_for_verdicts(kafka, questions)
        wait_for(lambda: lag(kafka) == 0)
    assert {type(verdict) for verdict in found.values()} == {VerdictGiven}
    assert [gateway.answered for gateway in pair] == [len(questions) // 2] * 2
    assert len(verdicts(kafka)) == len(questions)
    assert {each.id for each in KafkaLog(kafka).verdicts(questions[0].book)} == {each.id for each in found.values()}


def test_a_hanging_model_times_out_without_delaying_others(kafka: Kafka) -> None:
    questions = requests(20, deadline_s=1.0)
    now = questions[0].observed_at
    gateway = KafkaGateway(kafka, [book()], voters=with_voters(words=Hanging(), chart=Quick()), clock=lambda: now)
    with running(gateway):
        wait_for(lambda: len(gateway.partitions) == PARTITIONS)
        publish(kafka, questions)
        quick = [question for question in questions if question.model == "chart"]
        early = wait_for_verdicts(kafka, quick)
        assert len(early) == len(quick)
        assert lag(kafka) >= len(quick)
        now = questions[0].deadline_at
        found = wait_for_verdicts(kafka, questions)
        wait_for(lambda: lag(kafka) == 0)
    failed = [verdict for verdict in found.values() if isinstance(verdict, VerdictFailed)]
    assert {(verdict.model, verdict.reason) for verdict in failed} == {("words", "timeout")}
    assert len(failed) == len(questions) - len(quick)
    assert all(questions[0].deadline_at <= verdict.observed_at for verdict in failed)


@pytest.mark.nightly
def test_killed_gateways_leave_no_request_unanswered(kafka: Kafka) -> None:
    rng = Random(1)
    questions = requests(150)
    feed = threading.Thread(target=publish, args=(kafka, questions), kwargs={"pause_s": 0.02})
    feed.start()
    connection = {"bootstrap": kafka.bootstrap, "namespace": kafka.namespace}
    for _ in range(4):
        arguments = json.dumps(connection | {"worker": "a"})
        answered = len(verdicts(kafka))
        child = subprocess.Popen([sys.executable, "-c", CHILD, arguments], cwd=ROOT)
        wait_for(lambda: len(verdicts(kafka)) > min(answered, len(questions) - 1))  # noqa: B023 - called immediately
        time.sleep(rng.random())
        child.kill()
        assert child.wait() == -signal.SIGKILL
    feed.join()
    with running(KafkaGateway(kafka, [book()], worker="a", voters=with_voters(words=Quick(), chart=Quick()))):
        found = wait_for_verdicts(kafka, questions)
        wait_for(lambda: lag(kafka) == 0)
    assert {type(verdict) for verdict in found.values()} == {VerdictGiven}
    ids = {(verdict.request_id, verdict.id) for verdict in verdicts(kafka)}
    assert len(ids) == len(questions), "a request that is asked again is answered under the same id"


def test_malformed_requests_go_to_the_dead_letters(kafka: Kafka) -> None:
    questions = requests(1)
    producer = Producer(kafka.producer())
    for value in (b"\xff\x00", b"{}", encode(msgspec.structs.replace(questions[0], deadline_at=-1)), None):
        producer.produce(kafka.name(REQUESTS), partition=0, key=b"bad", value=value)
    producer.flush()
    publish(kafka, questions)
    with running(KafkaGateway(kafka, [book()])):
        wait_for_verdicts(kafka, questions)
        wait_for(lambda: lag(kafka) == 0)
    letters = cast("list[RecordRefused]", published(kafka, DEAD_LETTERS))
    assert [letter.position for letter in letters] == [f"{REQUESTS}/0/{offset}" for offset in range(4)]
    assert letters[0].payload == b"\xff\x00"


@pytest.mark.nightly
def test_a_rehearsal_gives_the_same_verdicts_as_a_replay(kafka: Kafka) -> None:
    questions = [request(number, model) for number in range(20) for model in ("words", "chart")]
    publish(kafka, questions)
    rules = book()
    with running(KafkaGateway(kafka, [rules], rehearsal=RecordedVerdicts())):
        found = wait_for_verdicts(kafka, questions)
    replay = ReplayGateway(rules, RecordedVerdicts(), offline_voters(rules))
    assert [encode(found[question.id]) for question in questions] == [
        encode(replay.answer(question)) for question in questions
    ]


def test_a_python_voter_runs_only_once_this_machine_trusts_it(kafka: Kafka, tmp_path: Path) -> None:
    ran = tmp_path / "ran"
    own = book_with(f"open({str(ran)!r}, 'w').close()\ndef vote(question): return {BUY}")
    publisher = KafkaPublisher(kafka)

    def ask(name: str) -> VerdictGiven | VerdictFailed:
        now = time.time_ns()
        asked = model_question(id=name, observed_at=now, occurred_at=now, deadline_at=now + 600 * NS_PER_S)
        publisher.send(as_logged(asked))
        publisher.confirm()
        return wait_for_verdicts(kafka, [asked])[name]

    with running(KafkaGateway(kafka, [own])):
        refused = ask("before")
        assert isinstance(refused, VerdictFailed)
        assert "is not trusted on this machine" in refused.detail
        assert not ran.exists()
        trust(own.code[0])
        for verdict in map(ask, ("after", "again")):
            assert isinstance(verdict, VerdictGiven)
            assert (verdict.action, verdict.parameters_sha256, verdict.repeats) == ("BUY", own.code[0].sha256, "")
    assert ran.exists()


def test_a_search_in_documents_is_answered(kafka: Kafka, tmp_path: Path) -> None:
    now = time.time_ns()
    search = replace(full(PassagesRequested), book="book", key=BTC, observed_at=now, deadline_at=now + 600 * NS_PER_S)
    with word_counts(), running(KafkaGateway(kafka, [reading_book(tmp_path)])):
        KafkaPublisher(kafka).publish([search])
        wait_for(lambda: bool(verdicts(kafka)) and lag(kafka) == 0)
    [found] = published(kafka, "verdicts")
    assert isinstance(found, PassagesRetrieved)
    assert (found.cause, [each.text for each in found.passages]) == (search.id, [PLAYBOOK])
