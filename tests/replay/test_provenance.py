"""A log names the code that wrote it, and an audit with other code says so first."""

import json
import runpy
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.replay.audit.software import compare_software
from quorum.replay.provenance import Provenance, this_provenance
from quorum.schemas.codec import encode
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.agents.builders import T0
from tests.support.architecture.tree import ROOT
from tests.support.cli.commands import quorum

COMMIT = "1f" * 20


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    out = tmp_path_factory.mktemp("run")
    assert quorum("replay", ROOT / "tests/golden/session/book.yaml", "--out", out, "--no-report").code == 0
    return out


@pytest.fixture
def run(original: Path, tmp_path: Path) -> Path:
    return shutil.copytree(original, tmp_path / "run")


def test_the_same_code_is_not_remarked_on_whatever_its_commit(run: Path) -> None:
    assert Provenance.read(run) == this_provenance()
    replace(this_provenance(), commit=COMMIT).write(run)
    assert "every byte equal" in quorum("audit", run).out.splitlines()[0]


@pytest.mark.parametrize("code", [0, 1])
def test_other_code_is_named_first_whether_or_not_the_log_is_equal(run: Path, code: int) -> None:
    replace(this_provenance(), version="0.1.9", code_sha256="ab" * 32, commit=COMMIT).write(run)
    if code:
        (run / "log/orders.jsonl").write_bytes(b"")
    text = quorum("audit", run)
    as_json = quorum("audit", run, "--json")
    first = text.out.splitlines()[0]
    document = json.loads(as_json.out)
    assert first.startswith("OTHER CODE: this log was written by Quorum 0.1.9 (abababab, commit 1f1f1f1f1f1f), whose")
    assert f"`git checkout {COMMIT} && make setup`" in first
    assert (next(iter(document)), document["software"]["notice"]) == ("software", first)
    assert (text.code, as_json.code, bool(document["error"])) == (code, code, bool(code))


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"replay_sha256": "0"}, "whose backtesting code differs"),
        ({"environment": {"Python": "3.9"}}, f"with Python 3.9 instead of 3.{sys.version_info.minor}"),
        ({"environment": {"numpy": "1.0"}}, "with numpy 1.0 instead of"),
        ({"code_sha256": "0", "commit": f"{COMMIT}-dirty"}, f"{COMMIT} && make setup`, and ask its author"),
        ({"code_sha256": "0", "commit": "main; rm -r .", "version": "a\nb"}, "Quorum a b (0, commit unknown)"),
    ],
)
def test_the_notice_says_what_differs(tmp_path: Path, fields: dict[str, Any], said: str) -> None:
    replace(this_provenance(), **fields).write(tmp_path)
    assert said in compare_software(tmp_path).notice


def test_a_live_log_names_the_code_of_each_upgrade(tmp_path: Path) -> None:
    own = BookRunner("btc").software_event(T0)
    books = tmp_path / "log/books.jsonl"
    books.parent.mkdir()
    assert compare_software(tmp_path).notice.startswith("UNKNOWN CODE")
    books.write_bytes(encode(own) + b"\n")
    assert not compare_software(tmp_path).notice
    books.write_bytes(encode(own) + b"\n" + encode(replace(own, seq=9, code_sha256="0", commit=COMMIT)) + b"\n")
    found = compare_software(tmp_path)
    assert [each.commit for each in found.written_by] == [this_provenance().commit, COMMIT]
    assert found.notice.startswith("OTHER CODE: part of this log")


def test_a_checkout_and_its_archive_know_their_commit(tmp_path: Path) -> None:
    def git(*arguments: str) -> str:
        identity = "-c", "user.name=Ann", "-c", "user.email=ann@example.org", "-c", "commit.gpgSign=false"
        return subprocess.check_output(["git", *identity, *arguments], cwd=tmp_path, text=True).strip()

    def commit_in(folder: Path) -> str:
        return str(runpy.run_path(str(folder / "replay/commit.py"))["this_commit"]())

    (tmp_path / "replay").mkdir()
    for name in (".gitattributes", "replay/commit.py"):
        shutil.copyfile(ROOT / name, tmp_path / name)
    (tmp_path / "replay/commit.txt").write_text("$Format:%H$\n", "utf-8")
    assert commit_in(tmp_path) == ""
    git("init")
    git("add", ".")
    git("commit", "--message", "first")
    git("archive", "--output", "source.zip", "HEAD")
    shutil.unpack_archive(tmp_path / "source.zip", tmp_path / "unpacked")
    assert commit_in(tmp_path) == commit_in(tmp_path / "unpacked") == git("rev-parse", "HEAD")
    (tmp_path / "replay/new.py").touch()
    assert commit_in(tmp_path) == git("rev-parse", "HEAD") + "-dirty"
