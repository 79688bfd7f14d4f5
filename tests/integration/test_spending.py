"""Outside models on a real broker: every call is logged first, no cap is exceeded, nothing is paid twice."""

import json
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from decimal import Decimal
from itertools import islice
from pathlib import Path
from typing import cast

import msgspec
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from quorum.connectors.voters import Failure, Opinion
from quorum.schemas.base import NS_PER_S, derived_id
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.codec import encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import (
    ModelCallEnded,
    ModelCallStarted,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from quorum.schemas.topics import CALLS, PARTITIONS, REQUESTS
from quorum.schemas.wire import headers_of, key_of
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.alerts.events import kind_of
from quorum.streams.workers.gateway.call_logs import CallLog
from quorum.streams.workers.gateway.gateway import GROUP, KafkaGateway
from quorum.streams.workers.gateway.rate_limits import FAILURES_IN_A_ROW
from tests.support.agents.answers import as_logged
from tests.support.connectors.models.asking import PRICES
from tests.support.connectors.models.servers import VOTE, ChatWire, serving
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.feeding import published
from tests.support.integration.gateway import lag, running, verdicts, wait_for_verdicts
from tests.support.integration.model_clients import BUY, COST, WORST, Call, fake_paid_clients, paid_book
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.replay.gateway import request

pytestmark = pytest.mark.topics_of("gateway")

ROOT = Path(__file__).parents[2]
CHILD = """
import json, sys, threading
from quorum.streams.workers.gateway.gateway import KafkaGateway
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.connectors.models.asking import PRICES
from tests.support.connectors.models.servers import VOTE, ChatWire, serving
from tests.support.integration.model_clients import fake_paid_clients, paid_book

arguments = json.loads(sys.argv[1])

def hang(_):
    print("called", flush=True)
    threading.Event().wait()

kafka = Kafka(bootstrap=arguments["bootstrap"], namespace=arguments["namespace"])
KafkaGateway(kafka, [paid_book(per_day_usd="0.9")], outside=fake_paid_clients(hang)).run(threading.Event())
"""


def ask(number: int, model: str = "a", book: str = "b", name: str = "") -> VerdictRequested:
    """Return a request of this moment; the same number asks the same question."""
    now = time.time_ns()
    return request(
        number,
        model,
        id=name or f"{book}-{number}-{model}",
        book=book,
        observed_at=now,
        occurred_at=now,
        deadline_at=now + round(PATIENCE_S * NS_PER_S),
    )


def publish(kafka: Kafka, *questions: VerdictRequested) -> None:
    """Send requests like a desk, each to its book's partition."""
    producer = Producer(kafka.producer())
    for question in questions:
        producer.produce(
            kafka.name(REQUESTS),
            partition=partition_of(question.book),
            key=key_of(as_logged(question)),
            value=encode(as_logged(question)),
            headers=headers_of(as_logged(question)),
        )
    producer.flush()


def gateway(kafka: Kafka, call: Call, *books: Book, health: Health | None = None) -> KafkaGateway:
    return KafkaGateway(kafka, books or [paid_book()], outside=fake_paid_clients(call), health=health)


def calls(kafka: Kafka) -> list[ModelCallStarted | ModelCallEnded]:
    wait_for_commits(kafka, CALLS)
    found = published(kafka, CALLS)
    return cast("list[ModelCallStarted | ModelCallEnded]", found)


def starts(kafka: Kafka) -> list[ModelCallStarted]:
    return [call for call in calls(kafka) if isinstance(call, ModelCallStarted)]


def rewind_group(kafka: Kafka, offset: int = 0) -> None:
    """Reset the group to an offset, as if nothing after it had been committed."""
    consumer = Consumer(kafka.consumer(GROUP))
    places = [TopicPartition(kafka.name(REQUESTS), n, offset) for n in range(PARTITIONS)]
    wait_for(lambda: _committed(consumer, places))
    consumer.close()


def _committed(consumer: Consumer, places: list[TopicPartition]) -> bool:
    try:
        consumer.commit(offsets=places, asynchronous=False)
    except Exception:  # noqa: BLE001 - some members have not left the group yet
        return False
    return True


def test_a_model_call_is_logged_before_it_is_made(kafka: Kafka) -> None:
    before: list[list[str]] = []

    def check(_: VerdictRequested) -> Opinion:
        before.append([call.cause for call in calls(kafka)])
        return BUY

    question = ask(0)
    with running(gateway(kafka, check)):
        publish(kafka, question)
        (verdict,) = wait_for_verdicts(kafka, [question]).values()
    assert before == [[question.id]]
    assert isinstance(verdict, VerdictGiven)
    assert (verdict.cost_usd, verdict.repeats) == (COST, "")
    started, ended = calls(kafka)
    assert (ended.cause, ended.key, started.key) == (started.id, "b", "b")


def test_logs_the_full_cost_of_model_calls_over_http(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    wire = ChatWire()
    with serving() as server:
        server.plays([wire.votes("I would buy."), wire.votes(json.dumps(VOTE))])
        fields = {"kind": "openai", "model_id": "m", "endpoint": wire.endpoint(server), **PRICES}
        settings = msgspec.convert(fields, ModelSettings)
        book = msgspec.structs.replace(paid_book(), models={"a": settings, "c": settings})
        question = ask(0)
        with running(KafkaGateway(kafka, [book])):
            publish(kafka, question)
            (verdict,) = wait_for_verdicts(kafka, [question]).values()
    assert isinstance(verdict, VerdictGiven)
    assert (verdict.action, verdict.model_version) == (VOTE["action"], wire.model_version)
    written = calls(kafka)
    assert [type(call) for call in written] == [ModelCallStarted, ModelCallEnded] * 2
    ends = [call for call in written if isinstance(call, ModelCallEnded)]
    assert [end.outcome for end in ends] == ["unparsable", "answered"]
    assert verdict.cost_usd == sum(end.cost_usd for end in ends) > 0
    assert all(end.cost_usd <= start.worst_cost_usd for start, end in zip(starts(kafka), ends, strict=True))


@pytest.mark.nightly
def test_a_call_cut_off_by_a_crash_counts_at_its_worst_cost(kafka: Kafka) -> None:
    question = ask(0)
    publish(kafka, question)
    connection = json.dumps({"bootstrap": kafka.bootstrap, "namespace": kafka.namespace})
    child = subprocess.Popen([sys.executable, "-c", CHILD, connection], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert child.stdout is not None
    assert child.stdout.readline() == "called\n"
    child.kill()
    assert child.wait() == -signal.SIGKILL
    child.stdout.close()
    with running(gateway(kafka, lambda _: BUY, paid_book(per_day_usd="0.9"))):
        (failure,) = wait_for_verdicts(kafka, [question]).values()
    assert isinstance(failure, VerdictFailed)
    assert failure.reason == "over_budget"
    assert len(starts(kafka)) == 1


def test_budget_caps_hold_across_restarts(kafka: Kafka) -> None:
    book = paid_book(per_day_usd="1.0")
    for numbers in ((0, 1, 2), (3,)):
        for number in numbers:
            with running(gateway(kafka, lambda _: BUY, book)):
                publish(kafka, ask(number))
                wait_for_verdicts(kafka, [ask(number)])
    reasons = {v.cause: v.reason if isinstance(v, VerdictFailed) else "" for v in verdicts(kafka)}
    assert reasons == {"b-0-a": "", "b-1-a": "", "b-2-a": "", "b-3-a": "over_budget"}, "3 * 0.2 + 0.5 is over 1.0"


def spent_at_most(kafka: Kafka, cap: Decimal) -> Decimal:
    """Assert that the logged calls never exceed a cap; return their total. A call without an end costs its worst."""
    spent = Decimal(0)
    for call in calls(kafka):
        if isinstance(call, ModelCallStarted):
            spent += call.worst_cost_usd
            assert spent <= cap, call
        else:
            spent += call.cost_usd - WORST
    return spent


@pytest.mark.nightly
def test_successive_gateways_never_exceed_a_shared_cap(kafka: Kafka) -> None:
    cap = Decimal(8)
    book = paid_book(per_day_usd=str(cap))
    book_at = partition_of(book.name)

    def slow(_: VerdictRequested) -> Opinion:
        time.sleep(0.05)
        return BUY

    numbers = [(number, "ac"[number % 2]) for number in range(120)]

    waiting = (ask(number, model) for number, model in numbers)

    def feed(count: int) -> list[VerdictRequested]:
        questions = list(islice(waiting, count))
        publish(kafka, *questions)
        return questions

    with ExitStack() as stack:
        for _ in range(3):
            older = gateway(kafka, slow, book)
            with running(older):
                wait_for(lambda: bool(older.partitions))  # noqa: B023 - called immediately
                stack.close()
                wait_for(lambda: older._answering.has_spending_log(book.name))  # noqa: B023
                wait_for_verdicts(kafka, feed(5))
                feed(10)  # in flight during the handover
                stack.enter_context(running(gateway(kafka, slow, book)))
        while questions := feed(15):
            wait_for_verdicts(kafka, questions)
        found = wait_for_verdicts(kafka, [ask(number, model) for number, model in numbers])
    spent = spent_at_most(kafka, cap)
    assert spent > cap - WORST, "the caps are used, too"
    assert {v.reason for v in found.values() if isinstance(v, VerdictFailed)} >= {"over_budget"}
    assert len({dict(message.headers() or ())["writer"] for message in read_partition(kafka, CALLS, book_at, 0)}) > 1


def test_a_replaced_gateway_cannot_make_model_calls(kafka: Kafka) -> None:
    older = CallLog(kafka, 3, "older")
    template = ModelCallStarted(
        id="1",
        key="b",
        occurred_at=time.time_ns(),
        observed_at=time.time_ns(),
        book="b",
        cause="r",
        model="a",
        provider="openai",
        model_id="a",
        attempt=1,
        prompt_sha256="p",
        parameters_sha256="q",
        sent_sha256="s",
        worst_cost_usd=WORST,
    )
    older.append(template)
    newer = CallLog(kafka, 3, "newer")
    with pytest.raises(KafkaError, match="no call was made: the log of model calls of partition 3 cannot be written"):
        older.append(template)
    with pytest.raises(KafkaError):
        older.append(template)
    newer.append(template)
    newer.close()
    newer.join()
    wait_for_commits(kafka, CALLS)
    writers = [dict(message.headers() or ())["writer"] for message in read_partition(kafka, CALLS, 3, 0)]
    assert writers == [b"older", b"newer"]


def test_a_redelivered_request_is_not_paid_again(kafka: Kafka) -> None:
    questions = [ask(number) for number in range(5)]
    for _ in range(2):
        with running(gateway(kafka, lambda _: BUY)):
            publish(kafka, *questions)
            wait_for_verdicts(kafka, questions)
            wait_for(lambda: lag(kafka) == 0)
        rewind_group(kafka)
    assert len(starts(kafka)) == len(verdicts(kafka)) == len(questions)


def test_a_repeated_question_reuses_its_answer_without_a_call(kafka: Kafka) -> None:
    first = ask(0, name="first")
    again = ask(0, name="again")
    after_restart = ask(0, name="restarted")
    other_model = ask(0, "c")
    other_words = ask(1)
    with running(gateway(kafka, lambda _: BUY)):
        publish(kafka, first)
        wait_for_verdicts(kafka, [first])
        publish(kafka, again)
        wait_for_verdicts(kafka, [again])
    with running(gateway(kafka, lambda _: Opinion(action="SELL", confidence=0.1, reasoning="Otherwise."))):
        publish(kafka, after_restart, other_model, other_words)
        found = wait_for_verdicts(kafka, [first, again, after_restart, other_model, other_words])
    given = {name: cast("VerdictGiven", verdict) for name, verdict in found.items()}
    original = given["first"].id
    assert original == derived_id("first", "gateway:a", 0)
    for name in ("again", "restarted"):
        assert (given[name].action, given[name].repeats, given[name].cost_usd) == ("BUY", original, Decimal(0))
        assert given[name].parameters_sha256 == given["first"].parameters_sha256
    assert {given[other_model.id].action, given[other_words.id].action} == {"SELL"}
    assert sorted(call.cause for call in starts(kafka)) == sorted(["first", other_model.id, other_words.id])


def test_simultaneous_identical_questions_are_paid_once(kafka: Kafka) -> None:
    free = threading.Event()

    def wait(_: VerdictRequested) -> Opinion:
        free.wait(PATIENCE_S)
        return BUY

    questions = [ask(0, name=f"copy-{number}") for number in range(4)]
    with running(gateway(kafka, wait)):
        publish(kafka, *questions)
        wait_for(lambda: len(starts(kafka)) == 1)
        free.set()
        found = wait_for_verdicts(kafka, questions)
    assert len(starts(kafka)) == 1
    assert sorted(bool(cast("VerdictGiven", verdict).repeats) for verdict in found.values()) == [
        False,
        True,
        True,
        True,
    ]


def test_repeated_failures_open_the_circuit_and_alert_the_book(kafka: Kafka) -> None:
    health = Health("w")
    made = 0

    def fail(_: VerdictRequested) -> Failure:
        nonlocal made
        made += 1
        return Failure(reason="unavailable", detail="503")

    with running(gateway(kafka, fail, health=health)):
        for number in range(FAILURES_IN_A_ROW):
            publish(kafka, ask(number))
            wait_for_verdicts(kafka, [ask(number)])
        other = ask(FAILURES_IN_A_ROW)
        publish(kafka, other)
        refused = wait_for_verdicts(kafka, [other])[other.id]
        wait_for(lambda: bool(published(kafka, "alerts")))
        assert cast("dict[str, str]", health.healthz()[1]["circuits"])["openai/models.test:1/a"] == "open"
    assert isinstance(refused, VerdictFailed)
    assert refused.detail == f"circuit open: {FAILURES_IN_A_ROW} calls in a row failed at openai/models.test:1/a"
    assert made == FAILURES_IN_A_ROW
    (alert,) = cast("list[AlertRaised]", published(kafka, "alerts"))
    assert (alert.book, alert.severity) == ("b", "warning")
    assert "calls to openai/models.test:1/a are paused" in alert.text
    assert kind_of(alert) == "model"


def test_an_exhausted_budget_raises_one_alert_across_restarts(kafka: Kafka) -> None:
    book = paid_book(per_day_usd="0.7")
    for numbers in ((0, 1, 2), (3, 4)):
        with running(gateway(kafka, lambda _: BUY, book)):
            for number in numbers:
                publish(kafka, ask(number))
                wait_for_verdicts(kafka, [ask(number)])
    alerts = {alert.id: alert for alert in cast("list[AlertRaised]", published(kafka, "alerts"))}
    assert [alert.severity for alert in alerts.values()] == ["critical"]
    (text,) = (alert.text for alert in alerts.values())
    assert "all models per day" in text


def test_a_request_in_the_wrong_partition_fails_without_a_call(kafka: Kafka) -> None:
    question = ask(0)
    producer = Producer(kafka.producer())
    wrong = (partition_of(question.book) + 1) % PARTITIONS
    producer.produce(
        kafka.name(REQUESTS), partition=wrong, key=key_of(as_logged(question)), value=encode(as_logged(question))
    )
    producer.flush()
    with running(gateway(kafka, lambda _: BUY)):
        (failure,) = wait_for_verdicts(kafka, [question]).values()
    assert isinstance(failure, VerdictFailed)
    assert (failure.reason, failure.detail) == ("unavailable", "lies in another partition than its book's")
    assert not starts(kafka)
