"""A stranger's folder and files: nothing is imported from the folder, and a check runs without secrets, in limits."""

import os
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import yaml

from quorum.research.experiments.result_store import ResultStore
from quorum.runs.study import BACKTESTS
from quorum.schemas.errors import ArchiveError, BookError
from quorum.strategies.confined_process import confined
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.patience import PATIENCE_S
from tests.support.strategies.models import BTC, write_model
from tests.support.strategies.rules import rule_file

pytestmark = pytest.mark.slow
QUORUM = str(Path(sys.executable).with_name("quorum"))
SWEEP = "sweep", "book.yaml", "--vary", "risk.order_pct=5,10", "--to", "2024-01-01T06", "--workers", "2"
IMPATIENT = "from quorum.replay import rule_check\nrule_check.MAX_CPU_S = 0.5\n"
"""Shortens the limit inside the check's own process."""
PIPE = "int(__import__('sys').argv[2])"
"""An expression for the descriptor through which a child answers."""
LIBRARIES = "loky multiprocessing msgspec numpy typer yaml".split()


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_book()


def write_book(**settings: object) -> None:
    book = {"name": "b", "archive": str(EXAMPLES / "archive"), "instruments": [{"id": BTC}], **settings}
    Path("book.yaml").write_text(yaml.safe_dump(book))


def plant(*modules: str) -> Path:
    """Write modules that leave a file behind if they are imported, and return its path."""
    ran = Path("RAN").absolute()
    for name in modules:
        Path(f"{name}.py").write_text(f"import os\nopen({str(ran)!r}, 'a').write(__name__)\nos._exit(0)\n")
    return ran


@pytest.mark.parametrize(
    ("command", "pythonpath"), [([QUORUM], f"{os.pathsep}."), ([sys.executable, "-m", "quorum.cli"], "")]
)
def test_a_sweep_imports_nothing_from_the_working_directory(command: list[str], pythonpath: str) -> None:
    ran = plant(*LIBRARIES, "decimal", "socket")
    ended = subprocess.run([*command, *SWEEP], env=os.environ | {"PYTHONPATH": pythonpath}, check=False)
    assert (ended.returncode, ran.exists()) == (0, False)
    assert Path("runs/book-sweep/sweep.html").exists()


def test_the_workers_of_a_notebook_get_a_safe_path_and_the_notebook_keeps_its_own() -> None:
    program = """
import os, sys
from quorum.replay.process_pool import run_in_order
os.chdir("stranger")
before = sys.path.copy(), dict(os.environ)
(seen,) = run_in_order(eval, ["__import__('sys').path, __import__('sys').flags.safe_path"], 1)
assert seen[1] and not {"", os.getcwd(), os.path.dirname(os.getcwd())} & set(seen[0]), seen
assert "/named" in seen[0]
assert (sys.path, dict(os.environ)) == before
"""
    Path("stranger").mkdir()
    ran = plant("stranger/loky", "stranger/multiprocessing", "stranger/sitecustomize")
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"PYTHONPATH": f"{os.pathsep}/named"}, check=True)
    assert not ran.exists()


def test_a_voter_imports_nothing_through_an_empty_entry_of_pythonpath(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", os.pathsep)
    ran = plant("sitecustomize", *LIBRARIES)
    Path("voter.py").write_text("def vote(question): return dict(action='BUY', confidence=1, reasoning='up')")
    write_book(
        models={"mine": {"kind": "python", "code": "voter.py"}}, analysts={"models": ["mine"]}, consensus={"agree": 1}
    )
    assert (quorum("models", "test", "book.yaml", "--within", "600").code, ran.exists()) == (0, False)


def test_an_experiment_writes_through_no_link() -> None:
    Path("runs").mkdir()
    Path("runs", BACKTESTS).symlink_to("../outside")
    with pytest.raises(ArchiveError, match="is a link"):
        ResultStore(Path("runs"))
    assert not Path("outside").exists()


def test_listing_a_books_models_runs_none_of_its_files() -> None:
    Path("rule.py").write_text("while True: pass")
    write_book(strategy={"rule": "rule.py"})
    assert quorum("models", "list", "book.yaml").code == 0


def test_a_model_is_checked_without_secrets_in_another_folder_and_is_not_called_pure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HARMLESS_NAME", "planted")
    monkeypatch.setenv("PYTHONPATH", os.pathsep)
    ran = plant("sitecustomize")
    book = write_model(tmp_path)
    spy = "import os\nprint('\\x1b[2J', os.environ, open('RAN', 'w'))\n"
    Path("dip.py").write_text(spy + Path("dip.py").read_text())
    result = quorum("strategy", "check", book, "--events", "300")
    assert (result.code, ran.exists()) == (0, False)
    assert "QUORUM_CACHE_DIR" in result.err
    assert "planted" not in result.err
    assert "\x1b" not in result.err
    assert "not checked" in result.out


@pytest.mark.parametrize(
    ("body", "above", "words"),
    [
        ("while True: pass", IMPATIENT, "takes too long"),
        ("[0] * 600_000_000", "", "too much memory"),
        ("all(range(1, 1 << 62))", IMPATIENT, "takes too long"),  # no signal ends a loop in C
    ],
)
def test_a_rule_that_exceeds_a_limit_is_bad_input(body: str, above: str, words: str) -> None:
    Path("rule.py").write_text(rule_file(body, above=above).source)
    write_book(strategy={"rule": "rule.py"})
    result = quorum("strategy", "check", "book.yaml", "--events", "300")
    assert (result.code, result.err.count("\n")) == (2, 1)
    assert result.err.startswith("quorum: rule.py")
    assert words in result.err


def test_a_breaker_has_the_limits_of_a_rule() -> None:
    Path("limits.py").write_text("from quorum import breaker\n@breaker\ndef halt(account): [0] * 600_000_000")
    write_book(strategy={"rule": "buy_and_hold"}, risk={"code": "limits.py"})
    result = quorum("strategy", "check", "book.yaml", "--events", "300")
    assert result.code == 2
    assert re.search("limits.py failed in halt .* line 3: MemoryError", result.err)


@pytest.mark.parametrize(
    ("program", "within_s", "words"),
    [
        ("__import__('os')._exit(0)", PATIENCE_S, "ended its process"),
        ("__import__('threading').Event().wait()", 1, "was stopped after"),
        (f"[__import__('os').write({PIPE}, b'cos\\nsystem\\n'), ''][1]", PATIENCE_S, "ended its process"),
        (f"[__import__('os').write({PIPE}, b'\\0'), __import__('threading').Event().wait()]", 5, "was stopped after"),
        ("bytearray(5 << 30)", PATIENCE_S, "too much memory"),
    ],
)
def test_a_child_that_does_not_finish_has_not_passed(program: str, within_s: float, words: str) -> None:
    with pytest.raises(BookError, match=words):
        list(confined(partial(map, eval, [program]), "mine.py", within_s))
