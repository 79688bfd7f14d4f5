"""`quorum status` against a real broker shows what the sequencer and the desk have written."""

import json
import re
import time
from decimal import Decimal

import msgspec
import pytest
from confluent_kafka import Producer

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import JOURNAL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.overview import NEWEST
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import REGISTRY
from quorum.streams.transports.kafka.admin import delete_topics
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.lag_probe import LagProbe
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import quorum
from tests.support.integration.threads import BOOK, PARTITION, decide, deciding, sequencing
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import full


@pytest.fixture(autouse=True)
def _environment(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)


def pause(number: int) -> BookPaused:
    now = time.time_ns()
    return BookPaused(id=f"p{number}", key=BOOK.name, occurred_at=now, observed_at=now, operator="ann")


@pytest.mark.nightly
def test_reports_that_no_book_is_running() -> None:
    ended = quorum("status", "--once")
    assert (ended.code, ended.err) == (0, "")
    assert ended.out.startswith("No book is running")


def test_reports_missing_topics_as_a_user_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", "nobody.")
    ended = quorum("status", "--once")
    assert (ended.code, ended.out) == (3, "")
    assert ended.err.startswith("quorum: Kafka at ")
    assert "nobody." in ended.err


def test_names_a_missing_topic(kafka: Kafka) -> None:
    delete_topics(kafka, ["orders"])
    with pytest.raises(KafkaError, match=kafka.name("orders")), KafkaLog(kafka).watcher():
        pass


def test_shows_the_position_and_lag_of_the_desk(kafka: Kafka) -> None:
    with sequencing(kafka):
        pass
    (book,) = json.loads(quorum("status", "--json").out)["books"]
    assert (book["book"], book["seq"], book["lag"]) == ("btc", None, None)
    desk = decide(kafka)
    (book,) = json.loads(quorum("status", "--json").out)["books"]
    assert book["seq"] == book["journal_seq"] == desk.runners["btc"].seq > 0
    assert (book["lag"], book["partial"]) == (0, False)


def test_a_book_with_workers_but_no_feed_has_no_prices(kafka: Kafka) -> None:
    with sequencing(kafka), deciding(kafka):
        wait_for(lambda: re.search("btc +no prices", quorum("status").out) is not None)


@pytest.mark.nightly
def test_the_watcher_follows_new_events(kafka: Kafka) -> None:
    with sequencing(kafka):
        pass
    decide(kafka)
    with KafkaLog(kafka).watcher() as watcher, deciding(kafka):
        before = watcher.overview.books["btc"]
        assert (before.state(before.desk_time), before.last_alert, before.lag) == ("no prices", None, 0)
        assert before.state(time.time_ns() + 11 * NS_PER_S) == "no worker"
        with sequencing(kafka):
            publisher = KafkaPublisher(kafka)
            publisher.send(pause(1))
            publisher.send(msgspec.structs.replace(full(AlertRaised), book="btc", key="btc", text="look"))
            publisher.send(msgspec.structs.replace(full(ConfirmationRequested), id="c1", book="btc", key="btc"))
            publisher.confirm()
            for _ in range(round(PATIENCE_S / 0.25)):
                watcher.follow(0.25)
                view = watcher.overview.books["btc"]
                if view.commanded_status and view.last_alert and view.projection.confirmations:
                    break
        assert (view.commanded_status, [each.id for each in view.projection.confirmations.values()]) == (
            "paused",
            ["c1"],
        )
        assert isinstance(view.last_alert, AlertRaised)


@pytest.mark.nightly
def test_lists_books_without_a_worker_and_retired_ones_on_request(kafka: Kafka) -> None:
    publisher = KafkaPublisher(kafka)
    changed = full(BookChanged)
    retired = full(BookRetired)
    for name, seq, event in (("new", 1, changed), ("old", 1, changed), ("old", 2, retired)):
        publisher.send(msgspec.structs.replace(event, id=f"{name}{seq}", book=name, key=name, seq=seq))
    publisher.confirm()
    (book,) = json.loads(quorum("status", "--json").out)["books"]
    assert (book["book"], book["state"]) == ("new", "no worker")
    assert book["reason"].startswith("no sequencer has started its journal")
    shown = json.loads(quorum("status", "--json", "--retired").out)["books"]
    assert {each["book"]: each["state"] for each in shown} == {"new": "no worker", "old": "retired"}


def test_reads_far_enough_back_for_the_profit_since_midnight(kafka: Kafka) -> None:
    publisher = KafkaPublisher(kafka)
    now = time.time_ns()
    midnight = now - now % NS_PER_DAY
    for seq, (at, profit) in enumerate([(midnight - NS_PER_DAY // 2, 10), (midnight, 30), *[(now, 25)] * 20], 1):
        marked = msgspec.structs.replace(full(EquityMarked), id=f"m{seq}", book="btc", key="btc", seq=seq)
        figures = {"realised_pnl": Decimal(profit), "unrealised_pnl": Decimal(0), "fees": Decimal(0)}
        publisher.send(msgspec.structs.replace(marked, observed_at=at, **figures))
    publisher.confirm()
    with KafkaLog(kafka).watcher({**NEWEST, "portfolio": 4}) as watcher:
        assert watcher.overview.books["btc"].profit_today(now) == -5


@pytest.mark.nightly
def test_marks_an_overview_of_only_the_newest_records_as_partial(kafka: Kafka) -> None:
    with sequencing(kafka):
        pass
    decide(kafka)
    publisher = KafkaPublisher(kafka)
    for number in range(6):
        confirmation = msgspec.structs.replace(full(ConfirmationRequested), book="btc", key="btc")
        publisher.send(msgspec.structs.replace(confirmation, id=f"c{number}", proposal=f"c{number}"))
    publisher.confirm()
    with KafkaLog(kafka).watcher({**NEWEST, "risk-decisions": 4}) as watcher:
        assert set(watcher.overview.books["btc"].projection.confirmations) == {"c2", "c3", "c4", "c5"}
        assert watcher.overview.is_partly_read("btc")
    with KafkaLog(kafka).watcher() as watcher:
        assert len(watcher.overview.books["btc"].projection.confirmations) == 6
        assert not watcher.overview.is_partly_read("btc")


def test_malformed_input_records_do_not_hide_a_book(kafka: Kafka) -> None:
    producer = Producer(kafka.producer())
    for topic in ("control", "fills"):
        producer.produce(kafka.name(topic), value=b'{"type":"OrderFilled"', headers=[("type", b"OrderFilled")])
        producer.produce(kafka.name(topic), value=None)
    assert producer.flush(PATIENCE_S) == 0
    with sequencing(kafka):
        pass
    assert [book["book"] for book in json.loads(quorum("status", "--json").out)["books"]] == ["btc"]


def test_the_journal_lag_decides_when_a_worker_is_ready(kafka: Kafka) -> None:
    processed: dict[tuple[str, int], int | None] = {}
    running = [BOOK]
    health = Health("w")
    health.follow_offsets("desk", processed.copy)
    probe = LagProbe(kafka, health, lambda: running)

    def is_measured() -> bool:
        probe.measure()  # it gives Kafka only two seconds
        return all(probe.lags.values())

    def measured_reason() -> str:
        wait_for(is_measured)
        return health.state()[1].get("lag", "")

    with sequencing(kafka):
        pass
    publisher = KafkaPublisher(kafka)
    with sequencing(kafka) as sequencer:
        for number in range(12):
            entries = sequencer.journaled_count
            publisher.send(pause(number))
            publisher.confirm()
            wait_for(lambda: sequencer.journaled_count > entries)  # noqa: B023 - called immediately
    processed[JOURNAL, PARTITION] = None
    assert measured_reason().startswith("desk is catching up after its start, with ")
    processed[JOURNAL, PARTITION] = decide(kafka).next_offset
    assert measured_reason() == ""
    assert REGISTRY.get_sample_value("quorum_desk_lag_offsets", {"partition": str(PARTITION)}) in (0, 1, 2)
    processed.clear()
    assert measured_reason() == ""
    assert REGISTRY.get_sample_value("quorum_desk_lag_offsets", {"partition": str(PARTITION)}) is None
    processed[JOURNAL, PARTITION] = None  # as after a restart, before the first record
    assert measured_reason().startswith("desk is catching up after its start, with ")
    running.clear()  # retired: no more records
    assert measured_reason() == ""


@pytest.mark.nightly
def test_partition_bounds_cover_committed_records(kafka: Kafka) -> None:
    with sequencing(kafka) as sequencer:
        low, high = bounds_of(kafka, [(JOURNAL, PARTITION)])[JOURNAL, PARTITION]
        assert low == 0
        assert 0 < high <= 2 * sequencer.journaled_count + 2
    assert bounds_of(kafka, [("ticks", 0), ("ticks", 7)]) == {("ticks", 0): (0, 0), ("ticks", 7): (0, 0)}
