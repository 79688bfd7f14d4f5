"""The audit of a live session applies quiet ticks in bulk, and finds what it would find one record at a time."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from quorum.agents.running import RunningBook
from quorum.files import size_limits
from quorum.lake.reading.session import read_session
from quorum.replay.audit import journal, live
from quorum.replay.audit.run import audit
from quorum.replay.code_version import this_software
from quorum.schemas.base import NS_PER_MS, NS_PER_S, Event
from quorum.schemas.codec import decode, decode_canonical_lines, encode_lines
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.market import TradeTicked
from quorum.streams.ops.export import export
from quorum.streams.workers.desk import book_runner
from tests.support.cli.commands import CommandResult, quorum
from tests.support.replay.forging import seal
from tests.support.streams.lake_sessions import NAME, cluster_lake, succeed, topics_of
from tests.support.streams.transports.embedded.rig import Rig, running

pytestmark = pytest.mark.slow

RUN_TICKS = 200
"""Number of ticks in a quiet run. They all belong to one bar."""


def send_quiet_run(rig: Rig) -> TradeTicked:
    """Send many trades at one price, and return the journal record of the middle one."""
    first = rig.tick()
    for _ in range(RUN_TICKS):
        rig.now += NS_PER_MS
        rig.send(replace(first, **rig.stamp()))
    rig.settle()
    return rig.entries(TradeTicked)[-RUN_TICKS // 2]


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as rig:
        rig.trade(20)
        yield rig


@contextmanager
def processed_seqs() -> Iterator[list[int]]:
    """Collect the `seq` of each record that a desk processes by itself, and not in bulk."""
    seqs: list[int] = []
    process = RunningBook.process

    def note_and_process(book: RunningBook, record: Event) -> list[Event]:
        seqs.append(record.seq)
        return process(book, record)

    with patch.object(RunningBook, "process", note_and_process):
        yield seqs


@contextmanager
def one_record_at_a_time() -> Iterator[None]:
    """Let the audit process every record by itself, and reuse nothing."""
    with (
        patch.object(journal, "BATCH_RECORDS", 1),
        patch.object(journal, "decode_canonical_lines", return_value=None),
        patch.object(live.RebuiltSpan, "covers", return_value=False),
    ):
        yield


def finding(source: Path) -> CommandResult:
    """Return what `quorum audit` says, without the random names of temporary folders."""
    result = quorum("audit", source)
    return result._replace(err=re.sub(r"quorum-lake-\w+", "", result.err))


CHANGES: dict[str, Callable[[TradeTicked], list[Event]]] = {
    "higher": lambda tick: [replace(tick, price=tick.price + 5)],
    "lower": lambda tick: [replace(tick, price=tick.price - 5)],
    "later": lambda tick: [replace(tick, observed_at=tick.observed_at + 60 * NS_PER_S)],
    "invalid": lambda tick: [replace(tick, price=-tick.price)],
    "renumbered": lambda tick: [replace(tick, seq=tick.seq + 1)],
    "missing": lambda _: [],
    "repeated": lambda tick: [tick, tick],
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_changed_tick_in_the_middle_of_a_quiet_run_is_found(rig: Rig, change: str, tmp_path: Path) -> None:
    tick = send_quiet_run(rig)
    rig.trade(50)
    run = tmp_path / "run"
    export(rig.log, NAME, run)
    with processed_seqs() as seqs:
        audit(run)
    assert tick.seq not in seqs

    topics = topics_of(rig)
    topics["journal"][tick.seq - 1 : tick.seq] = CHANGES[change](tick)
    (run / "log/journal.jsonl").write_bytes(encode_lines(topics["journal"]))
    seal(run)
    for source in (run, cluster_lake(tmp_path / "lake", topics)):
        in_bulk = finding(source)
        assert "every byte equal" not in in_bulk.out
        with one_record_at_a_time():
            assert finding(source) == in_bulk


def test_the_records_before_an_invalid_one_of_their_batch_are_checked(rig: Rig, tmp_path: Path) -> None:
    rig.trade(50)
    export(rig.log, NAME, tmp_path)
    with (tmp_path / "log/journal.jsonl").open("ab") as file:
        file.write(b"no event\n")
    count = len(rig.entries(Event))
    with processed_seqs() as seqs, pytest.raises(QuorumError, match=f"journal.jsonl:{count + 1}: .*not JSON"):
        audit(tmp_path)
    assert max(seqs) == count


def test_a_lake_ends_at_the_quiet_tick_before_a_record_that_stops_the_desk(rig: Rig, tmp_path: Path) -> None:
    rig.trade(50)
    topics = topics_of(rig)
    tick = rig.entries(TradeTicked)[-1]

    # The live desk has reached none of these records.
    last = topics["journal"][-1]
    times = {"occurred_at": last.observed_at, "observed_at": last.observed_at}
    ticks = [replace(tick, id=f"more-{n}", seq=last.seq + n, **times) for n in range(1, RUN_TICKS)]
    unreadable = replace(topics["journal"][0], id="unreadable", seq=last.seq + RUN_TICKS, settings="{}", **times)
    lake = cluster_lake(tmp_path / "lake", topics | {"journal": [*topics["journal"], *ticks, unreadable]})
    assert read_session(str(lake), NAME, tmp_path / "run").extent.last.seq == ticks[-1].seq


def test_a_lake_that_is_cut_has_the_files_of_an_export_up_to_there(rig: Rig, tmp_path: Path) -> None:
    send_quiet_run(rig)
    rig.trade(50)
    topics = topics_of(rig)
    lake = cluster_lake(tmp_path / "lake", topics | {"orders": topics["orders"][:1]})
    session = read_session(str(lake), NAME, tmp_path / "archived")
    assert session.exported == export(rig.log, NAME, tmp_path / "direct", last=topics["orders"][1].seq - 1)
    assert (tmp_path / "archived/book.json").read_bytes() == (tmp_path / "direct/book.json").read_bytes()


def test_each_record_is_validated_and_decided_once_across_an_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    software = [replace(this_software(), code_sha256="0" * 64)]
    monkeypatch.setattr(book_runner, "this_software", lambda: software[-1])
    with running() as rig:
        rig.trade(70)
        software.append(this_software())
        rig.restart()
        tick = send_quiet_run(rig)
        rig.trade(20)
        topics = topics_of(rig)
        export(rig.log, NAME, tmp_path / "run")

    for source in (tmp_path / "run", cluster_lake(tmp_path / "lake", topics)):
        with (
            patch.object(live, "_rerun"),  # the strategy has a desk of its own
            patch.object(size_limits, "BLOCK_BYTES", 1),  # nothing is read ahead
            patch.object(journal, "decode_canonical_lines", wraps=decode_canonical_lines) as in_bulk,
            patch.object(journal, "decode", wraps=decode) as singly,
            processed_seqs() as seqs,
        ):
            assert "every byte equal" in succeed("audit", source)
        line_count = singly.call_count + sum(call.args[0].count(b"\n") for call in in_bulk.call_args_list)
        assert line_count == len(topics["journal"]) + 1  # the first record says whether it has the settings
        assert len(seqs) == len(set(seqs))
        assert tick.seq not in seqs
