"""A command's output appears completely or not at all, even if it is killed or the disk is full."""

import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from quorum.books.files import load_book
from quorum.files.overwriting import WRITING
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.runs.atomic_folder import NewFolder, other_files
from quorum.schemas.errors import ArchiveError
from tests.support.cli.commands import SESSION

NAMES = ("log/a", "log/b", "figures", "page")
OLD = {"log/a": "old", "log/b": "old", "page": "old", "notes": "mine"}
NEW = {"log/a": "new", "figures": "new", "notes": "mine"}


def held(root: Path) -> dict[str, str]:
    """Return the contents of all files below a folder, by relative path."""
    return {path.relative_to(root).as_posix(): path.read_text("latin-1") for path in root.rglob("*") if path.is_file()}


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        if name != "notes":
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)


def written(out: Path) -> None:
    with NewFolder(out, NAMES) as new:
        write(new.path, NEW)
        new.publish()


def test_results_are_not_replaced_through_a_link(tmp_path: Path) -> None:
    write(tmp_path / "mine", OLD)
    (tmp_path / "received").symlink_to("mine")
    with pytest.raises(ArchiveError, match="is a link"):
        written(tmp_path / "received")
    assert set(held(tmp_path / "mine").values()) == {"old"}


@pytest.fixture
def out(tmp_path: Path) -> Path:
    """Return a folder with the output of an earlier command and a file of the user's."""
    write(tmp_path, OLD)
    (tmp_path / "notes").write_text("mine")
    return tmp_path


def test_new_output_replaces_the_old_and_keeps_other_files(out: Path) -> None:
    written(out)
    assert held(out) == NEW


def test_other_files_stay_at_any_depth(out: Path) -> None:
    mine = {"log/notes.txt": "mine", "log/old/a": "mine"}
    write(out, mine)
    written(out)
    assert held(out) == NEW | mine
    assert other_files(out, NAMES) == ["log/notes.txt", "log/old", "notes"]


def test_nothing_is_replaced_through_a_link_in_the_folder(tmp_path: Path) -> None:
    write(tmp_path / "mine", OLD)
    (tmp_path / "received").mkdir()
    (tmp_path / "received/log").symlink_to("../mine/log")
    with pytest.raises(ArchiveError, match="is a link"):
        written(tmp_path / "received")
    assert held(tmp_path / "mine/log") == {"a": "old", "b": "old"}


def test_a_failed_write_changes_nothing_and_names_the_final_path(out: Path) -> None:
    message = f"{out}/log/no/such: cannot be written: No such file or directory"
    with pytest.raises(ArchiveError, match=f"^{message}$"), NewFolder(out, NAMES) as new:
        (new.path / "log" / "no" / "such").write_text("")
    assert held(out) == OLD


def test_an_interrupted_command_removes_the_folder_it_created(tmp_path: Path) -> None:
    with suppress(KeyboardInterrupt), NewFolder(tmp_path / "run", NAMES):
        raise KeyboardInterrupt
    assert not (tmp_path / "run").exists()


def test_rejects_a_second_command_writing_to_the_same_folder(out: Path) -> None:
    with NewFolder(out, NAMES) as new:
        write(new.path, NEW)
        with pytest.raises(ArchiveError, match="another command is writing to this folder; wait until it ends"):
            written(out)
        new.publish()
    assert held(out) == NEW


@pytest.mark.parametrize("link", [WRITING, f"{WRITING}/cleared", f"{WRITING}/lock"])
def test_does_not_follow_links_in_the_working_folder(link: str, tmp_path: Path) -> None:
    away = tmp_path / "away"
    out = tmp_path / "out"
    write(away, {"new/a": "mine", "lock": "mine"})
    (out / link).parent.mkdir(parents=True)
    (out / link).symlink_to(away / "lock" if link.endswith("lock") else away)
    with pytest.raises(ArchiveError, match=r"\blink\b"):
        written(out)
    assert held(away) == {"new/a": "mine", "lock": "mine"}


@pytest.mark.parametrize("renames", range(8))
def test_a_killed_command_leaves_either_the_old_or_the_new_output(
    renames: int, out: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not (child := os.fork()):
        left = iter(range(renames))
        rename = Path.rename

        def killed(path: Path, target: Path) -> Path:
            if next(left, None) is None:
                os._exit(9)
            return rename(path, target)

        monkeypatch.setattr(Path, "rename", killed)
        written(out)
        os._exit(0)
    os.waitpid(child, 0)
    with suppress(KeyboardInterrupt), NewFolder(out, NAMES):
        raise KeyboardInterrupt
    assert held(out) == (OLD if renames == 0 else NEW)


@contextmanager
def full_at(size: int) -> Iterator[None]:
    """Limit files to `size` bytes, to simulate a full disk."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def replay(out: Path) -> None:
    settings = BacktestOptions(archive=SESSION / "archive", out=out)
    RunningReplay(load_book(SESSION / "book.yaml"), settings).run(lambda _: None)


@pytest.mark.slow
def test_a_full_disk_keeps_the_previous_run(tmp_path: Path) -> None:
    replay(tmp_path)
    before = held(tmp_path)
    for name in ("replay.json", "log/SHA256SUMS", "equity.parquet", "log/journal.jsonl", "report.html"):
        with pytest.raises(ArchiveError, match=f"^{tmp_path}.*: cannot be written: "), full_at(len(before[name]) // 2):
            replay(tmp_path)
        assert held(tmp_path) == before
