"""A book's time while the system clock is wrong, from the worker's clock to the journal's entries.

No cluster is involved, and hours pass in a second. `tests/integration/test_clock.py` tests the same on a real one.
"""

import threading
from collections.abc import Iterator, Sequence
from itertools import count, pairwise
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.codec import decode, decode_trusted, encode
from quorum.schemas.events.control import (
    BacklogFound,
    BookChangeRequested,
    ClockTicked,
    KillSwitchPulled,
    TradeRequested,
)
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.texts import TweetPosted
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer import sequencer as module
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.agents.builders import BTC, make_book

START = 1_700_000_000 * NS_PER_S
HOUR_S = 3_600
BOOK = make_book()


class Span:
    """Entries written during one run."""

    def __init__(self, entries: list[tuple[int, Event]]) -> None:
        self._entries = entries

    @property
    def longest_gap_s(self) -> float:
        """Return the longest time without a clock entry, in seconds."""
        at = [written for written, entry in self._entries if isinstance(entry, ClockTicked)]
        return round(max(after - before for before, after in pairwise(at)) / NS_PER_S, 1)

    @property
    def ahead_s(self) -> float:
        """Return how far the book's time is ahead of the true time, in seconds."""
        written, entry = self._entries[-1]
        return round((entry.observed_at - written) / NS_PER_S, 1)

    @property
    def prices(self) -> int:
        return sum(isinstance(entry, TradeTicked) for _, entry in self._entries)

    @property
    def backlogs(self) -> int:
        return sum(isinstance(entry, BacklogFound) for _, entry in self._entries)


class Inputs:
    """A price every 5 s from a machine with a correct clock. Waiting for one lets time pass."""

    is_behind = False
    partitions_with_deletions = ()
    unread_topics: list[str] = []  # noqa: RUF012 - it stays empty

    def __init__(self, world: World, until: int) -> None:
        self.stopping = threading.Event()
        self._world = world
        self._until = until
        self._next = world.now + 5 * NS_PER_S

    def poll(self, wait_s: float, gather_s: float, instruments: object) -> list[RawRecord]:
        self._world.now += max(round(wait_s * NS_PER_S), 10 * NS_PER_MS)
        if self._world.now >= self._until:
            self.stopping.set()
        if self._world.late and self._world.now > self._until - 5 * NS_PER_S:
            late = self._world.late
            self._world.late = []
            return late
        if self._world.now < self._next:
            return []
        self._next += 5 * NS_PER_S
        return [self._world.price(0)]

    def connect(self, start: str) -> None:
        pass

    def refresh_is_behind(self) -> None:
        pass

    close = refresh_is_behind

    def lags(self) -> Iterator[tuple[str, int, int]]:
        return iter(())


class Written(Journal):
    """The journal of a world, which outlives its writer."""

    def __init__(self, world: World, kafka: Kafka, partition: int) -> None:
        super().__init__(kafka, partition)
        self._world = world

    def load_seqs_and_offsets(self) -> None:
        pass

    def open(self) -> list[str]:
        self.seqs = self._world.seqs
        self.last_times = self._world.last
        return []

    def write(self, entries: Sequence[Event], events: Sequence[RecordRefused | AlertRaised] = ()) -> None:
        self._world.entries += [(self._world.now, entry) for entry in entries]
        self._world.refused += [event.reason for event in events if isinstance(event, RecordRefused)]


class World:
    """True time, a machine whose wall clock is `off_s` ahead of it, and the output of its sequencer."""

    def __init__(self, patch: pytest.MonkeyPatch, off_s: float = 0.0) -> None:
        self.now = START
        self.off_s = off_s
        self.entries: list[tuple[int, Event]] = []
        """Entries, each with the true time at which it was written."""
        self.refused: list[str] = []
        self.late: list[RawRecord] = []
        """Records that arrive together, 5 s before the next run ends."""
        self.seqs: dict[str, int] = {}
        self.last: dict[str, int] = {}
        self.books = [BOOK]
        self._numbers = count()
        self._patch = patch
        self.restart()

    def wall(self) -> int:
        return self.now + round(self.off_s * NS_PER_S)

    def restart(self) -> None:
        """Restart the worker: its new clock starts at the wall clock's time."""
        self.clock = SteadyClock(self.wall, lambda: self.now)

    def run(self, seconds: float, off_s: float | None = None) -> Span:
        """Run the sequencer for this many seconds, optionally with another clock error."""
        self.off_s = self.off_s if off_s is None else off_s
        inputs = Inputs(self, self.now + round(seconds * NS_PER_S))
        before = len(self.entries)
        self._patch.setattr(module, "Subscription", lambda *_: inputs)
        self._patch.setattr(module, "Journal", lambda kafka, partition: Written(self, kafka, partition))
        self._patch.setattr(module, "newest_progress", lambda *_: {})
        self._patch.setattr(module, "deployment", lambda _: "")
        kafka = Kafka()
        partition = partition_of(BOOK.name)
        clock = self.clock
        registry = Registry(KafkaLog(kafka), self.books)
        Sequencer(kafka, partition, registry, start="earliest", clock=clock, latest=clock.latest).run(inputs.stopping)
        return Span(self.entries[before:])

    def price(self, age_s: int) -> RawRecord:
        number = next(self._numbers)
        at = self.now - age_s * NS_PER_S
        tick = TradeTicked(
            id=market_id(BTC, "trade", number),
            key=BTC,
            occurred_at=at,
            observed_at=at,
            price=1.0,
            size=1.0,
            side="buy",
        )
        return RawRecord("ticks", 0, number, at // NS_PER_MS, encode(tick))


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return World(monkeypatch)


@pytest.mark.parametrize("off_s", [-HOUR_S, HOUR_S, -24 * HOUR_S, 24 * HOUR_S])
def test_a_clock_jump_corrected_within_two_minutes_has_no_effect(world: World, off_s: float) -> None:
    for off in (0, off_s, 0):
        span = world.run(120, off)
        assert (span.longest_gap_s, span.ahead_s, span.prices, span.backlogs) == (1, 0, 24, 0)


@pytest.mark.parametrize("off_s", [-HOUR_S, HOUR_S, -300, 300])
def test_time_and_prices_continue_during_a_lasting_clock_jump(world: World, off_s: float) -> None:
    for off in (0, off_s, 0):
        span = world.run(600, off)
        assert span.longest_gap_s <= 2.1
        assert span.prices == 600 / 5
    assert world.refused == []


@pytest.mark.slow
def test_ignores_a_clock_one_day_ahead_for_half_an_hour(world: World) -> None:
    for off in (0, 24 * HOUR_S, 0):
        span = world.run(HOUR_S / 2, off)
        assert (span.longest_gap_s, span.ahead_s, span.backlogs) == (1, 0, 0)


@pytest.mark.parametrize("off_s", [-HOUR_S, HOUR_S])
def test_a_worker_started_with_a_wrong_clock_continues_its_books(world: World, off_s: float) -> None:
    world.run(60)
    world.off_s = off_s
    world.restart()
    span = world.run(600)
    assert span.longest_gap_s <= 2.1
    assert span.prices == 600 / 5


@pytest.mark.parametrize(("off_s", "where"), [(-HOUR_S, "3,600 s behind"), (HOUR_S, "3,600 s ahead of")])
def test_a_wrong_clock_is_reported_as_a_reason_not_to_be_ready(world: World, off_s: float, where: str) -> None:
    world.run(60)
    assert world.clock.reason() == ""
    world.run(60, off_s)
    assert world.clock.reason() == f"this machine's clock is {where} the workers' time; check its time synchronization"
    world.run(60, 0)
    assert world.clock.reason() == ""


def test_of_texts_only_a_future_one_is_refused_by_a_sequencer_that_does_not_refuse_for_all(world: World) -> None:
    def text(at: int) -> RawRecord:
        tweet = TweetPosted(id=str(at), key="BTC", occurred_at=at, observed_at=at, author="ann", text="up")
        return RawRecord("tweets", 0, 0, at // NS_PER_MS, encode(tweet))

    world.books.append(make_book(name="a-first"))
    assert partition_of("a-first") != partition_of(BOOK.name)
    world.late = [text(world.now), text(world.now), text(world.now + 60 * NS_PER_S)]
    world.run(10)
    assert [reason.rpartition(": ")[2] for reason in world.refused] == ["lies in the future"]


# Backlogs


def test_a_slow_command_is_no_backlog(world: World) -> None:
    times: dict[str, Any] = {"occurred_at": world.now, "observed_at": world.now}
    asked = TradeRequested(id="slow", key=BOOK.name, operator="ann", instrument=BTC, target="flat", **times)
    world.late = [RawRecord("control", 0, 0, world.now // NS_PER_MS, encode(asked))]
    assert world.run(30).backlogs == 0
    assert "slow" in [entry.id for _, entry in world.entries]


def test_a_kill_from_a_fast_clock_is_journaled_at_once_and_can_be_audited(world: World) -> None:
    at = world.now + HOUR_S * NS_PER_S
    kill = KillSwitchPulled(id="fast", key=BOOK.name, operator="ann", occurred_at=at, observed_at=at)
    world.late = [RawRecord("control", 0, 0, at // NS_PER_MS, encode(kill))]
    world.run(10)
    (entry,) = (entry for _, entry in world.entries if entry.id == "fast")
    assert max(each.observed_at for _, each in world.entries) < world.now + NS_PER_S
    assert decode(encode(entry)) == entry


def test_prices_that_piled_up_while_the_clock_went_on_are_a_backlog(world: World) -> None:
    world.late = [world.price(age_s) for age_s in (30, 29)]
    first = decode_trusted(world.late[0].value or b"").id
    assert world.run(30).backlogs == 1
    entries = [entry for _, entry in world.entries]
    assert [type(before) for before, entry in pairwise(entries) if entry.id == first] == [BacklogFound]


def test_an_outage_of_the_sequencer_is_a_backlog(world: World) -> None:
    world.run(10)
    world.now += 6 * NS_PER_S
    world.run(10)
    assert sum(isinstance(entry, BacklogFound) for _, entry in world.entries) == 1


def test_settings_that_a_restart_sends_first_do_not_hide_the_outage() -> None:
    numbering = JournalNumbering()
    records: list[Event] = []
    for now in START, START + HOUR_S * NS_PER_S:
        request = replace(change_request(BOOK, "ann"), occurred_at=now, observed_at=now)
        numbering.append(request, BOOK.name, now, records)
    assert [type(record) for record in records] == [BookChangeRequested, BacklogFound, BookChangeRequested]
