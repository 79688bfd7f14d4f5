"""Law: every result that replaces nothing takes an empty folder, and refuses any other content with the same code."""

from contextlib import closing
from pathlib import Path

import pytest

import quorum
from quorum.files.overwriting import overwriting
from quorum.reports.dataset import export
from quorum.streams.transports.embedded.backup import back_up
from quorum.streams.transports.embedded.store import SqliteStore
from tests.support.cli.commands import SESSION
from tests.support.error_codes import raises_code
from tests.support.research.daily_bars import walk
from tests.support.system.bugs import Bug, planted

BUGS = {"mixes-files": Bug("", 0, "files.overwriting", "path.name not in (WRITING", "path.name in (WRITING")}


def back_up_a_log(out: Path):
    with closing(SqliteStore(out.with_name("log"))) as store, store.owned():
        back_up(store, out)


WRITERS = {
    "run": lambda out: quorum.backtest(bars=walk(1, 80), rule="buy_and_hold", out=out, force=True),
    "book": lambda out: quorum.backtest(bars=walk(1, 80), rule="buy_and_hold").save_book(out),
    "dataset": lambda out: export([SESSION], out, "chat", 0.0, None, "all", ""),
    "backup": back_up_a_log,
}


def check(writer, out: Path):
    out.mkdir()
    notes = out / "notes.txt"
    notes.write_text("mine")
    with overwriting(force=True), raises_code(quorum.QuorumError, "would_overwrite", path=str(out)):
        WRITERS[writer](out)
    assert [*out.iterdir()] == [notes]

    notes.unlink()
    WRITERS[writer](out)
    assert any(out.iterdir())


@pytest.mark.parametrize("writer", WRITERS)
def test_a_result_is_never_mixed_with_other_files(writer, tmp_path):
    check(writer, tmp_path / "out")


def test_finds_a_guard_that_lets_files_mix(tmp_path):
    with planted("mixes-files", BUGS), pytest.raises(pytest.fail.Exception):
        check("dataset", tmp_path / "out")
