"""`quorum ops lake`: output and exit codes."""

import shutil
from pathlib import Path

import pytest

from quorum.connectors.store.protocol import FolderStore
from tests.support.cli.commands import quorum, refusal
from tests.support.lake.lakes import small_lake


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> str:
    return small_lake(tmp_path_factory.mktemp("lake")).where


@pytest.fixture
def lake(original: str, tmp_path: Path) -> FolderStore:
    return FolderStore(Path(shutil.copytree(original, tmp_path / "lake")))


def test_verify_passes_an_intact_lake_and_saves_its_heads(lake: FolderStore, tmp_path: Path) -> None:
    heads = tmp_path / "heads.json"
    result = quorum("ops", "lake", "verify", lake.where, "--deep", "--save-heads", heads)
    assert (result.code, result.err) == (0, "")
    assert result.out.startswith("intact: 13 segments, 117 records, 60 files, ")
    assert "save the heads elsewhere" in result.out
    again = quorum("ops", "lake", "verify", lake.where, "--heads", heads, "--topic", "ticks")
    assert (again.code, again.out.count("\n")) == (0, 1)


def test_verify_names_a_missing_segment_and_exits_1(lake: FolderStore) -> None:
    lake.delete("manifests/ticks/0000/00000000000000000010.json")
    result = quorum("ops", "lake", "verify", lake.where)
    assert result.code == 1
    assert "ticks/0 [10, 20): is missing\n" in result.out
    assert "NOT intact: " in result.out
    assert not quorum("ops", "lake", "verify", lake.where, "--topic", "control").code


def test_verify_fails_if_a_saved_head_is_not_in_the_chain(lake: FolderStore) -> None:
    result = quorum("ops", "lake", "verify", lake.where, "--head", "ticks/0=00ff")
    assert result.code == 1
    assert "ticks/0: the head 00ff… that you saved is not in the chain" in result.out


def test_a_compacted_lake_still_verifies(lake: FolderStore) -> None:
    assert quorum("ops", "lake", "compact", lake.where).out.endswith(": 32 files merged into 16\n")
    assert quorum("ops", "lake", "compact", lake.where).out.endswith(": 0 files merged into 0\n")
    assert quorum("ops", "lake", "verify", lake.where, "--deep").code == 0


def test_status_lists_every_topic(lake: FolderStore) -> None:
    rows = map(str.split, quorum("ops", "lake", "status", lake.where).out.rpartition("─")[2].strip().splitlines())
    shown = {row[0]: row[1:5] for row in rows}
    assert shown == {
        "control": ["1", "3", "27", "9"],
        "journal": ["1", "3", "27", "18"],
        "ticks": ["2", "7", "63", "33"],
    }


@pytest.mark.parametrize("topics", [[], ["--topic", "fills", "--topic", "orders"]])
def test_only_fills_can_be_restored_without_a_lake(topics: list[str]) -> None:
    ended = quorum("ops", "lake", "restore", *topics)
    assert (ended.code, "name the lake" in ended.err) == (2, True)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["verify", "--head", "ticks"], "write TOPIC/PARTITION=SHA"),
        (["verify", "--heads", "none.json"], "is not a file written by --save-heads"),
        (["verify", "--topic", "tocks"], "contains no topic 'tocks'; it has control, journal, ticks"),
        (["status", "--topic", "tocks"], "contains no topic 'tocks'"),
        (["compact", "--before", "soon"], "is not a date or time"),
    ],
)
def test_rejects_a_bad_option_in_one_sentence(lake: FolderStore, arguments: list[str], error: str) -> None:
    command, *rest = arguments
    assert error in refusal("ops", "lake", command, lake.where, *rest)


def test_rejects_a_folder_that_is_not_a_lake(tmp_path: Path) -> None:
    assert "is not a lake: it contains no manifests" in refusal("ops", "lake", "verify", tmp_path)


def test_setup_writes_the_policy(tmp_path: Path) -> None:
    assert quorum("ops", "lake", "setup", tmp_path).code == 0
    assert (tmp_path / "lake.json").is_file()
