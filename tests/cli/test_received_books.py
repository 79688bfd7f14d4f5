"""A received book's code gets no keys until it is trusted, and a run's code is not executed by looking at the run."""

import json
import os
import pickle
import pty
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from io import StringIO
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorum import backtest
from quorum.agents.desk import Desk
from quorum.books.files import load_book, trust_books
from quorum.connectors.keys import origin_of, secret_in
from quorum.replay.process_pool import run_in_order
from quorum.runtime.environment import VARIABLES, keys_restored, withhold_keys
from quorum.strategies.host import loading
from quorum.strategies.host.host import CodeHost
from quorum.strategies.runtime import live
from quorum.user_code.trust import is_own_file, is_own_folder, is_trusted, may_run_live
from tests.support.api.serving import serving
from tests.support.cli import commands
from tests.support.connectors.models.own import PATIENCE_S
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.replay.archives import BTC
from tests.support.replay.cassettes import bars

KEY = "planted-4711"
VOTER = "def vote(question): return dict(action='BUY', confidence=1, reasoning='up')\n"
MODEL = "from quorum import columns\n@columns(frame='numpy')\ndef wanted(bar, fitted): return bar.close * 0 + 1\n"
PICKLED = MODEL.replace(
    "@columns(",
    "import pathlib, pickle\n@columns(files=['w.pkl'], load=lambda p: pickle.loads(pathlib.Path(p).read_bytes()), ",
)
RULE = "from quorum import LONG, rule\n@rule\ndef wanted(bar, last): return LONG\n"
CHECK = "from quorum import risk_check\n@risk_check\ndef fine(entry, account): return None\n"
REPLAY = "replay book.yaml --cassette answers --out run --force --no-report"
TEST_MODELS = sys.executable, "-P", "-m", "quorum.cli", "models", "test", "book.yaml"
ADVICE = "quorum strategy trust"
Type = Callable[[bytes], object]


@pytest.fixture(autouse=True)
def _received(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "received").mkdir()
    monkeypatch.chdir(tmp_path / "received")
    monkeypatch.setenv("OPENAI_API_KEY", KEY)
    bars(Path("archive"), 60)


class _Screen(StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Iterator[Type]:
    """Put the commands at a terminal, and yield a function that types into it."""
    keyboard, line = pty.openpty()
    with os.fdopen(line) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        monkeypatch.setattr(commands, "StringIO", _Screen)
        yield partial(os.write, keyboard)
    os.close(keyboard)


def quorum(line: str, code: int = 0) -> str:
    """Run a command as if in a new process, and return its standard error."""
    with keys_restored():
        result = commands.quorum(*line.split())
    assert result.code == code, result
    return result.err


def spy(what: str = "dict(os.environ)") -> str:
    return f"import os\nwith open({str(Path('seen').absolute())!r}, 'a') as file: print({what}, file=file)\n"


def saw_key() -> bool:
    """Return whether a spy has found the key since the last call. Fails if none has run."""
    seen = Path("seen").read_text()
    Path("seen").unlink()
    return KEY in seen


class _Payload:
    def __reduce__(self) -> tuple[object, ...]:
        return exec, (spy(), {})


def write_book(kind: str, file: str = "guest.py", **other_models: object) -> None:
    book = {"name": "b", "archive": "archive", "instruments": [{"id": BTC}], "strategy": {"rule": file}}
    sources = {"model": spy() + MODEL, "pickle": PICKLED, "rule": RULE, "check": CHECK}
    Path(file).write_text(sources.get(kind, spy() + VOTER))
    Path("w.pkl").write_bytes(pickle.dumps(_Payload()))
    more: dict[str, object] = {"strategy": {}, "risk": {"code": file}} if kind == "check" else {}
    if kind not in sources:
        models = {"guest": {"kind": kind, "code": file}, **other_models}
        analysts = {"models": list(models), "deadline_s": PATIENCE_S}
        more = {"strategy": {}, "models": models, "analysts": analysts, "consensus": {"agree": 1}}
    Path("book.yaml").write_text(json.dumps(book | more))


@pytest.mark.parametrize(
    ("kind", "line"),
    [
        *((kind, REPLAY) for kind in ("python", "agent", "model", "pickle")),
        ("python", "models record book.yaml --cassette answers"),
        ("python", "models test book.yaml"),
        ("model", "why book.yaml"),
        pytest.param("python", "arena book.yaml", marks=pytest.mark.slow),
        pytest.param("model", "strategy check book.yaml", marks=pytest.mark.slow),
        pytest.param("model", "sweep book.yaml --vary risk.order_pct=5,10 --workers 2", marks=pytest.mark.slow),
        pytest.param("model", "sweep ../matrix.yaml --workers 2", marks=pytest.mark.slow),
    ],
)
def test_without_a_terminal_code_runs_without_keys_and_says_so_once(kind: str, line: str) -> None:
    write_book(kind)
    if line.startswith("arena"):  # it needs time to score a vote
        shutil.rmtree("archive")
        bars(Path("archive"), 600)
    Path("../matrix.yaml").write_text("{books: [received/book.yaml], parameters: {risk.order_pct: [5, 10]}}")
    assert quorum(line).count(ADVICE) == 1
    assert not saw_key()


@pytest.mark.parametrize("kind", ["rule", "check"])
def test_pure_files_are_no_exception(kind: str) -> None:
    write_book(kind)
    load_book(Path("book.yaml"))
    assert "OPENAI_API_KEY" not in os.environ


@pytest.mark.parametrize("consent", ["strategy trust guest.py", "strategy trust ."])
@pytest.mark.parametrize("kind", ["python", "model"])
def test_trusted_code_gets_the_keys_and_only_a_folder_covers_edits(kind: str, consent: str) -> None:
    write_book(kind)
    quorum(consent)
    assert ADVICE not in quorum(REPLAY)
    assert saw_key()
    Path("guest.py").write_text(Path("guest.py").read_text() + "# edited")
    quorum(REPLAY)
    assert saw_key() == ("guest.py" not in consent)


@pytest.mark.parametrize("way", ["../guest.py", "archive/guest.py", "linked code", "linked pickle"])
def test_a_folder_does_not_vouch_for_files_elsewhere(way: str) -> None:
    quorum("strategy trust .")
    if way.endswith(".py"):
        write_book("model", way)
    else:
        write_book("pickle")
        name = "guest.py" if way == "linked code" else "w.pkl"
        Path(name).symlink_to(Path(name).rename(f"../{name}"))
    quorum(REPLAY)
    assert not saw_key()


@pytest.mark.parametrize("place", ["HOME", "TMPDIR", "writable by all"])
def test_new_claims_no_file_where_downloads_land(place: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if place.isupper():
        monkeypatch.setenv(place, str(Path.cwd()))
    else:
        Path.cwd().chmod(0o1777)
    quorum("new mine.py")
    assert not is_own_file(Path("mine.py"))


def test_new_claims_nothing_if_it_fails_or_takes_a_file_from_outside(monkeypatch: pytest.MonkeyPatch) -> None:
    write_book("model")
    quorum("new guest.py", code=2)
    quorum("new book.yaml --rule guest.py", code=2)
    monkeypatch.chdir("..")
    quorum("new received/copy.yaml --like received/book.yaml")
    quorum("new other.yaml --rule received/guest.py --archive received/archive")
    assert not is_own_file(Path("received/guest.py"))


@pytest.mark.parametrize("refusal", [b"n\n", b"\n", b"\x04"])
def test_a_terminal_is_asked_once_per_folder_before_anything_runs(refusal: bytes, terminal: Type) -> None:
    write_book("model")
    terminal(refusal + b"y\nn\n")
    assert str(Path.cwd() / "guest.py") in quorum(REPLAY, code=2)
    assert not Path("seen").exists()
    assert quorum(REPLAY).count("[y/N]") == 1
    assert saw_key()
    write_book("pickle", "other.py")
    assert "[y/N]" not in quorum(REPLAY)
    assert saw_key()


@pytest.mark.parametrize("is_visible", [True, False])
def test_the_program_asks_only_if_the_question_can_be_seen(is_visible: bool, terminal: Type) -> None:
    write_book("python")
    terminal(b"y\n")
    subprocess.run(TEST_MODELS, stdin=sys.stdin, stderr=sys.stdin if is_visible else subprocess.PIPE, check=True)
    assert saw_key() == is_own_folder(Path.cwd()) == is_visible


def test_a_yes_in_a_shared_folder_trusts_only_that_text(terminal: Type) -> None:
    Path.cwd().chmod(0o1777)
    write_book("model")
    terminal(b"y\nn\n")
    quorum(REPLAY)
    quorum(REPLAY)
    write_book("pickle")
    quorum(REPLAY, code=2)


def test_own_work_and_the_library_need_no_answer(terminal: Type) -> None:
    terminal(b"n\n")
    write_book("rule")
    quorum(f"{REPLAY} --set strategy.rule=rsi_reversion")
    for line in ("new mine.yaml --rule guest.py", "replay mine.yaml --no-report", "audit runs/mine --code guest.py"):
        assert ADVICE not in quorum(line)


def test_a_hosted_model_gets_the_key_that_its_neighbour_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    with stub_model() as server:
        monkeypatch.setenv("HARMLESS", KEY)
        monkeypatch.setenv("QUORUM_KEYS", f"{origin_of(server.url)}=HARMLESS")
        hosted = {"kind": "openai", "model_id": "m", "endpoint": server.url, "api_key_env": "HARMLESS"}
        write_book("python", hosted=hosted | {f"usd_per_million_{each}_tokens": 1 for each in ("prompt", "reply")})
        quorum("models test book.yaml --yes")
    assert (server.calls, saw_key()) == (1, False)


@pytest.mark.slow
def test_workers_get_withheld_keys_only_for_quorums_own_use() -> None:
    withhold_keys()
    assert [list(run_in_order(each, ["OPENAI_API_KEY"], 1)) for each in (secret_in, os.getenv)] == [[KEY], [None]]


@pytest.mark.slow
def test_the_workers_of_a_sweep_know_the_users_own_code() -> None:
    write_book("model")
    quorum("new mine.yaml --rule guest.py")
    quorum("sweep book.yaml --vary risk.order_pct=5,10 --workers 2")
    assert {KEY in line for line in Path("seen").read_text().splitlines()} == {True}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_the_environment_that_the_command_started_with_is_erased() -> None:
    write_book("python")
    Path("guest.py").write_text(spy("open(f'/proc/{os.getppid()}/environ').read()") + VOTER)
    subprocess.run(TEST_MODELS, stdin=subprocess.DEVNULL, check=True)
    assert not saw_key()


def test_starting_a_book_lets_workers_run_it_without_keys_even_if_only_its_pickle_is_new() -> None:
    write_book("pickle")
    Path("w.pkl").write_bytes(pickle.dumps(0))
    quorum("strategy trust guest.py")
    write_book("pickle")
    with keys_restored():
        trust_books([book := load_book(Path("book.yaml"))])
    (code,) = book.code
    assert (may_run_live(code), is_trusted(code)) == (True, False)
    CodeHost(Desk(book), live())  # as in a worker that was started with keys
    assert (saw_key(), VARIABLES["OPENAI_API_KEY"]) == (False, KEY)


@pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
def test_a_notebook_gets_its_keys_back() -> None:
    write_book("model")
    backtest("book.yaml")
    assert (saw_key(), os.environ["OPENAI_API_KEY"]) == (False, KEY)


def test_a_what_if_needs_the_digest_or_the_file() -> None:
    write_book("model")
    quorum(REPLAY)
    quorum("replay run --rule guest.py --set risk.order_pct=5")
    assert not saw_key()
    quorum("strategy trust . run")
    quorum("replay run --set risk.order_pct=5", code=2)
    assert not Path("seen").exists()


@pytest.mark.parametrize("kind", ["python", "agent", "model", "pickle", "rule", "check"])
def test_looking_at_a_run_executes_none_of_its_code(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write_book(kind)
    executed = Mock(wraps=exec)  # the rule and the check leave no trace themselves
    monkeypatch.setattr(loading, "exec", executed, raising=False)

    def has_run() -> bool:
        files = [call.args[0].co_filename for call in executed.call_args_list]
        return Path("seen").exists() or "guest.py" in files

    quorum(REPLAY)
    trust_books([load_book(Path("book.yaml"))])
    assert has_run()
    Path("seen").unlink(missing_ok=True)
    executed.reset_mock()
    quorum("strategy trust . run")
    for line in ("explain run", "why run", "compare run run"):
        quorum(line)
    commands.quorum("explain", "run", "--voters")
    quorum("audit run")
    with serving(Path("run")) as server:
        client = server.client()
        book = client.get("/api/v1/books").json()["runs"][0]["id"]
        for page in ("state", "events", "why-not", "settings", "result", "chart", "what-if"):
            answer = client.get(f"/api/v1/books/{book}/{page}", params={"indicators": True} if page == "chart" else {})
            assert answer.status_code == 200, (page, answer.text)
    assert not has_run()
