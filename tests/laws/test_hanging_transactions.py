"""A transaction that Kafka leaves hanging costs no record, whether its writer or an administrator ends it."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.topics import EXECUTORS, JOURNAL, PAPER_FILLS
from quorum.streams.transports.kafka.hanging import CommitWatch
from quorum.streams.transports.kafka.reading import await_commits, read_journal
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.workers.executor.topics import FencedLog, newest_report
from quorum.streams.workers.sequencer import writer
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.system.bugs import HANGING_BUGS, planted
from tests.support.system.kafka.broker import Broker, Partition
from tests.support.system.kafka.producer import Producer
from tests.support.system.kernel import FOREVER_S, START, Kernel, Process, Task
from tests.support.system.plan import BTC, plan_of
from tests.support.system.run import Outcome, Simulation
from tests.support.system.seams import simulated
from tests.support.system.workers import KAFKA

BOOK = next(
    book
    for seed in count()
    for book in plan_of(seed).books
    if not (book.accounts or book.asked or book.calendars or book.has_portfolio) and book.instruments[0].id == BTC
)
PARTITION = partition_of(BOOK.name)
CALM = replace(
    plan_of(0),
    books=(BOOK,),
    workers=(("sequencer", "desk", "strategy", "executor", "archiver"),),
    archived=(JOURNAL,),
    faults=(),
    fault_every_s=FOREVER_S,
    duration_s=30,
    snapshot_s=3,
    latency_s=0.002,
    doze_s=2,
)
DECISIONS = {JOURNAL: b"ema_cross wants", PAPER_FILLS: b"OrderFilled"}
POLL_S = 0.002
Reaction = Callable[[Kernel, Partition], None]


def nobody_helps(_kernel: Kernel, _partition: Partition) -> None:
    pass


def worker_of(kernel: Kernel) -> Process:
    return next(process for process in kernel.processes if process.name.startswith("worker"))


def aborted_after_the_worker_has_died(kernel: Kernel, partition: Partition) -> None:
    """The worker lives just long enough for one more record and its marker."""
    end = len(partition.messages) + 2
    give_up_at = kernel.after(2)
    while len(partition.messages) < end and kernel.now < give_up_at:
        kernel.sleep(POLL_S)
    kernel.kill(worker_of(kernel))
    kernel.sleep(3)
    partition.abort_hanging(kernel.now)


def aborted_while_the_writer_waits(kernel: Kernel, partition: Partition) -> None:
    """Until then, all markers are lost."""
    partition.markers_to_lose = 1_000
    kernel.sleep(4)
    partition.markers_to_lose = 0
    partition.abort_hanging(kernel.now)


def aborted_while_the_worker_is_frozen(kernel: Kernel, partition: Partition) -> None:
    worker_of(kernel).paused_until = kernel.after(10)
    kernel.sleep(8)
    partition.abort_hanging(kernel.now)


def run_with_lost_marker(topic: str, react: Reaction) -> Outcome:
    """Run a paper book, and leave one of its transactions hanging. The simulation's checks then judge all topics."""
    simulation = Simulation(1, CALM)
    kernel = simulation.kernel
    partition = simulation.broker.topics[topic][PARTITION]

    class LoseMarkerOfNextDecision:
        """Chooses a transaction with a strategy's answer or a fill, on which others are likely to build."""

        def notify(self) -> None:
            value = newest.value() if (newest := partition.messages[-1]) else b""
            if not kernel.counts["chosen"] and DECISIONS[topic] in (value or b""):
                kernel.counts["chosen"] += 1
                partition.markers_to_lose = 1

    def hang() -> None:
        partition.readers[LoseMarkerOfNextDecision()] = None
        while not partition.hanging():
            kernel.sleep(POLL_S)
        kernel.counts["hanging"] += 1
        react(kernel, partition)

    kernel.at(START + 5 * NS_PER_S, lambda _: Task(kernel, kernel.process("administrator"), "hang", hang))
    outcome = simulation.run()
    assert outcome.counts["hanging"] == 1
    return outcome


@pytest.mark.parametrize("topic", [JOURNAL, PAPER_FILLS])
@pytest.mark.parametrize(
    "react",
    [
        nobody_helps,
        aborted_after_the_worker_has_died,
        aborted_while_the_writer_waits,
        aborted_while_the_worker_is_frozen,
    ],
)
def test_the_book_goes_on_with_every_record_once(topic: str, react: Reaction) -> None:
    outcome = run_with_lost_marker(topic, react)
    assert outcome.failure == ""
    assert outcome.counts["event: OrderFilled"]


@pytest.mark.parametrize(
    ("bug", "topic", "react", "kind"),
    [
        ("commits-behind-hanging-frame", JOURNAL, aborted_after_the_worker_has_died, "stopped"),
        ("strategy-trusts-hanging-frame", JOURNAL, aborted_while_the_writer_waits, "lost"),
        ("takes-abort-for-commit", JOURNAL, aborted_while_the_writer_waits, "stopped"),
        ("counts-hanging-fills", PAPER_FILLS, aborted_while_the_writer_waits, "lost"),
    ],
)
def test_a_writer_that_builds_on_a_hanging_transaction_is_caught(
    bug: str, topic: str, react: Reaction, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.support.system.run.SETTLE_S", 30)
    with planted(bug, HANGING_BUGS):
        found_kind, _, _ = run_with_lost_marker(topic, react).failure.partition(":")
    assert found_kind == kind


def test_an_executor_whose_heartbeat_hangs_finds_that_it_has_no_successor() -> None:
    kernel = Kernel(1)
    broker = Broker(kernel)
    reports = broker.topics[EXECUTORS][0]

    def main() -> None:
        times = {"occurred_at": START, "observed_at": START}
        report = ExecutorReported(id="last", key="real", book="real", venue="test", **times)
        reports.markers_to_lose = 1
        FencedLog(KAFKA, "real", "test", "secret").report(report)
        kernel.sleep(1)
        assert reports.hanging()
        assert newest_report(KAFKA, "real", "test") == report

        FencedLog(KAFKA, "real", "test", "secret").report(report)
        kernel.sleep(1)
        assert not reports.hanging()

    with simulated(broker, {}):
        kernel.run(main)


# The journal's writer alone


def clock_events(journal: Journal, how_many: int) -> list[Event]:
    return [journal.next_record(journal.clock_event(BOOK.name, START), BOOK.name) for _ in range(how_many)]


def seqs_after_takeover(write: Callable[[Journal, Partition], None]) -> list[int]:
    """Let `write` follow a journal's first record, and return what readers get once a new writer has added one."""
    kernel = Kernel(1)
    broker = Broker(kernel)
    seqs: list[int] = []

    def main() -> None:
        with closing(Journal(KAFKA, PARTITION)) as journal:
            journal.open()
            journal.write(clock_events(journal, 1))
            await_commits(KAFKA, JOURNAL, PARTITION)
            write(journal, broker.topics[JOURNAL][PARTITION])
        with closing(Journal(KAFKA, PARTITION)) as successor:
            successor.open()
            successor.write(clock_events(successor, 1))
        await_commits(KAFKA, JOURNAL, PARTITION)
        seqs.extend(record.seq for records in read_journal(KAFKA, BOOK.name) for record in records)

    with simulated(broker, {}):
        kernel.run(main)
    return seqs


def test_nothing_is_committed_behind_a_hanging_transaction_and_the_next_writer_keeps_it() -> None:
    def write(journal: Journal, partition: Partition) -> None:
        partition.markers_to_lose = 1
        journal.write(clock_events(journal, 2))
        with pytest.raises(KafkaError) as raised:
            journal.write(clock_events(journal, 5))
        assert raised.value.code == "transaction_hangs"

    assert seqs_after_takeover(write) == [1, 2, 3, 4]


def test_half_a_transaction_whose_abort_hangs_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    def write(journal: Journal, partition: Partition) -> None:
        partition.markers_to_lose = 1
        with monkeypatch.context() as patch:
            patch.setattr(Producer, "commit_transaction", lambda producer, timeout_s: producer.flush(timeout_s))
            journal.write(clock_events(journal, 2)[:1])  # its checkpoint counts both

    assert seqs_after_takeover(write) == [1, 2]


def test_a_journal_that_an_older_release_has_left_blocked_opens_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    def write(journal: Journal, partition: Partition) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(CommitWatch, "confirm", lambda _: None)
            partition.markers_to_lose = 1
            for _ in range(writer.PRODUCERS):
                journal.write(clock_events(journal, 1))
        assert partition.hanging()

    assert seqs_after_takeover(write) == [1, 2, 3, 4, 5]
