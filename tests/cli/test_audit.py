"""`quorum audit`: proving a run from its own log, and reporting the first difference."""

import re
import shutil
from pathlib import Path

import pytest

from quorum.replay.provenance import this_provenance
from tests.support.cli.commands import EXAMPLES, SESSION, quorum, refusal
from tests.support.cli.markets import dates, import_text, write_book


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """Return a copy of the golden session that a test may tamper with."""
    session = Path(shutil.copytree(SESSION, tmp_path / "session"))
    this_provenance().write(session)
    return session


def test_audit_proves_the_golden_session(copy: Path) -> None:
    result = quorum("audit", copy, "--archive", copy / "archive")
    assert (result.code, result.err) == (0, "")
    first, *listed = result.out.splitlines()
    assert re.fullmatch(
        rf"{copy}: \d+ derived events rebuilt from 228 market events and \d+ journal records, every byte equal", first
    )
    assert (listed[0], "taken on trust:" in listed) == ("proven:", True)


def test_a_run_on_several_adjusted_files_passes_from_any_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids = [f"{name}/USD@x" for name in "FEDCBA"]
    rows = "".join(f"{day},50,51,49,50,{40 + n},9000\n" for n, day in enumerate(dates("2024-04-01", 5)))
    for each in ids:
        import_text(tmp_path, each, f"Date,Open,High,Low,Close,Adj Close,Volume\n{rows}")
    monkeypatch.chdir(tmp_path)
    assert quorum("replay", write_book(Path(), ids), "--out", "run").code == 0
    assert quorum("audit", "run").code == 0
    monkeypatch.chdir("run")
    assert quorum("audit", ".").code == 0


@pytest.mark.parametrize(
    ("file", "old", "new", "error"),
    [
        ("orders.jsonl", '"quantity":"', '"quantity":"9', r"orders\.jsonl differs at journal record \d+"),
        ("orders.jsonl", '"quantity":"', '"quantity":"9', r'.* \{"quantity":"9([\d.]+)"\}, .* \{"quantity":"\1"\}$'),
        ("orders.jsonl", '"quantity":"', '"quantity":', r"orders\.jsonl differs at journal record \d+"),
        ("journal.jsonl", '"action":"BUY"', '"action":"SELL"', r"journal\.jsonl differs at journal record \d+"),
        ("signals.jsonl", '{"type"', '{ "type"', r"signals\.jsonl differs at journal record \d+"),
    ],
)
def test_a_tampered_log_exits_1_and_names_the_first_difference(
    file: str, old: str, new: str, error: str, copy: Path
) -> None:
    path = copy / "log" / file
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new, 1))
    result = quorum("audit", copy, "--archive", copy / "archive")
    assert (result.code, result.out) == (1, "")
    assert result.err.count("\n") == 1
    assert re.match(f"quorum: {error}", result.err)


@pytest.mark.slow
def test_auditing_against_a_different_archive_exits_1(tmp_path: Path) -> None:
    book = EXAMPLES / "btc.yaml"
    assert quorum("replay", book, "--to", "2024-01-02T02", "--out", tmp_path / "run", "--no-report").code == 0
    shorter = tmp_path / "archive"
    for part in ("bars/year=2024/month=01/day=01", "tweets", "news"):
        shutil.copytree(EXAMPLES / "archive" / part, shorter / part)
    result = quorum("audit", tmp_path / "run", "--archive", shorter)
    assert result.code == 1
    assert "the one that was replayed" in result.err


def test_rejects_a_missing_run_or_archive(copy: Path, tmp_path: Path) -> None:
    archive = copy / "archive"
    assert "none: is not the folder of a run" in refusal("audit", tmp_path / "none", "--archive", archive)
    assert "archive: is not the folder of a run" in refusal("audit", archive, "--archive", archive)
    assert "none: no such archive" in refusal("audit", copy, "--archive", tmp_path / "none")


def test_rejects_a_run_with_a_missing_or_truncated_file(copy: Path) -> None:
    args = ("audit", copy, "--archive", copy / "archive")
    journal = copy / "log" / "journal.jsonl"
    content = journal.read_bytes()
    journal.write_bytes(content[:-20])
    assert refusal(*args).startswith(f"{journal}: its last line is not a journal record")
    journal.write_bytes(content)
    (copy / "log" / "orders.jsonl").unlink()
    assert "orders.jsonl: missing" in refusal(*args)
    (copy / "log" / "orders.jsonl").touch()
    journal.unlink()
    assert "journal.jsonl: missing" in refusal(*args)
    (copy / "book.json").write_text("{")
    assert refusal(*args).startswith(f"{copy / 'book.json'}: not a valid book")


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", ["pair", "btc"])
@pytest.mark.slow
def test_audit_takes_the_replay_options_from_the_run(name: str, tmp_path: Path) -> None:
    book = EXAMPLES / f"{name}.yaml"
    span = ("--from", "2024-01-01T06", "--to", "2024-01-01T20")
    assert quorum("replay", book, "--to", "2024-01-02", "--out", tmp_path / "first").code == 0
    assert quorum("replay", book, *span, "--verdicts", tmp_path / "first", "--out", tmp_path / "second").code == 0
    for run in ("first", "second"):
        result = quorum("audit", tmp_path / run)
        assert (result.code, result.err) == (0, "")
        assert "report.html\ntaken on trust:\n" in result.out
