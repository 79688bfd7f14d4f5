"""The host of an embedded log decides exactly once, whatever happens to its process or its file."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.replay.code_version import Software
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import LogError, ReplacedError
from quorum.schemas.events.control import (
    BacklogFound,
    BookPaused,
    BookRetirementRequested,
    KillSwitchPulled,
    TradeRequested,
)
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import ProcessingFailed, RecordRefused
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import JOURNAL, ORDERS, PAPER_FILLS, PROGRESS, SNAPSHOTS
from quorum.streams.transports.embedded import host
from quorum.streams.transports.embedded.database import FILE
from quorum.streams.transports.embedded.store import AlreadyRunningError, SqliteStore
from quorum.streams.workers.desk import book_runner
from quorum.streams.workers.paper.account import PaperBook
from tests.support.agents.builders import at, make_book
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as started:
        yield started


def sql(rig: Rig, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(rig.log.store.folder / FILE)) as connection, connection:
        connection.execute(statement, values)


@contextmanager
def full_disk(rig: Rig) -> Iterator[None]:
    """Let SQLite itself fail every insertion."""
    sql(rig, "CREATE TRIGGER full BEFORE INSERT ON events BEGIN SELECT zeroblob(2e9); END")
    yield
    sql(rig, "DROP TRIGGER full")


def trades_of(rig: Rig) -> list[tuple[Any, ...]]:
    orders = [(each.side, each.quantity, each.role) for each in rig.events(OrderRequested)]
    return [*orders, *((each.side, each.quantity, each.price) for each in rig.events(OrderFilled, PAPER_FILLS))]


@pytest.mark.parametrize("snapshot_every_s", [7, 1_000])
def test_a_crash_after_every_turn_changes_no_trade(
    snapshot_every_s: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with running(replace(BOOK, name="calm")) as calm:
        calm.trade(30)
    monkeypatch.setattr(host, "SNAPSHOT_EVERY_NS", snapshot_every_s * NS_PER_S)
    with running() as rig:
        for second in range(30):
            rig.tick()
            for turn in range(3):
                if turn == 0 and second % 2:  # also between a bar and its answer
                    rig.host.turn()
                    rig.strategy.turn()
                    rig.restart()
                rig.turn(is_last=turn == 0 and second % snapshot_every_s == 3)
                rig.now += NS_PER_S // 100
                rig.restart()
            rig.now -= rig.now % NS_PER_S - NS_PER_S // 20
        assert len(rig.events(OrderFilled, PAPER_FILLS)) >= 3
        assert trades_of(rig) == trades_of(calm)
        rig.audit(tmp_path / "run")


def test_a_failed_commit_shows_nothing_and_loses_no_input(rig: Rig, tmp_path: Path) -> None:
    with running(replace(BOOK, name="calm")) as calm:
        calm.trade(30)
    for _ in range(30):
        rig.tick()
        before = rig.log.store.last(JOURNAL), rig.log.store.last(ORDERS)
        with full_disk(rig), pytest.raises(LogError, match="free space"):
            rig.host.turn()
        assert (rig.log.store.last(JOURNAL), rig.log.store.last(ORDERS)) == before
        assert rig.log.store.failure
        rig.host.recover()
        rig.settle()
    assert len(rig.entries(TradeTicked)) == 30
    assert trades_of(rig) == trades_of(calm)
    assert not rig.log.store.failure
    rig.audit(tmp_path / "run")


def test_quiet_prices_wait_for_a_commit_and_survive_its_failure(rig: Rig, tmp_path: Path) -> None:
    rig.trade(1, 1_000)
    for _ in range(3):
        rig.send(TradeTicked(**rig.stamp(), key=BOOK.instruments[0].id, price=1_000.0, size=1.0))
        rig.host.turn(may_hold=True)
    assert len(rig.entries(TradeTicked)) == 1
    with full_disk(rig), pytest.raises(LogError):
        rig.host.turn()
    rig.host.recover()
    rig.settle()
    assert len(rig.entries(TradeTicked)) == 4
    assert not rig.events(RecordRefused)
    rig.audit(tmp_path / "run")


def test_only_a_commit_of_nothing_but_prices_may_wait_long(rig: Rig) -> None:
    rig.trade(1, 1_000)
    rig.send(TradeTicked(**rig.stamp(), key=BOOK.instruments[0].id, price=1_000.0, size=1.0))
    rig.host.turn(may_hold=True)
    uncommitted = rig.host._uncommitted
    assert uncommitted.to_store
    assert uncommitted.max_hold_s == host.HOLD_PRICES_S

    rig.open_position()
    uncommitted.add([(PAPER_FILLS, fill) for fill in rig.events(OrderFilled, PAPER_FILLS)], [])
    assert uncommitted.max_hold_s == host.HOLD_S


def test_a_price_that_its_sender_waits_for_is_committed_at_once(rig: Rig) -> None:
    rig.trade(1, 1_000)
    publisher = rig.log.publisher(lambda: rig.now)
    publisher.send(TradeTicked(**rig.stamp(), key=BOOK.instruments[0].id, price=1_000.0, size=1.0))
    rig.host.turn(may_hold=True)
    publisher.poll(1e-9)
    rig.host.turn(may_hold=True)
    assert len(rig.entries(TradeTicked)) == 2


def test_no_order_waits_for_a_commit_and_a_crash_loses_no_answer_that_does(rig: Rig, tmp_path: Path) -> None:
    with running(replace(BOOK, name="calm")) as calm:
        calm.trade(30)
    rig.log.store.watch(rig.host._inputs, is_watching=True)
    for _ in range(30):
        rig.tick()
        for _ in range(3):
            rig.turn(may_hold=True)
            rig.now += NS_PER_S // 100
            assert len(rig.events(Event, ORDERS)) == rig.host.trading.desk.orders
        rig.now -= rig.now % NS_PER_S - NS_PER_S // 20
        rig.restart()
        rig.log.store.watch(rig.host._inputs, is_watching=True)
    rig.settle()
    answers = [each.id for each in rig.events(Event, PAPER_FILLS)]
    assert [each.id for each in rig.entries(Event) if each.id in answers] == answers
    assert trades_of(rig) == trades_of(calm)
    rig.audit(tmp_path / "run")


@pytest.mark.parametrize(("age_s", "entries"), [(10, 1), (3_600, 0)])
def test_after_an_outage_the_book_trades_once_and_only_on_a_fresh_price(rig: Rig, age_s: int, entries: int) -> None:
    for _ in range(40):
        rig.tick()
    rig.now += age_s * NS_PER_S
    rig.host.recover()
    rig.settle()
    assert len(rig.entries(TradeTicked)) == 40
    (backlog,) = rig.entries(BacklogFound)
    assert [each.observed_at for each in rig.events(OrderRequested) if not each.protects] == [backlog.until] * entries
    rig.trade(15)
    assert rig.position


def test_a_stop_rests_across_a_crash(rig: Rig) -> None:
    rig.open_position()
    (stop,) = (each for each in rig.events(OrderRequested) if each.role == "stop")
    rig.restart()
    rig.trade(1, 900 if rig.position > 0 else 1_100)
    assert [each.quantity for each in rig.events(OrderFilled, PAPER_FILLS) if each.order == stop.id] == [stop.quantity]


def test_a_command_that_is_sent_while_no_process_runs_takes_effect_once(rig: Rig) -> None:
    rig.open_position()
    kill = rig.command(KillSwitchPulled)
    for _ in range(2):
        rig.restart()
        rig.trade(2)
    assert [each.id for each in rig.entries(KillSwitchPulled)] == [kill.id]
    assert not rig.position
    assert not rig.events(RecordRefused)


def test_an_input_that_comes_again_after_a_crash_is_a_dead_letter(rig: Rig) -> None:
    trade = rig.tick()
    rig.settle()
    rig.restart()
    rig.send(trade)
    rig.settle()
    assert len(rig.entries(TradeTicked)) == 1
    assert [each.key for each in rig.events(RecordRefused)] == [trade.id]


def test_no_second_book_starts_in_the_file(rig: Rig) -> None:
    rig.apply(replace(BOOK, name="other"))
    rig.trade(1)
    assert {each.book for each in rig.entries(Event)} == {BOOK.name}
    assert len(rig.events(RecordRefused)) == 1


def test_new_settings_keep_the_position_and_choose_the_prices(rig: Rig, tmp_path: Path) -> None:
    rig.open_position()
    held = rig.position
    eth = replace(BOOK.instruments[0], id="ETH/USD@test")
    early = TradeTicked(**rig.stamp(), key=eth.id, price=10.0, size=1.0)
    rig.send(early)
    rig.host.turn()
    rig.apply(replace(BOOK, instruments=(*BOOK.instruments, eth)))
    later = replace(early, id="later")
    rig.send(later)
    rig.host.turn()
    rig.restart()
    desk = rig.host.trading.desk.running.desk
    assert desk is not None
    assert desk.instrument_list[0].position.quantity == held
    assert [each.id for each in rig.entries(TradeTicked) if each.key == eth.id] == [later.id]
    rig.audit(tmp_path / "run")


def test_a_damaged_snapshot_costs_only_time(rig: Rig) -> None:
    rig.open_position()
    rig.host.turn(is_last=True)
    expected = rig.host.trading.desk.progress_report()
    row = rig.log.store.last(SNAPSHOTS)
    assert row is not None
    damaged = encode(replace(rig.log.store.event(row), state=b"rot"))
    sql(rig, "UPDATE events SET value = ? WHERE position = ?", damaged, row.position)
    rig.restart()
    assert rig.host.trading.desk.progress_report() == expected
    assert not rig.host.trading.answers(rig.now + NS_PER_S)


def test_a_journal_that_leads_to_other_orders_stops_the_book(rig: Rig) -> None:
    rig.trade(30)
    orders = rig.events(OrderRequested)
    sql(rig, "UPDATE events SET value = CAST(replace(value, '1000.', '2000.') AS BLOB) WHERE topic = ?", JOURNAL)
    rig.restart()
    rig.trade(30)
    assert [each.agent for each in rig.events(ProcessingFailed)] == ["software"]
    assert rig.events(OrderRequested) == orders


def test_a_book_continues_from_the_failed_entry_once_the_fault_is_gone(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rig.open_position()
    with monkeypatch.context() as patch:
        patch.setattr(rig.host.trading.desk.running, "process", lambda _: 1 / 0)
        rig.command(KillSwitchPulled)
        rig.trade(3)
    assert len(rig.events(ProcessingFailed)) == 1
    assert rig.position
    rig.restart()
    rig.trade(2)
    assert not rig.position
    ids = [each.id for each in rig.events(Event, ORDERS)]
    assert len(ids) == len(set(ids))
    rig.audit(tmp_path / "run")


def test_a_failure_of_the_paper_account_halts_the_book(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PaperBook, "advance", lambda _: 1 / 0)
    rig.trade(30)
    assert rig.events(BreakerTripped)
    assert not rig.events(OrderRequested)


def test_another_version_records_that_it_takes_over_once(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    rig.open_position()
    rig.host.turn(is_last=True)
    for module in (host, book_runner):
        monkeypatch.setattr(module, "this_software", lambda: Software("9.9.9", "f" * 64))
    for _ in range(2):
        rig.restart()
        rig.trade(1)
    assert [each.version for each in rig.events(SoftwareChanged)][1:] == ["9.9.9"]


def test_the_file_keeps_only_the_newest_progress_and_snapshot(rig: Rig) -> None:
    rig.trade(130)
    assert [len(rig.events(Event, topic)) for topic in (PROGRESS, SNAPSHOTS)] == [1, 1]


def test_a_book_that_never_runs_for_a_minute_is_still_saved(rig: Rig) -> None:
    for _ in range(4):
        rig.now += 40 * NS_PER_S
        rig.restart()
        rig.trade(1)
    assert rig.now - rig.events(Event, SNAPSHOTS)[0].observed_at < host.SNAPSHOT_EVERY_NS


def test_the_host_ends_when_its_book_retires(rig: Rig) -> None:
    rig.command(BookRetirementRequested)
    rig.host.inbox.wake.set()
    assert list(rig.host.turns()) == [0]


def test_a_second_owner_is_refused(rig: Rig) -> None:
    with pytest.raises(AlreadyRunningError), SqliteStore(rig.log.store.folder).owned():
        pass


@pytest.mark.parametrize("name", [FILE, "lock"])
def test_an_owner_whose_file_is_deleted_or_replaced_writes_nothing_more(rig: Rig, name: str) -> None:
    path = rig.log.store.folder / name
    for damage in (path.unlink, path.touch):
        damage()
        rig.tick()
        with pytest.raises(ReplacedError, match=f"{name} was deleted"):
            rig.host.turn()


def test_a_file_that_is_no_log_is_one_sentence(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(b"not a database" * 100)
    with pytest.raises(LogError, match="backup"):
        SqliteStore(tmp_path).metadata("id")


def test_a_member_that_leaves_while_the_book_is_down_is_closed(tmp_path: Path) -> None:
    instrument = replace(BOOK.instruments[0], member=("2020-01-01/2024-01-02",))
    with running(replace(BOOK, instruments=(instrument,)), at(1439)) as rig:
        rig.open_position()
        rig.host.turn(is_last=True)
        rig.now = at(1440)
        rig.restart()
        rig.trade(30)
        assert not rig.position
        assert [each.role for each in rig.events(OrderRequested) if each.observed_at >= at(1440)] == ["exit"]
        rig.audit(tmp_path / "run")


@pytest.mark.parametrize(("halt", "buys"), [(None, True), (BookPaused, False), (KillSwitchPulled, False)])
def test_a_halt_during_an_outage_cancels_entries_before_the_first_price(halt: type[Event] | None, buys: bool) -> None:
    with running(make_book(models=0, strategy={"mode": "advisory"}, risk={"manual_trades": True})) as rig:
        rig.trade(2, 1_000)
        terms = {"target": "long", "limit_price": 995.0, "stop_price": 900.0}
        rig.command(TradeRequested, instrument=BOOK.instruments[0].id, **terms)
        rig.trade(2, 1_000)
        assert rig.host.trading.account.exchange.working
        if halt:
            rig.command(halt)
        rig.now += 10 * NS_PER_S
        rig.restart()
        rig.trade(2, 994)
        rig.restart()
        rig.trade(1, 994)
        assert bool(rig.entries(OrderFilled)) == buys


def test_the_strategy_answers_within_the_commit_of_a_bar_and_its_failure_spares_the_desk(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    rig.trade(3)
    rig.tick()
    rig.host.turn()
    assert rig.entries(TargetsStated)[-1].saw >= rig.entries(TradeTicked)[-1].seq
    assert not rig.host.inbox.oldest(9)
    monkeypatch.setattr(rig.strategy._strategies, "process", lambda _: 1 / 0)
    rig.tick()
    rig.host.turn()
    assert len(rig.entries(TradeTicked)) == 5
    with pytest.raises(ZeroDivisionError):
        rig.strategy.turn()
