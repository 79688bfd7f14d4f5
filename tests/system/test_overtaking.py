"""A command or a fill never waits long behind prices, and a slow desk keeps the backlog out of the journal."""

import threading
from collections.abc import Callable
from decimal import Decimal
from typing import Any, cast
from unittest.mock import Mock

import pytest

from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BacklogFound, KillSwitchPulled
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.topics import CONTROL, PAPER_FILLS, PROGRESS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.sequencer import desk_lead, inputs, sharing
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import Kernel
from tests.support.system.seams import simulated
from tests.support.system.threads import Event as Stop
from tests.support.system.threads import Thread
from tests.support.system.workers import KAFKA

BTC = "BTC/USD@x"
BOOK = parse_book({"name": "alpha", "instruments": [{"id": BTC}], "strategy": {"mode": "advisory"}})
OTHER = next(
    book
    for book in (
        parse_book({"name": name, "instruments": [{"id": BTC}], "strategy": {"mode": "advisory"}}) for name in "bcd"
    )
    if partition_of(book.name) != partition_of(BOOK.name)
)
TICKS = 3_000


class Cluster:
    """Sequencers that take a given time for each record, before a backlog of a minute's ticks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, record_s: float) -> None:
        self.kernel = Kernel(1)
        self.broker = Broker(self.kernel)
        self.journal: list[tuple[int, Event]] = []
        """Each committed record, after the time of its commit."""
        self.books = [BOOK, OTHER]
        self._readers: Any = None
        self._stop = Stop(self.kernel)
        self._threads: list[Thread] = []
        write = Journal.write

        def slow_write(journal: Journal, records: list[Event], events: Any = ()) -> None:
            self.kernel.sleep(record_s * len(records))
            write(journal, records, events)
            self.journal += [(self.kernel.now, record) for record in records]

        monkeypatch.setattr(Journal, "write", slow_write)
        for module in inputs, sharing:
            monkeypatch.setattr(module, "MAX_RECORDS", 20)
        monkeypatch.setattr(inputs, "MAX_BUFFERED_BYTES", 40_000)

    def send(self, topic: str, event: Event, partition: int = 0) -> None:
        message = (None, encode(event), None, event.observed_at // NS_PER_MS)
        self.broker.topics[topic][partition].append(message, None, self.kernel.now)

    def write_backlog(self) -> None:
        for number in range(TICKS):
            at = self.kernel.now - (TICKS - number) * 20 * NS_PER_MS
            tick = TradeTicked(id=f"t{number}", key=BTC, occurred_at=at, observed_at=at, price=1.0, size=1.0)
            self.send("ticks", tick, number % 2)

    def kill(self, age_s: int = 0) -> KillSwitchPulled:
        at = self.kernel.now - age_s * NS_PER_S
        kill = KillSwitchPulled(id=f"k{at}", key=BOOK.name, occurred_at=at, observed_at=at, operator="a", reason="b")
        self.send(CONTROL, kill)
        return kill

    def fill(self) -> OrderFilled:
        at = self.kernel.now
        amounts = {"quantity": Decimal(1), "price": Decimal(1), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        fill = OrderFilled(
            id=f"f{at}", key=BTC, book=BOOK.name, occurred_at=at, observed_at=at, order="o", side="buy", **amounts
        )
        self.send(PAPER_FILLS, fill, partition_of(BOOK.name))
        return fill

    def start_sequencer(self, book: str = BOOK.name) -> Sequencer:
        self._readers = self._readers or sharing.Readers()
        registry = Registry(KafkaLog(KAFKA), self.books)
        clock = {"clock": lambda: self.kernel.now, "latest": lambda: self.kernel.now}
        sequencer = Sequencer(KAFKA, partition_of(book), registry, start="earliest", readers=self._readers, **clock)
        self._start(lambda: sequencer.run(cast("threading.Event", self._stop)))
        return sequencer

    def start_desk(self, records_per_s: int, book: str = BOOK.name) -> None:
        """Report progress through the book's journal at this rate."""

        def work() -> None:
            seq = 0
            while not self._stop.wait(0.1):
                seq = min(seq + records_per_s // 10, len(self.records(book)))
                self.desk_seq = seq if book == BOOK.name else self.desk_seq
                if seq:  # a desk reports nothing before a book's first record
                    progress = build_progress_report(f"p{seq}", book, seq, self.kernel.now)
                    self.send(PROGRESS, progress, partition_of(book))

        self.desk_seq = 0
        self._start(work)

    def _start(self, work: Callable[[], None]) -> None:
        self._threads.append(Thread(self.kernel, target=work, daemon=True))
        self._threads[-1].start()

    def records(self, book: str = BOOK.name) -> list[Event]:
        return [record for _, record in self.journal if record.book == book]

    def tick_ids(self, book: str = BOOK.name) -> list[str]:
        return [record.id for record in self.records(book) if type(record) is TradeTicked]

    def journaled(self, event: Event) -> tuple[float, Event]:
        """Wait for an input, and return the seconds that it took, and its journal record."""
        while not (commits := [(at, record) for at, record in self.journal if record.id == event.id]):
            self.kernel.sleep(0.05)
        [(at, record)] = commits
        return (at - event.observed_at) / NS_PER_S, record

    def await_all_ticks(self, book: str = BOOK.name) -> None:
        while len(self.tick_ids(book)) < TICKS:
            self.kernel.sleep(0.5)
        assert self.tick_ids(book) == [f"t{number}" for number in range(TICKS)]

    def play(self, scene: Callable[[], None]) -> None:
        def main() -> None:
            self.write_backlog()
            scene()
            self._stop.set()
            for thread in self._threads:
                thread.join(None)

        with simulated(self.broker, {}):
            self.kernel.run(main)


def test_a_fill_and_a_kill_overtake_a_backlog_in_their_order(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, record_s=0.01)

    def scene() -> None:
        cluster.start_sequencer()
        cluster.kernel.sleep(5)
        for _ in range(3):
            fill = cluster.fill()
            cluster.kernel.sleep(0.01)
            kill = cluster.kill()
            (fill_s, fill_record), (kill_s, kill_record) = cluster.journaled(fill), cluster.journaled(kill)
            assert max(fill_s, kill_s) < 2
            assert fill_record.seq < kill_record.seq

            # The book's time is now the present, but it must still open nothing on its old prices.
            backlogs = [record for record in cluster.records()[: kill_record.seq] if type(record) is BacklogFound]
            assert backlogs[-1].until > kill_record.observed_at
        assert len(cluster.tick_ids()) < TICKS / 2
        cluster.await_all_ticks()

    cluster.play(scene)


def test_a_command_keeps_its_place_in_a_backlog_that_takes_no_time(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, record_s=0)

    def scene() -> None:
        monkeypatch.setattr(inputs, "MAX_RECORDS", TICKS)
        kill = cluster.kill(age_s=30)
        cluster.start_sequencer()
        cluster.await_all_ticks()
        times = [record.occurred_at for record in cluster.records() if type(record) in (TradeTicked, KillSwitchPulled)]
        assert kill.occurred_at in times
        assert times == sorted(times)

    cluster.play(scene)


def test_a_slow_desk_holds_back_its_prices_but_no_kill_and_no_other_book(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(desk_lead, "MAX_LEAD_RECORDS", 100)
    cluster = Cluster(monkeypatch, record_s=0.000_1)

    def scene() -> None:
        cluster.start_desk(100)
        cluster.start_desk(100_000, OTHER.name)
        sequencer = cluster.start_sequencer()
        cluster.start_sequencer(OTHER.name)
        cluster.await_all_ticks(OTHER.name)
        assert len(cluster.tick_ids()) < TICKS / 2

        kill_s, kill_record = cluster.journaled(cluster.kill())
        assert kill_s < 2
        assert kill_record.seq - cluster.desk_seq < 200
        while not sequencer.waits_for:
            cluster.kernel.sleep(0.01)
        assert sequencer.waits_for == [BOOK.name]
        cluster.await_all_ticks()

    cluster.play(scene)


@pytest.mark.parametrize(("posts_per_s", "quiet_s"), [(500, 1), (50, 25)], ids=["at once", "on a slow desk"])
def test_a_kill_waits_for_seconds_of_work_behind_a_burst_of_posts(
    monkeypatch: pytest.MonkeyPatch, posts_per_s: int, quiet_s: int
) -> None:
    cluster = Cluster(monkeypatch, record_s=0.000_01)
    monkeypatch.setattr(cluster, "write_backlog", Mock())
    for module in inputs, sharing:
        monkeypatch.setattr(module, "MAX_RECORDS", 5_000)
    monkeypatch.setattr(inputs, "MAX_BUFFERED_BYTES", 100_000_000)

    def scene() -> None:
        at = cluster.kernel.now
        for number in range(4_000):
            post = TweetPosted(id=f"p{number}", key="BTC", occurred_at=at, observed_at=at, author="a", text="up " * 900)
            cluster.send("tweets", post)
        cluster.start_sequencer()
        while not cluster.journal:
            cluster.kernel.sleep(0.01)
        cluster.start_desk(posts_per_s)
        cluster.kernel.sleep(quiet_s)

        kill_s, kill_record = cluster.journaled(cluster.kill())
        assert 100 < kill_record.seq < 4_000
        assert kill_s + (kill_record.seq - cluster.desk_seq) / posts_per_s < 5

    cluster.play(scene)


def test_a_desk_that_is_down_holds_back_nothing_for_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(desk_lead, "MAX_LEAD_RECORDS", 100)
    cluster = Cluster(monkeypatch, record_s=0.000_1)

    def scene() -> None:
        started_at = cluster.kernel.now
        cluster.start_sequencer()
        cluster.await_all_ticks()
        assert cluster.kernel.now - started_at < 2 * desk_lead.SILENT_S * NS_PER_S

    cluster.play(scene)


@pytest.mark.parametrize(("exits", "max_commits"), [({}, 30), ({"trail_pct": 1, "stop_pct": 2}, 210)])
def test_ticks_share_a_transaction_unless_they_may_lead_to_an_order(
    monkeypatch: pytest.MonkeyPatch, exits: dict[str, int], max_commits: int
) -> None:
    cluster = Cluster(monkeypatch, record_s=0)
    cluster.books = [
        parse_book({"name": "alpha", "instruments": [{"id": BTC}], "exits": exits, "strategy": {"mode": "advisory"}})
    ]

    def send_tick(number: int) -> TradeTicked:
        at = cluster.kernel.now
        tick = TradeTicked(id=f"n{number}", key=BTC, occurred_at=at, observed_at=at, price=1.0, size=1.0)
        cluster.send("ticks", tick)
        cluster.kernel.sleep(0.01)
        return tick

    def scene() -> None:
        cluster.start_sequencer()
        cluster.await_all_ticks()
        minute_ns = 60 * NS_PER_S
        cluster.kernel.sleep((2 * minute_ns - cluster.kernel.now % minute_ns) / NS_PER_S - 3.005)
        ticks = [send_tick(number) for number in range(270)]

        # One slow packet takes longer than the sequencer may, so there is none around the bar's close and the kill.
        monkeypatch.setattr(cluster.broker, "hop", lambda: cluster.kernel.after(0.0015))
        ticks += [send_tick(number) for number in range(270, 350)]
        kill = cluster.kill()
        ticks += [send_tick(number) for number in range(350, 360)]

        commit_times = {record.id: at for at, record in cluster.journal}
        assert max_commits / 4 < len({commit_times[tick.id] for tick in ticks[50:250]}) <= max_commits
        closing_tick = next(tick for tick in ticks if tick.occurred_at % minute_ns < NS_PER_S)
        for event in closing_tick, kill:
            assert cluster.journaled(event)[0] < 0.04
        # The simulated network adds up to 50 ms to a request, but no tick misses a transaction.
        assert max(cluster.journaled(tick)[0] for tick in ticks) < 0.2

    cluster.play(scene)


def test_a_busy_sequencer_that_keeps_up_lets_nothing_overtake(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(monkeypatch, record_s=0)

    def scene() -> None:
        cluster.start_sequencer()
        cluster.await_all_ticks()
        monkeypatch.setattr(inputs, "MAX_RECORDS", TICKS)
        overtake = Mock(side_effect=AssertionError("nothing waits"))
        monkeypatch.setattr(inputs.InputPartitions, "_pop_urgent", overtake)
        monkeypatch.setattr(inputs.UrgentReader, "fetch", overtake)
        for _ in range(500):
            fill = cluster.fill()
            cluster.kernel.sleep(0.004)
        assert cluster.journaled(fill)[0] < 0.1
        overtake.assert_not_called()

    cluster.play(scene)
