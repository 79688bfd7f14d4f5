"""Old rows move to Parquet, and no reader, kill, full disk or outage can tell."""

import errno
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from itertools import chain, count
from pathlib import Path
from shutil import copytree, rmtree
from typing import Any
from unittest.mock import patch

import duckdb
import pytest

from quorum.connectors.store.protocol import FolderStore
from quorum.connectors.store.s3 import S3Store
from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import decode_trusted
from quorum.schemas.errors import LogError, StoreError
from quorum.schemas.events.control import BookPaused
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.topics import FILLS, JOURNAL, ORDERS, TOPICS
from quorum.streams.ops import live_timelines
from quorum.streams.ops.live_timelines import TimelineFollower
from quorum.streams.transports.embedded import archiver, host, log, parquet_tier, store, strategy
from quorum.streams.transports.embedded.archiver import EmbeddedArchiver
from quorum.streams.transports.embedded.backup import back_up
from quorum.streams.transports.embedded.database import FILE, Database
from quorum.streams.transports.embedded.log import EmbeddedFollower, EmbeddedLog
from quorum.streams.transports.embedded.parquet_tier import Lake, ParquetTier
from quorum.streams.transports.embedded.segment_writer import write_in_child, write_segment
from quorum.streams.transports.embedded.store import SqliteStore
from tests.support.agents.builders import BTC
from tests.support.cli.commands import quorum
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

EVERYTHING = {topic.name: 0 for topic in TOPICS}
SMALL: dict[object, dict[str, object]] = {
    archiver: {
        "RECENT_NS": 10 * NS_PER_S,
        "SEGMENT_BYTES": 20_000,
        "REMEMBERED_IDS": 20,
        "write_in_child": write_segment,
    },
    host: {"REMEMBERED_IDS": 20},
    strategy: {"MAX_SKEW_NS": NS_PER_S},
    store: {"PAGE_ROWS": 17},
    parquet_tier: {"OVERLAP_ROWS": 2, "PAGE_ROWS": 17, "PRUNED_ROWS": 40},
    log: {"PAGE_ROWS": 17, "MIN_WINDOW": 10, "SAVE_EVERY_NS": 5 * NS_PER_S},
    live_timelines: {"RECENT_ORDERS": 3},
}


@pytest.fixture
def rig(monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    """A book that has traded for 70 seconds, of which most count as old."""
    for module, values in SMALL.items():
        for name, value in values.items():
            monkeypatch.setattr(module, name, value)
    with running() as rig:
        rig.trade(70)
        yield rig


def archive(rig: Rig, lake: object = "", event_log: EmbeddedLog | None = None) -> None:
    list(EmbeddedArchiver(event_log or rig.log, lambda: rig.now, str(lake)).steps())


def rows(store: SqliteStore) -> list[StoredEvent]:
    return list(chain.from_iterable(store.pages(EVERYTHING)))


def in_sqlite(store: SqliteStore) -> list[Any]:
    with closing(sqlite3.connect(store.folder / FILE)) as connection:
        return connection.execute("SELECT position, topic, written_at, value FROM events ORDER BY 1").fetchall()


def test_every_way_of_reading_gives_the_same_rows_afterwards(rig: Rig) -> None:
    def read(store: SqliteStore) -> list[object]:
        ends = [(each.position, each.written_at) for each in before[::41]]
        return [
            rows(store),
            [store.page({JOURNAL: n, ORDERS: 0, "portfolio": n // 2}) for n, _ in ends],
            [[row for block in store.newest(topic) for row in block[::-1]] for topic in EVERYTHING],
            [row for block in store.newest(FILLS, by_stream=True) for row in block[::-1]],
            [[*chain(*store.journal_blocks(decode_trusted, n, n + 90))] for n, _ in ends],
            [store.position_before(JOURNAL, at, min_rows=5, max_rows=most) for _, at in ends for most in (150, 9_999)],
            [store.last(topic) for topic in EVERYTHING],
        ]

    before = [*map(StoredEvent._make, in_sqlite(rig.log.store))]
    other = SqliteStore(rig.log.store.folder)
    expected = read(other)
    archive(rig)
    assert len(in_sqlite(other)) < len(before) / 2
    assert read(rig.log.store) == read(other) == expected
    assert expected[0] == before


def test_a_reader_misses_nothing_when_rows_leave_just_before_its_query(rig: Rig) -> None:
    before = rows(rig.log.store)
    other = SqliteStore(rig.log.store.folder)
    query = other.database.query
    steps = EmbeddedArchiver(rig.log, lambda: rig.now).steps()

    def late(sql: str, *values: object) -> list[Any]:
        next(steps, None)
        return query(sql, *values)

    with patch.object(other.database, "query", late):
        assert rows(other) == before


def test_duckdb_reads_the_exact_events(rig: Rig) -> None:
    before = [row for row in in_sqlite(rig.log.store) if row[1] not in store._KEYED_TOPICS]
    archive(rig)
    files = f"'{rig.log.where}/lake/*/*.parquet'"
    found = duckdb.execute(f'FROM {files} SELECT "offset", topic, written_at, encode(event) ORDER BY 1').fetchall()
    assert found == before[: len(found)]
    assert len(found) > len(before) / 2
    first = duckdb.execute(f"FROM {files} SELECT event ->> 'side' WHERE type = 'OrderRequested' ORDER BY \"offset\"")
    assert first.fetchall()[0] == (rig.events(OrderRequested)[0].side,)


@pytest.mark.slow
def test_a_failure_at_any_write_loses_nothing_and_the_next_start_finishes(rig: Rig, tmp_path: Path) -> None:
    """Nothing is cleaned up after the error, so it leaves what a kill would."""

    def failing(call: Callable[..., object]) -> Callable[..., object]:
        def wrapper(*given: Any) -> object:
            if (call.__name__ != "query" or not given[1].startswith("SELECT")) and next(writes) == step:
                raise OSError(errno.ENOSPC, "No space left on device")
            return call(*given)

        return wrapper

    before = rows(rig.log.store)
    results = []
    back_up(rig.log.store, tmp_path / "start")
    for step in count():
        own = EmbeddedLog(copytree(tmp_path / "start", tmp_path / str(step) / BOOK.name))
        writes = count()
        lake = tmp_path / str(step) / "far"
        with patch.object(archiver, "SEGMENT_BYTES", 60_000), closing(own.store):
            with (
                patch.multiple(FolderStore, put=failing(FolderStore.put), delete=failing(FolderStore.delete)),
                patch.object(ParquetTier, "add_segment", failing(ParquetTier.add_segment)),
                patch.object(Database, "query", failing(Database.query)),
                suppress(OSError),
                own.store.owned(),
            ):
                archive(rig, lake, own)
            assert rows(own.store) == before
            with own.store.owned():
                archive(rig, lake, own)
            assert not [*own.store.archived.lake.local.list("")]
        results.append((in_sqlite(own.store), {x.parts[-2:]: x.read_bytes() for x in lake.rglob("*.*")}))
        if next(writes) <= step:
            break
    assert len(results) > 30
    assert all(each == results[-1] for each in results)


@pytest.mark.parametrize("fault", ["is missing", "has been changed"])
def test_the_audit_covers_the_parts_and_a_bad_one_is_named(rig: Rig, tmp_path: Path, fault: str) -> None:
    archive(rig)
    rig.audit(tmp_path / "run")
    assert quorum("why", BOOK.name).code == 0
    part = min((rig.log.store.folder / "lake" / JOURNAL).iterdir())
    part.unlink() if fault == "is missing" else part.write_bytes(part.read_bytes()[:-1])
    for command in ("export", "backup"):
        result = quorum("books", command, BOOK.name, "--out", tmp_path / command)
        assert result.code == 3
        assert f"{part}: this part of the log {fault}" in " ".join(result.err.split())


def test_parts_wait_on_the_disk_while_s3_is_down(rig: Rig, s3_lake: str, tmp_path: Path) -> None:
    turns = EmbeddedArchiver(rig.log, lambda: rig.now, s3_lake).turns()
    with patch.object(S3Store, "put", side_effect=StoreError("S3 is down")):
        for _ in range(2):
            assert archiver.RETRY_S in turns
    assert sum("S3 is down" in each.text for each in rig.events(AlertRaised)) == 1
    before = rows(rig.log.store)
    archive(rig, s3_lake)
    assert not [*rig.log.store.archived.lake.local.list("")]
    assert rows(rig.log.store) == before
    rig.audit(tmp_path / "run")


def shown(follower: TimelineFollower) -> list[object]:
    timeline = follower.timelines[BOOK.name]
    state = timeline.state_at(timeline.last_seq)
    orders = timeline.of(OrderRequested)
    found = [(timeline.get(each.id), timeline.answers_to(each.id)) for each in orders]
    return [state.status, state.seq, state.equity, state.orders, found, follower.orders[BOOK.name].page(0, 999)]


def test_a_start_reads_no_part_and_shows_what_a_reader_of_everything_does(rig: Rig) -> None:
    with closing(rig.log.follower(5)) as follower:
        follower.catch_up()
        for second in range(58):
            if second == 20:
                rig.command(BookPaused)
            rig.trade(1)
            follower.apply(follower.poll())
    with rig.log.watcher() as watcher:
        view = watcher.overview.books[BOOK.name]
    archive(rig)
    with patch.object(Lake, "read", side_effect=LogError("S3 is down")) as read:
        with rig.log.watcher() as watcher:
            assert vars(watcher.overview.books[BOOK.name].projection) == vars(view.projection)
            assert watcher.overview.books[BOOK.name].commanded_status == "paused"
        rig.restart()
        rig.trade(2)
        assert len([*rig.log.newest_in_streams([(TradeTicked, BTC)])]) == store.PAGE_ROWS
        with closing(rig.log.follower(5)) as follower:
            follower.catch_up()
            found = shown(follower)
    assert not read.called
    with patch.object(log, "MIN_WINDOW", 9_999), closing(EmbeddedFollower(rig.log.store, 9_999)) as whole:
        whole.catch_up()
    assert found == shown(whole)
    assert found[-1] == rig.events(Event, ORDERS)
    for name in ("timeline", "decisions.sqlite"):
        (rig.log.store.folder / "cache" / name).write_bytes(b"rot")
        with closing(rig.log.follower(5)) as follower:
            follower.catch_up()
            assert shown(follower) == found


def test_a_book_continues_from_a_backup_that_was_made_while_it_traded(rig: Rig, tmp_path: Path) -> None:
    def copy_and_go_on(source: Database, path: Path) -> None:
        copy_to(source, path)
        rig.trade(60)
        archive(rig, tmp_path / "far")  # takes away the files that the copy lists

    out = tmp_path / "backup"
    copy_to = Database.copy_to
    assert quorum("books", "backup", BOOK.name, "--out", out).code == 0
    archive(rig)
    before = rows(rig.log.store)
    decided = rig.host.trading.desk.progress_report()
    with patch.object(Database, "copy_to", copy_and_go_on):
        assert quorum("books", "backup", BOOK.name, "--out", out).code == 0
    rig.log.store.close()
    rmtree(rig.log.where)
    (lost,) = (tmp_path / "far" / BOOK.name).iterdir()
    rmtree(lost)
    restored = EmbeddedLog(copytree(out, rig.log.store.folder))
    with closing(restored.store), restored.store.owned():
        assert rows(restored.store) == before
        again = Rig(restored, rig.now)
        assert again.host.trading.desk.progress_report() == decided
        again._numbers = rig._numbers
        again.trade(30)
        assert again.host.trading.desk.orders > decided.orders
        archive(again, tmp_path / "far")
        again.audit(tmp_path / "run")
    assert not lost.exists()
    for taken in (restored.where, tmp_path / "run", out):
        assert "no unused backup" in quorum("books", "backup", BOOK.name, "--out", taken).err


@pytest.mark.slow
def test_the_writers_process_gives_the_same_files_or_its_reason(rig: Rig) -> None:
    assert write_in_child(rig.log.store, 1, 99) == write_segment(rig.log.store, 1, 99)
    archive(rig)
    with pytest.raises(LogError, match="from 1 on have already been archived"):
        write_in_child(rig.log.store, 1, 99)
