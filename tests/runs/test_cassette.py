"""A cassette on disk loses nothing that was written, and reports damage as an error with its position."""

import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.runs import cassette as files
from quorum.runs.cassette import CassetteWriter, RunMark, is_cassette, read_cassette, read_entries
from quorum.schemas.base import Event
from quorum.schemas.errors import ArchiveError, RefusedError
from tests.support.connectors.models.calls import ended, started
from tests.support.replay.gateway import request, verdict

ROOT = Path(__file__).parents[2]
FIRST = "00000001.cassette"


def write(root: Path, *events: Event, run: str = "r") -> Path:
    with CassetteWriter(root, run) as writer:
        for event in events:
            writer.append(event)
    return root


def three(root: Path) -> Path:
    """Write a call and its answer, and return the file."""
    write(root, started("a", "0.5"), ended("a", "0.1"), verdict(request()))
    return root / FIRST


def test_reads_entries_in_order_across_files(tmp_path: Path) -> None:
    first = [started("a", "0.5"), ended("a", "0.1")]
    write(tmp_path, *first)
    write(tmp_path, verdict(request()), run="s")
    assert [event for _, event in read_cassette(tmp_path)] == [*first, verdict(request())]
    assert [(entry.run, type(entry.what) is RunMark) for entry in read_entries(tmp_path)] == [
        ("r", True),
        ("r", False),
        ("r", False),
        ("s", True),
        ("s", False),
    ]
    assert is_cassette(tmp_path)
    assert len(RecordedVerdicts.load(tmp_path)) == 1


def test_an_empty_recording_leaves_no_file(tmp_path: Path) -> None:
    write(tmp_path / "new")
    assert not is_cassette(tmp_path / "new")
    assert not list(read_cassette(tmp_path / "nowhere"))


def test_only_one_process_can_record_at_a_time(tmp_path: Path) -> None:
    with CassetteWriter(tmp_path, "r"), pytest.raises(ArchiveError, match="another process is recording"):
        CassetteWriter(tmp_path, "s")
    CassetteWriter(tmp_path, "s").close()


@settings(max_examples=60, deadline=None)
@given(data=st.data())
def test_detects_any_changed_byte(data: st.DataObject, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Any changed byte raises an error, and never changes or hides an answer."""
    root = tmp_path_factory.mktemp("cassette")
    path = three(root)
    content = path.read_bytes()
    at = data.draw(st.integers(0, len(content) - 1))
    byte = data.draw(st.integers(0, 255).filter(lambda value: value != content[at]))
    path.write_bytes(content[:at] + bytes([byte]) + content[at + 1 :])
    with pytest.raises(ArchiveError, match=rf"{FIRST}, line \d: invalid entry"):
        list(read_cassette(root))


@pytest.mark.parametrize("line", [0, 1, 2])
def test_detects_removed_and_moved_lines(line: int, tmp_path: Path) -> None:
    path = three(tmp_path)
    lines = path.read_bytes().splitlines(keepends=True)
    for changed in (
        lines[:line] + lines[line + 1 :],
        [*lines[:line], lines[line + 1], lines[line], *lines[line + 2 :]],
    ):
        path.write_bytes(b"".join(changed))
        with pytest.raises(ArchiveError, match="the checksum does not match this line and those before it"):
            list(read_cassette(tmp_path))


@pytest.mark.slow
def test_ignores_an_unfinished_last_line(tmp_path: Path) -> None:
    path = three(tmp_path)
    content = path.read_bytes()
    ends = [n for n, byte in enumerate(content, start=1) if byte == 0x0A]
    for cut in range(ends[2] + 1, len(content)):
        path.write_bytes(content[:cut])
        events = [event for _, event in read_cassette(tmp_path)]
        assert events[:2] == [started("a", "0.5"), ended("a", "0.1")]
        assert len(events) == (3 if cut == len(content) - 1 else 2)  # complete except for its line break
    path.write_bytes(content[: ends[2] + 10])
    write(tmp_path, verdict(request(1)))  # in another file; the unfinished line stays
    assert [event for _, event in read_cassette(tmp_path)][2:] == [verdict(request(1))]


def test_writes_nothing_after_a_failed_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "full").touch()
    opened = (tmp_path / "full").open("rb")

    class Full:
        name = "full"

        def write(self, data: memoryview) -> int:
            raise OSError(28, "No space left on device")

        def fileno(self) -> int:
            return opened.fileno()

        def close(self) -> None:
            opened.close()

    with CassetteWriter(tmp_path, "r") as writer:
        writer.append(started("a", "0.5"))
        assert writer._file is not None
        writer._file.close()
        monkeypatch.setattr(writer, "_file", Full())
        for _ in range(2):
            with pytest.raises(ArchiveError, match="No space left"):
                writer.append(ended("a", "0.1"))
            monkeypatch.setattr(writer, "_file", Full())
    assert len(list(read_cassette(tmp_path))) == 1


def test_rejects_an_entry_that_could_not_be_read_back(tmp_path: Path) -> None:
    with CassetteWriter(tmp_path, "r") as writer:
        with pytest.raises(RefusedError):
            writer.append(verdict(request(), reasoning="\x00"))
        writer.append(verdict(request()))
    assert len(RecordedVerdicts.load(tmp_path)) == 1


def test_concurrent_threads_write_complete_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "SYNC_EVERY_S", 0.01)
    with CassetteWriter(tmp_path, "r") as writer:

        def work(number: int) -> None:
            for turn in range(10):
                writer.append(started(f"{number}/{turn}", "0.5"))

        threads = [threading.Thread(target=work, args=(number,)) for number in range(50)]
        for each in threads:
            each.start()
        for each in threads:
            each.join()
    assert len({event.id for _, event in read_cassette(tmp_path)}) == 500


KILLED = """
import sys
from pathlib import Path
from quorum.runs.cassette import CassetteWriter
from tests.connectors.test_budget import started
writer = CassetteWriter(Path(sys.argv[1]), "r")
for n in range(1_000_000):
    writer.append(started(str(n), "0.5"))
    print(n, flush=True)
"""


@pytest.mark.slow
def test_a_killed_process_loses_no_written_entries(tmp_path: Path) -> None:
    process = subprocess.Popen([sys.executable, "-c", KILLED, tmp_path], cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    seen = [int(process.stdout.readline()) for _ in range(200)]
    os.kill(process.pid, signal.SIGKILL)
    seen += [int(line) for line in process.stdout.read().split("\n")[:-1]]
    process.stdout.close()
    process.wait()
    recorded = [int(event.id) for _, event in read_cassette(tmp_path)]
    assert recorded[: len(seen)] == seen
    assert len(recorded) - len(seen) <= 1
    write(tmp_path, verdict(request()))  # the killed process no longer holds the lock
