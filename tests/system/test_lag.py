"""The metrics, the readiness page, the status and a command's message all name the role that cannot keep up."""

import threading
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count
from typing import Any, cast

import msgspec
import pytest

from quorum.lake.archiving.archiver import Archiver
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import JOURNAL, ORDERS, REQUESTS
from quorum.streams.agents.decide_orders import DeskRole
from quorum.streams.hosting.agent_services import DeskService, StrategyService
from quorum.streams.hosting.desk_watch import DeskWatch
from quorum.streams.hosting.worker_process import Role, Worker
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request
from quorum.streams.ops.commands import command
from quorum.streams.ops.status import BookStatus, status_of
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import REGISTRY, DeskMeter
from quorum.streams.transports.kafka.lag_probe import LagProbe
from quorum.streams.transports.kafka.settings import partition_of
from quorum.streams.workers.executor.topics import FencedLog
from quorum.streams.workers.gateway.gateway import KafkaGateway
from quorum.streams.workers.paper.executor import PaperExecutor
from quorum.streams.workers.sequencer import desk_lead, inputs, sharing
from quorum.streams.workers.sequencer.registry import Registry
from quorum.streams.workers.sequencer.sequencer import Sequencer
from quorum.streams.workers.sequencer.writer import Journal
from quorum.streams.workers.strategy.worker import StrategyGroup
from tests.support.system import threads
from tests.support.system.kafka.broker import Broker
from tests.support.system.kafka.producer import AdminClient
from tests.support.system.kernel import Kernel
from tests.support.system.plan import BTC, plan_of
from tests.support.system.seams import simulated
from tests.support.system.store import MemoryStore
from tests.support.system.workers import KAFKA, DeskLoop, StrategyLoop

PLANNED = next(
    book
    for seed in count()
    for book in plan_of(seed).books
    if not (book.accounts or book.asked or book.calendars or book.currency == "USD")
)
BOOK: Book = msgspec.structs.replace(PLANNED, instruments=(msgspec.structs.replace(PLANNED.instruments[0], id=BTC),))
N = partition_of(BOOK.name)
SEQUENCER = f"sequencer-{N}"


class Stage:
    """A simulated cluster with one paper book, on which a test starts workers and holds their threads up."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.kernel = Kernel(1)
        self.broker = Broker(self.kernel)
        self._monkeypatch = monkeypatch
        self._tick_numbers = count()
        self._workers: dict[Health, tuple[threads.Thread, threads.Event]] = {}

    def play(self, scene: Callable[[], None]) -> None:
        def main() -> None:
            self.send("control", change_request(BOOK, "test"))
            scene()
            self.stop(*self._workers)

        loops = {DeskService: partial(DeskLoop, self.broker), StrategyService: partial(StrategyLoop, self.broker)}
        with simulated(self.broker, loops):
            self.kernel.run(main)

    def start(self, *roles: Role, **extra_services: Any) -> Health:
        health = Health("test", threads.Time(self.kernel).monotonic)
        services = {name: partial(build, health=health) for name, build in extra_services.items()}
        worker = Worker(KAFKA, Registry(KafkaLog(KAFKA)), roles, health, extra_services=services)
        stop = threads.Event(self.kernel)
        thread = threads.Thread(
            self.kernel, target=worker.run, args=(cast("threading.Event", stop),), name="worker", daemon=True
        )
        thread.start()
        self._workers[health] = thread, stop
        return health

    def start_book(self) -> Health:
        """Start all roles of the book in one worker, and wait until it is ready."""
        health = self.start("sequencer", "desk", "strategy", "executor")
        self.trade(15)
        assert health.state()[1] == {}
        return health

    def stop(self, *workers: Health) -> None:
        for health in workers:
            thread, stop = self._workers.pop(health)
            stop.set()
            thread.join(None)

    def send(self, topic: str, event: Event, partition: int = 0) -> None:
        now = self.kernel.now
        self.broker.topics[topic][partition].append((None, encode(event), None, now // NS_PER_MS), None, now)

    def trade(self, seconds: int, ticks_per_second: int = 1, key: str = BTC) -> None:
        for _ in range(seconds):
            now = self.kernel.now
            for _ in range(ticks_per_second):
                name = f"t{next(self._tick_numbers)}"
                self.send("ticks", TradeTicked(id=name, key=key, occurred_at=now, observed_at=now, price=1e3, size=1.0))
            self.kernel.sleep(1)

    def hold_up(self, owner: type, method: str, seconds: float) -> None:
        """Make whoever calls a method wait until `seconds` from now."""
        original = getattr(owner, method)
        until = self.kernel.after(seconds)

        def delayed(*arguments: Any, **options: Any) -> Any:
            while self.kernel.now < until:
                self.kernel.sleep(0.1)
            return original(*arguments, **options)

        self._monkeypatch.setattr(owner, method, delayed)

    def freeze_saved_tick_offsets(self) -> None:
        """Let the journal go on at the present time while its ticks stay unread, as after a command overtook them."""
        original = Journal._checkpoint
        tick_offsets: dict[str, int] = {}

        def checkpoint(journal: Journal) -> Any:
            true = original(journal)
            if not true.seqs:
                return true
            if not tick_offsets:
                tick_offsets.update(true.offsets["ticks"])
            return msgspec.structs.replace(true, offsets=true.offsets | {"ticks": tick_offsets})

        self._monkeypatch.setattr(Journal, "_checkpoint", checkpoint)

    def status(self) -> BookStatus:
        with KafkaLog(KAFKA).watcher() as watcher:
            watcher.watch_backlogs()
            return status_of(watcher.overview.books[BOOK.name], self.kernel.now)

    def kill_sentence(self) -> str:
        now = self.kernel.now
        kill = KillSwitchPulled(id="k", key=BOOK.name, occurred_at=now, observed_at=now, operator="o", reason="r")
        return command(KafkaLog(KAFKA), kill, 2, sign=False).sentence(kill, 2)


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Stage:
    return Stage(monkeypatch)


def why_behind(health: Health) -> str:
    _, reasons = health.state()
    return reasons.get("lag", "")


def gauge(name: str, **labels: object) -> float | None:
    return REGISTRY.get_sample_value(name, {label: str(value) for label, value in labels.items()})


def unread_ticks() -> float | None:
    return gauge("quorum_sequencer_lag_offsets", journal=N, topic="ticks", partition=0)


# The workers' metrics and readiness


def test_the_lag_of_a_busy_sequencer_grows_every_second(stage: Stage) -> None:
    def scene() -> None:
        health = stage.start_book()
        assert unread_ticks() == 0
        stage.hold_up(Journal, "write", 12)
        stage.trade(2)
        lags = []
        for _ in range(8):
            stage.trade(1, 100)
            lags.append(unread_ticks() or 0)
        assert lags == sorted(set(lags))
        assert lags[-1] >= 700
        assert why_behind(health).startswith(f"{SEQUENCER} is ")
        assert "offsets of ticks" in why_behind(health)
        assert 5 < (gauge("quorum_lag_seconds", part=SEQUENCER) or 0) < 11

        stage.trade(6)
        assert (unread_ticks(), why_behind(health)) == (0, "")
        stage.stop(health)
        assert unread_ticks() is None

    stage.play(scene)


def test_a_short_burst_leaves_the_worker_ready(stage: Stage) -> None:
    def scene() -> None:
        health = stage.start_book()
        stage.hold_up(Journal, "write", 4)
        for _ in range(8):
            stage.trade(1, 100)
            assert why_behind(health) == ""

    stage.play(scene)


def test_a_sequencer_that_starts_into_a_backlog_shows_it_before_it_reads(stage: Stage) -> None:
    def scene() -> None:
        stage.stop(stage.start_book())
        stage.trade(1, 500)
        stage.hold_up(Journal, "open", 20)
        health = stage.start("sequencer")
        stage.kernel.sleep(8)
        assert unread_ticks() == 500
        assert why_behind(health) == f"{SEQUENCER} is catching up after its start, with 500 offsets of ticks unread"

    stage.play(scene)


@pytest.mark.parametrize(
    ("roles", "owner", "method", "service"),
    [
        (["desk"], DeskRole, "handle_fetch", "desk"),
        (["executor"], PaperExecutor, "_poll_and_execute", f"executor-{N}"),
        (["strategy"], StrategyGroup, "publish_and_save", "strategy"),
    ],
)
def test_a_stuck_reader_of_the_journal_is_named_by_its_own_worker(
    stage: Stage, roles: list[Role], owner: type, method: str, service: str
) -> None:
    def scene() -> None:
        all_roles: list[Role] = ["sequencer", "desk", "executor"]
        others = stage.start(*(role for role in all_roles if role not in roles))
        health = stage.start(*roles)
        stage.trade(15)
        assert why_behind(health) == ""
        stage.hold_up(owner, method, 20)
        stage.trade(15)
        assert why_behind(health).startswith(f"{service} is 1")
        assert (gauge("quorum_lag_offsets", part=service, topic=JOURNAL) or 0) > 20
        assert SEQUENCER not in why_behind(others).partition("cannot keep up")[0]
        stage.trade(10)
        assert why_behind(health) == ""

    stage.play(scene)


def test_strategies_beside_their_sequencer_are_named_apart_from_it(stage: Stage) -> None:
    def scene() -> None:
        stage.hold_up(StrategyGroup, "_restore", 30)
        health = stage.start("sequencer", "desk", "strategy")
        stage.trade(25)
        assert why_behind(health).startswith(f"strategy-{N} is ")
        stage.trade(10)
        assert why_behind(health) == ""

    stage.play(scene)


@pytest.mark.parametrize("fetch_s", [0.5, 6])
def test_all_name_the_slow_desk_for_which_the_sequencer_holds_prices_back(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, fetch_s: float
) -> None:
    handle_fetch = DeskRole.handle_fetch

    def slow_fetch(*arguments: Any) -> int:
        stage.kernel.sleep(fetch_s)
        return handle_fetch(*arguments)

    def scene() -> None:
        health = stage.start_book()
        with monkeypatch.context() as patch:
            patch.setattr(DeskRole, "handle_fetch", slow_fetch)
            stage.trade(20, 200)
            blame = f"the desk of {BOOK.name} cannot keep up, so "
            assert f"{blame}{SEQUENCER} holds back " in why_behind(health)
            assert gauge("quorum_desk_holds_back_prices", book=BOOK.name) == 1

            status = stage.status()
            assert (status.state, status.late_roles) == ("behind", ["desk"])
            assert status.reason.startswith(f"{blame}the sequencer holds back ")

    monkeypatch.setattr(desk_lead, "MAX_LEAD_RECORDS", 20)
    monkeypatch.setattr(inputs, "MAX_RECORDS", 20)
    monkeypatch.setattr(sharing, "MAX_RECORDS", 20)
    stage.play(scene)


def test_a_stuck_gateway_and_a_stuck_archiver_are_named(stage: Stage) -> None:
    def scene() -> None:
        health = stage.start(
            gateway=partial(KafkaGateway, KAFKA, []),
            archiver=partial(Archiver, KAFKA, MemoryStore({}), topics=["ticks"]),
        )
        stage.trade(15)
        assert why_behind(health) == ""
        assert gauge("quorum_lag_offsets", part="gateway", topic=REQUESTS) == 0

        stage.hold_up(KafkaGateway, "_poll_and_answer", 12)
        stage.hold_up(Archiver, "_process_jobs", 12)
        stage.kernel.sleep(2)
        stage.send(REQUESTS, change_request(BOOK, "not a request"))
        stage.trade(8)
        archiver, gateway = why_behind(health).split("; ")
        assert archiver.startswith("archiver is ")
        assert gateway.endswith(f"with 1 offset of {REQUESTS} unread")
        stage.trade(5)
        assert why_behind(health) == ""

    stage.play(scene)


def test_one_order_that_a_venues_executor_leaves_unread_counts(stage: Stage) -> None:
    def scene() -> None:
        health = Health("test")
        probe = LagProbe(KAFKA, health)
        fenced_log = FencedLog(KAFKA, BOOK.name, "test", "secret")
        health.follow_offsets("executor", lambda: fenced_log.next_offsets)
        assert why_behind(health) == "the lag of executor has not been measured yet"

        fenced_log.read()
        with closing(fenced_log.new_orders()) as orders, closing(probe.turns()) as measurements:
            next(measurements)
            stage.kernel.sleep(1)
            stage.send(ORDERS, change_request(BOOK, "not an order"), N)
            next(measurements)
            stage.kernel.sleep(6)
            next(measurements)
            assert why_behind(health) == "executor is 6 s behind, with 1 offset of orders unread"
            orders.poll(1)
            next(measurements)
            assert why_behind(health) == ""

    stage.play(scene)


def test_an_idle_worker_asks_for_the_ends_once_a_second(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    requests = Counter[str]()
    original = AdminClient.list_offsets

    def list_offsets(*arguments: Any, **options: Any) -> Any:
        requests[stage.kernel.task.name] += 1
        return original(*arguments, **options)

    def scene() -> None:
        stage.start_book()
        monkeypatch.setattr(AdminClient, "list_offsets", list_offsets)
        stage.kernel.sleep(20)
        assert 18 <= requests["lag"] <= 20

    stage.play(scene)


def test_a_lag_that_kafka_does_not_tell_is_unknown_and_not_zero(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    def scene() -> None:
        health = stage.start_book()
        with monkeypatch.context() as patch:
            patch.setattr("quorum.streams.transports.kafka.lag.answered_offsets", lambda *_: {})
            stage.trade(7)
            assert unread_ticks() is None
            assert f"the lag of {SEQUENCER} is unknown" in why_behind(health)
        stage.trade(2)
        assert (unread_ticks(), why_behind(health)) == (0, "")

    stage.play(scene)


@pytest.mark.parametrize("has_retired", [False, True])
def test_the_gauges_of_a_book_that_has_moved_or_retired_are_removed(*, has_retired: bool) -> None:
    watch = DeskWatch(on_stall=pytest.fail)
    DeskMeter().processed(BOOK.name, 7, 0, [])
    watch.check([BOOK], {(JOURNAL, N): 1}, {})
    assert gauge("quorum_desk_seq", book=BOOK.name) == 7
    watch.check([] if has_retired else [BOOK], {(JOURNAL, N): 1} if has_retired else {}, {})
    assert gauge("quorum_desk_seq", book=BOOK.name) is None


def test_a_desk_that_gets_no_records_is_restarted(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    def scene() -> None:
        health = stage.start_book()
        with monkeypatch.context() as patch:
            patch.setattr(DeskLoop, "_process", lambda *_: None)
            stage.trade(55)
        services, _ = health.state()
        assert services["desk"].restarts == 1

    stage.play(scene)


# The status


def test_the_status_of_a_book_that_keeps_up_does_not_wait(stage: Stage) -> None:
    def scene() -> None:
        stage.start_book()
        stage.trade(1, 100)
        soon = stage.kernel.after(2)
        status = stage.status()
        assert (status.state, status.late_roles, stage.kernel.now < soon) == ("running", [], True)

    stage.play(scene)


def test_the_status_names_a_sequencer_that_is_behind_although_the_books_time_is_current(stage: Stage) -> None:
    def scene() -> None:
        stage.start_book()
        stage.freeze_saved_tick_offsets()
        stage.kernel.sleep(2)
        stage.trade(1, 1_200)
        status = stage.status()
        assert (status.state, status.late_roles, status.unread_inputs) == ("behind", ["sequencer"], {"ticks": 1_200})
        assert status.reason == "the sequencer is behind, with 1,200 offsets of ticks unread"

    stage.play(scene)


def test_a_sequencer_in_a_backlog_of_other_instruments_does_not_look_dead(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    poll = inputs.InputPartitions.poll

    def slow_poll(*arguments: Any, **options: Any) -> Any:
        stage.kernel.sleep(0.5)
        return poll(*arguments, **options)

    def scene() -> None:
        stage.start_book()
        monkeypatch.setattr(inputs, "MAX_RECORDS", 10)
        monkeypatch.setattr(inputs.InputPartitions, "poll", slow_poll)
        stage.trade(1, 1_000, "OTHER/USDT@x")
        stage.kernel.sleep(15)
        status = stage.status()
        assert (status.state, status.late_roles) == ("behind", ["sequencer"])

    stage.play(scene)


def test_the_status_names_a_dead_desk_alone_or_with_a_late_sequencer(stage: Stage) -> None:
    def scene() -> None:
        stage.start("sequencer", "strategy", "executor")
        desk = stage.start("desk")
        stage.trade(15)
        stage.stop(desk)
        stage.trade(15)
        assert stage.status().late_roles == ["desk"]
        stage.freeze_saved_tick_offsets()
        stage.trade(3)
        status = stage.status()
        assert status.late_roles == ["sequencer", "desk"]
        assert status.reason.endswith("records behind, or not running")

    stage.play(scene)


def test_the_web_page_names_the_sequencer_but_not_for_its_own_delay(stage: Stage) -> None:
    def scene() -> None:
        stage.start_book()
        with closing(KafkaLog(KAFKA).follower(60)) as follower:
            follower.catch_up()
            view = follower.overview.books[BOOK.name]

            unapplied = []
            for _ in range(7):
                stage.trade(1)
                unapplied += follower.poll()
            assert status_of(view, stage.kernel.now).late_roles == []
            follower.apply(unapplied)

            stage.freeze_saved_tick_offsets()
            for _ in range(8):
                stage.trade(1)
                follower.apply(follower.poll())
            assert status_of(view, stage.kernel.now).late_roles == ["sequencer"]

    stage.play(scene)


# Commands


def test_a_command_that_times_out_names_the_backlog_of_a_stuck_sequencer(stage: Stage) -> None:
    def scene() -> None:
        stage.start_book()
        stage.hold_up(Journal, "write", 10)
        stage.trade(2, 250)
        assert "the sequencer has 500 offsets of ticks and 1 of other topics unread" in stage.kill_sentence()

    stage.play(scene)


def test_a_command_that_times_out_does_not_deny_that_a_sequencer_runs(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scene() -> None:
        stage.start_book()
        stage.freeze_saved_tick_offsets()
        monkeypatch.setattr(Sequencer, "_is_for_partition", lambda *_: False)  # the kill does not reach the journal
        stage.kernel.sleep(2)
        stage.trade(1, 500)
        assert "it waits because the sequencer is behind, with 500 offsets of ticks" in stage.kill_sentence()

    stage.play(scene)
