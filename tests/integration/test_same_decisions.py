"""The same inputs give the same log, byte for byte, whether the book runs on an embedded log or on Kafka.

Each side has its own sequencer, desk and paper executor. The test moves their clock and lets them take turns, because
arrival times and clock events are inputs too. Only the verdicts are recorded on one side and sent to the other.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import count
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.runs.log import DERIVED_TOPICS
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.control import BookPaused, BookResumed, ClockTicked, KillSwitchPulled, TradeRequested
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import JOURNAL, PAPER_FILLS
from quorum.streams.agents.decide_orders import decide_on
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.embedded.gateway import EmbeddedGateway
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.reading import Reader, read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import PARTITIONS_OF, unpack
from quorum.streams.workers.desk.partition import DeskPartition
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from tests.support.agents.builders import BTC, TRADING_RULES
from tests.support.patience import PATIENCE_S
from tests.support.pinned import pinned
from tests.support.streams.transports.embedded.rig import Rig

VOTERS = ["vader", "finance", "trend"]
BOOK = parse_book(
    pinned(
        {
            "name": "book",
            "instruments": [{"id": BTC, **TRADING_RULES}],
            "features": {"bar_s": 1, "ema_fast": 2, "ema_slow": 4, "rsi": 3, "atr": 3},
            "text": {"keys": ["BTC"]},
            "models": {kind: {"kind": kind} for kind in VOTERS},
            "analysts": {"models": VOTERS, "deadline_s": 5, "news_cooldown_s": 1},
            "consensus": {"agree": 2},
            "strategy": {"rule": "none", "stop_atr": 3.0},
            "risk": {"manual_trades": True},
            "venue": {"latency_ms": 5},
        }
    )
)
SECONDS = 36
HEADLINES = {8: "Bitcoin rallies on great demand", 12: "A wonderful week for miners", 20: "Terrible hack hits a lender"}
Step = tuple[int, Event | None]
"""A time in ns, and the input that arrives then, if any."""


def script(start: int) -> Iterator[Step]:
    """Yield a market that rises and then falls through the stop, with depth, texts, commands, a repeat and a gap."""
    numbers = count()

    def step(at: int, kind: type[Event], key: str, **fields: Any) -> Step:
        return at, kind(id=f"input-{next(numbers)}", key=key, occurred_at=at, observed_at=at, **fields)

    def settings(at: int, **changes: Any) -> Step:
        request = change_request(replace(BOOK, **changes), "ann")
        return at, replace(request, id=f"settings-{at}", occurred_at=at, observed_at=at)

    commands: dict[int, tuple[type[Event], dict[str, Any]]] = {
        22: (BookPaused, {}),
        23: (BookResumed, {}),
        24: (TradeRequested, {"instrument": BTC, "target": "short"}),
        34: (KillSwitchPulled, {}),
    }
    yield settings(start)
    for second in (each for each in range(1, SECONDS) if not 26 < each < 33):
        at = start + second * NS_PER_S
        price = 1_000.0 + min(second, 16) - 3 * max(second - 16, 0)
        yield at, None
        yield (trade := step(at + NS_PER_MS, TradeTicked, BTC, price=price, size=1e6))
        if second == 3:
            yield trade
            yield step(at + 2 * NS_PER_MS, TweetPosted, "BTC", author="ann", text="Bitcoin looks strong")
        if second in HEADLINES:
            yield step(at + 2 * NS_PER_MS, NewsPublished, "BTC", source="wire", title=HEADLINES[second])
        if second == 14:
            yield settings(at + 2 * NS_PER_MS, mark_every_min=1)
        if second in commands:
            yield step(at + 2 * NS_PER_MS, commands[second][0], BOOK.name, operator="ann", **commands[second][1])
        depth = (price - 0.5, price + 0.5, 1e6, 1e6) if second > 15 else ()
        sizes = {"bid_size": 1e6, "ask_size": 1e6, "depth": depth}
        yield step(at + 20 * NS_PER_MS, QuoteTicked, BTC, bid=price - 0.1, ask=price + 0.1, **sizes)


def play_embedded(event_log: EmbeddedLog, start: int) -> list[Step]:
    """Play the script with the book's real voters, and return it with their verdicts."""
    rig = Rig(event_log, start)
    recorded = list[Step]()
    gateway = EmbeddedGateway(event_log, lambda: rig.now, [BOOK])
    verdicts: list[Event] = []

    def play(at: int, event: Event | None) -> None:
        rig.now = at
        seq = -1
        recorded.append((at, event))
        if event:
            rig.send(event)
        for _ in range(2):
            while seq != (seq := rig.host.trading.desk.seq):
                rig.host.turn()
            rig.host.turn()

    with closing(gateway.open()) as answering:
        answering._publish_events = verdicts.extend
        asked = 0
        for at, event in script(start):
            play(at, event)
            requests = rig.events(QuestionAsked)
            gateway.answer(answering, requests[asked:])
            asked = len(requests)
            while answering._unfinished_ids:
                answering.step()
            while verdicts:
                play(at, verdicts.pop(0))
    return recorded


def until(is_done: Callable[[], object], turn: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not is_done():
        assert time.monotonic() < deadline
        turn()


class Roles:
    """Sequencer, desk and paper executor on a broker."""

    def __init__(self, kafka: Kafka, now: int, stack: ExitStack) -> None:
        self.now = now
        self._released_at = 0
        partition = partition_of(BOOK.name)
        self._publisher = KafkaPublisher(kafka, lambda: self.now)
        self._sent = 0
        self._registry = stack.enter_context(closing(Registry(KafkaLog(kafka))))
        self._sequencer = Sequencer(
            kafka, partition, self._registry, start="earliest", clock=lambda: self.now, latest=lambda: self.now
        )
        self._journal = stack.enter_context(Reader(kafka, {(JOURNAL, partition): 0}))
        self._desk = DeskPartition(kafka, partition, (), self._publisher)
        self._decided = 0
        self._executor = PaperExecutor(kafka, partition, clock=lambda: self._released_at)
        self._sequence = stack.enter_context(closing(self._sequencer.turns())).__next__
        self._execute = stack.enter_context(closing(self._executor.turns())).__next__
        self._taken = 0
        process = self._sequencer._journal_or_refuse_all

        def counting(records: Any, *given: Any) -> None:
            self._taken += len(records)
            process(records, *given)

        self._sequencer._journal_or_refuse_all = counting  # type: ignore[method-assign,assignment]

    def play(self, at: int, event: Event | None) -> None:
        """Move the clock, send the input, and take turns until nothing more follows."""
        self.now = at
        sequencer = self._sequencer
        if event:
            self._publisher.publish([event])
            self._sent += 1
        self._round(releases=False)  # a fill would race the clock entry to the sequencer
        if not self._registry.books:
            until(lambda: self._registry.books, lambda: self._registry.refresh(0.1))
        until(lambda: sequencer._next_clock_at > at, self._sequence)
        self._round()
        while self._taken < self._sent + self._executor.fills:
            self._round()

    def _round(self, *, releases: bool = True) -> None:
        sequencer = self._sequencer
        executor = self._executor
        until(lambda: self._taken == self._sent + executor.fills, self._sequence)
        until(lambda: self._decided == sequencer.journaled_count, self._decide)
        until(lambda: BOOK.name in executor.books and executor.books[BOOK.name].seq == self._decided, self._execute)
        if releases and executor.books[BOOK.name].due <= self.now:
            self._released_at = self.now
            executor._publish_due_answers()

    def _decide(self) -> None:
        decide_on(self._desk, map(JournalFrame.of, self._journal.poll(0.1)))
        self._publisher.confirm()
        self._decided = self._desk.runners[BOOK.name].seq if self._desk.runners else 0


@pytest.fixture(autouse=True)
def _same_moments(monkeypatch: pytest.MonkeyPatch) -> None:
    """End a moment after every input.

    Otherwise Kafka has more clock events, since its sequencer cannot ask the desk.
    """
    append = JournalNumbering.append
    end_moment = JournalNumbering.end_moment

    def append_and_end(self: JournalNumbering, event: Event, book: str, now: int, records: list[Event], *more) -> None:
        append(self, event, book, now, records, *more)
        if type(event) is not ClockTicked:
            end_moment(self, book, records)

    monkeypatch.setattr(JournalNumbering, "append", append_and_end)
    monkeypatch.setattr(JournalNumbering, "end_moment", lambda *_: None)


def test_an_embedded_log_and_kafka_decide_the_same(kafka: Kafka) -> None:
    start = (time.time_ns() // NS_PER_S - SECONDS) * NS_PER_S
    embedded = EmbeddedLog.of(BOOK.name)
    with ExitStack() as stack:
        stack.enter_context(closing(embedded.store))
        stack.enter_context(embedded.store.owned())
        recorded = play_embedded(embedded, start)
        roles = Roles(kafka, start, stack)
        for step in recorded:
            roles.play(*step)
        kinds = Counter[str]()
        for topic in (JOURNAL, PAPER_FILLS, *DERIVED_TOPICS):
            rows = [row for page in embedded.store.pages({topic: 0}) for row in page]
            records = read_partition(kafka, topic, partition_of(BOOK.name) % PARTITIONS_OF[topic], 0)
            assert [line for each in records for line in unpack(each.value() or b"")] == [row.value for row in rows]
            kinds.update(type(embedded.store.event(row)).__name__ for row in rows)
    expected = "VerdictGiven ConsensusReached OrderFilled CancelRequested BacklogFound BookChanged"
    assert [kind for kind in expected.split() if not kinds[kind]] == [], kinds
    assert kinds["OrderFilled"] >= 2 * 4, kinds  # two round trips, on their topic and in the journal
