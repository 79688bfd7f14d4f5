"""A power cut loses all that was not synced: the contents of files, and the names in the book's folder.

The book runs in a process in which the C library reports each sync, so this tests the calls that SQLite really makes.
"""

import ctypes
import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from quorum.lake.format.embedded import StoredEvent
from quorum.schemas.base import NS_PER_S
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

SHIM = """
void (*on_sync)(int);
int fsync(int file) { if (on_sync) on_sync(file); return 0; }
int fdatasync(int file) { return fsync(file); }
"""
LOST = "a power cut has lost what others have seen"


class Disk:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._names = dict[str, int]()
        self._contents = dict[int, bytes]()
        self.images: list[dict[str, bytes]] = []
        """What a power cut would leave in the folder, after each sync."""

    def sync(self, file: int) -> None:
        path = Path(f"/proc/self/fd/{file}").readlink()
        status = os.fstat(file)
        if path == self._folder:
            self._names = {each.name: each.stat().st_ino for each in path.iterdir()}
            self._contents = {inode: data for inode, data in self._contents.items() if inode in self._names.values()}
        elif path.parent == self._folder:
            self._contents[status.st_ino] = os.pread(file, status.st_size, 0)
        else:
            return
        self.images.append({name: self._contents.get(inode, b"") for name, inode in self._names.items()})


def rows_of(log: EmbeddedLog) -> list[StoredEvent]:
    return log.store.page({topic.name: 0 for topic in TOPICS})


def after_power_cut(image: dict[str, bytes], folder: Path, now: int) -> list[StoredEvent]:
    """Return the rows that are left, and check that the book continues from them."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    for name, data in image.items():
        (folder / name).write_bytes(data)
    log = EmbeddedLog(folder)
    with closing(log.store), log.store.owned():
        rows = rows_of(log)
        rig = Rig(log, now)
        rig.settle()
        assert not rig.host.trading.desk.failure
    return rows


def trade_through_power_cuts(scratch: Path, pragma: str) -> None:
    disk = Disk(EmbeddedLog.of(BOOK.name).store.folder)
    folder = scratch / BOOK.name
    callback = ctypes.CFUNCTYPE(None, ctypes.c_int)(disk.sync)
    hook = ctypes.c_void_p.in_dll(ctypes.CDLL(None), "on_sync")
    hook.value = ctypes.cast(callback, ctypes.c_void_p).value
    with patch("quorum.streams.transports.embedded.store.CHECKPOINT_COMMITS", 4), running() as rig:
        rig.log.store.database.query(pragma)
        before: list[list[StoredEvent]] = [[], rows_of(rig.log)[:1], rows_of(rig.log)]
        while not rig.position:
            rig.tick()
            for turn in (rig.host.turn, rig.strategy.turn, rig.host.turn, rig.host.turn):
                turn()
                rig.now += NS_PER_S // 100
                left = [after_power_cut(each, folder, rig.now) for each in disk.images]
                seen = rows_of(rig.log)
                assert left[-1] == seen, LOST
                assert all(each in (*before, seen) for each in left), "half of a turn is left"
                before = [seen]
                disk.images = disk.images[-1:]
    hook.value = None


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and a C compiler")
@pytest.mark.parametrize(("pragma", "is_safe"), [("", True), ("PRAGMA synchronous = NORMAL", False)])
def test_a_power_cut_after_any_sync_loses_nothing_that_was_seen(pragma: str, is_safe: bool, tmp_path: Path) -> None:
    shim = tmp_path / "shim.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", shim], input=SHIM, text=True, check=True)
    done = subprocess.run(
        [sys.executable, "-m", "tests.streams.transports.embedded.test_power_cut", tmp_path / "cut", pragma],
        cwd=Path(__file__).parents[4],
        env=os.environ | {"LD_PRELOAD": str(shim)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode == 0, LOST in done.stderr) == (is_safe, not is_safe), done.stderr


if __name__ == "__main__":
    trade_through_power_cuts(Path(sys.argv[1]), sys.argv[2])
