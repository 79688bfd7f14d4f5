"""`quorum replay`: the files that it writes, the input that it rejects, and its exit codes."""

import json
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from quorum.cli.live_connection import NOT_CLOSED, NOT_TAKEN, NOT_YET
from quorum.files.overwriting import WRITING
from quorum.runtime.crashes import CRASHED
from quorum.schemas import errors
from tests.support.cli.commands import EXAMPLES, ROOT, SESSION, quorum, refusal
from tests.support.patience import PATIENCE_S

BTC = EXAMPLES / "btc.yaml"
DAY = ("--to", "2024-01-02")
HOURS = ("--to", "2024-01-01T06")
KEPT = {"book.json", "replay.json", "software.json", "log"}
MADE = KEPT | {"summary.json", "trades.csv", "round_trips.csv", "equity.parquet", "prices.parquet", "report.html"}


def book(folder: Path, change: tuple[str, str] = ("", "")) -> Path:
    """Write a copy of the example book with one text replaced."""
    path = folder / "book.yaml"
    text = BTC.read_text().replace("archive: archive", f"archive: {EXAMPLES / 'archive'}", 1)
    assert change[0] in text
    path.write_text(text.replace(*change, 1))
    return path


# Output


def test_replaying_the_golden_session_reproduces_its_log(tmp_path: Path) -> None:
    result = quorum("replay", SESSION / "book.yaml", "--out", tmp_path / "run")
    assert (result.code, result.err) == (0, "")
    assert result.out.splitlines()[-1] == str(tmp_path / "run" / "report.html")
    assert {path.name for path in (tmp_path / "run").iterdir()} == MADE
    sums = (SESSION / "log" / "SHA256SUMS").read_bytes()
    assert (tmp_path / "run" / "log" / "SHA256SUMS").read_bytes() == sums
    assert f"log_sha256 {sha256(sums).hexdigest()}" in result.out
    exposure = json.loads((tmp_path / "run" / "summary.json").read_text())["metrics"]["gross_exposure_pct"]
    assert re.search(rf"mean exposure %\W+{exposure:.2f}\W+100.00", result.out)


def test_a_copied_book_writes_to_its_own_run_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    original = book(tmp_path)
    copy = Path(shutil.copy(original, tmp_path / "copy.yaml"))
    for path in (original, copy):
        result = quorum("replay", path, *HOURS, "--no-report")
        assert result.out.endswith(f"runs/{path.stem}/summary.json\n")
    copy.write_text(copy.read_text().replace("name: btc", "name: other"))
    assert "runs/copy: contains a run of the book 'btc', not of 'other'; choose" in refusal("replay", copy)


def test_a_changed_setting_spares_the_run_of_the_book_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    path = book(tmp_path)
    assert quorum("replay", path, *HOURS, "--no-report", "--set", "venue.taker_bps=50").code == 0
    assert [each.name for each in Path("runs").iterdir()] == [f"{path.stem}+venue.taker_bps=50"]


def test_a_near_miss_gets_what_was_meant(tmp_path: Path) -> None:
    path = book(tmp_path)
    assert refusal("replay", path.with_suffix(".yml")).endswith(f"{path}?")
    assert refusal("replay", path, "--start", "2024-01-02").endswith("--from?")
    assert "--rule mine.py" in refusal("replay", "mine.py")


def test_json_prints_exactly_the_summary(tmp_path: Path) -> None:
    result = quorum("replay", SESSION / "book.yaml", "--out", tmp_path, "--json", "--no-report")
    assert (result.code, result.err) == (0, "")
    assert result.out == (tmp_path / "summary.json").read_text()
    assert json.loads(result.out)["interrupted"] is False
    assert not (tmp_path / "report.html").exists()


@pytest.mark.slow
def test_from_and_to_bound_the_replay_after_a_warm_up(tmp_path: Path) -> None:
    args = ("--from", "2024-01-02", "--to", "2024-01-02T06:00", "--no-report", "--json")
    result = quorum("replay", BTC, "--out", tmp_path, *args)
    summary = json.loads(result.out)
    assert summary["run"]["market_events"] == 360
    assert summary["start"].startswith("2024-01-02T00:0")
    assert summary["end"] <= "2024-01-02T07"
    assert summary["run"]["warm_up"]["is_enough"]
    assert quorum("audit", tmp_path).code == 0
    full = json.loads(quorum("replay", BTC, "--out", tmp_path, "--force", "--from", "2024-01-01", *args[2:]).out)
    assert "warm_up" not in full["run"]


def test_verdicts_of_an_earlier_run_reproduce_its_log(tmp_path: Path) -> None:
    first = tmp_path / "first"
    again = tmp_path / "again"
    assert quorum("replay", BTC, *HOURS, "--out", first, "--no-report").code == 0
    strict = book(tmp_path, ("cash: ", "on_unrecorded: fail\ncash: "))
    result = quorum("replay", strict, *HOURS, "--out", again, "--no-report", "--json", "--verdicts", first)
    assert result.code == 0, result.err
    assert all(model["asked"] == 0 < model["recorded"] for model in json.loads(result.out)["run"]["coverage"].values())
    assert (again / "log" / "SHA256SUMS").read_bytes() == (first / "log" / "SHA256SUMS").read_bytes()


@pytest.mark.parametrize(("mode", "reason"), [("decisions", "log contains only decisions"), ("none", "o log was kept")])
def test_a_run_without_a_full_log_warns_that_it_cannot_be_audited(mode: str, reason: str, tmp_path: Path) -> None:
    assert quorum("replay", SESSION / "book.yaml", "--out", tmp_path).code == 0
    result = quorum("replay", SESSION / "book.yaml", "--out", tmp_path, "--log", mode)
    assert (result.code, result.err) == (0, "")
    assert re.findall(rf"{reason}, so this run cannot be audited\.\n", result.out)
    assert result.out.splitlines()[-1] == str(tmp_path / ("summary.json" if mode == "none" else "report.html"))
    assert (tmp_path / "report.html").exists() == (mode == "decisions")
    assert reason in refusal("audit", tmp_path, "--archive", SESSION / "archive")


def test_a_decisions_only_report_says_that_answers_were_not_logged(tmp_path: Path) -> None:
    assert quorum("replay", SESSION / "book.yaml", "--out", tmp_path, "--log", "decisions").code == 0
    page = (tmp_path / "report.html").read_text()
    assert "Questions and answers were not logged" in page
    assert "logged only its decisions" in page
    assert "texts passed the checks" not in page


def test_the_kafka_engine_names_a_reduced_log_as_unused(tmp_path: Path) -> None:
    args = ("--engine", "kafka", "--log", "none", "--out", tmp_path / "run")
    assert "--log is unused" in quorum("replay", tmp_path / "none.yaml", *args).err
    assert not (tmp_path / "run").exists()


def test_warns_of_a_book_that_cannot_trade_and_replays_it(tmp_path: Path) -> None:
    result = quorum("replay", BTC, "--to", "2024-01-01T02:00", "--out", tmp_path, "--no-report")
    assert result.code == 0
    assert result.err.startswith("quorum: warning: this book will not trade: there are at most 1")


@pytest.mark.slow
def test_a_run_without_trades_explains_why(tmp_path: Path) -> None:
    cramped = book(tmp_path, ("lot_size: ", "min_notional: 90000, lot_size: "))
    result = quorum("replay", cramped, *DAY, "--out", tmp_path / "run", "--no-report")
    assert result.code == 0
    assert re.search(r"will not trade: its largest order is worth 20,000.00 USD, .* less than 90,000.00", result.err)
    assert result.err.count("\n") == 1
    assert re.search(r"No trade was made: \d+ entries were refused .*too small \(min_notional\)", result.out)


# Output folder


def test_a_finished_run_replaces_the_earlier_one_but_a_failed_run_does_not(tmp_path: Path) -> None:
    run = tmp_path / "run"
    strict = book(tmp_path, ("cash: ", "on_unrecorded: fail\ncash: "))
    assert refusal("replay", strict, *HOURS, "--out", run).endswith("ask or hold")
    assert {path.name for path in run.iterdir()} == KEPT
    assert quorum("replay", BTC, *HOURS, "--out", run).code == 0
    before = {path: path.read_bytes() for path in run.rglob("*") if path.is_file()}
    error = refusal("replay", strict, *HOURS, "--out", run, "--force")
    assert error.endswith(f"; its log is in {run / 'failed'}, and the previous run is still in {run}")
    assert {path.name for path in (run / "failed").iterdir()} == KEPT
    assert {path: path.read_bytes() for path in before} == before
    assert quorum("replay", BTC, *HOURS, "--out", run, "--no-report").code == 0
    assert {path.name for path in run.iterdir()} == MADE - {"report.html"}


def test_a_different_run_replaces_the_one_in_out_only_with_force(tmp_path: Path) -> None:
    run = tmp_path / "run"
    same = (BTC, "--to", "2024-01-01T02:00", "--no-report")
    assert quorum("replay", *same, "--out", run).code == 0
    before = {path: path.read_bytes() for path in run.rglob("*") if path.is_file()}
    changed = ("--set", "cash=5000")
    shutil.copytree(run, tmp_path / "copy")
    for other in ((*same, *changed), (*same, "--from", "2024-01-01T01:00"), (tmp_path / "copy", *changed)):
        assert "--force" in refusal("replay", *other, "--out", run)
    assert {path: path.read_bytes() for path in run.rglob("*") if path.is_file()} == before
    assert quorum("replay", *same, "--out", run).code == 0
    assert quorum("replay", *same, *changed, "--out", run, "--force").code == 0
    assert json.loads((run / "book.json").read_text())["cash"] == "5000"


@pytest.mark.parametrize("there", ["notes.txt", "log/journal.jsonl", "log/mine/a.txt", ".git/config"])
def test_never_writes_to_a_folder_with_foreign_files(there: str, tmp_path: Path) -> None:
    foreign = tmp_path / "out" / there
    foreign.parent.mkdir(parents=True)
    foreign.write_text("mine")
    assert re.search(r"out: contains files.*another folder", refusal("replay", BTC, *DAY, "--out", tmp_path / "out"))
    assert [path for path in (tmp_path / "out").rglob("*") if path.is_file()] == [foreign]
    assert foreign.read_text() == "mine"


def test_writes_to_an_existing_empty_folder(tmp_path: Path) -> None:
    assert quorum("replay", SESSION / "book.yaml", "--out", tmp_path, "--no-report").code == 0


@pytest.mark.parametrize("out", ["file", "file/run"])
def test_rejects_an_output_path_that_cannot_be_written(out: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("mine")
    error = refusal("replay", BTC, *DAY, "--out", tmp_path / out)
    assert "cannot be written" in error
    assert (tmp_path / "file").read_text() == "mine"


# Rejected input


@pytest.mark.parametrize(
    ("text", "pattern"),
    [
        (None, r"no such file; `quorum new"),
        ("", r"is empty; `quorum new"),
        ("name: [", r"not YAML: "),
        ("name: a\n\tb: c", r"not YAML: "),
        ("- a", r"contains no book settings; `quorum new"),
        ("name: '\xff'", r"is not UTF-8 text"),
        ("!!python/object/apply:os.system ['true']", r"line 1: tags \(!\) are not supported"),
    ],
)
def test_rejects_a_file_that_is_not_a_book(text: str | None, pattern: str, tmp_path: Path) -> None:
    path = tmp_path / "b.yaml"
    if text is not None:
        path.write_bytes(text.encode("latin-1"))
    error = refusal("replay", path, "--out", tmp_path / "run")
    assert error.startswith(f"{path}: ")
    assert re.search(pattern, error)
    assert not (tmp_path / "run").exists()


@pytest.mark.parametrize(
    ("change", "pattern"),
    [
        (("max_drawdown_pct", "max_drawdwn_pct"), r"breakers\.max_drawdwn_pct is not a setting; did you mean max_d"),
        (("analysts: {", "analysts: {evry_min: 5, "), r"analysts\.evry_min is not a setting; did you mean every_min\?"),
        (("venue:", "vanue:"), r"vanue is not a setting; did you mean venue\?"),
        (("risk:", "rsik:"), r"rsik is not a setting; did you mean risk\?"),
        (("kind: trend", "kind: trned"), r"models\[...\]\.kind cannot be 'trned'; use one of vader, .*, trend, "),
        (("agree: 2", "agree: 9"), r"9 models must agree, but only 3 vote; .*, at `consensus.agree`"),
        (("mode: consensus", "mode: whim"), r"strategy\.mode cannot be 'whim'; use one of consensus, "),
        (("lot_size: 0.0001", "expiry: March"), r"instruments\[0\].expiry must be .* 2024-03-15T13:30:00Z"),
        (("order_pct: 20.0", "groups: {a b: {}}"), r"a name in risk.groups must be one word"),
        (("cash: 100000", "cash: .nan"), r"is not a finite number, at `cash`"),
        (("lot_size: 0.0001", "lot_size: .inf"), r"is not a finite number, at `instruments\[0\].lot_size`"),
        (("stop_atr: 10.0", "stop_atr: .nan"), r"is not a finite number, at `strategy.stop_atr`"),
        (("order_pct: 20.0", "order_pct: -1"), r"at `risk.order_pct`"),
    ],
)
def test_a_bad_setting_is_reported_with_its_path(change: tuple[str, str], pattern: str, tmp_path: Path) -> None:
    path = book(tmp_path, change)
    error = refusal("replay", path, "--out", tmp_path / "run")
    assert error.startswith(f"{path}: ")
    assert re.search(pattern, error)
    assert not (tmp_path / "run").exists()


@pytest.mark.parametrize(
    ("args", "pattern"),
    [
        (("--archive", "none"), r"none: no such archive; check the path, or create one with `quorum import`"),
        (("--archive", "tests/cli"), r"tests/cli: not an archive: it has none of the folders"),
        (("--archive", "README.md"), r"README.md: unknown file type"),
        (("--verdicts", "none"), r"none: no such archive"),
        (("--from", "yesterday"), r"'yesterday' is not a date or time; write 2017-03-01"),
        (("--from", "2024-01-03", "--to", "2024-01-03"), r"--to 2024-01-03 is not after --from 2024-01-03"),
        (("--from", "2030-01-01"), r"has no market data for BTC/USD@synthetic in this time span"),
        (("--speed", "0x"), r"--speed '0x' is not a speed; use max"),
        (("--speed", "nanx"), r"--speed 'nanx'"),
    ],
)
def test_rejects_a_bad_option_before_writing_anything(
    args: tuple[str, ...], pattern: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    assert re.search(pattern, refusal("replay", BTC, "--out", tmp_path / "run", *args))
    assert not (tmp_path / "run").exists()


def test_rejects_bars_that_do_not_add_up_to_the_books_bar_s(tmp_path: Path) -> None:
    other = book(tmp_path, ("bar_s: 60,", "bar_s: 90,"))
    error = refusal("replay", other, "--archive", EXAMPLES / "archive", *DAY, "--out", tmp_path / "run")
    assert "its bars last 60 s" in error
    assert "features.bar_s is 90" in error


def test_rejects_an_unknown_instrument_and_lists_those_available(tmp_path: Path) -> None:
    path = book(tmp_path, ("BTC/USD@synthetic", "XRP/USD@synthetic"))
    error = refusal("replay", path, "--out", tmp_path / "run")
    assert re.search(r"no market data for XRP/USD@synthetic .* only for BTC/USD@synthetic, ETH/USD@synthetic", error)


def _cut(path: Path) -> None:
    path.write_bytes(path.read_bytes()[:-500])


def _overwrite(path: Path) -> None:
    data = path.read_bytes()
    path.write_bytes(bytes(400) + data[400:])


def _with_close(change: Callable[[pa.Table], pa.Array | None]) -> Callable[[Path], None]:
    def spoil(path: Path) -> None:
        table = pq.ParquetFile(path).read()
        place = table.schema.get_field_index("close")
        close = change(table)
        table = table.remove_column(place)
        pq.write_table(table if close is None else table.add_column(place, "close", close), path)

    return spoil


def _spoiled(value: float) -> Callable[[pa.Table], pa.Array]:
    return lambda table: pa.array(np.where(np.arange(len(table)) == 100, value, table["close"].to_numpy()))


@pytest.mark.parametrize(
    ("spoil", "pattern"),
    [
        (_cut, r"cannot be read as parquet of bars: .*; replace it with an intact copy or import it again"),
        (_overwrite, r"cannot be read as parquet of bars: .*; replace it with an intact copy or import it again"),
        (lambda path: path.write_bytes(b""), r"cannot be read as parquet of bars: Parquet file size is 0 bytes;"),
        (_with_close(_spoiled(float("nan"))), r"row 101: close nan is not a price between .*quorum import"),
        (_with_close(_spoiled(-1.0)), r"row 101: close -1.0 is not a price between 1e-18 and 1e12; .*quorum import"),
        (_with_close(lambda table: pa.array(["1"] * len(table))), r"column close has type string.*quorum import"),
        (_with_close(lambda _: None), r"column close is missing"),
    ],
    ids="cut overwritten empty nan negative text missing".split(),
)
def test_a_damaged_archive_file_is_reported_with_row_and_remedy(
    spoil: Callable[[Path], None], pattern: str, tmp_path: Path
) -> None:
    archive = Path(shutil.copytree(EXAMPLES / "archive", tmp_path / "archive"))
    (bars,) = (
        path
        for path in archive.glob("bars/**/day=03/*.parquet")
        if pq.ParquetFile(path).read(["key"])["key"][0].as_py().startswith("BTC")
    )
    spoil(bars)
    error = refusal("replay", BTC, "--archive", archive, "--out", tmp_path / "run", "--no-report")
    assert error.startswith(f"{bars}: ")
    assert re.search(pattern, error)


# Exit codes and interruption


def test_every_exit_code_is_documented() -> None:
    kinds = [kind for kind in vars(errors).values() if isinstance(kind, type) and issubclass(kind, errors.QuorumError)]
    of_signals = {128 + signal.SIGINT, 128 + signal.SIGTERM}
    codes = {0, CRASHED, NOT_CLOSED, NOT_TAKEN, NOT_YET, *of_signals, *(kind.exit_code for kind in kinds)}
    listed = re.findall(r"^- `(\d+)`: ", (ROOT / "docs" / "reference/commands.md").read_text("utf-8"), re.MULTILINE)
    assert set(map(int, listed)) == codes


@pytest.mark.slow
def test_ctrl_c_leaves_a_partial_run_that_can_be_audited(tmp_path: Path) -> None:
    run = tmp_path / "run"
    main_module = [sys.executable, "-c", "from quorum.cli.main import run; run()"]
    command = [*main_module, "replay", str(BTC), "--speed", "20000x", "--out", str(run)]
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        began = time.monotonic()
        requests = run / WRITING / "new" / "log" / "verdict-requests.jsonl"
        while not (requests.exists() and requests.stat().st_size) and process.poll() is None:  # the rules may compile
            assert time.monotonic() - began < PATIENCE_S
            time.sleep(0.05)
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=PATIENCE_S)
    finally:
        process.kill()
    assert (process.returncode, err) == (130, "")
    assert "Partial" in out
    assert out.splitlines()[-1] == str(run / "report.html")
    assert {path.name for path in run.iterdir()} == MADE
    summary = json.loads((run / "summary.json").read_text())
    assert summary["interrupted"] is True
    assert 0 < summary["run"]["market_events"] < 8_640
    assert "Partial result" in (run / "report.html").read_text()
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=run / "log", check=True)
    assert quorum("audit", run, "--archive", EXAMPLES / "archive").code == 0
