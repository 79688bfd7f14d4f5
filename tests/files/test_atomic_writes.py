"""A file is replaced only once its new content is complete."""

from pathlib import Path

import pytest

from quorum.files.atomic_writes import atomic_write


def fill_the_disk(path: Path) -> None:
    with atomic_write(path) as part:
        part.write_text("ha", encoding="utf-8")
        raise OSError("full")


def test_a_failed_write_keeps_the_old_file_and_leaves_no_other(tmp_path: Path) -> None:
    path = tmp_path / "a.csv"
    with atomic_write(path) as part:
        part.write_text("whole", encoding="utf-8")
    with pytest.raises(OSError, match="full"):
        fill_the_disk(path)
    assert [each.name for each in path.parent.iterdir()] == ["a.csv"]
    assert path.read_text(encoding="utf-8") == "whole"


def test_replaces_a_symlink_and_writes_directly_to_a_device(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("old", encoding="utf-8")
    (tmp_path / "link").symlink_to("a")
    (tmp_path / ".link.part").symlink_to("a")
    with atomic_write(tmp_path / "link") as part:
        part.write_text("new", encoding="utf-8")
    assert [(tmp_path / name).read_text(encoding="utf-8") for name in ("a", "link")] == ["old", "new"]
    with atomic_write(Path("/dev/null")) as part:
        assert part == Path("/dev/null")
