"""The strategy role passes the journal's frames to a child process as they are, and only when it has work to do."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.code import Code
from quorum.schemas.codec import encode
from quorum.schemas.events.operations import StateSaved
from quorum.schemas.events.targets import StrategyFailed, StrategyWarned, TargetsStated
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers, pack
from quorum.streams.workers.strategy import process, worker
from quorum.streams.workers.strategy.batches import BookBatch, EncodedRecords
from quorum.streams.workers.strategy.partition_log import batches_in
from quorum.streams.workers.strategy.process import StrategyProcess
from quorum.streams.workers.strategy.worker import BookStrategy, Strategies
from quorum.user_code.trust import trust
from tests.support.agents.builders import backlog, bar, trade
from tests.support.agents.scene import all_of
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.live_book import LiveBook

PARTITION = partition_of("book")
OTHER_BOOK = next(name for name in map("book-{}".format, count()) if partition_of(name) == PARTITION)
ABOVE_100 = rule_file("return float(bar.close > 100)")


def frame_of(records: Sequence[Event], offset: int = 0) -> JournalFrame:
    checkpoint = SequencerCheckpoint({record.book: record.seq for record in records})
    return JournalFrame(PARTITION, offset, pack([*map(encode, records)]), frame_headers(checkpoint, len(records)))


def numbered(book: str, *seqs: int) -> list[Event]:
    return [trade(seq, 100.0, seq, book=book, seq=seq) for seq in seqs]


@pytest.mark.parametrize("books", ["a", "aa", "aaaa", "abab", "abba", "aabb"])
def test_a_frame_is_split_into_each_books_records(books: str) -> None:
    names = {"a": "book", "b": OTHER_BOOK}
    records = [numbered(names[letter], books.count(letter, 0, n + 1))[0] for n, letter in enumerate(books)]
    batches = batches_in(frame_of(records, offset=7))
    assert batches
    assert len(batches) == len(set(books))
    for batch in batches:
        expected = [record for record in records if record.book == batch.book]
        assert batch.records() == expected
        assert (batch.first_seq, batch.last_seq, batch.next_offset) == (1, len(expected), 8)
        assert batch.last_observed_at == expected[-1].observed_at


GENUINE = frame_of(numbered("book", 1, 2, 3, 4))


@pytest.mark.parametrize(
    "change",
    [
        {"headers": []},
        {"headers": frame_headers(SequencerCheckpoint({"book": 4}), 5)},
        {"headers": frame_headers(SequencerCheckpoint({"book": 3}), 4)},
        {"partition": PARTITION + 1},
        {"value": b"\n\n\n"},
        {"value": GENUINE.value.replace(b'"seq":2', b'"seq":9')},
        {"value": GENUINE.value.replace(b'"seq":2', b'"seq":2,"unknown":1')},
        {"value": GENUINE.value.replace(b'"book":"book","seq":2', b'"book":"other","seq":2')},
        {"value": GENUINE.value.replace(b'"seq":2', b"\xff")},
        {"value": GENUINE.value.replace(GENUINE.value.splitlines()[1], b"")},
    ],
)
def test_a_frame_that_the_desk_skips_has_no_records_for_the_strategy(change: dict[str, Any]) -> None:
    frame = GENUINE._replace(**change)
    assert frame.records() is None
    assert not any(batch.records() for batch in batches_in(frame) or ())


class Partition:
    """A journal partition in memory with one book, as the `StrategyLog` of its strategies."""

    def __init__(self, code: Code) -> None:
        trust(code)
        self.book = LiveBook(rule_book(code))
        self.frames = [frame_of(self.book.journal)]
        self.published: list[Event] = []
        self.read_count = 0
        self.delay_ns = 0
        self.strategies = Strategies(lambda: self, lambda: self.book.now + self.delay_ns)

    def restore(self, strategies: Mapping[str, BookStrategy]) -> Mapping[str, int]:
        return dict.fromkeys(strategies, 0)

    def read(self, start: int) -> Iterator[BookBatch]:
        self.read_count += 1
        return (batch for frame in self.frames[start:] for batch in batches_in(frame) or ())

    def publish(self, answers: Sequence[Event]) -> None:
        self.published += answers

    publish_journaled_answers = publish

    def save(self, saved: StateSaved, offset: int) -> None:
        """Keep no snapshots."""

    def close(self) -> None:
        """Do nothing."""

    def write(self, *events: Event) -> JournalFrame:
        """Journal events and a clock event as one frame."""
        seq_before = len(self.book.journal)
        self.book.record(*events)
        self.frames.append(frame_of(self.book.journal[seq_before:], offset=len(self.frames)))
        return self.frames[-1]

    def fetch(self, *frames: JournalFrame) -> None:
        self.strategies.process([batch for frame in frames for batch in batches_in(frame) or ()])

    @property
    def isolated(self) -> worker.IsolatedStrategy:
        return self.strategies._isolated["book"]

    def await_idle(self) -> None:
        """Wait until the child has the whole journal, and its thread has nothing left to do."""
        isolated = self.isolated
        wait_for(lambda: isolated._process and isolated._process.seq == len(self.book.journal))
        wait_for(lambda: isolated._idle_period.until and not isolated._wake.is_set())

    def sizes(self) -> list[float]:
        return [x.legs[0].size for answer in all_of(TargetsStated, self.published) for x in answer.targets]


@contextmanager
def started(code: Code = ABOVE_100) -> Iterator[Partition]:
    """Run a strategy in a child process that has seen one tick. Only records wake its thread, never the time."""
    partition = Partition(code)
    partition.write(trade(0.01, 100.0, 0))
    with closing(partition.strategies), patch.object(worker, "GATHER_S", 2 * PATIENCE_S):
        partition.strategies.start(["book"])
        wait_for(lambda: partition.isolated._is_up_to_date)
        partition.fetch(partition.frames[-1])
        partition.await_idle()
        yield partition


def ticks(first: int, number: int, price: float = 101.0) -> list[Event]:
    """Return trades within the first minute."""
    return [trade(0.01 + n / 2_000, price, n) for n in range(first, first + number)]


@pytest.mark.slow
def test_ticks_within_a_bar_gather_undecoded_and_its_closing_tick_is_answered_at_once() -> None:
    with (
        started() as partition,
        patch.object(StrategyProcess, "feed", autospec=True, side_effect=StrategyProcess.feed) as feed,
        patch.object(EncodedRecords, "decode") as decode_in_parent,
    ):
        for first in range(1, 201, 20):
            partition.fetch(partition.write(*ticks(first, 20)))
        partition.fetch(partition.write(trade(1, 99.0, 999)))
        wait_for(partition.sizes)
        assert partition.sizes() == [1.0]
        assert (feed.call_count, decode_in_parent.call_count) == (1, 0)


@pytest.mark.slow
def test_only_a_limited_number_of_ticks_gather() -> None:
    with started() as partition:
        partition.fetch(partition.write(*ticks(1, worker.MAX_GATHERED_RECORDS)))
        partition.await_idle()


@pytest.mark.slow
def test_a_writer_does_not_wait_for_an_idle_strategy() -> None:
    with started() as partition, patch.object(worker, "ASK_S", PATIENCE_S):
        with patch.object(StrategyProcess, "respond") as respond:
            frame = partition.write(*ticks(1, 20))
            assert partition.strategies.ask(frame.records() or ()) == []
        respond.assert_not_called()

        partition.fetch(frame)
        (answer,) = partition.strategies.ask(partition.write(trade(1, 99.0, 999)).records() or ())
        assert answer.targets[0].legs[0].size == 1.0  # type: ignore[attr-defined]

        # The answer is not in the commit, so it is published after it.
        partition.fetch(partition.frames[-1])
        wait_for(partition.sizes)


@pytest.mark.slow
@pytest.mark.parametrize("seqs_ahead", [0, 50])
def test_a_frame_with_an_unreadable_line_changes_nothing(seqs_ahead: int) -> None:
    with started() as partition:
        seq = len(partition.book.journal) + seqs_ahead
        forged = frame_of([replace(tick, book="book", seq=seq + n) for n, tick in enumerate(ticks(1, 900, 99.0), 1)])
        forged = forged._replace(value=forged.value.replace(b'"seq":%d' % (seq + 2), b"?", 1), offset=2)
        partition.frames.append(forged)
        partition.fetch(forged)
        partition.fetch(partition.write(*ticks(1, 3), trade(1, 99.0, 999)))
        wait_for(partition.sizes)
        assert partition.sizes() == [1.0]
        assert not all_of(StrategyWarned, partition.published)


@pytest.mark.slow
def test_a_frame_that_was_not_fetched_is_read_from_the_log() -> None:
    with started() as partition:
        partition.write(*ticks(1, 3))
        partition.fetch(partition.write(trade(1, 99.0, 999)))
        wait_for(partition.sizes)
        assert partition.sizes() == [1.0]


@pytest.mark.slow
def test_a_backlog_is_not_read_from_the_log_again_while_nothing_is_to_be_answered() -> None:
    with started() as partition:
        partition.delay_ns = 9 * NS_PER_MIN
        reads_before = partition.read_count
        partition.fetch(partition.write(backlog(0.01, until=9), trade(1, 101.0, 1), trade(2, 101.0, 2)))
        partition.await_idle()
        assert partition.read_count == reads_before


@pytest.mark.slow
def test_a_slow_strategy_that_gets_through_many_bars_is_not_hung(monkeypatch: pytest.MonkeyPatch) -> None:
    with started(rule_file("time.sleep(0.2 * (bar.close > 100))\nreturn 1.0", "", "import time")) as partition:
        monkeypatch.setattr(process, "HUNG_S", 2.0)
        monkeypatch.setattr(process, "POLL_S", 0.05)
        child = partition.isolated._process
        partition.fetch(*[partition.write(bar(minute, 101.0)) for minute in range(1, 15)])
        wait_for(lambda: partition.sizes() or partition.isolated._process is not child)
        assert partition.isolated._process is child


@pytest.mark.slow
def test_code_is_banned_at_its_second_crash_although_the_batches_differ(tmp_path: Path) -> None:
    crashes = tmp_path / "crashes"
    body = f"if bar.close > 100:\n    with open({str(crashes)!r}, 'a') as file: file.write('x')\n    os._exit(1)"
    with started(rule_file(body, "", "import os")) as partition, patch.object(worker, "RETRY_S", 0.0):
        partition.fetch(partition.write(bar(1, 101.0)))
        wait_for(lambda: all_of(StrategyFailed, partition.published))
        assert crashes.read_text() == "xx"
        assert len(all_of(StrategyWarned, partition.published)) == 1
