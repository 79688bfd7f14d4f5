"""The log: same bytes and digest for any block size, no writes after a gap, and errors that reach the caller."""

import errno
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path

import pytest

from quorum.runs import log as log_module
from quorum.runs.log import DECISION_TOPICS, JOURNAL, DecisionLog, FileLog, Log, NoLog, open_log
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted, encode_lines
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.topics import TOPIC_OF
from tests.support.replay.memorylog import MemoryLog

GOLDEN = Path(__file__).parents[1] / "golden" / "session" / "log"
EVENTS = sorted(
    (
        (path.stem, decode_trusted(line))
        for path in sorted(GOLDEN.glob("*.jsonl"))
        for line in path.read_bytes().splitlines()
    ),
    key=lambda entry: (entry[1].seq, entry[0] != JOURNAL),
)


def feed(log: Log, events: list[tuple[str, Event]] = EVENTS) -> None:
    for file, event in events:
        (log.journal if file == JOURNAL else log.derived)(event)


@pytest.mark.parametrize("batch_events", [1, 7, 4096])
def test_batch_size_does_not_change_the_log_or_its_digest(
    batch_events: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_module, "BATCH_EVENTS", batch_events)
    log = FileLog(tmp_path)
    memory = MemoryLog()
    feed(log)
    feed(memory)
    assert log.close() == memory.sha256() == sha256((GOLDEN / "SHA256SUMS").read_bytes()).hexdigest()
    assert {p.name: p.read_bytes() for p in log.root.iterdir()} == {p.name: p.read_bytes() for p in GOLDEN.iterdir()}


def test_batches_end_with_an_entry_and_are_written_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "BATCH_EVENTS", 2)
    log = FileLog(tmp_path)
    seqs = [0]

    def follow(batch: Mapping[str, list[Event]]) -> None:
        new = sorted(event.seq for events in batch.values() for event in events)
        assert new[0] > seqs[-1]
        assert (log.root / "orders.jsonl").read_bytes().endswith(encode_lines(batch["orders"]))
        seqs.extend(new)

    log.follow = follow
    feed(log)
    log.close()
    assert seqs[1:] == [event.seq for _, event in EVENTS]


def test_a_full_disk_raises_and_stops_all_further_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "BATCH_EVENTS", 1)
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / "journal.jsonl").symlink_to("/dev/full")
    log = FileLog(tmp_path)
    with pytest.raises(OSError, match="No space left on device") as raised:
        feed(log, EVENTS * 50)
    assert (raised.value.errno, raised.value.filename) == (errno.ENOSPC, str(tmp_path / "log" / "journal.jsonl"))
    written = {path: path.read_bytes() for path in (tmp_path / "log").glob("[!j]*.jsonl")}
    with pytest.raises(OSError, match="No space left on device"):
        feed(log, EVENTS * 50)
    with pytest.raises(OSError, match="No space left on device"):
        log.close()
    assert {path: path.read_bytes() for path in written} == written
    assert not (tmp_path / "log" / "SHA256SUMS").exists()


def test_a_full_disk_raises_on_close(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "BATCH_EVENTS", len(EVENTS))
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / "orders.jsonl").symlink_to("/dev/full")
    log = FileLog(tmp_path)
    feed(log)
    with pytest.raises(OSError, match="No space left on device"):
        log.close()


def test_a_decision_log_matches_the_decisions_of_a_full_log(tmp_path: Path) -> None:
    log = DecisionLog(tmp_path)
    feed(log)
    log.close()
    full = [line for path in sorted(GOLDEN.glob("*.jsonl")) for line in path.read_bytes().splitlines(keepends=True)]
    assert {path.stem for path in log.root.glob("*.jsonl")} == set(DECISION_TOPICS)
    for topic in DECISION_TOPICS:
        of_topic = [line for line in full if TOPIC_OF[type(decode_trusted(line))] == topic]
        scores = b'{"type":"OutcomeMeasured"', b'{"type":"MoveMeasured"'
        decisions = [line for line in of_topic if not line.startswith(scores)]
        assert (log.root / f"{topic}.jsonl").read_bytes() == b"".join(decisions)
    assert log.started_at == EVENTS[0][1].observed_at


def test_reads_the_fills_of_a_decision_log_like_those_of_a_journal(tmp_path: Path) -> None:
    log = DecisionLog(tmp_path)
    feed(log)
    log.close()
    fills = [event for _, event in EVENTS if isinstance(event, OrderFilled)]
    assert fills
    assert list(RunDir(tmp_path).events(JOURNAL, OrderFilled)) == fills
    assert list(RunDir(tmp_path).events(JOURNAL, ClockTicked)) == []


def test_a_disabled_log_still_counts_events(tmp_path: Path) -> None:
    log = NoLog()
    feed(log)
    assert log.close() == ""
    assert log.counts[OrderRequested] == (GOLDEN / "orders.jsonl").read_bytes().count(b'"type":"OrderRequested"')
    assert log.counts.total() == len(EVENTS)
    assert log.started_at == EVENTS[0][1].observed_at


def test_a_run_folder_reports_which_log_was_kept(tmp_path: Path) -> None:
    for mode in ("full", "decisions", "none"):
        log = open_log(tmp_path / mode, mode)
        log.close()
        assert RunDir(tmp_path / mode).log_mode() == mode
    (tmp_path / "full" / "log" / "journal.jsonl").unlink()
    assert RunDir(tmp_path / "full").log_mode() == "full", "a journal that was lost is not one that was left out"
