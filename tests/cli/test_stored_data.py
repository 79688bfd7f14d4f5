"""No command loses what a user has stored. The cases are checked against the command tree, which must have no other."""

import inspect
import shutil
import sys
from pathlib import Path

import pytest

import quorum as package
from quorum.cli.commands import all_commands
from quorum.importers.files import previous_imports
from quorum.runs import atomic_folder, replacing
from quorum.runs.label import Label
from tests.support.cli import writers
from tests.support.cli.commands import ROOT, quorum, refusal
from tests.support.cli.mornings import mornings
from tests.support.cli.writers import DATA, DAYS, OUTPUTS, PERIODS, PYTHON_CALLS, STORED, STORES, succeed
from tests.support.streams.transports.embedded import rig

PLACES = {"out", "into", "lake", "folder", "archive", "PLACE", "WHERE", "DIR", "FILE", "FOLDER"}
"""Names and placeholders of parameters that are paths although their type is text, because they may be buckets."""
MINE = b"\nmy own words\n"
EDITED_FILES = 8


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUM_TOKEN_DIR", str(tmp_path / "tokens"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def paths_of(command):
    annotations = {
        name: repr(each.annotation)
        for name, each in inspect.signature(inspect.unwrap(command.callback)).parameters.items()
    }
    is_path = {name: "Path" in text.partition("typer.")[0] for name, text in annotations.items()}
    return {x.opts[0] for x in command.params if is_path.get(x.name) or not PLACES.isdisjoint([x.name, x.metavar])}


def unclassified(commands):
    """Return the commands and their paths that no table of `writers` has."""
    listed = [*writers.WRITES_NO_FILE.items(), *writers.ONLY_APPENDS.items()]
    listed += [(name, paths) for name, (paths, _) in writers.TESTED_APART.items()]
    listed += [(case.command, case.paths) for table in (OUTPUTS, DATA, STORES) for case in table.values()]
    known = {name for name, _ in listed} | {f"{name} {path}" for name, paths in listed for path in paths.split()}
    names = {" ".join(path): command for path, command in commands.items()}
    paths = {f"{name} {path}" for name, command in names.items() for path in paths_of(command) - writers.READS}
    return sorted((names.keys() | paths) - known)


def test_every_command_and_path_has_a_case_or_writes_nothing():
    assert unclassified(all_commands()) == []
    assert [file for _, file in writers.TESTED_APART.values() if not (ROOT / file).is_file()] == []


def test_a_new_command_or_path_needs_a_case():
    commands = all_commands()
    planted = {("books", "dump"): commands["status",], ("status",): commands["demo",]}
    assert unclassified(planted) == ["books dump", "status --out"]


def test_every_python_call_with_an_output_has_a_case():
    calls = {name: getattr(package, name) for name in package.__all__}
    functions = {name: each for name, each in calls.items() if inspect.isfunction(each)}
    assert {name for name, each in functions.items() if "out" in inspect.unwrap(each).__code__.co_varnames} == set(
        PYTHON_CALLS
    )


# Data


def check_data_stays(case, period, monkeypatch):
    with mornings(Path.cwd(), monkeypatch) as user:
        case.store(DAYS[slice(*STORED)], user)
        before = case.rows()
        case.store(DAYS[slice(*period)], user)
        after = case.rows()
    assert before
    assert set(before) <= set(after), "rows are gone"
    assert len(after) == len(set(after)), "rows are doubled"
    return len(after) - len(before)


@pytest.mark.parametrize("period", PERIODS)
@pytest.mark.parametrize("name", DATA)
def test_new_data_is_added_to_the_stored(name, period, monkeypatch):
    added = check_data_stays(DATA[name], PERIODS[period], monkeypatch)
    if name not in ("ticker", "dividends", "ask"):  # those reach back before their period, or are few
        assert (added > 0) == (period != "inside")


@pytest.mark.parametrize("name", ["daily bars", "trades", "stock"])
def test_a_new_version_that_replaces_all_of_its_source_is_caught(name, monkeypatch):
    monkeypatch.setattr(previous_imports, "is_reread_whole", lambda *_: True)
    with pytest.raises(AssertionError, match="rows are gone"):
        check_data_stays(DATA[name], PERIODS["later"], monkeypatch)


# Results


def files_in(output):
    below = [output] if output.is_file() else sorted(output.rglob("*"))
    return {
        path: path.read_bytes() for path in below if path.is_file() and writers.WORKING_FILES.isdisjoint(path.parts)
    }


def check_result_is_safe(case):
    """Run a command over its own result, over another, over the user's edits, and over files that it never wrote."""
    output = Path(case.folder)
    case.prepare()
    assert (first := case.run()).code == 0, first
    written = files_in(output)
    assert written

    # A new book is the user's from then on, and a data set may be what a model was trained on.
    assert (again := case.run()).code == 0 or case.command in ("new", "models dataset"), again
    written = files_in(output)
    if case.other:
        assert case.run(*case.other.split()).code == 2
        assert files_in(output) == written, "another result has replaced it"

    for path in sorted(written, key=lambda each: len(each.parts))[:EDITED_FILES]:
        path.write_bytes(written[path] + MINE)
        case.run()
        assert path.read_bytes().endswith(MINE), f"the edit of {path} is gone"
        path.write_bytes(written[path])

    # The same names, in a folder of which Quorum remembers nothing.
    for number, path in enumerate(sorted(written, key=lambda each: len(each.parts))[:EDITED_FILES]):
        shutil.rmtree(output) if output.is_dir() else output.unlink()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(MINE)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("QUORUM_CACHE_DIR", str(Path(f"cache-{number}").resolve()))
            case.run()
        assert path.read_bytes() == MINE, f"the user's {path} is gone"


@pytest.mark.parametrize("name", OUTPUTS)
def test_a_result_replaces_only_its_own_unedited_copy(name):
    check_result_is_safe(OUTPUTS[name])


def test_a_writer_that_does_not_ask_is_caught(monkeypatch):
    for module in (atomic_folder, replacing):
        monkeypatch.setattr(module, "check_overwrite", lambda *_: None)
    with pytest.raises(AssertionError, match="is gone"):
        check_result_is_safe(OUTPUTS["export"])


@pytest.mark.parametrize("name", [name for name in OUTPUTS if name not in ("new examples", "dataset")])
def test_force_overwrites_an_edited_result(name):
    case = OUTPUTS[name]
    case.prepare()
    case.run()
    path = max(files_in(Path(case.folder)), key=lambda each: each.suffix in (".html", ".yaml"))
    path.write_bytes(MINE)
    assert "--force" in case.run().err
    assert (forced := case.run("--force")).code == 0, forced
    assert path.read_bytes() != MINE


@pytest.mark.parametrize(("answer", "code"), [("y", 0), ("n", 2)])
def test_a_terminal_is_asked(answer, code, monkeypatch):
    writers.replayed()
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    questions = []
    monkeypatch.setattr("typer.confirm", lambda question, **_: questions.append(question) or answer == "y")
    assert quorum("replay", "book.yaml", "--set", "cash=5000", "--out", "run").code == code
    assert questions == ["run contains a run with other settings or data. Overwrite it?"]


@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
@pytest.mark.parametrize("name", PYTHON_CALLS)
def test_python_keeps_another_result(name):
    call = PYTHON_CALLS[name]
    writers.backtestable()
    call()
    call()
    with pytest.raises(package.QuorumError, match=r"other settings or data.*force=True"):
        call(cash=5_000)
    call(cash=5_000, force=True)


def test_the_default_folder_has_the_latest_run_unless_it_is_labeled():
    writers.backtestable()
    succeed("replay", "book.yaml")
    succeed("replay", "book.yaml", "--to", "2024-01-09")
    Label("the good one").write(Path("runs/book"))
    Label("the good one").show_in(Path("runs/book/report.html"))
    succeed("replay", "book.yaml", "--to", "2024-01-09")
    assert "other settings or data" in refusal("replay", "book.yaml")


def test_an_export_replaces_only_one_that_it_continues(tmp_path, monkeypatch):
    writers.replayed()
    export = "books", "export", rig.BOOK.name, "--out"
    with rig.running() as live:
        for _ in range(2):
            live.trade(2)
            succeed(*export, "live")
    assert "contains a backtest" in refusal(*export, "run")
    assert "record of a live or paper book" in refusal("replay", "book.yaml", "--out", "live")

    # The book was started from scratch, so the export is all that is left of its first life.
    before = files_in(Path("live"))
    monkeypatch.setenv("QUORUM_PAPER_DIR", str(tmp_path / "anew"))
    with rig.running() as live:
        live.trade(6, price=900)
    assert "does not continue" in refusal(*export, "live")
    assert files_in(Path("live")) == before


def test_saving_the_heads_of_one_topic_keeps_the_others():
    writers.with_lake()
    verify = "ops", "lake", "verify", "lake", "--save-heads", "heads.json"
    succeed(*verify)
    before = Path("heads.json").read_bytes()
    succeed(*verify, "--heads", "heads.json", "--topic", "ticks")
    assert Path("heads.json").read_bytes() == before


# Other stores


@pytest.mark.parametrize("name", STORES)
def test_a_repeated_command_leaves_its_store_intact(name):
    case = STORES[name]
    words = [*case.command.split(), *case.words.split()]
    case.prepare()
    succeed(*words)
    before = case.intact()
    quorum(*words)
    assert before
    assert case.intact() == before
