"""The sequencer on a real broker: backlogs keep their timestamps, and books start and stop while it runs."""

import threading
import time
from collections.abc import Callable
from itertools import pairwise

import msgspec
import pytest

from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.codec import decode
from quorum.schemas.events.control import BacklogFound, BookChangeRequested, BookPaused, ClockTicked
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.topics import DEAD_LETTERS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.metrics import REGISTRY
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import read_events, read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.agents.builders import make_book
from tests.support.integration.commits import wait_for_commits
from tests.support.integration.sequencer import ALPHA, KEYS, entries, is_ticking, send, sequencing
from tests.support.patience import PATIENCE_S, wait_for

pytestmark = pytest.mark.topics_of("sequencer")


def neighbour(of: Book, n: int = 0) -> str:
    """Return the name of another book in the same partition."""
    names = (f"book-{number}" for number in range(1_000))
    return [name for name in names if partition_of(name) == partition_of(of.name)][n]


def trade(key: str, number: int, at: int) -> TradeTicked:
    return TradeTicked(id=market_id(key, "t", number), key=key, occurred_at=at, observed_at=at, price=9.0, size=1.0)


def letters(kafka: Kafka) -> list[RecordRefused]:
    found = [decode(message.value() or b"") for message in read_partition(kafka, DEAD_LETTERS, 0, 0)]
    return [letter for letter in found if isinstance(letter, RecordRefused)]


def reasons(kafka: Kafka) -> list[str]:
    return [letter.reason for letter in letters(kafka)]


def without_moment_ends(journal: list[Event]) -> list[Event]:
    """Leave out the clock events that do not move the time."""
    later = [b for a, b in pairwise(journal) if type(b) is not ClockTicked or b.observed_at > a.observed_at]
    return journal[:1] + later


def uneven(start: int, end: int) -> list[Event]:
    """Return trades over a period, five times as many of each instrument as of the one before."""
    counts = {key: 40 * 5**n for n, key in enumerate(KEYS)}
    trades = [trade(key, n, start + (end - start) * n // count) for key, count in counts.items() for n in range(count)]
    return sorted(trades, key=lambda event: event.observed_at)


@pytest.mark.parametrize("held_bytes", [2_000_000, 100_000], ids=["held", "paused"])
def test_a_backlog_keeps_its_timestamps_while_the_clock_waits(
    kafka: Kafka, monkeypatch: pytest.MonkeyPatch, held_bytes: int
) -> None:
    monkeypatch.setattr("quorum.streams.workers.sequencer.inputs.MAX_BUFFERED_BYTES", held_bytes)
    registry = Registry(KafkaLog(kafka), [ALPHA])
    outage_ns = 180 * NS_PER_S
    with sequencing(kafka, registry, "alpha", clock=lambda: time.time_ns() - outage_ns):
        wait_for(lambda: bool(entries(kafka, "alpha")))
    down = entries(kafka, "alpha")[-1]
    missed = uneven(down.observed_at + 1, time.time_ns())
    send(kafka, missed)
    started_at = time.time_ns()
    with sequencing(kafka, registry, "alpha"):
        wait_for(is_ticking(kafka, "alpha", started_at))
    after = without_moment_ends(entries(kafka, "alpha")[down.seq :])
    found = after[0]
    backlog = after[1 : len(missed) + 1]
    assert isinstance(found, BacklogFound)
    assert found.until >= started_at
    assert found.observed_at == down.observed_at, "it does not move the book's time"
    assert [entry.observed_at for entry in backlog] == [event.observed_at for event in missed]
    assert {entry.id for entry in backlog} == {event.id for event in missed}
    assert {type(entry) for entry in after[len(missed) + 1 :]} == {ClockTicked}


def test_a_frozen_process_catches_up_before_its_clock_continues(kafka: Kafka) -> None:
    thaw = threading.Event()
    frozen = threading.Event()
    shift_ns = 0
    thaw.set()

    def clock() -> int:
        if not thaw.is_set():
            frozen.set()
            thaw.wait()
        return time.time_ns() + shift_ns

    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), "alpha", clock=clock):
        wait_for(lambda: bool(entries(kafka, "alpha")))
        thaw.clear()
        assert frozen.wait(PATIENCE_S)
        shift_ns = 100 * NS_PER_S
        began = time.time_ns()
        missed = uneven(began + 10 * NS_PER_S, began + 90 * NS_PER_S)
        send(kafka, missed)
        thaw.set()
        wait_for(is_ticking(kafka, "alpha", began + shift_ns))
    after = without_moment_ends([entry for entry in entries(kafka, "alpha") if entry.observed_at > began])
    assert [entry.observed_at for entry in after[: len(missed)]] == [event.observed_at for event in missed]
    assert any(isinstance(entry, BacklogFound) for entry in entries(kafka, "alpha")[: after[0].seq - 1])


def test_a_new_book_receives_no_events_from_before_its_start(kafka: Kafka) -> None:
    new = make_book(KEYS, name=neighbour(ALPHA))
    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), "alpha", clock=lambda: time.time_ns() - 60 * NS_PER_S):
        wait_for(lambda: bool(entries(kafka, "alpha")))
    now = time.time_ns()
    missed = [trade(KEYS[0], n, now - 50 * NS_PER_S + n) for n in range(100)]
    send(kafka, missed)
    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA, new]), "alpha"):
        wait_for(is_ticking(kafka, new.name, now))
        fresh = trade(KEYS[0], 100, time.time_ns())
        send(kafka, [fresh])
        wait_for(lambda: fresh.id in [entry.id for entry in entries(kafka, new.name)])
    assert [entry.id for entry in entries(kafka, new.name) if isinstance(entry, TradeTicked)] == [fresh.id]
    received = [entry.id for entry in entries(kafka, "alpha") if isinstance(entry, TradeTicked)]
    assert received == [event.id for event in (*missed, fresh)]


def test_unread_events_are_counted_but_not_dead_lettered(kafka: Kafka) -> None:
    def unread() -> float:
        return REGISTRY.get_sample_value("quorum_sequencer_unread_total", {"topic": "ticks"}) or 0.0

    before = unread()
    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), "alpha"):
        wait_for(lambda: bool(entries(kafka, "alpha")))
        now = time.time_ns()
        wrong = msgspec.structs.replace(trade(KEYS[0], 1, now), observed_at=now + 60 * NS_PER_S)
        send(kafka, [*(trade("DOGE/USD@x", n, now) for n in range(10)), wrong])
        wait_for(lambda: bool(letters(kafka)) and unread() == before + 10)
    (reason,) = reasons(kafka)
    assert "lies in the future" in reason


@pytest.mark.parametrize(("running", "refused"), [("alpha", 0), ("beta", 1)])
def test_a_sequencer_refuses_the_prices_of_its_own_books(kafka: Kafka, running: str, refused: int) -> None:
    books = make_book(KEYS[:1], name="alpha"), make_book(KEYS[1:], name="beta")
    assert partition_of("alpha") != partition_of("beta")
    trades = [trade(key, 1, time.time_ns()) for key in KEYS[:2]]
    send(kafka, trades * 2)
    with sequencing(kafka, Registry(KafkaLog(kafka), books), running, start="earliest"):
        wait_for(is_ticking(kafka, running, 0))
    assert [letter.key for letter in letters(kafka)] == [trades[refused].id]


# Books that start and stop


def request(book: Book, name: str = "", settings: str = "") -> BookChangeRequested:
    now = time.time_ns()
    return BookChangeRequested(
        id=f"change-{now}",
        key=name or book.name,
        occurred_at=now,
        observed_at=now,
        operator="test",
        settings=settings or settings_of(book),
    )


def send_until(kafka: Kafka, make: Callable[[], Event], is_done: Callable[[], bool]) -> None:
    """Send one more event at each attempt, because a sequencer adopts changed books only between two turns."""

    def attempt() -> bool:
        send(kafka, [make()])
        return is_done()

    wait_for(attempt)


def answer(kafka: Kafka, kind: type[BookChanged | BookRetired], book: Book, **fields: str) -> None:
    """Answer like the book's desk."""
    now = time.time_ns()
    publisher = KafkaPublisher(kafka)
    envelope = {"id": f"answer-{now}", "key": book.name, "occurred_at": now, "observed_at": now, "book": book.name}
    publisher.send(msgspec.convert(envelope | fields | {"type": kind.__name__}, kind))
    publisher.confirm()


def test_a_book_starts_changes_and_retires_while_the_sequencer_runs(kafka: Kafka) -> None:
    first = make_book(KEYS[:1], name="new")
    registry = Registry(KafkaLog(kafka))
    following = threading.Event()
    registry.load()
    follower = threading.Thread(target=registry.run, args=(following,))
    follower.start()

    def wait_for_trade(key: str) -> None:
        send_until(
            kafka,
            lambda: trade(key, time.time_ns(), time.time_ns()),
            lambda: any(entry.key == key for entry in entries(kafka, "new")),
        )

    def pause() -> BookPaused:
        now = time.time_ns()
        return BookPaused(id=f"late-{now}", key="new", occurred_at=now, observed_at=now, operator="test")

    try:
        with sequencing(kafka, registry, "new"):
            send(kafka, [asked := request(first)])
            wait_for(lambda: bool(entries(kafka, "new")))
            assert [(entry.id, entry.seq) for entry in entries(kafka, "new")] == [(asked.id, 1)]
            answer(kafka, BookChanged, first, settings=settings_of(first))
            wait_for(is_ticking(kafka, "new", 0))
            wait_for_trade(KEYS[0])
            answer(kafka, BookChanged, first, settings=settings_of(make_book(KEYS[1:2], name="new")))
            wait_for(lambda: registry.books[0].instruments[0].id == KEYS[1])
            wait_for_trade(KEYS[1])
            answer(kafka, BookRetired, first)
            wait_for(lambda: not registry.books)
            send_until(kafka, pause, lambda: bool(letters(kafka)))
        ended = entries(kafka, "new")
        with sequencing(kafka, registry, "new"):
            send(kafka, [request(first)])
            wait_for(lambda: any(b"BookChangeRequested" in letter.payload for letter in letters(kafka)))
        assert entries(kafka, "new") == ended
        assert all("new has been retired" in reason for reason in reasons(kafka))
    finally:
        following.set()
        follower.join()
        registry.close()


def test_rejects_invalid_book_settings(kafka: Kafka) -> None:
    book = make_book(KEYS, name="new")
    with sequencing(kafka, Registry(KafkaLog(kafka)), "new"):
        send(kafka, [request(book, settings="{"), request(book, settings='{"name":"new"}')])
        other = next(name for name in map(str, range(100)) if partition_of(name) == partition_of("new"))
        send(kafka, [request(book, name=other)])
        wait_for(lambda: len(letters(kafka)) == 3)
    assert all("BookChangeRequested.settings" in reason for reason in reasons(kafka))
    assert f"are those of new, not of {other}" in reasons(kafka)[2]
    assert not entries(kafka, "new")


def test_a_price_is_decided_without_waiting_for_the_next_second(kafka: Kafka) -> None:
    now = time.time_ns()
    with sequencing(kafka, Registry(KafkaLog(kafka), [ALPHA]), "alpha", clock=lambda: now):
        wait_for(lambda: bool(entries(kafka, "alpha")))
        send(kafka, [trade(KEYS[0], 1, now)])
        wait_for(lambda: len(entries(kafka, "alpha")) > 1)
    assert [type(each) for each in entries(kafka, "alpha")] == [ClockTicked, TradeTicked, ClockTicked]


def test_a_start_after_a_crash_is_reported_once_and_one_after_a_shutdown_is_not(
    kafka: Kafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry = Registry(KafkaLog(kafka), [ALPHA])

    def warnings_after_a_run() -> int:
        started_at = time.time_ns()
        with sequencing(kafka, registry, "alpha"):
            wait_for(is_ticking(kafka, "alpha", started_at + NS_PER_S))
        wait_for_commits(kafka, "alerts")
        alerts = read_events(kafka, "alerts", 0, AlertRaised)
        return sum(each.severity == "warning" for each in alerts)

    assert warnings_after_a_run() == 0
    with monkeypatch.context() as crash:
        crash.setattr(Sequencer, "_record_shutdown", lambda _: None)
        assert warnings_after_a_run() == 0
    assert warnings_after_a_run() == 1
    assert warnings_after_a_run() == 1
