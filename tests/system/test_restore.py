"""Paper trading goes on after the journal was restored to an earlier point, or topics have lost records."""

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, cast
from unittest.mock import patch

import msgspec
import pytest
from confluent_kafka import KafkaException

from quorum.agents.running import RunningBook
from quorum.agents.state.snapshot import unpack
from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.manifests import ManifestChain
from quorum.lake.reading.session import read_session
from quorum.lake.restoring.restore import record_of
from quorum.replay.audit.run import audit
from quorum.replay.code_version import Software
from quorum.replay.exchange.state import ExchangeState
from quorum.runs.log import FileLog
from quorum.schemas.base import NS_PER_MS, Event, derived_event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import DivergedError
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.execution import FundingPaid, OrderAnswer, OrderFilled, OrderRequested, ends_order
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.topics import ACCOUNTS, JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, SNAPSHOTS, STRATEGY_STATES
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.agents.run_strategies import StrategyRole
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request, restore_runner
from quorum.streams.ops.commands import command
from quorum.streams.ops.export import export
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.transports.kafka.reading import Reader, newest_checkpoint, read_events, read_partition
from quorum.streams.transports.kafka.records import JournalFrame
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.transports.kafka.transactions import open_transactions
from quorum.streams.transports.kafka.wire import partitions_of
from quorum.streams.workers.desk import book_runner, recovery
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.desk.snapshots import restore
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.paper.rebuild import REBUILT
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.writer import Journal, transactional_id
from tests.support.agents.executor.world import ACCOUNT
from tests.support.streams.accounts import all_stated
from tests.support.system import threads
from tests.support.system.kafka.broker import Broker, Partition, Transaction
from tests.support.system.kernel import Kernel
from tests.support.system.plan import BTC, plan_of
from tests.support.system.seams import simulated
from tests.support.system.workers import KAFKA

PLANNED = next(
    book
    for seed in count()
    for book in plan_of(seed).books
    if not (book.accounts or book.asked or book.calendars or book.currency == "USD")
)
BOOK: Book = msgspec.structs.replace(
    PLANNED,
    instruments=(msgspec.structs.replace(PLANNED.instruments[0], id=BTC),),
    venue=msgspec.structs.replace(PLANNED.venue, latency_ms=5),
)
N = partition_of(BOOK.name)


class FromStart(WorkerService):
    """Reads the journal from its start, as an agent does whose group has lost its offsets."""

    def __init__(self, role: DeskRole | StrategyRole) -> None:
        self._role = role

    def turns(self) -> Turns:
        with Reader(KAFKA, {(JOURNAL, N): 0}) as reader, until_stopped():
            while True:
                yield 0
                if records := reader.poll(0.5):
                    self._role.handle_fetch(N, [*map(JournalFrame.of, records)])
        self._role.save()


class Stage:
    """One paper book, and a price that rises and falls."""

    def __init__(self) -> None:
        self.kernel = Kernel(1)
        self.broker = Broker(self.kernel)
        self._ticks = count()

    def send(self, topic: str, event: Event) -> None:
        now = self.kernel.now
        self.broker.topics[topic][0].append((None, encode(event), None, now // NS_PER_MS), None, now)

    def command(self, kind: Any, **fields: str) -> None:
        now = self.kernel.now
        self.send("control", kind(id=f"c{now}", key=BOOK.name, occurred_at=now, observed_at=now, **fields))

    def trade(self, seconds: int, price: float = 0.0) -> None:
        for _ in range(seconds):
            number = next(self._ticks)
            now = self.kernel.now
            at = price or 1_000.0 + abs(number % 24 - 12) * 0.1
            self.send(
                "ticks", TradeTicked(id=f"t{number}", key=BTC, occurred_at=now, observed_at=now, price=at, size=1e6)
            )
            self.kernel.sleep(1)

    @contextmanager
    def running(self, *parts: WorkerService) -> Iterator[None]:
        stop = threads.Event(self.kernel)
        started = [
            threads.Thread(
                self.kernel, target=part.run, args=(cast("threading.Event", stop),), name=str(n), daemon=True
            )
            for n, part in enumerate(parts)
        ]
        for thread in started:
            thread.start()
        yield
        stop.set()
        for thread in started:
            thread.join(None)

    @contextmanager
    def deciding(self) -> Iterator[None]:
        registry = Registry(KafkaLog(KAFKA))
        registry.load()
        agents = FromStart(DeskRole(KAFKA)), FromStart(StrategyRole(KAFKA))
        with self.running(registry, Sequencer(KAFKA, N, registry), *agents):
            yield

    def cut(self, topic: str, end: int) -> None:
        """Leave only the offsets before `end`, like a restore."""
        old = self.broker.topics[topic][N]
        new = self.broker.topics[topic][N] = Partition(topic, N)
        for message, at in zip(old.messages[:end], old.written_at, strict=False):
            new._add(message, None, at)

    def end(self, topic: str) -> int:
        return self.broker.topics[topic][N].end()

    def play(self, scene: Any, book: Book = BOOK) -> None:
        def main() -> None:
            self.send("control", change_request(book, "test"))
            scene(self)

        with simulated(self.broker, {}):
            self.kernel.run(main)


def events(topic: str) -> list[Any]:
    return list(read_events(KAFKA, topic, N, Event))


def filled(answers: Sequence[Event]) -> Decimal:
    fills = [each for each in answers if isinstance(each, OrderFilled)]
    return sum((each.quantity if each.side == "buy" else -each.quantity for each in fills), Decimal(0))


def check_agreement(executor: PaperExecutor) -> Decimal:
    """Check that fills, book and exchange agree on position, cash and orders. Return the position."""
    answers = events(PAPER_FILLS)
    desk = restore_runner(KafkaLog(KAFKA), BOOK.name).running.desk
    assert desk is not None
    assert not any(isinstance(each, DifferenceFound) for each in answers)
    assert set(Counter(each.id for each in answers).values()) == {1}
    exchange = unpack(executor.books[BOOK.name].exchange.snapshot(), ExchangeState)
    assert filled(answers) == desk.instrument_list[0].position.quantity == exchange.held[0].quantity
    assert desk.accounts.cash == BOOK.cash - exchange.net_outflow
    assert {*desk.instrument_list[0].orders.working, *desk.instrument_list[0].orders.protective} == exchange.held[
        0
    ].orders.keys()
    ended = {each.order for each in answers if isinstance(each, OrderAnswer) and ends_order(each)}
    assert {each.id for each in events(ORDERS) if isinstance(each, OrderRequested)} - ended == {
        *exchange.held[0].orders
    }
    return filled(answers)


def booked(executor: PaperExecutor) -> Decimal:
    """Do the same for book and exchange alone, if the topics have lost records."""
    desk = restore_runner(KafkaLog(KAFKA), BOOK.name).running.desk
    assert desk is not None
    exchange = unpack(executor.books[BOOK.name].exchange.snapshot(), ExchangeState)
    assert desk.instrument_list[0].position.quantity == exchange.held[0].quantity
    assert desk.accounts.cash == BOOK.cash - exchange.net_outflow
    assert {*desk.instrument_list[0].orders.working, *desk.instrument_list[0].orders.protective} == exchange.held[
        0
    ].orders.keys()
    return exchange.held[0].quantity


def restored(stage: Stage, *, lost_s: int, has_saved: bool, late_s: int) -> None:
    with stage.deciding():
        with stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(32)
        journal = stage.end(JOURNAL)
        accounts = stage.end(ACCOUNTS)
        with stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(lost_s)
    stage.cut(JOURNAL, journal)
    if not has_saved:
        stage.cut(ACCOUNTS, accounts)
    stage.trade(8)
    with stage.deciding():
        stage.trade(late_s)
        with stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(4)
            stage.trade(1)
        check_agreement(executor)
        stage.command(KillSwitchPulled, operator="test", reason="test")
        with stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.trade(5)
            assert check_agreement(executor) == 0
            before = len(events(PAPER_FILLS))
            stage.command(BookResumed, operator="test", reason="test")
            stage.trade(30)
        check_agreement(executor)
        assert any(isinstance(each, OrderFilled) for each in events(PAPER_FILLS)[before:])


@pytest.mark.slow
@pytest.mark.parametrize(("lost_s", "has_saved", "late_s"), [(20, True, 0), (14, False, 0), (13, True, 40)])
def test_book_and_account_agree_after_a_restore(lost_s: int, has_saved: bool, late_s: int) -> None:
    Stage().play(partial(restored, lost_s=lost_s, has_saved=has_saved, late_s=late_s))


def test_a_stop_protects_its_position_after_a_restore() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            while not filled(events(PAPER_FILLS)):
                stage.trade(1)
            stage.kernel.sleep(2)
            journal = stage.end(JOURNAL)
            stage.kernel.sleep(4)
        stage.cut(JOURNAL, journal)
        (stop,) = (each for each in events(ORDERS) if each.role == "stop")
        with stage.deciding(), stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(3)
            held = check_agreement(executor)
            stage.trade(2, 990 if held > 0 else 1_010)
        assert filled([each for each in events(PAPER_FILLS) if each.order == stop.id]) == -held != 0

    Stage().play(scene)


def test_a_desk_skips_a_snapshot_from_before_the_restore_although_the_journal_has_grown_past_it() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.kernel.sleep(3)
            journal = stage.end(JOURNAL)
            stage.kernel.sleep(4)
        assert restore(KAFKA, N, {BOOK.name: BookRunner(BOOK.name)})[BOOK.name] > journal
        stage.cut(JOURNAL, journal)
        with stage.running(Sequencer(KAFKA, N, Registry(KafkaLog(KAFKA), [BOOK]))):
            stage.kernel.sleep(8)
        assert restore(KAFKA, N, {BOOK.name: BookRunner(BOOK.name)})[BOOK.name] == 0

    Stage().play(scene)


@contextmanager
def applied_entries() -> Iterator[list[int]]:
    """Yield the numbers of the entries that desks and strategies apply."""
    seqs = []
    process = RunningBook.process

    def record(book: RunningBook, entry: Event) -> list[Event]:
        seqs.append(entry.seq)
        return process(book, entry)

    with patch.object(RunningBook, "process", record):
        yield seqs


@pytest.mark.parametrize("lost", ["offsets", "progress", "the journal's end"])
def test_a_recovery_repeats_nothing_from_before_the_newest_sound_snapshot(lost: str) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(32)
        saved_at = min(events(topic)[-1].seq for topic in (SNAPSHOTS, STRATEGY_STATES))
        orders = events(ORDERS)
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(3)
            journal = stage.end(JOURNAL)
            stage.trade(3)
        if lost != "offsets":
            stage.cut(*((PROGRESS, 0) if lost == "progress" else (JOURNAL, journal)))
        with applied_entries() as seqs, stage.deciding(), stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.trade(12)
        assert min(seqs) > saved_at
        assert [each for each in events(ORDERS) if each.seq <= orders[-1].seq] == orders
        check_agreement(executor)

    Stage().play(scene)


def test_a_book_without_a_snapshot_skips_what_its_partition_had_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorum.streams.transports.kafka.reading.MAX_BLOCK_OFFSETS", 4)
    name = next(each for each in map("b{}".format, count()) if partition_of(each) == N)

    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.kernel.sleep(20)
            stage.send("control", change_request(msgspec.structs.replace(BOOK, name=name), "test"))
            stage.kernel.sleep(9)
        stage.cut(SNAPSHOTS, 0)
        records = map(JournalFrame.of, read_partition(KAFKA, JOURNAL, N, 0))
        first = next(each.offset for each in records if any(entry.book == name for entry in each.records() or ()))
        starts = restore(KAFKA, N, {each: BookRunner(each) for each in (BOOK.name, name)})
        assert starts[BOOK.name] == 0 < first - 6 <= starts[name] <= first
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(32)
        assert {each.book for each in events(PAPER_FILLS) if isinstance(each, OrderFilled)} == {BOOK.name, name}

    Stage().play(scene)


def test_a_book_that_was_upgraded_goes_on_after_a_restore(monkeypatch: pytest.MonkeyPatch) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(20)
        earlier = events(ORDERS)
        upgraded_at = events(PROGRESS)[-1].seq
        for module in (book_runner, recovery):
            monkeypatch.setattr(module, "this_software", lambda: Software("9.9.9", "ab" * 32))
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(6)
            journal = stage.end(JOURNAL)
            stage.trade(6)
        stage.cut(JOURNAL, journal)
        snapshots = stage.broker.topics[SNAPSHOTS][N].messages
        newest = {each.key(): each for each in snapshots if each is not None}.values()
        snapshots[:] = [each if each in newest else None for each in snapshots]  # as Kafka compacts them
        with stage.deciding(), stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.trade(12)
        assert not [*read_events(KAFKA, "alerts", 0, ProcessingFailed)]
        assert [each for each in events(ORDERS) if each.seq <= upgraded_at] == earlier != []
        check_agreement(executor)

    Stage().play(scene)


def test_lost_orders_are_executed_but_not_written_again() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            while not events(ORDERS):
                stage.trade(1)
        lost = {each.id for each in events(ORDERS) if isinstance(each, OrderRequested)}
        stage.cut(ORDERS, 0)
        with stage.running(PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(15)
        assert {each.order for each in events(PAPER_FILLS) if isinstance(each, OrderAnswer)} == lost
        assert events(ORDERS) == []

    Stage().play(scene)


@pytest.mark.parametrize("is_own", [False, True])
def test_unanswered_orders_are_repeated_when_they_may_be_lost_but_not_for_a_users_executor(
    is_own: bool,
) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.trade(32)
        last = events(ORDERS)[-1].seq
        repeated = [] if is_own else [*map(encode, events(ORDERS))]
        stage.cut(ORDERS, 0)
        with stage.deciding():
            stage.kernel.sleep(3)
            assert [*map(encode, events(ORDERS))] == repeated
            fields = {"book": BOOK.name, "key": BTC, "about": "order", "text": "lost", "advice": "look"}
            stage.send("fills", derived_event(DifferenceFound, "loss", "test", 0, at=stage.kernel.now, **fields))
            stage.kernel.sleep(3)
            stage.command(KillSwitchPulled, operator="test", reason="test")
            stage.kernel.sleep(3)
            stage.command(BookResumed, operator="test")
            stage.kernel.sleep(3)
        assert [encode(each) for each in events(ORDERS) if each.seq <= last] == repeated * 4

    account = msgspec.structs.replace(ACCOUNT, **{"kind": "own"} if is_own else {"exchange": "binance"})
    Stage().play(scene, all_stated(msgspec.structs.replace(BOOK, accounts={BTC.partition("@")[2]: account})))


def test_a_book_whose_journal_is_lost_cannot_be_exported(tmp_path: Path) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.trade(3)
        stage.cut(JOURNAL, 0)
        with pytest.raises(DivergedError, match="lost"):
            export(KafkaLog(KAFKA), BOOK.name, tmp_path / "run")

    Stage().play(scene)


def test_an_audit_names_a_command_that_the_sequencer_has_skipped(tmp_path: Path) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.trade(3)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(Sequencer, "_journal_or_refuse_all", lambda *_: None)
                stage.command(BookResumed, operator="test")
                stage.trade(1)
            stage.trade(3)
        export(KafkaLog(KAFKA), BOOK.name, tmp_path)

    Stage().play(scene)
    with pytest.raises(DivergedError, match=r"BookResumed \S+ at control/0/1"):
        audit(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("lost_s", [13, 20])
def test_an_audit_names_the_decisions_whose_entries_were_lost_and_verifies_the_rest(
    lost_s: int, tmp_path: Path
) -> None:
    def scene(stage: Stage) -> None:
        restored(stage, lost_s=lost_s, has_saved=True, late_s=0)
        export(KafkaLog(KAFKA), BOOK.name, tmp_path)

    Stage().play(scene)
    with pytest.raises(DivergedError, match=r"\d+ in orders.jsonl.* restore.*none differs"):
        audit(tmp_path)
    orders = tmp_path / "log/orders.jsonl"
    orders.write_text('"quantity":"9'.join(orders.read_text().rsplit('"quantity":"', 1)))
    with pytest.raises(DivergedError, match=r"orders\.jsonl differs"):
        audit(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("journal_s", [0, 12, 24])
def test_an_audit_names_the_losses_if_topics_were_restored_to_different_times(journal_s: int, tmp_path: Path) -> None:
    def scene(stage: Stage) -> None:
        ends = {}
        for at_s in (0, 12, 24):
            with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
                stage.trade(12 if at_s else 32)
            ends[at_s] = {topic: stage.end(topic) for topic in (JOURNAL, ORDERS, "portfolio")}
        stage.cut(JOURNAL, ends[journal_s][JOURNAL])
        stage.cut(ORDERS, ends[0][ORDERS] - 1)
        stage.cut("portfolio", ends[12]["portfolio"])
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.trade(4)
            stage.command(BookResumed, operator="test")  # the fill of a lost order halts the book
            stage.trade(26)
        export(KafkaLog(KAFKA), BOOK.name, tmp_path)
        for place in partitions_of(FileLog.topics):
            if records := [*map(record_of, read_partition(KAFKA, *place, 0))]:
                ManifestChain(FolderStore(tmp_path / "lake"), *place).commit(0, records[-1].offset + 1, records)

    Stage().play(scene)
    read_session(str(tmp_path / "lake"), BOOK.name, tmp_path / "archived")
    with pytest.raises(DivergedError, match=r"restore.*none differs"):
        audit(tmp_path / "archived")
    with pytest.raises(DivergedError, match=r"^the \w+ lacks [^{]* restore.*none differs"):
        audit(tmp_path)
    orders = tmp_path / "log/orders.jsonl"
    orders.write_text('"quantity":"9'.join(orders.read_text().rsplit('"quantity":"', 1)))
    with pytest.raises(DivergedError, match=r"jsonl differs"):
        audit(tmp_path)


def test_the_journal_has_read_no_further_than_the_last_fill() -> None:
    """A restore leaves out the marker after it, and gives that offset to the next fill."""

    def scene(stage: Stage) -> None:
        with stage.deciding():
            with stage.running(PaperExecutor(KAFKA, N)):
                while not events(PAPER_FILLS):
                    stage.trade(1)
            stage.trade(3)
        *_, last = read_partition(KAFKA, PAPER_FILLS, N, 0)
        assert (
            newest_checkpoint(KAFKA, N).offsets[PAPER_FILLS][str(N)] - 1 == last.offset() == stage.end(PAPER_FILLS) - 2
        )

    Stage().play(scene)


def test_a_writer_that_another_has_begun_to_fence_never_writes() -> None:
    def scene(stage: Stage) -> None:
        (overtaken := Journal(KAFKA, N)).open()
        open_transactions(KAFKA, transactional_id(N, 0))  # its rival may have taken the other ids before it did
        with pytest.raises(KafkaException, match="fenced"):
            overtaken.write([])
        assert stage.end(JOURNAL) == 0

    Stage().play(scene)


def test_an_unfinished_kill_names_the_orders_that_it_waits_for() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            while not events(ORDERS):
                stage.trade(1)
            now = stage.kernel.now
            kill = KillSwitchPulled(id="k", key=BOOK.name, occurred_at=now, observed_at=now, operator="t", reason="t")
            left = command(KafkaLog(KAFKA), kill, 5, sign=False).still_open
        stop = events(ORDERS)[0]
        assert f"the stop to {stop.side} {stop.quantity:f} {BTC} (order {stop.id})" in left

    Stage().play(scene)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize(
    "lagging",
    [
        (ORDERS, PAPER_FILLS, ACCOUNTS, PROGRESS, SNAPSHOTS),
        *(
            pytest.param(topics, marks=pytest.mark.slow)
            for topics in (
                (ORDERS, ACCOUNTS, PROGRESS, SNAPSHOTS),
                (ORDERS, PAPER_FILLS, ACCOUNTS),
                (ORDERS, ACCOUNTS),
                (PAPER_FILLS, ACCOUNTS),
                (ORDERS, PAPER_FILLS),
            )
        ),
    ],
    ids="+".join,
)
def test_a_position_can_be_closed_if_the_journal_is_newer_than_other_topics(
    lagging: Sequence[str], is_killed: bool
) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(3)
        ends = {topic: stage.end(topic) for topic in lagging}
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            while not (held := filled(events(PAPER_FILLS))):
                stage.trade(1)
            stage.kernel.sleep(2)
        (stop,) = (each for each in events(ORDERS) if each.role == "stop")
        for topic, end in ends.items():
            stage.cut(topic, end)
        stage.kernel.sleep(120)  # an entry that is sent again has expired
        with stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(2)  # it may write before the sequencer has seen where `paper-fills` ends
            with stage.deciding():
                stage.kernel.sleep(13)
                if is_killed:
                    stage.command(KillSwitchPulled, operator="test", reason="test")
                else:
                    stage.trade(1, 990 if held > 0 else 1_010)
                    stage.command(BookPaused, operator="test", reason="test")
                stage.trade(4, 1_000.5 if is_killed else 990 if held > 0 else 1_010)
        assert booked(executor) == 0
        assert is_killed or filled([each for each in events(PAPER_FILLS) if each.order == stop.id]) == -held

    Stage().play(scene)


def test_a_rebuilt_account_has_a_stop_that_only_the_journal_and_the_states_know() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            with stage.running(PaperExecutor(KAFKA, N)):
                while not filled(events(PAPER_FILLS)):
                    stage.trade(1)
            stage.kernel.sleep(2)
        journal = stage.end(JOURNAL)
        stop = events(ORDERS)[0]
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(3)
        for topic, end in {JOURNAL: journal, ORDERS: 0, PAPER_FILLS: 0}.items():
            stage.cut(topic, end)
        with stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(2)
        assert booked(executor) != 0
        assert stop.id in unpack(executor.books[BOOK.name].exchange.snapshot(), ExchangeState).held[0].orders

    Stage().play(scene)


def test_an_account_forgets_a_fill_that_neither_the_journal_nor_its_topic_has() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            while not events(ORDERS):
                stage.trade(1)
            stage.trade(2)
        with stage.running(PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(2)
        assert filled(events(PAPER_FILLS))
        stage.cut(PAPER_FILLS, 0)
        with stage.deciding(), stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(4)
        assert booked(executor) == 0

    Stage().play(scene)


@pytest.mark.parametrize("restarts", [0, 1])
def test_an_upgrade_keeps_an_account_whose_answers_are_on_their_way(restarts: int) -> None:
    def without_checksums(**fields: object) -> dict[str, object]:
        return {name: value for name, value in fields.items() if name not in ("unbooked", "knows_unbooked")}

    def scene(stage: Stage) -> None:
        with stage.deciding():
            while not events(ORDERS):
                stage.trade(1)
        with (
            patch("quorum.streams.workers.paper.account.PaperState", without_checksums),
            stage.running(PaperExecutor(KAFKA, N)),
        ):
            stage.kernel.sleep(1)
        assert events(PAPER_FILLS)
        for _ in range(restarts):
            with stage.running(PaperExecutor(KAFKA, N)):
                stage.kernel.sleep(1)
        with stage.deciding(), stage.running(executor := PaperExecutor(KAFKA, N)):
            stage.kernel.sleep(2)
            stage.trade(2)
            assert REBUILT not in [getattr(each, "reason", "") for each in events(PAPER_FILLS)]
            assert check_agreement(executor)
            now = stage.kernel.now
            stage.send(
                PAPER_FILLS,
                FundingPaid(id="unknown", key=BTC, book=BOOK.name, amount=Decimal(1), occurred_at=now, observed_at=now),
            )
            stage.kernel.sleep(4)
        booked(executor)

    Stage().play(scene)


def loss_alerts() -> set[str]:
    """Return the severities of the book's alerts about deleted inputs."""
    found = (x for place in partitions_of(["alerts"]) for x in read_events(KAFKA, *place, AlertRaised))
    return {x.severity for x in found if x.book == BOOK.name and "runbook.md#deleted-inputs" in x.text}


def is_halted() -> bool:
    desk = restore_runner(KafkaLog(KAFKA), BOOK.name).running.desk
    assert desk is not None
    return "invariant" in desk.breakers.restrictions


def lose_a_record(stage: Stage, topic: str, n: int) -> None:
    partitions = stage.broker.topics[topic]
    if n == len(partitions):
        partitions.append(Partition(topic, n))
    partitions[n].append((None, b"unread", None, 1), None, stage.kernel.now)
    partitions[n].delete_records()


def abort_a_fill(stage: Stage) -> None:
    stage.broker.topics["fills"][N].append((None, b"", None, 1), stage.broker.transaction("own", 9), stage.kernel.now)
    stage.broker.fence("own")


@pytest.mark.parametrize(
    ("topic", "n", "alerts", "halts"),
    [
        ("fills", N, {"critical"}, True),
        ("fills", 8, {"critical"}, True),
        ("control", 0, {"critical"}, True),
        ("targets", N, {"critical"}, False),
        ("ticks", 0, {"warning"}, False),
        ("external-targets", 0, set(), False),
        (PAPER_FILLS, (N + 1) % 8, set(), False),
    ],
)
def test_inputs_that_were_deleted_unread_are_reported(topic: str, n: int, alerts: set[str], halts: bool) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.trade(4)
        lose_a_record(stage, topic, n)
        with stage.deciding():
            stage.trade(3)
        assert (loss_alerts(), is_halted()) == (alerts, halts)

    Stage().play(scene)


def test_a_deleted_fill_halts_a_book_with_its_stop_until_an_operator_who_can_know_resumes_it() -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding(), stage.running(PaperExecutor(KAFKA, N)):
            while not filled(events(PAPER_FILLS)):
                stage.trade(1)
            stage.kernel.sleep(2)
        orders = events(ORDERS)
        assert any(each.role == "stop" for each in orders)
        lose_a_record(stage, PAPER_FILLS, N)
        stage.command(BookResumed, operator="test", reason="before the alert")
        stage.kernel.sleep(10)
        with stage.deciding():
            stage.kernel.sleep(3)
            assert (loss_alerts(), is_halted(), events(ORDERS)) == ({"critical"}, True, orders)
            stage.command(BookResumed, operator="test", reason="after the alert")
            stage.kernel.sleep(2)
        with stage.deciding():
            stage.kernel.sleep(3)
        assert not is_halted()

    Stage().play(scene)


def test_deleted_markers_and_records_that_were_read_or_precede_the_book_are_no_loss(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def scene(stage: Stage) -> None:
        with stage.deciding():
            stage.trade(4)
            abort_a_fill(stage)
            stage.trade(3)
        for topic, n in (("fills", N), ("control", 0), ("ticks", 0)):
            stage.broker.topics[topic][n].delete_records()
        with stage.deciding():
            stage.trade(3)
        assert (loss_alerts(), is_halted()) == (set(), False)

    stage = Stage()
    for topic in ("fills", "control", "ticks"):
        lose_a_record(stage, topic, 0)
    stage.play(scene)
    assert "deleted" not in caplog.text


def test_markers_that_a_restore_has_deleted_are_no_loss(caplog: pytest.LogCaptureFixture) -> None:
    def scene(stage: Stage) -> None:
        abort_a_fill(stage)
        with stage.deciding():
            stage.trade(4)
        stage.cut("fills", 0)
        with stage.deciding():
            stage.trade(15)
        assert (loss_alerts(), is_halted(), newest_checkpoint(KAFKA, N).fills_read(N)) == (set(), False, 0)

    Stage().play(scene)
    assert "deleted" not in caplog.text


def test_a_command_behind_an_open_transaction_names_it() -> None:
    def scene(stage: Stage) -> None:
        now = stage.kernel.now
        kill = KillSwitchPulled(id="k", key=BOOK.name, occurred_at=now, observed_at=now, operator="o", reason="r")
        assert "a sequencer runs" in command(KafkaLog(KAFKA), kill, 1, sign=False).sentence(kill, 1)
        stage.broker.topics["control"][0].append((None, b"", None, 1), Transaction("open", 0), now)
        text = command(KafkaLog(KAFKA), kill, 1, sign=False).sentence(kill, 1)
        assert "an open transaction blocks control/0 at offset 2" in text
        assert "not even the kill switch" in text
        assert "sequencer" not in text

    Stage().play(scene)
