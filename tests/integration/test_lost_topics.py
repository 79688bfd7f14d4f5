"""A lost topic is named, loosens no limit, and holds the workers up only until it exists again."""

import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from quorum.books.files import load_book
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import FolderStore
from quorum.schemas.errors import KafkaError, UnconfirmedError
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.topics import BOOKS, CONTROL, FILLS, JOURNAL
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.overview import NEWEST
from quorum.streams.ops.status import status_of
from quorum.streams.transports.kafka.admin import create_topics, delete_topics, trim
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.cli.commands import quorum
from tests.support.integration.executor import running
from tests.support.integration.lakes import TextPublisher, archiving, in_lake
from tests.support.integration.session import Session, settings_of, write_live_book
from tests.support.integration.threads import decide, patiently, sequencing
from tests.support.integration.venue_book import BOOK
from tests.support.integration.venues import as_desk
from tests.support.patience import PATIENCE_S, wait_for

TIGHTER = "risk.order_pct=2"


@pytest.fixture
def session(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Session]:
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    with closing(Session(kafka, tmp_path)) as session:
        session.books = [tmp_path / "alpha.yaml"]
        write_live_book(session.books[0], "alpha")
        yield session


@pytest.mark.nightly
def test_a_book_keeps_its_limits_after_books_was_lost(kafka: Kafka, session: Session) -> None:
    path = session.books[0]
    event_log = KafkaLog(kafka)
    apply = ("books", "apply", str(path), "--yes", "--reason", "test")
    tight = load_book(path, [TIGHTER])
    live = session.start("live", "--processes", "1")
    session.wait_for_clocks(tight)
    assert patiently(*apply, "--set", TIGHTER).code == 0
    session.stop(live)
    delete_topics(kafka, [BOOKS])
    for said in ("as its journal has them", "no changes"):
        live = session.start("live", "--processes", "1")
        session.wait_for_clocks(tight)
        assert loaded_registry(event_log).books == (tight,)
        assert said in session.log_of(live)
        session.stop(live)

    delete_topics(kafka, [BOOKS])
    sequencer, desk = (session.spawn("ops", "worker", role) for role in ("sequencer", "desk"))
    session.wait_for("the sequencer names the remedy", lambda: "--edits" in session.log_of(sequencer))
    assert "--edits" in quorum("status", "--once").out
    assert "--edits" in patiently(*apply).err
    assert patiently(*apply, "--edits").code == 0
    session.wait_for_clocks(tight)
    assert loaded_registry(event_log).books == (tight,)
    session.stop(sequencer, desk)

    delete_topics(kafka, [BOOKS])  # no paper executor has read the last change
    create_topics(kafka)
    executor = PaperExecutor(kafka, partition_of("alpha"))
    seq = session.processed_seq(tight)
    with running(executor):
        wait_for(lambda: "alpha" in executor.books and executor.books["alpha"].seq == seq)

    delete_topics(kafka, [BOOKS, JOURNAL])
    create_topics(kafka)
    assert "quorum ops lake restore" in patiently(*apply, "--edits").err


@pytest.mark.nightly
def test_a_worker_names_a_missing_topic_that_it_has_not_needed_yet(kafka: Kafka, session: Session) -> None:
    desk = session.spawn(
        "ops",
        "worker",
        "desk",
        prelude="from quorum.streams.transports.kafka import access_errors; access_errors.EVERY_S=1",
    )
    session.wait_for("it runs", lambda: "started" in session.log_of(desk))
    delete_topics(kafka, ["portfolio"])
    session.wait_for("it is named", lambda: f"no topic {kafka.name('portfolio')};" in session.log_of(desk))
    create_topics(kafka)
    session.wait_for("it is back", lambda: "all required topics" in session.log_of(desk))


def test_a_failure_is_explained_by_a_missing_topic(kafka: Kafka) -> None:
    event_log = KafkaLog(kafka)
    error = UnconfirmedError("not confirmed")
    assert event_log.why_failed("desk", error) == "not confirmed"
    delete_topics(kafka, ["portfolio"])
    assert f"no topic {kafka.name('portfolio')};" in event_log.why_failed("desk", error)
    assert not event_log.why_failed("desk", ValueError("a crash stays one"))


@pytest.mark.nightly
@pytest.mark.usefixtures("session")
@pytest.mark.parametrize("topic", [JOURNAL, *NEWEST])
def test_status_shows_what_the_other_topics_know(kafka: Kafka, topic: str) -> None:
    with sequencing(kafka):
        pass
    decide(kafka)
    delete_topics(kafka, [topic])
    ended = quorum("status", "--json")
    assert (ended.code, [each["book"] for each in json.loads(ended.out)["books"]]) == (3, ["btc"])
    assert f"no topic {kafka.name(topic)};" in ended.err


def test_without_fills_the_status_counts_the_desks_orders_and_advises_a_restore(kafka: Kafka) -> None:
    as_desk(kafka, BOOK, OrderRequested)
    as_desk(kafka, BOOK, JournalProcessed, working_orders=2)
    delete_topics(kafka, [FILLS])
    watcher = KafkaLog(kafka).watcher()
    watcher.skip_missing_topics()
    with watcher:
        view = watcher.overview.books[BOOK.name]
    assert (len(view.projection.orders), view.working_order_count) == (0, 2)
    assert status_of(view, time.time_ns()).reason.startswith("restore fills")


@pytest.mark.nightly
def test_the_archiver_goes_on_without_a_topic_and_with_it(kafka: Kafka, tmp_path: Path) -> None:
    store = open_store(str(tmp_path))
    TextPublisher(kafka, Random(1)).malformed("news")
    delete_topics(kafka, ["ticks"])
    with archiving(kafka, store):
        wait_for(lambda: any(tmp_path.rglob("*.parquet")))
        create_topics(kafka)
        TextPublisher(kafka, Random(1)).ticks(10, partition=0)
        wait_for(lambda: len(in_lake(store, "ticks", 0)) == 10)


@pytest.mark.nightly
def test_a_command_names_its_missing_topic(kafka: Kafka) -> None:
    delete_topics(kafka, [CONTROL])
    with closing(KafkaPublisher(kafka)) as publisher:
        publisher.send(KillSwitchPulled(id="1", key="alpha", occurred_at=1, observed_at=1, operator="ann"))
        with pytest.raises(KafkaError, match=f"no topic {kafka.name(CONTROL)}"):
            publisher.poll(PATIENCE_S)


@pytest.mark.usefixtures("session")
def test_the_status_of_a_lake_shows_what_waits_and_what_is_stuck(kafka: Kafka, tmp_path: Path) -> None:
    def status(code: int) -> str:
        ended = quorum("ops", "lake", "status", tmp_path / "lake")
        assert ended.code == code
        return ended.out + ended.err

    store = FolderStore(tmp_path / "lake")
    publisher = TextPublisher(kafka, Random(1))
    publisher.ticks(10, partition=0)
    with archiving(kafka, store):
        wait_for(lambda: len(in_lake(store, "ticks", 0)) == 10)
    assert "nothing newer" in status(0)
    publisher.ticks(5, partition=1)
    assert "in ticks/1," in status(0)
    publisher.ticks(5, partition=0)
    trim(kafka, "ticks", 0, 12)
    assert "ticks/0 cannot be archived here: Kafka has deleted" in status(1)
    delete_topics(kafka, ["ticks"])
    create_topics(kafka)
    assert "recreated" in status(1)
    TextPublisher(kafka, Random(2)).ticks(20, partition=0)
    assert "recreated" in status(1)
